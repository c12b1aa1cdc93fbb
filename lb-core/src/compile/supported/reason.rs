//! Explanations for the keywords that the engine rejects.

use haproxy_cfg_parser::model::Class;

/// The set of keywords to which a pattern applies.
#[derive(Clone, Copy)]
enum Scope {
    Any,
    /// Keywords of one class.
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
pub(super) const UNKNOWN: Reason = Reason { subject: "Other", text: "lb has nothing that does it" };

/// Reason for rejecting a `server` option in a `ring` or `peers` section.
pub(super) const RING_SERVER: Reason = Reason {
    subject: "Logging",
    text: "a server of a ring or a peer is reached over TCP, TLS or a UNIX socket, and nothing else",
};

/// A scope, its keyword patterns, the report heading and the explanation.
type ReasonEntry = (Scope, &'static [&'static str], &'static str, &'static str);

/// Rejection reasons; the first matching entry wins. A pattern matches a whole keyword, a prefix
/// (`ssl*`), a suffix (`*_bin`) or a substring (`*gpc*`).
#[rustfmt::skip]
const REASONS: &[ReasonEntry] = &[
    // Whole sections.
    (Section("acme"), &[], "ACME", "lb takes what certificates ACME servers give, with a new key each time, and hears by command that records are there"),
    (Section("fcgi-app"), &[], "FastCGI", "lb speaks no FastCGI; put a web server before the application"),
    (Section("log-forward"), &[], "Logging", "lb passes on no logs of others; have the sender name the log server"),
    (Section("log-profile"), &[], "Logging", "a proxy has one log format so far"),
    (Section("program"), &[], "Processes", "lb starts no programs (HAProxy 3.3 removed this section as well); use the system's service manager"),
    (Section("ring"), &[], "Logging", "lb keeps rings in memory alone; a server of the ring gets what comes"),
    (Section("traces"), &[], "HAProxy's inside", "the traces are of HAProxy's own inside"),
    // Features that lb omits.
    (Any, &["*quic*", "quic-cc-algo"], "QUIC", "lb speaks no QUIC"),
    (Any, &["*lua*"], "Lua", "lb runs no Lua"),
    (Any, &["*spoe*", "*spop*"], "SPOE", "lb asks no SPOE agents"),
    (Any, &["*fcgi*"], "FastCGI", "lb speaks no FastCGI; put a web server before the application"),
    (Any, &["51degrees-*", "deviceatlas-*", "wurfl-*"], "Databases of devices", "lb has no database of devices"),
    (Any, &["filter opentracing"], "Tracing", "lb speaks OpenTelemetry, which has taken its place; write `filter opentelemetry`"),
    (Any, &["internal.*", "debug", "*.debug_str", "stress-level", "force-cfg-parser-pause", "tune.glitches.*"], "HAProxy's inside", "it shows or tunes HAProxy's own inside"),
    (Any, &["cpu_calls", "cpu_ns_*", "lat_ns_*", "cpu_usage_*"], "HAProxy's inside", "it shows HAProxy's scheduler"),
    (Any, &["npn", "ssl_*_npn"], "TLS", "NPN is gone from TLS; use ALPN"),
    (Any, &["*sslv3", "ssl-engine", "ssl-mode-async", "ssl-propquery", "ssl-provider*"], "TLS", "the TLS library that lb is built on does not have it"),
    (Any, &["namespace"], "Sockets", "lb stays in the network namespace that it was started in"),
    (Any, &["redir"], "Persistence and routing", "lb sends no request elsewhere in a server's place; write `http-request redirect`"),
    (Any, &["grace"], "Processes", "lb stops listening at once when it stops, and lets connections end"),
    (Any, &["shm-stats-file*"], "Statistics", "lb's statistics are in its own memory"),
    (Any, &["ktls", "tcp-md5sig", "tcp-ss", "cc"], "Sockets", "lb does not set this option of sockets"),
    (Any, &["label"], "Sockets", "lb's listeners are told apart by `name` alone"),
    (Any, &["*-preserve-affinity"], "Balancing", "what a hash does with a full server cannot be chosen yet"),
    (Any, &["cpu-affinity", "cpu-set", "max-threads-per-group", "thread-hard-limit", "renice*"], "Processes", "lb's threads are placed by nbthread and cpu-map alone"),
    (Any, &["mworker-max-reloads"], "Processes", "a reload leaves no old worker behind that could add up"),
    (Any, &["nogetaddrinfo", "noreuseport", "insecure-setuid-wanted", "setcap", "issuers-chain-path", "warn-blocked-traffic-after", "expose-deprecated-directives", "cluster-secret", "pp2-never-send-local", "jwt.*", "filter-sequence", "harden.*"], "Processes", "this setting of the process is not built yet"),
    (In(Class::Server), &["proto", "ws"], "HTTP", "lb speaks HTTP/1.1 to servers, and no HTTP/2 yet"),
    // Remaining keywords, grouped by feature area.
    (Any, &["h1-*", "h2-*", "option *h2*", "option *h1*", "option http-drop-*", "early-hint", "*early-hint", "*headers-bin", "*hdrs_bin", "ws", "proto", "option disable-h2-upgrade", "option checkcache"], "HTTP", "this part of HTTP is not built yet"),
    (Any, &["*x509*", "*jwt*", "aes_*"], "Cryptography", "this part of cryptography is not built yet"),
    (Any, &["*ssl*", "*tls*", "crt*", "ca-*", "*sni*", "*alpn*", "ciphers*", "*sigalgs", "curves", "ecdhe", "crl-file", "default-crt", "generate-certificates", "verify*", "*-verify*", "allow-0rtt", "*ocsp*", "no-ca-names", "prefer-client-ciphers", "*renegotiate", "no-verifyhost", "option httpslog"], "TLS", "this part of TLS is not built yet"),
    (Any, &["tune.h1.*glitches-threshold"], "HTTP", "lb counts glitches of HTTP/2 alone"),
    (Any, &["table_*"], "Stick tables", "this part of stick tables is not built yet"),
    (Any, &["compression *", "filter comp*", "max*comp*", "maxzlibmem", "res.comp*"], "Compression", "lb compresses responses alone, as fast as it can"),
    (Any, &["filter bwlim*", "*bandwidth-limit", "max-session-srv-conns", "max-keep-alive-queue", "monitor-net"], "Limits", "this limit is not built yet"),
    (Any, &["map_*_key"], "Maps and ACLs", "the keys of maps cannot be looked up yet, only their values"),
    (Any, &["idle-ping"], "Sockets", "this option of sockets is not built yet"),
    (Any, &["*log*", "log-*", "capture-re*"], "Logging", "this part of logging is not built yet"),
    (Any, &["*-persist", "force-be-switch", "dynamic-cookie-key", "use-server", "be-unpublished", "http-send-name-header"], "Persistence and routing", "this part of persistence and routing is not built yet"),
    (Any, &["healthcheck", "check-*", "no-check-*", "observe*"], "Health checks", "this part of health checks is not built yet"),
    (In(Class::Server), &["strict-maxconn", "*"], "Servers", "this option of servers is not built yet"),
    (In(Class::Bind), &["*"], "Sockets", "this option of listening sockets is not built yet"),
    (Any, &["ip.*", "tcp.*", "eth.*", "*saved_syn"], "Packets", "lb does not see packets"),
    (Any, &["distcc_*"], "Protocols", "lb does not read this protocol yet"),
    (In(Class::Action), &["*"], "Actions of rules", "this action is not built yet"),
    (In(Class::Converter), &["*"], "Samples", "this converter is not built yet"),
    (In(Class::Fetch), &["*"], "Samples", "lb does not know it of a request yet"),
    (Any, &["acme.*"], "Processes", "this setting is not built yet"),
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
