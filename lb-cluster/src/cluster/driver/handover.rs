//! Outgoing side of a planned handover that preserves connections.
//!
//! The holder requests relaying from its successor, releases the VIPs and keeps serving its
//! established connections. The successor forwards their packets (`vip::kernel::relay`).

use super::Driver;
use crate::raft::{HandoverMessage, Line, Status};
use crate::runtime::{self, now, since, sleep};
use crate::state::NodeId;
use crate::vip::kernel::{Connection, MAX_RELAYED_CONNECTIONS};
use lb_core::process::Severity;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Timeout for the successor to confirm that it will relay.
const RELAY_REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
/// Interval between drain extensions, and (below) the length of each extension.
const DRAIN_EXTEND_INTERVAL: Duration = Duration::from_millis(300);
const DRAIN_EXTENSION: Duration = Duration::from_secs(1);
/// Time after a handover during which new connections are still accepted, while clients learn the
/// new holder.
const ACCEPT_GRACE: Duration = Duration::from_millis(400);
/// Time allowed for TCP handshakes in progress to complete once new connections are refused.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(30);
/// Maximum time to wait for another node to acquire the VIPs.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between keepalives to the successor while draining, and (below) the timeout per
/// message.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(300);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of connections listed in one message.
const CONNECTIONS_PER_MESSAGE: usize = 1000;

/// State of an outgoing planned handover.
#[derive(Debug, Default)]
pub(super) enum Handover {
    /// No handover is in progress.
    #[default]
    None,
    /// Waiting for the successor to confirm that it will relay.
    Negotiating(NodeId, Instant, oneshot::Receiver<bool>),
    /// Negotiation is complete. Contains the node that will relay, if any.
    Negotiated(Option<NodeId>),
    /// The VIPs have been released and existing connections are draining.
    Draining(Drain),
}

/// State of the connections that remain on this node after it has released the VIPs.
#[derive(Debug)]
pub(super) struct Drain {
    to: NodeId,
    term: u64,
    begun: Instant,
    extended: Instant,
    /// Time at which another node was observed to hold the VIPs.
    moved: Option<Instant>,
    /// Time at which this node stopped accepting new connections.
    refused: Option<Instant>,
    relay_flags: Option<Arc<RelayFlags>>,
}

/// Flags shared between the driver and the task that communicates with the successor.
#[derive(Debug, Default)]
struct RelayFlags {
    /// Set by the driver when the drain has ended.
    finished: AtomicBool,
    /// Set when the successor has stopped relaying or is unreachable.
    lost: AtomicBool,
}

impl Driver {
    /// Advances relay negotiation with the successor and returns whether the VIPs can be released.
    pub(super) fn is_ready_to_leave(&mut self, status: &Status) -> bool {
        if self.holder.held_until().is_none() || self.stopping.is_some() {
            return true;
        }
        let is_settling = self.awaits_connection_list();
        match &mut self.departure {
            Handover::None if is_settling => false,
            Handover::None => {
                let places = if self.backend.spares() { self.backend.places() } else { Vec::new() };
                let to = self.successor(status).filter(|_| !places.is_empty());
                let line = to.and_then(|to| Some((to, self.client_for(to, status)?)));
                let Some((to, mut line)) = line else {
                    self.departure = Handover::Negotiated(None);
                    return true;
                };
                let (answer, answered) = oneshot::channel();
                self.tasks.spawn(async move {
                    let relays =
                        line.send_handover(HandoverMessage::Leaves(places), RELAY_REQUEST_TIMEOUT).await;
                    // The driver may have dropped the receiver.
                    let _ = answer.send(relays.unwrap_or(false));
                });
                self.departure = Handover::Negotiating(to, now(), answered);
                false
            }
            Handover::Negotiating(to, begun, answer) => {
                let answer = match answer.try_recv() {
                    Ok(relays) => relays,
                    Err(oneshot::error::TryRecvError::Empty) if since(*begun) < RELAY_REQUEST_TIMEOUT => {
                        return false;
                    }
                    Err(_) => false,
                };
                let to = *to;
                // Leadership must go to the node that relays, not to the one that acknowledged most
                // recently.
                self.chosen_successor = answer.then_some(to).or(self.chosen_successor);
                self.departure = Handover::Negotiated(answer.then_some(to));
                true
            }
            Handover::Negotiated(_) | Handover::Draining(_) => true,
        }
    }

    fn client_for(&self, to: NodeId, status: &Status) -> Option<Line> {
        let seat = status.seats.iter().find(|seat| seat.node == to)?;
        Some(self.node.line(to, seat.member.clone()))
    }

    /// Returns whether the successor has agreed to relay.
    pub(super) fn may_drain(&self) -> bool {
        matches!(self.departure, Handover::Negotiated(Some(_)))
    }

    /// Releases the VIPs while keeping their established connections alive.
    pub(super) fn drain(&mut self, status: &Status) {
        let Handover::Negotiated(Some(to)) = self.departure else { return };
        let begun = now();
        self.backend.drain(begun + DRAIN_EXTENSION);
        self.departure = Handover::Draining(Drain {
            to,
            term: status.term,
            begun,
            extended: begun,
            moved: None,
            refused: None,
            relay_flags: None,
        });
    }

    /// Cancels any drain because this node has reacquired the VIPs.
    pub(super) fn cancel_drain(&mut self) {
        if let Handover::Draining(Drain { relay_flags: Some(flags), .. }) = &self.departure {
            flags.finished.store(true, Ordering::Release);
        }
        self.backend.refuse(false);
        self.departure = Handover::None;
    }

    /// Advances the drain: extends it, stops accepting, reports connections to the successor, and
    /// ends it.
    pub(super) fn advance_handover(&mut self, status: &Status) {
        let is_held = self.holder.held_until().is_some();
        let leaves = self.leaving == Some(status.term) || self.ineligible || self.retiring_since.is_some();
        let relays = !self.relays.is_empty();
        match &mut self.departure {
            Handover::Negotiated(_) if !is_held || !leaves => self.departure = Handover::None,
            Handover::Draining(drain) => {
                let holder = self.node.holder();
                if drain.moved.is_none() && holder.is_some_and(|holder| holder.term > drain.term) {
                    drain.moved = Some(now());
                }
                if since(drain.extended) >= DRAIN_EXTEND_INTERVAL {
                    drain.extended = now();
                    self.backend.drain(drain.extended + DRAIN_EXTENSION);
                }
                match (drain.moved, drain.refused, &drain.relay_flags) {
                    (Some(moved), None, _) if since(moved) >= ACCEPT_GRACE => {
                        drain.refused = Some(now());
                        self.backend.refuse(true);
                    }
                    (_, Some(refused), None) if since(refused) >= HANDSHAKE_GRACE => {
                        self.report_connections(status)
                    }
                    (_, _, Some(flags)) if flags.lost.load(Ordering::Acquire) => {
                        self.end_drain("the new VIP holder does not relay their packets");
                    }
                    (_, _, Some(_)) if self.backend.running() == 0 && !relays => {
                        self.end_drain("");
                    }
                    (None, ..) if since(drain.begun) >= TAKEOVER_TIMEOUT => {
                        self.end_drain("no other node has taken over the VIPs");
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Sends the list of draining connections to the successor and starts the keepalives.
    fn report_connections(&mut self, status: &Status) {
        let relayed = self.relayed();
        let Handover::Draining(drain) = &mut self.departure else { return };
        let flags = Arc::<RelayFlags>::default();
        drain.relay_flags = Some(Arc::clone(&flags));
        let to = drain.to;
        let Some(line) = self.client_for(to, status) else {
            flags.lost.store(true, Ordering::Release);
            return;
        };
        let count = self.backend.running();
        if count > 0 {
            let text = format!(
                "draining {count} connections to {} on this node; {} relays their packets here.",
                self.addresses,
                status.name(to)
            );
            self.events.tell(Severity::Notice, text);
        }
        let list = self.backend.lister();
        self.tasks.spawn(async move {
            let mut connections = runtime::run_blocking(list).await;
            connections.extend(relayed);
            connections.truncate(MAX_RELAYED_CONNECTIONS);
            if !run_drain_protocol(line, &connections, &flags).await {
                flags.lost.store(true, Ordering::Release);
            }
        });
    }

    /// Ends the drain and cuts off any remaining connections, logging `why`.
    fn end_drain(&mut self, why: &str) {
        if let Handover::Draining(drain) = std::mem::take(&mut self.departure) {
            let left = self.backend.running();
            if left > 0 {
                let text = format!("closed {left} connections to {}: {why}.", self.addresses);
                self.events.tell(Severity::Warning, text);
            }
            if let Some(flags) = drain.relay_flags {
                flags.finished.store(true, Ordering::Release);
            }
            self.backend.close();
            self.backend.remove();
            self.backend.refuse(false);
        }
    }

    /// Returns whether connections to released VIPs are still draining.
    pub(super) fn is_draining(&self) -> bool {
        matches!(self.departure, Handover::Draining(_))
    }

    /// Returns whether local VIP connections could survive a planned handover.
    pub(super) fn can_preserve_connections(&self) -> bool {
        (self.holder.held_until().is_some() || self.is_draining()) && self.backend.spares()
    }
}

/// Sends `connections` to the successor, then keepalives until the drain ends. Returns false if the
/// successor stops relaying.
async fn run_drain_protocol(mut line: Line, connections: &[Connection], flags: &RelayFlags) -> bool {
    for some in connections.chunks(CONNECTIONS_PER_MESSAGE) {
        if !line.send_handover(HandoverMessage::Runs(some.to_vec()), MESSAGE_TIMEOUT).await.unwrap_or(false) {
            return false;
        }
    }
    let mut missed = 0;
    while !flags.finished.load(Ordering::Acquire) {
        match line.send_handover(HandoverMessage::Stays, MESSAGE_TIMEOUT).await {
            Ok(true) => missed = 0,
            Ok(false) => return false,
            Err(_) if missed == 3 => return false,
            Err(_) => missed += 1,
        }
        sleep(KEEPALIVE_INTERVAL).await;
    }
    // Best effort: without this message, the successor's relay times out.
    let _ = line.send_handover(HandoverMessage::Over, MESSAGE_TIMEOUT).await;
    true
}
