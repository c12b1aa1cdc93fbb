//! Looks up the local interfaces and the path to the tie-breaker, which may change while lb runs.

use crate::kernel::InterfaceAddress;
use lb_wire::net::routes::{self, Route, ip_of};
use nix::net::if_::InterfaceFlags;
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::net::IpAddr;

pub(super) type Mac = [u8; 6];

/// Maximum number of bytes read from a routing table. The default route may follow all routes of the Internet.
const MAX_TABLE_SIZE: u64 = 256 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) mac: Mac,
    /// Whether this is an Ethernet interface that uses ARP and NDP.
    pub(super) has_arp: bool,
    /// The interface's addresses, except the group's VIPs.
    pub(super) addresses: Vec<IpAddr>,
}

/// A way to reach the tie-breaker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Path {
    pub(super) ip: IpAddr,
    pub(super) interface: String,
    /// Whether the tie-breaker is on the interface's LAN. Otherwise an ARP reply could only be a proxy's.
    pub(super) is_neighbour: bool,
}

/// The settings that a lookup needs.
#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) vips: HashSet<IpAddr>,
    /// Only a pair has a tie-breaker.
    pub(super) is_pair: bool,
    /// The interface of the first VIP that is on one.
    interface: Option<String>,
    pub(super) tie_breaker: Option<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Topology {
    /// All local interfaces, by name.
    pub(super) links: BTreeMap<String, Link>,
    pub(super) paths: Vec<Path>,
}

impl Lookup {
    pub(super) fn new(vips: &[InterfaceAddress], is_pair: bool, tie_breaker: Option<IpAddr>) -> Self {
        let interface = vips.first().map(|vip| vip.interface.clone());
        Self { vips: vips.iter().map(|vip| vip.ip).collect(), is_pair, interface, tie_breaker }
    }

    /// Reads the interfaces and routes. Can block for as long as another program holds the routing lock.
    pub(super) fn run(&self) -> io::Result<Topology> {
        let mut paths = Vec::new();
        if self.is_pair {
            paths = select_paths(&routes::read(MAX_TABLE_SIZE), self.interface.as_deref(), self.tie_breaker);
        }
        Ok(Topology { links: links(&self.vips)?, paths })
    }
}

/// Returns all local interfaces by name, without the addresses in `vips`.
pub(super) fn links(vips: &HashSet<IpAddr>) -> io::Result<BTreeMap<String, Link>> {
    let mut links = BTreeMap::<String, Link>::new();
    for entry in nix::ifaddrs::getifaddrs()? {
        let Some(address) = entry.address else { continue };
        let link = links.entry(entry.interface_name).or_default();
        if let Some(hardware) = address.as_link_addr() {
            link.index = u32::try_from(hardware.ifindex()).unwrap_or_default();
            link.mac = hardware.addr().unwrap_or_default();
            link.has_arp =
                hardware.hatype() == libc::ARPHRD_ETHER && !entry.flags.contains(InterfaceFlags::IFF_NOARP);
        }
        if let Some(ip) = ip_of(&address)
            && !vips.contains(&ip)
        {
            link.addresses.push(ip);
        }
    }
    Ok(links)
}

/// Returns the interface and the gateway of each default route.
pub(super) fn default_gateways() -> Vec<(String, IpAddr)> {
    let defaults = routes::read(MAX_TABLE_SIZE).into_iter().filter(|route| route.destination.prefix == 0);
    defaults.filter_map(|route| Some((route.destination.interface, route.gateway?))).collect()
}

/// Selects the paths to `tie_breaker`, or else to a default gateway. Uses another interface than the VIP's only if
/// that has no such route, as on an inside LAN.
fn select_paths(routes: &[Route], interface: Option<&str>, tie_breaker: Option<IpAddr>) -> Vec<Path> {
    // The main table has no route to loopback addresses.
    if let Some(ip) = tie_breaker.filter(|ip| ip.is_loopback() && interface.is_none()) {
        return vec![Path { ip, interface: "lo".to_owned(), is_neighbour: false }];
    }

    let is_elsewhere = |route: &Route| interface.is_some_and(|name| name != route.destination.interface);
    let is_usable = |route: &&Route| match tie_breaker {
        Some(ip) => route.destination.contains(ip),
        None => route.destination.prefix == 0 && route.gateway.is_some(),
    };
    let usable = routes.iter().filter(is_usable);
    let best = usable.min_by_key(|route| (is_elsewhere(route), std::cmp::Reverse(route.destination.prefix)));

    let mut paths = Vec::new();
    if let Some(route) = best
        && let Some(ip) = tie_breaker.or(route.gateway)
    {
        paths.push(Path {
            ip,
            interface: route.destination.interface.clone(),
            is_neighbour: route.gateway.is_none_or(|gateway| gateway == ip),
        });
    }
    // Policy routing may reach the tie-breaker through the VIP's interface although the main table does not.
    if best.is_none_or(is_elsewhere)
        && let Some(ip) = tie_breaker
        && let Some(name) = interface
    {
        paths.push(Path { ip, interface: name.to_owned(), is_neighbour: false });
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(interface: &str, tie_breaker: &str) -> Vec<String> {
        let route = |name: &str, parts: [[u8; 4]; 3]| {
            let [net, via, mask] = parts.map(u32::from_ne_bytes);
            format!("{name}\t{net:08X}\t{via:08X}\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n")
        };
        let ipv4 = route("eth0", [[0; 4], [10, 0, 0, 254], [0; 4]])
            + &route("eth0", [[10, 0, 0, 0], [0; 4], [255, 255, 255, 0]])
            + &route("eth1", [[10, 1, 0, 0], [0; 4], [255, 255, 255, 0]]);
        let any = "0".repeat(32);
        let ipv6 = format!("{any} 00 {any} 00 fe800000000000000000000000000001 00000400 1 0 00000003 eth2\n");
        let interface = Some(interface).filter(|name| !name.is_empty());
        let routes = Vec::from_iter(ipv4.lines().chain(ipv6.lines()).filter_map(routes::parse));
        let paths = select_paths(&routes, interface, tie_breaker.parse().ok());
        paths.iter().map(|path| format!("{} {} {}", path.ip, path.interface, path.is_neighbour)).collect()
    }

    #[test]
    fn gateway_of_the_vips_interface_comes_first() {
        assert_eq!(paths("eth0", ""), ["10.0.0.254 eth0 true"]);
        assert_eq!(paths("eth2", ""), ["fe80::1 eth2 true"]);
        assert_eq!(paths("eth1", ""), ["10.0.0.254 eth0 true"]);
    }

    #[test]
    fn group_without_an_interface_uses_the_best_route() {
        assert_eq!(paths("", ""), ["10.0.0.254 eth0 true"]);
        assert_eq!(paths("", "10.1.0.9"), ["10.1.0.9 eth1 true"]);
        assert_eq!(paths("", "192.0.2.1"), ["192.0.2.1 eth0 false"]);
    }

    #[test]
    fn configured_tie_breaker_follows_the_routes() {
        assert_eq!(paths("eth0", "10.0.0.9"), ["10.0.0.9 eth0 true"]);
        assert_eq!(paths("eth0", "192.0.2.1"), ["192.0.2.1 eth0 false"]);
        assert_eq!(paths("eth1", "10.0.0.9"), ["10.0.0.9 eth0 true", "10.0.0.9 eth1 false"]);
    }
}
