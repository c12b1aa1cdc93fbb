//! Fills in what the `cluster` section leaves to each machine: the addresses of the nodes' host names, the name of
//! this node, and the interfaces of the VIPs.
//!
//! The node stores the results in its data directory, so that it starts before DNS and the network are up.

use super::network::{Network, Placement, common_prefix, is_link_local};
use super::section::{diagnostic, find_node};
use super::{enrollment, host};
use crate::load::{Fact, Machine};
use haproxy_cfg_parser::model::{Cluster, Config, Holding, Node};
use haproxy_cfg_parser::{Diagnostic, Severity, raw};
use lb_push::disk::tree::write_private;
use lb_wire::process::hostname;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Duration from which a failed lookup indicates that the name servers are unreachable.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);

/// The results of a discovery, as stored in the data directory.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Discovered {
    /// This node's name, if it was found by matching this machine's addresses against the `node` lines.
    name: Option<String>,
    hosts: BTreeMap<String, IpAddr>,
    interfaces: BTreeMap<IpAddr, Placement>,
}

/// The reason for which a configuration is loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A start, which resolves all host names again.
    Start,
    /// A reload or a push, which resolves only new host names, because a running node cannot change an address.
    Reload,
    /// `-c` and rehearsals, which may run on another machine.
    Check,
}

/// The state of one run of [`complete`].
pub(super) struct Discovery {
    pub(super) discovered: Discovered,
    pub(super) diagnostics: Vec<Diagnostic>,
    /// A description of a missing address or interface that may appear once the network is up. A start waits for it.
    pub(super) awaited: Option<String>,
    /// The results that the last discovery has stored.
    previous: Discovered,
    purpose: Purpose,
}

pub(super) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("discovered.json")
}

/// Completes the `cluster` section of `config`. Returns `None` if there is nothing to discover.
pub(super) fn complete(config: &mut Config, world: &dyn Machine, purpose: Purpose) -> Option<Discovery> {
    let cluster = config.cluster.as_ref().filter(|cluster| !cluster.data_dir.is_empty())?;
    let lacks_name = config.global.localpeer.is_none()
        && !cluster.nodes.is_empty()
        && find_node(cluster, config).is_none();
    // A `virtual-ip` line without `interface` has an empty interface name.
    let lacks_interface =
        cluster.addresses.iter().any(|vip| vip.holding == Holding::Interface(String::new()));
    if !lacks_name && !lacks_interface && cluster.nodes.iter().all(|node| node.host.is_none()) {
        return None;
    }

    let previous = Discovered::read(&cluster.data_dir, world);
    let mut vips: BTreeSet<IpAddr> = cluster.addresses.iter().map(|vip| vip.ip).collect();
    vips.extend(&cluster.anycast);
    let encoded = world.fact(&Fact::Network).unwrap_or_default();
    let network = serde_json::from_slice::<Network>(&encoded).unwrap_or_default().without(&vips);
    let mut discovery = Discovery::new(previous, purpose);

    let name = if lacks_name { discovery.previous.name.clone() } else { config.global.localpeer.clone() };
    let name = name.unwrap_or_else(hostname);
    let lookup = |host: &str| {
        let found = world.addresses(host).unwrap_or_default().into_iter();
        let is_usable = |ip: &IpAddr| !(ip.is_unspecified() || ip.is_multicast() || is_link_local(*ip));
        found.filter(|ip| is_usable(ip) && !vips.contains(ip)).collect::<Vec<_>>()
    };
    discovery.resolve_nodes(config.cluster.as_mut()?, &name, &lookup, &network);

    if lacks_name {
        let cluster = config.cluster.as_mut()?;
        cluster.local_node = discovery.select_node(cluster, &network);
    }
    if find_node(config.cluster.as_ref()?, config).is_some_and(|node| !node.witness) {
        discovery.place_vips(config.cluster.as_mut()?, &network);
    }
    Some(discovery)
}

impl Discovery {
    fn new(previous: Discovered, purpose: Purpose) -> Self {
        Self { discovered: Discovered::default(), diagnostics: Vec::new(), awaited: None, previous, purpose }
    }

    /// Sets the address of each node that has a host name. `own_name` is this node's name.
    fn resolve_nodes(
        &mut self,
        cluster: &mut Cluster,
        own_name: &str,
        lookup: &dyn Fn(&str) -> Vec<IpAddr>,
        network: &Network,
    ) {
        // Collect the candidates of all nodes first, because each selection depends on the other nodes.
        let mut should_resolve_stored = self.purpose == Purpose::Start;
        let mut candidates = Vec::new();
        for node in &cluster.nodes {
            let Some(host) = node.host.clone() else {
                candidates.push(vec![node.address.ip()]);
                continue;
            };
            let addresses = match self.previous.hosts.get(&host).copied() {
                None => lookup(&host),
                Some(stored) if should_resolve_stored => {
                    let began = Instant::now();
                    let answer = lookup(&host);
                    // If the name servers time out, use the stored addresses for the remaining nodes.
                    if answer.is_empty() && began.elapsed() >= SLOW_LOOKUP {
                        should_resolve_stored = false;
                    }

                    let (addresses, notice) = reconcile(&host, stored, answer, node.name == own_name);
                    if let Some(text) = notice {
                        self.diagnostics.push(diagnostic(Severity::Notice, cluster, &node.place, &text));
                    }
                    addresses
                }
                Some(stored) => vec![stored],
            };
            candidates.push(addresses);
        }

        for index in 0..cluster.nodes.len() {
            let node = &cluster.nodes[index];
            let Some(host) = node.host.clone() else { continue };
            let Some(ip) = select_address(index, &candidates, network) else {
                let text = format!(
                    "has no address for node '{}': '{host}' does not resolve to one that other nodes can reach; \
                     correct DNS or /etc/hosts, or write the IP address.",
                    node.name
                );
                self.diagnostics.push(diagnostic(Severity::Alert, cluster, &node.place, &text));
                self.awaited.get_or_insert(format!("the address of '{host}'"));
                continue;
            };

            let mut address = node.address;
            address.set_ip(ip);
            if let Some(other) = cluster.nodes.iter().find(|other| other.address == address) {
                let text = format!(
                    "has the address {address} for both '{}' and '{}'; correct the address of '{host}'.",
                    node.name, other.name
                );
                self.diagnostics.push(diagnostic(Severity::Alert, cluster, &node.place, &text));
            }
            cluster.nodes[index].address = address;
            self.discovered.hosts.insert(host, ip);
        }
    }

    /// Returns the node that the data directory belongs to, or else the only one with an address of this machine.
    fn select_node(&mut self, cluster: &Cluster, network: &Network) -> Option<Node> {
        let stored = cluster.nodes.iter().find(|node| self.previous.name.as_ref() == Some(&node.name));
        let local: Vec<&Node> = cluster.nodes.iter().filter(|node| network.has(node.address.ip())).collect();
        let node = stored.or(if local.len() == 1 { local.first().copied() } else { None });
        if node.is_none() && local.is_empty() && network.is_down() {
            self.awaited.get_or_insert("this node's address".to_owned());
        }
        self.discovered.name = node.map(|node| node.name.clone());
        node.cloned()
    }

    /// Selects an interface for each VIP that names none, and reports the first VIP for which that fails.
    fn place_vips(&mut self, cluster: &mut Cluster, network: &Network) {
        let mut unplaced = None;
        for vip in cluster.addresses.iter_mut().filter(|vip| vip.holding == Holding::Interface(String::new()))
        {
            match network.place(vip.ip, self.previous.interfaces.get(&vip.ip)) {
                Some(placement) => {
                    vip.holding = Holding::Interface(placement.interface.clone());
                    self.discovered.interfaces.insert(vip.ip, placement);
                }
                None if unplaced.is_none() => unplaced = Some((vip.ip, vip.place.clone())),
                None => {}
            }
        }

        if let Some((ip, place)) = unplaced {
            let severity = if self.purpose == Purpose::Check { Severity::Warning } else { Severity::Alert };
            let text = format!(
                "has no interface for {ip}: this machine has neither its subnet nor a route to it; configure the \
                 network, or add 'interface NAME'."
            );
            self.diagnostics.push(diagnostic(severity, cluster, &place, &text));
            self.awaited.get_or_insert(format!("an interface that reaches {ip}"));
        }
    }
}

/// Compares a new `answer` for `host` with its `stored` address. Returns the addresses to select from, and a notice.
fn reconcile(
    host: &str,
    stored: IpAddr,
    mut answer: Vec<IpAddr>,
    is_own: bool,
) -> (Vec<IpAddr>, Option<String>) {
    if answer.is_empty() {
        return (
            vec![stored],
            Some(format!("cannot resolve '{host}', and uses its last address, {stored}.")),
        );
    }
    answer.retain(|ip| stored.is_loopback() || !ip.is_loopback());
    if answer.contains(&stored) {
        return (vec![stored], None);
    }

    match answer.first().copied() {
        None => (vec![stored], None),
        // The members accept this node only from the address in the Raft log.
        Some(new) if is_own => {
            let text = format!(
                "keeps this node's address {stored}, although '{host}' resolves to {new}; to change it, replace \
                 the node with an empty data-dir."
            );
            (vec![stored], Some(text))
        }
        Some(_) => (answer, None),
    }
}

/// Selects the address of node `index` from the `candidates` of all nodes. The order of a DNS answer has no effect,
/// so that all nodes select the same address.
fn select_address(index: usize, candidates: &[Vec<IpAddr>], network: &Network) -> Option<IpAddr> {
    let own = candidates.get(index)?;
    let is_one_machine = candidates.iter().flatten().all(IpAddr::is_loopback);
    let usable = |addresses: &[IpAddr]| -> Vec<IpAddr> {
        addresses.iter().copied().filter(|ip| is_one_machine || !ip.is_loopback()).collect()
    };

    let others = candidates.iter().enumerate().filter(|(other, _)| *other != index);
    let others: Vec<Vec<IpAddr>> =
        others.map(|(_, addresses)| usable(addresses)).filter(|addresses| !addresses.is_empty()).collect();
    // An address's closeness is the prefix length that it shares with the most distant other node, or `None` if a node
    // lacks its family. Bits beyond a usual subnet do not count, or nodes on two shared networks could select different
    // ones.
    let closeness = |ip: IpAddr| {
        let limit = if ip.is_ipv4() { 24 } else { 64 };
        let to_node =
            |addresses: &Vec<IpAddr>| addresses.iter().filter_map(|other| common_prefix(ip, *other)).max();
        others.iter().map(to_node).min().flatten().map(|length| length.min(limit))
    };

    // Prefer a family that all other nodes have, then IPv4, then the longest common prefix.
    let rank = |ip: &IpAddr| (closeness(*ip).is_none(), ip.is_ipv6(), Reverse(closeness(*ip)), *ip);
    let best = usable(own).into_iter().min_by_key(rank);
    if best.is_some() || own.is_empty() {
        return best;
    }

    // Debian's /etc/hosts maps the machine's own name to 127.0.1.1, so use the source address of the route to a peer.
    let peers: BTreeSet<IpAddr> = others.into_iter().flatten().collect();
    peers.into_iter().find_map(|peer| network.source_for(peer, &[]))
}

impl Discovered {
    pub(crate) fn read(data_dir: &str, world: &dyn Machine) -> Self {
        let text = world.fact(&Fact::Discovered { data_dir: data_dir.to_owned() }).unwrap_or_default();
        let mut stored: Self = serde_json::from_slice(&text).unwrap_or_default();
        // The names become part of paths below /proc/sys.
        stored.interfaces.retain(|_, known| !known.interface.is_empty() && !known.interface.contains('/'));
        stored
    }

    pub(super) fn save(&self, data_dir: &str) -> Result<(), String> {
        let path = path(&raw::path(data_dir));
        let text = serde_json::to_vec(self).map_err(|error| error.to_string())?;
        if host::read_private(&path, None).is_ok_and(|stored| stored == text) {
            return Ok(());
        }
        enrollment::create_directory(data_dir)?;
        write_private(&path, &text)
    }

    /// Returns a message about a VIP whose interface was selected by a route, if another interface now has its subnet.
    pub(crate) fn misplaced_vip(&self) -> Option<String> {
        let routed: Vec<_> = self.interfaces.iter().filter(|(_, known)| !known.is_in_subnet).collect();
        if routed.is_empty() {
            return None;
        }

        let network = Network::read().without(&self.interfaces.keys().copied().collect());
        for (ip, known) in routed {
            if let Some(best) = network.place(*ip, Some(known))
                && best.interface != known.interface
            {
                return Some(format!(
                    "VIP {ip} is assigned to {}, but now belongs on {}; reload lb.",
                    known.interface, best.interface
                ));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::network::tests::network;
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    /// Resolves the nodes `a`, `b` and `c` on node `a`. `answers` has the addresses of each name.
    fn resolve(answers: [&str; 3], previous: Discovered, purpose: Purpose) -> (String, Discovery) {
        let text = "cluster x
            node a a:1
            node b b:1
            node c c:1
            data-dir /d\n";
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let mut cluster = config.cluster.unwrap();
        let lookup = |host: &str| -> Vec<IpAddr> {
            let answer = answers["abc".find(host).unwrap()];
            answer.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
        };
        let mut discovery = Discovery::new(previous, purpose);
        let network = network(&["docker0 9.0.0.1/16", "eth0 10.0.0.1/24"]);
        discovery.resolve_nodes(&mut cluster, "a", &lookup, &network);
        let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address.ip().to_string()).collect();
        (addresses.join(" "), discovery)
    }

    const ALL: &str = "10.0.0.1 10.0.0.2 10.0.0.3";

    #[test]
    fn every_node_selects_the_address_that_the_others_reach() {
        for (answers, expected) in [
            (["127.0.1.1", "10.0.0.2", "10.0.0.3"], ALL),
            (["fe80::1 9.0.0.1 10.0.0.1", "10.0.0.2", "10.0.0.3"], ALL),
            (["fd00::1 10.0.0.1", "10.1.0.2 10.0.0.2 fd00::2", "10.0.0.3 fd00::3"], ALL),
            (["fd00::1 10.0.0.1", "fd00::2", "10.0.0.3 fd00::3"], "fd00::1 fd00::2 fd00::3"),
            (["127.0.0.1", "127.0.0.2", "127.0.0.3"], "127.0.0.1 127.0.0.2 127.0.0.3"),
        ] {
            let (addresses, discovery) = resolve(answers, Discovered::default(), Purpose::Start);
            assert_eq!((addresses.as_str(), discovery.diagnostics.len()), (expected, 0));
        }
        let (_, unknown) = resolve(["10.0.0.1", "", "10.0.0.1"], Discovered::default(), Purpose::Start);
        assert_eq!((unknown.diagnostics.len(), unknown.awaited.as_deref()), (2, Some("the address of 'b'")));
    }

    #[test]
    fn stored_addresses_outlast_dead_dns_and_changed_answers() {
        let stored =
            || resolve(["10.0.0.1", "10.0.0.2", "10.0.0.3"], Discovered::default(), Purpose::Start).1;
        let moved = ["10.0.0.7", "10.0.0.8", "10.0.0.3"];
        assert_eq!(resolve(["", "", ""], stored().discovered, Purpose::Start).0, ALL);
        assert_eq!(resolve(moved, stored().discovered, Purpose::Reload).0, ALL);
        assert_eq!(resolve(moved, stored().discovered, Purpose::Start).0, "10.0.0.1 10.0.0.8 10.0.0.3");
    }
}
