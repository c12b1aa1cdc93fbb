//! Explanations for the keywords that the engine rejects.

use Scope::{Any, Section};
use haproxy_cfg_parser::model::Class;

/// Restricts an entry of `REASONS` to certain keywords.
#[derive(Clone, Copy)]
enum Scope {
    Any,
    /// A whole section: its name and every keyword in it.
    Section(&'static str),
}

/// The feature area of a rejected keyword and the reason for rejecting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reason {
    /// The heading in the `lb -c` report.
    pub(super) subject: &'static str,
    /// A description of the missing feature and a suggested alternative.
    pub(super) text: &'static str,
}

/// Fallback for a keyword that no entry of `REASONS` matches.
const UNKNOWN: Reason = Reason { subject: "Other", text: "lb has no equivalent" };

/// Reason for rejecting a `server` option in a `ring`, `peers` or `resolvers` section.
pub(super) const INTERNAL_SERVER: Reason = Reason {
    subject: "Logging",
    text: "lb connects to ring servers, peers and name servers at a fixed address, without the PROXY protocol",
};

/// An entry of `REASONS`, which explains why some keywords are unsupported. The fields are the scope, the
/// keyword patterns, the heading in the `lb -c` report, and the explanation.
type ReasonEntry = (Scope, &'static [&'static str], &'static str, &'static str);

/// Rejection reasons; the first matching entry wins. A pattern matches a whole keyword, a prefix
/// (`ssl*`), a suffix (`*_bin`) or a substring (`*gpc*`).
#[rustfmt::skip]
const REASONS: &[ReasonEntry] = &[
    // Reasons that cover a whole configuration section.
    (Section("traces"), &[], "HAProxy's inside", "these traces are specific to HAProxy internals"),
    (Section("loggers"), &[], "Logging", "lb has no groups of log targets; give each proxy its `log` lines"),
    // Features that lb omits.
    (Any, &["*quic*"], "QUIC", "lb uses QUIC only for HTTP"),
    (Any, &["51degrees-*", "deviceatlas-*", "wurfl-*", "51d.*", "da-csv-*"], "Databases of devices",
        "lb does not support device detection"),
    (Any, &["filter opentracing"], "Tracing",
        "OpenTelemetry has replaced OpenTracing; use `filter opentelemetry`"),
    (Any, &["internal.*", "stress-level", "force-cfg-parser-pause"], "HAProxy's inside",
        "it exposes or tunes HAProxy internals"),
    (Any, &["cpu_usage_*"], "HAProxy's inside",
        "it reports on HAProxy's scheduler"),
    (Any, &["decompression", "filter decomp-*"], "Filters", "lb does not decompress bodies"),
    (Any, &["filter-api", "filter-config", "filter-disable", "filter-enable"], "Filters",
        "lb has no filter instances; use `filter` lines"),
    (Any, &["*set-vars-from-map"], "Samples", "use one `set-var` rule with the `map` converter for each variable"),
    (Any, &["*do-ocsp-request", "ocsp_check_err_str"], "TLS",
        "lb does not request the OCSP status of client certificates; use `crl-file`"),
    (Any, &["unresolvable-server-fqdn"], "DNS", "remove it, and correct any host name that has a label of over 63 characters"),
    (Any, &["pha"], "TLS", "lb sends a client certificate only during the handshake"),
    (Any, &["*sslv3", "ech"], "TLS",
        "lb's TLS library does not support it"),
];

/// Returns the reason for rejecting a keyword.
pub(super) fn find(class: Class, section: &str, name: &str) -> Reason {
    let applies = |scope: Scope, patterns: &[&str]| match scope {
        Any => patterns.iter().any(|pattern| matches_pattern(pattern, name)),
        Section(covered) => {
            (section == covered && class == Class::Keyword) || (class == Class::Section && name == covered)
        }
    };
    let row = REASONS.iter().find(|(scope, patterns, ..)| applies(*scope, patterns));
    row.map_or(UNKNOWN, |&(_, _, subject, text)| Reason { subject, text })
}

fn matches_pattern(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == name,
        Some(("", "")) => true,
        Some(("", rest)) => match rest.strip_suffix('*') {
            Some(part) => name.contains(part),
            None => name.ends_with(rest),
        },
        Some((start, rest)) => match rest.strip_suffix('*') {
            Some(part) => name.strip_prefix(start).is_some_and(|tail| tail.contains(part)),
            None => name.strip_prefix(start).is_some_and(|tail| tail.ends_with(rest)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, name, good) in [
            ("ssl*", "ssl_fc", true),
            ("ssl*", "no-ssl", false),
            ("*_key", "map_beg_key", true),
            ("*gpc*", "sc_get_gpc0", true),
            ("map_*_key", "map_int_key", true),
            ("map_*_key", "map_int", false),
            ("max*comp*", "maxcompcpuusage", true),
            ("guid", "guid-prefix", false),
        ] {
            assert_eq!(matches_pattern(pattern, name), good, "{pattern} {name}");
        }
    }
}
