//! Fetches for the backend and server selected for the exchange (HAProxy manual 7.3.3, 7.3.4).

use crate::base::sample::Needs::{Backend as NeedsBackend, Server as NeedsServer};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::proxy::Backend;
use crate::model::sample::fetch::{Built, FetchSpec, fetch, plain, with};
use haproxy_cfg_parser::model::Timeouts;
use lb_wire::clock::whole_millis as millis;
use std::time::Duration;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("be_name", Type::Str, NeedsBackend, |_, _| {
        plain(|exchange| {
            let name = exchange.backend.as_ref().map_or(&exchange.frontend.name, |backend| &backend.name);
            Some(Sample::str(name.as_bytes()))
        })
    }),
    fetch("be_id", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| {
            Some(Sample::int(exchange.backend.as_ref().map_or(exchange.frontend.id, |backend| backend.id)))
        })
    }),
    fetch("be_server_timeout", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| Some(timeout(exchange, |timeouts| timeouts.server)))
    }),
    fetch("be_connect_timeout", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| Some(timeout(exchange, |timeouts| timeouts.connect)))
    }),
    fetch("be_queue_timeout", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| Some(timeout(exchange, |timeouts| timeouts.queue)))
    }),
    fetch("be_tunnel_timeout", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| Some(timeout(exchange, |timeouts| timeouts.tunnel)))
    }),
    fetch("be_tarpit_timeout", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| Some(timeout(exchange, |timeouts| timeouts.tarpit.or(timeouts.connect))))
    }),
    fetch("bc_be_queue", Type::Int, NeedsServer, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.backend_queue)))
    }),
    fetch("bc_srv_queue", Type::Int, NeedsServer, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.server_queue)))
    }),
    fetch("bc_http_major", Type::Int, NeedsServer, |_, _| {
        plain(|exchange| {
            if exchange.service.is_some() && exchange.server.is_none() {
                return None;
            }
            let is_quic =
                exchange.server.as_ref().is_some_and(|server| server.transport.http_versions.quic.is_some());
            let connection = &exchange.server_connection;
            let major = if is_quic {
                3
            } else if connection.shared.is_some() || connection.is_engine_http2 {
                2
            } else {
                1
            };
            exchange.times.connected.map(|_| Sample::Int(major))
        })
    }),
    fetch("be_max_retries", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.backend.as_deref()?.retries)))
    }),
    fetch("cur_max_retries", Type::Int, NeedsBackend, |_, _| {
        plain(|exchange| {
            let configured = exchange.backend.as_ref().map_or(0, |backend| backend.retries);
            Some(Sample::int(exchange.limits.retries.unwrap_or(configured)))
        })
    }),
    fetch("cur_server_timeout", Type::Int, NeedsBackend, |_, _| {
        current(|exchange, backend| exchange.server_timeout(backend))
    }),
    fetch("cur_tunnel_timeout", Type::Int, NeedsBackend, |_, _| {
        current(|exchange, backend| exchange.tunnel_timeout(backend))
    }),
    fetch("cur_connect_timeout", Type::Int, NeedsBackend, |_, _| {
        current(|exchange, backend| exchange.connect_timeout(backend))
    }),
    fetch("cur_queue_timeout", Type::Int, NeedsBackend, |_, _| {
        current(|exchange, backend| exchange.queue_timeout(backend))
    }),
    fetch("srv_name", Type::Str, NeedsServer, |_, _| {
        plain(|exchange| exchange.server.as_ref().map(|server| Sample::str(server.name.as_bytes())))
    }),
    fetch("srv_id", Type::Int, NeedsServer, |_, _| {
        plain(|exchange| exchange.server.as_ref().map(|server| Sample::int(server.id)))
    }),
];

/// Compiles a fetch for the timeout currently in effect, including `set-timeout` overrides.
fn current(select: fn(&Exchange, &Backend) -> Option<Duration>) -> Built {
    with(select, |select, exchange| {
        Some(Sample::int(select(exchange, exchange.backend.as_deref()?).map_or(0, millis)))
    })
}

/// Returns a timeout of the backend, or of the frontend if no backend has been selected yet.
fn timeout(exchange: &Exchange, select: impl Fn(&Timeouts) -> Option<Duration>) -> Sample<'static> {
    let timeouts = exchange.backend.as_ref().map_or(&exchange.frontend.timeouts, |backend| &backend.timeouts);
    Sample::int(select(timeouts).map_or(0, millis))
}
