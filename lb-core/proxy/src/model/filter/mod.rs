//! Filters: per-proxy extensions that observe and modify exchanges (HAProxy manual 9).
//!
//! A [`Filter`] is compiled from a `filter` line and shared by all threads. For each request or TCP session
//! it may create a [`FilterState`], whose callbacks run on the traffic thread and must not block. A request
//! passes the frontend's filters first, and a response the backend's, each in the order of their lines.
//! `filter-sequence` can reorder them for one direction, or omit the callbacks of that direction.
//!
//! The callbacks of an HTTP exchange run in this order:
//!
//! 1. [`FilterState::on_request`], after the frontend's `http-request` rules and again after the backend's.
//! 2. [`FilterState::on_head`] for the request, then [`FilterState::on_data`] for its body.
//! 3. [`FilterState::on_server`], when the server has responded or failed.
//! 4. [`FilterState::on_head`] for the response, after all response rules, then `on_data` for its body.
//! 5. [`FilterState::on_end`], before the log line.
//!
//! Step 4 applies to every response from a server, an internal service or a filter. As in HAProxy, it does
//! not apply to error pages, redirects or `return` responses. TCP sessions and tunnels have no message heads,
//! so they call [`FilterState::on_stream`] instead of `on_head`.

mod chain;
mod deferred;
mod pipeline;
mod suspend;
#[cfg(test)]
mod tests;
mod trailers;

pub(crate) use chain::Chain;
pub(crate) use deferred::ResponseCheck;
pub(crate) use pipeline::Pipeline;
pub(crate) use trailers::TrailerFilter;

use crate::model::exchange::Exchange;
use crate::model::rule::Verdict;
use bytes::Bytes;
/// A processing stage that an exchange reaches, named after HAProxy's stream analysers.
pub use haproxy_cfg_parser::model::OtelEvent as Event;
use lb_wire::http::Request;
use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// A compiled `filter` line.
pub trait Filter: Any + Send + Sync {
    /// Creates the filter's state for a new request or TCP session. Returns `None` if the filter does not
    /// apply to it. A rule's action can still enable the filter later, with [`Exchange::set_filter_state`].
    fn attach(&self, exchange: &mut Exchange) -> Option<Box<dyn FilterState>>;
}

/// A filter's state for one request or TCP session. Every callback is optional.
#[allow(unused_variables)]
pub trait FilterState: Any + Send + Sync {
    /// Returns whether this filter needs calls to [`Self::on_event`] and [`Self::poll_idle`]. The result must
    /// not change during the exchange.
    fn observes_events(&self) -> bool {
        false
    }

    /// Reports that `filter-sequence` disables this filter's callbacks for `side`. Called once, after `attach`.
    fn on_omitted(&mut self, side: Side) {}

    /// Reports that the exchange has reached a processing stage.
    fn on_event(&mut self, event: Event, exchange: &mut Exchange) {}

    /// Lets the filter run timers while the exchange waits for a client or server.
    fn poll_idle(&mut self, cx: &mut Context<'_>, last_activity: Instant, exchange: &mut Exchange) {}

    /// Returns whether this filter needs calls to [`Self::on_checkpoint`]. The result must not change during
    /// the exchange.
    fn uses_checkpoints(&self) -> bool {
        false
    }

    /// Acts like a rule at a point between the rulesets. If the verdict is a wait ([`Exchange::suspend`]) that
    /// ends with [`Verdict::Continue`], this filter is called again for the same checkpoint.
    fn on_checkpoint(&mut self, checkpoint: Checkpoint, exchange: &mut Exchange) -> Verdict {
        Verdict::Continue
    }

    /// Decides how to continue with a request that a proxy's `http-request` rules have let through.
    fn on_request(&mut self, exchange: &mut Exchange) -> Routing {
        Routing::Continue
    }

    /// Returns whether the filter cannot use a 304 response to the validators that it added to the request. lb then
    /// repeats the request, which must have no body, without validators. Called before [`Self::on_server`].
    fn needs_full_response(&mut self, exchange: &mut Exchange) -> bool {
        false
    }

    /// Inspects the outcome of forwarding, before the response rules. The filter can return a
    /// response to send instead.
    fn on_server(&mut self, outcome: ServerOutcome, exchange: &mut Exchange) -> Option<LocalResponse> {
        None
    }

    /// Inspects or modifies a message head just before it is forwarded, and requests access to the body.
    /// If `exchange.service` is set, the request goes to no server, and its body is only filtered if the service
    /// streams it, as Lua services do.
    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        Access::None
    }

    /// Returns whether the filter reads, rewrites or ignores the data in one direction of a TCP session or
    /// tunnel, such as a WebSocket.
    fn on_stream(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        Access::None
    }

    /// Lets the filter throttle data. Returns how many of the `available` bytes to pass to [`Self::on_data`]
    /// now, at least 1. `Pending` holds the data back until the filter wakes the task. Inactivity timeouts
    /// are suspended during that wait.
    fn poll_allowance(&mut self, cx: &mut Context<'_>, side: Side, available: usize) -> Poll<usize> {
        Poll::Ready(available)
    }

    /// Returns whether the filter is ready to process data that it has held back. If so, [`Self::on_data`] is called
    /// with an empty chunk.
    fn is_held_data_due(&mut self, cx: &mut Context<'_>, side: Side) -> bool {
        false
    }

    /// Processes payload, without HTTP framing. Output that replaces it is appended to `out`.
    fn on_data(&mut self, chunk: Chunk<'_>, out: &mut Vec<u8>, exchange: &mut Exchange) -> Flow {
        Flow::Pass
    }

    /// Like [`Self::on_data`], for a filter that may wait. After `Pending`, it is called again with the same chunk.
    /// At [`Boundary::End`], the filter may edit `trailers`, which holds lines in HTTP/1 syntax.
    fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
        chunk: Chunk<'_>,
        trailers: &mut Vec<u8>,
        out: &mut Vec<u8>,
        exchange: &mut Exchange,
    ) -> Poll<Flow> {
        Poll::Ready(self.on_data(chunk, out, exchange))
    }

    /// Called when a TCP session switches to HTTP. Returns `true` to keep this filter state for the first
    /// HTTP request. On `false`, the state is dropped and [`Self::on_end`] is not called.
    fn survives_upgrade(&mut self) -> bool {
        false
    }

    /// Called when the exchange ends. The log format's sample fetches can still read this state afterwards.
    ///
    /// A hard stop skips this callback, so release resources in `Drop` instead.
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

/// A point at which a filter can wait or end the exchange. The first two occur for the frontend and again for
/// the backend, which [`Exchange::backend`] tells apart. TCP sessions have only the content checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checkpoint {
    /// Before a proxy's `tcp-request content` rules.
    ContentRequest,
    /// Before a proxy's `http-request` rules.
    HttpRequest,
    /// After all request rules, if the request goes to a server.
    RequestHead,
    /// Before the `tcp-response content` rules.
    ContentResponse,
    /// Before the `http-response` rules.
    HttpResponse,
    /// After the `http-response` rules.
    ResponseHead,
}

impl Checkpoint {
    fn side(self) -> Side {
        match self {
            Self::ContentRequest | Self::HttpRequest | Self::RequestHead => Side::Request,
            Self::ContentResponse | Self::HttpResponse | Self::ResponseHead => Side::Response,
        }
    }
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
    /// Act as if a rule had returned this verdict. If the verdict is a wait ([`Exchange::suspend`]) and the
    /// wait ends with [`Verdict::Continue`], this filter is called again.
    Apply(Verdict),
}

/// A response generated by a filter, such as a cache hit. The filter writes the head to `exchange.response`,
/// and lb sets the body length. Rules, filters, counters and logs treat it like a server's response.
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
    /// The filter may read, delay or abort the data, but not change it, because the message's length is
    /// already fixed. Returning [`Flow::Replace`] aborts the exchange.
    Read,
    /// The filter may also replace the data, so lb removes `Content-Length` and sends the body chunked.
    Rewrite,
    /// The filter may replace the data, and itself guarantees that the total length stays the same.
    Edit,
}

/// A part of a body or byte stream.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Chunk<'a> {
    /// Direction of the data.
    pub side: Side,
    /// The payload. It may be empty if `boundary` is [`Boundary::Flush`] or [`Boundary::End`].
    pub data: &'a [u8],
    /// Whether more data, a pause or the end of the data follows this chunk.
    pub boundary: Boundary,
}

/// Whether a [`Chunk`] is followed by more data, a pause or the end of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// More data follows immediately.
    More,
    /// The sender has paused, so the filter should emit any output that it has buffered.
    Flush,
    /// No more data follows. For an HTTP body, this means that the body is complete, not truncated. A TCP
    /// stream also gets `End` after a read error or timeout, and its receiver then sees a normal close.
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

/// A copy of a request that runs in the background without a client, for example to refresh a cache entry.
/// See [`Exchange::fork`].
pub struct Fork {
    /// Head of the background request, which has no body.
    pub request: Request,
    /// ID and state of the filter that runs first for the background request.
    pub state: (FilterId, Box<dyn FilterState>),
    /// Number of response bytes after which the background request is aborted.
    pub max_bytes: u64,
    /// Time after which the background request is aborted.
    pub timeout: Duration,
}

/// Identifies a filter. An exchange stores each filter's state under this ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterId(u64);

impl FilterId {
    /// Allocates an ID that no other filter of this process has.
    pub fn unique() -> Self {
        // Per process, so that the filters of successive plans have different IDs.
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// A filter's position among its proxy's filters, for each direction. `None` disables the filter in that
/// direction. Filters with equal positions run in the order of their lines.
#[derive(Clone, Copy)]
pub(crate) struct Positions {
    pub(crate) request: Option<u16>,
    pub(crate) response: Option<u16>,
}

impl Positions {
    fn get(self, side: Side) -> Option<u16> {
        match side {
            Side::Request => self.request,
            Side::Response => self.response,
        }
    }
}

/// A filter of a proxy.
pub struct FilterEntry {
    id: FilterId,
    name: &'static str,
    filter: Box<dyn Filter>,
    /// Set if the proxy has a `filter-sequence` line.
    positions: Option<Positions>,
}

impl FilterEntry {
    pub(crate) fn new(name: &'static str, filter: Box<dyn Filter>) -> Self {
        Self { id: FilterId::unique(), name, filter, positions: None }
    }

    pub(crate) fn at(self, positions: Option<Positions>) -> Self {
        Self { positions, ..self }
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
