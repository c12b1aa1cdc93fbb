//! The `global` section (manual 3).

use super::{Address, Place, StatsSocket, StatusCodes};
use crate::ByteString;
use std::time::Duration;

/// Settings of the `global` sections. `None` means that a setting is absent.
#[derive(Clone, Debug, Default)]
pub struct Global {
    /// `daemon`: run in the background.
    pub daemon: bool,
    /// Options of `master-worker`, if that mode is enabled.
    pub master_worker: Option<MasterWorker>,
    /// `user`: name of the user to run as.
    pub user: Option<String>,
    /// `group`: name of the group to run as.
    pub group: Option<String>,
    /// `uid`: user ID to run as.
    pub uid: Option<u32>,
    /// `gid`: group ID to run as.
    pub gid: Option<u32>,
    /// `chroot`: directory that becomes the root directory after start-up.
    pub chroot: Option<ByteString>,
    /// `pidfile`: path of the PID file.
    pub pidfile: Option<ByteString>,
    /// `ulimit-n`: maximum number of file descriptors.
    pub ulimit_n: Option<u64>,
    /// `fd-hard-limit`: upper bound on the automatically computed file descriptor limit.
    pub fd_hard_limit: Option<u64>,
    /// `h1-case-adjust`: header names, spelled with the capitalisation to send, e.g. `Content-Length`.
    pub header_cases: Vec<ByteString>,
    /// Path of `h1-case-adjust-file` and the location of that line.
    pub header_case_file: Option<(ByteString, Place)>,
    /// Status codes counted as errors and failures: `http-err-codes` and `http-fail-codes`.
    pub status_codes: StatusCodes,
    /// `maxconn`: maximum number of concurrent connections in the process.
    pub maxconn: Option<u64>,
    /// `nbthread`: number of worker threads.
    pub nbthread: Option<u32>,
    /// `cpu-map` lines, which pin threads to CPUs.
    pub cpu_map: Vec<CpuMap>,
    /// `node`: name of this node, shown in statistics.
    pub node: Option<String>,
    /// `description`: text shown on the statistics page.
    pub description: Option<String>,
    /// `localpeer`: name of this process in `peers` sections.
    pub localpeer: Option<String>,
    /// Log targets, which proxies reference with `log global`.
    pub logs: Vec<LogTarget>,
    /// `log-tag`: tag in the syslog header.
    pub log_tag: Option<ByteString>,
    /// `log-send-hostname`: host name to put in the syslog header. `Some(None)` selects the system's name.
    pub log_send_hostname: Option<Option<ByteString>>,
    /// `hard-stop-after`: maximum duration of a soft stop.
    pub hard_stop_after: Option<Duration>,
    /// `grace`: delay between the soft-stop signal and the stop itself.
    pub grace: Option<Duration>,
    /// `server-state-base`: directory of the server state files.
    pub server_state_base: Option<ByteString>,
    /// `server-state-file`: file from which server states are loaded.
    pub server_state_file: Option<ByteString>,
    /// `stats-file`: file from which counters are preloaded.
    pub stats_file: Option<ByteString>,
    /// `stats socket` lines.
    pub stats_sockets: Vec<StatsSocket>,
    /// `stats timeout`: inactivity timeout of stats socket connections.
    pub stats_timeout: Option<Duration>,
    /// `stats maxconn`: maximum number of stats socket connections.
    pub stats_maxconn: Option<u32>,
    /// `quiet`: suppress start-up messages.
    pub quiet: bool,
    /// `nosplice`: disable kernel TCP splicing.
    pub nosplice: bool,
    /// `zero-warning`: treat warnings as fatal.
    pub zero_warning: bool,
    /// `spread-checks`: random variation of health check intervals, in percent.
    pub spread_checks: Option<u32>,
    /// `max-spread-checks`: maximum delay between the first and last initial health check.
    pub max_spread_checks: Option<Duration>,
    /// `external-check`: `Some` if external checks are allowed, and `Some(true)` with `preserve-env`.
    pub external_check: Option<bool>,
    /// `insecure-fork-wanted`: allow creating processes after start-up.
    pub insecure_fork: bool,
    /// Process-wide limits: `maxconnrate`, `maxsessrate`, `maxsslrate`, `maxsslconn` and
    /// `maxpipes`.
    pub limits: RateLimits,
    /// Numeric `tune.h2.*` settings, as (keyword, value).
    pub http2: Vec<(String, i64)>,
    /// `tune.*` settings that affect lb's behaviour.
    pub tune: Tune,
    /// `set-var` and `set-var-fmt` lines, which set process-wide variables.
    pub set_vars: Vec<super::Rule>,
    /// `strict-limits`: whether failing to raise a resource limit is fatal.
    pub strict_limits: Option<bool>,
    /// TLS settings (`ssl-*`, `ca-base`, `crt-base`, `key-base`), as (keyword, unparsed arguments).
    pub tls: Vec<(String, Vec<String>)>,
    /// Location of the first `global` section.
    pub place: Option<Place>,
    /// The thread groups, and the `cpu-map` lines with their groups.
    pub thread_groups: super::ThreadGroups,
    /// `httpclient.*` settings.
    pub http_client: HttpClient,
    /// Address families listed by `dns-accept-family`.
    pub dns_families: Vec<String>,
    /// Base directories for relative paths, as (first line affected, directory). Each `default-path` line
    /// adds an entry. So does the start of every file that follows such a line.
    pub default_paths: Vec<(Place, std::path::PathBuf)>,
    /// The options of `unix-bind`, as pairs of name and value.
    pub unix_bind: Vec<(String, String)>,
    /// Every line of the section as its keyword and arguments, for the settings that have no field.
    pub(crate) lines: Vec<(&'static str, Vec<ByteString>)>,
}

impl Global {
    /// Returns the base directory for relative paths on the line at `place`.
    pub fn default_directory(&self, place: &Place) -> &std::path::Path {
        let entry =
            self.default_paths.iter().rfind(|(from, _)| from.file == place.file && from.line <= place.line);
        entry.map_or("".as_ref(), |(_, directory)| directory)
    }
}

/// The `httpclient.*` settings.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs)] // each field is named after its setting
pub struct HttpClient {
    pub resolvers_disabled: bool,
    pub resolvers_id: Option<String>,
    pub prefers_ipv6: bool,
    pub retries: Option<u32>,
    pub ca_file: Option<String>,
    pub skips_verification: bool,
    pub connect_timeout: Option<Duration>,
}

/// Options of the `master-worker` directive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MasterWorker {
    /// `no-exit-on-failure`: keep running if a worker fails.
    pub no_exit_on_failure: bool,
}

/// A `cpu-map` line, which pins threads `first..=last` (numbered from 1) to `cpus`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CpuMap {
    /// `auto:` prefix: pin the first thread to the first CPU, the second to the second, and so on. Otherwise
    /// each thread may run on any of the CPUs.
    pub auto: bool,
    /// First thread of the range, numbered from 1.
    pub first: u32,
    /// Last thread of the range, inclusive.
    pub last: u32,
    /// CPU numbers in the order given.
    pub cpus: Vec<u32>,
    /// Location of the `cpu-map` line.
    pub place: Place,
}

impl CpuMap {
    /// Returns the CPUs that `cpu-map` assigns to `thread`. Threads are numbered from 1. Later lines override
    /// earlier ones.
    pub fn cpus_of(maps: &[Self], thread: u32) -> Option<&[u32]> {
        let map = maps.iter().rev().find(|map| (map.first..=map.last).contains(&thread))?;
        if map.auto {
            let index = (thread - map.first) as usize;
            map.cpus.get(index..=index)
        } else {
            Some(&map.cpus)
        }
    }
}

/// Process-wide rate and resource limits.
#[derive(Clone, Debug, Default)]
pub struct RateLimits {
    /// `maxconnrate`: maximum new connections per second.
    pub connections: Option<u64>,
    /// `maxsessrate`: maximum new sessions per second.
    pub sessions: Option<u64>,
    /// `maxsslrate`: maximum new TLS sessions per second.
    pub tls: Option<u64>,
    /// `maxsslconn`: maximum concurrent TLS connections.
    pub tls_connections: Option<u64>,
    /// `maxpipes`: maximum number of pipes for splicing.
    pub pipes: Option<u64>,
}

/// `tune.*` settings that affect lb's behaviour. Sizes are in bytes.
#[derive(Clone, Debug, Default)]
pub struct Tune {
    /// `tune.bufsize`: size of an I/O buffer.
    pub bufsize: Option<usize>,
    /// `tune.maxrewrite`: buffer space reserved for header rewriting.
    pub maxrewrite: Option<usize>,
    /// `tune.http.maxhdr`: maximum number of headers in a message.
    pub http_maxhdr: Option<usize>,
    /// `tune.http.logurilen`: maximum length of a logged URI.
    pub http_logurilen: Option<usize>,
    /// `tune.http.cookielen`: maximum length of a captured cookie.
    pub http_cookielen: Option<usize>,
    /// `tune.maxaccept`: maximum number of connections accepted in one batch.
    pub maxaccept: Option<i64>,
    /// `tune.listener.default-shards`: default for the `shards` option of `bind` lines.
    pub default_shards: Option<String>,
    /// `tune.rcvbuf.client`: kernel receive buffer size of client sockets.
    pub rcvbuf_client: Option<usize>,
    /// `tune.rcvbuf.server`: kernel receive buffer size of server sockets.
    pub rcvbuf_server: Option<usize>,
    /// `tune.sndbuf.client`: kernel send buffer size of client sockets.
    pub sndbuf_client: Option<usize>,
    /// `tune.sndbuf.server`: kernel send buffer size of server sockets.
    pub sndbuf_server: Option<usize>,
    /// `tune.idletimer`, in milliseconds.
    pub idletimer: Option<u64>,
}

/// A `log` line (manual 4.2 "log").
#[derive(Clone, Debug)]
pub struct LogTarget {
    /// Destination address; `None` for `log global`.
    pub address: Option<Address>,
    /// `len`: maximum message length, in bytes.
    pub max_len: Option<usize>,
    /// `format`: header format of the messages.
    pub format: Option<LogFraming>,
    /// `sample RANGES:SIZE`, as (ranges, size). For example, `1-3:10` sends the first three of every ten
    /// messages.
    pub sample: Option<(Vec<(u32, u32)>, u32)>,
    /// `profile`: name of the `log-profile` section that overrides the log format.
    pub profile: Option<String>,
    /// Syslog facility code.
    pub facility: u8,
    /// Least severe level that is sent, from 0 (emerg) to 7 (debug).
    pub level: u8,
    /// Messages more severe than this are sent at this level.
    pub min_level: u8,
    /// Location of the `log` line.
    pub place: Place,
}

/// Header format of a log message (the `format` option of a `log` line).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFraming {
    /// `local`: like RFC 3164, but without the host name.
    Local,
    /// `rfc3164`: BSD syslog format.
    Rfc3164,
    /// `rfc5424`: IETF syslog format.
    Rfc5424,
    /// `priority`: only the facility and level, in angle brackets.
    Priority,
    /// `short`: only the level, in angle brackets.
    Short,
    /// `timed`: the level and an ISO timestamp.
    Timed,
    /// `iso`: only an ISO timestamp.
    Iso,
    /// `raw`: no header.
    Raw,
}
