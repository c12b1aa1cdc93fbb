//! The health check that fails after this node, as the leader, has repeatedly renewed its lease too late.
//!
//! The lease allows the leader to serve the VIPs, and each heartbeat that a quorum acknowledges renews it. A *lapse* is
//! a renewal that arrives after the lease has expired, as on an overloaded machine. Such a leader hardly serves, yet
//! its heartbeats prevent an election. Failing this check makes it hand the VIPs over.

use crate::cluster::driver::context::{Context, Local};
use crate::runtime::now;
use lb_consensus::raft::{DEFAULT_ELECTION_TIMEOUT, Status};
use lb_vip::Lease;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const PROBLEM: &str = "node-unhealthy";
/// Number of late renewals within `WINDOW_LEASES` at which the check fails.
const MAX_LAPSES: usize = 15;
/// Number of lease lengths for which a late renewal counts. That is ten seconds by default.
const WINDOW_LEASES: u32 = 45;
/// Time for which the check keeps failing. If all nodes are slow, each hands over at most once in this time.
const PENALTY: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Lapses {
    /// Send time of the latest heartbeat that a quorum has acknowledged.
    acked: Option<Instant>,
    /// Times of the late renewals within the window.
    recent: VecDeque<Instant>,
    failing_until: Option<Instant>,
}

impl Lapses {
    /// Records the latest acknowledgement, which is `None` unless this node leads.
    fn observe(&mut self, now: Instant, acked: Option<Instant>, election: Duration) {
        let (Some(previous), Some(latest)) = (self.acked, acked) else {
            self.acked = acked;
            self.recent.clear();
            return;
        };
        let is_renewal = latest > previous;
        if is_renewal {
            self.acked = acked;
        }
        let is_late = is_renewal && now >= previous + Lease::new(election).length();

        // One delay can affect several heartbeats, or several short leases, so count at most one lapse per `spacing`.
        let spacing = Lease::new(election.max(DEFAULT_ELECTION_TIMEOUT)).length();
        self.recent.retain(|at| now < *at + spacing * WINDOW_LEASES);
        if is_late && self.recent.back().is_none_or(|at| now >= *at + spacing) {
            self.recent.push_back(now);
        }
        if self.are_frequent() {
            self.failing_until = Some(now + PENALTY);
        }
    }

    pub(super) fn are_frequent(&self) -> bool {
        self.recent.len() >= MAX_LAPSES
    }

    fn is_failing(&self, now: Instant) -> bool {
        self.failing_until.is_some_and(|until| now < until)
    }

    /// Returns whether the check fails, and reports that as a problem.
    pub(super) fn check(
        &mut self,
        cx: &Context,
        local: Local,
        status: &Status,
        leader_term: Option<u64>,
    ) -> bool {
        let acked = if leader_term.is_some() && !local.holds_alone { status.quorum_acked } else { None };
        self.observe(now(), acked, cx.config.election_timeout);

        let addresses = &cx.config.vip_label;
        if !self.is_failing(now()) {
            cx.config.events.resolve(PROBLEM, addresses);
            return false;
        }
        let text = format!(
            "the lease on {addresses} has expired repeatedly, so this node counts as unhealthy for five minutes; \
             check its CPU load and its network, or raise 'election-timeout'."
        );
        cx.config.events.raise(PROBLEM, addresses, text);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the check fails after `count` renewals. The times are in milliseconds.
    fn fails(count: u64, interval: u64, delay: u64) -> bool {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut lapses = Lapses::default();
        for sent in (0..=count).map(|index| index * interval) {
            lapses.observe(at(sent + delay), Some(at(sent)), DEFAULT_ELECTION_TIMEOUT);
        }

        let end = at(count * interval + delay);
        assert!(!lapses.is_failing(end + PENALTY));
        lapses.is_failing(end)
    }

    #[test]
    fn only_frequent_late_renewals_fail_the_check() {
        assert!(fails(15, 280, 1));
        assert!(fails(100, 50, 240));

        assert!(!fails(14, 280, 1));
        assert!(!fails(40, 50, 240));
        assert!(!fails(100, 1000, 1));
        assert!(!fails(1000, 50, 100));
    }

    #[test]
    fn one_loss_of_quorum_is_one_lapse() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut lapses = Lapses::default();
        for tick in 1..100 {
            lapses.observe(at(tick * 100), Some(at(100)), DEFAULT_ELECTION_TIMEOUT);
        }
        lapses.observe(at(10_000), Some(at(9_999)), DEFAULT_ELECTION_TIMEOUT);

        assert_eq!(lapses.recent.len(), 1);
        assert!(!lapses.is_failing(at(10_000)));
    }
}
