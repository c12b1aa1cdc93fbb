//! Writes the samples of proxies and servers in Prometheus' text format.
//!
//! A large configuration has millions of these samples. The `prometheus` crate, which encodes all others,
//! would allocate several strings for each.

use haproxy_cfg_parser::raw;
use std::fmt::Write;

/// Largest integer that a 64-bit float represents exactly, along with all smaller ones.
const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

/// Appends the labels that identify a row, after an opening brace. The first must be present.
pub(super) fn encode_labels(labels: [Option<(&str, &str)>; 3], out: &mut String) {
    for (index, (name, value)) in labels.into_iter().flatten().enumerate() {
        out.extend([if index == 0 { "{" } else { "," }, name, "=\""]);
        for character in raw::shown(value).chars() {
            match character {
                '\\' | '\n' | '"' => out.extend(character.escape_default()),
                _ => out.push(character),
            }
        }
        out.push('"');
    }
}

/// Output for the samples that one row has in one metric family.
pub(super) struct Lines<'a> {
    pub(super) out: &'a mut String,
    /// Name of the family.
    pub(super) name: &'a str,
    /// The result of [`encode_labels`].
    pub(super) labels: &'a str,
}

impl Lines<'_> {
    /// Writes a sample. `suffix` extends the family's name. The value of `label` must need no escaping.
    #[expect(clippy::cast_possible_truncation, clippy::float_cmp, reason = "tests for an exact integer")]
    #[inline(always)]
    pub(super) fn write(&mut self, suffix: &str, label: Option<(&str, &str)>, value: f64) {
        self.out.push_str(self.name);
        self.out.push_str(suffix);
        self.out.push_str(self.labels);
        if let Some((name, value)) = label {
            self.out.push(',');
            self.out.push_str(name);
            self.out.push_str("=\"");
            self.out.push_str(value);
            self.out.push('"');
        }

        if value == 0.0 {
            self.out.push_str("} 0\n");
            return;
        }
        self.out.push_str("} ");
        let integer = value as i64;
        if integer as f64 == value && value.abs() <= MAX_EXACT_INTEGER {
            self.out.push_str(itoa::Buffer::new().format(integer));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(self.out, "{value}");
        }
        self.out.push('\n');
    }

    /// Writes one sample per state, with a `state` label.
    pub(super) fn write_states(&mut self, states: &[&'static str], value: impl Fn(&'static str) -> f64) {
        for state in states {
            self.write("", Some(("state", state)), value(state));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::family::{label, number};
    use super::*;
    use prometheus::{TextEncoder, proto};

    #[test]
    fn lines_match_those_of_the_prometheus_crate() {
        for text in ["", "plain", "a\\b\"c\nd\\n\u{e9}"] {
            for value in [0.0, -1.0, 0.25, 1e-7, 9e15, 1e19, u64::MAX as f64, f64::NAN] {
                let mut family = proto::MetricFamily::default();
                family.set_name("m".to_owned());
                family.set_field_type(proto::MetricType::GAUGE);
                let labels = vec![label("proxy", text), label("desc", text), label("code", "2xx")];
                family.set_metric(vec![number(labels, value).finish(proto::MetricType::GAUGE)]);
                let mut out = "# TYPE m gauge\n".to_owned();
                let mut labels = String::new();
                encode_labels([Some(("proxy", text)), None, Some(("desc", text))], &mut labels);
                Lines { out: &mut out, name: "m", labels: &labels }.write("", Some(("code", "2xx")), value);
                assert_eq!(out, TextEncoder::new().encode_to_string(&[family]).unwrap());
            }
        }
    }
}
