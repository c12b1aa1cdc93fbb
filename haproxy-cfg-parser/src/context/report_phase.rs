//! Ordering of deferred proxy diagnostics, so that they appear in the same order as in HAProxy.

/// Phase of the per-proxy checks in which a diagnostic deferred during parsing is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReportPhase {
    /// A log option that is incompatible with the proxy's mode.
    LogOption,
    /// An invalid `log-format`.
    LogFormat,
    /// An invalid `log-format-sd`.
    LogFormatSd,
    /// An invalid `unique-id-format`.
    UniqueId,
    /// An invalid `error-log-format`.
    ErrorLogFormat,
    /// `http-check` rules without `option httpchk`.
    HttpCheck,
    /// `tcp-check` rules without `option tcp-check`.
    TcpCheck,
    /// Duplicate server names.
    Servers,
    /// A TLS server without a CA to verify its certificate.
    Certificates,
    /// An invalid expression in `option forwarded`.
    Forwarded,
}

/// A proxy's format strings, in the order in which HAProxy parses them after reading all lines.
pub(crate) const FORMATS: [(&str, ReportPhase); 4] = [
    ("log-format", ReportPhase::LogFormat),
    ("log-format-sd", ReportPhase::LogFormatSd),
    ("unique-id-format", ReportPhase::UniqueId),
    ("error-log-format", ReportPhase::ErrorLogFormat),
];
