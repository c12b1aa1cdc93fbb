//! Lets changes take turns in the order of their arrival, on whichever nodes they arrive.
//!
//! Each node lists its own unfinished changes, and reports the age of the oldest, so the nodes' clocks need not agree.
//! The order provides only fairness: the reservation of the nodes keeps two changes from running at once.

use super::push::download_from_voters;
use crate::Files;
use crate::messages::config::ConfigRequest;
use crate::runtime::{now, since};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The arrival times of this node's unfinished changes, by the numbers of their tickets.
#[derive(Default)]
pub(crate) struct Queue(Mutex<BTreeMap<u64, Instant>>);

/// A change's place in a [`Queue`], which it leaves when this value is dropped.
pub(super) struct Ticket<'a> {
    queue: &'a Queue,
    number: u64,
    arrival: Instant,
}

impl Queue {
    pub(super) fn join(&self) -> Ticket<'_> {
        let mut arrivals = self.0.lock();
        let number = arrivals.last_key_value().map_or(0, |(last, _)| last + 1);
        let arrival = now();
        arrivals.insert(number, arrival);
        Ticket { queue: self, number, arrival }
    }

    /// Encodes the age of the oldest change for a peer. Returns `None` if there is no change.
    pub(crate) fn encode_age(&self) -> Option<Vec<u8>> {
        let arrival = *self.0.lock().values().next()?;
        postcard::to_allocvec(&since(arrival)).ok()
    }
}

impl Ticket<'_> {
    pub(super) fn age(&self) -> Duration {
        since(self.arrival)
    }

    /// Returns whether no earlier change is unfinished, on this node or on a reachable peer.
    pub(super) async fn is_first(&self, files: &Files) -> bool {
        if self.queue.0.lock().keys().next() != Some(&self.number) {
            return false;
        }

        let downloads = download_from_voters(files, ConfigRequest::OldestChange).await;
        // This age is read after those of the peers, so two changes never wait for each other.
        let own_age = self.age();
        downloads.iter().filter_map(|(_, download)| download.decode::<Duration>()).all(|age| age <= own_age)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.queue.0.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_cannot_overtake_one_that_waits() {
        let files = Files::default();
        let queue = Queue::default();
        let store = queue.join();
        let push = queue.join();
        assert!(store.is_first(&files).await && !push.is_first(&files).await);

        drop(store);
        let next_store = queue.join();
        assert!(push.is_first(&files).await && !next_store.is_first(&files).await);
        drop(push);
        assert!(next_store.is_first(&files).await);
        drop(next_store);
        assert_eq!(queue.encode_age(), None);
    }
}
