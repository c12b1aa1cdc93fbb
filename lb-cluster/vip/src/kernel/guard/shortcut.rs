//! Admits the holder's packets with one set lookup instead of two.
//!
//! The lease's gate looks up the wall clock in the set of slots, and then the timer (see [renewals](super::renewal)).
//! The *shortcut* is a third set, whose elements stand for both. It has a few long slots, called *spans*, and each
//! element has a timeout of its own. A packet that misses the shortcut takes the gate's other rules.
//!
//! The shortcut admits no packet that those rules would drop:
//!
//! - A frame lists only spans that end before its deadline, so the wall clock is checked as before.
//! - The elements' timeout is a constant, and a frame stores them only if it restarts the timer for at least as long.
//! - A renewal that would end the lease before the elements expire needs a transaction, which empties the set.

use super::scale::Scale;
use crate::kernel::netlink::MessageBuffer;
use crate::kernel::nftables::{REGISTER, TIME, lookup, meta, set_bits};
use std::time::Duration;

/// Name of the set of spans.
pub(super) const SPANS: &str = "lease_spans";
/// The step whose timeout the elements have. It is 3/8 of the lease, and so outlasts the default heartbeat interval.
pub(super) const STEP: u8 = 12;
/// Maximum number of spans that end within a lease. A renewal lists three, which cover a third of the lease or more.
const MAX_SPANS: u64 = 6;
/// Shortest timeout of the elements. The kernel rounds less than one tick down to zero, which means "no timeout".
const MIN_TIMEOUT_MS: u64 = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Shortcut {
    scale: Scale,
}

impl Shortcut {
    /// Returns the shortcut for a lease of this scale, or `None` if the lease is too short for one.
    pub(super) fn new(lease: Scale) -> Option<Self> {
        let shortcut = Self { scale: lease.with_max_slots(MAX_SPANS) };
        (shortcut.timeout_millis() >= MIN_TIMEOUT_MS).then_some(shortcut)
    }

    pub(super) fn timeout_millis(self) -> u64 {
        self.scale.millis(STEP)
    }

    /// Returns the span `index` places after that of `now`, or the last one before `deadline` if that is earlier.
    pub(super) fn span(self, now: Duration, deadline: Duration, index: usize) -> u64 {
        self.scale.slot(now, deadline, index)
    }

    /// Appends a match that requires the current span to be in the set.
    pub(super) fn require_span(self, list: &mut MessageBuffer) {
        meta(list, TIME);
        set_bits(list, self.scale.slot_mask());
        lookup(list, REGISTER, SPANS, true);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn spans_cover_the_next_heartbeat_and_end_before_the_deadline() {
        for millis in [33, 225, 403, 785] {
            let lease = Duration::from_millis(millis);
            let shortcut = Shortcut::new(Scale::up_to(lease)).unwrap();
            for phase in 0..100 {
                let now = Duration::from_nanos(1 << 60) + lease * phase / 100;
                let end = Duration::from_nanos(shortcut.span(now, now + lease, 2) + 1);
                assert!((now + lease / 3..=now + lease).contains(&end), "{millis} ms, phase {phase}");
            }
        }
    }

    #[test]
    fn timeout_below_a_kernel_tick_disables_the_shortcut() {
        assert!(Shortcut::new(Scale::up_to(Duration::from_millis(26))).is_none());
    }
}
