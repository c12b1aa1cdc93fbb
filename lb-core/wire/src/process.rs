//! Process-wide information and counters, such as the host name, start time and connection count.
//!
//! These values are statics because `show info`, logs and sample fetches report them for the whole process.

pub mod child;
mod numbering;
pub mod shortage;
pub mod trimming;

use crate::sys;
pub use haproxy_cfg_parser::Severity;
use nix::sys::resource::{Resource, getrlimit};
use numbering::Numbering;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

/// Process information that is fixed at startup.
#[derive(Clone, Debug)]
pub struct Facts {
    /// Process ID as logged (`%pid`).
    pub pid: u32,
    /// Untruncated host name of the system (`%H`, `hostname`).
    pub hostname: String,
    /// Value of the `node` keyword, or the host name by default.
    pub node: String,
    /// Wall-clock start time.
    pub started_at: SystemTime,
    /// Monotonic start time.
    pub started: Instant,
    /// Number of traffic threads (`nbthread`).
    pub threads: usize,
}

static FACTS: OnceLock<Facts> = OnceLock::new();

/// Sets the process information. Call once, before the first traffic thread starts; later calls are
/// ignored.
pub fn set_facts(facts: Facts) {
    // Tests may start several proxy engines in one process. They all use the values that were set first.
    let _ = FACTS.set(facts);
}

/// Returns the process information, with defaults for the current process if it was never set.
#[inline]
pub fn facts() -> &'static Facts {
    FACTS.get_or_init(|| {
        let hostname = hostname();
        Facts {
            pid: std::process::id(),
            node: hostname.clone(),
            hostname,
            started_at: SystemTime::now(),
            started: Instant::now(),
            threads: 1,
        }
    })
}

/// The `tracing` target of the messages to the operator, which the program prints in HAProxy's format.
pub const MESSAGE_TARGET: &str = "lb::message";

/// Emits a message to the operator, and counts a warning for `show info`.
pub fn report(severity: Severity, text: &str) {
    if severity == Severity::Warning {
        live().warnings.fetch_add(1, Ordering::Relaxed);
    }
    emit(severity, text, None);
}

/// Emits a `tracing` event for a message to the operator. `labelled` is the text with the labels of its spans, if only
/// standard error is to show them.
pub fn emit(severity: Severity, text: &str, labelled: Option<&str>) {
    match severity {
        Severity::Alert => tracing::error!(target: MESSAGE_TARGET, message = text, labelled = labelled),
        Severity::Warning => tracing::warn!(target: MESSAGE_TARGET, message = text, labelled = labelled),
        Severity::Notice => tracing::info!(target: MESSAGE_TARGET, message = text, labelled = labelled),
        Severity::Diag => tracing::debug!(target: MESSAGE_TARGET, message = text, labelled = labelled),
    }
}

/// Resource limits that allow a thread to raise its scheduling priority.
const PRIORITY_LIMITS: &[Resource] = &[Resource::RLIMIT_RTPRIO, Resource::RLIMIT_NICE];

/// Builds the command for an external program named in the configuration. The program does not
/// inherit this process's right to raise its priority.
pub fn program(path: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(path);
    let is_granted = |resource: &Resource| getrlimit(*resource).is_ok_and(|(_, hard)| hard > 0);
    // Setting the child's priority limits to zero requires `fork` instead of the cheaper `posix_spawn`. Skip
    // it if they are already zero.
    if PRIORITY_LIMITS.iter().any(is_granted) {
        sys::zero_limits_in_child(&mut command, PRIORITY_LIMITS);
    }
    command
}

/// Returns the system's host name, or an empty string if it cannot be read.
pub fn hostname() -> String {
    nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default()
}

/// Returns the milliseconds since process start.
pub fn uptime_millis() -> u64 {
    crate::clock::whole_millis(facts().started.elapsed())
}

/// Load statistics, summed over all traffic threads. Each thread updates its share about once a second.
#[derive(Debug, Default)]
pub struct Load {
    /// Number of live tasks (`Tasks`).
    pub tasks: AtomicU64,
    /// Number of tasks woken by other threads that have not run yet (`Run_queue`).
    pub queue: AtomicU64,
    /// Number of HTTP requests and other sessions in progress (`CurrStreams`).
    pub streams: AtomicU64,
    /// Total number of streams since startup (`CumStreams`).
    pub begun: AtomicU64,
    /// Sum of the threads' idle percentages over the last second.
    pub idle: AtomicU64,
    /// Bytes sent to clients within the last second (`BytesOutRate`).
    pub sent: AtomicU64,
    /// Bytes of compression input within the last second (`CompressBpsIn`).
    pub compressing: AtomicU64,
    /// Bytes of compression output within the last second (`CompressBpsOut`).
    pub compressed: AtomicU64,
    /// Bytes allocated for request and response buffers, whether in use or free (`PoolAlloc_bytes`).
    pub buffers: AtomicU64,
    /// Bytes of request and response buffers in use (`PoolUsed_bytes`).
    pub lent: AtomicU64,
}

/// Process-wide counters and flags.
#[derive(Debug, Default)]
pub struct Live {
    /// Number of current client connections (`%ac`).
    pub connections: AtomicU32,
    /// Number of log messages that were dropped (`DroppedLogs`).
    pub dropped_logs: AtomicU64,
    /// Number of messages that `log-forward` sections have received.
    pub received_logs: AtomicU64,
    /// Whether a soft stop has begun (`stopping`).
    pub stopping: AtomicBool,
    /// Whether the listening sockets were handed over to a successor process.
    pub handed_over: AtomicBool,
    /// Load of the traffic threads over the last second.
    pub threads: Load,
    /// Number of invalid messages captured for `show errors`.
    pub captured: AtomicU64,
    /// Number of times that the global `maxconn` was reached (`MaxconnReached`).
    pub full: AtomicU64,
    /// Number of failed DNS resolutions (`FailedResolutions`).
    pub unresolved: AtomicU64,
    /// Total bytes spliced through pipes (`TotalSplicedBytesOut`).
    pub spliced: AtomicU64,
    /// Number of current TLS connections with clients and servers (`CurrSslConns`).
    pub tls_now: AtomicU32,
    /// Total number of TLS connections since startup (`CumSslConns`).
    pub tls_total: AtomicU64,
    /// Number of warnings since the process began serving traffic (`TotalWarnings`).
    pub warnings: AtomicU32,
    /// Milliseconds from process start until it served traffic, or 0 while still starting
    /// (`BootTime_ms`).
    pub boot: AtomicU64,
    /// Memory limit of the process in MiB, or 0 for none (`Memmax_MB`).
    pub memory: AtomicU64,
    /// Bytes that count towards `maxzlibmem` (`ZlibMemUsage`).
    pub compression_memory: AtomicU64,
    exchange_numbers: Numbering,
}

impl Live {
    /// Returns the next value of the request counter that logs show as `%rt`. Starts at 0 and wraps.
    ///
    /// The values are unique. They are consecutive across threads once a configuration has used `%rt` or `txn.id32`.
    #[inline]
    pub fn next_exchange(&self) -> u32 {
        self.exchange_numbers.next()
    }

    /// Makes all later results of [`Self::next_exchange`] consecutive.
    pub fn number_exchanges_consecutively(&self) {
        self.exchange_numbers.make_consecutive();
    }
}

static LIVE: Live = Live {
    connections: AtomicU32::new(0),
    dropped_logs: AtomicU64::new(0),
    received_logs: AtomicU64::new(0),
    stopping: AtomicBool::new(false),
    handed_over: AtomicBool::new(false),
    threads: Load {
        tasks: AtomicU64::new(0),
        queue: AtomicU64::new(0),
        streams: AtomicU64::new(0),
        begun: AtomicU64::new(0),
        idle: AtomicU64::new(0),
        sent: AtomicU64::new(0),
        compressing: AtomicU64::new(0),
        compressed: AtomicU64::new(0),
        buffers: AtomicU64::new(0),
        lent: AtomicU64::new(0),
    },
    captured: AtomicU64::new(0),
    full: AtomicU64::new(0),
    unresolved: AtomicU64::new(0),
    spliced: AtomicU64::new(0),
    tls_now: AtomicU32::new(0),
    tls_total: AtomicU64::new(0),
    warnings: AtomicU32::new(0),
    boot: AtomicU64::new(0),
    memory: AtomicU64::new(0),
    compression_memory: AtomicU64::new(0),
    exchange_numbers: Numbering::new(),
};

/// Returns the process-wide counters.
#[inline]
pub fn live() -> &'static Live {
    &LIVE
}
