//! The worker's thread that selects the addresses to announce.
//!
//! A `routed` address is announced while this node holds its VIP group, and an `anycast` address while this node is
//! healthy. The selection goes to the privileged route agent in every round, because the routes expire otherwise.
//! A *listen lease* is the proxy's permission to listen on a group's addresses, and also reports the listeners' health.

use super::bgp::BgpWatch;
use super::policy::{AnycastPolicy, Obstacle};
use super::readiness::{CATCH_UP_LIMIT, Readiness};
use super::{Announce, Report, RouteClient, Selection};
use crate::events::Events;
use crate::track::Watch;
use crate::{runtime, urgency};
use lb_wire::lease::{ListenLease, ListenLeases};
use lb_wire::process::Severity;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which a stopping node keeps serving anycast clients after its withdrawal, while the routers converge.
const CONVERGENCE_TIME: Duration = Duration::from_millis(500);

/// Time after the last failure of the agent for which the node counts as unhealthy.
const FAILURE_PENALTY: Duration = Duration::from_secs(5);

/// Length of the anycast addresses' listen lease, which each round renews. It is long, because all nodes may listen at
/// once, so a stalled thread need not close the listeners.
const ANYCAST_LEASE: Duration = Duration::from_secs(365 * 86_400);

/// The node's state in the cluster.
pub struct NodeStatus {
    pub is_catching_up: bool,
    pub in_maintenance: bool,
    pub is_removed: bool,
    pub has_quorum: bool,
}

/// For each address: whether it is announced, or else the reason.
pub type RouteStatus = Arc<parking_lot::Mutex<Vec<(IpAddr, Result<(), &'static str>)>>>;

/// Handle to the thread. Dropping it withdraws the routes and waits for the routers to converge.
pub struct RouteAnnouncer {
    is_stopping: Arc<AtomicBool>,
    is_dropped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

struct Announcer {
    client: RouteClient,
    leases: ListenLeases,
    scripts: Option<Arc<Mutex<Watch>>>,
    node: Box<dyn Fn() -> NodeStatus + Send>,
    catch_up: Box<dyn Fn() -> oneshot::Receiver<()> + Send>,
    status: RouteStatus,
    events: Events,
    policy: AnycastPolicy,
    readiness: Readiness,
    started: Instant,
    failed_at: Option<Instant>,
    /// The last [`Report::epoch`].
    epoch: u64,
    bgp: Option<BgpWatch>,
}

impl RouteAnnouncer {
    /// Starts the thread. `catch_up` fetches the cluster's changes, and replies once the proxy has applied them.
    pub fn start(
        client: RouteClient,
        leases: ListenLeases,
        scripts: Option<Arc<Mutex<Watch>>>,
        node: impl Fn() -> NodeStatus + Send + 'static,
        catch_up: impl Fn() -> oneshot::Receiver<()> + Send + 'static,
        (status, events): (RouteStatus, Events),
    ) -> io::Result<Self> {
        let policy = AnycastPolicy::new();
        let started = Instant::now();
        let node = Box::new(node);
        let bgp = match client.settings.track_bgp {
            Some(false) => None,
            setting => Some(BgpWatch::start(setting == Some(true), events.clone())?),
        };
        let announcer = Announcer {
            client,
            leases,
            scripts,
            node,
            catch_up: Box::new(catch_up),
            status,
            events,
            policy,
            readiness: Readiness::default(),
            started,
            failed_at: None,
            epoch: 0,
            bgp,
        };
        announcer.grant_anycast_lease(started);

        let is_stopping = Arc::<AtomicBool>::default();
        let is_dropped = Arc::<AtomicBool>::default();
        let runtime = runtime::build()?;
        let thread = urgency::spawn("lb-announce", {
            let is_stopping = Arc::clone(&is_stopping);
            let is_dropped = Arc::clone(&is_dropped);
            move || runtime.block_on(announcer.run(&is_stopping, &is_dropped))
        })?;
        Ok(Self { is_stopping, is_dropped, thread: Some(thread) })
    }

    /// Withdraws the anycast addresses for good, and soon afterwards closes their listeners and connections.
    pub fn retire(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl Drop for RouteAnnouncer {
    fn drop(&mut self) {
        self.retire();
        self.is_dropped.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

impl Announcer {
    fn anycast_lease(&self) -> Option<ListenLease> {
        self.client.settings.anycast.first().map(|ip| self.leases.of(*ip))
    }

    fn grant_anycast_lease(&self, now: Instant) {
        if let Some(lease) = self.anycast_lease() {
            lease.grant_anycast(now + ANYCAST_LEASE);
        }
    }

    async fn run(mut self, is_stopping: &AtomicBool, is_dropped: &AtomicBool) {
        let mut lease_terms = Vec::new();
        // While a guard exists, its VIP group counts as failing on this node. Each round replaces the guards.
        let mut _failure_guards = Vec::new();
        let mut closes_at = None;
        loop {
            let now = Instant::now();
            let is_stopping = is_stopping.load(Ordering::Relaxed);
            if !is_stopping {
                self.grant_anycast_lease(now);
            }

            self.receive_reports(now);
            let can_route = self.can_route(now);
            _failure_guards =
                self.failing_leases(can_route).iter().map(ListenLease::report_failure).collect();

            let obstacle = self.decide(is_stopping, can_route, now);
            self.announce(obstacle);

            // A stopping node keeps its anycast listeners until the routers have converged. The thread ends only after
            // that, and once its handle is dropped.
            let anycast = self.anycast_lease().filter(ListenLease::is_granted);
            match anycast {
                Some(lease) if is_stopping => {
                    let deadline = *closes_at.get_or_insert(now + CONVERGENCE_TIME);
                    if now >= deadline {
                        lease.withdraw();
                    }
                }
                None if is_dropped.load(Ordering::Relaxed) => return,
                _ => {}
            }

            // Start the next round early if this node gains or loses a lease.
            if let Ok(changed) =
                tokio::time::timeout(POLL_INTERVAL, self.leases.terms_changed(&lease_terms)).await
            {
                lease_terms = changed;
            }
        }
    }

    /// Returns the reason not to announce the anycast addresses in this round, if there is one.
    fn decide(&mut self, is_stopping: bool, can_route: bool, now: Instant) -> Option<Obstacle> {
        let elapsed = now - self.started;
        self.readiness.poll(elapsed);
        let node = (self.node)();
        let observed =
            if is_stopping { Some(Obstacle::Stopping) } else { self.obstacle(&node, can_route, now) };
        if self.client.settings.last_resort.load(Ordering::Relaxed) {
            self.policy.set_last_resort(elapsed);
        }
        let obstacle = self.policy.step(observed, elapsed);

        // A node catches up while it starts or recovers, so that the waits overlap.
        let stays_withdrawn = obstacle.is_some() && !matches!(observed, None | Some(Obstacle::Starting));
        // The routing daemon would export a route that stayed in the kernel as soon as the network returns.
        let is_isolated = self.is_bgp_down() && !node.has_quorum;
        let is_absent = stays_withdrawn || is_isolated || self.client.settings.anycast.is_empty();
        let is_ready = self.readiness.step(is_absent, elapsed, &*self.catch_up);
        obstacle.or((!is_ready).then_some(Obstacle::CatchingUp))
    }

    fn is_bgp_down(&self) -> bool {
        self.bgp.as_ref().is_some_and(BgpWatch::is_down)
    }

    /// Returns the leases of the VIP groups for which another node should rank above this one.
    fn failing_leases(&mut self, can_route: bool) -> Vec<ListenLease> {
        let is_cut_off = !can_route || self.is_bgp_down();
        let fails_anycast = self.anycast_lease().is_some_and(|lease| is_cut_off || !lease.is_served());
        let RouteClient { settings, links, .. } = &mut self.client;

        let mut failing = Vec::new();
        if is_cut_off {
            failing.extend(settings.routed.iter().map(|ip| self.leases.of(*ip)));
        }
        for (vip, interface) in &settings.group_interfaces {
            if !links.has_carrier(interface) {
                failing.push(self.leases.of(*vip));
            }
        }
        // If all addresses are anycast, the leader's only task is to announce them when no node is healthy. Report the
        // failure on the first group, so that a better node becomes the leader.
        if fails_anycast
            && !settings.has_holder
            && let Some(lease) = self.leases.all().next()
        {
            failing.push(lease.clone());
        }
        failing
    }

    fn receive_reports(&mut self, now: Instant) {
        while let Ok(Report { failed, epoch }) = self.client.channel.receive() {
            if epoch != self.epoch {
                self.epoch = epoch;
                self.readiness.reset();
            }
            if failed == 0 {
                continue;
            }
            if !self.is_agent_failing(now) {
                let text =
                    "cannot add an address to the lb-route device; restart lb if the device was deleted.";
                self.events.record(Severity::Warning, text.to_owned());
            }
            self.failed_at = Some(now);
        }
    }

    fn is_agent_failing(&self, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| now < at + FAILURE_PENALTY)
    }

    /// Returns whether the tracked interfaces have carrier and the agent has had no recent failure.
    fn can_route(&mut self, now: Instant) -> bool {
        if self.is_agent_failing(now) {
            return false;
        }
        let RouteClient { settings, links, .. } = &mut self.client;
        settings.interfaces.iter().all(|name| links.has_carrier(name))
    }

    fn obstacle(&self, node: &NodeStatus, can_route: bool, now: Instant) -> Option<Obstacle> {
        let mut scripts_pass = true;
        let mut scripts_have_passed = true;
        if let Some(watch) = &self.scripts {
            let mut watch = watch.lock().unwrap_or_else(PoisonError::into_inner);
            scripts_pass = watch.is_passing();
            scripts_have_passed = watch.have_all_passed();
        }
        let is_healthy =
            scripts_pass && can_route && self.anycast_lease().is_none_or(|lease| lease.is_served());

        if node.is_removed {
            Some(Obstacle::Removed)
        } else if node.in_maintenance {
            Some(Obstacle::Maintenance)
        } else if node.is_catching_up && (node.has_quorum || now < self.started + CATCH_UP_LIMIT) {
            Some(Obstacle::Starting)
        } else if !is_healthy {
            Some(Obstacle::Unhealthy)
        } else if !scripts_have_passed {
            Some(Obstacle::Starting)
        } else {
            None
        }
    }

    /// Sends the selection to the agent, publishes it and logs changes of the anycast addresses.
    fn announce(&self, obstacle: Option<Obstacle>) {
        let settings = &self.client.settings;
        let state = |ip: IpAddr| {
            if settings.anycast.contains(&ip) {
                obstacle.map_or(Ok(()), |obstacle| Err(obstacle.text()))
            } else if self.leases.of(ip).is_held() {
                Ok(())
            } else {
                Err("this node is not the holder")
            }
        };
        let mut states: Vec<_> = settings.addresses().map(|ip| (ip, state(ip))).collect();
        let mut selection: Selection = 0;
        for ((_, bit), (_, state)) in settings.bits().zip(&states) {
            if state.is_ok() {
                selection |= bit;
            }
        }
        // If the agent is stuck, its socket fills up and the routes expire.
        let _ = self.client.channel.send(&Announce { selection, epoch: self.epoch });

        // Without a BGP session, only the reported status changes. The routes stay in the kernel, so that the routing
        // daemon exports them as soon as it has a session again.
        if self.is_bgp_down() {
            for (_, state) in &mut states {
                *state = state.and(Err("this node has no BGP session"));
            }
        }

        let before = std::mem::replace(&mut *self.status.lock(), states.clone());
        // The anycast addresses follow the routed ones.
        for ((ip, state), (_, before)) in states.iter().zip(before).skip(settings.routed.len()) {
            match (before, state) {
                (Err(_), Ok(())) => {
                    self.events.record(Severity::Notice, format!("this node announces {ip}."))
                }
                (Ok(()), Err(reason)) => {
                    self.events.record(Severity::Warning, format!("withdrew {ip}: {reason}."))
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::kernel::routes::Links;
    use crate::route::RouteSettings;
    use lb_harness::wait;
    use lb_wire::channel::Channel;

    #[test]
    fn anycast_lease_is_renewed_until_the_node_stops() {
        let ip = IpAddr::from([192, 0, 2, 1]);
        let settings = RouteSettings {
            routed: Vec::new(),
            anycast: vec![ip],
            interfaces: Vec::new(),
            group_interfaces: Vec::new(),
            track_bgp: Some(false),
            has_holder: false,
            last_resort: Arc::default(),
        };
        let (channel, _agent) = Channel::<Announce, Report>::nonblocking_pair().unwrap();
        let client = RouteClient { settings, channel, links: Links::open().unwrap() };
        let leases = ListenLeases::default();
        let lease = leases.of(ip);
        let node = || NodeStatus {
            is_catching_up: false,
            in_maintenance: false,
            is_removed: false,
            has_quorum: true,
        };
        let catch_up = || oneshot::channel().1;
        let outputs = (RouteStatus::default(), Events::quiet());
        let announcer = RouteAnnouncer::start(client, leases, None, node, catch_up, outputs).unwrap();

        // This leaves the lease in the same state as its expiry.
        lease.withdraw();
        wait::until("the renewal of the lease", || lease.is_granted());

        drop(announcer);
        assert!(!lease.is_granted());
    }
}
