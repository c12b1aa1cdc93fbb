//! Converts message heads between lb's types and Pingora's.
//!
//! Each head is written as HTTP/1 text and parsed again, so that the same rules of framing and validity apply with and
//! without `engine pingora`.

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, DATE, SEC_WEBSOCKET_ACCEPT, TRANSFER_ENCODING};
use lb_proxy::model::proxy::Backend;
use lb_wire::http::h1::{Connection, ConnectionHeader, Parsed, parse_response, write_request};
use lb_wire::http::h2::Limits;
use lb_wire::http::message::Framing;
use lb_wire::http::{Method, Request, Response, Version};
use pingora_core::{ErrorType, OkOrErr, OrErr, Result};
use pingora_http::{RequestHeader, ResponseHeader};
use std::sync::Arc;

/// Initial size of the buffer for a head, in bytes.
const HEAD_CAPACITY: usize = 1024;

/// The fixed date in Pingora's error responses. Pingora's built-in sessions replace it, so lb has to remove it.
const PLACEHOLDER_DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";

/// Returns the status for a request that Pingora's proxy cannot forward.
pub(super) fn refusal(request: &Request) -> Option<u16> {
    if request.method() == Method::Connect {
        return Some(405);
    }
    request.headers.iter().any(|(_, value)| has_control_character(value)).then_some(400)
}

/// Reads all of `value`, because the compiler cannot vectorise a loop that stops early.
fn has_control_character(value: &[u8]) -> bool {
    let mut is_found = false;
    for &byte in value {
        is_found |= byte.is_ascii_control() && byte != b'\t';
    }
    is_found
}

/// Returns the head that lb's own engine would send to an HTTP/1 server.
///
/// # Errors
/// Fails if Pingora's types cannot hold the request.
pub(super) fn request(
    request: &Request,
    header: ConnectionHeader,
    backend: Option<&Backend>,
) -> Result<RequestHeader> {
    const INVALID: ErrorType = ErrorType::InvalidHTTPHeader;
    let mut text = Vec::with_capacity(HEAD_CAPACITY);
    write_request(request, header, &mut text);
    if let Some(cases) = backend.and_then(|backend| backend.cases.as_ref()) {
        cases.apply(&mut text);
    }
    let text = Bytes::from(text);

    let build =
        |target: &[u8]| RequestHeader::build(request.method_text(), target, Some(request.headers.len() + 2));
    let target: &[u8] = &request.encode_target(request.h1_target());
    let mut head = build(target).or_else(|_| build(&crate::head::escape(target)))?;
    if request.version == Version::Http10 {
        head.set_version(http::Version::HTTP_10);
    }

    // Pingora's names and values are slices of `text`.
    let mut line_ends = memchr::memchr_iter(b'\n', &text);
    let mut start = line_ends.next().or_err(INVALID, "request line")? + 1;
    for end in line_ends {
        let line = &text[start..end];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.is_empty() {
            break;
        }
        let colon = line.iter().position(|byte| *byte == b':').or_err(INVALID, "header name")?;
        let raw_value = text.slice_ref(line.get(colon + ": ".len()..).unwrap_or_default());
        let value = http::HeaderValue::from_maybe_shared(raw_value).or_err(INVALID, "header value")?;
        head.append_header(text.slice_ref(&line[..colon]), value)?;
        start = end + 1;
    }
    Ok(head)
}

/// The author of a response head.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Application,
    Http1,
    /// `ends` means that neither a body nor trailers follow.
    Http2 {
        ends: bool,
    },
}

/// Converts the responses to one request.
pub(super) struct ResponseReader {
    pub(super) method: Method,
    pub(super) allows_chunks: bool,
    pub(super) limits: Limits,
}

impl ResponseReader {
    /// Stores `head` in `response` and returns its connection options. Returns `None` if it is invalid or too large.
    pub(super) fn response(
        &self,
        mut head: Arc<ResponseHeader>,
        sender: Sender,
        response: &mut Response,
    ) -> Option<Connection> {
        crate::head::validate(&head.headers).ok()?;
        let is_http2 = matches!(sender, Sender::Http2 { .. });
        let is_chunked = head.headers.get(TRANSFER_ENCODING).is_some_and(|value| value == "chunked");
        if is_chunked && (is_http2 || !self.allows_chunks) {
            let head = Arc::make_mut(&mut head);
            head.remove_header(&TRANSFER_ENCODING);
            head.remove_header(&CONTENT_LENGTH);
        }
        if sender == Sender::Application
            && head.headers.get(DATE).is_some_and(|date| date == PLACEHOLDER_DATE)
        {
            Arc::make_mut(&mut head).remove_header(&DATE);
        }

        let has_length = head.headers.contains_key(CONTENT_LENGTH);
        let may_have_body = !matches!(head.status.as_u16(), ..200 | 204 | 304) && self.method != Method::Head;
        if sender == Sender::Application && may_have_body && !has_length && self.allows_chunks {
            Arc::make_mut(&mut head).insert_header(TRANSFER_ENCODING, "chunked").ok()?;
        }

        // The HTTP/1 parser requires `Sec-WebSocket-Accept`, which HTTP/2 does not use (RFC 8441). Add a placeholder
        // for parsing, and remove it below.
        let is_switching = is_http2 && head.status == 101;
        if is_switching {
            Arc::make_mut(&mut head).insert_header(SEC_WEBSOCKET_ACCEPT, "pending").ok()?;
        }

        // Pass the head through lb's own parser.
        let reason = head.get_reason_phrase().filter(|reason| !is_http2 && !reason.contains(['\r', '\n']));
        let version = if head.version == http::Version::HTTP_10 { "HTTP/1.0 " } else { "HTTP/1.1 " };
        let mut text = Vec::with_capacity(HEAD_CAPACITY);
        for part in [version, head.status.as_str(), " ", reason.unwrap_or_default(), "\r\n"] {
            text.extend_from_slice(part.as_bytes());
        }
        head.header_to_h1_wire(&mut text);
        text.extend_from_slice(b"\r\n");
        response.clear();
        let mut options = Connection::default();
        let parsed = parse_response(&text, self.limits.headers, self.method, response, &mut options);
        if !matches!(parsed, Parsed::Complete(length) if length == text.len() && length <= self.limits.head) {
            return None;
        }

        if let Sender::Http2 { ends } = sender {
            response.version = Version::Http2;
            if is_switching {
                response.headers.remove_if(|name, _| name == SEC_WEBSOCKET_ACCEPT.as_str().as_bytes());
            }
            response.set_head_size(response.counted_size());
            response.framing = match response.framing {
                Framing::UntilClose | Framing::Length(0) if ends => Framing::None,
                // Trailers can follow an empty body.
                Framing::None if may_have_body && !ends => Framing::Length(0),
                Framing::Length(_) if ends => return None,
                framing => framing,
            };
            options.close = false;
        }
        Some(options)
    }
}
