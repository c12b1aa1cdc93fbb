//! Some problems in a proxy are found while parsing, but reported only after all lines are read. This module
//! orders those reports as HAProxy does.

/// Kind of a postponed warning or error. It determines when the message is printed, relative to the proxy's
/// other messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReportPhase {
    /// A log option does not suit the proxy's mode, e.g. `option httplog` in TCP mode.
    LogOption,
    /// The `log-format` string is invalid.
    LogFormat,
    /// The `log-format-sd` string is invalid.
    LogFormatSd,
    /// The `unique-id-format` string is invalid.
    UniqueId,
    /// The `error-log-format` string is invalid.
    ErrorLogFormat,
    /// The proxy has `http-check` rules but no `option httpchk`.
    HttpCheck,
    /// The proxy has `tcp-check` rules but no `option tcp-check`.
    TcpCheck,
    /// Two servers have the same name.
    Servers,
    /// A TLS server has no CA to verify its certificate against.
    Certificates,
    /// An expression in `option forwarded` is invalid.
    Forwarded,
}

/// Proxy keywords that take a format string, in the order in which HAProxy reports their errors.
pub(crate) const FORMATS: [(&str, ReportPhase); 4] = [
    ("log-format", ReportPhase::LogFormat),
    ("log-format-sd", ReportPhase::LogFormatSd),
    ("unique-id-format", ReportPhase::UniqueId),
    ("error-log-format", ReportPhase::ErrorLogFormat),
];
