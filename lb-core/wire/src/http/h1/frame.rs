//! Writes the `Content-Length` or `Transfer-Encoding` header of an outgoing message. The header is derived
//! from the actual body. Rules that change the headers, method or status therefore cannot change where the
//! message ends.

use super::head::{is_http2, is_sendable_upgrade};
use crate::http::header::{HeaderId, Headers, list_elements};
use crate::http::message::{Framing, Method, Request, Response, Version};

/// Framing header to write in a message head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FramingHeader {
    /// Keep the existing `Content-Length` or `Transfer-Encoding` header although no body is sent. Used for
    /// 304 responses and responses to HEAD.
    Described,
    /// No framing header.
    Silent,
    /// `content-length` with this value.
    Length(u64),
    /// The `transfer-encoding: chunked` header.
    Chunked,
}

impl FramingHeader {
    /// Selects the framing header for a request.
    #[inline]
    pub(crate) fn of_request(request: &Request) -> Self {
        match request.framing {
            Framing::Length(length) => Self::Length(length),
            // `UntilClose` here means an HTTP/2 request body of unknown length. HTTP/1 can only send such a
            // body chunked.
            Framing::Chunked | Framing::UntilClose => Self::Chunked,
            // Keep `content-length: 0` if the client sent it, because some servers require it on a request
            // without a body.
            Framing::None if request.headers.first_of(HeaderId::ContentLength).is_some() => Self::Length(0),
            Framing::None => Self::Silent,
        }
    }

    /// Decides how to delimit the body of a response to a `method` request. Returns the header to send, such
    /// as `content-length`, and the matching body framing.
    ///
    /// If a rule removed `Content-Length` or `Transfer-Encoding`, closing the connection ends the body, as in
    /// HAProxy.
    #[inline]
    pub fn of_response(response: &Response, method: Method) -> (Self, Framing) {
        let has = |id| response.headers.first_of(id).is_some();
        match (response.status, response.framing) {
            (..200 | 204, _) => (Self::Silent, Framing::None),
            (304, _) => (Self::Described, Framing::None),
            _ if method == Method::Head => (Self::Described, Framing::None),
            (_, Framing::None) => (Self::Length(0), Framing::None),
            (_, Framing::Length(length)) if has(HeaderId::ContentLength) => {
                (Self::Length(length), response.framing)
            }
            (_, Framing::Chunked) if has(HeaderId::TransferEncoding) => (Self::Chunked, response.framing),
            // An HTTP/2 server ends a body by ending its stream. Forward the body chunked, so that the
            // client's connection need not be closed to mark the end.
            _ if response.version == Version::Http2 => (Self::Chunked, Framing::Chunked),
            _ => (Self::Silent, Framing::UntilClose),
        }
    }

    fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Described | Self::Silent => {}
            Self::Length(length) => {
                out.extend_from_slice(b"content-length: ");
                out.extend_from_slice(digits(length, &mut [0; 20]));
                out.extend_from_slice(b"\r\n");
            }
            Self::Chunked => out.extend_from_slice(b"transfer-encoding: chunked\r\n"),
        }
    }
}

/// Writes all headers, but replaces `Content-Length` and `Transfer-Encoding` with the single header that
/// `framing` specifies. It takes the place of the first replaced header, or goes last if there is none.
///
/// With `FramingHeader::Described` (HEAD and 304), both headers are kept and only duplicates are dropped.
#[inline]
pub(super) fn write_lines(headers: &Headers, framing: FramingHeader, out: &mut Vec<u8>) {
    let mut is_written = framing == FramingHeader::Described;
    let mut last_kept_id = HeaderId::Other;
    let special_ids =
        HeaderId::ContentLength.bit() | HeaderId::TransferEncoding.bit() | HeaderId::Upgrade.bit();
    let is_special = |id: HeaderId| id.bit() & special_ids != 0;

    headers.write_lines_except(is_special, out, |id, name, value, out| match id {
        HeaderId::Upgrade if is_sendable_upgrade(value) => write_line(name, value, out),
        HeaderId::Upgrade => write_upgrade(value, out),
        _ if framing == FramingHeader::Described => {
            if last_kept_id != id {
                last_kept_id = id;
                write_line(name, value, out);
            }
        }
        _ => {
            if !is_written {
                is_written = true;
                framing.write(out);
            }
        }
    });
    if !is_written {
        framing.write(out);
    }
}

#[inline]
fn write_line(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

/// Writes the `Upgrade` header without HTTP/2 tokens such as `h2c`, which a rule may have added. After an
/// upgrade to HTTP/2, lb would tunnel further requests without applying any rules. Omits a header that names no
/// other protocol.
#[cold]
fn write_upgrade(value: &[u8], out: &mut Vec<u8>) {
    let others: Vec<&[u8]> = list_elements(value).filter(|token| !is_http2(token)).collect();
    if !others.is_empty() {
        write_line(b"upgrade", &others.join(&b", "[..]), out);
    }
}

/// Formats `number` in decimal into `text`.
pub(in crate::http) fn digits(mut number: u64, text: &mut [u8; 20]) -> &[u8] {
    let mut at = text.len();
    loop {
        at -= 1;
        text[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    &text[at..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, framing: Framing, headers: &[(&str, &str)]) -> Response {
        let mut response = Response::default();
        response.framing = framing;
        response.set_status(status, b"");
        for (name, value) in headers {
            response.headers.append(name.as_bytes(), value.as_bytes());
        }
        response
    }

    fn written(headers: &Headers, frame: FramingHeader) -> String {
        let mut out = Vec::new();
        write_lines(headers, frame, &mut out);
        String::from_utf8_lossy(&out).replace("\r\n", "|")
    }

    /// Rules may change headers, method and status, but the framing that the next hop relies on
    /// must stay correct.
    #[test]
    fn responses_keep_their_framing() {
        let three = Framing::Length(3);
        for (status, framing, headers, method, lines, body) in [
            (200, three, &[("content-length", "3")][..], Method::Get, "content-length: 3|", three),
            (200, three, &[("content-length", "9")], Method::Get, "content-length: 3|", three),
            (
                200,
                three,
                &[("content-length", "3"), ("transfer-encoding", "chunked")],
                Method::Get,
                "content-length: 3|",
                three,
            ),
            (200, three, &[("x", "y")], Method::Get, "x: y|", Framing::UntilClose),
            (
                200,
                Framing::Chunked,
                &[("content-length", "3"), ("transfer-encoding", "gzip")],
                Method::Get,
                "transfer-encoding: chunked|",
                Framing::Chunked,
            ),
            (200, Framing::Chunked, &[], Method::Get, "", Framing::UntilClose),
            (200, Framing::UntilClose, &[("content-length", "3")], Method::Get, "", Framing::UntilClose),
            // A rule changed the status of a 204 or 304 response to 200. The response still has no body, so
            // it must be sent with `content-length: 0`.
            (
                200,
                Framing::None,
                &[("content-length", "3")],
                Method::Get,
                "content-length: 0|",
                Framing::None,
            ),
            (200, Framing::None, &[], Method::Get, "content-length: 0|", Framing::None),
            (204, three, &[("content-length", "3")], Method::Get, "", Framing::None),
            (304, three, &[("content-length", "3")], Method::Get, "content-length: 3|", Framing::None),
            (200, three, &[("content-length", "3")], Method::Head, "content-length: 3|", Framing::None),
        ] {
            let response = response(status, framing, headers);
            let (frame, sent) = FramingHeader::of_response(&response, method);
            let seen = (written(&response.headers, frame), sent);
            assert_eq!(seen, (lines.to_owned(), body), "{status} {framing:?} {headers:?} {method:?}");
        }
    }

    #[test]
    fn requests_keep_their_framing() {
        for (framing, headers, lines) in [
            (Framing::Length(1234567890), &[][..], "content-length: 1234567890|"),
            (Framing::Length(5), &[("content-length", "7"), ("a", "b")], "content-length: 5|a: b|"),
            (Framing::Chunked, &[("a", "b"), ("content-length", "5")], "a: b|transfer-encoding: chunked|"),
            (Framing::None, &[("transfer-encoding", "chunked")], ""),
            (Framing::None, &[("content-length", "5")], "content-length: 0|"),
            (Framing::None, &[("a", "b")], "a: b|"),
        ] {
            let mut request = Request::default();
            request.framing = framing;
            for (name, value) in headers {
                request.headers.append(name.as_bytes(), value.as_bytes());
            }
            let seen = written(&request.headers, FramingHeader::of_request(&request));
            assert_eq!(seen, lines, "{framing:?} {headers:?}");
        }
    }
}
