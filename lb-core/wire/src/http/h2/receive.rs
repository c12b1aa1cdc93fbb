//! Processing of received HTTP/2 frames.

use super::connection::{Connection, Opened, Received};
use super::frame::{
    ACK, CONTINUATION, Code, DATA, DEFAULT_WINDOW, END_HEADERS, END_STREAM, FrameHeader, GOAWAY, HEADER_LEN,
    HEADERS, MAX_STREAM_ID, MAX_WINDOW, PING, PREFACE, PRIORITIZED, PRIORITY, PUSH_PROMISE, RST_STREAM,
    SETTINGS, WINDOW_UPDATE, unpadded,
};
use super::request::{RequestBuilder, RequestOutcome, append_trailer};
use super::stream::StreamState;
use crate::http::defect::Defect;
use crate::http::header::Headers;
use crate::http::message::{Framing, Method, Request};
use crate::protocol_counters::H2Event;

/// Number of frames above which a header block is checked for excessive fragmentation, which means frames of
/// less than a kilobyte on average.
const MAX_BLOCK_FRAMES: usize = 4;
/// An excessively fragmented header block counts as one glitch (protocol anomaly) per this many frames.
const FRAMES_PER_GLITCH: usize = 16;

/// An incomplete header block, awaiting CONTINUATION frames.
#[derive(Debug)]
pub(super) struct PartialHeaderBlock {
    stream: u32,
    ends_stream: bool,
    bytes: Vec<u8>,
    frames: usize,
}

impl PartialHeaderBlock {
    /// Returns the number of glitches (HAProxy's term for protocol anomalies) to count because this header
    /// block is split into too many frames.
    fn glitches(&self) -> u32 {
        let is_glitch = self.frames > MAX_BLOCK_FRAMES && self.frames > self.bytes.len() / 1024;
        if is_glitch { self.frames.div_ceil(FRAMES_PER_GLITCH) as u32 } else { 0 }
    }
}

/// Validates a priority field (RFC 7540 section 5.3), which is otherwise ignored. A stream must not
/// depend on itself.
fn check_priority(stream: u32, priority: &[u8]) -> Result<(), Code> {
    let Ok([dependency @ .., _weight]) = <[u8; 5]>::try_from(priority) else { return Err(Code::FrameSize) };
    if u32::from_be_bytes(dependency) & MAX_STREAM_ID == stream { Err(Code::Protocol) } else { Ok(()) }
}

impl Connection {
    /// Processes the complete frames in `input`. Stops early when a new request's head is complete, and
    /// stores that head in `request`.
    pub fn receive(&mut self, input: &[u8], request: &mut Request) -> Received {
        let mut taken = 0;
        if self.awaits_preface {
            if !PREFACE.starts_with(input.get(..PREFACE.len()).unwrap_or(input)) {
                self.fail(Code::Protocol);
                return Received { taken: input.len(), opened: None };
            }
            if input.len() < PREFACE.len() {
                return Received::default();
            }
            self.awaits_preface = false;
            taken = PREFACE.len();
        }

        while !self.failed
            && let Some(frame) = input.get(taken..).and_then(FrameHeader::read)
        {
            if frame.length > self.max_payload {
                self.fail(Code::FrameSize);
                break;
            }
            let payload_start = taken + HEADER_LEN;
            let Some(payload) = input.get(payload_start..payload_start + frame.length) else { break };
            taken = payload_start + frame.length;

            let belongs_to_new_request = self.belongs_to_new_request(frame);
            match self.on_frame(frame, payload, request) {
                Ok(None) => {}
                Ok(opened) => return Received { taken, opened },
                Err(code) => {
                    if belongs_to_new_request && unpadded(frame, payload).is_ok() {
                        self.count_malformed(Defect::Other);
                    }
                    self.fail(code);
                }
            }
        }
        Received { taken: if self.failed { input.len() } else { taken }, opened: None }
    }

    /// Returns whether `frame` starts a new request, or arrives while a new request's header block is still
    /// incomplete.
    fn belongs_to_new_request(&self, frame: FrameHeader) -> bool {
        let stream = match &self.partial_header_block {
            Some(block) => block.stream,
            None if frame.kind == HEADERS => frame.stream,
            None => return false,
        };
        !self.is_client && stream > self.last_stream_id
    }

    /// Processes one frame. An error is a connection error.
    fn on_frame(
        &mut self,
        frame: FrameHeader,
        payload: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        let id = frame.stream;
        if !self.settings_received {
            self.settings_received = true;
            if frame.kind != SETTINGS || frame.has(ACK) {
                return Err(Code::Protocol);
            }
            // Wake upgrade requests, which wait for the peer's first SETTINGS to find out whether extended
            // CONNECT is supported.
            for (_, state) in &mut self.streams {
                state.wake_reader();
            }
        }
        self.check_frame_stream(frame)?;

        match frame.kind {
            DATA => self.events.add(H2Event::DataReceived),
            HEADERS => self.events.add(H2Event::HeadersReceived),
            RST_STREAM => self.events.add(H2Event::ResetReceived),
            SETTINGS => self.events.add(H2Event::SettingsReceived),
            GOAWAY => self.events.add(H2Event::GoawayReceived),
            _ => {}
        }

        match frame.kind {
            DATA => self.on_data(frame, payload)?,
            HEADERS => return self.on_headers(frame, payload, request),
            CONTINUATION => return self.on_continuation(frame, payload, request),
            PRIORITY => check_priority(id, payload)?,
            RST_STREAM => self.on_rst_stream(id, payload)?,
            GOAWAY if payload.len() < 8 => return Err(Code::FrameSize),
            GOAWAY if self.is_client => self.on_goaway(payload)?,
            SETTINGS if frame.has(ACK) && payload.is_empty() => {}
            SETTINGS if frame.has(ACK) => return Err(Code::FrameSize),
            SETTINGS => self.on_settings(payload)?,
            PING if payload.len() != 8 => return Err(Code::FrameSize),
            PING if !frame.has(ACK) => {
                self.last_data = None;
                FrameHeader { flags: ACK, ..frame }.write(&mut self.out);
                self.out.extend_from_slice(payload);
            }
            PING => self.awaits_ping_ack = false,
            PUSH_PROMISE => return Err(Code::Protocol),
            WINDOW_UPDATE => self.on_window_update(id, payload)?,
            _ => {}
        }
        Ok(None)
    }

    /// Checks that a frame of this type may arrive on its stream now.
    fn check_frame_stream(&self, frame: FrameHeader) -> Result<(), Code> {
        let id = frame.stream;
        // Nothing may interrupt a header block.
        if self
            .partial_header_block
            .as_ref()
            .is_some_and(|block| frame.kind != CONTINUATION || block.stream != id)
        {
            return Err(Code::Protocol);
        }

        let was_opened = id <= self.last_stream_id && !id.is_multiple_of(2);
        let is_valid = match frame.kind {
            DATA | RST_STREAM => was_opened,
            WINDOW_UPDATE => id == 0 || was_opened,
            HEADERS | PRIORITY | CONTINUATION => id != 0,
            SETTINGS | PING | GOAWAY => id == 0,
            _ => true,
        };
        if is_valid { Ok(()) } else { Err(Code::Protocol) }
    }

    fn on_rst_stream(&mut self, id: u32, payload: &[u8]) -> Result<(), Code> {
        let Ok(bytes) = <[u8; 4]>::try_from(payload) else { return Err(Code::FrameSize) };
        let code = u32::from_be_bytes(bytes);
        self.record_peer_reset(id, code);
        self.stop_draining(id);

        let current_poll = self.poll_count;
        let Some((_, state)) = self.find(id) else { return Ok(()) };
        // Defence against rapid reset attacks. If the client opens and resets a stream within one poll, the stream
        // only generates load. Count that as a glitch (HAProxy's term for a protocol anomaly).
        let is_glitch =
            !state.is_aborted() && state.sent_request.is_none() && state.opened_at_poll == current_poll;
        state.on_reset(code);
        if is_glitch {
            self.count_glitch()?;
        }
        Ok(())
    }

    fn on_settings(&mut self, payload: &[u8]) -> Result<(), Code> {
        let window_change = self.peer_settings.apply(payload)?;
        if window_change < 0 {
            self.count_glitch()?;
        }
        for (_, state) in &mut self.streams {
            state.send_window += window_change;
            if state.send_window > MAX_WINDOW {
                return Err(Code::FlowControl);
            }
        }

        self.last_data = None;
        FrameHeader { length: 0, kind: SETTINGS, flags: ACK, stream: 0 }.write(&mut self.out);
        self.wake_writers();
        Ok(())
    }

    fn on_window_update(&mut self, id: u32, payload: &[u8]) -> Result<(), Code> {
        let Ok(increment) = <[u8; 4]>::try_from(payload) else { return Err(Code::FrameSize) };
        let increment = i64::from(u32::from_be_bytes(increment) & 0x7fff_ffff);

        if id == 0 {
            self.send_window += increment;
            if increment == 0 || self.send_window > MAX_WINDOW {
                return Err(if increment == 0 { Code::Protocol } else { Code::FlowControl });
            }
            self.wake_writers();
        } else if let Some((_, state)) = self.find(id) {
            state.send_window += increment;
            state.wake_writer();
            if increment == 0 || state.send_window > MAX_WINDOW {
                self.count_glitch()?;
                self.reset(id, if increment == 0 { Code::Protocol } else { Code::FlowControl });
            }
        }
        Ok(())
    }

    fn on_data(&mut self, frame: FrameHeader, payload: &[u8]) -> Result<(), Code> {
        let data = unpadded(frame, payload)?;
        let length = payload.len();
        let ends_stream = frame.has(END_STREAM);
        self.enlarge_window_if_needed();
        self.recv_window -= length as i64;
        if self.recv_window < 0 {
            return Err(Code::FlowControl);
        }

        let result = match self.find(frame.stream) {
            Some((_, state)) if !state.is_aborted() => state.on_data(data, length, ends_stream),
            _ => {
                self.credit_window(length);
                if self.is_draining(frame.stream) {
                    self.on_drained_data(frame.stream, length, data.len() < length, ends_stream);
                } else if !self.was_recently_reset(frame.stream) {
                    self.count_glitch()?;
                    self.send_reset(frame.stream, Code::StreamClosed);
                }
                return Ok(());
            }
        };

        // Padding counts towards flow control but is never delivered to the stream's reader, so credit its
        // length back to the connection's receive window now.
        self.credit_window(length - data.len());
        if let Err(code) = result {
            self.credit_window(data.len());
            self.count_glitch()?;
            self.reset(frame.stream, code);
        }
        Ok(())
    }

    fn on_headers(
        &mut self,
        frame: FrameHeader,
        payload: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        let mut fragment = unpadded(frame, payload)?;
        if frame.has(PRIORITIZED) {
            let (priority, rest) = fragment.split_at_checked(5).ok_or(Code::FrameSize)?;
            check_priority(frame.stream, priority)?;
            fragment = rest;
        }

        let stream = frame.stream;
        let ends_stream = frame.has(END_STREAM);
        if frame.has(END_HEADERS) {
            return self.on_header_block(stream, ends_stream, fragment, request);
        }
        self.partial_header_block =
            Some(PartialHeaderBlock { stream, ends_stream, bytes: fragment.to_vec(), frames: 1 });
        Ok(None)
    }

    fn on_continuation(
        &mut self,
        frame: FrameHeader,
        payload: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        let mut block = self.partial_header_block.take().ok_or(Code::Protocol)?;
        block.bytes.extend_from_slice(payload);
        block.frames += 1;
        if block.bytes.len() + block.frames * HEADER_LEN > self.limits.head {
            self.count_glitches(block.glitches().max(1))?;
            return Err(Code::EnhanceYourCalm);
        }

        if frame.has(END_HEADERS) {
            self.count_glitches(block.glitches())?;
            return self.on_header_block(block.stream, block.ends_stream, &block.bytes, request);
        }
        self.partial_header_block = Some(block);
        Ok(None)
    }

    /// Processes a complete header block: a request, a response or trailers.
    fn on_header_block(
        &mut self,
        id: u32,
        ends_stream: bool,
        block: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        if self.is_client {
            self.on_response_block(id, ends_stream, block)?;
            return Ok(None);
        }
        if id > self.last_stream_id && id % 2 == 1 {
            return self.on_request_block(id, ends_stream, block, request);
        }
        self.on_trailers(id, ends_stream, block)?;
        Ok(None)
    }

    pub(super) fn on_trailers(&mut self, id: u32, ends_stream: bool, block: &[u8]) -> Result<(), Code> {
        // Decode the block even if its stream is gone, to keep the HPACK table in sync.
        let mut headers = Headers::default();
        let mut lines = Vec::new();
        let mut is_valid = true;
        let mut on_field = |headers: &mut Headers, name, value| {
            if is_valid {
                is_valid = append_trailer(headers, name, value, &mut lines);
            }
        };
        let fits = self
            .decoder
            .decode(block, &mut headers, self.limits.head, &mut on_field)
            .map_err(|_| Code::Compression)?;
        if id.is_multiple_of(2) {
            return Err(Code::Protocol);
        }

        let Some((_, state)) = self.find(id).filter(|(_, state)| !state.is_aborted()) else {
            if self.is_client {
                return Ok(());
            }
            let was_draining = self.stop_draining(id);
            if was_draining || self.was_recently_reset(id) {
                return Ok(());
            }
            return Err(Code::StreamClosed);
        };
        if state.remote_ended || !ends_stream {
            return Err(Code::Protocol);
        }

        let has_ended = if is_valid && fits { state.on_end_stream(lines) } else { false };
        if !has_ended {
            if !self.is_client {
                self.count_malformed(Defect::InvalidTrailers);
            }
            self.count_glitch()?;
            self.reset(id, Code::Protocol);
        }
        Ok(())
    }

    fn on_request_block(
        &mut self,
        id: u32,
        ends_stream: bool,
        block: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        self.last_stream_id = id;
        request.clear();
        let mut builder = RequestBuilder::default();
        let on_field = &mut |headers: &mut Headers, name, value| builder.on_field(headers, name, value);
        let decoded = self.decoder.decode(block, &mut request.headers, self.limits.head, on_field);
        let fits = decoded.map_err(|_| Code::Compression)?;
        if self.goaway_stream_id.is_some_and(|last| id > last) {
            // lb has already sent a GOAWAY with a lower last stream ID. Ignore this stream and any further
            // frames for it.
            self.record_reset(id);
            return Ok(None);
        }

        self.opened_streams += 1;
        self.events.add(H2Event::StreamOpened);
        self.enforce_total_limit();
        if self.streams.len() >= self.limits.streams as usize {
            self.count_glitch()?;
            self.count_malformed(Defect::TooManyStreams);
            self.reset(id, Code::Refused);
            return Ok(None);
        }

        let outcome = if fits {
            builder.finish(request, ends_stream, self.limits.headers)
        } else {
            RequestOutcome::malformed(request, Defect::HeadTooLarge)
        };
        let request_options = match outcome {
            RequestOutcome::Valid(request_options) => Some(request_options),
            RequestOutcome::Bad => None,
            RequestOutcome::Malformed => {
                self.count_glitch()?;
                self.count_malformed(request.defect.unwrap_or_default());
                self.reset(id, Code::Protocol);
                return Ok(None);
            }
        };

        // Determine the length that the DATA frames must add up to. Tunnels have none, nor do invalid requests, which
        // only get a 400 response.
        let accepts_any_data =
            || request.method() == Method::Connect || request_options.is_none_or(|options| options.upgrade);
        let length = match request.framing {
            Framing::Length(length) => Some(length),
            Framing::None if !ends_stream && !accepts_any_data() => Some(0),
            _ => None,
        };
        let mut state =
            StreamState::new(id, self.peer_settings.window, self.limits.window, length, ends_stream);
        state.opened_at_poll = self.poll_count;
        state.is_tunnel = !ends_stream && request_options.is_some() && accepts_any_data();
        state.awaits_continue = request_options.is_some_and(|options| options.expect_continue);

        if self.streams.capacity() == 0 {
            // Allocate room for just one stream at first, because most clients have only one open at a
            // time.
            self.streams.reserve_exact(1);
        }
        let slot = self.streams.insert(state);
        self.ids.push((id, slot));
        if !ends_stream && self.recv_window < i64::from(DEFAULT_WINDOW) && self.streams.len() > 1 {
            // Enlarge the connection's flow-control window: a stalled upload on an earlier stream may have
            // used up the initial window, which would block the new stream's body.
            self.enlarge_window();
        }
        Ok(Some((slot, request_options)))
    }
}
