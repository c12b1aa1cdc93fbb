//! Applies an `http-hardening` profile to a decoded message, in any version of HTTP.
//!
//! The codecs are independent of profiles, so that a message without one costs them nothing. Where they normalise
//! syntax that a check concerns, they record that in the message's headers.

use super::defect::Defect;
use super::h1::{Body, Connection, Progress, remove_upgrade_token};
use super::h3::has_control_character;
use super::header::{HeaderId, HeaderKey, Headers, list_elements};
use super::message::{Framing, Method, Request, Response, Version};
use haproxy_cfg_parser::model::{
    ClientHardening, Hardening, HardeningCheck as Check, HardeningProfiles, ProfileId,
};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// The checks that each profile of a configuration enables now.
#[derive(Debug, Default)]
pub struct Profiles {
    checks: Box<[AtomicU32]>,
    /// Whether messages are examined even if their profile is empty, because a sample reports what they meet.
    examines_all: bool,
}

impl Profiles {
    pub fn new(configured: &HardeningProfiles, examines_all: bool) -> Self {
        let checks = |name: &str| AtomicU32::new(configured.find(name).unwrap_or_default().bits());
        Self { checks: configured.names().into_iter().map(checks).collect(), examines_all }
    }

    #[inline]
    pub fn checks(&self, profile: ProfileId) -> Hardening {
        Hardening::from_bits(self.checks.get(profile.index()).map_or(0, |checks| checks.load(Relaxed)))
    }

    /// Enables or disables `checks` for the messages that arrive from now on.
    pub fn switch(&self, profile: ProfileId, checks: Hardening, is_on: bool) {
        let Some(current) = self.checks.get(profile.index()) else { return };
        if is_on {
            current.fetch_or(checks.bits(), Relaxed);
        } else {
            current.fetch_and(!checks.bits(), Relaxed);
        }
    }

    /// Enables exactly these `checks`.
    pub fn replace(&self, profile: ProfileId, checks: Hardening) {
        if let Some(current) = self.checks.get(profile.index()) {
            current.store(checks.bits(), Relaxed);
        }
    }

    /// Returns whether the messages with this `profile` need a [`Screen`].
    #[inline]
    pub fn examines(&self, profile: ProfileId) -> bool {
        self.examines_all || !self.checks(profile).is_empty()
    }
}

/// The checks for one message, and their results so far.
#[derive(Debug)]
pub struct Screen {
    checks: Hardening,
    /// The bits of the checks whose condition the message meets. The relay of its trailers adds to them.
    found: AtomicU32,
}

impl Screen {
    pub fn new(checks: Hardening) -> Self {
        Self { checks, found: AtomicU32::new(0) }
    }

    /// Returns the checks whose condition the message meets, whether or not they are enabled.
    pub fn found(&self) -> Hardening {
        Hardening::from_bits(self.found.load(Relaxed))
    }

    /// Returns the checks that have rejected or changed the message.
    pub fn fixed(&self) -> Hardening {
        Hardening::from_bits(self.found().bits() & self.checks.bits())
    }

    /// Keeps the screen after the head, unless it has found nothing and the `framing` allows no trailers.
    pub fn keep(self, framing: Framing) -> Option<Arc<Self>> {
        (framing != Framing::None || !self.found().is_empty()).then(|| Arc::new(self))
    }

    /// Records whether the message `is_affected` by `check`. Returns whether the check must act.
    fn meets(&self, check: Check, is_affected: bool) -> bool {
        if is_affected {
            self.found.fetch_or(check.bit(), Relaxed);
        }
        is_affected && self.checks.has(check)
    }
}

/// Selects the profile for a client by the source address of its connection.
pub fn profile_for_client(profiles: ClientHardening, source: Option<SocketAddr>) -> ProfileId {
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
    screen: &Screen,
    request: &mut Request,
    connection: &mut Connection,
    body: &[u8],
) -> Result<(), Defect> {
    let method = request.method();
    reject(screen, Check::LowerCaseMethod, request.method_text().iter().any(u8::is_ascii_lowercase))?;
    reject(screen, Check::DuplicateHost, request.headers.has_irregularity(Check::DuplicateHost))?;
    harden_headers(screen, &mut request.headers)?;

    let is_advanced = matches!(method, Method::Connect | Method::Trace | Method::Other)
        && !matches!(request.method_text(), b"PATCH" | b"QUERY");
    reject(screen, Check::AdvancedMethod, is_advanced)?;

    let is_stream = request.version == Version::Http2;
    let has_payload = request.framing != Framing::None || (is_stream && method == Method::Connect);
    let expects_payload = matches!(method, Method::Post | Method::Put | Method::Other);
    let is_unexpected = request.framing == Framing::Chunked || (has_payload && !expects_payload);
    reject(screen, Check::UnexpectedPayload, is_unexpected)?;

    let has_other_upgrade = connection.upgrade
        && !request.headers.values_of(HeaderId::Upgrade).flat_map(list_elements).all(is_web_upgrade);
    if screen.meets(Check::UnexpectedUpgrade, has_other_upgrade) {
        connection.upgrade = keep_web_upgrades(&mut request.headers);
        // An extended CONNECT has no meaning without its protocol.
        reject(screen, Check::UnexpectedUpgrade, is_stream && !connection.upgrade)?;
    }
    check_arrived_trailers(screen, request.framing, body)
}

/// Checks a response, and deletes its unwanted headers. `body` holds the bytes that have arrived after an HTTP/1 head.
///
/// # Errors
/// Returns the first check that rejects the response.
pub fn harden_response(screen: &Screen, response: &mut Response, body: &[u8]) -> Result<(), Defect> {
    let status = response.status;
    reject(screen, Check::StatusOutOfRange, !(100..600).contains(&status))?;

    // Only the HTTP/1 codec normalises or removes the `Content-Length` of a response.
    let length = response.headers.first_of(HeaderId::ContentLength).unwrap_or_default();
    reject(screen, Check::PaddedLength, is_padded_length(length))?;
    reject(screen, Check::DuplicateLength, length.contains(&b','))?;
    let announces_body = length.iter().any(|digit| matches!(digit, b'1'..=b'9'))
        || response.headers.has_irregularity(Check::ForbiddenPayload);
    reject(screen, Check::ForbiddenPayload, announces_body && matches!(status, 100 | 102..=199 | 204))?;

    let count = response.headers.len();
    harden_headers(screen, &mut response.headers)?;
    if response.headers.len() < count {
        response.set_head_size(response.counted_size());
    }
    check_arrived_trailers(screen, response.framing, body)
}

/// Checks trailers, which are given as HTTP/1 lines.
///
/// # Errors
/// Returns the first check that rejects them.
pub fn check_trailers(screen: &Screen, lines: &[u8]) -> Result<(), Defect> {
    for line in lines.split(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let is_folded = matches!(line.first(), Some(b' ' | b'\t'));
        let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
        reject(screen, Check::Folding, is_folded)?;
        reject(screen, Check::UnderscoreInTrailer, !is_folded && name.contains(&b'_'))?;
        reject(screen, Check::ControlCharacter, has_control_character(line))?;

        // The relay deletes the fields, by `deletes_trailer`.
        if !is_folded && !line.is_empty() {
            screen.meets(Check::DeleteUnderscoreTrailers, name.contains(&b'_'));
            if screen.checks.has(Check::DeleteUnregisteredTrailers) {
                screen.meets(Check::DeleteUnregisteredTrailers, matches!(name, [b'x' | b'X', b'-', ..]));
            }
            screen.meets(Check::DeleteTrailers, true);
        }
    }
    Ok(())
}

/// Returns whether the trailer with the lower-case `name` must be deleted.
pub fn deletes_trailer(screen: &Screen, name: &[u8]) -> bool {
    let checks = screen.checks;
    checks.has(Check::DeleteTrailers)
        || (checks.has(Check::DeleteUnderscoreTrailers) && name.contains(&b'_'))
        || (checks.has(Check::DeleteUnregisteredTrailers) && name.starts_with(b"x-"))
}

/// Returns whether a number in a `Content-Length` value has a leading zero.
pub(super) fn is_padded_length(value: &[u8]) -> bool {
    value.split(|byte| *byte == b',').any(|number| matches!(number.trim_ascii(), [b'0', _, ..]))
}

/// Applies the checks that requests and responses share.
fn harden_headers(screen: &Screen, headers: &mut Headers) -> Result<(), Defect> {
    for check in [Check::Folding, Check::LengthWithCoding, Check::PaddedLength, Check::DuplicateLength] {
        reject(screen, check, headers.has_irregularity(check))?;
    }
    for (name, value) in headers.iter() {
        reject(screen, Check::UnderscoreInHeader, name.contains(&b'_'))?;
        reject(screen, Check::ControlCharacter, has_control_character(value))?;
    }
    delete_headers(screen, Check::DeleteUnderscoreHeaders, headers, |name| name.contains(&b'_'));
    // As in HAProxy, such a common name counts as found only if it is deleted.
    if screen.checks.has(Check::DeleteUnregisteredHeaders) {
        delete_headers(screen, Check::DeleteUnregisteredHeaders, headers, |name| name.starts_with(b"x-"));
    }
    Ok(())
}

/// Deletes the headers whose name `is_affected` if `check` is enabled.
fn delete_headers(screen: &Screen, check: Check, headers: &mut Headers, is_affected: fn(&[u8]) -> bool) {
    if screen.meets(check, headers.iter().any(|(name, _)| is_affected(name))) {
        headers.remove_if(|name, _| is_affected(name));
    }
}

fn is_web_upgrade(protocol: &[u8]) -> bool {
    protocol.eq_ignore_ascii_case(b"websocket") || protocol.eq_ignore_ascii_case(b"webtransport")
}

/// Removes the protocols other than WebSocket and WebTransport from `Upgrade`. Returns whether any is left.
fn keep_web_upgrades(headers: &mut Headers) -> bool {
    let kept = |value: &[u8]| {
        let tokens: Vec<&[u8]> = list_elements(value).filter(|token| is_web_upgrade(token)).collect();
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

/// Checks the trailers of a chunked `body` if they have arrived, so that none of it is forwarded.
///
/// # Errors
/// Returns the first check that rejects them.
pub fn check_arrived_trailers(screen: &Screen, framing: Framing, mut body: &[u8]) -> Result<(), Defect> {
    if framing != Framing::Chunked {
        return Ok(());
    }
    let mut decoder = Body::new(framing);
    loop {
        match decoder.step(body) {
            Ok(Progress::Skip(length) | Progress::Data(length)) => body = &body[length..],
            Ok(Progress::End(length, _)) => return check_trailers(screen, &body[..length]),
            Ok(Progress::More) | Err(_) => return Ok(()),
        }
    }
}

/// Fails if `check` is enabled and the message `is_affected`.
fn reject(screen: &Screen, check: Check, is_affected: bool) -> Result<(), Defect> {
    Defect::Hardening(check).unless(!screen.meets(check, is_affected))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn auto_hardens_only_public_clients() {
        let profiles = HardeningProfiles::default().of_bind(Some("auto"));
        let trusted = ProfileId::default();
        let is_trusted =
            |ip: &str| profile_for_client(profiles, Some(SocketAddr::new(ip.parse().unwrap(), 1))) == trusted;
        for ip in ["127.0.0.1", "172.31.0.1", "169.254.0.1", "::1", "::ffff:10.0.0.1", "fd00::1", "fe80::1"] {
            assert!(is_trusted(ip), "{ip}");
        }
        for ip in ["192.0.2.1", "172.32.0.1", "::ffff:192.0.2.1", "2001:db8::1"] {
            assert!(!is_trusted(ip), "{ip}");
        }
        assert_eq!(profile_for_client(profiles, None), trusted);
        assert_eq!(HardeningProfiles::default().of_bind(None).public, trusted);
    }
}
