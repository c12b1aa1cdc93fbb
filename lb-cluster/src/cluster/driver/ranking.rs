//! Ranks this node against its peers, to decide whether it holds the VIPs or hands them over.
//!
//! A failing check never takes the VIPs down: it only lowers the node's [`Fitness`], and the VIPs go
//! to the best node that can be elected.
//!
//! Fitness is one ordered list of criteria. Each node computes its own, and the leader polls the others' reports, which
//! carry it as a [`Rank`] and [`Defects`]. An election ignores most of the list, so a new leader that is not healthy
//! searches for a fitter node before it acquires the VIPs.

mod lan;
mod lapses;
mod ports;
mod preferred;
mod scripts;

use super::context::{Context, Local};
use super::leader_term;
use super::outdated::is_outdated;
use crate::runtime::{now, since};
use crate::state::NodeId;
use lapses::Lapses;
use lb_consensus::raft::{Defects, Fitness, PeerReport, Rank, Replica, Seat, SelfReport, Status};
use lb_proxy::model::written;
use lb_vip::VipStatus;
use lb_vip::notify::Progress;
use lb_wire::backoff::Backoff;
use lb_wire::process::Severity;
use ports::Ports;
use preferred::OrderQuery;
use scripts::{PeerCall, ScriptState};
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Duration of a disk write after which the disk counts as stalled.
const DISK_STALL_LIMIT: Duration = Duration::from_secs(1);
/// Time that a peer needs to detect and report a fault. When a fault hits all nodes at once, a peer that is
/// queried too early wrongly appears healthier than this node.
const FAULT_DETECTION_TIME: Duration = Duration::from_millis(300);
/// Time for which a new leader that is not healthy delays acquiring the VIPs, while it searches for a
/// healthier node to transfer the leadership to.
const SEARCH_TIME: Duration = Duration::from_millis(300);
/// Delay before a new leader in maintenance mode acquires the VIPs. Meanwhile, it searches for a better
/// node to hold them. The delay is long enough for other nodes to finish starting.
const MAINTENANCE_SEARCH_TIME: Duration = Duration::from_secs(3);
/// Delay before an unhealthy leader of a new cluster acquires the VIPs. Meanwhile, it searches for a
/// healthier node. Must exceed `ABSENT_PEER_TIMEOUT`, because a starting node may report itself as degraded
/// for that long.
const FIRST_SEARCH_TIME: Duration = Duration::from_secs(5);
/// Time for which a started node waits for a peer that sends it nothing.
const ABSENT_PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which an outdated leader tries to hand over to an up-to-date node, before it acquires the VIPs itself.
const OUTDATED_SEARCH_TIME: Duration = Duration::from_secs(3);
/// Time for which this node's log may lack committed entries before the node counts as outdated.
const MAX_LAG: Duration = Duration::from_secs(3);
/// Initial and maximum time for which a failing `notify` command lowers the node's rank.
const NOTIFY_PENALTY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(3600));

/// This node's ability to hold the VIPs.
pub(super) struct Ranking {
    rank: Rank,
    defects: Defects,
    /// Whether this node is an outdated leader, and a better node is reachable.
    is_outdated_with_better_peer: bool,
    lag: Option<Lag>,
    /// Time at which this node's rank (its fitness to hold the VIPs) last decreased.
    lowered_at: Instant,
    is_disk_stalled: bool,
    /// The recent lease renewals that arrived too late.
    lapses: Lapses,
    ports: Ports,
    /// Set while a preferred peer is due to take over.
    order_query: Option<OrderQuery>,
    leadership: Option<Leadership>,
    first_contact: Option<FirstContact>,
    /// Local copy of the replicated state, from which the maintenance flags are read.
    replica: Arc<Replica>,
    in_maintenance: bool,
    /// Raft term in which this node acquired the VIPs, and the progress of the resulting `notify` command.
    /// `None` after the VIPs are released.
    notify: Option<(u64, Progress)>,
    /// End time and duration of the penalty for a failed `notify` command. During the penalty, this node
    /// ranks lower as a candidate for holding the VIPs.
    notify_penalty: Option<(Instant, Duration)>,
    /// Term for which the `notify` command is due to run again, once this node has confirmed that it holds the lease.
    notify_due: Option<u64>,
    /// The progress of the `notify` command on another node that holds the VIPs.
    peer_call: Option<PeerCall>,
    scripts: ScriptState,
}

/// A time in which this node's Raft log is behind and does not grow.
#[derive(Clone, Copy)]
struct Lag {
    began: Instant,
    last_index: Option<u64>,
}

/// This node's current term as the leader.
#[derive(Clone, Copy)]
struct Leadership {
    term: u64,
    began: Instant,
}

/// This node's first contact with a leader since its start.
#[derive(Clone, Copy)]
struct FirstContact {
    at: Instant,
    /// Index of the last committed entry at that time.
    commit_index: u64,
}

impl Ranking {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self {
            rank: Rank::Unable,
            defects: Defects::default(),
            is_outdated_with_better_peer: false,
            lag: None,
            lowered_at: now(),
            is_disk_stalled: false,
            lapses: Lapses::default(),
            ports: Ports::default(),
            order_query: None,
            leadership: None,
            first_contact: None,
            replica,
            in_maintenance: false,
            notify: None,
            notify_penalty: None,
            notify_due: None,
            peer_call: None,
            scripts: ScriptState::default(),
        }
    }

    pub(super) fn rank(&self) -> Rank {
        self.rank
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.defects.is_outdated
    }

    pub(super) fn is_in_maintenance(&self) -> bool {
        self.in_maintenance
    }

    pub(super) fn fitness(&self) -> Fitness {
        Fitness::new(self.rank, self.defects)
    }

    /// Starts tracking the `notify` command for the VIP acquisition in `term`, or stops tracking if `term`
    /// is `None`.
    pub(super) fn track_notify(&mut self, term: Option<u64>) {
        self.notify = term.map(|term| (term, Progress::Pending));
    }

    /// Records the progress of the `notify` command for `term`. A new failure lengthens the penalty, a continuing
    /// failure restarts it, and a success ends it.
    fn record_notify(&mut self, term: u64, progress: Progress) {
        let Some((current_term, current_progress)) = &mut self.notify else { return };
        if *current_term != term {
            return;
        }

        let before = std::mem::replace(current_progress, progress);
        let length = self.notify_penalty.map_or(Duration::ZERO, |(_, length)| length);
        match progress {
            Progress::Succeeded => self.notify_penalty = None,
            Progress::Failing => {
                let length = if before == progress {
                    length.max(NOTIFY_PENALTY.first)
                } else {
                    NOTIFY_PENALTY.after(length)
                };
                self.notify_penalty = Some((now() + length, length));
            }
            Progress::Pending => {}
        }
    }

    /// Runs the health checks. `lacks_lan` is whether this node belongs to a pair whose nodes share no LAN.
    pub(super) fn update(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
        backend: &VipStatus,
        lacks_lan: bool,
    ) {
        let leader_term = leader_term(status);
        self.check_catch_up(cx, status);
        if cx.config.parent.is_none() {
            written::set_leader((leader_term.is_some() || local.holds_alone) && !cx.is_catching_up());
        }
        self.poll_notify(cx, local);
        self.watch_peer_call(cx, local, status);
        let mut defects = self.find_defects(cx, local, status, leader_term, backend);
        self.update_maintenance(cx);
        self.is_disk_stalled = cx.node.disk_stalled() > DISK_STALL_LIMIT;
        if self.is_disk_stalled {
            defects.checks = defects.checks.saturating_add(1);
        }

        let rank = self.current_rank(cx, local, defects, backend);
        if Fitness::new(rank, defects) < self.fitness() {
            self.lowered_at = now();
        }
        self.rank = rank;
        self.defects = defects;
        if self.leadership.map(|leadership| leadership.term) != leader_term {
            self.leadership = leader_term.map(|term| Leadership { term, began: now() });
        }

        let is_fitter = |peer: &PeerReport| peer.report.fitness() > self.fitness();
        self.is_outdated_with_better_peer = (defects.is_outdated
            && self.best_peer(cx, status, is_fitter).is_some())
            || (lacks_tables(cx) && self.better_peer(cx, local, status).is_some());
        if local.holds_vips() {
            let serves_as_much =
                |(_, peer): (_, PeerReport)| peer.report.defects.services <= defects.services;
            let peers_serve_less = !self.reachable_peers(cx, status).any(serves_as_much);
            cx.config.flags.peers_serve_less.store(peers_serve_less, Ordering::Relaxed);
        }
        self.update_state_scripts(cx, local, status, lacks_lan);
        self.update_last_resort(cx, local, status);
    }

    /// Adds the results of the cluster's own health checks to the defects that the VIP backend reports.
    fn find_defects(
        &mut self,
        cx: &mut Context,
        local: Local,
        status: &Status,
        leader_term: Option<u64>,
        backend: &VipStatus,
    ) -> Defects {
        let mut defects = cx.config.backend.defects();
        // `checks` is the number of failing checks. Count one for a backend that is unfit without reporting a defect.
        if !backend.fit && defects == Defects::default() {
            defects.checks = 1;
        }
        if self.ports.check(cx, local, status) {
            defects.services = defects.services.saturating_add(1);
        }
        if self.is_cut_off(cx, local, status) {
            defects.checks = defects.checks.saturating_add(1);
        }
        if self.lapses.check(cx, local, status, leader_term) {
            defects.checks = defects.checks.saturating_add(1);
        }

        defects.is_outdated |= self.check_lag(cx, status);
        defects.is_outdated |= is_outdated(cx, local);
        defects
    }

    /// Reads this node's maintenance flag from the replicated state, and logs a change.
    fn update_maintenance(&mut self, cx: &Context) {
        let in_maintenance = self.replica.look(|state, _| state.in_maintenance(&cx.config.name));
        if in_maintenance == self.in_maintenance {
            return;
        }

        self.in_maintenance = in_maintenance;
        if cx.config.parent.is_none() {
            let text =
                if in_maintenance { "this node is in maintenance." } else { "this node is in service." };
            cx.config.events.record(Severity::Notice, text.to_owned());
        }
    }

    fn current_rank(&self, cx: &Context, local: Local, defects: Defects, backend: &VipStatus) -> Rank {
        let is_duplicate = cx.main_flags().is_duplicate.load(Ordering::Relaxed);
        let is_able = !local.lifecycle.is_ineligible()
            && !is_duplicate
            && !local.lifecycle.is_stopping()
            && (backend.fit || cx.config.backend.is_degraded());

        if !is_able {
            Rank::Unable
        } else if self.in_maintenance {
            Rank::Maintenance
        } else if self.notify_penalty.is_some_and(|(until, _)| now() < until) {
            Rank::NotifyFailing
        } else if defects != Defects::default() {
            Rank::Degraded
        } else {
            Rank::Healthy
        }
    }

    /// Returns whether this node's log lacks committed entries, and has stopped growing.
    fn check_lag(&mut self, cx: &Context, status: &Status) -> bool {
        let ongoing = self.lag.filter(|lag| lag.last_index == status.last);
        if !cx.node.is_behind() {
            self.lag = None;
        } else if ongoing.is_none() {
            self.lag = Some(Lag { began: now(), last_index: status.last });
        }
        let is_stuck = self.lag.is_some_and(|lag| since(lag.began) > MAX_LAG);

        let events = &cx.config.events;
        let addresses = &cx.config.vip_label;
        if is_stuck {
            let text = format!(
                "the Raft log for {addresses} lacks committed changes and does not catch up, so this node \
                 cannot be elected; check its disk, and start the nodes that are down."
            );
            events.raise("log-behind", addresses, text);
        } else if ongoing.is_none() || self.lag.is_none() {
            events.resolve("log-behind", addresses);
        }
        is_stuck
    }

    /// Makes an unhealthy holder announce the anycast addresses anyway, if no peer is fitter. Without a quorum, the
    /// peers' ranks are unknown, so an unhealthy node keeps its previous decision.
    fn update_last_resort(&mut self, cx: &mut Context, local: Local, status: &Status) {
        let Some(flag) = cx.config.backend.policy().and_then(|policy| policy.last_resort.clone()) else {
            return;
        };
        let rank = self.rank;
        let own = self.fitness();
        if rank == Rank::Healthy || cx.has_quorum(status) {
            let is_best = || self.best_peer(cx, status, |peer| peer.report.fitness() > own).is_none();
            flag.store(rank != Rank::Healthy && local.holds_vips() && is_best(), Ordering::Relaxed);
        }
    }

    /// Clears the `catching_up` flag once this newly started node has received the Raft log, the
    /// certificates and the stick tables from its peers, and its proxy uses them. That may take any time.
    fn check_catch_up(&mut self, cx: &Context, status: &Status) {
        if cx.config.parent.is_some() || !cx.is_catching_up() || !status.settled || !cx.has_quorum(status) {
            return;
        }

        let peers = status.seats.iter().filter(|seat| is_candidate(seat, status)).map(|seat| seat.node);
        let applied = self.replica.look(|_, index| index);
        let commit_index = applied.max(cx.node.leader_commit());
        let contact = *self.first_contact.get_or_insert_with(|| FirstContact { at: now(), commit_index });
        let has_commands = applied >= contact.commit_index
            && !cx.commands.as_ref().is_some_and(|commands| commands.proxy_lags_behind(contact.commit_index));
        let replication = &cx.config.replication;
        let has_peers_state = replication.is_synced_with(peers)
            || (since(contact.at) > ABSENT_PEER_TIMEOUT && !replication.is_receiving_sync());
        if has_commands && has_peers_state {
            cx.config.flags.catching_up.store(false, Ordering::Relaxed);
            written::set_caught_up();
        }
    }

    /// Publishes this node's rank and VIP status, which the leader polls.
    pub(super) fn publish(&self, cx: &Context, local: Local, is_stepping_down: bool) {
        let own = self.own_report(cx, local);
        let urgent = own.rank != Rank::Healthy || !local.holds_vips() || own.holds_alone || is_stepping_down;
        cx.node.eligibility().publish(own, urgent);
    }

    pub(super) fn own_report(&self, cx: &Context, local: Local) -> SelfReport {
        let is_unready = cx.is_catching_up() || is_unverified(cx, local);
        let rank = match self.rank {
            // Report this node as unable to hold the VIPs in two cases. With a stalled disk, it could not
            // be elected. While shutting down, it would have to hand the VIPs over again.
            _ if self.is_disk_stalled || local.lifecycle.retiring_since().is_some() => Rank::Unable,
            Rank::Healthy if is_unready => Rank::Degraded,
            rank => rank,
        };

        let holds_alone = local.holds_alone;
        let serving = local.holds_vips()
            && self.scripts.has_moved(local.held_term)
            && self.notify.is_none_or(|(_, progress)| progress == Progress::Succeeded);
        let is_outdated = self.defects.is_outdated || is_unready;
        let defects = Defects { is_outdated, ..self.defects };
        SelfReport { rank, holds_alone, serving, defects }
    }

    /// Returns whether this node, as the leader, should acquire or keep the VIPs.
    pub(super) fn may_hold(&self, cx: &Context, local: Local) -> bool {
        let search_time = match self.rank {
            Rank::Unable => return false,
            Rank::Healthy if !cx.is_catching_up() && !is_unverified(cx, local) => return true,
            Rank::Healthy if !self.is_outdated_with_better_peer => SEARCH_TIME,
            Rank::Maintenance => MAINTENANCE_SEARCH_TIME,
            _ if is_new_cluster(cx) => FIRST_SEARCH_TIME,
            _ if self.is_outdated_with_better_peer => OUTDATED_SEARCH_TIME,
            _ => SEARCH_TIME,
        };
        local.holds_vips() || self.leadership.is_some_and(|leadership| since(leadership.began) >= search_time)
    }

    /// Returns the non-witness voters that recently responded to this leader. Each comes with its last
    /// reported rank, which is its fitness to hold the VIPs. A peer without a report gets `Rank::Unable`.
    pub(super) fn reachable_peers<'a>(
        &'a self,
        cx: &'a Context,
        status: &'a Status,
    ) -> impl Iterator<Item = (&'a Seat, PeerReport)> {
        status.seats.iter().filter(|seat| is_candidate(seat, status)).filter_map(|seat| {
            let acked =
                *status.acked.get(&seat.node).filter(|at| since(**at) < cx.config.election_timeout)?;
            let unknown = PeerReport { report: SelfReport::default(), queried: acked };
            let mut peer = cx.node.eligibility().peer(seat.node).unwrap_or(unknown);
            // Check the Raft state for the peer's maintenance flag, because the peer may not report it. The
            // peer may lag behind in the log, or run an lb version without maintenance mode.
            if self.replica.look(|state, _| state.in_maintenance(&seat.member.name)) {
                peer.report.rank = peer.report.rank.min(Rank::Maintenance);
            }
            Some((seat, peer))
        })
    }

    /// Returns the best VIP holder among the reachable peers for which `qualifies` is true. Compares health
    /// first, then the `prefer` order, then which peer responded most recently.
    pub(super) fn best_peer(
        &self,
        cx: &Context,
        status: &Status,
        qualifies: impl Fn(&PeerReport) -> bool,
    ) -> Option<NodeId> {
        let best = self.reachable_peers(cx, status).filter(|(_, peer)| qualifies(peer)).max_by_key(
            |(seat, peer)| {
                let preference = Reverse(cx.config.flags.preference.lock().rank(&seat.member.name));
                (peer.report.fitness(), preference, status.acked.get(&seat.node))
            },
        );
        best.map(|(seat, _)| seat.node)
    }

    /// Returns the best peer that is fitter to hold the VIPs than this node. Ignores peer reports that may
    /// predate this node's latest fault, because the same fault may have hit the peer too.
    pub(super) fn better_peer(&self, cx: &Context, local: Local, status: &Status) -> Option<NodeId> {
        let Ranking { rank, defects, lowered_at, .. } = *self;
        if is_unverified(cx, local) || lacks_tables(cx) {
            // This is no fault that could have hit a peer too, and this node would serve before newer reports arrive.
            let own = Fitness::new(rank.min(Rank::Degraded), Defects { is_outdated: true, ..defects });
            return self.best_peer(cx, status, |peer| peer.report.fitness() > own);
        }
        self.best_peer(cx, status, |peer| is_better(peer, rank, defects, lowered_at))
    }

    /// Returns whether this node should transfer the leadership instead of reacquiring the VIPs. A planned handover
    /// would not finish, because each lapse restarts its preparation.
    pub(super) fn yields_after_lapses(&self, cx: &Context, local: Local, status: &Status) -> bool {
        self.lapses.are_frequent() && !local.holds_vips() && self.better_peer(cx, local, status).is_some()
    }
}

/// Returns whether this newly started node is still receiving stick table entries that another node has.
fn lacks_tables(cx: &Context) -> bool {
    let replication = cx.config.parent.as_ref().map_or(&cx.config.replication, |parent| &parent.replication);
    cx.is_catching_up() && replication.lacks_data()
}

/// Returns whether this node would take over with a backend that its own checks have yet to reach. That lowers its
/// fitness like catching up: it is normal after a start or a cut, so it causes no warning and runs no script.
fn is_unverified(cx: &Context, local: Local) -> bool {
    !local.holds_vips() && cx.config.backend.is_unverified()
}

fn is_new_cluster(cx: &Context) -> bool {
    !cx.node.replica().look(|state, _| state.has_had_holder())
}

/// Returns whether `peer` is fitter than this node, whose fitness last decreased at `lowered_at`.
///
/// The peer's report must be recent enough to show a fault that has hit both nodes. That is unnecessary if this node is
/// merely in maintenance.
fn is_better(peer: &PeerReport, rank: Rank, defects: Defects, lowered_at: Instant) -> bool {
    let replaces_maintenance = rank == Rank::Maintenance && peer.report.rank > rank;
    let is_fresh = peer.queried >= lowered_at + FAULT_DETECTION_TIME;
    peer.report.fitness() > Fitness::new(rank, defects) && (replaces_maintenance || is_fresh)
}

/// Returns whether `peer` may take over in a `step-down`. A less fit successor would hand the VIPs back at once.
pub(super) fn may_step_down_to(peer: SelfReport, own: Fitness) -> bool {
    peer.fitness() >= own && peer.rank > Rank::Maintenance
}

/// Returns whether `seat` is another node that may hold VIPs.
pub(super) fn is_candidate(seat: &Seat, status: &Status) -> bool {
    seat.voter && !seat.member.witness && seat.node != status.node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn step_down_needs_a_successor_that_is_as_fit_and_in_service() {
        let report = |rank, services, checks| SelfReport {
            rank,
            defects: Defects { services, checks, ..Defects::default() },
            ..SelfReport::default()
        };
        let healthy = report(Rank::Healthy, 0, 0);
        let failing_script = report(Rank::Degraded, 0, 1);
        let cut_off = report(Rank::Degraded, 1, 0);
        let in_maintenance = report(Rank::Maintenance, 0, 0);
        for (own, peer, expected) in [
            (healthy, healthy, true),
            (healthy, failing_script, false),
            (failing_script, failing_script, true),
            (failing_script, cut_off, false),
            (cut_off, failing_script, true),
            (in_maintenance, cut_off, true),
            (in_maintenance, in_maintenance, false),
        ] {
            assert_eq!(may_step_down_to(peer, own.fitness()), expected, "{own:?} to {peer:?}");
        }
    }

    #[test]
    fn peer_is_better_only_once_it_could_have_detected_the_same_fault() {
        let lowered_at = Instant::now();
        let early = lowered_at + FAULT_DETECTION_TIME / 2;
        let late = lowered_at + FAULT_DETECTION_TIME;
        let checks = |checks| Defects { checks, ..Defects::default() };
        let peer = |rank, failing, queried| PeerReport {
            report: SelfReport { rank, defects: checks(failing), ..SelfReport::default() },
            queried,
        };
        assert!(!is_better(&peer(Rank::Healthy, 0, early), Rank::Degraded, checks(1), lowered_at));
        assert!(is_better(&peer(Rank::Healthy, 0, late), Rank::Degraded, checks(1), lowered_at));
        assert!(!is_better(&peer(Rank::Degraded, 1, late), Rank::Degraded, checks(1), lowered_at));
        assert!(is_better(&peer(Rank::Degraded, 1, late), Rank::Degraded, checks(2), lowered_at));
        assert!(is_better(&peer(Rank::Healthy, 0, early), Rank::Maintenance, checks(0), lowered_at));
    }
}
