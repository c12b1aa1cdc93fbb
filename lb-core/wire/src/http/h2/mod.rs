//! Sans-I/O HTTP/2 (RFC 9113): frames, header blocks, and the state of a connection and its
//! streams.
//!
//! [`Connection`] consumes and produces bytes, for connections with clients or servers. Requests
//! and responses use the same types as HTTP/1, and a [`Stream`] is read and written like a
//! dedicated connection.
//!
//! The `h2` crate is not used because it hides malformed requests, control frame counts and header
//! order, and needs more CPU time per request.

mod client;
mod connection;
pub(super) mod decode;
mod draining;
pub(super) mod encode;
pub(super) mod encode_request;
mod frame;
mod huffman;
mod ping;
mod receive;
pub(super) mod request;
pub(super) mod response;
mod send;
mod settings;
mod stream;
mod table;
mod turns;

#[cfg(test)]
mod tests;

pub use client::Unanswered;
pub use connection::{Connection, Received};
pub use frame::PREFACE;
pub use ping::{IdlePing, Liveness};
pub use settings::Limits;
pub use stream::{Shared, Stream};
