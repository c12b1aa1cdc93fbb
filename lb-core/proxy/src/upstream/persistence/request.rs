//! Reads the persistence cookie from a request and hides it from the server.
//!
//! The result is logged as one letter, [`Found::flag`], as in HAProxy: `N` no cookie, `V` valid, `I` invalid, `D` its
//! server is down, `E` expired by `maxidle`, `O` older than `maxlife`, `U` unused, and `-` not applicable.

use super::{DATE_DELIMITER, Found, PREFIX_DELIMITER, date};
use crate::model::server::{Server, cookie::cookie_value};
use haproxy_cfg_parser::model::{Cookie, CookieMode};
use lb_wire::http::{HeaderId, HeaderKey, Request};
use std::sync::{Arc, LazyLock};

static COOKIE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"cookie"));

/// Maximum time in seconds that a cookie may be dated in the future before it counts as expired.
const MAX_CLOCK_SKEW: u64 = 86400;

/// Finds the server that the request's persistence cookie names. Also hides lb's data from the server:
/// `insert indirect` removes the cookie, and `prefix` removes its prefix.
///
/// If `is_overridden` is true, the cookie selects no server, because `use-server` or `ignore-persist` overrides it.
/// If `allows_down` is true, it may select a server that is down (`option persist`). `now` is in seconds since
/// 1970.
pub(crate) fn from_request(
    cookie: &Cookie,
    servers: &[Arc<Server>],
    request: &mut Request,
    is_overridden: bool,
    allows_down: bool,
    now: u64,
) -> Found {
    let mut found = Found::default();
    let logs_flag = cookie.mode.is_some() || cookie.indirect;
    if !logs_flag {
        found.flag = b'-';
    }

    let name = cookie.name.as_bytes();
    // Fast path: skip parsing unless a `Cookie` header contains the cookie's name.
    if !request.headers.values_of(HeaderId::Cookie).any(|value| memchr::memmem::find(value, name).is_some()) {
        return found;
    }

    let mut has_emptied_header = false;
    request.headers.edit_values(&COOKIE, |value| {
        let edited = edit_cookie_header(value, name, |value| {
            let server_id = parse_value(cookie, value, &mut found, now);
            if found.server.is_none() {
                find_server(server_id, servers, &mut found, is_overridden, allows_down);
            }
            match cookie.mode {
                Some(CookieMode::Insert) if cookie.indirect => Forward::Nothing,
                Some(CookieMode::Prefix) if server_id.len() < value.len() => {
                    Forward::From(server_id.len() + 1)
                }
                _ => Forward::All,
            }
        });
        has_emptied_header |= edited.as_ref().is_some_and(Vec::is_empty);
        edited
    });

    if !logs_flag {
        found.flag = b'-';
    }
    if has_emptied_header {
        request.headers.remove_if(|name, value| name == COOKIE.name() && value.is_empty());
    }
    found
}

/// Returns the server identifier from a persistence cookie's value, or an empty slice if the cookie has
/// expired. Stores the cookie's first-seen and last-seen dates in `found`.
fn parse_value<'a>(cookie: &Cookie, value: &'a [u8], found: &mut Found, now: u64) -> &'a [u8] {
    if cookie.mode == Some(CookieMode::Prefix) {
        return value.split(|byte| *byte == PREFIX_DELIMITER).next().unwrap_or_default();
    }

    let mut parts = value.splitn(3, |byte| *byte == DATE_DELIMITER);
    let server_id = parts.next().unwrap_or_default();
    // The cookie value is `server|last-seen|first-seen`. The last-seen date is always the five bytes
    // after the first `|`, even if they include another `|`.
    found.last = value.get(server_id.len() + 1..).map_or(0, date::read);
    found.first = parts.nth(1).map_or(0, date::read);

    // A date of 0 means that the cookie does not have that date.
    let is_expired = |since: u64, limit: Option<u64>| {
        since > 0 && limit.is_some_and(|limit| now > since + limit || since > now + MAX_CLOCK_SKEW)
    };
    // The log flags are `O` for a cookie older than `maxlife`, and `E` for one unused for longer than `maxidle`.
    let flag = if is_expired(found.first, cookie.maxlife) {
        b'O'
    } else if is_expired(found.last, cookie.maxidle) {
        b'E'
    } else {
        return server_id;
    };
    found.flag = flag;
    found.last = 0;
    found.first = 0;
    &[]
}

/// Finds the first usable server whose `cookie` setting equals `server_id`, the value from the client's cookie.
/// Stores the result in `found`.
fn find_server(
    server_id: &[u8],
    servers: &[Arc<Server>],
    found: &mut Found,
    is_overridden: bool,
    allows_down: bool,
) {
    let candidates = if server_id.is_empty() || is_overridden { &[] } else { servers };
    for server in candidates {
        if cookie_value(server).is_none_or(|value| *value != *server_id) {
            continue;
        }
        let up = server.is_up_or_in_panic();
        found.flag = if up { b'V' } else { b'D' };
        if up || allows_down {
            found.server = Some(server.clone());
            return;
        }
    }

    // Keep a more specific reason that is already recorded.
    if !matches!(found.flag, b'D' | b'E' | b'O') {
        found.flag = if is_overridden { b'U' } else { b'I' };
    }
}

/// The part of a cookie that is forwarded to the server.
enum Forward {
    All,
    /// Forward only the part of the cookie's value that starts at this byte offset.
    From(usize),
    Nothing,
}

/// Rewrites a `Cookie` header. For each cookie called `name`, the callback `decide` chooses how much of it to
/// keep. Returns the new header value, or `None` if nothing changed. The value is empty if no cookie is left;
/// attributes such as `$Path` do not count as cookies.
fn edit_cookie_header(
    header: &[u8],
    name: &[u8],
    mut decide: impl FnMut(&[u8]) -> Forward,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut changed = false;
    let mut follows_removal = false;
    let mut has_cookies = false;
    let mut rest = header;
    let mut delimiter = None;
    loop {
        let end = cookie_end(rest);
        let part = rest.get(..end).unwrap_or_default();
        let (part_name, value) = match memchr::memchr(b'=', part) {
            Some(equal) => (part[..equal].trim_ascii(), Some(part[equal + 1..].trim_ascii())),
            None => (part.trim_ascii(), None),
        };

        let mut is_removed = false;
        let mut new_value = None;
        if let Some(value) = value
            && part_name == name
        {
            match decide(value) {
                Forward::Nothing => is_removed = true,
                Forward::All => new_value = Some(value),
                Forward::From(start) => {
                    changed = true;
                    new_value = Some(value.get(start..).unwrap_or_default());
                }
            }
        }

        if is_removed {
            changed = true;
            out.truncate(out.trim_ascii_end().len());
        } else {
            if let Some(delimiter) = delimiter
                && !out.is_empty()
            {
                out.push(delimiter);
                if follows_removal && !part.is_empty() {
                    out.push(b' ');
                }
            }
            let part = if follows_removal { part.trim_ascii_start() } else { part };
            match new_value {
                Some(value) => {
                    // `name = value` is rewritten as `name=value`, which also counts as a change.
                    let pair = [name, b"=", value].concat();
                    changed |= part.trim_ascii() != pair;
                    write_with_whitespace(&pair, part, &mut out);
                }
                None => out.extend_from_slice(part),
            }
            has_cookies |= !part_name.is_empty() && !part_name.starts_with(b"$");
        }
        follows_removal = is_removed;

        if end >= rest.len() {
            break;
        }
        delimiter = rest.get(end).copied();
        rest = rest.get(end + 1..).unwrap_or_default();
    }

    if changed && !has_cookies {
        out.clear();
    }
    changed.then_some(out)
}

/// Appends `pair` with the whitespace that surrounds `original`.
fn write_with_whitespace(pair: &[u8], original: &[u8], out: &mut Vec<u8>) {
    let start = original.len() - original.trim_ascii_start().len();
    let end = original.trim_ascii_end().len();
    out.extend_from_slice(&original[..start]);
    out.extend_from_slice(pair);
    out.extend_from_slice(&original[end..]);
}

/// Returns the end of the first cookie: a semicolon or comma outside quotes.
fn cookie_end(text: &[u8]) -> usize {
    let mut quoted = false;
    let mut escaped = false;
    for (at, byte) in text.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b';' | b',' if !quoted => return at,
            _ => {}
        }
    }
    text.len()
}
