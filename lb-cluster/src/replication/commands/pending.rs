//! Tracks runtime API requests that are waiting for their change to be applied locally.

use crate::state::RequestId;
use lb_proxy::change::Applied;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;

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
        self.0.lock()
    }

    /// Assigns the next sequence number to a runtime API request and marks the request as pending. Both
    /// steps happen under one lock, so that `PendingRequest::floor` never misses a pending number.
    pub(super) fn register(&self) -> PendingRequest<'_> {
        let mut requests = self.requests();
        requests.last += 1;
        let number = requests.last;
        requests.results.insert(number, None);
        PendingRequest { waiting: self, number }
    }

    /// Stores the result of a runtime API request made on this node, if its client is still waiting. A batch
    /// keeps its first error.
    pub(super) fn complete(&self, id: RequestId, result: &Applied) {
        if let Some(slot) = self.requests().results.get_mut(&id.number)
            && !matches!(slot, Some(Err(_)))
        {
            *slot = Some(result.clone());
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

    /// Takes the result of this runtime API request. Call it once the request's Raft log entry has been
    /// applied to the running proxy. Returns `Ok` if the change was skipped because a later change had
    /// superseded it.
    pub(super) fn result(&self) -> Applied {
        self.waiting.requests().results.get_mut(&self.number).and_then(Option::take).unwrap_or(Ok(()))
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.waiting.requests().results.remove(&self.number);
    }
}
