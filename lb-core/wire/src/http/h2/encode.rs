//! HPACK encoder (RFC 7541). Like HAProxy, it uses neither Huffman coding nor the dynamic table,
//! which is fastest and needs no memory on either side.

use crate::http::h1::{FramingHeader, digits};
use crate::http::header::HeaderId;
use crate::http::message::Response;

/// Marks a byte as the index of a complete field in the static table (section 6.1).
pub(super) const INDEXED_FIELD: u8 = 0x80;

/// Encodes an integer with a prefix of `bits` bits. `flags` supplies the upper bits of the first
/// byte.
pub(crate) fn integer(flags: u8, bits: u32, number: usize, out: &mut Vec<u8>) {
    let prefix_max = (1_usize << bits) - 1;
    if number < prefix_max {
        out.push(flags | number as u8);
        return;
    }
    out.push(flags | prefix_max as u8);
    let mut rest = number - prefix_max;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Encodes a string literal without Huffman coding (section 5.2).
pub(crate) fn text(text: &[u8], out: &mut Vec<u8>) {
    integer(0, 7, text.len(), out);
    out.extend_from_slice(text);
}

/// Encodes a literal field without indexing, using the static table for common names.
#[inline]
pub(super) fn field(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    match static_name_index(name) {
        0 => {
            out.push(0);
            text(name, out);
        }
        static_index => integer(0, 4, static_index, out),
    }
    text(value, out);
}

/// Returns the static table index of a common header name, or 0 for any other.
fn static_name_index(name: &[u8]) -> usize {
    match (name.len(), name) {
        (3, b"age") => 21,
        (3, b"via") => 60,
        (4, b"date") => 33,
        (4, b"etag") => 34,
        (4, b"host") => 38,
        (4, b"link") => 45,
        (4, b"vary") => 59,
        (5, b"allow") => 22,
        (6, b"accept") => 19,
        (6, b"cookie") => 32,
        (6, b"server") => 54,
        (7, b"expires") => 36,
        (7, b"referer") => 51,
        (8, b"location") => 46,
        (10, b"set-cookie") => 55,
        (10, b"user-agent") => 58,
        (12, b"content-type") => 31,
        (13, b"accept-ranges") => 18,
        (13, b"authorization") => 23,
        (13, b"cache-control") => 24,
        (13, b"content-range") => 30,
        (13, b"if-none-match") => 41,
        (13, b"last-modified") => 44,
        (14, b"content-length") => 28,
        (15, b"accept-encoding") => 16,
        (15, b"accept-language") => 17,
        (16, b"content-encoding") => 26,
        (16, b"content-language") => 27,
        (16, b"www-authenticate") => 61,
        (17, b"if-modified-since") => 40,
        (19, b"content-disposition") => 25,
        (25, b"strict-transport-security") => 56,
        (27, b"access-control-allow-origin") => 20,
        _ => 0,
    }
}

/// Encodes the `:status` pseudo-header.
fn status(status: u16, out: &mut Vec<u8>) {
    let static_index = match status {
        200 => 8,
        204 => 9,
        206 => 10,
        304 => 11,
        400 => 12,
        404 => 13,
        500 => 14,
        _ => 0,
    };
    if static_index > 0 {
        out.push(INDEXED_FIELD | static_index);
        return;
    }

    // A literal with the name of static entry 8, `:status`, and a value of three bytes.
    let digit = |number: u16| b'0' + (number % 10) as u8;
    out.extend_from_slice(&[8, 3, digit(status / 100), digit(status / 10), digit(status)]);
}

/// Encodes a response head, adding `content-length` if `framing` specifies a non-zero body length. Omits
/// connection-specific headers (RFC 9113 section 8.2.2).
pub(super) fn response(response: &Response, framing: FramingHeader, out: &mut Vec<u8>) {
    // HTTP/1's 101 maps to a 200 response to extended CONNECT (RFC 8441 section 5).
    status(if response.status == 101 { 200 } else { response.status }, out);
    response_fields(response, framing, |name, value| field(name, value, out));
}

/// Calls `on_field` with each header that an HTTP/2 or HTTP/3 response head must have.
#[inline(always)]
pub(crate) fn response_fields(
    response: &Response,
    framing: FramingHeader,
    mut on_field: impl FnMut(&[u8], &[u8]),
) {
    let mut is_length_written = false;
    let mut buffer = [0; 20];
    let length = match framing {
        FramingHeader::Length(length) => digits(length, &mut buffer),
        // No length is computed for these. `Described` (HEAD or 304) keeps the existing `content-length` below, and
        // the others remove it.
        FramingHeader::Described | FramingHeader::Silent | FramingHeader::Chunked => b"",
    };

    for (id, name, value) in response.headers.iter_ids() {
        match id {
            HeaderId::Connection
            | HeaderId::KeepAlive
            | HeaderId::ProxyConnection
            | HeaderId::TransferEncoding
            | HeaderId::Upgrade => {}
            HeaderId::ContentLength => {
                let value = if framing == FramingHeader::Described { value } else { length };
                if !value.is_empty() && !is_length_written {
                    is_length_written = true;
                    on_field(name, value);
                }
            }
            _ => on_field(name, value),
        }
    }

    // Add a missing `content-length` if the length is known. Omit it for an empty body: END_STREAM already
    // signals that, and gRPC's trailers-only responses must not have the header.
    if !length.is_empty() && !is_length_written && framing != FramingHeader::Length(0) {
        on_field(b"content-length", length);
    }
}

/// Encodes trailers given as HTTP/1 lines.
pub(super) fn trailers(lines: &[u8], out: &mut Vec<u8>) {
    trailer_fields(lines, |name, value| field(name, value, out));
}

/// Calls `on_field` with the name and value of each HTTP/1 trailer line.
pub(crate) fn trailer_fields(lines: &[u8], mut on_field: impl FnMut(&[u8], &[u8])) {
    for line in lines.split(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if let Some(colon) = memchr::memchr(b':', line) {
            on_field(&line[..colon].to_ascii_lowercase(), line[colon + 1..].trim_ascii());
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::decode::Decoder;
    use super::super::table::STATIC;
    use super::*;
    use crate::http::header::Headers;

    pub(in super::super) fn read(block: &[u8]) -> String {
        let mut headers = Headers::default();
        let mut text = String::new();
        let mut on_field = |headers: &mut Headers, name, value| {
            let [name, value] =
                [name, value].map(|part| String::from_utf8_lossy(headers.bytes(part)).into_owned());
            text.push_str(&format!("{name}={value} "));
        };
        Decoder::new(0).decode(block, &mut headers, 4096, &mut on_field).unwrap();
        text
    }

    #[test]
    fn connection_specific_headers_are_omitted() {
        let mut message = Response::default();
        message.set_status(302, b"Found");
        let long = "x".repeat(200);
        for (name, value) in [
            ("location", "/a"),
            ("content-length", "9"),
            ("connection", "close"),
            ("transfer-encoding", "chunked"),
            ("x-long", &*long),
        ] {
            message.headers.append(name.as_bytes(), value.as_bytes());
        }
        for (frame, length_field) in [
            (FramingHeader::Described, "content-length=9 "),
            (FramingHeader::Chunked, ""),
            (FramingHeader::Length(1234567890), "content-length=1234567890 "),
        ] {
            let mut out = Vec::new();
            response(&message, frame, &mut out);
            assert_eq!(read(&out), format!(":status=302 location=/a {length_field}x-long={long} "));
        }
        let mut out = Vec::new();
        trailers(b"Grpc-Status: 0\r\ngrpc-message:\r\n", &mut out);
        assert_eq!(read(&out), "grpc-status=0 grpc-message= ");
    }

    #[test]
    fn indices_match_the_static_table() {
        for (at, (name, _)) in STATIC.iter().enumerate() {
            assert!(matches!(static_name_index(name), 0) || static_name_index(name) == at + 1, "{name:?}");
        }
    }
}
