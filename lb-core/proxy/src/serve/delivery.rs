//! Decides whether a request was served, and counts the result for `lb status`.
//!
//! A request is served if it ends normally with a status below 400, or if its client stops reading such a response.
//! Any other end is a loss, and the variant of [`Delivery`] names its kind. `tcp::conversation` decides for the relayed
//! bytes of TCP sessions and tunnels, and `datagram` for UDP.

use crate::model::exchange::{Cause, Exchange, Phase, Session};
use crate::model::proxy::Frontend;
use crate::model::proxy::deliveries::Delivery;
use crate::serve::ending::count_upstream;
use crate::serve::http::grpc;
use lb_wire::clock;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Minimum wait after which a client's disconnect is blamed on the server.
pub(super) const MIN_WAIT: Duration = Duration::from_secs(1);

/// Counts a result for the frontend, the backend and the server.
#[inline]
pub(super) fn count(exchange: &Exchange, delivery: Delivery, latency_bucket: usize) {
    count_client(&exchange.frontend, exchange.src(), delivery);
    count_for_upstream(exchange, delivery, latency_bucket);
}

/// Counts a result for the frontend alone.
#[inline(always)]
pub(super) fn count_client(frontend: &Frontend, client: Option<SocketAddr>, delivery: Delivery) {
    frontend.stats.counters.mine().deliveries().count_client(delivery, client);
}

/// Counts a connection that was refused before its first request.
pub(super) fn count_refusal(frontend: &Frontend, session: Option<&Session>) {
    count_client(frontend, session.and_then(|session| session.src), Delivery::Refused);
}

/// Counts a result for the backend and the server, where they have been selected.
#[inline]
pub(super) fn count_for_upstream(exchange: &Exchange, delivery: Delivery, latency_bucket: usize) {
    count_upstream(exchange, |counters| counters.deliveries().count(delivery, latency_bucket));
}

/// Returns `loss`, which any client can provoke, unless its client is a stranger among regular ones.
pub(super) fn unless_stray(exchange: &Exchange, loss: Delivery) -> Delivery {
    let regulars = &exchange.frontend.stats.regular_clients;
    if regulars.is_empty() || regulars.contains(exchange.src()) { loss } else { Delivery::Stray }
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
