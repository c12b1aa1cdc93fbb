//! Derives the cluster's nodes from the machines' configurations.

use super::group::State;
use super::machine::Machine;
use super::notes::Notes;
use lb_consensus::transport::join::is_node_name;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// An address of the machine that runs the import.
pub(super) struct LocalAddress {
    pub(super) interface: String,
    pub(super) ip: IpAddr,
    pub(super) netmask: IpAddr,
}

impl LocalAddress {
    fn is_in_same_subnet(&self, other: IpAddr) -> bool {
        match (self.ip, self.netmask, other) {
            (IpAddr::V4(ip), IpAddr::V4(mask), IpAddr::V4(other)) => ip & mask == other & mask,
            (IpAddr::V6(ip), IpAddr::V6(mask), IpAddr::V6(other)) => ip & mask == other & mask,
            _ => false,
        }
    }
}

pub(super) struct Node<'a> {
    pub(super) name: String,
    pub(super) ip: Option<IpAddr>,
    /// The node's configuration, if it was imported.
    pub(super) machine: Option<&'a Machine>,
}

impl Node<'_> {
    /// Returns the name, with the IP address if it is known.
    pub(super) fn description(&self) -> String {
        match self.ip {
            Some(ip) => format!("{} ({ip})", self.name),
            None => self.name.clone(),
        }
    }
}

/// Fills in the machines' own addresses where they follow from other facts, and sorts the machines so that the order
/// of their files does not matter. Drops a machine that was imported twice.
pub(super) fn identify(machines: &mut Vec<Machine>, local: &[LocalAddress], notes: &mut Notes) {
    let all = addresses(machines);
    for machine in machines.iter_mut().filter(|machine| machine.unicast.own.is_none()) {
        // Each machine lists all the others as its peers, so the one address that it does not list is its own.
        let unlisted: Vec<&IpAddr> = all.difference(&machine.unicast.peers).collect();
        if let [own] = unlisted[..]
            && !machine.unicast.peers.is_empty()
        {
            machine.unicast.own = Some(*own);
        }
    }

    if let [machine] = machines.as_mut_slice()
        && machine.unicast.own.is_none()
    {
        machine.unicast.own = local_source(machine, local);
        if machine.unicast.own.is_some() {
            notes.add_todo(
                "without 'unicast_src_ip', the importing machine is taken for a node; check the list of nodes",
            );
        }
    }

    machines.sort_by_cached_key(|machine| {
        let priority = machine.groups.first().map(|group| group.role.priority);
        (machine.unicast.own, machine.host.clone(), Reverse(priority))
    });
    machines.dedup_by(|one, other| {
        let is_identified = one.unicast.own.is_some() || one.host.is_some();
        is_identified && one.unicast.own == other.unicast.own && one.host == other.host
    });
}

/// Returns the address from which keepalived would send on this machine, if the file can be this machine's: its
/// interface must exist and be on the peers' subnet.
fn local_source(machine: &Machine, local: &[LocalAddress]) -> Option<IpAddr> {
    let peers = &machine.unicast.peers;
    let is_vip = |ip| machine.groups.iter().flat_map(|group| &group.vips).any(|vip| vip.ip == ip);
    let address = local.iter().find(|address| {
        Some(&address.interface) == machine.unicast.interface.as_ref()
            && !is_vip(address.ip)
            && peers.iter().any(|peer| address.is_in_same_subnet(*peer))
    })?;
    // A list of several peers may include the machine itself, but a single peer is the other machine.
    peers.iter().any(|peer| *peer != address.ip).then_some(address.ip)
}

fn addresses(machines: &[Machine]) -> BTreeSet<IpAddr> {
    machines.iter().flat_map(|machine| machine.unicast.addresses()).collect()
}

/// Returns at least two nodes. Those with an address are sorted by it, so that each machine's file gives the same list.
pub(super) fn list<'a>(machines: &'a [Machine], notes: &mut Notes) -> Vec<Node<'a>> {
    let node = |ip, machine| Node { name: String::new(), ip, machine };
    let owner = |ip| machines.iter().find(|machine| machine.unicast.own == Some(ip));
    let mut nodes: Vec<Node<'a>> =
        addresses(machines).into_iter().map(|ip| node(Some(ip), owner(ip))).collect();
    // Add a node at the front for each machine whose address is unknown. Skip that if several machines were imported
    // and some peer address has no machine yet, because that address may belong to one of them.
    let without_address = machines.iter().filter(|machine| machine.unicast.own.is_none());
    if machines.len() == 1 || nodes.iter().all(|node| node.machine.is_some()) {
        nodes.splice(0..0, without_address.map(|machine| node(None, Some(machine))));
    }

    let is_multicast = machines.iter().all(|machine| machine.unicast.peers.is_empty());
    while nodes.len() < machines.len().max(2) {
        nodes.push(node(None, None));
    }
    if let [machine] = machines
        && is_multicast
        && machine.groups.first().is_some_and(|group| group.role.state == State::Backup)
    {
        // The only imported file is the backup's. Put the master first, so that both machines' files yield the same
        // order.
        nodes.reverse();
    }
    assign_names(&mut nodes);

    if !is_multicast && machines.len() == 1 && nodes.iter().any(|node| node.ip.is_none()) {
        notes.add_todo(
            "lb1 is the machine of this file; if 'unicast_peer' lists that machine too, import all files",
        );
    } else if nodes.iter().all(|node| node.ip.is_none())
        && machines.iter().all(|machine| machine.host.is_none())
    {
        notes.remark("multicast does not name the machines: lb1 is the master of the first VIP");
    }
    nodes
}

/// Names the nodes after their hosts in `@` conditions, or else `lb1`, `lb2` and so on.
fn assign_names(nodes: &mut [Node<'_>]) {
    let is_valid = |name: &&String| is_node_name(name);

    let mut used = BTreeSet::new();
    for node in nodes.iter_mut() {
        if let Some(host) = node.machine.and_then(|machine| machine.host.as_ref()).filter(is_valid)
            && !used.contains(host)
        {
            used.insert(host.clone());
            node.name.clone_from(host);
        }
    }

    let free = (1..).map(|number: usize| format!("lb{number}")).filter(|name| !used.contains(name));
    for (node, name) in nodes.iter_mut().filter(|node| node.name.is_empty()).zip(free) {
        node.name = name;
    }
}
