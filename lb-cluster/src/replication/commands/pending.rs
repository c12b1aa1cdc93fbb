//! Numbers this node's requests to the Raft log, and tracks which of them may still be retried.

use parking_lot::Mutex;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct PendingRequests(Mutex<Requests>);

#[derive(Debug, Default)]
struct Requests {
    /// Last request number assigned.
    last: u64,
    pending: BTreeSet<u64>,
}

/// Registration of a pending request, removed on drop.
pub(super) struct PendingRequest<'a> {
    waiting: &'a PendingRequests,
    number: u64,
}

impl PendingRequests {
    /// Assigns the next sequence number to a request and marks the request as pending. Both steps happen under one lock,
    /// so that `PendingRequest::floor` never misses a pending number.
    pub(super) fn register(&self) -> PendingRequest<'_> {
        let mut requests = self.0.lock();
        requests.last += 1;
        let number = requests.last;
        requests.pending.insert(number);
        PendingRequest { waiting: self, number }
    }
}

impl PendingRequest<'_> {
    /// Returns the request's sequence number on this node.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the lowest pending request number. All requests below it have completed.
    pub(super) fn floor(&self) -> u64 {
        self.waiting.0.lock().pending.first().copied().unwrap_or(self.number)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.waiting.0.lock().pending.remove(&self.number);
    }
}
