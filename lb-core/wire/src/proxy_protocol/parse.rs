//! Parser for PROXY protocol headers.

use super::{
    COMMAND_LOCAL, COMMAND_PROXY, Header, Refusal, SIGNATURE, TCP_OVER_IPV4, TCP_OVER_IPV6, V2_PREFIX_LEN,
    VERSION_2, tlv,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Maximum length of a version 1 line, including CRLF.
const MAX_LINE_LEN: usize = 108;
/// Minimum number of bytes needed to classify a version 1 header.
const MIN_LINE_LEN: usize = 9;
/// Maximum lengths of the authority and unique ID TLVs, in bytes.
const MAX_AUTHORITY_LEN: usize = 255;
const MAX_UNIQUE_ID_LEN: usize = 128;
/// Length of a TLV's type and length fields.
const TLV_HEADER_LEN: usize = 3;

/// A header error, with the addresses if they were parsed before it occurred.
pub type Refused = (Refusal, Option<(SocketAddr, SocketAddr)>);

/// Parses the header at the start of `bytes` and returns it with its length.
///
/// As in HAProxy, the header must be complete. Senders write it in one piece, so a partial header
/// is rejected instead of awaited.
///
/// # Errors
/// Returns the reason if the header is missing, incomplete or invalid.
pub fn parse(bytes: &[u8]) -> Result<(Header, usize), Refused> {
    if let Some(line) = bytes.strip_prefix(b"PROXY ") {
        if bytes.len() < MIN_LINE_LEN {
            return Err((Refusal::Truncated, None));
        }
        let (header, length) = parse_v1(line).map_err(|refusal| (refusal, None))?;
        return Ok((header, length + b"PROXY ".len()));
    }
    parse_v2(bytes)
}

fn parse_v1(line: &[u8]) -> Result<(Header, usize), Refusal> {
    if line.starts_with(b"UNKNOWN\r\n") {
        return Ok((Header::default(), b"UNKNOWN\r\n".len()));
    }
    let is_ipv4 = line.starts_with(b"TCP4 ");
    if !is_ipv4 && !line.starts_with(b"TCP6 ") {
        return Err(Refusal::Unhandled);
    }

    let window = line.get(..line.len().min(MAX_LINE_LEN)).unwrap_or_default();
    // Detects an LF without a CR before it, which is invalid. If the LF is the last byte received, the
    // header counts as truncated instead.
    let has_bare_lf = |end: usize| memchr::memchr(b'\n', window).is_some_and(|at| at + 1 < end);
    let Some(end) = memchr::memchr(b'\r', window) else {
        let is_invalid = has_bare_lf(window.len()) || memchr::memchr(b'\r', line).is_some();
        return Err(if is_invalid { Refusal::Invalid } else { Refusal::Truncated });
    };
    match window.get(end + 1) {
        Some(b'\n') => {}
        None if !has_bare_lf(end + 1) => return Err(Refusal::Truncated),
        _ => return Err(Refusal::Invalid),
    }

    let fields = window.get(b"TCP4 ".len()..end).unwrap_or_default();
    let text = std::str::from_utf8(fields).map_err(|_| Refusal::Invalid)?;
    let addresses = parse_v1_addresses(text, is_ipv4).ok_or(Refusal::Invalid)?;
    Ok((Header { addresses: Some(addresses), tlvs: Vec::new() }, end + 2))
}

/// Parses `SOURCE DESTINATION PORT PORT`, separated by single spaces.
fn parse_v1_addresses(text: &str, is_ipv4: bool) -> Option<(SocketAddr, SocketAddr)> {
    let mut words = text.split(' ');
    let source = parse_ip(words.next()?, is_ipv4)?;
    let destination = parse_ip(words.next()?, is_ipv4)?;
    let source_port = parse_port(words.next()?)?;
    let destination_port = parse_port(words.next()?)?;
    if words.next().is_some() {
        return None;
    }
    Some((SocketAddr::new(source, source_port), SocketAddr::new(destination, destination_port)))
}

fn parse_ip(word: &str, is_ipv4: bool) -> Option<IpAddr> {
    if is_ipv4 {
        word.parse::<Ipv4Addr>().ok().map(IpAddr::from)
    } else {
        word.parse::<Ipv6Addr>().ok().map(IpAddr::from)
    }
}

fn parse_port(word: &str) -> Option<u16> {
    // `parse` alone would accept a plus sign.
    if word.bytes().all(|byte| byte.is_ascii_digit()) { word.parse().ok() } else { None }
}

fn parse_v2(bytes: &[u8]) -> Result<(Header, usize), Refused> {
    let Some((fixed, rest)) = bytes.split_at_checked(V2_PREFIX_LEN) else {
        return Err((Refusal::Truncated, None));
    };
    let [.., command, family, high, low] = fixed else { return Err((Refusal::Truncated, None)) };
    if !fixed.starts_with(SIGNATURE) || command & 0xF0 != VERSION_2 {
        return Err((Refusal::NoHeader, None));
    }
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    let Some(body) = rest.get(..length) else { return Err((Refusal::Truncated, None)) };
    let total_len = V2_PREFIX_LEN + length;

    let parsed = match (command & 0x0F, *family) {
        // LOCAL command: the sender opened the connection itself, for example for a health check, so there
        // are no client addresses.
        (COMMAND_LOCAL, _) => return Ok((Header::default(), total_len)),
        (COMMAND_PROXY, TCP_OVER_IPV4) => parse_v2_addresses::<4>(body),
        (COMMAND_PROXY, TCP_OVER_IPV6) => parse_v2_addresses::<16>(body),
        _ => None,
    };
    let (addresses, tlvs) = parsed.ok_or((Refusal::Invalid, None))?;

    let invalid = || (Refusal::Invalid, Some(addresses));
    let values = parse_tlvs(tlvs).ok_or_else(invalid)?;
    let too_long =
        |kind, max_len| values.iter().any(|(found, value)| *found == kind && value.len() > max_len);
    if too_long(tlv::AUTHORITY, MAX_AUTHORITY_LEN) || too_long(tlv::UNIQUE_ID, MAX_UNIQUE_ID_LEN) {
        return Err(invalid());
    }
    let header = bytes.get(..total_len).unwrap_or_default();
    if !is_checksum_valid(header, total_len - tlvs.len()) {
        return Err(invalid());
    }
    Ok((Header { addresses: Some(addresses), tlvs: values }, total_len))
}

/// Parses two addresses of `N` bytes and two ports, and returns them with the remaining input.
fn parse_v2_addresses<const N: usize>(body: &[u8]) -> Option<((SocketAddr, SocketAddr), &[u8])>
where
    IpAddr: From<[u8; N]>,
{
    let (source, rest) = body.split_first_chunk::<N>()?;
    let (destination, rest) = rest.split_first_chunk::<N>()?;
    let (ports, rest) = rest.split_first_chunk::<4>()?;
    let [a, b, c, d] = *ports;
    let source = SocketAddr::new(IpAddr::from(*source), u16::from_be_bytes([a, b]));
    let destination = SocketAddr::new(IpAddr::from(*destination), u16::from_be_bytes([c, d]));
    Some(((source, destination), rest))
}

/// Parses the TLVs. Returns `None` if they do not end exactly at the end of the header.
fn parse_tlvs(bytes: &[u8]) -> Option<Vec<(u8, Vec<u8>)>> {
    let mut rest = bytes;
    let mut values = Vec::new();
    while !rest.is_empty() {
        let [kind, high, low, after @ ..] = rest else { return None };
        let (value, after) = after.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))?;
        values.push((*kind, value.to_vec()));
        rest = after;
    }
    Some(values)
}

/// Returns whether the header's CRC32C TLV is correct or absent. The checksum covers the whole header, with
/// the checksum field set to zero. `at` is the offset of the first TLV.
fn is_checksum_valid(header: &[u8], mut at: usize) -> bool {
    while let Some([kind, high, low]) = header.get(at..at + TLV_HEADER_LEN) {
        let start = at + TLV_HEADER_LEN;
        let end = start + usize::from(u16::from_be_bytes([*high, *low]));
        if *kind == tlv::CRC32C {
            let Some(Ok(checksum)) = header.get(start..end).map(<[u8; 4]>::try_from) else { return false };
            let mut zeroed = header.to_vec();
            zeroed[start..end].fill(0);
            return crc32c::crc32c(&zeroed) == u32::from_be_bytes(checksum);
        }
        at = end;
    }
    true
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::{Style, write};
    use super::*;
    use proptest::prelude::*;

    fn refusal(bytes: &[u8]) -> Option<Refusal> {
        parse(bytes).err().map(|(refusal, _)| refusal)
    }

    fn v2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let mut bytes = SIGNATURE.to_vec();
        bytes.extend_from_slice(&[command, family]);
        bytes.extend_from_slice(&(body.len() as u16).to_be_bytes());
        bytes.extend_from_slice(body);
        bytes
    }

    /// Expected results were recorded from HAProxy 2.6.12.
    #[test]
    fn v1_results_match_haproxy() {
        use Refusal::*;
        let table: &[(&[u8], Option<Refusal>)] = &[
            (b"PROXY TCP4 1.2.3.4 5.6.7.8 1111 2222\r\nhello", None),
            (b"PROXY TCP4 1.2.3.4 5.6.7.8 01111 2222\r\nhello", None),
            (b"PROXY TCP6 2001:db8::1 2001:db8::2 1111 2222\r\nhello", None),
            (b"PROXY UNKNOWN\r\nhello", None),
            (b"PROXY UNKNOWN ffff::1 dddd::2 1 2\r\nhello", Some(Unhandled)),
            (b"PROXY TCP4 1.2.3.4 5.6.7.8 1111 2222 x\r\n", Some(Invalid)),
            (b"PROXY TCP4 1.2.3.4 5.6.7.8 1111 2222\nhello", Some(Invalid)),
            (b"PROXY TCP4 2001:db8::1 5.6.7.8 1111 2222\r\n", Some(Invalid)),
            (b"PROXY  TCP4 1.2.3.4 5.6.7.8 1111 2222\r\n", Some(Unhandled)),
            (b"PROXY tcp4 1.2.3.4 5.6.7.8 1111 2222\r\n", Some(Unhandled)),
            (b"PROXY TCP4", Some(Unhandled)),
            (b"PROXY T", Some(Truncated)),
            (b"PROX", Some(Truncated)),
            (b"GET / HTTP/1.0\r\n\r\n", Some(NoHeader)),
            // lb rejects an out-of-range address byte or port. HAProxy accepts both and lets the number
            // overflow.
            (b"PROXY TCP4 1.2.3.400 5.6.7.8 1111 2222\r\n", Some(Invalid)),
            (b"PROXY TCP4 1.2.3.4 5.6.7.8 1111 99999\r\n", Some(Invalid)),
        ];
        for (bytes, expected) in table {
            assert_eq!(refusal(bytes), *expected, "{}", String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn v2_results_match_haproxy() {
        use Refusal::*;
        let v4 = [1, 2, 3, 4, 5, 6, 7, 8, 4, 87, 8, 174];
        let with = |more: &[u8]| [&v4[..], more].concat();
        let table = [
            (v2(0x21, 0x11, &v4), None),
            (v2(0x20, 0, b""), None),
            (v2(0x20, 0x11, &v4), None),
            (v2(0x21, 0, b""), Some(Invalid)),
            (v2(0x21, 0x31, &[0; 216]), Some(Invalid)),
            (v2(0x21, 0x12, &v4), Some(Invalid)),
            (v2(0x22, 0x11, &v4), Some(Invalid)),
            (v2(0x11, 0x11, &v4), Some(NoHeader)),
            (v2(0x21, 0x11, &v4[..10]), Some(Invalid)),
            (v2(0x21, 0x11, &with(b"\x02\0\x20abc")), Some(Invalid)),
            (v2(0x21, 0x11, &with(b"\x03\0\x04\x01\x02\x03\x04")), Some(Invalid)),
            (v2(0x21, 0x11, &v4)[..20].to_vec(), Some(Truncated)),
        ];
        for (bytes, expected) in table {
            assert_eq!(refusal(&bytes), expected, "{bytes:?}");
        }
        let (header, _) = parse(&v2(0x21, 0x11, &with(b"\x02\0\x03a.b\x05\0\x02id"))).unwrap();
        assert_eq!(header.tlv(tlv::AUTHORITY), Some(&b"a.b"[..]));
        assert_eq!(header.tlv(tlv::UNIQUE_ID), Some(&b"id"[..]));
    }

    fn address() -> impl Strategy<Value = (SocketAddr, SocketAddr)> {
        prop_oneof![
            any::<([u8; 4], u16, [u8; 4], u16)>()
                .prop_map(|(a, p, b, q)| (SocketAddr::new(a.into(), p), SocketAddr::new(b.into(), q))),
            any::<([u8; 16], u16, [u8; 16], u16)>()
                .prop_map(|(a, p, b, q)| (SocketAddr::new(a.into(), p), SocketAddr::new(b.into(), q))),
        ]
    }

    proptest! {
        #[test]
        fn headers_round_trip(addresses in address(), version in 1_u8..=2, crc32c: bool, rest: Vec<u8>) {
            let style = Style { version, crc32c, ..Style::default() };
            let mut bytes = Vec::new();
            write(style, Some(addresses), |_| None, &[], &mut bytes);
            let length = bytes.len();
            bytes.extend_from_slice(&rest);
            let (header, read) = parse(&bytes).unwrap();
            prop_assert_eq!(header.addresses, Some(addresses));
            prop_assert_eq!(read, length);
        }

        #[test]
        fn truncated_headers_are_rejected(addresses in address(), version in 1_u8..=2, cut: prop::sample::Index) {
            let mut bytes = Vec::new();
            write(Style { version, ..Style::default() }, Some(addresses), |_| None, &[], &mut bytes);
            bytes.truncate(cut.index(bytes.len()));
            prop_assert!(parse(&bytes).is_err());
        }

        #[test]
        fn never_panics(bytes: Vec<u8>, command: u8, family: u8) {
            let _ = parse(&bytes);
            let _ = parse(&[b"PROXY TCP4 ", &bytes[..]].concat());
            let _ = parse(&v2(command, family, &bytes));
        }
    }
}
