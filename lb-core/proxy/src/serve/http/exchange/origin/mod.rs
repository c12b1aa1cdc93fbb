//! The origins of a response: a server, a service inside lb, or a filter such as the cache.
//!
//! Each origin writes a head to `exchange.response`. [`Origin`] then selects the rules that this head passes, and
//! [`Source`] owns the connection or producer from which the body is read. [`Peer`] is the I/O interface through which
//! the body relay uses either kind of source.

mod applet;
mod engine;
mod filter;
mod local;
mod release;
mod reply;
mod server;
mod service;
mod transfer;

pub(super) use local::Local;
pub(super) use server::{Forwarded, aborts_on_close};

use crate::model::exchange::Exchange;
use crate::serve::http::relay::Pump;
use bytes::Bytes;
use lb_wire::http::{End, Link};
use std::task::Context;

/// The kind of origin, which determines the steps that a response head passes (`response::head`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// An HTTP or FastCGI server.
    Server,
    /// A service, or a filter such as the cache.
    Service,
    /// A service that is exempt from `http-response` rules, such as the statistics page.
    ServiceWithoutRules,
}

/// The source of a response body.
#[allow(clippy::large_enum_variant)] // a box would cost an allocation per forwarded request
pub(super) enum Source {
    Server(Forwarded),
    Local(Local),
}

impl Default for Source {
    #[inline]
    fn default() -> Self {
        Self::Local(Local::default())
    }
}

impl Source {
    /// Returns the transfer of the request body, if the origin reads it.
    fn upload(&mut self) -> Option<&mut Pump> {
        match self {
            Self::Server(server) => Some(&mut server.upload),
            Self::Local(local) => local.upload.as_deref_mut(),
        }
    }
}

/// The far end of the body relay, which receives the request body and sends the response body.
pub(super) trait Peer: End {
    /// Whether the peer runs inside lb.
    const IS_LOCAL: bool;

    /// Returns the time limit that applies without a backend.
    fn timeout(&mut self) -> Option<std::time::Duration> {
        None
    }

    /// Returns the unread rest of the response body, if all of it is in memory.
    fn complete_body(&mut self) -> Option<&mut Bytes> {
        None
    }

    /// Returns whether `engine pingora` forwards the request.
    fn is_engine(&self) -> bool {
        false
    }

    /// Half-closes the connection to an HTTP/1 server. Returns `false` for any other peer.
    fn half_close(&mut self, _: &mut Context<'_>) -> bool {
        false
    }

    /// Returns whether an HTTP/2 server has declined the rest of the request body, and wakes the task when it does.
    fn has_declined_body(&self, _: &mut Context<'_>) -> bool {
        false
    }

    /// Runs a local peer until it has to wait. Returns whether a read or write that was pending can now proceed.
    #[inline]
    fn drive(&mut self, _: &mut Context<'_>, _: &mut Exchange) -> bool {
        false
    }
}

impl Peer for Link {
    const IS_LOCAL: bool = false;

    fn is_engine(&self) -> bool {
        self.forwarding().is_some()
    }

    fn half_close(&mut self, cx: &mut Context<'_>) -> bool {
        // Only HTTP/1 gives an exchange a connection of its own.
        let Self::Own(io) = self else { return false };
        // Ignore a failure, which the next read reports.
        let _ = io.poll_finish(cx);
        true
    }

    #[cold]
    fn has_declined_body(&self, cx: &mut Context<'_>) -> bool {
        self.stream().is_some_and(|stream| stream.poll_body_declined(cx).is_ready())
    }
}
