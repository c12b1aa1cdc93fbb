//! `Vary`: by which request headers responses to one address differ (RFC 9110 12.5.5).

use crate::http::header::list_elements;
use crate::http::{HeaderId, HeaderKey, Headers};
use std::sync::LazyLock;

static ACCEPT: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"accept-encoding"));
static ENCODING: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"content-encoding"));
static ORIGIN: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"origin"));
static VARY: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"vary"));

/// Codings that are told apart; responses in others are not kept.
const KNOWN: [&[u8]; 12] = [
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

/// The request headers that a stored response may depend on, all lines of each.
#[derive(Debug, Default)]
pub(super) struct Selectors(Option<(Values, Values)>);

/// The values of all lines of one header.
type Values = Vec<Vec<u8>>;

impl Selectors {
    pub(super) fn of(request: &Headers) -> Self {
        let referer = request.values_of(HeaderId::Referer).map(<[u8]>::to_vec).collect();
        Self(Some((referer, request.values(&ORIGIN).map(<[u8]>::to_vec).collect())))
    }
}

/// Conditions that a request must meet to receive a stored response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Vary {
    /// Codings that the client takes, in lower case.
    codings: Option<Vec<Vec<u8>>>,
    /// The values of `Referer` and `Origin`.
    referer: Option<Vec<Vec<u8>>>,
    origin: Option<Vec<Vec<u8>>>,
}

impl Vary {
    /// Returns `None` if the response varies by a header that the cache does not track.
    pub(super) fn of(request: &Selectors, response: &Headers) -> Option<Self> {
        let mut vary = Self::default();
        for name in response.values(&VARY).flat_map(list_elements) {
            match &name.to_ascii_lowercase()[..] {
                b"accept-encoding" => vary.codings = Some(codings(response)?),
                b"referer" => vary.referer = Some(request.0.as_ref()?.0.clone()),
                b"origin" => vary.origin = Some(request.0.as_ref()?.1.clone()),
                _ => return None,
            }
        }
        Some(vary)
    }

    /// Returns the heap memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        let lines = [&self.codings, &self.referer, &self.origin].into_iter().flatten().flatten();
        lines.map(|line| size_of_val(line) + line.len()).sum()
    }

    /// Returns true if the response may answer this request.
    pub(super) fn fits(&self, request: &Headers) -> bool {
        self.referer.as_ref().is_none_or(|lines| request.values_of(HeaderId::Referer).eq(lines))
            && self.origin.as_ref().is_none_or(|lines| request.values(&ORIGIN).eq(lines))
            && self.codings.as_ref().is_none_or(|codings| codings.iter().all(|coding| takes(request, coding)))
    }
}

/// The codings of a response.
fn codings(response: &Headers) -> Option<Vec<Vec<u8>>> {
    let all: Vec<Vec<u8>> =
        response.values(&ENCODING).flat_map(list_elements).map(<[u8]>::to_ascii_lowercase).collect();
    let known = all.iter().all(|coding| KNOWN.contains(&&coding[..]));
    match all.is_empty() {
        true => Some(vec![b"identity".to_vec()]),
        false => known.then_some(all),
    }
}

/// The client takes a coding: it names it, or any, or it is none at all and not refused.
fn takes(request: &Headers, coding: &[u8]) -> bool {
    // A client that says nothing takes anything (RFC 9110 12.5.3).
    if !request.contains(&ACCEPT) {
        return true;
    }
    let mut any = coding == b"identity";
    for element in request.values(&ACCEPT).flat_map(list_elements) {
        let mut parts = element.split(|byte| *byte == b';');
        let name = parts.next().unwrap_or_default().trim_ascii();
        let refused = parts.any(|part| {
            let quality = part.trim_ascii().strip_prefix(b"q=");
            quality.is_some_and(|quality| quality.iter().all(|byte| matches!(byte, b'0' | b'.')))
        });
        if name.eq_ignore_ascii_case(coding) {
            return !refused;
        }
        if name == b"*" {
            any = !refused;
        }
    }
    any
}
