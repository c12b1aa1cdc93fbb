//! Maps HAProxy's Prometheus metrics to the statistics from which they are read.

use super::query::Scope;
use crate::stats::Process;

/// A metric of frontends, listeners, backends or servers.
#[derive(Debug)]
pub(super) struct Metric {
    /// The metric name without the `haproxy_<scope>_` prefix.
    pub(super) name: &'static str,
    pub(super) counter: bool,
    /// Bitmask of the object types (frontend, listener, backend, server) that have this metric.
    pub(super) scopes: u8,
    /// The `show stat` column that provides the value.
    pub(super) column: &'static str,
    pub(super) form: Form,
    pub(super) missing: Missing,
}

/// How the value of a `show stat` column is converted to Prometheus samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// One sample with the unchanged value.
    Plain,
    /// One sample, converted from milliseconds to seconds.
    Millis,
    /// One sample per HTTP status class.
    Codes,
    /// One Prometheus sample for each possible state, distinguished by a label.
    Status,
    /// One Prometheus sample for each possible health check result, distinguished by a label.
    CheckStatus,
    /// The number of a backend's servers in each state.
    AggregatedStatus,
    /// The number of a backend's servers with each health check result.
    AggregatedCheckStatus,
}

/// The value exported when a column is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    /// Export 0. Used where an empty column means that the event has not occurred yet.
    Zero,
    /// Export NaN. Used, for example, for a limit that is not configured.
    Nan,
    /// Omit the sample. Used where an empty `show stat` column means that the server has no checks.
    Skip,
    /// Export 0 if health checks are running for the server, otherwise omit the sample.
    Checked,
}

/// HTTP status classes and their `show stat` columns.
pub(super) const CODES: &[(&str, &str)] = &[
    ("1xx", "hrsp_1xx"),
    ("2xx", "hrsp_2xx"),
    ("3xx", "hrsp_3xx"),
    ("4xx", "hrsp_4xx"),
    ("5xx", "hrsp_5xx"),
    ("other", "hrsp_other"),
];
pub(super) const LISTENER_STATES: &[&str] = &["WAITING", "OPEN", "FULL"];
pub(super) const PROXY_STATES: &[&str] = &["DOWN", "UP"];
pub(super) const SERVER_STATES: &[&str] = &["DOWN", "UP", "MAINT", "DRAIN", "NOLB"];
#[rustfmt::skip]
pub(super) const CHECK_STATES: &[&str] = &[
    "HANA", "SOCKERR", "L4OK", "L4TOUT", "L4CON", "L6OK", "L6TOUT", "L6RSP",
    "L7TOUT", "L7RSP", "L7OK", "L7OKC", "L7STS", "PROCERR", "PROCTOUT", "PROCOK",
];

// The scopes of a metric, with the letters that the management guide uses for them.
const F: u8 = Scope::Frontend as u8;
const B: u8 = Scope::Backend as u8;
const S: u8 = Scope::Server as u8;
const L: u8 = Scope::Listener as u8;

const fn gauge(name: &'static str, scopes: u8, column: &'static str) -> Metric {
    Metric { name, counter: false, scopes, column, form: Form::Plain, missing: Missing::Zero }
}

const fn counter(name: &'static str, scopes: u8, column: &'static str) -> Metric {
    Metric { counter: true, ..gauge(name, scopes, column) }
}

impl Metric {
    const fn form(self, form: Form) -> Self {
        Self { form, ..self }
    }

    const fn missing(self, missing: Missing) -> Self {
        Self { missing, ..self }
    }
}

/// All proxy and server metrics in HAProxy's order.
#[rustfmt::skip]
pub(super) static METRICS: &[Metric] = &[
    gauge("current_queue", B | S, "qcur"),
    gauge("max_queue", B | S, "qmax"),
    gauge("current_sessions", F | L | B | S, "scur"),
    gauge("max_sessions", F | L | B | S, "smax"),
    gauge("limit_sessions", F | L | B | S, "slim").missing(Missing::Nan),
    counter("sessions_total", F | L | B | S, "stot"),
    counter("bytes_in_total", F | L | B | S, "bin"),
    counter("bytes_out_total", F | L | B | S, "bout"),
    counter("requests_denied_total", F | L | B, "dreq"),
    counter("responses_denied_total", F | L | B | S, "dresp"),
    counter("request_errors_total", F | L, "ereq"),
    counter("connection_errors_total", B | S, "econ"),
    counter("response_errors_total", B | S, "eresp"),
    counter("retry_warnings_total", B | S, "wretr"),
    counter("redispatch_warnings_total", B | S, "wredis"),
    gauge("status", F | L | B | S, "status").form(Form::Status),
    gauge("weight", B | S, "weight"),
    gauge("active_servers", B, "act"),
    gauge("backup_servers", B, "bck"),
    gauge("active", S, "act"),
    gauge("backup", S, "bck"),
    counter("check_failures_total", S, "chkfail").missing(Missing::Nan),
    counter("check_up_down_total", B | S, "chkdown").missing(Missing::Nan),
    gauge("check_last_change_seconds", B | S, "lastchg"),
    counter("downtime_seconds_total", B | S, "downtime").missing(Missing::Nan),
    gauge("queue_limit", S, "qlimit").missing(Missing::Nan),
    gauge("current_throttle", S, "throttle").missing(Missing::Nan),
    counter("loadbalanced_total", B | S, "lbtot"),
    gauge("current_session_rate", F | B | S, "rate"),
    gauge("limit_session_rate", F, "rate_lim"),
    gauge("max_session_rate", F | B | S, "rate_max"),
    gauge("check_status", S, "check_status").form(Form::CheckStatus),
    gauge("check_code", S, "check_code").missing(Missing::Checked),
    gauge("check_duration_seconds", S, "check_duration").form(Form::Millis).missing(Missing::Skip),
    counter("http_responses_total", F | B | S, "hrsp_2xx").form(Form::Codes),
    gauge("http_requests_rate_max", F, "req_rate_max"),
    counter("http_requests_total", F | B | S, "req_tot"),
    counter("client_aborts_total", B | S, "cli_abrt"),
    counter("server_aborts_total", B | S, "srv_abrt"),
    counter("http_comp_bytes_in_total", F | B, "comp_in"),
    counter("http_comp_bytes_out_total", F | B, "comp_out"),
    counter("http_comp_bytes_bypassed_total", F | B, "comp_byp"),
    counter("http_comp_responses_total", F | B, "comp_rsp"),
    gauge("last_session_seconds", B | S, "lastsess"),
    gauge("queue_time_average_seconds", B | S, "qtime").form(Form::Millis),
    gauge("connect_time_average_seconds", B | S, "ctime").form(Form::Millis),
    gauge("response_time_average_seconds", B | S, "rtime").form(Form::Millis),
    gauge("total_time_average_seconds", B | S, "ttime").form(Form::Millis),
    gauge("connections_rate_max", F, "conn_rate_max"),
    counter("connections_total", F | L, "conn_tot"),
    counter("intercepted_requests_total", F, "intercepted"),
    counter("denied_connections_total", F | L, "dcon"),
    counter("denied_sessions_total", F | L, "dses"),
    counter("failed_header_rewriting_total", F | L | B | S, "wrew"),
    counter("connection_attempts_total", B | S, "connect"),
    counter("connection_reuses_total", B | S, "reuse"),
    counter("http_cache_lookups_total", F | B, "cache_lookups"),
    counter("http_cache_hits_total", F | B, "cache_hits"),
    counter("http_cache_hint_hits_total", F | B, "cache_hint_hits"),
    gauge("idle_connections_current", S, "srv_icur"),
    gauge("idle_connections_limit", S, "src_ilim").missing(Missing::Nan),
    gauge("max_queue_time_seconds", B | S, "qtime_max").form(Form::Millis),
    gauge("max_connect_time_seconds", B | S, "ctime_max").form(Form::Millis),
    gauge("max_response_time_seconds", B | S, "rtime_max").form(Form::Millis),
    gauge("max_total_time_seconds", B | S, "ttime_max").form(Form::Millis),
    counter("internal_errors_total", F | L | B | S, "eint"),
    gauge("unsafe_idle_connections_current", S, "idle_conn_cur"),
    gauge("safe_idle_connections_current", S, "safe_conn_cur"),
    gauge("used_connections_current", S, "used_conn_cur"),
    gauge("need_connections_current", S, "need_conn_est"),
    gauge("uweight", B | S, "uweight"),
    gauge("agg_server_status", B, "agg_server_status").form(Form::AggregatedStatus),
    gauge("agg_server_check_status", B, "agg_server_check_status").form(Form::AggregatedStatus),
    gauge("agg_check_status", B, "agg_check_status").form(Form::AggregatedCheckStatus),
    gauge("private_idle_connections_current", S, "priv_idle_cur"),
    // lb counts each direction once, so what it receives equals what it sends.
    counter("req_bytes_in_total", F | L | B | S, "bin"),
    counter("req_bytes_out_total", F | L | B | S, "bin"),
    counter("res_bytes_in_total", F | L | B | S, "bout"),
    counter("res_bytes_out_total", F | L | B | S, "bout"),
];

/// A process-level metric.
#[derive(Debug)]
pub(super) struct ProcessMetric {
    /// The metric name without the `haproxy_process_` prefix.
    pub(super) name: &'static str,
    pub(super) counter: bool,
    pub(super) source: ValueSource,
}

/// The source of a process metric's value.
#[derive(Clone, Copy, Debug)]
pub(super) enum ValueSource {
    /// A field of `show info`, exported as 0 if it is empty.
    Field(&'static str),
    /// A text field of `show info`, exported as 1 with the text in a label of the metric's name. Omitted if it is empty.
    TextField(&'static str),
    /// A metric that is always 1 and carries its information in a label, such as `build_info`. The fields are
    /// the label's name, the help text and a function that returns the label's value.
    Label(&'static str, &'static str, fn(&Process) -> &str),
}

const fn process_gauge(name: &'static str, field: &'static str) -> ProcessMetric {
    ProcessMetric { name, counter: false, source: ValueSource::Field(field) }
}

const fn process_counter(name: &'static str, field: &'static str) -> ProcessMetric {
    ProcessMetric { name, counter: true, source: ValueSource::Field(field) }
}

/// All process-level metrics.
#[rustfmt::skip]
pub(super) static PROCESS_METRICS: &[ProcessMetric] = &[
    ProcessMetric { name: "node", counter: false, source: ValueSource::Label("node", "Node name", |process| &process.node) },
    ProcessMetric { name: "build_info", counter: false, source: ValueSource::Label("version", "Build version", |process| &process.version) },
    process_gauge("nbthread", "Nbthread"),
    process_gauge("nbproc", "Nbproc"),
    process_gauge("relative_process_id", "Process_num"),
    process_gauge("uptime_seconds", "Uptime_sec"),
    process_gauge("start_time_seconds", "Start_time_sec"),
    process_gauge("max_memory_bytes", "Memmax_bytes"),
    process_gauge("pool_allocated_bytes", "PoolAlloc_bytes"),
    process_gauge("pool_used_bytes", "PoolUsed_bytes"),
    process_counter("pool_failures_total", "PoolFailed"),
    process_gauge("max_fds", "Ulimit-n"),
    process_gauge("max_sockets", "Maxsock"),
    process_gauge("max_connections", "Maxconn"),
    process_gauge("hard_max_connections", "Hard_maxconn"),
    process_gauge("current_connections", "CurrConns"),
    process_counter("connections_total", "CumConns"),
    process_counter("requests_total", "CumReq"),
    process_gauge("max_ssl_connections", "MaxSslConns"),
    process_gauge("current_ssl_connections", "CurrSslConns"),
    process_counter("ssl_connections_total", "CumSslConns"),
    process_gauge("max_pipes", "Maxpipes"),
    process_counter("pipes_used_total", "PipesUsed"),
    process_counter("pipes_free_total", "PipesFree"),
    process_gauge("current_connection_rate", "ConnRate"),
    process_gauge("limit_connection_rate", "ConnRateLimit"),
    process_gauge("max_connection_rate", "MaxConnRate"),
    process_gauge("current_session_rate", "SessRate"),
    process_gauge("limit_session_rate", "SessRateLimit"),
    process_gauge("max_session_rate", "MaxSessRate"),
    process_gauge("current_ssl_rate", "SslRate"),
    process_gauge("limit_ssl_rate", "SslRateLimit"),
    process_gauge("max_ssl_rate", "MaxSslRate"),
    process_gauge("current_frontend_ssl_key_rate", "SslFrontendKeyRate"),
    process_gauge("max_frontend_ssl_key_rate", "SslFrontendMaxKeyRate"),
    process_gauge("frontend_ssl_reuse", "SslFrontendSessionReuse_pct"),
    process_gauge("current_backend_ssl_key_rate", "SslBackendKeyRate"),
    process_gauge("max_backend_ssl_key_rate", "SslBackendMaxKeyRate"),
    process_counter("ssl_cache_lookups_total", "SslCacheLookups"),
    process_counter("ssl_cache_misses_total", "SslCacheMisses"),
    process_counter("http_comp_bytes_in_total", "CompressBpsIn"),
    process_counter("http_comp_bytes_out_total", "CompressBpsOut"),
    process_gauge("limit_http_comp", "CompressBpsRateLim"),
    process_gauge("current_zlib_memory", "ZlibMemUsage"),
    process_gauge("max_zlib_memory", "MaxZlibMemUsage"),
    process_gauge("current_tasks", "Tasks"),
    process_gauge("current_run_queue", "Run_queue"),
    process_gauge("idle_time_percent", "Idle_pct"),
    process_gauge("stopping", "Stopping"),
    process_gauge("jobs", "Jobs"),
    process_gauge("unstoppable_jobs", "Unstoppable Jobs"),
    process_gauge("listeners", "Listeners"),
    process_gauge("active_peers", "ActivePeers"),
    process_gauge("connected_peers", "ConnectedPeers"),
    process_counter("dropped_logs_total", "DroppedLogs"),
    process_gauge("busy_polling_enabled", "BusyPolling"),
    process_counter("failed_resolutions", "FailedResolutions"),
    process_counter("bytes_out_total", "TotalBytesOut"),
    process_counter("spliced_bytes_out_total", "TotalSplicedBytesOut"),
    process_gauge("bytes_out_rate", "BytesOutRate"),
    process_counter("recv_logs_total", "CumRecvLogs"),
    process_counter("total_warnings", "TotalWarnings"),
    process_gauge("patterns_added_total", "PatternsAdded"),
    process_gauge("patterns_freed_total", "PatternsFreed"),
    process_gauge("nb_thread_groups", "NbThreadGroups"),
    ProcessMetric { name: "master_id", counter: false, source: ValueSource::TextField("Master_id") },
    ProcessMetric { name: "worker_id", counter: false, source: ValueSource::TextField("Worker_id") },
    process_gauge("fips_mode", "FipsMode"),
];
