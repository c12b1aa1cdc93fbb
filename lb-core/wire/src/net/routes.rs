//! The kernel's main routing table, and the subnets and source addresses that it implies.

use ipnet::IpNet;
use nix::sys::socket::SockaddrStorage;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// `RTF_REJECT` and `RTF_LOCAL`: the route leads to no other machine.
const UNUSABLE_ROUTE: u32 = 0x200 | 0x8000_0000;

/// An address with a prefix length, on an interface.
#[derive(Debug, Serialize, Deserialize)]
pub struct Subnet {
    pub interface: String,
    pub ip: IpAddr,
    pub prefix: u8,
}

impl Subnet {
    pub fn contains(&self, ip: IpAddr) -> bool {
        network_contains(self.ip, self.prefix, ip)
    }
}

/// A route to other machines.
#[derive(Debug, Serialize, Deserialize)]
pub struct Route {
    pub destination: Subnet,
    /// `None` for a directly connected network.
    pub gateway: Option<IpAddr>,
    pub metric: u32,
}

/// Returns whether `ip` is in `network`/`prefix`. An address of the other family is not.
pub fn network_contains(network: IpAddr, prefix: u8, ip: IpAddr) -> bool {
    IpNet::new(network, prefix).is_ok_and(|network| network.contains(&ip))
}

/// Returns the IP address of an IPv4 or IPv6 socket address.
pub fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

/// Returns the source address of the route to `ip`. Connecting a UDP socket sends nothing.
///
/// # Errors
/// Fails if there is no route, or no socket can be opened.
pub fn source_for(ip: IpAddr) -> io::Result<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let any: IpAddr = if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((ip, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

/// Reads the routes in the first `max_size` bytes of the IPv4 table and of the IPv6 table. The kernel lists equal
/// destinations by ascending metric.
pub fn read(max_size: u64) -> Vec<Route> {
    let tables = ["/proc/net/route", "/proc/net/ipv6_route"].map(|path| read_table(path, max_size));
    tables.iter().flat_map(|table| table.lines()).filter_map(parse).collect()
}

/// Reads up to `max_size` bytes of a table in `/proc/net`.
pub fn read_table(path: &str, max_size: u64) -> String {
    let mut bytes = Vec::new();
    // A missing table, as on a machine without IPv6, counts as empty.
    let _ = File::open(path).and_then(|file| file.take(max_size).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Parses a line of `/proc/net/route` or `/proc/net/ipv6_route`, which differ in their number of columns.
pub fn parse(line: &str) -> Option<Route> {
    let number = |text: &str| u32::from_str_radix(text, 16).ok();
    let ipv4 = |text: &str| Some(IpAddr::V4(Ipv4Addr::from(number(text)?.to_ne_bytes())));
    let ipv6 = |text: &str| Some(IpAddr::V6(Ipv6Addr::from(u128::from_str_radix(text, 16).ok()?)));

    let columns: Vec<&str> = line.split_whitespace().collect();
    let (interface, ip, prefix, gateway, metric, flags) = match columns[..] {
        [name, net, via, flags, _, _, metric, mask, _, _, _] => {
            let metric = metric.parse().unwrap_or(u32::MAX);
            (name, ipv4(net)?, number(mask)?.count_ones(), ipv4(via)?, metric, flags)
        }
        [net, prefix, _, _, via, metric, _, _, flags, name] => {
            (name, ipv6(net)?, number(prefix)?, ipv6(via)?, number(metric)?, flags)
        }
        _ => return None,
    };
    if number(flags)? & UNUSABLE_ROUTE != 0 {
        return None;
    }

    let destination = Subnet { interface: interface.to_owned(), ip, prefix: prefix.try_into().ok()? };
    let gateway = if gateway.is_unspecified() { None } else { Some(gateway) };
    Some(Route { destination, gateway, metric })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn network_contains_addresses_by_prefix() {
        for (network, prefix, ip, expected) in [
            ("10.0.0.0", 8, "10.1.2.3", true),
            ("10.9.9.9", 8, "10.1.2.3", true),
            ("10.0.0.0", 8, "11.1.2.3", false),
            ("10.0.0.0", 30, "10.0.0.4", false),
            ("0.0.0.0", 0, "11.1.2.3", true),
            ("::", 0, "fe80::1", true),
            ("::", 0, "10.0.0.1", false),
            ("::1", 128, "::1", true),
            ("::1", 128, "127.0.0.1", false),
        ] {
            let found = network_contains(network.parse().unwrap(), prefix, ip.parse().unwrap());
            assert_eq!(found, expected, "{ip} in {network}/{prefix}");
        }
    }
}
