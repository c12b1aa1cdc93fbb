//! Processing of received HTTP/2 frames.

use super::connection::{Connection, Opened, Received};
use super::frame::{
    ACK, CONTINUATION, Code, DATA, DEFAULT_WINDOW, END_HEADERS, END_STREAM, FrameHeader, GOAWAY, HEADER_LEN,
    HEADERS, MAX_WINDOW, PING, PREFACE, PRIORITIZED, PRIORITY, PUSH_PROMISE, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, unpadded,
};
use super::request::{RequestBuilder, RequestOutcome, trailer};
use super::stream::StreamState;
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
pub(super) struct Block {
    stream: u32,
    ends: bool,
    bytes: Vec<u8>,
    frames: usize,
}

impl Block {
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
    let [a, b, c, d, _] = *priority else { return Err(Code::FrameSize) };
    if u32::from_be_bytes([a & 0x7f, b, c, d]) == stream { Err(Code::Protocol) } else { Ok(()) }
}

impl Connection {
    /// Processes the complete frames in `input`. Stops early when a new request's head is complete, and
    /// stores that head in `request`.
    pub fn receive(&mut self, input: &[u8], request: &mut Request) -> Received {
        let mut taken = 0;
        if !self.preface_received.0 {
            if !PREFACE.starts_with(input.get(..PREFACE.len()).unwrap_or(input)) {
                self.fail(Code::Protocol);
                return Received { taken: input.len(), opened: None };
            }
            if input.len() < PREFACE.len() {
                return Received::default();
            }
            (self.preface_received.0, taken) = (true, PREFACE.len());
        }
        while !self.failed
            && let Some(frame) = input.get(taken..).and_then(FrameHeader::read)
        {
            if frame.length > self.max_payload {
                self.fail(Code::FrameSize);
                break;
            }
            let from = taken + HEADER_LEN;
            let Some(payload) = input.get(from..from + frame.length) else { break };
            taken = from + frame.length;
            let begins = self.begins_request(frame);
            match self.on_frame(frame, payload, request) {
                Ok(None) => {}
                Ok(opened) => return Received { taken, opened },
                Err(code) => {
                    self.malformed += u32::from(begins && unpadded(frame, payload).is_ok());
                    self.fail(code);
                }
            }
        }
        Received { taken: if self.failed { input.len() } else { taken }, opened: None }
    }

    /// Returns whether `frame` starts a new request, or arrives while a new request's header block is still
    /// incomplete.
    fn begins_request(&self, frame: FrameHeader) -> bool {
        let stream = match &self.block {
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
        if !std::mem::replace(&mut self.preface_received.1, true) {
            if frame.kind != SETTINGS || frame.has(ACK) {
                return Err(Code::Protocol);
            }
            // Wake upgrade requests, which wait for the peer's first SETTINGS to find out whether extended
            // CONNECT is supported.
            self.streams.iter_mut().for_each(|(_, state)| state.wake_reader());
        }
        if self.block.as_ref().is_some_and(|block| frame.kind != CONTINUATION || block.stream != id) {
            return Err(Code::Protocol);
        }
        let of_stream = matches!(frame.kind, DATA | HEADERS | PRIORITY | RST_STREAM | CONTINUATION);
        let of_connection = matches!(frame.kind, SETTINGS | PING | GOAWAY);
        let is_unopened = id > self.last_stream_id || id.is_multiple_of(2);
        if (of_stream && id == 0)
            || (of_connection && id != 0)
            || (matches!(frame.kind, DATA | RST_STREAM | WINDOW_UPDATE) && id != 0 && is_unopened)
        {
            return Err(Code::Protocol);
        }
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
            RST_STREAM => {
                let [a, b, c, d] = *payload else { return Err(Code::FrameSize) };
                let code = u32::from_be_bytes([a, b, c, d]);
                let turn = self.poll_count;
                self.note_peer_reset(id, code);
                self.stop_draining(id);
                if let Some((_, state)) = self.find(id) {
                    // Defence against rapid reset attacks. If the client opens and resets a stream within one
                    // poll, the stream only generates load. Count that as a glitch (HAProxy's term for a
                    // protocol anomaly).
                    let is_glitch =
                        !state.is_aborted() && state.sent_request.is_none() && state.opened_at_poll == turn;
                    state.on_reset(code);
                    if is_glitch {
                        self.glitch()?;
                    }
                }
            }
            GOAWAY if payload.len() < 8 => return Err(Code::FrameSize),
            GOAWAY if self.is_client => self.on_goaway(payload)?,
            SETTINGS if frame.has(ACK) && payload.is_empty() => {}
            SETTINGS if frame.has(ACK) => return Err(Code::FrameSize),
            SETTINGS => {
                let more = self.allowed.apply(payload)?;
                if more < 0 {
                    self.glitch()?;
                }
                for (_, state) in &mut self.streams {
                    state.send_window += more;
                    if state.send_window > MAX_WINDOW {
                        return Err(Code::FlowControl);
                    }
                }
                self.last_data = None;
                FrameHeader { length: 0, kind: SETTINGS, flags: ACK, stream: 0 }.write(&mut self.out);
                self.wake_writers();
            }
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

    fn on_window_update(&mut self, id: u32, payload: &[u8]) -> Result<(), Code> {
        let Ok(more) = <[u8; 4]>::try_from(payload) else { return Err(Code::FrameSize) };
        let more = i64::from(u32::from_be_bytes(more) & 0x7fff_ffff);
        if id == 0 {
            self.send_window += more;
            if more == 0 || self.send_window > MAX_WINDOW {
                return Err(if more == 0 { Code::Protocol } else { Code::FlowControl });
            }
            self.wake_writers();
        } else if let Some((_, state)) = self.find(id) {
            state.send_window += more;
            state.wake_writer();
            if more == 0 || state.send_window > MAX_WINDOW {
                self.glitch()?;
                self.reset(id, if more == 0 { Code::Protocol } else { Code::FlowControl });
            }
        }
        Ok(())
    }

    fn on_data(&mut self, frame: FrameHeader, payload: &[u8]) -> Result<(), Code> {
        let data = unpadded(frame, payload)?;
        let (length, ends) = (payload.len(), frame.has(END_STREAM));
        self.enlarge_window_if_needed();
        self.recv_window -= length as i64;
        if self.recv_window < 0 {
            return Err(Code::FlowControl);
        }
        let taken = match self.find(frame.stream) {
            Some((_, state)) if !state.is_aborted() => state.on_data(data, length, ends),
            _ => {
                self.consumed(length);
                if self.is_draining(frame.stream) {
                    self.on_drained_data(frame.stream, length, data.len() < length, ends);
                } else if !self.was_recently_reset(frame.stream) {
                    self.glitch()?;
                    self.send_reset(frame.stream, Code::StreamClosed);
                }
                return Ok(());
            }
        };
        // Padding counts towards flow control but is never delivered to the stream's reader, so credit its
        // length back to the connection's receive window now.
        self.consumed(length - data.len());
        if let Err(code) = taken {
            self.consumed(data.len());
            self.glitch()?;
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
        let (stream, ends) = (frame.stream, frame.has(END_STREAM));
        if frame.has(END_HEADERS) {
            return self.on_header_block(stream, ends, fragment, request);
        }
        self.block = Some(Block { stream, ends, bytes: fragment.to_vec(), frames: 1 });
        Ok(None)
    }

    fn on_continuation(
        &mut self,
        frame: FrameHeader,
        payload: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        let mut block = self.block.take().ok_or(Code::Protocol)?;
        block.bytes.extend_from_slice(payload);
        block.frames += 1;
        if block.bytes.len() + block.frames * HEADER_LEN > self.limits.head {
            self.glitch_by(block.glitches().max(1))?;
            return Err(Code::EnhanceYourCalm);
        }
        if frame.has(END_HEADERS) {
            self.glitch_by(block.glitches())?;
            return self.on_header_block(block.stream, block.ends, &block.bytes, request);
        }
        self.block = Some(block);
        Ok(None)
    }

    /// Processes a complete header block: a request, a response or trailers.
    fn on_header_block(
        &mut self,
        id: u32,
        ends: bool,
        block: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        if self.is_client {
            return self.on_response_block(id, ends, block).map(|()| None);
        }
        if id > self.last_stream_id && id % 2 == 1 {
            return self.on_request_block(id, ends, block, request);
        }
        self.on_trailers(id, ends, block).map(|()| None)
    }

    pub(super) fn on_trailers(&mut self, id: u32, ends: bool, block: &[u8]) -> Result<(), Code> {
        let (mut headers, mut lines) = (Headers::default(), Some(Vec::new()));
        let mut see = |headers: &mut Headers, name, value| {
            lines =
                lines.take().and_then(|mut lines| trailer(headers, name, value, &mut lines).map(|()| lines));
        };
        let fits = self
            .decoder
            .decode(block, &mut headers, self.limits.head, &mut see)
            .map_err(|_| Code::Compression)?;
        if id.is_multiple_of(2) {
            return Err(Code::Protocol);
        }
        let is_known = self.find(id).is_some_and(|(_, state)| !state.is_aborted());
        if !is_known && !self.is_client && !self.stop_draining(id) && !self.was_recently_reset(id) {
            return Err(Code::StreamClosed);
        }
        let Some((_, state)) = self.find(id).filter(|_| is_known) else { return Ok(()) };
        if state.remote_ended || !ends {
            return Err(Code::Protocol);
        }
        if !lines.filter(|_| fits).is_some_and(|lines| state.end(lines)) {
            self.malformed += u32::from(!self.is_client);
            self.glitch()?;
            self.reset(id, Code::Protocol);
        }
        Ok(())
    }

    fn on_request_block(
        &mut self,
        id: u32,
        ends: bool,
        block: &[u8],
        request: &mut Request,
    ) -> Result<Option<Opened>, Code> {
        self.last_stream_id = id;
        request.clear();
        let mut scan = RequestBuilder::default();
        let see = &mut |headers: &mut Headers, name, value| scan.on_field(headers, name, value);
        let read = self.decoder.decode(block, &mut request.headers, self.limits.head, see);
        let fits = read.map_err(|_| Code::Compression)?;
        if self.goaway_stream_id.is_some_and(|last| id > last) {
            // lb has already sent a GOAWAY with a lower last stream ID. Ignore this stream and any further
            // frames for it.
            self.note_reset(id);
            return Ok(None);
        }
        self.opened += 1;
        self.events.add(H2Event::StreamOpened);
        self.enforce_total_limit();
        if self.streams.len() >= self.limits.streams as usize {
            self.glitch()?;
            self.malformed += 1;
            self.reset(id, Code::Refused);
            return Ok(None);
        }
        let read =
            if fits { scan.finish(request, ends, self.limits.headers) } else { RequestOutcome::Malformed };
        let connection = match read {
            RequestOutcome::Valid(connection) => Some(connection),
            RequestOutcome::Bad => None,
            RequestOutcome::Malformed => {
                self.glitch()?;
                self.malformed += 1;
                self.reset(id, Code::Protocol);
                return Ok(None);
            }
        };
        let is_tunnel =
            || request.method == Method::Connect || connection.is_none_or(|options| options.upgrade);
        let length = match request.framing {
            Framing::Length(length) => Some(length),
            Framing::None if !ends && !is_tunnel() => Some(0),
            _ => None,
        };
        let mut state = StreamState::new(id, self.allowed.window, self.limits.window, length, ends);
        state.opened_at_poll = self.poll_count;
        state.awaits_continue = connection.is_some_and(|options| options.expect_continue);
        if self.streams.capacity() == 0 {
            // Allocate room for just one stream at first, because most clients have only one open at a
            // time.
            self.streams.reserve_exact(1);
        }
        let slot = self.streams.insert(state);
        self.ids.push((id, slot));
        if !ends && self.recv_window < i64::from(DEFAULT_WINDOW) && self.streams.len() > 1 {
            // Enlarge the connection's flow-control window: a stalled upload on an earlier stream may have
            // used up the initial window, which would block the new stream's body.
            self.enlarge_window();
        }
        Ok(Some((slot, connection)))
    }
}
