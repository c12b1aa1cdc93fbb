//! Handover messages from the previous VIP holder to its successor, sent while connections drain.

use crate::vip::kernel::{Connection, VipLocation};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Maximum number of queued handover messages.
const MAX_QUEUED_MESSAGES: usize = 1024;

/// Message from the outgoing VIP holder to its successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HandoverMessage {
    /// The sender is about to release these VIPs and requests relaying.
    Leaves(Vec<VipLocation>),
    /// Batch of connections that the sender continues to serve.
    Runs(Vec<Connection>),
    /// Keepalive: the connection list is complete and some connections are still open.
    Stays,
    /// All connections have closed, so relaying can stop.
    Over,
}

/// Shared inbox for handover messages from previous VIP holders.
#[derive(Clone, Debug, Default)]
pub(crate) struct RelayInbox(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    inner: Mutex<Inner>,
    received: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// Whether this node can accept a new relay request.
    ready: bool,
    /// Names of the nodes whose relay requests were accepted.
    from: BTreeSet<String>,
    messages: VecDeque<(String, HandoverMessage)>,
}

impl RelayInbox {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a handover message. Returns false if this node does not relay to the sender or the
    /// queue is full.
    pub(super) fn push(&self, senders: &str, message: HandoverMessage) -> bool {
        let mut inner = self.lock();
        if matches!(message, HandoverMessage::Leaves(_)) {
            if !std::mem::take(&mut inner.ready) {
                return false;
            }
            inner.from.insert(senders.to_owned());
        }
        let accepted = inner.from.contains(senders) && inner.messages.len() < MAX_QUEUED_MESSAGES;
        if accepted {
            inner.messages.push_back((senders.to_owned(), message));
            self.0.received.notify_one();
        }
        accepted
    }

    /// Sets whether this node can accept a new relay request.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.lock().ready = ready;
    }

    /// Waits for a handover message.
    pub(crate) async fn received(&self) {
        self.0.received.notified().await;
    }

    /// Removes and returns the queued messages with their senders' names.
    pub(crate) fn take(&self) -> VecDeque<(String, HandoverMessage)> {
        std::mem::take(&mut self.lock().messages)
    }

    /// Stops accepting handover messages from node `senders`.
    pub(crate) fn end(&self, senders: &str) {
        self.lock().from.remove(senders);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_accepted_only_during_a_handover() {
        let relaying = RelayInbox::default();
        let leaves = || HandoverMessage::Leaves(Vec::new());
        assert!(!relaying.push("lb1", leaves()), "not ready");
        relaying.set_ready(true);
        assert!(!relaying.push("lb1", HandoverMessage::Stays), "no handover has started");
        assert!(relaying.push("lb1", leaves()) && relaying.push("lb1", HandoverMessage::Stays));
        assert!(!relaying.push("lb2", leaves()), "only one handover at a time");
        relaying.set_ready(true);
        assert!(relaying.push("lb2", leaves()));
        let said = [("lb1", leaves()), ("lb1", HandoverMessage::Stays), ("lb2", leaves())];
        assert_eq!(relaying.take(), said.map(|(senders, message)| (senders.to_owned(), message)));
        relaying.end("lb1");
        assert!(
            !relaying.push("lb1", HandoverMessage::Stays) && relaying.push("lb2", HandoverMessage::Stays)
        );
    }
}
