//! Parser for HTTP/1 request and response heads.
//!
//! lb has its own parser because httparse does not behave like HAProxy; speed is not the reason. The two
//! accept different input. HAProxy also sanitises bare line feeds, folded headers and conflicting framing
//! headers. lb must match its status code and logged termination state in each case.

use super::head::{Connection, HeadScan};
use super::lenient::{self, InvalidName, Lenience};
use crate::http::defect::Defect;
use crate::http::header::{HeaderId, Headers, Lines, Span};
use crate::http::message::{Framing, Method, Request, Response, START_LINE_OVERHEAD, Version};
use crate::http::scan;
use haproxy_cfg_parser::model::{HardeningCheck, Violations};
use memchr::{memchr2, memchr3};

/// Result of parsing a message head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A complete head of this many bytes, including the blank line.
    Complete(usize),
    /// More bytes are needed.
    Partial,
    /// A message that HAProxy would reject. Holds the error status and the offset of the offending
    /// byte.
    Invalid(u16, usize),
}

const VERSION_LEN: usize = "HTTP/1.1".len();

/// Maps each token character (RFC 9110 5.6.2) to its lower case, and all other bytes to 0.
pub(in crate::http) const TOKEN: [u8; 256] = {
    let mut table = [0_u8; 256];
    let mut byte = 0_usize;
    while byte < 256 {
        let b = byte as u8;
        if b.is_ascii_alphanumeric()
            || matches!(
                b,
                b'!' | b'#'
                    | b'$'
                    | b'%'
                    | b'&'
                    | b'\''
                    | b'*'
                    | b'+'
                    | b'-'
                    | b'.'
                    | b'^'
                    | b'_'
                    | b'`'
                    | b'|'
                    | b'~'
            )
        {
            table[byte] = b.to_ascii_lowercase();
        }
        byte += 1;
    }
    table
};

/// Result of searching for the end of a line.
pub(super) enum Line {
    Complete {
        /// Length without the line ending.
        content_len: usize,
        /// Length including the line ending.
        line_len: usize,
    },
    Partial,
    /// A carriage return without a following line feed, at this offset.
    BareCr(usize),
}

/// Finds the end of the first line of `text`. Accepts a bare LF as well as CRLF.
#[inline]
pub(super) fn find_line_end(text: &[u8]) -> Line {
    // The first control character is normally the CR. If it is another one, such as a tab, search again.
    let end = match scan::first(text, text.len(), scan::is_control) {
        Some(at) if text[at] != b'\r' => memchr2(b'\r', b'\n', text),
        end => end,
    };
    end.map_or(Line::Partial, |at| classify_line_end(text, at))
}

/// Classifies the line whose first CR or LF is at offset `at`.
#[inline]
fn classify_line_end(text: &[u8], at: usize) -> Line {
    if text[at] == b'\n' {
        return Line::Complete { content_len: at, line_len: at + 1 };
    }
    match text.get(at + 1) {
        None => Line::Partial,
        Some(b'\n') => Line::Complete { content_len: at, line_len: at + 2 },
        Some(_) => Line::BareCr(at),
    }
}

/// Returns the length of the blank lines that precede the start line.
fn blank_prefix_len(input: &[u8]) -> usize {
    let mut at = 0;
    loop {
        match input.get(at..) {
            Some([b'\n', ..]) => at += 1,
            Some([b'\r', b'\n', ..]) => at += 2,
            _ => return at,
        }
    }
}

/// Parses a request head into `request`, which must be empty. The contents of `request` are valid only if
/// the result is [`Parsed::Complete`].
pub fn parse_request(
    input: &[u8],
    max_headers: usize,
    request: &mut Request,
    connection: &mut Connection,
) -> Parsed {
    parse_request_with(input, max_headers, request, connection, &mut Lenience::default())
}

/// Parses a request head, accepting protocol violations if `lenience` allows them.
#[inline]
pub fn parse_request_with(
    input: &[u8],
    max_headers: usize,
    request: &mut Request,
    connection: &mut Connection,
    lenience: &mut Lenience,
) -> Parsed {
    let skipped = blank_prefix_len(input);
    let rest = &input[skipped..];
    let (content_len, line_len) = match find_line_end(rest) {
        Line::Complete { content_len, line_len } => (content_len, line_len),
        Line::Partial if lenience.allows() => return Parsed::Partial,
        Line::Partial => return check_partial_request_line(rest, skipped, request),
        Line::BareCr(at) => return reject_request(request, Defect::BareCarriageReturn, skipped + at),
    };

    let text = &rest[..content_len];
    let mut is_http09 = false;
    if let Some(parts) = split_request_line(rest, content_len) {
        store_request_line(text, &parts, request);
    } else {
        let offset = skipped + first_bad_byte(text);
        if !lenience.tolerate(lenient::request_line_violations(text), offset) {
            return reject_request(request, request_line_defect(text), offset);
        }
        match lenient::parse_request_line(text, request) {
            Some(lacks_version) => is_http09 = lacks_version,
            None => return reject_request(request, request_line_defect(text), offset),
        }
    }

    lenience.base = skipped + line_len;
    let mut scan = HeadScan::new(*lenience);
    // An HTTP/0.9 request ends with its request line, so parse an empty header section and consume no input for it.
    let headers = if is_http09 { &b"\n"[..] } else { &rest[line_len..] };
    let headers_len = match parse_headers(headers, max_headers, &mut request.headers, &mut scan) {
        _ if is_http09 => 0,
        Ok(Some(length)) => length,
        Ok(None) => return Parsed::Partial,
        Err((defect, at)) => return reject_request(request, defect, skipped + line_len + at),
    };

    let finished = scan.finish_request(request);
    *lenience = scan.lenience;
    match finished {
        Ok((framing, flags)) => {
            request.framing = framing;
            *connection = flags;
            Parsed::Complete(skipped + line_len + headers_len)
        }
        Err(defect) => reject_request(request, defect, skipped),
    }
}

/// Records `defect` in `request`, and returns the result for an error at offset `at`.
#[cold]
fn reject_request(request: &mut Request, defect: Defect, at: usize) -> Parsed {
    request.defect = Some(defect);
    let status = match defect {
        Defect::BodyInHttp10 => 413,
        Defect::UnsupportedCoding => 422,
        _ => 400,
    };
    Parsed::Invalid(status, at)
}

/// Records `defect` in `response`, and returns the result for an error at offset `at`.
#[cold]
fn reject_response(response: &mut Response, defect: Defect, at: usize) -> Parsed {
    response.defect = Some(defect);
    Parsed::Invalid(502, at)
}

/// Finds the faulty part of an invalid request line, which may be incomplete.
#[cold]
fn request_line_defect(text: &[u8]) -> Defect {
    let mut words = text.split(is_blank).filter(|word| !word.is_empty());
    let method = words.next().unwrap_or_default();
    if method.iter().any(|byte| TOKEN[usize::from(*byte)] == 0) {
        return Defect::InvalidMethod;
    }
    let target = words.next().unwrap_or_default();
    if target.iter().any(|byte| !byte.is_ascii_graphic() || *byte == b'#') {
        return Defect::InvalidTarget;
    }
    match (words.next(), words.next()) {
        (Some(version), None) if request_version(version).is_none() => Defect::InvalidVersion,
        _ => Defect::InvalidRequestLine,
    }
}

/// Offsets of the parts of a request line.
struct RequestLine {
    method_len: usize,
    target_start: usize,
    target_len: usize,
    /// Offset of the version.
    version_at: usize,
    version: Version,
}

fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Splits the request line in the first `length` bytes of `input`.
fn split_request_line(input: &[u8], length: usize) -> Option<RequestLine> {
    let text = &input[..length];
    split_common_request_line(input, text).or_else(|| split_any_request_line(text))
}

/// Fast path for the typical request line: a common method, single spaces and HTTP/1.1. `text` is the line, and
/// `input` also includes the bytes after it, so that the SIMD scan can load whole blocks.
#[inline]
fn split_common_request_line(input: &[u8], text: &[u8]) -> Option<RequestLine> {
    let rest = text.strip_suffix(b" HTTP/1.1")?;
    let method_len = match rest {
        [b'G', b'E', b'T', b' ', b'/', ..] | [b'P', b'U', b'T', b' ', b'/', ..] => 3,
        [b'P', b'O', b'S', b'T', b' ', b'/', ..] | [b'H', b'E', b'A', b'D', b' ', b'/', ..] => 4,
        _ => return None,
    };

    let target_start = method_len + 1;
    let target_len = rest.len() - target_start;
    let is_invalid = |bytes| !scan::is_within(bytes, 0x21, 0x7e) | scan::is_eq(bytes, b'#');
    if scan::first(&input[target_start..], target_len, is_invalid).is_some() {
        return None;
    }
    Some(RequestLine {
        method_len,
        target_start,
        target_len,
        version_at: rest.len() + 1,
        version: Version::Http11,
    })
}

fn split_any_request_line(text: &[u8]) -> Option<RequestLine> {
    let method_len =
        text.iter().position(|byte| TOKEN[usize::from(*byte)] == 0).filter(|length| *length > 0)?;
    let gap = text[method_len..].iter().position(|byte| !is_blank(byte)).filter(|gap| *gap > 0)?;
    let target_start = method_len + gap;
    // A request target must not contain a fragment (RFC 9112 3.2).
    let target_len =
        text[target_start..].iter().position(|byte| !(0x21..0x7f).contains(byte) || *byte == b'#')?;
    let gap =
        text[target_start + target_len..].iter().position(|byte| !is_blank(byte)).filter(|gap| *gap > 0)?;
    let version_at = target_start + target_len + gap;
    let version = request_version(&text[version_at..])?;
    (target_len > 0).then_some(RequestLine { method_len, target_start, target_len, version_at, version })
}

/// Parses the version of a request, which must be 1.0 or 1.1.
pub(super) fn request_version(text: &[u8]) -> Option<Version> {
    match text {
        b"HTTP/1.1" => Some(Version::Http11),
        b"HTTP/1.0" => Some(Version::Http10),
        _ => None,
    }
}

/// Parses the `HTTP/d.d` of a response. Versions above 1.1 are treated as 1.1, and 0.9 is rejected.
pub(super) fn response_version(text: &[u8]) -> Option<Version> {
    match text {
        b"HTTP/1.0" => Some(Version::Http10),
        [b'H', b'T', b'T', b'P', b'/', major @ b'1'..=b'9', b'.', minor @ b'0'..=b'9'] => {
            (*major > b'1' || *minor > b'0').then_some(Version::Http11)
        }
        _ => None,
    }
}

/// Stores the request line with single spaces between its parts, as logs show it.
fn store_request_line(text: &[u8], parts: &RequestLine, request: &mut Request) {
    let RequestLine { target_start, target_len, .. } = *parts;
    let is_normalised = target_start == parts.method_len + 1
        && parts.version_at == target_start + target_len + 1
        && text[parts.method_len] == b' '
        && text[target_start + target_len] == b' ';
    let line = if is_normalised {
        request.headers.store(text)
    } else {
        let pieces = [
            &text[..parts.method_len],
            &text[target_start..target_start + target_len],
            &text[parts.version_at..],
        ];
        request.headers.store(&pieces.join(&b' '))
    };
    let target = Span::new(parts.method_len + 1, target_len);
    request.set_start(Span::new(0, parts.method_len), target, line, parts.version);
}

/// Checks an incomplete request line, rejecting it as soon as it cannot become valid.
fn check_partial_request_line(text: &[u8], skipped: usize, request: &mut Request) -> Parsed {
    let method_len = text.iter().position(|byte| TOKEN[usize::from(*byte)] == 0).unwrap_or(text.len());
    match text.get(method_len) {
        None | Some(b'\r') if method_len == 0 && text.len() <= 1 => Parsed::Partial,
        None => Parsed::Partial,
        Some(b' ' | b'\t') if method_len > 0 => {
            let is_invalid = |byte: &u8| !matches!(byte, b'\t' | b'\r' | 0x20..0x7f);
            match text.iter().position(is_invalid) {
                Some(at) => reject_request(request, request_line_defect(text), skipped + at),
                None => Parsed::Partial,
            }
        }
        Some(_) => reject_request(request, request_line_defect(text), skipped + method_len),
    }
}

fn first_bad_byte(text: &[u8]) -> usize {
    text.iter().position(|byte| !(0x20..0x7f).contains(byte)).unwrap_or(text.len())
}

/// Parses header lines up to and including the blank line. There must be fewer than `max_headers` headers.
///
/// Each iteration runs the fast path as far as it gets, and then parses one line with the general code.
/// Returns the number of bytes consumed, or `None` if more are needed.
///
/// # Errors
/// Returns the defect and the offset of the offending byte.
fn parse_headers(
    input: &[u8],
    max_headers: usize,
    headers: &mut Headers,
    scan: &mut HeadScan,
) -> Result<Option<usize>, (Defect, usize)> {
    let mut at = 0;
    // Headers with invalid names, which count towards the limit although they are not stored.
    let mut dropped = 0;
    loop {
        match parse_plain_headers(&input[at..], max_headers.saturating_sub(dropped + 1), headers, scan) {
            Ok(consumed) => at += consumed,
            Err((defect, offset)) => return Err((defect, at + offset)),
        }
        let rest = &input[at..];
        match rest {
            [b'\n', ..] => return Ok(Some(at + 1)),
            [b'\r', b'\n', ..] => return Ok(Some(at + 2)),
            [] | [b'\r'] => return Ok(None),
            _ => {}
        }

        // The fast path has stopped at an unusual or incomplete line.
        let name_len = match rest.iter().position(|byte| TOKEN[usize::from(*byte)] == 0) {
            Some(length) if length > 0 && rest[length] == b':' => length,
            Some(length) if !scan.lenience.accepts(Violations::HEADER_NAME) => {
                return Err((header_name_defect(rest[length]), at + length));
            }
            Some(length) => match skip_invalid_header(&input[at..], &mut scan.lenience, at + length) {
                Ok(Some(next)) => {
                    at += next;
                    dropped += 1;
                    if headers.len() + dropped >= max_headers {
                        return Err((Defect::TooManyHeaders, at));
                    }
                    continue;
                }
                Ok(None) => return Ok(None),
                Err(offset) => return Err((header_name_defect(rest[length]), at + offset)),
            },
            None => return Ok(None),
        };
        if headers.len() + dropped + 1 >= max_headers {
            return Err((Defect::TooManyHeaders, at));
        }

        let value_at = at + name_len + 1;
        let ValueExtent { length, next, folded } =
            match find_value_end(&input[value_at..], value_at, &mut scan.lenience) {
                Ok(Some(value)) => value,
                Ok(None) => return Ok(None),
                Err(offset) => return Err((Defect::InvalidHeaderValue, value_at + offset)),
            };

        if folded {
            headers.record_irregularity(HardeningCheck::Folding);
        }
        let name = headers.store(&rest[..name_len]);
        let stored = store_value(headers, &input[value_at..value_at + length], folded);
        if name.is_empty() {
            return Err((Defect::HeadTooLarge, at));
        }
        let id = headers.push_parsed(name, stored);
        process_header(id, name.len() + stored.len(), headers, scan).map_err(|defect| (defect, value_at))?;
        at = value_at + next;
    }
}

/// Returns the defect of a header line whose name stops at `byte`, which is not a valid end for it.
#[cold]
fn header_name_defect(byte: u8) -> Defect {
    if matches!(byte, b'\r' | b'\n') { Defect::MissingColon } else { Defect::InvalidHeaderName }
}

/// Fast path that parses consecutive header lines of the form `name: value` CRLF, up to `max_headers`
/// headers in total. Returns the number of bytes consumed.
///
/// # Errors
/// Returns the defect and the offset of the rejected value.
#[inline]
fn parse_plain_headers(
    input: &[u8],
    max_headers: usize,
    headers: &mut Headers,
    scan: &mut HeadScan,
) -> Result<usize, (Defect, usize)> {
    let mut at = 0;
    let mut lines = Lines::new(input);
    while let Some((id, length)) = headers.parse_lines(&mut lines, max_headers, &mut scan.counted_size) {
        let stored = headers.stored();
        process_header(id, length, headers, scan).map_err(|defect| {
            let start = at + lines.taken() - length - LINE_OVERHEAD;
            (defect, start + value_offset(&input[start..]))
        })?;
        if headers.stored() != stored {
            // For speed, `lines` pre-copies the next input lines into the unused end of the header buffer.
            // `process_header` has just appended to that buffer and overwritten them. Create a new `lines`
            // that starts at the next line.
            at += lines.taken();
            lines = Lines::new(&input[at..]);
        }
    }
    Ok(at + lines.taken())
}

/// Length of `": "` plus CRLF in a header line.
const LINE_OVERHEAD: usize = 4;

/// Returns the offset after the colon of a header line.
#[cold]
fn value_offset(line: &[u8]) -> usize {
    memchr::memchr(b':', line).map_or(0, |colon| colon + 1)
}

/// Validates the last header in `headers` and counts it towards the message size shown in logs. `length` is
/// the combined length of its name and value.
#[inline]
fn process_header(
    id: HeaderId,
    length: usize,
    headers: &mut Headers,
    scan: &mut HeadScan,
) -> Result<(), Defect> {
    let before = headers.len();
    scan.on_header(id, headers)?;
    // Count the header towards the message size shown in logs. As in HAProxy, `Connection` and
    // `Content-Length` count with their size after clean-up, or 0 if they were dropped. All other headers
    // count with their original size.
    scan.counted_size += match id {
        HeaderId::Connection | HeaderId::ContentLength if headers.len() < before => 0,
        HeaderId::Connection | HeaderId::ContentLength => {
            headers.last_name().len() + headers.last_value().len()
        }
        _ => length,
    } as u64;
    Ok(())
}

/// Skips a header that has invalid bytes in its name. Returns the offset of the next header, or `None` if
/// more input is needed.
///
/// # Errors
/// Returns the offset of the offending byte if the message must be rejected.
#[cold]
fn skip_invalid_header(
    text: &[u8],
    lenience: &mut Lenience,
    invalid_byte_offset: usize,
) -> Result<Option<usize>, usize> {
    match lenient::classify_invalid_name(text) {
        InvalidName::Dropped(name_len) => {
            lenience.tolerate(Violations::HEADER_NAME, invalid_byte_offset);
            let value_start = name_len + 1;
            // Only the first violation is recorded, so the value's exact offset does not matter.
            match find_value_end(text.get(value_start..).unwrap_or_default(), invalid_byte_offset, lenience) {
                Ok(Some(value)) => Ok(Some(value_start + value.next)),
                Ok(None) => Ok(None),
                Err(offset) => Err(value_start + offset),
            }
        }
        InvalidName::Partial => Ok(None),
        InvalidName::Refused(at) => Err(at),
    }
}

/// Extent of a header value, including continuation lines.
struct ValueExtent {
    /// Length without the final line ending.
    length: usize,
    /// Offset of the next header.
    next: usize,
    /// Whether the value spans several lines (obs-fold).
    folded: bool,
}

/// Finds the end of a header value. Returns `None` if more bytes are needed, or the offset of a
/// forbidden byte as an error. `value_at` is the offset of `text` in the header section.
#[inline]
fn find_value_end(
    text: &[u8],
    value_at: usize,
    lenience: &mut Lenience,
) -> Result<Option<ValueExtent>, usize> {
    let mut from = 0;
    loop {
        let rest = &text[from..];
        let (line, nul) = match memchr3(b'\r', b'\n', 0, rest) {
            Some(at) if rest[at] == 0 => (find_line_end(rest), Some(from + at)),
            Some(at) => (classify_line_end(rest, at), None),
            None => return Ok(None),
        };
        let (length, next) = match line {
            Line::Complete { content_len, line_len } => (from + content_len, from + line_len),
            Line::Partial => return Ok(None),
            Line::BareCr(at) => return Err(from + at),
        };
        if let Some(nul) = nul
            && !lenience.tolerate(Violations::NUL_IN_VALUE, value_at + nul)
        {
            return Err(nul);
        }

        match text.get(next) {
            None => return Ok(None),
            Some(b' ' | b'\t') => from = next,
            Some(_) => return Ok(Some(ValueExtent { length, next, folded: from > 0 })),
        }
    }
}

/// Stores a value without surrounding whitespace, replacing line endings within it (obs-fold) with
/// spaces.
#[inline]
fn store_value(headers: &mut Headers, raw: &[u8], folded: bool) -> Span {
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
    let Some(first) = raw.iter().position(|byte| !is_blank(byte)) else { return headers.store(b"") };
    let last = raw.iter().rposition(|byte| !is_blank(byte)).unwrap_or(first);
    let value = &raw[first..=last];
    if !folded {
        return headers.store(value);
    }
    let unfolded: Vec<u8> =
        value.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect();
    headers.store(&unfolded)
}

/// Parses the head of the response to a `method` request into `response`, which must be empty.
pub fn parse_response(
    input: &[u8],
    max_headers: usize,
    method: Method,
    response: &mut Response,
    connection: &mut Connection,
) -> Parsed {
    parse_response_with(input, max_headers, method, response, connection, &mut Lenience::default())
}

/// Parses a response head, accepting protocol violations if `lenience` allows them.
#[inline]
pub fn parse_response_with(
    input: &[u8],
    max_headers: usize,
    method: Method,
    response: &mut Response,
    connection: &mut Connection,
    lenience: &mut Lenience,
) -> Parsed {
    let skipped = blank_prefix_len(input);
    lenience.base = skipped;
    lenience.is_response = true;
    match parse_response_head(&input[skipped..], max_headers, method, response, connection, lenience) {
        Parsed::Complete(length) => Parsed::Complete(skipped + length),
        Parsed::Invalid(status, at) => Parsed::Invalid(status, skipped + at),
        Parsed::Partial => Parsed::Partial,
    }
}

fn parse_response_head(
    input: &[u8],
    max_headers: usize,
    method: Method,
    response: &mut Response,
    connection: &mut Connection,
    lenience: &mut Lenience,
) -> Parsed {
    let (content_len, line_len) = match find_line_end(input) {
        Line::Complete { content_len, line_len } => (content_len, line_len),
        Line::Partial if b"HTTP/".starts_with(&input[..input.len().min(5)]) => return Parsed::Partial,
        Line::Partial if lenience.allows() => return Parsed::Partial,
        // This may be half of a blank line before the status line.
        Line::Partial if input == b"\r" => return Parsed::Partial,
        Line::Partial => return reject_response(response, Defect::InvalidStatusLine, 0),
        Line::BareCr(at) => return reject_response(response, Defect::BareCarriageReturn, at),
    };

    let text = &input[..content_len];
    let status_len = match store_status_line(text, response) {
        Ok(status_len) => status_len,
        Err(at) => {
            if !lenience.tolerate(lenient::status_line_violations(text), at) {
                return reject_response(response, Defect::InvalidStatusLine, at);
            }
            let Some(status_len) = lenient::parse_status_line(text, response) else {
                return reject_response(response, Defect::InvalidStatusLine, at);
            };
            status_len
        }
    };

    lenience.base += line_len;
    let mut scan = HeadScan::new(*lenience);
    let length = match parse_headers(&input[line_len..], max_headers, &mut response.headers, &mut scan) {
        Ok(Some(length)) => length,
        Ok(None) => return Parsed::Partial,
        Err((defect, at)) => return reject_response(response, defect, line_len + at),
    };

    response.set_head_size(message_weight(status_len, response.reason().len()) + scan.counted_size);
    let finished = scan.finish_response(response, method);
    *lenience = scan.lenience;
    match finished {
        Ok((framing, flags)) => {
            response.framing = framing;
            *connection = flags;
            Parsed::Complete(line_len + length)
        }
        Err(defect) => reject_response(response, defect, line_len),
    }
}

/// Parses and stores a status line. Returns the number of digits in the status code.
///
/// # Errors
/// Returns the offset of the invalid part.
#[inline]
fn store_status_line(text: &[u8], response: &mut Response) -> Result<usize, usize> {
    // Fast path for the typical status line.
    if let [b'H', b'T', b'T', b'P', b'/', b'1', b'.', b'1', b' ', digits @ ..] = text
        && let [first @ b'1'..=b'9', second @ b'0'..=b'9', third @ b'0'..=b'9', b' ', reason @ ..] = digits
        && !reason.first().is_some_and(u8::is_ascii_whitespace)
    {
        let number = |digit: &u8| u16::from(digit - b'0');
        let reason = response.headers.store(reason);
        let status = 100 * number(first) + 10 * number(second) + number(third);
        response.set_start(status, reason, Version::Http11);
        return Ok(3);
    }

    let version = text.get(..VERSION_LEN).and_then(response_version).ok_or(0_usize)?;
    let from = VERSION_LEN + text[VERSION_LEN..].iter().take_while(|byte| is_blank(byte)).count();
    let digits = text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    if from == VERSION_LEN || digits != 3 || text[from] == b'0' {
        return Err(from);
    }

    let status = text[from..from + digits].iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
    let reason = match text.get(from + digits) {
        None => &b""[..],
        Some(b' ' | b'\t') => text[from + digits..].trim_ascii_start(),
        Some(_) => return Err(from + digits),
    };
    let reason = response.headers.store(reason);
    response.set_start(status, reason, version);
    Ok(digits)
}

/// Returns the size shown in logs for a response without headers or body. `status_len` and `reason_len` are the
/// lengths of the status code and the reason phrase. The formula is HAProxy's and differs from the size on
/// the wire.
#[inline]
pub fn message_weight(status_len: usize, reason_len: usize) -> u64 {
    const END_OF_HEADERS: usize = 1;
    (START_LINE_OVERHEAD + VERSION_LEN + status_len + reason_len + END_OF_HEADERS) as u64
}

/// Returns whether a response with `status` to `method` never has a body (RFC 9110 6.4.1).
pub(super) fn is_bodiless(status: u16, method: Method) -> bool {
    status < 200 || matches!(status, 204 | 304) || method == Method::Head
}

/// Returns the framing of a response without `Content-Length` or `Transfer-Encoding`.
pub(super) fn default_framing(status: u16, method: Method) -> Framing {
    if is_bodiless(status, method) || (method == Method::Connect && (200..300).contains(&status)) {
        Framing::None
    } else {
        Framing::UntilClose
    }
}
