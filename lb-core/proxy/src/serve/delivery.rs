//! Decides whether a request was served, and counts the result for `lb status`.
//!
//! A request is served if it ends normally with a status below 400, or if its client stops reading such a response.
//! Any other end is a loss, and the variant of [`Delivery`] names its kind. `tcp::conversation` decides for the relayed
//! bytes of TCP sessions and tunnels, and `datagram` for UDP.

mod redirects;
mod visit;

pub(super) use redirects::is_in_loop;

use crate::model::exchange::{Cause, Exchange, Phase, Session};
use crate::model::proxy::deliveries::{Deliveries, Delivery, is_disregarded};
use crate::model::proxy::visits::{ClientId, Outcome, PortId, Refusal, Visit};
use crate::model::proxy::{Frontend, Listener};
use crate::serve::ending::count_upstream;
use crate::serve::http::grpc;
use lb_wire::clock;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Minimum wait after which a client's disconnect is blamed on the server.
pub(super) const MIN_WAIT: Duration = Duration::from_secs(1);
/// Age below which a timeout cuts a session short. An older one is taken to have been idle.
const MIN_IDLE_AGE: Duration = Duration::from_secs(30);

/// Counts a result for the frontend, the backend and the server.
#[inline]
pub(super) fn count(exchange: &Exchange, delivery: Delivery, latency_bucket: usize) {
    count_for_frontend(exchange, delivery);
    count_for_upstream(exchange, delivery, latency_bucket);
}

#[inline(always)]
pub(super) fn count_for_frontend(exchange: &Exchange, delivery: Delivery) {
    let deliveries = exchange.frontend.stats.counters.mine().deliveries();
    if count_in(deliveries, exchange, delivery, 0) {
        deliveries.visits.offer(move || visit::of_exchange(exchange, delivery));
    }
}

/// Counts a result for the backend and the server, where they have been selected.
#[inline]
pub(super) fn count_for_upstream(exchange: &Exchange, delivery: Delivery, latency_bucket: usize) {
    count_upstream(exchange, |counters| {
        count_in(counters.deliveries(), exchange, delivery, latency_bucket);
    });
}

/// Returns whether the result counts.
#[inline(always)]
fn count_in(deliveries: &Deliveries, exchange: &Exchange, delivery: Delivery, latency_bucket: usize) -> bool {
    if delivery != Delivery::Served {
        if is_disregarded(exchange.times.first_byte) {
            return false;
        }
        record_cause(deliveries, exchange, delivery);
    }
    deliveries.count(delivery, latency_bucket);
    true
}

#[cold]
fn record_cause(deliveries: &Deliveries, exchange: &Exchange, delivery: Delivery) {
    if visit::is_intended(exchange) {
        let intended =
            if delivery.is_refusal() { &deliveries.intended_refusals } else { &deliveries.intended_errors };
        intended.inc();
    }
    let example = match delivery {
        // A client that leaves shows no cause.
        Delivery::Stray | Delivery::Unconfirmed | Delivery::Abandoned | Delivery::Cancelled => return,
        _ if delivery.is_refusal() => &deliveries.refusal,
        _ => &deliveries.error,
    };
    example.offer(|| visit::describe(exchange, delivery));
}

/// Counts a further response in a TCP session or tunnel.
pub(super) fn count_continued(exchange: &Exchange) {
    let deliveries = exchange.frontend.stats.counters.mine().deliveries();
    deliveries.count(Delivery::Served, 0);
    deliveries.visits.offer(|| visit::of_session(&exchange.session, Outcome::Continued));
    count_for_upstream(exchange, Delivery::Served, 0);
}

/// The reason why a connection or datagram is refused before it has a request.
#[derive(Clone, Copy)]
pub(super) enum Rejection<'a> {
    Rule,
    Handshake(&'a lb_tls::Failure),
    /// Any other reason, as a sentence.
    Invalid(&'a dyn Display),
}

/// Like [`count_rejected_client`], for a connection.
pub(super) fn count_rejection(frontend: &Frontend, session: Option<&Session>, rejection: Rejection<'_>) {
    if let Some(session) = session {
        count_rejected_client(frontend, &session.listener, session.src, rejection);
    }
}

/// Counts a client that `listener` has refused before its first request.
#[cold]
pub(super) fn count_rejected_client(
    frontend: &Frontend,
    listener: &Listener,
    client: Option<SocketAddr>,
    rejection: Rejection<'_>,
) {
    let describe = || match rejection {
        Rejection::Rule => "A rule refused the connection.".to_owned(),
        Rejection::Handshake(failure) => format!("{failure}."),
        Rejection::Invalid(reason) => reason.to_string(),
    };
    let is_intended = match rejection {
        Rejection::Rule => true,
        Rejection::Handshake(failure) => failure.is_by_settings(),
        Rejection::Invalid(_) => false,
    };

    let deliveries = frontend.stats.counters.mine().deliveries();
    deliveries.count(Delivery::Refused, 0);
    deliveries.intended_refusals.add(is_intended.into());
    deliveries.refusal.offer(describe);
    deliveries.visits.offer(|| Visit {
        port: PortId::of(listener),
        peer: ClientId::of(client),
        request: None,
        outcome: Outcome::Unserved(Arc::new(Refusal {
            is_intended,
            error: describe(),
            ..Refusal::default()
        })),
    });
}

/// Counts the end of a tunnel or TCP session, if its server has answered.
pub(super) fn count_session_end(exchange: &Exchange, now: Instant) {
    if exchange.bytes_out == 0 {
        return;
    }
    let deliveries = exchange.frontend.stats.counters.mine().deliveries();
    deliveries.ended_sessions.inc();
    if matches!(exchange.termination.cause, Cause::ClientTimeout | Cause::ServerTimeout)
        && now.saturating_duration_since(exchange.times.began) < MIN_IDLE_AGE
    {
        deliveries.cut_sessions.inc();
    }
}

/// Returns `loss`, which any client can provoke, unless its client is a stranger among regular ones.
pub(super) fn unless_stray(exchange: &Exchange, loss: Delivery) -> Delivery {
    let regulars = &exchange.frontend.stats.regular_clients;
    if regulars.is_empty() || regulars.contains(ClientId::of(exchange.src())) {
        loss
    } else {
        Delivery::Stray
    }
}

/// Records whether the server must act next.
#[inline]
pub(super) fn set_awaited(exchange: &mut Exchange, is_awaited: bool) {
    if exchange.server_connection.is_awaited != is_awaited
        && let Some(server) = &exchange.server
    {
        exchange.server_connection.is_awaited = is_awaited;
        // The counter wraps, so adding the maximum subtracts one.
        server.counters.mine().deliveries().awaited.add(if is_awaited { 1 } else { u64::MAX });
    }
}

/// Returns the result for a client that leaves without a response, for which it has waited from `since`.
pub(super) fn of_departure(since: Instant) -> Delivery {
    if clock::now().saturating_duration_since(since) >= MIN_WAIT {
        Delivery::Abandoned
    } else {
        Delivery::Cancelled
    }
}

/// Returns the result of a finished request, or of a TCP session that has not reached a server. Returns `None` if an
/// operator has ended it, or if the client has left before lb or a server had to act.
#[cold]
pub(super) fn of_exchange(exchange: &Exchange) -> Option<Delivery> {
    if let Some(delivery) = exchange.server_connection.delivery {
        return Some(delivery);
    }

    let is_http = !exchange.has_no_request();
    let has_server = exchange.server.is_some();
    Some(match (exchange.termination.cause, exchange.termination.phase) {
        (Cause::Normal | Cause::Local, _) => of_status(exchange),
        (Cause::Killed | Cause::Up, _) => return None,

        (_, Phase::Tarpit) => Delivery::Refused,
        (Cause::Client | Cause::ClientTimeout, Phase::Connect) if exchange.retries > 0 => {
            Delivery::ConnectFailed
        }
        (Cause::Client | Cause::ClientTimeout, Phase::Queue | Phase::Connect) => {
            of_departure(exchange.times.request.unwrap_or(exchange.times.first_byte))
        }
        (Cause::Client | Cause::ClientTimeout, Phase::Data | Phase::Last)
            if exchange.times.response.is_some() || !has_server =>
        {
            of_status(exchange)
        }
        (Cause::Client | Cause::ClientTimeout, _) => return None,

        // lb has rejected a malformed response, rather than applied a rule.
        (Cause::Proxy, Phase::Headers) if exchange.times.response.is_none() && exchange.status() >= 500 => {
            Delivery::BadResponse
        }
        (Cause::Proxy, Phase::Data) if has_server => Delivery::BadResponse,
        (Cause::Proxy, _) if matches!(exchange.status(), 401 | 407) => Delivery::Challenged,
        (Cause::Proxy, _) => Delivery::Refused,

        (Cause::Server, Phase::Connect) if exchange.backend.is_none() => Delivery::Unmatched,
        (_, Phase::Queue | Phase::Connect) if has_server || !is_http => Delivery::ConnectFailed,
        (Cause::ServerTimeout, Phase::Data | Phase::Last) => Delivery::Stalled,
        (Cause::Server | Cause::ServerTimeout | Cause::Down, _) if has_server => Delivery::BadResponse,
        _ => Delivery::ErrorStatus,
    })
}

fn of_status(exchange: &Exchange) -> Delivery {
    match exchange.status() {
        // A rule can refuse a gRPC call.
        200 if exchange.server.is_none() => grpc::status_in_head(&exchange.response.headers)
            .map_or(Delivery::Served, |status| status.delivery(exchange)),
        ..400 => Delivery::Served,
        401 | 407 => Delivery::Challenged,
        // The client has tested whether a resource exists, as before an upload.
        404 if exchange.request.original_line().starts_with(b"HEAD ") => Delivery::Challenged,
        400..500 => unless_stray(exchange, Delivery::Refused),
        _ => Delivery::ErrorStatus,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{exchange, http_frontend};

    #[test]
    fn only_a_normal_end_or_a_cancelled_download_is_served() {
        use Cause::*;
        let mut exchange = exchange(http_frontend(""), b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        let mut served = Vec::new();
        for cause in [
            Normal,
            Client,
            Server,
            Proxy,
            Local,
            Resource,
            Internal,
            Down,
            Up,
            Killed,
            ClientTimeout,
            ServerTimeout,
        ] {
            for status in [200, 404, 500] {
                exchange.termination.cause = cause;
                exchange.termination.phase = Phase::Data;
                exchange.response.status = status;
                if of_exchange(&exchange) == Some(Delivery::Served) {
                    served.push((cause, status));
                }
            }
        }
        assert_eq!(served, [(Normal, 200), (Client, 200), (Local, 200), (ClientTimeout, 200)]);
    }
}
