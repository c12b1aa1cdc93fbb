//! Sends a request to a backend on lb's own behalf and buffers the response, for example for forward authentication.

use crate::base::http::connection_auth;
use crate::model::connect::EngineRequest;
use crate::model::connect::idle::Wanted;
use crate::model::exchange::Exchange;
use crate::model::server::{RequestKey, Server};
use crate::upstream::connection::Upstream;
use crate::upstream::detached::Detached;
use crate::upstream::judgement::record_abandoned;
use crate::upstream::proxy_header::reuse_key;
use crate::upstream::response_reader::{ReadError, ResponseReader};
use crate::upstream::{abandoned, engine, pool, shared};
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::clock;
use lb_wire::http::h1::{ConnectionHeader, chunk_header, write_request};
use lb_wire::http::{End, Link};
use lb_wire::net::{Deadline, Io};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Instant;

pub use super::response_reader::Limits;

/// Reason why a subrequest has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No server could be reached.
    Unreachable,
    /// The server closed the connection without sending anything.
    Closed,
    /// The response is truncated, invalid or too large.
    Invalid,
}

impl Detached {
    /// Sends `exchange.request` with `body`, and with `trailers` if its framing is chunked. Stores the response in
    /// `exchange.response` and `exchange.response_body`. The caller must apply a timeout.
    ///
    /// If `is_repeatable`, a request that fails on a pooled connection is sent again on a new one, because the
    /// server may just have closed the idle connection.
    ///
    /// # Errors
    /// Fails if no complete response is received.
    pub async fn send(
        &mut self,
        body: &[u8],
        trailers: &[u8],
        limits: Limits,
        is_repeatable: bool,
    ) -> Result<(), Failure> {
        let policy = self.backend.http_reuse;
        self.backend.stats.counters.mine().req_tot.inc();
        let reader = ResponseReader {
            method: self.exchange.request.method(),
            limits,
            accepts_violations: self.backend.options.accept_invalid_response,
            idle: None,
        };
        let mut may_reuse = policy != HttpReuse::Never;

        loop {
            // Obtain a connection: a new socket, the first stream of a new QUIC connection, or one from a pool.
            let mut pooled = None;
            let mut reuse = |server: &Arc<Server>, exchange: &Exchange| {
                if may_reuse {
                    pooled = take_idle(server, exchange);
                }
                pooled.is_some()
            };
            let upstream = self.connect(&mut reuse).await.ok_or(Failure::Unreachable)?;
            let Upstream { io, in_use, slot, reused, .. } = *upstream;
            let server = slot.server().ok_or(Failure::Unreachable)?;
            let io = if let Some(io) = io {
                self.open_link(server, io, in_use.address_changes())
            } else if let Some(stream) = self.stream.take() {
                Link::Stream(stream)
            } else {
                pooled.ok_or(Failure::Unreachable)?
            };

            // Move the connection into a guard for the round trip, and take it back afterwards to disarm the guard.
            let sent_at = clock::now();
            let mut in_flight = InFlight { upstream: None, exchange: &mut self.exchange, sent_at };
            let upstream =
                in_flight.upstream.insert(Upstream { kill_handle: None, io, in_use, slot, reused });
            let result = round_trip(&mut upstream.io, in_flight.exchange, body, trailers, &reader).await;
            let Upstream { io: link, in_use, slot, .. } = in_flight.upstream.take().ok_or(Failure::Closed)?;
            drop(in_flight);

            let server = slot.server().ok_or(Failure::Unreachable)?;
            let is_reusable = match result {
                Ok(is_reusable) => is_reusable,
                Err(Failure::Closed) if reused && is_repeatable => {
                    may_reuse = false;
                    continue;
                }
                Err(failure) => {
                    self.backend.balance.record_latency(server, sent_at, true);
                    server.counters.mine().eresp.inc();
                    return Err(failure);
                }
            };
            self.count_response(server, sent_at);

            // Make the connection available for reuse, unless NTLM or Negotiate may have authenticated it.
            let is_authenticated = connection_auth::is_used(&self.exchange.request, &self.exchange.response);
            match link {
                Link::Stream(stream) => match stream.carrier() {
                    Some(carrier) => carrier.allow_reuse(is_authenticated),
                    None => shared::mark_proven(server, &stream, is_authenticated),
                },
                Link::Own(io)
                    if is_reusable
                        && !is_authenticated
                        && policy != HttpReuse::Never
                        && !server.is_single_use() =>
                {
                    let key = server.restricts_reuse().then(|| reuse_key(server, &self.exchange).into());
                    pool::give_with_key(server, in_use, io, reused, clock::now(), key);
                }
                Link::Own(_) => {}
            }
            return Ok(());
        }
    }

    /// Prepares a new connection for the request. `address_changes` is the value that [`Server::address_changes`] had
    /// at the start of the attempt.
    fn open_link(&self, server: &Arc<Server>, io: Io, address_changes: u32) -> Link {
        let policy = self.backend.http_reuse;
        match self.backend.engine() {
            Some(engine) => {
                engine::open(engine, io, &engine::describe(server, &self.exchange, policy, address_changes))
            }
            None => shared::into_link(server, io, &self.exchange, policy),
        }
    }

    fn count_response(&self, server: &Arc<Server>, sent_at: Instant) {
        let status = self.exchange.response.status;
        self.backend.balance.record_response(server, sent_at, status);
        for counters in [server.counters.mine(), self.backend.stats.counters.mine()] {
            counters.count_status(status);
        }
        server.counters.mine().req_tot.inc();
        if status < 500 {
            server.count_served(&self.exchange);
        }
    }
}

/// Guard for a subrequest that is waiting for its response. If the caller cancels the subrequest, the guard is dropped
/// while it still has `upstream`, and records the request as abandoned.
struct InFlight<'a> {
    upstream: Option<Upstream>,
    exchange: &'a mut Exchange,
    sent_at: Instant,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let exchange = &*self.exchange;
        if let Some(upstream) = self.upstream.take()
            && let Some(backend) = &exchange.backend
            && let Some(server) = &exchange.server
        {
            record_abandoned(backend, server, RequestKey::of(exchange), self.sent_at);
            abandoned::release(Box::new(upstream), exchange, self.sent_at, exchange.response.status == 0);
        }
    }
}

/// Takes a reusable connection or stream from the backend's alternative HTTP engine if it has one, and otherwise from
/// lb's HTTP/2 or HTTP/1 pool.
fn take_idle(server: &Arc<Server>, exchange: &Exchange) -> Option<Link> {
    if let Some(engine) = exchange.backend.as_ref().and_then(|backend| backend.engine()) {
        let request = engine::describe(server, exchange, HttpReuse::Always, server.address_changes());
        return engine::reuse(engine, &EngineRequest { is_reused: true, ..request });
    }

    // `None` means that ALPN decides the version, so either pool may have a connection.
    let needs_h2 = server.http_versions().requires_h2(exchange);
    if needs_h2 != Some(false)
        && let Some(stream) = shared::take(server, exchange, HttpReuse::Always)
    {
        return Some(Link::Stream(stream));
    }
    if needs_h2 == Some(true) {
        return None;
    }

    let io = if server.restricts_reuse() {
        pool::take_named(server, Wanted::Any, &reuse_key(server, exchange))
    } else {
        pool::take(server, Wanted::Any)
    };
    io.map(Link::Own)
}

/// Sends the request and reads the whole response. Returns whether an HTTP/1 connection can be reused.
async fn round_trip(
    link: &mut Link,
    exchange: &mut Exchange,
    body: &[u8],
    trailers: &[u8],
    reader: &ResponseReader,
) -> Result<bool, Failure> {
    let mut head = Vec::new();
    let mut no_deadline = Deadline::default();
    if !link.is_multiplexed() {
        write_request(&exchange.request, ConnectionHeader::None, &mut head);
    } else if !poll_fn(|cx| link.poll_send_head(cx, &exchange.request)).await {
        return Err(Failure::Invalid);
    }
    let written = if link.needs_chunks(exchange.request.framing) {
        link.write_both(&head, &encode_chunks(body, trailers), &mut no_deadline).await
    } else {
        link.write_both(&head, body, &mut no_deadline).await
    };
    written.map_err(|_| Failure::Closed)?;
    if !body.is_empty() || !trailers.is_empty() {
        link.finish(trailers);
    }
    reader.read(link, &mut exchange.response, &mut exchange.response_body).await.map_err(
        |error| match error {
            ReadError::Closed => Failure::Closed,
            ReadError::Invalid | ReadError::Inactive => Failure::Invalid,
        },
    )
}

fn encode_chunks(body: &[u8], trailers: &[u8]) -> Vec<u8> {
    let mut chunks = Vec::new();
    if !body.is_empty() {
        chunk_header(body.len(), &mut chunks);
        chunks.extend_from_slice(body);
        chunks.extend_from_slice(b"\r\n");
    }
    chunk_header(0, &mut chunks);
    chunks.extend_from_slice(trailers);
    chunks.extend_from_slice(b"\r\n");
    chunks
}
