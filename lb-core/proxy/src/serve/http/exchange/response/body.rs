//! The relay of a response body through the filters, alongside the rest of the request body.
//!
//! Two [`Pump`]s are polled together: `download` copies the response body to the client, and `upload` copies the request
//! body to the *peer*, which is a server or a local service. Most of this file decides which timeout applies while both
//! are blocked, and which side is blamed if the transfer ends early.

use crate::base::table::Event;
use crate::model::exchange::{Cause, Phase};
use crate::model::filter::{Side, TrailerFilter};
use crate::model::proxy::deliveries::Delivery;
use crate::model::server::RequestKey;
use crate::serve::delivery::MIN_WAIT;
use crate::serve::ending::{Ending, count_upstream};
use crate::serve::http::exchange::Run;
use crate::serve::http::exchange::departure::MAX_HALF_CLOSE_DELAY;
use crate::serve::http::exchange::origin::{Peer, Source, aborts_on_close};
use crate::serve::http::relay::{FilteredBody, Pump, PumpError, Waiting, use_chunks};
use crate::upstream::judgement::record_abandoned;
use lb_wire::clock;
use lb_wire::http::h1::FramingHeader;
use lb_wire::http::message::{Framing, Version};
use lb_wire::http::{HeaderId, Link};
use lb_wire::sessions::Stage;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

/// Result of relaying a response.
pub(super) struct Relayed {
    /// Framing of the body as it was sent to the client.
    pub(super) framing: Framing,
    /// Whether the response is complete and nothing failed.
    pub(super) is_complete: bool,
    /// Whether a normal close could hide from the client that the body is incomplete.
    pub(super) needs_reset: bool,
    /// Whether a server has sent its whole response, and then accepted no more of the request until its timeout.
    pub(super) is_upload_stalled: bool,
}

/// The directions of the relay that need no more polling.
struct Finished {
    upload: bool,
    download: bool,
}

/// The side to which an inactivity timeout applies.
#[derive(Clone, Copy)]
enum Party {
    Client,
    /// The server or local service.
    Peer,
}

/// Reason why a body transfer ended early.
enum Abort {
    /// The response transfer failed.
    DownloadFailed(PumpError),
    /// Forwarding the rest of the request body failed.
    UploadFailed(PumpError),
    /// The client disconnected while the server was sending nothing.
    ClientClosed,
    /// The inactivity timeout of this side expired.
    TimedOut(Party),
    /// The exchange was killed from outside its task, for example by `shutdown session`.
    Killed,
}

impl Run<'_> {
    /// Passes the response head to the filters. Returns those that also process the body, if any, after they have
    /// received the bytes that arrived with the head.
    #[inline(never)]
    pub(super) fn filter_response(
        &mut self,
        cx: &mut Context<'_>,
        source: &mut Source,
    ) -> Option<Box<FilteredBody>> {
        let exchange = &mut self.exchange;
        let buffer = &mut self.work.server;
        let bufsize = self.client.plan.bufsize;
        let pipeline = exchange.filter_head(Side::Response)?;
        if exchange.response.framing == Framing::None {
            return None;
        }

        let response = &mut exchange.response;
        if pipeline.rewrites() {
            response.framing = use_chunks(&mut response.headers);
            if exchange.request.version == Version::Http10 || response.version == Version::Http10 {
                response.headers.remove_of(HeaderId::TransferEncoding);
                response.framing = Framing::UntilClose;
            }
        }

        match source {
            Source::Server(server) => {
                let body = FilteredBody::new(server.framing, pipeline, bufsize);
                Some(body.prefilled(cx, exchange, &mut server.upstream.io, buffer))
            }
            Source::Local(local) => {
                let (_, framing) = FramingHeader::of_response(response, self.original_method);
                if framing == Framing::None {
                    return None;
                }
                let body = FilteredBody::new(Framing::UntilClose, pipeline, bufsize);
                Some(body.prefilled(cx, exchange, &mut local.body, buffer))
            }
        }
    }

    /// Sends the response head, and the body that `peer` sends with `framing`.
    pub(super) async fn relay_response<P: Peer>(
        &mut self,
        peer: &mut P,
        framing: Framing,
        upload: &mut Pump,
        filters: Option<Box<FilteredBody>>,
    ) -> Relayed {
        let client_framing = self.write_response_head();
        let is_rewritten = filters.as_ref().is_some_and(|filters| filters.rewrites());
        let head = std::mem::take(&mut self.work.out);
        let mut download =
            Pump::new(framing, self.client.link.needs_chunks(client_framing), head, clock::now());
        download.drops_trailers =
            self.exchange.frontend.extras.as_ref().is_some_and(|extras| extras.drops_trailers);
        if matches!(framing, Framing::Chunked | Framing::UntilClose)
            && let Some(screen) = &self.exchange.inspection.response_screen
        {
            download.trailers.set_filter(TrailerFilter::of_profile(screen));
        }
        // The client expects no body if rules changed the request method or the response status.
        if client_framing == Framing::None && framing != Framing::None {
            download.skip_data();
        }
        if let Some(filters) = filters {
            download.set_filters(filters);
        } else if peer.complete_body().is_some() && download.is_verbatim() && self.work.server.is_empty() {
            download.is_direct = true;
        } else if P::IS_LOCAL {
            // Fetch the start of the body now, so that it can be sent in one write with the head.
            poll_fn(|cx| {
                download.read_ahead(cx, peer, &mut self.work.server);
                Poll::Ready(())
            })
            .await;
        } else if self.work.server.is_filled_to_end() && !self.client.link.is_multiplexed() {
            // A multiplexed connection collects the pieces of a body by itself.
            poll_fn(|cx| {
                download.read_further(cx, peer, &mut self.work.server);
                Poll::Ready(())
            })
            .await;
        } else if framing == Framing::UntilClose
            && let Framing::Length(length) = client_framing
        {
            download.is_announced_long = length > 2 * self.work.server.capacity() as u64 && peer.is_engine();
        }

        self.set_stage(Stage::Data);
        let mut finished = Finished { upload: upload.is_done(), download: false };
        let outcome =
            poll_fn(|cx| self.poll_bodies(cx, peer, upload, &mut download, client_framing, &mut finished))
                .await;
        self.exchange.bytes_in += upload.take_uncounted();
        self.exchange.bytes_out += self.exchange.response.head_size() + download.counted_size;
        if self.exchange.filters.is_some() {
            let connection = &mut self.exchange.server_connection;
            connection.request_growth = upload.growth();
            connection.response_growth = download.growth();
        }

        let was_aborted = matches!(
            outcome,
            Err(Abort::DownloadFailed(PumpError::Aborted)
                | Abort::UploadFailed(PumpError::Aborted)
                | Abort::TimedOut(_)
                | Abort::Killed)
        );
        let response = &self.exchange.response;
        // The origin marks the end of its body, but the client sees only a close, and could not detect a truncation.
        let is_end_unmarked = client_framing == Framing::UntilClose
            && (response.framing != client_framing || response.version == Version::Http2);
        let relayed = Relayed {
            framing: client_framing,
            is_complete: outcome.is_ok() && download.is_done(),
            needs_reset: (P::IS_LOCAL || was_aborted || is_rewritten || is_end_unmarked)
                && !download.is_done(),
            is_upload_stalled: matches!(outcome, Err(Abort::TimedOut(Party::Peer)))
                && !P::IS_LOCAL
                && download.is_done(),
        };

        self.close |= (outcome.is_err() || !upload.is_done()) && !relayed.is_upload_stalled;
        // gRPC requires `TE`. The status also counts if the client of a bidirectional call leaves after receiving it.
        let may_be_call = self.exchange.request.headers.may_have([HeaderId::Te]);
        if !P::IS_LOCAL && (download.grpc_status.is_some() || (may_be_call && download.is_done())) {
            self.record_grpc_end(download.grpc_status);
        }
        if let Err(abort) = outcome {
            // The next exchange would otherwise inherit a large buffer, which no limit counts.
            download.restore_buffer(&mut self.work.server);
            if !P::IS_LOCAL
                && matches!(abort, Abort::ClientClosed | Abort::DownloadFailed(PumpError::WriteFailed))
            {
                self.record_client_disconnect(upload, &download);
            }
            self.record_abort(abort, download.is_done());
        }
        self.work.out = download.into_head();
        relayed
    }

    /// Relays both bodies until both are complete, since an origin may respond before reading the whole request.
    #[inline]
    fn poll_bodies<P: Peer>(
        &mut self,
        cx: &mut Context<'_>,
        peer: &mut P,
        upload: &mut Pump,
        download: &mut Pump,
        client_framing: Framing,
        finished: &mut Finished,
    ) -> Poll<Result<(), Abort>> {
        let link = &mut self.client.link;
        let work = &mut *self.work;
        let exchange = &mut self.exchange;
        let bufsize = self.client.plan.bufsize;
        work.ensure_buffers(bufsize);

        loop {
            if let Some(body) = peer.complete_body()
                && download.is_direct
            {
                let polled = download.poll_direct(cx, body, link);
                download.is_direct = polled.map_err(Abort::DownloadFailed)?.is_pending();
            }
            if !(finished.download || P::IS_LOCAL && download.is_direct) {
                let polled = download.relay(cx, exchange, peer, &mut work.server, link);
                finished.download = polled.map_err(Abort::DownloadFailed)?.is_ready();
            }
            if !finished.upload {
                match upload.poll_upload(cx, exchange, link, &mut work.client, peer) {
                    // A failed upload ends a local response at once, because an applet would wait for the rest forever.
                    Poll::Ready(Err(error))
                        if P::IS_LOCAL || finished.download || matches!(error, PumpError::Aborted) =>
                    {
                        return Poll::Ready(Err(Abort::UploadFailed(error)));
                    }
                    Poll::Ready(Err(PumpError::ReadFailed)) => return Poll::Ready(Err(Abort::ClientClosed)),
                    // Relay what the server has sent even if the client has cut its body short.
                    polled => finished.upload = polled.is_ready(),
                }
            }
            // An applet runs in this task, so poll it, and repeat while it makes progress.
            if !peer.drive(cx, exchange) {
                break;
            }
        }

        // After a local response on a stream, the rest of the upload can be ignored, because no request follows it.
        if finished.download && (finished.upload || (P::IS_LOCAL && link.is_multiplexed())) {
            return Poll::Ready(Ok(()));
        }
        // The server has signalled that it needs no more of the request body, so pass that on to the client.
        if finished.download
            && let Some(stream) = link.stream()
            && peer.has_declined_body(cx)
        {
            stream.decline_body();
            return Poll::Ready(Ok(()));
        }
        if finished.download
            && client_framing == Framing::UntilClose
            && let Link::Own(io) = &mut *link
        {
            // Half-close, because the client may wait for the end of the response before it continues its upload.
            // Ignore a failure, which the upload's next read reports.
            let _ = io.poll_finish(cx);
        }

        // While the origin sends nothing, lb writes nothing to the client, so no write error can reveal a
        // disconnect. Poll the client connection instead.
        let watches_client =
            finished.upload || (upload.waiting == Waiting::Write && (P::IS_LOCAL || link.is_multiplexed()));
        let is_close_an_abort = !P::IS_LOCAL && exchange.backend.as_deref().is_some_and(aborts_on_close);
        // An HTTP/1 client that has its whole response may close before the server ends its stream.
        let framing =
            if client_framing == Framing::None { exchange.response.framing } else { client_framing };
        let has_whole_response =
            !P::IS_LOCAL && !link.is_multiplexed() && download.has_written_length(framing);
        if watches_client && !has_whole_response && download.waiting == Waiting::Read {
            // Abort after a truncated upload, because the server may wait for the rest instead of responding.
            if upload.is_truncated() {
                return Poll::Ready(Err(Abort::ClientClosed));
            }
            if self.poll_client_gone(cx, is_close_an_abort) {
                let continues = self.forward_half_close(cx, peer, download);
                if !continues {
                    return Poll::Ready(Err(Abort::ClientClosed));
                }
            } else if !P::IS_LOCAL && self.has_new_close() {
                self.record_close_in_body(upload, download);
            }
        }

        let last_progress = download.last_progress.max(upload.last_progress);
        let (timeout, party) = self.body_timeout(peer, upload, download, finished);
        let is_throttled = download.is_throttled() || (!finished.upload && upload.is_throttled());
        let deadline = &mut self.client.deadline;
        deadline.after(last_progress, if is_throttled { None } else { timeout });
        if deadline.poll(cx) {
            let abort = if deadline.was_killed() { Abort::Killed } else { Abort::TimedOut(party) };
            return Poll::Ready(Err(abort));
        }

        self.work.release_idle_buffers(bufsize);
        let exchange = &mut self.exchange;
        exchange.bytes_in += upload.take_uncounted();
        self.meter.update(exchange, exchange.bytes_in, exchange.bytes_out + download.counted_size);
        exchange.poll_filters(cx, last_progress);
        Poll::Pending
    }

    /// Returns the inactivity timeout that applies, and the side that is blamed if it expires.
    #[inline]
    fn body_timeout<P: Peer>(
        &self,
        peer: &mut P,
        upload: &Pump,
        download: &Pump,
        finished: &Finished,
    ) -> (Option<Duration>, Party) {
        let origin_timeout = match &self.exchange.backend {
            Some(backend) => self.exchange.server_timeout(backend),
            None => peer.timeout(),
        };
        let origin = (origin_timeout, Party::Peer);
        let client = (self.exchange.client_timeout(), Party::Client);

        if finished.download {
            let waits_for_server = !P::IS_LOCAL && upload.waiting == Waiting::Write;
            return if waits_for_server { origin } else { client };
        }
        match download.waiting {
            Waiting::Write => client,
            // Both the peer and the client have more to send, so the shorter timeout applies. Zero means no timeout.
            Waiting::Read if !finished.upload && upload.waiting == Waiting::Read => {
                std::cmp::min_by_key(origin, client, |(timeout, _)| {
                    timeout.filter(|time| !time.is_zero()).unwrap_or(Duration::MAX)
                })
            }
            Waiting::Read => origin,
        }
    }

    /// Passes the client's half-close on to the server during a close-delimited response, as HAProxy does with
    /// `option abortonclose`. Returns whether it did, in which case the response continues until the server closes.
    ///
    /// A filtered response is excluded, because a cache would store a body that the server cuts short as complete.
    #[cold]
    fn forward_half_close(&self, cx: &mut Context<'_>, peer: &mut impl Peer, download: &Pump) -> bool {
        !self.client_failed && download.is_unfiltered_until_close() && peer.half_close(cx)
    }

    /// Like [`Self::record_close`], during the response body.
    #[cold]
    fn record_close_in_body(&mut self, upload: &Pump, download: &Pump) {
        self.is_close_recorded = true;
        if download.last_progress.max(upload.last_progress).elapsed() < MAX_HALF_CLOSE_DELAY {
            return;
        }
        self.record_client_disconnect(upload, download);
        if self.exchange.server_connection.delivery == Some(Delivery::Stalled) {
            self.count_departure(Delivery::Stalled);
        }
    }

    /// Updates the server's latency and outlier statistics after the client has left during the body.
    #[cold]
    fn record_client_disconnect(&mut self, upload: &Pump, download: &Pump) {
        if self.exchange.server_connection.is_abandoned {
            return;
        }
        let is_waiting = upload.is_done() && download.waiting == Waiting::Read && !download.is_throttled();
        let since = download.last_progress.max(upload.last_progress);
        if is_waiting && since.elapsed() >= MIN_WAIT && !self.is_stream(download) {
            self.exchange.server_connection.delivery = Some(Delivery::Stalled);
        }

        let exchange = &self.exchange;
        let Some(backend) = &exchange.backend else { return };
        let Some(server) = &exchange.server else { return };
        let key = RequestKey::of(exchange);
        match exchange.response.framing {
            Framing::Length(_) if is_waiting => record_abandoned(backend, server, key, since),
            // A body without a length may be a stream of events, so a pause is not recorded as server latency.
            _ if is_waiting && download.received_size() == 0 => server.count_abandoned(key, since.elapsed()),
            _ => server.count_served(exchange),
        }
    }

    /// Returns whether the response is a stream, which pauses by design. It has no length, and either declares itself
    /// or has already continued long after its head.
    fn is_stream(&self, download: &Pump) -> bool {
        let response = &self.exchange.response;
        let content_type = response.headers.first_of(HeaderId::ContentType).unwrap_or_default();
        let is_declared =
            content_type.starts_with(b"text/event-stream") || content_type.starts_with(b"multipart/");
        let has_continued =
            self.exchange.times.response.is_some_and(|head| download.last_progress >= head + MIN_WAIT);
        !matches!(response.framing, Framing::Length(_)) && (is_declared || has_continued)
    }

    /// Sets the termination state and counters for an aborted response.
    fn record_abort(&mut self, outcome: Abort, is_response_sent: bool) {
        let phase = match outcome {
            Abort::UploadFailed(_) => Phase::Last,
            Abort::TimedOut(Party::Client) if is_response_sent => Phase::Last,
            _ => Phase::Data,
        };
        let is_server_error = matches!(
            outcome,
            Abort::DownloadFailed(PumpError::Truncated | PumpError::ReadFailed | PumpError::Malformed)
        );
        let cause = match outcome {
            Abort::DownloadFailed(PumpError::Truncated | PumpError::ReadFailed) => Cause::Server,
            Abort::DownloadFailed(PumpError::Malformed | PumpError::Aborted) => Cause::Proxy,
            Abort::DownloadFailed(PumpError::WriteFailed) | Abort::ClientClosed => Cause::Client,
            Abort::UploadFailed(PumpError::Malformed | PumpError::Aborted) => Cause::Proxy,
            Abort::UploadFailed(_) => Cause::Client,
            Abort::Killed => {
                Ending::forced(&self.client.deadline, phase).record(&mut self.exchange);
                return;
            }
            Abort::TimedOut(Party::Peer) => Cause::ServerTimeout,
            Abort::TimedOut(Party::Client) => Cause::ClientTimeout,
        };

        if cause == Cause::ServerTimeout {
            self.exchange.count_late_failure();
        }
        let has_broken_off = is_server_error && !self.has_cut_off_server && self.exchange.backend.is_some();
        if has_broken_off || cause == Cause::ServerTimeout {
            self.exchange.count_tracked(&[(Event::Failure, 1)]);
        }
        if has_broken_off {
            self.exchange.revoke_success();
            count_upstream(&self.exchange, |counters| counters.eresp.inc());
        }
        Ending::new(cause, phase).record(&mut self.exchange);
    }
}
