//! The messages that lb exchanges with a server (RFC 9114, section 4.3).

use super::frame::{HEADERS, write_frame};
use super::message::{MALFORMED, has_control_character};
use super::{Error, RequestStream, qpack};
use crate::http::h2::encode_request::{Tunnel, request_fields};
use crate::http::h2::response::{NextFrame, ResponseBuilder};
use crate::http::header::HeaderId;
use crate::http::message::{Method, Request, Response, path_start};

/// Appends the HEADERS frame of a request. HTTP/3 requires an authority, so a request without one gets
/// `default_authority`. An offer to upgrade the protocol is omitted.
pub fn write_request(request: &Request, default_authority: &[u8], out: &mut Vec<u8>) {
    out.reserve(request.headers.stored() + 64);
    write_frame(HEADERS, out, |out| {
        out.extend_from_slice(&qpack::STATIC_PREFIX);
        qpack::encode(b":method", request.method_text(), out);
        if request.method() == Method::Connect {
            qpack::encode(b":authority", &request.encode_target(request.target()), out);
        } else {
            write_target(request, default_authority, out);
        }
        request_fields(request, true, |name, value| qpack::encode(name, value, out));
    });
}

fn write_target(request: &Request, default_authority: &[u8], out: &mut Vec<u8>) {
    let target = request.encode_target(request.target());
    let (origin, path) = target.split_at(path_start(&target));
    let mut scheme: &[u8] = if request.is_plain { b"http" } else { b"https" };
    let mut authority = None;
    if let Some(colon) = memchr::memmem::find(origin, b"://") {
        scheme = &origin[..colon];
        // The authority must not include user information.
        authority = origin[colon + 3..].rsplit(|byte| *byte == b'@').next();
    }
    if authority.is_none_or(<[u8]>::is_empty) {
        authority = request.headers.first_of(HeaderId::Host);
    }
    let authority = authority.filter(|name| !name.is_empty()).unwrap_or(default_authority);

    qpack::encode(b":scheme", scheme, out);
    qpack::encode(b":authority", authority, out);
    match path {
        b"" if origin == b"*" || request.method() == Method::Options => qpack::encode(b":path", b"*", out),
        b"" | [b'?', ..] => qpack::encode(b":path", &[b"/", path].concat(), out),
        path => qpack::encode(b":path", path, out),
    }
}

/// Decodes the head that `parser` has just returned into `response`, which must be empty, and prepares `parser` for
/// what follows. `method` is that of the request, and `ends` means that the stream has ended after the head.
///
/// # Errors
/// Fails if the response is malformed, or exceeds `max_size` bytes or `max_headers` headers.
pub fn decode_response(
    section: &[u8],
    parser: &mut RequestStream,
    response: &mut Response,
    (method, ends): (Method, bool),
    (max_size, max_headers): (usize, usize),
) -> Result<(), Error> {
    let mut builder = ResponseBuilder::default();
    let mut is_malformed = false;
    qpack::decode(section, &mut response.headers, max_size, |headers, name, value| {
        is_malformed |= has_control_character(headers.bytes(value));
        builder.on_field(headers, name, value);
    })?;

    let tunnel = if method == Method::Connect { Tunnel::Connect } else { Tunnel::None };
    let follows = builder.finish(response, &tunnel, method == Method::Head, ends).map_err(|_| MALFORMED)?;
    if is_malformed || response.status < 100 || response.headers.len() > max_headers {
        return Err(MALFORMED);
    }

    response.mark_as_http3();
    match follows {
        NextFrame::Head => parser.expect_head(),
        NextFrame::Data(length) => {
            parser.expect_body(length, method == Method::Connect && response.status < 300)?
        }
    }
    Ok(())
}
