//! Health state machine for one server on one node. Its inputs are local check results, peers' results and
//! the cluster's decisions on the server's health (rulings). Its outputs are the local server state,
//! requests for peers to recheck the server, and proposals of new rulings to Raft. No I/O.
//!
//! Normally one node, the *prober*, checks the server. When a check fails, it requests that two peers check at once.
//! When the failures reach `fall`, it requests that again and counts the votes. Each request has a *round* number,
//! which the results repeat, so that an older result cannot pass for a confirmation.
//!
//! A [`View`] is one node's result: whether the check has passed (`good`), the state after `rise` and `fall`
//! ([`Standing`]), and details for the log ([`Found`]). The ruling is `Disputed` if the nodes disagree, and `Held` if
//! the server is kept down because it flaps.

mod confirmation;
mod reachability;

use super::assignment::ProbeGroup;
use super::flapping::FlapDetector;
use crate::messages::health::{Note, Standing, View};
use crate::state::{Found, NodeId, Ruling, TargetId};
use lb_proxy::model::check::Wake;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of peers that are initially requested to recheck a server that has failed a local health check.
const CONFIRMING_PEERS: usize = 2;
/// Added to timeouts such as "three check intervals", because the checks themselves also take time.
const CHECK_GRACE: Duration = Duration::from_secs(2);

/// Messages and wake-ups produced by one state machine step.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    /// Messages to send, each to one peer or (`None`) to all.
    pub(super) notes: Vec<(Option<NodeId>, Note)>,
    /// Wake-up signals to deliver to the health check task of each listed server.
    pub(super) wakes: Vec<(TargetId, Wake)>,
}

/// Latest local check result, kept while this node checks the server.
#[derive(Clone, Debug)]
struct LocalResult {
    view: View,
    round: u32,
    /// Start of the current run of failed checks.
    failing_since: Option<Duration>,
    /// Whether this check failed although it started after a peer had contradicted the earlier failures.
    fails_despite_peer: bool,
    /// Whether the result predates this node's return to the cluster, and so cannot support a proposal.
    is_stale: bool,
}

/// Latest check result reported by a peer.
#[derive(Clone, Debug)]
struct PeerResult {
    view: View,
    round: u32,
    at: Duration,
    /// Start of the current run of results that report the server as up.
    up_since: Option<Duration>,
}

/// Tracks this node's requests for peers to confirm that a server has failed. Exists while local checks fail
/// but the cluster still considers the server up.
#[derive(Clone, Debug)]
struct Suspicion {
    /// Time of the first failed check.
    since: Duration,
    /// Sequence number of the recheck request that this node sent to its peers when the server first failed a
    /// check.
    first_round: u32,
    /// Sequence number and send time of the recheck request that this node sent to its peers when the server
    /// had failed `fall` checks in a row.
    down_round: Option<(u32, Duration)>,
    /// Peers included in the latest request to recheck the server.
    queried: BTreeSet<NodeId>,
    /// Whether all peers were requested to recheck the server. At first, only `CONFIRMING_PEERS` of them are.
    all_queried: bool,
}

/// Health state of one server, combining local check results, peers' results and the cluster's decision as
/// committed through Raft.
#[derive(Clone, Debug)]
pub(super) struct Target {
    id: TargetId,
    /// Name in the form `BACKEND/SERVER`.
    pub(super) name: String,
    /// Check interval.
    inter: Duration,
    /// State that this node uses for load balancing.
    pub(super) state: Standing,
    /// Highest sequence number seen so far on a request to recheck this server. Nodes send such requests to
    /// each other to confirm a failure.
    round: u32,
    /// Value of `round` when the current local check started. It is sent with the result, so that a peer can
    /// tell whether the check started after its request to recheck the server.
    check_round: u32,
    /// Whether a peer had contradicted the local failures when the current local check started.
    was_contradicted: bool,
    local: Option<LocalResult>,
    peer_results: BTreeMap<NodeId, PeerResult>,
    /// This node checks the server until this time, even if another node is assigned to check it.
    check_until: Duration,
    suspicion: Option<Suspicion>,
    ruling: Ruling,
    /// Time at which this node applied the cluster's current decision on the server's health.
    ruling_applied_at: Duration,
    /// The check result that led to `ruling`.
    found: Found,
    /// Whether the cluster's latest decision on the server's health has yet to be applied to this node's
    /// server state.
    ruling_pending: bool,
    flapping: FlapDetector,
    /// Start of the current run of passing local checks.
    passing_since: Option<Duration>,
    last_sent: Option<(View, u32)>,
    /// Last cluster-wide decision on the server's health that this node proposed to Raft, and when.
    proposed: Option<(Ruling, Duration)>,
    /// Whether local checks have passed continuously since before the cluster declared the server
    /// down.
    passes_despite_down_ruling: bool,
    /// Peers that this node has requested to recheck the server after the cluster declared it down.
    second_opinion_peers: BTreeSet<NodeId>,
}

impl Target {
    /// Creates the health state of a server. `ruling` is the cluster's current decision on the server's
    /// health, and `found` is the check result that led to it.
    pub(super) fn new(
        id: TargetId,
        name: String,
        inter: Duration,
        state: Standing,
        ruling: Ruling,
        found: Found,
    ) -> Self {
        Self {
            id,
            name,
            inter,
            state,
            round: 0,
            check_round: 0,
            was_contradicted: false,
            local: None,
            peer_results: BTreeMap::new(),
            check_until: Duration::ZERO,
            suspicion: None,
            ruling,
            ruling_applied_at: Duration::ZERO,
            found,
            ruling_pending: false,
            flapping: FlapDetector::default(),
            passing_since: None,
            last_sent: None,
            proposed: None,
            passes_despite_down_ruling: false,
            second_opinion_peers: BTreeSet::new(),
        }
    }

    /// Returns the cluster's decision on the server's health, as committed through Raft.
    pub(super) fn ruling(&self) -> Ruling {
        self.ruling
    }

    /// Returns the check interval.
    pub(super) fn inter(&self) -> Duration {
        self.inter
    }

    /// Returns whether the cluster considers the server up and this node has no result that could change that.
    pub(super) fn is_settled(&self) -> bool {
        let is_stopping = self.local.as_ref().is_some_and(|own| own.view.standing == Standing::Stopping);
        self.ruling == Ruling::Up && self.suspicion.is_none() && !is_stopping
    }

    /// Returns whether this node is waiting for peers to confirm that the server is down.
    pub(super) fn is_confirming(&self) -> bool {
        self.suspicion.as_ref().is_some_and(|suspicion| suspicion.down_round.is_some())
    }

    /// Returns whether the last local check failed although the cluster does not consider the server down.
    pub(super) fn fails_locally(&self) -> bool {
        self.ruling.is_up() != Some(false) && self.local.as_ref().is_some_and(|own| !own.view.good)
    }

    /// Iterates over the latest known check result of each node, including this one.
    pub(super) fn views(&self, me: NodeId) -> impl Iterator<Item = (NodeId, &View)> {
        let own = self.local.iter().map(move |own| (me, &own.view));
        own.chain(self.peer_results.iter().map(|(node, peer)| (*node, &peer.view)))
    }

    /// Returns a check result to cite in log messages as the reason why the server is in state `standing`
    /// on this node.
    pub(super) fn reason_for(&self, standing: Standing) -> Found {
        self.matching_result(standing.is_up()).unwrap_or_else(|| self.found.clone())
    }

    /// Returns a check result to cite in log messages as the reason for the cluster-wide health decision
    /// `ruling`.
    pub(super) fn reason_of(&self, ruling: Ruling) -> Found {
        self.matching_result(ruling.is_up() != Some(false)).unwrap_or_else(|| self.found.clone())
    }

    /// Returns a passing or failing check result according to `good`, preferring the local one.
    fn matching_result(&self, good: bool) -> Option<Found> {
        let own = self.local.as_ref().map(|own| &own.view);
        let agrees = |view: &&View| view.good == good;
        let peer = self.peer_results.values().map(|peer| &peer.view).find(agrees);
        own.filter(agrees).or(peer).map(|view| view.found.clone())
    }

    /// Returns whether this node should check the server itself.
    pub(super) fn is_due(&self, group: &ProbeGroup, is_suspect: bool, now: Duration) -> bool {
        if !group.quorum || group.is_prober() || now < self.check_until || is_suspect {
            return true;
        }
        match self.ruling.is_up() {
            // The nodes disagree about the server, so each uses its own result and must keep checking.
            None => true,
            Some(_) if self.ruling == Ruling::Held => false,
            // Keep checking if this node's own results contradict the cluster, for example if they pass while
            // the cluster considers the server down.
            Some(up) => {
                // The last result counts too, because it may not have reached `rise` or `fall` yet.
                let differs = |view: &View| view.standing.is_up() != up || view.good != up;
                self.state.is_up() != up || self.local.as_ref().is_some_and(|own| differs(&own.view))
            }
        }
    }

    /// Records the start of a local check. If a peer requests a recheck after this point, the result of this
    /// check is too old to answer that request.
    pub(super) fn start_check(&mut self) {
        self.check_round = self.round;
        self.was_contradicted = self.is_failure_contradicted();
    }

    /// Copies two values from the running proxy, where a runtime API command may have changed them: the
    /// server's load-balancing `state`, and whether its rise/fall counter says that it is up (`counts_up`).
    pub(super) fn sync_state(&mut self, state: Standing, counts_up: bool) {
        self.state = state;
        self.ruling_pending &= state == Standing::Stopping || self.ruling.is_up() != Some(state.is_up());
        if self.local.as_ref().is_some_and(|own| own.view.standing.is_up() != counts_up) {
            self.local = None;
            self.suspicion = None;
        }
    }

    /// Forces the next local result to be sent again, in case a peer missed it.
    pub(super) fn force_resend(&mut self) {
        self.last_sent = None;
    }

    /// Returns a peer's passing result if the server is up and this node has no result of its own.
    pub(super) fn peer_result(&self) -> Option<&Found> {
        if self.local.is_some() || self.ruling != Ruling::Up {
            return None;
        }
        let passing = self.peer_results.values().find(|peer| peer.view.confirmed_state() == Some(true))?;
        Some(&passing.view.found)
    }

    /// Returns the latest reason for which the peers find the server down, if this node has no result of its own.
    pub(super) fn peer_failure(&self) -> Option<&Found> {
        if self.local.is_some() || self.ruling.is_up() != Some(false) {
            return None;
        }
        // The result behind the ruling is as old as the outage, so any peer's result is newer.
        if self.peer_results.is_empty() {
            return Some(&self.found);
        }
        let failures = self.peer_results.values().filter(|peer| !peer.view.good);
        failures.max_by_key(|peer| peer.at).map(|peer| &peer.view.found)
    }

    /// Discards local results, which go stale once this node stops checking the server.
    pub(super) fn stop_checking(&mut self) {
        self.local = None;
        self.suspicion = None;
        self.passing_since = None;
        self.last_sent = None;
    }

    /// Keeps the results and timeouts from before this node's return to the cluster out of its proposals, and repeats
    /// a check that could lead to one.
    pub(super) fn expire_evidence(&mut self, now: Duration, out: &mut Outputs) {
        self.suspicion = None;
        if self.ruling == Ruling::Disputed {
            // Restart the wait for the peers' results, which were discarded while the peers were unreachable.
            self.ruling_applied_at = now;
        }

        let Some(own) = &mut self.local else { return };
        own.is_stale = true;
        if !own.view.good || self.ruling != Ruling::Up {
            out.wakes.push((self.id, Wake::Now));
        }
    }

    /// Processes a local check result. Returns true if it is the first failure of a server that both this
    /// node and the cluster considered up.
    pub(super) fn on_check_result(
        &mut self,
        view: View,
        group: &ProbeGroup,
        now: Duration,
        out: &mut Outputs,
    ) -> bool {
        let is_new_failure = !view.good
            && self.ruling.is_up() == Some(true)
            && self.local.as_ref().is_none_or(|own| own.view.good);

        self.passing_since = if view.good { self.passing_since.or(Some(now)) } else { None };
        self.passes_despite_down_ruling &= view.good;
        let first_failure = self.local.as_ref().and_then(|own| own.failing_since).unwrap_or(now);
        self.local = Some(LocalResult {
            failing_since: (!view.good).then_some(first_failure),
            fails_despite_peer: !view.good && self.was_contradicted,
            is_stale: false,
            view,
            round: self.check_round,
        });

        if group.quorum && self.ruling.is_up() == Some(true) {
            self.update_suspicion(group, now, out);
        } else {
            self.suspicion = None;
        }
        self.broadcast_result(group, out);
        is_new_failure
    }

    /// Sends the local check result to all peers in three cases: the result has changed, it answers a new
    /// request to recheck the server, or it contradicts the cluster's decision on the server's health.
    ///
    /// The prober also repeats each failure of a server that is down, because its peers report that result as the
    /// reason. A peer may have discarded the first copy, or have received another node's delayed result after it.
    fn broadcast_result(&mut self, group: &ProbeGroup, out: &mut Outputs) {
        let Some(LocalResult { view, round, .. }) = &self.local else { return };
        let is_sent =
            self.last_sent.as_ref().is_some_and(|(previous, at)| view.repeats(previous) && at >= round);
        let agrees = self.ruling.is_up() == Some(view.standing.is_up());
        let note = || Note::View { target: self.id, round: *round, view: view.clone() };

        if !is_sent || !agrees {
            out.notes.push((None, note()));
            self.last_sent = Some((view.clone(), *round));
        } else if group.is_prober() && view.confirmed_state() == Some(false) {
            // Repetitions would pile up in the queue of an unreachable peer.
            out.notes.extend(group.others().map(|node| (Some(node), note())));
        }
    }

    /// Requests that peers recheck the server after its first failed local check, and again when the
    /// failures reach `fall`.
    fn update_suspicion(&mut self, group: &ProbeGroup, now: Duration, out: &mut Outputs) {
        let Some(LocalResult { view, .. }) = &self.local else { return };
        let down = view.standing == Standing::Down;
        if view.good {
            // The check passed, so there is no failure left for peers to confirm. Keep waiting for them only
            // if the server still counts as down here. That happens when a runtime API command has marked it
            // down and it has not passed `rise` checks since.
            if !down {
                self.suspicion = None;
            }
            return;
        }

        let is_first_failure = self.suspicion.is_none();
        let suspicion = self.suspicion.get_or_insert_with(|| Suspicion {
            since: now,
            // This placeholder is lowered to the new round below.
            first_round: u32::MAX,
            down_round: None,
            queried: BTreeSet::new(),
            all_queried: false,
        });
        let has_reached_fall = down && suspicion.down_round.is_none();
        if !is_first_failure && !has_reached_fall {
            return;
        }

        self.round = self.round.saturating_add(1);
        suspicion.first_round = suspicion.first_round.min(self.round);
        if down {
            suspicion.down_round = Some((self.round, now));
        }
        suspicion.queried = group.others().take(CONFIRMING_PEERS).collect();
        request_confirmation(self.id, self.round, suspicion.queried.iter().copied(), out);
    }

    /// Handles a peer's request to confirm a failed health check, by checking the server immediately.
    pub(super) fn on_confirm_request(&mut self, round: u32, now: Duration, out: &mut Outputs) {
        self.round = self.round.max(round);
        self.check_temporarily(now, out);
    }

    /// Makes this node check the server immediately and keep checking it for the next three check
    /// intervals.
    pub(super) fn check_temporarily(&mut self, now: Duration, out: &mut Outputs) {
        self.check_until = now + self.inter * 3 + CHECK_GRACE;
        out.wakes.push((self.id, Wake::Now));
    }

    /// Returns whether this node is temporarily checking the server after a peer's request or a
    /// failed connection.
    pub(super) fn is_watched(&self, now: Duration) -> bool {
        now < self.check_until
    }

    /// Records a peer's check result.
    pub(super) fn on_peer_result(&mut self, from: NodeId, round: u32, view: View, now: Duration) {
        self.round = self.round.max(round);
        // A peer may report a failure without requesting a confirmation. Send it the next local result anyway, from
        // which it can detect that it alone cannot reach the server.
        if !view.good && self.ruling.is_up() == Some(true) {
            self.force_resend();
        }
        let first_success = self.peer_results.get(&from).and_then(|peer| peer.up_since).unwrap_or(now);
        let up_since = (view.confirmed_state() == Some(true)).then_some(first_success);
        self.peer_results.insert(from, PeerResult { view, round, at: now, up_since });
    }

    /// Discards the result of an unreachable peer. Returns true if that result was a failure.
    pub(super) fn forget(&mut self, node: NodeId) -> bool {
        self.peer_results.remove(&node).is_some_and(|peer| !peer.view.good)
    }

    /// Applies a new cluster-wide decision on the server's health. Returns how long the server had been
    /// failing this node's checks, if it was.
    pub(super) fn apply_ruling(
        &mut self,
        ruling: Ruling,
        found: Found,
        group: &ProbeGroup,
        now: Duration,
        out: &mut Outputs,
    ) -> Option<Duration> {
        self.flapping.record(ruling, now);
        // `found`, the check result behind the decision, is empty when a server comes back up: the cluster
        // stores nothing about servers that are up. Use a check result from this node or a peer instead.
        let found = if found == Found::default() {
            self.matching_result(ruling.is_up() != Some(false)).unwrap_or_default()
        } else {
            found
        };

        let failing = self.suspicion.take().map(|suspicion| now.saturating_sub(suspicion.since));
        self.ruling = ruling;
        self.ruling_applied_at = now;
        self.found = found;
        self.ruling_pending = true;
        self.check_until = Duration::ZERO;
        self.proposed = None;
        self.last_sent = None;
        self.second_opinion_peers.clear();
        self.passes_despite_down_ruling = ruling == Ruling::Down && self.passing_since.is_some();

        match ruling.is_up() {
            Some(up) => {
                // Peers that agree with the cluster's new decision stop sending check results, so theirs
                // would go stale. Keep only the results of the peers that disagree.
                self.peer_results.retain(|_, peer| peer.view.confirmed_state() == Some(!up));
                let agrees = |own: &LocalResult| own.view.standing.is_up() == up || !up && !own.view.good;
                match &mut self.local {
                    Some(own) if !group.is_prober() && agrees(own) => self.local = None,
                    // The cluster considers the server down and the last local check failed, so mark it
                    // down locally too, even if the failures have not reached `fall` yet.
                    Some(own) if !up && !own.view.good => own.view.standing = Standing::Down,
                    _ => {}
                }
            }
            // The nodes disagree, so each needs a result of its own, and must share it.
            None if self.local.is_none() => out.wakes.push((self.id, Wake::Now)),
            None => self.broadcast_result(group, out),
        }
        out.wakes.push((self.id, Wake::Look));
        failing
    }

    /// Returns the state, such as up or down, that this node should give the server, or `None` for no change.
    /// The state depends on both the local checks and the cluster's decision.
    ///
    /// `response_age` is the time since the server last responded successfully to live traffic.
    pub(super) fn resolve(
        &self,
        group: &ProbeGroup,
        response_age: Option<Duration>,
        now: Duration,
    ) -> Option<Standing> {
        let good = self.local.as_ref().is_some_and(|own| own.view.good);
        let own = self.local.as_ref().map(|own| own.view.standing);
        if !group.quorum {
            return own;
        }
        match (self.ruling, own) {
            // Keep the current state until the peers have confirmed the failure.
            (Ruling::Up | Ruling::Stopping, Some(Standing::Down)) => None,
            (Ruling::Up, Some(Standing::Stopping)) => None,
            (Ruling::Up, Some(Standing::Up)) => Some(Standing::Up),
            // Mark the server up only once per cluster decision. Doing it again would undo a later runtime
            // API command such as `set server ... health down`.
            (Ruling::Up, None) => self.ruling_pending.then_some(Standing::Up),
            (Ruling::Stopping, _) => Some(Standing::Stopping),
            // Local checks pass although the ruling is down. The prober waits for its proposal of the recovery to be
            // committed, unless its checks never failed. Any other node uses its own result.
            (Ruling::Down, Some(up)) if up.is_up() && good => {
                (self.passes_despite_down_ruling || !group.is_prober()).then_some(up)
            }
            // The cluster considers the server down, but it has just served traffic on this node, so check
            // it locally before marking it down.
            (Ruling::Down, None) if self.served_recently(response_age, now) => None,
            (Ruling::Down | Ruling::Held, _) => Some(Standing::Down),
            (Ruling::Disputed, own) => own,
        }
    }

    /// Returns true if the cluster has just declared the server down, although the server answered this
    /// node's traffic within the last check interval. This node then runs its own check before it marks the
    /// server down.
    pub(super) fn served_recently(&self, response_age: Option<Duration>, now: Duration) -> bool {
        self.ruling == Ruling::Down
            && self.local.is_none()
            && self.state.is_up()
            && response_age.is_some_and(|age| age <= self.inter)
            && now < self.ruling_applied_at + self.inter
    }
}

fn request_confirmation(
    target: TargetId,
    round: u32,
    nodes: impl Iterator<Item = NodeId>,
    out: &mut Outputs,
) {
    out.notes.extend(nodes.map(|node| (Some(node), Note::Doubt { target, round })));
}
