//! Reads a message's [`Document`] beyond the ordinary view, up to `tune.bufsize.large`.
//!
//! The payload passes through the sender's regular buffer into the document. Afterwards it is put back into a buffer of
//! just its size, from which it is forwarded like any other body. The regular buffer returns when that is done.

use super::Run;
use super::buffering::Buffered;
use super::origin::{Peer, Source};
use crate::model::exchange::Document;
use lb_wire::clock;
use lb_wire::http::End;
use lb_wire::http::h1::{Body, Progress, chunk_header, write_trailers};
use lb_wire::http::message::Framing;
use lb_wire::net::Buffer;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The error for a document that does not fit beside the others of the process.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NoRoom;

/// Moves the payload of a body from a read buffer into a document.
struct Reader {
    framing: Framing,
    /// The decoder's state after the last byte of the document. The framing after that byte stays in the buffer.
    body: Body,
    document: Box<Document>,
    limit: usize,
}

impl Reader {
    fn new(framing: Framing, limit: usize) -> Self {
        Self { framing, body: Body::new(framing), document: Box::default(), limit }
    }

    /// Takes the payload in `buffer`. Returns the outcome, or `None` if more data should be read.
    fn take(&mut self, buffer: &mut Buffer) -> Result<Option<Buffered>, NoRoom> {
        let mut body = self.body;
        let mut offset = 0;
        loop {
            let before = body;
            match body.step(buffer.slice(offset..buffer.len())) {
                Ok(Progress::Skip(length)) => offset += length,
                Ok(Progress::Data(mut length)) => {
                    let room = self.limit - self.document.payload().len();
                    if room == 0 {
                        return Ok(Some(Buffered::Partial));
                    }
                    if length > room {
                        // Repeat the step with only the payload that fits, which cannot fail.
                        length = room;
                        body = before;
                        _ = body.step(buffer.slice(offset..offset + length));
                    }
                    if !self.document.append(buffer.slice(offset..offset + length), self.limit) {
                        return Err(NoRoom);
                    }
                    buffer.consume(offset + length);
                    offset = 0;
                    self.body = body;
                }
                Ok(Progress::End(lines, _)) => {
                    let trailers = write_trailers(buffer.slice(offset..offset + lines), &mut Vec::new());
                    return Ok(Some(if trailers.is_ok() { Buffered::Complete } else { Buffered::Malformed }));
                }
                Ok(Progress::More) if !buffer.is_full() => return Ok(None),
                Ok(Progress::More) | Err(_) => return Ok(Some(Buffered::Malformed)),
            }
        }
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut impl End,
        buffer: &mut Buffer,
    ) -> Poll<Result<Buffered, NoRoom>> {
        loop {
            if let Some(outcome) = self.take(buffer).transpose() {
                return Poll::Ready(outcome);
            }
            match ready!(from.poll_read(cx, buffer.space())) {
                Ok(0) if self.body.ends_at_close() => return Poll::Ready(Ok(Buffered::Complete)),
                Ok(0) => return Poll::Ready(Ok(Buffered::Ended)),
                Ok(length) => buffer.advance(length),
                Err(_) => return Poll::Ready(Ok(Buffered::Failed)),
            }
        }
    }

    /// Puts the payload back before the bytes in `buffer`, which is replaced if it is too small. Chunks become one.
    fn finish(mut self, buffer: &mut Buffer) -> Box<Document> {
        let payload = self.document.payload();
        let mut header = Vec::new();
        if self.framing == Framing::Chunked && !payload.is_empty() {
            let missing = usize::try_from(self.body.left_of_chunk().unwrap_or(0)).unwrap_or(usize::MAX);
            chunk_header(missing.saturating_add(payload.len()), &mut header);
        }

        let size = header.len() + payload.len() + buffer.len();
        let buffer_size = (size > buffer.capacity()).then_some(size);
        let mut whole = Buffer::new(size.max(buffer.capacity()));
        for part in [header.as_slice(), payload, buffer.filled()] {
            whole.fill(part);
        }
        *buffer = whole;
        self.document.buffer_size = buffer_size;
        self.document
    }
}

impl Run<'_> {
    /// Reads the request's document. Returns `Partial` if it exceeds `tune.bufsize.large`.
    ///
    /// `timeout` applies to each `tune.bufsize` bytes, so that a client need not be faster than for the ordinary view.
    pub(super) async fn read_document(&mut self, timeout: Option<Duration>) -> Result<Buffered, NoRoom> {
        let framing = self.exchange.request.framing;
        let bufsize = self.client.plan.bufsize;
        let limit = self.client.plan.large_bufsize;
        if matches!(framing, Framing::Length(length) if length > limit as u64) {
            return Ok(Buffered::Partial);
        }

        let mut reader = Reader::new(framing, limit);
        let mut renewal_size = 0;
        let outcome = poll_fn(|cx| {
            if let Poll::Ready(outcome) = reader.poll(cx, &mut self.client.link, &mut self.work.client) {
                return Poll::Ready(outcome);
            }
            let size = reader.document.payload().len();
            if size >= renewal_size {
                renewal_size = size + bufsize;
                self.client.deadline.after(clock::now(), timeout);
            }
            if self.client.deadline.poll(cx) { Poll::Ready(Ok(Buffered::TimedOut)) } else { Poll::Pending }
        })
        .await;
        self.exchange.inspection.document = Some(reader.finish(&mut self.work.client));
        outcome
    }

    /// Implements `use-large-buffer`: reads a body of any type up to `tune.bufsize.large`, or until `at_least` bytes have
    /// arrived unless that is 0. The deadline of the wait for the ordinary view keeps running.
    pub(super) async fn read_large_body(&mut self, at_least: usize) -> Result<Buffered, NoRoom> {
        let mut reader = Reader::new(self.exchange.request.framing, self.client.plan.large_bufsize);
        let enough = if at_least == 0 { reader.limit } else { at_least.min(reader.limit) };
        let outcome = poll_fn(|cx| match reader.poll(cx, &mut self.client.link, &mut self.work.client) {
            Poll::Pending if reader.document.payload().len() >= enough => Poll::Ready(Ok(Buffered::Partial)),
            Poll::Pending if self.client.deadline.poll(cx) => Poll::Ready(Ok(Buffered::TimedOut)),
            polled => polled,
        })
        .await;
        self.exchange.inspection.document = Some(reader.finish(&mut self.work.client));
        outcome
    }

    /// Like [`Self::read_large_body`], for the response from `source`. The request's body keeps flowing to the origin.
    pub(super) async fn read_large_response(
        &mut self,
        at_least: usize,
        source: &mut Source,
    ) -> Result<Buffered, NoRoom> {
        let framing = match &*source {
            Source::Server(server) => server.framing,
            Source::Local(_) => Framing::UntilClose,
        };
        let mut reader = Reader::new(framing, self.client.plan.large_bufsize);
        let mut enough = if at_least == 0 { reader.limit } else { at_least.min(reader.limit) };
        // The stream of an HTTP/2 or FastCGI server can stay open after the last announced byte.
        if let Framing::Length(length) = self.exchange.response.framing {
            enough = enough.min(usize::try_from(length).unwrap_or(usize::MAX));
        }

        let outcome = poll_fn(|cx| match self.poll_large_response(cx, &mut reader, source) {
            Poll::Pending if reader.document.payload().len() >= enough => Poll::Ready(Ok(Buffered::Partial)),
            Poll::Pending if self.client.deadline.poll(cx) => Poll::Ready(Ok(Buffered::TimedOut)),
            polled => polled,
        })
        .await;
        let mut document = reader.finish(&mut self.work.server);
        document.is_large_buffer = true;
        self.exchange.inspection.large_response = Some(document);
        outcome
    }

    fn poll_large_response(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut Reader,
        source: &mut Source,
    ) -> Poll<Result<Buffered, NoRoom>> {
        let link = &mut self.client.link;
        let work = &mut *self.work;
        let exchange = &mut self.exchange;
        // An upload stores its error, and reports it again when the response is relayed.
        match source {
            Source::Server(server) => {
                let from = &mut server.upstream.io;
                _ = server.upload.poll_upload(cx, exchange, link, &mut work.client, from);
                let polled = reader.poll(cx, from, &mut work.server);
                match polled {
                    Poll::Pending => from.acknowledge(),
                    Poll::Ready(Ok(Buffered::Failed)) => server.mark_truncated(),
                    Poll::Ready(_) => {}
                }
                polled
            }
            Source::Local(local) => loop {
                if let Some(upload) = &mut local.upload {
                    _ = upload.poll_upload(cx, exchange, link, &mut work.client, &mut local.body);
                }
                let polled = reader.poll(cx, &mut local.body, &mut work.server);
                if polled.is_ready() || !local.body.drive(cx, exchange) {
                    break polled;
                }
            },
        }
    }

    /// Keeps the large buffer of a response from outliving its exchange.
    #[cold]
    pub(super) fn end_large_response(&mut self) {
        let document = self.exchange.inspection.large_response.take();
        if document.is_some_and(|document| document.buffer_size.is_some()) {
            self.work.server = Buffer::new(self.client.plan.bufsize);
        }
    }

    /// Returns whether a document's buffer replaces the client's regular one.
    #[inline]
    pub(super) fn holds_long_document(&self) -> bool {
        let document = self.exchange.inspection.document.as_ref();
        document.is_some_and(|document| document.buffer_size.is_some())
    }

    /// Frees a long document, and restores the client's regular buffer. Returns `false` instead if the unprocessed bytes
    /// do not fit in that, or if the client's buffer is not a document's.
    #[cold]
    pub(super) fn release_document(&mut self) -> bool {
        let bufsize = self.client.plan.bufsize;
        let buffer = &mut self.work.client;
        let buffer_size =
            self.exchange.inspection.document.as_ref().and_then(|document| document.buffer_size);
        if buffer_size != Some(buffer.capacity()) || buffer.len() > bufsize {
            return false;
        }
        let mut regular = Buffer::new(bufsize);
        regular.fill(buffer.filled());
        *buffer = regular;
        self.exchange.inspection.document = None;
        true
    }

    /// Keeps the buffer of a long document from outliving its exchange.
    #[cold]
    pub(super) fn end_document(&mut self) {
        if !self.release_document() {
            // Unprocessed bytes are lost, so the start of the next request is unknown.
            self.work.client = Buffer::new(self.client.plan.bufsize);
            self.close = true;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::serve::http::exchange::buffering::{copy_payload, scan_body};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn reading_a_document_preserves_the_body_and_the_next_request(
            chunks in proptest::collection::vec("[a-z]{1,90}", 1..20),
            read_size in 1..40_usize,
            limit in 1..1500_usize,
        ) {
            let mut sent: String = chunks.iter().map(|chunk| format!("{:x}\r\n{chunk}\r\n", chunk.len())).collect();
            sent.push_str("0\r\nx: y\r\n\r\nNEXT");
            let expected = chunks.concat().into_bytes();

            let mut unread = sent.as_bytes();
            let mut buffer = Buffer::new(32);
            let mut reader = Reader::new(Framing::Chunked, limit);
            let outcome = loop {
                if let Some(outcome) = reader.take(&mut buffer).unwrap() {
                    break outcome;
                }
                let length = buffer.fill(&unread[..read_size.min(unread.len())]);
                unread = &unread[length..];
            };
            let document = reader.finish(&mut buffer);
            if expected.len() <= limit {
                prop_assert_eq!(outcome, Buffered::Complete);
                prop_assert_eq!(document.payload(), expected.as_slice());
            } else {
                prop_assert_eq!(outcome, Buffered::Partial);
            }

            let mut all = Buffer::new(2 * sent.len());
            all.fill(buffer.filled());
            all.fill(unread);
            let mut forwarded = Vec::new();
            copy_payload(Framing::Chunked, &all, &mut forwarded);
            prop_assert_eq!(forwarded, expected);
            let length = scan_body(&mut Body::new(Framing::Chunked), &all).unwrap().unwrap();
            prop_assert_eq!(&all.filled()[length..], b"NEXT".as_slice());
        }
    }
}
