//! Handover messages from the previous VIP holder to its successor, sent while connections drain.

use crate::vip::kernel::{Connection, Place};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Maximum number of queued handover messages.
const WAITING: usize = 1024;

/// Message from the outgoing VIP holder to its successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Word {
    /// The sender is about to release these VIPs and requests relaying.
    Leaves(Vec<Place>),
    /// Batch of connections that the sender continues to serve.
    Runs(Vec<Connection>),
    /// Keepalive: the connection list is complete and some connections are still open.
    Stays,
    /// All connections have closed, so relaying can stop.
    Over,
}

/// Shared inbox for handover messages from previous VIP holders.
#[derive(Clone, Debug, Default)]
pub(crate) struct Relaying(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    inner: Mutex<Inner>,
    said: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// Whether this node can accept a new relay request.
    ready: bool,
    /// Names of the nodes whose relay requests were accepted.
    from: BTreeSet<String>,
    words: VecDeque<(String, Word)>,
}

impl Relaying {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a handover message. Returns false if this node does not relay to the sender or the
    /// queue is full.
    pub(super) fn hear(&self, from: &str, word: Word) -> bool {
        let mut inner = self.lock();
        if matches!(word, Word::Leaves(_)) {
            if !std::mem::take(&mut inner.ready) {
                return false;
            }
            inner.from.insert(from.to_owned());
        }
        let hears = inner.from.contains(from) && inner.words.len() < WAITING;
        if hears {
            inner.words.push_back((from.to_owned(), word));
            self.0.said.notify_one();
        }
        hears
    }

    /// Sets whether this node can accept a new relay request.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.lock().ready = ready;
    }

    /// Waits for a handover message.
    pub(crate) async fn said(&self) {
        self.0.said.notified().await;
    }

    /// Removes and returns the queued messages with their senders' names.
    pub(crate) fn take(&self) -> VecDeque<(String, Word)> {
        std::mem::take(&mut self.lock().words)
    }

    /// Stops accepting handover messages from node `from`.
    pub(crate) fn end(&self, from: &str) {
        self.lock().from.remove(from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predecessors_are_heard_from_their_first_word_to_the_end() {
        let relaying = Relaying::default();
        let leaves = || Word::Leaves(Vec::new());
        assert!(!relaying.hear("lb1", leaves()), "not ready");
        relaying.set_ready(true);
        assert!(!relaying.hear("lb1", Word::Stays), "it has not begun");
        assert!(relaying.hear("lb1", leaves()) && relaying.hear("lb1", Word::Stays));
        assert!(!relaying.hear("lb2", leaves()), "one after the other");
        relaying.set_ready(true);
        assert!(relaying.hear("lb2", leaves()));
        let said = [("lb1", leaves()), ("lb1", Word::Stays), ("lb2", leaves())];
        assert_eq!(relaying.take(), said.map(|(from, word)| (from.to_owned(), word)));
        relaying.end("lb1");
        assert!(!relaying.hear("lb1", Word::Stays) && relaying.hear("lb2", Word::Stays));
    }
}
