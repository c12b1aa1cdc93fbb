//! Support for VIPs that an operator's script moves between the nodes, usually by calling a cloud's API.

use haproxy_cfg_parser::model::Cluster;
use lb_proxy::compile::Vip;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Placeholders for a VIP that the section does not name. No packet has them as its destination (RFC 7600,
/// RFC 6666), so they block no traffic. They exist so that wildcard listeners are probed like those of any VIP.
const PLACEHOLDERS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8)), IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 8))];

/// Returns placeholder VIPs if the section has a script that moves an address, but names no address.
pub(super) fn placeholders(cluster: &Cluster) -> Vec<Vip> {
    let names_address = !cluster.addresses.is_empty() || !cluster.anycast.is_empty();
    if names_address || !cluster.has_move_script() {
        return Vec::new();
    }
    PLACEHOLDERS.into_iter().map(|ip| Vip { ip, guarded: true }).collect()
}

/// Returns whether a group's VIPs are moved by something other than lb, such as a script or the network.
/// `on_interfaces` is the number of its `vips` that lb itself adds to an interface.
pub(super) fn is_external(vips: &[IpAddr], on_interfaces: usize, cluster: &Cluster) -> bool {
    let unrouted = vips.iter().filter(|ip| !ip.is_loopback() && !cluster.routed.contains(ip)).count();
    let names_no_address = vips.is_empty() && cluster.anycast.is_empty();
    unrouted > on_interfaces || names_no_address
}
