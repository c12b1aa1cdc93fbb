//! What answers a request in a server's place: the statistics page, metrics.
//!
//! A service reads the request and says what is to be sent; the exchange loop sends it. Long bodies come in pieces, so
//! that their memory stays bounded.

use crate::exchange::Exchange;
use crate::proxy::Page;
use crate::rule::Message;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

/// How long a piece of a body is, about: [`Pieces::next`] should stop soon after.
pub const PIECE: usize = 8 * 1024;

/// A service.
pub trait Service: Send + Sync {
    /// What logs name in the server's place.
    fn name(&self) -> &'static str;

    /// `http-response` rules see its answers, as they see a server's.
    fn is_ruled(&self) -> bool {
        true
    }

    /// The service looks at the request's body.
    fn reads_body(&self, exchange: &Exchange) -> bool;

    /// The answer. `body` is the request's as far as it was read; none: it is longer than a buffer or did not come.
    fn answer(self: Arc<Self>, exchange: &Exchange, body: Option<&[u8]>) -> Answer;
}

/// Which service a request is for.
#[derive(Clone)]
pub enum Choice {
    /// The statistics page of a proxy.
    Page(Arc<Page>),
    /// `use-service prometheus-exporter`.
    Exporter,
    /// One that a rule has found.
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

/// Finds a service on the calling thread; none outside traffic threads.
pub(crate) type Finder = fn(&Choice) -> Option<Arc<dyn Service>>;

static FINDER: OnceLock<Finder> = OnceLock::new();

/// Says who finds services; only the first call counts.
pub(crate) fn set_finder(finder: Finder) {
    let _ = FINDER.set(finder);
}

/// The service that a request is for; none outside traffic threads.
pub(crate) fn find(choice: &Choice) -> Option<Arc<dyn Service>> {
    if let Choice::Own(service) = choice {
        return Some(Arc::clone(service));
    }
    FINDER.get().and_then(|finder| finder(choice))
}

/// What a service answers.
pub enum Answer {
    /// A message.
    Message(Message),
    /// The head of a message, whose body comes in pieces.
    Pieces(Message, Box<dyn Pieces>),
    /// A message that tells what became of something, once that is done.
    Later(Pin<Box<dyn Future<Output = Message> + Send>>),
}

/// A body in pieces.
pub trait Pieces: Send {
    /// Appends the next piece to an empty text; false: that was the last.
    fn next(&mut self, out: &mut String) -> bool;
}

/// Returns a body that prints `items` with `write`, about [`PIECE`] bytes at a time.
pub(crate) fn pieces_of<I>(
    items: I,
    write: impl FnMut(I::Item, &mut String) + Send + 'static,
) -> Box<dyn Pieces>
where
    I: Iterator + Send + 'static,
{
    struct Listing<I, W>(I, W);

    impl<I: Iterator + Send, W: FnMut(I::Item, &mut String) + Send> Pieces for Listing<I, W> {
        fn next(&mut self, out: &mut String) -> bool {
            while out.len() < PIECE {
                let Some(item) = self.0.next() else { return false };
                (self.1)(item, out);
            }
            true
        }
    }

    Box::new(Listing(items, write))
}

/// Undoes the encoding of a field of a form or query (`%41`, `+`).
pub(crate) fn decode_field(text: &[u8]) -> String {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [first, tail @ ..] = rest {
        rest = tail;
        let escaped = tail.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        match (first, escaped.and_then(|hex| u8::from_str_radix(hex, 16).ok())) {
            (b'%', Some(byte)) => {
                out.push(byte);
                rest = tail.get(2..).unwrap_or_default();
            }
            (b'+', _) => out.push(b' '),
            (byte, _) => out.push(*byte),
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}
