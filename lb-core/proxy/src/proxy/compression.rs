//! Selection of the responses to compress and of the algorithm (HAProxy manual 4.2,
//! `compression algo`).

use crate::http::header::list_elements;
use crate::http::message::{Framing, Method, Response, Version};
use crate::http::{HeaderId, HeaderKey, Headers};
use haproxy_cfg_parser::model::Proxy;
use std::sync::LazyLock;

/// An HTTP compression algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// No compression; the body is unchanged.
    Identity,
    /// The gzip format (RFC 1952).
    Gzip,
    /// The zlib format (RFC 1950).
    Deflate,
    /// Raw DEFLATE (RFC 1951), which browsers also accept as `deflate`.
    RawDeflate,
}

impl Algorithm {
    const NAMES: [(&'static str, Self); 4] = [
        ("identity", Self::Identity),
        ("gzip", Self::Gzip),
        ("deflate", Self::Deflate),
        ("raw-deflate", Self::RawDeflate),
    ];

    /// Returns the `Content-Encoding` token, or `None` for `identity`.
    pub fn token(self) -> Option<&'static str> {
        match self {
            Self::Identity => None,
            Self::Gzip => Some("gzip"),
            Self::Deflate | Self::RawDeflate => Some("deflate"),
        }
    }
}

/// Settings from a section's `compression` directives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compression {
    /// Algorithms from `compression algo`, in reverse order of declaration.
    algorithms: Vec<Algorithm>,
    /// Lowercased MIME types from `compression type`; empty means all.
    types: Vec<Vec<u8>>,
    /// Minimum response size to compress (`compression minsize-res`).
    min_size: u64,
    /// Whether to remove `Accept-Encoding` so that servers do not compress (`compression offload`).
    pub offload: bool,
}

static ACCEPT: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"accept-encoding"));
static ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"content-encoding"));
static ETAG: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"etag"));
static VARY: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"vary"));

impl Compression {
    /// Reads a section's `compression` directives. Returns `None` if they set nothing.
    pub fn of(proxy: &Proxy) -> Option<Self> {
        let mut settings = Self::default();
        for (keyword, words, _) in &proxy.others {
            let words = || words.iter().map(String::as_str);
            match *keyword {
                "compression algo" | "compression algo-res" => {
                    let known = |word: &str| Algorithm::NAMES.iter().find(|(name, _)| *name == word);
                    for (_, algorithm) in words().filter_map(known) {
                        if !settings.algorithms.contains(algorithm) {
                            settings.algorithms.insert(0, *algorithm);
                        }
                    }
                }
                "compression type" | "compression type-res" => {
                    settings.types.extend(words().map(|word| word.to_ascii_lowercase().into_bytes()));
                }
                "compression minsize-res" => {
                    settings.min_size = words().next().and_then(|word| word.parse().ok()).unwrap_or(0);
                }
                "compression offload" => settings.offload = true,
                _ => {}
            }
        }
        (settings != Self::default()).then_some(settings)
    }

    /// Fills each setting that this section leaves unset from `fallback`.
    pub(crate) fn or(self, fallback: Self) -> Self {
        Self {
            algorithms: if self.algorithms.is_empty() { fallback.algorithms } else { self.algorithms },
            types: if self.types.is_empty() { fallback.types } else { self.types },
            min_size: if self.min_size == 0 { fallback.min_size } else { self.min_size },
            offload: self.offload || fallback.offload,
        }
    }

    /// Returns the configured algorithm that the client prefers according to `Accept-Encoding`.
    pub fn choose(&self, request: &Headers) -> Option<Algorithm> {
        if request.first_of(HeaderId::UserAgent).is_some_and(has_broken_compression) {
            return None;
        }
        let mut best: Option<(u32, Algorithm)> = None;
        for element in request.values(&ACCEPT).flat_map(list_elements) {
            let mut parts = element.split(|byte| *byte == b';');
            let token = parts.next().unwrap_or_default().trim_ascii();
            let quality =
                parts.find_map(|part| part.trim_ascii().strip_prefix(b"q=")).map_or(1000, thousandths);
            let named = |algorithm: &&Algorithm| {
                token == b"*"
                    || algorithm.token().is_some_and(|name| token.eq_ignore_ascii_case(name.as_bytes()))
            };
            if quality > best.map_or(0, |(quality, _)| quality)
                && let Some(algorithm) = self.algorithms.iter().find(named)
            {
                best = Some((quality, *algorithm));
            }
        }
        let plain = || self.algorithms.contains(&Algorithm::Identity).then_some(Algorithm::Identity);
        best.map(|(_, algorithm)| algorithm).or_else(plain)
    }

    /// Returns whether any algorithm is configured.
    pub fn is_active(&self) -> bool {
        !self.algorithms.is_empty()
    }

    /// Returns whether the response's content type and size qualify for compression.
    fn is_eligible(&self, response: &Response) -> bool {
        let kind = response.headers.first_of(HeaderId::ContentType);
        if kind.is_some_and(|kind| starts_with(kind, b"multipart")) {
            return false;
        }
        let is_large = match response.framing {
            Framing::Length(length) => length >= self.min_size,
            _ => true,
        };
        is_large
            && (self.types.is_empty()
                || kind.is_some_and(|kind| self.types.iter().any(|wanted| starts_with(kind, wanted))))
    }
}

/// Rewrites the response head for a compressed body. Returns false, changing nothing, if the
/// response must not be compressed.
pub fn adapt(settings: &Compression, algorithm: Algorithm, method: Method, response: &mut Response) -> bool {
    let headers = &response.headers;
    let is_no_transform =
        |value: &[u8]| list_elements(value).any(|word| word.eq_ignore_ascii_case(b"no-transform"));
    let tags: Vec<&[u8]> = headers.values(&ETAG).collect();
    let has_frame = matches!(response.framing, Framing::Length(1..) | Framing::Chunked);
    let must_skip = method == Method::Head
        || response.version < Version::Http11
        || !(200..=203).contains(&response.status)
        || !has_frame
        || headers.contains(&ENCODING)
        || headers.values_of(HeaderId::CacheControl).any(is_no_transform)
        || tags.len() > 1
        || !tags
            .iter()
            .all(|tag| tag.ends_with(b"\"") && (tag.starts_with(b"\"") || tag.starts_with(b"W/\"")));
    if must_skip || !settings.is_eligible(response) {
        return false;
    }
    // Compression changes the bytes, so a strong `ETag` must become weak.
    let weak = tags.first().filter(|tag| tag.starts_with(b"\"")).map(|tag| [b"W/", *tag].concat());
    let headers = &mut response.headers;
    if let Some(weak) = weak {
        headers.set(&ETAG, &weak);
    }
    headers.remove_of(HeaderId::ContentLength);
    headers.remove_of(HeaderId::TransferEncoding);
    headers.append(b"transfer-encoding", b"chunked");
    response.framing = Framing::Chunked;
    vary_by_encoding(headers);
    if let Some(token) = algorithm.token() {
        headers.append(b"content-encoding", token.as_bytes());
    }
    true
}

/// Appends `Accept-Encoding` to the last `Vary` line unless some line already has it.
fn vary_by_encoding(headers: &mut Headers) {
    if headers.values(&VARY).flat_map(list_elements).any(|name| name.eq_ignore_ascii_case(b"accept-encoding"))
    {
        return;
    }
    let mut remaining = headers.values(&VARY).count();
    if remaining == 0 {
        return headers.append_key(&VARY, b"Accept-Encoding");
    }
    headers.edit_values(&VARY, |value| {
        remaining -= 1;
        let separator: &[u8] = if value.is_empty() { b"" } else { b"," };
        (remaining == 0).then(|| [value, separator, b"Accept-Encoding"].concat())
    });
}

/// Removes `Accept-Encoding` from the request so that the server does not compress.
pub fn hide(request: &mut Headers) {
    request.remove(&ACCEPT);
}

fn starts_with(value: &[u8], start: &[u8]) -> bool {
    value.get(..start.len()).is_some_and(|value| value.eq_ignore_ascii_case(start))
}

/// Returns whether the user agent mishandles compressed bodies: any `Mozilla/4` except Internet
/// Explorer 6 SP2 and later.
fn has_broken_compression(agent: &[u8]) -> bool {
    let Some(rest) = agent.strip_prefix(b"Mozilla/4") else { return false };
    let Some(at) = memchr::memmem::find(rest, b"MSIE ") else { return true };
    match rest.get(at + 5) {
        Some(b'6') => memchr::memmem::find(rest, b"SV1").is_none(),
        Some(b'7'..=b'9' | b'1') => false,
        _ => true,
    }
}

/// Parses a quality value (RFC 9110 12.4.2) into thousandths.
fn thousandths(text: &[u8]) -> u32 {
    let digit = |index: usize| {
        text.get(index).filter(|byte| byte.is_ascii_digit()).map_or(0, |byte| u32::from(byte - b'0'))
    };
    (digit(0) * 1000 + digit(2) * 100 + digit(3) * 10 + digit(4)).min(1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(algorithms: &[Algorithm]) -> Compression {
        Compression { algorithms: algorithms.iter().rev().copied().collect(), ..Compression::default() }
    }

    #[test]
    fn accept_encoding_selects_the_algorithm() {
        use Algorithm::*;
        let both = settings(&[Gzip, Deflate]);
        for (accept, chosen) in [
            ("gzip", Some(Gzip)),
            ("GZIP", Some(Gzip)),
            ("*", Some(Deflate)),
            ("gzip;q=0.1, deflate", Some(Deflate)),
            ("deflate, gzip", Some(Deflate)),
            ("br, gzip;q=0.2,*;q=0", Some(Gzip)),
            ("gzip;q=0, deflate;q=0", None),
            ("identity", None),
            ("x-gzip", None),
        ] {
            let mut request = Headers::default();
            request.append(b"accept-encoding", accept.as_bytes());
            assert_eq!(both.choose(&request), chosen, "{accept}");
        }
        assert_eq!(both.choose(&Headers::default()), None);
        assert_eq!(settings(&[Gzip, Identity]).choose(&Headers::default()), Some(Identity));
    }

    #[test]
    fn broken_user_agents_are_detected() {
        for (agent, confused) in [
            ("Mozilla/5.0 (X11)", false),
            ("Mozilla/4.0 (x)", true),
            ("Mozilla/4.0 (compatible; MSIE 5.5)", true),
            ("Mozilla/4.0 (compatible; MSIE 6.0; Windows NT 5.1)", true),
            ("Mozilla/4.0 (compatible; MSIE 6.0; Windows NT 5.1; SV1)", false),
            ("Mozilla/4.0 (compatible; MSIE 7.0)", false),
        ] {
            assert_eq!(has_broken_compression(agent.as_bytes()), confused, "{agent}");
        }
    }
}
