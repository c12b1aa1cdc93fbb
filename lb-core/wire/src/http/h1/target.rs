//! Validation of the request target's forms (RFC 9112 3.2) and of its consistency with `Host`.

use super::lenient::Lenience;
use crate::http::defect::Defect;
use crate::http::header::{HeaderId, HeaderKey};
use crate::http::message::{Method, Request};
use haproxy_cfg_parser::model::Violations;
use std::sync::LazyLock;

static HOST: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"host"));

/// Validates the request target and removes its default port. If it has an authority, derives `Host` from that.
pub(in crate::http) fn normalise_target(
    request: &mut Request,
    lenience: &mut Lenience,
) -> Result<(), Defect> {
    if request.method() == Method::Connect {
        return normalise_authority_form(request, lenience);
    }

    let target = request.target();
    match target.first() {
        Some(b'/') => Ok(()),
        Some(b'*') if target == b"*" && request.method() == Method::Options => Ok(()),
        _ => normalise_absolute_form(request, lenience),
    }
}

/// Validates `CONNECT host:port`. The port is required, and a default port is removed from `Host`.
fn normalise_authority_form(request: &mut Request, lenience: &mut Lenience) -> Result<(), Defect> {
    let target = request.target();
    let (host, port) = split_port(target);
    if host.is_empty() || port.is_empty() || !port.iter().all(u8::is_ascii_digit) || !is_authority(host) {
        let is_other_form =
            matches!(target.first(), Some(b'/' | b'*')) || memchr::memmem::find(target, b"://").is_some();
        let violations = Violations::CONNECT_AUTHORITY.with_if(Violations::AUTHORITY, !is_authority(host));
        return Defect::InvalidTargetForm.unless(!is_other_form && lenience.tolerate(violations, 0));
    }

    let is_default = matches!(port, b"80" | b"443");
    let header = request.headers.first_of(HeaderId::Host).map(split_port);
    let is_conflicting = header.is_some_and(|(header_host, header_port)| {
        let same_port = header_port == port || (header_port.is_empty() && is_default);
        !header_host.eq_ignore_ascii_case(host) || !same_port
    });
    if is_conflicting && !lenience.tolerate(Violations::CONFLICTING_HOST, 0) {
        return Err(Defect::ConflictingHost);
    }

    // As in HAProxy, a matching `Host` keeps an empty port.
    if !is_conflicting && header.is_some_and(|(_, header_port)| header_port.is_empty()) {
        return Ok(());
    }
    let authority = if is_default { host.to_vec() } else { target.to_vec() };
    set_host(request, &authority);
    Ok(())
}

/// Validates and normalises an absolute-form target: `scheme://authority/path`.
fn normalise_absolute_form(request: &mut Request, lenience: &mut Lenience) -> Result<(), Defect> {
    let target = request.target();
    let scheme_len = memchr::memmem::find(target, b"://").ok_or(Defect::InvalidTargetForm)?;
    let scheme = target.get(..scheme_len).unwrap_or_default();
    let is_valid_scheme = scheme.first().is_some_and(u8::is_ascii_alphabetic)
        && scheme.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.'));
    let authority_start = scheme_len + 3;
    let rest = target.get(authority_start..).unwrap_or_default();
    let end = memchr::memchr2(b'/', b'?', rest).unwrap_or(rest.len());
    let authority = rest.get(..end).unwrap_or_default();
    if !is_valid_scheme {
        return Err(Defect::InvalidTargetForm);
    }
    // URL parsers take the first segment of the path for a missing host, and end the userinfo at a backslash.
    let host_and_port = strip_userinfo(authority);
    let lacks_host = split_port(host_and_port).0.is_empty();
    let is_unparsable = authority.contains(&b'\\') || !is_authority(host_and_port);
    if lacks_host || is_unparsable {
        let violations = Violations::NONE
            .with_if(Violations::EMPTY_HOST, lacks_host)
            .with_if(Violations::AUTHORITY, is_unparsable);
        return Defect::InvalidHost.unless(lenience.tolerate(violations, 0));
    }

    let default_port: &[u8] = match scheme {
        _ if scheme.eq_ignore_ascii_case(b"http") => b"80",
        _ if scheme.eq_ignore_ascii_case(b"https") => b"443",
        _ => b"",
    };
    let normalised = without_port(authority, default_port).to_vec();
    let has_redundant_port = normalised.len() != authority.len();
    // An empty path becomes `/`, except in a server-wide OPTIONS request (RFC 9112 3.2.4).
    let lacks_path = end == rest.len() && request.method() != Method::Options;

    let host = strip_userinfo(&normalised);
    let header = request.headers.first_of(HeaderId::Host);
    let is_conflicting =
        header.is_some_and(|header| !host.eq_ignore_ascii_case(without_port(header, default_port)));
    if is_conflicting && !lenience.tolerate(Violations::CONFLICTING_HOST, 0) {
        return Err(Defect::ConflictingHost);
    }

    if has_redundant_port || lacks_path {
        let mut new_target = target.get(..authority_start).unwrap_or_default().to_vec();
        new_target.extend_from_slice(&normalised);
        new_target.extend_from_slice(if lacks_path { b"/" } else { rest.get(end..).unwrap_or_default() });
        request.set_normalised_target(&new_target);
    }
    if !(is_conflicting && lenience.keeps_host) {
        set_host(request, host);
    }
    Ok(())
}

/// Makes `Host` name the target's `authority`, which servers use in its place (RFC 9112 3.2.2). A header that matches
/// keeps its case.
fn set_host(request: &mut Request, authority: &[u8]) {
    let Some(header) = request.headers.first_of(HeaderId::Host) else {
        request.headers.append_key(&HOST, authority);
        return;
    };
    if header.eq_ignore_ascii_case(authority) {
        return;
    }
    let same_text = header.get(..authority.len()).filter(|start| start.eq_ignore_ascii_case(authority));
    let value = same_text.unwrap_or(authority).to_vec();
    request.headers.edit_values(&HOST, |_| Some(value.clone()));
}

/// Bytes that HAProxy forbids in a host or port: spaces, control and non-ASCII bytes, delimiters such as `/` or `@`,
/// and `%`, which URL parsers decode. Other bytes are allowed, even if no valid host name contains them.
const INVALID_IN_AUTHORITY: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte] = !(byte > 0x20 && byte < 0x7f)
            || matches!(byte as u8, b'#' | b'%' | b',' | b'/' | b'?' | b'@' | b'[' | b'\\' | b']');
        byte += 1;
    }
    table
};

/// Returns whether `text` is `host[:port]`, where the host may be a bracketed address or empty.
pub(in crate::http) fn is_authority(text: &[u8]) -> bool {
    let is_forbidden = |byte: &u8| INVALID_IN_AUTHORITY[usize::from(*byte)];
    if !text.iter().any(is_forbidden) {
        return true;
    }
    let Some(address) = text.strip_prefix(b"[") else { return false };
    // In brackets, `%` starts the zone of an IPv6 address.
    match address.iter().position(|byte| is_forbidden(byte) && *byte != b'%') {
        Some(end) if address[end] == b']' => {
            let port = &address[end + 1..];
            port.is_empty() || (port.starts_with(b":") && !port.iter().any(is_forbidden))
        }
        _ => false,
    }
}

/// Strips the userinfo from an authority.
fn strip_userinfo(authority: &[u8]) -> &[u8] {
    let from = memchr::memrchr(b'@', authority).map_or(0, |at| at + 1);
    authority.get(from..).unwrap_or_default()
}

/// Splits an authority into host and port. The port is empty if absent.
fn split_port(authority: &[u8]) -> (&[u8], &[u8]) {
    match memchr::memrchr(b':', authority) {
        Some(at) if !authority[at..].contains(&b']') => (&authority[..at], &authority[at + 1..]),
        _ => (authority, b""),
    }
}

/// Strips an empty or default port from an authority.
fn without_port<'a>(authority: &'a [u8], default: &[u8]) -> &'a [u8] {
    let (host, port) = split_port(authority);
    if port.is_empty() || port == default { host } else { authority }
}
