//! Failure reports for checks, with HAProxy's wording.

use crate::base::check::{Report, Status};
use crate::model::check::Script;
use crate::model::check::script::{Action, Connect, Expect, ExpectPattern, Step};
use lb_tls::Failure;
use lb_wire::connect::{ConnectError, SocksFailure};
use nix::errno::Errno;
use std::io;

impl Script {
    /// Returns the failure report for a server that sent an empty response. Returns `None` if that is not an
    /// error in itself; the caller then evaluates the `expect` step as usual.
    pub fn empty_response(&self, step: &Step, expect: &Expect) -> Option<Report> {
        if self.http {
            return Some(Report::new(Status::SocketError, ""));
        }
        match &expect.pattern {
            ExpectPattern::Protocol(_) => {
                let text = format!("TCPCHK got an empty response at step {}", step.number);
                Some(Report::new(expect.error.unwrap_or(Status::L7Response), text))
            }
            _ => None,
        }
    }

    /// Returns the report for a failed connection attempt.
    pub fn not_connected(&self, step: &Step, error: ConnectError) -> Report {
        let (status, mut text) = match error {
            ConnectError::Timeout => (Status::L4Timeout, Vec::new()),
            ConnectError::Refused(error) => (Status::L4Connect, describe_refusal(&error)),
            ConnectError::Resource(error) => (Status::L4Connect, describe_shortage(&error)),
            ConnectError::Proxy(SocksFailure::TimedOut) => (Status::L7Timeout, Vec::new()),
            ConnectError::Proxy(failure) => (Status::SocketError, failure.to_string().into_bytes()),
        };
        text.extend(self.describe_step(step));
        Report::new(status, text)
    }

    /// Returns the report for a failed TLS handshake.
    pub fn handshake_failed(&self, step: &Step, failure: &Failure) -> Report {
        let (status, mut text) = match failure {
            Failure::Timeout => (Status::L6Timeout, Vec::new()),
            // The texts of these two describe a client's certificate.
            Failure::Authority | Failure::Certificate => {
                (Status::L6Response, Failure::Broken.to_string().into_bytes())
            }
            failure => (Status::L6Response, failure.to_string().into_bytes()),
        };
        text.extend(self.describe_step(step));
        Report::new(status, text)
    }

    /// Returns the report for a timeout. A pattern waits for more data even after a complete but wrong response, which
    /// is then in `received`.
    pub fn timed_out(&self, step: &Step, expect: Option<&Expect>, received: &[u8]) -> Report {
        let status = expect.and_then(|expect| expect.timeout).unwrap_or(Status::L7Timeout);
        let report = Report::new(status, self.describe_step(step));
        // A server may quote a configured request, and that may have a password.
        if self.is_tcp_check || self.http || self.is_udp { report } else { report.with_response(received) }
    }

    /// Returns the report for an I/O error on an established connection.
    pub fn io_failed(&self, step: &Step, error: &io::Error) -> Report {
        let name = error.raw_os_error().map(|code| format!("{:?} returned by OS ", Errno::from_raw(code)));
        let mut text = match name {
            Some(name) => format!("{name}({})", describe(error)).into_bytes(),
            None => describe(error).into_bytes(),
        };
        if !self.http {
            text.extend(self.describe_step(step));
        }
        Report::new(Status::SocketError, text)
    }

    /// Describes the step at which a configured `tcp-check` failed.
    fn describe_step(&self, step: &Step) -> Vec<u8> {
        if !self.is_tcp_check {
            return Vec::new();
        }
        if self.is_udp {
            return format!(" at step {} of udp-check", step.number).into_bytes();
        }
        if step.number == 0 {
            return b" at initial connection step of tcp-check".to_vec();
        }

        let mut text = format!(" at step {} of tcp-check", step.number).into_bytes();
        match &step.action {
            Action::Connect(Connect { port: Some(port), .. }) => {
                text.extend(format!(" (connect port {port})").into_bytes());
            }
            Action::Connect(_) => text.extend(b" (connect)"),
            Action::Send(_) | Action::Request(_) => text.extend(b" (send)"),
            Action::Expect(expect) => text.extend(expect.describe()),
            Action::Variable(_) => {}
        }
        if let Some(comment) = &step.comment {
            text.extend(format!(" comment: '{comment}'").into_bytes());
        }
        text
    }
}

/// Returns the operating system's description of an error.
fn describe(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => Errno::from_raw(code).desc().to_owned(),
        None => error.to_string(),
    }
}

/// Describes a connect error. HAProxy names only the errors that arrive from the network, and has one name for an
/// unreachable host or network.
fn describe_refusal(error: &io::Error) -> Vec<u8> {
    let cause = match error.raw_os_error() {
        Some(libc::ECONNREFUSED) => "ECONNREFUSED returned by OS",
        Some(libc::ECONNRESET) => "ECONNRESET returned by OS",
        Some(libc::EHOSTUNREACH) => "ENETUNREACH returned by OS",
        _ => "General socket error",
    };
    format!("{cause} ({})", describe(error)).into_bytes()
}

fn describe_shortage(error: &io::Error) -> Vec<u8> {
    let cause = match error.raw_os_error() {
        Some(libc::EMFILE) => "Reached the process's FD limit",
        Some(libc::ENFILE) => "Reached the system's FD limit",
        Some(libc::ENOBUFS | libc::ENOMEM) => "Ran out of memory",
        Some(libc::EADDRINUSE) => "Local address already in use",
        _ => "Cannot bind to source address",
    };
    format!("{cause} ({})", describe(error)).into_bytes()
}
