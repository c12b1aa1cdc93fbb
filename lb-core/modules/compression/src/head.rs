//! Decides which messages qualify for compression, and rewrites their heads.

use lb_proxy::base::http::compression::{Algorithm, Coding, Compression, MessageSettings};
use lb_wire::http::header::list_elements;
use lb_wire::http::message::Framing;
use lb_wire::http::{HeaderId, HeaderKey, Headers, Method, Request, Response, Version};
use std::sync::LazyLock;

static ACCEPT_ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"accept-encoding"));
static CONTENT_ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"content-encoding"));
pub(crate) static ETAG: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"etag"));
static VARY: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"vary"));

/// The content types and sizes to compress.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Selection<'a> {
    types: &'a [Vec<u8>],
    min_size: u64,
}

impl<'a> Selection<'a> {
    /// Merges the `compression` settings of several proxy sections. For each setting, the first section that
    /// sets it wins.
    pub(crate) fn merge(sections: impl Iterator<Item = &'a MessageSettings>) -> Self {
        sections.fold(Self::default(), |first, section| Self {
            types: if first.types.is_empty() { &section.types } else { first.types },
            min_size: if first.min_size == 0 { section.min_size } else { first.min_size },
        })
    }

    /// Returns whether a body with these `headers` and this `framing` qualifies.
    fn includes(&self, headers: &Headers, framing: Framing) -> bool {
        let kind = headers.first_of(HeaderId::ContentType);
        let has_type = |prefix: &[u8]| {
            kind.and_then(|kind| kind.get(..prefix.len()))
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        };
        let is_large = match framing {
            Framing::None => false,
            Framing::Length(length) => length >= self.min_size.max(1),
            Framing::Chunked | Framing::UntilClose => true,
        };
        is_large
            && !headers.contains(&CONTENT_ENCODING)
            && !has_type(b"multipart")
            && (self.types.is_empty() || self.types.iter().any(|prefix| has_type(prefix)))
    }

    /// Returns whether a request may be compressed.
    pub(crate) fn includes_request(&self, request: &Request) -> bool {
        request.version >= Version::Http11
            && request.method() != Method::Connect
            && !request.headers.upgrades()
            && self.includes(&request.headers, request.framing)
    }

    /// Returns whether the response to a request with this `method` may be compressed.
    pub(crate) fn includes_response(&self, method: Method, response: &Response) -> bool {
        let headers = &response.headers;
        let is_valid =
            |tag: &[u8]| tag.ends_with(b"\"") && (tag.starts_with(b"\"") || tag.starts_with(b"W/\""));
        let mut tags = headers.values(&ETAG);
        method != Method::Head
            && response.version >= Version::Http11
            && (200..=203).contains(&response.status)
            // Skip an HTTP/1 body that ends when the server closes the connection. If it were cut short, the
            // compressed version would still look complete to the client.
            && (response.framing != Framing::UntilClose || response.version == Version::Http2)
            && !has_no_transform(headers)
            && tags.next().is_none_or(is_valid)
            && tags.next().is_none()
            && self.includes(headers, response.framing)
    }
}

fn has_no_transform(headers: &Headers) -> bool {
    let mut directives = headers.values_of(HeaderId::CacheControl).flat_map(list_elements);
    directives.any(|word| word.eq_ignore_ascii_case(b"no-transform"))
}

/// Returns whether a response that qualified for compression can still take a coding after rules have changed it.
pub(crate) fn allows_coding(response: &Response) -> bool {
    !matches!(response.status, ..200 | 204..=206 | 304)
        && !response.headers.contains(&CONTENT_ENCODING)
        && !has_no_transform(&response.headers)
}

/// Rewrites the headers of a request for a body compressed with `coding`.
pub(crate) fn rewrite_request(headers: &mut Headers, coding: Coding) {
    use_chunks(headers);
    add_coding(headers, coding);
}

/// Rewrites the headers of a response for a body compressed with `coding`.
pub(crate) fn rewrite_response(headers: &mut Headers, coding: Coding) {
    // Compression changes the bytes, so a strong `ETag` must become weak.
    headers.edit_values(&ETAG, |tag| tag.starts_with(b"\"").then(|| [b"W/", tag].concat()));
    use_chunks(headers);
    vary_by_encoding(headers);
    add_coding(headers, coding);
}

fn use_chunks(headers: &mut Headers) {
    headers.remove_of(HeaderId::ContentLength);
    headers.remove_of(HeaderId::TransferEncoding);
    headers.append(b"transfer-encoding", b"chunked");
}

fn add_coding(headers: &mut Headers, coding: Coding) {
    if let Some(token) = coding.token() {
        headers.append_key(&CONTENT_ENCODING, token.as_bytes());
    }
}

/// Appends `Accept-Encoding` to the last `Vary` line unless some line already has it.
fn vary_by_encoding(headers: &mut Headers) {
    if headers.values(&VARY).flat_map(list_elements).any(|name| name.eq_ignore_ascii_case(b"accept-encoding"))
    {
        return;
    }
    let mut remaining = headers.values(&VARY).count();
    if remaining == 0 {
        headers.append_key(&VARY, b"Accept-Encoding");
        return;
    }
    headers.edit_values(&VARY, |value| {
        remaining -= 1;
        let separator: &[u8] = if value.is_empty() { b"" } else { b"," };
        (remaining == 0).then(|| [value, separator, b"Accept-Encoding"].concat())
    });
}

/// Rewrites the response head for a compressed body. Returns false, changing nothing, if the response must
/// not be compressed.
pub fn compress(
    settings: &Compression,
    algorithm: Algorithm,
    method: Method,
    response: &mut Response,
) -> bool {
    let is_included = Selection::merge([&settings.responses].into_iter()).includes_response(method, response);
    if is_included {
        rewrite_response(&mut response.headers, Coding::Classic(algorithm));
        response.framing = Framing::Chunked;
    }
    is_included
}

/// Removes `Accept-Encoding` from the request so that the server does not compress.
pub(crate) fn hide_encodings(request: &mut Headers) {
    request.remove(&ACCEPT_ENCODING);
}
