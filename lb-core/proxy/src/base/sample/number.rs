//! Parsing of integers and addresses in samples, following HAProxy's casts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Parses an optional sign and digits, saturating on overflow. Ignores trailing text and returns 0
/// if there are no digits.
pub(crate) fn parse_int(text: &[u8]) -> i64 {
    let (negative, digits) = match text.split_first() {
        Some((b'-', rest)) => (true, rest),
        Some((b'+', rest)) => (false, rest),
        _ => (false, text),
    };
    let mut value: i64 = 0;
    for digit in digits.iter().take_while(|byte| byte.is_ascii_digit()) {
        let digit = i64::from(digit - b'0');
        value = value.saturating_mul(10);
        value = if negative { value.saturating_sub(digit) } else { value.saturating_add(digit) };
    }
    value
}

/// Parses a leading IPv4 address, allowing leading zeros, and returns it with the remaining text.
pub(crate) fn ipv4_at_start(text: &[u8]) -> Option<(Ipv4Addr, &[u8])> {
    let mut octets = [0u8; 4];
    let mut rest = text;
    for (index, octet) in octets.iter_mut().enumerate() {
        if index > 0 {
            rest = rest.strip_prefix(b".")?;
        }
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if digits == 0 {
            return None;
        }
        let (number, after) = rest.split_at_checked(digits)?;
        let add = |sum: u8, digit: &u8| sum.checked_mul(10)?.checked_add(digit - b'0');
        *octet = number.iter().try_fold(0, add)?;
        rest = after;
    }
    Some((octets.into(), rest))
}

/// Casts a string to an address. An IPv4 address may be followed by anything except a dot.
pub(crate) fn cast_address(text: &[u8]) -> Option<IpAddr> {
    match ipv4_at_start(text) {
        Some((ip, rest)) => (!rest.starts_with(b".")).then_some(ip.into()),
        None => std::str::from_utf8(text).ok()?.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
    }
}

/// Parses an IPv4 or IPv6 address. A port after an IPv4 address is ignored.
pub fn parse_address(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?;
    if let Ok(address) = text.parse::<Ipv4Addr>() {
        return Some(address.into());
    }
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        return Some(address.into());
    }
    let (host, port) = text.split_once(':')?;
    if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    host.parse::<Ipv4Addr>().ok().map(IpAddr::V4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_stop_at_the_first_non_digit_and_saturate() {
        for (text, value) in [
            ("12", 12),
            ("12abc", 12),
            ("abc", 0),
            (" 12", 0),
            ("+12", 12),
            ("-12", -12),
            ("0x12", 0),
            ("99999999999999999999", i64::MAX),
            ("-99999999999999999999", i64::MIN),
            ("", 0),
        ] {
            assert_eq!(parse_int(text.as_bytes()), value, "{text:?}");
        }
    }
}
