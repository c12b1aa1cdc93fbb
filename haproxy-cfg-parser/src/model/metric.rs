//! Metrics that the configuration declares.

use super::{Condition, LogFormat, Place};
use std::collections::BTreeMap;
use std::num::NonZeroU64;

/// A `metric` line. The engine validates the names, the buckets and the limit.
#[derive(Clone, Debug, Default)]
pub struct MetricLine {
    pub place: Place,
    pub is_in_defaults: bool,
    pub is_histogram: bool,
    pub name: String,
    pub labels: BTreeMap<String, LogFormat>,
    pub value: Option<LogFormat>,
    pub divisor: Option<NonZeroU64>,
    pub buckets: Option<String>,
    pub max_series: Option<String>,
    pub help: Option<String>,
    pub condition: Option<Condition>,
}
