//! Ordering of deferred proxy diagnostics, so that they appear in the same order as in HAProxy.

/// Phase of the per-proxy checks in which a diagnostic deferred during parsing is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReportPhase {
    /// Phase that reports a log option that is incompatible with the proxy's mode.
    LogOption,
    /// Phase that reports an invalid `log-format`.
    LogFormat,
    /// Phase that reports an invalid `log-format-sd`.
    LogFormatSd,
    /// Phase that reports an invalid `unique-id-format`.
    UniqueId,
    /// Phase that reports an invalid `error-log-format`.
    ErrorLogFormat,
    /// Phase that reports `http-check` rules without `option httpchk`.
    HttpCheck,
    /// Phase that reports `tcp-check` rules without `option tcp-check`.
    TcpCheck,
    /// Phase that reports duplicate server names.
    Servers,
    /// Phase that reports a TLS server without a CA to verify its certificate.
    Certificates,
    /// Phase that reports an invalid expression in `option forwarded`.
    Forwarded,
}

/// A proxy's format strings, in the order in which HAProxy parses them after reading all lines.
pub(crate) const FORMATS: [(&str, ReportPhase); 4] = [
    ("log-format", ReportPhase::LogFormat),
    ("log-format-sd", ReportPhase::LogFormatSd),
    ("unique-id-format", ReportPhase::UniqueId),
    ("error-log-format", ReportPhase::ErrorLogFormat),
];
