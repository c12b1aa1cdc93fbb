//! Per-peer queue of stick table updates waiting to be sent.

use super::peers::Progress;
use crate::messages::blob::Blob;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// Target payload size of one replication request, in bytes. Messages are added until this size is reached,
/// so a request can exceed it by up to one message.
const BATCH_SIZE: usize = 48 << 10;
/// Maximum number of queued messages. On overflow, the queue is dropped and the peer gets a full
/// sync.
const MAX_QUEUED_MESSAGES: usize = 512;

#[derive(Default)]
pub(super) struct Outbox {
    inner: Mutex<Inner>,
    has_work: Notify,
    has_progress: Notify,
}

#[derive(Default)]
struct Inner {
    messages: VecDeque<Arc<Vec<u8>>>,
    needs_full_sync: bool,
    progress: Progress,
}

/// The part of the queue that fits in one request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Taken {
    pub(super) messages: Vec<Blob>,
    /// Whether the queue is empty now.
    pub(super) is_complete: bool,
    /// Whether the peer needs a full sync that starts after this call.
    pub(super) needs_full_sync: bool,
    pub(super) progress: Progress,
}

impl Outbox {
    /// Queues stick table updates for the peer.
    pub(super) fn put(&self, updates: &[Arc<Vec<u8>>], progress: Progress) {
        let mut inner = self.inner.lock();
        if inner.progress != progress {
            self.has_progress.notify_one();
        } else if updates.is_empty() {
            return;
        }
        inner.messages.extend(updates.iter().cloned());
        inner.progress = progress;
        if inner.messages.len() > MAX_QUEUED_MESSAGES {
            inner.messages.clear();
            inner.needs_full_sync = true;
        }
        self.has_work.notify_one();
    }

    pub(super) fn request_full_sync(&self) {
        self.inner.lock().needs_full_sync = true;
        self.has_work.notify_one();
    }

    pub(super) fn take(&self) -> Taken {
        let mut inner = self.inner.lock();
        let mut messages = Vec::new();
        let mut length = 0;
        while length < BATCH_SIZE
            && let Some(message) = inner.messages.pop_front()
        {
            length += message.len();
            messages.push(Blob(Arc::unwrap_or_clone(message)));
        }
        Taken {
            messages,
            is_complete: inner.messages.is_empty(),
            needs_full_sync: std::mem::take(&mut inner.needs_full_sync),
            progress: inner.progress,
        }
    }

    /// Discards all queued messages.
    pub(super) fn clear(&self) {
        self.inner.lock().messages.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.inner.lock().messages.is_empty()
    }

    /// Waits until there may be something to send to the peer.
    pub(super) async fn wait_for_work(&self) {
        self.has_work.notified().await;
    }

    /// Waits until the peer has restarted, or one of the two nodes wants to catch up.
    pub(super) async fn wait_for_progress(&self) {
        self.has_progress.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_complete_only_after_all_updates_or_a_full_sync() {
        let outbox = Outbox::default();
        let long = Arc::new(vec![0; BATCH_SIZE]);
        outbox.put(&[Arc::clone(&long), long], Progress::default());
        assert_eq!([outbox.take().is_complete, outbox.take().is_complete], [false, true]);

        let updates: Vec<_> = (0..=MAX_QUEUED_MESSAGES).map(|_| Arc::new(vec![1])).collect();
        outbox.put(&updates, Progress::default());
        let taken = outbox.take();
        assert!(taken.messages.is_empty() && taken.needs_full_sync);
        assert!(!outbox.take().needs_full_sync);
    }
}
