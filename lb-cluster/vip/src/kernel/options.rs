//! Optional settings of the VIPs of one group.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Labels, virtual MAC addresses and routes that move with a group's VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VipOptions {
    /// Label of each IPv4 VIP that has one, of at most 15 bytes.
    pub labels: BTreeMap<IpAddr, String>,
    /// Unicast MAC address of each VIP that has its own. VIPs of different groups on one LAN must not share one.
    /// Requires the nftables guard.
    pub macs: BTreeMap<IpAddr, [u8; 6]>,
    /// Routes that exist while the VIPs are on this node, in the order in which they are added.
    pub routes: Vec<VirtualRoute>,
}

/// A route, in the terms of `ip-route(8)`. Without a gateway and an interface, it is a blackhole route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualRoute {
    /// Network address of the destination.
    pub destination: IpAddr,
    /// Prefix length of the destination.
    pub prefix: u8,
    /// Next hop (`via`).
    pub gateway: Option<IpAddr>,
    /// Outgoing interface (`dev`).
    pub interface: Option<String>,
    /// Preferred source address (`src`).
    pub source: Option<IpAddr>,
    /// Priority of the route; lower is better.
    pub metric: Option<u32>,
    /// Routing table, by default `main`.
    pub table: Option<u32>,
}
