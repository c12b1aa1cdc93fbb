//! Filters: per-proxy extensions that observe and modify exchanges (HAProxy manual 9).
//!
//! A [`Filter`] is compiled from a `filter` line and shared by all threads. For each request or TCP session
//! it may create a [`FilterState`], whose callbacks run on the traffic thread and must not block. The
//! frontend's filters run before the backend's, each in the order of their lines, in both directions.
//!
//! The callbacks of an HTTP exchange run in this order:
//!
//! 1. [`FilterState::on_request`], after the frontend's `http-request` rules and again after the backend's.
//! 2. [`FilterState::on_head`] for the request, then [`FilterState::on_data`] for its body.
//! 3. [`FilterState::on_server`], when the server has responded or failed.
//! 4. [`FilterState::on_head`] for the response, after all response rules, then `on_data` for its body.
//! 5. [`FilterState::on_end`], before the log line.
//!
//! Responses of servers, services and filters all pass step 4. Error pages, redirects and `return` responses
//! do not, as in HAProxy. TCP sessions and tunnels have [`FilterState::on_stream`] instead of heads.

mod chain;
mod pipeline;
mod suspend;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use chain::Chain;
pub(crate) use pipeline::Pipeline;

use crate::exchange::Exchange;
use crate::http::Request;
use crate::rule::Verdict;
use bytes::Bytes;
/// A processing stage that an exchange reaches, named after HAProxy's stream analysers.
pub use haproxy_cfg_parser::model::OtelEvent as Event;
use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// A compiled `filter` line.
pub trait Filter: Any + Send + Sync {
    /// Returns the filter's state for a new request or TCP session, or `None` to stay out of it. An action
    /// can still supply a state later, with [`Exchange::set_filter_state`].
    fn attach(&self, exchange: &mut Exchange) -> Option<Box<dyn FilterState>>;
}

/// A filter's state for one request or TCP session. Every callback is optional.
#[allow(unused_variables)]
pub trait FilterState: Any + Send + Sync {
    /// Returns whether [`Self::on_event`] and [`Self::poll_idle`] are called. Queried once.
    fn observes_events(&self) -> bool {
        false
    }

    /// Reports that the exchange has reached a processing stage.
    fn on_event(&mut self, event: Event, exchange: &mut Exchange) {}

    /// Lets the filter run timers while the exchange waits for a client or server.
    fn poll_idle(&mut self, cx: &mut Context<'_>, last_activity: Instant, exchange: &mut Exchange) {}

    /// Decides how to continue with a request that a proxy's `http-request` rules have let through.
    fn on_request(&mut self, exchange: &mut Exchange) -> Routing {
        Routing::Continue
    }

    /// Inspects the outcome of forwarding, before the `http-response` rules. The filter can return a
    /// response to send instead.
    fn on_server(&mut self, outcome: ServerOutcome, exchange: &mut Exchange) -> Option<LocalResponse> {
        None
    }

    /// Inspects or modifies a message head just before it is forwarded, and requests access to the body.
    /// If `exchange.service` is set, the request goes to no server and its body is not filtered.
    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        Access::None
    }

    /// Requests access to one direction of a TCP session or of a tunnel, such as a WebSocket.
    fn on_stream(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        Access::None
    }

    /// Returns how many of the `available` bytes [`Self::on_data`] may receive now, at least 1. Returning
    /// `Pending` delays the data, and suspends the inactivity timeouts, until the filter wakes the task.
    fn poll_allowance(&mut self, cx: &mut Context<'_>, side: Side, available: usize) -> Poll<usize> {
        Poll::Ready(available)
    }

    /// Processes payload, without HTTP framing. Output that replaces it is appended to `out`.
    fn on_data(&mut self, chunk: Chunk<'_>, out: &mut Vec<u8>, exchange: &mut Exchange) -> Flow {
        Flow::Pass
    }

    /// Returns whether the state of a TCP session that switches to HTTP carries over to its first request.
    /// Otherwise the state is dropped without [`Self::on_end`].
    fn survives_upgrade(&mut self) -> bool {
        false
    }

    /// Reports the end of the exchange. The state stays readable by the fetches of the log format. An
    /// exchange that a hard stop cancels only drops the state, so release resources in `Drop`.
    fn on_end(&mut self, exchange: &mut Exchange) {}
}

/// Direction of a message or byte stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// From the client to the server.
    Request,
    /// From the server to the client.
    Response,
}

/// Result of [`FilterState::on_request`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Routing {
    /// Continue with the next filter.
    Continue,
    /// Send the 1xx response in `exchange.response`, then call this filter again.
    Inform,
    /// Respond without a server.
    Respond(LocalResponse),
    /// Act as if a rule had returned this verdict. After a wait ([`Exchange::suspend`]) that results in
    /// [`Verdict::Continue`], this filter is called again.
    Apply(Verdict),
}

/// A response that a filter supplies. Its head is in `exchange.response`, and lb sets its length. It passes
/// the same rules, filters, counters and logs as a server's response.
#[derive(Clone, Debug)]
pub struct LocalResponse {
    /// Name that logs show instead of a server, such as `<CACHE>`.
    pub name: &'static str,
    /// The complete body.
    pub body: Bytes,
}

/// Outcome of forwarding a request, after all retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerOutcome {
    /// The server's response head is in `exchange.response`.
    Response,
    /// No server was available, or the server timed out or sent no valid response.
    Failure,
}

/// A filter's access to a body or byte stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The filter does not see the data.
    None,
    /// The filter may read, delay or abort the data. [`Flow::Replace`] aborts the exchange, because the
    /// message's length is already fixed.
    Read,
    /// The filter may also replace the data, so lb removes `Content-Length` and sends the body chunked.
    Rewrite,
}

/// A part of a body or byte stream.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Chunk<'a> {
    /// Direction of the data.
    pub side: Side,
    /// The payload, which may be empty if `boundary` is not [`Boundary::More`].
    pub data: &'a [u8],
    /// What follows the payload.
    pub boundary: Boundary,
}

/// What follows a [`Chunk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// More data follows immediately.
    More,
    /// The sender has paused, so the filter should emit any output that it has buffered.
    Flush,
    /// The data is complete. A truncated HTTP body never ends with this boundary. A TCP stream also ends
    /// with it after a read error or timeout, which the receiver sees as a normal close.
    End,
}

/// Result of [`FilterState::on_data`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Forward the chunk unchanged.
    Pass,
    /// Forward the bytes appended to `out` instead of the chunk.
    Replace,
    /// Abort the exchange, so that the receiver sees an incomplete message.
    Abort,
}

/// A copy of a request that continues without its client; see [`Exchange::fork`].
pub struct Fork {
    /// Head of the copy, which has no body.
    pub request: Request,
    /// Filter state that is placed first in the copy's chain.
    pub state: (FilterId, Box<dyn FilterState>),
    /// Number of response bytes after which the copy is aborted.
    pub max_bytes: u64,
    /// Time after which the copy is aborted.
    pub timeout: Duration,
}

/// Identifies a filter's position in the chain of an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterId(u64);

impl FilterId {
    /// Allocates an ID that no other filter of this process has.
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// A filter of a proxy.
pub struct FilterEntry {
    id: FilterId,
    name: &'static str,
    filter: Box<dyn Filter>,
}

impl FilterEntry {
    pub(crate) fn new(name: &'static str, filter: Box<dyn Filter>) -> Self {
        Self { id: FilterId::unique(), name, filter }
    }

    /// Returns the ID under which exchanges keep this filter's state.
    pub fn id(&self) -> FilterId {
        self.id
    }

    /// Returns the filter if its type is `T`.
    pub fn downcast<T: Filter>(&self) -> Option<&T> {
        let filter: &dyn Any = &*self.filter;
        filter.downcast_ref()
    }
}

impl fmt::Debug for FilterEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.name).finish()
    }
}
