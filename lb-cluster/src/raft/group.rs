//! VIP groups, which let different nodes hold different VIPs (the `spread` setting). Each group runs its own
//! Raft instance on the same nodes, so that a failure of the main cluster's leader does not affect the other
//! groups' leases.
//!
//! A VIP has at most one holder even while a rolling restart changes the grouping. The old holder needs a
//! quorum with the old grouping, and the new holder needs one with the new grouping. These quorums share a
//! node, which must have restarted in between. A restarted node stays out of elections for longer than any
//! lease lasts. The old lease therefore expires before the new holder can be elected.
//!
//! All groups share one thread and one port. A hash of the settings, sent in the connection handshake,
//! selects the group. The groups' membership follows the main cluster's (`cluster::members`).

use super::Settings;
use crate::events::Events;
use crate::health::Health;
use crate::replication::tables::TableReplicator;
use crate::store::{Directory, Store, Writer};
use crate::transport::ServiceRegistry;
use lb_consensus::raft::{Error, Node, NodeSetup, Replica, Service, listen_on_shared_port};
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
    pub(crate) fn name(&self) -> String {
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
    setup: NodeSetup,
    settings: Settings,
    directory: Directory,
    store: Store,
    replica: Arc<Replica>,
}

impl PreparedGroup {
    /// Opens the group's data directory and store.
    pub(super) fn new(cluster: &Settings, main: &NodeSetup, group: Group) -> Result<Self, Error> {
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
            // Do not log events for this VIP group. The main Raft instance already logs the same missing
            // peers and disk problems.
            events: Events::quiet(),
            counts: Arc::clone(&cluster.counts),
            health: Health::new(false, Events::quiet(), Arc::clone(&cluster.counts)),
            table_replicator: TableReplicator::default(),
            files: None,
        };

        let directory = Directory::open(&settings.data_dir)?;
        let (store, contents) = Store::open(&directory)?;
        let replica = Arc::new(Replica::load(&contents)?);
        let raft_identity = group.raft_identity(&settings.cluster);
        let setup = NodeSetup {
            raft_identity,
            port: main.port.clone(),
            listing: main.listing.clone(),
            is_automatic: main.is_automatic,
            ..NodeSetup::new(settings.of_node(), contents)?
        };
        Ok(Self { group, settings, setup, directory, store, replica })
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Starts this VIP group's Raft instance. It accepts connections on the same port as the main Raft
    /// instance.
    pub(crate) async fn start(self, services: ServiceRegistry<Service>) -> Result<Node, Error> {
        let writer = Writer::start(self.store, self.settings.events)?;
        Node::join(self.setup, self.replica, writer, Some(self.directory), listen_on_shared_port(services))
            .await
    }
}
