//! Cached responses.

use super::BLOCK_SIZE;
use super::vary::Vary;
use crate::http::header::list_elements;
use crate::http::{HeaderKey, Headers};
use bytes::Bytes;
use std::sync::LazyLock;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Cache key: scheme, host, path and query.
pub(crate) type Key = Box<[u8]>;

static NONE_MATCH: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"if-none-match"));
static MODIFIED_SINCE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"if-modified-since"));

/// A cacheable response whose body is still being received.
#[derive(Debug)]
pub(crate) struct PendingObject {
    pub(super) key: Key,
    pub(super) vary: Vary,
    pub(super) headers: Vec<(HeaderKey, Vec<u8>)>,
    /// `ETag` without the weak prefix `W/`.
    pub(super) etag: Option<Vec<u8>>,
    /// `Last-Modified`, or else `Date`, as a Unix timestamp.
    pub(super) modified: Option<i64>,
    /// Age of the response when it was received.
    pub(super) age: Duration,
    pub(super) ttl: Duration,
}

/// A response in a cache.
#[derive(Debug)]
pub struct Object {
    pub(super) key: Key,
    pub(super) vary: Vary,
    pub(super) headers: Vec<(HeaderKey, Vec<u8>)>,
    pub(super) etag: Option<Vec<u8>>,
    pub(super) modified: Option<i64>,
    pub(super) body: Bytes,
    /// Time at which the response was generated, derived from its initial age.
    generated_at: Instant,
    /// Time at which the object becomes stale.
    pub(super) expires: Instant,
}

impl PendingObject {
    pub(super) fn finish(self, body: Bytes) -> Object {
        let now = Instant::now();
        let Self { key, vary, headers, etag, modified, age, ttl } = self;
        let generated_at = now.checked_sub(age).unwrap_or(now);
        Object { key, vary, headers, etag, modified, body, generated_at, expires: now + ttl }
    }
}

/// Strips the `W/` prefix from an entity tag, because GET uses weak comparison.
pub(super) fn opaque(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

/// Parses one of the three date formats of RFC 9110 5.6.7 into seconds since 1970.
pub(super) fn parse_http_date(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let since = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since.as_secs()).ok()
}

impl Object {
    /// Returns the memory used, in bytes, rounded up to whole blocks.
    pub fn size(&self) -> usize {
        let header = |(name, value): &(HeaderKey, Vec<u8>)| {
            size_of::<(HeaderKey, Vec<u8>)>() + name.name().len() + value.len()
        };
        let head = self.headers.iter().map(header).sum::<usize>() + self.etag.as_ref().map_or(0, Vec::len);
        // Count the key twice, because the cache's index holds a second copy.
        let own = size_of::<Self>() + 2 * self.key.len() + self.vary.size();
        (own + head + self.body.len()).div_ceil(BLOCK_SIZE) * BLOCK_SIZE
    }

    /// Returns the body length in bytes.
    pub fn length(&self) -> usize {
        self.body.len()
    }

    /// Returns the time since the response was generated.
    pub fn age(&self) -> Duration {
        self.generated_at.elapsed()
    }

    /// Returns the seconds until expiry; negative once the object has expired.
    pub fn left(&self) -> i64 {
        let now = Instant::now();
        let ahead = self.expires.saturating_duration_since(now).as_secs().cast_signed();
        ahead - now.saturating_duration_since(self.expires).as_secs().cast_signed()
    }

    /// Returns whether the request's preconditions call for a 304 response (RFC 9110 13.1).
    pub(super) fn is_not_modified(&self, request: &Headers) -> bool {
        if request.contains(&NONE_MATCH) {
            let is_own =
                |tag: &[u8]| tag == b"*" || self.etag.as_ref().is_some_and(|own| opaque(tag) == opaque(own));
            return request.values(&NONE_MATCH).flat_map(list_elements).any(is_own);
        }
        let since = request.values(&MODIFIED_SINCE).next().and_then(parse_http_date);
        since.zip(self.modified).is_some_and(|(since, modified)| modified <= since)
    }
}
