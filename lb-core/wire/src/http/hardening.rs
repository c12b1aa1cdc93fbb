//! Applies an `http-hardening` profile to a decoded message, in any version of HTTP.
//!
//! The codecs are independent of profiles, so that a message without one costs them nothing. Where they normalise
//! syntax that a check concerns, they record that in the message's headers.

use super::defect::Defect;
use super::h1::{Body, Connection, Progress, remove_upgrade_token};
use super::h3::has_control_character;
use super::header::{HeaderId, HeaderKey, Headers, list_elements};
use super::message::{Framing, Method, Request, Response, Version};
use haproxy_cfg_parser::model::{ClientHardening, Hardening, HardeningCheck as Check};
use std::net::{IpAddr, SocketAddr};

/// Selects the checks for a client by the source address of its connection.
pub fn checks_for_client(profiles: ClientHardening, source: Option<SocketAddr>) -> Hardening {
    let is_local = source.is_none_or(|source| match source.ip().to_canonical() {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_private() || ip.is_link_local() || ip.octets()[0] == 0,
        // The ranges are the unique local, link-local and site-local addresses.
        IpAddr::V6(ip) => {
            ip.is_loopback()
                || ip.is_unspecified()
                || matches!(ip.segments()[0], 0xfc00..=0xfdff | 0xfe80..=0xfeff)
        }
    });
    if is_local { profiles.local } else { profiles.public }
}

/// Checks a request, and deletes its unwanted headers. `body` holds the bytes that have arrived after an HTTP/1 head.
///
/// # Errors
/// Returns the first check that rejects the request.
pub fn harden_request(
    checks: Hardening,
    request: &mut Request,
    connection: &mut Connection,
    body: &[u8],
) -> Result<(), Defect> {
    let method = request.method();
    reject(checks, Check::LowerCaseMethod, request.method_text().iter().any(u8::is_ascii_lowercase))?;
    reject(checks, Check::DuplicateHost, request.headers.has_irregularity(Check::DuplicateHost))?;
    harden_headers(checks, &mut request.headers)?;

    let is_advanced = matches!(method, Method::Connect | Method::Trace | Method::Other)
        && !matches!(request.method_text(), b"PATCH" | b"QUERY");
    reject(checks, Check::AdvancedMethod, is_advanced)?;

    let is_stream = request.version == Version::Http2;
    let has_payload = request.framing != Framing::None || (is_stream && method == Method::Connect);
    let expects_payload = matches!(method, Method::Post | Method::Put | Method::Other);
    let is_unexpected = request.framing == Framing::Chunked || (has_payload && !expects_payload);
    reject(checks, Check::UnexpectedPayload, is_unexpected)?;

    if connection.upgrade && checks.has(Check::UnexpectedUpgrade) {
        connection.upgrade = keep_web_upgrades(&mut request.headers);
        // An extended CONNECT has no meaning without its protocol.
        reject(checks, Check::UnexpectedUpgrade, is_stream && !connection.upgrade)?;
    }
    check_arrived_trailers(checks, request.framing, body)
}

/// Checks a response, and deletes its unwanted headers. `body` holds the bytes that have arrived after an HTTP/1 head.
///
/// # Errors
/// Returns the first check that rejects the response.
pub fn harden_response(checks: Hardening, response: &mut Response, body: &[u8]) -> Result<(), Defect> {
    let status = response.status;
    reject(checks, Check::StatusOutOfRange, !(100..600).contains(&status))?;

    // Only the HTTP/1 codec normalises or removes the `Content-Length` of a response.
    let length = response.headers.first_of(HeaderId::ContentLength).unwrap_or_default();
    reject(checks, Check::PaddedLength, is_padded_length(length))?;
    reject(checks, Check::DuplicateLength, length.contains(&b','))?;
    let announces_body = length.iter().any(|digit| matches!(digit, b'1'..=b'9'))
        || response.headers.has_irregularity(Check::ForbiddenPayload);
    reject(checks, Check::ForbiddenPayload, announces_body && matches!(status, 100 | 102..=199 | 204))?;

    let count = response.headers.len();
    harden_headers(checks, &mut response.headers)?;
    if response.headers.len() < count {
        response.set_head_size(response.counted_size());
    }
    check_arrived_trailers(checks, response.framing, body)
}

/// Checks trailers, which are given as HTTP/1 lines.
///
/// # Errors
/// Returns the first check that rejects them.
pub fn check_trailers(checks: Hardening, lines: &[u8]) -> Result<(), Defect> {
    for line in lines.split(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_folded = matches!(line.first(), Some(b' ' | b'\t'));
        let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
        reject(checks, Check::Folding, is_folded)?;
        reject(checks, Check::UnderscoreInTrailer, !is_folded && name.contains(&b'_'))?;
        reject(checks, Check::ControlCharacter, has_control_character(line))?;
    }
    Ok(())
}

/// Returns whether `check` has deleted one of the `headers`.
pub fn has_deleted(check: Check, headers: &Headers) -> bool {
    matches!(check, Check::DeleteUnderscoreHeaders | Check::DeleteUnregisteredHeaders)
        && headers.has_irregularity(check)
}

/// Returns whether the trailer with the lower-case `name` must be deleted.
pub fn deletes_trailer(checks: Hardening, name: &[u8]) -> bool {
    checks.has(Check::DeleteTrailers)
        || (checks.has(Check::DeleteUnderscoreTrailers) && name.contains(&b'_'))
        || (checks.has(Check::DeleteUnregisteredTrailers) && name.starts_with(b"x-"))
}

/// Returns whether a number in a `Content-Length` value has a leading zero.
pub(super) fn is_padded_length(value: &[u8]) -> bool {
    value.split(|byte| *byte == b',').any(|number| matches!(number.trim_ascii(), [b'0', _, ..]))
}

/// Applies the checks that requests and responses share.
fn harden_headers(checks: Hardening, headers: &mut Headers) -> Result<(), Defect> {
    for check in [Check::Folding, Check::LengthWithCoding, Check::PaddedLength, Check::DuplicateLength] {
        reject(checks, check, headers.has_irregularity(check))?;
    }
    for (name, value) in headers.iter() {
        reject(checks, Check::UnderscoreInHeader, name.contains(&b'_'))?;
        reject(checks, Check::ControlCharacter, has_control_character(value))?;
    }
    delete_headers(checks, Check::DeleteUnderscoreHeaders, headers, |name| name.contains(&b'_'));
    delete_headers(checks, Check::DeleteUnregisteredHeaders, headers, |name| name.starts_with(b"x-"));
    Ok(())
}

/// Deletes the headers whose name `is_affected` if `check` is enabled, and records that for [`has_deleted`].
fn delete_headers(checks: Hardening, check: Check, headers: &mut Headers, is_affected: fn(&[u8]) -> bool) {
    if checks.has(check) && headers.iter().any(|(name, _)| is_affected(name)) {
        headers.remove_if(|name, _| is_affected(name));
        headers.record_irregularity(check);
    }
}

/// Removes the protocols other than WebSocket and WebTransport from `Upgrade`. Returns whether any is left.
fn keep_web_upgrades(headers: &mut Headers) -> bool {
    let kept = |value: &[u8]| {
        let tokens: Vec<&[u8]> = list_elements(value)
            .filter(|token| {
                token.eq_ignore_ascii_case(b"websocket") || token.eq_ignore_ascii_case(b"webtransport")
            })
            .collect();
        tokens.join(&b", "[..])
    };
    headers.remove_if(|name, value| name == b"upgrade" && kept(value).is_empty());
    headers.edit_values(&HeaderKey::new(b"upgrade"), |value| Some(kept(value)));

    let is_left = headers.first_of(HeaderId::Upgrade).is_some();
    if !is_left {
        remove_upgrade_token(headers);
    }
    is_left
}

/// Checks the trailers of a chunked `body` that is buffered with its head, so that none of it is forwarded.
///
/// # Errors
/// Returns the first check that rejects them.
pub fn check_arrived_trailers(checks: Hardening, framing: Framing, mut body: &[u8]) -> Result<(), Defect> {
    if framing != Framing::Chunked {
        return Ok(());
    }
    let mut decoder = Body::new(framing);
    loop {
        match decoder.step(body) {
            Ok(Progress::Skip(length) | Progress::Data(length)) => body = &body[length..],
            Ok(Progress::End(length, _)) => return check_trailers(checks, &body[..length]),
            Ok(Progress::More) | Err(_) => return Ok(()),
        }
    }
}

/// Fails if `check` is enabled and the message `is_affected`.
fn reject(checks: Hardening, check: Check, is_affected: bool) -> Result<(), Defect> {
    Defect::Hardening(check).unless(!(is_affected && checks.has(check)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::model::HardeningProfiles;

    #[test]
    fn auto_hardens_only_public_clients() {
        let profiles = HardeningProfiles::default().of_bind(Some("auto")).unwrap();
        let is_trusted =
            |ip: &str| checks_for_client(profiles, Some(SocketAddr::new(ip.parse().unwrap(), 1))).is_empty();
        for ip in ["127.0.0.1", "172.31.0.1", "169.254.0.1", "::1", "::ffff:10.0.0.1", "fd00::1", "fe80::1"] {
            assert!(is_trusted(ip), "{ip}");
        }
        for ip in ["192.0.2.1", "172.32.0.1", "::ffff:192.0.2.1", "2001:db8::1"] {
            assert!(!is_trusted(ip), "{ip}");
        }
        assert!(checks_for_client(profiles, None).is_empty());
        assert_eq!(HardeningProfiles::default().of_bind(None), None);
    }
}
