//! Stick table keys: sample values cast to the table's key type.

use crate::base::pattern::embedded_ipv4;
use crate::base::sample::{Sample, Type};
use haproxy_cfg_parser::model::{KeyType, StickTable};
use haproxy_cfg_parser::raw;
use smallvec::SmallVec;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A key in binary form: the octets of an address, the four bytes of an integer, or a byte string.
pub type Key = SmallVec<[u8; 16]>;

/// Returns the sample type that corresponds to a key type.
pub fn sample_type(key: KeyType) -> Type {
    match key {
        KeyType::Ip | KeyType::Ipv6 => Type::Ip,
        KeyType::Integer => Type::Int,
        KeyType::String => Type::Str,
        KeyType::Binary => Type::Bin,
    }
}

/// Casts a sample to a key of the table, or returns `None` if it cannot be cast.
pub fn of_sample(table: &StickTable, sample: Sample<'_>) -> Option<Key> {
    Some(match table.key {
        KeyType::Ip => match sample.to_ip()? {
            IpAddr::V4(address) => Key::from_slice(&address.octets()),
            IpAddr::V6(address) => match embedded_ipv4(address) {
                Some(embedded) => Key::from_slice(&embedded.octets()),
                // HAProxy has no key for this address, which exempts the client from the table's limits.
                None => Key::from_slice(&address.octets()),
            },
        },
        KeyType::Ipv6 => match sample.to_ip()? {
            // As in HAProxy, a string is not converted from the other family.
            IpAddr::V4(_) if matches!(sample, Sample::Str(_)) => return None,
            IpAddr::V4(address) => Key::from_slice(&address.to_ipv6_mapped().octets()),
            IpAddr::V6(address) => Key::from_slice(&address.octets()),
        },
        KeyType::Integer => Key::from_slice(&(sample.to_int()? as u32).to_be_bytes()),
        KeyType::String => {
            let text = sample.cast(Type::Str)?.into_bytes();
            Key::from_slice(text.get(..table.length).unwrap_or(&text))
        }
        KeyType::Binary => padded(&sample.into_bin()?, table.length),
    })
}

/// Truncates or zero-pads the bytes to the table's key length.
fn padded(bytes: &[u8], length: usize) -> Key {
    let mut key = Key::from_slice(bytes.get(..length).unwrap_or(bytes));
    key.resize(length, 0);
    key
}

/// Parses a key given in a runtime API command. Returns `None` if it is invalid for the table's
/// type.
pub fn parse(table: &StickTable, text: &str) -> Option<Key> {
    match table.key {
        // Parse the leading digits and ignore the rest.
        KeyType::Integer => {
            let unsigned = text.strip_prefix('-').unwrap_or(text);
            let rest = unsigned.trim_start_matches(|character: char| character.is_ascii_digit());
            let end = text.len() - rest.len();
            let number: i64 = text.get(..end)?.parse().unwrap_or(0);
            Some(Key::from_slice(&(number as u32).to_be_bytes()))
        }
        // Accept an address of the other family if it can be converted.
        KeyType::Ip | KeyType::Ipv6 => of_sample(table, Sample::Ip(Sample::str(text.as_bytes()).to_ip()?)),
        _ => of_sample(table, Sample::str(&raw::bytes(text))),
    }
}

/// Converts a key back into a sample.
pub(crate) fn sample(kind: KeyType, key: &[u8]) -> Sample<'_> {
    match (kind, key) {
        (KeyType::String, text) => Sample::str(text),
        (KeyType::Ip, [a, b, c, d]) => Sample::Ip(Ipv4Addr::new(*a, *b, *c, *d).into()),
        (KeyType::Integer, [a, b, c, d]) => Sample::Int(u32::from_be_bytes([*a, *b, *c, *d]).into()),
        (KeyType::Ip | KeyType::Ipv6, key) => match <[u8; 16]>::try_from(key) {
            Ok(octets) => Sample::Ip(Ipv6Addr::from(octets).into()),
            Err(_) => Sample::Bin(key.into()),
        },
        (_, key) => Sample::Bin(key.into()),
    }
}

/// Appends a key in the format of `show table`.
pub fn write(kind: KeyType, key: &[u8], out: &mut String) {
    let written = match sample(kind, key) {
        Sample::Ip(address) => write!(out, "{address}"),
        Sample::Int(number) => write!(out, "{number}"),
        Sample::Bin(bytes) => bytes.iter().try_for_each(|byte| write!(out, "{byte:02X}")),
        other => other.into_bytes().iter().try_for_each(|byte| match byte {
            b'\t' => out.write_str("\\t"),
            b'\r' => out.write_str("\\r"),
            b'\n' => out.write_str("\\n"),
            0x1b => out.write_str("\\e"),
            b' ' | b'\\' | b'=' => write!(out, "\\{}", char::from(*byte)),
            0x21..=0x7e => out.write_char(char::from(*byte)),
            _ => write!(out, "\\x{byte:02X}"),
        }),
    };
    // Writing to a string cannot fail.
    debug_assert!(written.is_ok());
}
