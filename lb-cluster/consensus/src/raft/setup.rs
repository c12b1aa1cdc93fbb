//! The settings and resources with which a Raft node starts.

use super::encoding::{decode, encode};
use super::{Contacts, Error, Listing, Services};
use crate::counts::Counts;
use crate::events::Events;
use crate::simulation::{is_rule_disabled, rule};
use crate::state::{Member, NodeId};
use crate::store::{Contents, Fact};
use crate::transport::datagram::Port;
use crate::transport::{Caller, Identity, Terms};
use openraft::{Config, SnapshotPolicy};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of entries per `AppendEntries` request. A follower writes to its disk for each request, so a slow
/// one needs many entries at once to catch up. The log also limits their total size.
const MAX_ENTRIES_PER_REQUEST: u64 = 256;
/// Number of entries between snapshots.
const SNAPSHOT_INTERVAL_ENTRIES: u64 = 1000;
/// Number of Raft log entries kept after a snapshot, so that a lagging follower can catch up without
/// receiving the snapshot.
const ENTRIES_KEPT_AFTER_SNAPSHOT: u64 = 500;
/// The maximum election timeout must be at least this long. A shorter one would leave a lease of only a few
/// kernel timer ticks.
pub const MIN_ELECTION: Duration = Duration::from_millis(60);

/// The fields of `lb_cluster::raft::Settings` that Raft uses.
pub struct NodeSettings {
    pub cluster: String,
    pub me: Member,
    /// The nodes that the configuration lists at the start.
    pub listed: Vec<Member>,
    pub identity: Identity,
    pub heartbeat: Duration,
    /// Minimum and maximum election timeout.
    pub election: (Duration, Duration),
    /// Time that a new leader waits before it acquires the VIPs.
    pub succession: Duration,
    /// The names of the nodes that should hold the VIPs when they can.
    pub preferred: Vec<String>,
    pub events: Events,
    pub counts: Arc<Counts>,
    pub services: Arc<dyn Services>,
}

impl NodeSettings {
    /// Validates the settings and converts them to openraft's.
    pub fn raft_config(&self) -> Result<Config, Error> {
        let (min, max) = self.election;
        if max < MIN_ELECTION || min > max {
            return Err(Error::Settings(format!(
                "election-timeout {}ms {}ms: the minimum must not exceed the maximum, and the maximum must be \
             at least {}ms",
                min.as_millis(),
                max.as_millis(),
                MIN_ELECTION.as_millis()
            )));
        }
        if !self.listed.contains(&self.me) {
            return Err(Error::Settings(format!("node '{}' is not listed", self.me.name)));
        }

        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: self.cluster.clone(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(min),
            election_timeout_max: millis(max),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // A follower whose data directory was restored from a copy receives the lost entries again.
            // Only a simulation test can switch this off.
            allow_log_reversion: Some(!is_rule_disabled(rule::NEW_NODE_ID)),
            backoff: Some("20ms 50ms 100ms ...200ms".to_owned()),
            max_payload_entries: MAX_ENTRIES_PER_REQUEST,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_INTERVAL_ENTRIES),
            max_in_snapshot_log_to_keep: ENTRIES_KEPT_AFTER_SNAPSHOT,
            ..Config::default()
        };
        config.validate().map_err(|error| Error::Settings(error.to_string()))
    }
}

/// Settings, identity and stored data of a node, independent of its storage backend.
pub struct NodeSetup {
    pub settings: NodeSettings,
    pub config: Arc<Config>,
    /// Name that identifies this Raft instance, derived from the cluster name and the VIP group. Two nodes
    /// can only connect if they have the same name here.
    pub raft_identity: String,
    pub node: NodeId,
    pub contents: Contents,
    /// UDP port, which all Raft instances of the node share.
    pub port: Port,
    pub contacts: Contacts,
    pub listing: Listing,
    /// Whether `bootstrap auto` is set.
    pub is_automatic: bool,
}

impl NodeSetup {
    /// Builds the Raft configuration and reads the node ID from an opened store's contents.
    pub fn new(settings: NodeSettings, contents: Contents) -> Result<Self, Error> {
        let config = Arc::new(settings.raft_config()?);
        let node = read_node_id(&contents)?;
        Ok(Self {
            raft_identity: settings.cluster.clone(),
            listing: Listing::new(settings.listed.clone()),
            settings,
            config,
            node,
            contents,
            port: Port::default(),
            contacts: Contacts::default(),
            is_automatic: false,
        })
    }

    /// Returns whether this node has ever received an entry of the Raft log.
    pub fn has_log(&self) -> bool {
        !self.contents.log.is_empty() || self.contents.fact(Fact::Snapshot).is_some()
    }

    /// Returns this node's side of the handshake, in which peers compare their settings.
    pub(super) fn caller(&self) -> io::Result<Caller> {
        let settings = &self.settings;
        let fingerprint = encode(&Terms {
            raft_identity: &self.raft_identity,
            election: settings.election,
            succession: settings.succession,
        })?;
        Ok(Caller::new(settings.identity.clone(), settings.me.clone(), fingerprint))
    }

    /// Returns how long a leader lease from before this node's restart can last. This is the maximum election
    /// timeout of this run or the previous one, whichever is larger.
    ///
    /// A restarted voter has forgotten such leases. It must stay out of elections until they have expired,
    /// even on a slow clock.
    pub(super) fn longest_lease(&self) -> io::Result<Duration> {
        let previous = self.contents.fact(Fact::Election).map(decode::<Duration>).transpose()?;
        let (_, current) = self.settings.election;
        Ok(previous.unwrap_or_default().max(current))
    }
}

fn read_node_id(contents: &Contents) -> io::Result<NodeId> {
    let id = contents.fact(Fact::Node).and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes);
    id.map(NodeId).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the stored node ID is corrupt"))
}
