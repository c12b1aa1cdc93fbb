//! Encodes the header blocks of outgoing requests (RFC 9113 section 8.3.1), as HAProxy does.

use super::encode::{INDEXED_FIELD, field, integer, text};
use crate::http::h1::{FramingHeader, digits};
use crate::http::header::{HeaderId, list_elements};
use crate::http::message::{Method, Request, path_start};

// Indexes into the HPACK static table (RFC 7541 appendix A).
const AUTHORITY: u8 = 1;
const METHOD_GET: u8 = 2;
const METHOD_POST: u8 = 3;
const PATH_ROOT: u8 = 4;
const SCHEME_HTTP: u8 = 6;
const SCHEME_HTTPS: u8 = 7;

// Indexes for fields with other values, which take only their name from the static table.
const METHOD: u8 = METHOD_GET;
const PATH: u8 = PATH_ROOT;
const SCHEME: u8 = SCHEME_HTTP;

/// Kind of tunnel that a request opens if it succeeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tunnel {
    /// No tunnel: a regular request.
    #[default]
    None,
    /// A byte tunnel to the target of `CONNECT`.
    Connect,
    /// A switch to the named protocol by extended CONNECT (RFC 8441).
    Protocol(Box<[u8]>),
}

impl Tunnel {
    /// Returns the kind of tunnel that `request` is for.
    pub(super) fn from_request(request: &Request) -> Self {
        if request.method() == Method::Connect {
            return Self::Connect;
        }
        if let Some(protocols) = request.headers.first_of(HeaderId::Upgrade)
            && let Some(protocol) = list_elements(protocols).next()
            && request.headers.upgrades()
        {
            return Self::Protocol(protocol.into());
        }
        Self::None
    }
}

/// Writes a literal field whose name is an index into the static table.
fn indexed_name_field(name: u8, value: &[u8], out: &mut Vec<u8>) {
    integer(0, 4, name.into(), out);
    text(value, out);
}

/// Encodes a request head. Omits connection-specific headers, and `Host` if `:authority` is sent.
pub(super) fn request(request: &Request, tunnel: &Tunnel, out: &mut Vec<u8>) {
    match (tunnel, request.method()) {
        (Tunnel::Connect | Tunnel::Protocol(_), _) => indexed_name_field(METHOD, b"CONNECT", out),
        (Tunnel::None, Method::Get) => out.push(INDEXED_FIELD | METHOD_GET),
        (Tunnel::None, Method::Post) => out.push(INDEXED_FIELD | METHOD_POST),
        (Tunnel::None, _) => indexed_name_field(METHOD, request.method_text(), out),
    }

    let has_authority = write_target(request, tunnel, out);
    if let Tunnel::Protocol(name) = tunnel {
        field(b":protocol", name, out);
    }
    request_fields(request, has_authority, |name, value| field(name, value, out));
}

/// Encodes `:scheme`, `:authority` and `:path`, as far as they apply. Returns whether it wrote `:authority`.
fn write_target(request: &Request, tunnel: &Tunnel, out: &mut Vec<u8>) -> bool {
    let target: &[u8] = &request.encode_target(request.target());
    if *tunnel == Tunnel::Connect {
        indexed_name_field(AUTHORITY, target, out);
        return true;
    }

    let (origin, path) = target.split_at(path_start(target));
    let mut scheme: &[u8] = if request.is_plain { b"http" } else { b"https" };
    let mut authority = None;
    if let Some(colon) = memchr::memmem::find(origin, b"://") {
        scheme = &origin[..colon];
        // The authority must not include user information.
        authority = origin[colon + 3..].rsplit(|byte| *byte == b'@').next().filter(|name| !name.is_empty());
    }
    if *tunnel != Tunnel::None {
        authority = request.headers.first_of(HeaderId::Host).or(authority);
    }

    match scheme {
        b"http" => out.push(INDEXED_FIELD | SCHEME_HTTP),
        b"https" => out.push(INDEXED_FIELD | SCHEME_HTTPS),
        other => indexed_name_field(SCHEME, other, out),
    }
    if let Some(authority) = authority {
        indexed_name_field(AUTHORITY, authority, out);
    }
    // `path_start` finds no path in the target `*`, so the asterisk has ended up in `origin`.
    let path = if origin == b"*" { origin } else { path };
    match path {
        b"" if request.method() == Method::Options => indexed_name_field(PATH, b"*", out),
        b"" | b"/" => out.push(INDEXED_FIELD | PATH_ROOT),
        [b'?', ..] => indexed_name_field(PATH, &[b"/", path].concat(), out),
        path => indexed_name_field(PATH, path, out),
    }
    authority.is_some()
}

/// Calls `on_field` with each header that an HTTP/2 or HTTP/3 request head must have.
pub(crate) fn request_fields(request: &Request, has_authority: bool, mut on_field: impl FnMut(&[u8], &[u8])) {
    let mut is_length_written = false;
    let mut buffer = [0; 20];
    let length = match FramingHeader::of_request(request) {
        FramingHeader::Length(length) => digits(length, &mut buffer),
        FramingHeader::Described | FramingHeader::Silent | FramingHeader::Chunked => b"",
    };

    for (id, name, value) in request.headers.iter_ids() {
        match id {
            HeaderId::Connection
            | HeaderId::KeepAlive
            | HeaderId::ProxyConnection
            | HeaderId::TransferEncoding
            | HeaderId::Upgrade => {}
            HeaderId::Host if has_authority => {}
            HeaderId::Te => {
                // HTTP/2 only allows `te: trailers`.
                if list_elements(value).any(|coding| coding.eq_ignore_ascii_case(b"trailers")) {
                    on_field(name, b"trailers");
                }
            }
            HeaderId::ContentLength => {
                if !length.is_empty() && !is_length_written {
                    is_length_written = true;
                    on_field(name, length);
                }
            }
            _ => on_field(name, value),
        }
    }

    if !length.is_empty() && !is_length_written {
        on_field(b"content-length", length);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::encode::tests::read;
    use super::*;
    use crate::http::message::Framing;

    fn sent(method: &str, target: &str, framing: Framing, headers: &[(&str, &str)]) -> String {
        let mut message = Request::default();
        message.set_method(method.as_bytes());
        message.set_target(target.as_bytes());
        message.framing = framing;
        for (name, value) in headers {
            message.headers.append(name.as_bytes(), value.as_bytes());
        }
        let mut out = Vec::new();
        request(&message, &Tunnel::from_request(&message), &mut out);
        read(&out)
    }

    /// Expected fields are those that HAProxy 3.2 sends.
    #[test]
    fn requests_are_encoded_like_haproxy() {
        let none = Framing::None;
        for (encoded, expected) in [
            (
                sent(
                    "GET",
                    "/a?b",
                    none,
                    &[("host", "h"), ("connection", "close"), ("te", "gzip, trailers")],
                ),
                ":method=GET :scheme=https :path=/a?b host=h te=trailers ",
            ),
            (
                sent("PUT", "http://h:1/", Framing::Length(3), &[("host", "h:1"), ("te", "gzip")]),
                ":method=PUT :scheme=http :authority=h:1 :path=/ content-length=3 ",
            ),
            (
                sent("POST", "https://h", Framing::Chunked, &[("transfer-encoding", "chunked"), ("x", "y")]),
                ":method=POST :scheme=https :authority=h :path=/ x=y ",
            ),
            (
                sent("GET", "http://u:p@v@h/a@b", none, &[]),
                ":method=GET :scheme=http :authority=h :path=/a@b ",
            ),
            (sent("OPTIONS", "*", none, &[]), ":method=OPTIONS :scheme=https :path=* "),
            (sent("OPTIONS", "http://h", none, &[]), ":method=OPTIONS :scheme=http :authority=h :path=* "),
            (
                sent("CONNECT", "h:9", none, &[("host", "h:9"), ("x", "y")]),
                ":method=CONNECT :authority=h:9 x=y ",
            ),
            (
                sent(
                    "GET",
                    "/ws",
                    none,
                    &[("host", "h"), ("connection", "upgrade"), ("upgrade", "websocket, x")],
                ),
                ":method=CONNECT :scheme=https :authority=h :path=/ws :protocol=websocket ",
            ),
        ] {
            assert_eq!(encoded, expected);
        }
    }
}
