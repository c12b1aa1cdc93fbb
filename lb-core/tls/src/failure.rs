//! TLS handshake failures, with HAProxy's error codes and messages.

use super::verify;
use crate::net::Fault;
use crate::sys::library;
use openssl::ssl::{Error, ErrorCode, SslRef};
use std::fmt;

/// Reason why a TLS handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The handshake timed out.
    Timeout,
    /// The peer closed the connection.
    Closed,
    /// The transport failed.
    Broken,
    /// A CA certificate in the peer's chain failed verification.
    Authority,
    /// The peer's own certificate failed verification.
    Certificate,
    /// The server's certificate does not match the SNI (`true`) or `verifyhost` (`false`).
    Name(bool),
    /// A TLS library error that no other variant covers, with its code and reason.
    Refused(String),
    /// The `maxsslconn` limit was reached.
    Full,
    /// The peer sent an alert, with the library's error as for `Refused`.
    Aborted(String),
}

impl Failure {
    /// Classifies the handshake error of `session`.
    pub fn of(error: &Error, session: &SslRef) -> Self {
        let rejected_depth = verify::rejected_depth(session);
        match LibraryError::of(error) {
            Some(_) if rejected_depth == Some(0) => Self::Certificate,
            Some(_) if rejected_depth.is_some() => Self::Authority,
            Some(first) if is_alert(error) => Self::Aborted(first.text),
            Some(first) => Self::Refused(first.text),
            None if error.io_error().is_some() => Self::Broken,
            None if matches!(error.code(), ErrorCode::ZERO_RETURN | ErrorCode::SYSCALL) => Self::Closed,
            None => Self::Broken,
        }
    }

    /// Returns whether the handshake failed only because the peer closed the connection or timed out.
    /// `option dontlognull` suppresses the log line for such failures.
    pub fn is_silent(&self) -> bool {
        matches!(self, Self::Timeout | Self::Closed)
    }

    /// Returns whether lb has ended the handshake, because its settings do not accept the peer.
    pub fn is_by_settings(&self) -> bool {
        matches!(self, Self::Authority | Self::Certificate | Self::Refused(_))
    }
}

/// Returns whether `error` means that the peer sent an alert. A bad record counts too: some clients send a TLS 1.3
/// alert without encryption, which the library then fails to decrypt.
fn is_alert(error: &Error) -> bool {
    const ALERT_REASONS: std::ops::Range<i32> = 1000..1256;
    let reason = error.ssl_error().and_then(|stack| stack.errors().first()).map(|first| first.reason_code());
    reason.is_some_and(|reason| ALERT_REASONS.contains(&reason) || reason == library::BAD_RECORD_MAC)
}

impl Failure {
    /// Returns HAProxy's error code and message.
    pub fn fault(&self) -> &'static Fault {
        match self {
            Self::Closed => &Fault { code: 24, text: "Connection closed during SSL handshake" },
            Self::Timeout => &Fault { code: 26, text: "Timeout during SSL handshake" },
            Self::Full => &Fault { code: 27, text: "Too many SSL connections" },
            Self::Authority => &Fault { code: 30, text: "SSL client CA chain cannot be verified" },
            Self::Certificate => &Fault { code: 31, text: "SSL client certificate not trusted" },
            Self::Name(false) => &Fault {
                code: 32,
                text: "Server presented an SSL certificate different from the configured one",
            },
            Self::Name(true) => &Fault {
                code: 33,
                text: "Server presented an SSL certificate different from the expected one",
            },
            Self::Broken | Self::Refused(_) | Self::Aborted(_) => {
                &Fault { code: 34, text: "SSL handshake failure" }
            }
        }
    }

    /// Returns HAProxy's error for a handshake with a backend server, or `None` for a timeout,
    /// which HAProxy does not report.
    pub fn of_server(&self) -> Option<&'static Fault> {
        match self {
            Self::Timeout => None,
            Self::Full | Self::Name(_) => Some(self.fault()),
            _ => Some(Self::Broken.fault()),
        }
    }
}

/// A failed TLS handshake with a server.
#[derive(Debug)]
pub struct HandshakeError {
    pub why: Failure,
    /// The underlying library error, if any.
    pub error: Option<LibraryError>,
    /// The reason why the server's certificate was rejected, such as `certificate has expired`.
    pub verify_error: Option<&'static str>,
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.verify_error {
            Some(reason) => write!(f, "its certificate was rejected: {reason}"),
            None => self.why.fmt(f),
        }
    }
}

impl HandshakeError {
    /// Classifies the handshake error of `session`. `has_sni` is set if an SNI was sent.
    pub(crate) fn classify(error: &Error, session: &SslRef, has_sni: bool) -> Self {
        let result = session.verify_result().as_raw();
        let is_name_mismatch = matches!(result, HOSTNAME_MISMATCH | IP_MISMATCH);
        let why = if is_name_mismatch { Failure::Name(has_sni) } else { Failure::of(error, session) };
        let is_rejected = matches!(why, Failure::Authority | Failure::Certificate | Failure::Name(_));
        let verify_error = is_rejected.then(|| session.verify_result().error_string());
        Self { why, error: LibraryError::of(error), verify_error }
    }
}

impl From<Failure> for HandshakeError {
    fn from(why: Failure) -> Self {
        Self { why, error: None, verify_error: None }
    }
}

/// X.509 verification result codes.
pub(crate) const HOSTNAME_MISMATCH: i32 = 62;
pub(crate) const IP_MISMATCH: i32 = 64;

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.fault().text)?;
        match self {
            Self::Refused(reason) | Self::Aborted(reason) => write!(f, " ({reason})"),
            _ => Ok(()),
        }
    }
}

/// A TLS library error that ended a handshake (`ssl_fc_err`, `ssl_fc_err_str`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LibraryError {
    /// The library's numeric error code.
    pub code: u64,
    /// The error in OpenSSL's text format: `error:CODE:LIBRARY::REASON`.
    pub text: String,
}

impl LibraryError {
    /// Returns the first error in the library's error stack.
    pub fn of(error: &Error) -> Option<Self> {
        Self::first_of(error.ssl_error()?)
    }

    pub fn first_of(stack: &openssl::error::ErrorStack) -> Option<Self> {
        let first = stack.errors().first()?;
        let part = first.library().unwrap_or_default();
        let reason = library::reason(first).unwrap_or_default();
        let code = library::error_code(first);
        Some(Self { code, text: format!("error:{code:08X}:{part}::{reason}") })
    }

    /// Returns whether lb rejected the client because no certificate matches its server name.
    pub fn is_unrecognized_name(&self) -> bool {
        self.code == library::CLIENT_HELLO_REJECTED
    }
}
