//! Parsed request and response heads. lb forwards a head by serialising these types, never by passing on
//! the received bytes.

use super::defect::Defect;
use super::header::{HeaderId, HeaderKey, Headers, Span};
use super::scan;
use std::borrow::Cow;
use std::sync::LazyLock;

/// The `Host` header.
static HOST: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"host"));

/// Bytes that HAProxy's internal format adds to a start line; see [`Request::counted_size`].
pub(super) const START_LINE_OVERHEAD: usize = 20;

/// HTTP versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// HTTP/1.0.
    Http10,
    /// HTTP/1.1.
    #[default]
    Http11,
    /// HTTP/2. A message received over HTTP/2 keeps this version even if it is forwarded over HTTP/1.
    Http2,
}

impl Version {
    /// Returns the version as written in a start line.
    #[inline]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http10 => "HTTP/1.0",
            Self::Http11 => "HTTP/1.1",
            Self::Http2 => "HTTP/2.0",
        }
    }
}

/// Request methods; any token is allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Method {
    #[default]
    Get,
    Head,
    Post,
    Put,
    Delete,
    Options,
    Connect,
    Trace,
    /// Any other method. The request stores its text.
    Other,
}

impl Method {
    /// Parses a method token (case-sensitive, RFC 9110 9.1).
    #[inline]
    pub fn of(token: &[u8]) -> Self {
        match token {
            b"GET" => Self::Get,
            b"POST" => Self::Post,
            b"HEAD" => Self::Head,
            b"PUT" => Self::Put,
            b"DELETE" => Self::Delete,
            b"OPTIONS" => Self::Options,
            b"CONNECT" => Self::Connect,
            b"TRACE" => Self::Trace,
            _ => Self::Other,
        }
    }
}

/// How a message's body is delimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Framing {
    /// The message has no body.
    #[default]
    None,
    /// Delimited by `Content-Length`.
    Length(u64),
    /// Delimited by `Transfer-Encoding: chunked`.
    Chunked,
    /// The body ends when the sender closes its HTTP/1 connection or ends its HTTP/2 stream.
    UntilClose,
}

/// A request head and the framing of its body.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The request's headers. The request line is stored in the same buffer.
    pub headers: Headers,
    /// Parsed method.
    method: Method,
    method_text: Span,
    /// The method that was received, if a rule has replaced it.
    received_method: Option<Method>,
    target: Span,
    /// Path within the target, without the query. Cached because rules fetch it often.
    path: Span,
    /// Whether a rewrite has put a space or control character into the target. See [`Self::encode_target`].
    target_needs_encoding: bool,
    original_line: Span,
    /// HTTP version as received.
    pub version: Version,
    /// Name of a non-HTTP protocol from the start line, forwarded unchanged. Together with [`Version::Http2`], it is
    /// `HTTP/3.0` instead, and marks an HTTP/3 request.
    protocol: Option<Span>,
    /// Framing of the body.
    pub framing: Framing,
    /// Whether the target is a full URL that lb assembled from HTTP/2 pseudo-headers. If so, an HTTP/1
    /// server receives only the path and query.
    pub is_abridged: bool,
    /// Whether the client specified the `http` scheme rather than `https`.
    pub is_plain: bool,
    /// The reason why a codec has rejected this head.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

impl Request {
    /// Returns whether the request arrived over HTTP/3. Its [`Self::version`] is then [`Version::Http2`], whose
    /// semantics it shares.
    pub fn is_http3(&self) -> bool {
        self.version == Version::Http2 && self.protocol.is_some()
    }

    /// Returns the version as rules and logs show it, such as `HTTP/3.0`.
    pub fn version_name(&self) -> &'static str {
        if self.is_http3() { "HTTP/3.0" } else { self.version.as_str() }
    }

    /// Relabels a request that the HTTP/2 code has built.
    #[doc(hidden)]
    pub fn mark_as_http3(&mut self) {
        const NAME: &[u8] = b"HTTP/3.0";
        let start = self.original_line.part(0, self.original_line.len().saturating_sub(NAME.len()));
        self.original_line =
            self.headers.store_joined(&[super::header::Part::Stored(start), super::header::Part::New(NAME)]);
        self.protocol = Some(self.original_line.part(start.len(), NAME.len()));
    }

    /// Resets the request, keeping its allocations.
    #[inline]
    pub fn clear(&mut self) {
        self.headers.clear();
        *self = Self { headers: std::mem::take(&mut self.headers), ..Self::default() };
    }

    /// Sets the start line; `line` is the whole line as received, for logs.
    #[inline]
    pub(super) fn set_start(&mut self, method: Span, target: Span, line: Span, version: Version) {
        self.method = Method::of(self.headers.bytes(method));
        self.method_text = method;
        self.set_target_span(target);
        self.original_line = line;
        self.version = version;
    }

    /// Sets the target and locates its path.
    #[inline]
    fn set_target_span(&mut self, target: Span) {
        self.target = target;
        let path = target.part(path_start(self.headers.bytes(target)), target.len());
        let length = self.headers.first_in(path, |bytes| scan::is_eq(bytes, b'?')).unwrap_or(path.len());
        self.path = path.part(0, length);
    }

    /// Returns the protocol text of the start line, such as `HTTP/1.1`.
    #[inline]
    pub fn protocol(&self) -> &[u8] {
        match self.protocol {
            Some(name) => self.headers.bytes(name),
            None => self.version.as_str().as_bytes(),
        }
    }

    /// Sets the protocol name for a request line that ends in something other than an HTTP version.
    #[inline]
    pub(super) fn set_protocol(&mut self, name: Span) {
        self.protocol = Some(name);
    }

    /// Returns the method as text.
    #[inline]
    pub fn method_text(&self) -> &[u8] {
        self.headers.bytes(self.method_text)
    }

    /// Returns the method. [`Self::method_text`] has the token of an unknown one.
    #[inline]
    pub fn method(&self) -> Method {
        self.method
    }

    /// Returns whether the method is a standard one with a lower-case letter, such as `delete`. Rules compare methods
    /// exactly, but many applications convert them to upper case.
    #[inline]
    pub fn has_miscased_method(&self) -> bool {
        self.method == Method::Other && is_miscased(self.method_text())
    }

    /// Replaces the method.
    #[inline]
    pub fn set_method(&mut self, token: &[u8]) {
        self.method_text = self.headers.store(token);
        self.method = Method::of(token);
    }

    /// Replaces the method that the server receives, but not [`Self::method_for_rules`].
    #[doc(hidden)]
    pub fn rewrite_method(&mut self, token: &[u8]) {
        if self.received_method.is_none() && self.method != Method::Other {
            self.received_method = Some(self.method);
        }
        self.set_method(token);
    }

    /// Returns the method that rules match against, with its text. As in HAProxy, this remains the received method
    /// after a rewrite, unless the received method was non-standard.
    #[inline]
    pub fn method_for_rules(&self) -> (Method, &[u8]) {
        match self.received_method {
            Some(method) => {
                (method, self.original_line().split(|byte| *byte == b' ').next().unwrap_or_default())
            }
            None => (self.method, self.method_text()),
        }
    }

    /// Returns the request target in origin, absolute, authority or asterisk form (RFC 9112 3.2).
    #[inline]
    pub fn target(&self) -> &[u8] {
        self.headers.bytes(self.target)
    }

    /// Returns the part of the target that an HTTP/1 server receives, before [`Self::encode_target`].
    #[inline]
    pub fn h1_target(&self) -> &[u8] {
        if !self.is_abridged {
            return self.target();
        }
        // Only `OPTIONS *` has no path, so an empty path is sent as `*`.
        let path = self.path_and_query();
        if path.is_empty() { b"*" } else { path }
    }

    /// Returns `part` of the target as a server receives it, with the spaces and control characters of a rewrite
    /// percent-encoded. Rules see them unencoded, so that a pattern with a space matches a path that was decoded.
    #[inline]
    #[doc(hidden)]
    pub fn encode_target<'a>(&self, part: &'a [u8]) -> Cow<'a, [u8]> {
        if self.target_needs_encoding { Cow::Owned(percent_encode(part)) } else { Cow::Borrowed(part) }
    }

    /// Appends the encoded [`Self::h1_target`] to `out`.
    #[inline]
    pub(super) fn write_h1_target(&self, out: &mut Vec<u8>) {
        if self.target_needs_encoding {
            out.append(&mut percent_encode(self.h1_target()));
        } else {
            out.extend_from_slice(self.h1_target());
        }
    }

    /// Returns the protocol text to send to an HTTP/1 server.
    #[inline]
    pub(super) fn h1_protocol(&self) -> &[u8] {
        if self.version == Version::Http2 { b"HTTP/1.1" } else { self.protocol() }
    }

    /// Replaces the target.
    #[inline]
    pub fn set_target(&mut self, target: &[u8]) {
        self.target_needs_encoding = target.iter().copied().any(is_forbidden_in_target);
        let target = self.headers.store(target);
        self.set_target_span(target);
    }

    /// Replaces the target with its normalised form, including in the request line that is logged.
    #[inline]
    pub fn set_normalised_target(&mut self, target: &[u8]) {
        let line = self.original_line();
        let version_at = memchr::memrchr(b' ', line).unwrap_or(line.len());
        let parts = [self.method_text(), b" ", target, &line[version_at..]].concat();
        let at = self.method_text().len() + 1;
        self.original_line = self.headers.store(&parts);
        self.set_target_span(self.original_line.part(at, target.len()));
    }

    /// Returns the request line as received, without its line ending.
    #[inline]
    pub fn original_line(&self) -> &[u8] {
        self.headers.bytes(self.original_line)
    }

    /// Returns the target's path and query, without scheme and authority. Empty for the asterisk
    /// and authority forms.
    #[inline]
    pub fn path_and_query(&self) -> &[u8] {
        let target = self.target();
        target.get(path_start(target)..).unwrap_or_default()
    }

    /// Returns the path without the query.
    #[inline]
    pub fn path(&self) -> &[u8] {
        self.headers.bytes(self.path)
    }

    /// Returns the query after the `?`, if there is one.
    #[inline]
    pub fn query(&self) -> Option<&[u8]> {
        let text = self.path_and_query();
        memchr::memchr(b'?', text).and_then(|mark| text.get(mark + 1..))
    }

    /// Replaces path and query, keeping scheme and authority of an absolute target.
    #[inline]
    pub fn set_path_and_query(&mut self, text: &[u8]) {
        let target = self.target();
        let mut new_target = target.get(..path_start(target)).unwrap_or_default().to_vec();
        new_target.extend_from_slice(text);
        self.set_target(&new_target);
    }

    /// Replaces the whole target. The authority of an absolute target is copied to `Host` to keep
    /// them consistent.
    #[inline]
    pub fn set_uri(&mut self, target: &[u8]) {
        self.set_target(target);
        self.is_abridged = false;
        if let Some(start) = authority_start(target) {
            let authority = target.get(start..path_start(target)).unwrap_or_default();
            self.headers.edit_values(&HOST, |_| Some(authority.to_vec()));
        }
    }

    /// Replaces the host and port in the request target with the value of `Host`, after a rule has changed
    /// that header. Does nothing if the target is only a path.
    #[inline]
    pub fn follow_host(&mut self) {
        let target = self.target();
        let (start, end) = if self.method == Method::Connect {
            (0, target.len())
        } else {
            let Some(start) = authority_start(target) else { return };
            (start, path_start(target))
        };

        if let Some(host) = self.headers.last_of(HeaderId::Host)
            && let Some(scheme) = target.get(..start)
            && let Some(path) = target.get(end..)
        {
            let new_target = [scheme, host.trim_ascii(), path].concat();
            self.set_target(&new_target);
        }
    }

    /// Returns the size of this request head for logs (`%U`) and statistics.
    ///
    /// Like HAProxy, this is not the size on the wire but the size in HAProxy's internal format. The
    /// request line counts as its method, target and version plus 20 bytes. Each header counts as its name
    /// and value. The end of the headers counts as 1 byte.
    ///
    /// The body is counted elsewhere. It adds its payload, 1 byte if it is chunked, and any trailers, which
    /// count like headers.
    #[inline]
    pub fn counted_size(&self) -> u64 {
        let line = self.method_text.len() + self.target.len() + self.protocol().len();
        (START_LINE_OVERHEAD + line) as u64 + self.headers.counted_size()
    }

    /// Returns the authority, including any port, from an absolute-form or authority-form target,
    /// or else from `Host`.
    #[inline]
    pub fn authority(&self) -> Option<&[u8]> {
        let target = self.target();
        if self.method == Method::Connect {
            return Some(target);
        }
        match authority_start(target) {
            Some(start) => target.get(start..path_start(target)),
            None => self.headers.first_of(HeaderId::Host),
        }
    }
}

/// The methods of HTTP and WebDAV.
const STANDARD_METHODS: [&str; 19] = [
    "CONNECT",
    "COPY",
    "DELETE",
    "GET",
    "HEAD",
    "LOCK",
    "MKCOL",
    "MOVE",
    "OPTIONS",
    "PATCH",
    "POST",
    "PROPFIND",
    "PROPPATCH",
    "PUT",
    "QUERY",
    "REPORT",
    "SEARCH",
    "TRACE",
    "UNLOCK",
];

#[cold]
fn is_miscased(method: &[u8]) -> bool {
    method.iter().any(u8::is_ascii_lowercase)
        && STANDARD_METHODS.iter().any(|standard| method.eq_ignore_ascii_case(standard.as_bytes()))
}

fn is_forbidden_in_target(byte: u8) -> bool {
    byte == b' ' || byte.is_ascii_control()
}

#[cold]
fn percent_encode(target: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(target.len());
    for &byte in target {
        if is_forbidden_in_target(byte) {
            encoded.extend_from_slice(format!("%{byte:02X}").as_bytes());
        } else {
            encoded.push(byte);
        }
    }
    encoded
}

/// Returns the offset of the authority in an absolute-form target.
#[inline]
fn authority_start(target: &[u8]) -> Option<usize> {
    if target.first() == Some(&b'/') || target.first() == Some(&b'*') {
        return None;
    }
    memchr::memmem::find(target, b"://").map(|at| at + 3)
}

/// Returns the offset of the path in `target`, or its length if it has no path.
#[inline]
pub fn path_start(target: &[u8]) -> usize {
    if target.first() == Some(&b'/') {
        return 0;
    }
    match authority_start(target) {
        Some(start) => {
            let rest = target.get(start..).unwrap_or_default();
            start + memchr::memchr2(b'/', b'?', rest).unwrap_or(rest.len())
        }
        None => target.len(),
    }
}

/// A response head and the framing of its body.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// The response's headers. The status line is stored in the same buffer.
    pub headers: Headers,
    /// The status code.
    pub status: u16,
    reason: Span,
    /// HTTP version as received.
    pub version: Version,
    /// Name of a non-HTTP protocol from the start line, forwarded unchanged.
    protocol: Option<Span>,
    is_http3: bool,
    /// The reason why a codec has rejected this head.
    #[doc(hidden)]
    pub defect: Option<Defect>,
    /// Framing of the body.
    pub framing: Framing,
    head_size: u64,
}

impl Response {
    /// Returns the size of the received head as HAProxy counts it for logs (`%B`): header names, values and the
    /// start line.
    #[inline]
    pub fn head_size(&self) -> u64 {
        self.head_size
    }

    /// Sets the value of [`Self::head_size`].
    #[inline]
    pub fn set_head_size(&mut self, size: u64) {
        self.head_size = size;
    }

    /// Returns the version as rules and logs show it. A response over HTTP/3 has [`Version::Http2`], whose semantics
    /// it shares.
    pub fn version_name(&self) -> &'static str {
        if self.is_http3 && self.version == Version::Http2 { "HTTP/3.0" } else { self.version.as_str() }
    }

    /// Relabels a response that the HTTP/2 code has built.
    pub(super) fn mark_as_http3(&mut self) {
        self.is_http3 = true;
    }

    /// Resets the response, keeping its allocations.
    #[inline]
    pub fn clear(&mut self) {
        self.headers.clear();
        *self = Self { headers: std::mem::take(&mut self.headers), ..Self::default() };
    }

    #[inline]
    pub(super) fn set_start(&mut self, status: u16, reason: Span, version: Version) {
        self.status = status;
        self.reason = reason;
        self.version = version;
    }

    /// Returns the protocol text of the start line, such as `HTTP/1.1`.
    #[inline]
    pub fn protocol(&self) -> &[u8] {
        match self.protocol {
            Some(name) => self.headers.bytes(name),
            None => self.version.as_str().as_bytes(),
        }
    }

    /// Returns the protocol text to send to an HTTP/1 client.
    #[inline]
    pub(super) fn h1_protocol(&self) -> &[u8] {
        if self.version == Version::Http2 { b"HTTP/1.1" } else { self.protocol() }
    }

    /// Sets the protocol name for a status line that starts with something other than an HTTP version.
    #[inline]
    pub(super) fn set_protocol(&mut self, name: Span) {
        self.protocol = Some(name);
    }

    /// Returns the reason phrase.
    #[inline]
    pub fn reason(&self) -> &[u8] {
        self.headers.bytes(self.reason)
    }

    /// Returns the size of this head for logs (`%B`) and statistics; see [`Request::counted_size`].
    #[inline]
    pub fn counted_size(&self) -> u64 {
        // The status has three digits.
        let line = self.protocol().len() + 3 + self.reason.len();
        (START_LINE_OVERHEAD + line) as u64 + self.headers.counted_size()
    }

    /// Replaces status and reason.
    #[inline]
    pub fn set_status(&mut self, status: u16, reason: &[u8]) {
        self.status = status;
        self.reason = self.headers.store(reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(target: &[u8]) -> Request {
        let mut request = Request::default();
        request.set_target(target);
        request
    }

    /// Expected sizes were recorded from the logs of HAProxy 2.6.12.
    #[test]
    fn sizes_are_counted_as_haproxy_counts() {
        let mut message = request(b"/x");
        message.set_method(b"POST");
        message.headers.append(b"host", b"a");
        message.headers.append(b"content-length", b"3");
        assert_eq!(message.counted_size() + 3, 58);
        let mut response = Response::default();
        response.set_status(302, b"Found");
        for (name, value) in [("content-length", "0"), ("location", "/a"), ("cache-control", "no-cache")] {
            response.headers.append(name.as_bytes(), value.as_bytes());
        }
        assert_eq!(response.counted_size(), 83);
    }

    #[test]
    fn targets_split_into_path_and_query() {
        for (target, path, query) in [
            (&b"/a?b"[..], &b"/a"[..], Some(&b"b"[..])),
            (b"http://h:1/a?b?c", b"/a", Some(b"b?c")),
            (b"http://h", b"", None),
            (b"http://h?x", b"", Some(b"x")),
            (b"*", b"", None),
            (b"/a?u=http://x/", b"/a", Some(b"u=http://x/")),
        ] {
            let request = request(target);
            assert_eq!((request.path(), request.query()), (path, query), "{target:?}");
        }
    }
}
