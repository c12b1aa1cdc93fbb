//! Options of `server`, `server-template` and `default-server` lines (manual 5.2).

use super::CoreSupport::{self, Full, Ignored, Missing};
use crate::section::hardening;
use crate::section::server::protocol;
use crate::section::server::set::{self, checks, dns};
use crate::section::tiers;
use crate::setting;

/// Table entry for an option of a `server` line.
pub(crate) struct ServerOption {
    pub(crate) name: &'static str,
    pub(crate) support: CoreSupport,
    /// Number of arguments.
    pub(crate) args: usize,
    pub(crate) parse: set::Parse,
    /// One-line description.
    pub(crate) doc: &'static str,
    /// Example arguments.
    pub(crate) example: &'static str,
}

const fn flag(
    name: &'static str,
    support: CoreSupport,
    parse: set::Parse,
    doc: &'static str,
) -> ServerOption {
    ServerOption { name, support, args: 0, parse, doc, example: "" }
}

/// Creates the entry of an option that takes one argument.
const fn one(
    name: &'static str,
    support: CoreSupport,
    parse: set::Parse,
    doc: &'static str,
    example: &'static str,
) -> ServerOption {
    ServerOption { name, support, args: 1, parse, doc, example }
}

use set::store_verbatim;

/// All `server` options except `source`.
#[rustfmt::skip]
pub(crate) const OPTIONS: &[ServerOption] = &[
    one("addr", Full, checks::addr, "Destination address of health checks.", "127.0.0.1"),
    one("agent-addr", Full, checks::agent_addr, "Destination address of agent checks.", "127.0.0.1"),
    flag("agent-check", Full, set::agent_check, "Polls an agent for the server's state and weight."),
    one("agent-inter", Full, checks::agent_inter, "Interval between agent checks.", "2s"),
    one("agent-port", Full, checks::agent_port, "Destination port of agent checks.", "80"),
    one("agent-send", Full, checks::agent_send, "String sent to the agent on connecting.", "x"),
    flag(setting::ALLOW_0RTT.name, Full, store_verbatim, "Allows sending TLS 1.3 early data (0-RTT)."),
    one(setting::ALPN.name, Full, store_verbatim, "Protocols offered through ALPN.", "h2,http/1.1"),
    flag("backup", Full, set::backup, "Uses the server only when all non-backup servers are down."),
    one(setting::CA_FILE.name, Full, store_verbatim, "CA certificates used to verify the server's certificate.", "f.pem"),
    one(setting::CC.name, Full, store_verbatim, "TCP congestion control algorithm.", "cubic"),
    flag("check", Full, set::check, "Enables health checks."),
    one(setting::CHECK_ALPN.name, Full, store_verbatim, "Protocols offered through ALPN in health checks.", "http/1.1"),
    one(setting::CHECK_POOL_CONN_NAME.name, Full, store_verbatim, "Name of the pooled connections that health checks reuse.", "a"),
    one(setting::CHECK_PROTO.name, Full, store_verbatim, "Forces the protocol of health checks.", "h1"),
    flag(setting::CHECK_REUSE_POOL.name, Full, store_verbatim, "Reuses idle pooled connections for health checks."),
    flag(setting::CHECK_SEND_PROXY.name, Full, store_verbatim, "Sends a PROXY protocol header in health checks."),
    one(setting::CHECK_SNI.name, Full, store_verbatim, "Server name (SNI) sent in health checks.", "a.test"),
    flag(setting::CHECK_SNI_AUTO.name, Full, store_verbatim, "Derives the SNI of health checks from the Host header."),
    flag(setting::CHECK_SSL.name, Full, store_verbatim, "Uses TLS for health checks."),
    flag("check-via-socks4", Full, set::check_via_socks4, "Sends health checks through the SOCKS4 proxy."),
    one("ciphers", Full, store_verbatim, "Cipher suites for TLS 1.2 and earlier.", "HIGH"),
    one("ciphersuites", Full, store_verbatim, "Cipher suites for TLS 1.3.", "TLS_AES_128_GCM_SHA256"),
    one("client-sigalgs", Full, store_verbatim, "Signature algorithms allowed for client authentication.", "RSA+SHA256"),
    one("cookie", Full, set::cookie, "Value that identifies the server in the persistence cookie.", "a"),
    one("crl-file", Full, store_verbatim, "Certificate revocation list used to verify the server's certificate.", "f.pem"),
    one(setting::CLIENT_CRT.name, Full, store_verbatim, "Client certificate presented to the server.", "f.pem"),
    one(setting::CURVES.name, Full, store_verbatim, "Elliptic curves allowed for key exchange.", "X25519"),
    flag("disabled", Full, set::disabled, "Starts the server in maintenance mode."),
    one("downinter", Full, checks::downinter, "Interval between health checks while the server is down.", "2s"),
    flag("enabled", Full, set::enabled, "Overrides an inherited `disabled`."),
    one("error-limit", Full, checks::error_limit, "Number of consecutive errors that trigger the `on-error` action.", "10"),
    one("fall", Full, checks::fall, "Number of consecutive failed checks that mark the server down.", "3"),
    one("fastinter", Full, checks::fastinter, "Interval between health checks while the server is going up or down.", "2s"),
    flag("force-sslv3", Missing, store_verbatim, "Allows only SSLv3."),
    flag("force-tlsv10", Full, store_verbatim, "Allows only TLS 1.0."),
    flag("force-tlsv11", Full, store_verbatim, "Allows only TLS 1.1."),
    flag("force-tlsv12", Full, store_verbatim, "Allows only TLS 1.2."),
    flag("force-tlsv13", Full, store_verbatim, "Allows only TLS 1.3."),
    one("from", Full, set::misplaced_from, "Server or `default-server` from which the settings are inherited.", "none"),
    one(setting::GUID.name, Full, store_verbatim, "Globally unique ID of the server, which is stable across reloads.", "a"),
    one(setting::HASH_KEY.name, Full, set::hash_key, "Server property that determines its position in consistent hashing.", "id"),
    one(setting::HEALTHCHECK.name, Full, store_verbatim, "Name of the health check definition to use.", "a"),
    one(setting::HTTP_HARDENING.name, Full, hardening::server_option, "Profile of checks for the server's responses.", "untrusted"),
    one("id", Full, set::id, "Numeric ID of the server.", "10"),
    one(setting::IDLE_PING.name, Full, store_verbatim, "Interval between pings on idle connections.", "10s"),
    one("init-addr", Full, dns::init_addr, "Methods for resolving the server's address at startup.", "last,libc,none"),
    one("init-state", Full, checks::init_state, "Health state of the server before its first check.", "up"),
    one("inter", Full, checks::inter, "Interval between health checks.", "2s"),
    one("ktls", Ignored, store_verbatim, "Enables or disables kernel TLS.", "on"),
    one(setting::LOG_BUFSIZE.name, Full, store_verbatim, "Size of the ring buffer for log messages sent to the server.", "16384"),
    one(setting::LOG_PROTO.name, Full, store_verbatim, "Framing of syslog messages over TCP.", "legacy"),
    one("max-reuse", Full, set::max_reuse, "Maximum number of times a connection is reused.", "10"),
    one("maxconn", Full, set::maxconn, "Maximum number of concurrent requests, or connections in TCP mode.", "10"),
    one("maxqueue", Full, set::maxqueue, "Maximum number of requests queued for the server.", "10"),
    one("minconn", Full, set::minconn, "Concurrency limit at low load; the limit rises to `maxconn` at `fullconn`.", "1"),
    one(setting::NAMESPACE.name, Full, protocol::namespace, "Network namespace of connections to the server.", "a"),
    flag("no-agent-check", Full, set::no_agent_check, "Disables agent checks."),
    flag("no-backup", Full, set::no_backup, "Overrides an inherited `backup`."),
    flag("no-check", Full, set::no_check, "Disables health checks."),
    flag(setting::NO_CHECK_REUSE_POOL.name, Full, store_verbatim, "Opens a dedicated connection for each health check."),
    flag(setting::NO_CHECK_SEND_PROXY.name, Full, store_verbatim, "Overrides an inherited `check-send-proxy`."),
    flag(setting::NO_CHECK_SNI_AUTO.name, Full, store_verbatim, "Does not derive the SNI of health checks from the Host header."),
    flag(setting::NO_CHECK_SSL.name, Full, store_verbatim, "Disables TLS for health checks."),
    flag("no-pha", Ignored, |_, _, _, _| Ok(()), "Overrides an inherited `pha`."),
    flag("no-renegotiate", Full, store_verbatim, "Disables TLS renegotiation."),
    flag("no-send-proxy", Full, set::no_send_proxy, "Overrides an inherited `send-proxy`."),
    flag("no-send-proxy-v2", Full, set::no_send_proxy_v2, "Overrides an inherited `send-proxy-v2`."),
    flag("no-send-proxy-v2-ssl", Full, set::no_send_proxy_v2_ssl, "Overrides an inherited `send-proxy-v2-ssl`."),
    flag("no-send-proxy-v2-ssl-cn", Full, set::no_send_proxy_v2_ssl, "Overrides an inherited `send-proxy-v2-ssl-cn`."),
    flag("no-sni-auto", Full, store_verbatim, "Does not derive the SNI from the Host header."),
    flag("no-ssl", Full, set::no_ssl, "Disables TLS."),
    flag(setting::NO_SSL_REUSE.name, Full, store_verbatim, "Disables TLS session resumption."),
    flag("no-sslv3", Full, store_verbatim, "Disables SSLv3."),
    flag("no-tfo", Full, set::no_tfo, "Disables TCP Fast Open."),
    flag("no-tls-tickets", Full, store_verbatim, "Disables TLS session tickets."),
    flag("no-tlsv10", Full, store_verbatim, "Disables TLS 1.0."),
    flag("no-tlsv11", Full, store_verbatim, "Disables TLS 1.1."),
    flag("no-tlsv12", Full, store_verbatim, "Disables TLS 1.2."),
    flag("no-tlsv13", Full, store_verbatim, "Disables TLS 1.3."),
    flag(setting::NO_VERIFYHOST.name, Full, store_verbatim, "Overrides an inherited `verifyhost`."),
    flag(setting::NON_STICK.name, Full, store_verbatim, "Never stores the server in stick tables."),
    one("npn", Ignored, store_verbatim, "Protocols offered through NPN.", "h2"),
    one("observe", Full, checks::observe, "Monitors live traffic for errors, as a passive health check.", "layer4"),
    one("on-error", Full, checks::on_error, "Action taken when `error-limit` is reached.", "mark-down"),
    one("on-marked-down", Full, checks::on_marked_down, "Action taken on the server's sessions when it is marked down.", "shutdown-sessions"),
    one("on-marked-up", Full, checks::on_marked_up, "Action taken on the backup servers' sessions when this server is marked up.", "shutdown-backup-sessions"),
    flag("pha", Missing, |_, _, _, _| Ok(()), "Allows the server to request a client certificate after the TLS handshake."),
    one("pool-conn-name", Full, set::pool_name, "Expression that names pooled connections; reuse requires the same name.", "str(a)"),
    one("pool-low-conn", Full, set::pool_low_conn, "Number of idle connections below which threads do not share them.", "1"),
    one("pool-max-conn", Full, set::pool_max_conn, "Maximum number of idle connections.", "10"),
    one("pool-purge-delay", Full, set::pool_purge_delay, "Interval at which unused idle connections are purged.", "5s"),
    one("port", Full, checks::port, "Destination port of health checks.", "80"),
    one(setting::PROTO.name, Full, protocol::proto, "Forces the protocol instead of negotiating it.", "h1"),
    one(setting::PROXY_V2_OPTIONS.name, Full, set::proxy_v2_options, "Additional TLVs to send in the PROXY protocol v2 header.", "ssl"),
    one(setting::QUIC_CC_ALGO.name, Missing, store_verbatim, "QUIC congestion control algorithm.", "cubic"),
    one("redir", Full, set::redir, "Redirects GET and HEAD requests to this prefix instead of forwarding them.", "http://a.test"),
    flag("renegotiate", Full, store_verbatim, "Lets the server renegotiate TLS, which is the default."),
    one("resolve-net", Full, dns::resolve_net, "Preferred networks when DNS returns several addresses.", "10.0.0.0/8"),
    one("resolve-opts", Full, dns::resolve_opts, "Options for handling DNS responses.", "allow-dup-ip"),
    one("resolve-prefer", Full, dns::resolve_prefer, "Preferred address family in DNS responses.", "ipv4"),
    one("resolvers", Full, dns::resolvers, "The `resolvers` section that resolves the server's host name.", "r"),
    one("rise", Full, checks::rise, "Number of consecutive successful checks that mark the server up.", "2"),
    flag("send-proxy", Full, set::send_proxy, "Sends a PROXY protocol v1 header."),
    flag("send-proxy-v2", Full, set::send_proxy_v2, "Sends a PROXY protocol v2 header."),
    flag(setting::SEND_PROXY_V2_SSL.name, Full, set::send_proxy_v2_ssl, "Sends a PROXY protocol v2 header with TLS details."),
    flag(setting::SEND_PROXY_V2_SSL_CN.name, Full, set::send_proxy_v2_ssl, "Sends a PROXY protocol v2 header with TLS details and the client certificate's common name."),
    one(set::TLV, Full, store_verbatim, "Adds a TLV of the type in parentheses to the PROXY protocol v2 header.", "(0xE1) x"),
    one("shard", Full, set::shard, "In a `peers` section, the shard of stick table entries that the peer receives.", "1"),
    one("sigalgs", Full, store_verbatim, "Signature algorithms allowed in the TLS handshake.", "RSA+SHA256"),
    one("slowstart", Full, set::slowstart, "Period over which the server's weight ramps up after it comes up.", "30s"),
    one("sni", Full, set::sni, "Expression that yields the server name (SNI) to send.", "str(a.test)"),
    flag(setting::SNI_AUTO.name, Full, store_verbatim, "Derives the SNI from the Host header."),
    one("socks4", Full, set::socks4, "SOCKS4 proxy through which to connect.", "127.0.0.1:1080"),
    flag("ssl", Full, set::ssl, "Enables TLS on connections to the server."),
    one("ssl-max-ver", Full, protocol::tls_version, "Maximum TLS version.", "TLSv1.3"),
    one("ssl-min-ver", Full, protocol::tls_version, "Minimum TLS version.", "TLSv1.2"),
    flag(setting::SSL_REUSE.name, Full, store_verbatim, "Enables TLS session resumption."),
    flag(setting::STICK.name, Full, store_verbatim, "Overrides an inherited `non-stick`."),
    flag(setting::STRICT_MAXCONN.name, Full, store_verbatim, "Counts idle connections towards `maxconn`."),
    one(setting::TCP_MD5SIG.name, Full, store_verbatim, "Password for TCP MD5 signatures.", "x"),
    one(setting::TCP_UT.name, Full, set::tcp_ut, "TCP user timeout: maximum time that sent data may remain unacknowledged.", "30s"),
    flag("tfo", Full, set::tfo, "Enables TCP Fast Open."),
    one(setting::TIER.name, Full, tiers::server_tier, "Priority tier of the server; the lowest is preferred.", "1"),
    flag("tls-tickets", Full, store_verbatim, "Enables TLS session tickets."),
    one("track", Full, checks::track, "Follows the health state of another server.", "a/b"),
    one(setting::VERIFY.name, Full, set::verify, "Whether the server's certificate is verified.", "none"),
    one(setting::VERIFYHOST.name, Full, store_verbatim, "Host name that the server's certificate must match.", "a.test"),
    one("weight", Full, set::weight, "Relative share of the load, from 0 to 256.", "10"),
    one(setting::WS.name, Full, store_verbatim, "HTTP version used for WebSocket connections.", "auto"),
    one(setting::ZONE.name, Full, tiers::server_zone, "Zone of the server. Each node prefers its own.", "east"),
];

/// Name and description of the `source` option, which has a variable number of arguments and is
/// parsed separately.
pub(crate) const SOURCE: (&str, &str) = ("source", "Source address of connections to the server.");
