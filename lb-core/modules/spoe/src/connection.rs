//! Connections to agents. Each has a task that performs the handshake, sends the queued frames in batches and
//! delivers the replies.
//!
//! In the `HELLO` handshake, lb offers its `Terms` (frame size and pipelining), and the agent's reply determines those
//! that apply. Each `NOTIFY` frame is then answered by an `ACK` with the same ID. On the wire, a frame is preceded by a
//! 4-byte length, which `max_frame_size` does not include.

use crate::frame::{self, Frame, FrameId, Status, Terms};
use lb_proxy::model::server::Server;
use lb_proxy::upstream::pool::PURGE_DELAY;
use lb_wire::net::{Buffer, Deadline, Io};
use lb_wire::thread::{self, PerThread};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Maximum number of unacknowledged frames on a connection with pipelining.
const MAX_PIPELINED: usize = 20;

/// Time that an agent has for its `HELLO`, even if the request that opened the connection stops waiting.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Time that an agent has to confirm a `DISCONNECT`.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Reason why a frame got no `ACK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The frame exceeds the size that the agent accepts.
    TooBig,
    /// The agent cancelled the processing.
    Aborted,
    /// The connection ended.
    Closed(Status),
}

/// The payload of an `ACK` frame.
pub(crate) type Reply = Result<Vec<u8>, Failure>;

/// The open connections of one engine.
pub(crate) struct Pool(PerThread<Mutex<ByServer>>);

/// One thread's connections, by the server's `uid`.
type ByServer = HashMap<usize, Vec<Weak<Connection>>>;

impl Pool {
    pub(crate) fn new() -> Self {
        Self(PerThread::new(thread::MAX_THREADS))
    }

    fn for_current_thread(&self) -> MutexGuard<'_, ByServer> {
        self.0.mine().lock()
    }

    /// Returns a connection to `server` that can take another frame.
    pub(crate) fn find(&self, server: &Arc<Server>) -> Option<Arc<Connection>> {
        self.for_current_thread().get(&server.uid)?.iter().filter_map(Weak::upgrade).find(|connection| {
            Arc::ptr_eq(&connection.server, server)
                && connection.address_changes == server.address_changes()
                && connection.lock().has_room()
        })
    }

    /// Starts the handshake on a new connection.
    pub(crate) fn add(&self, io: Io, server: &Arc<Server>, offer: Terms, hello: &[u8]) -> Arc<Connection> {
        // A connection that carries a client's address, as with `send-proxy`, serves only one frame.
        let closing = server.restricts_reuse().then_some(Status::NORMAL);
        let state = Mutex::new(State { out: hello.to_vec(), closing, ..State::default() });
        let connection = Arc::new(Connection {
            server: Arc::clone(server),
            address_changes: server.address_changes(),
            state,
        });

        let mut pool = self.for_current_thread();
        let connections = pool.entry(server.uid).or_default();
        connections.retain(|other| other.strong_count() > 0);
        connections.push(Arc::downgrade(&connection));

        let driver = Driver {
            connection: Arc::clone(&connection),
            io,
            input: Buffer::new(offer.max_frame_size + 4),
            offer,
            deadline: Deadline::default(),
            since: Instant::now(),
            is_idle: false,
        };
        lb_wire::task::spawn(driver.run());
        connection
    }
}

pub(crate) struct Connection {
    server: Arc<Server>,
    /// The server's address-change counter when the connection was opened.
    address_changes: u32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The result of the handshake, once it is complete.
    terms: Option<Terms>,
    out: Vec<u8>,
    /// The `NOTIFY` frame that waits for the handshake, which determines whether the agent accepts its size.
    pending_frame: Vec<u8>,
    /// The unacknowledged frames, each with the channel to the request that waits for its `ACK`.
    waiting: Vec<(FrameId, oneshot::Sender<Reply>)>,
    /// Set if the connection takes no more frames. It closes with this status once none is waiting.
    closing: Option<Status>,
    /// Number of frames that the connection has taken, for `max-reuse`.
    frame_count: i64,
    driver: Option<Waker>,
}

impl State {
    fn has_room(&self) -> bool {
        let capacity = if self.terms.is_some_and(|terms| terms.is_pipelined) { MAX_PIPELINED } else { 1 };
        self.closing.is_none() && self.waiting.len() < capacity
    }

    fn take_waiter(&mut self, id: FrameId) -> Option<oneshot::Sender<Reply>> {
        let index = self.waiting.iter().position(|(known, _)| *known == id)?;
        Some(self.waiting.swap_remove(index).1)
    }

    /// Moves the pending frame to the output, or fails its request if the frame is too big for the agent.
    fn send_pending_frame(&mut self, terms: Terms) {
        if self.pending_frame.len() <= terms.max_frame_size + 4 {
            self.out.extend_from_slice(&self.pending_frame);
        } else if let Some((_, waiter)) = self.waiting.pop() {
            // The request may have stopped waiting.
            let _ = waiter.send(Err(Failure::TooBig));
        }
        self.pending_frame.clear();
    }

    fn wake_driver(&mut self) {
        if let Some(driver) = self.driver.take() {
            driver.wake();
        }
    }
}

impl Connection {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sends a `NOTIFY` frame and waits for its `ACK`. Cancel safe.
    pub(crate) async fn notify(&self, id: FrameId, messages: &[u8]) -> Reply {
        let (sender, reply) = oneshot::channel();
        {
            let mut state = self.lock();
            state.waiting.push((id, sender));
            if self.server.config.max_reuse == Some(state.frame_count) {
                state.closing.get_or_insert(Status::NORMAL);
            }
            state.frame_count += 1;
            frame::write(frame::NOTIFY, id, messages, &mut state.pending_frame);
            if let Some(terms) = state.terms {
                state.send_pending_frame(terms);
            }
            state.wake_driver();
        }
        let _abandon = AbandonOnDrop { connection: self, id };
        reply.await.unwrap_or(Err(Failure::Closed(Status::IO)))
    }
}

/// Withdraws a frame whose sender has stopped waiting.
struct AbandonOnDrop<'a> {
    connection: &'a Connection,
    id: FrameId,
}

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        let mut state = self.connection.lock();
        if state.take_waiter(self.id).is_some() {
            // If the frame was sent, the agent may be stuck on it, so later frames use another connection.
            if state.terms.is_some() && state.closing.is_none() {
                state.closing = Some(Status::TIMEOUT);
            }
            state.pending_frame.clear();
            state.wake_driver();
        }
    }
}

struct Driver {
    connection: Arc<Connection>,
    io: Io,
    input: Buffer,
    offer: Terms,
    deadline: Deadline,
    /// Start of the handshake, or of the current idle period.
    since: Instant,
    is_idle: bool,
}

/// Which side closes a connection, and with which SPOP status.
#[derive(Clone, Copy)]
enum CloseReason {
    /// lb closes it, and announces that with this status.
    Local(Status),
    /// The agent has closed it.
    Remote(Status),
}

impl Driver {
    async fn run(mut self) {
        let reason = poll_fn(|cx| match self.poll(cx) {
            Ok(()) => Poll::Pending,
            Err(reason) => Poll::Ready(reason),
        })
        .await;

        let (CloseReason::Local(status) | CloseReason::Remote(status)) = reason;
        self.set_idle(false);
        let mut out = {
            let mut state = self.connection.lock();
            state.closing = Some(status);
            for (_, waiter) in state.waiting.drain(..) {
                // The request may have stopped waiting.
                let _ = waiter.send(Err(Failure::Closed(status)));
            }
            std::mem::take(&mut state.out)
        };

        // Unsent output means that the agent has stopped reading, so it would not receive a `DISCONNECT`.
        if matches!(reason, CloseReason::Local(_)) && out.is_empty() {
            frame::write_disconnect(status, &mut out);
            self.deadline.after(Instant::now(), Some(DISCONNECT_TIMEOUT));
            self.input.clear();
            if self.io.write_all(&out, &mut self.deadline).await.is_ok() && status == Status::NORMAL {
                // Give the agent time to confirm. The connection closes whatever the result is.
                let _ = self.io.read(&mut self.input, &mut self.deadline).await;
            }
        }
    }

    fn set_idle(&mut self, is_idle: bool) {
        if is_idle != self.is_idle {
            self.is_idle = is_idle;
            self.since = Instant::now();
            let idle = &self.connection.server.idle;
            if is_idle {
                idle.fetch_add(1, Relaxed)
            } else {
                idle.fetch_sub(1, Relaxed)
            };
        }
    }

    /// Performs all I/O that is possible now, and enforces the timeouts.
    fn poll(&mut self, cx: &mut Context<'_>) -> Result<(), CloseReason> {
        let connection = Arc::clone(&self.connection);
        let mut state = connection.lock();
        if !state.waiting.is_empty() {
            self.set_idle(false);
        }
        self.transfer(cx, &mut state)?;
        state.driver = Some(cx.waker().clone());
        self.set_idle(state.terms.is_some() && state.waiting.is_empty());

        let config = &connection.server.config;
        let max_idle = config.pool_max_conn.and_then(|count| u32::try_from(count).ok());
        // With `strict-maxconn`, keep no idle connection: it would occupy a slot that other threads and engines cannot
        // free.
        let max_idle = if connection.server.transport.has_strict_maxconn { Some(0) } else { max_idle };
        if self.is_idle && max_idle.is_some_and(|max| connection.server.idle.load(Relaxed) > max) {
            return Err(CloseReason::Local(Status::NORMAL));
        }

        let (timeout, status) = match (state.closing, state.terms) {
            (Some(status), _) if state.waiting.is_empty() => return Err(CloseReason::Local(status)),
            (_, None) => (HELLO_TIMEOUT, Status::TIMEOUT),
            _ if self.is_idle => (config.pool_purge_delay.unwrap_or(PURGE_DELAY), Status::NORMAL),
            _ => return Ok(()),
        };
        self.deadline.set(self.since.checked_add(timeout));
        if self.deadline.poll(cx) { Err(CloseReason::Local(status)) } else { Ok(()) }
    }

    fn transfer(&mut self, cx: &mut Context<'_>, state: &mut State) -> Result<(), CloseReason> {
        loop {
            while !state.out.is_empty() {
                match self.io.poll_write(cx, &state.out) {
                    Poll::Ready(Ok(length @ 1..)) => {
                        state.out.drain(..length);
                    }
                    Poll::Ready(_) => return Err(CloseReason::Remote(Status::IO)),
                    Poll::Pending => break,
                }
            }
            match self.io.poll_read(cx, self.input.space()) {
                Poll::Ready(Ok(length @ 1..)) => self.input.advance(length),
                Poll::Ready(_) => return Err(CloseReason::Remote(Status::IO)),
                Poll::Pending => return Ok(()),
            }
            while let Some((frame, length)) =
                frame::parse(self.input.filled(), self.offer.max_frame_size).map_err(CloseReason::Local)?
            {
                receive(frame, self.offer, state)?;
                self.input.consume(length);
            }
        }
    }
}

fn receive(frame: Frame<'_>, offer: Terms, state: &mut State) -> Result<(), CloseReason> {
    match (frame.kind, state.terms) {
        (frame::AGENT_DISCONNECT, _) => {
            return Err(CloseReason::Remote(frame::disconnect_status(frame.payload)));
        }
        (frame::AGENT_HELLO, None) => {
            let terms = offer.settle(frame.payload).map_err(CloseReason::Local)?;
            state.terms = Some(terms);
            state.send_pending_frame(terms);
        }
        (frame::ACK, Some(_)) => {
            // An unknown ID belongs to a frame that was abandoned.
            if let Some(waiter) = state.take_waiter(frame.id) {
                let reply = if frame.is_aborted { Err(Failure::Aborted) } else { Ok(frame.payload.to_vec()) };
                // The request may have stopped waiting.
                let _ = waiter.send(reply);
            }
        }
        (_, None) | (frame::AGENT_HELLO, _) => return Err(CloseReason::Local(Status::INVALID)),
        // The specification lets a peer skip unknown frames.
        _ => {}
    }
    Ok(())
}
