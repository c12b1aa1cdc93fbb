//! Pair mode: decides when one of two nodes holds the VIPs without a quorum. It performs no I/O.
//!
//! The tie-breaker is a third host, by default the gateway. While the peer is silent, a node probes every
//! 50 ms: it sends ARP or NDP queries for the VIPs, then pings the tie-breaker.
//!
//! The VIP holder keeps the VIPs for `ECHO_VALIDITY` after each answered ping. The standby takes them once,
//! for a whole `QUIET_WINDOW`, its pings were answered and its VIP queries were not. `QUIET_WINDOW` is the
//! longer of the two, so an isolated holder stops before the standby starts.
//!
//! If neither node holds the VIPs, a fixed one of the two, the *senior*, has priority. It announces with each probe that it
//! intends to take them, and the other node waits.
//!
//! A node's *rank* grades its health. A standby that finds the VIPs taken *offers* its rank with each probe, and a holder
//! of a lower rank then releases them. Intents, offers and a holder's own notices are *signals*: special ARP broadcasts.
//!
//! Without a VIP on an interface there is nothing to query, and a cloud's network drops the peer's signals. The
//! tie-breaker alone then decides, and the provider's API arbitrates between two holders.

mod readiness;

pub use readiness::{Hindrance, Readiness, Situation};

use super::Moment;
use crate::messages::rank::Rank;
use lb_wire::backoff::Backoff;
use readiness::track_since;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::{Duration, Instant};

pub const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// Number of probes in a *sweep*, which queries every VIP, a share with each probe. A sweep fits into `QUIET_WINDOW`.
pub const PROBES_PER_SWEEP: usize = 8;
/// Time for which a holder broadcasts with every probe, after it has lost or detected its peer.
const BURST_TIME: Duration = Duration::from_secs(1);
/// Interval between a lone holder's signals after `BURST_TIME`. Two fit into the `QUIET_WINDOW` of a returning peer.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between a lone holder's queries for the VIPs after `BURST_TIME`.
const QUERY_INTERVAL: Duration = Duration::from_secs(2);
/// Initial and maximum time for which the peer must offer a higher rank before the holder releases the VIPs. It
/// doubles with each release, in case a check fails on whichever node holds them.
const OFFER_DELAY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(600));
/// Interval between pings to the tie-breaker host while the peer is reachable. These pings do not affect
/// which node holds the VIPs. They only detect an unreachable tie-breaker.
const MONITOR_INTERVAL: Duration = Duration::from_secs(1);
/// Time without an echo reply after which the tie-breaker is reported as unreachable.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which one answered ping to the tie-breaker host lets a node keep the VIPs without a quorum. It is
/// counted from when the ping was sent.
const ECHO_VALIDITY: Duration = Duration::from_millis(400);
/// Time for which ARP or NDP queries for the VIPs must go unanswered before the standby node takes the VIPs.
/// An isolated holder has released them by then, because it keeps them only for `ECHO_VALIDITY`. The
/// difference covers clock drift and the delay in blocking VIP traffic.
const QUIET_WINDOW: Duration = Duration::from_millis(500);
/// Maximum gap in a continuous series of the tie-breaker's replies or the peer's offers. It tolerates a router
/// that answers five pings a second.
const MAX_REPLY_GAP: Duration = Duration::from_millis(300);
/// Maximum gap in a continuous series of claims by another host, and maximum age of the reply on which a node
/// acquires the VIPs.
const MAX_GAP: Duration = Duration::from_millis(160);
/// Additional time for which the peer must be silent before an unhealthy node starts probing, so that a
/// healthy peer acquires the VIPs first.
const UNHEALTHY_DELAY: Duration = Duration::from_secs(1);
/// Replaces `UNHEALTHY_DELAY` for a node in maintenance, which ranks below an unhealthy one.
const MAINTENANCE_DELAY: Duration = Duration::from_secs(3);

/// Packets that one probe sends in addition to the ICMP echo request to the tie-breaker host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Whether to send ARP or NDP queries that check if another host has the VIPs.
    pub vips: bool,
    /// Whether the queries cover a share of all VIPs instead of one or two.
    pub sweep: bool,
    /// Whether to announce to the peer that this node is about to acquire the VIPs, so that both do not
    /// acquire them at once.
    pub intent: bool,
    /// Whether to announce that this node holds the VIPs. The peer then learns this even if its own ARP or
    /// NDP queries get lost.
    pub holds: bool,
    /// Term in which this node holds the VIPs.
    pub term: u64,
    /// This node's rank, if it could take over the VIPs from their holder.
    pub offer: Option<u8>,
}

/// Event that a [`Prober`] received: a reply from the tie-breaker host, or a competing claim to the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeEvent {
    /// Another host answers for a VIP, or the peer has announced that it holds them.
    Conflict,
    /// The peer is about to acquire the VIPs.
    Intent,
    /// The peer holds the VIPs in this term.
    Term(u64),
    /// The peer has this rank and could take over.
    Offer(u8),
    /// The queries of a probe with [`Probe::sweep`] have been sent.
    Swept,
    /// The tie-breaker answered the probe sent at this time.
    #[serde(skip)]
    Answered(Instant),
}

/// The state of the network, as measured by a [`Prober`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The tie-breaker's address, if a route leads to it.
    pub tie_breaker: Option<IpAddr>,
    /// The MAC address and the VIP in the latest claim by another host.
    pub claim: Option<([u8; 6], IpAddr)>,
    /// Whether the group has VIPs on interfaces, and no proxy is known to answer the queries for them.
    pub are_queries_conclusive: bool,
}

/// A node's part in the check of the VIPs' LANs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LanRole {
    pub holds: bool,
    /// Whether this node could hold the VIPs, which requires a carrier.
    pub is_able: bool,
    /// Whether another node that could hold the VIPs responds on the cluster port.
    pub has_peer: bool,
}

/// Sends the ARP, NDP and ICMP probes with which two nodes that have lost contact decide which of them
/// holds the VIPs. Its methods do not block.
pub trait Prober: Send + std::fmt::Debug {
    /// Sends one probe.
    fn send(&mut self, probe: Probe);
    /// Returns the next received echo reply or competing claim to the VIPs, in the order of arrival.
    fn receive(&mut self) -> Option<ProbeEvent>;
    /// Returns whether the cluster is a pair. Otherwise there is no tie-breaker, and only operators' commands probe.
    fn is_pair(&self) -> bool {
        true
    }
    /// Returns the findings as of the last call to [`Self::receive`].
    fn findings(&self) -> Findings {
        Findings::default()
    }
    /// Returns the name of a VIP's interface on which neither the gateway nor a peer replies, if there is one.
    fn check_lan(&mut self, _role: LanRole) -> Option<&str> {
        None
    }
}

/// Limits the broadcasts of a node that holds the VIPs alone, which it may do for days.
#[derive(Clone, Debug, Default)]
pub struct HolderPacing {
    burst_until: Moment,
    next_signal: Moment,
    next_query: Moment,
}

impl HolderPacing {
    fn start_burst(&mut self, now: Moment) {
        self.burst_until = now + BURST_TIME;
    }

    /// Returns the holder's next probe. Outside a burst, it includes the signal and the queries only when they are due.
    pub fn probe(&mut self, now: Moment) -> Probe {
        let holds = now < self.burst_until || now >= self.next_signal;
        let vips = now < self.burst_until || holds && now >= self.next_query;
        if holds {
            self.next_signal = now + SIGNAL_INTERVAL;
        }
        if vips {
            self.next_query = now + QUERY_INTERVAL;
        }
        Probe { vips, holds, ..Probe::default() }
    }
}

/// Inputs to one step of the state machine that decides which node of a two-node cluster holds the VIPs
/// while there is no quorum.
#[derive(Clone, Copy, Debug)]
pub struct Inputs {
    pub now: Moment,
    /// Time of the last contact with the peer. The leader's lease cannot have been renewed after this time.
    /// The leader uses the last quorum acknowledgement. The follower uses the last Raft message or query from
    /// the leader.
    pub contact: Moment,
    pub rank: Rank,
    /// Whether this node currently serves the VIPs.
    pub holds: bool,
    /// Whether Raft decides who holds the VIPs, so that the tie-breaker host is not needed. This is true on a
    /// leader that has a lease. It is also true on a leader that must transfer the leadership because its
    /// peer holds the VIPs.
    pub raft_decides: bool,
    /// Whether the leader's monitor process has reported that its worker is dead and its VIP traffic is blocked.
    pub peer_departed: bool,
}

/// A series of claims to the VIPs by another host. A gap longer than `MAX_GAP` starts a new series.
#[derive(Clone, Copy, Debug)]
struct Conflict {
    first_claim: Moment,
    last_claim: Moment,
}

impl Conflict {
    fn is_ongoing(self, now: Moment) -> bool {
        now <= self.last_claim + MAX_GAP
    }
}

/// State of one node in pair mode, in which two nodes that lose contact use a tie-breaker host to decide
/// which of them holds the VIPs.
#[derive(Clone, Debug)]
pub struct Pair {
    origin: Instant,
    pub is_senior: bool,
    pub readiness: Readiness,
    heartbeat: Duration,
    /// Maximum election timeout. Any Raft lease of the peer has expired after that much silence.
    election_timeout: Duration,
    /// Whether this node may hold the VIPs without a quorum.
    may_hold_alone: bool,
    /// Time at which this node started sending ARP or NDP queries for the VIPs, or `None` if it is not
    /// sending them.
    probing_since: Option<Moment>,
    last_probe: Option<Moment>,
    /// Send time of the latest answered probe.
    answered_at: Option<Moment>,
    /// Start of the current period in which the tie-breaker host has answered the probes and no other host
    /// has claimed a VIP. The value is the send time of the first probe in that period.
    quiet_since: Option<Moment>,
    /// Time at which another host last answered for a VIP, or the peer last announced its intent to acquire
    /// the VIPs.
    contested_at: Moment,
    /// The latest address conflict, which may have ended.
    conflict: Option<Conflict>,
    /// Send time of the latest reply that came soon enough after the previous one to allow a failover.
    responsive_at: Moment,
    /// The rank that the peer last offered, and the time of that offer.
    offer: Option<(u8, Moment)>,
    /// Time since which the peer has continuously offered a higher rank than this node's.
    outranked_since: Option<Moment>,
    /// The current value of the `OFFER_DELAY` back-off.
    offer_delay: Duration,
    pacing: HolderPacing,
}

impl Pair {
    /// Creates the initial state. Times are measured from `origin`. `is_senior` gives this node priority if
    /// both nodes try to acquire the VIPs.
    pub fn new(origin: Instant, is_senior: bool, heartbeat: Duration, election_timeout: Duration) -> Self {
        Self {
            origin,
            is_senior,
            readiness: Readiness::default(),
            heartbeat,
            election_timeout,
            may_hold_alone: false,
            probing_since: None,
            last_probe: None,
            answered_at: None,
            quiet_since: None,
            contested_at: Moment::ZERO,
            conflict: None,
            responsive_at: Moment::ZERO,
            offer: None,
            outranked_since: None,
            offer_delay: OFFER_DELAY.first,
            pacing: HolderPacing::default(),
        }
    }

    /// Changes the timeouts, which on a leader depend on those of its peer.
    pub fn set_timing(&mut self, heartbeat: Duration, election_timeout: Duration) {
        self.heartbeat = heartbeat;
        self.election_timeout = election_timeout;
    }

    /// Returns the time until which this node may hold the VIPs without a quorum, if it may.
    pub fn alone_until(&self) -> Option<Moment> {
        if !self.may_hold_alone {
            return None;
        }
        Some(self.answered_at? + ECHO_VALIDITY)
    }

    /// Returns whether this node is probing the tie-breaker host and the VIPs because it lost contact with
    /// its peer. If so, `step` must be called frequently.
    pub fn is_probing(&self) -> bool {
        self.probing_since.is_some()
    }

    pub fn tie_breaker_responds(&self, now: Moment) -> bool {
        now < self.responsive_at + MONITOR_TIMEOUT
    }

    pub fn observe(&mut self, event: ProbeEvent, now: Moment) {
        self.readiness.observe(event, now);
        if matches!(event, ProbeEvent::Conflict | ProbeEvent::Intent | ProbeEvent::Offer(_)) {
            self.pacing.start_burst(now);
        }

        match event {
            ProbeEvent::Term(_) | ProbeEvent::Swept => {}
            ProbeEvent::Offer(rank) => self.offer = Some((rank, now)),
            ProbeEvent::Answered(sent) => self.record_reply(sent.saturating_duration_since(self.origin)),
            ProbeEvent::Intent if self.is_senior => {}
            ProbeEvent::Intent => self.restart_quiet_period(now),
            ProbeEvent::Conflict => {
                let first_claim = match self.conflict {
                    Some(conflict) if conflict.is_ongoing(now) => conflict.first_claim,
                    _ => now,
                };
                self.conflict = Some(Conflict { first_claim, last_claim: now });
                self.restart_quiet_period(now);
            }
        }
    }

    /// Records that the tie-breaker has answered the probe of the time `sent`.
    fn record_reply(&mut self, sent: Moment) {
        let is_continuous = self.answered_at.is_some_and(|before| sent <= before + MAX_REPLY_GAP);
        // One probe can be answered twice, by ping and by ARP or NDP.
        let is_new = self.answered_at < Some(sent);
        // A takeover needs continuous replies. The pings that only monitor the tie-breaker are too rare for that, so
        // each of their replies counts.
        if !self.is_probing() || is_continuous && is_new {
            self.responsive_at = self.responsive_at.max(sent);
        }

        if !is_continuous {
            self.quiet_since = None;
        }
        // A quiet period starts only with a probe that followed the last claim, and was not merely a monitoring ping.
        let was_sent_while_probing = self.probing_since.is_some_and(|since| sent >= since);
        if sent > self.contested_at && was_sent_while_probing {
            self.quiet_since.get_or_insert(sent);
        }
        self.answered_at = self.answered_at.max(Some(sent));
    }

    fn restart_quiet_period(&mut self, now: Moment) {
        self.contested_at = now;
        self.quiet_since = None;
    }

    /// Advances the state machine and returns the probe to send, if one is due.
    pub fn step(&mut self, inputs: &Inputs) -> Option<Probe> {
        let now = inputs.now;
        let silence = now.saturating_sub(inputs.contact);
        // Probing starts well before a Raft lease ends, so that a holder can continue without a gap.
        let probe_after = (self.heartbeat * 2).min(self.election_timeout / 2);
        let delay = rank_delay(inputs);

        // A fresh report of the peer's exit proves that the VIPs are free, because even a restarted peer would need a whole
        // `QUIET_WINDOW` to acquire them again.
        let is_vacated = inputs.peer_departed && delay.is_zero() && silence < ECHO_VALIDITY;
        let is_silent = is_vacated || silence >= probe_after + delay;
        // Contact alone does not end the probing: a lone holder depends on it until Raft decides again.
        let is_lone_holder = self.may_hold_alone && inputs.holds && !inputs.raft_decides;
        let should_probe = (is_silent || is_lone_holder) && inputs.rank != Rank::Unable;
        self.set_probing(should_probe, now);

        let has_contact = silence < probe_after;
        if has_contact {
            self.offer_delay = OFFER_DELAY.first;
        }
        let defers = self.step_offer(inputs);

        let probes_allow_holding = if inputs.holds {
            self.was_answered_within(ECHO_VALIDITY, now) && !self.must_yield(now)
        } else {
            self.may_acquire(now, silence, is_vacated)
        };
        self.may_hold_alone = should_probe && !defers && probes_allow_holding;
        if self.may_hold_alone && !inputs.holds {
            // The recorded conflict was with the previous holder, and must not make this node yield.
            self.conflict = None;
        }
        if inputs.holds || defers {
            // Keep the quiet timer reset while this node holds the VIPs. If it loses them, it must again
            // probe for a full `QUIET_WINDOW`, and announce its intent, before it takes them back.
            self.quiet_since = None;
        }

        self.next_probe(inputs, defers)
    }

    fn set_probing(&mut self, is_probing: bool, now: Moment) {
        if is_probing == self.is_probing() {
            return;
        }
        self.probing_since = is_probing.then_some(now);
        self.quiet_since = None;
        if is_probing {
            self.last_probe = None;
        }
        self.pacing.start_burst(now);
    }

    fn was_answered_within(&self, time: Duration, now: Moment) -> bool {
        self.answered_at.is_some_and(|answered_at| now < answered_at + time)
    }

    /// Returns whether the probes of a standby show that the VIPs are free, after `silence` from its peer.
    fn may_acquire(&self, now: Moment, silence: Duration, is_vacated: bool) -> bool {
        let Some((first, last)) = self.quiet_since.zip(self.answered_at) else { return false };
        let has_raft_lease_expired = silence >= self.election_timeout;
        let has_waited = last >= first + QUIET_WINDOW && has_raft_lease_expired;
        self.was_answered_within(MAX_GAP, now) && (has_waited || is_vacated)
    }

    fn next_probe(&mut self, inputs: &Inputs, defers: bool) -> Option<Probe> {
        let now = inputs.now;
        let interval = if self.is_probing() { PROBE_INTERVAL } else { MONITOR_INTERVAL };
        if self.last_probe.is_some_and(|last| now < last + interval) {
            return None;
        }
        self.last_probe = Some(now);

        if !self.is_probing() {
            Some(Probe::default())
        } else if inputs.holds {
            Some(self.pacing.probe(now))
        } else {
            Some(self.standby_probe(inputs, defers))
        }
    }

    fn standby_probe(&mut self, inputs: &Inputs, defers: bool) -> Probe {
        let now = inputs.now;
        self.pacing.start_burst(now);
        let is_connected = self.was_answered_within(MAX_REPLY_GAP, now);
        let has_continuous_replies = now < self.responsive_at + MAX_REPLY_GAP;
        // The offer outlasts the conflict, so that the former holder waits until this node has acquired the VIPs.
        let has_recent_holder =
            self.conflict.is_some_and(|conflict| now < conflict.last_claim + QUIET_WINDOW * 2);
        let is_in_quiet_window = self.quiet_since.is_some_and(|since| now <= since + QUIET_WINDOW);
        Probe {
            vips: is_connected || self.tie_breaker_responds(now),
            sweep: has_continuous_replies && is_in_quiet_window,
            intent: self.is_senior && is_connected && !defers,
            offer: (has_continuous_replies && has_recent_holder).then_some(inputs.rank as u8),
            ..Probe::default()
        }
    }

    /// Returns whether this node must leave the VIPs to a peer that offers a higher rank. A standby does so at once. A
    /// holder does so once the offer has lasted for `offer_delay`, which this call then doubles.
    fn step_offer(&mut self, inputs: &Inputs) -> bool {
        let now = inputs.now;
        let is_outranked =
            self.offer.is_some_and(|(rank, at)| rank > inputs.rank as u8 && now <= at + MAX_REPLY_GAP);
        track_since(&mut self.outranked_since, is_outranked, now);
        if !inputs.holds {
            return is_outranked;
        }

        let yields = self.outranked_since.is_some_and(|since| now >= since + self.offer_delay);
        if yields {
            self.offer_delay = OFFER_DELAY.after(self.offer_delay);
        }
        yields
    }

    /// Returns whether a holder must release the VIPs because another host answers for them. The node with
    /// priority (`is_senior`) first gives its peer time to release them.
    fn must_yield(&self, now: Moment) -> bool {
        let delay = if self.is_senior { QUIET_WINDOW } else { Duration::ZERO };
        let Some(conflict) = self.conflict else { return false };
        conflict.is_ongoing(now) && conflict.last_claim >= conflict.first_claim + delay
    }
}

/// Returns the additional silence after which a standby starts probing, so that a peer of a higher rank acquires the
/// VIPs first. A holder never waits, because it needs the replies before its Raft lease ends.
fn rank_delay(inputs: &Inputs) -> Duration {
    if inputs.holds {
        return Duration::ZERO;
    }
    match inputs.rank {
        Rank::Healthy => Duration::ZERO,
        Rank::Maintenance => MAINTENANCE_DELAY,
        _ => UNHEALTHY_DELAY,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a node whose peer falls silent at time 0, and returns the times in milliseconds at which
    /// it starts or stops holding the VIPs alone. `network` gives the response to each probe.
    fn run(
        is_senior: bool,
        mut holds: bool,
        network: impl Fn(u64) -> (bool, Option<ProbeEvent>),
    ) -> Vec<u64> {
        let origin = Instant::now();
        let mut pair = Pair::new(origin, is_senior, Duration::from_millis(50), Duration::from_millis(300));
        let mut changes = Vec::new();
        for millis in 0..3000 {
            let now = Duration::from_millis(millis);
            let before = pair.may_hold_alone;
            let inputs = Inputs {
                now,
                contact: Moment::ZERO,
                rank: Rank::Healthy,
                holds,
                raft_decides: false,
                peer_departed: false,
            };
            if pair.step(&inputs).is_some() {
                let (echoes, event) = network(millis);
                if let Some(event) = event {
                    pair.observe(event, now);
                }
                if echoes {
                    pair.observe(ProbeEvent::Answered(origin + now), now);
                }
            }
            holds = pair.may_hold_alone || holds && !before && millis < 225;
            if pair.may_hold_alone != before {
                changes.push(millis);
            }
        }
        changes
    }

    #[test]
    fn holder_continues_while_the_tie_breaker_responds() {
        assert_eq!(run(true, true, |_| (true, None)), [100]);
        assert_eq!(run(true, true, |millis| (millis <= 1000, None)), [100, 1400]);
        assert_eq!(run(true, true, |_| (false, None)), [0; 0]);
    }

    #[test]
    fn standby_acquires_after_a_quiet_window() {
        assert_eq!(run(false, false, |_| (true, None)), [601]);
        assert_eq!(run(false, false, |_| (false, None)), [0; 0]);
        let until = |end, event| move |millis| (true, (millis <= end).then_some(event));
        assert_eq!(run(true, false, until(1000, ProbeEvent::Conflict)), [1551]);
        assert_eq!(run(false, false, until(1000, ProbeEvent::Intent)), [1551]);
        assert_eq!(run(true, false, until(1000, ProbeEvent::Intent)), [601]);
    }

    #[test]
    fn lost_echoes_restart_the_window() {
        assert_eq!(run(false, false, |millis| (!(300..600).contains(&millis), None)), [1101]);
    }

    #[test]
    fn only_a_prompt_report_of_the_peers_death_skips_the_quiet_window() {
        let acquires = |at, conflict: Option<ProbeEvent>| {
            let origin = Instant::now();
            let now = Duration::from_millis(at);
            let mut pair = Pair::new(origin, false, Duration::from_millis(50), Duration::from_millis(300));
            let inputs = Inputs {
                now,
                contact: Moment::ZERO,
                rank: Rank::Healthy,
                holds: false,
                raft_decides: false,
                peer_departed: true,
            };
            assert!(pair.step(&inputs).is_some() && !pair.may_hold_alone);
            if let Some(event) = conflict {
                pair.observe(event, now);
            }
            pair.observe(ProbeEvent::Answered(origin + now), now);
            pair.step(&inputs);
            pair.may_hold_alone
        };
        assert!(acquires(20, None) && !acquires(450, None) && !acquires(20, Some(ProbeEvent::Conflict)));
    }

    #[test]
    fn five_replies_a_second_are_enough() {
        assert_eq!(run(false, false, |millis| (millis % 200 == 0, None)), [801]);
    }

    /// Runs two nodes that share a LAN but have no contact, and returns who acquired the VIPs when, in seconds.
    /// `rank` gets a node's index and whether it holds them.
    fn holders(first: usize, rank: impl Fn(usize, bool) -> Rank) -> Vec<(usize, u64)> {
        let origin = Instant::now();
        let millis = Duration::from_millis;
        let mut nodes = [true, false].map(|is_senior| Pair::new(origin, is_senior, millis(50), millis(300)));
        let mut holds = [first == 0, first == 1];
        let mut acquired = Vec::new();
        for (now, me) in (0..12_000).flat_map(|step| [0, 1].map(|me| (millis(step * 5), me))) {
            let held = holds[me];
            let rank = rank(me, held);
            let inputs = Inputs {
                now,
                contact: Moment::ZERO,
                rank,
                holds: held,
                raft_decides: false,
                peer_departed: false,
            };
            if let Some(probe) = nodes[me].step(&inputs) {
                let signals = [
                    probe.holds.then_some(ProbeEvent::Conflict),
                    probe.intent.then_some(ProbeEvent::Intent),
                    probe.offer.map(ProbeEvent::Offer),
                ];
                for event in signals.into_iter().flatten() {
                    nodes[1 - me].observe(event, now);
                }
                nodes[me].observe(ProbeEvent::Answered(origin + now), now);
            }
            holds[me] = nodes[me].may_hold_alone || held && now < millis(225);
            if holds[me] && !held {
                acquired.push((me, now.as_secs()));
            }
            assert_ne!(holds, [true, true]);
        }
        assert!(holds.contains(&true));
        acquired
    }

    #[test]
    fn holder_yields_only_to_a_higher_rank() {
        let degraded_if = |fails| if fails { Rank::Degraded } else { Rank::Healthy };
        for first in [0, 1] {
            assert_eq!(holders(first, |node, _| degraded_if(node == first)), [(1 - first, 1)]);
            assert_eq!(holders(first, |node, _| degraded_if(node != first)), []);
            assert_eq!(holders(first, |_, _| Rank::Degraded), []);
            assert!(holders(first, |_, holds| degraded_if(holds)).len() < 14, "the moves back off");
        }
    }

    #[test]
    fn junior_holder_yields_first_in_a_conflict() {
        let conflict = |millis| (true, (millis >= 1000).then_some(ProbeEvent::Conflict));
        assert_eq!(run(false, true, conflict), [100, 1001]);
        assert_eq!(run(true, true, conflict), [100, 1501]);
    }
}
