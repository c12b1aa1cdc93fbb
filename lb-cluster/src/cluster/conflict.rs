//! State machine for an address conflict: another machine uses a VIP that this node holds. No I/O.
//!
//! A conflict starts with a *claim*, which is another machine's ARP or NDP frame for the VIP. This node then probes for
//! the address, until that machine stops responding.
//!
//! A holder normally keeps the VIPs, so that a stray machine cannot take a site down. The exception is a cluster's only
//! voter. No peer confirms its lease, and it may have been restored from a backup that predates the other nodes. It
//! therefore gives up the VIPs if it receives a *signal*, the frame by which another lb announces that it holds them.

use lb_vip::Moment;
use lb_vip::pair::{PROBES_PER_SWEEP, Probe, ProbeEvent};
use std::time::Duration;

/// Number of unanswered probes that end a conflict. They query every VIP twice. They also take longer than a failover,
/// in case the other machine belongs to another cluster.
const MAX_UNANSWERED_PROBES: usize = 2 * PROBES_PER_SWEEP + 1;
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Time from an answer to the next probe. It is long, because a holder follows each answer with announcements.
const RECHECK_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// A claim has arrived, which may be a late frame of the previous holder.
    #[default]
    Suspected,
    /// Another machine answers for a VIP.
    Confirmed,
    /// This node leaves the VIPs to another lb.
    Yielding,
}

#[derive(Debug, Default)]
pub(super) struct Conflict {
    stage: Stage,
    /// Whether a holder's signal has arrived since the last step.
    has_signal: bool,
    has_answer: bool,
    unanswered_probes: usize,
    next_probe: Moment,
}

impl Conflict {
    pub(super) fn stage(&self) -> Stage {
        self.stage
    }

    pub(super) fn observe(&mut self, event: ProbeEvent) {
        self.has_answer |= event == ProbeEvent::Conflict;
        self.has_signal |= matches!(event, ProbeEvent::Term(_));
    }

    /// Evaluates the observed events, and returns the probe to send if one is due.
    pub(super) fn step(&mut self, now: Moment, is_only_voter: bool) -> Option<Probe> {
        let has_signal = std::mem::take(&mut self.has_signal);
        if has_signal && is_only_voter {
            self.stage = Stage::Yielding;
        }
        if !is_only_voter {
            self.stage = self.stage.min(Stage::Confirmed);
        }
        if std::mem::take(&mut self.has_answer) {
            self.stage = self.stage.max(Stage::Confirmed);
            self.unanswered_probes = 0;
            self.next_probe = now + RECHECK_DELAY;
        }
        if now < self.next_probe {
            return None;
        }

        // Every probe queries the VIP that was claimed last. Once that is silent, also sweep through the other VIPs.
        let sweep = self.unanswered_probes > 0;
        self.unanswered_probes += 1;
        self.next_probe = now + PROBE_INTERVAL;
        (!self.is_over()).then_some(Probe { vips: true, sweep, ..Probe::default() })
    }

    /// Returns whether the rival is gone. This counts probes instead of time, so that a stall ends no conflict.
    pub(super) fn is_over(&self) -> bool {
        self.unanswered_probes > MAX_UNANSWERED_PROBES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGNAL: [ProbeEvent; 2] = [ProbeEvent::Conflict, ProbeEvent::Term(2)];

    fn after(events: &[ProbeEvent], is_only_voter: bool) -> Conflict {
        let mut conflict = Conflict::default();
        for event in events {
            conflict.observe(*event);
        }
        conflict.step(Moment::ZERO, is_only_voter);
        conflict
    }

    #[test]
    fn only_a_lone_voter_yields_and_only_to_another_lb() {
        assert_eq!(after(&[ProbeEvent::Swept], true).stage(), Stage::Suspected);
        assert_eq!(after(&[ProbeEvent::Conflict], true).stage(), Stage::Confirmed);
        assert_eq!(after(&SIGNAL, false).stage(), Stage::Confirmed);
        assert_eq!(after(&SIGNAL, true).stage(), Stage::Yielding);
    }

    #[test]
    fn node_stops_yielding_once_it_has_a_peer() {
        let mut conflict = after(&SIGNAL, true);
        conflict.step(Moment::ZERO, false);
        assert_eq!(conflict.stage(), Stage::Confirmed);
    }

    #[test]
    fn conflict_lasts_while_probes_are_answered() {
        let mut conflict = after(&SIGNAL, true);
        for second in 1..600 {
            if conflict.step(Duration::from_secs(second), true).is_some() {
                conflict.observe(ProbeEvent::Conflict);
            }
            assert!(!conflict.is_over());
        }
        assert_eq!(conflict.stage(), Stage::Yielding);
    }

    #[test]
    fn conflict_ends_after_unanswered_probes_however_late_they_are() {
        let mut conflict = after(&SIGNAL, true);
        let probes = (1..100).map_while(|minute| conflict.step(Duration::from_secs(60 * minute), true));
        assert_eq!(probes.count(), MAX_UNANSWERED_PROBES);
        assert!(conflict.is_over());
    }
}
