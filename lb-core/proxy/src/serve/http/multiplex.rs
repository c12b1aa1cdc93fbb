//! HTTP/2 client connections. One task performs the connection's I/O, and each stream gets its own
//! task that runs the same exchange code as HTTP/1.

use super::client::Client;
use super::exchange::serve_stream;
use super::private::PrivatePool;
use super::work::{self, Work, give_large, take_large};
use crate::base::http::error_reason::ErrorReason;
use crate::base::peeked::Peeked;
use crate::base::table::Event;
use crate::model::exchange::{Cause, Exchange, Phase, Session, Times};
use crate::model::log;
use crate::model::plan::Plan;
use crate::model::plan::current::{self, on_plan};
use crate::model::proxy::{Listener, ProxyStats};
use crate::serve::delivery;
use crate::serve::trace;
use haproxy_cfg_parser::model::Timeouts;
use lb_wire::http::defect::Defect;
use lb_wire::http::h2::{IdlePing, Liveness, Shared};
use lb_wire::http::{Link, h1};
use lb_wire::lease::LeaseTerm;
use lb_wire::net::{Buffer, Deadline, Io};
use lb_wire::process::shortage;
use lb_wire::thread::{self, PhaseWatch, phase, watch_phase};
use std::future::{Future, poll_fn};
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

/// Maximum frame size, including the 9-byte frame header.
const MAX_FRAME_LEN: usize = 16_384 + 9;

/// Idle time after which a draining connection sends GOAWAY without waiting for another request. A GOAWAY that directly
/// follows a response makes some clients fail the request that they have just queued.
const GOAWAY_IDLE_TIME: Duration = Duration::from_millis(500);

/// Time for which a multiplexed connection still takes requests after it has noticed a handover of its VIP or
/// a soft stop. The client may have sent them before it received GOAWAY.
pub(super) const HANDOVER_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// An HTTP/2 client connection and the state that its streams inherit.
struct H2Client {
    io: Io,
    deadline: Deadline,
    session: Box<Session>,
    private: PrivatePool,
    plan: Arc<Plan>,
    /// The protocol state, which the tasks of the streams also lock.
    shared: Shared,
    /// Number of glitches (tolerated protocol violations) already added to the stick counters.
    glitches: u32,
    /// Received bytes of incomplete frames. Unallocated while there are none.
    input: Buffer,
    /// Whether the client has closed its sending side.
    has_input_ended: bool,
    lease_term: Option<Arc<LeaseTerm>>,
    /// Arrival time of the last request, or the accept time before the first.
    last_request_at: Instant,
    /// Time since which no stream has been active.
    idle_since: Option<Instant>,
    /// Time since which the socket has accepted none of the pending output.
    stalled_since: Option<Instant>,
    ping: Option<Box<IdlePing>>,
    /// Timer for the delayed RST_STREAM of a stream whose response ended before its request body did. It also times
    /// [`GOAWAY_IDLE_TIME`].
    reset_timer: Option<Box<Deadline>>,
    /// Timer for [`HANDOVER_GRACE_PERIOD`].
    handover_timer: Option<Box<Deadline>>,
    /// Statistics of the frontend that accepted the connection.
    stats: Option<Arc<ProxyStats>>,
    /// Registration that wakes this connection's task when the process pauses, resumes, starts a soft stop
    /// or stops.
    _phase_watch: PhaseWatch,
}

/// A newly opened stream, with the state that its task needs.
pub(super) struct NewStream {
    pub(super) link: Link,
    pub(super) session: Box<Session>,
    pub(super) private: PrivatePool,
    pub(super) plan: Arc<Plan>,
    pub(super) lease_term: Option<Arc<LeaseTerm>>,
    /// The connection options of the request, or `None` if its head is invalid.
    pub(super) head: Option<h1::Connection>,
    /// Arrival time of the previous request.
    pub(super) since: Instant,
    /// Working memory that holds the decoded request head.
    pub(super) work: Box<Work>,
}

/// Counts and logs a malformed request.
#[cold]
pub(super) fn log_malformed(session: &mut Session, defect: Defect) {
    let Some(frontend) = Listener::serving(&mut session.listener) else { return };
    let times = Times::begin(session.accepted, session.accepted_at);
    let mut exchange = Exchange::new(Box::new(session.clone()), frontend, times);
    exchange.termination.cause = Cause::Proxy;
    exchange.termination.phase = Phase::Request;
    let reason = ErrorReason::InvalidRequest(defect);
    exchange.error_reason = Some(reason);
    exchange.count_tracked(&[(Event::Request, 1), (Event::Error, 1)]);
    delivery::count_rejection(&exchange.frontend, Some(session), delivery::Rejection::Invalid(&reason));

    // Setting `peeked` marks the exchange as having no valid HTTP request, as in a TCP session.
    // HTTP sample fetches in the log format then return no value.
    exchange.peeked = Some(Box::new(Peeked::new(Buffer::none())));
    let now = Instant::now();
    exchange.notify_observers(now);
    log::emit(&exchange, now, &mut Vec::new());
    trace::end_as_rejected(&mut exchange, &reason.to_string());
}

/// Serves HTTP/2 streams until the connection closes or, for a connection to a VIP, this node's lease on
/// that VIP (`lease_term`) ends. The future is boxed to keep the tasks of HTTP/1 connections small.
pub(super) fn serve(
    client: Client,
    lease_term: Option<LeaseTerm>,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    match begin(client, lease_term) {
        Some(multiplex) => Box::pin(multiplex.run()),
        None => Box::pin(std::future::ready(())),
    }
}

/// Converts a client connection to HTTP/2. Returns `None` if `client` is already an HTTP/2 stream, or if a
/// running request holds its session.
fn begin(client: Client, lease_term: Option<LeaseTerm>) -> Option<H2Client> {
    let Client {
        link: Link::Own(io), deadline, session: Some(mut session), plan, received, phase_watch, ..
    } = client
    else {
        return None;
    };

    let mut input = Buffer::none();
    if let Some(received) = received {
        input = take_large();
        input.fill(received.bytes.filled());
        received.count_tcp_session();
    }

    // No HTTP/2 stream may count as the connection's first request, so start the count at 1 or more. This
    // affects `http-reuse safe` and `http_first_req`.
    session.requests = session.requests.max(1);
    let shared = match session.listener.reverse_http {
        // Reverse HTTP: lb opened this connection, but acts as the HTTP/2 server.
        Some(_) => Shared::to_client(plan.http2),
        None => Shared::new(plan.http2),
    };
    session.shared = Some(shared.clone());
    session.vars.share();
    Some(H2Client {
        io,
        deadline,
        private: PrivatePool::default(),
        shared,
        glitches: 0,
        input,
        has_input_ended: false,
        lease_term: lease_term.map(Arc::new),
        last_request_at: session.accepted,
        idle_since: Some(Instant::now()),
        stalled_since: None,
        ping: session.listener.idle_ping.map(IdlePing::new),
        reset_timer: None,
        handover_timer: None,
        stats: None,
        session,
        plan,
        _phase_watch: phase_watch,
    })
}

#[cold]
fn start_handover_timer() -> Box<Deadline> {
    let mut timer = Box::<Deadline>::default();
    timer.after(Instant::now(), Some(HANDOVER_GRACE_PERIOD));
    timer
}

impl H2Client {
    // Not an `async fn`, because its future would hold two copies of `self` and so enlarge every
    // connection's task.
    fn run(self) -> impl Future<Output = ()> + Send {
        let mut this = self;
        async move {
            if let Some(frontend) = Listener::serving(&mut this.session.listener) {
                frontend.stats.counters.mine().h2sess.inc();
                this.stats = Some(Arc::clone(&frontend.stats));
            }
            // Process the frames that arrived with the preface, since no more data may follow for a
            // while.
            let must_close = this.process_frames().is_break();
            poll_fn(|cx| {
                let polled = if must_close { Poll::Ready(()) } else { this.poll(cx) };
                if let Some(stats) = &this.stats {
                    let mut connection = this.shared.lock();
                    let counters = stats.counters.mine().protocols();
                    // Update the HTTP/2 statistics. The second call records that the connection has closed.
                    connection.report(counters, false);
                    if polled.is_ready() {
                        connection.report(counters, true);
                    }
                }
                polled
            })
            .await;

            if this.input.capacity() > MAX_FRAME_LEN {
                give_large(std::mem::replace(&mut this.input, Buffer::none()));
            }
            if this.has_ended_cleanly() && this.io.is_delivering() {
                // Keep the socket open until the client has all data. Its WINDOW_UPDATE frames would otherwise reach a
                // closed socket and cause a reset.
                let delivery = Box::pin(this.io.finish_delivery(None));
                on_plan(this.plan.generation, this.lease_term.as_deref(), delivery).await;
            }

            let Self { io, shared, _phase_watch, .. } = this;
            shared.lock().mark_lost();
            // A `silent-drop` rule has ended the connection.
            if let Some(ttl) = shared.lock().vanishes {
                io.close_silently(ttl);
            }
            drop(io);

            // The connection counts against `maxconn` until its last request has ended.
            poll_fn(|cx| {
                let mut connection = shared.lock();
                connection.drive(cx.waker());
                if connection.is_idle() || phase() == thread::Phase::Stopped {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
        }
    }

    fn has_ended_cleanly(&self) -> bool {
        let connection = self.shared.lock();
        connection.is_over()
            && connection.is_idle()
            && connection.vanishes.is_none()
            && self.stalled_since.is_none()
    }

    /// Drives the connection. Returns `Ready` when it must be closed.
    ///
    /// Each iteration writes the pending frames, checks for a shutdown, and then reads and processes input. A step
    /// that queues a frame restarts the loop, so that the frame is written first.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        current::refresh_unless(&mut self.plan, || self.session.listener.is_closing());
        self.shared.lock().drive(cx.waker());
        loop {
            if self.lease_term.as_ref().is_some_and(|lease_term| lease_term.is_over()) {
                self.io.reset_on_close();
                return Poll::Ready(());
            }
            let is_flushed = match self.poll_flush(cx) {
                Poll::Ready(true) => true,
                Poll::Ready(false) => return Poll::Ready(()),
                Poll::Pending => false,
            };

            let mut connection = self.shared.lock();
            std::mem::take(&mut connection.marking).apply(&self.io);
            // Close after a `silent-drop` rule (`vanishes`), or once the last frame has been written.
            if connection.vanishes.is_some() || (connection.is_over() && is_flushed) {
                return Poll::Ready(());
            }
            if phase() == thread::Phase::Stopped {
                return Poll::Ready(());
            }

            // Drain the connection. During a grace period, only announce the shutdown and keep accepting streams.
            // Afterwards, send the final GOAWAY.
            let must_drain = || {
                thread::must_close(self.session.number)
                    || self.session.listener.is_closing()
                    || self.lease_term.as_ref().is_some_and(|lease_term| lease_term.is_draining())
            };
            if !connection.is_going_away() && must_drain() {
                let mut has_handover_grace = false;
                if !self.session.listener.is_closing() {
                    let timer = self.handover_timer.get_or_insert_with(start_handover_timer);
                    has_handover_grace = !timer.poll(cx);
                }
                if !has_handover_grace && !thread::is_in_grace_period() {
                    connection.go_away();
                    continue;
                }
                let timer = self.reset_timer.get_or_insert_default();
                timer.after(self.idle_since.unwrap_or_else(Instant::now), Some(GOAWAY_IDLE_TIME));
                let is_due = !connection.is_idle() || timer.poll(cx);
                // Clients do not retry if a new connection closes before their first request.
                if is_due && self.session.requests > 1 {
                    let has_queued_goaway = connection.announce_shutdown();
                    if has_queued_goaway {
                        continue;
                    }
                }
            }

            if let Some(at) = connection.next_delayed_reset() {
                let timer = self.reset_timer.get_or_insert_default();
                timer.set(Some(at));
                if timer.poll(cx) {
                    connection.send_delayed_reset();
                    continue;
                }
            }

            let is_output_full = connection.is_full();
            let is_idle = connection.is_idle();
            drop(connection);
            self.idle_since = if is_idle { self.idle_since.or_else(|| Some(Instant::now())) } else { None };
            if self.has_input_ended && is_idle && is_flushed {
                return Poll::Ready(());
            }
            // Stop reading while the output buffer is full.
            if is_output_full || self.has_input_ended {
                return self.poll_timeout(cx, is_flushed);
            }

            if self.input.capacity() == 0 {
                self.input = take_large();
            }
            match self.io.poll_read(cx, self.input.space()) {
                Poll::Ready(Ok(0)) if !is_idle => {
                    self.has_input_ended = true;
                    self.shrink_input();
                    self.shared.lock().mark_half_closed();
                }
                Poll::Ready(Ok(0) | Err(_)) => return Poll::Ready(()),
                Poll::Ready(Ok(length)) => {
                    self.input.advance(length);
                    if self.process_frames().is_break() {
                        return Poll::Ready(());
                    }
                }
                Poll::Pending => {
                    if !ready!(self.poll_without_input(cx, is_idle, is_flushed)) {
                        return Poll::Ready(());
                    }
                }
            }
        }
    }

    /// Frees memory and runs the timers while the client sends nothing. Returns `true` if there is a frame to send,
    /// and `false` if the connection must close.
    #[inline]
    fn poll_without_input(&mut self, cx: &mut Context<'_>, is_idle: bool, is_flushed: bool) -> Poll<bool> {
        if is_idle && is_flushed {
            self.shared.lock().shrink_idle();
        }
        self.shrink_input();

        if let Some(ping) = &mut self.ping {
            match ping.poll(cx, &self.shared) {
                Liveness::Pinged => return Poll::Ready(true),
                Liveness::Dead => return Poll::Ready(false),
                Liveness::Waiting => {}
            }
        }
        ready!(self.poll_timeout(cx, is_flushed));
        if !is_flushed {
            return Poll::Ready(false);
        }

        // Timed out: send GOAWAY before closing.
        let mut connection = self.shared.lock();
        connection.send_delayed_reset();
        connection.go_away();
        Poll::Ready(true)
    }

    /// Writes the pending output. Returns `false` if the client has disconnected.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut connection = self.shared.lock();
        while !connection.pending().is_empty() {
            match self.io.poll_write(cx, connection.next_write()) {
                Poll::Ready(Ok(length @ 1..)) => {
                    connection.sent(length);
                    self.stalled_since = None;
                }
                Poll::Ready(_) => return Poll::Ready(false),
                Poll::Pending => {
                    // TLS may already have encrypted the pending frames, so they must no longer be modified.
                    connection.freeze_output();
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(true)
    }

    /// Arms this HTTP/2 connection's timeout and returns `Ready` when it expires. The timeout runs while the
    /// connection is idle or the client is not reading pending output.
    fn poll_timeout(&mut self, cx: &mut Context<'_>, is_flushed: bool) -> Poll<()> {
        let timeouts = Listener::with_frontend(&mut self.session.listener, |frontend| frontend.timeouts);
        let Timeouts { client, http_keep_alive, http_request, .. } = timeouts.unwrap_or_default();
        // On an idle connection, `idle-ping` takes the place of `timeout client`.
        let idle_timeout = if self.ping.is_some() { None } else { client };
        match self.idle_since {
            _ if !is_flushed => {
                let since = *self.stalled_since.get_or_insert_with(Instant::now);
                self.deadline.after(since, client);
            }
            // A reverse HTTP connection opened by lb has no idle timeout.
            Some(_) if self.session.listener.reverse_http.is_some() => self.deadline.set(None),
            // The count starts at 1, so no request has arrived yet.
            Some(since) if self.session.requests == 1 => {
                self.deadline.after(since, http_request.or(idle_timeout))
            }
            Some(since) => self.deadline.after(since, http_keep_alive.or(http_request).or(idle_timeout)),
            // Active streams enforce their own timeouts.
            None => self.deadline.set(None),
        }
        if self.deadline.poll(cx) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Releases the input buffer, or swaps it for a small one if it holds a partial frame.
    fn shrink_input(&mut self) {
        let is_large = self.input.capacity() > MAX_FRAME_LEN;
        if self.input.is_empty() {
            let input = std::mem::replace(&mut self.input, Buffer::none());
            if is_large {
                give_large(input);
            }
        } else if is_large && !self.shared.lock().has_large_frames() {
            let mut small = Buffer::new(MAX_FRAME_LEN);
            small.fill(self.input.filled());
            give_large(std::mem::replace(&mut self.input, small));
        }
    }

    /// Processes all complete frames and spawns a task for each new stream. Breaks if the connection must close because
    /// memory is exhausted.
    fn process_frames(&mut self) -> ControlFlow<()> {
        loop {
            // One read can open many streams, so check before each.
            if shortage::must_shed_session() {
                return ControlFlow::Break(());
            }
            let mut work = work::take_bare();
            let mut connection = self.shared.lock();
            let received =
                connection.receive(self.input.filled(), &mut work.parts.get_or_insert_default().request);
            let glitches = connection.glitches();
            let malformed = connection.take_malformed();
            let mut defect = connection.first_defect();
            self.session.stream_id = connection.newest_stream_id();
            drop(connection);

            self.input.consume(received.taken);
            self.count_glitches(glitches);
            for _ in 0..malformed {
                // Only the first defect of a batch is known.
                log_malformed(&mut self.session, std::mem::take(&mut defect));
            }
            let Some((slot, head)) = received.opened else {
                work::give_bare(work);
                return ControlFlow::Continue(());
            };
            self.open(slot, head, work);
        }
    }

    /// Adds new glitches to the stick counters that the connection tracks.
    fn count_glitches(&mut self, glitches: u32) {
        let increase = glitches.saturating_sub(self.glitches);
        self.glitches = glitches;
        if increase > 0 {
            self.session.count_tracked(&[(Event::Glitch, increase.into())]);
        }
    }

    /// Spawns the task for a new stream.
    fn open(&mut self, slot: usize, head: Option<h1::Connection>, work: Box<Work>) {
        if let Some(frontend) = Listener::serving(&mut self.session.listener) {
            frontend.stats.counters.mine().h2req.inc();
        }
        let opened = NewStream {
            link: Link::Stream(self.shared.stream(slot)),
            session: self.session.clone(),
            private: self.private.clone(),
            plan: Arc::clone(&self.plan),
            lease_term: self.lease_term.clone(),
            head,
            since: std::mem::replace(&mut self.last_request_at, Instant::now()),
            work,
        };
        self.session.requests += 1;
        opened.spawn();
    }
}

impl NewStream {
    #[inline]
    pub(super) fn spawn(self) {
        // Build the future directly on the heap, because `tokio::spawn` would otherwise copy the large
        // future several times.
        tokio::spawn(Box::into_pin(Box::write(Box::new_uninit(), self.run())));
    }

    async fn run(self) {
        let phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
        let Self { link, session, private, plan, lease_term, head, since, mut work } = self;
        let generation = plan.generation;
        work.resume(plan.bufsize);
        let mut client = Client {
            link,
            deadline: Deadline::default().with_alarm(&phase_watch),
            session: Some(session),
            plan,
            private: Some(private),
            decoded_head: Some(head),
            received: None,
            was_tcp: false,
            glitches: 0,
            keeps_idle: None,
            phase_watch,
            idle_since: since,
        };
        on_plan(generation, lease_term.as_deref(), pin!(serve_stream(&mut client, &mut work))).await;
        work::give_bare(work);
    }
}
