//! `balance static-rr`, and the server map that hash-based and random balancing also use.

use super::Balance;
use super::table::{Table, gcd};
use crate::server::Server;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

/// Fills the load balancing table's slots with servers in proportion to their weights. Static algorithms
/// use the configured weights, divided by their GCD over all servers of the backend; dynamic algorithms use
/// the current weights.
pub(super) fn arrange(table: &mut Table, servers: &[Arc<Server>], balance: &Balance) {
    let weights = if balance.is_dynamic() {
        table.weights()
    } else {
        let configured = |index: u32| servers.get(index as usize).map_or(0, |server| server.config.weight);
        let divisor = servers.iter().fold(0, |divisor, server| gcd(divisor, server.config.weight)).max(1);
        table
            .members
            .iter()
            // A server whose configured weight is 0, but whose weight was raised at run time, gets the
            // smallest share of requests.
            .map(|member| (member.index, (configured(member.index) / divisor).max(1)))
            .collect()
    };
    table.slots = map(&weights);
}

/// Builds a list of server indices with one slot per unit of weight, interleaving the servers evenly.
///
/// Each server starts with one credit and gains another whenever its proportional share of the slots filled
/// so far grows by one. Each slot goes to the server with the most credits, or the first of them on a tie,
/// and costs that server one credit.
fn map(weights: &[(u32, u32)]) -> Vec<u32> {
    let total: u64 = weights.iter().map(|(_, weight)| u64::from(*weight)).sum();
    let share = |at: usize, nth: u64| {
        let weight = weights.get(at).map_or(0, |(_, weight)| u64::from(*weight));
        (weight > 0).then(|| Reverse(((nth * total).div_ceil(weight), nth, at)))
    };
    let mut outstanding = vec![1_i64; weights.len()];
    let mut order: BTreeSet<(Reverse<i64>, usize)> = (0..weights.len()).map(|at| (Reverse(1), at)).collect();
    let mut shares: BinaryHeap<_> = (0..weights.len()).filter_map(|at| share(at, 1)).collect();
    let mut slots = Vec::with_capacity(usize::try_from(total).unwrap_or_default());
    for place in 1..=total {
        let mut change = |order: &mut BTreeSet<_>, at: usize, by: i64| {
            let Some(count) = outstanding.get_mut(at) else { return };
            order.remove(&(Reverse(*count), at));
            *count += by;
            order.insert((Reverse(*count), at));
        };
        while shares.peek().is_some_and(|Reverse((from, ..))| *from <= place) {
            let Some(Reverse((_, nth, at))) = shares.pop() else { break };
            change(&mut order, at, 1);
            shares.extend(share(at, nth + 1));
        }
        let Some((_, at)) = order.first().copied() else { break };
        change(&mut order, at, -1);
        slots.extend(weights.get(at).map(|(index, _)| *index));
    }
    slots
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Naive reference implementation that recomputes every server's share for every slot.
    fn reference_map(weights: &[(u32, u32)]) -> Vec<u32> {
        let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
        let mut taken = vec![0; weights.len()];
        let mut slots = Vec::new();
        for place in 1..=total {
            let most = |at: &usize| (weights[*at].1 * place / total + 1 - taken[*at], Reverse(*at));
            let Some(at) = (0..weights.len()).max_by_key(most) else { break };
            taken[at] += 1;
            slots.push(weights[at].0);
        }
        slots
    }

    proptest! {
        #[test]
        fn map_matches_reference_implementation(weights in proptest::collection::vec(1..9_u32, 0..12)) {
            let weights: Vec<_> = (0..).zip(weights).collect();
            prop_assert_eq!(map(&weights), reference_map(&weights));
        }
    }
}
