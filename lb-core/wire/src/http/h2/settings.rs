//! Local and peer settings of an HTTP/2 connection (RFC 9113 section 6.5).

use super::frame::{
    Code, DEFAULT_WINDOW, ENABLE_CONNECT_PROTOCOL, ENABLE_PUSH, FrameHeader, HEADER_TABLE_SIZE,
    INITIAL_WINDOW_SIZE, MAX_CONCURRENT_STREAMS, MAX_FRAME_SIZE, MAX_PAYLOAD, MAX_WINDOW, SETTINGS,
};

/// Limits that lb imposes on the peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of concurrent streams.
    pub streams: u32,
    /// Maximum number of streams over the connection's lifetime. 0 means unlimited.
    pub total: u32,
    /// Initial receive window of each stream, in bytes.
    pub window: u32,
    /// Maximum size of the HPACK dynamic table, in bytes.
    pub table: u32,
    /// Maximum total size of a message's header fields, in bytes.
    pub head: usize,
    /// Maximum number of header fields in a message.
    pub headers: usize,
    /// Number of glitches at which the connection is closed. 0 means unlimited.
    pub glitches: u32,
}

impl Limits {
    /// Writes the SETTINGS frame that lb sends to a client, omitting default values.
    pub(super) fn write(&self, max_payload: usize, out: &mut Vec<u8>) {
        let standard = [
            (MAX_FRAME_SIZE, MAX_PAYLOAD as u32),
            (HEADER_TABLE_SIZE, 4096),
            (INITIAL_WINDOW_SIZE, DEFAULT_WINDOW),
            (MAX_CONCURRENT_STREAMS, u32::MAX),
            (ENABLE_CONNECT_PROTOCOL, 0),
        ];
        let own = [
            (HEADER_TABLE_SIZE, self.table),
            (MAX_CONCURRENT_STREAMS, self.streams),
            (INITIAL_WINDOW_SIZE, self.window),
            (MAX_FRAME_SIZE, max_payload as u32),
            (ENABLE_CONNECT_PROTOCOL, u32::from(!crate::tuning::current().h2_hides_websocket)),
        ];
        let non_default = || own.iter().filter(|setting| !standard.contains(setting));
        FrameHeader { length: non_default().count() * 6, kind: SETTINGS, flags: 0, stream: 0 }.write(out);
        for (name, value) in non_default() {
            out.extend_from_slice(&name.to_be_bytes());
            out.extend_from_slice(&value.to_be_bytes());
        }
    }
}

impl Limits {
    /// Writes the SETTINGS frame that lb sends to a server, with push disabled.
    pub(super) fn write_for_server(&self, max_payload: usize, out: &mut Vec<u8>) {
        let own = [
            (HEADER_TABLE_SIZE, self.table, 4096),
            (INITIAL_WINDOW_SIZE, self.window, DEFAULT_WINDOW),
            (MAX_FRAME_SIZE, max_payload as u32, MAX_PAYLOAD as u32),
        ];
        let non_default = || own.iter().filter(|(_, value, standard)| value != standard);
        FrameHeader { length: (1 + non_default().count()) * 6, kind: SETTINGS, flags: 0, stream: 0 }
            .write(out);
        for (name, value) in
            std::iter::once((ENABLE_PUSH, 0)).chain(non_default().map(|setting| (setting.0, setting.1)))
        {
            out.extend_from_slice(&name.to_be_bytes());
            out.extend_from_slice(&value.to_be_bytes());
        }
    }
}

/// Settings advertised by the peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerSettings {
    /// Initial send window of each stream, in bytes.
    pub(super) window: i64,
    /// Maximum number of concurrent streams.
    pub(super) streams: u32,
    /// Whether extended CONNECT is enabled (RFC 8441).
    pub(super) extended_connect: bool,
    /// The peer has reduced its HPACK table; the next header block must start with a size update.
    pub(super) shrinks_table: bool,
}

impl Default for PeerSettings {
    fn default() -> Self {
        Self {
            window: DEFAULT_WINDOW.into(),
            streams: u32::MAX,
            extended_connect: false,
            shrinks_table: false,
        }
    }
}

impl PeerSettings {
    /// Applies a SETTINGS payload. Returns the change to the send window of every stream.
    pub(super) fn apply(&mut self, payload: &[u8]) -> Result<i64, Code> {
        let before = self.window;
        for setting in payload.chunks(6) {
            let [a, b, c, d, e, f] = *setting else { return Err(Code::FrameSize) };
            let value = u32::from_be_bytes([c, d, e, f]);
            match u16::from_be_bytes([a, b]) {
                HEADER_TABLE_SIZE if value < 4096 => self.shrinks_table = true,
                ENABLE_PUSH if value > 1 => return Err(Code::Protocol),
                INITIAL_WINDOW_SIZE if i64::from(value) > MAX_WINDOW => return Err(Code::FlowControl),
                INITIAL_WINDOW_SIZE => self.window = value.into(),
                MAX_FRAME_SIZE if !(MAX_PAYLOAD..1 << 24).contains(&(value as usize)) => {
                    return Err(Code::Protocol);
                }
                MAX_CONCURRENT_STREAMS => self.streams = value,
                ENABLE_CONNECT_PROTOCOL => self.extended_connect = value == 1,
                // Ignore all other settings. That includes a valid `MAX_FRAME_SIZE`, since sending frames
                // larger than the default brings no benefit.
                _ => {}
            }
        }
        Ok(self.window - before)
    }
}
