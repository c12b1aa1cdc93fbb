//! Runs the cluster node on a dedicated thread and runtime, so that it shares no lock or queue with
//! the traffic threads.

mod driver;
mod expiry;
mod members;

use crate::command_replication::CommandReplicator;
use crate::notify::Sender;
use crate::raft::{self, Error, Node, Prepared, PreparedGroup, Status};
use crate::runtime;
use crate::state::{LeaseTerm, Member, NodeId};
use crate::status::{About, Group, Observer};
use crate::transport::Counted;
use crate::urgency;
use crate::vip::VipBackend;
use driver::Driver;
pub(crate) use driver::DriverConfig;
use lb_core::admin::Authority;
use lb_core::check::ProbePolicy;
use lb_core::process::Severity;
use members::MainNode;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

/// Snapshot of the cluster's state as observed by this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Raft status of this node.
    pub status: Status,
    /// Current VIP holder according to the replicated state.
    pub holder: Option<LeaseTerm>,
    /// Expiry of this node's VIP lease, or `None` if it is not the holder.
    pub until: Option<Instant>,
    /// Whether this node has recent contact with a leader or, as the leader, with a quorum.
    pub quorum: bool,
    /// Time of the last message from a leader.
    pub leader_heard: Option<Instant>,
    /// Transport counters.
    pub counted: Counted,
}

/// Command sent to the cluster thread.
#[derive(Debug)]
pub(crate) enum DriverCommand {
    /// Hands the VIPs and the leadership to another node. This node remains eligible.
    StepDown,
    /// Hands over the VIPs permanently. This node remains a voter.
    Retire,
    /// Adds a node to the cluster.
    Admit(Member, MembershipReply),
    /// Removes a node from the cluster.
    Remove(NodeId, MembershipReply),
    /// Stops the node.
    Stop,
}

/// Channel that receives the result of a membership change.
pub(crate) type MembershipReply = oneshot::Sender<Result<(), String>>;

/// Handle to a running Raft node and its VIP state machine. Dropping it stops both.
pub struct Cluster {
    observer: Observer,
    sharing: Arc<CommandReplicator>,
    /// Per VIP group: whether connections to its VIPs could survive a planned handover.
    spares: Vec<Arc<AtomicBool>>,
    thread: Option<JoinHandle<()>>,
}

impl Cluster {
    /// Starts a node. No view is available until its start-up quarantine has ended.
    ///
    /// `addresses` lists the VIPs, each with the kind of guard that protects it. `notify` receives
    /// a notification whenever this node acquires or releases them.
    ///
    /// # Errors
    /// Fails if the cluster thread cannot be spawned.
    pub fn start(
        prepared: Prepared,
        addresses: Vec<(IpAddr, &'static str)>,
        hands: Box<dyn VipBackend>,
        notify: Option<Sender>,
    ) -> io::Result<Self> {
        Self::start_spread(prepared, addresses, vec![(hands, notify)])
    }

    /// Starts a node whose VIPs are split into groups ([`Prepared::spread`]). `hands` contains one
    /// VIP backend per group, in group order.
    ///
    /// # Errors
    /// Fails if `hands` is empty or the cluster thread cannot be spawned.
    pub fn start_spread(
        mut prepared: Prepared,
        addresses: Vec<(IpAddr, &'static str)>,
        hands: Vec<(Box<dyn VipBackend>, Option<Sender>)>,
    ) -> io::Result<Self> {
        let mut hands = hands.into_iter();
        let (first, notify) = hands.next().ok_or(io::ErrorKind::InvalidInput)?;
        let (orders, commands_rx) = mpsc::channel(8);
        let (view_tx, view) = watch::channel(None);
        let (parts, doors) = prepared.take_groups();
        let settings = prepared.settings();
        let about = About {
            cluster: settings.cluster.clone(),
            me: settings.me.clone(),
            listed: settings.listed.clone(),
            addresses,
            election: settings.election,
            heartbeat: settings.heartbeat,
            identity: settings.identity.clone(),
        };
        let (events, counts) = (settings.events.clone(), Arc::clone(&settings.counts));
        let (sharing, questions) =
            CommandReplicator::new(prepared.node(), prepared.replica(), Arc::clone(&counts), events.clone());
        let sharing = sharing.with_replication(settings.shares.clone());
        let files = settings.shares.files().cloned().unwrap_or_default();
        files.attach_replica(prepared.replica(), settings.me.name.clone());
        let (replica, health) = (prepared.replica(), settings.health.clone());
        let runtime = runtime::build()?;
        let mut driver_config = DriverConfig::new(settings, first, notify, view_tx).with_requests(questions);
        if !parts.is_empty() {
            driver_config = driver_config.with_group_name(first_group_name(&about.addresses, &parts));
        }
        let mut spares = vec![driver_config.can_keep_connections()];
        let known = MainNode::default();
        let (mut groups, mut node_tasks) = (Vec::new(), Vec::new());
        for (part, (hands, notify)) in parts.into_iter().zip(hands) {
            let (orders, commands_rx) = mpsc::channel(8);
            let (view_tx, view) = watch::channel(None);
            let driver_config = DriverConfig::new(part.settings(), hands, notify, view_tx);
            let driver_config = driver_config
                .with_group_name(part.group.name())
                .with_parent(events.clone(), Arc::clone(&known));
            spares.push(driver_config.can_keep_connections());
            groups.push(Group { addresses: part.group.addresses.clone(), view, orders });
            let doors = doors.clone();
            let starting = async { part.start(doors).await.map(Arc::new) };
            node_tasks.push(run_node(starting, driver_config, commands_rx));
        }
        let starting = async move {
            let node = Arc::new(Node::start(prepared).await?);
            // Cannot fail: the cell is set only here.
            let _ = known.set(Arc::downgrade(&node));
            Ok(node)
        };
        let groups = groups.into();
        let observer =
            Observer { about: Arc::new(about), view, orders, groups, events, counts, replica, health, files };
        let work = move || {
            urgency::raise_priority();
            // Spawned as tasks because waking the `block_on` future costs an extra poll of the I/O
            // driver.
            runtime.block_on(async {
                let mut all: JoinSet<_> = node_tasks.into_iter().collect();
                all.spawn(run_node(starting, driver_config, commands_rx));
                while all.join_next().await.is_some() {}
            });
        };
        let thread = thread::Builder::new().name("lb-cluster".into()).spawn(work)?;
        Ok(Self { observer, sharing: Arc::new(sharing), spares, thread: Some(thread) })
    }

    /// Returns the current cluster view, or `None` during start-up quarantine or if the node failed
    /// to start.
    pub fn view(&self) -> Option<View> {
        self.observer.view.borrow().clone()
    }

    /// Returns the handle that provides cluster status to operators.
    pub fn observer(&self) -> &Observer {
        &self.observer
    }

    /// Returns the `Authority` that replicates runtime API changes.
    pub fn authority(&self) -> Arc<dyn Authority> {
        Arc::clone(&self.sharing) as Arc<dyn Authority>
    }

    /// Returns the engine's health check policy, which selects the node that checks each server and
    /// processes the results.
    pub fn probes(&self) -> Arc<dyn ProbePolicy> {
        Arc::new(self.observer.health.clone())
    }

    /// Releases the VIPs, if held, and transfers leadership. Keeps both if no eligible node is
    /// reachable.
    pub fn step_down(&self) {
        self.observer.command_senders().for_each(|orders| _ = orders.try_send(DriverCommand::StepDown));
    }

    /// Releases the VIPs permanently, once their connections have ended or the drain has timed out.
    /// The node gives up leadership but remains a voter.
    pub fn retire(&self) {
        self.observer.command_senders().for_each(|orders| _ = orders.try_send(DriverCommand::Retire));
    }

    /// Returns whether local connections to the VIPs, which [`Self::stop`] would close, could
    /// survive [`Self::retire`].
    pub fn spares(&self) -> bool {
        self.spares.iter().any(|spares| spares.load(Ordering::Relaxed))
    }

    /// Hands over the VIPs and stops the node.
    pub fn stop(mut self) {
        self.shutdown();
    }

    fn shutdown(&mut self) {
        if let Some(thread) = self.thread.take() {
            // Observers hold senders too, so dropping ours would not close the channel. The thread
            // polls it constantly, so this send does not block for long.
            self.observer.command_senders().for_each(|orders| _ = orders.blocking_send(DriverCommand::Stop));
            let _ = thread.join();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// Returns the display name of the VIPs that belong to no additional group. The cluster leader
/// holds these.
fn first_group_name(addresses: &[(IpAddr, &'static str)], parts: &[PreparedGroup]) -> String {
    let is_others = |ip: &IpAddr| parts.iter().any(|part| part.group.addresses.contains(ip));
    let own = addresses.iter().map(|(ip, _)| *ip).filter(|ip| !is_others(ip)).collect();
    raft::Group { addresses: own, preferred: Vec::new() }.name()
}

/// Starts a Raft node and runs its driver until the node stops.
pub(crate) async fn run_node(
    starting: impl Future<Output = Result<Arc<Node>, Error>>,
    mut driver_config: DriverConfig,
    mut commands_rx: mpsc::Receiver<DriverCommand>,
) {
    driver_config.clean_up();
    let events = driver_config.events();
    let started = tokio::select! {
        biased;
        () = wait_for_stop(&mut commands_rx) => return,
        started = starting => started,
    };
    match started {
        Ok(node) => Driver::new(node, driver_config).run(commands_rx).await,
        Err(error) => events.tell(Severity::Alert, format!("this node cannot join the cluster: {error}.")),
    }
}

/// Waits for a stop command, discarding other commands, which have no meaning before the node has
/// started.
async fn wait_for_stop(commands_rx: &mut mpsc::Receiver<DriverCommand>) {
    while !matches!(commands_rx.recv().await, Some(DriverCommand::Stop) | None) {}
}

#[cfg(test)]
mod tests;
