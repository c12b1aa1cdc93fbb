//! Messages from a previous VIP holder about the connections that it still serves.
//!
//! In a planned move, that node sends `Leaves` to request relaying, `Update` to list its connections, `Stays` as a
//! keepalive, and finally `Over`. The inbox accepts or refuses each at once, and queues it for the cluster's event
//! loop. Only the response to an accepted `Leaves` waits, until the relay is in place.

use crate::messages::handover::{Connection, VipLocation};
use crate::runtime::{now, since, sleep, timeout};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of queued handover messages.
const MAX_QUEUED_MESSAGES: usize = 1024;
/// Maximum time for which a request to relay waits for the relay. It exceeds the sender's timeout, so that the sender
/// repeats the request instead of concluding that this node cannot relay.
const RELAY_START_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for a drain without lasting connections to end, and for the relay to a crashed node to time out.
const DRAIN_END_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Message from a node that gives up the VIPs but keeps serving its open connections. The new VIP holder
/// relays the packets of those connections to that node.
///
/// Variant order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandoverMessage {
    /// The sender is about to release these VIPs but will keep serving its open connections. It requests that
    /// the next VIP holder relay their packets.
    Leaves(Vec<VipLocation>),
    /// Obsolete. It keeps the positions of the later variants.
    Runs,
    /// Keepalive from a previous VIP holder that still has open connections. It also marks the end of the
    /// sender's list of those connections.
    Stays,
    /// All connections have closed, so relaying can stop.
    Over,
    /// Changes the list of connections that a previous VIP holder still serves. It is sent to every node,
    /// because whichever node holds the VIPs next must relay the packets of those connections.
    Update(ConnectionUpdate),
    /// The sender has lost its lease, but still has its connections. The receiver accepts this if it holds the VIPs and
    /// has not reset those connections.
    Returns,
}

/// Additions to and removals from the list of connections that a previous VIP holder still serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionUpdate {
    /// The VIPs, each with the MAC address to which its packets must be relayed.
    pub places: Vec<VipLocation>,
    /// True if this update starts a new list of connections, false if it amends the previous list. A receiver
    /// that has lost the list rejects amendments, and the sender then resends the whole list.
    pub first: bool,
    pub added: Vec<Connection>,
    pub ended: Vec<Connection>,
}

/// Shared inbox for handover messages from previous VIP holders.
#[derive(Clone, Debug, Default)]
pub struct RelayInbox(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    inner: Mutex<Inner>,
    received: Notify,
    /// Notified when all requested relays are in place.
    relays_started: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// Whether this node can accept a new request to relay packets to a previous VIP holder.
    ready: bool,
    /// Name of the node that is handing the VIPs over to this node. Until that handover ends, no other node
    /// may request packet relaying.
    predecessor: Option<String>,
    /// Whether [`HandoverMessage::Returns`] is accepted. That is the case for a grace period after a failover, in which
    /// this node does not yet reset the connections of the previous VIP holder.
    accepts_returning_nodes: bool,
    /// Names of the previous VIP holders to which this node has agreed to relay packets.
    senders: BTreeSet<String>,
    messages: VecDeque<(String, HandoverMessage)>,
}

impl RelayInbox {
    /// Handles a message from a previous VIP holder, and returns whether it was accepted.
    ///
    /// The sender releases the VIPs as soon as its `Leaves` is accepted. Starting the relay can take long, for example
    /// while the kernel loads its modules, and this node cannot serve meanwhile. The response therefore waits for it.
    pub(super) async fn deliver(&self, sender: &str, message: HandoverMessage) -> bool {
        let requests_relay = matches!(message, HandoverMessage::Leaves(_));
        let started = self.0.relays_started.notified();
        if !self.push(sender, message) {
            return false;
        }
        if requests_relay {
            return timeout(RELAY_START_TIMEOUT, started).await.is_ok();
        }
        true
    }

    /// Queues a handover message from a previous VIP holder. Returns false if this node has not agreed to
    /// relay packets to the sender, or if the queue is full.
    fn push(&self, sender: &str, message: HandoverMessage) -> bool {
        let mut inner = self.0.inner.lock();
        let starts_relaying = match &message {
            HandoverMessage::Leaves(_) => {
                let is_busy = inner.predecessor.as_ref().is_some_and(|name| name != sender);
                if !inner.ready || is_busy {
                    return false;
                }
                inner.predecessor = Some(sender.to_owned());
                true
            }
            HandoverMessage::Returns if !inner.accepts_returning_nodes => return false,
            HandoverMessage::Returns => true,
            HandoverMessage::Update(update) => update.first,
            _ => false,
        };
        if starts_relaying {
            inner.senders.insert(sender.to_owned());
        }

        if !inner.senders.contains(sender) || inner.messages.len() >= MAX_QUEUED_MESSAGES {
            return false;
        }
        if message == HandoverMessage::Over {
            inner.senders.remove(sender);
        }
        inner.messages.push_back((sender.to_owned(), message));
        self.0.received.notify_one();
        true
    }

    /// Sets whether this node can accept a request to relay packets to a previous VIP holder, and which
    /// node, if any, is currently handing the VIPs over to it.
    pub fn set_ready(&self, ready: bool, predecessor: Option<&str>) {
        let mut inner = self.0.inner.lock();
        inner.ready = ready;
        inner.predecessor = predecessor.map(str::to_owned);
    }

    /// Reports that the relays are in place for all messages that [`Self::take`] has returned.
    pub fn confirm_relays(&self) {
        let inner = self.0.inner.lock();
        if inner.messages.is_empty() {
            self.0.relays_started.notify_waiters();
        }
    }

    /// Sets whether [`HandoverMessage::Returns`] is accepted.
    pub fn set_sparing(&self, accepts_returning_nodes: bool) {
        self.0.inner.lock().accepts_returning_nodes = accepts_returning_nodes;
    }

    /// Waits for a handover message.
    pub async fn received(&self) {
        self.0.received.notified().await;
    }

    /// Removes and returns the queued messages with their senders' names.
    pub fn take(&self) -> VecDeque<(String, HandoverMessage)> {
        std::mem::take(&mut self.0.inner.lock().messages)
    }

    /// Returns whether the node `name` drains connections.
    pub fn is_draining(&self, name: &str) -> bool {
        self.0.inner.lock().senders.contains(name)
    }

    /// Returns whether the node `name` still drains connections, after waiting briefly for them to end.
    pub async fn keeps_draining(&self, name: &str) -> bool {
        let began = now();
        while self.is_draining(name) && since(began) < DRAIN_END_TIMEOUT {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
        self.is_draining(name)
    }

    /// Stops accepting handover messages from node `sender`.
    pub fn end(&self, sender: &str) {
        self.0.inner.lock().senders.remove(sender);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_may_return_only_during_a_grace() {
        let inbox = RelayInbox::default();
        inbox.set_sparing(true);
        assert!(inbox.push("lb2", HandoverMessage::Returns));
        assert!(inbox.push("lb1", HandoverMessage::Returns));
        inbox.set_sparing(false);
        assert!(!inbox.push("lb1", HandoverMessage::Returns));
    }

    #[test]
    fn updates_are_rejected_until_a_list_starts() {
        let inbox = RelayInbox::default();
        let update =
            ConnectionUpdate { places: Vec::new(), first: false, added: Vec::new(), ended: Vec::new() };
        let push =
            |first| inbox.push("lb1", HandoverMessage::Update(ConnectionUpdate { first, ..update.clone() }));
        assert_eq!([push(false), push(true), push(false)], [false, true, true]);
    }

    #[test]
    fn messages_are_accepted_only_during_a_handover() {
        let inbox = RelayInbox::default();
        let leaves = || HandoverMessage::Leaves(Vec::new());
        assert!(!inbox.push("lb1", leaves()), "not ready");
        inbox.set_ready(true, None);
        assert!(!inbox.push("lb1", HandoverMessage::Stays), "no handover has started");
        assert!(inbox.push("lb1", leaves()) && inbox.push("lb1", HandoverMessage::Stays));
        assert!(!inbox.push("lb2", leaves()), "only one handover at a time");
        inbox.set_ready(true, None);
        assert!(inbox.push("lb2", leaves()));
        let expected = [("lb1", leaves()), ("lb1", HandoverMessage::Stays), ("lb2", leaves())];
        assert_eq!(inbox.take(), expected.map(|(sender, message)| (sender.to_owned(), message)));
        inbox.end("lb1");
        assert!(!inbox.push("lb1", HandoverMessage::Stays) && inbox.push("lb2", HandoverMessage::Stays));
    }
}
