//! `cluster serve-alone`: an operator's permit to hold the VIPs without a quorum, and the check for other
//! holders that precedes it. No I/O.
//!
//! A permit takes effect once no other machine has responded to ARP or NDP probes for the VIPs for a while. It ends
//! when one does, or when the quorum returns. A probe that *sweeps* queries the next share of the VIPs. A probe with
//! `intent` announces that its sender is about to take them.

use crate::control::ServeAloneError;
use lb_vip::Moment;
use lb_vip::pair::{HolderPacing, PROBE_INTERVAL, PROBES_PER_SWEEP, Probe, ProbeEvent};
use std::time::Duration;

/// Number of probes that must go unanswered. They query every VIP at least twice.
const REQUIRED_PROBES: usize = 2 * PROBES_PER_SWEEP + 4;
/// Time within which those probes must have been sent.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of election timeouts without contact and without another holder before a permit takes effect.
pub(super) const QUIET_TIMEOUTS: u32 = 4;
/// Number of election timeouts that a returned quorum has to make this node the leader.
const REJOIN_TIMEOUTS: u32 = 10;

/// Checks by ARP or NDP whether another machine has a VIP.
#[derive(Debug)]
pub(super) struct OtherHolderCheck {
    started: Moment,
    next_probe: Moment,
    sent: usize,
    is_taken: bool,
}

impl OtherHolderCheck {
    pub(super) fn new(now: Moment) -> Self {
        Self { started: now, next_probe: now, sent: 0, is_taken: false }
    }

    pub(super) fn observe(&mut self, event: ProbeEvent) {
        match event {
            ProbeEvent::Swept => self.sent += 1,
            ProbeEvent::Conflict => self.is_taken = true,
            _ => {}
        }
    }

    /// Returns the probe to send, if one is due.
    pub(super) fn probe(&mut self, now: Moment) -> Option<Probe> {
        if now < self.next_probe {
            return None;
        }
        self.next_probe = now + PROBE_INTERVAL;
        Some(Probe { vips: true, sweep: self.sent < REQUIRED_PROBES, ..Probe::default() })
    }

    /// Returns `None` while the check is in progress.
    pub(super) fn result(&self, now: Moment) -> Option<Result<(), ServeAloneError>> {
        if self.is_taken {
            Some(Err(ServeAloneError::OtherHolder))
        } else if self.sent >= REQUIRED_PROBES {
            Some(Ok(()))
        } else if now > self.started + CHECK_TIMEOUT {
            Some(Err(ServeAloneError::CannotProbe))
        } else {
            None
        }
    }
}

/// The node's state at one step of a [`Permit`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Inputs {
    pub(super) now: Moment,
    /// Start of the current contact with a leader or, on a leader, with a quorum.
    pub(super) quorum_since: Option<Moment>,
    /// Whether the quorum has given this or another node a lease.
    pub(super) is_leased: bool,
    /// Whether this node could serve the VIPs.
    pub(super) is_able: bool,
    /// Whether this node serves them now.
    pub(super) holds: bool,
}

/// Permission to hold the VIPs without a quorum.
#[derive(Debug)]
pub(super) struct Permit {
    election_timeout: Duration,
    /// Whether the probe results are ignored, because the operator has confirmed that no other machine has the VIPs.
    is_forced: bool,
    check: OtherHolderCheck,
    pacing: HolderPacing,
    last_step: Moment,
    /// Whether this node held the VIPs at `last_step`.
    was_holder: bool,
}

impl Permit {
    pub(super) fn new(now: Moment, election_timeout: Duration, is_forced: bool) -> Self {
        Self {
            election_timeout,
            is_forced,
            check: OtherHolderCheck::new(now),
            pacing: HolderPacing::default(),
            last_step: now,
            was_holder: false,
        }
    }

    pub(super) fn observe(&mut self, event: ProbeEvent) {
        // Treat another node's intent as a conflict, so that two nodes that receive the command together both refuse
        // it.
        let is_rival = event == ProbeEvent::Intent && !self.was_holder;
        self.check.observe(if is_rival { ProbeEvent::Conflict } else { event });
    }

    /// Returns whether this node may hold the VIPs now. An error ends the permit.
    pub(super) fn step(&mut self, inputs: &Inputs) -> Result<bool, ServeAloneError> {
        let Inputs { now, holds, .. } = *inputs;
        let rejoin_time = if holds { self.election_timeout * REJOIN_TIMEOUTS } else { Duration::ZERO };
        if inputs.is_leased || inputs.quorum_since.is_some_and(|since| now >= since + rejoin_time) {
            return Err(ServeAloneError::Quorum);
        }

        // Another machine may have taken the VIPs unnoticed during a pause or while the link was down.
        let was_paused = now > self.last_step + self.election_timeout;
        if !inputs.is_able || (!holds && (self.was_holder || was_paused)) {
            self.check = OtherHolderCheck::new(now);
        }
        self.last_step = now;
        self.was_holder = holds;

        let is_vacant = self.is_forced || self.check.result(now).transpose()?.is_some();
        Ok(is_vacant && now >= self.check.started + self.election_timeout * QUIET_TIMEOUTS)
    }

    /// Returns the probe to send after a step, if one is due.
    pub(super) fn probe(&mut self, inputs: &Inputs) -> Option<Probe> {
        let probe = self.check.probe(inputs.now)?;
        if !inputs.is_able {
            return None;
        }
        Some(if inputs.holds && !probe.sweep {
            self.pacing.probe(inputs.now)
        } else {
            Probe { intent: !inputs.holds, holds: inputs.holds, ..probe }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times in milliseconds at which the node acquires or releases the VIPs, and why the permit ends.
    fn run(
        is_forced: bool,
        world: impl Fn(u64, &mut Inputs) -> ProbeEvent,
    ) -> (Vec<u64>, Option<ServeAloneError>) {
        let mut permit = Permit::new(Moment::ZERO, Duration::from_millis(300), is_forced);
        let mut changes = Vec::new();
        let mut holds = false;
        for millis in (0..8000).step_by(50) {
            let now = Duration::from_millis(millis);
            let mut inputs = Inputs { now, quorum_since: None, is_leased: false, is_able: true, holds };
            permit.observe(world(millis, &mut inputs));
            let result = permit.step(&inputs);
            holds = result == Ok(true);
            if holds != inputs.holds {
                changes.push(millis);
            }
            if result.is_err() {
                return (changes, result.err());
            }
        }
        (changes, None)
    }

    #[test]
    fn permit_needs_unanswered_probes_unless_forced() {
        let at = |time, event| {
            move |millis, _: &mut Inputs| if millis == time { event } else { ProbeEvent::Swept }
        };
        assert_eq!(run(false, at(1100, ProbeEvent::Conflict)), (vec![], Some(ServeAloneError::OtherHolder)));
        assert_eq!(run(false, at(1100, ProbeEvent::Intent)), (vec![], Some(ServeAloneError::OtherHolder)));
        assert_eq!(run(false, at(2000, ProbeEvent::Intent)), (vec![1200], None));
        assert_eq!(
            run(false, at(2000, ProbeEvent::Conflict)),
            (vec![1200, 2000], Some(ServeAloneError::OtherHolder))
        );
        assert_eq!(run(false, |_, _| ProbeEvent::Term(1)), (vec![], Some(ServeAloneError::CannotProbe)));
        assert_eq!(run(true, |_, _| ProbeEvent::Conflict), (vec![1200], None));
    }

    #[test]
    fn quorum_ends_even_a_forced_permit() {
        let from = |time: u64| {
            move |millis, inputs: &mut Inputs| {
                inputs.quorum_since = (millis >= time).then_some(Duration::from_millis(time));
                ProbeEvent::Swept
            }
        };
        assert_eq!(run(true, from(1000)), (vec![], Some(ServeAloneError::Quorum)));
        assert_eq!(run(true, from(2000)), (vec![1200, 5000], Some(ServeAloneError::Quorum)));
    }

    #[test]
    fn check_is_repeated_after_an_interruption() {
        let link_down = |millis, inputs: &mut Inputs| {
            inputs.is_able = !(2000..=3000).contains(&millis);
            ProbeEvent::Swept
        };
        assert_eq!(run(false, link_down), (vec![1200, 2000, 4200], None));
    }
}
