//! Describes one request for `lb status`: its client, its route, and why it was not served.

use crate::model::exchange::{Cause, Exchange, Phase, Session};
use crate::model::proxy::Backend;
use crate::model::proxy::deliveries::Delivery;
use crate::model::proxy::visits::{ClientId, Outcome, PortId, Refusal, Request, RouteHash, Visit};
use crate::model::server::admin;
use crate::serve::trace::reason;
use lb_wire::http::HeaderId;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Maximum number of bytes of a host in a message.
const MAX_HOST_LENGTH: usize = 64;
/// Maximum number of bytes, and of digits, of a path segment in a message. Another may be a token.
const MAX_SEGMENT_LENGTH: usize = 20;
const MAX_SEGMENT_DIGITS: usize = 2;

/// Describes a connection or datagram that has no request.
pub(super) fn of_session(session: &Session, outcome: Outcome) -> Visit {
    Visit { port: PortId::of(&session.listener), peer: ClientId::of(session.src), request: None, outcome }
}

pub(super) fn of_exchange(exchange: &Exchange, delivery: Delivery) -> Visit {
    let has_request = !exchange.has_no_request() && !exchange.request.original_line().is_empty();
    let route = has_request.then(|| Route::of(exchange));
    let outcome = match delivery {
        Delivery::Served => Outcome::Served,
        Delivery::Unconfirmed => Outcome::Unconfirmed,
        _ => {
            let is_missing = delivery == Delivery::Unmatched || exchange.status() == 404;
            Outcome::Unserved(Arc::new(Refusal {
                is_intended: is_intended(exchange),
                is_failure: !delivery.is_refusal() && delivery != Delivery::Cancelled,
                is_probe: is_missing && route.as_ref().is_some_and(|route| !route.segment.is_empty()),
                backend: exchange.backend.as_ref().map(|backend| backend.name.clone()),
                route_name: route.as_ref().map(Route::name),
                error: describe(exchange, delivery),
            }))
        }
    };
    let request = route.map(|route| Request { client: ClientId::of(exchange.src()), route: route.hash() });
    Visit { request, ..of_session(&exchange.session, outcome) }
}

/// Returns whether a rule or an operator has asked that `exchange` is not served.
pub(super) fn is_intended(exchange: &Exchange) -> bool {
    match (exchange.termination.cause, exchange.termination.phase) {
        _ if exchange.server_connection.delivery == Some(Delivery::Looped) => false,
        (_, Phase::Tarpit) | (Cause::Local, _) => true,
        // lb also aborts an exchange if a message is invalid, or if a rule cannot be applied.
        (Cause::Proxy, _) => exchange.error_reason.is_none() && exchange.status() != 500,
        (Cause::Server, Phase::Connect) if exchange.server.is_none() => {
            exchange.backend.as_deref().is_some_and(is_out_of_service)
        }
        _ => false,
    }
}

/// Returns whether all servers are in maintenance or draining. A backend that has never had one serves a maintenance page.
fn is_out_of_service(backend: &Backend) -> bool {
    const BY_OPERATOR: u8 =
        admin::FORCED_MAINT | admin::INHERITED_MAINT | admin::FORCED_DRAIN | admin::INHERITED_DRAIN;
    let servers = backend.servers.load();
    if servers.is_empty() {
        return backend.stats.counters.iter().all(|counters| counters.connect.get() == 0);
    }
    servers.iter().all(|server| server.admin_state() & BY_OPERATOR != 0)
}

/// Describes why `exchange` was not served, without quoting the request or the response.
pub(super) fn describe(exchange: &Exchange, delivery: Delivery) -> String {
    let cause = exchange.termination.cause;
    let status = exchange.status();
    let mut text = match delivery {
        Delivery::Looped => "A redirect is part of a loop.".to_owned(),
        Delivery::CallFailed => "A gRPC call ended with a server error.".to_owned(),
        Delivery::BadHandshake => "The TLS handshake between the client and the server failed.".to_owned(),
        Delivery::Abandoned | Delivery::Cancelled => "The client gave up waiting for a response.".to_owned(),
        _ if cause != Cause::Normal => reason::termination(exchange),
        _ if exchange.server_connection.status >= 400 => {
            return with_server(exchange, &format!("The server responded with status {status}."));
        }
        _ if status >= 400 => "lb responded itself.".to_owned(),
        _ => "The server did not answer the client's last message.".to_owned(),
    };
    if cause != Cause::Normal {
        let state = String::from_iter(exchange.termination_state()[..2].iter().copied().map(char::from));
        text += &format!(" The log has the termination code {state}.");
    }
    if status >= 400 {
        text += &format!(" The status was {status}.");
    }
    with_server(exchange, &text)
}

fn with_server(exchange: &Exchange, text: &str) -> String {
    match &exchange.server {
        Some(server) => format!("{}/{}: {text}", server.backend, server.name),
        None => text.to_owned(),
    }
}

pub(super) fn original_target(exchange: &Exchange) -> &[u8] {
    exchange.request.original_line().split(|byte| *byte == b' ').nth(1).unwrap_or_default()
}

/// The host and the first path segment of a request.
struct Route<'a> {
    host: &'a [u8],
    segment: &'a [u8],
}

impl<'a> Route<'a> {
    /// Uses the target as it was received, because two configurations may rewrite it differently.
    fn of(exchange: &'a Exchange) -> Self {
        let target = original_target(exchange);
        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        // The absolute form has two more slashes before the path.
        let position = if path.starts_with(b"/") { 1 } else { 3 };
        let segment = path.split(|byte| *byte == b'/').nth(position).unwrap_or_default();
        Self { host: exchange.request.headers.first_of(HeaderId::Host).unwrap_or_default(), segment }
    }

    fn hash(&self) -> RouteHash {
        RouteHash(xxh3_64_with_seed(self.segment, xxh3_64(self.host)) as u32)
    }

    /// Returns the route as printable ASCII of a bounded length.
    fn name(&self) -> String {
        let host = self.host.get(..MAX_HOST_LENGTH).unwrap_or(self.host);
        let is_word = self.segment.len() <= MAX_SEGMENT_LENGTH
            && self.segment.iter().filter(|byte| byte.is_ascii_digit()).count() <= MAX_SEGMENT_DIGITS
            && !self.segment.iter().any(u8::is_ascii_uppercase);
        let segment = if is_word { self.segment } else { b"..." };
        format!("{}/{}", host.escape_ascii(), segment.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{exchange, http_frontend};

    fn request(target: &str) -> Exchange {
        exchange(http_frontend(""), format!("GET {target} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes())
    }

    #[test]
    fn a_route_shows_neither_a_query_nor_a_token() {
        for (target, name) in [
            ("/api/orders", "a/api"),
            ("/?next=/api", "a/"),
            ("http://a/v2?key=1", "a/v2"),
            ("/bot4711:AAHdq/send", "a/..."),
            ("/9f86d081884c7d65", "a/..."),
        ] {
            assert_eq!(Route::of(&request(target)).name(), name);
        }
    }

    #[test]
    fn only_a_rule_intends_a_refusal() {
        let mut exchange = request("/");
        exchange.termination.phase = Phase::Request;
        for (cause, status, expected) in [
            (Cause::Proxy, 403, true),
            (Cause::Local, 503, true),
            (Cause::Proxy, 500, false),
            (Cause::Normal, 403, false),
        ] {
            exchange.termination.cause = cause;
            exchange.response.status = status;
            assert_eq!(is_intended(&exchange), expected, "{cause:?} {status}");
        }
    }
}
