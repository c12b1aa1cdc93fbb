//! Options of `bind` lines (manual 5.1).

use super::CoreSupport::{self, Full, Ignored, Missing};
use crate::context::Cx;
use crate::section::bind::set;
use crate::section::hardening;
use crate::setting;

/// Table entry for an option of a `bind` line.
pub(crate) struct BindOption {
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

const fn flag(name: &'static str, support: CoreSupport, parse: set::Parse, doc: &'static str) -> BindOption {
    BindOption { name, support, args: 0, parse, doc, example: "" }
}

/// Creates the entry of an option that takes one argument.
const fn one(
    name: &'static str,
    support: CoreSupport,
    parse: set::Parse,
    doc: &'static str,
    example: &'static str,
) -> BindOption {
    BindOption { name, support, args: 1, parse, doc, example }
}

/// Validates and stores the argument of `ssl-min-ver` or `ssl-max-ver`.
fn tls_version(
    cx: &mut Cx<'_>,
    bind: &mut crate::model::BindOptions,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    crate::value::check_tls_version(name, value)?;
    store_verbatim(cx, bind, name, value)
}

/// Stores an option and its unparsed argument in `BindOptions::others`.
fn store_verbatim(
    _: &mut Cx<'_>,
    bind: &mut crate::model::BindOptions,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    let takes_word = OPTIONS.iter().any(|row| row.name == name && row.args > 0);
    if takes_word && value.is_empty() {
        let expected = if matches!(name, "crt" | "default-crt") { "certificate location" } else { "value" };
        return Err(format!("'{name}' : missing {expected}"));
    }
    if name == "tcp-ss" && !matches!(value, "0" | "1" | "2") {
        return Err(format!("'{name}' : expects 0, 1 or 2"));
    }

    let args = if takes_word { vec![value.into()] } else { Vec::new() };
    bind.others.push((name, args));
    Ok(())
}

/// All `bind` options.
#[rustfmt::skip]
pub(crate) const OPTIONS: &[BindOption] = &[
    one("accept-netscaler-cip", Full, set::accept_netscaler, "Reads the client's address from a NetScaler Client IP header with this magic number.", "1"),
    flag("accept-proxy", Full, set::accept_proxy, "Reads the client's address from a PROXY protocol header."),
    flag(setting::ALLOW_0RTT.name, Full, store_verbatim, "Accepts TLS 1.3 early data (0-RTT)."),
    one(setting::ALPN.name, Full, store_verbatim, "Protocols advertised through ALPN.", "h2,http/1.1"),
    one("backlog", Full, set::backlog, "Length of the kernel's queue of pending connections.", "100"),
    one(setting::CA_FILE.name, Full, store_verbatim, "CA certificates used to verify client certificates.", "f.pem"),
    one("ca-ignore-err", Full, store_verbatim, "Verification errors to ignore in a client certificate's CA chain.", "all"),
    one(setting::CA_SIGN_FILE.name, Full, store_verbatim, "CA certificate and key that sign generated certificates.", "f.pem"),
    one(setting::CA_SIGN_PASS.name, Full, store_verbatim, "Passphrase of the `ca-sign-file` key.", "x"),
    one("ca-verify-file", Full, store_verbatim, "CA certificates used to verify clients but not advertised to them.", "f.pem"),
    one(setting::CC.name, Full, store_verbatim, "TCP congestion control algorithm.", "cubic"),
    one("ciphers", Full, store_verbatim, "Cipher suites for TLS 1.2 and earlier.", "HIGH"),
    one("ciphersuites", Full, store_verbatim, "Cipher suites for TLS 1.3.", "TLS_AES_128_GCM_SHA256"),
    one("client-sigalgs", Full, store_verbatim, "Signature algorithms allowed for client authentication.", "RSA+SHA256"),
    flag("cluster-write", Full, set::cluster_write, "Allows the commands that start with 'cluster', such as pushes, on this socket."),
    one("crl-file", Full, store_verbatim, "Certificate revocation list used to verify client certificates.", "f.pem"),
    one(setting::CRT.name, Full, store_verbatim, "Certificate file, or directory of certificates.", "f.pem"),
    one("crt-ignore-err", Full, store_verbatim, "Verification errors to ignore in the client certificate itself.", "all"),
    one(setting::CRT_LIST.name, Full, store_verbatim, "File that lists certificates with their TLS options and SNI filters.", "f.list"),
    one(setting::CURVES.name, Full, store_verbatim, "Elliptic curves allowed for key exchange.", "X25519"),
    one(setting::DEFAULT_CRT.name, Full, store_verbatim, "Certificate used when no other matches the SNI.", "f.pem"),
    flag("defer-accept", Full, set::defer_accept, "Accepts a connection only once data has arrived."),
    one("ech", Missing, store_verbatim, "Directory of the keys for Encrypted Client Hello.", "a"),
    one("ecdhe", Full, store_verbatim, "Elliptic curve for ECDHE in TLS 1.2 and earlier.", "prime256v1"),
    one("expose-fd", Full, set::expose_fd, "Allows a new process to take over the listening sockets through this socket.", "listeners"),
    flag("force-sslv3", Missing, store_verbatim, "Allows only SSLv3."),
    flag("force-tlsv10", Full, store_verbatim, "Allows only TLS 1.0."),
    flag("force-tlsv11", Full, store_verbatim, "Allows only TLS 1.1."),
    flag("force-tlsv12", Full, store_verbatim, "Allows only TLS 1.2."),
    flag("force-tlsv13", Full, store_verbatim, "Allows only TLS 1.3."),
    flag(setting::GENERATE_CERTIFICATES.name, Full, store_verbatim, "Generates a certificate on demand for each server name."),
    one("gid", Full, set::gid, "Group ID of a Unix socket.", "0"),
    one("group", Full, set::group, "Group of a Unix socket.", "root"),
    // `guid-prefix` names a listener's counters in the stats file. It only has an effect with `option socket-stats`.
    one(setting::GUID_PREFIX.name, Full, store_verbatim, "Prefix of the listeners' globally unique IDs, which are stable across reloads.", "a"),
    one(setting::HTTP_HARDENING.name, Full, hardening::bind_option, "Profile of checks for the requests of clients.", "untrusted"),
    one("id", Full, set::id, "Numeric ID of the socket.", "1"),
    one(setting::IDLE_PING.name, Full, store_verbatim, "Interval between pings on idle connections.", "10s"),
    one("interface", Full, set::interface, "Network interface to listen on.", "lo"),
    one("ktls", Ignored, store_verbatim, "Enables or disables kernel TLS.", "on"),
    one("label", Ignored, store_verbatim, "Label used to group sockets.", "a"),
    one("level", Full, set::level, "Privilege level of a runtime API socket.", "admin"),
    one("maxconn", Full, set::maxconn, "Maximum number of concurrent connections.", "10"),
    one("mode", Full, set::mode, "Permissions of a Unix socket, in octal.", "600"),
    one("mss", Full, set::mss, "TCP maximum segment size.", "1400"),
    one("name", Full, set::name, "Name of the socket in statistics and logs.", "a"),
    one(setting::NAMESPACE.name, Full, store_verbatim, "Network namespace of the socket.", "a"),
    one("nbconn", Full, set::nbconn, "Number of reverse HTTP connections to open.", "1"),
    one("nice", Ignored, set::nice, "Scheduling priority of the socket's connections.", "0"),
    flag(setting::NO_ALPN.name, Full, store_verbatim, "Disables ALPN."),
    flag("no-ca-names", Full, store_verbatim, "Omits the list of CA names when requesting a client certificate."),
    flag("no-sslv3", Full, store_verbatim, "Disables SSLv3."),
    flag("no-strict-sni", Full, store_verbatim, "Uses the default certificate when none matches the SNI."),
    flag("no-tls-tickets", Full, store_verbatim, "Disables TLS session tickets."),
    flag("no-tlsv10", Full, store_verbatim, "Disables TLS 1.0."),
    flag("no-tlsv11", Full, store_verbatim, "Disables TLS 1.1."),
    flag("no-tlsv12", Full, store_verbatim, "Disables TLS 1.2."),
    flag("no-tlsv13", Full, store_verbatim, "Disables TLS 1.3."),
    one("npn", Ignored, store_verbatim, "Protocols advertised through NPN.", "h2"),
    flag("prefer-client-ciphers", Full, store_verbatim, "Selects the cipher suite by the client's order of preference."),
    one("process", Ignored, store_verbatim, "Obsolete form of `thread`: a process number, then threads after a slash.", "1/all"),
    one(setting::PROTO.name, Full, set::proto, "Forces the protocol instead of negotiating it.", "h1"),
    one(setting::QUIC_CC_ALGO.name, Missing, store_verbatim, "QUIC congestion control algorithm.", "cubic"),
    flag(setting::QUIC_FORCE_RETRY.name, Missing, store_verbatim, "Sends a QUIC Retry packet for every new connection."),
    one("quic-socket", Ignored, store_verbatim, "Whether QUIC connections share the listener's socket or get their own.", "listener"),
    one("severity-output", Full, set::severity_output, "Format of the severity prefix in runtime API responses.", "none"),
    one("shards", Ignored, set::shards, "Number of listening sockets per address.", "1"),
    one("sigalgs", Full, store_verbatim, "Signature algorithms allowed in the TLS handshake.", "RSA+SHA256"),
    flag("ssl", Full, set::ssl, "Enables TLS on the listener."),
    one("ssl-max-ver", Full, tls_version, "Maximum TLS version.", "TLSv1.3"),
    one("ssl-min-ver", Full, tls_version, "Minimum TLS version.", "TLSv1.2"),
    flag(setting::STRICT_SNI.name, Full, store_verbatim, "Rejects the TLS handshake if no certificate matches the SNI."),
    one(setting::TCP_MD5SIG.name, Full, store_verbatim, "Password for TCP MD5 signatures.", "x"),
    one(setting::TCP_SS.name, Full, store_verbatim, "Saves the SYN packet of each connection.", "1"),
    one(setting::TCP_UT.name, Full, set::tcp_ut, "TCP user timeout: maximum time that sent data may remain unacknowledged.", "30s"),
    flag("tfo", Full, set::tfo, "Enables TCP Fast Open."),
    one("thread", Ignored, set::thread, "Threads that accept connections on this socket.", "all"),
    one(setting::TLS_TICKET_KEYS.name, Full, store_verbatim, "File that contains the TLS session ticket keys.", "f"),
    flag("tls-tickets", Full, store_verbatim, "Enables TLS session tickets."),
    flag("transparent", Full, set::transparent, "Allows binding to a non-local address."),
    one("uid", Full, set::uid, "User ID of a Unix socket's owner.", "0"),
    one("user", Full, set::user, "Owner of a Unix socket.", "root"),
    flag("v4v6", Full, set::v4v6, "Accepts both IPv4 and IPv6 on an IPv6 socket."),
    flag("v6only", Full, set::v6only, "Accepts only IPv6 on an IPv6 socket."),
    one(setting::VERIFY.name, Full, store_verbatim, "Whether a client certificate is required, optional or not requested.", "none"),
];
