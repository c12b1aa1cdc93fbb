//! Serialises PROXY headers for servers (`send-proxy` and its variants).

use super::{
    COMMAND_LOCAL, COMMAND_PROXY, SIGNATURE, TCP_OVER_IPV4, TCP_OVER_IPV6, UNSPEC, V2_PREFIX_LEN, VERSION_2,
    tlv,
};
use haproxy_cfg_parser::model::ServerLine;
use haproxy_cfg_parser::setting;
use std::io::Write;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// PROXY header options of a `server` line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Style {
    /// Protocol version, 1 or 2.
    pub version: u8,
    /// Whether to add the checksum TLV (`crc32c`).
    pub crc32c: bool,
    /// Whether to add the authority TLV (`authority`).
    pub authority: bool,
    /// Whether to add the unique ID TLV (`unique-id`).
    pub unique_id: bool,
    /// Whether to add the SSL TLV (`ssl`, or any option that implies it).
    pub ssl: bool,
}

impl Style {
    /// Extracts the options from a `server` line. Returns `None` if it sends no header.
    pub fn of(line: &ServerLine) -> Option<Self> {
        let version = line.proxy_version()?;

        let has_any_option =
            |names: &[&str]| line.items(setting::PROXY_V2_OPTIONS).any(|word| names.contains(&word));

        Some(Self {
            version,
            crc32c: has_any_option(&["crc32c"]),
            authority: has_any_option(&["authority"]),
            unique_id: has_any_option(&["unique-id"]),
            ssl: line.has(setting::SEND_PROXY_V2_SSL)
                || line.has(setting::SEND_PROXY_V2_SSL_CN)
                || has_any_option(&["ssl", "cert-cn", "ssl-cipher", "cert-sig", "cert-key"]),
        })
    }
}

/// Maximum size of a header, in bytes, that the length field of version 2 can express.
pub const MAX_HEADER_LEN: usize = V2_PREFIX_LEN + u16::MAX as usize;

/// The SSL TLV of a connection without TLS: no client flags and, as in HAProxy, no verification error.
const NO_TLS: [u8; 5] = [0; 5];

/// Writes a PROXY protocol header for `addresses`. If `addresses` is `None`, writes a LOCAL (version 2) or
/// UNKNOWN (version 1) header.
///
/// The `value` callback returns the content for a standard TLV type, such as the unique ID. `custom_tlvs` lists
/// custom TLVs to append. A header that exceeds [`MAX_HEADER_LEN`] is invalid, and must not be sent.
pub fn write<'a>(
    style: Style,
    addresses: Option<(SocketAddr, SocketAddr)>,
    value: impl Fn(u8) -> Option<&'a [u8]>,
    custom_tlvs: &[(u8, Vec<u8>)],
    out: &mut Vec<u8>,
) {
    if style.version == 1 {
        write_v1(addresses, out);
        return;
    }

    let start = out.len();
    write_v2_addresses(addresses, out);

    let mut checksum_offset = None;
    if style.crc32c {
        push_tlv(tlv::CRC32C, &[0; 4], out);
        checksum_offset = Some(out.len() - 4);
    }
    if let Some(protocol) = value(tlv::ALPN) {
        push_tlv(tlv::ALPN, protocol, out);
    }
    if style.authority
        && let Some(authority) = value(tlv::AUTHORITY)
    {
        push_tlv(tlv::AUTHORITY, authority, out);
    }
    if style.unique_id {
        push_tlv(tlv::UNIQUE_ID, value(tlv::UNIQUE_ID).unwrap_or_default(), out);
    }
    for (kind, value) in custom_tlvs {
        push_tlv(*kind, value, out);
    }
    if style.ssl {
        push_tlv(tlv::SSL, value(tlv::SSL).unwrap_or(&NO_TLS), out);
    }

    // The length and the checksum are known only now.
    let length = u16::try_from(out.len() - start - V2_PREFIX_LEN).unwrap_or(u16::MAX);
    overwrite(out, start + V2_PREFIX_LEN - size_of::<u16>(), &length.to_be_bytes());
    if let Some(at) = checksum_offset {
        let sum = crc32c::crc32c(out.get(start..).unwrap_or_default());
        overwrite(out, at, &sum.to_be_bytes());
    }
}

/// Writes a version 2 header up to its TLVs, with a length of 0.
fn write_v2_addresses(addresses: Option<(SocketAddr, SocketAddr)>, out: &mut Vec<u8>) {
    out.extend_from_slice(SIGNATURE);
    let Some((source, destination)) = addresses else {
        out.extend_from_slice(&[VERSION_2 | COMMAND_LOCAL, UNSPEC, 0, 0]);
        return;
    };

    match (source.ip(), destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            out.extend_from_slice(&[VERSION_2 | COMMAND_PROXY, TCP_OVER_IPV4, 0, 0]);
            out.extend_from_slice(&from.octets());
            out.extend_from_slice(&to.octets());
        }
        (from, to) => {
            out.extend_from_slice(&[VERSION_2 | COMMAND_PROXY, TCP_OVER_IPV6, 0, 0]);
            out.extend_from_slice(&to_ipv6(from).octets());
            out.extend_from_slice(&to_ipv6(to).octets());
        }
    }
    out.extend_from_slice(&source.port().to_be_bytes());
    out.extend_from_slice(&destination.port().to_be_bytes());
}

/// Writes a version 1 header.
fn write_v1(addresses: Option<(SocketAddr, SocketAddr)>, out: &mut Vec<u8>) {
    let Some((source, destination)) = addresses else {
        out.extend_from_slice(b"PROXY UNKNOWN\r\n");
        return;
    };
    // Writing to a vector cannot fail.
    let _ = match (source.ip(), destination.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => write!(out, "PROXY TCP4 {from} {to}"),
        (from, to) => write!(out, "PROXY TCP6 {} {}", to_ipv6(from), to_ipv6(to)),
    };
    let _ = write!(out, " {} {}\r\n", source.port(), destination.port());
}

/// Maps an IPv4 address to IPv6. A header has one family for both addresses, but `set-src` and `set-dst` can
/// mix them.
fn to_ipv6(ip: IpAddr) -> Ipv6Addr {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    }
}

/// Appends a TLV.
fn push_tlv(kind: u8, value: &[u8], out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(&u16::try_from(value.len()).unwrap_or(u16::MAX).to_be_bytes());
    out.extend_from_slice(value);
}

fn overwrite(out: &mut [u8], at: usize, bytes: &[u8]) {
    if let Some(field) = out.get_mut(at..at + bytes.len()) {
        field.copy_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(style: Style, addresses: Option<(SocketAddr, SocketAddr)>) -> Vec<u8> {
        written_with(style, addresses, 0)
    }

    fn written_with(
        style: Style,
        addresses: Option<(SocketAddr, SocketAddr)>,
        custom_tlvs: usize,
    ) -> Vec<u8> {
        let mut out = Vec::new();
        let value = |kind| match kind {
            tlv::AUTHORITY => Some(&b"auth.example"[..]),
            tlv::UNIQUE_ID => Some(&b"x1.2.3.4y"[..]),
            _ => None,
        };
        write(style, addresses, value, &[(0xE1, b"x".to_vec()), (0xE2, Vec::new())][..custom_tlvs], &mut out);
        out
    }

    /// The expected bytes were not recorded from HAProxy, because version 2.6 cannot send custom TLVs.
    #[test]
    fn custom_tlvs_follow_the_unique_id() {
        let v4 = Some((([1, 2, 3, 4], 1111).into(), ([5, 6, 7, 8], 2222).into()));
        let style = Style { version: 2, unique_id: true, ..Style::default() };
        let header = written_with(style, v4, 2);
        assert!(header.ends_with(b"\x05\0\tx1.2.3.4y\xe1\0\x01x\xe2\0\0"), "{}", header.escape_ascii());
        assert_eq!(crate::proxy_protocol::parse(&header).map(|(_, length)| length), Ok(header.len()));
        assert_eq!(
            written_with(Style { version: 1, ..style }, v4, 2),
            written(Style { version: 1, ..style }, v4)
        );
    }

    /// Expected bytes were recorded from HAProxy 2.6.12.
    #[test]
    fn headers_match_haproxy() {
        let v4 = Some((([1, 2, 3, 4], 1111).into(), ([5, 6, 7, 8], 2222).into()));
        let two = Style { version: 2, ..Style::default() };
        assert_eq!(written(Style { version: 1, ..two }, v4), b"PROXY TCP4 1.2.3.4 5.6.7.8 1111 2222\r\n");
        assert_eq!(written(Style { version: 1, ..two }, None), b"PROXY UNKNOWN\r\n");
        assert_eq!(written(two, None), b"\r\n\r\n\0\r\nQUIT\n \0\0\0");
        assert_eq!(
            written(Style { crc32c: true, ..two }, None),
            b"\r\n\r\n\0\r\nQUIT\n \0\0\x07\x03\0\x04\xa9\xb8~\x8f"
        );
        assert_eq!(
            written(Style { authority: true, unique_id: true, ..two }, v4),
            b"\r\n\r\n\0\r\nQUIT\n!\x11\0'\x01\x02\x03\x04\x05\x06\x07\x08\x04W\x08\xae\x02\0\x0cauth.example\x05\0\tx1.2.3.4y"
        );
        assert_eq!(
            written(Style { ssl: true, ..two }, v4),
            b"\r\n\r\n\0\r\nQUIT\n!\x11\0\x14\x01\x02\x03\x04\x05\x06\x07\x08\x04W\x08\xae \0\x05\0\0\0\0\0"
        );
    }
}
