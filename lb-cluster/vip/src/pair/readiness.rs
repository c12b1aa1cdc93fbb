//! Finds out why a node of a pair does not take over, or could not serve alone. No I/O.
//!
//! The result only feeds warnings. A *claim* is any host's ARP or NDP reply for a VIP, and a *signal* is a broadcast that
//! only the peer sends. A standby that receives claims but no signals is therefore blocked by a foreign host.

use super::{Probe, ProbeEvent};
use crate::Moment;
use std::time::Duration;

/// Time without a known holder after which a standby reports why it waits. Every regular takeover is faster.
const WAIT_LIMIT: Duration = Duration::from_secs(6);
/// Time for which a claim or a signal explains the wait.
const EVIDENCE_TIME: Duration = Duration::from_secs(1);
/// Time from acquiring the VIPs to the first audit.
const FIRST_AUDIT_DELAY: Duration = Duration::from_secs(2);
/// Interval between *audits*, in which a holder with a quorum queries its own VIPs to find other claimants.
const AUDIT_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between audits after another host has answered one.
const FAILED_AUDIT_INTERVAL: Duration = Duration::from_secs(3);
/// Time for which an answered audit is reported.
const FAILED_AUDIT_TIME: Duration = Duration::from_secs(8);

/// The reason why a node of a pair does not take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// A host that does not identify itself as the peer answers for a VIP. A lone holder would yield to it.
    Claimed,
    /// The peer's signals arrive, but its messages on the cluster port do not.
    PeerSignals,
    /// This node cannot hold the VIPs.
    Unable,
    /// The tie-breaker's replies are missing, too rare or too late.
    TieBreaker,
    /// The nodes communicate, but neither acquires the VIPs.
    NoLease,
}

/// A node's view of the pair.
#[derive(Clone, Copy, Debug)]
pub struct Situation {
    pub now: Moment,
    pub holds: bool,
    pub is_able: bool,
    /// Whether the peer has responded within the election timeout.
    pub has_contact: bool,
    /// Whether this node has just started, and still gives its peer time for a first contact.
    pub is_starting: bool,
    /// Whether the Raft log names the peer as the holder.
    pub is_leased_to_peer: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Readiness {
    waiting_since: Option<Moment>,
    /// Start of the current period of contact with the peer.
    contact_since: Option<Moment>,
    last_claim: Option<Moment>,
    last_signal: Option<Moment>,
    /// Start of the current period in which this node holds the VIPs and is in contact with its peer.
    holding_with_peer_since: Option<Moment>,
    last_audit: Option<Moment>,
    last_failed_audit: Option<Moment>,
}

fn is_within(event: Option<Moment>, time: Duration, now: Moment) -> bool {
    event.is_some_and(|at| now < at + time)
}

/// Records since when a condition has been met without interruption.
pub(super) fn track_since(since: &mut Option<Moment>, is_met: bool, now: Moment) {
    if is_met {
        since.get_or_insert(now);
    } else {
        *since = None;
    }
}

impl Readiness {
    pub(super) fn observe(&mut self, event: ProbeEvent, now: Moment) {
        match event {
            ProbeEvent::Conflict => {
                self.last_claim = Some(now);
                if is_within(self.last_audit, EVIDENCE_TIME, now) {
                    self.last_failed_audit = Some(now);
                }
            }
            ProbeEvent::Term(_) | ProbeEvent::Intent | ProbeEvent::Offer(_) => self.last_signal = Some(now),
            _ => {}
        }
    }

    /// Returns whether a signal of the peer has ever arrived. Cloud networks drop them.
    pub fn shares_lan(&self) -> bool {
        self.last_signal.is_some()
    }

    /// Returns why this node does not take over, once it has waited for `WAIT_LIMIT`. On the holder, returns
    /// `Claimed` if another host has answered a recent audit.
    pub fn step(&mut self, situation: Situation) -> Option<Hindrance> {
        let Situation { now, holds, is_able, has_contact, is_starting, is_leased_to_peer } = situation;
        let is_held = holds || has_contact && is_leased_to_peer;
        track_since(&mut self.waiting_since, !is_held, now);
        track_since(&mut self.contact_since, has_contact, now);
        track_since(&mut self.holding_with_peer_since, holds && has_contact, now);
        if self.holding_with_peer_since.is_none() {
            self.last_audit = None;
            self.last_failed_audit = None;
        }

        if self.waiting_since.is_none_or(|since| now < since + WAIT_LIMIT) {
            return is_within(self.last_failed_audit, FAILED_AUDIT_TIME, now).then_some(Hindrance::Claimed);
        }
        if !is_able {
            Some(Hindrance::Unable)
        } else if is_starting || is_within(self.contact_since, WAIT_LIMIT, now) {
            // The nodes have had no time yet to elect a leader and record the holder.
            None
        } else if has_contact {
            Some(Hindrance::NoLease)
        } else if is_within(self.last_signal, EVIDENCE_TIME, now) {
            Some(Hindrance::PeerSignals)
        } else if is_within(self.last_claim, EVIDENCE_TIME, now) {
            Some(Hindrance::Claimed)
        } else {
            Some(Hindrance::TieBreaker)
        }
    }

    /// Returns the probe of an audit, if one is due.
    pub fn audit(&mut self, now: Moment) -> Option<Probe> {
        let has_failed = is_within(self.last_failed_audit, FAILED_AUDIT_TIME, now);
        let interval = if has_failed { FAILED_AUDIT_INTERVAL } else { AUDIT_INTERVAL };
        if now < self.holding_with_peer_since? + FIRST_AUDIT_DELAY
            || is_within(self.last_audit, interval, now)
        {
            return None;
        }
        self.last_audit = Some(now);
        Some(Probe { vips: true, holds: true, ..Probe::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONE_STANDBY: Situation = Situation {
        now: Moment::ZERO,
        holds: false,
        is_able: true,
        has_contact: false,
        is_starting: false,
        is_leased_to_peer: true,
    };

    /// Returns the hindrance after ten seconds in which `events` recur.
    fn hindrance(situation: Situation, events: &[ProbeEvent]) -> Option<Hindrance> {
        let mut readiness = Readiness::default();
        let mut found = None;
        for now in (0..10).map(Duration::from_secs) {
            for event in events {
                readiness.observe(*event, now);
            }
            found = readiness.step(Situation { now, ..situation });
            assert!(found.is_none() || now >= WAIT_LIMIT);
        }
        found
    }

    #[test]
    fn every_lasting_wait_has_a_reason() {
        use ProbeEvent::{Conflict, Term};
        let follower = Situation { has_contact: true, ..LONE_STANDBY };
        assert_eq!(hindrance(LONE_STANDBY, &[]), Some(Hindrance::TieBreaker));
        assert_eq!(hindrance(LONE_STANDBY, &[Conflict]), Some(Hindrance::Claimed));
        assert_eq!(hindrance(LONE_STANDBY, &[Conflict, Term(3)]), Some(Hindrance::PeerSignals));
        assert_eq!(hindrance(Situation { is_able: false, ..LONE_STANDBY }, &[]), Some(Hindrance::Unable));
        assert_eq!(
            hindrance(Situation { is_leased_to_peer: false, ..follower }, &[]),
            Some(Hindrance::NoLease)
        );
        assert_eq!(hindrance(follower, &[Conflict]), None);
        assert_eq!(hindrance(Situation { holds: true, ..LONE_STANDBY }, &[]), None);
    }

    #[test]
    fn a_long_start_and_a_new_contact_are_no_hindrance() {
        let mut readiness = Readiness::default();
        let starting = Situation { is_starting: true, is_leased_to_peer: false, ..LONE_STANDBY };
        let connected = Situation { is_starting: false, has_contact: true, ..starting };
        assert_eq!(readiness.step(starting), None);
        assert_eq!(readiness.step(Situation { now: 2 * WAIT_LIMIT, ..starting }), None);
        assert_eq!(readiness.step(Situation { now: 3 * WAIT_LIMIT, ..connected }), None);
        assert_eq!(readiness.step(Situation { now: 4 * WAIT_LIMIT, ..connected }), Some(Hindrance::NoLease));
    }

    #[test]
    fn holder_reports_a_claimant_for_as_long_as_it_answers() {
        let mut readiness = Readiness::default();
        let mut reported = Vec::new();
        for second in 0..90 {
            let now = Duration::from_secs(second);
            let found = readiness.step(Situation { now, holds: true, has_contact: true, ..LONE_STANDBY });
            reported.extend(found.map(|_| second));
            if readiness.audit(now).is_some() && (10..40).contains(&second) {
                readiness.observe(ProbeEvent::Conflict, now);
            }
        }
        assert_eq!(reported, (33..46).collect::<Vec<_>>());
    }
}
