//! A snapshot of this machine's addresses and routes, and the selection of interfaces and addresses from it.

use lb_wire::net::routes::{self, Route, Subnet, ip_of};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Maximum number of bytes read from a table in `/proc/net`. A router can have a million routes.
const MAX_TABLE_SIZE: u64 = 4 << 20;
/// `IFA_F_TEMPORARY`, `IFA_F_DADFAILED` and `IFA_F_DEPRECATED`.
const UNSTABLE_ADDRESS: u32 = 0x01 | 0x08 | 0x20;
/// Shortest prefix of a route to a LAN. Tunnels replace the default route with shorter ones.
const MIN_LAN_PREFIX: u8 = 8;

/// The interfaces other than the loopback interface, with their addresses and the routes of the main table.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Network {
    interfaces: BTreeSet<String>,
    addresses: Vec<LocalAddress>,
    routes: Vec<Route>,
}

#[derive(Debug, Serialize, Deserialize)]
struct LocalAddress {
    subnet: Subnet,
    /// False for an IPv6 address that the kernel will remove, such as a temporary one (RFC 8981).
    is_stable: bool,
}

/// The interface that a node has selected for a VIP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub(crate) interface: String,
    /// Whether the VIP is in a subnet of the interface. Otherwise a route leads there.
    pub(super) is_in_subnet: bool,
}

impl Network {
    /// Reads the kernel's tables. One that is unreadable counts as empty.
    pub(crate) fn read() -> Self {
        let unstable = unstable_addresses(&routes::read_table("/proc/net/if_inet6", MAX_TABLE_SIZE));
        let mut network = Self::default();
        for entry in getifaddrs().into_iter().flatten() {
            if entry.flags.contains(InterfaceFlags::IFF_LOOPBACK) {
                continue;
            }
            // An IPv4 address has its label, such as `eth0:1`, in place of the interface's name.
            let interface = entry.interface_name.split(':').next().unwrap_or_default().to_owned();
            network.interfaces.insert(interface.clone());
            if let Some(ip) = entry.address.as_ref().and_then(ip_of)
                && let Some(mask) = entry.netmask.as_ref().and_then(ip_of)
            {
                let prefix = match mask {
                    IpAddr::V4(mask) => mask.to_bits().count_ones(),
                    IpAddr::V6(mask) => mask.to_bits().count_ones(),
                };
                let subnet = Subnet { interface, ip, prefix: prefix as u8 };
                network.addresses.push(LocalAddress { subnet, is_stable: !unstable.contains(&ip) });
            }
        }

        let routes = routes::read(MAX_TABLE_SIZE).into_iter();
        network.routes =
            routes.filter(|route| network.interfaces.contains(&route.destination.interface)).collect();
        network
    }

    /// Returns whether `ip` is an address of this machine.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || self.addresses.iter().any(|own| own.subnet.ip == ip)
    }

    /// Returns whether no interface has an address that other machines could use.
    pub(super) fn is_down(&self) -> bool {
        self.addresses.iter().all(|own| is_link_local(own.subnet.ip))
    }

    /// Returns whether `ip` is a temporary or deprecated address of this machine.
    pub(crate) fn is_unstable(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.subnet.ip == ip && !own.is_stable)
    }

    /// Removes the VIPs that this machine holds and the routes that the kernel has added for them, so that a
    /// holder makes the same selections as a standby.
    pub(crate) fn without(mut self, vips: &BTreeSet<IpAddr>) -> Self {
        let (held, others): (Vec<_>, Vec<_>) =
            self.addresses.into_iter().partition(|own| vips.contains(&own.subnet.ip));
        self.addresses = others;
        self.routes.retain(|Route { destination, gateway, .. }| {
            let has_created_route = |vip: &LocalAddress| {
                vip.subnet.interface == destination.interface
                    && vip.subnet.prefix == destination.prefix
                    && destination.contains(vip.subnet.ip)
            };
            gateway.is_some() || !held.iter().any(has_created_route)
        });
        self
    }

    /// Selects the interface for `vip`: the one whose subnet contains it, or else that of the route to it.
    ///
    /// The `previous` selection wins over a route, because during a boot the default route may appear before the
    /// VIP's LAN does.
    pub(crate) fn place(&self, vip: IpAddr, previous: Option<&Placement>) -> Option<Placement> {
        let lans = self
            .routes
            .iter()
            .filter(|route| route.gateway.is_none() && route.destination.prefix >= MIN_LAN_PREFIX);
        // An interface that is down keeps its IPv4 addresses, but has no routes.
        let subnets = lans
            .map(|route| (&route.destination, route.metric))
            .chain(self.addresses.iter().map(|own| (&own.subnet, u32::MAX)));
        let is_new = |subnet: &Subnet| previous.is_none_or(|known| known.interface != subnet.interface);
        let best = subnets
            .filter(|(subnet, _)| subnet.contains(vip))
            .min_by_key(|(subnet, metric)| (Reverse(subnet.prefix), is_new(subnet), *metric));
        if let Some((subnet, _)) = best {
            return Some(Placement { interface: subnet.interface.clone(), is_in_subnet: true });
        }

        let routed = self
            .route_to(vip)
            .map(|route| Placement { interface: route.destination.interface.clone(), is_in_subnet: false });
        // Give up the previous selection only if it came from a route, its interface is gone, and there is a new route.
        let kept = previous.filter(|known| {
            known.is_in_subnet || routed.is_none() || self.interfaces.contains(&known.interface)
        });
        kept.cloned().or(routed)
    }

    /// Returns the interface and prefix length with which this machine has the address `ip`.
    pub(crate) fn subnet_of(&self, ip: IpAddr) -> Option<&Subnet> {
        self.addresses.iter().map(|own| &own.subnet).find(|own| own.ip == ip)
    }

    /// Returns the stable address from which this machine reaches `peer`, other than those in `excluded`.
    pub(crate) fn source_for(&self, peer: IpAddr, excluded: &[IpAddr]) -> Option<IpAddr> {
        let route = self.route_to(peer)?;
        let next_hop = route.gateway.unwrap_or(peer);
        let usable = self.addresses.iter().filter(|own| own.is_stable && !excluded.contains(&own.subnet.ip));
        let usable = usable.map(|own| &own.subnet);
        let usable = usable.filter(|own| own.ip.is_ipv4() == peer.is_ipv4() && !is_link_local(own.ip));
        // Prefer the route's interface, then the next hop's subnet, then the longest common prefix.
        let best = usable.min_by_key(|own| {
            let closeness = common_prefix(own.ip, peer).map(|length| length.min(own.prefix.into()));
            (own.interface != route.destination.interface, !own.contains(next_hop), Reverse(closeness))
        });
        best.map(|own| own.ip)
    }

    fn route_to(&self, ip: IpAddr) -> Option<&Route> {
        let routes = self.routes.iter().filter(|route| route.destination.contains(ip));
        routes.min_by_key(|route| (Reverse(route.destination.prefix), route.metric))
    }
}

/// Returns the number of leading bits that two addresses share, or `None` if their families differ.
pub(super) fn common_prefix(one: IpAddr, other: IpAddr) -> Option<u32> {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => Some((one.to_bits() ^ other.to_bits()).leading_zeros()),
        (IpAddr::V6(one), IpAddr::V6(other)) => Some((one.to_bits() ^ other.to_bits()).leading_zeros()),
        _ => None,
    }
}

pub(super) fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Lists the temporary, deprecated and duplicate addresses in `/proc/net/if_inet6`.
fn unstable_addresses(table: &str) -> Vec<IpAddr> {
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [ip, _, _, _, flags, _] if u32::from_str_radix(flags, 16).ok()? & UNSTABLE_ADDRESS != 0 => {
            Some(IpAddr::V6(u128::from_str_radix(ip, 16).ok()?.into()))
        }
        _ => None,
    };
    table.lines().filter_map(parse).collect()
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Builds a network from lines `NAME IP/LEN [temporary]` and `NAME via GATEWAY`.
    pub(crate) fn network(lines: &[&str]) -> Network {
        let mut network = Network::default();
        for line in lines {
            let words: Vec<_> = line.split([' ', '/']).collect();
            let subnet = |ip: &str, prefix: &str| Subnet {
                interface: words[0].to_owned(),
                ip: ip.parse().unwrap(),
                prefix: prefix.parse().unwrap(),
            };
            network.interfaces.insert(words[0].to_owned());
            if words[1] == "via" {
                let gateway = words[2].parse().ok();
                network.routes.push(Route { destination: subnet(words[2], "0"), gateway, metric: 0 });
            } else {
                network.routes.push(Route {
                    destination: subnet(words[1], words[2]),
                    gateway: None,
                    metric: 0,
                });
                network
                    .addresses
                    .push(LocalAddress { subnet: subnet(words[1], words[2]), is_stable: words.len() == 3 });
            }
        }
        network
    }

    #[test]
    fn a_subnet_wins_over_the_previous_interface_and_that_over_a_route() {
        let vip: IpAddr = "10.1.0.9".parse().unwrap();
        let place = |lines: &[&str], previous: Option<(&str, bool)>| {
            let previous =
                previous.map(|(name, is_in_subnet)| Placement { interface: name.into(), is_in_subnet });
            let found = network(lines).without(&[vip].into()).place(vip, previous.as_ref());
            found.map(|found| format!("{} {}", found.interface, found.is_in_subnet)).unwrap_or_default()
        };
        let uplink = "eth0 10.0.0.1/24";
        let default = "eth0 via 10.0.0.254";
        assert_eq!(place(&[uplink, default, "eth1 10.1.0.1/24"], Some(("eth0", false))), "eth1 true");
        assert_eq!(place(&["a 10.0.0.1/8", "b 10.1.0.1/24"], None), "b true");
        assert_eq!(place(&["a 10.1.0.1/24", "b 10.1.0.2/24"], Some(("b", true))), "b true");
        assert_eq!(place(&[uplink, default], None), "eth0 false");
        assert_eq!(place(&[uplink, default, "eth0 10.1.0.9/24"], None), "eth0 false");
        assert_eq!(place(&[uplink, default], Some(("vlan7", true))), "vlan7 true");
        assert_eq!(place(&[uplink, default], Some(("renamed", false))), "eth0 false");
        assert_eq!(place(&[], Some(("eth0", false))), "eth0 false");
        assert_eq!(place(&[uplink], None), "");
    }

    #[test]
    fn a_temporary_address_is_no_source() {
        let network = network(&["eth0 fe80::1/64", "eth0 fd00::abcd/64 temporary", "eth0 fd00::1/64"]);
        assert_eq!(network.source_for("fd00::abce".parse().unwrap(), &[]), "fd00::1".parse().ok());
        let table = format!("fd{0}1 02 40 00 80 eth0\nfd{0}2 02 40 00 01 eth0\n", "0".repeat(29));
        assert_eq!(unstable_addresses(&table), ["fd00::2".parse::<IpAddr>().unwrap()]);
    }
}
