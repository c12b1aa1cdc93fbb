//! Unidirectional streams: the control streams (RFC 9114, section 6.2) and those of QPACK (RFC 9204, section 4.2).

use super::frame::{self, HeaderReader, VarintReader, take_payload, write_frame, write_varint};
use super::{Code, Error};

const CONTROL_STREAM: u64 = 0x00;
const PUSH_STREAM: u64 = 0x01;
const ENCODER_STREAM: u64 = 0x02;
const DECODER_STREAM: u64 = 0x03;

const MAX_FIELD_SECTION_SIZE: u64 = 0x06;
const ENABLE_CONNECT_PROTOCOL: u64 = 0x08;

/// Maximum payload of a SETTINGS frame.
const MAX_SETTINGS_SIZE: u64 = 1024;

/// Maximum size of an integer.
const MAX_VARINT_SIZE: u64 = 8;

/// The only instruction that an encoder can send without a dynamic table: set its capacity to 0.
const ZERO_CAPACITY: u8 = 0x20;

/// Appends the start of lb's control stream.
pub fn write_settings(max_head_size: usize, out: &mut Vec<u8>) {
    write_varint(CONTROL_STREAM, out);
    write_frame(frame::SETTINGS, out, |out| {
        write_varint(MAX_FIELD_SECTION_SIZE, out);
        write_varint(max_head_size as u64, out);
    });
}

/// Appends a GOAWAY frame, which announces that requests from the stream `first_rejected` on are not processed.
pub fn write_goaway(first_rejected: u64, out: &mut Vec<u8>) {
    write_frame(frame::GOAWAY, out, |out| write_varint(first_rejected, out));
}

/// What the peer has sent on all of its unidirectional streams.
#[derive(Debug, Default)]
pub struct PeerStreams {
    /// One bit for each type of stream that may exist only once.
    opened_types: u8,
    /// Whether the peer is a server.
    is_server: bool,
    has_settings: bool,
    max_push_id: u64,
    goaway_id: Option<u64>,
}

/// The parser of one unidirectional stream.
#[derive(Debug, Default)]
pub struct UniStream {
    type_reader: VarintReader,
    /// The stream type, once it has been read and accepted. Every accepted type is critical for the connection.
    kind: Option<u64>,
    header: HeaderReader,
    /// The type of the current control frame, and the number of its payload bytes that have yet to arrive.
    frame: Option<(u64, u64)>,
    payload: Vec<u8>,
    /// Whether the next byte continues an integer of a decoder instruction.
    is_in_instruction: bool,
}

impl UniStream {
    /// Processes received bytes.
    ///
    /// # Errors
    /// A stream error means that the stream has an unknown type, and should not be read any further.
    pub fn read(&mut self, mut input: &[u8], peer: &mut PeerStreams) -> Result<(), Error> {
        let kind = match self.kind {
            Some(kind) => kind,
            None => {
                let Some(kind) = self.type_reader.read(&mut input) else { return Ok(()) };
                peer.open(kind)?;
                self.kind = Some(kind);
                kind
            }
        };
        match kind {
            CONTROL_STREAM => self.read_frames(input, peer).map_err(Error::Connection),
            ENCODER_STREAM if input.iter().all(|byte| *byte == ZERO_CAPACITY) => Ok(()),
            ENCODER_STREAM => Err(Error::Connection(Code::EncoderStreamError)),
            _ => self.read_decoder_instructions(input).map_err(Error::Connection),
        }
    }

    /// Handles the end or the reset of the stream.
    ///
    /// # Errors
    /// Fails if the connection depends on this stream.
    pub fn close(&self) -> Result<(), Error> {
        if self.kind.is_some() { Err(Error::Connection(Code::ClosedCriticalStream)) } else { Ok(()) }
    }

    /// Accepts only Stream Cancellation. The other instructions refer to dynamic entries, which lb never sends.
    fn read_decoder_instructions(&mut self, input: &[u8]) -> Result<(), Code> {
        for byte in input {
            self.is_in_instruction = match byte {
                _ if self.is_in_instruction => byte & 0x80 != 0,
                // Stream Cancellation. Its integer continues if all six prefix bits are set.
                0x40..0x80 => *byte == 0x7f,
                _ => return Err(Code::DecoderStreamError),
            };
        }
        Ok(())
    }

    fn read_frames(&mut self, mut input: &[u8], peer: &mut PeerStreams) -> Result<(), Code> {
        loop {
            let (kind, mut remaining) = match self.frame.take() {
                Some(frame) => frame,
                None => {
                    let Some((kind, length)) = self.header.read(&mut input) else { return Ok(()) };
                    peer.start_frame(kind, length)?;
                    (kind, length)
                }
            };

            let payload = take_payload(&mut input, &mut remaining);
            if matches!(kind, frame::SETTINGS | frame::GOAWAY | frame::MAX_PUSH_ID | frame::CANCEL_PUSH) {
                self.payload.extend_from_slice(payload);
            }
            if remaining > 0 {
                self.frame = Some((kind, remaining));
                return Ok(());
            }
            peer.end_frame(kind, &std::mem::take(&mut self.payload))?;
        }
    }
}

impl PeerStreams {
    /// Returns the initial state for a peer that is a server.
    pub fn of_server() -> Self {
        Self { is_server: true, ..Self::default() }
    }

    /// Returns the identifier in the latest GOAWAY frame. A server does not process requests from that stream on.
    pub fn goaway_id(&self) -> Option<u64> {
        self.goaway_id
    }

    fn open(&mut self, kind: u64) -> Result<(), Error> {
        match kind {
            CONTROL_STREAM | ENCODER_STREAM | DECODER_STREAM if self.opened_types & (1 << kind) == 0 => {
                self.opened_types |= 1 << kind;
                Ok(())
            }
            // lb allows no push, so every push ID is too large.
            PUSH_STREAM if self.is_server => Err(Error::Connection(Code::IdError)),
            CONTROL_STREAM | ENCODER_STREAM | DECODER_STREAM | PUSH_STREAM => {
                Err(Error::Connection(Code::StreamCreationError))
            }
            _ => Err(Error::Stream(Code::StreamCreationError)),
        }
    }

    fn start_frame(&mut self, kind: u64, length: u64) -> Result<(), Code> {
        if !self.has_settings {
            self.has_settings = true;
            return match kind {
                frame::SETTINGS if length > MAX_SETTINGS_SIZE => Err(Code::ExcessiveLoad),
                frame::SETTINGS => Ok(()),
                _ => Err(Code::MissingSettings),
            };
        }

        match kind {
            frame::SETTINGS | frame::DATA | frame::HEADERS | frame::PUSH_PROMISE => {
                Err(Code::FrameUnexpected)
            }
            frame::MAX_PUSH_ID if self.is_server => Err(Code::FrameUnexpected),
            _ if frame::is_reserved_for_http2(kind) => Err(Code::FrameUnexpected),
            frame::GOAWAY | frame::MAX_PUSH_ID | frame::CANCEL_PUSH if length > MAX_VARINT_SIZE => {
                Err(Code::FrameError)
            }
            _ => Ok(()),
        }
    }

    fn end_frame(&mut self, kind: u64, payload: &[u8]) -> Result<(), Code> {
        match kind {
            frame::SETTINGS => check_settings(payload)?,
            frame::GOAWAY => {
                let id = parse_id(payload)?;
                // A server must name a request stream, and the IDs of those are multiples of 4 (RFC 9000, section 2.1).
                if self.is_server && !id.is_multiple_of(4) {
                    return Err(Code::IdError);
                }
                let previous = self.goaway_id.replace(id);
                if previous.is_some_and(|previous| id > previous) {
                    return Err(Code::IdError);
                }
            }
            frame::MAX_PUSH_ID => {
                let id = parse_id(payload)?;
                let previous = std::mem::replace(&mut self.max_push_id, id);
                if id < previous {
                    return Err(Code::IdError);
                }
            }
            frame::CANCEL_PUSH => {
                // lb never promises a push, so no ID is valid.
                parse_id(payload)?;
                return Err(Code::IdError);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Parses a payload that consists of exactly one stream ID or push ID.
fn parse_id(mut payload: &[u8]) -> Result<u64, Code> {
    let id = VarintReader::default().read(&mut payload).ok_or(Code::FrameError)?;
    if payload.is_empty() { Ok(id) } else { Err(Code::FrameError) }
}

/// Validates the peer's settings. They are not stored, because lb uses neither push nor a dynamic table.
fn check_settings(mut payload: &[u8]) -> Result<(), Code> {
    // Like a frame header, a setting is a pair of integers.
    let mut reader = HeaderReader::default();
    let mut seen = Vec::new();
    while !payload.is_empty() {
        let (id, value) = reader.read(&mut payload).ok_or(Code::FrameError)?;
        let is_from_http2 = matches!(id, 0x00 | 0x02..=0x05);
        if is_from_http2 || seen.contains(&id) || (id == ENABLE_CONNECT_PROTOCOL && value > 1) {
            return Err(Code::SettingsError);
        }
        seen.push(id);
    }
    Ok(())
}
