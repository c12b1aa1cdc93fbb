//! The options of `server` lines in rings, peers and resolvers, which support fewer than a backend's servers.

/// The implemented TLS options.
pub(super) const TLS: &[&str] = &[
    "alpn",
    "ca-file",
    "ciphers",
    "ciphersuites",
    "client-sigalgs",
    "no-renegotiate",
    "no-ssl-reuse",
    "no-verifyhost",
    "ssl-reuse",
    "crl-file",
    "crt",
    "curves",
    "force-tlsv10",
    "force-tlsv11",
    "force-tlsv12",
    "force-tlsv13",
    "no-sslv3",
    "no-tls-tickets",
    "no-tlsv10",
    "no-tlsv11",
    "no-tlsv12",
    "no-tlsv13",
    "renegotiate",
    "sigalgs",
    "sni",
    "ssl",
    "ssl-max-ver",
    "ssl-min-ver",
    "tls-tickets",
    "verify",
    "verifyhost",
];

/// The implemented options, in addition to [`TLS`].
pub(super) const IMPLEMENTED: &[&str] =
    &["cc", "log-proto", "namespace", "socks4", "source", "tcp-md5sig", "tcp-ut"];

/// Options that would change the connections of a ring, peer or name server, but are not implemented there. The
/// remaining options that lb's core implements concern load balancing and health checks, and are ignored in these
/// sections.
pub(super) const REFUSED: &[&str] = &[
    "proxy-v2-options",
    "send-proxy",
    "send-proxy-v2",
    "send-proxy-v2-ssl",
    "send-proxy-v2-ssl-cn",
    "set-proxy-v2-tlv-fmt",
];
