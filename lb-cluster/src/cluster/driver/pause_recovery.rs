//! Saves the connections of a VIP holder that was paused, for example during a snapshot of its virtual machine.
//!
//! When the node resumes, its lease has expired, and a *successor* has taken over the VIPs. For the `pause-grace`, the
//! successor *spares* the old connections, which means that it does not reset them (see `grace`). This node requests
//! that the successor relay their packets back to it. It then *drains* them, serving them to their end as after a
//! planned handover. If the successor declines, they are reset.
//!
//! Only the successor can allow the drain, because this node's clocks may have stopped. The *guard* (the VIP packet
//! filter) stays closed until it has agreed. *Protected* sessions, those with `option session-failover`, must also have
//! closed their sockets here first, because the successor may already be serving them.
//!
//! The guard also stays closed until this node has caught up, because the cluster may have banned a client meanwhile.
//! If that takes longer than `lb_vip::MAX_PAUSE`, the connections are reset.

use super::catch_up::{CatchUp, start_catch_up};
use super::context::{Context, Local};
use super::ranking::is_candidate;
use super::sessions::Sessions;
use crate::runtime::{now, since, sleep};
use crate::state::NodeId;
use lb_consensus::raft::{HandoverMessage, Node, Role, Seat, Status};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc;

const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which the successor must keep declining before that is final. After a pause of its own, it declines until
/// it has renewed its lease.
const DECLINE_TIME: Duration = Duration::from_millis(500);
const MAX_QUEUED_RESPONSES: usize = 8;
pub(super) const TAKEN_OVER: &str = "another node has taken over the VIPs";

#[derive(Default)]
pub(super) struct PauseRecovery {
    /// Set while this node tries to keep the connections of its expired lease.
    attempt: Option<Attempt>,
}

/// The end of a recovery.
pub(super) enum Outcome {
    /// The connections of the lease of this term may drain.
    Spared(u64),
    /// The connections must be reset.
    Declined,
}

/// The state of a node that keeps its connections behind the closed guard.
struct Attempt {
    /// The term of the expired lease.
    term: u64,
    /// The holder's responses. Dropping the receiver ends the requests.
    responses: mpsc::Receiver<Response>,
    /// The holder that has spared the connections.
    successor: Option<NodeId>,
    /// Started when `successor` accepts.
    catch_up: Option<CatchUp>,
    /// Whether another node is known to have held the VIPs since `term`.
    is_superseded: bool,
}

enum Response {
    Accepted(NodeId),
    Declined,
}

impl PauseRecovery {
    /// Starts searching for a successor, after the lease of `term` has expired.
    pub(super) fn start(&mut self, cx: &mut Context, status: &Status, term: u64, grace: Duration) {
        if grace.is_zero() || !cx.config.backend.guards_all_vips() {
            return;
        }
        let (sender, responses) = mpsc::channel(MAX_QUEUED_RESPONSES);
        for seat in status.seats.iter().filter(|seat| is_candidate(seat, status)) {
            cx.tasks.spawn(request_relay(Arc::clone(&cx.node), seat.clone(), term, sender.clone()));
        }
        self.attempt =
            Some(Attempt { term, responses, successor: None, catch_up: None, is_superseded: false });
    }

    /// Returns the holder to which this node hands its protected sessions, until the drain starts.
    pub(super) fn successor(&self) -> Option<NodeId> {
        self.attempt.as_ref()?.successor
    }

    pub(super) fn is_running(&self) -> bool {
        self.attempt.is_some()
    }

    /// Forgets the recovery, because its connections have been reset.
    pub(super) fn abandon(&mut self) {
        self.attempt = None;
    }

    pub(super) fn advance(&mut self, cx: &mut Context, status: &Status) -> Option<Outcome> {
        let attempt = self.attempt.as_mut()?;
        let term = attempt.term;
        let earlier_successor = attempt.successor;
        let holder = cx.node.holder();
        attempt.is_superseded |=
            holder.is_some_and(|holder| holder.node != status.node && holder.term >= term);
        while let Ok(response) = attempt.responses.try_recv() {
            match response {
                Response::Accepted(successor) => {
                    attempt.successor = Some(successor);
                    attempt.is_superseded = true;
                }
                Response::Declined => {
                    self.attempt = None;
                    return Some(Outcome::Declined);
                }
            }
        }

        let successor = attempt.successor;
        if successor != earlier_successor {
            attempt.catch_up = Some(start_catch_up(cx, status, successor));
            return None;
        }

        // Wait until this node has caught up, and all protected sessions have closed their sockets (are detached).
        let has_caught_up = attempt.catch_up.as_ref().is_some_and(CatchUp::is_done);
        if !has_caught_up || has_attached_sessions(cx) {
            return None;
        }

        // `is_degraded` is true whenever the backend can serve, even with failing checks. Without a carrier or a guard
        // it cannot, and relayed clients would wait instead of being reset.
        if !cx.config.backend.is_degraded() {
            return None;
        }
        self.attempt = None;
        Some(Outcome::Spared(term))
    }

    /// Ends the recovery because this node reacquires the VIPs. Its connections continue, unless another node has held
    /// the VIPs in between and has not spared them.
    pub(super) fn cancel(&mut self, cx: &mut Context, local: Local, sessions: &mut Sessions) {
        let Some(attempt) = self.attempt.take() else { return };
        let were_spared = attempt.successor.is_some() && !has_attached_sessions(cx);
        if attempt.is_superseded && !were_spared {
            sessions.reset_connections(cx, TAKEN_OVER);
        } else if local.holds_alone {
            sessions.record_reacquisition_alone();
        }
    }
}

/// Returns whether a protected session still has its sockets on this node.
fn has_attached_sessions(cx: &Context) -> bool {
    let sessions = &cx.config.flags.sessions;
    sessions.protected.load(Relaxed) > sessions.detached.load(Relaxed)
}

/// Repeatedly requests that one peer relay the connections of the lease of `term`, until `responses` is closed. The
/// requests also show a successor that this node is still running.
async fn request_relay(node: Arc<Node>, seat: Seat, term: u64, responses: mpsc::Sender<Response>) {
    let peer = seat.node;
    let mut urgent_line = node.urgent_line(peer, seat.member.clone());
    let mut ordinary_line = node.line(peer, seat.member);
    let mut is_slow = false;
    let mut first_decline = None;
    while !responses.is_closed() {
        // A peer that has yet to acquire the VIPs may accept a later request.
        let is_peer_holder = node.holder().is_some_and(|holder| holder.node == peer && holder.term >= term);

        // The urgent line to the peer resists packet loss, but its responses count as contact with a quorum. That would
        // keep a leader in office that is too slow to renew its lease, so a slow leader uses the ordinary line.
        let line =
            if is_slow && node.status().role == Role::Leader { &mut ordinary_line } else { &mut urgent_line };
        let sent = now();
        let result = line.send_handover(HandoverMessage::Returns, REQUEST_TIMEOUT).await;
        if let Ok(is_accepted) = result {
            is_slow = !is_accepted && since(sent) > node.timing(Role::Leader).heartbeat;
        }

        let response = match result {
            Ok(true) => Some(Response::Accepted(peer)),
            Ok(false) if is_peer_holder => {
                let began = *first_decline.get_or_insert_with(now);
                (since(began) >= DECLINE_TIME).then_some(Response::Declined)
            }
            Ok(false) | Err(_) => None,
        };
        if let Some(response) = response {
            // If the queue is full, the next request yields the response again.
            let _ = responses.try_send(response);
        }
        sleep(REQUEST_INTERVAL).await;
    }
}
