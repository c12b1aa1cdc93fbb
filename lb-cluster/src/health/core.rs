//! Shared health state of one node: all its servers and its peers' reports. Uses no clock, socket
//! or thread.
//!
//! A *target* is a checked server. One node, its *prober*, runs the checks, and has peers confirm a failure. The result
//! passes through these types:
//!
//! - A [`View`] is one node's latest check result: the server's state there ([`Standing`]), with details ([`Found`]).
//! - A [`Ruling`] is the state on which the cluster agrees, such as up, down or disputed.
//! - A [`Verdict`] is a ruling with the votes behind it, and a [`Finding`] proposes a verdict to Raft.

mod contact;
mod orphans;
mod peers;

use super::assignment::{ProbeGroup, order};
use super::round_robin::RoundRobinSet;
use super::target::{Outputs, Target};
use super::trust::Trust;
use crate::messages::health::{Standing, View};
use crate::state::{Finding, Found, NodeId, Ruling, TargetId, Verdict, Verdicts};
use contact::Contact;
use lb_proxy::model::check::Wake;
use peers::Peer;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// Interval at which this node re-evaluates the health of servers that are down, failing checks or otherwise
/// not plainly up.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of failing servers whose cluster-wide health state is re-evaluated in one periodic batch.
const SWEEP_BATCH_SIZE: usize = 256;
/// Replaces [`SWEEP_INTERVAL`] while more than [`SWEEP_BATCH_SIZE`] servers are down or failing, so that all
/// of them are still re-evaluated promptly.
const FAST_SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of servers that one call of `tick` re-evaluates because of new health information.
const MAX_UPDATES_PER_TICK: usize = 1024;
/// Lifetime of the cached count of servers that this node probes.
const PROBE_COUNT_TTL: Duration = Duration::from_secs(1);
/// Maximum number of servers with shared checks. Each node checks any further servers itself.
pub(super) const MAX_TARGETS: usize = 32_768;
/// Maximum length of a server name in a replicated health state (`Verdict`), in bytes.
const MAX_NAME: usize = 128;

/// Shared health event to be logged or counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HealthEvent {
    /// The cluster agreed on the given health state for a server. The duration is how long the server had
    /// been failing this node's own checks by then.
    Agreed(Ruling, Duration),
    /// The cluster-wide health state of a server changed: server name, old state, new state.
    RulingChanged(String, Ruling, Ruling),
    /// This node started (true) or stopped (false) trusting its own health checks. A node distrusts them when
    /// most of its servers fail at once, because its own network is then the likely cause.
    Trusts(bool),
}

/// State machine that combines this node's check results, its peers' reports and the health states
/// committed through Raft, for all servers.
#[derive(Debug)]
pub struct Core {
    me: NodeId,
    quorum: bool,
    is_leader: bool,
    contact: Contact,
    trust: Trust,
    targets: BTreeMap<TargetId, Target>,
    /// The targets on which the cluster never rules, so that each node uses its own results.
    unshared: BTreeSet<TargetId>,
    /// Hash of the IDs in `targets`, by which peers detect that their copy of the list is outdated.
    digest: u64,
    peers: BTreeMap<NodeId, Peer>,
    /// Whether any peer's server list has arrived since this node started.
    has_received_list: bool,
    verdicts: Verdicts,
    /// Servers whose health needs periodic re-evaluation: those that fail checks on this node, and those that
    /// the cluster does not consider up.
    unsettled: RoundRobinSet,
    /// Servers that `tick` should evaluate next, for example because a new check result has arrived.
    updated: RoundRobinSet,
    last_sweep: Duration,
    /// Cached number of servers that this node probes, and the time of the count.
    probe_count: Option<(usize, Duration)>,
    /// The servers that have a verdict but are in no node's configuration, each with the time since when.
    orphans: BTreeMap<TargetId, Duration>,
    /// Server ID at which `expire_orphans` resumes its scan for the health states of deleted servers.
    orphan_cursor: TargetId,
    /// Servers whose health check tasks need to be woken. The caller drains this list and wakes them.
    pub(super) wakes: Vec<(TargetId, Wake)>,
    /// Events not yet logged.
    pub(super) events: Vec<HealthEvent>,
    /// Set when there may be messages to send to peers, or server health states to propose through Raft.
    pub(super) has_work: bool,
    /// Number of servers evaluated in the last tick.
    #[cfg(test)]
    pub work: usize,
}

impl Core {
    /// Creates the state of a node with no peers or servers.
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            quorum: false,
            is_leader: false,
            contact: Contact::default(),
            trust: Trust::default(),
            targets: BTreeMap::new(),
            unshared: BTreeSet::new(),
            digest: 0,
            peers: BTreeMap::new(),
            has_received_list: false,
            verdicts: Verdicts::default(),
            unsettled: RoundRobinSet::default(),
            updated: RoundRobinSet::default(),
            last_sweep: Duration::ZERO,
            probe_count: None,
            orphans: BTreeMap::new(),
            orphan_cursor: TargetId::default(),
            wakes: Vec::new(),
            events: Vec::new(),
            has_work: false,
            #[cfg(test)]
            work: 0,
        }
    }

    /// Returns this node's ID.
    pub(super) fn me(&self) -> NodeId {
        self.me
    }

    /// Returns whether the cluster has a quorum, without which the nodes cannot agree on server health.
    pub(super) fn has_quorum(&self) -> bool {
        self.quorum
    }

    /// Returns whether this node trusts its own health checks. A node distrusts them when most of its servers
    /// fail at once, because its own network is then the likely cause.
    pub(super) fn trusts_own_checks(&self) -> bool {
        self.trust.is_trusted()
    }

    /// Returns whether the cluster considers all servers up and none of them needs to be re-evaluated, for
    /// example after a failed check.
    pub(super) fn is_settled(&self) -> bool {
        self.unsettled.len() == 0
    }

    /// Iterates over the servers registered on this node.
    pub(super) fn targets(&self) -> impl Iterator<Item = (TargetId, &Target)> {
        self.targets.iter().map(|(id, target)| (*id, target))
    }

    /// Returns the state of a registered server.
    pub(super) fn target(&self, id: TargetId) -> Option<&Target> {
        self.targets.get(&id)
    }

    /// Returns whether this node is cut off from a server that a reachable peer's checks report as up.
    pub(super) fn is_up_elsewhere(&self, id: TargetId, now: Duration) -> bool {
        let is_reachable = |node: &NodeId| {
            self.peers.get(node).is_some_and(|peer| peer.is_present(now) && peer.targets.contains(&id))
        };
        let target = self.targets.get(&id);
        target.is_some_and(|target| target.reached_only_by().any(|node| is_reachable(&node)))
    }

    /// Returns this node's copy of the server health states committed through Raft.
    pub(super) fn verdicts(&self) -> &Verdicts {
        &self.verdicts
    }

    /// Returns the reachable nodes on which this server is registered, and which of them is responsible for
    /// checking it.
    pub(super) fn probe_group(&self, target: TargetId, now: Duration) -> ProbeGroup {
        let present = |peer: &Peer| peer.is_present(now) && peer.targets.contains(&target);
        let others = self.peers.iter().filter(|(_, peer)| present(peer)).map(|(node, _)| *node);
        let all = order(target, others.chain([self.me]));
        let is_fit = |node: &&NodeId| match self.peers.get(node) {
            Some(peer) => peer.fit,
            None => self.trust.is_trusted(),
        };
        let prober = all.iter().find(is_fit).or(all.first()).copied().unwrap_or(self.me);
        // If the replicated table of server health states is full and lacks this server, the cluster cannot
        // record a state for it. Act as if there were no quorum, so that each node checks the server
        // independently.
        let has_room = !self.verdicts.is_full() || self.verdicts.get(target).is_some();
        let quorum = self.quorum && has_room && !self.is_unshared(target);
        ProbeGroup { me: self.me, all, prober, quorum }
    }

    /// Registers a server for shared checks. Returns false if `MAX_TARGETS` is reached.
    pub(super) fn register(&mut self, id: TargetId, name: &str, inter: Duration, state: Standing) -> bool {
        if self.targets.contains_key(&id) {
            return true;
        }
        if self.targets.len() >= MAX_TARGETS {
            return false;
        }

        let (ruling, found) = match self.verdicts.get(id) {
            Some(verdict) => (verdict.ruling, verdict.found.clone()),
            None => Default::default(),
        };
        let target = Target::new(id, truncate_name(name), inter, state, ruling, found);
        if !target.is_settled() {
            self.unsettled.insert(id);
        }
        self.targets.insert(id, target);
        self.digest ^= digest(id);
        self.has_work = true;
        true
    }

    /// Like [`Self::register`], for a server that each node checks for itself.
    pub(super) fn register_unshared(
        &mut self,
        id: TargetId,
        name: &str,
        inter: Duration,
        state: Standing,
    ) -> bool {
        let is_registered = self.register(id, name, inter, state);
        if is_registered {
            self.unshared.insert(id);
        }
        is_registered
    }

    /// Returns whether each node checks the server for itself.
    pub(super) fn is_unshared(&self, id: TargetId) -> bool {
        self.unshared.contains(&id)
    }

    /// Returns the number of registered servers.
    pub(super) fn target_count(&self) -> usize {
        self.targets.len()
    }

    /// Unregisters a server whose checks are paused or removed.
    pub(super) fn unregister(&mut self, id: TargetId) {
        if self.targets.remove(&id).is_some() {
            self.digest ^= digest(id);
            self.has_work = true;
            self.unsettled.remove(id);
            self.unshared.remove(&id);
        }
    }

    /// Returns a peer's passing check result for a server that this node has not checked itself.
    pub(super) fn peer_result(&self, id: TargetId) -> Option<&Found> {
        self.targets.get(&id)?.peer_result()
    }

    /// Returns why a server that this node does not check is down.
    pub(super) fn peer_failure(&self, id: TargetId) -> Option<&Found> {
        self.targets.get(&id)?.peer_failure()
    }

    /// Copies a server's up/down `state` from the proxy, because a runtime API command may have changed it.
    /// `counts_up` is true if the server's `rise`/`fall` counter is in the up range.
    pub(super) fn sync_state(&mut self, id: TargetId, state: Standing, counts_up: bool) {
        if let Some(target) = self.targets.get_mut(&id) {
            target.sync_state(state, counts_up);
        }
    }

    /// Returns whether this node should run the check that is due for a server.
    pub(super) fn should_check(&mut self, id: TargetId, state: Standing, now: Duration) -> bool {
        let group = self.probe_group(id, now);
        let is_suspect = self.trust.is_suspect(id);
        let Some(target) = self.targets.get_mut(&id) else { return true };
        target.state = state;
        let due = target.is_due(&group, is_suspect, now);
        if due {
            target.start_check()
        } else {
            target.stop_checking()
        }
        due
    }

    /// Records the start of a check that this node runs regardless of [`Self::should_check`].
    pub(super) fn start_check(&mut self, id: TargetId) {
        if let Some(target) = self.targets.get_mut(&id) {
            target.start_check();
        }
    }

    /// Processes the result of a local check.
    pub(super) fn on_check_result(&mut self, id: TargetId, view: View, state: Standing, now: Duration) {
        let group = self.probe_group(id, now);
        let Some(target) = self.targets.get_mut(&id) else { return };
        target.state = state;
        let mut out = Outputs::default();
        let is_new_failure = target.on_check_result(view, &group, now, &mut out);
        let inter = target.inter();
        if !target.is_settled() {
            self.mark_updated(id);
            self.has_work = true;
        }
        self.deliver(out);

        if is_new_failure && group.quorum && group.is_prober() && group.all.len() > 1 {
            let probe_count = self.probe_count(now);
            if self.trust.record_failure(id, inter, probe_count, now) {
                self.events.push(HealthEvent::Trusts(false));
            }
        }
    }

    /// Returns the number of servers that this node probes. The count is cached to avoid a scan for
    /// every failure.
    fn probe_count(&mut self, now: Duration) -> usize {
        if let Some((probe_count, _)) = self.probe_count.filter(|(_, at)| now < *at + PROBE_COUNT_TTL) {
            return probe_count;
        }
        let shared = self.targets.keys().filter(|id| !self.is_unshared(**id));
        let probe_count = shared.filter(|id| self.probe_group(**id, now).is_prober()).count();
        self.probe_count = Some((probe_count, now));
        probe_count
    }

    /// Handles a failed connection to a server by checking it locally for a while.
    pub(super) fn on_connect_failure(&mut self, id: TargetId, now: Duration) {
        let Some(target) = self.targets.get_mut(&id) else { return };
        // If the cluster has already agreed that the server is down, this node is about to stop using it,
        // so no check is needed.
        let is_unexpected = target.state.is_up() && target.ruling().is_up() != Some(false);
        if self.quorum && is_unexpected && !target.is_watched(now) {
            let mut out = Outputs::default();
            target.check_temporarily(now, &mut out);
            self.deliver(out);
        }
    }

    /// Returns the state that the server should change to on this node, with the check result that
    /// justifies it, or `None` if unchanged.
    pub(super) fn resolve_state(
        &mut self,
        id: TargetId,
        state: Standing,
        response_age: Option<Duration>,
        now: Duration,
    ) -> Option<(Standing, Found)> {
        let group = self.probe_group(id, now);
        let target = self.targets.get_mut(&id)?;
        target.state = state;
        let resolved = target.resolve(&group, response_age, now);
        if resolved.is_none() && group.quorum && target.served_recently(response_age, now) {
            self.wakes.push((id, Wake::Now));
        }
        let new_state = resolved?;
        if new_state == state {
            return None;
        }
        Some((new_state, target.reason_for(new_state)))
    }

    /// Applies the latest server health states committed through Raft.
    pub(super) fn apply_verdicts(&mut self, verdicts: &Verdicts, now: Duration) {
        let before = std::mem::replace(&mut self.verdicts, verdicts.clone());
        let removed = before.iter().filter(|(id, _)| verdicts.get(*id).is_none()).map(|(id, _)| (id, None));
        let current = verdicts.iter().map(|(id, verdict)| (id, Some(verdict)));
        self.orphans.retain(|id, _| verdicts.get(*id).is_some());
        for (id, verdict) in removed.chain(current) {
            let ruling = verdict.map_or(Ruling::Up, |verdict| verdict.ruling);
            if self.targets.get(&id).is_none_or(|target| target.ruling() == ruling) {
                continue;
            }

            let group = self.probe_group(id, now);
            let Some(target) = self.targets.get_mut(&id) else { continue };
            let previous = target.ruling();
            let mut out = Outputs::default();
            let found = verdict.map(|verdict| verdict.found.clone()).unwrap_or_default();
            let failure_duration = target.apply_ruling(ruling, found, &group, now, &mut out);
            if let Some(failure_duration) = failure_duration {
                self.events.push(HealthEvent::Agreed(ruling, failure_duration));
            }
            self.events.push(HealthEvent::RulingChanged(target.name.clone(), previous, ruling));
            self.mark_updated(id);
            self.deliver(out);
        }
    }

    /// Schedules a server for evaluation on the next tick.
    fn mark_updated(&mut self, id: TargetId) {
        self.unsettled.insert(id);
        self.updated.insert(id);
    }

    /// Discards the check results of peers that have timed out, and re-evaluates the servers' health.
    /// Returns at most `max_findings` state changes to propose through Raft. `unix_millis` is the time in
    /// milliseconds since the Unix epoch.
    pub(super) fn tick(&mut self, max_findings: usize, unix_millis: u64, now: Duration) -> Vec<Finding> {
        self.expire_peers(now);
        self.update_contact(now);
        let mut findings = Vec::new();
        // Evaluate servers with new health information immediately. Changes caused only by the passage of
        // time can wait for the periodic re-evaluation below.
        let mut candidates = self.updated.take(MAX_UPDATES_PER_TICK);
        let sweep_interval =
            if self.unsettled.len() > SWEEP_BATCH_SIZE { FAST_SWEEP_INTERVAL } else { SWEEP_INTERVAL };
        if now >= self.last_sweep + sweep_interval {
            self.last_sweep = now;
            candidates.extend(self.unsettled.next(SWEEP_BATCH_SIZE));
            findings = self.expire_orphans(max_findings, unix_millis, now);
            let still_fails = |id| self.targets.get(&id).is_some_and(Target::fails_locally);
            if self.trust.reevaluate(still_fails, now) {
                self.events.push(HealthEvent::Trusts(true));
            }
        }

        candidates.sort_unstable();
        candidates.dedup();
        #[cfg(test)]
        {
            self.work = candidates.len();
        }

        for id in candidates {
            if findings.len() >= max_findings {
                // Leave the server for the next tick.
                self.updated.insert(id);
            } else if let Some(finding) = self.evaluate(id, unix_millis, now) {
                findings.push(finding);
            }
        }
        findings
    }

    /// Re-evaluates one server, and returns the state change to propose, if any.
    fn evaluate(&mut self, id: TargetId, unix_millis: u64, now: Duration) -> Option<Finding> {
        let group = self.probe_group(id, now);
        let Some(target) = self.targets.get_mut(&id) else {
            self.unsettled.remove(id);
            return None;
        };

        let mut out = Outputs::default();
        let mut finding = None;
        let voters = self.verdicts.get(id).map_or(&[][..], |verdict| &verdict.views);
        if self.contact.may_propose
            && let Some(ruling) = target.decide(&group, voters, now, &mut out)
        {
            let views = target.views(self.me).map(|(node, view)| (node, view.standing.is_up() && view.good));
            let verdict = Verdict {
                ruling,
                name: target.name.clone(),
                by: self.me,
                at: unix_millis,
                views: views.collect(),
                found: target.reason_of(ruling),
            };
            finding = Some(Finding { target: id, verdict });
        }

        if target.is_settled() {
            self.unsettled.remove(id);
        } else if target.is_confirming() {
            self.updated.insert(id);
        }
        self.deliver(out);
        finding
    }
}

fn digest(id: TargetId) -> u64 {
    xxh3_64(&id.0.to_le_bytes())
}

fn truncate_name(name: &str) -> String {
    let mut truncated = String::new();
    for character in name.chars() {
        if truncated.len() + character.len_utf8() > MAX_NAME {
            break;
        }
        truncated.push(character);
    }
    truncated
}
