//! Reads and applies the values that rules, scripts, agents and DNS write, which `model::written` has marked.

use super::{ApplyChange, ChangeBase, CheckChange, find, find_list};
use crate::base::pattern::Reference;
use crate::model::check::Probe;
use crate::model::plan::Plan;
use crate::model::sample::RuntimeName;
use crate::model::server::{Server, ServerSetting, admin};
use crate::model::written::{self, Cause, DnsSlot, Key, ServerField};
use lb_wire::change::{Change, PatternEdit, ServerState, Value};
use lb_wire::net::ServerAddress;
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering::Relaxed;

const SERVER_FIELDS: [ServerField; 8] = [
    ServerField::State,
    ServerField::Weight,
    ServerField::Maxconn,
    ServerField::Address,
    ServerField::Health,
    ServerField::Check,
    ServerField::Agent,
    ServerField::AgentHealth,
];

const AGENT_FIELDS: [ServerField; 5] = [
    ServerField::State,
    ServerField::Weight,
    ServerField::Maxconn,
    ServerField::Health,
    ServerField::AgentHealth,
];

/// The value of a [`Key`]. Nodes exchange it with postcard, so only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The entry, variable or DNS record does not exist.
    Absent,
    /// The entry exists, with this value if its list is a map.
    Entry(Option<String>),
    Variable(Value),
    /// The change that gives a server or frontend its setting.
    Setting(Box<Change>),
    DnsSlot(DnsSlot),
    /// Like `Setting`, for a value that the server's agent has reported.
    FromAgent(Box<Change>),
}

/// The keys that a [`Change`] overwrites.
#[derive(Debug)]
pub enum Affected {
    Keys(Vec<Key>),
    /// All entries of the named list.
    List(String),
}

/// The [`Key`]s of the written values that a [`Change`] affects.
pub trait ChangeKeys {
    /// Returns the keys that this change overwrites.
    fn affected(&self, plan: &Plan) -> Affected;

    /// Marks the health that this command has forced on a server with checks, or has frozen by disabling them. A node
    /// that starts later cannot derive that health from the log.
    fn mark_health(&self, plan: &Plan);

    /// Returns the key of the variable, or of the server's or frontend's setting, that this change sets.
    fn written_key(&self) -> Option<Key>;
}

impl ChangeKeys for Change {
    fn affected(&self, plan: &Plan) -> Affected {
        let keys = match self {
            Self::Patterns { list, edit } => return affected_entries(plan, list, edit),
            Self::AddServer { backend, server, .. } | Self::DeleteServer { backend, server } => {
                let key = |field| Key::Server { backend: backend.clone(), server: server.clone(), field };
                SERVER_FIELDS.map(key).to_vec()
            }
            // A starting node may have had a reply that these would have prevented, and must then apply the records again.
            Self::Aim { backend, server, agent: true, .. }
            | Self::Checks { backend, server, agent: true, .. } => {
                let key = |field| Key::Server { backend: backend.clone(), server: server.clone(), field };
                AGENT_FIELDS.map(key).into_iter().chain(self.written_key()).collect()
            }
            // These also decide whether the server keeps a health that no check renews.
            Self::State { backend, server, .. } | Self::Checks { backend, server, .. } => {
                self.written_key().into_iter().chain([health_key(backend, server)]).collect()
            }
            _ => self.written_key().into_iter().collect(),
        };
        Affected::Keys(keys)
    }

    fn mark_health(&self, plan: &Plan) {
        let key = match self {
            Self::Health { .. } | Self::Agent { .. } if self.is_transient(plan) => self.written_key(),
            Self::Checks { backend, server, enabled: false, .. } => {
                let is_shared = find(plan, backend, server).is_ok_and(|found| {
                    probes(&found).next().is_some() && !probes(&found).any(Probe::is_local)
                });
                is_shared.then(|| health_key(backend, server))
            }
            _ => None,
        };
        if let Some(key) = key {
            written::mark(Cause::Task, false, || key);
        }
    }

    fn written_key(&self) -> Option<Key> {
        let field = match self {
            Self::Variable { name, .. } => return Some(Key::Variable(name.clone())),
            Self::Frontend { frontend, .. } => return Some(Key::Frontend(frontend.clone())),
            Self::State { .. } => ServerField::State,
            Self::Weight { .. } => ServerField::Weight,
            Self::ServerMaxconn { .. } => ServerField::Maxconn,
            Self::Address { .. } => ServerField::Address,
            Self::Health { .. } => ServerField::Health,
            Self::Checks { agent: false, .. } => ServerField::Check,
            Self::Checks { agent: true, .. } => ServerField::Agent,
            Self::Agent { .. } => ServerField::AgentHealth,
            _ => return None,
        };
        let (backend, server) = self.server()?;
        Some(Key::Server { backend: backend.to_owned(), server: server.to_owned(), field })
    }
}

fn health_key(backend: &str, server: &str) -> Key {
    Key::Server { backend: backend.to_owned(), server: server.to_owned(), field: ServerField::Health }
}

fn probes(server: &Server) -> impl Iterator<Item = &Probe> {
    [server.check.as_deref(), server.agent.as_deref()].into_iter().flatten()
}

fn affected_entries(plan: &Plan, list: &str, edit: &PatternEdit) -> Affected {
    let is_current = |version: &Option<u32>| {
        version.is_none_or(|version| {
            find_list(plan, list).is_ok_and(|list| list.versions().current() == version)
        })
    };
    let entry = |key: &String| Key::Entry { list: list.to_owned(), key: key.clone() };
    match edit {
        PatternEdit::Add { version, entries } if is_current(version) => {
            Affected::Keys(entries.iter().map(|(key, _)| entry(key)).collect())
        }
        PatternEdit::Set { key, .. }
        | PatternEdit::SetNth { key, .. }
        | PatternEdit::Delete { key }
        | PatternEdit::DeleteNth { key, .. } => Affected::Keys(vec![entry(key)]),
        PatternEdit::Clear { version } if is_current(version) => Affected::List(list.to_owned()),
        PatternEdit::Commit { .. } => Affected::List(list.to_owned()),
        PatternEdit::Add { .. } | PatternEdit::Clear { .. } | PatternEdit::Prepare { .. } => {
            Affected::Keys(Vec::new())
        }
    }
}

/// Returns the current value of `key`, or `None` if `plan` lacks its list, server or frontend.
pub fn read(plan: &Plan, key: &Key) -> Option<State> {
    let state = match key {
        Key::Entry { list, key } => {
            let versions = find_list(plan, list).ok()?.versions();
            versions.first_with_key(key).map(|entry| State::Entry(entry.value.as_deref().map(str::to_owned)))
        }
        Key::Variable(name) => {
            RuntimeName::parse(name)?.key().process_value().map(|value| State::Variable(value.into()))
        }
        Key::Server { backend, server, field } => {
            let found = find(plan, backend, server).ok()?;
            let change = Box::new(read_server(&found, *field)?);
            Some(if is_from_agent(&found, *field) {
                State::FromAgent(change)
            } else {
                State::Setting(change)
            })
        }
        Key::Frontend(name) => {
            let entrance = plan.frontend_named(name)?.gate.get();
            Some(State::Setting(Box::new(Change::Frontend { frontend: name.clone(), entrance })))
        }
        Key::DnsSlot { backend, server } => {
            find(plan, backend, server).ok()?;
            written::dns_slot(backend, server).map(State::DnsSlot)
        }
    };
    Some(state.unwrap_or(State::Absent))
}

fn is_from_agent(server: &Server, field: ServerField) -> bool {
    let setting = match field {
        ServerField::State => ServerSetting::State,
        ServerField::Weight => ServerSetting::Weight,
        ServerField::Maxconn => ServerSetting::Maxconn,
        _ => return field == ServerField::AgentHealth,
    };
    server.agent.is_some() && server.history.is_derived(setting)
}

fn read_server(found: &Server, field: ServerField) -> Option<Change> {
    let backend = found.backend.clone();
    let server = found.name.clone();
    Some(match field {
        ServerField::State => {
            let state = match found.admin_state() {
                bits if bits & admin::FORCED_MAINT != 0 => ServerState::Maint,
                bits if bits & admin::FORCED_DRAIN != 0 => ServerState::Drain,
                _ => ServerState::Ready,
            };
            Change::State { backend, server, state }
        }
        ServerField::Weight => Change::Weight { backend, server, weight: found.weight() },
        ServerField::Maxconn => Change::ServerMaxconn { backend, server, maxconn: found.maxconn() },
        ServerField::Address => {
            let ServerAddress::Inet(address) = found.address() else { return None };
            Change::Address { backend, server, ip: Some(address.ip()), port: Some(address.port()) }
        }
        // The next result of a check overrides a forced health, and so does the end of maintenance.
        ServerField::Health
            if found.in_maintenance() || probes(found).any(|probe| probe.enabled.load(Relaxed)) =>
        {
            return None;
        }
        ServerField::AgentHealth => {
            Change::Agent { backend, server, up: found.agent.as_ref()?.last().health.is_up() }
        }
        ServerField::Health => Change::Health { backend, server, health: found.state() as u8 },
        ServerField::Check | ServerField::Agent => {
            let agent = field == ServerField::Agent;
            let probe = if agent { found.agent.as_ref() } else { found.check.as_ref() };
            Change::Checks { backend, server, agent, enabled: probe?.enabled.load(Relaxed) }
        }
    })
}

/// Returns a hash of what the configuration sets for `key`, or 0 if it sets nothing. See [`ChangeBase::base`].
pub fn base(plan: &Plan, key: &Key, state: &State) -> u64 {
    match (key, state) {
        (Key::Entry { list, .. }, _) => find_list(plan, list).map_or(0, |list| plan.list_hash(list)),
        (Key::Variable(name), _) => plan.variables.hash_of(&plan.config, name),
        (_, State::Setting(change) | State::FromAgent(change)) => change.base(plan),
        _ => 0,
    }
}

/// Gives each key its value. Skips what `plan` lacks or does not accept, because the nodes' files may differ.
pub fn apply(plan: &Plan, writes: &[(Key, State)]) {
    let is_same_list = |(one, _): &(Key, State), (other, _): &(Key, State)| matches!((one, other), (Key::Entry { list, .. }, Key::Entry { list: other, .. }) if list == other);
    for group in writes.chunk_by(is_same_list) {
        match group {
            [(Key::Entry { list, .. }, _), ..] => {
                if let Ok(list) = find_list(plan, list) {
                    apply_entries(list, group);
                }
            }
            [(key, state)] if read(plan, key).is_some_and(|current| current != *state) => {
                apply_other(plan, key, state);
            }
            _ => {}
        }
    }
}

/// Applies several writes to one list, whose lookup structures are then updated only once.
fn apply_entries(list: &Reference, writes: &[(Key, State)]) {
    let mut edits = Vec::new();
    for (key, state) in writes {
        let Key::Entry { key, .. } = key else { continue };
        match state {
            State::Entry(value) if list.check(key, value.as_deref()).is_ok() => {
                edits.push((key, Some(value)))
            }
            State::Absent => edits.push((key, None)),
            _ => {}
        }
    }

    let kind = if list.is_map() { "map" } else { "acl" };
    // No edit fails, because each tests for its key under the list's lock.
    let _ = list.change(|versions| {
        for (key, value) in edits {
            match (versions.has(key), value) {
                (true, None) => versions.delete(key)?,
                (true, Some(Some(value))) => versions.set(key, value)?,
                (false, Some(value)) => versions.add(None, key, value.as_deref(), kind)?,
                (true, Some(None)) | (false, None) => {}
            }
        }
        Ok(())
    });
}

fn apply_other(plan: &Plan, key: &Key, state: &State) {
    match (key, state) {
        (Key::Variable(name), _) => {
            let Some(name) = RuntimeName::parse(name) else { return };
            let value = if let State::Variable(value) = state { Some(value.into()) } else { None };
            // A value beyond this node's size limits is dropped, as it would be if a rule had set it here.
            let _ = plan.checks.exchange().set_named_var(&name, value);
        }
        (Key::DnsSlot { backend, server }, _) => {
            let slot = if let State::DnsSlot(slot) = state { Some(slot.clone()) } else { None };
            written::receive_dns_slot(backend, server, slot);
        }
        // The caller has read the setting, so its object exists.
        (_, State::Setting(change)) if change.written_key().as_ref() == Some(key) => _ = change.apply(plan),
        (_, State::FromAgent(change)) if change.written_key().as_ref() == Some(key) => {
            apply_report(plan, change)
        }
        _ => {}
    }
}

/// Applies what an agent has reported to another node. The value still counts as the agent's, not as an operator's.
fn apply_report(plan: &Plan, change: &Change) {
    let Some(Ok(server)) = change.server().map(|(backend, server)| find(plan, backend, server)) else {
        return;
    };
    if !server.accepts_shared_report() || change.admit(plan).is_err() {
        return;
    }
    server.track_agent_changes(|| match *change {
        Change::State { state, .. } => _ = server.administer(state),
        Change::Weight { weight, .. } => server.set_weight(weight),
        Change::ServerMaxconn { maxconn, .. } => server.set_maxconn(maxconn),
        Change::Agent { up, .. } => server.adopt_agent_health(up),
        _ => {}
    });
}
