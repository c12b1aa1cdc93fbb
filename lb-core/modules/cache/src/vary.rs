//! `Vary` handling: the request headers that select among responses for one URI (RFC 9110 12.5.5).

use lb_wire::http::header::list_elements;
use lb_wire::http::{HeaderId, HeaderKey, Headers};
use std::sync::LazyLock;

static ACCEPT_ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"accept-encoding"));
static CONTENT_ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"content-encoding"));
static ORIGIN: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"origin"));
static VARY: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"vary"));

/// Recognised content codings. A response that varies by encoding and uses any other is not cached.
const KNOWN_CODINGS: [&[u8]; 12] = [
    b"aes128gcm",
    b"br",
    b"compress",
    b"deflate",
    b"exi",
    b"gzip",
    b"identity",
    b"pack200-gzip",
    b"x-compress",
    b"x-gzip",
    b"zstd",
    b"dcb",
];

/// Copies the headers of a request on which a stored response may depend.
pub(super) fn selectors(request: &Headers) -> Headers {
    let mut selectors = Headers::default();
    for (name, value) in request.iter() {
        if matches!(name, b"accept-encoding" | b"origin" | b"referer") {
            selectors.append(name, value);
        }
    }
    selectors
}

/// Conditions that a request must meet to receive a stored response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Vary {
    /// Content codings that the client must accept, in lowercase.
    codings: Option<Vec<Vec<u8>>>,
    /// The `Referer` values that a request must have, or `None` if the response does not vary by `Referer`.
    /// `origin` does the same for `Origin`.
    referer: Option<Vec<Vec<u8>>>,
    origin: Option<Vec<Vec<u8>>>,
}

impl Vary {
    /// Returns `None` if the response varies by a header that the cache does not track, or by a `Referer` or `Origin`
    /// that the request repeats. Such a request is malformed, and must not use up the variants of a URL.
    pub(super) fn from_headers(request: &Headers, response: &Headers) -> Option<Self> {
        let mut vary = Self::default();
        for name in response.values(&VARY).flat_map(list_elements) {
            match &name.to_ascii_lowercase()[..] {
                b"accept-encoding" => vary.codings = Some(codings(response)?),
                b"referer" => {
                    vary.referer = Some(request.values_of(HeaderId::Referer).map(<[u8]>::to_vec).collect())
                }
                b"origin" => vary.origin = Some(request.values(&ORIGIN).map(<[u8]>::to_vec).collect()),
                _ => return None,
            }
        }
        let is_repeated = [&vary.referer, &vary.origin].into_iter().flatten().any(|lines| lines.len() > 1);
        (!is_repeated).then_some(vary)
    }

    /// Returns whether the response varies by `Referer` or `Origin`.
    pub(super) fn depends_on_client(&self) -> bool {
        self.referer.is_some() || self.origin.is_some()
    }

    /// Returns the heap memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        let lines = [&self.codings, &self.referer, &self.origin].into_iter().flatten().flatten();
        // A `Vec` allocates room for at least four elements, so this is an upper bound.
        lines.map(|line| 4 * size_of_val(line) + crate::store::allocated(line.len())).sum()
    }

    /// Returns whether the stored response may be served for this request.
    pub(super) fn matches(&self, request: &Headers) -> bool {
        self.matches_client(request)
            && self
                .codings
                .as_ref()
                .is_none_or(|codings| codings.iter().all(|coding| accepts_coding(request, coding)))
    }

    /// Returns whether the stored response suits this request, apart from its content coding.
    #[inline]
    pub(super) fn matches_client(&self, request: &Headers) -> bool {
        self.referer.as_ref().is_none_or(|lines| request.values_of(HeaderId::Referer).eq(lines))
            && self.origin.as_ref().is_none_or(|lines| request.values(&ORIGIN).eq(lines))
    }
}

/// Returns the content codings of a response, or `None` if any is unrecognised.
fn codings(response: &Headers) -> Option<Vec<Vec<u8>>> {
    let all: Vec<Vec<u8>> =
        response.values(&CONTENT_ENCODING).flat_map(list_elements).map(<[u8]>::to_ascii_lowercase).collect();
    if all.is_empty() {
        return Some(vec![b"identity".to_vec()]);
    }
    let are_known = all.iter().all(|coding| KNOWN_CODINGS.contains(&&coding[..]));
    are_known.then_some(all)
}

/// Returns whether `Accept-Encoding` allows the coding, by name or through `*`. `identity` is
/// allowed unless explicitly refused.
fn accepts_coding(request: &Headers, coding: &[u8]) -> bool {
    // Without `Accept-Encoding`, any coding is acceptable (RFC 9110 12.5.3).
    if !request.contains(&ACCEPT_ENCODING) {
        return true;
    }

    let mut is_accepted_by_default = coding == b"identity";
    for element in request.values(&ACCEPT_ENCODING).flat_map(list_elements) {
        let mut parts = element.split(|byte| *byte == b';');
        let name = parts.next().unwrap_or_default().trim_ascii();
        let refused = parts.any(|part| {
            let [b'q' | b'Q', b'=', quality @ ..] = part.trim_ascii() else { return false };
            quality.iter().all(|byte| matches!(byte, b'0' | b'.'))
        });
        if name.eq_ignore_ascii_case(coding) {
            return !refused;
        }
        if name == b"*" {
            is_accepted_by_default = !refused;
        }
    }
    is_accepted_by_default
}
