//! `balance hdr(NAME) [use_domain_only]`: hashes a header's first value.

use super::Key;
use lb_wire::http::header::list_elements;
use lb_wire::http::{HeaderKey, Headers};

/// Parses the header name and the optional `use_domain_only` modifier.
pub(super) fn parse(args: &[&[u8]]) -> Result<Key, String> {
    match args {
        [] | [b""] => Err("'balance hdr(name)' requires an http header field name.".to_owned()),
        [name] => Ok(Key::Header { key: HeaderKey::new(name), domain_only: false }),
        [name, b"use_domain_only"] => Ok(Key::Header { key: HeaderKey::new(name), domain_only: true }),
        _ => Err("'balance hdr(name)' only accepts 'use_domain_only' modifier.".to_owned()),
    }
}

/// Returns the first value of the header.
pub(super) fn value<'a>(headers: &'a Headers, key: &HeaderKey) -> Option<&'a [u8]> {
    let (_, value) = headers.iter().find(|(name, _)| *name == key.name())?;
    list_elements(value).next()
}

/// Returns the second-level label, such as `example` for `www.example.co`. Returns the whole value if it
/// has no dot after its first byte.
pub(super) fn domain(value: &[u8]) -> &[u8] {
    let Some(dot) = memchr::memrchr(b'.', value).filter(|dot| *dot > 0) else { return value };
    let name = value.get(..dot).unwrap_or_default();
    memchr::memrchr(b'.', name).and_then(|at| name.get(at + 1..)).unwrap_or(name)
}
