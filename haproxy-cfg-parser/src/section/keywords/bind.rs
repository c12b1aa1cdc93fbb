//! Options of `bind` lines (manual 5.1).

use crate::context::Cx;
use crate::section::bind::set;

/// Table entry for an option of a `bind` line.
pub(crate) struct BindOption {
    pub(crate) name: &'static str,
    /// Number of arguments.
    pub(crate) args: usize,
    pub(crate) parse: set::Parse,
    /// One-line description.
    pub(crate) doc: &'static str,
    /// Example arguments.
    pub(crate) example: &'static str,
}

const fn flag(name: &'static str, parse: set::Parse, doc: &'static str) -> BindOption {
    BindOption { name, args: 0, parse, doc, example: "" }
}

const fn one(name: &'static str, parse: set::Parse, doc: &'static str, example: &'static str) -> BindOption {
    BindOption { name, args: 1, parse, doc, example }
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
        let what = if matches!(name, "crt" | "default-crt") { "certificate location" } else { "value" };
        return Err(format!("'{name}' : missing {what}"));
    }
    let value = takes_word.then(|| value.to_owned());
    bind.others.push((name, value.into_iter().collect()));
    Ok(())
}

/// All `bind` options.
#[rustfmt::skip]
pub(crate) const OPTIONS: &[BindOption] = &[
    one("accept-netscaler-cip", set::accept_netscaler, "Reads the client's address from a NetScaler header with this magic number.", "1"),
    flag("accept-proxy", set::accept_proxy, "Reads the client's address from a PROXY header."),
    flag("allow-0rtt", store_verbatim, "Accepts early data."),
    one("alpn", store_verbatim, "Protocols offered by ALPN.", "h2,http/1.1"),
    one("backlog", set::backlog, "Connections that the kernel queues.", "100"),
    one("ca-file", store_verbatim, "Authorities of clients' certificates.", "f.pem"),
    one("ca-ignore-err", store_verbatim, "Errors above the certificate that are ignored.", "all"),
    one("ca-sign-file", store_verbatim, "Authority that signs made certificates.", "f.pem"),
    one("ca-sign-pass", store_verbatim, "Pass phrase of that authority.", "x"),
    one("ca-verify-file", store_verbatim, "Authorities used only to verify.", "f.pem"),
    one("cc", store_verbatim, "Congestion control algorithm.", "cubic"),
    one("ciphers", store_verbatim, "Cipher suites up to TLS 1.2.", "HIGH"),
    one("ciphersuites", store_verbatim, "Cipher suites of TLS 1.3.", "TLS_AES_128_GCM_SHA256"),
    one("client-sigalgs", store_verbatim, "Signature algorithms of clients' certificates.", "RSA+SHA256"),
    flag("cluster-write", set::cluster_write, "Commands may change what the nodes of a cluster share."),
    one("crl-file", store_verbatim, "Revoked certificates.", "f.pem"),
    one("crt", store_verbatim, "A certificate, or a folder of them.", "f.pem"),
    one("crt-ignore-err", store_verbatim, "Errors of the certificate that are ignored.", "all"),
    one("crt-list", store_verbatim, "A list of certificates with options.", "f.list"),
    one("curves", store_verbatim, "Curves for the key exchange.", "X25519"),
    one("default-crt", store_verbatim, "The certificate when none fits.", "f.pem"),
    flag("defer-accept", set::defer_accept, "Accepts only when data has come."),
    one("ecdhe", store_verbatim, "The curve up to TLS 1.2.", "prime256v1"),
    one("expose-fd", set::expose_fd, "Passes listening sockets to a new process.", "listeners"),
    flag("force-sslv3", store_verbatim, "SSLv3 only."),
    flag("force-tlsv10", store_verbatim, "TLS 1.0 only."),
    flag("force-tlsv11", store_verbatim, "TLS 1.1 only."),
    flag("force-tlsv12", store_verbatim, "TLS 1.2 only."),
    flag("force-tlsv13", store_verbatim, "TLS 1.3 only."),
    flag("generate-certificates", store_verbatim, "Makes a certificate for each server name."),
    one("gid", set::gid, "Group number of a unix socket.", "0"),
    one("group", set::group, "Group of a unix socket.", "root"),
    one("guid-prefix", store_verbatim, "Start of a name that lasts over reloads.", "a"),
    one("id", set::id, "The socket's number.", "1"),
    one("idle-ping", store_verbatim, "Time between pings on idle connections.", "10s"),
    one("interface", set::interface, "The interface to listen on.", "lo"),
    one("ktls", store_verbatim, "TLS in the kernel.", "on"),
    one("label", store_verbatim, "A name for grouping.", "a"),
    one("level", set::level, "What commands may do.", "admin"),
    one("maxconn", set::maxconn, "Connections at once.", "10"),
    one("mode", set::mode, "Permissions of a unix socket, in octal.", "600"),
    one("mss", set::mss, "Largest segment.", "1400"),
    one("name", set::name, "The socket's name.", "a"),
    one("namespace", store_verbatim, "The network namespace.", "a"),
    one("nbconn", set::nbconn, "Connections that are opened in reverse.", "1"),
    one("nice", set::nice, "Scheduling of its connections.", "0"),
    flag("no-alpn", store_verbatim, "Offers nothing by ALPN."),
    flag("no-ca-names", store_verbatim, "Sends no names of authorities."),
    flag("no-sslv3", store_verbatim, "No SSLv3."),
    flag("no-strict-sni", store_verbatim, "Takes the default certificate for unknown names."),
    flag("no-tls-tickets", store_verbatim, "No session tickets."),
    flag("no-tlsv10", store_verbatim, "No TLS 1.0."),
    flag("no-tlsv11", store_verbatim, "No TLS 1.1."),
    flag("no-tlsv12", store_verbatim, "No TLS 1.2."),
    flag("no-tlsv13", store_verbatim, "No TLS 1.3."),
    one("npn", store_verbatim, "Protocols offered by NPN.", "h2"),
    flag("prefer-client-ciphers", store_verbatim, "Takes the client's order of cipher suites."),
    one("process", store_verbatim, "Processes that accept, of which there is one today; threads after a slash.", "1/all"),
    one("proto", set::proto, "The protocol, without negotiation.", "h1"),
    one("quic-cc-algo", store_verbatim, "Congestion control of QUIC.", "cubic"),
    flag("quic-force-retry", store_verbatim, "Always sends a QUIC retry."),
    one("quic-socket", store_verbatim, "How QUIC uses sockets.", "listener"),
    one("severity-output", set::severity_output, "How messages show their severity.", "none"),
    one("shards", set::shards, "Listening sockets per address.", "1"),
    one("sigalgs", store_verbatim, "Signature algorithms.", "RSA+SHA256"),
    flag("ssl", set::ssl, "TLS."),
    one("ssl-max-ver", tls_version, "Highest version of TLS.", "TLSv1.3"),
    one("ssl-min-ver", tls_version, "Lowest version of TLS.", "TLSv1.2"),
    flag("strict-sni", store_verbatim, "Refuses unknown server names."),
    one("tcp-md5sig", store_verbatim, "Password of TCP signatures.", "x"),
    one("tcp-ss", store_verbatim, "Keeps SYN packets.", "1"),
    one("tcp-ut", set::tcp_ut, "Longest time without an acknowledgement.", "30s"),
    flag("tfo", set::tfo, "TCP fast open."),
    one("thread", set::thread, "Threads that accept.", "all"),
    one("tls-ticket-keys", store_verbatim, "File of session ticket keys.", "f"),
    flag("tls-tickets", store_verbatim, "Session tickets."),
    flag("transparent", set::transparent, "Listens on foreign addresses."),
    one("uid", set::uid, "User number of a unix socket.", "0"),
    one("user", set::user, "User of a unix socket.", "root"),
    flag("v4v6", set::v4v6, "IPv4 too on an IPv6 socket."),
    flag("v6only", set::v6only, "IPv6 only."),
    one("verify", store_verbatim, "Whether clients need a certificate.", "none"),
];
