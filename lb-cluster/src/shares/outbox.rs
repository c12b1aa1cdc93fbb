//! Per-peer queue of stick table updates waiting to be sent.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Payload size per request in bytes. The last message may exceed it.
const PARCEL: usize = 48 << 10;
/// Maximum number of queued messages. On overflow, the queue is dropped and the peer gets a full
/// sync.
const WAITING: usize = 512;

/// Replication progress between this node and a peer, in batch numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// Last batch that this node has sent.
    pub(super) told: u64,
    /// The peer's incarnation and the last batch received from it.
    pub(super) heard: (u64, u64),
}

#[derive(Default)]
pub(super) struct Outbox {
    inner: Mutex<Inner>,
    filled: Notify,
}

#[derive(Default)]
struct Inner {
    messages: VecDeque<Arc<Vec<u8>>>,
    /// Whether messages were dropped, so that a full sync is needed.
    is_behind: bool,
    /// Progress to report once all queued messages have been sent.
    place: Place,
}

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues updates together with the progress to report after them.
    pub(super) fn put(&self, news: &[Arc<Vec<u8>>], place: Place) {
        let mut inner = self.lock();
        if news.is_empty() && inner.place == place {
            return;
        }
        inner.messages.extend(news.iter().cloned());
        inner.place = place;
        if inner.messages.len() > WAITING {
            inner.messages.clear();
            inner.is_behind = true;
        }
        self.filled.notify_one();
    }

    /// Dequeues one request's worth of messages. Also returns the progress if that completes the
    /// queue without loss.
    pub(super) fn take(&self) -> (Vec<Vec<u8>>, Option<Place>) {
        let mut inner = self.lock();
        let (mut taken, mut length) = (Vec::new(), 0);
        while length < PARCEL
            && let Some(message) = inner.messages.pop_front()
        {
            length += message.len();
            taken.push(Arc::unwrap_or_clone(message));
        }
        let is_all = inner.messages.is_empty() && !inner.is_behind;
        (taken, is_all.then_some(inner.place))
    }

    /// Returns whether messages were dropped since the last call.
    pub(super) fn was_behind(&self) -> bool {
        std::mem::take(&mut self.lock().is_behind)
    }

    /// Discards all queued messages.
    pub(super) fn clear(&self) {
        self.lock().messages.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().messages.is_empty()
    }

    /// Waits until updates or new progress are queued.
    pub(super) async fn filled(&self) {
        self.filled.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_told_behind_all_that_leads_there() {
        let outbox = Outbox::default();
        let place = |told| Place { told, heard: (7, 1) };
        let long = Arc::new(vec![0; PARCEL]);
        outbox.put(&[Arc::clone(&long), long], place(1));
        assert_eq!((outbox.take().1, outbox.take().1), (None, Some(place(1))));
        let news: Vec<_> = (0..=WAITING).map(|_| Arc::new(vec![1])).collect();
        outbox.put(&news, place(2));
        assert_eq!(outbox.take(), (Vec::new(), None), "what is dropped leads nowhere");
        assert!(outbox.was_behind() && !outbox.was_behind());
    }
}
