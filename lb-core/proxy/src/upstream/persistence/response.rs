//! Inserts or rewrites the persistence cookie in a response.

use super::{Cacheable, DATE_DELIMITER, Found, PREFIX_DELIMITER, date};
use crate::model::server::{Server, cookie::cookie_value};
use haproxy_cfg_parser::model::{Cookie, CookieMode};
use lb_wire::http::{HeaderId, HeaderKey, Method, Response};
use std::sync::LazyLock;

static SET_COOKIE: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"set-cookie"));
static CACHE_CONTROL: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"cache-control"));

/// Applies the `cookie` directive to a response. Edits the persistence cookie if `server` set one, and
/// inserts one if the client lacks it. Must not be called under `ignore-persist`.
///
/// `is_pinned` is true if the client's cookie or `use-server` chose the server. `now` is in seconds since 1970.
///
/// Returns the response's cookie flag for `%tsc`: `N` no cookie, `P` server's cookie passed on, `D` deleted,
/// `I` inserted, `U` updated, `R` rewritten. The flag is `-` if the directive has none of `insert`,
/// `rewrite`, `prefix` and `indirect`.
pub(crate) fn on_response(
    cookie: &Cookie,
    found: &Found,
    server: &Server,
    is_pinned: bool,
    method: Method,
    response: &mut Response,
    now: u64,
) -> u8 {
    let flag = process_server_cookie(cookie, server, is_pinned, response);
    if cookie.mode.is_none() && !cookie.indirect {
        return b'-';
    }
    if cookie.mode != Some(CookieMode::Insert)
        || (flag == b'P' && cookie.preserve)
        || (is_pinned && !needs_refresh(cookie, found, now))
        || (cookie.postonly && method != Method::Post)
    {
        return flag;
    }

    let value = set_cookie(cookie, found, server, now);
    response.headers.append_key(&SET_COOKIE, &value);
    apply_nocache(cookie, method, response.status, response);
    if is_pinned && cookie_value(server).is_some() { b'U' } else { b'I' }
}

/// Marks a response private if it is cacheable with `status`, because shared caches such as HTTP/1.0 ones would
/// store the persistence cookie along with it.
pub(crate) fn apply_nocache(cookie: &Cookie, method: Method, status: u16, response: &mut Response) {
    if cookie.nocache && Cacheable::with_status(method, status, response) != Cacheable::Nothing {
        response.headers.append_key(&CACHE_CONTROL, b"private");
    }
}

/// Returns whether the dates in the client's cookie must be added, updated or removed. `maxidle` needs the last-seen
/// date, and `maxlife` the first-seen date. A date of 0 is absent from the cookie.
fn needs_refresh(cookie: &Cookie, found: &Found, now: u64) -> bool {
    let uses_last_seen = cookie.maxidle.is_some() || found.last > 0;
    (uses_last_seen && found.last < now) || cookie.maxlife.is_some() != (found.first > 0)
}

/// Handles a persistence cookie that the server itself set. Depending on the `cookie` directive, it is
/// deleted, rewritten, prefixed or left unchanged. Returns the flag to log in `%tsc`.
fn process_server_cookie(cookie: &Cookie, server: &Server, is_pinned: bool, response: &mut Response) -> u8 {
    let name = cookie.name.as_bytes();
    let mut flag = b'N';
    if response.headers.first_of(HeaderId::SetCookie).is_none() {
        return flag;
    }

    let delete =
        !cookie.preserve && (cookie.mode == Some(CookieMode::Insert) || (is_pinned && cookie.indirect));
    let server_id = cookie_value(server);
    let server_id = server_id.as_deref();
    response.headers.edit_values(&SET_COOKIE, |header| {
        let end = header.iter().position(|byte| *byte == b';').unwrap_or(header.len());
        let (pair, attributes) = header.split_at(end);
        let equal = memchr::memchr(b'=', pair)?;
        if pair[..equal].trim_ascii() != name {
            return None;
        }

        let value = pair[equal + 1..].trim_ascii();
        let assignment = |parts: &[&[u8]]| Some([&[name, b"="], parts, &[attributes]].concat().concat());
        match (cookie.mode, server_id) {
            _ if delete => {
                flag = b'D';
                // The emptied header is removed below.
                Some(Vec::new())
            }
            (Some(CookieMode::Rewrite), Some(server_id)) if !cookie.preserve => {
                flag = b'R';
                assignment(&[server_id])
            }
            (Some(CookieMode::Prefix), Some(server_id)) if !cookie.preserve => {
                flag = b'R';
                assignment(&[server_id, &[PREFIX_DELIMITER], value])
            }
            _ => {
                flag = b'P';
                assignment(&[value])
            }
        }
    });

    if flag == b'D' {
        response.headers.remove_if(|name, value| name == SET_COOKIE.name() && value.is_empty());
    }
    flag
}

/// Builds the `Set-Cookie` value. For a server without a cookie value, it expires the client's
/// cookie.
fn set_cookie(cookie: &Cookie, found: &Found, server: &Server, now: u64) -> Vec<u8> {
    let mut out = cookie.name.as_bytes().to_vec();
    out.push(b'=');
    match cookie_value(server) {
        None => out.extend_from_slice(b"; Expires=Thu, 01-Jan-1970 00:00:01 GMT"),
        Some(value) => {
            out.extend_from_slice(&value);
            if cookie.maxidle.is_some() || cookie.maxlife.is_some() {
                out.push(DATE_DELIMITER);
                date::write(now, &mut out);
            }
            if cookie.maxlife.is_some() {
                out.push(DATE_DELIMITER);
                date::write(if found.first > 0 { found.first } else { now }, &mut out);
            }
        }
    }

    out.extend_from_slice(b"; path=/");
    for domain in &cookie.domains {
        out.extend_from_slice(b"; domain=");
        out.extend_from_slice(domain.as_bytes());
    }
    if cookie.httponly {
        out.extend_from_slice(b"; HttpOnly");
    }
    if cookie.secure {
        out.extend_from_slice(b"; Secure");
    }
    for attribute in &cookie.attrs {
        out.extend_from_slice(b"; ");
        out.extend_from_slice(attribute.as_bytes());
    }
    out
}
