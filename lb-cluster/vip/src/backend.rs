//! The VIP backend of a node. It grants the proxy a listen lease, the permission to listen on the VIPs
//! until a deadline. If the VIPs must also be added to interfaces, it delegates that to a privileged
//! helper, the VIP agent.
//!
//! Only this process enforces the listen lease, so the deadline has no effect while the process is paused.
//! That matters for `bind-only` VIPs, which have no VIP agent. A paused node keeps its listening sockets, and
//! its kernel accepts connections that go unanswered until they are reset. This breaks the simulator's
//! invariant I1 (at most one node serves a VIP), but no other invariant.
//!
//! Most methods only delegate to the agent.

use super::agent::Remote;
use super::drain::{GracefulDrain, Step};
use super::kernel::{Connection, InterfaceAddress, Unanswered, VipLocation, quic};
use super::pair::Prober;
use super::{MAX_PAUSE, SessionParts, VipBackend, VipStatus};
use crate::runtime::now;
use crate::track::Watch;
use crate::track::policy::GroupPolicy;
use lb_consensus::raft::Defects;
use lb_wire::lease::ListenLease;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Implementation of `VipBackend` that lets the proxy listen on the VIPs until a deadline. It optionally
/// uses a privileged helper, the VIP agent, to add the VIPs to network interfaces.
#[derive(Debug)]
pub struct DefaultVipBackend {
    listen_lease: ListenLease,
    agent: Option<Remote>,
    /// Whether the group has `bind-only` or `routed` VIPs, which only the listen lease fences.
    has_unguarded_vips: bool,
    /// Status of the `track-script` commands, which must pass for this node to hold the VIPs.
    scripts: Option<Arc<Mutex<Watch>>>,
    /// Whether the lease on the VIPs had already expired when it was applied, for example after a process
    /// pause.
    is_lease_late: bool,
    /// Number of times that a lease on the VIPs had already expired when it was applied.
    late_renewals: u64,
    graceful_drain: GracefulDrain,
    prober: Option<Box<dyn Prober>>,
    policy: GroupPolicy,
    defects: Defects,
    failing_scripts: u8,
    sessions: Option<SessionParts>,
}

impl DefaultVipBackend {
    /// Creates a backend that holds no VIPs. `agent` is the privileged helper that adds the VIPs to network
    /// interfaces. Without it, no interface is changed.
    pub fn new(listen_lease: ListenLease, agent: Option<Remote>) -> Self {
        Self {
            listen_lease,
            agent,
            has_unguarded_vips: false,
            scripts: None,
            is_lease_late: false,
            late_renewals: 0,
            graceful_drain: GracefulDrain::default(),
            prober: None,
            policy: GroupPolicy::default(),
            defects: Defects::default(),
            failing_scripts: 0,
            sessions: None,
        }
    }

    /// Sets whether the group has VIPs that the agent does not manage.
    pub fn with_unguarded_vips(mut self, has_unguarded_vips: bool) -> Self {
        self.has_unguarded_vips = has_unguarded_vips;
        self
    }

    /// Makes the node healthy only while the `track-script` commands monitored by `watch` pass. The
    /// backends of other VIP groups may share `watch`.
    pub fn watching(mut self, watch: Option<Arc<Mutex<Watch>>>) -> Self {
        self.scripts = watch;
        self
    }

    /// Enables pair mode (failover in a two-node cluster without a quorum) if `prober` is given.
    pub fn with_prober(mut self, prober: Option<impl Prober + 'static>) -> Self {
        self.prober = prober.map(|prober| Box::new(prober) as _);
        self
    }

    /// Grants the listen lease. If the packet filter blocks the VIPs at `until`, the sockets can safely stay open for
    /// longer, so that their connections survive if this node regains the lease.
    fn grant(&self, until: Instant) {
        self.listen_lease.grant(if self.guards_all_vips() { until + MAX_PAUSE } else { until });
    }

    /// Adds the group's own scripts and preemption delay.
    pub fn with_policy(mut self, policy: GroupPolicy) -> Self {
        self.policy = policy;
        self
    }

    /// Adds the channel to the group's session agent, if it has one.
    pub fn with_sessions(mut self, agent: Option<std::os::fd::OwnedFd>, traffic_threads: usize) -> Self {
        self.sessions =
            agent.map(|agent| SessionParts { lease: self.listen_lease.clone(), agent, traffic_threads });
        self
    }

    fn poll_scripts(&mut self) -> u8 {
        let common = match &self.scripts {
            Some(watch) => watch.lock().unwrap_or_else(PoisonError::into_inner).failing(),
            None => 0,
        };
        common.saturating_add(self.policy.failing_scripts())
    }
}

impl VipBackend for DefaultVipBackend {
    fn rebuild_guard(&mut self) {
        self.is_lease_late = false;
        if let Some(agent) = &mut self.agent {
            agent.rebuild_guard();
        }
    }

    /// Admits VIP traffic until the deadline.
    fn open_guard(&mut self, until: Instant) {
        // Start listening on the VIPs before opening the guard, the packet filter that admits traffic to
        // them.
        self.grant(until);
        if let Some(agent) = &mut self.agent {
            agent.open_guard(until);
        }
        // If the process was paused, the lease just granted may already have expired.
        if now() >= until {
            if !self.guards_all_vips() {
                self.listen_lease.withdraw();
            }
            self.is_lease_late = true;
            self.late_renewals += 1;
        }
    }

    fn close_guard(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.close_guard();
        }
        self.listen_lease.withdraw();
    }

    fn pause(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.close_guard();
        }
    }

    /// Adds the VIPs to their interfaces.
    fn add_addresses(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.add_addresses();
        }
    }

    fn remove_addresses(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.remove_addresses();
        }
    }

    fn announce(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.announce();
        }
    }

    /// Polls the agent, the track scripts and the listeners, and returns their combined status.
    fn status(&mut self) -> VipStatus {
        let status = match &mut self.agent {
            Some(agent) => agent.status(),
            None => VipStatus { guarded: true, settled: true, fit: true, ..VipStatus::default() },
        };
        self.failing_scripts = self.poll_scripts();
        let mut checks = self.failing_scripts;
        if !status.fit {
            checks = checks.saturating_add(1);
        }

        self.defects = Defects { services: self.listen_lease.failures(), is_outdated: false, checks };
        VipStatus {
            guarded: status.guarded && !self.is_lease_late,
            fit: self.defects == Defects::default(),
            fenced: status.fenced + self.late_renewals,
            ..status
        }
    }

    fn defects(&self) -> Defects {
        self.defects
    }

    fn failing_scripts(&self) -> u8 {
        self.failing_scripts
    }

    fn is_unverified(&self) -> bool {
        self.listen_lease.has_unverified_backend()
    }

    fn unanswered(&self) -> Option<Unanswered> {
        self.agent.as_ref()?.unanswered()
    }

    fn suspect_port(&mut self, port: SocketAddr) {
        if let Some(agent) = &mut self.agent {
            agent.suspect_port(port);
        }
    }

    fn listen_lease(&self) -> Option<ListenLease> {
        Some(self.listen_lease.clone())
    }

    /// Starts a health check of the listeners.
    fn check_health(&mut self) {
        self.listen_lease.request_probes();
    }

    /// Advances a shutdown that began `since` ago, and returns whether the VIPs may be released.
    fn advance_retirement(&mut self, since: Duration) -> bool {
        let (earlier, all) = self.listen_lease.running();
        let step = self.graceful_drain.step(since, earlier, all);
        if step == Step::Refuse {
            self.listen_lease.refuse();
        }
        step == Step::Release
    }

    fn set_farewell(&mut self, farewell: &[u8]) {
        // The message lets the peers take over at once, which is safe only if the guard blocks all VIPs.
        if self.guards_all_vips()
            && let Some(agent) = &mut self.agent
        {
            agent.set_farewell(farewell);
        }
    }

    fn set_vips(&mut self, vips: &[InterfaceAddress]) {
        if let Some(agent) = &mut self.agent {
            agent.set_vips(vips);
        }
    }

    /// Returns whether established connections can drain after a handover, which requires the packet filter.
    fn can_drain(&self) -> bool {
        self.agent.as_ref().is_some_and(VipBackend::can_drain)
    }

    fn guards_all_vips(&self) -> bool {
        self.can_drain() && !self.has_unguarded_vips
    }

    /// Returns the MAC addresses at which this node receives relayed packets for its VIPs and QUIC sockets.
    fn places(&mut self) -> Vec<VipLocation> {
        let mut places = self.agent.as_mut().map(VipBackend::places).unwrap_or_default();
        quic::append_quic_sockets(&mut places, &self.listen_lease.quic_sockets());
        places
    }

    fn drain(&mut self, until: Instant) {
        if let Some(agent) = &mut self.agent {
            agent.drain(until);
        }
        self.listen_lease.hand_over();
        self.grant(until);
    }

    fn divert(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.divert();
        }
    }

    fn mute_resets(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.mute_resets();
        }
    }

    fn set_sparing(&mut self, is_sparing: bool) {
        self.listen_lease.set_sparing(is_sparing);
        if let Some(agent) = &mut self.agent {
            agent.set_sparing(is_sparing);
        }
    }

    fn disown(&mut self, connections: &[Connection]) {
        if let Some(agent) = &mut self.agent {
            agent.disown(connections);
        }
    }

    fn take_sessions(&mut self) -> Option<SessionParts> {
        self.sessions.take()
    }

    fn relayed_vips(&self) -> BTreeSet<IpAddr> {
        self.agent.as_ref().map(VipBackend::relayed_vips).unwrap_or_default()
    }

    /// Disables keep-alive, so that each client connection closes after its next response.
    fn disable_keep_alive(&mut self) {
        self.listen_lease.start_draining();
    }

    fn keep_connections(&mut self) {
        self.listen_lease.keep_connections();
    }

    fn set_refusing(&mut self, refuses: bool) {
        if refuses {
            self.listen_lease.refuse();
        } else {
            self.listen_lease.admit();
        }
    }

    /// Returns the number of open connections to the VIPs.
    fn open_connections(&self) -> usize {
        self.listen_lease.running().1
    }

    fn connection_lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        match &self.agent {
            Some(agent) => agent.connection_lister(),
            None => Box::new(Vec::new),
        }
    }

    fn start_relay(&mut self, locations: &[VipLocation]) {
        if let Some(agent) = &mut self.agent {
            agent.start_relay(locations);
        }
    }

    fn update_relayed(&mut self, locations: &[VipLocation], added: &[Connection], ended: &[Connection]) {
        if let Some(agent) = &mut self.agent {
            agent.update_relayed(locations, added, ended);
        }
    }

    /// Returns whether this node could hold the VIPs as a last resort. That is also true of a healthy node.
    fn is_degraded(&self) -> bool {
        self.agent.as_ref().is_none_or(VipBackend::is_degraded)
    }

    fn has_relay_backlog(&self) -> bool {
        self.agent.as_ref().is_some_and(VipBackend::has_relay_backlog)
    }

    fn is_starting_relay(&self) -> bool {
        self.agent.as_ref().is_some_and(VipBackend::is_starting_relay)
    }

    fn policy(&mut self) -> Option<&mut GroupPolicy> {
        Some(&mut self.policy)
    }

    fn prober(&mut self) -> Option<&mut dyn Prober> {
        Some(self.prober.as_mut()?.as_mut())
    }

    /// Marks the list of relayed connections as complete.
    fn complete_relay_list(&mut self) {
        if let Some(agent) = &mut self.agent {
            agent.complete_relay_list();
        }
    }

    fn stop_relay(&mut self, locations: &[VipLocation]) {
        if let Some(agent) = &mut self.agent {
            agent.stop_relay(locations);
        }
    }
}
