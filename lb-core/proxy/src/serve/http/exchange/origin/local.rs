//! A response body that is produced inside lb. The relay reads it like a server's stream, whose EOF ends the body.

use super::Peer;
use super::applet::RunningApplet;
use crate::model::exchange::Exchange;
use crate::model::service::{PIECE, Pieces};
use crate::serve::http::relay::Pump;
use bytes::{Buf, Bytes};
use haproxy_cfg_parser::ByteString;
use lb_wire::http::End;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Number of reads after which the task yields. Neither these reads nor writes to a fast client ever block, so a long
/// body would otherwise starve the thread's other connections.
const READS_BEFORE_YIELD: u8 = 4;

/// The source of a response from a service or filter.
#[derive(Default)]
pub(crate) struct Local {
    pub(crate) body: LocalBody,
    /// The transfer of the request body to an applet.
    pub(crate) upload: Option<Box<Pump>>,
}

#[derive(Default)]
pub(crate) struct LocalBody {
    /// Bytes that have been produced but not read.
    pub(crate) ready: Bytes,
    /// `None` once the body is complete.
    producer: Option<Producer>,
    reads_since_yield: u8,
}

enum Producer {
    /// A service that generates its body piece by piece, such as the statistics page.
    Pieces(Box<dyn Pieces>),
    Applet(Box<RunningApplet>),
    /// Only trailers follow.
    Trailers(Arc<[u8]>),
}

impl Local {
    pub(crate) fn from_bytes(ready: Bytes) -> Self {
        Self { body: LocalBody { ready, producer: None, reads_since_yield: 0 }, upload: None }
    }

    pub(super) fn with_trailers(ready: Bytes, trailers: Arc<[u8]>) -> Self {
        Self {
            body: LocalBody { ready, producer: Some(Producer::Trailers(trailers)), reads_since_yield: 0 },
            upload: None,
        }
    }

    pub(super) fn pieces(pieces: Box<dyn Pieces>) -> Self {
        Self {
            body: LocalBody { producer: Some(Producer::Pieces(pieces)), ..LocalBody::default() },
            upload: None,
        }
    }

    pub(super) fn applet(mut running: Box<RunningApplet>, upload: Option<Box<Pump>>) -> Self {
        let ready = running.take_output();
        // An applet's `take_trailers` returns a copy, so the trailers remain for the relay.
        let is_finished = running.is_complete() && running.take_trailers().is_empty();
        let producer = if is_finished { None } else { Some(Producer::Applet(running)) };
        Self { body: LocalBody { ready, producer, reads_since_yield: 0 }, upload }
    }
}

impl LocalBody {
    /// Returns whether `ready` holds the rest of the body.
    pub(crate) fn is_complete(&self) -> bool {
        self.producer.is_none()
    }

    fn applet(&mut self) -> Option<&mut RunningApplet> {
        if let Some(Producer::Applet(running)) = &mut self.producer { Some(running) } else { None }
    }
}

impl Peer for LocalBody {
    const IS_LOCAL: bool = true;

    fn timeout(&mut self) -> Option<std::time::Duration> {
        self.applet()?.timeout()
    }

    fn complete_body(&mut self) -> Option<&mut Bytes> {
        match self.producer {
            None | Some(Producer::Trailers(_)) => Some(&mut self.ready),
            Some(Producer::Pieces(_) | Producer::Applet(_)) => None,
        }
    }

    fn drive(&mut self, cx: &mut Context<'_>, exchange: &mut Exchange) -> bool {
        if !self.ready.is_empty() {
            return false;
        }
        let Some(running) = self.applet() else { return false };
        let has_progressed = running.step(cx, exchange);
        self.ready = running.take_output();
        has_progressed
    }
}

/// Makes the body an endpoint of the relay: reads return the response body, and writes pass the request to an applet.
impl End for LocalBody {
    fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            if self.ready.is_empty() {
                match &mut self.producer {
                    None | Some(Producer::Trailers(_)) => return Poll::Ready(Ok(0)),
                    Some(Producer::Applet(running)) => return running.poll_read(cx, space),
                    Some(Producer::Pieces(pieces)) => {
                        let mut piece = String::with_capacity(2 * PIECE);
                        if !pieces.next(&mut piece) {
                            self.producer = None;
                        }
                        self.ready = Bytes::from(ByteString::from(piece).into_bytes());
                    }
                }
            }

            // The count wraps to 0 when the task is due to yield.
            self.reads_since_yield = (self.reads_since_yield + 1) % (READS_BEFORE_YIELD + 1);
            if self.reads_since_yield == 0 {
                // Unlike waking the task directly, this lets the runtime poll the sockets first.
                _ = pin!(tokio::task::yield_now()).poll(cx);
                return Poll::Pending;
            }
            if !self.ready.is_empty() {
                let length = self.ready.len().min(space.len());
                self.ready.copy_to_slice(&mut space[..length]);
                return Poll::Ready(Ok(length));
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.applet() {
            Some(running) => running.poll_write_vectored(cx, parts),
            None => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    /// Does nothing, because there is no TCP connection on which to send an ACK.
    fn acknowledge(&self) {}

    fn take_trailers(&mut self) -> Vec<u8> {
        if let Some(Producer::Trailers(trailers)) = &self.producer {
            return trailers.to_vec();
        }
        self.applet().map(RunningApplet::take_trailers).unwrap_or_default()
    }

    fn finish(&mut self, trailers: &[u8]) {
        if let Some(running) = self.applet() {
            running.finish(trailers);
        }
    }
}
