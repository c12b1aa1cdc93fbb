//! `bootstrap auto`: decides which node serves the VIPs while the cluster has never formed. No I/O.
//!
//! The chosen node still probes for other holders, as with `cluster serve-alone`. These rules add what ARP cannot
//! tell: the peers' health, and the holder of a VIP that is on no interface.

use lb_consensus::raft::{Rank, SelfReport};
use lb_vip::Moment;
use std::cmp::Reverse;
use std::time::Duration;

/// Time for which a peer must have run before the holder yields to it. A starting node has not run its checks yet.
const YIELD_DELAY: Duration = Duration::from_secs(5);
/// Time for which a peer must be fitter before the holder yields. The delay lets the peer report a fault that it
/// shares.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Provisional {
    outranked_since: Option<Moment>,
    peer_count: usize,
    /// Time at which `peer_count` last rose.
    last_arrival: Option<Moment>,
}

impl Provisional {
    /// Returns whether the node `name` should acquire or keep the VIPs, given the reports of the reachable `peers`.
    pub(super) fn should_serve(
        &mut self,
        now: Moment,
        name: &str,
        own: SelfReport,
        peers: &[(String, SelfReport)],
    ) -> bool {
        // `holds_alone` means serving without a quorum, which several nodes may do. Fitness is the rank and the failing
        // checks.
        let is_outranked = own.holds_alone && peers.iter().any(|(_, peer)| peer.fitness() > own.fitness());
        if is_outranked {
            self.outranked_since.get_or_insert(now);
        } else {
            self.outranked_since = None;
        }

        if peers.len() > self.peer_count {
            self.last_arrival = Some(now);
        }
        self.peer_count = peers.len();
        let last_arrival = *self.last_arrival.get_or_insert(now);

        if own.holds_alone {
            let has_rival = peers.iter().any(|(other, peer)| peer.holds_alone && other.as_str() < name);
            let must_yield = self
                .outranked_since
                .is_some_and(|since| now >= since + SETTLE_DELAY && now >= last_arrival + YIELD_DELAY);
            return !has_rival && !must_yield;
        }

        // Among equally fit nodes, the first name wins.
        let is_behind = |(other, peer): &(String, SelfReport)| {
            !peer.holds_alone && (peer.fitness(), Reverse(other.as_str())) < (own.fitness(), Reverse(name))
        };
        own.rank > Rank::Unable && peers.iter().all(is_behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fittest_node_starts_and_a_holder_stays_unless_it_has_a_rival_or_stays_worse() {
        let report = |rank, holds_alone| SelfReport { rank, holds_alone, ..SelfReport::default() };
        let idle = report(Rank::Healthy, false);
        let holder = report(Rank::Healthy, true);
        let mut rules = Provisional::default();
        let mut serves = |seconds, own, other: &str, peer| {
            rules.should_serve(Duration::from_secs(seconds), "b", own, &[(other.to_owned(), peer)])
        };
        assert!(serves(0, idle, "c", idle) && !serves(0, idle, "a", idle) && !serves(0, idle, "c", holder));
        assert!(serves(0, idle, "a", report(Rank::Degraded, false)));
        assert!(
            serves(0, holder, "a", idle) && serves(0, holder, "c", holder) && !serves(0, holder, "a", holder)
        );
        let sick = report(Rank::Degraded, true);
        assert_eq!([1, 4, 5].map(|seconds| serves(seconds, sick, "c", idle)), [true, true, false]);
        assert!(serves(9, holder, "c", idle));
        assert_eq!([10, 11].map(|seconds| serves(seconds, sick, "c", idle)), [true, false]);
    }
}
