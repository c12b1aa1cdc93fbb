//! Settings for bandwidth limits, optional cache features and process-wide compression limits.

use super::{Condition, Expr, Place, Proxy};
use std::collections::HashMap;
use std::time::Duration;

/// Settings for lb's bandwidth, cache and compression modules.
#[derive(Clone, Debug, Default)]
pub struct ModuleSettings {
    /// The `filter bwlim-in` and `filter bwlim-out` lines of all proxies.
    pub bandwidth: Vec<BandwidthFilter>,
    /// Optional features of each `cache` section, in the same order as `Config::caches`.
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
    /// Bandwidth limit, in bytes per measurement period.
    pub limit: u64,
    /// Smallest number of bytes to forward at a time (`min-size`).
    pub min_size: u64,
    /// Whether the limit applies per stream or per key.
    pub scope: BandwidthScope,
}

/// Whether a bandwidth limit applies to each stream separately or is shared between streams.
#[derive(Clone, Debug)]
pub enum BandwidthScope {
    /// Each stream has its own limit. The value is the period over which its bandwidth is measured.
    Stream(Duration),
    /// Streams with the same key share one limit, which is tracked in a stick table.
    Shared {
        /// `key`: expression whose result identifies the streams that share a limit, e.g. `src`.
        key: Expr,
        /// `table`: name of the stick table; `None` selects the proxy's own table.
        table: Option<String>,
    },
}

/// Optional features of a `cache` section. All are off by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheOptions {
    /// `collapse-requests`: how long a request may wait while another request fetches the same object.
    pub collapse: Option<Duration>,
    /// `stale-while-revalidate`: how long an expired object may still be served while it is refreshed.
    pub stale_while_revalidate: Duration,
    /// `stale-if-error`: how long an expired object may still be served if the server fails.
    pub stale_if_error: Duration,
    /// `revalidate`: whether the cache revalidates expired objects with conditional requests.
    pub revalidate: bool,
    /// Whether `Range` requests get partial responses from cached objects.
    pub range_requests: bool,
    /// `early-hints`: percentage of the cache reserved for the `Link` headers of 103 Early Hints. At 100, the
    /// cache stores no responses.
    pub hints_percent: u8,
}

/// Process-wide compression settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressionLimits {
    /// `maxcomprate`, in bytes per second; 0 means unlimited.
    pub rate: u64,
    /// `maxcompcpuusage`: CPU usage, in percent, above which compression is suspended.
    pub cpu_usage: Option<u8>,
    /// `tune.comp.maxlevel`: maximum compression level.
    pub level: Option<u8>,
}

/// Parsed conditions of the lines in `Proxy::others`, such as `force-persist if ...`, by location.
pub type LineConditions = HashMap<Place, Condition>;

impl Proxy {
    /// Returns the first argument and the location of the last `keyword` line in [`Self::others`].
    #[doc(hidden)]
    pub fn setting(&self, keyword: &str) -> Option<(&str, &Place)> {
        let (_, args, place) = self.others.iter().rfind(|(name, ..)| *name == keyword)?;
        Some((args.first().map_or("", String::as_str), place))
    }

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
