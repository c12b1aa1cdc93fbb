//! The HTTP/1 codec (RFC 9112): pure functions that convert between bytes and typed messages.
//!
//! Every message is parsed and re-serialised, so that the next hop never receives an ambiguous one.
//! Input is rejected or sanitised in the same cases as in HAProxy; `tests/suites/conformance/wire` holds the recorded
//! behaviour.

mod body;
mod frame;
mod head;
mod lenient;
mod parse;
mod target;
mod trailer;
mod websocket;
mod write;

#[cfg(test)]
mod tests;

pub use body::{Body, BodyError, Progress};
pub use frame::FramingHeader;
pub(super) use frame::digits;
pub use head::Connection;
pub(super) use head::remove_upgrade_token;
pub use lenient::Lenience;
pub(super) use parse::TOKEN;
pub use parse::{
    Parsed, message_weight, parse_request, parse_request_with, parse_response, parse_response_with,
};
pub(super) use target::{is_authority, normalise_target};
pub use trailer::write_trailers;
pub use websocket::{add_accept, add_key, is_accepted};
pub use write::{ConnectionHeader, chunk_header, write_framed, write_request, write_response};
