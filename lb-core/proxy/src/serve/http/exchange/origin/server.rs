//! Forwarding a request: server selection, connecting and retries.

use super::{Origin, Source};
use crate::model::connect::Gateway;
use crate::model::connect::idle::Wanted;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::proxy::deliveries::Delivery;
use crate::model::proxy::{Backend, Persist};
use crate::model::server::{Server, Slot};
use crate::serve::http::exchange::{Persistence, Run, Stop};
use crate::serve::http::private;
use crate::serve::http::relay::Pump;
use crate::upstream::admission::Refusal;
use crate::upstream::attempts::Attempts;
use crate::upstream::connection::Upstream;
use crate::upstream::proxy_header::reuse_key;
use crate::upstream::selection::{NoConnection, Waiter, connect_to_server};
use crate::upstream::{outage, persistence, pool, shared};
use haproxy_cfg_parser::model::{Cookie, HttpReuse, KeepAlive};
use lb_wire::clock;
use lb_wire::http::h1::{Connection, ConnectionHeader, write_request};
use lb_wire::http::h2::Stream;
use lb_wire::http::message::{Framing, Method, Version};
use lb_wire::http::{HeaderId, HeaderKey, Link, Request};
use lb_wire::net::Io;
use lb_wire::sessions::Entry;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Conditions for retrying a request.
#[derive(Clone, Copy)]
pub(crate) struct RetryConditions {
    /// Whether any retries remain.
    pub(super) has_retries_left: bool,
    /// Whether the request can be resent after a server has received it. This requires a fully buffered
    /// request and a `retry-on` condition such as `empty-response` or `503`.
    pub(super) repeatable: bool,
}

/// A request whose server has sent a response head.
pub(crate) struct Forwarded {
    pub(crate) backend: Arc<Backend>,
    pub(crate) upstream: Box<Upstream>,
    /// The transfer of the request body, which can outlast the response.
    pub(crate) upload: Pump,
    /// Connection options from the response head.
    pub(crate) connection: Connection,
    /// Framing of the response body as it is read from `upstream`.
    pub(crate) framing: Framing,
}

impl Forwarded {
    /// Records that reading the body has failed. A socket reports an error once and EOF afterwards, which must not
    /// pass for the end of a close-delimited body.
    pub(crate) fn mark_truncated(&mut self) {
        if self.framing == Framing::UntilClose {
            // No body reaches this length, so the EOF counts as a truncation.
            self.framing = Framing::Length(u64::MAX);
        }
    }
}

/// Outcome of one attempt to get a response from a server.
pub(crate) enum Attempt {
    /// A response head has arrived, and the `Source` argument now holds its body.
    Done(Origin),
    /// The request must be retried in this backend. The slot is the failed attempt's share of its server's `maxconn`.
    Retry(Arc<Backend>, Slot),
    /// A filter cannot use the 304 response, so the request is repeated without validators.
    Unconditional(Arc<Backend>),
}

impl Run<'_> {
    /// Forwards the request to a server of `backend`, with retries, until a response head arrives.
    pub(crate) async fn forward(
        &mut self,
        mut backend: Arc<Backend>,
        source: &mut Source,
    ) -> Result<Origin, Stop> {
        if self.exchange.filters.is_some() {
            self.filter_request();
        }
        self.capture_cookie();

        let mut direct = self.direct_server(&backend);
        let retries = self.exchange.limits.retries.unwrap_or(backend.retries);
        let mut attempts = Attempts::new(retries, direct.as_ref());
        // If an idle server connection is reserved for this client, because of connection-level
        // authentication or `option prefer-last-server`, try its server first. If that server fails, the
        // balancing algorithm picks another.
        if direct.is_none() {
            direct = self.client.private.as_ref().and_then(|private| private.preferred(&backend));
        }

        self.write_head(&backend);
        if self.exchange.take_failure(None)
            || self.exchange.request.headers.has_overflowed()
            || self.work.out.len() > self.client.plan.bufsize
        {
            // A rule has failed, or rules made the request head larger than `tune.bufsize`.
            return Err(self.fail(Cause::Proxy, Phase::Request, 500));
        }
        if let Some(status) = backend.engine().and_then(|engine| engine.refusal(&self.exchange.request)) {
            self.close = true;
            return Err(self.fail(Cause::Proxy, Phase::Request, status));
        }

        let needs_replay = backend.retry_on.needs_request() && !self.exchange.retry_forbidden;
        let mut repeatable = false;
        loop {
            // The head is normally sent as soon as the connection opens. It is deferred if it depends on the selected
            // server (`http-send-name-header`) or on its protocol.
            let name_header = backend.extras.as_ref().and_then(|extras| extras.name_header.as_ref());
            let head = std::mem::take(&mut self.work.out);
            let defers_head = name_header.is_some()
                || backend.engine().is_some()
                || self.cannot_use_http1()
                || self.announces_trailers();
            let early_bytes: &[u8] = if defers_head { b"" } else { &head };
            let connected =
                connect_to_server(self, &backend, direct.as_ref(), &mut attempts, early_bytes).await;
            self.work.out = head;
            let (upstream, sent) = match connected {
                Ok(connected) => connected,
                Err(reason) => return self.handle_connect_failure(reason, source),
            };
            if self.exchange.take_failure(None) || (self.cannot_use_http1() && upstream.io.is_http1()) {
                return Err(self.fail(Cause::Proxy, Phase::Request, 500));
            }

            if self.announces_trailers() && upstream.io.is_http1() {
                // HTTP/1 has trailers only in chunked encoding. The client's stream still verifies the length.
                self.exchange.request.headers.remove_of(HeaderId::ContentLength);
                self.exchange.request.framing = Framing::UntilClose;
                self.write_head(&backend);
            }

            let mut original_request = None;
            if let Some(header) = name_header {
                original_request = Some(set_server_name_header(header, &mut self.exchange));
                self.write_head(&backend);
            }
            self.record_server_connection(&upstream);

            // A request can only be sent again if its whole body is buffered.
            repeatable = needs_replay && (repeatable || self.has_body_arrived());
            let may_retry = RetryConditions { has_retries_left: attempts.left > 0, repeatable };
            let attempt = self.transfer(backend, upstream, sent, may_retry, source).await?;
            if !matches!(attempt, Attempt::Done(_))
                && let Some(original_request) = original_request
            {
                self.exchange.request = original_request;
            }
            match attempt {
                Attempt::Done(origin) => return Ok(origin),
                Attempt::Unconditional(same_backend) => {
                    backend = same_backend;
                    let headers = &mut self.exchange.request.headers;
                    headers.remove_if(|name, _| matches!(name, b"if-none-match" | b"if-modified-since"));
                }
                Attempt::Retry(same_backend, slot) => {
                    backend = same_backend;
                    self.record_retry(&backend, &mut attempts, slot);
                }
            }
            self.write_head(&backend);
        }
    }

    /// Notifies the filters of the connection, and stores its properties for rules and logs.
    #[inline(always)]
    fn record_server_connection(&mut self, upstream: &Upstream) {
        self.exchange.fire_server_connected();
        let log = &self.exchange.frontend.log;
        self.exchange.server_ends = upstream.io.with_io(|io| log.server_addresses(io)).unwrap_or_default();
        self.exchange.server_connection.reused = upstream.reused;
        self.exchange.server_connection.shared = upstream.io.shared_connection();
    }

    /// Records that the attempt holding `slot` has failed after connecting, and will be repeated.
    #[cold]
    fn record_retry(&mut self, backend: &Backend, attempts: &mut Attempts, slot: Slot) {
        self.exchange.retries += 1;
        let Some(server) = self.exchange.server.clone() else { return };

        // Like HAProxy, count this retry twice: in `wretr` here, and as a retry or redispatch when the next
        // attempt starts.
        server.counters.mine().wretr.inc();
        backend.stats.counters.mine().wretr.inc();
        let deliveries = server.counters.mine().deliveries();
        match self.exchange.response.status {
            status @ 400.. => {
                deliveries.count_failed_attempt(Delivery::ErrorStatus, format_args!("status {status}"))
            }
            _ => deliveries.count_failed_attempt(Delivery::BadResponse, "no valid response"),
        }
        attempts.fail(server, self.exchange.retries, backend);
        attempts.keep_slot(slot);
        if let Some(connected) = self.exchange.times.connected {
            attempts.exclude_from_wait(connected.elapsed());
        }
    }

    /// Returns the server selected by a `use-server` rule, the persistence cookie or a stick rule.
    /// The cookie is always parsed and, if configured, removed.
    #[inline(always)]
    fn direct_server(&mut self, backend: &Backend) -> Option<Arc<Server>> {
        let rule_server =
            if backend.use_server.is_empty() { None } else { backend.server_by_rules(&self.exchange) };
        let Some(cookie) = &backend.cookie else {
            return backend.sticky_server(rule_server, &mut self.exchange);
        };
        let found = self.read_cookie(backend, cookie, rule_server.is_some());
        let direct = rule_server.or_else(|| found.server.clone());
        let direct = backend.sticky_server(direct, &mut self.exchange);
        self.persistence = Some(Persistence { found, direct: direct.clone() });
        direct
    }

    /// Reads the persistence cookie of a denied request. As in HAProxy, logs and statistics then name its server.
    pub(super) fn read_denied_cookie(&mut self) {
        if let Some(backend) =
            self.exchange.responding_backend().filter(|backend| backend.cookie.is_some()).cloned()
            && let Some(cookie) = &backend.cookie
        {
            let found = self.read_cookie(&backend, cookie, false);
            if self.exchange.server.is_none() {
                self.exchange.server = found.server;
            }
        }
    }

    /// Reads the persistence cookie and records its flag. `has_server` means that a rule has selected the server.
    fn read_cookie(&mut self, backend: &Backend, cookie: &Cookie, has_server: bool) -> persistence::Found {
        let is_overridden = has_server || self.exchange.persist == Persist::Ignored;
        let uses_down_servers = backend.uses_down_servers(&self.exchange);
        let found = persistence::from_request(
            cookie,
            &backend.servers.load(),
            &mut self.exchange.request,
            is_overridden,
            uses_down_servers,
            clock::seconds_since_epoch(self.exchange.times.began_at + self.exchange.times.idle),
        );
        self.exchange.termination.request_cookie = found.flag;
        found
    }

    /// Serialises the request head for the server.
    fn write_head(&mut self, backend: &Backend) {
        let rule_closes = self.exchange.request.headers.take_close();
        // The frontend's `option httpclose` is deliberately not checked here, because it only closes the
        // client connection.
        self.server_closes |= rule_closes
            || self.exchange.frontend.options.keep_alive == KeepAlive::ServerClose
            || backend.options.keep_alive != KeepAlive::KeepAlive;
        let header = self.connection_header(backend);
        self.work.out.clear();
        write_request(&self.exchange.request, header, &mut self.work.out);
        if let Some(cases) = &backend.cases {
            cases.apply(&mut self.work.out);
        }
    }

    /// Returns the `Connection` header for an HTTP/1 server.
    #[inline(always)]
    pub(super) fn connection_header(&self, backend: &Backend) -> ConnectionHeader {
        let request = &self.exchange.request;
        if request.headers.upgrades() {
            return ConnectionHeader::None;
        }

        // The header is needed only to depart from the version's default.
        let announces_close = self.server_closes && !backend.options.http_pretend_keepalive;
        if request.version != Version::Http10 {
            if announces_close { ConnectionHeader::Close } else { ConnectionHeader::None }
        } else if announces_close || self.connection.doubtful {
            ConnectionHeader::None
        } else {
            ConnectionHeader::KeepAlive
        }
    }

    /// Ends an exchange that could not get a server connection, normally with a 503.
    fn handle_connect_failure(&mut self, reason: NoConnection, source: &mut Source) -> Result<Origin, Stop> {
        if reason.is_from_queue() {
            self.exchange.times.dequeued = Some(clock::now());
        }
        // The request was refused in order to keep connections free, so its own must not stay open.
        if reason == NoConnection::Refused(Refusal::QueueFull) && self.exchange.server.is_none() {
            self.close |= self.exchange.backend.as_ref().is_some_and(|backend| backend.waits_for_server());
        }
        let (cause, phase) = match reason {
            NoConnection::Aborted(phase) => return Err(self.finish_aborted(phase)),
            NoConnection::Killed(_) => return Err(self.finish_killed_in(reason.termination().1)),
            NoConnection::Redirected => return Err(self.redirect_to_server()),
            reason => reason.termination(),
        };
        match self.server_failed(cause, phase, 503, source) {
            // As in HAProxy, close without an error page if this is not the connection's first request. The client
            // then repeats the request.
            Err(_) if reason == NoConnection::TimedOut && self.exchange.session.requests > 1 => {
                self.exchange.response.clear();
                self.exchange.response.status = 503;
                self.close = true;
                self.finish();
                Err(Stop::Closed)
            }
            result => result,
        }
    }
}

impl Waiter for Run<'_> {
    type ServerConnection = Link;

    fn wrap_connection(
        &mut self,
        backend: &Backend,
        server: &Arc<Server>,
        io: Io,
        in_use: &pool::InUse,
    ) -> Link {
        if let Some(engine) = backend.engine()
            && !self.exchange.is_rehearsal()
        {
            return self.open_in_engine(engine, backend, server, io, in_use.address_changes());
        }
        shared::into_link(server, io, &self.exchange, backend.http_reuse)
    }

    fn wrap_stream(&mut self, stream: Stream) -> Option<Link> {
        Some(Link::Stream(stream))
    }

    fn on_shortage(&self) {
        private::close_idle();
    }

    fn is_redirected(&self, server: &Server) -> bool {
        let request = &self.exchange.request;
        server.config.redir.is_some()
            && matches!(request.method(), Method::Get | Method::Head)
            && request.path_and_query().starts_with(b"/")
    }

    fn exchange(&mut self) -> &mut Exchange {
        &mut self.exchange
    }

    fn entry(&self) -> Option<&Entry> {
        self.entry.as_ref()
    }

    fn on_hold(&mut self, backend: &Backend) {
        self.withdraws_on_close = withdraws_on_close(backend);
    }

    fn has_client_left(&self, _: &Backend) -> bool {
        matches!(&self.client.link, Link::Own(io) if outage::has_peer_left(io, self.withdraws_on_close))
    }

    async fn wait_watching_client<T>(
        &mut self,
        backend: &Backend,
        phase: Phase,
        limit: Option<Duration>,
        future: impl Future<Output = T>,
    ) -> Result<Option<T>, NoConnection> {
        let now = clock::now();
        self.client.deadline.after(now, limit);
        let bufsize = self.client.plan.bufsize;
        let is_close_an_abort = self.withdraws_on_close || aborts_on_close(backend);
        let mut future = pin!(future);
        let waited = poll_fn(|cx| {
            self.work.ensure_buffers(bufsize);
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                return Poll::Ready(Ok(Some(output)));
            }
            if self.client.deadline.poll(cx) {
                return Poll::Ready(Ok(None));
            }
            if self.poll_client_gone(cx, is_close_an_abort) || self.is_body_truncated() {
                return Poll::Ready(Err(NoConnection::Aborted(phase)));
            }
            if self.has_new_close() {
                // An outage may have begun while the request waited behind a busy server.
                if phase == Phase::Queue && outage::is_ongoing(backend) && withdraws_on_close(backend) {
                    return Poll::Ready(Err(NoConnection::Aborted(phase)));
                }
                self.record_close(now, phase == Phase::Connect);
            }
            self.work.release_idle_buffers(bufsize);
            self.exchange.poll_filters(cx, now);
            Poll::Pending
        })
        .await;
        match waited {
            Ok(None) if self.was_killed() => Err(NoConnection::Killed(phase)),
            waited => waited,
        }
    }

    /// Changes the cookie flag of the termination state from `V` (valid) to `D` (server down) if `server`
    /// is not the one that the persistence cookie names.
    fn on_server_selected(&mut self, server: &Arc<Server>) {
        let cookie_server =
            self.persistence.as_ref().and_then(|persistence| persistence.found.server.as_ref());
        let flag = &mut self.exchange.termination.request_cookie;
        if *flag == b'V' && cookie_server.is_some_and(|cookie_server| !Arc::ptr_eq(cookie_server, server)) {
            *flag = b'D';
        }
    }

    /// Takes an idle connection or HTTP/2 stream that `http-reuse` allows for this request.
    fn reuse(&mut self, backend: &Backend, server: &Arc<Server>) -> Option<Link> {
        self.has_connection_auth = false;
        if let Some(engine) = backend.engine() {
            return self.reuse_in_engine(engine, backend, server);
        }
        // `None` means that ALPN decides, so connections of both versions are suitable.
        let needs_h2 = server.http_versions().requires_h2(&self.exchange);
        if needs_h2 != Some(false) {
            if let Some(gateway) = &server.http_versions().gateway {
                return self.reuse_gateway(Arc::clone(gateway), backend, server);
            }
            let stream = shared::take(server, &self.exchange, backend.http_reuse);
            if stream.is_some() || needs_h2 == Some(true) {
                return stream.map(Link::Stream);
            }
        }
        self.reuse_h1(backend, server).map(Link::Own)
    }
}

impl Run<'_> {
    /// Starts the request on an established connection to a server that uses another protocol than HTTP.
    #[cold]
    fn reuse_gateway(
        &mut self,
        gateway: Arc<dyn Gateway>,
        backend: &Backend,
        server: &Arc<Server>,
    ) -> Option<Link> {
        let carrier = match Arc::clone(&gateway).join(&self.exchange) {
            Some(carrier) => carrier,
            None => {
                let io = self.reuse_h1(backend, server)?;
                gateway.start(io, Some(&self.exchange))
            }
        };
        Some(Link::Stream(Stream::carried_by(carrier)))
    }

    /// Computes the request's reuse key, and takes an idle HTTP/1 connection that is reserved for this client.
    #[inline(always)]
    pub(super) fn take_private(&mut self, server: &Arc<Server>) -> Option<Io> {
        self.reuse_key = server.restricts_reuse().then(|| reuse_key(server, &self.exchange).into());
        let private = self.client.private.as_ref()?;
        // A request that sets a packet mark or TOS on its server connection needs a new connection.
        if self.exchange.server_marking.is_set() {
            return None;
        }
        let (io, has_auth) = private.take(server, self.reuse_key.as_deref().unwrap_or_default())?;
        self.has_connection_auth = has_auth;
        Some(io)
    }

    /// Takes an idle HTTP/1 connection that this request may reuse.
    fn reuse_h1(&mut self, backend: &Backend, server: &Arc<Server>) -> Option<Io> {
        if let Some(io) = self.take_private(server) {
            return Some(io);
        }
        if self.exchange.server_marking.is_set() {
            return None;
        }

        let key = self.reuse_key.as_deref();
        let is_risky = pool::is_reuse_risky(&self.exchange);
        let requirement = match backend.http_reuse {
            HttpReuse::Never => return None,
            HttpReuse::Safe if is_risky => return None,
            HttpReuse::Aggressive if is_risky => Wanted::Proven,
            HttpReuse::Safe | HttpReuse::Aggressive | HttpReuse::Always => Wanted::Any,
        };
        match key {
            None => pool::take(server, requirement),
            Some(key) => pool::take_named(server, requirement, key),
        }
    }
}

/// Returns whether a client's half-close aborts the request (`option abortonclose`).
pub(crate) fn aborts_on_close(backend: &Backend) -> bool {
    backend.options.abortonclose == Some(true)
}

/// Returns whether a client's half-close aborts a request that waits for the end of an outage.
fn withdraws_on_close(backend: &Backend) -> bool {
    backend.options.abortonclose != Some(false)
}

/// Sets the request's `header` to the name of the selected server. Returns the previous request head, which a
/// retry needs for balancing and SNI.
#[cold]
fn set_server_name_header(header: &HeaderKey, exchange: &mut Exchange) -> Box<Request> {
    let original = exchange.request.clone();
    if exchange.removes_spellings(crate::model::rule::Kind::HttpRequest) {
        exchange.request.headers.remove_spellings(header);
    }
    if let Some(server) = &exchange.server {
        exchange.request.headers.set(header, server.name.as_bytes());
    }
    if header.id() == HeaderId::Host {
        exchange.request.follow_host();
    }
    original
}
