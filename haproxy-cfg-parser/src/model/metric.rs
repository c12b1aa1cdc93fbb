//! Metrics that the configuration declares.

use super::{Condition, LogFormat, Place};
use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// A `metric` line. The engine validates the names, the buckets and the limit.
#[derive(Clone, Debug, Default)]
pub struct MetricLine {
    /// Position of the line.
    pub place: Place,
    /// Whether the line is in a `defaults` section.
    pub is_in_defaults: bool,
    /// Whether the metric is a histogram instead of a counter.
    pub is_histogram: bool,
    /// Name of the metric.
    pub name: String,
    /// The format of each label's value, by the label's name.
    pub labels: BTreeMap<String, LogFormat>,
    /// The value that is added or observed.
    pub value: Option<LogFormat>,
    /// The number by which the value is divided.
    pub divisor: Option<NonZeroU64>,
    /// The upper bounds of a histogram's buckets, as written.
    pub buckets: Option<String>,
    /// The maximum number of series, as written.
    pub max_series: Option<String>,
    /// The description that a scrape shows.
    pub help: Option<String>,
    /// The condition under which a request is counted.
    pub condition: Option<Condition>,
}
