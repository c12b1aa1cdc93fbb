//! The guard: an nftables table that drops packets to and from the VIPs unless this node holds the lease.
//!
//! The lease is represented by set elements with a timeout, so the kernel ends it even if lb stalls or dies.
//! The table uses the `ingress` and `egress` hooks of the `netdev` family, because frames of packet sockets
//! bypass all other hooks.

use super::netlink::{Message, MessageBuffer};
use super::nftables::{
    ACCEPT, ACKNOWLEDGE, CREATE, DROP, ElementChange, ICMPV6, IPV4, IPV6, IpFamily, NETWORK_HEADER, PROTOCOL,
    REGISTER, Set, TCP, TIMEOUT, TRANSPORT, TRANSPORT_HEADER, Table, batch, changes_table, differs, equals,
    lookup, map_lookup, match_packet_too_big, meta, msg_type, payload, verdict, write_ipv6_source,
};
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Netfilter hook priority of the VIP packet filter, which runs ahead of other chains on the interface.
pub(super) const GUARD_PRIORITY: u32 = -500_i32 as u32;

/// The condition of one rule in the VIP packet filter: a protocol, and the position in the packet of the
/// address to compare with the VIPs.
struct PacketMatch {
    /// EtherType to match.
    protocol: u16,
    /// ICMPv6 type to match, if any.
    icmp: Option<u8>,
    base: u32,
    offset: u32,
    /// Whether the rule still lets matching TCP packets pass after a VIP is released, so that its open
    /// connections can finish.
    allows_drain: bool,
}

const ARP: u16 = 0x0806;
/// Name of the nftables map from each IPv6 VIP to the interface's own address. While a released VIP drains,
/// neighbour solicitations are sent from that address instead of the VIP.
const SOLICITATION_SOURCES: &str = "solicitation_sources";
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;

/// Matches IP packets by the source or destination address at `offset`.
const fn packets(protocol: u16, offset: u32) -> PacketMatch {
    PacketMatch { protocol, icmp: None, base: NETWORK_HEADER, offset, allows_drain: true }
}

/// Matches ARP packets by the sender or target address at `offset`.
const fn arp(offset: u32) -> PacketMatch {
    PacketMatch { protocol: ARP, icmp: None, base: NETWORK_HEADER, offset, allows_drain: false }
}

/// Matches ICMPv6 messages of type `message` by the address at `base` and `offset`.
const fn icmp(message: u8, base: u32, offset: u32) -> PacketMatch {
    PacketMatch { protocol: IPV6, icmp: Some(message), base, offset, allows_drain: false }
}

/// Ingress matches: packets to a VIP, and ARP requests or neighbour solicitations for one.
const INGRESS_MATCHES: [PacketMatch; 4] =
    [packets(IPV4, 16), arp(24), packets(IPV6, 24), icmp(SOLICITATION, TRANSPORT_HEADER, 8)];
/// Outgoing packets that the VIP packet filter checks: IP packets from a VIP, and ARP or NDP messages that
/// would tell a neighbour that this node has the VIP.
const EGRESS_MATCHES: [PacketMatch; 5] = [
    packets(IPV4, 12),
    arp(14),
    packets(IPV6, 8),
    icmp(ADVERTISEMENT, TRANSPORT_HEADER, 8),
    icmp(SOLICITATION, NETWORK_HEADER, 8),
];

/// Builder of the nftables batches that guard a set of VIPs on their interfaces.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    table: String,
    interfaces: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Guard {
    pub(super) fn new(cluster: &str, interfaces: Vec<String>, addresses: Vec<IpAddr>) -> Self {
        Self { table: format!("lb_{cluster}"), interfaces, addresses }
    }

    /// Returns an nftables batch that tests whether the kernel supports the VIP packet filter, leaving no
    /// state behind.
    pub(super) fn probe(&self) -> Vec<u8> {
        let trial = Self { table: format!("{}_trial", self.table), ..self.clone() };
        batch(|batch| {
            trial.write(batch);
            trial.table().table_message(batch, msg_type::DELETE_TABLE, ACKNOWLEDGE);
        })
    }

    /// Returns an nftables batch that installs the VIP packet filter, initially blocking all VIP traffic.
    /// It replaces any existing table.
    pub(super) fn build(&self) -> Vec<u8> {
        batch(|batch| {
            self.table().table_message(batch, msg_type::NEW_TABLE, CREATE);
            self.table().table_message(batch, msg_type::DELETE_TABLE, 0);
            self.write(batch);
            // Only the last netlink message requests an acknowledgement, which confirms the whole nftables
            // batch.
            self.table().table_message(batch, msg_type::NEW_TABLE, CREATE | ACKNOWLEDGE);
        })
    }

    /// Returns an nftables batch that deletes the table of the VIP packet filter.
    pub(super) fn uninstall(&self) -> Vec<u8> {
        batch(|batch| {
            self.table().table_message(batch, msg_type::NEW_TABLE, CREATE);
            self.table().table_message(batch, msg_type::DELETE_TABLE, ACKNOWLEDGE);
        })
    }

    /// Returns an nftables batch that lets VIP traffic pass for `time` from now, or blocks it if `time` is
    /// zero.
    pub(super) fn open(&self, time: Duration) -> Vec<u8> {
        self.admit(time, Duration::ZERO)
    }

    /// Returns an nftables batch that lets only the VIPs' TCP packets pass, for `time` from now, so that
    /// open connections can finish. ARP and neighbour discovery for the VIPs are blocked.
    pub(super) fn drain(&self, time: Duration) -> Vec<u8> {
        self.admit(Duration::ZERO, time)
    }

    /// Returns an nftables batch that sets the source addresses for IPv6 neighbour solicitations during a
    /// drain. Each pair in `sources` is a VIP and the address to use instead. A solicitation from the
    /// released VIP would make the neighbour send the VIP's traffic to this node again.
    pub(super) fn solicit_from(&self, sources: &[(Ipv6Addr, Ipv6Addr)]) -> Vec<u8> {
        let table = self.table();
        let entries = sources.iter().map(|(vip, own)| (vip.octets().to_vec(), Some(own.octets().to_vec())));
        batch(|batch| {
            table.flush_set(batch, SOLICITATION_SOURCES);
            table.entries(batch, ElementChange::Add, SOLICITATION_SOURCES, entries, None);
            table.table_message(batch, msg_type::NEW_TABLE, CREATE | ACKNOWLEDGE);
        })
    }

    fn admit(&self, all: Duration, connections: Duration) -> Vec<u8> {
        batch(|batch| {
            for kind in self.families() {
                self.renew(batch, kind, &leases(kind), all);
                self.renew(batch, kind, &drained(kind), connections);
            }
            self.table().table_message(batch, msg_type::NEW_TABLE, CREATE | ACKNOWLEDGE);
        })
    }

    /// Appends messages that put the VIPs of one family into `set` for `time`, or remove them if
    /// `time` is zero.
    fn renew(&self, batch: &mut MessageBuffer, kind: IpFamily, set: &str, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let table = self.table();
        let elements = |batch: &mut MessageBuffer, change, millis| {
            table.elements(batch, change, set, self.keys(kind), millis);
        };
        // Adding an existing set element does not reset its timeout, so it must be deleted and added again.
        // Deleting a missing element fails, so the sequence is add, delete, add.
        elements(batch, ElementChange::Add, Some(millis.max(1)));
        elements(batch, ElementChange::Delete, None);
        if millis > 0 {
            elements(batch, ElementChange::Add, Some(millis));
        }
    }

    /// Returns whether `event` reports a change to the nftables table of the VIP packet filter, made by a
    /// netlink socket whose port ID is not `port`.
    pub(super) fn is_external_change(&self, event: &Message<'_>, port: u32) -> bool {
        changes_table(event, &self.table, port)
    }

    fn families(&self) -> impl Iterator<Item = IpFamily> {
        [IpFamily::V4, IpFamily::V6].into_iter().filter(|kind| self.keys(*kind).next().is_some())
    }

    fn keys(&self, kind: IpFamily) -> impl Iterator<Item = Vec<u8>> {
        let keys = self.addresses.iter().map(|ip| match ip {
            IpAddr::V4(ip) => (IpFamily::V4, ip.octets().to_vec()),
            IpAddr::V6(ip) => (IpFamily::V6, ip.octets().to_vec()),
        });
        keys.filter(move |(of, _)| *of == kind).map(|(_, key)| key)
    }

    fn table(&self) -> Table<'_> {
        Table { name: &self.table }
    }

    fn write(&self, batch: &mut MessageBuffer) {
        let table = self.table();
        table.table_message(batch, msg_type::NEW_TABLE, CREATE);
        let mut ids = 1..;
        for kind in self.families() {
            let sets = [(addresses(kind), 0), (leases(kind), TIMEOUT), (drained(kind), TIMEOUT)];
            for ((name, flags), id) in sets.iter().zip(&mut ids) {
                let key = (kind.data_type(), kind.length());
                table.set(batch, Set { name, id, flags: *flags, key, value: None, size: 0, lifetime: None });
            }
            table.elements(batch, ElementChange::Add, &addresses(kind), self.keys(kind), None);
        }
        let (name, address) = (SOLICITATION_SOURCES, (IpFamily::V6.data_type(), IpFamily::V6.length()));
        table.set(
            batch,
            Set {
                name,
                id: ids.start,
                flags: 0,
                key: address,
                value: Some(address),
                size: 0,
                lifetime: None,
            },
        );
        for (number, interface) in self.interfaces.iter().enumerate() {
            for (hook, name, matchers) in [(0, "in", &INGRESS_MATCHES[..]), (1, "out", &EGRESS_MATCHES)] {
                let chain = format!("{name}{number}");
                table.chain(batch, &chain, hook, GUARD_PRIORITY, interface);
                for family in self.families() {
                    match (hook, family) {
                        (0, _) => table.rule(batch, &chain, |list| admit_packet_too_big(list, family)),
                        (_, IpFamily::V6) => table.rule(batch, &chain, rewrite_solicitation),
                        (_, IpFamily::V4) => {}
                    }
                }
                for matcher in
                    matchers.iter().filter(|matcher| self.families().any(|kind| kind == matcher.family()))
                {
                    table.rule(batch, &chain, |list| matcher.write(list));
                    if matcher.allows_drain {
                        table.rule(batch, &chain, |list| matcher.write_non_tcp(list));
                    }
                }
            }
        }
    }
}

/// Appends a rule that lets path MTU discovery reach draining connections.
fn admit_packet_too_big(list: &mut MessageBuffer, family: IpFamily) {
    match_packet_too_big(list, family);
    payload(list, REGISTER, NETWORK_HEADER, family.destination_offset(), family.length());
    lookup(list, REGISTER, &drained(family), true);
    verdict(list, ACCEPT);
}

/// Appends a rule for IPv6 neighbour solicitations sent from a VIP that is draining after a handover. The
/// rule replaces their source with the interface's own address.
fn rewrite_solicitation(list: &mut MessageBuffer) {
    icmp(SOLICITATION, NETWORK_HEADER, 8).load_address(list);
    lookup(list, REGISTER, &drained(IpFamily::V6), true);
    map_lookup(list, REGISTER, SOLICITATION_SOURCES);
    write_ipv6_source(list);
}

/// Returns the name of the nftables set that lists the VIPs whose traffic is filtered.
fn addresses(kind: IpFamily) -> String {
    format!("addresses{}", kind.version())
}

/// Returns the name of the set of VIPs with a valid lease.
fn leases(kind: IpFamily) -> String {
    format!("leases{}", kind.version())
}

/// Returns the name of the set of released VIPs whose connections are draining.
fn drained(kind: IpFamily) -> String {
    format!("drained{}", kind.version())
}

impl PacketMatch {
    fn family(&self) -> IpFamily {
        if self.protocol == IPV6 { IpFamily::V6 } else { IpFamily::V4 }
    }

    /// Appends the nftables expressions that match the packet type and load the address to compare with the
    /// VIPs into an nftables register.
    fn load_address(&self, list: &mut MessageBuffer) {
        meta(list, PROTOCOL);
        equals(list, &self.protocol.to_be_bytes());
        if let Some(message) = self.icmp {
            meta(list, TRANSPORT);
            equals(list, &[ICMPV6]);
            payload(list, REGISTER, TRANSPORT_HEADER, 0, 1);
            equals(list, &[message]);
        }
        payload(list, REGISTER, self.base, self.offset, self.family().length());
    }

    /// Appends the expressions of a rule that drops matching packets of VIPs without a lease.
    fn write(&self, list: &mut MessageBuffer) {
        let kind = self.family();
        self.load_address(list);
        lookup(list, REGISTER, &addresses(kind), true);
        lookup(list, REGISTER, &leases(kind), false);
        if self.allows_drain {
            lookup(list, REGISTER, &drained(kind), false);
        }
        verdict(list, DROP);
    }

    /// Appends the expressions of a rule that drops non-TCP packets of draining VIPs.
    fn write_non_tcp(&self, list: &mut MessageBuffer) {
        meta(list, TRANSPORT);
        differs(list, &[TCP]);
        meta(list, PROTOCOL);
        equals(list, &self.protocol.to_be_bytes());
        payload(list, REGISTER, self.base, self.offset, self.family().length());
        lookup(list, REGISTER, &drained(self.family()), true);
        verdict(list, DROP);
    }
}

#[cfg(test)]
mod tests {
    use super::super::nftables::{NETDEV, SUBSYSTEM};
    use super::*;

    fn event(kind: u16, port: u32, table: &str) -> (u16, u32, Vec<u8>) {
        let mut body = MessageBuffer::default();
        body.0.extend_from_slice(&[NETDEV, 0, 0, 0]);
        body.text(1, table);
        (SUBSYSTEM << 8 | kind, port, body.0)
    }

    #[test]
    fn external_changes_are_distinguished_from_own_and_timeouts() {
        let guard = Guard::new("edge", vec!["eth0".into()], vec![IpAddr::from([10, 0, 0, 1])]);
        let touched = |(kind, port, body): (u16, u32, Vec<u8>)| {
            guard.is_external_change(&Message { kind, port, body: &body, whole: &[] }, 7)
        };
        assert!(touched(event(msg_type::DELETE_TABLE, 8, "lb_edge")));
        assert!(touched(event(msg_type::DELETE_TABLE, 0, "lb_edge")), "the interface was deleted");
        assert!(touched(event(msg_type::DELETE_ELEMENT, 8, "lb_edge")));
        assert!(!touched(event(msg_type::DELETE_ELEMENT, 0, "lb_edge")), "the element expired");
        assert!(!touched(event(msg_type::DELETE_TABLE, 7, "lb_edge")));
        assert!(!touched(event(msg_type::DELETE_TABLE, 8, "lb_edge2")));
        assert!(!touched(event(msg_type::NEW_GENERATION, 8, "lb_edge")));
    }
}
