//! `dns-accept-family`: the address families that name resolution may return.

use haproxy_cfg_parser::model::Global;
use std::net::{IpAddr, Ipv6Addr, UdpSocket};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    Both,
    Ipv4,
    Ipv6,
}

impl Families {
    pub(crate) fn from_global(global: &Global) -> Self {
        let has = |word: &str| global.dns_families.iter().any(|family| family == word);
        let accepts_ipv4 = has("ipv4") || has("auto");
        let accepts_ipv6 = has("ipv6") || (has("auto") && has_ipv6_route());
        match (accepts_ipv4, accepts_ipv6) {
            (true, false) => Self::Ipv4,
            (false, true) => Self::Ipv6,
            _ => Self::Both,
        }
    }

    pub fn accepts(self, ip: IpAddr) -> bool {
        match self {
            Self::Both => true,
            Self::Ipv4 => ip.is_ipv4(),
            Self::Ipv6 => ip.is_ipv6(),
        }
    }
}

/// Checks for a route to the global IPv6 range. Connecting a UDP socket sends no packet.
fn has_ipv6_route() -> bool {
    let global = Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0);
    UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).and_then(|socket| socket.connect((global, 53))).is_ok()
}
