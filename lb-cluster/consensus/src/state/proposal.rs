//! Runtime API changes as proposed to the cluster, and their descriptions for the audit history.

use super::NodeId;
use lb_wire::change::{Change, FrontendState, PatternEdit, Requester, ServerState};
use serde::{Deserialize, Serialize};

/// Cluster-wide unique ID of a request, used to deduplicate retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId {
    /// Node that received the command.
    pub node: NodeId,
    /// Incarnation of the node that received the command: an identifier generated each time that node
    /// starts.
    pub life: u64,
    /// Sequence number of the request within one run (incarnation) of the node that received it.
    pub number: u64,
}

/// Runtime API change with the metadata needed to replicate it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// ID for deduplication.
    pub id: RequestId,
    /// The proposing process has finished all its requests with a lower sequence number, successfully or not.
    /// It will not retry them.
    pub floor: u64,
    /// Change to apply.
    pub change: Change,
    /// Hash of the configured value that the change overrides, such as a server's `weight`, computed on the
    /// proposing node (lb-proxy's `ChangeBase::base`).
    pub base: u64,
    /// Runtime API session that issued the command.
    pub by: Requester,
    /// Proposer's wall-clock time in milliseconds since the Unix epoch.
    pub at: u64,
}

/// Changes that take effect together or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The first change, with the metadata of the whole request.
    pub first: Proposal,
    /// The other changes, each with its [`Proposal::base`].
    pub rest: Vec<(Change, u64)>,
}

impl Batch {
    pub(super) fn proposals(&self) -> Vec<Proposal> {
        let first = &self.first;
        let mut proposals = vec![first.clone()];
        for (change, base) in &self.rest {
            proposals.push(Proposal { change: change.clone(), base: *base, by: first.by.clone(), ..*first });
        }
        proposals
    }
}

/// Entry of the audit history. It contains no values that could be secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRecord {
    /// Time of the change, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Node that received the command.
    pub node: NodeId,
    /// Runtime API session that issued the command.
    pub by: Requester,
    /// Description of the change.
    pub what: String,
}

/// Maximum length of a change description, in characters.
const MAX_DESCRIPTION_LENGTH: usize = 200;

/// Describes a runtime API change for the audit history and log messages. Omits patterns, values, server
/// arguments and agent strings, which could contain secrets.
pub fn describe(change: &Change) -> String {
    let server = change.server().map_or_else(String::new, |(backend, server)| format!("{backend}/{server}"));
    let mut text = match change {
        Change::Weight { weight, .. } => format!("weight of {server} is {weight}"),
        Change::State { state, .. } => match state {
            ServerState::Ready => format!("{server} is ready"),
            ServerState::Drain => format!("{server} is draining"),
            ServerState::Maint | ServerState::Disabled => format!("{server} goes into maintenance"),
            ServerState::Enabled => format!("{server} leaves maintenance"),
        },
        Change::Health { .. } => format!("health of {server} is set"),
        Change::ServerMaxconn { maxconn, .. } => format!("maxconn of {server} is {maxconn}"),
        Change::FrontendMaxconn { frontend, maxconn } => format!("maxconn of {frontend} is {maxconn}"),
        Change::GlobalMaxconn { maxconn } => format!("maxconn of the process is {maxconn}"),
        Change::Address { ip, port, .. } => {
            let ip = ip.map_or_else(|| "unchanged".to_owned(), |ip| ip.to_string());
            let port = port.map_or_else(|| "unchanged".to_owned(), |port| port.to_string());
            format!("address of {server} is {ip}, port {port}")
        }
        Change::AddServer { .. } => format!("server {server} is added"),
        Change::DeleteServer { .. } => format!("{server} is deleted"),
        Change::Checks { agent, enabled, .. } => {
            let kind = if *agent { "agent" } else { "health" };
            format!("{kind} checks of {server} are {}", if *enabled { "enabled" } else { "disabled" })
        }
        Change::Frontend { frontend, entrance } => match entrance {
            FrontendState::Open => format!("frontend {frontend} is enabled"),
            FrontendState::Paused => format!("frontend {frontend} is disabled"),
            FrontendState::Shut => format!("frontend {frontend} is shut down"),
        },
        Change::Publish { backend, published } => {
            format!("backend {backend} is {}", if *published { "published" } else { "unpublished" })
        }
        Change::Aim { agent, .. } => {
            format!("{} check settings of {server} are changed", if *agent { "agent" } else { "health" })
        }
        Change::Agent { up, .. } => format!("agent state of {server} is {}", if *up { "up" } else { "down" }),
        Change::Fqdn { name, .. } => format!("host name of {server} is {name}"),
        Change::Patterns { list, edit } => format!("{list}: {}", describe_edit(edit)),
        Change::RateLimit { sessions, max } => {
            format!("rate-limit of {} is {max}", if *sessions { "sessions" } else { "connections" })
        }
        Change::Variable { name, .. } => format!("variable {name} is set"),
        Change::AddBackend { backend, .. } => format!("backend {backend} is added"),
        Change::DeleteBackend { backend } => format!("backend {backend} is deleted"),
        Change::ClearCounters { .. } | Change::ClearServer { .. } => "counters are cleared".to_owned(),
        Change::Timer(_) => "the change is temporary".to_owned(),
        Change::Expiry(_) => "a temporary change ends".to_owned(),
        Change::Tls(_) => "certificates are changed".to_owned(),
        Change::Encryption { encrypted, .. } => {
            format!("traffic to {server} is {}", if *encrypted { "encrypted" } else { "in clear text" })
        }
    };

    if let Some((end, _)) = text.char_indices().nth(MAX_DESCRIPTION_LENGTH) {
        text.truncate(end);
    }
    text
}

fn describe_edit(edit: &PatternEdit) -> String {
    match edit {
        PatternEdit::Add { entries, .. } => format!("{} entries are added", entries.len()),
        PatternEdit::Set { .. } | PatternEdit::SetNth { .. } => "a value is set".to_owned(),
        PatternEdit::Delete { .. } | PatternEdit::DeleteNth { .. } => "entries are deleted".to_owned(),
        PatternEdit::Clear { .. } => "all entries are deleted".to_owned(),
        PatternEdit::Prepare { version } => format!("version {version} is prepared"),
        PatternEdit::Commit { version } => format!("version {version} is committed"),
    }
}
