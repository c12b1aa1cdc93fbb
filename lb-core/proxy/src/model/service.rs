//! Built-in services, such as the statistics page and the Prometheus exporter. lb answers their requests
//! itself, without contacting a server.
//!
//! A service only builds the response; the HTTP code sends it. Long bodies are generated in chunks to bound
//! memory use.

use crate::base::http::message::Message;
use crate::model::exchange::Exchange;
use crate::model::proxy::Page;
use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Target size of a body chunk in bytes. [`Pieces::next`] should stop soon after reaching it.
pub const PIECE: usize = 8 * 1024;

/// A built-in handler for HTTP requests.
pub trait Service: Send + Sync {
    /// Returns the name that is logged in place of the server name.
    fn name(&self) -> &'static str;

    /// Returns true if `http-response` rules apply to this service's responses, as they do to a
    /// server's.
    fn is_ruled(&self) -> bool {
        true
    }

    /// Returns true if the service needs the request body.
    fn reads_body(&self, exchange: &Exchange) -> bool;

    /// Builds the response. `body` is the part of the request body that was read, or `None` if the
    /// body exceeds one buffer or never arrived.
    fn answer(self: Arc<Self>, exchange: &Exchange, body: Option<&[u8]>) -> Answer;

    /// Starts a handler that streams its input and output. If there is one, [`Self::answer`] is not called.
    fn applet(&self, _exchange: &Exchange) -> Option<Box<dyn Applet>> {
        None
    }
}

/// A service's handler for one request or TCP session, which reads and writes incrementally.
pub trait Applet: Send {
    /// Runs the handler until it has to wait. Returns whether it finished without an error.
    ///
    /// It is polled again when `cx` is woken, after `io`'s output has been sent, and after input has arrived.
    fn poll(&mut self, cx: &mut Context<'_>, io: &mut AppletIo, exchange: &mut Exchange) -> Poll<bool>;
}

/// The data between an [`Applet`] and its client.
#[derive(Debug, Default)]
pub struct AppletIo {
    /// Maximum time without progress, if no backend is selected to supply a `timeout server`.
    pub timeout: Option<std::time::Duration>,
    /// Received payload, which the applet removes as it reads.
    pub input: Vec<u8>,
    /// Whether no further input will arrive.
    pub has_input_ended: bool,
    /// Set by the applet when it waits for input. Input is only read then.
    pub wants_input: bool,
    /// The head of an HTTP response, which must be set before any output.
    pub head: Option<Message>,
    /// Payload to send.
    pub output: Vec<u8>,
    /// The trailer lines of an HTTP response.
    pub trailers: Vec<u8>,
}

/// The service selected for a request.
#[derive(Clone)]
pub enum Choice {
    /// The statistics page of a proxy.
    Page(Arc<Page>),
    /// `use-service prometheus-exporter`.
    Exporter,
    /// A service that a module provides, selected with `use-service <name>`.
    Own(Arc<dyn Service>),
}

impl std::fmt::Debug for Choice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Page(page) => f.debug_tuple("Page").field(page).finish(),
            Self::Exporter => f.write_str("Exporter"),
            Self::Own(service) => f.debug_tuple("Own").field(&service.name()).finish(),
        }
    }
}

/// Creates the statistics page and Prometheus exporter services. This is a trait because both need the
/// runtime API's state, whose type is defined in a crate that depends on this one.
pub trait BuiltInServices {
    fn page(&self, page: &Arc<Page>) -> Arc<dyn Service>;
    fn exporter(&self) -> Arc<dyn Service>;
}

thread_local! {
    /// Each traffic thread belongs to one engine, which installs its services here when the thread starts.
    static BUILT_IN: RefCell<Option<Box<dyn BuiltInServices>>> = const { RefCell::new(None) };
}

/// Installs the built-in services of the calling traffic thread.
pub fn attach(services: Box<dyn BuiltInServices>) {
    BUILT_IN.set(Some(services));
}

/// Resolves `choice` to a service. Built-in services are only available on traffic threads.
pub(crate) fn find(choice: &Choice) -> Option<Arc<dyn Service>> {
    BUILT_IN.with_borrow(|built_in| match choice {
        Choice::Own(service) => Some(Arc::clone(service)),
        Choice::Page(page) => Some(built_in.as_ref()?.page(page)),
        Choice::Exporter => Some(built_in.as_ref()?.exporter()),
    })
}

/// The response of a service.
pub enum Answer {
    /// A complete response.
    Message(Message),
    /// A response head whose body is generated in chunks.
    Pieces(Message, Box<dyn Pieces>),
    /// A response that becomes available when an asynchronous operation completes.
    Later(Pin<Box<dyn Future<Output = Message> + Send>>),
}

/// A body that is generated incrementally, in chunks. Its text is in the encoding of [`haproxy_cfg_parser::raw`].
pub trait Pieces: Send {
    /// Writes the next chunk to the empty string `out`. Returns false after the last chunk.
    fn next(&mut self, out: &mut String) -> bool;
}

/// Returns a response body that is generated in chunks of about [`PIECE`] bytes. `write` formats each of the
/// `items`.
pub fn pieces_of<I>(items: I, write: impl FnMut(I::Item, &mut String) + Send + 'static) -> Box<dyn Pieces>
where
    I: Iterator + Send + 'static,
{
    struct FormattedItems<I, W> {
        items: I,
        write: W,
    }

    impl<I: Iterator + Send, W: FnMut(I::Item, &mut String) + Send> Pieces for FormattedItems<I, W> {
        fn next(&mut self, out: &mut String) -> bool {
            while out.len() < PIECE {
                let Some(item) = self.items.next() else { return false };
                (self.write)(item, out);
            }
            true
        }
    }

    Box::new(FormattedItems { items, write })
}

/// Decodes a URL-encoded form or query field (`%41`, `+`).
pub fn decode_field(text: &[u8]) -> String {
    let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    percent_encoding::percent_decode(&spaced).decode_utf8_lossy().into_owned()
}
