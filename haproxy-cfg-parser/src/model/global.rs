//! The `global` section (manual 3).

use super::{Address, Place, StatsSocket, StatusCodes};
use std::time::Duration;

/// What the `global` sections say. `None` is "not set".
#[derive(Clone, Debug, Default)]
pub struct Global {
    /// `daemon`.
    pub daemon: bool,
    /// `master-worker` and its `no-exit-on-failure`.
    pub master_worker: Option<MasterWorker>,
    /// `user`.
    pub user: Option<String>,
    /// `group`.
    pub group: Option<String>,
    /// `uid`.
    pub uid: Option<u32>,
    /// `gid`.
    pub gid: Option<u32>,
    /// `chroot`.
    pub chroot: Option<String>,
    /// `pidfile`.
    pub pidfile: Option<String>,
    /// `ulimit-n`.
    pub ulimit_n: Option<u64>,
    /// `fd-hard-limit`.
    pub fd_hard_limit: Option<u64>,
    /// `h1-case-adjust`: header names as they are wanted.
    pub header_cases: Vec<String>,
    /// `h1-case-adjust-file`, and where it is named.
    pub header_case_file: Option<(String, Place)>,
    /// `http-err-codes`, `http-fail-codes`.
    pub status_codes: StatusCodes,
    /// `maxconn`.
    pub maxconn: Option<u64>,
    /// `nbthread`.
    pub nbthread: Option<u32>,
    /// `cpu-map` lines.
    pub cpu_map: Vec<CpuMap>,
    /// `node`.
    pub node: Option<String>,
    /// `description`.
    pub description: Option<String>,
    /// `localpeer`.
    pub localpeer: Option<String>,
    /// `log` lines.
    pub logs: Vec<LogTarget>,
    /// `log-tag`.
    pub log_tag: Option<String>,
    /// `log-send-hostname`: inner none uses the system's name.
    pub log_send_hostname: Option<Option<String>>,
    /// `hard-stop-after`.
    pub hard_stop_after: Option<Duration>,
    /// `grace`.
    pub grace: Option<Duration>,
    /// `server-state-base`.
    pub server_state_base: Option<String>,
    /// `server-state-file`.
    pub server_state_file: Option<String>,
    /// `stats-file`.
    pub stats_file: Option<String>,
    /// `stats socket` lines.
    pub stats_sockets: Vec<StatsSocket>,
    /// `stats timeout`.
    pub stats_timeout: Option<Duration>,
    /// `stats maxconn`.
    pub stats_maxconn: Option<u32>,
    /// `quiet`.
    pub quiet: bool,
    /// `nosplice`.
    pub nosplice: bool,
    /// `zero-warning`.
    pub zero_warning: bool,
    /// `spread-checks`, in percent.
    pub spread_checks: Option<u32>,
    /// `max-spread-checks`.
    pub max_spread_checks: Option<Duration>,
    /// `external-check`, with true for `preserve-env`.
    pub external_check: Option<bool>,
    /// `insecure-fork-wanted`.
    pub insecure_fork: bool,
    /// `maxconnrate`, `maxsessrate`, `maxsslrate`, `maxsslconn`, `maxpipes`.
    pub limits: RateLimits,
    /// Numbers of `tune.h2.*` lines.
    pub http2: Vec<(String, i64)>,
    /// `tune.*` values that change what lb does.
    pub tune: Tune,
    /// `set-var` and `set-var-fmt` lines of the process scope.
    pub set_vars: Vec<super::Rule>,
    /// `insecure-fork-wanted`, `strict-limits` and the like are kept as uses only.
    pub strict_limits: Option<bool>,
    /// Settings of TLS and its files (`ssl-*`, `ca-base`, `crt-base`, `key-base`), as written: name and arguments.
    pub tls: Vec<(String, Vec<String>)>,
    /// Where the first `global` section starts.
    pub place: Option<Place>,
    /// `httpclient.*`.
    #[doc(hidden)]
    pub http_client: HttpClient,
    /// The words of `dns-accept-family`.
    #[doc(hidden)]
    pub dns_families: Vec<String>,
    /// From which line on `default-path` selects which directory. Every file after the first
    /// `default-path` line has an entry for its start.
    #[doc(hidden)]
    pub default_paths: Vec<(Place, std::path::PathBuf)>,
    /// The options of `unix-bind`, as pairs of name and value.
    #[doc(hidden)]
    pub unix_bind: Vec<(String, String)>,
}

impl Global {
    /// Returns the directory in which relative file names of the line at `place` start.
    #[doc(hidden)]
    pub fn default_directory(&self, place: &Place) -> &std::path::Path {
        let entry =
            self.default_paths.iter().rfind(|(from, _)| from.file == place.file && from.line <= place.line);
        entry.map_or("".as_ref(), |(_, directory)| directory)
    }
}

/// The `httpclient.*` settings.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct HttpClient {
    pub resolvers_disabled: bool,
    pub resolvers_id: Option<String>,
    pub prefers_ipv6: bool,
    pub retries: Option<u32>,
    pub ca_file: Option<String>,
    pub skips_verification: bool,
    pub connect_timeout: Option<Duration>,
}

/// `master-worker`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterWorker {
    /// `no-exit-on-failure`.
    pub no_exit_on_failure: bool,
}

/// A `cpu-map` line: threads `first..=last` (from 1) run on `cpus`; with `auto`, one each in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpuMap {
    /// `auto:` prefix.
    pub auto: bool,
    /// First thread, from 1.
    pub first: u32,
    /// Last thread.
    pub last: u32,
    /// CPU numbers in the order given.
    pub cpus: Vec<u32>,
    /// Where.
    pub place: Place,
}

/// Process-wide rate limits, per second.
#[derive(Clone, Debug, Default)]
pub struct RateLimits {
    /// `maxconnrate`.
    pub connections: Option<u64>,
    /// `maxsessrate`.
    pub sessions: Option<u64>,
    /// `maxsslrate`.
    pub tls: Option<u64>,
    /// `maxsslconn`.
    pub tls_connections: Option<u64>,
    /// `maxpipes`.
    pub pipes: Option<u64>,
}

/// `tune.*` values that change what lb does. Sizes in bytes.
#[derive(Clone, Debug, Default)]
pub struct Tune {
    /// `tune.bufsize`.
    pub bufsize: Option<usize>,
    /// `tune.maxrewrite`.
    pub maxrewrite: Option<usize>,
    /// `tune.http.maxhdr`.
    pub http_maxhdr: Option<usize>,
    /// `tune.http.logurilen`.
    pub http_logurilen: Option<usize>,
    /// `tune.http.cookielen`.
    pub http_cookielen: Option<usize>,
    /// `tune.maxaccept`.
    pub maxaccept: Option<i64>,
    /// `tune.listener.default-shards`.
    pub default_shards: Option<String>,
    /// `tune.rcvbuf.client`, `.server`, `tune.sndbuf.client`, `.server`.
    pub rcvbuf_client: Option<usize>,
    /// See `rcvbuf_client`.
    pub rcvbuf_server: Option<usize>,
    /// See `rcvbuf_client`.
    pub sndbuf_client: Option<usize>,
    /// See `rcvbuf_client`.
    pub sndbuf_server: Option<usize>,
    /// `tune.idletimer`, in milliseconds.
    pub idletimer: Option<u64>,
}

/// A `log` line (manual 4.2 "log").
#[derive(Clone, Debug)]
pub struct LogTarget {
    /// Where to. None: `log global`.
    pub address: Option<Address>,
    /// `len`, in bytes.
    pub max_len: Option<usize>,
    /// `format`.
    pub format: Option<LogFraming>,
    /// `sample`: index ranges (from 1) and the size they repeat over.
    pub sample: Option<(Vec<(u32, u32)>, u32)>,
    /// `profile`: the `log-profile` section that says what is logged.
    pub profile: Option<String>,
    /// The facility's number.
    pub facility: u8,
    /// The highest level (0 emerg .. 7 debug) sent.
    pub level: u8,
    /// Messages more severe than this are sent at this level.
    pub min_level: u8,
    /// Where.
    pub place: Place,
}

/// How a log message is framed (`format` of a `log` line).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFraming {
    /// `local`.
    Local,
    /// `rfc3164`.
    Rfc3164,
    /// `rfc5424`.
    Rfc5424,
    /// `priority`.
    Priority,
    /// `short`.
    Short,
    /// `timed`.
    Timed,
    /// `iso`.
    Iso,
    /// `raw`.
    Raw,
}
