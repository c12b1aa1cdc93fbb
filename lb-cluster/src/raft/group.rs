//! VIP groups with independent holders (`spread`). Each group is a separate Raft instance on the same
//! nodes.
//!
//! A VIP has at most one holder even while nodes restart with a different grouping. A holder needs a quorum
//! of nodes that use its grouping, and any two quorums share a node. That node must have restarted to
//! change its grouping, and it then stays quarantined for longer than any lease, so the old holder's lease
//! expires before a new holder can be elected.
//!
//! The main cluster's leader cannot grant the groups' leases, because they must survive its failure. All
//! groups share one thread and one port; the settings fingerprint in the handshake selects the group. Their
//! membership follows the main cluster's (`cluster::members`).

use super::prepared::NodeSetup;
use super::{Error, Node, Replica, Service, Settings};
use crate::events::Events;
use crate::health::Health;
use crate::store::{Directory, Store, Writer};
use crate::table_replication::TableReplicator;
use crate::transport::ServiceRegistry;
use std::net::IpAddr;
use std::sync::Arc;

/// Subdirectory of the data directory that contains one directory per VIP group.
const GROUPS_DIR: &str = "addresses";

/// Set of VIPs that are always held by the same node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// VIPs in the group.
    pub addresses: Vec<IpAddr>,
    /// Names of the preferred holders, best first.
    pub preferred: Vec<String>,
}

impl Group {
    /// Returns the group's VIPs formatted for log messages.
    pub fn name(&self) -> String {
        let addresses: Vec<_> = self.addresses.iter().map(IpAddr::to_string).collect();
        addresses.join(" and ")
    }

    /// Returns a string that identifies this VIP group's Raft instance. It is hashed into the connection
    /// handshake, so that a peer's connection reaches the right group.
    pub(super) fn raft_identity(&self, cluster: &str) -> String {
        let mut addresses = self.addresses.clone();
        addresses.sort_unstable();
        let addresses: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
        format!("{cluster} {}", addresses.join(" "))
    }
}

/// Raft instance of one additional VIP group, prepared but not started.
pub(crate) struct PreparedGroup {
    pub(crate) group: Group,
    basis: NodeSetup,
    directory: Directory,
    store: Store,
    replica: Arc<Replica>,
}

impl PreparedGroup {
    /// Opens the group's data directory and store.
    pub(super) fn new(cluster: &Settings, group: Group) -> Result<Self, Error> {
        let lowest = group.addresses.iter().min();
        let folder = lowest.map(IpAddr::to_string).unwrap_or_default();
        let settings = Settings {
            cluster: cluster.cluster.clone(),
            me: cluster.me.clone(),
            listen: cluster.listen,
            listed: cluster.listed.clone(),
            identity: cluster.identity.clone(),
            data_dir: cluster.data_dir.join(GROUPS_DIR).join(folder),
            heartbeat: cluster.heartbeat,
            election: cluster.election,
            succession: cluster.succession,
            preferred: group.preferred.clone(),
            // Suppress this group's events, because the main cluster's Raft node already reports missing
            // peers and disk problems.
            events: Events::quiet(),
            counts: Arc::clone(&cluster.counts),
            health: Health::new(false, Events::quiet(), Arc::clone(&cluster.counts)),
            shares: TableReplicator::default(),
        };
        let directory = Directory::open(&settings.data_dir)?;
        let (store, contents) = Store::open(&directory)?;
        let replica = Arc::new(Replica::of(&contents)?);
        let raft_identity = group.raft_identity(&settings.cluster);
        let basis = NodeSetup { raft_identity, ..NodeSetup::new(settings, contents)? };
        Ok(Self { group, basis, directory, store, replica })
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.basis.settings
    }

    /// Starts the group's Raft node, sharing the main node's listener.
    pub(crate) async fn start(self, doors: ServiceRegistry<Service>) -> Result<Node, Error> {
        let Self { basis, directory, store, replica, .. } = self;
        let writer = Writer::start(store, basis.settings.events.clone())?;
        Node::join_with(replica, basis, writer, Some(directory), |door, service| {
            doors.answer(door.caller, door.roster, door.counters, service)
        })
        .await
    }
}
