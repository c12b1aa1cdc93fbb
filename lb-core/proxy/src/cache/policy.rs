//! Rules for which requests may be served from a cache and which responses may be stored (RFC 9111
//! 3).

use super::object::{PendingObject, opaque, parse_http_date};
use super::vary::Vary;
use super::{Cache, Caching, Key};
use crate::clock::unix_seconds;
use crate::exchange::Exchange;
use crate::http::message::{Method, Version};
use crate::http::{HeaderId, HeaderKey, Headers};
use std::sync::LazyLock;
use std::time::Duration;

static AGE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"age"));
static DATE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"date"));
static ETAG: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"etag"));
static EXPIRES: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"expires"));
static MODIFIED: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"last-modified"));
static PRAGMA: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"pragma"));

/// Cache operations that a request permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CachePermissions {
    /// Whether the request may be served from the cache.
    pub(crate) lookup: bool,
    /// Whether the response may be stored.
    pub(crate) store: bool,
}

/// Initial age and remaining freshness lifetime of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime {
    age: Duration,
    ttl: Duration,
}

/// Splits at every comma, even inside quotes, so that a stray quote cannot hide a directive.
fn elements(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

/// Returns the argument of every `Cache-Control` directive called `name`, or an empty slice for a
/// directive without one.
fn arguments<'a>(headers: &'a Headers, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    headers.values_of(HeaderId::CacheControl).flat_map(elements).filter_map(move |directive| {
        let (head, rest) = directive.split_at_checked(name.len())?;
        let continues = rest.first().is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
        let rest = rest.trim_ascii();
        (head.eq_ignore_ascii_case(name.as_bytes()) && !continues)
            .then(|| rest.strip_prefix(b"=").unwrap_or(rest))
    })
}

/// Returns true if one of the directives is present, with or without an argument.
fn has_any(headers: &Headers, names: &[&str]) -> bool {
    names.iter().any(|name| arguments(headers, name).next().is_some())
}

fn has_pragma_no_cache(headers: &Headers) -> bool {
    headers.values(&PRAGMA).flat_map(elements).any(|word| word.eq_ignore_ascii_case(b"no-cache"))
}

/// Parses `delta-seconds` (RFC 9111 1.2.2); an overflow saturates.
fn delta_seconds(text: &[u8]) -> Option<u64> {
    let digits = std::str::from_utf8(text).ok()?.trim().trim_matches('"');
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX).min(1 << 31))
}

/// Returns the smallest value of a directive such as `max-age`. An invalid one counts as 0 (RFC 9111 4.2.1).
fn seconds(headers: &Headers, name: &str) -> Option<u64> {
    arguments(headers, name).map(|text| delta_seconds(text).unwrap_or(0)).min()
}

/// Decides whether the request may be served from a cache and whether its response may be stored.
pub(crate) fn may_use(exchange: &Exchange) -> CachePermissions {
    let request = &exchange.request;
    let headers = &request.headers;
    let is_shared = headers.first_of(HeaderId::Authorization).is_none() && request.version > Version::Http10;
    let is_read = matches!(request.method, Method::Get | Method::Head);
    // As in HAProxy, a request with any freshness directive in `Cache-Control` bypasses the cache lookup.
    let (bypasses, no_store) = match headers.first_of(HeaderId::CacheControl) {
        Some(_) => (
            has_any(headers, &["no-cache", "max-age", "max-stale", "min-fresh"]),
            has_any(headers, &["no-store"]),
        ),
        None => (has_pragma_no_cache(headers), false),
    };
    CachePermissions {
        lookup: is_shared && is_read && !bypasses,
        store: is_shared && request.method == Method::Get && !no_store,
    }
}

/// Returns how long a response may be cached, given the current time `now` in seconds since 1970, or `None`
/// if it must not be cached.
fn lifetime(headers: &Headers, max_age: Duration, now: i64) -> Option<Lifetime> {
    // `private="..."` and `no-cache="..."` count like the unqualified forms (RFC 9111 5.2.2.4).
    if has_any(headers, &["no-store", "no-cache", "private"]) || has_pragma_no_cache(headers) {
        return None;
    }
    let age = headers.values(&AGE).next().map_or(Some(0), delta_seconds)?;
    let until_expires = || {
        // An invalid `Expires` date counts as a time in the past (RFC 9111 5.3).
        let expires = headers.values(&EXPIRES).map(|text| parse_http_date(text).unwrap_or(0)).min()?;
        let sent = headers.values(&DATE).next().and_then(parse_http_date).unwrap_or(now);
        let left = (expires - sent - age.cast_signed()).min(expires - now);
        Some(u64::try_from(left).unwrap_or(0))
    };
    let explicit = seconds(headers, "s-maxage").or_else(|| seconds(headers, "max-age"));
    let has_validator = headers.contains(&ETAG) || headers.contains(&MODIFIED);
    let ttl = match explicit.map(|fresh| fresh.saturating_sub(age)).or_else(until_expires) {
        Some(fresh) => Duration::from_secs(fresh).min(max_age),
        None if has_validator => max_age.saturating_sub(Duration::from_secs(age)),
        None => return None,
    };
    (!ttl.is_zero()).then_some(Lifetime { age: Duration::from_secs(age), ttl })
}

/// Returns the response head to store in `cache`, or `None` if the response must not be stored.
pub(crate) fn may_store(cache: &Cache, caching: &Caching, exchange: &Exchange) -> Option<PendingObject> {
    let response = &exchange.response;
    let headers = &response.headers;
    if response.status != 200 || response.version < Version::Http11 {
        return None;
    }
    let Lifetime { age, ttl } = lifetime(headers, cache.max_age(), unix_seconds())?;
    let vary = Vary::of(&caching.selectors, headers)?;
    if vary != Vary::default() && !cache.varies() {
        return None;
    }
    let own = |name: &[u8]| matches!(name, b"age" | b"content-length" | b"transfer-encoding" | b"connection");
    let kept = headers.iter().filter(|(name, _)| !own(name));
    let key: Key = caching.key.clone();
    Some(PendingObject {
        key,
        vary,
        etag: headers.values(&ETAG).next().map(|tag| opaque(tag).to_vec()),
        modified: headers.values(&MODIFIED).chain(headers.values(&DATE)).next().and_then(parse_http_date),
        headers: kept.map(|(name, value)| (HeaderKey::new(name), value.to_vec())).collect(),
        age,
        ttl,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_follows_rfc_9111() {
        const NOW: i64 = 784_111_777; // Sun, 06 Nov 1994 08:49:37 GMT
        for (lines, expected) in [
            ("cache-control: max-age=30", Some(30)),
            ("cache-control: max-age=\"30\"|age: 10", Some(20)),
            ("cache-control: max-age=99999999999999999999999", Some(60)),
            ("cache-control: max-age=0, s-maxage=30", Some(30)),
            ("cache-control: max-age=30, max-age=5", Some(5)),
            ("cache-control: max-age=30, private-ext", Some(30)),
            ("cache-control: max-age=30, Private=\"Set-Cookie\"", None),
            ("cache-control: max-age=30|cache-control: no-cache=set-cookie", None),
            ("cache-control: ext=\"a, private, max-age=30", None),
            ("cache-control: max-age=30, no-store;x", None),
            ("cache-control: max-age=-1|etag: \"1\"", None),
            ("cache-control: s-maxage=soon, max-age=30", None),
            ("pragma: x, no-cache|etag: \"1\"", None),
            ("etag: \"1\"", Some(60)),
            ("etag: \"1\"|age: 600", None),
            ("expires: Sun, 06 Nov 1994 08:49:57 GMT", Some(20)),
            ("expires: Sunday, 06-Nov-94 08:49:57 GMT|age: 5", Some(15)),
            ("expires: Sun, 06 Nov 1994 08:49:57 GMT|date: Sun, 06 Nov 1994 08:49:27 GMT|age: 31", None),
            ("expires: Sun, 06 Nov 1994 08:49:57 UTC|etag: \"1\"", None),
        ] {
            let mut headers = Headers::default();
            for (name, value) in lines.split('|').filter_map(|line| line.split_once(": ")) {
                headers.append(name.as_bytes(), value.as_bytes());
            }
            let ttl = lifetime(&headers, Duration::from_secs(60), NOW).map(|found| found.ttl.as_secs());
            assert_eq!(ttl, expected, "{lines}");
        }
    }
}
