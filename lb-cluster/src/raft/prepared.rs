//! Start-up steps that run before the process drops its privileges, such as binding the cluster port. Steps
//! that can fail because of an operator's mistake also run here. Spawns no threads.

use super::services::Handlers;
use super::{Group, PreparedGroup};
use crate::counts::Counts;
use crate::events::Events;
use crate::health::Health;
use crate::replication::tables::TableReplicator;
use crate::state::{Member, NodeId};
use crate::store::{Directory, Fact, Store, Writer};
use crate::transport::{Identity, ServiceRegistry};
use lb_consensus::raft::{
    Contacts, Error, Listing, Node, NodeSettings, NodeSetup, Replica, Service, listen_on,
};
use lb_push::Files;
use lb_wire::process::Severity;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const LISTEN_BACKLOG: i32 = 128;
const UDP_SEND_BUFFER: usize = 4 << 20;

/// Configuration of a cluster node.
pub struct Settings {
    /// Name of the cluster.
    pub cluster: String,
    /// This node's entry in the configured node list.
    pub me: Member,
    /// Address on which to accept connections from other nodes.
    pub listen: SocketAddr,
    /// All configured nodes, including this one.
    pub listed: Vec<Member>,
    /// Credentials with which this node authenticates.
    pub identity: Identity,
    /// Directory for persistent state.
    pub data_dir: PathBuf,
    /// Interval between leader heartbeats.
    pub heartbeat: Duration,
    /// Minimum and maximum of the randomised election timeout.
    pub election: (Duration, Duration),
    /// Delay before a new leader acquires the VIPs. It is a safety margin in case the previous holder is slow
    /// to release them when its lease expires. Must be equal on all nodes.
    pub succession: Duration,
    /// Names of the preferred VIP holders, most preferred first. Such a node takes the VIPs back once it is
    /// healthy.
    pub preferred: Vec<String>,
    /// Log for cluster events.
    pub events: Events,
    /// Metrics to update.
    pub counts: Arc<Counts>,
    /// Shared health check state.
    pub health: Health,
    /// Stick table replication state.
    pub table_replicator: TableReplicator,
    /// State of configuration pushes. `None` in an additional VIP group.
    pub files: Option<Files>,
}

impl Settings {
    /// Returns the part that Raft uses.
    pub fn of_node(&self) -> NodeSettings {
        NodeSettings {
            cluster: self.cluster.clone(),
            me: self.me.clone(),
            listed: self.listed.clone(),
            identity: self.identity.clone(),
            heartbeat: self.heartbeat,
            election: self.election,
            succession: self.succession,
            preferred: self.preferred.clone(),
            events: self.events.clone(),
            counts: Arc::clone(&self.counts),
            services: Arc::new(Handlers {
                health: self.health.clone(),
                tables: self.table_replicator.clone(),
                files: self.files.clone(),
            }),
        }
    }
}

/// Node whose listener is bound and whose store is open, ready to start.
pub struct Prepared {
    settings: Settings,
    setup: NodeSetup,
    listener: TcpListener,
    udp: Option<UdpSocket>,
    directory: Directory,
    store: Store,
    /// Additional VIP groups, each with its own Raft instance.
    groups: Vec<PreparedGroup>,
    services: ServiceRegistry<Service>,
    replica: Arc<Replica>,
}

impl Prepared {
    /// Binds the cluster address, opens the data directory and verifies its contents.
    ///
    /// # Errors
    /// Fails if the settings are invalid, the data directory is corrupt or locked, or the address
    /// cannot be bound.
    pub fn new(mut settings: Settings) -> Result<Self, Error> {
        // Reject invalid settings before anything is created.
        settings.of_node().raft_config()?;
        let listen = settings.listen;
        let listener = bind(listen, &settings.events);
        let listener = listener.map_err(|source| Error::Listen { address: listen, source })?;

        let directory = Directory::open(&settings.data_dir)?;
        let (store, contents) = Store::open(&directory)?;
        if let Some(pins) = settings.identity.pins() {
            if let Some(stored) = contents.fact(Fact::Trust) {
                *pins.trust() = serde_json::from_slice(stored).map_err(io::Error::from)?;
            }
            settings.listed = pins.listed();
        }
        let replica = Arc::new(Replica::load(&contents)?);

        let udp = match bind_udp(listener.local_addr()?) {
            Ok(socket) => Some(socket),
            Err(error) => {
                let text = format!("cannot bind UDP port {listen}: {error}; heartbeats use only TCP.");
                settings.events.record(Severity::Warning, text);
                None
            }
        };

        let setup = NodeSetup::new(settings.of_node(), contents)?;
        let services = ServiceRegistry::default();
        Ok(Self { settings, setup, listener, udp, directory, store, groups: Vec::new(), services, replica })
    }

    /// Applies `bootstrap auto`. Call this before [`Self::spread`].
    pub fn with_automatic_bootstrap(mut self, is_automatic: bool) -> Self {
        self.setup.is_automatic = is_automatic;
        self
    }

    /// Splits the VIPs into `groups`, which different nodes can hold. The cluster's Raft leader holds the
    /// first group. Every other group runs its own Raft instance and is held by that instance's leader.
    ///
    /// # Errors
    /// Fails if a group's log is corrupt or not writable.
    pub fn spread(mut self, groups: &[Group]) -> Result<Self, Error> {
        if let [first, others @ ..] = groups {
            self.setup.raft_identity = first.raft_identity(&self.settings.cluster);
            self.settings.preferred.clone_from(&first.preferred);
            self.setup.settings = self.settings.of_node();
            let parts =
                others.iter().map(|group| PreparedGroup::new(&self.settings, &self.setup, group.clone()));
            self.groups = parts.collect::<Result<_, _>>()?;
        }
        Ok(self)
    }

    /// Takes the VIP groups that run their own Raft instance. Also returns the registry through which these
    /// instances share the cluster port.
    pub(crate) fn take_groups(&mut self) -> (Vec<PreparedGroup>, ServiceRegistry<Service>) {
        (std::mem::take(&mut self.groups), self.services.clone())
    }

    /// Returns the local replica of the cluster state, initialised from the last snapshot.
    pub(crate) fn replica(&self) -> Arc<Replica> {
        Arc::clone(&self.replica)
    }

    /// Returns whether other nodes may have stick table entries for this one, because it returns to a cluster or was
    /// invited to one.
    pub fn expects_tables(&self) -> bool {
        let Settings { me, listed, .. } = &self.settings;
        let cluster_exists = self.setup.has_log() || self.was_invited();
        cluster_exists && !me.witness && listed.iter().any(|member| member.name != me.name && !member.witness)
    }

    /// Returns whether this node is new to a cluster that already exists. Blocks for up to a second to query the peers
    /// of a listed node.
    ///
    /// # Errors
    /// Fails if the peers cannot be queried for lack of resources.
    pub fn joins_existing_cluster(&self) -> io::Result<bool> {
        if self.setup.has_log() {
            return Ok(false);
        }
        Ok(self.was_invited() || crate::runtime::build()?.block_on(self.setup.finds_cluster())?)
    }

    fn was_invited(&self) -> bool {
        self.settings.identity.pins().is_some_and(|pins| pins.inviter.is_some())
    }

    /// Returns the handle to this node's observations of its peers.
    pub(crate) fn contacts(&self) -> Contacts {
        self.setup.contacts.clone()
    }

    /// Returns the handle through which a reload replaces the configured nodes.
    pub fn listing(&self) -> Listing {
        self.setup.listing.clone()
    }

    /// Starts Raft on the cluster port.
    ///
    /// # Errors
    /// Fails if the stored data is corrupt or the disk fails.
    pub async fn start(self) -> Result<Node, Error> {
        let listen = listen_on(self.listener, self.udp, self.services)?;
        let writer = Writer::start(self.store, self.settings.events)?;
        Node::join(self.setup, self.replica, writer, Some(self.directory), listen).await
    }

    /// Returns this node's Raft ID.
    pub(crate) fn node(&self) -> NodeId {
        self.setup.node
    }

    /// Returns the node's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }
}

/// Binds the cluster port. An address that does not exist yet, as happens early in a boot, is
/// accepted with a warning.
fn bind(address: SocketAddr, events: &Events) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    match socket.bind(&address.into()) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            set_freebind(&socket, address)?;
            socket.bind(&address.into())?;
            let text = format!(
                "{} is not an address of this machine; this node joins the cluster once it is. Check its \
                 'node' line, or add a 'bind' line.",
                address.ip()
            );
            events.record(Severity::Warning, text);
        }
        result => result?,
    }
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

/// Lets `socket` bind to `address` even if no interface has it.
fn set_freebind(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    if address.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) }
}

/// Binds the UDP side of the cluster port. The address need not exist yet.
fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    set_freebind(&socket, address)?;
    // Datagrams for a dead peer occupy the send buffer while the kernel tries to resolve its address. They must
    // leave room for those to other peers.
    if setsockopt(&socket, sockopt::SndBufForce, &UDP_SEND_BUFFER).is_err() {
        socket.set_send_buffer_size(UDP_SEND_BUFFER)?;
    }
    socket.bind(&address.into())?;
    Ok(socket.into())
}
