//! Decides from unanswered queries that a node is cut off from a VIP's LAN. No I/O.
//!
//! A holder fails later and recovers sooner than the other nodes. So a fault that all nodes share never makes a
//! standby look better than the holder.

use crate::pair::LanRole;

/// Number of consecutive unanswered queries after which a standby counts as cut off.
const STANDBY_MISSES: u32 = 6;
/// Number of consecutive unanswered queries after which the holder counts as cut off.
const HOLDER_MISSES: u32 = 14;
/// Number of consecutive replies with which a standby recovers. The holder needs one.
const STANDBY_REPLIES: u32 = 3;
/// Number of inconclusive misses after which a node no longer counts as cut off. A miss is inconclusive if no host is
/// expected to reply, as while an election hides the peers.
const INCONCLUSIVE_MISSES: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct CutOffDetector {
    pub(super) is_cut_off: bool,
    /// Whether a peer has ever replied on this LAN. Some switches drop the queries.
    pub(super) has_peer_replied: bool,
    misses: u32,
    inconclusive: u32,
    replies: u32,
}

impl CutOffDetector {
    pub(super) fn record_reply(&mut self, role: LanRole) {
        self.misses = 0;
        self.inconclusive = 0;
        self.replies = self.replies.saturating_add(1);
        if role.holds || self.replies >= STANDBY_REPLIES {
            self.is_cut_off = false;
        }
    }

    /// Records a query that neither the gateway nor a peer has answered.
    pub(super) fn record_miss(&mut self, role: LanRole, has_gateway: bool) {
        self.replies = 0;
        if role.has_peer && (has_gateway || self.has_peer_replied) {
            self.misses = self.misses.saturating_add(1);
            self.inconclusive = 0;
            let limit = if role.holds { HOLDER_MISSES } else { STANDBY_MISSES };
            if self.misses >= limit {
                self.is_cut_off = true;
            }
        } else {
            self.misses = 0;
            self.inconclusive = self.inconclusive.saturating_add(1);
            if self.inconclusive >= INCONCLUSIVE_MISSES {
                self.is_cut_off = false;
            }
        }
    }

    /// Forgets the verdict and the counts, while no queries are sent.
    pub(super) fn reset(&mut self) {
        *self = Self { has_peer_replied: self.has_peer_replied, ..Self::default() };
    }

    /// Returns whether the next query should follow at once.
    pub(super) fn should_retry_now(&self) -> bool {
        self.misses > 0 && !self.is_cut_off
    }

    /// Returns whether a second query has just gone unanswered. The gateway may have changed.
    pub(super) fn needs_lookup(&self) -> bool {
        self.misses == 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STANDBY: LanRole = LanRole { holds: false, is_able: true, has_peer: true };
    const HOLDER: LanRole = LanRole { holds: true, ..STANDBY };

    /// Returns how many of 20 misses precede the verdict.
    fn misses_until_cut_off(detector: &mut CutOffDetector, role: LanRole, has_gateway: bool) -> Option<u32> {
        (1..=20).find(|_| {
            detector.record_miss(role, has_gateway);
            detector.is_cut_off
        })
    }

    #[test]
    fn holder_fails_last_and_recovers_first() {
        let [standby, holder] = [STANDBY, HOLDER].map(|role| {
            let mut detector = CutOffDetector::default();
            let misses = misses_until_cut_off(&mut detector, role, true);
            let replies = (1..=20).find(|_| {
                detector.record_reply(role);
                !detector.is_cut_off
            });
            (misses, replies)
        });
        assert_eq!((standby, holder), ((Some(6), Some(3)), (Some(14), Some(1))));
    }

    #[test]
    fn silence_counts_only_if_some_host_should_reply() {
        let alone = LanRole { has_peer: false, ..HOLDER };
        let mut detector = CutOffDetector::default();
        assert_eq!(misses_until_cut_off(&mut detector, HOLDER, false), None);
        detector.has_peer_replied = true;
        assert_eq!(misses_until_cut_off(&mut detector, alone, true), None);
        assert!(misses_until_cut_off(&mut detector, HOLDER, false).is_some());
        detector.record_miss(alone, false);
        assert!(detector.is_cut_off, "an election does not end the verdict");
        for _ in 0..INCONCLUSIVE_MISSES {
            detector.record_miss(alone, false);
        }
        assert!(!detector.is_cut_off);
    }
}
