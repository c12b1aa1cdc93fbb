//! Writes response heads in the client's protocol, and closes its connection.

use crate::base::table::Tracked;
use crate::model::exchange::{Cause, Phase};
use crate::serve::http::exchange::{Run, Stop};
use lb_wire::clock;
use lb_wire::http::h1::{ConnectionHeader, FramingHeader, message_weight, write_framed};
use lb_wire::http::message::{Framing, Method, Response, Version};
use lb_wire::http::{HeaderId, Link};
use lb_wire::net::Fail;
use lb_wire::sessions::KillWatch;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Maximum time for which a closing connection's input is discarded.
const LINGER_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum number of reads that discard a closing connection's input.
const MAX_LINGER_READS: u32 = 64;

impl Run<'_> {
    /// Writes the response head for the client and returns the framing of its body.
    pub(super) fn write_response_head(&mut self) -> Framing {
        let is_draining = self.is_draining();
        let response = &mut self.exchange.response;
        let (mut framing_header, mut body) = FramingHeader::of_response(response, self.original_method);
        // If a rule changed the method to HEAD, an empty body must not pass for the whole resource. The close shows the
        // client that the announced body is missing.
        if body == Framing::None
            && self.exchange.request.method() == Method::Head
            && framing_header == FramingHeader::Length(0)
            && !self.client.link.is_multiplexed()
            && let Some(length @ 1..) = announced_length(response)
        {
            framing_header = FramingHeader::Length(length);
            self.close = true;
        }
        // HTTP/1.0 has no chunked encoding (RFC 9112 6.1).
        if self.exchange.request.version == Version::Http10 {
            if framing_header == FramingHeader::Chunked {
                framing_header = FramingHeader::Silent;
                body = Framing::UntilClose;
            } else if framing_header == FramingHeader::Described {
                response.headers.remove_of(HeaderId::TransferEncoding);
            }
        }

        // A rule can close the client connection by setting `Connection: close`.
        self.close |= response.headers.take_close();
        // Close the connection if rules changed the final response's status to 1xx, because the client
        // would otherwise wait forever for a final response.
        self.close |= (body == Framing::UntilClose && !self.client.link.is_multiplexed())
            || response.status < 200
            || is_draining;
        self.close |= self.original_method == Method::Connect && self.connect_ends_connection();

        let header = self.client_connection_header();
        self.put_head(framing_header, header, body == Framing::None);
        body
    }

    /// Returns whether the response to a CONNECT request is the last one on the client's connection.
    #[cold]
    fn connect_ends_connection(&self) -> bool {
        let status = self.exchange.response.status;
        // After a 2xx response, the client treats the connection as a tunnel.
        if (200..300).contains(&status) {
            return true;
        }
        // Bytes that an HTTP/1 client has sent for a refused tunnel must not run as a request. NTLM and Negotiate need
        // the same connection for their next step, so their clients wait for the response.
        let is_authenticating = status == 407 && self.has_connection_auth && self.work.client.is_empty();
        !self.client.link.is_multiplexed() && !is_authenticating
    }

    /// Selects the response's `Connection` header from the request and response versions.
    fn client_connection_header(&self) -> ConnectionHeader {
        if self.exchange.response.headers.upgrades() {
            return ConnectionHeader::None;
        }
        let is_http10_client = self.exchange.request.version == Version::Http10;
        match (self.exchange.response.version, self.close) {
            (Version::Http10, true) => ConnectionHeader::None,
            (Version::Http10, false) => ConnectionHeader::KeepAlive,
            (Version::Http11 | Version::Http2, true) => ConnectionHeader::Close,
            (Version::Http11 | Version::Http2, false) if is_http10_client => ConnectionHeader::KeepAlive,
            (Version::Http11 | Version::Http2, false) => ConnectionHeader::None,
        }
    }

    /// Sends the response head on an HTTP/2 stream, or buffers it in `out` for HTTP/1. `ends` means
    /// that no body follows.
    pub(crate) fn put_head(&mut self, framing_header: FramingHeader, header: ConnectionHeader, ends: bool) {
        self.work.out.clear();
        match self.client.link.stream() {
            Some(stream) => stream.send_head(&self.exchange.response, framing_header, ends),
            None => {
                write_framed(&self.exchange.response, framing_header, header, &mut self.work.out);
                if let Some(cases) = &self.exchange.frontend.cases {
                    cases.apply(&mut self.work.out);
                }
            }
        }
    }

    /// Sends the 1xx response stored in `exchange.response` to the client.
    pub(crate) async fn send_interim(&mut self) -> Result<(), Fail> {
        self.put_head(FramingHeader::Silent, ConnectionHeader::None, false);
        self.exchange.bytes_out += self.exchange.response.head_size();
        self.send_out().await
    }

    /// Sends the 1xx response that a rule or filter has prepared, except to an HTTP/1.0 client, which does not
    /// support it. Ends the exchange if the write fails, because a partial head may have been sent.
    pub(crate) async fn send_hints(&mut self) -> Result<(), Stop> {
        self.exchange.response.set_head_size(self.exchange.response.counted_size());
        let mut has_failed = false;
        if self.exchange.request.version > Version::Http10 {
            has_failed = self.send_interim().await.is_err();
        }
        self.exchange.response.clear();
        if has_failed { Err(self.finish_aborted(Phase::Request)) } else { Ok(()) }
    }

    /// Sends `100 Continue` and removes `Expect`, so that the server does not send another.
    pub(crate) async fn send_continue(&mut self) -> Result<(), Fail> {
        self.connection.expect_continue = false;
        self.exchange.request.headers.remove_of(HeaderId::Expect);
        self.work.out.clear();
        self.client.link.put_continue(&mut self.work.out);
        // Count the response as HAProxy does, from the lengths of its status code and reason phrase.
        self.exchange.bytes_out += message_weight(3, "Continue".len());
        self.send_out().await
    }

    /// Sends the contents of `out` to the client.
    pub(crate) async fn send_out(&mut self) -> Result<(), Fail> {
        self.client.deadline.after(clock::now(), self.exchange.client_timeout());
        self.client.link.write_all(&self.work.out, &mut self.client.deadline).await
    }

    /// Keeps the connection open until a slow client has received the end of its last response.
    pub(crate) async fn finish_delivery(&mut self) {
        if let Link::Own(io) = &mut self.client.link
            && matches!(self.exchange.termination.cause, Cause::Normal | Cause::Local)
            && !self.exchange.frontend.options.nolinger
            && io.is_delivering()
        {
            // The exchange has ended, so it can no longer be listed or killed.
            self.client.deadline.watch(KillWatch::default());
            self.entry = None;
            io.finish_delivery(self.exchange.client_timeout()).await;
        }
    }

    /// Shuts down the write side and briefly keeps reading. Otherwise data still in flight would
    /// turn the close into a reset, and the client could lose the response (RFC 9112 9.6).
    pub(crate) async fn linger(&mut self) {
        // The client has its response and may send the next request, for which this one must no longer count.
        self.exchange.tracked = Tracked::default();
        let Link::Own(io) = &mut self.client.link else { return };
        // If the socket is full, `finish_delivery` completes the shutdown.
        if matches!(io.poll_finish(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_))) {
            return;
        }

        self.client.deadline.set(clock::now().checked_add(LINGER_TIMEOUT));
        for _ in 0..MAX_LINGER_READS {
            self.work.client.clear();
            match self.client.link.read(&mut self.work.client, &mut self.client.deadline).await {
                Ok(n) if n > 0 => {}
                _ => break,
            }
        }
        self.work.client.clear();
    }
}

/// Returns the value of the `Content-Length` header, which a response to HEAD has without a body.
#[cold]
fn announced_length(response: &Response) -> Option<u64> {
    std::str::from_utf8(response.headers.first_of(HeaderId::ContentLength)?).ok()?.parse().ok()
}
