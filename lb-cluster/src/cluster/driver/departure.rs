//! Outgoing side of a planned handover that preserves connections.
//!
//! The holder requests relaying from its successor, releases the VIPs and keeps serving its
//! established connections. The successor forwards their packets (`vip::kernel::relay`).

use super::Driver;
use crate::raft::{Line, Status, Word};
use crate::runtime::{self, now, since, sleep};
use crate::state::NodeId;
use crate::vip::kernel::{Connection, MOST};
use lb_core::process::Severity;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Timeout for the successor to confirm that it will relay.
const ASKED: Duration = Duration::from_millis(400);
/// Interval between drain extensions, and (below) the length of each extension.
const EVERY: Duration = Duration::from_millis(300);
const TIME: Duration = Duration::from_secs(1);
/// Time after a handover during which new connections are still accepted, while clients learn the
/// new holder.
const HEARD: Duration = Duration::from_millis(400);
/// Time allowed for TCP handshakes in progress to complete once new connections are refused.
const HANDSHAKE: Duration = Duration::from_millis(30);
/// Maximum time to wait for another node to acquire the VIPs.
const SUCCESSION: Duration = Duration::from_secs(10);
/// Interval between keepalives to the successor while draining, and (below) the timeout per
/// message.
const REMINDER: Duration = Duration::from_millis(300);
const LIMIT: Duration = Duration::from_secs(1);
/// Maximum number of connections listed in one message.
const TOGETHER: usize = 1000;

/// State of an outgoing planned handover.
#[derive(Debug, Default)]
pub(super) enum Departure {
    /// No handover is in progress.
    #[default]
    None,
    /// Waiting for the successor to confirm that it will relay.
    Asks(NodeId, Instant, oneshot::Receiver<bool>),
    /// Negotiation is complete. Contains the node that will relay, if any.
    Answered(Option<NodeId>),
    /// The VIPs have been released and existing connections are draining.
    Drains(Drain),
}

/// State of the connections that remain on this node after it has released the VIPs.
#[derive(Debug)]
pub(super) struct Drain {
    to: NodeId,
    term: u64,
    begun: Instant,
    prolonged: Instant,
    /// Time at which another node was observed to hold the VIPs.
    moved: Option<Instant>,
    /// Time at which this node stopped accepting new connections.
    refused: Option<Instant>,
    talk: Option<Arc<Talk>>,
}

/// Flags shared between the driver and the task that communicates with the successor.
#[derive(Debug, Default)]
struct Talk {
    /// Set by the driver when the drain has ended.
    over: AtomicBool,
    /// Set when the successor has stopped relaying or is unreachable.
    lost: AtomicBool,
}

impl Driver {
    /// Advances relay negotiation with the successor and returns whether the VIPs can be released.
    pub(super) fn is_ready_to_leave(&mut self, status: &Status) -> bool {
        if self.holder.held_until().is_none() || self.stopping.is_some() {
            return true;
        }
        let is_settling = self.is_settling();
        match &mut self.departure {
            Departure::None if is_settling => false,
            Departure::None => {
                let places = if self.hands.spares() { self.hands.places() } else { Vec::new() };
                let to = self.successor(status).filter(|_| !places.is_empty());
                let line = to.and_then(|to| Some((to, self.line_to(to, status)?)));
                let Some((to, mut line)) = line else {
                    self.departure = Departure::Answered(None);
                    return true;
                };
                let (answer, answered) = oneshot::channel();
                self.words.spawn(async move {
                    let relays = line.depart(Word::Leaves(places), ASKED).await;
                    // The driver may have dropped the receiver.
                    let _ = answer.send(relays.unwrap_or(false));
                });
                self.departure = Departure::Asks(to, now(), answered);
                false
            }
            Departure::Asks(to, begun, answer) => {
                let answer = match answer.try_recv() {
                    Ok(relays) => relays,
                    Err(oneshot::error::TryRecvError::Empty) if since(*begun) < ASKED => return false,
                    Err(_) => false,
                };
                let to = *to;
                // Leadership must go to the node that relays, not to the one that acknowledged most
                // recently.
                self.chosen = answer.then_some(to).or(self.chosen);
                self.departure = Departure::Answered(answer.then_some(to));
                true
            }
            Departure::Answered(_) | Departure::Drains(_) => true,
        }
    }

    fn line_to(&self, to: NodeId, status: &Status) -> Option<Line> {
        let seat = status.seats.iter().find(|seat| seat.node == to)?;
        Some(self.node.line(to, seat.member.clone()))
    }

    /// Returns whether the successor has agreed to relay.
    pub(super) fn may_drain(&self) -> bool {
        matches!(self.departure, Departure::Answered(Some(_)))
    }

    /// Releases the VIPs while keeping their established connections alive.
    pub(super) fn drain(&mut self, status: &Status) {
        let Departure::Answered(Some(to)) = self.departure else { return };
        let begun = now();
        self.hands.drain(begun + TIME);
        self.departure = Departure::Drains(Drain {
            to,
            term: status.term,
            begun,
            prolonged: begun,
            moved: None,
            refused: None,
            talk: None,
        });
    }

    /// Cancels any drain because this node has reacquired the VIPs.
    pub(super) fn returned(&mut self) {
        if let Departure::Drains(Drain { talk: Some(talk), .. }) = &self.departure {
            talk.over.store(true, Ordering::Release);
        }
        self.hands.refuse(false);
        self.departure = Departure::None;
    }

    /// Advances the drain: extends it, stops accepting, reports connections to the successor, and
    /// ends it.
    pub(super) fn follow_departure(&mut self, status: &Status) {
        let is_held = self.holder.held_until().is_some();
        let leaves = self.leaving == Some(status.term) || self.abstains || self.retires.is_some();
        let relays = !self.relays.is_empty();
        match &mut self.departure {
            Departure::Answered(_) if !is_held || !leaves => self.departure = Departure::None,
            Departure::Drains(drain) => {
                let holder = self.node.holder();
                if drain.moved.is_none() && holder.is_some_and(|holder| holder.term > drain.term) {
                    drain.moved = Some(now());
                }
                if since(drain.prolonged) >= EVERY {
                    drain.prolonged = now();
                    self.hands.drain(drain.prolonged + TIME);
                }
                match (drain.moved, drain.refused, &drain.talk) {
                    (Some(moved), None, _) if since(moved) >= HEARD => {
                        drain.refused = Some(now());
                        self.hands.refuse(true);
                    }
                    (_, Some(refused), None) if since(refused) >= HANDSHAKE => self.name_connections(status),
                    (_, _, Some(talk)) if talk.lost.load(Ordering::Acquire) => {
                        self.end_departure(
                            "the node that has the addresses now does not send its packets on",
                        );
                    }
                    (_, _, Some(_)) if self.hands.running() == 0 && !relays => {
                        self.end_departure("");
                    }
                    (None, ..) if since(drain.begun) >= SUCCESSION => {
                        self.end_departure("no other node has taken the addresses");
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Sends the list of draining connections to the successor and starts the keepalives.
    fn name_connections(&mut self, status: &Status) {
        let relayed = self.relayed();
        let Departure::Drains(drain) = &mut self.departure else { return };
        let talk = Arc::<Talk>::default();
        drain.talk = Some(Arc::clone(&talk));
        let to = drain.to;
        let Some(line) = self.line_to(to, status) else {
            talk.lost.store(true, Ordering::Release);
            return;
        };
        let count = self.hands.running();
        if count > 0 {
            let text = format!(
                "{count} connections to {} run on at this node; {} sends their packets here.",
                self.addresses,
                status.name(to)
            );
            self.events.tell(Severity::Notice, text);
        }
        let list = self.hands.lister();
        self.words.spawn(async move {
            let mut connections = runtime::aside(list).await;
            connections.extend(relayed);
            connections.truncate(MOST);
            if !tell(line, &connections, &talk).await {
                talk.lost.store(true, Ordering::Release);
            }
        });
    }

    /// Ends the drain and cuts off any remaining connections, logging `why`.
    fn end_departure(&mut self, why: &str) {
        if let Departure::Drains(drain) = std::mem::take(&mut self.departure) {
            let left = self.hands.running();
            if left > 0 {
                let text = format!("{left} connections to {} are closed: {why}.", self.addresses);
                self.events.tell(Severity::Warning, text);
            }
            if let Some(talk) = drain.talk {
                talk.over.store(true, Ordering::Release);
            }
            self.hands.close();
            self.hands.remove();
            self.hands.refuse(false);
        }
    }

    /// Returns whether connections to released VIPs are still draining.
    pub(super) fn drains(&self) -> bool {
        matches!(self.departure, Departure::Drains(_))
    }

    /// Returns whether local VIP connections could survive a planned handover.
    pub(super) fn may_spare(&self) -> bool {
        (self.holder.held_until().is_some() || self.drains()) && self.hands.spares()
    }
}

/// Sends `connections` to the successor, then keepalives until the drain ends. Returns false if the
/// successor stops relaying.
async fn tell(mut line: Line, connections: &[Connection], talk: &Talk) -> bool {
    for some in connections.chunks(TOGETHER) {
        if !line.depart(Word::Runs(some.to_vec()), LIMIT).await.unwrap_or(false) {
            return false;
        }
    }
    let mut missed = 0;
    while !talk.over.load(Ordering::Acquire) {
        match line.depart(Word::Stays, LIMIT).await {
            Ok(true) => missed = 0,
            Ok(false) => return false,
            Err(_) if missed == 3 => return false,
            Err(_) => missed += 1,
        }
        sleep(REMINDER).await;
    }
    // Best effort: without this message, the successor's relay times out.
    let _ = line.depart(Word::Over, LIMIT).await;
    true
}
