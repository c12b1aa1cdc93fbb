//! Implements the `prefer` keyword: decides when the VIP holder hands the VIPs to a preferred node. No I/O.
//!
//! A move can break connections, so a preferred node must first stay healthy for a waiting period. The
//! period grows with each recent move, so that a flapping node does not keep moving the VIPs. Also, while
//! the most preferred healthy node is still in its waiting period, the VIPs do not go to the second best.
//! They thus move once instead of twice.
//!
//! `cluster step-down NODE` *pins* the VIPs to that node, which suspends `prefer` while the node holds them.

use super::Moment;
use crate::state::NodeId;
use lb_wire::backoff::Backoff;
use std::collections::BTreeMap;
use std::time::Duration;

/// Initial and maximum time for which a preferred node must be healthy before it gets the VIPs.
const HOLD_OFF_RANGE: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// Each VIP move to a preferred node lengthens the wait before the next one. After this much time without
/// such a move, the wait returns to its initial length.
const BACKOFF_RESET_TIME: Duration = Duration::from_secs(1200);
/// Time for which a pin waits for the VIPs to arrive. Exceeds the timeout of `cluster step-down NODE`.
const PIN_TIMEOUT: Duration = Duration::from_secs(40);

/// Candidate for the VIPs, as seen by the current holder.
#[derive(Clone, Copy, Debug)]
pub struct Peer<'a> {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: &'a str,
    /// Whether the node is reachable and healthy.
    pub fit: bool,
}

/// An operator's choice of this node as the holder.
#[derive(Clone, Copy, Debug)]
enum Pin {
    Requested,
    Waiting { until: Moment },
    Holding,
}

/// State that decides when the VIPs move to a preferred node: the order of preference, how long each peer
/// has been healthy, and the count of earlier moves, which lengthens the wait.
#[derive(Clone, Debug, Default)]
pub struct Preference {
    order: Vec<String>,
    /// Per peer: start of its current healthy period.
    healthy_since: BTreeMap<NodeId, Moment>,
    /// Number of times that the cluster has moved the VIPs to a preferred node.
    moves: u32,
    /// Time at which the count of VIP moves to a preferred node (`moves`) last changed.
    moves_changed_at: Moment,
    /// Number of past VIP moves that are too old to lengthen the wait before the next move.
    expired_moves: u32,
    /// `preempt-delay`, which replaces the initial wait.
    delay: Option<Duration>,
    pin: Option<Pin>,
}

impl Preference {
    /// Creates the state from node names, best first. Unlisted nodes rank last.
    pub fn new(order: Vec<String>) -> Self {
        Self { order, ..Self::default() }
    }

    /// Applies the settings of a configuration load. A new order restarts the wait, and ends a pin.
    pub fn configure(&mut self, order: Vec<String>, delay: Option<Duration>) {
        self.delay = delay;
        if order != self.order {
            self.order = order;
            self.pin = None;
            self.reset();
        }
    }

    /// Keeps the VIPs on this node, which holds them or is about to, until it loses them.
    pub fn pin(&mut self) {
        self.pin = Some(Pin::Requested);
    }

    /// Updates the pin. Returns whether this node holds the VIPs and may hand them to a preferred node.
    pub fn may_yield(&mut self, now: Moment, holds: bool) -> bool {
        self.pin = match self.pin {
            Some(_) if holds => Some(Pin::Holding),
            Some(Pin::Requested) => Some(Pin::Waiting { until: now + PIN_TIMEOUT }),
            Some(Pin::Waiting { until }) if now < until => self.pin,
            _ => None,
        };
        holds && self.pin.is_none()
    }

    /// Returns the names of the preferred nodes, best first.
    pub fn order(&self) -> &[String] {
        &self.order
    }

    /// Returns whether the node `successor`, which this node prefers, would keep the VIPs under its own order.
    ///
    /// The two orders differ while the files are changed one node at a time. The successor may rank only such nodes
    /// above itself as this node has passed over too, or it would move the VIPs again.
    pub fn is_kept_by(&self, successor: &str, successor_order: &[String]) -> bool {
        let mut above = successor_order.iter().take_while(|name| *name != successor);
        above.all(|name| self.rank(name) < self.rank(successor))
    }

    /// Records how many times the cluster has moved the VIPs to a preferred node; recent moves lengthen the
    /// wait before the next one. Every node tracks the count, since any of them may be the next VIP holder.
    pub fn remember(&mut self, now: Moment, moves: u32) {
        if moves != self.moves {
            self.moves = moves;
            self.moves_changed_at = now;
        } else if now >= self.moves_changed_at + BACKOFF_RESET_TIME {
            self.expired_moves = moves;
        }
    }

    /// Forgets how long each peer has been healthy. Call while this node does not hold the VIPs.
    pub fn reset(&mut self) {
        self.healthy_since.clear();
    }

    /// Returns the node to which the holder `me` should hand the VIPs now, if any.
    pub fn better<'a>(
        &mut self,
        now: Moment,
        me: &str,
        peers: impl Iterator<Item = Peer<'a>>,
    ) -> Option<NodeId> {
        let own = self.rank(me);
        if own == 0 || self.order.is_empty() {
            return None;
        }

        let wait = self.wait();
        let before = std::mem::take(&mut self.healthy_since);
        let mut best = None;
        let mut best_rank = own;
        for peer in peers.filter(|peer| peer.fit) {
            let since = before.get(&peer.node).copied().unwrap_or(now);
            self.healthy_since.insert(peer.node, since);
            let rank = self.rank(peer.name);
            if rank < best_rank {
                best_rank = rank;
                best = Some((peer.node, since));
            }
        }

        // Wait until the most preferred healthy node has been healthy for `wait`, even if a less preferred
        // node already has. This delays the VIP move by at most `wait`.
        let (node, healthy_since) = best?;
        (now >= healthy_since + wait).then_some(node)
    }

    /// Returns the node's position in the preference order; 0 is the best.
    pub fn rank(&self, name: &str) -> usize {
        self.order.iter().position(|known| known == name).unwrap_or(self.order.len())
    }

    fn wait(&self) -> Duration {
        let first = self.delay.unwrap_or(HOLD_OFF_RANGE.first);
        let doublings = self.moves.saturating_sub(self.expired_moves).min(16);
        Backoff::new(first, HOLD_OFF_RANGE.max.max(first)).nth(doublings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn s(seconds: u64) -> Moment {
        Duration::from_secs(seconds)
    }

    fn prefers() -> Preference {
        Preference::new(vec!["a".into(), "b".into()])
    }

    fn peers(a: bool, b: bool) -> impl Iterator<Item = Peer<'static>> {
        [Peer { node: A, name: "a", fit: a }, Peer { node: B, name: "b", fit: b }].into_iter()
    }

    /// Returns how many seconds node `a` must be healthy before holder `c` hands over to it.
    fn wait(preference: &mut Preference, from: u64) -> u64 {
        preference.reset();
        let waited = (0..1000).find(|now| preference.better(s(from + now), "c", peers(true, true)).is_some());
        waited.unwrap_or(u64::MAX)
    }

    #[test]
    fn preferred_node_must_stay_healthy_first() {
        let mut preference = prefers();
        assert_eq!(preference.better(s(0), "c", peers(false, true)), None);
        assert_eq!(preference.better(s(9), "c", peers(false, true)), None);
        assert_eq!(preference.better(s(10), "c", peers(false, true)), Some(B));
        assert_eq!(preference.better(s(11), "b", peers(true, true)), None);
        // Reporting the preferred node as unhealthy restarts the period for which it must stay healthy.
        assert_eq!(preference.better(s(15), "b", peers(false, true)), None);
        assert_eq!(preference.better(s(21), "b", peers(true, true)), None);
        assert_eq!(preference.better(s(31), "b", peers(true, true)), Some(A));
    }

    #[test]
    fn handover_waits_for_the_best_healthy_node() {
        let mut preference = prefers();
        assert_eq!(preference.better(s(0), "c", peers(false, true)), None);
        assert_eq!(preference.better(s(1), "c", peers(true, true)), None);
        assert_eq!(preference.better(s(10), "c", peers(true, true)), None);
        assert_eq!(preference.better(s(11), "c", peers(true, true)), Some(A));
        // If the most preferred node fails before its waiting period ends, the next best node is chosen
        // immediately.
        let mut preference = prefers();
        assert_eq!(preference.better(s(0), "c", peers(false, true)), None);
        assert_eq!(preference.better(s(9), "c", peers(true, true)), None);
        assert_eq!(preference.better(s(12), "c", peers(true, true)), None);
        assert_eq!(preference.better(s(13), "c", peers(false, true)), Some(B));
    }

    #[test]
    fn no_handover_from_best_node_or_without_preferences() {
        assert_eq!(prefers().better(s(0), "a", peers(true, true)), None);
        let mut none = Preference::default();
        for now in 0..60 {
            assert_eq!(none.better(s(now), "c", peers(true, true)), None);
        }
    }

    #[test]
    fn only_a_new_order_restarts_the_wait() {
        let mut preference = prefers();
        assert_eq!(preference.better(s(0), "c", peers(true, true)), None);
        preference.configure(vec!["a".into(), "b".into()], Some(s(5)));
        assert_eq!(preference.better(s(5), "c", peers(true, true)), Some(A));
        preference.configure(vec!["b".into()], Some(s(5)));
        assert_eq!(preference.better(s(6), "c", peers(true, true)), None);
        assert_eq!(preference.better(s(11), "c", peers(true, true)), Some(B));
    }

    #[test]
    fn successor_must_not_prefer_a_node_that_the_holder_ranks_lower() {
        for (successor, order, is_kept) in [
            ("a", "", true),
            ("a", "a c", true),
            ("b", "a b", true),
            ("b", "a", true),
            ("a", "b a", false),
            ("a", "c", false),
            ("b", "a c b", false),
        ] {
            let order: Vec<String> = order.split_whitespace().map(str::to_owned).collect();
            assert_eq!(prefers().is_kept_by(successor, &order), is_kept, "{successor} with {order:?}");
        }
    }

    #[test]
    fn pin_lasts_until_the_vips_leave_or_the_order_changes() {
        let mut preference = prefers();
        preference.pin();
        assert!(!preference.may_yield(s(0), false));
        assert!(!preference.may_yield(s(1), true));
        preference.configure(prefers().order, None);
        assert!(!preference.may_yield(s(5000), true));
        assert!(!preference.may_yield(s(5001), false));
        assert!(preference.may_yield(s(5002), true));

        preference.pin();
        assert!(!preference.may_yield(s(5003), true));
        preference.configure(vec!["b".into()], None);
        assert!(preference.may_yield(s(5004), true));
    }

    #[test]
    fn pin_expires_if_the_vips_do_not_arrive() {
        let mut preference = prefers();
        preference.pin();
        assert!(!preference.may_yield(s(0), false));
        assert!(!preference.may_yield(PIN_TIMEOUT, false));
        assert!(preference.may_yield(PIN_TIMEOUT, true));
    }

    #[test]
    fn wait_doubles_per_move_up_to_a_cap_then_resets() {
        let mut preference = prefers();
        let mut waits = Vec::new();
        for moves in 0..9 {
            preference.remember(s(1), moves);
            waits.push(wait(&mut preference, 10));
        }
        assert_eq!(waits, [10, 20, 40, 80, 160, 320, 600, 600, 600]);
        preference.remember(s(1200), 8);
        assert_eq!(wait(&mut preference, 1200), 600);
        preference.remember(s(1201), 8);
        assert_eq!(wait(&mut preference, 1201), 10);
        preference.remember(s(1300), 9);
        assert_eq!(wait(&mut preference, 1300), 20);
    }
}
