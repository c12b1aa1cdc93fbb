//! Explains termination codes in English sentences, for the trace of a request and for `lb status`.

use crate::model::exchange::{Cause, Exchange, Phase};
use lb_tls::{LibraryError, SessionInfo};

pub(crate) fn termination(exchange: &Exchange) -> String {
    if let Some(reason) = exchange.error_reason {
        return reason.to_string();
    }

    let cause = exchange.termination.cause;
    if let Some(failure) = &exchange.server_connection.unopened
        && matches!(cause, Cause::Server | Cause::ServerTimeout | Cause::Resource)
    {
        return format!("The connection to the server failed: {}.", failure.reason);
    }
    let phase = exchange.termination.phase;
    let waits_for_server = exchange.backend.as_ref().is_some_and(|backend| backend.waits_for_server());
    let message = match (cause, phase, exchange.status()) {
        (Cause::Normal, ..) => "No error.",
        (Cause::Local, ..) => "lb responded itself.",
        (Cause::Server, Phase::Connect, _) if exchange.backend.is_none() => {
            "No use_backend rule selected a backend, and there is no default_backend."
        }
        (Cause::ServerTimeout, Phase::Queue, _) if exchange.server.is_none() && waits_for_server => {
            "The request waited for a server ('option wait-for-server'), but none took it within 'timeout queue'."
        }
        (Cause::Server, Phase::Queue, _) if exchange.server.is_none() && waits_for_server => {
            "The backend has no usable server, and too few connections are free for another request to wait."
        }
        (Cause::Server, Phase::Connect, _) if exchange.server.is_none() => {
            "The backend has no usable server."
        }
        (Cause::Server, Phase::Connect, _) => "The connection to the server failed.",
        (Cause::Proxy, _, 500) if phase != Phase::Tarpit => {
            "A rule denied the message, or a rewrite was invalid or did not fit into the buffer."
        }
        (Cause::Proxy, Phase::Request | Phase::Tarpit, _) => "A rule refused the request.",
        (Cause::Proxy, Phase::Headers, _) => "The response is invalid, or a rule refused it.",
        _ => return generic_termination(cause, phase),
    };
    message.into()
}

/// Describes a termination code whose combination of cause and phase has no message of its own.
fn generic_termination(cause: Cause, phase: Phase) -> String {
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

/// Adds the usual cause to a message of the TLS library that names none.
pub(super) fn rejection(message: &str, tls: Option<&SessionInfo>) -> String {
    if tls.and_then(|tls| tls.error.as_ref()).is_some_and(LibraryError::is_unrecognized_name) {
        format!("{message}. No certificate matches the server name; see 'strict-sni'.")
    } else {
        message.into()
    }
}
