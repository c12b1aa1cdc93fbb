//! What the two sides of a connection allow each other (RFC 9113 section 6.5).

use super::frame::{
    Code, ENABLE_CONNECT_PROTOCOL, ENABLE_PUSH, Frame, HEADER_TABLE_SIZE, INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS, MAX_FRAME_SIZE, MOST, PAYLOAD, SETTINGS, WINDOW,
};

/// What this side allows the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Requests at once.
    pub streams: u32,
    /// Requests over a connection's life; 0: any number.
    pub total: u32,
    /// Bytes of a body that a request may send before they are read.
    pub window: u32,
    /// Bytes of header fields that are remembered.
    pub table: u32,
    /// Bytes of a request's header fields.
    pub head: usize,
    /// A request's header fields.
    pub headers: usize,
    /// Odd things that a client may do before its connection is ended; 0: any number.
    pub glitches: u32,
}

impl Limits {
    /// Writes them for the client, who knows the standard's own values.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let standard =
            [(HEADER_TABLE_SIZE, 4096), (INITIAL_WINDOW_SIZE, WINDOW), (MAX_CONCURRENT_STREAMS, u32::MAX)];
        let own = [
            (HEADER_TABLE_SIZE, self.table),
            (MAX_CONCURRENT_STREAMS, self.streams),
            (INITIAL_WINDOW_SIZE, self.window),
            (ENABLE_CONNECT_PROTOCOL, 1),
        ];
        let told = || own.iter().filter(|setting| !standard.contains(setting));
        Frame { length: told().count() * 6, kind: SETTINGS, flags: 0, stream: 0 }.write(out);
        for (name, value) in told() {
            out.extend_from_slice(&name.to_be_bytes());
            out.extend_from_slice(&value.to_be_bytes());
        }
    }
}

impl Limits {
    /// Writes them for a server, which is to push nothing.
    pub(super) fn write_for_server(&self, out: &mut Vec<u8>) {
        let own = [(HEADER_TABLE_SIZE, self.table, 4096), (INITIAL_WINDOW_SIZE, self.window, WINDOW)];
        let told = || own.iter().filter(|(_, value, standard)| value != standard);
        Frame { length: (1 + told().count()) * 6, kind: SETTINGS, flags: 0, stream: 0 }.write(out);
        for (name, value) in std::iter::once((ENABLE_PUSH, 0)).chain(told().map(|said| (said.0, said.1))) {
            out.extend_from_slice(&name.to_be_bytes());
            out.extend_from_slice(&value.to_be_bytes());
        }
    }
}

/// What the other side allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowed {
    /// Bytes of a body that a stream may bring at first.
    pub(super) window: i64,
    /// Streams at once.
    pub(super) streams: u32,
    /// Requests for other protocols (RFC 8441).
    pub(super) protocols: bool,
    /// The peer has reduced its HPACK table; the next header block must start with a size update.
    pub(super) shrinks_table: bool,
}

impl Default for Allowed {
    fn default() -> Self {
        Self { window: WINDOW.into(), streams: u32::MAX, protocols: false, shrinks_table: false }
    }
}

impl Allowed {
    /// Takes settings in. By how much the windows of all streams grow or shrink.
    pub(super) fn read(&mut self, payload: &[u8]) -> Result<i64, Code> {
        let before = self.window;
        for setting in payload.chunks(6) {
            let [a, b, c, d, e, f] = *setting else { return Err(Code::FrameSize) };
            let value = u32::from_be_bytes([c, d, e, f]);
            match u16::from_be_bytes([a, b]) {
                HEADER_TABLE_SIZE if value < 4096 => self.shrinks_table = true,
                ENABLE_PUSH if value > 1 => return Err(Code::Protocol),
                INITIAL_WINDOW_SIZE if i64::from(value) > MOST => return Err(Code::FlowControl),
                INITIAL_WINDOW_SIZE => self.window = value.into(),
                MAX_FRAME_SIZE if !(PAYLOAD..1 << 24).contains(&(value as usize)) => {
                    return Err(Code::Protocol);
                }
                MAX_CONCURRENT_STREAMS => self.streams = value,
                ENABLE_CONNECT_PROTOCOL => self.protocols = value == 1,
                // Larger frames than anybody must take gain nothing.
                _ => {}
            }
        }
        Ok(self.window - before)
    }
}
