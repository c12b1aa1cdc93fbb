//! Converts the extension metrics, which the program supplies, into Prometheus metric
//! families.

use super::family::{Content, Sample, histogram, label};
use super::query::{Query, Scope};
use lb_proxy::model::module::{Metric, Reading};
use prometheus::proto;

/// Returns the extension metrics that `query` selects. They belong to the `global` scope.
pub(super) fn families(metrics: Vec<Metric>, query: &Query) -> Vec<proto::MetricFamily> {
    let selected = metrics.into_iter().filter(|metric| query.wants(Scope::Process, metric.name));
    selected.filter(|metric| !metric.samples.is_empty()).map(family).collect()
}

fn family(metric: Metric) -> proto::MetricFamily {
    let is_histogram = |(_, reading): &(_, Reading)| matches!(reading, Reading::Histogram { .. });
    let kind = if metric.samples.iter().any(is_histogram) {
        proto::MetricType::HISTOGRAM
    } else if metric.counter {
        proto::MetricType::COUNTER
    } else {
        proto::MetricType::GAUGE
    };
    let samples = metric.samples.into_iter().map(|(labels, reading)| {
        let labels = labels.iter().map(|(name, value)| label(name, value)).collect();
        let content = match reading {
            Reading::Number(value) => Content::Number(value),
            Reading::Histogram { bounds, counts, sum } => Content::Histogram(histogram(bounds, &counts, sum)),
        };
        Sample { labels, content }.finish(kind)
    });

    let mut family = proto::MetricFamily::default();
    family.set_metric(samples.collect());
    family.set_name(metric.name.to_owned());
    family.set_help(metric.doc.to_owned());
    family.set_field_type(kind);
    family
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use prometheus::TextEncoder;

    #[test]
    fn extension_metrics_use_the_standard_format() {
        let number = |name, counter, value| Metric {
            name,
            doc: "What it is",
            counter,
            samples: vec![(vec![("node", "a".to_owned())], Reading::Number(value))],
        };
        let reading = Reading::Histogram { bounds: &[0.1, 1.0], counts: vec![1, 0, 2], sum: 7.5 };
        let times = Metric { name: "lb_times", doc: "T", counter: false, samples: vec![(vec![], reading)] };
        let none = Metric { name: "lb_none", doc: "N", counter: false, samples: vec![] };
        let metrics = vec![number("lb_a", true, 3.0), number("lb_b", false, 1.0), times, none];
        let query = Query::parse("metrics=-lb_b").unwrap();
        let mut out = String::new();
        TextEncoder::new().encode_utf8(&families(metrics, &query), &mut out).unwrap();
        assert_eq!(
            out,
            "# HELP lb_a What it is\n# TYPE lb_a counter\nlb_a{node=\"a\"} 3\n\
             # HELP lb_times T\n# TYPE lb_times histogram\nlb_times_bucket{le=\"0.1\"} 1\n\
             lb_times_bucket{le=\"1\"} 1\nlb_times_bucket{le=\"+Inf\"} 3\nlb_times_sum 7.5\nlb_times_count 3\n"
        );
    }
}
