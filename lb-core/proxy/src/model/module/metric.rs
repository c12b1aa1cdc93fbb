//! Prometheus metrics of modules and of the program.

/// A Prometheus metric family.
#[derive(Clone, Debug)]
pub struct Metric {
    /// The metric name.
    pub name: &'static str,
    /// The description for the `# HELP` line.
    pub doc: &'static str,
    /// True for a monotonic counter, false for a gauge.
    pub counter: bool,
    /// The current value for each label set.
    pub samples: Vec<(Vec<(&'static str, String)>, Reading)>,
}

/// The value of a metric sample.
#[derive(Clone, Debug)]
pub enum Reading {
    /// The value of a counter or gauge.
    Number(f64),
    /// A distribution of observations over buckets.
    Histogram {
        /// Upper bounds of the buckets, in ascending order.
        bounds: &'static [f64],
        /// Number of observations in each bucket, followed by the number above the last bound.
        counts: Vec<u64>,
        /// Sum of all observations.
        sum: f64,
    },
}
