//! Sends a request of lb's own to a backend and buffers the response, as forward authentication does.

use crate::base::http::connection_auth;
use crate::model::connect::idle::Wanted;
use crate::model::exchange::Exchange;
use crate::model::server::{RequestKey, Server};
use crate::upstream::connection::Upstream;
use crate::upstream::detached::Detached;
use crate::upstream::judgement::Wait;
use crate::upstream::proxy_header::reuse_key;
use crate::upstream::{pool, shared};
use haproxy_cfg_parser::model::HttpReuse;
use lb_wire::clock;
use lb_wire::http::h1::{
    Body, Connection, ConnectionHeader, Parsed, Progress, parse_response, write_request,
};
use lb_wire::http::message::Framing;
use lb_wire::http::{End, Link};
use lb_wire::net::{Buffer, Deadline};
use std::future::poll_fn;
use std::sync::Arc;

/// Limits on the response to a subrequest.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of the head, in bytes.
    pub head: usize,
    /// Maximum number of headers.
    pub headers: usize,
    /// Maximum size of the body, in bytes.
    pub body: usize,
    /// Whether the body is read without being stored, in which case it may have any size.
    pub discards_body: bool,
}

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
    /// Sends `exchange.request` with `body`. Stores the response in `exchange.response` and
    /// `exchange.response_body`. The caller must apply a timeout.
    ///
    /// If `is_repeatable`, a request that fails on a pooled connection is sent again on a new one, because the
    /// server may just have closed the idle connection.
    ///
    /// # Errors
    /// Fails if no complete response is received.
    pub async fn send(&mut self, body: &[u8], limits: Limits, is_repeatable: bool) -> Result<(), Failure> {
        let policy = self.backend.http_reuse;
        self.backend.stats.counters.mine().req_tot.inc();
        let mut may_reuse = policy != HttpReuse::Never;
        loop {
            let mut pooled = None;
            let mut reuse = |server: &Arc<Server>, exchange: &Exchange| {
                pooled = may_reuse.then(|| take_idle(server, exchange)).flatten();
                pooled.is_some()
            };
            let upstream = self.connect(&mut reuse).await.ok_or(Failure::Unreachable)?;
            let Upstream { io, in_use, slot, reused, .. } = *upstream;
            let server = slot.server().ok_or(Failure::Unreachable)?;
            let new = io.map(|io| shared::into_link(server, io, &self.exchange, policy));
            let new = new.or_else(|| self.stream.take().map(Link::Stream));
            let mut link = new.or(pooled).ok_or(Failure::Unreachable)?;
            let sent_at = clock::now();
            let key = RequestKey::of(&self.exchange);
            let wait = Wait { backend: &self.backend, server, key, since: sent_at };
            let result = round_trip(&mut link, &mut self.exchange, body, limits).await;
            wait.end();
            let is_reusable = match result {
                Err(Failure::Closed) if reused && is_repeatable => {
                    may_reuse = false;
                    continue;
                }
                result => {
                    match &result {
                        Ok(_) => self.backend.balance.record_response(
                            server,
                            sent_at,
                            self.exchange.response.status,
                        ),
                        Err(_) => self.backend.balance.record_latency(server, sent_at, true),
                    }
                    result.inspect_err(|_| server.counters.mine().eresp.inc())?
                }
            };
            for counters in [server.counters.mine(), self.backend.stats.counters.mine()] {
                counters.count_status(self.exchange.response.status);
            }
            server.counters.mine().req_tot.inc();
            if self.exchange.response.status < 500 {
                server.count_served(&self.exchange);
            }
            // A connection that NTLM or Negotiate may have authenticated must not serve another client.
            let is_bound = connection_auth::is_used(&self.exchange.request, &self.exchange.response);
            match link {
                Link::Stream(stream) => shared::mark_proven(server, &stream, is_bound),
                Link::Own(io)
                    if is_reusable && !is_bound && policy != HttpReuse::Never && !server.is_single_use() =>
                {
                    let key = server.restricts_reuse().then(|| reuse_key(server, &self.exchange).into());
                    pool::release_named(server, in_use, io, reused, clock::now(), key);
                }
                Link::Own(_) => {}
            }
            return Ok(());
        }
    }
}

fn take_idle(server: &Arc<Server>, exchange: &Exchange) -> Option<Link> {
    let needs_h2 = server.way.speech.requires_h2(exchange);
    let stream =
        (needs_h2 != Some(false)).then(|| shared::take(server, exchange, HttpReuse::Always)).flatten();
    if stream.is_some() || needs_h2 == Some(true) {
        return stream.map(Link::Stream);
    }
    let io = match server.restricts_reuse() {
        true => pool::take_named(server, Wanted::Any, &reuse_key(server, exchange)),
        false => pool::take(server, Wanted::Any),
    };
    io.map(Link::Own)
}

/// Sends the request and reads the whole response. Returns whether an HTTP/1 connection can be reused.
async fn round_trip(
    link: &mut Link,
    exchange: &mut Exchange,
    body: &[u8],
    limits: Limits,
) -> Result<bool, Failure> {
    let (mut head, mut never) = (Vec::new(), Deadline::default());
    if !link.is_multiplexed() {
        write_request(&exchange.request, ConnectionHeader::None, &mut head);
    } else if !poll_fn(|cx| link.poll_send_head(cx, &exchange.request)).await {
        return Err(Failure::Invalid);
    }
    link.write_both(&head, body, &mut never).await.map_err(|_| Failure::Closed)?;
    if !body.is_empty() {
        link.finish(b"");
    }
    let mut buffer = Buffer::new(limits.head);
    let connection = read_head(link, exchange, &mut buffer, limits.headers).await?;
    let framing = link.read_framing(exchange.response.framing);
    let mut decoder = Body::new(framing);
    while !decoder.is_done() {
        match decoder.step(buffer.filled()).map_err(|_| Failure::Invalid)? {
            Progress::Skip(length) => buffer.consume(length),
            Progress::Data(length) if limits.discards_body => buffer.consume(length),
            Progress::Data(length) if exchange.response_body.len() + length > limits.body => {
                return Err(Failure::Invalid);
            }
            Progress::Data(length) => {
                exchange.response_body.extend_from_slice(buffer.slice(0..length));
                buffer.consume(length);
            }
            Progress::End(trailers, blank) => {
                buffer.consume(trailers + blank);
                break;
            }
            Progress::More if buffer.is_full() => return Err(Failure::Invalid),
            Progress::More => match link.read(&mut buffer, &mut never).await {
                Ok(0) if decoder.ends_at_close() => break,
                Ok(1..) => {}
                _ => return Err(Failure::Invalid),
            },
        }
    }
    Ok(!connection.close && !connection.doubtful && framing != Framing::UntilClose && buffer.is_empty())
}

/// Reads the final response head into `exchange.response`.
async fn read_head(
    link: &mut Link,
    exchange: &mut Exchange,
    buffer: &mut Buffer,
    max_headers: usize,
) -> Result<Connection, Failure> {
    const MAX_INTERIM_RESPONSES: usize = 8;
    let (method, response, mut interim) = (exchange.request.method, &mut exchange.response, 0);
    loop {
        response.clear();
        let mut connection = Connection::default();
        match parse_response(buffer.filled(), max_headers, method, response, &mut connection) {
            Parsed::Complete(length) => buffer.consume(length),
            Parsed::Partial if !buffer.is_full() => {
                let failure = if buffer.is_empty() { Failure::Closed } else { Failure::Invalid };
                match poll_fn(|cx| link.poll_response(cx, buffer, response)).await.map_err(|_| failure)? {
                    Some(decoded) => connection = decoded,
                    None => continue,
                }
            }
            Parsed::Partial | Parsed::Invalid(..) => return Err(Failure::Invalid),
        }
        match response.status {
            _ if connection.upgrade => return Err(Failure::Invalid),
            200.. => return Ok(connection),
            _ if interim == MAX_INTERIM_RESPONSES => return Err(Failure::Invalid),
            _ => interim += 1,
        }
    }
}
