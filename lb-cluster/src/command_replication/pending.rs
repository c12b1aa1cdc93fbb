//! Tracks runtime API requests that are waiting for their change to be applied locally.

use crate::state::RequestId;
use lb_core::admin::Applied;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Results of this node's pending requests.
#[derive(Debug, Default)]
pub(super) struct PendingRequests(Mutex<Requests>);

#[derive(Debug, Default)]
struct Requests {
    /// Last request number assigned.
    last: u64,
    results: BTreeMap<u64, Option<Applied>>,
}

/// Registration of a pending request, removed on drop.
pub(super) struct PendingRequest<'a> {
    waiting: &'a PendingRequests,
    number: u64,
}

impl PendingRequests {
    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a new request. Numbering and insertion share one lock, so that `floor` never skips a
    /// request that has a number but is not registered yet.
    pub(super) fn register(&self) -> PendingRequest<'_> {
        let mut requests = self.requests();
        requests.last += 1;
        let number = requests.last;
        requests.results.insert(number, None);
        PendingRequest { waiting: self, number }
    }

    /// Stores the result of applying a local request, if its session is still waiting.
    pub(super) fn complete(&self, id: RequestId, result: &Applied) {
        if let Some(waits) = self.requests().results.get_mut(&id.number) {
            *waits = Some(result.clone());
        }
    }
}

impl PendingRequest<'_> {
    /// Returns the request's sequence number on this node.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the lowest pending request number. All requests below it have completed.
    pub(super) fn floor(&self) -> u64 {
        self.waiting.requests().results.keys().next().copied().unwrap_or(self.number)
    }

    /// Takes the result of applying the request's change. Call it once the engine has applied the log
    /// entry. A change that a later one superseded before it was applied yields `Ok`.
    pub(super) fn result(&self) -> Applied {
        self.waiting.requests().results.get_mut(&self.number).and_then(Option::take).unwrap_or(Ok(()))
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.waiting.requests().results.remove(&self.number);
    }
}
