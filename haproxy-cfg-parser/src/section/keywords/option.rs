//! Table of the `option NAME` keywords of proxies (manual 4.2).

use super::CoreSupport::{self, Full, Ignored};
use super::{BE, BOTH, FE, Sides};
use crate::context::{Args, Cx};
use crate::model::Options;
use crate::section::draft::Draft;
use crate::section::proxy::{check, forwarded, option as set};
use crate::setting;

/// Table entry for a proxy's `option` keyword.
pub(crate) struct ProxyOption {
    /// Canonical name, e.g. `option httplog`.
    pub(crate) name: &'static str,
    pub(crate) support: CoreSupport,
    pub(crate) sides: Sides,
    pub(crate) kind: OptionKind,
    /// One-line description.
    pub(crate) doc: &'static str,
    /// A valid example line.
    pub(crate) example: &'static str,
}

/// How an `option` line is parsed and stored.
pub(crate) enum OptionKind {
    /// An on/off option. The function stores the value, which is false for `no option ...`.
    Switch(fn(&mut Options, bool)),
    /// A boolean option without a field of its own, stored in `Options::others`.
    Untyped,
    /// An option with its own parser; a `no` prefix is an error.
    Words(fn(&mut Cx<'_>, &mut Draft, &Args<'_>)),
    /// An option with its own parser. The parser's `bool` argument is true for `no option ...`.
    Negatable(fn(&mut Cx<'_>, &mut Draft, &Args<'_>, bool)),
}

use OptionKind::{Negatable, Switch, Untyped, Words};

const fn option(
    name: &'static str,
    support: CoreSupport,
    sides: Sides,
    kind: OptionKind,
    doc: &'static str,
    example: &'static str,
) -> ProxyOption {
    ProxyOption { name, support, sides, kind, doc, example }
}

/// All proxy options.
#[rustfmt::skip]
pub(crate) const OPTIONS: &[ProxyOption] = &[
    option("option abortonclose", Full, BOTH, Switch(|o, on| o.abortonclose = Some(on)), "Aborts a pending request when the client closes the connection.", "option abortonclose"),
    option("option accept-invalid-http-request", Full, FE, Switch(|o, on| o.accept_invalid_request = on), "Accepts certain malformed HTTP requests.", "option accept-invalid-http-request"),
    option("option accept-invalid-http-response", Full, BE, Switch(|o, on| o.accept_invalid_response = on), "Accepts certain malformed HTTP responses.", "option accept-invalid-http-response"),
    option("option accept-unsafe-violations-in-http-request", Full, FE, Switch(|o, on| o.accept_invalid_request = on), "Accepts certain malformed HTTP requests.", "option accept-unsafe-violations-in-http-request"),
    option("option accept-unsafe-violations-in-http-response", Full, BE, Switch(|o, on| o.accept_invalid_response = on), "Accepts certain malformed HTTP responses.", "option accept-unsafe-violations-in-http-response"),
    option(setting::OPTION_ADAPTIVE_LIFO.name, Full, BE, Untyped, "Serves the newest requests of a long queue first, and refuses stale ones.", "option adaptive-lifo"),
    option("option allbackups", Full, BE, Switch(|o, on| o.allbackups = on), "Balances over all backup servers instead of using only the first.", "option allbackups"),
    option(setting::OPTION_CHECKCACHE.name, Full, BE, Untyped, "Blocks cacheable responses that set a cookie.", "option checkcache"),
    option("option clitcpka", Full, FE, Switch(|o, on| o.tcpka.0 = on), "Enables TCP keep-alive on client connections.", "option clitcpka"),
    option(setting::OPTION_CONTSTATS.name, Full, FE, Untyped, "Updates byte counters during transfers.", "option contstats"),
    option(setting::OPTION_DISABLE_H2_UPGRADE.name, Full, FE, Untyped, "Disables the implicit upgrade of client connections from HTTP/1 to HTTP/2.", "option disable-h2-upgrade"),
    option("option dontlog-normal", Full, FE, Switch(|o, on| o.dontlog_normal = on), "Logs only failed connections and requests.", "option dontlog-normal"),
    option("option dontlognull", Full, FE, Switch(|o, on| o.dontlognull = on), "Skips logging for connections that send no data.", "option dontlognull"),
    option("option external-check", Full, BE, Words(check::protocol_option), "Runs an external command as the health check.", "option external-check"),
    option("option forwarded", Full, BE, Negatable(forwarded::forwarded), "Adds a Forwarded header.", "option forwarded"),
    option("option forwardfor", Full, BOTH, Words(set::forwardfor), "Adds an X-Forwarded-For header with the client's address.", "option forwardfor except 127.0.0.0/8 header X-A if-none"),
    option("option h1-case-adjust-bogus-client", Full, FE, Switch(|o, on| o.h1_case_adjust.0 = on), "Applies `h1-case-adjust` to responses sent to clients.", "option h1-case-adjust-bogus-client"),
    option("option h1-case-adjust-bogus-server", Full, BE, Switch(|o, on| o.h1_case_adjust.1 = on), "Applies `h1-case-adjust` to requests sent to servers.", "option h1-case-adjust-bogus-server"),
    option("option http-buffer-request", Full, BOTH, Switch(|o, on| o.http_buffer_request = on), "Buffers the request body before processing the request.", "option http-buffer-request"),
    option(setting::OPTION_HTTP_DROP_REQUEST_TRAILERS.name, Full, BE, Untyped, "Removes trailers from requests.", "option http-drop-request-trailers"),
    option(setting::OPTION_HTTP_DROP_RESPONSE_TRAILERS.name, Full, FE, Untyped, "Removes trailers from responses.", "option http-drop-response-trailers"),
    option("option http-ignore-probes", Full, FE, Switch(|o, on| o.http_ignore_probes = on), "Suppresses errors and logs for connections without a request, such as browser preconnects.", "option http-ignore-probes"),
    option("option http-keep-alive", Full, BOTH, Negatable(set::http_keep_alive), "Keeps client and server connections open between requests.", "option http-keep-alive"),
    // `option http-no-delay` has no effect unless an unsupported feature is also used.
    option("option http-no-delay", Full, BOTH, Switch(|o, on| o.http_no_delay = on), "Forwards data immediately instead of coalescing it.", "option http-no-delay"),
    option("option http-pretend-keepalive", Full, BE, Switch(|o, on| o.http_pretend_keepalive = on), "Omits `Connection: close` from requests even if the server connection will be closed.", "option http-pretend-keepalive"),
    option("option http-restrict-req-hdr-names", Full, BOTH, Words(set::restrict_req_hdr_names), "Policy for request header names with characters other than letters, digits and hyphens.", "option http-restrict-req-hdr-names delete"),
    option("option http-server-close", Full, BOTH, Negatable(set::http_server_close), "Closes the server connection after each response.", "option http-server-close"),
    option("option http-use-proxy-header", Full, FE, Switch(|o, on| o.http_use_proxy_header = on), "Uses Proxy-Connection instead of Connection in proxy requests.", "option http-use-proxy-header"),
    option("option httpchk", Full, BE, Words(set::httpchk), "Uses HTTP requests for health checks.", "option httpchk GET /x"),
    option("option httpclose", Full, BOTH, Negatable(set::httpclose), "Closes the client and server connections after each response.", "option httpclose"),
    option("option httplog", Full, FE, Words(set::httplog), "Selects the HTTP log format.", "option httplog"),
    option("option httpslog", Full, FE, Words(set::httpslog), "Selects the HTTPS log format.", "option httpslog"),
    option(setting::OPTION_IDLE_CLOSE_ON_RESPONSE.name, Full, FE, Untyped, "During a graceful shutdown, keeps idle connections open for one more response.", "option idle-close-on-response"),
    option(setting::OPTION_INDEPENDENT_STREAMS.name, Full, BOTH, Untyped, "Tracks inactivity timeouts separately for each direction.", "option independent-streams"),
    option("option ldap-check", Full, BE, Words(check::protocol_option), "Uses LDAP for health checks.", "option ldap-check"),
    option(setting::OPTION_LITERAL_RULES.name, Full, BOTH, Untyped, "Makes rules read paths, hosts, headers, bodies and Lua errors as HAProxy does.", "option literal-rules"),
    option("option log-health-checks", Full, BE, Negatable(set::log_health_checks), "Logs every change in a health check's result.", "option log-health-checks"),
    option("option log-separate-errors", Full, FE, Switch(|o, on| o.log_separate_errors = on), "Logs failed connections and requests at level `err`.", "option log-separate-errors"),
    option("option logasap", Full, FE, Switch(|o, on| o.logasap = on), "Logs as early as possible instead of at the end of the transfer.", "option logasap"),
    option("option mysql-check", Full, BE, Words(check::protocol_option), "Uses the MySQL protocol for health checks.", "option mysql-check user a"),
    option("option nolinger", Full, BOTH, Switch(|o, on| o.nolinger = on), "Closes connections with a TCP reset.", "option nolinger"),
    option("option originalto", Full, BOTH, Words(set::originalto), "Adds an X-Original-To header with the address that the client connected to.", "option originalto"),
    option("option persist", Full, BE, Switch(|o, on| o.persist = on), "Honours persistence even if the server is down.", "option persist"),
    option("option pgsql-check", Full, BE, Words(check::protocol_option), "Uses the PostgreSQL protocol for health checks.", "option pgsql-check user a"),
    option("option prefer-last-server", Full, BE, Switch(|o, on| o.prefer_last_server = on), "Prefers the server that handled the connection's previous request.", "option prefer-last-server"),
    option("option redis-check", Full, BE, Words(check::protocol_option), "Uses the Redis protocol for health checks.", "option redis-check"),
    option("option redispatch", Full, BE, Negatable(set::redispatch), "Allows retrying on another server after a connection failure.", "option redispatch 1"),
    option(setting::OPTION_SESSION_FAILOVER.name, Full, BOTH, Untyped, "Lets TCP sessions continue on the next holder of their VIP.", "option session-failover"),
    option("option smtpchk", Full, BE, Words(check::protocol_option), "Uses SMTP for health checks.", "option smtpchk HELO a.test"),
    option(setting::OPTION_SOCKET_STATS.name, Full, FE, Untyped, "Collects statistics for each listening socket.", "option socket-stats"),
    option("option splice-auto", Full, BOTH, Switch(|o, on| o.splice.2 = on), "Uses kernel splicing when it is likely to help.", "option splice-auto"),
    option("option splice-request", Full, BOTH, Switch(|o, on| o.splice.0 = on), "Uses kernel splicing for requests.", "option splice-request"),
    option("option splice-response", Full, BOTH, Switch(|o, on| o.splice.1 = on), "Uses kernel splicing for responses.", "option splice-response"),
    option("option spop-check", Full, BE, Words(check::protocol_option), "Uses SPOP for health checks.", "option spop-check"),
    option("option srvtcpka", Full, BE, Switch(|o, on| o.tcpka.1 = on), "Enables TCP keep-alive on server connections.", "option srvtcpka"),
    option("option ssl-hello-chk", Full, BE, Words(check::protocol_option), "Uses a TLS ClientHello for health checks.", "option ssl-hello-chk"),
    option("option tcp-check", Full, BE, Words(set::tcp_check), "Uses the `tcp-check` rules for health checks.", "option tcp-check"),
    option("option use-small-buffers", Ignored, BE, Negatable(set::use_small_buffers), "Stores queued requests, retries and checks in small buffers.", "option use-small-buffers"),
    option("option tcp-smart-accept", Ignored, FE, Untyped, "Avoids one ACK packet when accepting a connection.", "option tcp-smart-accept"),
    option("option tcp-smart-connect", Ignored, BE, Untyped, "Avoids one ACK packet when connecting to a server.", "option tcp-smart-connect"),
    option("option tcpka", Full, BOTH, Words(set::tcpka), "Enables TCP keep-alive on client and server connections.", "option tcpka"),
    option("option tcplog", Full, FE, Words(set::tcplog), "Selects the TCP log format.", "option tcplog"),
    option(setting::OPTION_TRANSPARENT.name, Full, BE, Untyped, "Forwards connections to their original destination address.", "option transparent"),
    option(setting::OPTION_WAIT_FOR_SERVER.name, Full, BE, Untyped, "Queues requests and sessions while no server is usable.", "option wait-for-server"),
];
