//! Protocol violations accepted with `option accept-unsafe-violations-in-http-request` and `-response`, as in
//! HAProxy 3.2.
//!
//! An accepted violation must never change where a message ends. lb is therefore stricter than HAProxy in two
//! cases. It rejects a message with a bare carriage return, or with invalid bytes in the name of a
//! `Content-Length` or `Transfer-Encoding` header. HAProxy only drops the header.

use super::parse::{Line, TOKEN, find_line_end, request_version, response_version};
use crate::http::message::{Request, Response, Version};
use haproxy_cfg_parser::model::Violations;

/// Whether protocol violations are accepted, and the offset of the first one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lenience {
    allowed: bool,
    /// Whether a `Host` that differs from an absolute target stays.
    pub(super) keeps_host: bool,
    /// Whether the message is a response.
    pub(super) is_response: bool,
    first_violation: Option<usize>,
    /// Offset in the message head of the text being parsed. Violations are reported relative to that text, so
    /// this is added to their offsets.
    pub(super) base: usize,
}

impl Lenience {
    /// Creates the tracker of HTTP syntax violations for one message. `allowed` is `true` if they are
    /// accepted.
    #[inline]
    pub fn new(allowed: bool) -> Self {
        Self { allowed, ..Self::default() }
    }

    /// Creates the tracker for a request that the configuration has written. It accepts violations, and keeps `Host`.
    pub fn for_configured_request() -> Self {
        Self { allowed: true, keeps_host: true, ..Self::default() }
    }

    /// Returns the offset of the first accepted violation.
    #[inline]
    pub fn seen(&self) -> Option<usize> {
        self.first_violation
    }

    pub(super) fn allows(&self) -> bool {
        self.allowed
    }

    /// Returns whether all of `violations` are accepted. The global lists do not limit a configured request.
    #[cold]
    pub(super) fn accepts(&self, violations: Violations) -> bool {
        let tuning = crate::tuning::current();
        let acceptable =
            if self.is_response { tuning.response_violations } else { tuning.request_violations };
        self.allowed && (self.keeps_host || acceptable.contains(violations))
    }

    /// Returns whether all of `violations` are accepted, and if so records one at offset `at`.
    #[cold]
    pub(super) fn tolerate(&mut self, violations: Violations, at: usize) -> bool {
        let is_accepted = self.accepts(violations);
        if is_accepted {
            self.first_violation.get_or_insert(self.base + at);
        }
        is_accepted
    }
}

/// Returns the violations that [`parse_request_line`] would have to accept in `text`.
#[cold]
pub(super) fn request_line_violations(text: &[u8]) -> Violations {
    let mut words = text.split(|byte| is_blank(*byte)).filter(|word| !word.is_empty());
    let target = words.nth(1).unwrap_or_default();
    Violations::NONE
        .with_if(Violations::FRAGMENT, target.contains(&b'#'))
        .with_if(Violations::NON_ASCII_TARGET, !target.is_ascii())
        .with_if(Violations::VERSION, words.next().and_then(request_version).is_none())
}

/// Returns the violations that [`parse_status_line`] would have to accept in `text`.
#[cold]
pub(super) fn status_line_violations(text: &[u8]) -> Violations {
    let mut words = text.split(|byte| is_blank(*byte)).filter(|word| !word.is_empty());
    let version = words.next().and_then(response_version);
    let digits = words.next().map_or(0, <[u8]>::len);
    Violations::NONE
        .with_if(Violations::VERSION, version.is_none())
        .with_if(Violations::LONG_STATUS, digits > 3)
        .with_if(Violations::SHORT_STATUS, digits < 3)
}

/// Parses the protocol field of a start line, such as `HTTP/1.1`. Returns the version and whether the
/// protocol is unknown. An unknown protocol is treated as HTTP/1.0, and its text must be forwarded
/// unchanged.
fn parse_protocol(text: &[u8]) -> Option<(Version, bool)> {
    // Reject HTTP/0.9, which lacks HTTP/1 framing, so that message boundaries are never guessed.
    let is_http09 = text.starts_with(b"HTTP/0");
    if is_http09
        || !text
            .iter()
            .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || matches!(byte, b'/' | b'.'))
    {
        return None;
    }
    Some(match text {
        b"HTTP/1.0" => (Version::Http10, false),
        [_, _, _, _, b'/', major, b'.', minor] if (*major, *minor) > (b'1', b'0') => (Version::Http11, false),
        _ => (Version::Http10, true),
    })
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Splits `text` before the first byte that matches `ends`.
fn split_before(text: &[u8], ends: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| ends(*byte)).unwrap_or(text.len()))
}

/// Parses a request line, allowing a URI fragment, non-ASCII bytes and protocols other than HTTP. Returns
/// `None` if the line is still invalid. Returns `Some(true)` for an HTTP/0.9 request such as `GET /`, which
/// has no headers.
pub(super) fn parse_request_line(text: &[u8], request: &mut Request) -> Option<bool> {
    let (method, rest) = split_before(text, |byte| TOKEN[usize::from(byte)] == 0);
    let (gap, rest) = split_before(rest, |byte| !is_blank(byte));
    let (target, rest) = split_before(rest, |byte| byte <= b' ' || byte == 0x7f);
    if method.is_empty() || gap.is_empty() || target.is_empty() {
        return None;
    }

    let (gap, protocol) = split_before(rest, |byte| !is_blank(byte));
    let is_http09 = protocol.is_empty();
    if (is_http09 && method != b"GET") || (!is_http09 && gap.is_empty()) {
        return None;
    }

    let protocol = if is_http09 { b"HTTP/1.0" } else { protocol };
    let (version, is_unknown) = parse_protocol(protocol)?;
    let line = request.headers.store(&[method, target, protocol].join(&b' '));
    let target_start = method.len() + 1;
    request.set_start(line.part(0, method.len()), line.part(target_start, target.len()), line, version);
    if is_unknown {
        request.set_protocol(line.part(target_start + target.len() + 1, protocol.len()));
    }
    Some(is_http09)
}

/// Parses a status line whose protocol is not HTTP or whose status is not three digits long. Returns the
/// number of digits in the status.
pub(super) fn parse_status_line(text: &[u8], response: &mut Response) -> Option<usize> {
    let (protocol, rest) = split_before(text, is_blank);
    let (gap, rest) = split_before(rest, |byte| !is_blank(byte));
    let (digits, reason) = split_before(rest, |byte| !byte.is_ascii_digit());
    let status: u16 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    let is_separated = reason.first().is_none_or(|byte| is_blank(*byte));
    // Status codes 65534 and 65535 are rejected because HAProxy reserves them for internal use.
    if protocol.is_empty() || gap.is_empty() || !is_separated || !(100..65534).contains(&status) {
        return None;
    }

    let (version, is_unknown) = parse_protocol(protocol)?;
    let reason = response.headers.store(reason.trim_ascii_start());
    response.set_start(status, reason, version);
    if is_unknown {
        let protocol = response.headers.store(protocol);
        response.set_protocol(protocol);
    }
    Some(digits.len())
}

/// Handling of a header line whose name has invalid bytes.
pub(super) enum InvalidName {
    /// The header is dropped. Holds the length of its name.
    Dropped(usize),
    /// More bytes are needed.
    Partial,
    /// The whole message is rejected. Holds the offset of the invalid byte in the header name.
    Refused(usize),
}

/// Decides how to handle a header line whose name has invalid bytes.
pub(super) fn classify_invalid_name(text: &[u8]) -> InvalidName {
    let content = match find_line_end(text) {
        Line::Complete { content_len, .. } => text.get(..content_len).unwrap_or_default(),
        Line::Partial => return InvalidName::Partial,
        Line::BareCr(at) => return InvalidName::Refused(at),
    };
    match memchr::memchr(b':', content) {
        Some(length)
            if length > 0 && !resembles_framing_header(content.get(..length).unwrap_or_default()) =>
        {
            InvalidName::Dropped(length)
        }
        _ => InvalidName::Refused(0),
    }
}

/// Returns whether another HTTP parser might mistake `name` for a header that delimits the body, such as
/// `Content-Length`.
fn resembles_framing_header(name: &[u8]) -> bool {
    let token_bytes: Vec<u8> =
        name.iter().map(|byte| TOKEN[usize::from(*byte)]).filter(|byte| *byte != 0).collect();
    [&b"content-length"[..], b"transfer-encoding"]
        .iter()
        .any(|part| memchr::memmem::find(&token_bytes, part).is_some())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use super::super::*;
    use super::Lenience;
    use crate::http::message::{Method, Request, Response};
    use proptest::prelude::*;

    fn unescape(text: &str) -> Vec<u8> {
        let mut out = Vec::new();
        let mut bytes = text.bytes();
        while let Some(byte) = bytes.next() {
            out.push(match byte {
                b'\\' => match bytes.next().unwrap() {
                    b'r' => b'\r',
                    b'n' => b'\n',
                    b't' => b'\t',
                    b'x' => {
                        let digits = [bytes.next().unwrap(), bytes.next().unwrap()];
                        u8::from_str_radix(std::str::from_utf8(&digits).unwrap(), 16).unwrap()
                    }
                    other => other,
                },
                _ => byte,
            });
        }
        out
    }

    /// Prepares a message head recorded from HAProxy for comparison. Removes `connection` headers, and
    /// leading zeros from the status code.
    fn head(text: &str) -> Vec<u8> {
        let text = unescape(text);
        let end = memchr::memmem::find(&text, b"\r\n\r\n").map_or(text.len(), |at| at + 4);
        let mut head = Vec::new();
        for line in text[..end].split_inclusive(|byte| *byte == b'\n') {
            if !matches!(line, b"connection: keep-alive\r\n" | b"connection: close\r\n") {
                head.extend_from_slice(line);
            }
        }
        if let Some(zeros) = head.strip_prefix(b"HTTP/1.1 0") {
            let digits = zeros.iter().position(|byte| *byte != b'0').unwrap();
            return [b"HTTP/1.1 ", &zeros[digits..]].concat();
        }
        head
    }

    fn request(bytes: &[u8]) -> (Parsed, Request, Lenience) {
        let mut request = Request::default();
        let mut lenience = Lenience::new(true);
        let parsed = parse_request_with(bytes, 101, &mut request, &mut Connection::default(), &mut lenience);
        (parsed, request, lenience)
    }

    fn response(bytes: &[u8]) -> (Parsed, Response) {
        let mut response = Response::default();
        let mut lenience = Lenience::new(true);
        let connection = &mut Connection::default();
        let parsed = parse_response_with(bytes, 101, Method::Get, &mut response, connection, &mut lenience);
        (parsed, response)
    }

    /// Recorded requests for which lb derives `Host` from the target, with the heads that it sends. HAProxy 3.2 leaves
    /// the header alone, so that its rules see another host than the server.
    const DERIVED_HOSTS: [(&str, &str); 6] = [
        (r"GET http://b/ HTTP/1.1\r\nHost: a\r\n\r\n", r"GET http://b/ HTTP/1.1\r\nhost: b\r\n\r\n"),
        (r"GET http://a:80/ HTTP/1.1\r\n\r\n", r"GET http://a/ HTTP/1.1\r\nhost: a\r\n\r\n"),
        (r"GET http://a\r\n", r"GET http://a/ HTTP/1.0\r\nhost: a\r\n\r\n"),
        (r"OPTIONS http://a HTTP/1.1\r\nHost: b\r\n\r\n", r"OPTIONS http://a HTTP/1.1\r\nhost: a\r\n\r\n"),
        (r"CONNECT a:443 HTTP/1.1\r\nHost: b\r\n\r\n", r"CONNECT a:443 HTTP/1.1\r\nhost: a\r\n\r\n"),
        (r"CONNECT a:443 HTTP/1.1\r\nHost: a:444\r\n\r\n", r"CONNECT a:443 HTTP/1.1\r\nhost: a\r\n\r\n"),
    ];

    #[test]
    fn violations_pass_as_in_haproxy() {
        let mut mismatches = Vec::new();
        for line in include_str!("testdata/lenient-3.2.26.tsv").lines().filter(|line| !line.starts_with('#'))
        {
            let [kind, raw, status, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let derived = DERIVED_HOSTS.iter().find(|(recorded, _)| *recorded == raw);
            let expected = derived.map_or(expected, |(_, sent)| *sent);
            let bytes = unescape(raw);
            let mut out = Vec::new();
            let (parsed, refused) = if kind == "Q" {
                let (parsed, request, _) = request(&bytes);
                write_request(&request, ConnectionHeader::None, &mut out);
                (parsed, status != "200")
            } else {
                let (parsed, response) = response(&bytes);
                write_response(&response, ConnectionHeader::None, &mut out);
                (parsed, expected == "502")
            };
            let passes = matches!(parsed, Parsed::Complete(_));
            if passes == refused || (passes && out != head(expected)) {
                mismatches.push(format!("{line}\n  but {parsed:?} {}", out.escape_ascii()));
            }
        }
        assert!(mismatches.is_empty(), "{} differ:\n{}", mismatches.len(), mismatches.join("\n"));
    }

    /// A malformed header that could change where the body ends is rejected, even when protocol violations
    /// are accepted. HAProxy drops such a header instead, and so may disagree with another parser about the
    /// end of the message.
    #[test]
    fn violations_that_affect_framing_are_rejected() {
        for header in [
            "Content-Length : 3",
            "Transfer-Encoding : chunked",
            "Transfer-Encoding\0: chunked",
            "X\0Content-Length: 3",
            "Content(-Length: 3",
            "B\r: 2",
            "B\rContent-Length: 2",
            "B: 2\r3",
            "Content-Length: 3\0",
            "Transfer-Encoding: chunked\0",
            "Transfer-Encoding: chunked, chunked",
        ] {
            let bytes = format!("POST / HTTP/1.1\r\nHost: a\r\n{header}\r\n\r\nabc");
            assert!(matches!(request(bytes.as_bytes()).0, Parsed::Invalid(400, _)), "{header:?}");
            if !header.ends_with("chunked, chunked") {
                let bytes = format!("HTTP/1.1 200 OK\r\n{header}\r\n\r\nabc");
                assert!(matches!(response(bytes.as_bytes()).0, Parsed::Invalid(502, _)), "{header:?}");
            }
        }
    }

    #[test]
    fn first_violation_offset_is_reported() {
        assert_eq!(request(b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n").2.seen(), None);
        assert_eq!(request(b"GET / HTTP/1.1\r\nA: b\r\nC D: e\r\n\r\n").2.seen(), Some(23));
    }

    #[test]
    fn missing_websocket_key_and_accept_are_generated() {
        let head = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
        let (parsed, mut upgrade, _) = request(head);
        assert_eq!(parsed, Parsed::Complete(head.len()));
        add_key(&mut upgrade);
        let key = |request: &Request| {
            request.headers.iter().find(|header| header.0 == b"sec-websocket-key").unwrap().1.len()
        };
        assert_eq!(key(&upgrade), 24);
        // Example from RFC 6455 1.3.
        let (_, upgrade, _) =
            request(b"GET / HTTP/1.1\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n");
        let (_, mut reply) =
            response(b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
        add_accept(&upgrade, &mut reply);
        let accept = reply.headers.iter().find(|header| header.0 == b"sec-websocket-accept").unwrap().1;
        assert_eq!(accept, b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    proptest! {
        /// An accepted request must parse again after serialisation, with the same framing.
        #[test]
        fn accepted_requests_round_trip(bytes in "(GET|POST) [/#a:é]{1,5} ?(HTTP/1.1|FOO)?\r\n([a-zA-Z \0(:-]{1,9}: ?[a-z\0]{0,5}\r\n){0,4}\r\n") {
            let (parsed, request, _) = request(bytes.as_bytes());
            if let Parsed::Complete(_) = parsed {
                let mut sent = Vec::new();
                write_request(&request, ConnectionHeader::None, &mut sent);
                let (again, second, _) = super::tests::request(&sent);
                prop_assert_eq!(again, Parsed::Complete(sent.len()));
                prop_assert_eq!(second.framing, request.framing);
            }
            let _ = response(bytes.as_bytes());
        }
    }

    #[test]
    fn a_tolerated_nul_is_reported_at_its_position() {
        let head = b"GET / HTTP/1.1\r\nHost: a\r\nX: b\0c\r\n\r\n";
        assert_eq!(request(head).2.first_violation, head.iter().position(|byte| *byte == 0));
    }
}
