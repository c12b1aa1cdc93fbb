//! HTTP/2 frame format and constants (RFC 9113 section 4).

/// Client connection preface, sent before the first frame.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Length of a frame header. `FLAGS_OFFSET` is the offset of the flags within it.
pub(super) const HEADER_LEN: usize = 9;
pub(super) const FLAGS_OFFSET: usize = 4;
/// Default maximum frame payload size.
pub(super) const MAX_PAYLOAD: usize = 16_384;
/// Initial flow-control window of a connection and its streams.
pub(super) const DEFAULT_WINDOW: u32 = 65_535;
/// Maximum flow-control window.
pub(super) const MAX_WINDOW: i64 = 0x7fff_ffff;
/// Highest valid stream ID.
pub(super) const MAX_STREAM_ID: u32 = 0x7fff_ffff;

/// Frame types (section 6).
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

/// Frame flags.
pub(super) const END_STREAM: u8 = 1;
pub(super) const ACK: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
pub(super) const PADDED: u8 = 8;
pub(super) const PRIORITIZED: u8 = 0x20;

/// Setting identifiers (section 6.5.2, RFC 8441 section 3).
pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;
pub(super) const ENABLE_CONNECT_PROTOCOL: u16 = 8;

/// Error code of RST_STREAM and GOAWAY (section 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum Code {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    Refused = 7,
    Cancel = 8,
    Compression = 9,
    EnhanceYourCalm = 11,
}

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

impl FrameHeader {
    #[inline]
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<HEADER_LEN>()?;
        Some(Self {
            length: u32::from_be_bytes([0, high, middle, low]) as usize,
            kind,
            flags,
            stream: u32::from_be_bytes(stream) & MAX_STREAM_ID,
        })
    }

    pub(super) fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    #[inline]
    pub(super) fn bytes(self) -> [u8; HEADER_LEN] {
        let [_, high, middle, low] = (self.length as u32).to_be_bytes();
        let stream = self.stream.to_be_bytes();
        [high, middle, low, self.kind, self.flags, stream[0], stream[1], stream[2], stream[3]]
    }

    #[inline]
    pub(super) fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes());
    }
}

/// Writes a frame whose payload is a sequence of 32-bit integers.
pub(super) fn write_u32_frame(kind: u8, stream: u32, payload: &[u32], out: &mut Vec<u8>) {
    FrameHeader { length: payload.len() * 4, kind, flags: 0, stream }.write(out);
    for number in payload {
        out.extend_from_slice(&number.to_be_bytes());
    }
}

/// Strips a frame's padding, which must be shorter than the payload.
pub(super) fn unpadded(frame: FrameHeader, payload: &[u8]) -> Result<&[u8], Code> {
    if !frame.has(PADDED) {
        return Ok(payload);
    }
    let (padding, rest) = payload.split_first().ok_or(Code::FrameSize)?;
    let length = rest.len().checked_sub(usize::from(*padding)).ok_or(Code::Protocol)?;
    Ok(&rest[..length])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_round_trip_and_padding_is_stripped() {
        let frame = FrameHeader { length: 70_000, kind: DATA, flags: PADDED, stream: 0x7fff_ffff };
        let mut out = Vec::new();
        frame.write(&mut out);
        assert_eq!((FrameHeader::read(&out), out.len()), (Some(frame), HEADER_LEN));
        for (payload, data) in [
            (&[2, 7, 8, 0, 0][..], Ok(&[7, 8][..])),
            (&[0, 7], Ok(&[7])),
            (&[1, 7], Ok(&[])),
            (&[2, 7], Err(Code::Protocol)),
            (&[], Err(Code::FrameSize)),
        ] {
            assert_eq!(unpadded(frame, payload), data);
        }
    }
}
