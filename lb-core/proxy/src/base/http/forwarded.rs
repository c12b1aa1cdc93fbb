//! Parser for `Forwarded` (RFC 7239, sections 4 and 6). Like HAProxy, it accepts a single element
//! with each parameter at most once and in lower case.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The value of a `for` or `by` parameter without its port, which RFC 7239 calls a node name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    /// An IPv4 or IPv6 address.
    Ip(IpAddr),
    /// The `unknown` identifier.
    Unknown,
    /// An obfuscated identifier, starting with `_`.
    Hidden(&'a [u8]),
}

/// The port in a `for` or `by` parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port<'a> {
    /// A port number, never 0.
    Number(u16),
    /// An obfuscated port, starting with `_`.
    Hidden(&'a [u8]),
}

/// Raw parameter values of a `Forwarded` element, without quotes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Element<'a> {
    /// The `proto` parameter.
    pub proto: Option<&'a [u8]>,
    /// The `host` parameter.
    pub(crate) host: Option<&'a [u8]>,
    /// The `for` parameter.
    pub(crate) client: Option<&'a [u8]>,
    /// The `by` parameter.
    pub(crate) proxy: Option<&'a [u8]>,
}

/// Parser that returns a value and the remaining input.
type ValueParser = fn(&[u8]) -> Option<(&[u8], &[u8])>;

/// Parses the value of a `Forwarded` header. Returns `None` if it is malformed. Once all four parameters
/// (`proto`, `host`, `for` and `by`) have been read, the remaining input is ignored.
pub(crate) fn element(mut text: &[u8]) -> Option<Element<'_>> {
    let mut element = Element::default();
    loop {
        let split = text.iter().position(|byte| *byte == b'=')?;
        let name = text.get(..split)?;
        let value = text.get(split + 1..)?;
        let (slot, read): (_, ValueParser) = match name {
            b"proto" => (&mut element.proto, proto),
            b"host" => (&mut element.host, |text| parse_value(text, skip_unquoted_host, skip_quoted_host)),
            b"for" => (&mut element.client, |text| parse_value(text, skip_unquoted_node, skip_quoted_node)),
            b"by" => (&mut element.proxy, |text| parse_value(text, skip_unquoted_node, skip_quoted_node)),
            _ => return None,
        };
        if slot.is_some() {
            return None;
        }
        let (value, rest) = read(value)?;
        *slot = Some(value);

        let is_full = element.proto.is_some()
            && element.host.is_some()
            && element.client.is_some()
            && element.proxy.is_some();
        if is_full || rest.is_empty() {
            return Some(element);
        }
        text = rest.strip_prefix(b";")?;
    }
}

/// Parses a node identifier (RFC 7239 section 6) and returns its name, its optional port and the remaining
/// input. A colon after the name must be followed by a port.
pub(crate) fn node(text: &[u8]) -> Option<(Name<'_>, Option<Port<'_>>, &[u8])> {
    let (name, rest) = node_name(text)?;
    let Some(port) = rest.strip_prefix(b":") else { return Some((name, None, rest)) };
    let (port, rest) = node_port(port)?;
    Some((name, Some(port), rest))
}

/// Parses a node name without a port and returns it with the remaining input.
pub(crate) fn node_name(text: &[u8]) -> Option<(Name<'_>, &[u8])> {
    if text.first() == Some(&b'[') {
        let (address, rest) = bracketed_ipv6(text)?;
        return Some((Name::Ip(address.into()), rest));
    }
    if let Some(rest) = text.strip_prefix(b"unknown") {
        return Some((Name::Unknown, rest));
    }
    if let Some((name, rest)) = obfuscated(text) {
        return Some((Name::Hidden(name), rest));
    }
    let (digits, rest) = take_while(text, |byte| byte.is_ascii_digit() || byte == b'.');
    let address: Ipv4Addr = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some((Name::Ip(address.into()), rest))
}

/// Parses a node port and returns it with the remaining input.
pub(crate) fn node_port(text: &[u8]) -> Option<(Port<'_>, &[u8])> {
    if let Some((name, rest)) = obfuscated(text) {
        return Some((Port::Hidden(name), rest));
    }
    let (port, rest) = number(text)?;
    Some((Port::Number(port), rest))
}

/// Returns whether `text` is a host with an optional port. Like HAProxy 3.2, accepts letters,
/// digits and dots in names, but no hyphen.
pub(crate) fn is_host(text: &[u8]) -> bool {
    host(text).is_some_and(|(_, rest)| rest.is_empty())
}

/// Returns whether `byte` is allowed in an obfuscated identifier.
pub(crate) fn is_hidden(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

/// Splits `text` after the longest prefix whose bytes match `is_part`.
fn take_while(text: &[u8], is_part: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    let end = text.iter().position(|byte| !is_part(*byte)).unwrap_or(text.len());
    text.split_at(end)
}

fn obfuscated(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (name, rest) = take_while(text, is_hidden);
    (name.len() > 1 && name.first() == Some(&b'_')).then_some((name, rest))
}

/// Parses a number from 1 to 65535, allowing leading zeros.
fn number(text: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = take_while(text, |byte| byte.is_ascii_digit());
    let value = digits
        .iter()
        .try_fold(0_u16, |value, digit| value.checked_mul(10)?.checked_add(u16::from(digit - b'0')))?;
    (value > 0).then_some((value, rest))
}

/// Parses `[IPv6]`. An embedded dotted IPv4 address is not accepted.
fn bracketed_ipv6(text: &[u8]) -> Option<(Ipv6Addr, &[u8])> {
    let (inside, rest) =
        take_while(text.strip_prefix(b"[")?, |byte| byte.is_ascii_hexdigit() || byte == b':');
    let address = std::str::from_utf8(inside).ok()?.parse().ok()?;
    Some((address, rest.strip_prefix(b"]")?))
}

/// Parses a parameter value, and returns it with the remaining input. Uses `skip_quoted` if the value is in quotes,
/// otherwise `skip_unquoted`. Both validate the value and return the input after it.
fn parse_value(
    text: &[u8],
    skip_unquoted: fn(&[u8]) -> Option<&[u8]>,
    skip_quoted: fn(&[u8]) -> Option<&[u8]>,
) -> Option<(&[u8], &[u8])> {
    if text.is_empty() {
        return None;
    }
    let Some(inside) = text.strip_prefix(b"\"") else {
        let rest = skip_unquoted(text)?;
        return Some((text.get(..text.len() - rest.len())?, rest));
    };
    let rest = skip_quoted(inside)?;
    Some((inside.get(..inside.len() - rest.len())?, rest.strip_prefix(b"\"")?))
}

fn proto(text: &[u8]) -> Option<(&[u8], &[u8])> {
    if !text.starts_with(b"http") {
        return None;
    }
    let length = if text.starts_with(b"https") { "https".len() } else { "http".len() };
    text.split_at_checked(length)
}

fn skip_quoted_node(text: &[u8]) -> Option<&[u8]> {
    node(text).map(|(_, _, rest)| rest)
}

/// Parses an unquoted `for` or `by` value. IPv6 addresses and ports are rejected, because they require
/// quotes.
fn skip_unquoted_node(text: &[u8]) -> Option<&[u8]> {
    match node(text)? {
        (Name::Ip(IpAddr::V6(_)), ..) | (_, Some(_), _) => None,
        (_, None, rest) => Some(rest),
    }
}

/// Parses a host. Returns whether it contains a colon, and the remaining input.
fn host(text: &[u8]) -> Option<(bool, &[u8])> {
    let (v6, rest) = match bracketed_ipv6(text) {
        Some((_, rest)) => (true, rest),
        None => (false, take_while(text, |byte| byte.is_ascii_alphanumeric() || byte == b'.').1),
    };
    match rest.strip_prefix(b":") {
        Some(port) => Some((true, number(port)?.1)),
        None => Some((v6, rest)),
    }
}

fn skip_quoted_host(text: &[u8]) -> Option<&[u8]> {
    host(text).map(|(_, rest)| rest)
}

fn skip_unquoted_host(text: &[u8]) -> Option<&[u8]> {
    let (has_colon, rest) = host(text)?;
    if has_colon { None } else { Some(rest) }
}
