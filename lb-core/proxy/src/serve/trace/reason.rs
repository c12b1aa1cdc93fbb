//! Termination codes and parse errors in words.

use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::recorder::printable;

pub(crate) const MALFORMED_STREAM: &str = "The HTTP/2 or HTTP/3 request is malformed: a pseudo-header is missing or \
    misplaced, a field has an invalid character, or a header is only allowed in HTTP/1.";

pub(super) fn termination(exchange: &Exchange) -> String {
    let (cause, phase, is_unread) =
        (exchange.termination.cause, exchange.termination.phase, exchange.request.target().is_empty());
    let known = match (cause, phase, exchange.status()) {
        (Cause::Normal, ..) => "No error.",
        (Cause::Local, ..) => "lb responded itself.",
        (Cause::Server, Phase::Connect, _) if exchange.backend.is_none() => {
            "No use_backend rule selected a backend, and there is no default_backend."
        }
        (Cause::Server, Phase::Connect, _) if exchange.server.is_none() => {
            "The backend has no usable server."
        }
        (Cause::Server, Phase::Connect, _) => "The connection to the server failed.",
        (Cause::Proxy, _, 414 | 431) if is_unread => "The request head is too large for tune.bufsize.",
        (Cause::Proxy, _, 400) if is_unread => {
            "The request is invalid, or has too many headers for tune.http.maxhdr."
        }
        (Cause::Proxy, _, 500) if phase != Phase::Tarpit => {
            "A rule denied the message, or a rewrite did not fit into the buffer."
        }
        (Cause::Proxy, Phase::Request | Phase::Tarpit, _) => "A rule refused the request.",
        (Cause::Proxy, Phase::Headers, 400) => "The request body is malformed.",
        (Cause::Proxy, Phase::Headers, _) => "The response is invalid, or a rule refused it.",
        _ => "",
    };
    if !known.is_empty() {
        return known.into();
    }
    let event = match cause {
        Cause::Client => "The client closed the connection",
        Cause::ClientTimeout => "The client timed out",
        Cause::Server => "The server closed the connection",
        Cause::ServerTimeout => "The wait for the server timed out",
        Cause::Resource => "lb lacked a resource",
        Cause::Internal => "An internal error occurred",
        Cause::Down => "The server went down",
        Cause::Up => "An active server replaced the backup",
        Cause::Killed => "An administrator ended the session",
        Cause::Normal | Cause::Local | Cause::Proxy => "lb aborted the exchange",
    };
    let time = match phase {
        Phase::Done => "",
        Phase::Request => " before the request was complete",
        Phase::Queue => " in the queue",
        Phase::Connect => " while lb was connecting",
        Phase::Headers => " before the response head arrived",
        Phase::Data | Phase::Last => " during the transfer",
        Phase::Tarpit => " in the tarpit",
    };
    format!("{event}{time}.")
}

/// Adds the usual cause to a message of OpenSSL that names none.
pub(super) fn rejection(message: &str) -> String {
    if message.contains("callback failed") {
        format!("{message}. No certificate matches the server name; see 'strict-sni'.")
    } else {
        message.into()
    }
}

/// Describes a head whose lines are each valid, but do not fit together.
fn inconsistent_head(head: &[u8]) -> String {
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    let head = head.trim_start().split("\r\n\r\n").next().unwrap_or_default();
    let is_path = head.split(' ').nth(1).is_some_and(|target| target.starts_with('/'));
    let causes = [
        (!is_path || head.starts_with("connect "), "its target does not fit the method or the Host header"),
        (
            head.contains("\ntransfer-encoding:"),
            "Transfer-Encoding does not fit its version or its other headers",
        ),
        (head.contains("\nupgrade:"), "its WebSocket handshake lacks a valid Sec-WebSocket-Key"),
    ];
    let causes: Vec<&str> =
        causes.into_iter().filter_map(|(applies, cause)| applies.then_some(cause)).collect();
    if causes.is_empty() {
        return "The request line or the Host header is invalid.".into();
    }
    format!("The request is invalid: {}.", causes.join(", or "))
}

/// Describes the error that the HTTP/1 parser found at `position`. Quotes no value, which could be a credential.
pub(crate) fn invalid_head(head: &[u8], status: u16, position: usize) -> String {
    let before = head.get(..position).unwrap_or(head).trim_ascii_start();
    let (byte, line) = (
        head.get(position).copied().unwrap_or(b'\n'),
        before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default(),
    );
    let (shown, is_plain) = (printable(&[byte]), byte.is_ascii_alphanumeric());
    let name = line.iter().position(|byte| *byte == b':').map(|end| printable(&line[..end.min(64)]));
    let is_line_end = matches!(byte, b'\r' | b'\n');
    match name {
        _ if head.starts_with(b"\x16\x03") => {
            "The client speaks TLS, but the 'bind' line has no 'ssl'.".into()
        }
        _ if head.starts_with(b"PROXY ") || head.starts_with(b"\r\n\r\n\0") => {
            "The client sent a PROXY header, but the 'bind' line has no 'accept-proxy'.".into()
        }
        _ if head.starts_with(b"PRI * ") => {
            "The client speaks HTTP/2, which this listener does not allow.".into()
        }
        _ if status == 413 => "An HTTP/1.0 request with this method may not have a body.".into(),
        _ if status == 422 => "Transfer-Encoding has a coding other than 'chunked'.".into(),
        _ if before.is_empty() && is_plain => inconsistent_head(head),
        _ if line.len() == before.len() && is_line_end => {
            "The request line is not 'METHOD TARGET HTTP/1.x'. A space in the target must be sent as %20."
                .into()
        }
        _ if line.len() == before.len() => {
            let part =
                ["method", "target", "version"][line.iter().filter(|byte| **byte == b' ').count().min(2)];
            format!("The request line has '{shown}' in its {part}, at byte {position}.")
        }
        Some(name) if byte.is_ascii_control() => {
            format!("The header '{name}' has the character '{shown}', at byte {position}.")
        }
        Some(name) => format!("The header '{name}' has an invalid value, or contradicts another header."),
        None if line.is_empty() && is_plain => {
            format!("The header at byte {position} exceeds tune.http.maxhdr, or its name is too long.")
        }
        None if is_line_end => format!("The header line that ends at byte {position} has no colon."),
        None => format!("A header's name has '{shown}' before the colon, at byte {position}."),
    }
}
