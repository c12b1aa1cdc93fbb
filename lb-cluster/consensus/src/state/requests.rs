//! Deduplication of proposals that are retried because their response was lost.
//!
//! A retry can put the same command into the log twice. The state machine therefore remembers the outcome of each
//! request, and returns it for a duplicate without applying the command again. Each proposal also carries a *floor*:
//! the sequence number below which its sender will retry nothing. Outcomes below the floor are discarded.

use super::{NodeId, Outcome, RequestId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of node incarnations (runs of a node from start to exit) whose requests are tracked.
const MAX_INCARNATIONS: usize = 32;
/// Maximum number of request outcomes kept for each incarnation (one run of a node from start to exit).
const MAX_OUTCOMES_PER_INCARNATION: usize = 512;

/// Outcomes of recent requests, kept while the requests may still be retried.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Requests {
    /// Keyed by node and incarnation ID ([`RequestId::life`]).
    #[serde(rename = "lives")]
    incarnations: BTreeMap<(NodeId, u64), Incarnation>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Incarnation {
    /// Log index of the most recent request from this incarnation (one run of a node's process).
    #[serde(rename = "heard")]
    last_index: u64,
    /// All requests with a lower sequence number have completed and will not be retried.
    floor: u64,
    /// The log index and outcome of each request, by sequence number.
    #[serde(rename = "done")]
    outcomes: BTreeMap<u64, (u64, Outcome)>,
}

impl Requests {
    /// Returns the log index and outcome of a request that was already applied.
    pub(super) fn known(&self, id: RequestId) -> Option<&(u64, Outcome)> {
        self.incarnations.get(&(id.node, id.life))?.outcomes.get(&id.number)
    }

    /// Returns whether the node that proposed request `id` has stopped retrying it. A log entry that still
    /// carries such a request is a stale duplicate.
    pub(super) fn is_over(&self, id: RequestId) -> bool {
        self.incarnations.get(&(id.node, id.life)).is_some_and(|incarnation| id.number < incarnation.floor)
    }

    /// Records a request's outcome, and discards the stored outcomes of requests that can no longer be
    /// retried.
    pub(super) fn note(&mut self, index: u64, id: RequestId, floor: u64, outcome: &Outcome) {
        let incarnation = self.incarnations.entry((id.node, id.life)).or_default();
        incarnation.last_index = index;
        incarnation.outcomes.insert(id.number, (index, outcome.clone()));
        incarnation.discard_below(floor.min(id.number));

        if self.incarnations.len() > MAX_INCARNATIONS {
            let oldest = self.incarnations.iter().min_by_key(|(_, incarnation)| incarnation.last_index);
            if let Some((&key, _)) = oldest {
                self.incarnations.remove(&key);
            }
        }
    }
}

impl Incarnation {
    /// Discards the outcomes of the requests below `floor`, and further ones if there are too many.
    fn discard_below(&mut self, floor: u64) {
        self.floor = self.floor.max(floor);
        while self.outcomes.len() > MAX_OUTCOMES_PER_INCARNATION {
            let Some((oldest, _)) = self.outcomes.pop_first() else { break };
            self.floor = self.floor.max(oldest + 1);
        }
        self.outcomes = self.outcomes.split_off(&self.floor);
    }
}
