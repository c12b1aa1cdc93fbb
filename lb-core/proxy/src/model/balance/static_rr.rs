//! `balance static-rr`: cycles through a list in which each server appears in proportion to its weight.
//! Hash-based and random balancing select from the same kind of list.

use super::Balance;
use super::table::{Table, gcd};
use crate::model::server::Server;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

/// Fills `table.slots` with a list in which each server appears in proportion to its weight. Algorithms that
/// support weight changes at run time use the current weights. The others use the configured weights, divided
/// by the greatest common divisor of all the backend's weights.
pub(super) fn arrange(table: &mut Table, servers: &[Arc<Server>], balance: &Balance) {
    let weights = if balance.is_dynamic() {
        table.weights()
    } else {
        let configured = |index: u32| servers.get(index as usize).map_or(0, |server| server.config.weight);
        let divisor = servers.iter().fold(0, |divisor, server| gcd(divisor, server.config.weight)).max(1);
        table
            .members
            .iter()
            // Use at least 1, because a server configured with weight 0 may have been given a higher weight
            // at run time.
            .map(|member| (member.index, (configured(member.index) / divisor).max(1)))
            .collect()
    };
    table.slots = map(&weights);
}

/// Builds a list of server indices in which each server appears `weight` times, evenly interleaved.
///
/// The list is filled one position at a time. Each server starts with one credit, and earns another every
/// `total_weight / weight` positions. The server with the most credits takes the next position and pays one
/// credit. On a tie, the first server wins.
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

    /// Simple but slow version of `map`, against which the tests compare its results.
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
