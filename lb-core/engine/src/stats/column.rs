//! The columns of `show stat` (management guide 9.1 "CSV format").
//!
//! This file has the table, in which counters have the names of HAProxy's columns. The submodules compute the values
//! that are more than a single counter.

mod protocols;
mod values;

use super::health::{active, code, duration, enabled, info, result};
use super::row::Row;
use super::value::{Tags, Value};
use haproxy_cfg_parser::model::Mode;
use haproxy_cfg_parser::raw;
use lb_proxy::model::proxy::{Backend, Frontend, Listener};
use lb_proxy::model::server::{Operational, Server};
use lb_wire::clock;
use lb_wire::protocol_counters::{H2Event, ProtocolCounters};
use protocols::{
    http_upgrades, http1_part, http1_server_sum, http1_sessions, multiplexed_requests, multiplexed_sessions,
    protocol_count, protocol_sum, server_sum,
};
use std::sync::atomic::Ordering::Relaxed;
use values::{
    address, age, average, backend_downtime, backend_status, current_sessions, downtime, frontend_status,
    if_http_mode, listener_protocol, mode, optional_limit, server_connections, server_status, since, text,
    throttle, usable_servers,
};

/// A column of `show stat`, with one reader for each row type to which it applies.
#[derive(Clone, Copy)]
pub struct Column {
    /// The column name in the CSV header.
    pub name: &'static str,
    /// The three-letter tags printed by `show stat typed`, such as `MGP` for metric, gauge, process.
    pub(super) tags: Tags,
    /// The column's description, printed by `show stat` with the `desc` option.
    pub(super) doc: &'static str,
    /// Whether the column requires level `operator` or higher.
    pub(super) private: bool,
    frontend: Option<fn(&Frontend) -> Value>,
    backend: Option<fn(&Backend) -> Value>,
    server: Option<fn(&Backend, &Server) -> Value>,
    listener: Option<fn(&Frontend, &Listener) -> Value>,
}

impl Column {
    /// Returns the column's value for `row`, or `Value::None` if the column does not apply.
    pub(crate) fn read(&self, row: &Row<'_>) -> Value {
        let value = match row {
            Row::Frontend(frontend) => self.frontend.map(|read| read(frontend)),
            Row::Backend(backend) => self.backend.map(|read| read(backend)),
            Row::Server(backend, server) => self.server.map(|read| read(backend, server)),
            Row::Listener(frontend, listener) => self.listener.map(|read| read(frontend, listener)),
        };
        value.unwrap_or(Value::None)
    }

    const fn frontend(mut self, read: fn(&Frontend) -> Value) -> Self {
        self.frontend = Some(read);
        self
    }

    const fn backend(mut self, read: fn(&Backend) -> Value) -> Self {
        self.backend = Some(read);
        self
    }

    const fn server(mut self, read: fn(&Backend, &Server) -> Value) -> Self {
        self.server = Some(read);
        self
    }

    const fn listener(mut self, read: fn(&Frontend, &Listener) -> Value) -> Self {
        self.listener = Some(read);
        self
    }

    const fn private(mut self) -> Self {
        self.private = true;
        self
    }
}

/// Finds a column by name.
pub(super) fn named(name: &str) -> Option<&'static Column> {
    COLUMNS.iter().find(|column| column.name == name)
}

/// Returns the columns after the separator `-`, which count the events of TLS and of each HTTP version.
pub(super) fn protocol_columns() -> impl Iterator<Item = &'static Column> + Send {
    COLUMNS.iter().skip_while(|column| column.name != "-").skip(1)
}

const fn column(name: &'static str, tags: &[u8; 3], doc: &'static str) -> Column {
    Column {
        name,
        tags: Tags(*tags),
        doc,
        private: false,
        frontend: None,
        backend: None,
        server: None,
        listener: None,
    }
}

/// Defines a 64-bit counter column. The last arguments list the types of row that have it.
macro_rules! counter {
    ($name:literal, $doc:literal, $counters:ident => $read:expr, $($kind:ident)+) => {{
        let column = column($name, b"MCP", $doc);
        $(let column = counter!(@ $kind column, $counters => $read);)+
        column
    }};
    (@ frontend $column:ident, $c:ident => $read:expr) => {
        $column.frontend(|frontend| Value::U64(frontend.stats.counters.sum(|$c| $read)))
    };
    (@ listener $column:ident, $c:ident => $read:expr) => {
        $column.listener(|_, listener| {
            listener.stats.as_ref().map_or(Value::None, |stats| Value::U64(stats.counters.sum(|$c| $read)))
        })
    };
    (@ backend $column:ident, $c:ident => $read:expr) => {
        $column.backend(|backend| Value::U64(backend.stats.counters.sum(|$c| $read)))
    };
    (@ server $column:ident, $c:ident => $read:expr) => {
        $column.server(|_, server| Value::U64(server.counters.sum(|$c| $read)))
    };
    // Row types prefixed with `http_` only have a value if the proxy is in HTTP mode.
    (@ http_frontend $column:ident, $c:ident => $read:expr) => {
        $column.frontend(|frontend| if_http_mode(frontend.mode, frontend.stats.counters.sum(|$c| $read)))
    };
    (@ http_backend $column:ident, $c:ident => $read:expr) => {
        $column.backend(|backend| if_http_mode(backend.mode, backend.stats.counters.sum(|$c| $read)))
    };
    (@ http_server $column:ident, $c:ident => $read:expr) => {
        $column.server(|backend, server| if_http_mode(backend.mode, server.counters.sum(|$c| $read)))
    };
}

// Indexes into `ProxyCounters::times` and `times_max`.
const QUEUE_TIME: usize = 0;
const CONNECT_TIME: usize = 1;
const RESPONSE_TIME: usize = 2;
const TOTAL_TIME: usize = 3;

/// Defines a column that shows the average of a request timing, such as queue time or connect time. `$index`
/// selects the timing. With `max`, the column shows the maximum instead.
macro_rules! time {
    ($name:literal, $doc:literal, $index:ident) => {
        column($name, b"MaP", $doc)
            .backend(|backend| average(&backend.stats.counters, $index))
            .server(|_, server| average(&server.counters, $index))
    };
    (max $name:literal, $doc:literal, $index:ident) => {
        column($name, b"MMP", $doc)
            .backend(|backend| Value::u32(backend.stats.counters.max(|c| c.times_max[$index].get())))
            .server(|_, server| Value::u32(server.counters.max(|c| c.times_max[$index].get())))
    };
}

/// Defines a column of TLS or HTTP/2 statistics. Frontends and backends have it, and with `tls` also servers and
/// listeners.
macro_rules! protocol {
    ($name:literal, $tags:literal, $doc:literal, $counters:ident => $read:expr $(, $tls:ident)?) => {{
        fn read($counters: &ProtocolCounters) -> u64 {
            $read
        }
        let column = column($name, $tags, $doc)
            .frontend(|frontend| Value::U64(protocol_sum(&frontend.stats.counters, read)))
            .backend(|backend| Value::U64(server_sum(backend, read)));
        $(let column = protocol!(@ $tls column, read);)?
        column
    }};
    (@ tls $column:ident, $read:ident) => {
        $column
            .server(|_, server| Value::U64(protocol_sum(&server.counters, $read)))
            .listener(|_, listener| listener.stats.as_ref().map_or(Value::None, |stats| Value::U64(protocol_sum(&stats.counters, $read))))
    };
}

/// Reads a per-second rate, or its maximum, summed over all threads.
macro_rules! rate {
    ($counters:expr, $field:ident) => {{
        let now = clock::millis();
        Value::u32($counters.rate(now, |c| &c.$field))
    }};
    // Each thread tracks its own peak rate, and the peaks may have occurred at different times. Their sum
    // is therefore only an upper bound on the process-wide peak.
    (max $counters:expr, $field:ident) => {
        Value::u32($counters.sum(|c| c.$field.max()))
    };
}

/// All columns in HAProxy's order. New columns are only ever appended.
pub static COLUMNS: &[Column] = &[
    column("pxname", b"KNS", "Proxy name")
        .frontend(|frontend| text(&frontend.name))
        .backend(|backend| text(&backend.name))
        .server(|backend, _| text(&backend.name))
        .listener(|frontend, _| text(&frontend.name)),
    column("svname", b"KNS", "FRONTEND, BACKEND, or the server name")
        .frontend(|_| Value::Str("FRONTEND".into()))
        .backend(|_| Value::Str("BACKEND".into()))
        .server(|_, server| text(&server.name))
        .listener(|_, listener| text(&listener.name)),
    column("qcur", b"MGP", "Current number of queued requests")
        .backend(|backend| Value::U32(backend.stats.queued.load(Relaxed)))
        .server(|_, server| Value::U32(server.queued.load(Relaxed))),
    column("qmax", b"MMP", "Highest number of queued requests")
        .backend(|backend| Value::U32(backend.stats.queued_max.load(Relaxed)))
        .server(|_, server| Value::U32(server.queued_max.load(Relaxed))),
    column("scur", b"MGP", "Current number of sessions")
        .frontend(|frontend| current_sessions(&frontend.stats))
        .backend(|backend| current_sessions(&backend.stats))
        .server(|_, server| Value::U32(server.served.load(Relaxed)))
        .listener(|_, listener| Value::U32(listener.connections.current())),
    column("smax", b"MMP", "Highest number of concurrent sessions")
        .frontend(|frontend| Value::U32(frontend.stats.current_max.load(Relaxed)))
        .backend(|backend| Value::U32(backend.stats.current_max.load(Relaxed)))
        .server(|_, server| Value::U32(server.served_max.load(Relaxed)))
        .listener(|_, listener| {
            listener.stats.as_ref().map_or(Value::None, |stats| Value::U32(stats.current_max.load(Relaxed)))
        }),
    column("slim", b"CLP", "Session limit: maxconn, or fullconn for a backend")
        .frontend(|frontend| Value::U32(frontend.connections.max()))
        .backend(|backend| Value::U32(backend.fullconn))
        .server(|_, server| optional_limit(Some(server.maxconn())))
        .listener(|_, listener| Value::U32(listener.connections.max())),
    counter!("stot", "Total number of sessions", c => c.sess_tot.get(), frontend backend server listener),
    counter!("bin", "Total request bytes", c => c.bin.get(), frontend backend server listener),
    counter!("bout", "Total response bytes", c => c.bout.get(), frontend backend server listener),
    counter!("dreq", "Requests denied by rules", c => c.dreq.get(), frontend backend listener),
    counter!("dresp", "Responses denied by rules", c => c.dresp.get(), frontend backend server listener),
    counter!("ereq", "Invalid or incomplete requests", c => c.ereq.get(), frontend listener),
    counter!("econ", "Failed connections to servers", c => c.econ.get(), backend server),
    counter!("eresp", "Invalid or incomplete responses", c => c.eresp.get(), backend server),
    counter!("wretr", "Connection retries", c => c.wretr.get(), backend server),
    counter!("wredis", "Requests redispatched to another server after a failure", c => c.wredis.get(), backend server),
    column("status", b"SGP", "State: OPEN, UP, DOWN, MAINT, DRAIN, no check")
        .frontend(|frontend| Value::Str(frontend_status(frontend).into()))
        .backend(|backend| Value::Str(backend_status(backend).into()))
        .server(|_, server| text(&server_status(server)))
        .listener(|frontend, _| Value::Str(frontend_status(frontend).into())),
    column("weight", b"MaP", "Effective weight")
        .backend(|backend| Value::U32(backend.balance.total_effective_weight(&backend.servers.load())))
        .server(|backend, server| Value::U32(backend.balance.effective_weight(server))),
    column("act", b"SGP", "Usable active servers; 1 for an active server")
        .backend(|backend| Value::U32(usable_servers(backend).active))
        .server(|_, server| Value::U32(u32::from(!server.config.backup))),
    column("bck", b"SGP", "Usable backup servers; 1 for a backup server")
        .backend(|backend| Value::U32(usable_servers(backend).backup))
        .server(|_, server| Value::U32(u32::from(server.config.backup))),
    column("chkfail", b"MCP", "Failed health checks").server(|_, server| {
        enabled(server.check.as_deref(), |probe| Value::U64(probe.failures.load(Relaxed)))
    }),
    column("chkdown", b"MCP", "Transitions from UP to DOWN")
        .backend(|backend| Value::U64(backend.stats.downs.load(Relaxed)))
        .server(|_, server| enabled(server.check.as_deref(), |_| Value::U64(server.downs.load(Relaxed)))),
    column("lastchg", b"MAP", "Seconds since the last state change")
        .backend(|backend| since(&backend.stats.changed))
        .server(|_, server| since(&server.changed)),
    column("downtime", b"MCP", "Total downtime, in seconds").backend(backend_downtime).server(|_, server| {
        enabled(server.check.as_deref(), |_| {
            downtime(&server.downtime, &server.changed, server.state() == Operational::Stopped)
        })
    }),
    column("qlimit", b"CGS", "Queue limit (maxqueue)")
        .server(|_, server| optional_limit(server.config.maxqueue)),
    column("pid", b"KGP", "Worker process number, always 1")
        .frontend(|_| Value::U32(1))
        .backend(|_| Value::U32(1))
        .server(|_, _| Value::U32(1))
        .listener(|_, _| Value::U32(1)),
    column("iid", b"KGS", "Proxy ID")
        .frontend(|frontend| Value::U32(frontend.id))
        .backend(|backend| Value::U32(backend.id))
        .server(|backend, _| Value::U32(backend.id))
        .listener(|frontend, _| Value::U32(frontend.id)),
    column("sid", b"KGS", "Server ID; 0 for proxies")
        .frontend(|_| Value::U32(0))
        .backend(|_| Value::U32(0))
        .server(|_, server| Value::U32(server.id))
        .listener(|_, listener| Value::U32(listener.id)),
    column("throttle", b"MaP", "Percentage of the weight in effect during slow start").server(throttle),
    counter!("lbtot", "Selections by the load balancing algorithm", c => c.lbtot.get(), backend server),
    column("tracked", b"CNS", "Name of the tracked server").server(|_, server| {
        server.tracked().map_or(Value::None, |tracked| text(&format!("{}/{}", tracked.backend, tracked.name)))
    }),
    column("type", b"CGS", "0 frontend, 1 backend, 2 server, 3 listener")
        .frontend(|_| Value::U32(0))
        .backend(|_| Value::U32(1))
        .server(|_, _| Value::U32(2))
        .listener(|_, _| Value::U32(3)),
    column("rate", b"MRP", "Sessions over the last second")
        .frontend(|frontend| rate!(frontend.stats.counters, sess_rate))
        .backend(|backend| rate!(backend.stats.counters, sess_rate))
        .server(|_, server| rate!(server.counters, sess_rate)),
    column("rate_lim", b"CLP", "Limit on sessions per second, 0 for none")
        .frontend(|frontend| Value::U32(frontend.rate_limit)),
    column("rate_max", b"MMP", "Highest number of sessions per second")
        .frontend(|frontend| rate!(max frontend.stats.counters, sess_rate))
        .backend(|backend| rate!(max backend.stats.counters, sess_rate))
        .server(|_, server| rate!(max server.counters, sess_rate)),
    column("check_status", b"MOP", "Result of the last health check")
        .server(|_, server| result(server.check.as_deref())),
    column("check_code", b"MOP", "Status code of the last health check")
        .server(|_, server| code(server.check.as_deref())),
    column("check_duration", b"MDP", "Duration of the last health check, in milliseconds").server(
        |_, server| {
            active(server.check.as_deref(), |_, last| {
                if last.report.status.is_result() { duration(last) } else { Value::None }
            })
        },
    ),
    counter!("hrsp_1xx", "Responses with status 100 to 199", c => c.hrsp[0].get(), http_frontend http_backend http_server),
    counter!("hrsp_2xx", "Responses with status 200 to 299", c => c.hrsp[1].get(), http_frontend http_backend http_server),
    counter!("hrsp_3xx", "Responses with status 300 to 399", c => c.hrsp[2].get(), http_frontend http_backend http_server),
    counter!("hrsp_4xx", "Responses with status 400 to 499", c => c.hrsp[3].get(), http_frontend http_backend http_server),
    counter!("hrsp_5xx", "Responses with status 500 to 599", c => c.hrsp[4].get(), http_frontend http_backend http_server),
    counter!("hrsp_other", "Responses with any other status", c => c.hrsp[5].get(), http_frontend http_backend http_server),
    column("hanafail", b"MCP", "Health check failures caused by errors in observed traffic").server(
        |_, server| {
            if server.config.check.observe.is_some() {
                Value::U64(server.observed.reactions.load(Relaxed))
            } else {
                Value::None
            }
        },
    ),
    column("req_rate", b"MRP", "Requests over the last second")
        .frontend(|frontend| rate!(frontend.stats.counters, req_rate)),
    column("req_rate_max", b"MMP", "Highest number of requests per second")
        .frontend(|frontend| rate!(max frontend.stats.counters, req_rate)),
    counter!("req_tot", "Total number of requests", c => c.req_tot.get(), frontend http_backend http_server),
    counter!("cli_abrt", "Transfers aborted by the client", c => c.cli_abrt.get(), backend server),
    counter!("srv_abrt", "Transfers aborted by the server", c => c.srv_abrt.get(), backend server),
    counter!("comp_in", "Bytes before compression", c => c.comp_in.get(), frontend backend),
    counter!("comp_out", "Bytes after compression", c => c.comp_out.get(), frontend backend),
    counter!("comp_byp", "Bytes that bypassed compression", c => c.comp_byp.get(), frontend backend),
    counter!("comp_rsp", "Compressed responses", c => c.comp_rsp.get(), frontend backend),
    column("lastsess", b"MAP", "Seconds since the last session; -1 for none")
        .backend(|backend| age(&backend.stats.last_session))
        .server(|_, server| age(&server.last_session)),
    column("last_chk", b"MOP", "Output of the last health check")
        .server(|_, server| active(server.check.as_deref(), |_, last| info(last))),
    column("last_agt", b"MOP", "Output of the last agent check")
        .server(|_, server| active(server.agent.as_deref(), |_, last| info(last))),
    time!("qtime", "Average queue time over the last 512 requests, in milliseconds", QUEUE_TIME),
    time!("ctime", "Average connect time over the last 512 requests, in milliseconds", CONNECT_TIME),
    time!("rtime", "Average response time over the last 512 requests, in milliseconds", RESPONSE_TIME),
    time!("ttime", "Average total time over the last 512 requests, in milliseconds", TOTAL_TIME),
    column("agent_status", b"MOP", "Result of the last agent check")
        .server(|_, server| result(server.agent.as_deref())),
    column("agent_code", b"MGP", "Unused").server(|_, server| code(server.agent.as_deref())),
    column("agent_duration", b"MGP", "Duration of the last agent check, in milliseconds")
        .server(|_, server| active(server.agent.as_deref(), |_, last| duration(last))),
    column("check_desc", b"MOP", "Description of the last health check result").server(|_, server| {
        active(server.check.as_deref(), |_, last| Value::Str(last.report.status.text().into()))
    }),
    column("agent_desc", b"MOP", "Description of the last agent check result").server(|_, server| {
        active(server.agent.as_deref(), |_, last| Value::Str(last.report.status.text().into()))
    }),
    column("check_rise", b"CGS", "Successful health checks needed to mark the server UP")
        .server(|_, server| active(server.check.as_deref(), |_, last| Value::U32(last.health.rise()))),
    column("check_fall", b"CGS", "Failed health checks needed to mark the server DOWN")
        .server(|_, server| active(server.check.as_deref(), |_, last| Value::U32(last.health.fall()))),
    column("check_health", b"MGP", "Health check counter, from 0 to rise + fall - 1")
        .server(|_, server| active(server.check.as_deref(), |_, last| Value::U32(last.health.value()))),
    column("agent_rise", b"CGS", "Successful agent checks needed to mark the server UP")
        .server(|_, server| active(server.agent.as_deref(), |_, last| Value::U32(last.health.rise()))),
    column("agent_fall", b"CGS", "Failed agent checks needed to mark the server DOWN")
        .server(|_, server| active(server.agent.as_deref(), |_, last| Value::U32(last.health.fall()))),
    column("agent_health", b"MGP", "Agent check counter, from 0 to rise + fall - 1")
        .server(|_, server| active(server.agent.as_deref(), |_, last| Value::U32(last.health.value()))),
    column("addr", b"CGS", "Address and port")
        .server(|_, server| address(server))
        .private()
        .listener(|_, listener| text(&listener.address)),
    column("cookie", b"CNS", "Cookie value of a server, or cookie name of a backend")
        .backend(|backend| {
            backend.cookie.as_ref().map_or(Value::None, |cookie| text(&raw::text(&cookie.name)))
        })
        .server(|_, server| server.cookie_text().map_or(Value::None, |value| Value::Str(value.into())))
        .private(),
    column("mode", b"CGS", "Proxy mode: tcp or http")
        .frontend(|frontend| mode(frontend.mode))
        .backend(|backend| mode(backend.mode))
        .server(|backend, _| mode(backend.mode))
        .listener(|frontend, _| mode(frontend.mode)),
    column("algo", b"CGS", "Load balancing algorithm")
        .backend(|backend| Value::Str(backend.balance.name().into()))
        .private(),
    column("conn_rate", b"MRP", "Connections over the last second")
        .frontend(|frontend| rate!(frontend.stats.counters, conn_rate)),
    column("conn_rate_max", b"MMP", "Highest number of connections per second")
        .frontend(|frontend| rate!(max frontend.stats.counters, conn_rate)),
    counter!("conn_tot", "Total number of connections", c => c.conn_tot.get(), frontend listener),
    counter!("intercepted", "Requests intercepted and answered by the proxy", c => c.intercepted.get(), http_frontend),
    counter!("dcon", "Connections denied by rules", c => c.dcon.get(), frontend listener),
    counter!("dses", "Sessions denied by rules", c => c.dses.get(), frontend listener),
    counter!("wrew", "Failed header rewrites", c => c.wrew.get(), frontend backend server listener),
    counter!("connect", "Connection attempts to servers", c => c.connect.get(), backend server),
    counter!("reuse", "Requests sent on reused connections", c => c.reuse.get(), backend server),
    counter!("cache_lookups", "Cache lookups", c => c.cache_lookups.get(), http_frontend http_backend),
    counter!("cache_hits", "Cache hits", c => c.cache_hits.get(), http_frontend http_backend),
    column("srv_icur", b"MGP", "Current number of idle connections")
        .server(|_, server| Value::U32(server.idle.load(Relaxed))),
    column("src_ilim", b"CLP", "Limit on idle connections").server(|_, server| {
        server
            .config
            .pool_max_conn
            .filter(|limit| *limit >= 0)
            .map_or(Value::None, |limit| Value::u32(limit.unsigned_abs()))
    }),
    time!(max "qtime_max", "Maximum queue time, in milliseconds", QUEUE_TIME),
    time!(max "ctime_max", "Maximum connect time, in milliseconds", CONNECT_TIME),
    time!(max "rtime_max", "Maximum response time, in milliseconds", RESPONSE_TIME),
    time!(max "ttime_max", "Maximum total time, in milliseconds", TOTAL_TIME),
    counter!("eint", "Internal errors", c => c.eint.get(), frontend backend server listener),
    column("idle_conn_cur", b"MGP", "Idle connections not known to be safe to reuse").server(|_, server| {
        Value::U32(server.idle.load(Relaxed).saturating_sub(server.idle_connections.proven()))
    }),
    column("safe_conn_cur", b"MGP", "Idle connections known to be safe to reuse")
        .server(|_, server| Value::U32(server.idle_connections.proven())),
    column("used_conn_cur", b"MGP", "Connections in use")
        .server(|_, server| Value::U32(server.served.load(Relaxed))),
    column("need_conn_est", b"MGP", "Estimated number of connections needed").server(|_, server| {
        Value::U32(server.served.load(Relaxed).saturating_add(server.idle.load(Relaxed)))
    }),
    column("uweight", b"MaP", "Configured weight, before slow start is applied")
        .backend(|backend| Value::U32(usable_servers(backend).weight))
        .server(|_, server| Value::U32(server.weight())),
    column("agg_server_status", b"MGP", "Servers by state, for Prometheus").backend(|_| Value::U32(0)),
    column("agg_server_check_status", b"MGP", "Servers by state, for Prometheus; deprecated")
        .backend(|_| Value::U32(0)),
    column("agg_check_status", b"MGP", "Servers by result of the last health check, for Prometheus")
        .backend(|_| Value::U32(0)),
    column("srid", b"MGP", "Revision of the server's configuration")
        .server(|_, server| if server.dynamic { Value::None } else { Value::U32(0) }),
    column("sess_other", b"MCP", "Sessions using any other protocol").frontend(|frontend| {
        protocol_count(frontend, frontend.mode != Mode::Http, |c| {
            c.sess_tot.get().saturating_sub(http_upgrades(c))
        })
    }),
    column("h1sess", b"MCP", "HTTP/1 sessions").frontend(http1_sessions),
    column("h2sess", b"MCP", "HTTP/2 sessions").frontend(|frontend| {
        protocol_count(frontend, matches!(frontend.mode, Mode::Http | Mode::Tcp), |c| c.h2sess.get())
    }),
    column("h3sess", b"MCP", "HTTP/3 sessions")
        .frontend(|frontend| Value::U64(protocol_sum(&frontend.stats.counters, |c| c.h3sess.get()))),
    column("req_other", b"MCP", "Requests using any other protocol").frontend(|_| Value::U64(0)),
    column("h1req", b"MCP", "HTTP/1 requests").frontend(|frontend| {
        protocol_count(frontend, matches!(frontend.mode, Mode::Http | Mode::Tcp), |c| {
            c.req_tot.get().saturating_sub(multiplexed_requests(c))
        })
    }),
    column("h2req", b"MCP", "HTTP/2 requests").frontend(|frontend| {
        protocol_count(frontend, matches!(frontend.mode, Mode::Http | Mode::Tcp), |c| c.h2req.get())
    }),
    column("h3req", b"MCP", "HTTP/3 requests")
        .frontend(|frontend| Value::U64(protocol_sum(&frontend.stats.counters, |c| c.h3req.get()))),
    column("proto", b"CNS", "Protocol")
        .listener(|_, listener| Value::Str(listener_protocol(listener).into())),
    column("priv_idle_cur", b"MGP", "Idle connections private to one session"),
    counter!("reqbin", "Request bytes received", c => c.bin.get(), frontend backend server listener),
    counter!("reqbout", "Request bytes sent", c => c.bin.get(), frontend backend server listener),
    counter!("resbin", "Response bytes received", c => c.bout.get(), frontend backend server listener),
    counter!("resbout", "Response bytes sent", c => c.bout.get(), frontend backend server listener),
    counter!("cache_hint_hits", "Cache hint hits", c => c.cache_hint_hits.get(), http_frontend http_backend),
    column("-", b"MGP", "Separator between the core columns and the module columns")
        .frontend(|_| Value::Str("-".into()))
        .backend(|_| Value::Str("-".into()))
        .server(|_, _| Value::Str("-".into()))
        .listener(|_, _| Value::Str("-".into())),
    protocol!("h2_headers_rcvd", b"MCP", "HTTP/2 HEADERS frames received", c => c.h2(H2Event::HeadersReceived)),
    protocol!("h2_data_rcvd", b"MCP", "HTTP/2 DATA frames received", c => c.h2(H2Event::DataReceived)),
    protocol!("h2_settings_rcvd", b"MCP", "HTTP/2 SETTINGS frames received", c => c.h2(H2Event::SettingsReceived)),
    protocol!("h2_rst_stream_rcvd", b"MCP", "HTTP/2 RST_STREAM frames received", c => c.h2(H2Event::ResetReceived)),
    protocol!("h2_goaway_rcvd", b"MCP", "HTTP/2 GOAWAY frames received", c => c.h2(H2Event::GoawayReceived)),
    protocol!("h2_detected_conn_protocol_errors", b"MCP", "HTTP/2 connection protocol errors", c => c.h2(H2Event::ConnectionError)),
    protocol!("h2_detected_strm_protocol_errors", b"MCP", "HTTP/2 stream protocol errors", c => c.h2(H2Event::StreamError)),
    protocol!("h2_rst_stream_resp", b"MCP", "HTTP/2 RST_STREAM frames sent", c => c.h2(H2Event::ResetSent)),
    protocol!("h2_goaway_resp", b"MCP", "HTTP/2 GOAWAY frames sent", c => c.h2(H2Event::GoawaySent)),
    protocol!("h2_open_connections", b"MGP", "Current number of HTTP/2 connections", c => c.h2_open_connections.get()),
    protocol!("h2_backend_open_streams", b"MGP", "Current number of HTTP/2 streams", c => c.h2_open_streams.get()),
    protocol!("h2_total_connections", b"MCP", "Total number of HTTP/2 connections", c => c.h2(H2Event::ConnectionOpened)),
    protocol!("h2_backend_total_streams", b"MCP", "Total number of HTTP/2 streams", c => c.h2(H2Event::StreamOpened)),
    // The HTTP/1 columns are derived from other counters, so that they cost nothing per request.
    column("h1_open_connections", b"MGP", "Current number of HTTP/1 connections")
        .frontend(|frontend| {
            http1_part(
                frontend.mode,
                frontend.stats.current.load(Relaxed).into(),
                protocol_sum(&frontend.stats.counters, |c| {
                    c.h2_open_connections.get().wrapping_add(c.h3_open_connections.get())
                }),
            )
        })
        .backend(|backend| {
            http1_part(
                backend.mode,
                server_connections(backend),
                server_sum(backend, |c| c.h2_open_streams.get()),
            )
        }),
    column("h1_open_streams", b"MGP", "Current number of HTTP/1 streams")
        .frontend(|frontend| Value::U64(protocol_sum(&frontend.stats.counters, |c| c.h1_open_streams.get())))
        .backend(|backend| {
            http1_part(
                backend.mode,
                backend.servers.load().iter().map(|server| u64::from(server.served.load(Relaxed))).sum(),
                server_sum(backend, |c| c.h2_open_streams.get()),
            )
        }),
    column("h1_total_connections", b"MCP", "Total number of HTTP/1 connections")
        .frontend(|frontend| {
            http1_part(
                frontend.mode,
                frontend.stats.counters.sum(|c| c.sess_tot.get()),
                frontend.stats.counters.sum(multiplexed_sessions),
            )
        })
        .backend(|backend| {
            http1_part(
                backend.mode,
                backend.stats.counters.sum(|c| c.connect.get()),
                server_sum(backend, |c| c.h2(H2Event::ConnectionOpened)),
            )
        }),
    column("h1_total_streams", b"MCP", "Total number of HTTP/1 streams")
        .frontend(|frontend| {
            http1_part(
                frontend.mode,
                frontend.stats.counters.sum(|c| c.req_tot.get()),
                frontend.stats.counters.sum(multiplexed_requests),
            )
        })
        .backend(|backend| {
            http1_part(
                backend.mode,
                backend.stats.counters.sum(|c| c.connect.get() + c.reuse.get()),
                server_sum(backend, |c| c.h2(H2Event::StreamOpened)),
            )
        }),
    column("h1_bytes_in", b"MCP", "Bytes received over HTTP/1")
        .frontend(|frontend| {
            http1_part(
                frontend.mode,
                frontend.stats.counters.sum(|c| c.bin.get()),
                protocol_sum(&frontend.stats.counters, |c| c.multiplexed_bytes[0].get()),
            )
        })
        .backend(|backend| http1_part(backend.mode, http1_server_sum(backend, |c| c.bout.get()), 0)),
    column("h1_bytes_out", b"MCP", "Bytes sent over HTTP/1")
        .frontend(|frontend| {
            http1_part(
                frontend.mode,
                frontend.stats.counters.sum(|c| c.bout.get()),
                protocol_sum(&frontend.stats.counters, |c| c.multiplexed_bytes[1].get()),
            )
        })
        .backend(|backend| http1_part(backend.mode, http1_server_sum(backend, |c| c.bin.get()), 0)),
    // lb splices only in TCP mode.
    column("h1_spliced_bytes_in", b"MCP", "Bytes received over HTTP/1 by splicing")
        .frontend(|_| Value::U64(0))
        .backend(|_| Value::U64(0)),
    column("h1_spliced_bytes_out", b"MCP", "Bytes sent over HTTP/1 by splicing")
        .frontend(|_| Value::U64(0))
        .backend(|_| Value::U64(0)),
    protocol!("ssl_sess", b"MCP", "TLS sessions established with a full handshake", c => c.ssl_sess.get(), tls),
    protocol!("ssl_reused_sess", b"MCP", "TLS sessions resumed", c => c.ssl_reused_sess.get(), tls),
    protocol!("ssl_failed_handshake", b"MCP", "Failed TLS handshakes", c => c.ssl_failed_handshake.get(), tls),
    protocol!("ssl_ocsp_staple", b"MCP", "OCSP responses stapled", c => c.ssl_ocsp_staple.get(), tls),
    protocol!("ssl_failed_ocsp_staple", b"MCP", "OCSP responses requested, but missing or expired", c => c.ssl_failed_ocsp_staple.get(), tls),
];
