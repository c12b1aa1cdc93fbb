//! Client role of HTTP/2: sending requests to a server and receiving its responses.

use super::connection::Connection;
use super::encode_request::{self, Tunnel};
use super::frame::{Code, DEFAULT_WINDOW, MAX_STREAM_ID, PREFACE, WINDOW_UPDATE, write_u32_frame};
use super::response::{NextFrame, ResponseBuilder};
use super::send::MAX_WINDOW_GROWTH;
use super::settings::Limits;
use super::stream::StreamState;
use crate::http::defect::Defect;
use crate::http::h1;
use crate::http::header::Headers;
use crate::http::message::{Method, Request, Response};
use std::collections::VecDeque;
use std::task::{Context, Poll};

/// Maximum number of unread response heads per stream, to bound a flood of 1xx responses.
const MAX_QUEUED_HEADS: usize = 16;
/// Maximum number of `Response` allocations that a connection keeps for reuse.
const MAX_SPARE_RESPONSES: usize = 4;

/// Reason why a stream received no response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unanswered {
    /// The stream was reset or its connection was lost.
    #[default]
    Lost,
    /// The server did not process the request, so it can be retried.
    Refused,
    /// The response is malformed.
    Malformed,
}

/// State of a request that lb has sent.
#[derive(Debug, Default)]
pub(super) struct SentRequest {
    /// The response heads that have arrived but have not been read. All but the last are informational (1xx).
    heads: VecDeque<Response>,
    tunnel: Tunnel,
    /// Whether the request method is HEAD.
    is_head: bool,
    /// Whether the final response head has arrived.
    pub(super) has_final_response: bool,
    /// Whether the server has reset the stream after its complete response.
    pub(super) is_body_declined: bool,
    /// The error to report if the stream is aborted before a response arrives.
    failure: Unanswered,
    /// The reason why the response is malformed.
    defect: Option<Defect>,
}

impl StreamState {
    /// Handles a reset by the peer. A complete response stays valid; only the rest of the request
    /// is abandoned.
    pub(super) fn on_reset(&mut self, code: u32) {
        self.local_ended = true;
        if self.remote_ended
            && let Some(request) = &mut self.sent_request
        {
            request.is_body_declined = true;
            self.wake_reader();
            self.wake_writer();
            return;
        }
        if code == Code::Refused as u32 {
            self.mark_refused();
        }
        self.abort();
    }

    /// Marks the request as unprocessed, so that it can be retried.
    fn mark_refused(&mut self) {
        if let Some(sent) = &mut self.sent_request {
            sent.failure = Unanswered::Refused;
        }
    }
}

impl Connection {
    /// Creates a client connection to a server and queues the preface.
    pub(super) fn to_server(limits: Limits) -> Self {
        let mut connection = Self::new(limits);
        connection.is_client = true;
        connection.awaits_preface = false;
        // Discard the SETTINGS that `new` has queued for the server role.
        connection.out.clear();
        connection.out.extend_from_slice(PREFACE);
        limits.write_for_server(connection.max_payload, &mut connection.out);
        connection
    }

    /// Creates the HTTP/2 state for a reverse HTTP connection that a server opened to lb. The server sends
    /// the connection preface, as a client normally would, but lb sends the requests.
    pub(super) fn from_server(limits: Limits) -> Self {
        let mut connection = Self::new(limits);
        connection.is_client = true;
        connection
    }

    /// Creates the HTTP/2 state for a reverse HTTP connection that lb opened. lb sends the connection
    /// preface, as a client normally would, but receives the requests.
    pub(super) fn to_client(limits: Limits) -> Self {
        let mut connection = Self::new(limits);
        connection.awaits_preface = false;
        connection.out.splice(0..0, PREFACE.iter().copied());
        connection
    }

    /// Returns whether the peer's initial SETTINGS frame has arrived.
    pub fn has_peer_settings(&self) -> bool {
        self.settings_received
    }

    /// Returns how many more streams can be opened now.
    pub fn room(&self) -> usize {
        let remaining_in_lifetime = match self.limits.total {
            0 => u32::MAX,
            total => total.saturating_sub(self.opened_streams),
        };
        if self.failed || self.goaway_stream_id.is_some() || self.last_stream_id >= MAX_STREAM_ID - 1 {
            return 0;
        }
        let concurrent = self.limits.streams.min(self.peer_settings.streams) as usize;
        concurrent.saturating_sub(self.streams.len()).min(remaining_in_lifetime as usize)
    }

    /// Returns `Ready` when the request may be sent. An upgrade request waits for the server's
    /// SETTINGS.
    pub(super) fn poll_ready(&mut self, slot: usize, cx: &Context<'_>, request: &Request) -> Poll<()> {
        match self.streams.get_mut(slot) {
            Some(state) if !self.settings_received && !state.is_aborted() && request.headers.upgrades() => {
                state.wait_to_read(cx);
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Allocates a stream slot for a request, or returns `None` if no stream can be opened.
    pub(super) fn open(&mut self) -> Option<usize> {
        if self.room() == 0 {
            return None;
        }
        self.opened_streams += 1;
        self.events.add(crate::protocol_counters::H2Event::StreamOpened);
        // The stream ID and the send window stay 0 until `send_request`, because IDs must be sent in ascending order.
        let mut state = StreamState::new(0, 0, self.limits.window, None, false);
        state.sent_request = Some(Box::default());
        Some(self.streams.insert(state))
    }

    /// Sends a request head; `ends_stream` means that the request has no body. Returns `false` only for an extended
    /// CONNECT request that is not a GET without a body, or that the server does not support. Any other failure returns
    /// `true`, and is reported by [`Self::poll_response`].
    pub(super) fn send_request(&mut self, slot: usize, request: &Request, ends_stream: bool) -> bool {
        let id = if self.last_stream_id == 0 { 1 } else { self.last_stream_id + 2 };
        let tunnel = Tunnel::from_request(request);
        // Protocol upgrades use extended CONNECT (RFC 8441 section 3). The server must support it, and reads
        // it as a GET without a body.
        if matches!(tunnel, Tunnel::Protocol(_))
            && !(ends_stream && request.method() == Method::Get && self.peer_settings.extended_connect)
        {
            return false;
        }
        let Some(state) = self.streams.get_mut(slot) else { return true };
        if self.goaway_stream_id.is_some() || self.failed || id > MAX_STREAM_ID {
            state.mark_refused();
            state.abort();
            return true;
        }

        let ends_stream = ends_stream && tunnel == Tunnel::None;
        state.id = id;
        state.send_window = self.peer_settings.window;
        state.local_ended = ends_stream;
        state.is_tunnel = tunnel != Tunnel::None;
        if let Some(sent) = &mut state.sent_request {
            sent.is_head = request.method() == Method::Head;
            sent.tunnel = tunnel.clone();
        }

        self.last_stream_id = id;
        self.ids.push((id, slot));
        self.write_block(id, ends_stream, |out| encode_request::request(request, &tunnel, out));
        self.wake_task();
        true
    }

    /// Polls for the next response head and stores it in `response`.
    pub(super) fn poll_response(
        &mut self,
        slot: usize,
        cx: &Context<'_>,
        response: &mut Response,
    ) -> Poll<Result<h1::Connection, Unanswered>> {
        let Some(state) = self.streams.get_mut(slot) else { return Poll::Ready(Err(Unanswered::Lost)) };
        let is_aborted = state.is_aborted();
        let Some(sent) = &mut state.sent_request else { return Poll::Ready(Err(Unanswered::Lost)) };
        let failure = sent.failure;
        let defect = sent.defect;
        let Some(mut head) = sent.heads.pop_front() else {
            if is_aborted {
                response.defect = defect;
                return Poll::Ready(Err(failure));
            }
            state.wait_to_read(cx);
            return Poll::Pending;
        };

        let is_connected = sent.tunnel == Tunnel::Connect && (200..300).contains(&head.status);
        let connection =
            h1::Connection { upgrade: head.status == 101 || is_connected, ..h1::Connection::default() };
        std::mem::swap(response, &mut head);
        if self.spare_responses.len() < MAX_SPARE_RESPONSES {
            head.clear();
            self.spare_responses.push(head);
        }
        Poll::Ready(Ok(connection))
    }

    /// Processes a header block from the server: a response head or trailers.
    pub(super) fn on_response_block(&mut self, id: u32, ends_stream: bool, block: &[u8]) -> Result<(), Code> {
        if id > self.last_stream_id || id.is_multiple_of(2) {
            return Err(Code::Protocol);
        }
        let expects_only_trailers =
            |state: &StreamState| state.sent_request.as_ref().is_none_or(|sent| sent.has_final_response);
        let slot = match self.find(id) {
            Some((slot, state)) if !state.is_aborted() && !expects_only_trailers(state) => slot,
            _ => return self.on_trailers(id, ends_stream, block),
        };

        let mut response = self.spare_responses.pop().unwrap_or_default();
        let mut builder = ResponseBuilder::default();
        let on_field = &mut |headers: &mut Headers, name, value| builder.on_field(headers, name, value);
        let decoded = self.decoder.decode(block, &mut response.headers, self.limits.head, on_field);
        let fits = decoded.map_err(|_| Code::Compression)?;

        let Some(state) = self.streams.get_mut(slot) else { return Ok(()) };
        let Some(sent) = &mut state.sent_request else { return Ok(()) };
        let finished = if !fits {
            Err(Defect::HeadTooLarge)
        } else if response.headers.len() > self.limits.headers {
            Err(Defect::TooManyHeaders)
        } else {
            builder.finish(&mut response, &sent.tunnel, sent.is_head, ends_stream)
        };
        let next_frame = match finished {
            Ok(next_frame) if sent.heads.len() < MAX_QUEUED_HEADS => next_frame,
            _ => {
                sent.failure = Unanswered::Malformed;
                sent.defect = finished.err();
                self.count_glitch()?;
                self.reset(id, Code::Protocol);
                return Ok(());
            }
        };

        sent.heads.push_back(response);
        if let NextFrame::Data(expected) = next_frame {
            sent.has_final_response = true;
            state.set_remaining_length(expected);
        }
        if ends_stream {
            state.on_end_stream(Vec::new());
        }
        state.wake_reader();
        Ok(())
    }

    /// Processes GOAWAY from the server. Streams above the frame's last stream ID were not processed, so
    /// their requests can be retried.
    pub(super) fn on_goaway(&mut self, payload: &[u8]) -> Result<(), Code> {
        let Some((last, _)) = payload.split_first_chunk().filter(|(_, rest)| rest.len() >= 4) else {
            return Err(Code::FrameSize);
        };
        let last = u32::from_be_bytes(*last) & MAX_STREAM_ID;
        self.goaway_stream_id = Some(last);
        for (_, state) in self.streams.iter_mut().filter(|(_, state)| state.id > last) {
            state.on_reset(Code::Refused as u32);
        }
        self.wake_task();
        Ok(())
    }

    /// Enlarges the connection's receive window if this is a connection to a server or has several streams.
    /// Called when DATA arrives.
    pub(super) fn enlarge_window_if_needed(&mut self) {
        if self.is_client || self.streams.len() > 1 {
            self.enlarge_window();
        }
    }

    /// Enlarges the connection window once, so that only the stream windows limit the peer.
    pub(super) fn enlarge_window(&mut self) {
        if !self.is_window_enlarged {
            self.is_window_enlarged = true;
            // Make the connection window as large as all stream windows together. Memory use stays bounded,
            // because each stream buffers at most its own window.
            let streams = u64::from(self.limits.streams) * u64::from(self.limits.window.max(DEFAULT_WINDOW));
            let increment = (streams + u64::from(MAX_WINDOW_GROWTH))
                .min(u64::from(MAX_STREAM_ID - DEFAULT_WINDOW)) as u32;
            write_u32_frame(WINDOW_UPDATE, 0, &[increment], &mut self.out);
            self.last_data = None;
            self.recv_window += i64::from(increment);
            self.wake_task();
        }
    }
}

#[cfg(test)]
mod tests;
