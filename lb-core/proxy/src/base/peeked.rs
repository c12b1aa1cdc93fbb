//! Buffered payload that content rules may inspect before it is forwarded.

use lb_wire::http::Request;
use lb_wire::http::defect::Defect;
use lb_wire::http::h1::{Connection, Parsed, parse_request};
use lb_wire::http::h2::PREFACE;
use lb_wire::net::Buffer;
use lb_wire::tls_hello::{self, Short};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Bytes of a TCP session that were received but not yet forwarded, so that content rules can inspect them.
///
/// A sample fetch that needs more bytes calls [`Self::unsettle`]. The rule that uses the fetch then waits,
/// unless no more bytes can arrive.
#[derive(Debug)]
pub struct Peeked {
    /// Bytes received from the client.
    pub request: Buffer,
    /// Bytes received from the server.
    pub response: Buffer,
    /// Whether content rules are being evaluated for the last time, because the inspect delay has expired,
    /// the peer has closed, or the buffer is full.
    pub(crate) last: bool,
    /// Bytes that a script has written to the client, which precede the server's.
    pub injected: Vec<u8>,
    /// Bytes that a script has written or forwarded to the server, which precede those in `request`.
    pub forwarded: Vec<u8>,
    /// Whether the peer whose bytes are being inspected will send no more.
    pub has_ended: bool,
    /// The end of the inspect delay of the running ruleset, if it has one.
    pub deadline: Option<std::time::Instant>,
    /// Result of parsing the client's bytes as HTTP.
    http: Http,
    /// The client's TLS hello as one record, if it arrived in several.
    joined_hello: OnceLock<Box<[u8]>>,
    unsettled: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Http {
    /// Too few bytes to decide.
    Undecided,
    /// An HTTP request, whose head is stored in the exchange.
    Request,
    /// An HTTP request whose head has too many bytes or headers to be parsed.
    TooLarge,
    /// Not HTTP.
    Other,
}

impl Peeked {
    /// Creates the buffers that content rules inspect. `request` holds the client's bytes.
    pub fn new(request: Buffer) -> Self {
        Self {
            request,
            response: Buffer::none(),
            last: false,
            injected: Vec::new(),
            forwarded: Vec::new(),
            has_ended: false,
            deadline: None,
            http: Http::Undecided,
            joined_hello: OnceLock::new(),
            unsettled: AtomicBool::new(false),
        }
    }

    /// Records that a sample may change once more bytes arrive.
    pub fn unsettle(&self) {
        if !self.last {
            self.unsettled.store(true, Ordering::Relaxed);
        }
    }

    /// Returns and clears the flag that a sample fetch sets with [`Self::unsettle`] when it needs more data.
    pub(crate) fn take_unsettled(&self) -> bool {
        // A load and a rare store are cheaper than an atomic swap. There is no race, because only this
        // session's task writes the flag.
        let unsettled = self.unsettled.load(Ordering::Relaxed);
        if unsettled {
            self.unsettled.store(false, Ordering::Relaxed);
        }
        unsettled
    }

    /// Returns whether the client's bytes fill their buffer, so that no rule will see the rest.
    pub(crate) fn is_request_full(&self) -> bool {
        !self.request.filled().is_empty() && self.request.is_full()
    }

    /// Returns the client's bytes or, if they start with a TLS hello in several records, that hello as one record.
    pub(crate) fn hello_record(&self) -> Result<&[u8], Short> {
        if let Some(joined) = self.joined_hello.get() {
            return Ok(joined);
        }
        Ok(match tls_hello::join_records(self.request.filled())? {
            Some(joined) => &self.joined_hello.get_or_init(|| joined.into())[..],
            None => self.request.filled(),
        })
    }

    /// Tries to parse the client's bytes as an HTTP request head into `request`.
    pub(crate) fn read_http(&mut self, max_headers: usize, request: &mut Request) {
        if self.http != Http::Undecided {
            return;
        }
        request.clear();
        if self.request.filled().starts_with(PREFACE) {
            // Treat the HTTP/2 preface as an HTTP request, because its first line (`PRI * HTTP/2.0`) has
            // the form of a request line.
            request.set_method(b"PRI");
            request.set_target(b"*");
            self.http = Http::Request;
            return;
        }
        if PREFACE.starts_with(self.request.filled()) {
            return;
        }
        let parsed = parse_request(self.request.filled(), max_headers, request, &mut Connection::default());
        self.http = match parsed {
            Parsed::Complete(_) => Http::Request,
            Parsed::Partial if self.is_request_full() && starts_like_request(self.request.filled()) => {
                Http::TooLarge
            }
            Parsed::Partial => Http::Undecided,
            Parsed::Invalid(..) if request.defect == Some(Defect::TooManyHeaders) => Http::TooLarge,
            Parsed::Invalid(..) => Http::Other,
        };
        if self.http != Http::Request {
            request.clear();
        }
    }

    /// Returns whether the client's bytes are an HTTP request head. If there are too few bytes to decide,
    /// returns `false` and makes the current rule wait for more.
    pub fn is_http(&self) -> bool {
        if self.http == Http::Undecided {
            self.unsettle();
        }
        self.has_request()
    }

    /// Returns whether an HTTP request head has been parsed. Unlike [`Self::is_http`], this makes no rule wait.
    pub(crate) fn has_request(&self) -> bool {
        self.http == Http::Request
    }

    /// Returns whether the client has sent an HTTP request head that exceeds a limit.
    pub(crate) fn has_oversized_request(&self) -> bool {
        self.http == Http::TooLarge
    }
}

/// Returns whether `bytes`, which the HTTP parser has not rejected, have a whole request line or the start of a URL.
/// A long line of any other text protocol is not rejected either.
fn starts_like_request(bytes: &[u8]) -> bool {
    let text = bytes.trim_ascii_start();
    let mut words = text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let has_url = words.nth(1).is_some_and(|target| {
        target.starts_with(b"/") || target.get(..4).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"http"))
    });
    has_url || text.contains(&b'\n')
}
