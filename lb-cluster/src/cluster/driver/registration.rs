//! Reports this node's draining connections to its peers after a VIP handover.
//!
//! Every node that could hold the VIPs receives the list, from a separate task. Any future holder can
//! therefore relay these connections' packets to this node. The connections survive even if the holder
//! changes, restarts or dies.
//!
//! A connection *drains* when this node still serves it after giving up the VIPs. Each update also has `places`: this
//! node's MAC address for each VIP, to which the packets are relayed. `relay` is the receiving side, and describes the
//! messages.
//!
//! Small messages are sent as repeated UDP datagrams, which packet loss hardly delays. Large messages need TCP, so they
//! are used only for many changes, and not after a failed attempt.

use crate::runtime::sleep;
use crate::transport::Error;
use lb_consensus::raft::{ConnectionUpdate, HandoverMessage, Line};
use lb_vip::kernel::{Connection, VipLocation};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(300);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of added and ended connections in one message over TCP.
const CONNECTIONS_PER_MESSAGE: usize = 1000;
/// Number of IPv6 connections that fit into a datagram, with the locations of their VIPs.
const CONNECTIONS_PER_DATAGRAM: usize = 16;
/// Number of changes up to which datagrams are tried first.
const MAX_CHANGES_BY_DATAGRAM: usize = 500;

pub(super) type ConnectionList = Arc<HashSet<Connection>>;

/// The connections that a peer may still have had in its copy at the end of a drain.
///
/// If the next drain begins before the peer's relay has timed out, the peer keeps these stale entries. It would then
/// wrongly relay a new connection that reuses a client's port, so the next drain must report them as ended.
pub(super) type Leftovers = oneshot::Receiver<HashSet<Connection>>;

/// Sends the list of this node's draining connections to one peer and keeps the peer's copy up to date.
/// Runs until the sender of the `list` channel is dropped.
pub(super) async fn register(
    line: Line,
    places: Vec<VipLocation>,
    mut list: watch::Receiver<ConnectionList>,
    mut earlier_leftovers: Option<Leftovers>,
    leftovers: oneshot::Sender<HashSet<Connection>>,
) {
    let mut peer = Registration { line, places, copy: None };
    let mut has_failed = false;
    loop {
        let current = Arc::clone(&list.borrow_and_update());
        // The next iteration continues after the last acknowledged update.
        let result = peer.send_changes(&current, has_failed).await;
        has_failed = matches!(result, Err(SendError::Transport(_)));
        match result {
            Ok(()) => {
                if let Some(copy) = &mut peer.copy
                    && let Some(earlier_leftovers) = &mut earlier_leftovers
                {
                    // The peer may still have these connections, so the next iteration must report them as ended.
                    copy.add_leftovers(earlier_leftovers.try_recv().unwrap_or_default());
                }
            }
            // The next iteration sends the whole list.
            Err(SendError::NoList) => peer.copy = None,
            Err(SendError::Transport(error)) => {
                tracing::debug!("cluster: cannot register draining connections: {error}")
            }
        }
        tokio::select! {
            biased;
            changed = list.changed() => if changed.is_err() { break },
            () = sleep(KEEPALIVE_INTERVAL) => {}
        }
    }
    // Only a later drain needs the leftovers, and there may be none.
    let _ = leftovers.send(peer.copy.take().unwrap_or_default().into_leftovers());

    // Connections remain if this node has taken the VIPs back. Their packets still reach the peer until the network has
    // learnt of the move. Let the peer's relay time out instead of ending it, so that the peer does not reset them.
    if !list.borrow().is_empty() {
        return;
    }
    // Notify the peer that draining has ended. An error is harmless: the peer then stops relaying packets
    // after a timeout.
    let _ = peer.line.send_handover(HandoverMessage::Over, MESSAGE_TIMEOUT).await;
}

enum SendError {
    /// The peer has declined the message, normally because it has restarted or its relay has timed out.
    NoList,
    /// No response has arrived, or the peer has not understood the message.
    Transport(Error),
}

/// The connections that a peer has, or may have, in its copy of the list.
#[derive(Default)]
struct PeerCopy(HashMap<Connection, Presence>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// The peer has acknowledged the connection's addition.
    Certain,
    /// The connection is left from an earlier drain, or its last update is unacknowledged. The peer may have applied
    /// that update, and only its response may have been lost or late.
    Possible,
}

impl PeerCopy {
    /// Returns the connections in `current` that the peer may lack.
    fn to_add(&self, current: &HashSet<Connection>) -> Vec<Connection> {
        let may_lack = |connection: &Connection| self.0.get(connection) != Some(&Presence::Certain);
        current.iter().copied().filter(may_lack).collect()
    }

    /// Returns the connections that the peer may have, although they are not in `current`.
    fn to_remove(&self, current: &HashSet<Connection>) -> Vec<Connection> {
        self.0.keys().copied().filter(|connection| !current.contains(connection)).collect()
    }

    fn set(&mut self, connections: &[Connection], presence: Presence) {
        for connection in connections {
            self.0.insert(*connection, presence);
        }
    }

    fn remove(&mut self, connections: &[Connection]) {
        for connection in connections {
            self.0.remove(connection);
        }
    }

    fn add_leftovers(&mut self, leftovers: HashSet<Connection>) {
        for connection in leftovers {
            self.0.entry(connection).or_insert(Presence::Possible);
        }
    }

    fn into_leftovers(self) -> HashSet<Connection> {
        self.0.into_keys().collect()
    }
}

/// The sender of the list of draining connections to one peer.
struct Registration {
    line: Line,
    places: Vec<VipLocation>,
    /// `None` if the peer has no list.
    copy: Option<PeerCopy>,
}

impl Registration {
    /// Updates the peer's copy to `current`, then sends a keepalive. `has_failed` is whether the previous attempt ended
    /// with a transport error.
    async fn send_changes(
        &mut self,
        current: &HashSet<Connection>,
        has_failed: bool,
    ) -> Result<(), SendError> {
        if self.copy.is_none() {
            let places = self.places.clone();
            let start = ConnectionUpdate { places, first: true, added: Vec::new(), ended: Vec::new() };
            send(&mut self.line, HandoverMessage::Update(start)).await?;
        }

        let copy = self.copy.get_or_insert_default();
        let added = copy.to_add(current);
        let ended = copy.to_remove(current);
        let is_short = added.len() + ended.len() <= MAX_CHANGES_BY_DATAGRAM;
        let chunk_size =
            if has_failed || is_short { CONNECTIONS_PER_DATAGRAM } else { CONNECTIONS_PER_MESSAGE };

        for chunk in added.chunks(chunk_size) {
            let places = required_places(&self.places, chunk);
            let update = ConnectionUpdate { places, first: false, added: chunk.to_vec(), ended: Vec::new() };
            copy.set(chunk, Presence::Possible);
            send(&mut self.line, HandoverMessage::Update(update)).await?;
            copy.set(chunk, Presence::Certain);
        }

        for chunk in ended.chunks(chunk_size) {
            let places = required_places(&self.places, chunk);
            let update = ConnectionUpdate { places, first: false, added: Vec::new(), ended: chunk.to_vec() };
            copy.set(chunk, Presence::Possible);
            send(&mut self.line, HandoverMessage::Update(update)).await?;
            copy.remove(chunk);
        }

        send(&mut self.line, HandoverMessage::Stays).await
    }
}

async fn send(line: &mut Line, message: HandoverMessage) -> Result<(), SendError> {
    let is_accepted = line.send_handover(message, MESSAGE_TIMEOUT).await.map_err(SendError::Transport)?;
    if is_accepted { Ok(()) } else { Err(SendError::NoList) }
}

/// Selects the places that an update of `connections` needs. It includes each MAC address, which a peer needs to
/// stop relaying if it has lost the places of the first update.
fn required_places(places: &[VipLocation], connections: &[Connection]) -> Vec<VipLocation> {
    let vips: BTreeSet<_> =
        connections.iter().map(|connection| connection.address.ip().to_canonical()).collect();
    let mut macs = BTreeSet::new();
    let mut required = Vec::new();
    for place in places {
        let is_new_mac = macs.insert(place.mac);
        if is_new_mac || vips.contains(&place.ip) {
            required.push(*place);
        }
    }
    required
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;

    fn connection(port: u16) -> Connection {
        Connection {
            client: SocketAddr::from(([192, 0, 2, 1], port)),
            address: SocketAddr::from(([192, 0, 2, 100], 80)),
        }
    }

    #[test]
    fn a_connection_whose_update_was_not_acknowledged_is_reported_as_ended() {
        let acknowledged = connection(1);
        let unacknowledged = connection(2);
        let mut copy = PeerCopy::default();
        copy.set(&[acknowledged], Presence::Certain);
        copy.set(&[unacknowledged], Presence::Possible);

        let while_open = HashSet::from([acknowledged, unacknowledged]);
        assert_eq!(copy.to_add(&while_open), [unacknowledged]);
        assert!(copy.to_remove(&while_open).is_empty());

        let after_its_end = HashSet::from([acknowledged]);
        assert!(copy.to_add(&after_its_end).is_empty());
        assert_eq!(copy.to_remove(&after_its_end), [unacknowledged]);
        assert_eq!(copy.into_leftovers(), while_open);
    }
}
