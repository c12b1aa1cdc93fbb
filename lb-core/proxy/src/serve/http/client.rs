//! The async task that serves one HTTP client connection. To keep idle connections small, the state of a
//! request is boxed and exists only while that request runs.
//!
//! The task alternates between `wait_for_request`, during which it holds no buffers, and `Client::handle_wake`,
//! which borrows the thread's buffers ([`Work`]) and serves the requests that have arrived. A connection that turns
//! out to use HTTP/2 continues in `multiplex`.

use super::exchange::{After, Served, Serving, Skipped, Wake, serve};
use super::multiplex;
use super::private::PrivatePool;
use super::work::{self, Work};
use crate::base::table::Tracked;
use crate::model::connect::{Attachment, reversed};
use crate::model::exchange::{Exchange, Session};
use crate::model::filter::{Chain, FilterId, FilterState};
use crate::model::plan::Plan;
use crate::model::plan::current::{self, on_plan};
use crate::model::proxy::{Backend, Frontend, Listener};
use crate::model::sample::{VarKey, Vars};
use crate::model::server::Priority;
use crate::serve::arrival::{Arrival, admit_boxed, readmit};
use haproxy_cfg_parser::model::{Mode, Place};
use lb_wire::clock;
use lb_wire::http::h2::PREFACE;
use lb_wire::http::{Link, h1};
use lb_wire::lease::LeaseTerm;
use lb_wire::net::{Buffer, Deadline, Io, Marking};
use lb_wire::thread::{Phase, PhaseWatch, phase, watch_phase};
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

/// State of a client connection, kept across exchanges.
pub(crate) struct Client {
    pub(super) link: Link,
    pub(super) deadline: Deadline,
    /// Session state of the connection. `None` while a running exchange owns it.
    pub(super) session: Option<Box<Session>>,
    pub(super) plan: Arc<Plan>,
    /// Server connections that only this client may use.
    pub(super) private: Option<PrivatePool>,
    /// For an HTTP/2 stream, the result of decoding its request head, which is already in the exchange's
    /// buffers. `Some(Some(_))` means a valid head and holds its connection options, such as `close`.
    /// `Some(None)` means an invalid head, which gets a 400 response. `None` for HTTP/1.
    pub(super) decoded_head: Option<Option<h1::Connection>>,
    /// Data received before the first exchange. Boxed because few connections have any.
    pub(super) received: Option<Box<Received>>,
    /// Whether the connection was upgraded from a `mode tcp` frontend.
    pub(super) was_tcp: bool,
    /// Number of protocol violations tolerated on this HTTP/1 connection. A larger type would enlarge every task.
    pub(super) glitches: u16,
    /// Cached `option idle-close-on-response` of the frontend that handled the last request: whether an
    /// idle connection stays open during a soft stop. `None` if the option must be read again.
    pub(super) keeps_idle: Option<bool>,
    /// Registration that wakes this connection's task when the process pauses, resumes, starts a soft stop
    /// or stops.
    pub(super) phase_watch: PhaseWatch,
    /// Time at which the last exchange ended, or the connection was accepted.
    pub(super) idle_since: Instant,
}

/// Bytes of a connection that were read before its first exchange.
pub(super) struct Received {
    pub(super) bytes: Buffer,
    /// State set by `tcp-request content` rules before the connection was upgraded to HTTP.
    inherited: Option<InheritedState>,
}

impl Received {
    /// Returns the variables, captures and other results of `tcp-request content` rules, which the first HTTP
    /// request inherits.
    #[cold]
    pub(super) fn into_inherited_state(self) -> Option<InheritedState> {
        self.inherited
    }

    /// Counts the TCP session that preceded an upgrade to HTTP/2 in the backend that it selected. With HTTP/1, the first
    /// request continues that session and is counted instead.
    pub(super) fn count_tcp_session(&self) {
        let Some(backend) = self.inherited.as_ref().and_then(|inherited| inherited.http_backend.as_ref())
        else {
            return;
        };
        let counters = backend.stats.counters.mine();
        counters.sess_tot.inc();
        counters.sess_rate.add(1, clock::at(clock::now()));
    }
}

/// Variables, captures and other rule results that an HTTP request starts with. After an upgrade from TCP to
/// HTTP, they come from `tcp-request content` rules. For a background copy of a request, they come from the
/// original request.
pub(crate) struct InheritedState {
    vars: Box<Vars>,
    tracked: Tracked,
    captures: Vec<Option<Vec<u8>>>,
    unknown_values: Vec<VarKey>,
    src_override: Option<SocketAddr>,
    dst_override: Option<SocketAddr>,
    /// The level from `set-log-level`. `Some(None)` stands for `silent`.
    log_level: Option<Option<u8>>,
    priority: Priority,
    server_marking: Marking,
    last_rule: Option<Place>,
    filters: Option<Box<Chain>>,
    skipped: Skipped,
    /// The backend whose selection caused the upgrade.
    http_backend: Option<Arc<Backend>>,
    /// The frontend whose rules have run. A reload may replace it before the request arrives.
    frontend: Weak<Frontend>,
}

impl InheritedState {
    /// Splits the `exchange` of a connection that is being upgraded to HTTP into its session and the state
    /// (such as variables and captures) that the first HTTP request inherits. If `is_routed`, that includes the backend.
    pub(crate) fn from_upgrade(mut exchange: Exchange, is_routed: bool) -> (Box<Session>, Self) {
        if let Some(filters) = &mut exchange.filters {
            filters.upgrade();
        }
        let inherited = Self {
            vars: exchange.vars,
            tracked: exchange.tracked,
            captures: exchange.request_captures,
            unknown_values: exchange.unknown_values,
            src_override: exchange.src_override,
            dst_override: exchange.dst_override,
            log_level: exchange.log_level,
            priority: exchange.priority,
            server_marking: exchange.server_marking,
            last_rule: exchange.last_rule,
            filters: exchange.filters,
            skipped: if is_routed { Skipped::Switching } else { Skipped::ContentRules },
            http_backend: exchange.backend.filter(|backend| backend.mode == Mode::Http),
            frontend: Arc::downgrade(&exchange.frontend),
        };
        (exchange.session, inherited)
    }

    /// Copies the variables, captures and other rule results of `exchange` for a background copy of its
    /// request. The copy starts with one filter, `id`, whose data is `state`.
    pub(super) fn for_fork(
        exchange: &Exchange,
        id: FilterId,
        state: Box<dyn FilterState>,
        skipped: Skipped,
    ) -> Self {
        let mut filters = Box::<Chain>::default();
        filters.set(id, state);
        Self {
            vars: exchange.vars.clone(),
            tracked: exchange.tracked.detached_copy(),
            captures: exchange.request_captures.clone(),
            unknown_values: exchange.unknown_values.clone(),
            src_override: exchange.src_override,
            dst_override: exchange.dst_override,
            log_level: exchange.log_level,
            priority: exchange.priority,
            server_marking: exchange.server_marking,
            last_rule: exchange.last_rule.clone(),
            filters: Some(filters),
            skipped,
            http_backend: None,
            frontend: Arc::downgrade(&exchange.frontend),
        }
    }

    /// Moves the inherited variables, captures and other rule results into `exchange`. Returns which rules
    /// have already run and must be skipped.
    #[cold]
    pub(super) fn apply_to(self, exchange: &mut Exchange) -> Skipped {
        exchange.filters = self.filters;
        exchange.vars = self.vars;
        exchange.tracked = self.tracked;
        exchange.request_captures = self.captures;
        exchange.unknown_values = self.unknown_values;
        exchange.src_override = self.src_override;
        exchange.dst_override = self.dst_override;
        exchange.log_level = self.log_level;
        exchange.priority = self.priority;
        exchange.server_marking = self.server_marking;
        exchange.last_rule = self.last_rule;
        // After a reload, the selected backend belongs to the old configuration and must be selected again.
        if self.frontend.ptr_eq(&Arc::downgrade(&exchange.frontend)) {
            exchange.upgrade_backend = self.http_backend;
        }
        self.skipped
    }
}

/// Starts the task of an accepted connection.
pub fn spawn(arrival: Arrival) {
    // Box `arrival` to keep the task small. A future reserves space for its arguments until it ends.
    tokio::spawn(run(Box::new(arrival)));
}

/// Serves an accepted connection until it closes.
pub async fn run(arrival: Box<Arrival>) {
    let phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let Some(arrival) = admit_boxed(arrival).await else { return };
    let Arrival { io, deadline, session: Some(session), plan, counted, lease_term, .. } =
        Arrival::unbox(arrival)
    else {
        return;
    };
    Client::new(io, deadline, session, plan, phase_watch, None)
        .serve(lease_term, counted.open_streams())
        .await;
}

impl Client {
    /// Creates the client state. `received` holds the bytes already read if the connection started
    /// as a TCP session.
    pub(crate) fn new(
        io: Io,
        deadline: Deadline,
        mut session: Box<Session>,
        plan: Arc<Plan>,
        phase_watch: PhaseWatch,
        received: Option<Buffer>,
    ) -> Self {
        session.requests = 0;
        let idle_since = session.accepted;
        let was_tcp = received.is_some();
        Self {
            link: Link::Own(io),
            deadline: deadline.with_alarm(&phase_watch),
            session: Some(session),
            decoded_head: None,
            plan,
            private: None,
            received: received.map(|bytes| Box::new(Received { bytes, inherited: None })),
            was_tcp,
            glitches: 0,
            keeps_idle: None,
            phase_watch,
            idle_since,
        }
    }

    /// Starts the keep-alive timeout of `frontend`, which handled the last request.
    #[inline]
    pub(super) fn start_keep_alive(&mut self, frontend: &Frontend) {
        self.idle_since = clock::now();
        self.deadline.after(self.idle_since, first_byte_timeout(frontend, false));
        self.keeps_idle = Some(frontend.keeps_idle);
    }

    /// Sets the variables, captures and other rule results that the connection's first request starts with.
    pub(crate) fn with_inherited_state(mut self, inherited: InheritedState) -> Self {
        let received = self
            .received
            .get_or_insert_with(|| Box::new(Received { bytes: Buffer::none(), inherited: None }));
        received.inherited = Some(inherited);
        self
    }

    /// Serves requests until the connection closes. On a connection to a VIP, also stops when this node's
    /// lease on the VIP (`lease_term`) ends. `open_streams` counts the HTTP/1 requests in progress.
    // Not an `async fn`, because its future would hold two copies of `self` and so enlarge every
    // connection's task.
    pub(crate) fn serve(
        self,
        lease_term: Option<LeaseTerm>,
        open_streams: &lb_wire::thread::Counter,
    ) -> impl Future<Output = ()> + Send {
        let mut client = self;
        // Boxed to keep the task small: only connections to a VIP have a lease term.
        let lease_term = lease_term.map(Box::new);
        async move {
            if let Some(attachment) = client.session.as_mut().and_then(|session| session.attached.take()) {
                client.start_reverse_http(*attachment, lease_term.map(|lease_term| *lease_term));
                return;
            }
            if client.is_multiplexed() {
                if client.allows_http2() {
                    multiplex::serve(client, lease_term.map(|lease_term| *lease_term)).await;
                }
                return;
            }

            loop {
                let wake = wait_for_request(&mut client, lease_term.as_deref()).await;
                // A reload that changes the admission rules closes idle connections, unless the new rules admit them.
                if wake == Wake::Stopping && client.session.as_deref_mut().is_some_and(readmit) {
                    continue;
                }
                open_streams.inc();
                let after = client.handle_wake(wake, lease_term.as_deref()).await;
                // The addition wraps, and so decrements the gauge.
                open_streams.add(u64::MAX);
                match after {
                    Some(After::KeepAlive) => {}
                    Some(After::Close) => return,
                    Some(After::Multiplexed) => {
                        multiplex::serve(client, lease_term.map(|lease_term| *lease_term)).await;
                        return;
                    }
                    None => {
                        if lease_term.as_deref().is_some_and(LeaseTerm::is_over) {
                            // Reset the connection so that a truncated response does not appear
                            // complete.
                            client.link.reset_on_close();
                        }
                        return;
                    }
                }
            }
        }
    }

    /// Hands this connection over to reverse HTTP, where lb sends requests to the peer that connected. Closes
    /// the connection if it is not HTTP/2.
    #[cold]
    fn start_reverse_http(self, attachment: Attachment, lease_term: Option<LeaseTerm>) {
        let is_multiplexed = self.is_multiplexed();
        let Self { link: Link::Own(io), session: Some(mut session), received, .. } = self else { return };
        if !is_multiplexed {
            return;
        }
        let timeout =
            Listener::with_frontend(&mut session.listener, |frontend| frontend.timeouts.client).flatten();
        // Spawn a separate task so that the connection is no longer counted as a client.
        tokio::spawn(async move {
            let received = received.as_ref().map_or(&b""[..], |received| received.bytes.filled());
            reversed::serve(io, received, attachment, timeout, lease_term).await;
        });
    }

    /// Returns whether the connection uses HTTP/2, as selected by a rule, the `bind` line or ALPN.
    fn is_multiplexed(&self) -> bool {
        self.session.as_ref().is_some_and(|session| {
            let alpn = session.tls.as_ref().and_then(|tls| tls.alpn.as_deref());
            // `protocol` is `Some(true)` where HTTP/2 is forced, and `Some(false)` where HTTP/1 is.
            session.protocol.or(session.listener.protocol).unwrap_or(alpn == Some(b"h2"))
        })
    }

    /// Returns whether `tune.h2.fe.enabled` admits this connection. It does not apply to reverse HTTP, which lb opens.
    fn allows_http2(&self) -> bool {
        self.plan.serves_http2
            || self.session.as_ref().is_some_and(|session| session.listener.reverse_http.is_some())
    }

    #[inline]
    fn has_had_request(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.requests > 0)
    }

    /// Returns whether the client may start its connection with cleartext HTTP/2 (prior knowledge).
    fn allows_h2c(&self) -> bool {
        self.session.as_ref().is_some_and(|session| {
            let allows_upgrade = |frontend: &Frontend| frontend.turns_to_h2;
            session.protocol.or(session.listener.protocol).is_none()
                && Listener::with_frontend(&mut Arc::clone(&session.listener), allows_upgrade)
                    .unwrap_or(false)
        })
    }

    /// Returns whether the client may be starting cleartext HTTP/2: it is allowed on this connection, and
    /// `received` matches the HTTP/2 preface so far.
    fn may_begin_h2(&self, received: &Buffer) -> bool {
        let bytes = received.filled();
        (bytes.starts_with(PREFACE) || is_part_of_preface(bytes)) && self.allows_h2c()
    }

    /// Returns whether the client sent the HTTP/2 preface, waiting for the rest of a partial one.
    async fn read_h2_preface(&mut self, received: &mut Buffer) -> bool {
        while is_part_of_preface(received.filled()) {
            // An EOF or error can be ignored here, because the next read on the connection reports it
            // again.
            if !matches!(self.link.read(received, &mut self.deadline).await, Ok(1..)) {
                return false;
            }
        }
        received.filled().starts_with(PREFACE)
    }

    /// Handles the event `wake` on an idle connection, usually by serving the requests that have arrived.
    /// Returns `None` if a request was cancelled because `hard-stop-after` expired or the VIP lease ended.
    // Not an `async fn`, whose future would hold two copies of each argument.
    #[inline]
    fn handle_wake<'a>(
        &'a mut self,
        wake: Wake,
        lease_term: Option<&'a LeaseTerm>,
    ) -> impl Future<Output = Option<After>> + Send + 'a {
        if let Some(session) = &self.session {
            current::refresh_unless(&mut self.plan, || session.listener.is_closing());
        }
        let mut work = work::take(self.plan.bufsize);
        async move {
            let after = match wake {
                // This guard reads from the client. If it finds no data, the connection returns to idle.
                Wake::Readable if !try_read(self, &mut work).await => Some(After::KeepAlive),
                // The read has found an EOF or an error. Between two requests, that is neither counted nor logged.
                Wake::Readable if self.has_had_request() && work.client.is_empty() => Some(After::Close),
                // The future that reads the HTTP/2 preface is boxed to keep the task small, since few clients
                // use cleartext HTTP/2.
                Wake::Readable
                    if !self.has_had_request()
                        && self.may_begin_h2(&work.client)
                        && Box::pin(self.read_h2_preface(&mut work.client)).await =>
                {
                    let mut received = Buffer::new(work.client.len());
                    received.fill(work.client.filled());
                    let inherited = self.received.take().and_then(|earlier| earlier.inherited);
                    self.received = Some(Box::new(Received { bytes: received, inherited }));
                    Some(After::Multiplexed)
                }
                wake => on_plan(self.plan.generation, lease_term, serve_boxed(self, &mut work, wake)).await,
            };
            work::give(work);
            after
        }
    }
}

fn is_part_of_preface(bytes: &[u8]) -> bool {
    bytes.len() < PREFACE.len() && PREFACE.starts_with(bytes)
}

/// Reads from the client without waiting. Returns `false` if nothing has arrived, so that the caller can
/// release its buffers. This can happen because the runtime reports every new socket as readable. An EOF or
/// error leaves the buffer empty, and the next read reports it again.
#[inline]
fn try_read<'a>(client: &'a mut Client, work: &'a mut Work) -> impl Future<Output = bool> + Send + 'a {
    poll_fn(move |cx| {
        if let Some(received) = &mut client.received
            && !received.bytes.is_empty()
        {
            work.client.fill(received.bytes.filled());
            received.bytes = Buffer::none();
            return Poll::Ready(true);
        }
        let Poll::Ready(read) = client.link.poll_read_first(cx, work.client.space()) else {
            return Poll::Ready(false);
        };
        work.client.advance(read.unwrap_or(0));
        Poll::Ready(true)
    })
}

/// Returns the future of `serve` on the heap. Stored inline, it would enlarge the task of every idle
/// connection.
fn serve_boxed<'a>(
    client: &'a mut Client,
    work: &'a mut Work,
    wake: Wake,
) -> impl Future<Output = After> + Send + Unpin + 'a {
    // Allocating first lets the compiler build the large future in place.
    let future = Box::write(Box::new_uninit(), serve(client, work, wake));
    let mut serving: Serving<'a> = Box::into_pin(future);
    poll_fn(move |cx| {
        loop {
            match ready!(serving.as_mut().poll(cx)) {
                Served::Done(after) => return Poll::Ready(after),
                Served::Continued(next) => serving = next,
            }
        }
    })
}

/// Returns the timeout for the first byte of a request. `first` is true for the connection's first request,
/// to which `timeout http-keep-alive` does not apply.
#[inline]
fn first_byte_timeout(frontend: &Frontend, first: bool) -> Option<Duration> {
    let timeouts = &frontend.timeouts;
    let wait = if first { timeouts.http_request } else { timeouts.http_keep_alive.or(timeouts.http_request) };
    wait.or(timeouts.client)
}

/// Starts the timeout of an idle connection, and returns whether the connection stays open during a soft stop.
/// Returns `Err` with an event that can be handled without waiting.
#[inline]
fn begin_idle(client: &mut Client) -> Result<bool, Wake> {
    let Some(session) = &mut client.session else { return Err(Wake::Stopping) };
    let first = session.requests == 0;
    if client.received.as_ref().is_some_and(|received| !received.bytes.is_empty()) {
        return Err(Wake::Readable);
    }

    // Switch to the new configuration after a reload, so that an idle connection does not keep the old one in
    // memory. Every reload wakes this task for that purpose.
    let plan_changed = current::refresh_unless(&mut client.plan, || session.listener.is_closing());
    // A cached value means that `start_keep_alive` has just started the timeout.
    if let Some(keeps_idle) = client.keeps_idle.take()
        && !plan_changed
    {
        return Ok(keeps_idle);
    }

    let expected_mode = if client.was_tcp { Mode::Tcp } else { Mode::Http };
    let settings = Listener::with_frontend(&mut session.listener, |frontend| {
        (frontend.mode, first_byte_timeout(frontend, first), frontend.keeps_idle)
    });
    let Some((mode, timeout, keeps_idle)) = settings else { return Ok(false) };
    if mode != expected_mode {
        // A reload changed the frontend's `mode`, so close the connection.
        return Err(Wake::Stopping);
    }
    client.deadline.after(client.idle_since, timeout);
    Ok(keeps_idle)
}

/// Waits for the first byte of the next request.
// Not an `async fn`, whose variables would enlarge the task of every connection.
#[inline]
fn wait_for_request(client: &mut Client, lease_term: Option<&LeaseTerm>) -> impl Future<Output = Wake> {
    let idle_state = begin_idle(client);
    let mut has_waited = false;
    poll_fn(move |cx| {
        let keeps_idle = match idle_state {
            Ok(keeps_idle) => keeps_idle,
            Err(wake) => return Poll::Ready(wake),
        };
        if lease_term.is_some_and(LeaseTerm::is_over) {
            return Poll::Ready(Wake::Stopping);
        }
        // After any wake-up, assume that data has arrived, which is the usual cause. If the read then finds
        // none, `wait_for_request` is called again and checks for a timeout or shutdown.
        if has_waited || client.link.poll_read_ready(cx).is_ready() {
            return Poll::Ready(Wake::Readable);
        }
        if client.deadline.poll(cx) {
            return Poll::Ready(Wake::TimedOut);
        }

        let Some(session) = &client.session else { return Poll::Ready(Wake::Stopping) };
        let is_closing = session.listener.is_closing();
        let is_draining = is_closing || lb_wire::thread::must_close(session.number);
        let closes_idle = (is_draining && !lb_wire::thread::is_in_grace_period())
            || lease_term.is_some_and(LeaseTerm::closes_idle);
        let stops = (closes_idle && !keeps_idle) || phase() == Phase::Stopped;
        // A soft stop closes idle keep-alive connections. A new connection may still send its first request
        // until `hard-stop-after`, because clients do not retry when a new connection is closed.
        if (session.requests > 0 && stops) || (is_closing && current::has_ended(client.plan.generation)) {
            return Poll::Ready(Wake::Stopping);
        }
        has_waited = true;
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size<A, F: Future>(_: impl Fn(A) -> F) -> usize {
        size_of::<F>()
    }

    /// Checks that a connection's future stays small. Every idle connection costs this much memory, plus its
    /// session. tokio adds 104 bytes and rounds up to a multiple of 128.
    #[test]
    fn the_task_of_a_connection_is_small() {
        assert!(size(run) <= 280, "{} bytes", size(run));
    }
}
