//! The request body: its transfer to the origin, or its disposal if nothing reads it.

use crate::model::filter::Side;
use crate::model::rule::Verdict;
use crate::serve::http::exchange::arrived::poll_fill;
use crate::serve::http::exchange::buffering::{Buffered, counted_size, drain_buffered, scan_body};
use crate::serve::http::exchange::{RequestBody, Run, Stop};
use crate::serve::http::relay::{FilteredBody, Pump, use_chunks};
use lb_wire::clock;
use lb_wire::http::HeaderId;
use lb_wire::http::h1::{Body, Progress};
use lb_wire::http::message::{Framing, Version};
use std::task::{Context, Poll, Waker};

/// A request body that passes through filters.
pub(crate) struct FilteredUpload {
    /// Framing of the body as the client sends it. The server may get a different framing if a filter
    /// rewrites the body.
    framing: Framing,
    /// The body's filters. `None` while the transfer to the server (`Pump`) owns them.
    pub(crate) body: Option<Box<FilteredBody>>,
}

impl Run<'_> {
    /// Passes the request head to the filters, and sets up filtering of the body if any filter needs it.
    #[inline(never)]
    pub(crate) fn filter_request(&mut self) {
        let framing = self.exchange.request.framing;
        let Some(pipeline) = self.exchange.filter_head(Side::Request) else { return };
        if framing == Framing::None {
            return;
        }

        if pipeline.rewrites() {
            self.exchange.request.framing = use_chunks(&mut self.exchange.request.headers);
        }
        let body =
            Some(FilteredBody::new(self.framing_with_trailers(framing), pipeline, self.client.plan.bufsize));
        self.upload = Some(Box::new(FilteredUpload { framing, body }));
    }

    /// Returns whether the request cannot go to an HTTP/1 server. A rewritten body needs chunked encoding there,
    /// which HTTP/1.0 lacks.
    #[inline]
    pub(crate) fn cannot_use_http1(&self) -> bool {
        self.exchange.request.version == Version::Http10
            && self
                .upload
                .as_ref()
                .and_then(|upload| upload.body.as_ref())
                .is_some_and(|body| body.rewrites())
    }

    /// Applies the verdict with which a filter has aborted the request body, if there is one.
    pub(crate) fn apply_abort_verdict(&mut self) -> Result<(), Stop> {
        let Some(verdict) = self.exchange.take_abort_verdict() else { return Ok(()) };
        self.close = true;
        Err(match verdict {
            Verdict::Reply(reply) => self.reply(reply),
            verdict => self.reject(&verdict),
        })
    }

    /// Returns the framing of the request body as the client sends it.
    pub(crate) fn request_framing(&self) -> Framing {
        self.upload.as_ref().map_or(self.exchange.request.framing, |upload| upload.framing)
    }

    /// Returns the framing with which to read the request body so that its trailers are received too.
    ///
    /// On an HTTP/2 or HTTP/3 stream, trailers can follow a body that has a `Content-Length`. Such a body is read to
    /// the end of the stream, and the stream verifies the length.
    pub(crate) fn framing_with_trailers(&self, framing: Framing) -> Framing {
        match framing {
            Framing::Length(_) => self.client.link.read_framing(framing),
            _ => framing,
        }
    }

    /// Returns whether the client has announced trailers after a body with a length, as HTTP/2 and HTTP/3 allow.
    #[inline]
    pub(crate) fn announces_trailers(&self) -> bool {
        let request = &self.exchange.request;
        matches!(request.framing, Framing::Length(_))
            && self.client.link.is_multiplexed()
            && request.headers.first_of(HeaderId::Trailer).is_some()
    }

    /// Returns whether the whole request body is buffered.
    fn is_body_buffered(&self) -> bool {
        let framing = self.request_framing();
        framing == Framing::None
            || matches!(scan_body(&mut Body::new(framing), &self.work.client), Ok(Some(_)))
    }

    /// Like [`Self::is_body_buffered`], but first reads what has arrived, such as a stream's data or a TLS record.
    pub(crate) fn has_body_arrived(&mut self) -> bool {
        let framing = self.request_framing();
        if self.body != RequestBody::Unread {
            return framing == Framing::None;
        }
        // A retry would need a third copy of the body, until the response arrives.
        if self.holds_long_document() {
            return false;
        }
        let mut cx = Context::from_waker(Waker::noop());
        let filled = poll_fill(&mut cx, &mut self.client.link, framing, &mut self.work.client);
        if self.client.link.is_multiplexed() {
            filled == Poll::Ready(Buffered::Complete)
        } else {
            self.is_body_buffered()
        }
    }

    /// Returns whether an HTTP/1 client has closed before the end of its body, and before forwarding has started.
    #[inline]
    pub(crate) fn is_body_truncated(&self) -> bool {
        self.client_half_closed
            && self.body == RequestBody::Unread
            && !self.client.link.is_multiplexed()
            && !self.is_body_buffered()
    }

    /// Counts the bytes that `upload` has consumed, and records whether they are none, part or all of the body.
    #[inline]
    pub(crate) fn record_upload(&mut self, upload: &mut Pump) {
        self.exchange.bytes_in += upload.take_uncounted();
        let (has_started, is_complete) = match &upload.filters {
            Some(filters) => filters.progress(),
            None => (upload.taken > 0, upload.is_done()),
        };
        self.body = if is_complete {
            RequestBody::Read
        } else if has_started {
            RequestBody::Partial
        } else {
            RequestBody::Unread
        };
    }

    /// Discards the request body if it is completely buffered, or else marks it to be drained after the response.
    /// Must be called before the response head is written, because it may decide to close the connection.
    #[inline]
    pub(crate) fn abandon_request_body(&mut self) {
        if self.request_framing() == Framing::None
            || matches!(self.body, RequestBody::Read | RequestBody::MustDrain(_))
        {
            return;
        }

        self.count_unread_body();
        if self.body == RequestBody::Partial {
            self.close = true;
            self.body = RequestBody::MustDrain(Body::new(self.request_framing()));
        } else if !drain_buffered(&mut Body::new(self.request_framing()), &mut self.work.client) {
            // A client that is waiting for `100 Continue` may never send its body, so close the connection
            // instead of waiting for it.
            self.close |= self.connection.expect_continue;
            self.body = RequestBody::MustDrain(Body::new(self.request_framing()));
        }
    }

    /// Ends an `upload` whose server has failed. Records how much of the body remains to be drained, so that the client
    /// connection can serve another request.
    #[cold]
    pub(crate) fn abandon_upload(&mut self, upload: &mut Pump) {
        if self.body == RequestBody::Partial
            && !self.client.link.is_multiplexed()
            && let Some(rest) = upload.abandon(&mut self.work.client)
        {
            self.connection.expect_continue = false;
            self.body = if rest.is_done() { RequestBody::Read } else { RequestBody::MustDrain(rest) };
        }
    }

    /// Adds the part of the body that has arrived to `bytes_in`, unless a transfer has counted it.
    #[cold]
    pub(super) fn count_unread_body(&mut self) {
        let framing = self.request_framing();
        if framing == Framing::None || self.body != RequestBody::Unread {
            return;
        }
        if self.client.link.is_multiplexed() {
            // A stream's data stays in its connection until it is read. Only the buffered bytes are counted, so
            // the outcome of the read does not matter.
            let mut cx = Context::from_waker(Waker::noop());
            _ = poll_fill(&mut cx, &mut self.client.link, framing, &mut self.work.client);
        }
        self.exchange.bytes_in += counted_size(framing, &self.work.client);
    }

    /// Reads and discards the rest of the request body. Returns `false` if its end cannot be
    /// reached.
    pub(crate) async fn skip_body(&mut self, mut body: Body) -> bool {
        loop {
            match body.step(self.work.client.filled()) {
                Ok(Progress::Skip(n) | Progress::Data(n)) => self.work.client.consume(n),
                Ok(Progress::End(lines, blank)) => {
                    self.work.client.consume(lines + blank);
                    return true;
                }
                Ok(Progress::More) if !self.work.client.is_full() => {
                    self.client.deadline.after(clock::now(), self.exchange.client_timeout());
                    match self.client.link.read(&mut self.work.client, &mut self.client.deadline).await {
                        Ok(n) if n > 0 => {}
                        _ => return false,
                    }
                }
                Ok(Progress::More) | Err(_) => return false,
            }
            if body.is_done() {
                return true;
            }
        }
    }
}
