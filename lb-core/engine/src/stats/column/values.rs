//! Computes the columns for the states, times and addresses of proxies, servers and listeners.

use crate::stats::value::Value;
use haproxy_cfg_parser::model::Mode;
use lb_proxy::model::check::status_text;
use lb_proxy::model::proxy::{Backend, Frontend, Listener, ProxyCounters, ProxyStats, average_time};
use lb_proxy::model::server::{Server, admin};
use lb_wire::change::FrontendState;
use lb_wire::clock;
use lb_wire::net::ServerAddress;
use lb_wire::thread::PerThread;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub(super) fn if_http_mode(mode: Mode, value: u64) -> Value {
    if mode == Mode::Http { Value::U64(value) } else { Value::None }
}

pub(super) fn text(text: &str) -> Value {
    Value::Str(text.to_owned().into())
}

/// Returns the average of the request timing at `index`, such as connect time.
pub(super) fn average(counters: &PerThread<ProxyCounters>, index: usize) -> Value {
    Value::u32(average_time(counters, index))
}

/// Returns the whole seconds since a [`clock`] timestamp, or -1 if it was never set.
pub(super) fn age(moment: &AtomicU64) -> Value {
    match moment.load(Relaxed) {
        0 => Value::S32(-1),
        _ => Value::S32(i32::try_from(clock::since(moment) / 1000).unwrap_or(i32::MAX)),
    }
}

/// Returns the whole seconds since a [`clock`] timestamp.
pub(super) fn since(moment: &AtomicU64) -> Value {
    Value::u32(clock::since(moment) / 1000)
}

/// Returns the total downtime in seconds, including the current outage.
pub(super) fn downtime(past_millis: &AtomicU64, changed_at: &AtomicU64, is_down: bool) -> Value {
    let current_millis = if is_down { clock::since(changed_at) } else { 0 };
    Value::u32((past_millis.load(Relaxed) + current_millis) / 1000)
}

pub(super) fn current_sessions(stats: &ProxyStats) -> Value {
    Value::U32(stats.current.load(Relaxed))
}

/// Returns a server's status string (management guide 9.1 "status").
pub(super) fn server_status(server: &Server) -> String {
    let bits = server.admin_state();
    if bits & admin::RESOLUTION_MAINT != 0 {
        return "MAINT (resolution)".into();
    }
    if bits & admin::INHERITED_MAINT != 0
        && let Some(tracked) = server.tracked()
    {
        return format!("MAINT (via {}/{})", tracked.backend, tracked.name);
    }
    if bits & admin::MAINT != 0 {
        return "MAINT".into();
    }
    status_text(server)
}

pub(super) fn frontend_status(frontend: &Frontend) -> &'static str {
    match frontend.gate.get() {
        FrontendState::Open => "OPEN",
        FrontendState::Paused => "PAUSED",
        FrontendState::Shut => "STOP",
    }
}

/// The servers of a backend that can receive traffic.
pub(super) struct UsableServers {
    pub(super) active: u32,
    pub(super) backup: u32,
    /// Total weight of the active servers or, if there are none, of the backup servers in use.
    pub(super) weight: u32,
}

pub(super) fn usable_servers(backend: &Backend) -> UsableServers {
    let (active, backup, weight) = backend.balance.in_use(&backend.servers.load());
    UsableServers { active, backup, weight }
}

pub(super) fn throttle(backend: &Backend, server: &Server) -> Value {
    match server.throttle() {
        None => Value::None,
        Some(percent) if backend.balance.is_dynamic() => Value::U32(percent),
        // A static algorithm gives the server its full weight at once.
        Some(_) => Value::U32(100),
    }
}

pub(super) fn backend_downtime(backend: &Backend) -> Value {
    let servers = backend.servers.load();
    if servers.is_empty() {
        return Value::None;
    }
    let (_, _, weight) = backend.balance.in_use(&servers);
    downtime(&backend.stats.downtime, &backend.stats.changed, weight == 0)
}

/// Returns the number of connections to the servers of `backend`, both busy and idle.
pub(super) fn server_connections(backend: &Backend) -> u64 {
    let servers = backend.servers.load();
    servers
        .iter()
        .map(|server| u64::from(server.served.load(Relaxed)) + server.idle_connections.count())
        .sum()
}

pub(super) fn backend_status(backend: &Backend) -> &'static str {
    if backend.servers.load().is_empty() || usable_servers(backend).weight > 0 { "UP" } else { "DOWN" }
}

pub(super) fn mode(mode: Mode) -> Value {
    match mode {
        Mode::Http => Value::Str("http".into()),
        Mode::Tcp => Value::Str("tcp".into()),
        Mode::LOG => Value::Str("syslog".into()),
        Mode::Other(name) => Value::Str(name.into()),
    }
}

pub(super) fn address(server: &Server) -> Value {
    match server.address() {
        ServerAddress::Unresolved(_) | ServerAddress::Reversed => Value::None,
        address => text(&address.to_string()),
    }
}

/// Returns HAProxy's name for a listener's protocol.
pub(super) fn listener_protocol(listener: &Listener) -> &'static str {
    let [v4, v6] = match (listener.is_datagram, listener.tls.is_some()) {
        (false, _) => ["tcpv4", "tcpv6"],
        (true, false) => ["udp4", "udp6"],
        (true, true) => ["quic4", "quic6"],
    };
    match listener.address.as_bytes() {
        [b'/', ..] => "unix_stream",
        text if text.starts_with(b"unix") || text.starts_with(b"abns") => "unix_stream",
        [b'[', ..] => v6,
        text if text.iter().filter(|byte| **byte == b':').count() > 1 => v6,
        _ => v4,
    }
}

/// Returns a limit, or no value if the limit is absent or 0.
pub(super) fn optional_limit(number: Option<u32>) -> Value {
    number.filter(|number| *number > 0).map_or(Value::None, Value::U32)
}
