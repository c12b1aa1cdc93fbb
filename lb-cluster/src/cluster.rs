//! Runs the cluster node on a dedicated thread and runtime, so that it shares no lock or queue with
//! the traffic threads.
//!
//! The Raft leader serves the virtual IPs (VIPs). They can be split into *VIP groups*, each with its own Raft instance,
//! so that different nodes hold them. The first group's instance is the *main cluster*, which also replicates all other
//! state. Each instance has an event loop, its *driver*.

mod conflict;
mod driver;
mod expiry;
mod group_vips;
mod members;
mod pacing;
mod permit;
mod provisional;
#[cfg(test)]
mod tests;

use crate::control::{DriverCommand, DriverFlags, View};
use crate::management::Management;
use crate::raft::{Prepared, Settings};
use crate::replication::commands::CommandReplicator;
use crate::status::{About, Group, Observer};
use crate::{runtime, urgency};
pub use driver::DriverConfig;
use driver::{Driver, Parent};
use group_vips::GroupVips;
use lb_consensus::raft::{Error, Node};
use lb_proxy::change::Authority;
use lb_proxy::model::check::ProbePolicy;
use lb_vip::notify::Sender;
use lb_vip::route::{NodeStatus, RouteAnnouncer, RouteClient};
use lb_vip::track::Watch;
use lb_vip::{VipBackend, VipKind, kernel};
use lb_wire::lease::ListenLeases;
use lb_wire::process::Severity;
use members::MainNode;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Handle to a running Raft node and its VIP state machine. Dropping it stops both.
pub struct Cluster {
    observer: Observer,
    replicator: Arc<CommandReplicator>,
    /// Status flags published by each VIP group's event loop.
    flags: Vec<Arc<DriverFlags>>,
    group_vips: Vec<GroupVips>,
    thread: Option<JoinHandle<()>>,
    routes: Option<RouteAnnouncer>,
    management: Arc<Management>,
}

impl Cluster {
    /// Starts a cluster node. After a restart, [`Self::view`] returns `None` until any earlier VIP lease
    /// has expired.
    ///
    /// `addresses` pairs each VIP with its kind, which selects how traffic is blocked while this
    /// node has no lease. `notify` receives a message whenever this node acquires or releases the VIPs.
    ///
    /// # Errors
    /// Fails if the cluster thread cannot be spawned.
    pub fn start(
        prepared: Prepared,
        addresses: Vec<(IpAddr, VipKind)>,
        vip_backend: Box<dyn VipBackend>,
        notify: Option<Sender>,
    ) -> io::Result<Self> {
        Self::start_spread(prepared, addresses, vec![(vip_backend, notify)])
    }

    /// Starts a node whose VIPs are split into groups, so that each group can be held by a different node.
    /// See [`Prepared::spread`]. `backends` has one entry per group, in order: the backend that configures the
    /// VIPs in the kernel, and the channel for `notify` messages.
    ///
    /// # Errors
    /// Fails if `backends` is empty or the cluster thread cannot be spawned.
    pub fn start_spread(
        mut prepared: Prepared,
        addresses: Vec<(IpAddr, VipKind)>,
        backends: Vec<(Box<dyn VipBackend>, Option<Sender>)>,
    ) -> io::Result<Self> {
        let mut backends = backends.into_iter();
        let (first_backend, notify) = backends.next().ok_or(io::ErrorKind::InvalidInput)?;
        let (command_tx, commands_rx) = mpsc::channel(8);
        let (view_tx, view) = watch::channel(None);
        let (extra_groups, services) = prepared.take_groups();
        let settings = prepared.settings();
        let about = describe_node(settings, addresses);
        let events = settings.events.clone();
        let counts = Arc::clone(&settings.counts);

        // Connect the replication of commands, files and server health to the replicated state.
        let (replicator, requests) =
            CommandReplicator::new(prepared.node(), prepared.replica(), Arc::clone(&counts), events.clone());
        requests.shared.locate(&settings.me);
        let files = settings.files.clone().unwrap_or_default();
        files.attach_replica(prepared.replica());
        let replica = prepared.replica();
        let health = settings.health.clone();
        let table_replicator = settings.table_replicator.clone();
        health.locate(settings.me.address.ip(), move || table_replicator.plan());
        let contacts = prepared.contacts();
        let runtime = runtime::build()?;

        // Configure the driver of the main cluster.
        let may_serve_after_handover = may_serve_after_handover(&about.addresses);
        let first_vips = GroupVips::select(&about.addresses, |ip| {
            extra_groups.iter().all(|extra| !extra.group.addresses.contains(ip))
        });
        let mut driver_config = DriverConfig::new(settings, first_backend, notify, view_tx)
            .with_vips(&first_vips)
            .with_requests(requests)
            .with_serving_after_handover(may_serve_after_handover);
        if !extra_groups.is_empty() {
            driver_config = driver_config.with_group_name(first_vips.name());
        }
        let mut flags = vec![driver_config.flags()];
        let replicator =
            replicator.with_node(settings.table_replicator.clone(), files.clone(), driver_config.flags());
        let main_node = MainNode::default();
        let parent = Parent {
            node: Arc::clone(&main_node),
            replica: Arc::clone(&replica),
            commands: driver_config.commands(),
            flags: driver_config.flags(),
            replication: settings.table_replicator.clone(),
            files: settings.files.clone(),
        };

        // Configure one driver for each additional VIP group.
        let mut groups = Vec::new();
        let mut node_tasks = Vec::new();
        let mut group_vips = vec![first_vips];
        for (extra, (vip_backend, notify)) in extra_groups.into_iter().zip(backends) {
            let (command_tx, commands_rx) = mpsc::channel(8);
            let (view_tx, view) = watch::channel(None);
            let vips = GroupVips::select(&about.addresses, |ip| extra.group.addresses.contains(ip));
            let driver_config = DriverConfig::new(extra.settings(), vip_backend, notify, view_tx)
                .with_group_name(extra.group.name())
                .with_vips(&vips)
                .with_serving_after_handover(may_serve_after_handover)
                .with_parent(events.clone(), parent.clone());
            if let Some(vip) = extra.group.addresses.first() {
                driver_config.flags().group_vip.get_or_init(|| *vip);
            }
            flags.push(driver_config.flags());
            group_vips.push(vips);
            groups.push(Group {
                addresses: extra.group.addresses.clone(),
                view,
                command_tx,
                flags: driver_config.flags(),
            });
            let services = services.clone();
            let starting = async { extra.start(services).await.map(Arc::new) };
            node_tasks.push(run_node(starting, driver_config, commands_rx));
        }

        // Create the handles through which other threads read the status and send commands.
        parent.flags.is_duplicate.store(replica.was_duplicate, Ordering::Relaxed);
        let observer = Observer {
            about: Arc::new(about),
            contacts,
            view,
            command_tx,
            groups: groups.into(),
            events,
            counts,
            replica,
            health,
            files,
            flags: parent.flags,
            routes: Default::default(),
        };

        let commands = replicator.handle.clone();
        let management = Arc::new(Management::new(observer.clone(), Arc::clone(&main_node), commands));
        let replicator = replicator.with_peers(Arc::clone(&management) as _);

        let starting = start_main_node(prepared, main_node, Arc::clone(&management));
        let main_task = run_node(starting, driver_config, commands_rx);
        let thread = urgency::spawn("lb-cluster", move || runtime.block_on(run_all(main_task, node_tasks)))?;
        Ok(Self {
            observer,
            replicator: Arc::new(replicator),
            flags,
            group_vips,
            thread: Some(thread),
            routes: None,
            management,
        })
    }

    /// Starts announcing the `routed` and `anycast` addresses, whose listen leases are among `leases`. `scripts` has
    /// the results of the `track-script` commands.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn announce_routes(
        &mut self,
        client: RouteClient,
        leases: ListenLeases,
        scripts: Option<Arc<Mutex<Watch>>>,
    ) -> io::Result<()> {
        let Observer { about, view, replica, flags, routes, events, .. } = self.observer.clone();
        let driver = Arc::clone(&flags);
        let catch_up = move || {
            let (reply, receiver) = tokio::sync::oneshot::channel();
            *driver.catch_up_reply.lock() = Some(reply);
            driver.catch_up_requested.notify_one();
            receiver
        };
        let node_status = move || {
            // `None` means that the node is still starting and has published no view.
            let is_removed = view.borrow().as_ref().map(|view| view.status.removed && !view.quorum);
            let has_quorum = view.borrow().as_ref().is_some_and(|view| view.quorum);
            NodeStatus {
                is_catching_up: is_removed.is_none() || flags.catching_up.load(Ordering::Relaxed),
                in_maintenance: replica.look(|state, _| state.in_maintenance(&about.me.name)),
                is_removed: is_removed == Some(true),
                has_quorum,
            }
        };
        self.routes =
            Some(RouteAnnouncer::start(client, leases, scripts, node_status, catch_up, (routes, events))?);
        Ok(())
    }

    /// Returns this node's current view of the cluster. Returns `None` if the node failed to start, or
    /// while it waits after startup for any earlier VIP lease to expire.
    pub fn view(&self) -> Option<View> {
        self.observer.view.borrow().clone()
    }

    /// Returns the handle that provides cluster status to operators.
    pub fn observer(&self) -> &Observer {
        &self.observer
    }

    /// Returns the observer's extension, plus the commands that involve other nodes.
    pub fn extension(&self) -> lb_engine::extension::Extension {
        let mut extension = self.observer.extension();
        self.management.extend_step_down(&mut extension.commands);
        extension.commands.extend(self.management.commands());
        extension.commands.sort_by_key(|command| command.words);
        extension
    }

    /// Returns the object through which runtime API changes are replicated to all nodes.
    pub fn authority(&self) -> Arc<dyn Authority> {
        Arc::clone(&self.replicator) as Arc<dyn Authority>
    }

    /// Returns the policy for sharing health checks across the cluster. It selects which node checks each
    /// server, and processes the check results.
    pub fn probes(&self) -> Arc<dyn ProbePolicy> {
        Arc::new(self.observer.health.clone())
    }

    /// Releases the VIPs, if held, and transfers leadership. Keeps both if no eligible node is
    /// reachable.
    pub fn step_down(&self) {
        for flags in &self.flags {
            flags.step_down.notify_one();
        }
    }

    /// Gives up the VIPs and the Raft leadership permanently, allowing established connections a limited
    /// time to finish. The node remains a voter.
    pub fn retire(&self) {
        if let Some(routes) = &self.routes {
            routes.retire();
        }
        for flags in &self.flags {
            flags.retire.notify_one();
        }
    }

    /// Returns whether this node holds all VIPs, could drain their connections, and has no peer to take them over.
    pub fn is_only_holder(&self) -> bool {
        let holds_all = self.observer.report().addresses.iter().all(|address| address.holds);
        let is_guarded = self.group_vips.iter().all(GroupVips::is_guarded);
        holds_all && is_guarded && self.can_drain() && self.routes.is_none() && !self.observer.has_successor()
    }

    /// Returns whether this node has handed a VIP over to a node that serves fewer backends.
    pub fn has_poorer_successor(&self) -> bool {
        let peers_serve_less = self.flags.iter().any(|flags| flags.peers_serve_less.load(Ordering::Relaxed));
        let is_other = |holder: &String| *holder != self.observer.about.me.name;
        peers_serve_less
            && self.observer.report().addresses.iter().all(|vip| vip.holder.as_ref().is_some_and(is_other))
    }

    /// Makes [`Self::stop`] keep the connections open, because a node that starts on this machine will hold the VIPs
    /// again.
    pub fn restart_alone(&self) {
        for flags in &self.flags {
            flags.restarts_alone.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether established VIP connections would stay open on this node after [`Self::retire`]. In
    /// contrast, [`Self::stop`] always closes them.
    pub fn can_drain(&self) -> bool {
        self.flags.iter().any(|flags| flags.keeps_connections.load(Ordering::Relaxed))
    }

    /// Returns the VIPs of the `bind-only` groups that this node holds, unless a program reroutes them. The packets of
    /// their established connections keep arriving after [`Self::retire`].
    pub fn held_bind_only_vips(&self) -> Vec<IpAddr> {
        let groups: Vec<_> = self.group_vips.iter().filter(|group| group.is_bind_only()).collect();
        if groups.is_empty() || self.serves_after_handover() {
            return Vec::new();
        }
        let held = self.observer.report().addresses.into_iter().filter(|address| address.holds);
        held.map(|address| address.ip).filter(|ip| groups.iter().any(|group| group.contains(*ip))).collect()
    }

    /// Returns whether the kernel is still sending data on VIP connections that would stay open after
    /// [`Self::retire`]. This includes sockets that the proxy has already closed.
    pub fn is_sending(&self) -> bool {
        let routed: Vec<IpAddr> = self.group_vips.iter().flat_map(GroupVips::routed).collect();
        let mut vips: Vec<IpAddr> =
            self.observer.current_about().addresses.iter().map(|(ip, _)| *ip).collect();
        vips.retain(|ip| !routed.contains(ip));
        self.can_drain() && kernel::has_unacknowledged_data(&vips).unwrap_or(false)
    }

    /// Returns whether this node must keep serving clients after [`Self::retire`] hands over the VIPs.
    /// Clients still reach this node until the new holder's `notify` command has rerouted the VIPs.
    pub fn serves_after_handover(&self) -> bool {
        self.flags.iter().any(|flags| flags.serves_after_handover.load(Ordering::Relaxed))
    }

    /// Hands over the VIPs and stops the node.
    pub fn stop(mut self) {
        self.shutdown();
    }

    fn shutdown(&mut self) {
        if let Some(routes) = &self.routes {
            routes.retire();
        }
        if let Some(thread) = self.thread.take() {
            // Send `Stop` explicitly: the `Observer` handles hold senders too, so dropping this one would
            // not close the command channel. The cluster thread polls the channel constantly, so the send
            // does not block for long.
            for sender in self.observer.command_senders() {
                // An error means that the driver has stopped already.
                let _ = sender.blocking_send(DriverCommand::Stop);
            }
            // The panic hook has reported any panic of the thread.
            let _ = thread.join();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// Starts the main cluster's Raft node, publishes it in `main_node`, and connects it to `management`.
async fn start_main_node(
    prepared: Prepared,
    main_node: MainNode,
    management: Arc<Management>,
) -> Result<Arc<Node>, Error> {
    let node = Arc::new(prepared.start().await?);
    // Ignore the result: setting the cell cannot fail, because this is the only place that sets it.
    let _ = main_node.set(Arc::downgrade(&node));
    node.set_manager(Arc::clone(&management) as _);
    // The task ends with the runtime.
    tokio::spawn(async move { management.run().await });
    Ok(node)
}

/// Runs the event loops of the main cluster and of the additional VIP groups until all have stopped.
async fn run_all(
    main: impl Future<Output = ()> + Send + 'static,
    groups: Vec<impl Future<Output = ()> + Send + 'static>,
) {
    // Spawn the work as tasks instead of awaiting it directly, because waking the `block_on` future
    // costs an extra poll of tokio's I/O driver.
    tokio::spawn(pacing::run());
    let mut tasks: JoinSet<_> = groups.into_iter().collect();
    tasks.spawn(main);
    while tasks.join_next().await.is_some() {}
}

fn describe_node(settings: &Settings, addresses: Vec<(IpAddr, VipKind)>) -> About {
    About {
        cluster: settings.cluster.clone(),
        me: settings.me.clone(),
        listed: settings.listed.clone(),
        addresses,
        election: settings.election,
        heartbeat: settings.heartbeat,
        identity: settings.identity.clone(),
    }
}

/// Returns whether a node may keep serving clients for a while after it has handed over `addresses`.
///
/// Some kinds of VIP rule that out. With a loopback VIP, traffic reaches every node on the machine. With
/// `guard weak`, there is no packet filter to stop the old holder from responding on the VIP. A routed VIP is
/// announced for as long as it is served.
fn may_serve_after_handover(addresses: &[(IpAddr, VipKind)]) -> bool {
    let excluded = [VipKind::Interface(kernel::GuardKind::Weak), VipKind::Routed];
    addresses.iter().all(|(ip, kind)| !excluded.contains(kind) && !ip.is_loopback())
}

/// Starts a Raft node and runs its VIP failover event loop until the node stops.
pub async fn run_node(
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
        Ok(node) => {
            driver_config.flags().relay_inbox.get_or_init(|| node.relay_inbox().clone());
            driver_config.flags().eligibility.get_or_init(|| node.eligibility().clone());
            Driver::new(node, driver_config).run(commands_rx).await;
        }
        Err(error) => events.raise_as(
            Severity::Alert,
            "cannot-join",
            "",
            format!("this node cannot join the cluster: {error}."),
        ),
    }
}

/// Waits for a stop command, discarding other commands, which have no meaning before the node has
/// started.
async fn wait_for_stop(commands_rx: &mut mpsc::Receiver<DriverCommand>) {
    while !matches!(commands_rx.recv().await, Some(DriverCommand::Stop) | None) {}
}
