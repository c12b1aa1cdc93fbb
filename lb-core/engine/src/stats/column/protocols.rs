//! Computes the columns for TLS and for each HTTP version.
//!
//! Most HTTP/1 values are the total minus the *multiplexed* protocols, HTTP/2 and HTTP/3, so that they cost nothing per
//! request.

use crate::stats::value::Value;
use haproxy_cfg_parser::model::Mode;
use lb_proxy::model::proxy::{Backend, Frontend, ProxyCounters};
use lb_wire::protocol_counters::{H2Event, ProtocolCounters};
use lb_wire::thread::PerThread;

/// Sums a protocol counter over all threads.
pub(super) fn protocol_sum(counters: &PerThread<ProxyCounters>, read: fn(&ProtocolCounters) -> u64) -> u64 {
    let sum = counters.sum(|c| c.protocols.get().map_or(0, |protocols| read(protocols)));
    // A gauge can be briefly negative while a connection moves between threads.
    sum.cast_signed().max(0).cast_unsigned()
}

/// Returns the number of sessions over HTTP/2 and HTTP/3.
pub(super) fn multiplexed_sessions(counters: &ProxyCounters) -> u64 {
    counters.h2sess.get() + counters.protocols.get().map_or(0, |protocols| protocols.h3sess.get())
}

/// Returns the number of requests over HTTP/2 and HTTP/3.
pub(super) fn multiplexed_requests(counters: &ProxyCounters) -> u64 {
    counters.h2req.get() + counters.protocols.get().map_or(0, |protocols| protocols.h3req.get())
}

pub(super) fn http_upgrades(counters: &ProxyCounters) -> u64 {
    counters.protocols.get().map_or(0, |protocols| protocols.http_upgrades.get())
}

pub(super) fn http1_sessions(frontend: &Frontend) -> Value {
    Value::U64(frontend.stats.counters.sum(|counters| {
        let http =
            if frontend.mode == Mode::Http { counters.sess_tot.get() } else { http_upgrades(counters) };
        http.saturating_sub(multiplexed_sessions(counters))
    }))
}

/// Sums a counter over the servers with which lb has used only HTTP/1.
pub(super) fn http1_server_sum(backend: &Backend, read: fn(&ProxyCounters) -> u64) -> u64 {
    let servers = backend.servers.load();
    let http1 = servers.iter().filter(|server| {
        // A gateway is another protocol, such as FastCGI.
        server.transport.http_versions.gateway.is_none()
            && protocol_sum(&server.counters, |c| c.h2(H2Event::StreamOpened)) == 0
    });
    http1.map(|server| server.counters.sum(read)).sum()
}

/// Sums a protocol counter over the servers of `backend`.
pub(super) fn server_sum(backend: &Backend, read: fn(&ProtocolCounters) -> u64) -> u64 {
    backend.servers.load().iter().map(|server| protocol_sum(&server.counters, read)).sum()
}

/// Returns the part of `total` that is neither HTTP/2 nor HTTP/3, for a proxy in HTTP mode.
pub(super) fn http1_part(mode: Mode, total: u64, multiplexed: u64) -> Value {
    Value::U64(if mode == Mode::Http { total.saturating_sub(multiplexed) } else { 0 })
}

/// Returns a per-protocol frontend counter, or 0 if the frontend does not use that protocol.
pub(super) fn protocol_count(
    frontend: &Frontend,
    uses_protocol: bool,
    count: fn(&ProxyCounters) -> u64,
) -> Value {
    Value::U64(if uses_protocol { frontend.stats.counters.sum(count) } else { 0 })
}
