//! Sets of addresses and networks.

use super::ranges::Ranges;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};
use std::sync::OnceLock;

/// Set of IPv4 and IPv6 networks, stored as address ranges.
#[derive(Clone, Debug)]
pub struct Networks {
    v4: Ranges<u32>,
    v6: Ranges<u128>,
    /// Address and mask of each IPv4 network whose mask has holes, and which therefore is not a range.
    non_contiguous: Box<[(u32, u32)]>,
}

impl Networks {
    /// Parses patterns of the form `address`, `address/bits` or `address/mask`. Also accepts host
    /// names and octal numbers if `resolve` is set.
    pub(super) fn parse(patterns: &[&str], resolve: bool) -> Result<Self, String> {
        let hosts = Hosts::resolve(patterns, resolve)?;
        Ok(Self::new(patterns, &hosts))
    }

    /// Compiles patterns without DNS. Omits a pattern that is neither a network nor in `hosts`.
    pub(super) fn new(patterns: &[&str], hosts: &Hosts) -> Self {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for pattern in patterns {
            let literal = network(pattern);
            for network in literal.iter().chain(hosts.networks(pattern)) {
                match *network {
                    Network::V4(low, high) => v4.push((low, high)),
                    Network::V6(low, high) => v6.push((low, high)),
                }
            }
        }

        // `low ^ high` is the inverted mask. Without holes, all its ones are at the end.
        let has_holes =
            |(low, high): &mut (u32, u32)| (*low ^ *high).count_ones() != (*low ^ *high).trailing_ones();
        let non_contiguous = v4.extract_if(.., has_holes).map(|(low, high)| (low, !(low ^ high))).collect();
        Self { v4: Ranges::new(v4), v6: Ranges::new(v6), non_contiguous }
    }

    #[inline]
    fn contains_v4(&self, address: u32) -> bool {
        self.v4.contains(address) || self.non_contiguous.iter().any(|(low, mask)| address & mask == *low)
    }

    /// Returns whether any network contains the address.
    ///
    /// An IPv4 address is also matched in its mapped form against the IPv6 networks. An IPv6
    /// address that embeds an IPv4 address (mapped, compatible or 6to4) is also matched against the
    /// IPv4 networks.
    #[inline]
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => {
                self.contains_v4(address.into())
                    || (!self.v6.is_empty() && self.v6.contains(address.to_ipv6_mapped().into()))
            }
            IpAddr::V6(address) => {
                self.v6.contains(address.into())
                    || embedded_ipv4(address).is_some_and(|v4| self.contains_v4(v4.into()))
            }
        }
    }
}

/// The networks of the patterns that need the resolver, by pattern.
#[derive(Default)]
pub(super) struct Hosts(HashMap<String, Vec<Network>>);

impl Hosts {
    /// Resolves each pattern that is not a network. Such a pattern is an error unless `may_resolve` is set.
    pub(super) fn resolve(patterns: &[&str], may_resolve: bool) -> Result<Self, String> {
        let mut hosts = HashMap::new();
        for &pattern in patterns {
            if network(pattern).is_some() {
                continue;
            }
            if !may_resolve {
                return Err(not_an_address(pattern));
            }
            hosts.insert(pattern.to_owned(), resolve_pattern(pattern)?);
        }
        Ok(Self(hosts))
    }

    fn networks(&self, pattern: &str) -> &[Network] {
        self.0.get(pattern).map(Vec::as_slice).unwrap_or_default()
    }
}

/// Returns the IPv4 address embedded in a mapped, compatible or 6to4 IPv6 address.
pub(crate) fn embedded_ipv4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    if let [0x2002, high, low, ..] = address.segments() {
        return Some(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)));
    }
    address.to_ipv4()
}

/// First and last address of a network.
pub(super) enum Network {
    V4(u32, u32),
    V6(u128, u128),
}

/// Parses a pattern that needs no resolver, which excludes IPv4 addresses with leading zeros.
pub(super) fn network(pattern: &str) -> Option<Network> {
    parse_network(pattern, decimal)
}

/// Parses a network, using `number` for each part of an IPv4 address.
fn parse_network(pattern: &str, number: fn(&str) -> Option<u32>) -> Option<Network> {
    let (address, mask) = match pattern.split_once('/') {
        Some((address, mask)) => (address, Some(mask)),
        None => (pattern, None),
    };
    if let Some(address) = ipv4(address, number) {
        let mask = match mask {
            None => u32::MAX,
            Some(text) => match text.parse::<u32>() {
                Ok(bits) => mask32(bits)?,
                Err(_) => u32::from(text.parse::<Ipv4Addr>().ok()?),
            },
        };
        let low = u32::from(address) & mask;
        return Some(Network::V4(low, low | !mask));
    }

    let address = u128::from(address.parse::<Ipv6Addr>().ok()?);
    let mask = match mask {
        None => u128::MAX,
        Some(text) => mask128(text.parse().ok()?)?,
    };
    Some(Network::V6(address & mask, address & mask | !mask))
}

fn mask32(bits: u32) -> Option<u32> {
    (bits <= 32).then(|| u32::MAX.checked_shl(32 - bits).unwrap_or(0))
}

fn mask128(bits: u32) -> Option<u128> {
    (bits <= 128).then(|| u128::MAX.checked_shl(128 - bits).unwrap_or(0))
}

/// Parses an IPv4 address like `inet_aton(3)`: with fewer than four numbers, the last fills the
/// remaining bytes (`10.1` is 10.0.0.1, `10` is 0.0.0.10).
fn ipv4(text: &str, number: fn(&str) -> Option<u32>) -> Option<Ipv4Addr> {
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let parts: Option<Vec<u32>> = text.split('.').map(number).collect();
    let parts = parts?;
    let (last, leading) = parts.split_last()?;
    if leading.len() > 3 || leading.iter().any(|part| *part > 255) {
        return None;
    }

    let high = leading.iter().enumerate().fold(0, |value, (index, part)| value | part << (24 - 8 * index));
    let remaining_bits = 32 - 8 * leading.len();
    (u64::from(*last) < 1 << remaining_bits).then(|| Ipv4Addr::from(high | last))
}

/// Parses a decimal number that has neither a sign nor a leading zero.
fn decimal(text: &str) -> Option<u32> {
    if text != "0" && text.starts_with(['0', '+']) {
        return None;
    }
    text.parse().ok()
}

/// Parses a number without a sign. A leading zero makes the number octal.
fn octal_or_decimal(text: &str) -> Option<u32> {
    if text.starts_with('0') { u32::from_str_radix(text, 8).ok() } else { decimal(text) }
}

/// Returns the networks of a host name, or of an IPv4 address with leading zeros.
///
/// HAProxy passes both to `gethostbyname(3)`, which reads `010.0.0.1` as 8.0.0.1. Such an address is therefore
/// valid only where a host name is: not after `-n`, in a map's key or at run time.
fn resolve_pattern(pattern: &str) -> Result<Vec<Network>, String> {
    if let Some(network) = parse_network(pattern, octal_or_decimal) {
        return Ok(vec![network]);
    }
    let networks = resolve_host(pattern)?.into_iter().map(|address| match address {
        IpAddr::V4(address) => Network::V4(address.into(), address.into()),
        IpAddr::V6(address) => Network::V6(address.into(), address.into()),
    });
    Ok(networks.collect())
}

/// Replaces DNS for the host names in patterns, in a process that only simulates requests offline (`lb rehearse`).
pub static OFFLINE_RESOLVER: OnceLock<fn(&str) -> Option<IpAddr>> = OnceLock::new();

fn resolve_host(name: &str) -> Result<Vec<IpAddr>, String> {
    if let Some(resolve) = OFFLINE_RESOLVER.get() {
        return resolve(name).map(|address| vec![address]).ok_or_else(|| not_an_address(name));
    }
    let found = (name, 0).to_socket_addrs().map_err(|_| not_an_address(name))?;
    Ok(found.map(|address| address.ip()).collect())
}

fn not_an_address(pattern: &str) -> String {
    format!("'{pattern}' is not a valid IPv4 or IPv6 address")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The expected results were recorded from HAProxy 3.2.
    #[test]
    fn leading_zeros_are_octal_and_valid_only_where_host_names_are() {
        for (pattern, inside, outside) in [
            ("010.0.0.1", "8.0.0.1", "10.0.0.1"),
            ("010.000.000.001", "8.0.0.1", "10.0.0.1"),
            ("10.0.0.010", "10.0.0.8", "10.0.0.10"),
            ("010.0.0.0/8", "8.9.9.9", "10.9.9.9"),
            ("010.1", "8.0.0.1", "10.0.0.1"),
        ] {
            let networks = Networks::parse(&[pattern], true).unwrap();
            assert!(networks.contains(inside.parse().unwrap()), "{pattern}");
            assert!(!networks.contains(outside.parse().unwrap()), "{pattern}");
            assert!(Networks::parse(&[pattern], false).is_err(), "{pattern}");
        }
        for pattern in ["08.0.0.1", "10.0.0.08", "0400.0.0.1", "+10.0.0.1", "10.0.0.0/255.000.0.0"] {
            assert!(network(pattern).is_none(), "{pattern}");
            assert!(parse_network(pattern, octal_or_decimal).is_none(), "{pattern}");
        }

        // A prefix length is always decimal.
        assert!(matches!(network("10.0.0.0/010"), Some(Network::V4(0x0a00_0000, 0x0a3f_ffff))));
    }

    /// The expected results were recorded from HAProxy 2.6.12.
    #[test]
    fn mixed_address_families_match_as_in_haproxy() {
        for (pattern, address, holds) in [
            ("10.0.0.0/8", "10.1.1.1", true),
            ("10.0.0.0/255.0.0.0", "10.1.1.1", true),
            ("10.1", "10.0.0.1", true),
            ("::ffff:10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("10.0.0.1", "2002:0a00:0001::", true),
            ("10.0.0.1", "::10.0.0.1", true),
            ("2002:0a00:0001::/48", "10.0.0.1", false),
            ("::/0", "10.0.0.1", true),
            ("::ffff:0:0/96", "10.0.0.1", true),
            ("0.0.0.0/0", "2001::1", false),
            ("2001:db8::/32", "2001:db8::1", true),
        ] {
            let networks = Networks::parse(&[pattern], false).unwrap();
            assert_eq!(networks.contains(address.parse().unwrap()), holds, "{pattern} {address}");
        }
        assert!(
            Networks::parse(&["10.0.0.0/33"], false).is_err() && Networks::parse(&["nope"], false).is_err()
        );
    }
}
