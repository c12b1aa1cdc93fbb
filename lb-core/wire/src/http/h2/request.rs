//! Builds a request from the fields of a header block, following RFC 9113 section 8.3 and HAProxy.
//! The result has the same form as an HTTP/1 request, so rules, logs and servers can treat both
//! alike.

use crate::http::defect::Defect;
use crate::http::h1::{Connection, Lenience, TOKEN, is_authority, normalise_target};
use crate::http::hardening::is_padded_length;
use crate::http::header::{HeaderId, Headers, Part, Span};
use crate::http::message::{Framing, Method, Request, Version};
use crate::http::scan::{is_eq, is_within};
use haproxy_cfg_parser::model::HardeningCheck;
use wide::u8x16;

/// Result of converting a header block to a request. Unless it is valid, the request stores its defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    /// A valid request, with its connection options.
    Valid(Connection),
    /// An invalid request that gets a 400 response.
    Bad,
    /// A malformed request, whose stream is reset.
    Malformed,
}

impl RequestOutcome {
    #[cold]
    fn bad(request: &mut Request, defect: Defect) -> Self {
        request.defect = Some(defect);
        Self::Bad
    }

    #[cold]
    pub(super) fn malformed(request: &mut Request, defect: Defect) -> Self {
        request.defect = Some(defect);
        Self::Malformed
    }
}

/// Request pseudo-headers (RFC 9113 section 8.3.1).
#[derive(Default)]
struct PseudoHeaders {
    method: Option<Span>,
    scheme: Option<Span>,
    authority: Option<Span>,
    path: Option<Span>,
    protocol: Option<Span>,
}

/// Validates and collects the fields of one request header block.
#[derive(Default)]
pub(crate) struct RequestBuilder {
    pseudo: PseudoHeaders,
    /// Whether a regular header was seen, after which pseudo-headers are invalid.
    seen_regular_header: bool,
    has_host: bool,
    /// Whether a `host` field was seen, as opposed to `:authority`.
    has_host_field: bool,
    length: Option<u64>,
    cookie: Option<Span>,
    more_cookies: Vec<Span>,
    expects_continue: bool,
    /// The defect of the first invalid field.
    defect: Option<Defect>,
}

/// Returns whether `value` is free of NUL, CR and LF (RFC 9113 section 8.2.1).
pub(super) fn is_value(value: &[u8]) -> bool {
    memchr::memchr3(0, b'\r', b'\n', value).is_none()
}

/// Returns whether a header value stored in `headers` is free of NUL, CR and LF.
fn is_stored_value(headers: &Headers, value: Span) -> bool {
    headers.first_in(value, |bytes| is_eq(bytes, 0) | is_eq(bytes, b'\r') | is_eq(bytes, b'\n')).is_none()
}

/// Returns whether `name` is a non-empty lower-case token.
pub(super) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| TOKEN[usize::from(*byte)] == *byte && *byte != 0)
}

impl RequestBuilder {
    /// Processes one decoded field.
    #[inline]
    pub(crate) fn on_field(&mut self, headers: &mut Headers, name: Span, value: Span) {
        if let Err(defect) = self.accept_field(headers, name, value) {
            self.defect.get_or_insert(defect);
        }
    }

    /// Validates and stores a field. Fails if it makes the request malformed.
    fn accept_field(&mut self, headers: &mut Headers, name: Span, value: Span) -> Result<(), Defect> {
        let name_bytes = headers.bytes(name);
        if name_bytes.first() == Some(&b':') {
            return self.accept_pseudo_header(headers, name, value);
        }
        Defect::InvalidHeaderName.unless(is_name(name_bytes))?;
        Defect::InvalidHeaderValue.unless(is_stored_value(headers, value))?;
        if !self.seen_regular_header
            && let Some(authority) = self.pseudo.authority
        {
            // `:authority` becomes the only `Host` header, placed first.
            self.has_host = true;
            let host = headers.store(b"host");
            headers.push_parsed(host, authority);
        }
        self.seen_regular_header = true;

        let name_bytes = headers.bytes(name);
        let value_bytes = headers.bytes(value);
        match HeaderId::of(name_bytes) {
            HeaderId::Connection
            | HeaderId::ProxyConnection
            | HeaderId::KeepAlive
            | HeaderId::Upgrade
            | HeaderId::TransferEncoding => return Err(Defect::ConnectionSpecificHeader),
            HeaderId::Te if value_bytes != b"trailers" => return Err(Defect::ConnectionSpecificHeader),
            // A further `Host` is dropped.
            HeaderId::Host if self.has_host => {
                if std::mem::replace(&mut self.has_host_field, true) {
                    headers.record_irregularity(HardeningCheck::DuplicateHost);
                }
                return Ok(());
            }
            HeaderId::Host => {
                self.has_host_field = true;
                self.has_host = true;
                Defect::InvalidHost.unless(is_authority(value_bytes))?;
            }
            HeaderId::ContentLength => {
                let length = parse_content_length(value_bytes).ok_or(Defect::InvalidContentLength)?;
                let previous = self.length.replace(length);
                if let Some(previous) = previous {
                    record_unusual_length(headers, value, true);
                    return Defect::InvalidContentLength.unless(previous == length);
                }
                let is_plain = value_bytes.iter().all(u8::is_ascii_digit)
                    && (value_bytes.len() == 1 || value_bytes[0] != b'0');
                if !is_plain {
                    record_unusual_length(headers, value, false);
                    // Rewrite a `content-length` that is a list or has leading zeros as one plain number,
                    // for rules and servers.
                    let value = headers.store(length.to_string().as_bytes());
                    headers.push_parsed(name, value);
                    return Ok(());
                }
            }
            HeaderId::Cookie => {
                if self.cookie.is_some() {
                    self.more_cookies.push(value);
                } else {
                    self.cookie = Some(value);
                }
                return Ok(());
            }
            HeaderId::Expect => self.expects_continue |= value_bytes.eq_ignore_ascii_case(b"100-continue"),
            _ => {}
        }

        let leading_spaces = value_bytes.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        let value = value.part(leading_spaces, value_bytes.trim_ascii().len());
        headers.push_parsed(name, value);
        Ok(())
    }

    fn accept_pseudo_header(&mut self, headers: &Headers, name: Span, value: Span) -> Result<(), Defect> {
        let name = headers.bytes(name);
        let slot = match name {
            b":method" => &mut self.pseudo.method,
            b":scheme" => &mut self.pseudo.scheme,
            b":authority" => &mut self.pseudo.authority,
            b":path" => &mut self.pseudo.path,
            b":protocol" => &mut self.pseudo.protocol,
            _ => return Err(Defect::InvalidPseudoHeader),
        };
        if slot.is_some() || self.seen_regular_header {
            return Err(Defect::InvalidPseudoHeader);
        }
        *slot = Some(value);

        match name {
            b":path" => {
                let is_forbidden =
                    |bytes| is_within(bytes, 0, b' ') | is_eq(bytes, 0x7f) | is_eq(bytes, b'#');
                Defect::InvalidTarget.unless(headers.first_in(value, is_forbidden).is_none())
            }
            // `:authority` must contain neither userinfo (RFC 9113 section 8.3.1) nor, like `host`, an escape.
            b":authority" => {
                let is_suspect = |bytes| is_eq(bytes, b'@') | is_eq(bytes, b'%');
                let is_allowed =
                    headers.first_in(value, is_suspect).is_none() || is_authority(headers.bytes(value));
                Defect::InvalidHost.unless(is_stored_value(headers, value) && is_allowed)
            }
            _ => Defect::InvalidPseudoHeader.unless(is_stored_value(headers, value)),
        }
    }

    /// Completes the request, whose headers are already stored. `ends_stream` is the END_STREAM flag.
    pub(crate) fn finish(
        mut self,
        request: &mut Request,
        ends_stream: bool,
        max_headers: usize,
    ) -> RequestOutcome {
        if let Some(defect) = self.defect {
            return RequestOutcome::malformed(request, defect);
        }
        if request.headers.len() > max_headers {
            return RequestOutcome::malformed(request, Defect::TooManyHeaders);
        }
        let Some(is_valid) = self.build_request_line(request) else {
            return RequestOutcome::malformed(request, Defect::InvalidPseudoHeader);
        };
        self.join_cookies(&mut request.headers);

        let is_tunnel = request.method() == Method::Connect || self.pseudo.protocol.is_some();
        request.framing = match self.length {
            _ if is_tunnel => Framing::None,
            // The stream ends although `content-length` announces a body.
            Some(1..) if ends_stream => return RequestOutcome::malformed(request, Defect::MissingBody),
            // Trailers can follow an empty body, unless the stream ends here.
            Some(0) if ends_stream => Framing::None,
            Some(length) => Framing::Length(length),
            None if ends_stream => Framing::None,
            None => Framing::UntilClose,
        };

        if !is_valid {
            return RequestOutcome::bad(request, Defect::InvalidPseudoHeader);
        }
        if !(request.is_abridged && self.is_normalised(&request.headers))
            && let Err(defect) = normalise_target(request, &mut Lenience::default())
        {
            return RequestOutcome::bad(request, defect);
        }

        let connection = Connection {
            upgrade: self.pseudo.protocol.is_some(),
            expect_continue: self.expects_continue && !ends_stream,
            ..Connection::default()
        };
        RequestOutcome::Valid(connection)
    }

    /// Returns whether normalising the request target and `Host` can be skipped. It can if `:path` starts
    /// with `/` and `:authority` is a plain host name, with no port or one other than 80 and 443.
    fn is_normalised(&self, headers: &Headers) -> bool {
        let PseudoHeaders { authority: Some(authority), path: Some(path), .. } = self.pseudo else {
            return false;
        };
        let is_unusual = |bytes: u8x16| {
            let letters = is_within(bytes | u8x16::splat(0x20), b'a', b'z');
            !(letters | is_within(bytes, b'0', b'9') | is_within(bytes, b'-', b'.'))
        };
        let is_plain =
            headers.first_in(authority, is_unusual).is_none_or(|at| match &headers.bytes(authority)[at..] {
                [b':', port @ ..] => {
                    !matches!(port, b"" | b"80" | b"443") && port.iter().all(u8::is_ascii_digit)
                }
                _ => false,
            });
        headers.bytes(path).first() == Some(&b'/') && is_plain
    }

    /// Builds the request line, and the `Host` and `Upgrade` headers that the pseudo-headers imply. Returns `None` if a
    /// pseudo-header is missing or misplaced, and `Some(false)` if one has an invalid value.
    fn build_request_line(&mut self, request: &mut Request) -> Option<bool> {
        let PseudoHeaders { method, scheme, authority, path, protocol } = self.pseudo;
        let headers = &mut request.headers;
        // `accept_field` adds `Host` before the first regular header, but a request may have no regular headers.
        if let Some(authority) = authority
            && !self.has_host
        {
            let host = headers.store(b"host");
            headers.push_parsed(host, authority);
        }

        let mut method = method?;
        let is_connect = headers.bytes(method) == b"CONNECT";
        let mut is_valid = true;
        // The target has up to four parts. Padding it with empty ones avoids an allocation.
        let target = if is_connect && protocol.is_none() {
            if scheme.is_some() || path.is_some() {
                return None;
            }
            [Part::Stored(authority?), Part::New(b""), Part::New(b""), Part::New(b"")]
        } else {
            let scheme = scheme?;
            let path = path?;
            let scheme_text = headers.bytes(scheme);
            let path_text = headers.bytes(path);
            if !matches!(path_text, [b'/', ..] | b"*") || (is_connect && authority.is_none()) {
                return None;
            }

            let is_http =
                scheme_text.eq_ignore_ascii_case(b"https") || scheme_text.eq_ignore_ascii_case(b"http");
            is_valid = is_http || is_scheme(scheme_text);
            // The target is stored as a full URL, of which an HTTP/1 server receives only the path and query.
            request.is_abridged = is_http && authority.is_some();
            request.is_plain = scheme_text.eq_ignore_ascii_case(b"http");
            // In absolute form, `OPTIONS *` has an empty path (RFC 9112 section 3.2.4).
            let path =
                if path_text == b"*" && authority.is_some() { Part::New(b"") } else { Part::Stored(path) };
            match authority {
                Some(authority) => [Part::Stored(scheme), Part::New(b"://"), Part::Stored(authority), path],
                None => [path, Part::New(b""), Part::New(b""), Part::New(b"")],
            }
        };
        if is_connect && protocol.is_some() {
            // Extended CONNECT maps to an HTTP/1 GET with `Upgrade` (RFC 8441 section 5).
            method = headers.store(b"GET");
        }

        let [first, second, third, fourth] = target;
        let line = headers.store_joined(&[
            Part::Stored(method),
            Part::New(b" "),
            first,
            second,
            third,
            fourth,
            Part::New(b" HTTP/2.0"),
        ]);
        let target_start = method.len() + 1;
        let target = line.part(target_start, line.len() - target_start - " HTTP/2.0".len());
        if method.is_empty() || target.is_empty() {
            return None;
        }
        is_valid &= headers.bytes(method).iter().all(|byte| TOKEN[usize::from(*byte)] != 0);
        is_valid &=
            headers.first_in(target, |bytes| is_within(bytes, 0, b' ') | is_eq(bytes, 0x7f)).is_none();

        if let Some(protocol) = protocol {
            if !is_connect || !is_allowed_protocol(headers.bytes(protocol)) {
                return None;
            }
            let upgrade = headers.store(b"upgrade");
            headers.push_parsed(upgrade, protocol);
            headers.append(b"connection", b"upgrade");
        }
        request.set_start(line.part(0, method.len()), target, line, Version::Http2);
        Some(is_valid)
    }

    /// Joins the `cookie` fields, which clients may send separately (RFC 9113 section 8.2.3).
    fn join_cookies(&self, headers: &mut Headers) {
        let Some(first) = self.cookie else { return };
        let mut value = first;
        if !self.more_cookies.is_empty() {
            let more = self.more_cookies.iter().flat_map(|cookie| [Part::New(b"; "), Part::Stored(*cookie)]);
            let parts: Vec<_> = std::iter::once(Part::Stored(first)).chain(more).collect();
            value = headers.store_joined(&parts);
        }
        let name = headers.store(b"cookie");
        headers.push_parsed(name, value);
    }
}

/// Returns whether `:protocol` names a single protocol other than HTTP/2.
fn is_allowed_protocol(name: &[u8]) -> bool {
    // A list or white space could hide `h2c` from this check.
    let is_one_name =
        !name.is_empty() && name.iter().all(|byte| TOKEN[usize::from(*byte)] != 0 || *byte == b'/');
    is_one_name && !name.eq_ignore_ascii_case(b"h2") && !name.eq_ignore_ascii_case(b"h2c")
}

fn is_scheme(name: &[u8]) -> bool {
    name.first().is_some_and(u8::is_ascii_alphabetic)
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'))
}

/// Records how a `content-length` field that is about to be dropped or rewritten differs from one plain number.
#[cold]
pub(super) fn record_unusual_length(headers: &mut Headers, value: Span, is_repeated: bool) {
    if is_repeated || headers.bytes(value).contains(&b',') {
        headers.record_irregularity(HardeningCheck::DuplicateLength);
    }
    if is_padded_length(headers.bytes(value)) {
        headers.record_irregularity(HardeningCheck::PaddedLength);
    }
}

/// Parses a `content-length` value: one number, or a list of identical ones.
pub(super) fn parse_content_length(value: &[u8]) -> Option<u64> {
    let mut length = None;
    for part in value.split(|byte| *byte == b',') {
        let digits = part.trim_ascii();
        if !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        let number: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
        if length.is_some_and(|previous| previous != number) {
            return None;
        }
        length = Some(number);
    }
    length
}

/// Appends a trailer field as an HTTP/1 line. Returns `false` if the field is not allowed in trailers (RFC
/// 9113 section 8.1).
pub(crate) fn append_trailer(headers: &Headers, name: Span, value: Span, lines: &mut Vec<u8>) -> bool {
    let name = headers.bytes(name);
    let value = headers.bytes(value);
    if !is_name(name) || !is_value(value) || HeaderId::of(name).is_head_only() {
        return false;
    }

    for part in [name, b": ", value.trim_ascii(), b"\r\n"] {
        lines.extend_from_slice(part);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::h1::{ConnectionHeader, write_request};

    /// Converts `fields` to an HTTP/1 request, or returns the error. `ends_stream` means that the request
    /// has no body.
    fn read(fields: &[(&str, &str)], ends_stream: bool) -> Result<String, RequestOutcome> {
        let mut request = Request::default();
        let mut builder = RequestBuilder::default();
        for (name, value) in fields {
            let name = request.headers.store(name.as_bytes());
            let value = request.headers.store(value.as_bytes());
            builder.on_field(&mut request.headers, name, value);
        }
        match builder.finish(&mut request, ends_stream, 100) {
            RequestOutcome::Valid(_) => {}
            other => return Err(other),
        }
        let mut out = Vec::new();
        write_request(&request, ConnectionHeader::None, &mut out);
        let line = String::from_utf8_lossy(request.original_line()).into_owned();
        Ok(format!("{line}|{}", String::from_utf8_lossy(&out).replace("\r\n", "|")))
    }

    const GET: [(&str, &str); 4] =
        [(":method", "GET"), (":scheme", "https"), (":authority", "site.test"), (":path", "/a?b")];

    fn with<'a>(more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        [&GET[..], more].concat()
    }

    #[test]
    fn requests_convert_to_http_1() {
        let cases = [
            (with(&[]), true, "GET https://site.test/a?b HTTP/2.0|GET /a?b HTTP/1.1|host: site.test||"),
            (
                with(&[
                    ("cookie", "a=1"),
                    ("host", "other"),
                    ("x-a", " b "),
                    ("cookie", "c=2"),
                    ("te", "trailers"),
                ]),
                true,
                "GET https://site.test/a?b HTTP/2.0|GET /a?b HTTP/1.1|host: site.test|x-a: b|te: trailers|cookie: a=1; c=2||",
            ),
            (
                vec![(":method", "POST"), (":scheme", "http"), (":path", "/"), ("host", "h"), ("host", "i")],
                false,
                "POST / HTTP/2.0|POST / HTTP/1.1|host: h|transfer-encoding: chunked||",
            ),
            (
                vec![
                    (":method", "POST"),
                    (":scheme", "http"),
                    (":authority", "h:80"),
                    (":path", "/"),
                    ("content-length", "3, 3"),
                ],
                false,
                "POST http://h/ HTTP/2.0|POST / HTTP/1.1|host: h|content-length: 3||",
            ),
            (
                vec![(":method", "GET"), (":scheme", "http"), (":authority", "H-1.x:8080"), (":path", "/")],
                true,
                "GET http://H-1.x:8080/ HTTP/2.0|GET / HTTP/1.1|host: H-1.x:8080||",
            ),
            (
                vec![(":method", "GET"), (":scheme", "https"), (":authority", "h:443"), (":path", "/")],
                true,
                "GET https://h/ HTTP/2.0|GET / HTTP/1.1|host: h||",
            ),
            (
                vec![(":method", "OPTIONS"), (":scheme", "http"), (":authority", "h"), (":path", "*")],
                true,
                "OPTIONS http://h HTTP/2.0|OPTIONS * HTTP/1.1|host: h||",
            ),
            (
                vec![(":method", "GET"), (":scheme", "ftp"), (":authority", "h"), (":path", "/x")],
                true,
                "GET ftp://h/x HTTP/2.0|GET ftp://h/x HTTP/1.1|host: h||",
            ),
            (
                vec![(":method", "CONNECT"), (":authority", "h:9")],
                false,
                "CONNECT h:9 HTTP/2.0|CONNECT h:9 HTTP/1.1|host: h:9||",
            ),
            (
                vec![
                    (":method", "CONNECT"),
                    (":protocol", "websocket"),
                    (":scheme", "https"),
                    (":authority", "h"),
                    (":path", "/ws"),
                ],
                false,
                "GET https://h/ws HTTP/2.0|GET /ws HTTP/1.1|host: h|upgrade: websocket|connection: upgrade||",
            ),
        ];
        for (fields, ends_stream, expected) in cases {
            assert_eq!(read(&fields, ends_stream).as_deref(), Ok(expected), "{fields:?}");
        }
    }

    /// Expected results match HAProxy 3.2.
    #[test]
    fn ambiguous_requests_are_rejected() {
        for more in [
            ("connection", "close"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
            ("keep-alive", "1"),
            ("proxy-connection", "x"),
            ("te", "gzip"),
            ("X-Upper", "1"),
            ("x y", "1"),
            ("x", "1\r\ny: 2"),
            ("x", "\0"),
            ("content-length", "1, 2"),
            ("content-length", "+1"),
            ("content-length", "5"),
            (":path", "/again"),
            (":status", "200"),
            ("", "x"),
        ] {
            assert_eq!(read(&with(&[more]), true), Err(RequestOutcome::Malformed), "{more:?}");
        }
        for fields in [
            vec![(":method", "GET"), (":scheme", "http")],
            vec![(":method", "GET"), (":path", "/")],
            vec![(":scheme", "http"), (":path", "/")],
            vec![("x", "y"), (":method", "GET"), (":scheme", "http"), (":path", "/")],
            vec![(":method", "GET"), (":scheme", "http"), (":path", "a")],
            vec![(":method", "GET"), (":scheme", "http"), (":path", "")],
            vec![(":method", "GET"), (":scheme", "http"), (":path", "/ HTTP/1.1")],
            vec![(":method", "GET"), (":scheme", "http"), (":path", "/#a")],
            vec![(":method", "GET"), (":scheme", "http"), (":authority", "adm%69n"), (":path", "/")],
            vec![(":method", "CONNECT"), (":authority", "h:1"), (":path", "/")],
            [&[(":method", "CONNECT"), (":protocol", "x, h2c")], &GET[1..]].concat(),
            vec![
                (":method", "GET"),
                (":protocol", "websocket"),
                (":scheme", "http"),
                (":authority", "h"),
                (":path", "/"),
            ],
        ] {
            assert_eq!(read(&fields, true), Err(RequestOutcome::Malformed), "{fields:?}");
        }
        for fields in [
            vec![(":method", "GET"), (":scheme", "ws"), (":authority", ""), (":path", "/a/b")],
            vec![(":method", "GET?"), (":scheme", "http"), (":path", "/")],
            vec![(":method", "GET"), (":scheme", "http://a/?"), (":path", "/")],
            vec![(":method", "GET"), (":scheme", "http"), (":authority", "a/b"), (":path", "/")],
        ] {
            assert_eq!(read(&fields, true), Err(RequestOutcome::Bad), "{fields:?}");
        }
    }
}
