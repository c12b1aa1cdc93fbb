//! To a server: choosing one, connecting, trying again.

use super::{After, Client, Persistence, Run};
use crate::clock;
use crate::connect::identity;
use crate::connect::pool::{self, Wanted};
use crate::connect::shared;
use crate::exchange::{Cause, Exchange, Phase};
use crate::http::Link;
use crate::http::h1::{ConnectionHeader, write_request};
use crate::http::message::Version;
use crate::net::{Buffer, Io};
use crate::proxy::Backend;
use crate::roll::Entry;
use crate::server::{Attempts, NoConnection, Server, Waiter, persistence, reach};
use haproxy_cfg_parser::model::{HttpReuse, KeepAlive};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Whether a request may be sent again.
#[derive(Clone, Copy)]
pub(super) struct Retry {
    /// Attempts are left.
    pub(super) left: bool,
    /// `retry-on` may ask for it, and all of the request is here.
    pub(super) repeatable: bool,
}

/// How the attempt to get an answer from one server ended.
pub(super) enum Attempt {
    /// The client has its answer, or can't have one.
    Done(After),
    /// The request may go to a server once more: nothing of an answer was seen.
    Again,
}

impl Run<'_> {
    /// Gets the answer from a server of `backend`.
    pub(super) async fn forward(&mut self, backend: Arc<Backend>) -> After {
        if self.gave_up {
            self.count_client_abort();
            self.close = true;
            self.terminate(Cause::Client, Phase::Request);
            return self.answer_status(400).await;
        }
        if backend.compression.is_some() || self.exchange.frontend.compression.is_some() {
            self.choose_compression();
        }
        self.capture_cookie();
        let mut direct = self.direct_server(&backend);
        let retries = self.exchange.limits.retries.unwrap_or(backend.retries);
        let mut attempts = Attempts::new(retries, direct.as_ref());
        // A preference ties the request to no server: where it fails, the algorithm chooses.
        if direct.is_none() {
            direct = self.client.private.as_ref().and_then(|private| private.preferred(&backend));
        }
        self.write_head(&backend);
        if self.work.out.len() > self.client.plan.bufsize {
            // Rules have made more of it than any buffer holds.
            self.terminate(Cause::Proxy, Phase::Request);
            return self.answer_status(500).await;
        }
        let wanted = backend.retry_on.needs_request() && !self.exchange.retry_forbidden;
        let repeatable = wanted && self.is_whole();
        loop {
            let head = std::mem::take(&mut self.work.out);
            let reached = reach(self, &backend, direct.as_ref(), &mut attempts, &head).await;
            self.work.out = head;
            let (upstream, sent) = match reached {
                Ok(reached) => reached,
                Err(reason) => return self.no_connection(reason).await,
            };
            self.exchange.passes_to_server();
            let log = &self.exchange.frontend.log;
            self.exchange.server_ends = upstream.io.with_io(|io| log.ends_of(io)).unwrap_or_default();
            self.exchange.server_connection.reused = upstream.reused;
            self.exchange.server_connection.shared =
                upstream.io.stream().map(|stream| stream.shared().clone());
            let may_retry = Retry { left: attempts.left > 0, repeatable };
            match self.transfer(&backend, upstream, sent, may_retry).await {
                Attempt::Done(after) => return after,
                Attempt::Again => {
                    self.exchange.retries += 1;
                    if let Some(server) = self.exchange.server.clone() {
                        // HAProxy counts this retry here, and once more by where it goes.
                        server.counters.mine().wretr.inc();
                        backend.stats.counters.mine().wretr.inc();
                        attempts.fail(server, self.exchange.retries, &backend);
                    }
                    self.write_head(&backend);
                }
            }
        }
    }

    /// The server that a `use-server` rule or the persistence cookie asks for. The cookie is read and hidden anyway.
    fn direct_server(&mut self, backend: &Backend) -> Option<Arc<Server>> {
        let ruled = backend.ruled_server(&self.exchange);
        let Some(cookie) = &backend.cookie else { return backend.stuck_server(ruled, &mut self.exchange) };
        let found = persistence::from_request(
            cookie,
            &backend.servers.load(),
            &mut self.exchange.request,
            ruled.is_some(),
            backend.options.persist,
            unix_seconds(self.exchange.times.began_at + self.exchange.times.idle),
        );
        self.exchange.termination.request_cookie = found.flag;
        let direct = ruled.or_else(|| found.server.clone());
        let direct = backend.stuck_server(direct, &mut self.exchange);
        self.persistence = Some(Persistence { found, direct: direct.clone() });
        direct
    }

    /// Writes the request head as the server is to see it.
    fn write_head(&mut self, backend: &Backend) {
        let ruled = self.exchange.request.headers.take_close();
        // `option httpclose` of a frontend is about its clients alone.
        self.server_closes |= ruled
            || self.exchange.frontend.options.keep_alive == KeepAlive::ServerClose
            || backend.options.keep_alive != KeepAlive::KeepAlive;
        let request = &self.exchange.request;
        let header = match (self.server_closes && !backend.options.http_pretend_keepalive, request.version) {
            _ if request.headers.upgrades() => ConnectionHeader::None,
            (true, Version::Http10) => ConnectionHeader::None,
            (true, _) => ConnectionHeader::Close,
            (false, Version::Http10) if !self.connection.doubtful => ConnectionHeader::KeepAlive,
            (false, _) => ConnectionHeader::None,
        };
        self.work.out.clear();
        write_request(request, header, &mut self.work.out);
        if let Some(cases) = &backend.cases {
            cases.apply(&mut self.work.out);
        }
    }

    /// Answers a request that got no connection.
    async fn no_connection(&mut self, reason: NoConnection) -> After {
        if reason.is_from_queue() {
            self.exchange.times.dequeued = Some(clock::now());
        }
        let (cause, phase) = match reason {
            NoConnection::Aborted(phase) => return self.abandoned(phase),
            NoConnection::Killed => return self.killed(),
            reason => reason.termination(),
        };
        self.terminate(cause, phase);
        self.answer_status(503).await
    }

    /// Ends an exchange whose client went away.
    fn abandoned(&mut self, phase: Phase) -> After {
        self.count_client_abort();
        self.close = true;
        self.terminate(Cause::Client, phase);
        self.finish();
        After::Close
    }

    fn count_client_abort(&mut self) {
        self.exchange.frontend.stats.counters.mine().cli_abrt.inc();
        if let Some(backend) = &self.exchange.backend {
            backend.stats.counters.mine().cli_abrt.inc();
        }
    }
}

impl Waiter for Run<'_> {
    type Part = Link;

    fn carry(&mut self, backend: &Backend, server: &Arc<Server>, io: Io) -> Link {
        shared::carry(server, io, &self.exchange, backend.http_reuse)
    }

    fn exchange(&mut self) -> &mut Exchange {
        &mut self.exchange
    }

    fn entry(&self) -> Option<&Entry> {
        self.entry.as_ref()
    }

    async fn meanwhile<T>(
        &mut self,
        backend: &Backend,
        phase: Phase,
        limit: Option<Duration>,
        wanted: impl Future<Output = T>,
    ) -> Result<Option<T>, NoConnection> {
        let Client { link, deadline, plan, .. } = &mut *self.client;
        let (exchange, now) = (&mut self.exchange, clock::now());
        deadline.after(now, limit);
        let watches = abandons(backend);
        let (work, ended, bufsize) = (&mut *self.work, &mut self.client_ended, plan.bufsize);
        let mut wanted = pin!(wanted);
        let waited = poll_fn(|cx| {
            work.ready(bufsize);
            if let Poll::Ready(done) = wanted.as_mut().poll(cx) {
                return Poll::Ready(Ok(Some(done)));
            }
            if deadline.poll(cx) {
                return Poll::Ready(Ok(None));
            }
            if watches && watch_client(link, &mut work.client, ended, cx) != Watched::There {
                return Poll::Ready(Err(NoConnection::Aborted(phase)));
            }
            work.rest(bufsize);
            exchange.beat(cx, now);
            Poll::Pending
        })
        .await;
        match waited {
            Ok(None) if self.was_cut() => Err(NoConnection::Killed),
            waited => waited,
        }
    }

    /// A cookie whose server could not be had is logged like that of a server that is down.
    fn chosen(&mut self, server: &Arc<Server>) {
        let wanted = self.persistence.as_ref().and_then(|persistence| persistence.found.server.as_ref());
        let flag = &mut self.exchange.termination.request_cookie;
        if *flag == b'V' && wanted.is_some_and(|wanted| !Arc::ptr_eq(wanted, server)) {
            *flag = b'D';
        }
    }

    /// An idle connection that `http-reuse` lets this request take.
    fn reuse(&mut self, backend: &Backend, server: &Arc<Server>) -> Option<Link> {
        self.bound = false;
        let wanted = server.way.speech.wanted(&self.exchange);
        if wanted != Some(false) {
            let stream = shared::take(server, &self.exchange, backend.http_reuse);
            if stream.is_some() || wanted == Some(true) {
                return stream.map(Link::Stream);
            }
        }
        self.reuse_own(backend, server).map(Link::Own)
    }
}

impl Run<'_> {
    /// An idle connection that carries one exchange after the other.
    fn reuse_own(&mut self, backend: &Backend, server: &Arc<Server>) -> Option<Io> {
        self.name = server.is_personal().then(|| identity(server, &self.exchange).into());
        if self.exchange.server_marking.is_set() {
            return None;
        }
        let name = self.name.as_deref();
        if let Some(private) = &self.client.private
            && let Some((io, bound)) = private.take(server, name.unwrap_or_default())
        {
            self.bound = bound;
            return Some(io);
        }
        let first = self.exchange.session.requests == 1;
        let wanted = match backend.http_reuse {
            HttpReuse::Never => return None,
            HttpReuse::Safe if first => return None,
            HttpReuse::Aggressive if first => Wanted::Proven,
            HttpReuse::Safe | HttpReuse::Aggressive | HttpReuse::Always => Wanted::Any,
        };
        match name {
            None => pool::take(server, wanted),
            Some(name) => pool::take_named(server, wanted, name),
        }
    }
}

/// Whole seconds since 1970.
pub(super) fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// A request whose client ends its side is given up: `option abortonclose`, which HTTP has unless it is switched off.
pub(super) fn abandons(backend: &Backend) -> bool {
    backend.options.abortonclose.unwrap_or(true)
}

/// What a look at the client found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Watched {
    /// The client is there.
    There,
    /// The client has ended its side.
    Ended,
    /// The transport failed.
    Failed,
}

/// Looks whether the client ended its side, keeping what it sent meanwhile.
pub(super) fn watch_client(
    link: &mut Link,
    buffer: &mut Buffer,
    ended: &mut bool,
    cx: &mut Context<'_>,
) -> Watched {
    let io = match link {
        Link::Own(io) => io,
        // On a stream the client's side has ended with the request.
        Link::Stream(stream) => {
            *ended |= stream.poll_gone(cx).is_ready();
            return if *ended { Watched::Ended } else { Watched::There };
        }
    };
    while !*ended && !buffer.is_full() {
        match io.poll_read(cx, buffer.space()) {
            Poll::Ready(Ok(0)) => *ended = true,
            Poll::Ready(Ok(n)) => buffer.advance(n),
            Poll::Ready(Err(_)) => {
                *ended = true;
                return Watched::Failed;
            }
            Poll::Pending => break,
        }
    }
    if *ended { Watched::Ended } else { Watched::There }
}
