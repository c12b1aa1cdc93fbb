//! The diversion: while a node drains, new connections from its own programs and containers go to the new holder.
//!
//! [`super::LocalRoutes`] makes the kernel route the VIPs as on any other standby, except for packets with
//! [`DRAIN_MARK`]. The nftables table here sets that mark on the packets that this node must still receive: those that
//! arrive on a VIP's interface, and those of the connections that local clients opened earlier.

use super::encoding::{
    EARLY, INPUT, LATE, OUTPUT, PREROUTING, change_inet_table, change_mark, change_set, delete_inet_table,
    ip_chain, load_key, load_mark, load_source, match_destination, match_family, match_interface, match_syn,
    match_tcp, needs_repair, replace_inet_table,
};
use super::{Connection, FAMILIES, RelayInterface, connection_type, key};
use crate::kernel::netlink::{Message, MessageBuffer};
use crate::kernel::nftables::{
    DYNAMIC, ElementChange, FIRST_WORD_REGISTER, IpFamily, REGISTER, Set, Table, equals, lookup, octets,
};
use crate::kernel::sessions::conntrack::Conntrack;
use crate::kernel::stranded::{own_addresses, tracks_connections};
use nix::sys::socket::SockaddrStorage;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// Bit of the packet mark that selects local delivery. It is set only on packets to a draining VIP, between the
/// firewall's chains before routing and those after it.
pub(super) const DRAIN_MARK: u32 = 0x10;
/// Maximum number of earlier connections that are marked individually.
const MAX_LOCAL_CONNECTIONS: usize = 16_384;
/// Maximum number of queries for translated addresses, which delay the renewal of the drain.
const MAX_NAT_QUERIES: usize = 4096;

/// State of the diversion's table. The methods return netlink batches for the caller to send.
#[derive(Debug)]
pub(in crate::kernel) struct Diversion {
    table: String,
    is_installed: bool,
    /// The addresses before NAT of the kept connections that have any.
    before_nat: HashMap<Connection, Connection>,
    /// Whether a failure to install the table has been logged.
    pub(in crate::kernel) has_warned: bool,
}

impl Diversion {
    pub(in crate::kernel) fn new(cluster: &str) -> Self {
        Self {
            table: format!("lb_{cluster}_drain"),
            is_installed: false,
            before_nat: HashMap::new(),
            has_warned: false,
        }
    }

    pub(in crate::kernel) fn is_installed(&self) -> bool {
        self.is_installed
    }

    pub(in crate::kernel) fn needs_repair(&self, event: &Message<'_>) -> bool {
        needs_repair(event, &self.table, self.is_installed)
    }

    /// Replaces the table. It records the connections that this node accepts from now on.
    pub(in crate::kernel) fn install(&mut self, interfaces: &[RelayInterface]) -> Vec<u8> {
        self.is_installed = true;
        replace_inet_table(&self.table, |table, batch| {
            ip_chain(table, batch, "arriving", PREROUTING, LATE);
            ip_chain(table, batch, "sent", OUTPUT, LATE);
            ip_chain(table, batch, "delivered", INPUT, EARLY);
            for family in FAMILIES {
                append_sets(table, batch, family, interfaces);
                append_rules(table, batch, family, interfaces);
            }
        })
    }

    /// Adds the connections that were open before [`Self::install`] to the set of those that this node still serves.
    /// If there are too many, prefers the clients that are most likely on this node, because only they need an entry.
    pub(in crate::kernel) fn keep(
        &mut self,
        mut connections: Vec<Connection>,
        vips: &BTreeSet<IpAddr>,
    ) -> Vec<u8> {
        connections.retain(|connection| !vips.contains(&connection.client.ip()));
        if connections.len() > MAX_LOCAL_CONNECTIONS {
            let networks = local_networks(vips);
            connections.sort_by_cached_key(|connection| remoteness(connection.client.ip(), &networks));
            connections.truncate(MAX_LOCAL_CONNECTIONS);
        }
        self.before_nat = find_masqueraded(&connections);
        connections.extend(self.before_nat.values());

        change_inet_table(&self.table, |table, batch| {
            for family in FAMILIES {
                let keys = connections.iter().filter_map(|connection| key(family, connection));
                table.elements(batch, ElementChange::Add, &local_set_name(family), keys, None);
            }
        })
    }

    /// Deletes the table, including one left by a previous run.
    pub(in crate::kernel) fn uninstall(&mut self) -> Vec<u8> {
        self.is_installed = false;
        self.before_nat = HashMap::new();
        delete_inet_table(&self.table)
    }

    /// Reverses [`Self::keep`] for connections that have moved to the new holder.
    pub(in crate::kernel) fn forget(&self, connections: &[Connection]) -> Vec<u8> {
        let before_nat = connections.iter().filter_map(|connection| self.before_nat.get(connection));
        let connections: Vec<Connection> = connections.iter().chain(before_nat).copied().collect();
        change_inet_table(&self.table, |table, batch| {
            for family in FAMILIES {
                // Deleting a missing element would fail.
                for change in [ElementChange::Add, ElementChange::Delete] {
                    let keys = connections.iter().filter_map(|connection| key(family, connection));
                    table.elements(batch, change, &local_set_name(family), keys, None);
                }
            }
        })
    }
}

/// Returns the addresses before NAT of the connections whose peer is masqueraded as this host, such as a container that
/// connected while another node held the VIP. The mark must be set before routing, and the source changes only after it.
fn find_masqueraded(connections: &[Connection]) -> HashMap<Connection, Connection> {
    if !tracks_connections() {
        return HashMap::new();
    }
    let Ok(mut conntrack) = Conntrack::open() else { return HashMap::new() };
    let own = own_addresses().unwrap_or_default();

    let local = connections.iter().filter(|connection| own.contains(&connection.client.ip()));
    local
        .take(MAX_NAT_QUERIES)
        .filter_map(|connection| Some((*connection, conntrack.before_nat(connection)?)))
        .collect()
}

fn vip_set_name(family: IpFamily) -> String {
    format!("vips{}", family.version())
}

/// Returns the name of the set of connections that this node serves, apart from those on a VIP's interface.
fn local_set_name(family: IpFamily) -> String {
    format!("local{}", family.version())
}

fn append_sets(
    table: &Table<'_>,
    batch: &mut MessageBuffer,
    family: IpFamily,
    interfaces: &[RelayInterface],
) {
    let id = u32::from(family.version());
    let name = &vip_set_name(family);
    let address = family.address_type();
    table.set(batch, Set { name, id, flags: 0, key: address, value: None, size: 0, lifetime: None });
    let vips = interfaces
        .iter()
        .flat_map(|interface| &interface.vips)
        .copied()
        .filter(|ip| IpFamily::of(*ip) == family);
    table.elements(batch, ElementChange::Add, name, vips.map(octets), None);

    let name = &local_set_name(family);
    let size = u32::try_from(4 * MAX_LOCAL_CONNECTIONS).unwrap_or(u32::MAX);
    let key = connection_type(family);
    table.set(batch, Set { name, id: id + 1, flags: DYNAMIC, key, value: None, size, lifetime: None });
}

/// Appends the rules that set [`DRAIN_MARK`] before routing, and clear it on delivery. The last argument of
/// `change_mark` selects between setting and clearing, and that of `change_set` between adding and deleting.
fn append_rules(
    table: &Table<'_>,
    batch: &mut MessageBuffer,
    family: IpFamily,
    interfaces: &[RelayInterface],
) {
    let mut rule = |chain: &str, fill: &dyn Fn(&mut MessageBuffer)| {
        table.rule(batch, chain, |list| {
            match_family(list, family);
            match_destination(list, family, &vip_set_name(family));
            fill(list);
        });
    };

    for interface in interfaces {
        rule("arriving", &|list| {
            match_interface(list, &interface.interface);
            change_mark(list, DRAIN_MARK, true);
        });
    }
    // No other node would answer a packet from a VIP.
    rule("sent", &|list| {
        load_source(list, family);
        lookup(list, REGISTER, &vip_set_name(family), true);
        change_mark(list, DRAIN_MARK, true);
    });

    for chain in ["arriving", "sent"] {
        // A new connection may reuse the port of an earlier one.
        rule(chain, &|list| {
            match_tcp(list);
            match_syn(list);
            load_key(list, family);
            change_set(list, &local_set_name(family), false);
        });
        rule(chain, &|list| {
            match_tcp(list);
            load_key(list, family);
            lookup(list, FIRST_WORD_REGISTER, &local_set_name(family), true);
            change_mark(list, DRAIN_MARK, true);
        });
    }

    // Until the routes have changed, this node also accepts connections without the mark. Add them to the set, so
    // that they keep working afterwards.
    rule("delivered", &|list| {
        match_tcp(list);
        match_syn(list);
        load_mark(list, DRAIN_MARK, 0);
        equals(list, &[0; 4]);
        load_key(list, family);
        change_set(list, &local_set_name(family), true);
    });
    rule("delivered", &|list| change_mark(list, DRAIN_MARK, false));
}

/// Returns this host's addresses with their netmasks. On the interfaces of the `vips`, the mask covers one address.
fn local_networks(vips: &BTreeSet<IpAddr>) -> Vec<(u128, u128)> {
    let ip = |address: Option<SockaddrStorage>| -> Option<IpAddr> {
        let address = address?;
        match address.as_sockaddr_in() {
            Some(ipv4) => Some(IpAddr::V4(ipv4.ip())),
            None => Some(IpAddr::V6(address.as_sockaddr_in6()?.ip())),
        }
    };
    let Ok(entries) = nix::ifaddrs::getifaddrs() else { return Vec::new() };

    let mut vip_interfaces = BTreeSet::new();
    let mut own = Vec::new();
    for entry in entries {
        let Some(address) = ip(entry.address) else { continue };
        let Some(mask) = ip(entry.netmask) else { continue };
        if vips.contains(&address) {
            vip_interfaces.insert(entry.interface_name);
        } else {
            own.push((address, mask, entry.interface_name));
        }
    }

    let mut networks = Vec::new();
    for (address, mask, interface) in own {
        let mask = if vip_interfaces.contains(&interface) { u128::MAX } else { bits(mask) };
        networks.push((bits(address), mask));
    }
    networks
}

/// Returns the bits of an address or netmask. An IPv4 value is padded to 128 bits with leading ones.
fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u128::MAX << 32 | u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// Ranks a client by how unlikely it is to be on this node or behind it.
fn remoteness(client: IpAddr, networks: &[(u128, u128)]) -> u8 {
    match client {
        _ if networks.iter().any(|(ip, mask)| (bits(client) ^ ip) & mask == 0) => 0,
        IpAddr::V4(ip) if ip.is_private() => 1,
        IpAddr::V6(ip) if ip.is_unique_local() => 1,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn clients_in_local_networks_come_first() {
        let of = |text: &str| bits(text.parse().unwrap());
        let networks = [(of("100.64.0.1"), of("255.255.255.0")), (of("2001:db8::1"), of("ffff:ffff::"))];
        let clients = ["100.64.0.7", "2001:db8::7", "10.0.0.7", "fd00::7", "100.64.1.7", "2001:db9::7"];
        assert_eq!(clients.map(|client| remoteness(client.parse().unwrap(), &networks)), [0, 0, 1, 1, 2, 2]);
    }
}
