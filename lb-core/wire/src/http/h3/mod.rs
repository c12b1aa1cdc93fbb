//! HTTP/3 (RFC 9114) and QPACK (RFC 9204), without any I/O.
//!
//! Messages are built and validated by the HTTP/2 code, so both versions accept the same messages. lb offers no
//! dynamic table, which keeps header decoding free of per-connection state and of blocked streams.

mod client;
mod control;
mod frame;
mod message;
mod qpack;
mod request_stream;
mod static_table;
#[cfg(test)]
mod tests;

pub use client::{decode_response, write_request};
pub use control::{PeerStreams, UniStream, write_goaway, write_settings};
pub use frame::write_data_header;
pub(super) use message::has_control_character;
pub use message::{Head, decode_request, decode_trailers, write_response, write_trailers};
pub use request_stream::{RequestStream, Step};

/// Error codes of RFC 9114, section 8.1, and RFC 9204, section 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    NoError = 0x100,
    GeneralProtocolError = 0x101,
    InternalError = 0x102,
    StreamCreationError = 0x103,
    ClosedCriticalStream = 0x104,
    FrameUnexpected = 0x105,
    FrameError = 0x106,
    ExcessiveLoad = 0x107,
    IdError = 0x108,
    SettingsError = 0x109,
    MissingSettings = 0x10a,
    RequestRejected = 0x10b,
    RequestCancelled = 0x10c,
    RequestIncomplete = 0x10d,
    MessageError = 0x10e,
    DecompressionFailed = 0x200,
    EncoderStreamError = 0x201,
    DecoderStreamError = 0x202,
}

/// A violation of the protocol, and how far its consequences reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The stream must be reset.
    Stream(Code),
    /// The connection must be closed.
    Connection(Code),
}
