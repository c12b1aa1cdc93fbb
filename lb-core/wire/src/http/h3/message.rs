//! Converts between field sections and lb's messages (RFC 9114, sections 4.2 to 4.4).

use super::frame::{HEADERS, write_frame};
use super::{Code, Error, qpack};
use crate::http::defect::Defect;
use crate::http::h1::{Connection, FramingHeader};
use crate::http::h2::encode::{response_fields, trailer_fields};
use crate::http::h2::request::{RequestBuilder, RequestOutcome, append_trailer};
use crate::http::header::{Headers, Span};
use crate::http::message::{Framing, Method, Request, Response};

pub(super) const MALFORMED: Error = Error::Stream(Code::MessageError);

/// The properties of a decoded request head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The connection options, or `None` if the request is invalid and gets a 400 response.
    pub connection: Option<Connection>,
    /// The length that the body must have.
    pub length: Option<u64>,
    /// Whether the stream carries a tunnel, in which only DATA frames may follow.
    pub is_tunnel: bool,
}

pub(in crate::http) fn has_control_character(value: &[u8]) -> bool {
    // Without an early exit, the compiler can vectorise the loop.
    value.iter().fold(false, |found, byte| found | (byte.is_ascii_control() & (*byte != b'\t')))
}

/// The rules that HTTP/3 adds to those of HTTP/2 (RFC 9114, sections 4.3.1 and 10.3).
#[derive(Default)]
struct StrictCheck {
    /// The first `:authority` or `host`.
    authority: Option<Span>,
    needs_authority: bool,
    defect: Option<Defect>,
}

impl StrictCheck {
    fn on_field(&mut self, headers: &Headers, name: Span, value: Span) {
        let text = headers.bytes(value);
        if has_control_character(text) {
            self.defect = Some(Defect::InvalidHeaderValue);
        }
        match headers.bytes(name) {
            b":authority" | b"host" => {
                let first = *self.authority.get_or_insert(value);
                if text.is_empty() {
                    self.defect = Some(Defect::InvalidHost);
                } else if headers.bytes(first) != text {
                    self.defect = Some(Defect::ConflictingHost);
                }
            }
            b":scheme" => {
                self.needs_authority =
                    text.eq_ignore_ascii_case(b"https") || text.eq_ignore_ascii_case(b"http");
            }
            // lb does not offer extended CONNECT over HTTP/3.
            b":protocol" => self.defect = Some(Defect::InvalidPseudoHeader),
            _ => {}
        }
    }
}

/// Decodes a request head into `request`, which must be empty. `ends_stream` means that the stream has ended after it.
///
/// # Errors
/// Fails if the request is malformed, or exceeds `max_size` bytes or `max_headers` headers. `request` then stores
/// the defect.
pub fn decode_request(
    section: &[u8],
    request: &mut Request,
    ends_stream: bool,
    (max_size, max_headers): (usize, usize),
) -> Result<Head, Error> {
    let mut builder = RequestBuilder::default();
    let mut check = StrictCheck::default();
    let decoded = qpack::decode(section, &mut request.headers, max_size, |headers, name, value| {
        check.on_field(headers, name, value);
        builder.on_field(headers, name, value);
    });
    if decoded == Err(Error::Stream(Code::ExcessiveLoad)) {
        request.defect = Some(Defect::HeadTooLarge);
    }
    decoded?;
    if check.defect.is_some() || (check.needs_authority && check.authority.is_none()) {
        request.defect = Some(check.defect.unwrap_or(Defect::InvalidHost));
        return Err(MALFORMED);
    }

    let connection = match builder.finish(request, ends_stream, max_headers) {
        RequestOutcome::Valid(connection) => Some(connection),
        RequestOutcome::Bad => None,
        RequestOutcome::Malformed => return Err(MALFORMED),
    };
    request.mark_as_http3();

    let is_tunnel = request.method() == Method::Connect;
    let length = match request.framing {
        Framing::Length(length) => Some(length),
        Framing::None if !is_tunnel => Some(0),
        _ => None,
    };
    Ok(Head { connection, length, is_tunnel })
}

/// Decodes trailers to HTTP/1 lines.
///
/// # Errors
/// Fails if they are malformed, or exceed `max_size` bytes.
pub fn decode_trailers(section: &[u8], max_size: usize) -> Result<Vec<u8>, Error> {
    let mut lines = Vec::new();
    let mut is_valid = true;
    qpack::decode(section, &mut Headers::default(), max_size, |headers, name, value| {
        is_valid &= !has_control_character(headers.bytes(value));
        if is_valid {
            is_valid = append_trailer(headers, name, value, &mut lines);
        }
    })?;
    if is_valid { Ok(lines) } else { Err(MALFORMED) }
}

/// Appends the HEADERS frame of a response. `framing` supplies the length of the body, if it is known.
pub fn write_response(response: &Response, framing: FramingHeader, out: &mut Vec<u8>) {
    out.reserve(response.headers.stored() + 32);
    write_frame(HEADERS, out, |out| {
        out.extend_from_slice(&qpack::STATIC_PREFIX);
        let status = [100, 10, 1].map(|unit| b'0' + (response.status / unit % 10) as u8);
        qpack::encode(b":status", &status, out);
        response_fields(response, framing, |name, value| qpack::encode(name, value, out));
    });
}

/// Appends the HEADERS frame of trailers that are given as HTTP/1 lines.
pub fn write_trailers(lines: &[u8], out: &mut Vec<u8>) {
    write_frame(HEADERS, out, |out| {
        out.extend_from_slice(&qpack::STATIC_PREFIX);
        trailer_fields(lines, |name, value| qpack::encode(name, value, out));
    });
}
