//! Settings of the bandwidth limiter, and those of the cache and of compression that have no field elsewhere.

use super::{Expr, Place, Proxy};
use std::time::Duration;

/// Settings that only lb's modules read.
#[derive(Clone, Debug, Default)]
pub struct ModuleSettings {
    /// The `filter bwlim-in` and `filter bwlim-out` lines of all proxies.
    pub bandwidth: Vec<BandwidthFilter>,
    /// Further settings of the `cache` sections, in the order of `Config::caches`.
    pub caches: Vec<CacheOptions>,
    /// The compression keywords of the `global` section.
    pub compression: CompressionLimits,
}

/// A `filter bwlim-in` or `filter bwlim-out` line (manual 9.7).
#[derive(Clone, Debug)]
pub struct BandwidthFilter {
    /// Location of the line.
    pub place: Place,
    /// The name that `set-bandwidth-limit` refers to.
    pub name: String,
    /// Bytes per period.
    pub limit: u64,
    /// Smallest number of bytes to forward at a time (`min-size`).
    pub min_size: u64,
    /// Whether the limit applies per stream or per key.
    pub scope: BandwidthScope,
}

/// The streams that share a bandwidth limit.
#[derive(Clone, Debug)]
pub enum BandwidthScope {
    /// Each stream has its own limit, over this period.
    Stream(Duration),
    /// Streams with the same key share an entry of a stick table, by default that of their proxy.
    Shared {
        /// The `key` argument.
        key: Expr,
        /// The `table` argument.
        table: Option<String>,
    },
}

/// Optional features of a `cache` section. All are off by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheOptions {
    /// `collapse-requests`: the longest time for which a request waits for another one to fill the cache.
    pub collapse: Option<Duration>,
    /// Period after its expiry in which an object is served while it is being refreshed.
    pub stale_while_revalidate: Duration,
    /// Period after its expiry in which an object replaces a server error.
    pub stale_if_error: Duration,
    /// Whether expired objects are renewed with conditional requests.
    pub revalidate: bool,
    /// Whether `Range` requests get partial responses from cached objects.
    pub range_requests: bool,
    /// `early-hints`: the percentage of the cache's size that holds hints. 100 means that it holds only hints.
    pub hints_percent: u8,
}

/// Process-wide compression settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressionLimits {
    /// `maxcomprate`, in bytes per second; 0 means unlimited.
    pub rate: u64,
    /// `maxcompcpuusage`, in percent.
    pub cpu_usage: Option<u8>,
    /// `tune.comp.maxlevel`.
    pub level: Option<u8>,
}

impl Proxy {
    /// Returns the name, arguments and location of each `filter` line, in order.
    #[doc(hidden)]
    pub fn filter_lines(&self) -> Vec<(&'static str, &[String], &Place)> {
        let others = self.others.iter();
        let others = others
            .filter_map(|(keyword, args, place)| Some((keyword.strip_prefix("filter ")?, &args[..], place)));
        let mut lines: Vec<_> =
            others.chain(self.otel.iter().map(|line| ("opentelemetry", &[][..], &line.place))).collect();
        lines.sort_by_key(|(.., place)| place.line);
        lines
    }
}
