//! Server connection errors as reported by sample fetches (manual 7.3.3 "bc_err", 7.3.4
//! "ssl_bc_err").

use lb_tls::{Failure, HandshakeError, LibraryError};
use lb_wire::connect::{ConnectError, SocksFailure};
use lb_wire::net::{Fault, Io};

/// Reason why the last connection attempt failed.
#[derive(Debug)]
pub(crate) struct ConnectFailure {
    /// HAProxy's error code and message. `None` if the connection was refused or timed out, for
    /// which HAProxy reports no error.
    pub(crate) fault: Option<&'static Fault>,
    /// `Some` if the TLS handshake failed, with the TLS library's error if there is one.
    pub(crate) tls: Option<Option<LibraryError>>,
    /// The system's or the TLS library's words, for traces and `lb status`.
    pub(crate) reason: String,
}

impl ConnectFailure {
    /// Returns the TLS error that has ended a connection after its handshake, if any.
    pub(crate) fn after_handshake(io: &Io) -> Option<Self> {
        let Io::Tls(tls) = io else { return None };
        let error = LibraryError::first_of(tls.read_error()?);
        const FAULT: &Fault = &Fault { code: 43, text: "SSL fatal error" };
        let reason = error.as_ref().map_or(FAULT.text, |error| &error.text).to_owned();
        Some(Self { fault: Some(FAULT), tls: Some(error), reason })
    }

    #[cold]
    pub(crate) fn from_error(reason: &OpenError) -> Self {
        match reason {
            OpenError::Connection(error) => {
                Self { fault: fault(error), tls: None, reason: error.to_string() }
            }
            OpenError::Tls(failure) => {
                let fault = failure.why.of_server();
                let tls = if fault.is_some() { Some(failure.error.clone()) } else { None };
                Self { fault, tls, reason: failure.to_string() }
            }
        }
    }
}

fn fault(error: &ConnectError) -> Option<&'static Fault> {
    let error = match error {
        ConnectError::Refused(error) | ConnectError::Resource(error) => error,
        ConnectError::Proxy(failure) => return socks_fault(failure),
        ConnectError::Timeout => return None,
    };
    Some(match error.raw_os_error() {
        Some(libc::ECONNREFUSED | libc::ETIMEDOUT) | None => return None,
        Some(libc::EMFILE) => &Fault { code: 2, text: "Too many sockets on the process" },
        Some(libc::ENFILE) => &Fault { code: 3, text: "Too many sockets on the system" },
        Some(libc::ENOBUFS | libc::ENOMEM) => &Fault { code: 4, text: "Out of system buffers" },
        Some(libc::EADDRNOTAVAIL) => &Fault { code: 8, text: "Can't bind to source address" },
        Some(libc::EADDRINUSE) => &Fault { code: 10, text: "Local source address already in use" },
        Some(_) => &Fault { code: 6, text: "General socket error" },
    })
}

fn socks_fault(failure: &SocksFailure) -> Option<&'static Fault> {
    Some(match failure {
        SocksFailure::Write => &Fault { code: 39, text: "SOCKS4 Proxy write error during handshake" },
        SocksFailure::Read => &Fault { code: 40, text: "SOCKS4 Proxy read error during handshake" },
        SocksFailure::Denied | SocksFailure::Family => {
            &Fault { code: 41, text: "SOCKS4 Proxy deny the request" }
        }
        SocksFailure::Aborted(_) => &Fault { code: 42, text: "SOCKS4 Proxy handshake aborted by server" },
        SocksFailure::TimedOut => return None,
    })
}

/// Why a connection could not be opened.
#[derive(Debug)]
pub enum OpenError {
    /// The transport connection failed.
    Connection(ConnectError),
    /// The transport connected, but the TLS handshake failed.
    Tls(HandshakeError),
}

impl From<OpenError> for ConnectError {
    fn from(reason: OpenError) -> Self {
        match reason {
            OpenError::Connection(error) => error,
            OpenError::Tls(HandshakeError { why: Failure::Timeout, .. }) => Self::Timeout,
            OpenError::Tls(failure) => Self::Refused(std::io::Error::other(failure.to_string())),
        }
    }
}
