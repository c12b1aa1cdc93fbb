//! Rules for which requests may be served from a cache and which responses may be stored (RFC 9111 3).

use crate::cache::Settings;
use lb_proxy::model::auth::credentials::{has_client_api_key, suggests_credential};
use lb_proxy::model::exchange::Exchange;
use lb_wire::clock::unix_seconds;
use lb_wire::http::{HeaderId, HeaderKey, Headers, Method, Request, Response, Version};
use pingora_cache::cache_control::{CacheControl, DirectiveKey};
use pingora_http::HMap;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

pub(crate) static AGE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"age"));
static DATE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"date"));
static ETAG: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"etag"));
static EXPIRES: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"expires"));
static MODIFIED: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"last-modified"));
static PRAGMA: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"pragma"));

/// Maximum number of `Cache-Control` directives. A request or response with more is not cached.
const MAX_DIRECTIVES: usize = 32;

/// Cache operations that a request permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Permissions {
    /// Whether the request may be served from the cache.
    pub(crate) lookup: bool,
    /// Whether the response may be stored.
    pub(crate) store: bool,
    /// Whether the response to a GET request with the same headers may be stored.
    pub(crate) may_refresh: bool,
    /// Whether the request reads the resource without credentials, so that its response can supersede stored ones.
    pub(crate) is_anonymous_read: bool,
}

impl Permissions {
    pub(crate) const NONE: Self =
        Self { lookup: false, store: false, may_refresh: false, is_anonymous_read: false };
}

/// The age of a response when it is stored, how much longer it stays fresh, and how long it may be served
/// stale after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime {
    pub(crate) age: Duration,
    pub(crate) ttl: Duration,
    pub(crate) stale_while_revalidate: Duration,
    pub(crate) stale_if_error: Duration,
    /// Whether the response declares itself the same for all users (RFC 9111 3.5). `must-revalidate` does not count,
    /// because frameworks add it to personal pages.
    pub(crate) is_for_all_users: bool,
}

impl Lifetime {
    /// Returns whether the response may be served to the client of `exchange`, and stored if that client fetched it.
    pub(crate) fn is_shared_with(&self, exchange: &Exchange) -> bool {
        self.is_for_all_users || !exchange.is_authenticated()
    }
}

/// Splits a `Cache-Control` or `Pragma` value at every comma, semicolon and space, even inside quotes. A
/// malformed header thus cannot hide a directive such as `no-store`.
fn elements(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| matches!(byte, b',' | b';' | b' ' | b'\t')).filter(|element| !element.is_empty())
}

/// The `Cache-Control` directives of a message. If a directive is repeated, the most restrictive value must
/// apply (RFC 9111 4.2.1). pingora-cache's parser keeps only the last value, so each directive is parsed
/// separately.
struct Directives(Vec<CacheControl>);

impl Directives {
    /// Returns `None` if there are too many directives, or one has bytes that a header cannot contain.
    fn parse(headers: &Headers) -> Option<Self> {
        let mut directives = Vec::new();
        let mut map = HMap::new();
        for element in headers.values_of(HeaderId::CacheControl).flat_map(elements) {
            if directives.len() >= MAX_DIRECTIVES {
                return None;
            }
            map.insert("cache-control", element.try_into().ok()?);
            directives.push(CacheControl::from_headers_named("cache-control", &map)?);
        }
        Some(Self(directives))
    }

    /// Returns true if one of the directives is present, with or without an argument.
    fn has_any(&self, names: &[&str]) -> bool {
        self.0.iter().any(|directive| names.iter().any(|name| directive.has_key(name)))
    }

    /// Returns the smallest value of a directive such as `max-age`. An invalid one counts as 0.
    fn seconds(&self, key: &DirectiveKey) -> Option<u64> {
        let values = self.0.iter().filter_map(|directive| directive.directives.get(key));
        values.map(|value| value.as_ref().and_then(|value| delta_seconds(value.as_ref())).unwrap_or(0)).min()
    }

    /// Returns how long the response may be served after it expires. The response's `Cache-Control`
    /// directive `key` can shorten the `configured` period, but not extend it. With `requires_directive`, a response
    /// without the directive is never served stale.
    fn stale_period(&self, key: &DirectiveKey, configured: Duration, requires_directive: bool) -> Duration {
        // RFC 9111 4.2.4
        if self.has_any(&["must-revalidate", "proxy-revalidate", "s-maxage"]) {
            return Duration::ZERO;
        }
        match self.seconds(key) {
            Some(seconds) => configured.min(Duration::from_secs(seconds)),
            None if requires_directive => Duration::ZERO,
            None => configured,
        }
    }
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

/// Parses one of the three date formats of RFC 9110 5.6.7 into seconds since 1970.
pub(crate) fn parse_http_date(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    let since = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since.as_secs()).ok()
}

/// Decides whether the request may be served from a cache and whether its response may be stored.
#[inline]
pub(crate) fn permissions(request: &Request) -> Permissions {
    let headers = &request.headers;
    let has_credentials = headers.first_of(HeaderId::Authorization).is_some() || has_client_api_key(headers);
    let is_shared = !has_credentials && request.version > Version::Http10;
    let is_read = matches!(request.method(), Method::Get | Method::Head);

    // As in HAProxy, a request with any freshness directive in `Cache-Control` bypasses the cache lookup.
    let bypasses;
    let no_store;
    if headers.first_of(HeaderId::CacheControl).is_none() {
        bypasses = has_pragma_no_cache(headers);
        no_store = false;
    } else if let Some(directives) = Directives::parse(headers) {
        bypasses = directives.has_any(&["no-cache", "max-age", "max-stale", "min-fresh"]);
        no_store = directives.has_any(&["no-store"]);
    } else {
        bypasses = true;
        no_store = true;
    }

    Permissions {
        lookup: is_shared && is_read && !bypasses,
        store: is_shared && request.method() == Method::Get && !no_store,
        may_refresh: is_shared && is_read && !no_store,
        is_anonymous_read: is_shared && is_read,
    }
}

/// Returns how stale a response the request accepts instead of an error (RFC 5861 4).
pub(crate) fn accepted_staleness(request: &Request) -> Duration {
    let seconds =
        Directives::parse(&request.headers).and_then(|all| all.seconds(&DirectiveKey::StaleIfError));
    seconds.map_or(Duration::MAX, Duration::from_secs)
}

/// Returns whether a server has accepted an unsafe request, which invalidates its target (RFC 9111 4.4).
pub(crate) fn invalidates(exchange: &Exchange) -> bool {
    !matches!(exchange.request.method(), Method::Get | Method::Head | Method::Options | Method::Trace)
        && exchange.service.is_none()
        && (200..400).contains(&exchange.response.status)
}

/// Returns how long a cache with these `settings` may use the response to `request`, or `None` if it must not be stored.
pub(crate) fn lifetime_of(request: &Request, response: &Response, settings: &Settings) -> Option<Lifetime> {
    if response.status != 200 || response.version < Version::Http11 {
        return None;
    }
    lifetime(&request.headers, &response.headers, settings, unix_seconds())
}

/// Returns whether the server may have recognised a user by a login that lb does not know, such as a session cookie.
/// `Authorization` is left to `Exchange::is_authenticated`, which tells a client's from lb's own.
fn may_identify_user(request: &Headers) -> bool {
    request
        .iter()
        .any(|(name, _)| name != b"authorization" && suggests_credential(&String::from_utf8_lossy(name)))
}

/// Computes the lifetime of a response from its `headers`, at the time `now` in seconds since 1970.
fn lifetime(request: &Headers, headers: &Headers, settings: &Settings, now: i64) -> Option<Lifetime> {
    let directives = Directives::parse(headers)?;
    // `private="..."` and `no-cache="..."` count like the unqualified forms (RFC 9111 5.2.2.4).
    if directives.has_any(&["no-store", "no-cache", "private"]) || has_pragma_no_cache(headers) {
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
    let explicit =
        directives.seconds(&DirectiveKey::SMaxAge).or_else(|| directives.seconds(&DirectiveKey::MaxAge));
    let has_validator = headers.contains(&ETAG) || headers.contains(&MODIFIED);
    let is_for_all_users = directives.has_any(&["public", "s-maxage"]);
    let ttl = match explicit.map(|fresh| fresh.saturating_sub(age)).or_else(until_expires) {
        Some(fresh) => Duration::from_secs(fresh).min(settings.max_age),
        // Frameworks add a validator to every page, so it does not show that a page is the same for all users.
        None if has_validator && (is_for_all_users || !may_identify_user(request)) => {
            settings.max_age.saturating_sub(Duration::from_secs(age))
        }
        None => return None,
    };
    if ttl.is_zero() {
        return None;
    }

    Some(Lifetime {
        age: Duration::from_secs(age),
        ttl,
        is_for_all_users,
        stale_while_revalidate: directives.stale_period(
            &DirectiveKey::StaleWhileRevalidate,
            settings.stale_while_revalidate,
            settings.is_stale_while_revalidate_explicit,
        ),
        stale_if_error: directives.stale_period(
            &DirectiveKey::StaleIfError,
            settings.stale_if_error,
            settings.is_stale_if_error_explicit,
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::model::Cache;

    const NOW: i64 = 784_111_777; // Sun, 06 Nov 1994 08:49:37 GMT

    /// Computes the lifetime of a response whose header lines are separated by `|`.
    fn lifetime_with(lines: &str, section: &Cache) -> Option<Lifetime> {
        let mut headers = Headers::default();
        for (name, value) in lines.split('|').filter_map(|line| line.split_once(": ")) {
            headers.append(name.as_bytes(), value.as_bytes());
        }
        lifetime(&Headers::default(), &headers, &Settings::new(section), NOW)
    }

    #[test]
    fn lifetime_follows_rfc_9111() {
        for (lines, expected) in [
            ("cache-control: max-age=30", Some(30)),
            ("cache-control: max-age=\"30\"|age: 10", Some(20)),
            ("cache-control: max-age=99999999999999999999999", Some(60)),
            ("cache-control: max-age=0, s-maxage=30", Some(30)),
            ("cache-control: max-age=30, max-age=5", Some(5)),
            ("cache-control: max-age=5, max-age=30", Some(5)),
            ("cache-control: max-age=30, private-ext", Some(30)),
            ("cache-control: max-age=30, Private=\"Set-Cookie\"", None),
            ("cache-control: max-age=30|cache-control: no-cache=set-cookie", None),
            ("cache-control: ext=\"a, private, max-age=30", None),
            ("cache-control: max-age=30, no-store;x", None),
            ("cache-control: max-age=30; private", None),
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
            let ttl = lifetime_with(lines, &Cache::default()).map(|found| found.ttl.as_secs());
            assert_eq!(ttl, expected, "{lines}");
        }
    }

    #[test]
    fn responses_can_only_shorten_the_stale_periods() {
        let stale_while_revalidate = Duration::from_secs(10);
        let stale_if_error = Duration::from_secs(20);
        let section = Cache { stale_while_revalidate, stale_if_error, ..Cache::default() };
        for (directives, expected) in [
            ("max-age=1", (10, 20)),
            ("max-age=1, stale-while-revalidate=5, stale-if-error=99", (5, 20)),
            ("max-age=1, must-revalidate, stale-if-error=5", (0, 0)),
            ("max-age=1, proxy-revalidate", (0, 0)),
            ("max-age=1, stale-while-revalidate=-1, stale-if-error=no", (0, 0)),
            ("s-maxage=1", (0, 0)),
        ] {
            let found = lifetime_with(&format!("cache-control: {directives}"), &section);
            let periods =
                found.map(|found| (found.stale_while_revalidate.as_secs(), found.stale_if_error.as_secs()));
            assert_eq!(periods, Some(expected), "{directives}");
        }
    }
}
