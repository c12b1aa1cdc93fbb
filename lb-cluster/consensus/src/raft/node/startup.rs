//! Start-up of a Raft node and its background tasks.

use super::{Error, ListenerConfig, Node, stopped};
use crate::raft::Status;
use crate::raft::eligibility::{self, Eligibility};
use crate::raft::encoding::encode;
use crate::raft::floor::{self, Floor};
use crate::raft::handover::Handover;
use crate::raft::heartbeat_schedule::HeartbeatSchedule;
use crate::raft::messenger::{Messenger, Timing};
use crate::raft::network::{Network, NodeInfo};
use crate::raft::proposals::LinkPool;
use crate::raft::relay_inbox::RelayInbox;
use crate::raft::role_changes::RoleChanges;
use crate::raft::setup::{NodeSettings, NodeSetup};
use crate::raft::{
    DEFAULT_ELECTION_TIMEOUT, Log, Machine, Raft, Replica, Service, admission, bootstrap, compaction,
    membership, reachability, recovery,
};
use crate::runtime::{Tasks, now, sleep};
use crate::simulation::{is_rule_disabled, rule};
use crate::state::NodeId;
use crate::store::{Directory, Fact, Write, Writer};
use crate::transport::{Counters, Roster, ServiceRegistry, serve};
use futures_util::future::{BoxFuture, join};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};

/// Length of the start-up wait (the quarantine) relative to the longest lease. The excess allows for clock drift.
const QUARANTINE_FACTOR: f64 = 1.2;

/// Creates the task that passes the requests of other nodes to the service.
pub type Listen = Box<dyn FnOnce(ListenerConfig, Service) -> BoxFuture<'static, ()> + Send>;

/// Listens on the cluster port, also for the other Raft instances in `registry`.
pub fn listen_on(
    tcp: std::net::TcpListener,
    udp: Option<std::net::UdpSocket>,
    registry: ServiceRegistry<Service>,
) -> io::Result<Listen> {
    let tcp = TcpListener::from_std(tcp)?;
    let udp = udp.map(UdpSocket::from_std).transpose()?;
    Ok(Box::new(|config, service| {
        Box::pin(async move {
            let datagrams = async {
                if let Some(socket) = udp {
                    config.port.serve(socket).await;
                }
            };
            let connections = serve(tcp, registry, config.caller, config.roster, config.counters, service);
            join(datagrams, connections).await;
        })
    }))
}

/// Shares the port of the Raft instance that owns `registry`.
pub fn listen_on_shared_port(registry: ServiceRegistry<Service>) -> Listen {
    Box::new(|config, service| {
        Box::pin(registry.answer(config.caller, config.roster, config.counters, service))
    })
}

impl Node {
    /// Starts Raft on `replica`, which other components may already be reading. First waits for the expiry of any VIP
    /// lease that this node acknowledged before it restarted.
    ///
    /// The future is boxed so that openraft's generic code is compiled in this crate only.
    pub fn join(
        setup: NodeSetup,
        replica: Arc<Replica>,
        writer: Writer,
        directory: Option<Directory>,
        listen: Listen,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::start(setup, replica, writer, directory, listen))
    }

    async fn start(
        setup: NodeSetup,
        replica: Arc<Replica>,
        writer: Writer,
        directory: Option<Directory>,
        listen: Listen,
    ) -> Result<Self, Error> {
        let longest_lease = setup.longest_lease()?;
        let caller = setup.caller()?;
        let NodeSetup { settings, config, node, contents, port, contacts, listing, is_automatic, .. } = setup;
        let (_, election_timeout) = settings.election;
        let log = Log::new(&contents, writer.clone())?;
        let machine = Machine::with_replica(Arc::clone(&replica), writer.clone());
        wait_for_earlier_leases(longest_lease, &writer, election_timeout).await?;

        let heartbeat_schedule = HeartbeatSchedule::new(settings.heartbeat, election_timeout);
        let roster = Roster::new(settings.listed.clone()).with_pins(settings.identity.pins());
        let (endpoint, datagrams) = port.attach(settings.me.address, roster.clone())?;
        let configured = Timing { election_timeout, heartbeat: settings.heartbeat };
        let messenger = Messenger { me: node, configured, endpoint, contacts, peer_started: Arc::default() };

        let floor = Arc::<Floor>::default();
        let round = log.round.clone();
        let network = Network {
            caller: caller.clone(),
            schedule: heartbeat_schedule.clone(),
            counts: Arc::clone(&settings.counts),
            messenger: messenger.clone(),
            idle: Arc::default(),
            floor: Arc::clone(&floor),
            round: round.clone(),
            events: settings.events.clone(),
        };
        let raft = Raft::new(node, config, network, log, machine.clone()).await.map_err(stopped)?;
        reject_foreign_data_dir(&raft, &settings.me.name).await?;

        let metrics = raft.metrics();
        let has_file = directory.is_some();
        let mut this = Self {
            raft,
            machine,
            metrics,
            caller,
            counters: Arc::new(Counters::default()),
            handover: Arc::new(Handover::new(election_timeout.max(DEFAULT_ELECTION_TIMEOUT))),
            messenger,
            floor,
            round,
            events: settings.events.clone(),
            listing,
            is_automatic,
            founding: Arc::default(),
            departure: Arc::default(),
            last_leader_contact: Arc::new(Mutex::new(None)),
            leader_commit: Arc::default(),
            eligibility: Eligibility::default(),
            relay_inbox: RelayInbox::default(),
            heartbeat_schedule,
            writer,
            links: LinkPool::default(),
            election_timeout,
            started: now(),
            // A node that was invited has a cluster to join, even before it has contacted a peer.
            has_found_cluster: Arc::new(AtomicBool::new(
                settings.identity.pins().is_some_and(|pins| pins.inviter.is_some()),
            )),
            manager: Arc::default(),
            sessions: Arc::default(),
            tasks: Tasks::new(),
            _directory: directory,
        };

        if has_file {
            let compactor =
                compaction::compact_when_quiet(this.raft.clone(), this.machine.clone(), this.writer.clone());
            this.tasks.spawn(compactor);
            this.tasks.spawn(compaction::erase_periodically(
                this.raft.clone(),
                this.machine.replica(),
                compaction::ERASE_INTERVAL,
            ));
        }
        this.spawn_membership_tasks(replica, &settings);
        let listener = ListenerConfig {
            caller: this.caller.clone(),
            roster: roster.clone(),
            counters: Arc::clone(&this.counters),
            port,
        };
        let service = this.new_service(node, &settings);
        this.tasks.spawn(service.clone().serve_datagrams(datagrams, Arc::clone(&this.counters)));
        this.tasks.spawn(listen(listener, service));
        this.spawn_admission_tasks(roster, &settings);
        this.spawn_bootstrap(node, settings);
        Ok(this)
    }

    /// Starts the tasks that survey the peers, poll their eligibility and reachability, notify the nodes that
    /// `cluster recover` removed, and complete interrupted membership changes.
    fn spawn_membership_tasks(&mut self, replica: Arc<Replica>, settings: &NodeSettings) {
        self.tasks.spawn(floor::survey_peers(
            self.raft.clone(),
            self.caller.clone(),
            Arc::clone(&self.floor),
            Arc::clone(&self.last_leader_contact),
            settings.events.clone(),
            self.election_timeout.min(DEFAULT_ELECTION_TIMEOUT) / 2,
        ));
        self.tasks.spawn(eligibility::poll_peers(
            self.raft.metrics(),
            RoleChanges::new(&self.raft),
            self.caller.clone(),
            self.eligibility.clone(),
            self.messenger.clone(),
        ));
        self.tasks.spawn(reachability::watch_peers(
            RoleChanges::new(&self.raft),
            self.messenger.clone(),
            self.caller.clone(),
            settings.events.clone(),
        ));
        self.tasks.spawn(recovery::fence_former_members(
            self.raft.clone(),
            self.caller.clone(),
            replica,
            self.listing.clone(),
            settings.events.clone(),
        ));
        self.tasks.spawn(membership::complete_interrupted_changes(self.raft.clone()));
    }

    /// Creates the handler for requests from other nodes.
    fn new_service(&self, node: NodeId, settings: &NodeSettings) -> Service {
        Service {
            floor: Arc::clone(&self.floor),
            round: self.round.clone(),
            caller: self.caller.clone(),
            eligibility: self.eligibility.clone(),
            services: Arc::clone(&settings.services),
            relay_inbox: self.relay_inbox.clone(),
            last_leader_contact: Arc::clone(&self.last_leader_contact),
            leader_commit: Arc::clone(&self.leader_commit),
            raft: self.raft.clone(),
            writer: self.writer.clone(),
            node,
            listing: self.listing.clone(),
            handover: Arc::clone(&self.handover),
            messenger: self.messenger.clone(),
            departure: Arc::clone(&self.departure),
            manager: Arc::clone(&self.manager),
            sessions: Arc::clone(&self.sessions),
            heartbeat_ack: Default::default(),
            partial_snapshots: Default::default(),
        }
    }

    /// Starts the tasks that maintain `roster`, the nodes allowed to connect.
    fn spawn_admission_tasks(&mut self, roster: Roster, settings: &NodeSettings) {
        self.tasks.spawn(admission::discover_members(
            self.raft.metrics(),
            Arc::clone(&self.last_leader_contact),
            roster.clone(),
            self.caller.clone(),
            self.listing.clone(),
            self.election_timeout,
        ));
        self.tasks.spawn(admission::follow_membership(
            RoleChanges::new(&self.raft),
            roster,
            // With pinned keys (`membership invited`), there are no `node` lines to compare the membership with.
            settings.identity.pins().is_none().then(|| self.listing.clone()),
            settings.events.clone(),
        ));
    }

    /// Starts the task that forms a new cluster if none exists yet.
    fn spawn_bootstrap(&mut self, node: NodeId, settings: NodeSettings) {
        let info = NodeInfo { node, empty: true, listed: settings.listed };
        self.tasks.spawn(bootstrap::bootstrap_cluster(
            self.raft.clone(),
            self.caller.clone(),
            info,
            settings.preferred,
            settings.events,
            Arc::clone(&self.has_found_cluster),
            self.is_automatic.then(|| Arc::clone(&self.founding)),
        ));
    }
}

/// Fails if the stored membership lists this node's ID under another name, as happens when a data directory is
/// copied from another node. Two nodes with one ID could both be elected.
async fn reject_foreign_data_dir(raft: &Raft, name: &str) -> Result<(), Error> {
    // The call serves as a barrier: once it returns, Raft's metrics contain the stored membership.
    raft.is_initialized().await.map_err(stopped)?;
    let Status { node, seats, .. } = Status::from_metrics(&raft.metrics().borrow_watched());
    let owner = seats.iter().find(|seat| seat.node == node && seat.member.name != name);
    let Some(owner) = owner else { return Ok(()) };
    // The only member of a cluster may be renamed.
    if seats.len() == 1 {
        return Ok(());
    }

    // A failure to shut down matters less than the error below.
    let _ = raft.shutdown().await;
    Err(Error::Settings(format!(
        "its data-dir belongs to {}, or is a copy of that node's; correct this node's name, or stop lb and \
         empty the data-dir",
        owner.member.name
    )))
}

/// Delays start-up until any earlier leader lease has expired. Before its restart, this node may have
/// promised a leader not to vote for another node, and it has forgotten that promise.
async fn wait_for_earlier_leases(
    longest_lease: Duration,
    writer: &Writer,
    election_timeout: Duration,
) -> io::Result<()> {
    let wait = sleep(longest_lease.mul_f64(QUARANTINE_FACTOR));
    if is_rule_disabled(rule::QUARANTINE) {
        return Ok(());
    }

    // Save `longest_lease`, which sets the length of this wait, before waiting. If the node crashes during the
    // wait, the next start then waits just as long, even if the election timeout has been lowered.
    writer.flush(vec![Write::Set(Fact::Election, encode(&longest_lease)?)]).await?;
    wait.await;
    writer.flush(vec![Write::Set(Fact::Election, encode(&election_timeout)?)]).await
}
