//! Validates the names and options of a `metric` line.

use haproxy_cfg_parser::model::MetricLine;
use haproxy_cfg_parser::raw;

const DEFAULT_MAX_SERIES: usize = 1000;
const MAX_SERIES: usize = 100_000;
const MAX_LABELS: usize = 16;
const MAX_BUCKETS: usize = 64;
/// The default of Prometheus's client libraries, for durations in seconds.
const DEFAULT_BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const RESERVED_LABELS: [&str; 3] = ["le", "overflow", "quantile"];

#[derive(PartialEq)]
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) help: String,
    /// The label names, sorted.
    pub(crate) labels: Vec<String>,
    /// The upper bounds of a histogram's buckets. Empty for a counter.
    pub(crate) bounds: Vec<f64>,
    pub(crate) max_series: usize,
}

impl Definition {
    /// Validates `line`. Options that it omits default to those of `first`, an earlier line with the same name.
    pub(crate) fn from_line(line: &MetricLine, first: Option<&Self>) -> Result<Self, String> {
        check_name(&line.name, line.is_histogram)?;
        if line.is_histogram && line.value.is_none() {
            return Err("a histogram needs a 'value', such as 'value %Ta divisor 1000'".into());
        }

        let bounds = match (&line.buckets, line.is_histogram) {
            (Some(_), false) => return Err("only a histogram has 'buckets'".into()),
            (None, false) => Vec::new(),
            (Some(list), true) => parse_buckets(list)?,
            (None, true) => first.map_or(DEFAULT_BUCKETS.to_vec(), |first| first.bounds.clone()),
        };
        let max_series = match &line.max_series {
            Some(text) => match text.parse::<usize>() {
                Ok(count @ 1..=MAX_SERIES) => count,
                _ => {
                    return Err(format!(
                        "'max-series' expects a number from 1 to {MAX_SERIES}, not '{text}'"
                    ));
                }
            },
            None => first.map_or(DEFAULT_MAX_SERIES, |first| first.max_series),
        };

        let help = line.help.as_deref().or(first.map(|first| first.help.as_str()));
        // Prometheus rejects a whole scrape that is not UTF-8.
        let help = raw::shown(help.unwrap_or("Declared in lb's configuration")).into_owned();
        Ok(Self { name: line.name.clone(), help, labels: label_names(line)?, bounds, max_series })
    }

    /// Returns the text that identifies the layout of the series. A reload keeps the series if it is unchanged.
    pub(crate) fn layout(&self) -> String {
        let bounds: Vec<String> = self.bounds.iter().map(f64::to_string).collect();
        format!("{} {} {}", self.name, self.labels.join(","), bounds.join(","))
    }
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Checks a family's name. The rules for prefixes and suffixes keep the series of all families distinct.
fn check_name(name: &str, is_histogram: bool) -> Result<(), &'static str> {
    if !is_identifier(name) {
        Err("a name must start with a letter and have only letters, digits and '_'")
    } else if matches!(name.split('_').next(), Some("haproxy" | "lb")) {
        Err("the prefixes 'haproxy_' and 'lb_' are reserved for the built-in metrics")
    } else if !is_histogram && !name.ends_with("_total") {
        Err("the name of a counter must end with '_total'")
    } else if is_histogram && ["_total", "_bucket", "_count", "_sum"].iter().any(|end| name.ends_with(end)) {
        Err("the name of a histogram must not end with '_total', '_bucket', '_count' or '_sum'")
    } else {
        Ok(())
    }
}

fn label_names(line: &MetricLine) -> Result<Vec<String>, String> {
    if line.labels.len() > MAX_LABELS {
        return Err(format!("a metric can have at most {MAX_LABELS} labels"));
    }
    for name in line.labels.keys() {
        if !is_identifier(name) {
            return Err(format!(
                "label '{name}' must start with a letter and have only letters, digits and '_'"
            ));
        }
        if RESERVED_LABELS.contains(&name.as_str()) {
            return Err(format!("label '{name}' is reserved"));
        }
    }
    Ok(line.labels.keys().cloned().collect())
}

fn parse_buckets(list: &str) -> Result<Vec<f64>, String> {
    let bounds: Option<Vec<f64>> = list.split(',').map(parse_number).collect();
    bounds
        .filter(|bounds| bounds.len() <= MAX_BUCKETS && bounds.is_sorted_by(|low, high| low < high))
        .ok_or_else(|| {
            format!(
                "'buckets' expects up to {MAX_BUCKETS} ascending numbers separated by commas, not '{list}'"
            )
        })
}

/// Parses a number from 0 to 2^64. The upper limit keeps sums finite.
pub(crate) fn parse_number(text: &str) -> Option<f64> {
    text.parse::<f64>().ok().filter(|number| (0.0..=u64::MAX as f64).contains(number))
}
