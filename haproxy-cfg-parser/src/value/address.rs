//! Parses the addresses of `bind`, `server`, `log` and `source` lines (manual 2.9).

use crate::environment::Environment;
use crate::model::{Address, Host, StandardStream};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Error from parsing an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("missing or empty address")]
    Empty,
    #[error("invalid character '{0}' in port number '{1}' in '{2}'")]
    PortCharacter(char, String, String),
    #[error("invalid port '{0}'")]
    Port(String),
    #[error("invalid port range '{0}'")]
    PortRange(String),
    #[error("invalid address: '{0}' in '{1}'")]
    Host(String, String),
    #[error("file descriptor '{0}' is not a valid integer in '{1}'")]
    Descriptor(String, String),
    #[error("missing closing brace in '{0}'")]
    Brace(String),
    #[error("only a plain variable name is expanded in '{0}'; put the address in double quotes")]
    Variable(String),
}

/// Parses an address. Expands `$VAR` and `${VAR}` even if unquoted, which HAProxy does only for
/// addresses.
pub(crate) fn address(text: &str, env: &Environment) -> Result<Address, AddressError> {
    let expanded = expand(text, env)?;
    let text = expanded.as_str();
    if text.is_empty() {
        return Err(AddressError::Empty);
    }
    match text {
        "stdout" => return Ok(Address::Standard(StandardStream::Stdout)),
        "stderr" => return Ok(Address::Standard(StandardStream::Stderr)),
        _ => {}
    }
    if let Some(rest) = text.strip_prefix("quic+") {
        return Ok(Address::Other("quic".into(), rest.into()));
    }

    let bare = text.strip_prefix("stream+").or_else(|| text.strip_prefix("dgram+")).unwrap_or(text);
    if bare.starts_with('/') {
        return Ok(Address::Unix(bare.into()));
    }
    let Some((prefix, rest)) = bare.split_once('@') else {
        return inet(bare, text, Family::Either);
    };
    let descriptor = || rest.parse().map_err(|_| AddressError::Descriptor(rest.to_owned(), text.to_owned()));
    match prefix {
        "unix" | "uxst" | "uxdg" | "unix+dgram" => Ok(Address::Unix(rest.into())),
        "abns" => Ok(Address::Abstract(rest.into(), false)),
        "abnsz" => Ok(Address::Abstract(rest.into(), true)),
        "fd" => descriptor().map(Address::Fd),
        "sockpair" => descriptor().map(Address::Sockpair),
        "ring" => Ok(Address::Ring(rest.into())),
        "ipv4" | "tcp4" | "mptcp4" => inet(rest, text, Family::V4),
        "ipv6" | "tcp6" | "mptcp6" => inet(rest, text, Family::V6),
        "ip" | "inet" | "tcp" | "mptcp" => inet(rest, text, Family::Either),
        "udp" | "udp4" | "udp6" => inet(rest, text, Family::Either),
        _ if OTHER_STREAM_PREFIXES.contains(&prefix) => Ok(Address::Other(prefix.into(), rest.into())),
        // An unknown prefix is treated as part of a host name, which then fails to resolve.
        _ => inet(bare, text, Family::Either),
    }
}

/// Address prefixes for reverse HTTP and QUIC, as in `quic4@`. Such addresses are parsed as
/// `Address::Other`.
const OTHER_STREAM_PREFIXES: [&str; 4] = ["rhttp", "rev", "quic4", "quic6"];

/// Returns the text of a QUIC address without the protocol, such as `ipv4@:443` for `quic4@:443`.
pub(crate) fn without_quic_prefix(address: &Address) -> Option<String> {
    let Address::Other(prefix, rest) = address else { return None };
    let version = prefix.strip_prefix("quic")?;
    Some(if version.is_empty() { rest.clone() } else { format!("ipv{version}@{rest}") })
}

/// Returns whether the address has a prefix that selects a stream socket, such as `tcp@`.
pub(crate) fn is_stream(text: &str) -> bool {
    let prefix = text.split_once('@').map_or("", |(prefix, _)| prefix);
    matches!(prefix.trim_end_matches(['4', '6']), "tcp" | "mptcp" | "uxst") || text.starts_with("stream+")
}

/// Returns true for a datagram address, which connection-oriented listeners and servers cannot use.
pub(crate) fn is_datagram(text: &str) -> bool {
    matches!(text.split_once('@'), Some(("udp" | "udp4" | "udp6" | "uxdg" | "unix+dgram", _)))
        || text.starts_with("dgram+")
}

/// Parses `ADDR/BITS`, `ADDR/MASK` or `ADDR` into an address and a prefix length.
pub(crate) fn network(text: &str) -> Option<(IpAddr, u8)> {
    let (host, mask) = match text.split_once('/') {
        Some((host, mask)) => (host, Some(mask)),
        None => (text, None),
    };
    let ip: IpAddr = host.parse().ok().or_else(|| short_ipv4(host))?;
    let max_prefix = if ip.is_ipv4() { 32 } else { 128 };
    let prefix = match mask {
        Some(mask) => prefix_length(mask)?,
        None => max_prefix,
    };
    (prefix <= max_prefix).then_some((ip, prefix))
}

/// Parses a number of bits, or a dotted mask without holes.
fn prefix_length(text: &str) -> Option<u8> {
    if let Ok(bits) = text.parse() {
        return Some(bits);
    }
    let mask = u32::from(text.parse::<Ipv4Addr>().ok()?);
    let is_contiguous = mask.leading_ones() + mask.trailing_zeros() == u32::BITS;
    is_contiguous.then_some(mask.leading_ones() as u8)
}

/// Parses an abbreviated IPv4 address such as `10.1`, like C's `inet_aton`: the last number fills
/// the remaining bytes.
fn short_ipv4(text: &str) -> Option<IpAddr> {
    // A leading zero denotes an octal number.
    let number = |part: &str| match part.strip_prefix('0') {
        Some(digits) if !digits.is_empty() => u32::from_str_radix(digits, 8).ok(),
        _ => part.parse::<u32>().ok(),
    };
    let parts: Vec<u32> = text.split('.').map(number).collect::<Option<_>>()?;
    let (last, leading) = parts.split_last()?;
    if leading.len() > 3 || leading.iter().any(|part| *part > 255) {
        return None;
    }

    let remaining_bits = 8 * (4 - leading.len() as u32);
    if remaining_bits < 32 && *last >> remaining_bits != 0 {
        return None;
    }
    let high = leading.iter().enumerate().map(|(index, part)| part << (24 - 8 * index as u32)).sum::<u32>();
    Some(Ipv4Addr::from(high | last).into())
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Either,
    V4,
    V6,
}

impl Family {
    /// Returns the family that the prefix of the address `text` selects, such as `V4` for `tcp4@` or `quic4@`.
    pub(crate) fn from_prefix(text: &str) -> Self {
        match text.split_once('@') {
            Some((prefix, _)) if prefix.ends_with('4') => Self::V4,
            Some((prefix, _)) if prefix.ends_with('6') => Self::V6,
            _ => Self::Either,
        }
    }
}

/// Parses `HOST[:PORTS]`. `full_text` includes the address's prefix, and is used in error messages.
fn inet(text: &str, full_text: &str, family: Family) -> Result<Address, AddressError> {
    // Without brackets, the last colon separates the port: `::1:80` is port 80 of `::1`.
    let (host, port) = if let Some(inside) = text.strip_prefix('[') {
        let (host, rest) = inside.split_once(']').ok_or_else(|| AddressError::Brace(full_text.into()))?;
        (host, rest.strip_prefix(':'))
    } else if family == Family::V6 && text.parse::<Ipv6Addr>().is_ok() && text.ends_with(':') {
        (text, None)
    } else {
        match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        }
    };

    let any = match family {
        Family::Either => Host::Any,
        Family::V4 => Host::AnyV4,
        Family::V6 => Host::AnyV6,
    };
    let host = match host {
        "" | "*" => any,
        // `:::80`: the unspecified IPv6 address.
        "::" => Host::Ip(IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
        _ => match host.parse::<IpAddr>() {
            Ok(ip @ IpAddr::V4(_)) if family != Family::V6 => Host::Ip(ip),
            Ok(ip @ IpAddr::V6(_)) if family != Family::V4 => Host::Ip(ip),
            Err(_) if host.contains([' ', ',', '/']) => {
                return Err(AddressError::Host(host.into(), full_text.into()));
            }
            // An IP address of the wrong family is treated as a host name, which fails to resolve.
            Ok(_) | Err(_) => Host::Name(host.into()),
        },
    };

    // A signed port is an offset from the port that the client connected to.
    let port = port.unwrap_or_default();
    if let Some(digits) = port.strip_prefix(['+', '-']) {
        let number = i32::from(port_number(digits, full_text)?);
        let offset = if port.starts_with('-') { -number } else { number };
        return Ok(Address::Inet { host, ports: (0, 0), offset: Some(offset) });
    }
    Ok(Address::Inet { host, ports: port_range(port, full_text)?, offset: None })
}

/// Parses `PORT` or `LOW-HIGH` into the first and last port. Both are 0 if `text` is empty.
fn port_range(text: &str, full_text: &str) -> Result<(u16, u16), AddressError> {
    if text.is_empty() {
        return Ok((0, 0));
    }
    let Some((low, high)) = text.split_once('-') else {
        let port = port_number(text, full_text)?;
        return Ok((port, port));
    };

    let low = port_number(low, full_text)?;
    let high = port_number(high, full_text)?;
    if low == 0 || low > high {
        return Err(AddressError::PortRange(text.into()));
    }
    Ok((low, high))
}

fn port_number(text: &str, full_text: &str) -> Result<u16, AddressError> {
    if let Some(c) = text.chars().find(|c| !c.is_ascii_digit()) {
        return Err(AddressError::PortCharacter(c, text.into(), full_text.into()));
    }
    text.parse().map_err(|_| AddressError::Port(text.into()))
}

fn expand(text: &str, env: &Environment) -> Result<String, AddressError> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        let (name, tail) = match after.strip_prefix('{') {
            Some(inside) => inside.split_once('}').ok_or_else(|| AddressError::Brace(text.into()))?,
            None => {
                let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
                after.split_at(end)
            }
        };
        if name.contains(|c: char| !c.is_ascii_alphanumeric() && c != '_') {
            return Err(AddressError::Variable(text.into()));
        }
        out.push_str(&env.expand(name).unwrap_or_default());
        rest = tail;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    fn parse(text: &str) -> Result<Address, AddressError> {
        address(text, &Environment::new(vec![("PORT".into(), "8080".into())]))
    }

    #[test]
    fn other_forms_of_expansion_need_quotes() {
        for text in ["127.0.0.1:${NONE-80}", "127.0.0.1:${PORT[*]}", "unix@${.SECTION}.sock"] {
            assert_eq!(parse(text), Err(AddressError::Variable(text.into())));
        }
    }

    fn inet(host: Host, first: u16, last: u16) -> Result<Address, AddressError> {
        Ok(Address::Inet { host, ports: (first, last), offset: None })
    }

    #[test]
    fn parses_address_forms() {
        let ip = |text: &str| Host::Ip(text.parse().unwrap());
        assert_eq!(parse(":80"), inet(Host::Any, 80, 80));
        assert_eq!(parse("*:80"), inet(Host::Any, 80, 80));
        assert_eq!(parse("*:$PORT"), inet(Host::Any, 8080, 8080));
        assert_eq!(parse("10.0.0.1"), inet(ip("10.0.0.1"), 0, 0));
        assert_eq!(parse("10.0.0.1:80-90"), inet(ip("10.0.0.1"), 80, 90));
        assert_eq!(parse("[::1]:80"), inet(ip("::1"), 80, 80));
        assert_eq!(parse("::1:80"), inet(ip("::1"), 80, 80));
        assert_eq!(parse(":::80"), inet(ip("::"), 80, 80));
        assert_eq!(parse("ipv6@:80"), inet(Host::AnyV6, 80, 80));
        assert_eq!(parse("ipv4@*:80"), inet(Host::AnyV4, 80, 80));
        assert_eq!(parse("app.local:80"), inet(Host::Name("app.local".into()), 80, 80));
        assert_eq!(parse("/run/x.sock"), Ok(Address::Unix("/run/x.sock".into())));
        assert_eq!(parse("unix@x.sock"), Ok(Address::Unix("x.sock".into())));
        assert_eq!(parse("abns@x"), Ok(Address::Abstract("x".into(), false)));
        assert_eq!(parse("fd@3"), Ok(Address::Fd(3)));
        assert_eq!(parse("stdout"), Ok(Address::Standard(StandardStream::Stdout)));
        let offset = Address::Inet { host: ip("1.2.3.4"), ports: (0, 0), offset: Some(10) };
        assert_eq!(parse("1.2.3.4:+10"), Ok(offset));
        assert!(matches!(parse("1.2.3.4:x"), Err(AddressError::PortCharacter('x', ..))));
        assert!(matches!(parse("1.2.3.4:90-80"), Err(AddressError::PortRange(..))));
        assert!(parse("fd@x").is_err());
    }

    #[test]
    fn networks() {
        assert_eq!(network("10.0.0.0/8"), Some(("10.0.0.0".parse().unwrap(), 8)));
        assert_eq!(network("10.0.0.0/255.255.0.0"), Some(("10.0.0.0".parse().unwrap(), 16)));
        assert_eq!(network("::1"), Some(("::1".parse().unwrap(), 128)));
        assert_eq!(network("10.0.0.0/33"), None);
        assert_eq!(network("10.0.0.0/255.0.255.0"), None);
    }
}
