//! Early hints (RFC 8297). The cache remembers the `Link` headers of cacheable responses. On a later miss, it
//! sends them to the client in a 103 response while the request goes to the server.
//!
//! Hints have no expiry, because they are most useful when the response itself has expired, and an outdated
//! hint only wastes a download.

use crate::head::StoredHeaders;
use crate::key::Key;
use crate::object::start_response;
use crate::store::{ENTRY_OVERHEAD, Entry, allocated};
use lb_proxy::http::{Headers, Response};

/// Link relations that let a browser start work before the response arrives.
const RELATIONS: [&[u8]; 5] = [b"dns-prefetch", b"modulepreload", b"preconnect", b"prefetch", b"preload"];

/// The links to announce for one URL.
pub(crate) struct Hints {
    key: Key,
    links: StoredHeaders,
}

impl Hints {
    /// Extracts the hints from a response. Returns `None` if it has none.
    pub(crate) fn of(key: &Key, response: &Headers) -> Option<Self> {
        let lines = response.iter().filter(|(name, _)| *name == b"link");
        let links = lines.flat_map(|(_, value)| split(value, b',')).filter(|link| is_hint(link));
        let links = StoredHeaders::new(links.map(|link| (&b"link"[..], link)));
        let has_links = links.iter().next().is_some();
        has_links.then(|| Self { key: key.clone(), links })
    }

    /// Overwrites `response` with the 103 response.
    pub(crate) fn write(&self, response: &mut Response) {
        start_response(response, 103, b"Early Hints");
        self.links.append_to(&mut response.headers);
        response.weight = response.counted_size();
    }
}

impl Entry for Hints {
    fn key(&self) -> &Key {
        &self.key
    }

    fn size(&self) -> usize {
        ENTRY_OVERHEAD
            + allocated(size_of::<Self>() + 16)
            + allocated(self.key.as_bytes().len())
            + self.links.size()
    }
}

/// Splits at each `separator` that is outside a `<URI>` and outside a quoted string (RFC 8288 3).
fn split(value: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let (mut closer, mut is_escaped) = (None, false);
    let parts = value.split(move |byte| {
        match (closer, *byte) {
            _ if std::mem::take(&mut is_escaped) => {}
            (Some(b'"'), b'\\') => is_escaped = true,
            (Some(end), byte) if byte == end => closer = None,
            (Some(_), _) => {}
            (None, b'<') => closer = Some(b'>'),
            (None, b'"') => closer = Some(b'"'),
            (None, byte) => return byte == separator,
        }
        false
    });
    parts.map(<[u8]>::trim_ascii)
}

/// Returns whether the first `rel` parameter of a link names one of [`RELATIONS`].
fn is_hint(link: &[u8]) -> bool {
    let relations = split(link, b';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_at(parameter.iter().position(|byte| *byte == b'=')?);
        name.trim_ascii().eq_ignore_ascii_case(b"rel").then_some(value)
    });
    let mut relations = relations.unwrap_or_default().split(|byte| b"=\" \t".contains(byte));
    link.starts_with(b"<")
        && relations.any(|relation| RELATIONS.iter().any(|known| relation.eq_ignore_ascii_case(known)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_start_work_are_hints() {
        for (value, expected) in [
            ("</a.css>; rel=preload; as=style", &["</a.css>; rel=preload; as=style"][..]),
            (
                "</next>; rel=next, </a,b.js>; REL=\"x ModulePreload\"",
                &["</a,b.js>; REL=\"x ModulePreload\""],
            ),
            ("</a>; title=\"x\\\", y; rel=preload\"; rel=canonical", &[]),
            ("</a;rel=preload>", &[]),
            ("</a>; rel=next; rel=preload", &[]),
            ("/a; rel=preload", &[]),
        ] {
            let found: Vec<&[u8]> = split(value.as_bytes(), b',').filter(|link| is_hint(link)).collect();
            assert_eq!(found, expected.iter().map(|link| link.as_bytes()).collect::<Vec<_>>(), "{value}");
        }
    }
}
