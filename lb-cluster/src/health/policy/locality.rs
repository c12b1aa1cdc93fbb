//! Determines whether a check reaches the same server from every node.
//!
//! Nodes can share the results only if it does. A *local* server, such as one at 127.0.0.1 or on a container bridge, is
//! a different one on each node, so each must check it itself.
//!
//! Mistaking a server for local only costs extra checks, while the opposite mistake lets one node mark another's server
//! down. A check therefore counts as local if any of its addresses is.

use lb_proxy::compile::Plan;
use lb_proxy::model::check::script::Action;
use lb_proxy::model::check::{CheckSpec, Method};
use lb_vip::kernel::internal_bridges;
use lb_wire::net::{ServerAddress, routes};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Time for which a route lookup and the list of VIPs are reused.
const CACHE_TTL: Duration = Duration::from_secs(5);
/// Number of cached addresses at which a cache is emptied.
const MAX_CACHED: usize = 65_536;

/// Returns the running plan, if there is one.
pub(super) type PlanSource = Box<dyn Fn() -> Option<Arc<Plan>> + Send>;

/// Where the server of a check is, as far as this node can tell alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// On the network, reached from these source addresses. If another node has one of them too, that network
    /// exists once per node.
    Remote(Vec<IpAddr>),
    /// Each node has a server of its own.
    Local,
    /// On a VIP of this cluster. The result depends on which node holds it, so it must not move the VIP.
    Vip,
}

/// This node's network, as it concerns checks. Only the thread that runs the checks uses it.
#[derive(Default)]
pub(super) struct Locality {
    /// This node's address in the cluster and its plan. `None` if all nodes are on one machine.
    node: Option<(IpAddr, PlanSource)>,
    vips: HashSet<IpAddr>,
    anycast: HashSet<IpAddr>,
    vips_expiry: Duration,
    /// The source address for each destination, and the expiry of that entry.
    sources: HashMap<IpAddr, (Option<IpAddr>, Duration)>,
    /// Whether a source address is on an internal bridge.
    bridged: HashMap<IpAddr, bool>,
}

impl Locality {
    pub(super) fn new(node: IpAddr, plan: PlanSource) -> Self {
        Self { node: (!node.to_canonical().is_loopback()).then_some((node, plan)), ..Self::default() }
    }

    pub(super) fn locate(&mut self, check: &CheckSpec, now: Duration) -> Location {
        let server = &check.server;
        let addresses =
            [server.address()].into_iter().chain(check.address.clone()).chain(other_addresses(check));
        let has_namespace = server.transport.socket.as_ref().is_some_and(|socket| socket.namespace.is_some());
        let is_local = has_namespace || matches!(check.method, Method::External(_));
        self.locate_addresses(addresses, is_local, now)
    }

    fn locate_addresses(
        &mut self,
        addresses: impl Iterator<Item = ServerAddress>,
        mut is_local: bool,
        now: Duration,
    ) -> Location {
        self.refresh_vips(now);
        let mut sources = Vec::new();
        for address in addresses {
            let ip = match address {
                ServerAddress::Inet(address) if self.node.is_some() => address.ip().to_canonical(),
                ServerAddress::Inet(_) | ServerAddress::Unresolved(_) => continue,
                ServerAddress::Unix(_) | ServerAddress::Abstract(_) | ServerAddress::Reversed => {
                    is_local = true;
                    continue;
                }
            };
            if self.vips.contains(&ip) {
                return Location::Vip;
            }
            if is_link_local_or_wildcard(ip) || self.anycast.contains(&ip) {
                is_local = true;
                continue;
            }
            // With `route_localnet`, even a loopback address can be on another machine.
            match self.source_for(ip, now).filter(|source| !source.is_loopback()) {
                Some(source) => {
                    is_local |= self.is_bridged(source);
                    sources.push(source);
                }
                None => is_local |= ip.is_loopback(),
            }
        }
        if is_local { Location::Local } else { Location::Remote(sources) }
    }

    fn refresh_vips(&mut self, now: Duration) {
        if now < self.vips_expiry {
            return;
        }
        let Some(plan) = self.node.as_ref().and_then(|(_, plan)| plan()) else { return };
        let vips = plan.config.cluster.iter().flat_map(|cluster| &cluster.addresses);
        self.vips = vips.map(|vip| vip.ip).collect();
        self.anycast = plan.config.anycast().iter().copied().collect();
        self.vips_expiry = now + CACHE_TTL;
    }

    /// Returns the address from which this node reaches `ip`, unless that is a VIP or an anycast address.
    fn source_for(&mut self, ip: IpAddr, now: Duration) -> Option<IpAddr> {
        if self.sources.len() >= MAX_CACHED {
            self.sources.clear();
        }
        let (source, expiry) = self.sources.entry(ip).or_default();
        if now >= *expiry {
            // Losing the route does not change where the server is.
            *source = routes::source_for(ip).ok().or(*source);
            *expiry = now + CACHE_TTL;
        }
        source.filter(|source| !self.vips.contains(source) && !self.anycast.contains(source))
    }

    /// Lists the interfaces only once per address, because that waits for the kernel's routing lock.
    fn is_bridged(&mut self, source: IpAddr) -> bool {
        let Some((node, _)) = self.node else { return false };
        if node == source {
            return false;
        }

        if let Some(is_bridged) = self.bridged.get(&source) {
            return *is_bridged;
        }
        if self.bridged.len() >= MAX_CACHED {
            self.bridged.clear();
        }
        // Without the list, the server counts as local until a later attempt succeeds.
        let Ok(is_bridged) = is_on_internal_bridge(source, node) else { return true };
        self.bridged.insert(source, is_bridged);
        is_bridged
    }
}

/// Returns the server's SOCKS proxy and the addresses of the script's `connect` steps.
pub(super) fn other_addresses(check: &CheckSpec) -> impl Iterator<Item = ServerAddress> {
    let steps = match &check.method {
        Method::Script(script) => script.steps.as_slice(),
        Method::External(_) => &[],
    };
    let connects = steps.iter().filter_map(|step| match &step.action {
        Action::Connect(connect) => connect.address.clone(),
        _ => None,
    });
    check.server.transport.socks.clone().into_iter().chain(connects)
}

fn is_link_local_or_wildcard(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    is_link_local || ip.is_unspecified()
}

/// Returns whether `source` is on a bridge that has neither an uplink nor the cluster address `node`.
fn is_on_internal_bridge(source: IpAddr, node: IpAddr) -> io::Result<bool> {
    let bridges = internal_bridges()?;
    if bridges.is_empty() {
        return Ok(false);
    }

    let mut interfaces = HashMap::new();
    for entry in nix::ifaddrs::getifaddrs()? {
        let Some(address) = entry.address else { continue };
        // An address with a label is listed under `INTERFACE:LABEL`.
        let name = entry.interface_name.split(':').next().unwrap_or_default().to_owned();
        if let Some(ip) = routes::ip_of(&address) {
            interfaces.insert(ip, name);
        }
    }

    Ok(interfaces
        .get(&source)
        .is_some_and(|name| bridges.contains(name) && interfaces.get(&node) != Some(name)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn locate(node: [u8; 4], address: ServerAddress) -> Location {
        let mut locality = Locality::new(node.into(), Box::new(|| None));
        locality.vips.insert([192, 0, 2, 100].into());
        locality.anycast.insert([192, 0, 2, 200].into());
        locality.locate_addresses(std::iter::once(address), false, Duration::ZERO)
    }

    fn inet(text: &str) -> ServerAddress {
        ServerAddress::Inet(text.parse().unwrap())
    }

    #[test]
    fn addresses_of_host_or_link_scope_are_local_unless_all_nodes_share_a_machine() {
        let v4 = ["127.0.0.2:1", "0.0.0.0:1", "169.254.1.1:1", "192.0.2.200:1"];
        for text in v4.into_iter().chain(["[::1]:1", "[::]:1", "[::ffff:127.0.0.1]:1", "[fe80::1]:1"]) {
            assert_eq!(locate([192, 0, 2, 1], inet(text)), Location::Local, "{text}");
            assert_eq!(locate([127, 0, 0, 1], inet(text)), Location::Remote(Vec::new()), "{text}");
        }
        assert_eq!(locate([192, 0, 2, 1], inet("192.0.2.100:1")), Location::Vip);
    }

    #[test]
    fn sockets_without_an_ip_address_are_always_local() {
        for address in [
            ServerAddress::Unix(std::sync::Arc::new("/a".into())),
            ServerAddress::Abstract(std::sync::Arc::new("a".into())),
            ServerAddress::Reversed,
        ] {
            assert_eq!(locate([127, 0, 0, 1], address), Location::Local);
        }
    }
}
