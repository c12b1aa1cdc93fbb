//! The task that accompanies one TCP session with `option session-failover`, so that another node can continue it.
//!
//! A traffic thread relays the session's bytes. Its *supervisor* has the privileged *agent* read the TCP state of both
//! sockets, and publishes that *record* to the other nodes. It then keeps the record's *positions* up to date, which
//! count the bytes read from each side. Arrays of two have the client's side first, and then the server's.
//!
//! When the VIPs move, the supervisor suspends the relaying, and *freezes* the sockets so that they ignore all packets.
//! It then sends the record and the undelivered bytes (*backlogs*) to the new holder.
//!
//! A node is *returning* if it has lost the VIPs during a pause of its machine. The new holder may already serve the
//! session, so the sockets must be gone before the *guard*, the VIP packet filter, opens for this node's other
//! connections.

use super::list::MAX_CONTEXT_SIZE;
use super::messages::{Entry, Key, Session, Transfer};
use super::transfer_queue::Recoveries;
use super::{Shared, takeover};
use lb_vip::kernel::sessions::queued_bytes;
use lb_vip::kernel::sessions::record::Record;
use lb_vip::kernel::sessions::wire::{MAX_SESSIONS, Queues, Reply, Request, detach};
use lb_wire::lease::failover::{Position, SIDES, Started, Supervision, Suspended, opposite};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{SemaphorePermit, oneshot, watch};
use tokio::time::{sleep, timeout};

/// Timeout for the agent to read a new session's state. The session is then reset, because the agent could still put
/// its sockets into repair mode while they are in use.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two updates of a record.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Time for the kernel to finish with the packets that passed a socket's filter before it was frozen.
const FREEZE_DELAY: Duration = Duration::from_millis(5);
/// Time for which frozen sockets stay open after this node has lost the VIPs. Until the guard blocks the VIPs, the
/// kernel would answer packets for a closed socket with a reset.
const GUARD_DELAY: Duration = Duration::from_millis(250);
/// Maximum time for which a closed session stays listed while the kernel sends its last bytes.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Sockets = [Arc<TcpStream>; 2];

/// The supervisor's end of a [`Supervision`].
pub(super) struct Control {
    positions: watch::Receiver<[Position; 2]>,
    /// Requests that the traffic thread stops relaying. The inner sender carries its reply.
    suspension: oneshot::Sender<oneshot::Sender<Suspended>>,
}

impl Control {
    pub(super) fn new(positions: [Position; 2]) -> (Self, Supervision) {
        let (reports, positions) = watch::channel(positions);
        let (suspension, requests) = oneshot::channel();
        (Self { positions, suspension }, Supervision { positions: reports, suspension: requests })
    }
}

/// A session whose record is published.
pub(super) struct Supervisor {
    pub(super) shared: Arc<Shared>,
    pub(super) id: u64,
    /// The uninterrupted period of serving the VIPs in which the session started on this node. It is `None` if this
    /// node had already lost the VIPs.
    pub(super) term: Option<u64>,
    pub(super) session: Session,
}

/// Supervises a new session if another node could continue it.
pub(super) async fn start(shared: Arc<Shared>, started: Started) {
    let Started { context, sockets, read, buffered, reply } = started;
    let id = shared.agent.new_id();
    let described = if shared.flags.sessions.protected.load(Relaxed) >= MAX_SESSIONS as u64 {
        Ok(Reply::Failed(format!("this node already has {MAX_SESSIONS} such sessions")))
    } else if !postcard::to_allocvec(&context).is_ok_and(|encoded| encoded.len() <= MAX_CONTEXT_SIZE) {
        Ok(Reply::Failed(format!("the client's PROXY header exceeds {MAX_CONTEXT_SIZE} bytes")))
    } else {
        let fds = sockets.each_ref().map(AsFd::as_fd);
        timeout(DESCRIPTION_TIMEOUT, shared.agent.call(id, Request::RegisterSession, &fds))
            .await
            .map(|(reply, _)| reply)
    };

    // The traffic thread waits for `reply`. With `None`, the session runs without failover, and if `reply` is dropped,
    // it is reset. Sending fails if the session has been cancelled meanwhile, and its supervisor then ends at once.
    match described {
        Ok(Reply::Described(legs)) => {
            let (control, supervision) = Control::new(Default::default());
            let _ = reply.send(Some(supervision));
            let session = Session { record: Record::new(legs, buffered).rewound(read), context };
            return Supervisor::new(shared, id, session).run(sockets, control).await;
        }
        Ok(other) => {
            let _ = reply.send(None);
            shared.flags.sessions.unprotected.inc();
            if let Reply::Failed(cause) = other
                && shared.is_holder()
            {
                shared.raise_problem(format!(
                    "sessions to {}/{} would not survive this node: {cause}.",
                    context.backend, context.server
                ));
            }
        }
        Err(_) => drop(reply),
    }
    drop(sockets);
    shared.agent.release(id).await;
}

impl Supervisor {
    /// Counts the session as protected, and publishes its record. [`Self::end`] undoes both.
    pub(super) fn new(shared: Arc<Shared>, id: u64, session: Session) -> Self {
        shared.flags.sessions.protected.fetch_add(1, Relaxed);
        let supervisor = Self { term: shared.lease.current_term(), shared, id, session };
        supervisor.publish(supervisor.session.record.positions);
        supervisor
    }

    pub(super) fn has_lease(&self) -> bool {
        self.term.is_some() && self.shared.lease.current_term() == self.term
    }

    fn session_at(&self, positions: [Position; 2]) -> Session {
        Session { record: Record { positions, ..self.session.record }, context: self.session.context.clone() }
    }

    pub(super) fn publish(&self, positions: [Position; 2]) {
        if self.has_lease() {
            self.shared.publish([(
                Key::Session(self.id),
                Some(Entry::Session(Box::new(self.session_at(positions)))),
            )]);
        }
    }

    pub(super) async fn end(&self) {
        self.shared.publish([(Key::Session(self.id), None)]);
        self.shared.agent.release(self.id).await;

        // A returning node opens its guard when `protected` reaches zero. Closing sockets that the agent was still
        // rebuilding sends resets, which the guard must block, so first wait until the agent has closed them.
        let is_returning = self.shared.role.borrow().is_returning;
        if is_returning {
            self.shared
                .agent
                .call(self.shared.agent.new_id(), Request::CloseSocketCopies(self.id), &[])
                .await;
        }
        self.shared.flags.sessions.protected.fetch_sub(1, Relaxed);
    }

    /// Supervises the session until it is handed over, this node loses the VIPs, or the session ends.
    pub(super) async fn run(self, sockets: Sockets, control: Control) {
        let positions = control.positions.clone();
        let mut moved = None;
        if let Some((suspended, permit)) = self.publish_until_suspended(&sockets, control).await {
            moved = Box::pin(self.hand_over(&sockets, suspended, permit)).await;
            if moved.is_none() && self.has_lease() {
                self.shared.flags.sessions.reset.inc();
                self.shared.raise_problem("reset sessions that this node could not hand over.".to_owned());
                tokio::spawn(takeover::reset(
                    Arc::clone(&self.shared),
                    self.session_at(*positions.borrow()).record,
                ));
            }
        } else if !self.has_lease() {
            // The next holder continues the session, so the client and the server must receive no FIN or reset.
            self.call(Request::Freeze, &sockets).await;
            sleep(GUARD_DELAY).await;
        } else if positions.borrow().iter().all(|position| position.is_closed) {
            // Both sides have closed. Keep the record published while the kernel sends the last bytes. After the
            // timeout, the kernel keeps sending, but the session would no longer survive a failover.
            let _ = timeout(DELIVERY_TIMEOUT, self.wait_unless_returning(wait_until_acknowledged(&sockets)))
                .await;
        }

        // The holder may be serving the session, so the sockets must be gone when the guard opens.
        if self.shared.role.borrow().is_returning {
            disconnect(&sockets);
        }
        drop(sockets);
        self.end().await;
        if let Some((moved, recoveries)) = moved {
            recoveries.wait().await;
            // The session's task may have ended with the lease.
            let _ = moved.send(());
        }
    }

    /// Waits for `end`, but stops early if this node returns from a pause and must close the sockets.
    async fn wait_unless_returning(&self, end: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = end => {}
            () = self.shared.wait_for_role(|role| role.is_returning) => {}
        }
    }

    /// Keeps the published record up to date. Once the transfer queue has room for the session, suspends it, and
    /// returns its state with the queue's permit. Returns `None` if the session ends on this node instead.
    async fn publish_until_suspended(
        &self,
        sockets: &Sockets,
        control: Control,
    ) -> Option<(Suspended, SemaphorePermit<'_>)> {
        let Control { mut positions, mut suspension } = control;
        let mut refresh = pin!(async {
            while positions.changed().await.is_ok() {
                self.publish(*positions.borrow_and_update());
                sleep(REFRESH_INTERVAL).await;
            }
        });
        let permit = tokio::select! {
            biased;
            () = suspension.closed() => return None,
            () = &mut refresh => return None,
            _ = self.keep_sockets_while_replicated(sockets) => return None,
            permit = self.shared.transfer_queue.wait_for_turn(sockets) => permit,
        };

        let (request, suspended) = oneshot::channel();
        suspension.send(request).ok()?;
        let suspended = suspended.await.ok().zip(permit);
        if suspended.is_none() {
            // The session cannot be transferred, so it runs to its end on this node.
            self.wait_unless_returning(refresh).await;
        }
        suspended
    }

    /// Lets the agent keep the sockets open only while another node has the record. Otherwise the death of the worker
    /// must reset the session.
    async fn keep_sockets_while_replicated(&self, sockets: &Sockets) -> Option<()> {
        let mut subscribers = self.shared.subscribers.subscribe();
        loop {
            subscribers.wait_for(|peers| peers.is_empty()).await.ok()?;
            self.shared
                .agent
                .call(self.shared.agent.new_id(), Request::CloseSocketCopies(self.id), &[])
                .await;
            subscribers.wait_for(|peers| !peers.is_empty()).await.ok()?;
            self.call(Request::KeepSocketCopies(self.id), sockets).await;
        }
    }

    /// Freezes the sockets and transfers the session to the new holder. On success, returns the channel that notifies
    /// the traffic thread of the move, and the recoveries that must finish first.
    async fn hand_over(
        &self,
        sockets: &Sockets,
        suspended: Suspended,
        permit: SemaphorePermit<'_>,
    ) -> Option<(oneshot::Sender<()>, Recoveries)> {
        self.call(Request::Freeze, sockets).await?;
        sleep(FREEZE_DELAY).await;
        let queues = detach(self.call(Request::Dump, sockets).await?.pop()?).ok()?;
        let transfer = build_transfer(self.session.clone(), suspended.positions, suspended.buffered, queues);

        let is_returning = self.shared.role.borrow().is_returning;
        let recoveries = if is_returning {
            drop(permit);
            self.deliver_detached(transfer, sockets).await
        } else {
            self.shared.transfer_queue.deliver(transfer, sockets.clone()).await
        };
        Some((suspended.moved, recoveries?))
    }

    /// Disconnects the sockets and then delivers `transfer`, so that the guard can open for the other connections
    /// during the delivery. The transfer may wait without a permit, because disconnecting frees as much memory as it
    /// occupies.
    async fn deliver_detached(&self, transfer: Transfer, sockets: &Sockets) -> Option<Recoveries> {
        let detached = &self.shared.flags.sessions.detached;
        disconnect(sockets);
        detached.fetch_add(1, Relaxed);

        let size: usize = transfer.backlogs.iter().map(|backlog| backlog.bytes.0.len()).sum();
        let _permit = self.shared.transfer_queue.reserve(size).await;
        let recoveries = self.shared.transfer_queue.deliver(transfer, sockets.clone()).await;
        detached.fetch_sub(1, Relaxed);
        recoveries
    }

    async fn call(&self, request: Request, sockets: &Sockets) -> Option<Vec<std::os::fd::OwnedFd>> {
        let (reply, fds) = self
            .shared
            .agent
            .call(self.shared.agent.new_id(), request, &sockets.each_ref().map(AsFd::as_fd))
            .await;
        matches!(reply, Reply::Done).then_some(fds)
    }
}

fn disconnect(sockets: &Sockets) {
    for socket in sockets {
        lb_wire::sys::disconnect(socket.as_fd());
    }
}

/// Joins, for each direction, the receiver's send queue, the proxy's buffer and the sender's receive queue.
/// `session` has the positions with which it started on this node.
fn build_transfer(
    mut session: Session,
    read: [Position; 2],
    buffered: [Vec<u8>; 2],
    mut queues: [Queues; 2],
) -> Transfer {
    let mut backlogs = SIDES.map(|sender| std::mem::take(&mut queues[opposite(sender)].unacknowledged));
    for sender in SIDES {
        let backlog = &mut backlogs[sender];
        let unread = &queues[sender].unread;
        for bytes in [&buffered[sender], &unread.0] {
            backlog.bytes.0.extend_from_slice(bytes);
            backlog.unsent += bytes.len();
        }
        let position = &mut session.record.positions[sender];
        *position = frozen_position(*position, read[sender], &queues[sender]);
    }
    Transfer { session, backlogs }
}

/// Returns the position after the receive queue of a frozen socket. A socket that was rebuilt beyond the peer's FIN
/// never reports that FIN, so only the `initial` position has it.
fn frozen_position(initial: Position, read: Position, queues: &Queues) -> Position {
    Position {
        bytes: read.bytes + queues.unread.0.len() as u64,
        is_closed: initial.is_closed || queues.is_closed,
    }
}

/// Waits until at most the FINs are unacknowledged.
async fn wait_until_acknowledged(sockets: &Sockets) {
    while sockets.iter().any(|socket| queued_bytes(socket).unacknowledged > 1) {
        sleep(REFRESH_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::blob::Blob;

    #[test]
    fn a_half_close_survives_a_second_move() {
        let open = Position { bytes: 5, is_closed: false };
        let closed = Position { bytes: 5, is_closed: true };
        let established =
            Queues { unread: Blob(Vec::new()), is_closed: false, unacknowledged: Default::default() };
        assert_eq!(frozen_position(closed, closed, &established), closed);
        assert_eq!(frozen_position(open, open, &established), open);
    }
}
