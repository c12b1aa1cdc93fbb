//! Explanations for the keywords that the engine rejects.

use haproxy_cfg_parser::model::Class;

/// Restricts an entry of `REASONS` to certain keywords, such as `bind` options or the keywords of one
/// section.
#[derive(Clone, Copy)]
enum Scope {
    Any,
    /// Keywords of one class, such as `bind` options or `server` options.
    Class(Class),
    /// A whole section: its name and every keyword in it.
    Section(&'static str),
}

use Scope::{Any, Class as In, Section};

/// The feature area of a rejected keyword and the reason for rejecting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reason {
    /// The heading in the `lb -c` report.
    pub(super) subject: &'static str,
    /// A description of the missing feature and a suggested alternative.
    pub(super) text: &'static str,
}

/// Fallback for a keyword that no entry of `REASONS` matches.
pub(super) const UNKNOWN: Reason = Reason { subject: "Other", text: "lb has no equivalent" };

/// Reason for rejecting a `server` option in a `ring` or `peers` section.
pub(super) const RING_SERVER: Reason = Reason {
    subject: "Logging",
    text: "ring servers and peers support only the options for TCP, TLS and UNIX socket connections",
};

/// An entry of `REASONS`, which explains why some keywords are unsupported. The fields are the scope, the
/// keyword patterns, the heading in the `lb -c` report, and the explanation.
type ReasonEntry = (Scope, &'static [&'static str], &'static str, &'static str);

/// Rejection reasons; the first matching entry wins. A pattern matches a whole keyword, a prefix
/// (`ssl*`), a suffix (`*_bin`) or a substring (`*gpc*`).
#[rustfmt::skip]
const REASONS: &[ReasonEntry] = &[
    // Reasons that cover a whole configuration section.
    (Section("acme"), &[], "ACME",
        "lb uses the CA's default profile and a new key for each order, and waits for 'acme challenge_ready' \
         to confirm DNS records"),
    (Section("fcgi-app"), &[], "FastCGI",
        "lb does not support FastCGI; put a web server in front of the application"),
    (Section("log-forward"), &[], "Logging",
        "lb does not forward logs; send them directly to the log server"),
    (Section("log-profile"), &[], "Logging", "log profiles are not implemented yet; use 'log-format'"),
    (Section("program"), &[], "Processes",
        "lb does not start external programs (HAProxy 3.3 removed this section as well); use the system's \
         service manager"),
    (Section("ring"), &[], "Logging",
        "lb keeps rings in memory only; add a 'server' to the ring to forward its messages"),
    (Section("traces"), &[], "HAProxy's inside", "these traces are specific to HAProxy internals"),
    // Features that lb omits.
    (Any, &["*quic*", "quic-cc-algo"], "QUIC", "lb does not support QUIC"),
    (Any, &["*lua*"], "Lua", "lb does not support Lua"),
    (Any, &["*spoe*", "*spop*"], "SPOE", "lb does not support SPOE"),
    (Any, &["*fcgi*"], "FastCGI",
        "lb does not support FastCGI; put a web server in front of the application"),
    (Any, &["51degrees-*", "deviceatlas-*", "wurfl-*"], "Databases of devices",
        "lb does not support device detection"),
    (Any, &["filter opentracing"], "Tracing",
        "OpenTelemetry has replaced OpenTracing; use `filter opentelemetry`"),
    (Any, &["internal.*", "debug", "*.debug_str", "stress-level", "force-cfg-parser-pause",
            "tune.glitches.*"], "HAProxy's inside",
        "it exposes or tunes HAProxy internals"),
    (Any, &["cpu_calls", "cpu_ns_*", "lat_ns_*", "cpu_usage_*"], "HAProxy's inside",
        "it reports on HAProxy's scheduler"),
    (Any, &["npn", "ssl_*_npn"], "TLS", "NPN is obsolete; use ALPN"),
    (Any, &["*sslv3", "ssl-engine", "ssl-mode-async", "ssl-propquery", "ssl-provider*"], "TLS",
        "lb's TLS library does not support it"),
    (Any, &["namespace"], "Sockets", "lb stays in the network namespace that it was started in"),
    (Any, &["grace"], "Processes",
        "on a soft stop, lb closes its listeners immediately and lets open connections finish"),
    (Any, &["shm-stats-file*"], "Statistics", "lb does not keep statistics in shared memory"),
    (Any, &["tcp-md5sig", "cc"], "Sockets", "lb does not set this socket option"),
    (Any, &["cpu-set", "thread-hard-limit", "renice*"], "Processes",
        "only 'nbthread' and 'cpu-map' control lb's threads"),
    (Any, &["mworker-max-reloads"], "Processes",
        "reloads leave no old workers behind, so there is nothing to limit"),
    (Any, &["nogetaddrinfo", "noreuseport", "insecure-setuid-wanted", "setcap", "issuers-chain-path",
            "pp2-never-send-local", "jwt.*", "filter-sequence", "harden.*"], "Processes",
        "this process setting is not implemented yet"),
    // Remaining keywords, grouped by feature area.
    (Any, &["h1-*", "h2-*", "option *h2*", "option *h1*"], "HTTP",
        "this HTTP feature is not implemented yet"),
    (Any, &["*x509*", "*jwt*", "aes_*"], "Cryptography", "this cryptographic feature is not implemented yet"),
    (Any, &["*ssl*", "*tls*", "crt*", "ca-*", "*sni*", "*alpn*", "ciphers*", "*sigalgs", "curves", "ecdhe",
            "crl-file", "default-crt", "generate-certificates", "verify*", "*-verify*", "allow-0rtt",
            "*ocsp*", "no-ca-names", "prefer-client-ciphers", "*renegotiate", "no-verifyhost",
            "option httpslog"], "TLS",
        "this TLS feature is not implemented yet"),
    (Any, &["tune.h1.*glitches-threshold"], "HTTP", "lb counts glitches only for HTTP/2"),
    (Any, &["table_*"], "Stick tables", "this stick table feature is not implemented yet"),
    (Any, &["maxzlibmem"], "Compression",
        "lb has no limit on the memory of compressors; `maxconn` and `maxcomprate` bound their number"),
    (Any, &["max-session-srv-conns", "monitor-net"], "Limits",
        "this limit is not implemented yet"),
    (Any, &["idle-ping"], "Sockets", "this socket option is not implemented yet"),
    (Any, &["*log*", "log-*", "capture-re*"], "Logging", "this logging feature is not implemented yet"),
    (Any, &["healthcheck", "check-*", "no-check-*", "observe*"], "Health checks",
        "this health check feature is not implemented yet"),
    (In(Class::Server), &["strict-maxconn", "*"], "Servers", "this server option is not implemented yet"),
    (In(Class::Bind), &["*"], "Sockets", "this bind option is not implemented yet"),
    (In(Class::Action), &["*"], "Actions of rules", "this action is not implemented yet"),
    (In(Class::Converter), &["*"], "Samples", "this converter is not implemented yet"),
    (In(Class::Fetch), &["*"], "Samples", "this sample fetch is not implemented yet"),
    (Any, &["acme.*"], "Processes", "this setting is not implemented yet"),
];

/// Returns the reason for rejecting a keyword.
pub(super) fn of(class: Class, section: &str, name: &str) -> Reason {
    let about = |of: Scope, patterns: &[&str]| match of {
        Any => patterns.iter().any(|pattern| matches_pattern(pattern, name)),
        In(of) => of == class && patterns.iter().any(|pattern| matches_pattern(pattern, name)),
        Section(of) => (section == of && class == Class::Keyword) || (class == Class::Section && name == of),
    };
    let row = REASONS.iter().find(|(of, patterns, ..)| about(*of, patterns));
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
