//! Prometheus histograms of request latency.

use crate::proxy::latency::{BOUNDS, Latency, STAGES};
use prometheus::proto;

/// The name and help text of each latency histogram.
pub(super) const LATENCIES: [(&str, &str); STAGES] = [
    ("queue", "Time that requests spent in a queue, in seconds"),
    ("connect", "Time to connect to the server, in seconds"),
    ("response", "Time from connecting to receiving the response headers, in seconds"),
    ("total", "Time from the first byte of the request to the end of the response, in seconds"),
];

/// Sums the per-thread latency histograms at `index` into one Prometheus histogram.
#[expect(clippy::cast_precision_loss, reason = "Prometheus values are 64-bit floats")]
pub(super) fn total<'a>(threads: impl Iterator<Item = &'a Box<Latency>>, index: usize) -> proto::Histogram {
    let (counts, sum) = Latency::total(threads, index);
    let bounds = BOUNDS.map(|bound| bound as f64 / 1e6);
    super::family::histogram(&bounds, &counts, sum as f64 / 1e6)
}
