//! The forms of accepted keywords that HAProxy supports and lb rejects.
//!
//! Error messages, the report of `lb -c` and `docs/compatibility.md` all come from this table. It is in this crate
//! because every crate that rejects a form depends on it.

use std::fmt;

macro_rules! refusals {
    ($($name:ident: $subject:literal, $form:literal, $remedy:literal;)*) => {
        /// A form that lb rejects. Displays as the error message.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Refusal {
            $(#[doc = $form] $name,)*
        }

        impl Refusal {
            /// Every rejected form.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the feature area.
            pub fn subject(self) -> &'static str {
                match self { $(Self::$name => $subject,)* }
            }

            /// Returns a description of the form.
            pub fn form(self) -> &'static str {
                match self { $(Self::$name => $form,)* }
            }

            /// Returns the suggested alternative.
            pub fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)* }
            }
        }
    };
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is not supported by lb; {}", self.form(), self.remedy())
    }
}

refusals! {
    Mode: "Protocols", "a mode other than 'tcp' and 'http', or 'log' and 'spop' in a backend,",
        "use one of those";
    Multiplexer: "Protocols", "a 'proto' other than 'h1', 'h2', 'fcgi', 'spop' and 'none'",
        "use one of those";
    IndependentHttpStreams: "HTTP", "'option independent-streams' in 'mode http'",
        "remove it";
    RunQueueLoad: "HTTP", "'tune.h2.fe.max-concurrent-streams' with 'rq-load'",
        "set a fixed limit";
    DisabledHttp2Listener: "HTTP", "a 'bind' line with 'proto h2' under 'tune.h2.fe.enabled off'",
        "remove one of the two";
    ShortStatus: "HTTP", "accepting the violation 'short-status-code'",
        "remove it, because a status below 100 always gets 502";
    RelativeFilterOrder: "Filters", "'filter-sequence' with 'before()' or 'after()'",
        "list the filters in their order, separated by commas";
    SpoeSwitchingEvent: "Filters", "the SPOE event 'on-switching-rules'",
        "use 'send-spoe-group' in the last 'http-request' rule";
    DispatchWithServers: "Balancing", "'dispatch' or 'option transparent' together with servers",
        "replace it with a 'server' line and set 'balance'";
    CheckProtocol: "Health checks", "a check's 'connect' with 'proto spop', with 'proto h2' in 'tcp-check', or with 'proto fcgi' but no 'use-fcgi-app'",
        "use 'option spop-check' or 'http-check'";
    SocketPairListener: "Sockets", "listening on 'sockpair@'",
        "use a UNIX socket or 'fd@'";
    ServerAddress: "Sockets", "connecting to 'fd@' or 'sockpair@'",
        "use TCP or a UNIX socket";
    SourceAddress: "Sockets", "a 'source' that is not an IP address",
        "remove it";
    UnixNameserver: "Sockets", "a 'nameserver' on a UNIX socket",
        "use UDP or TCP";
    LogAddress: "Logging", "logging to 'sockpair@'",
        "use a udp, tcp or unix address, stdout, stderr or 'fd@'";
    LoggerGroup: "Logging", "'log to' or 'do-log' with 'to'",
        "give the proxy a 'log' line for each target";
    EncryptedStatsSocket: "Runtime API", "'stats socket' with 'ssl'",
        "put a TLS frontend in 'mode tcp' before a UNIX socket";
    ComputedSni: "TLS", "a computed 'sni' for a ring server, peer or name server",
        "use 'str(NAME)'";
    TlsEngine: "TLS", "an 'ssl-engine' other than 'rdrand'",
        "use 'ssl-provider' in the build with OpenSSL";
    QuicLibrary: "QUIC", "QUIC with OpenSSL before 3.5",
        "use the default build, which has AWS-LC";
    Digest: "Samples", "a 'digest' or 'hmac' algorithm outside MD5, RIPEMD-160, SHA-1, SHA-2 and SHA-3",
        "use one of those";
    CbcWithAad: "Samples", "'aes_cbc_enc' or 'aes_cbc_dec' with additional authenticated data",
        "use GCM";
    QuicInitialLog: "QUIC", "'quic-initial do-log'",
        "log in a 'tcp-request connection' rule";
    DatagramRingServer: "Logging", "a ring server with a datagram address",
        "use a backend in 'mode log'";
    ZeroSize: "Tuning", "a 'tune.maxrewrite', 'tune.http.cookielen' or 'tune.http.logurilen' of 0",
        "use 1 or more";
    LogListener: "Logging", "'bind' in 'mode log'",
        "use a 'log-forward' section";
    PasswordScheme: "Samples", "a password hash of a rare scheme, such as '$gy$',",
        "generate another with 'mkpasswd'";
    PasswordCost: "Samples", "a password hash that needs more than 1 GiB of memory",
        "lower its cost";
    OtelMetrics: "Tracing", "exporting OpenTelemetry metrics ('instrument')",
        "use the Prometheus exporter";
    OtelLogs: "Tracing", "exporting OpenTelemetry logs ('log-record')",
        "use 'log'";
    OtelVariables: "Tracing", "OpenTelemetry's 'use-vars'",
        "name a span as the parent, or use 'use-headers'";
    OtelExporter: "Tracing", "an exporter of type 'otlp_grpc', 'zipkin', 'elasticsearch' or 'memory'",
        "use 'otlp_http', 'otlp_file' or 'ostream'";
    OtelSetting: "Tracing", "an exporter's 'alias_pattern', inline CA, client certificate, TLS version or cipher setting",
        "remove it";
    OtelBytesMapping: "Tracing", "a 'json_bytes_mapping' other than 'hexid'",
        "remove it";
    OtelCompression: "Tracing", "an exporter's 'compression' other than 'gzip'",
        "use 'gzip' or 'none'";
}
