//! Incoming side of a planned handover: relays packets to previous VIP holders that still serve
//! established connections.

use super::Driver;
use crate::raft::HandoverMessage;
use crate::runtime::{now, since};
use crate::vip::kernel::{Connection, MAX_RELAYED_CONNECTIONS, VipLocation};
use lb_core::process::Severity;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// Time without a keepalive after which relaying to a previous holder stops.
const RELAY_IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a requested handover to take place and the previous holder to list its connections.
const RELAY_SETUP_TIMEOUT: Duration = Duration::from_secs(5);

/// State of packet relaying to one previous VIP holder.
#[derive(Debug)]
pub(super) struct Relay {
    places: Vec<VipLocation>,
    last_message: Instant,
    /// Whether the previous holder has finished listing its connections.
    list_complete: bool,
    /// Relayed connections. A set, because a node that held the VIPs twice lists some of them
    /// again.
    connections: HashSet<Connection>,
}

impl Driver {
    /// Returns whether a previous holder has yet to list its connections. Until it has, the VIPs
    /// must not move again, or packets could loop.
    pub(super) fn awaits_connection_list(&self) -> bool {
        self.relays.values().any(|relay| !relay.list_complete)
    }

    /// Returns all connections whose packets are relayed.
    pub(super) fn relayed(&self) -> Vec<Connection> {
        self.relays.values().flat_map(|relay| relay.connections.iter().copied()).collect()
    }

    /// Processes messages from previous VIP holders and expires inactive relays.
    pub(super) fn update_relays(&mut self) {
        for (from, message) in self.node.relay_inbox().take() {
            self.handle_handover_message(from, message);
        }
        let is_silent = |relay: &Relay| {
            since(relay.last_message)
                >= if relay.list_complete { RELAY_IDLE_TIMEOUT } else { RELAY_SETUP_TIMEOUT }
        };
        let silent = self.relays.iter().find(|(_, relay)| is_silent(relay));
        if let Some(name) = silent.map(|(name, _)| name.clone()) {
            self.stop_relay(&name);
        }
        let ready =
            !self.awaits_connection_list() && self.holder.held_until().is_none() && self.backend.spares();
        self.node.relay_inbox().set_ready(ready);
    }

    fn handle_handover_message(&mut self, from: String, message: HandoverMessage) {
        match message {
            HandoverMessage::Leaves(places) => {
                // Keep the connections from this node's earlier lease term; they may still be open.
                let connections =
                    self.relays.remove(&from).map(|relay| relay.connections).unwrap_or_default();
                self.backend.relay(&places);
                self.relays
                    .insert(from, Relay { places, last_message: now(), list_complete: false, connections });
            }
            HandoverMessage::Over => self.stop_relay(&from),
            HandoverMessage::Runs(connections) => {
                let Some(relay) = self.relays.get_mut(&from) else { return };
                relay.last_message = now();
                if relay.connections.len() + connections.len() <= MAX_RELAYED_CONNECTIONS {
                    self.backend.name(&connections);
                    relay.connections.extend(connections);
                }
            }
            HandoverMessage::Stays => {
                let Some(relay) = self.relays.get_mut(&from) else { return };
                relay.last_message = now();
                if !std::mem::replace(&mut relay.list_complete, true) {
                    let count = relay.connections.len();
                    self.backend.settle();
                    if count > 0 {
                        let text = format!("relaying {count} connections to {from}, which is draining them.");
                        self.events.tell(Severity::Notice, text);
                    }
                }
            }
        }
    }

    fn stop_relay(&mut self, name: &str) {
        self.node.relay_inbox().end(name);
        if let Some(relay) = self.relays.remove(name) {
            self.backend.relay_no_more(&relay.places);
        }
    }
}
