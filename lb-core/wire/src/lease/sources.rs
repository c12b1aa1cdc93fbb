//! Selects the VIP from which a session with `option session-failover` connects to its server.
//!
//! Another node can continue a session only if the server's packets reach it too. The source address must therefore
//! be a VIP that moves together with the one to which the client has connected.

use haproxy_cfg_parser::model::{Cluster, Holding};
use std::net::IpAddr;

#[derive(Debug)]
struct Source {
    ip: IpAddr,
    /// The index of the group of VIPs that move together.
    group: usize,
    /// How a node holds the VIP: on an interface, or `bind-only`.
    holding: Holding,
}

/// The VIPs of a cluster.
#[derive(Debug)]
pub struct Sources(Vec<Source>);

impl Sources {
    pub fn from_cluster(cluster: &Cluster) -> Self {
        let mut sources = Vec::new();
        for (group, vips) in cluster.groups().into_iter().enumerate() {
            for vip in vips.addresses {
                sources.push(Source { ip: vip.ip, group, holding: vip.holding.clone() });
            }
        }
        Self(sources)
    }

    /// Returns a VIP on the `interface` that leads to `server`: if possible `client_vip`, to which the client has
    /// connected, and otherwise the first of the same group.
    pub fn select(&self, client_vip: IpAddr, server: IpAddr, interface: &str) -> Option<IpAddr> {
        if server.is_loopback() {
            return None;
        }
        let preferred = self.0.iter().find(|vip| vip.ip == client_vip)?;
        let fits = |vip: &&Source| {
            vip.group == preferred.group
                && vip.ip.is_ipv4() == server.is_ipv4()
                && matches!(&vip.holding, Holding::Interface(name) if name == interface || interface == "lo")
        };
        [preferred].into_iter().chain(&self.0).find(fits).map(|vip| vip.ip)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_a_vip_that_faces_the_server_is_used() {
        let vips = [
            ("192.0.2.9", 0, "a"),
            ("192.0.2.1", 0, "a"),
            ("10.0.0.1", 0, "b"),
            ("fd00::1", 0, "a"),
            ("192.0.2.5", 1, "a"),
        ];
        let source = |(ip, group, name): (&str, _, &str)| Source {
            ip: ip.parse().unwrap(),
            group,
            holding: Holding::Interface(name.into()),
        };
        let sources = Sources(vips.map(source).into());
        for (reached, server, interface, expected) in [
            ("192.0.2.1", "192.0.2.8", "a", "192.0.2.1"),
            ("192.0.2.1", "192.0.2.8", "lo", "192.0.2.1"),
            ("192.0.2.1", "10.0.5.5", "b", "10.0.0.1"),
            ("192.0.2.1", "fd00::7", "a", "fd00::1"),
            ("192.0.2.1", "127.0.0.1", "lo", "none"),
            ("192.0.2.5", "10.0.5.5", "b", "none"),
            ("192.0.2.5", "fd00::7", "a", "none"),
        ] {
            assert_eq!(
                sources.select(reached.parse().unwrap(), server.parse().unwrap(), interface),
                expected.parse().ok()
            );
        }
    }
}
