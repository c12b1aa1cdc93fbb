//! Incoming side of a planned handover: relays packets to previous VIP holders that still serve
//! established connections.

use super::Driver;
use crate::raft::Word;
use crate::runtime::{now, since};
use crate::vip::kernel::{Connection, MOST, Place};
use lb_core::process::Severity;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// Time without a keepalive after which relaying to a previous holder stops.
const SILENT: Duration = Duration::from_secs(3);
/// Timeout for a requested handover to take place and the previous holder to list its connections.
const COMING: Duration = Duration::from_secs(5);

/// State of packet relaying to one previous VIP holder.
#[derive(Debug)]
pub(super) struct Relay {
    places: Vec<Place>,
    heard: Instant,
    /// Whether the previous holder has finished listing its connections.
    named: bool,
    /// Relayed connections. A set, because a node that held the VIPs twice lists some of them
    /// again.
    connections: HashSet<Connection>,
}

impl Driver {
    /// Returns whether a previous holder has yet to list its connections. Until it has, the VIPs
    /// must not move again, or packets could loop.
    pub(super) fn is_settling(&self) -> bool {
        self.relays.values().any(|relay| !relay.named)
    }

    /// Returns all connections whose packets are relayed.
    pub(super) fn relayed(&self) -> Vec<Connection> {
        self.relays.values().flat_map(|relay| relay.connections.iter().copied()).collect()
    }

    /// Processes messages from previous VIP holders and expires inactive relays.
    pub(super) fn relay(&mut self) {
        for (from, word) in self.node.relaying().take() {
            self.heed(from, word);
        }
        let is_silent = |relay: &Relay| since(relay.heard) >= if relay.named { SILENT } else { COMING };
        let silent = self.relays.iter().find(|(_, relay)| is_silent(relay));
        if let Some(name) = silent.map(|(name, _)| name.clone()) {
            self.relay_no_more(&name);
        }
        let ready = !self.is_settling() && self.holder.held_until().is_none() && self.hands.spares();
        self.node.relaying().set_ready(ready);
    }

    fn heed(&mut self, from: String, word: Word) {
        match word {
            Word::Leaves(places) => {
                // Keep the connections from this node's earlier lease term; they may still be open.
                let connections =
                    self.relays.remove(&from).map(|relay| relay.connections).unwrap_or_default();
                self.hands.relay(&places);
                self.relays.insert(from, Relay { places, heard: now(), named: false, connections });
            }
            Word::Over => self.relay_no_more(&from),
            Word::Runs(connections) => {
                let Some(relay) = self.relays.get_mut(&from) else { return };
                relay.heard = now();
                if relay.connections.len() + connections.len() <= MOST {
                    self.hands.name(&connections);
                    relay.connections.extend(connections);
                }
            }
            Word::Stays => {
                let Some(relay) = self.relays.get_mut(&from) else { return };
                relay.heard = now();
                if !std::mem::replace(&mut relay.named, true) {
                    let count = relay.connections.len();
                    self.hands.settle();
                    if count > 0 {
                        let text = format!(
                            "packets of {count} connections are sent on to {from}, where they run on."
                        );
                        self.events.tell(Severity::Notice, text);
                    }
                }
            }
        }
    }

    fn relay_no_more(&mut self, name: &str) {
        self.node.relaying().end(name);
        if let Some(relay) = self.relays.remove(name) {
            self.hands.relay_no_more(&relay.places);
        }
    }
}
