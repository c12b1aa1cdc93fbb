//! The fields of `show info` (management guide 9.3 "show info").

use super::process::Process;
use super::value::{Tags, Value};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::ProxyCounters;
use lb_proxy::serve::tcp;
use lb_wire::process::live;
use lb_wire::thread::Rate;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

/// A field of `show info`.
pub struct Field {
    /// The field name as printed.
    pub name: &'static str,
    /// The three-letter tags printed by `show info typed`, such as `MGP` for metric, gauge, process.
    pub(super) tags: Tags,
    /// The description printed with `desc`.
    pub(super) doc: &'static str,
    /// Computes the field's current value.
    pub read: fn(&Source<'_>) -> Value,
}

/// The data from which `show info` fields are computed.
pub struct Source<'a> {
    /// The active compiled configuration.
    pub plan: &'a Plan,
    /// Static information about the process.
    pub process: &'a Process,
}

impl Source<'_> {
    /// Sums a counter over all frontends.
    fn sum(&self, read: impl Fn(&ProxyCounters) -> u64) -> u64 {
        self.plan.frontends.iter().map(|frontend| frontend.stats.counters.sum(&read)).sum()
    }

    /// Sums a per-second rate over all frontends.
    fn rate(&self, rate: impl Fn(&ProxyCounters) -> &Rate) -> Value {
        let now = lb_wire::clock::millis();
        Value::u32(self.sum(|counters| rate(counters).thousandths(now)) / 1000)
    }

    fn variable(&self, name: &str) -> Value {
        let found = self.process.current_environment(self.plan).iter().rfind(|(known, _)| known == name);
        found.map_or(Value::None, |(_, value)| text(value))
    }

    fn uptime(&self) -> f64 {
        self.process.started.elapsed().unwrap_or_default().as_secs_f64()
    }
}

const fn field(
    name: &'static str,
    tags: &[u8; 3],
    doc: &'static str,
    read: fn(&Source<'_>) -> Value,
) -> Field {
    Field { name, tags: Tags(*tags), doc, read }
}

fn text(text: &str) -> Value {
    Value::Str(text.to_owned().into())
}

fn patterns_added(source: &Source<'_>) -> Value {
    Value::U64(source.plan.references.iter().map(|list| list.versions().total_added()).sum())
}

fn patterns_freed(source: &Source<'_>) -> Value {
    Value::U64(source.plan.references.iter().map(|list| list.versions().total_removed()).sum())
}

fn compression_limit(source: &Source<'_>) -> Value {
    let kilobytes = source.plan.compression_rate.load(Ordering::Relaxed);
    Value::U32(kilobytes.saturating_mul(1024).try_into().unwrap_or(u32::MAX))
}

/// Returns no value without `maxzlibmem`, like HAProxy's default build, which has no zlib.
fn compression_memory(source: &Source<'_>) -> Value {
    if source.plan.tuning.compression_megabytes.is_some() {
        sum(&live().compression_memory)
    } else {
        Value::None
    }
}

fn compression_memory_limit(source: &Source<'_>) -> Value {
    let megabytes = source.plan.tuning.compression_megabytes;
    megabytes.map_or(Value::None, |megabytes| Value::u32(megabytes.saturating_mul(1 << 20)))
}

/// Reader for fields that are always 0 in lb.
fn zero(_: &Source<'_>) -> Value {
    Value::U32(0)
}

/// Returns the percentage of client TLS connections in the last second that resumed a session.
fn resumed(source: &Source<'_>) -> Value {
    Value::u32(source.plan.tls_rate.percent_outside(&source.plan.tls_keys[0], lb_wire::clock::millis()))
}

fn megabytes(total: &AtomicU64) -> Value {
    Value::u32(total.load(Ordering::Relaxed) >> 20)
}

fn load_u64(number: &AtomicU64) -> Value {
    Value::U64(number.load(Ordering::Relaxed))
}

fn sum(total: &AtomicU64) -> Value {
    Value::u32(total.load(Ordering::Relaxed))
}

/// Returns the number of TLS session cache lookups, if it is known. The TLS library does not report it, so it
/// is known only when no listener uses TLS, and is then 0.
fn ssl_cache_lookups(source: &Source<'_>) -> Value {
    let uses_tls = source.plan.binds.iter().any(|spec| spec.listener.tls.is_some());
    if uses_tls { Value::None } else { Value::U32(0) }
}

/// Counts the connected stick table peers. `show info` uses this for both `ConnectedPeers` and `ActivePeers`:
/// lb starts the handshake as soon as it connects, so every connected peer is active.
fn connected_peers(source: &Source<'_>) -> Value {
    let peers = source.plan.peers.iter().flat_map(|section| &section.peers);
    Value::u32(peers.filter(|peer| peer.state().open > 0).count() as u64)
}

/// All fields in HAProxy's order. Fields without a value are not printed.
#[rustfmt::skip]
pub static FIELDS: &[Field] = &[
    field("Name", b"POS", "Product name", |s| text(&s.process.product)),
    field("Version", b"POS", "Product version", |s| text(&s.process.version)),
    field("Release_date", b"POS", "Release date of this version", |s| text(&s.process.release_date)),
    field("Nbthread", b"CGS", "Number of traffic threads", |s| Value::u32(s.plan.threads as u64)),
    field("Nbproc", b"CGS", "Number of worker processes, always 1", |_| Value::U32(1)),
    field("Process_num", b"KGP", "Worker process number, always 1", |_| Value::U32(1)),
    field("Pid", b"SGP", "Process ID of this worker", |s| Value::U32(s.process.pid)),
    field("Uptime", b"MDP", "Uptime, in days, hours, minutes and seconds", |s| {
        let seconds = s.uptime() as u64;
        let days = seconds / 86400;
        let hours = seconds / 3600 % 24;
        let minutes = seconds / 60 % 60;
        Value::Str(format!("{days}d {hours}h{minutes:02}m{:02}s", seconds % 60).into())
    }),
    field("Uptime_sec", b"MDP", "Uptime, in seconds", |s| Value::Seconds(s.uptime())),
    field("Memmax_MB", b"CLP", "Memory limit in megabytes, 0 for none", |_| sum(&live().memory)),
    field("PoolAlloc_MB", b"MGP", "Memory allocated to buffer pools, in megabytes", |_| megabytes(&live().threads.buffers)),
    field("PoolUsed_MB", b"MGP", "Buffer pool memory in use, in megabytes", |_| megabytes(&live().threads.lent)),
    field("PoolFailed", b"MCP", "Failed buffer allocations; lb exits when it runs out of memory", zero),
    field("Ulimit-n", b"CLP", "Limit on open files", |s| Value::U32(s.process.files.load(Ordering::Relaxed))),
    field("Maxsock", b"CLP", "Limit on sockets", |s| Value::U32(s.process.files.load(Ordering::Relaxed))),
    field("Maxconn", b"CLP", "Current limit on client connections", |s| Value::U32(s.plan.connections.max())),
    field("Hard_maxconn", b"CLP", "Limit on client connections at startup", |s| Value::U32(s.process.hard_maxconn.load(Ordering::Relaxed))),
    field("CurrConns", b"MGP", "Current number of client connections", |s| Value::U32(s.plan.connections.current())),
    field("CumConns", b"MCP", "Total number of client connections", |s| Value::u32(s.sum(|c| c.conn_tot.get()))),
    field("CumReq", b"MCP", "Total number of requests", |s| Value::u32(s.sum(|c| c.req_tot.get()))),
    field("MaxSslConns", b"MMP", "Limit on TLS connections, 0 for none", |s| Value::U32(s.plan.tls_max)),
    field("CurrSslConns", b"MGP", "Current number of TLS connections", |_| Value::U32(lb_wire::process::live().tls_now.load(Ordering::Relaxed))),
    field("CumSslConns", b"MCP", "Total number of TLS connections", |_| Value::u32(lb_wire::process::live().tls_total.load(Ordering::Relaxed))),
    field("Maxpipes", b"CLP", "Limit on pipes for splicing, 0 for none", |s| Value::U32(s.plan.pipes)),
    field("PipesUsed", b"MGP", "Pipes in use", |_| Value::U32(tcp::pipes().0)),
    field("PipesFree", b"MGP", "Idle pipes", |_| Value::U32(tcp::pipes().1)),
    field("ConnRate", b"MRP", "Client connections over the last second", |s| s.rate(|c| &c.conn_rate)),
    field("ConnRateLimit", b"CLP", "Limit on ConnRate, 0 for none", |s| Value::U32(s.plan.connection_rate.max())),
    field("MaxConnRate", b"MMP", "Highest ConnRate", |s| Value::u32(s.plan.connection_rate.highest())),
    field("SessRate", b"MRP", "Sessions over the last second", |s| s.rate(|c| &c.sess_rate)),
    field("SessRateLimit", b"CLP", "Limit on SessRate, 0 for none", |s| Value::U32(s.plan.session_rate.max())),
    field("MaxSessRate", b"MRP", "Highest SessRate", |s| Value::u32(s.plan.session_rate.highest())),
    field("SslRate", b"MRP", "TLS connections over the last second", |s| Value::u32(s.plan.tls_rate.read())),
    field("SslRateLimit", b"CLP", "Limit on SslRate, 0 for none", |s| Value::U32(s.plan.tls_rate.max())),
    field("MaxSslRate", b"MMP", "Highest SslRate", |s| Value::u32(s.plan.tls_rate.highest())),
    field("SslFrontendKeyRate", b"MGP", "TLS key computations for clients over the last second", |s| Value::u32(s.plan.tls_keys[0].read())),
    field("SslFrontendMaxKeyRate", b"MMP", "Highest SslFrontendKeyRate", |s| Value::u32(s.plan.tls_keys[0].highest())),
    field("SslFrontendSessionReuse_pct", b"MGP", "Percentage of client TLS sessions resumed", resumed),
    field("SslBackendKeyRate", b"MRP", "TLS key computations for servers over the last second", |s| Value::u32(s.plan.tls_keys[1].read())),
    field("SslBackendMaxKeyRate", b"MMP", "Highest SslBackendKeyRate", |s| Value::u32(s.plan.tls_keys[1].highest())),
    field("SslCacheLookups", b"MCP", "TLS session cache lookups", ssl_cache_lookups),
    field("SslCacheMisses", b"MCP", "TLS session cache misses", ssl_cache_lookups),
    field("CompressBpsIn", b"MRP", "Bytes before compression over the last second", |_| sum(&live().threads.compressing)),
    field("CompressBpsOut", b"MRP", "Bytes after compression over the last second", |_| sum(&live().threads.compressed)),
    field("CompressBpsRateLim", b"CLP", "Limit on compressed bytes per second, 0 for none", compression_limit),
    field("ZlibMemUsage", b"MGP", "Memory used for compression, in bytes", compression_memory),
    field("MaxZlibMemUsage", b"CLP", "Limit on memory used for compression, in bytes, 0 for none", compression_memory_limit),
    field("Tasks", b"MGP", "Number of tasks, including sleeping ones", |_| sum(&live().threads.tasks)),
    field("Run_queue", b"MGP", "Tasks that are ready to run", |_| sum(&live().threads.queue)),
    field("Idle_pct", b"MaP", "Percentage of the last second spent idle", |s| Value::u32(live().threads.idle.load(Ordering::Relaxed) / s.plan.threads.max(1) as u64)),
    field("node", b"COS", "Node name", |s| text(&s.process.node)),
    field("description", b"COS", "Node description", |s| s.process.current_description(s.plan).map_or(Value::None, text)),
    field("Stopping", b"MGP", "1 while a soft stop is in progress", |_| Value::U32(live().stopping.load(Ordering::Relaxed).into())),
    field("Jobs", b"MGP", "Number of active connections and listeners", |s| {
        Value::u32(u64::from(s.plan.connections.current()) + s.plan.binds.len() as u64)
    }),
    field("Unstoppable Jobs", b"MGP", "Jobs that a soft stop does not wait for", zero),
    field("Listeners", b"MGP", "Number of listeners", |s| Value::u32(s.plan.binds.len() as u64)),
    field("ActivePeers", b"MGP", "Connected and verified peers", connected_peers),
    field("ConnectedPeers", b"MGP", "Connected peers", connected_peers),
    field("DroppedLogs", b"MGP", "Dropped log messages", |_| Value::u32(live().dropped_logs.load(Ordering::Relaxed))),
    field("BusyPolling", b"MGP", "1 if busy polling is enabled", |_| Value::U32(0)),
    field("FailedResolutions", b"MGP", "Failed DNS resolutions at runtime", |_| sum(&live().unresolved)),
    field("TotalBytesOut", b"MGP", "Bytes sent to clients", |s| Value::U64(s.sum(|c| c.bout.get()))),
    field("TotalSplicedBytesOut", b"MGP", "Bytes sent by splicing", |_| load_u64(&live().spliced)),
    field("BytesOutRate", b"MRP", "Bytes sent to clients over the last second", |_| load_u64(&live().threads.sent)),
    field("DebugCommandsIssued", b"MGP", "Debug commands issued", |_| Value::U32(0)),
    field("CumRecvLogs", b"MCP", "Log messages received for forwarding", |_| sum(&live().received_logs)),
    field("Build info", b"POS", "Build version", |s| text(&s.process.version)),
    field("Memmax_bytes", b"CLP", "Memory limit in bytes, 0 for none", |_| Value::U64(live().memory.load(Ordering::Relaxed) << 20)),
    field("PoolAlloc_bytes", b"MGP", "Memory allocated to buffer pools, in bytes", |_| load_u64(&live().threads.buffers)),
    field("PoolUsed_bytes", b"MGP", "Buffer pool memory in use, in bytes", |_| load_u64(&live().threads.lent)),
    field("Start_time_sec", b"MDP", "Start time, in seconds since the Unix epoch", |s| {
        Value::Seconds(s.process.started.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64())
    }),
    field("Tainted", b"SGP", "Experimental features in use", |_| Value::Str("0".into())),
    field("TotalWarnings", b"MCP", "Total number of warnings, including configuration warnings", |s| Value::U32(s.process.warnings.load(Ordering::Relaxed) + lb_wire::process::live().warnings.load(Ordering::Relaxed))),
    field("MaxconnReached", b"MCP", "Number of times Maxconn was reached", |_| sum(&live().full)),
    field("BootTime_ms", b"MDP", "Startup duration, in milliseconds", |_| sum(&live().boot)),
    field("Niced_tasks", b"MGP", "Tasks with a non-default priority that are ready to run", zero),
    field("CurrStreams", b"MGP", "Current number of streams", |_| load_u64(&live().threads.streams)),
    field("CumStreams", b"MGP", "Total number of streams", |_| load_u64(&live().threads.begun)),
    field("BlockedTrafficWarnings", b"MGP", "Warnings about blocked traffic", zero),
    field("PatternsAdded", b"MGP", "Patterns added to ACLs and maps", patterns_added),
    field("PatternsFreed", b"MGP", "Patterns removed from ACLs and maps", patterns_freed),
    field("NbThreadGroups", b"MGP", "Number of thread groups, always 1", |_| Value::U32(1)),
    field("Master_id", b"COS", "Identifier of the master process", |s| s.variable("HAPROXY_MASTER_ID")),
    field("Worker_id", b"COS", "Identifier of the worker process", |s| s.variable("HAPROXY_WORKER_ID")),
    field("FipsMode", b"SGP", "1 in FIPS mode, which lb lacks", zero),
];
