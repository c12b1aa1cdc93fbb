//! The guard's rules that accept or drop a packet.
//!
//! [The guard](super) blocks the VIPs unless one of its timers runs. A timer is an nftables set whose elements expire.
//! A packet passes if the lease runs, or if lb has been dead for so long that the `ARMED` timers have expired.
//! Otherwise a packet to or from a VIP goes to the chain `FENCE`, which drops it unless this node is draining its
//! connections after a handover.
//!
//! Every rule must load again as `nft list ruleset` prints it, which restricts their form:
//!
//! - Some versions of `nft` print the target address of neighbour discovery as an integer. The rules therefore match
//!   the source address, which is the same in the advertisements that Linux sends.
//! - Some versions reject a header field after the lookup of a timer. Such rules are in a [separate
//!   chain](chain_while).
//! - In the `inet` family, `nft` recognises an address only after a match on `meta nfproto`.

use super::{ADDRESSES, ARMED, DRAIN, DRAINING, FENCE, LEASE, SOLICITATION_SOURCES, timer_set};
use crate::kernel::frames::ARP;
use crate::kernel::netlink::MessageBuffer;
use crate::kernel::nftables::{
    ACCEPT, DROP, Hook, ICMPV6, IPV4, IPV6, IpFamily, NETWORK_HEADER, OUTPUT_INTERFACE, PROTOCOL, REGISTER,
    TCP, TRANSPORT, TRANSPORT_HEADER, Table, UDP, equals, jump, lookup, map_lookup, match_packet_too_big,
    meta, payload, verdict, write_ipv6_source,
};

pub(super) const SOLICITATION: u8 = 135;
pub(super) const ADVERTISEMENT: u8 = 136;
/// Index of the loopback interface in every network namespace.
pub(super) const LOOPBACK_INDEX: u32 = 1;
/// Meta key `nfproto`, and its values.
const NETFILTER_FAMILY: u32 = 15;
const NFPROTO_IPV4: u8 = 2;
const NFPROTO_IPV6: u8 = 10;

/// The condition of one rule: a protocol, and the position in the packet of the address to compare with the VIPs.
pub(super) struct PacketMatch {
    /// EtherType to match.
    protocol: u16,
    /// ICMPv6 type to match, if any.
    icmp: Option<u8>,
    /// Offset of the address in the network header.
    offset: u32,
}

/// Matches packets of the EtherType `protocol` by the address at `offset`.
const fn packets(protocol: u16, offset: u32) -> PacketMatch {
    PacketMatch { protocol, icmp: None, offset }
}

/// Matches ICMPv6 messages of type `message` by their source address.
pub(super) const fn icmp(message: u8) -> PacketMatch {
    PacketMatch { protocol: IPV6, icmp: Some(message), offset: 8 }
}

pub(super) const ARP_SENDER: PacketMatch = packets(ARP, 14);
const DESTINATIONS: [PacketMatch; 3] = [packets(IPV4, 16), packets(ARP, 24), packets(IPV6, 24)];
const SOURCES: [PacketMatch; 3] = [packets(IPV4, 12), ARP_SENDER, packets(IPV6, 8)];

/// Appends the rules of a base chain. While this node holds the lease, the first of them accepts every packet.
pub(super) fn append(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, hook: Hook) {
    table.rule(batch, chain, |list| jump(list, LEASE));

    let mut accept = |condition: &dyn Fn(&mut MessageBuffer)| {
        table.rule(batch, chain, |list| {
            condition(list);
            verdict(list, ACCEPT);
        });
    };
    // A guard that is no longer armed drops nothing.
    accept(&|list| {
        for timer in ARMED {
            match_timer(list, timer, false);
        }
    });
    match hook {
        // Accept ARP from a VIP. It is the holder's announcement, which this node needs for its own neighbour cache.
        Hook::Ingress => accept(&|list| ARP_SENDER.require(list, hook, ADDRESSES)),
        Hook::IpOutput => accept(&|list| {
            meta(list, OUTPUT_INTERFACE);
            equals(list, &LOOPBACK_INDEX.to_ne_bytes());
        }),
        Hook::Egress | Hook::ArpOutput => {}
    }

    // While draining, send neighbour solicitations from the node's own address, or they would attract the VIP's
    // traffic.
    if matches!(hook, Hook::Egress | Hook::IpOutput) {
        let chain = chain_while(table, batch, chain, DRAIN);
        table.rule(batch, &chain, |list| {
            icmp(SOLICITATION).load_address(list, hook);
            map_lookup(list, REGISTER, SOLICITATION_SOURCES);
            write_ipv6_source(list);
        });
    }

    let matchers = if hook == Hook::Ingress { &DESTINATIONS } else { &SOURCES };
    for matcher in matchers.iter().filter(|matcher| matcher.occurs_at(hook)) {
        table.rule(batch, chain, |list| {
            matcher.require(list, hook, ADDRESSES);
            jump(list, FENCE);
        });
    }
}

/// Appends a rule with which the holder's TCP packets skip the rules for ARP and neighbour discovery that follow it.
pub(super) fn admit_tcp_during_lease(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str) {
    table.rule(batch, chain, |list| {
        meta(list, TRANSPORT);
        equals(list, &[TCP]);
        jump(list, LEASE);
    });
}

/// Appends the rules of the chain [`FENCE`].
pub(super) fn append_fence(table: &Table<'_>, batch: &mut MessageBuffer) {
    table.rule(batch, FENCE, |list| jump(list, DRAIN));
    // Check the lease again. On older kernels, the base chain's lookup can miss it at the instant of its renewal.
    table.rule(batch, FENCE, |list| jump(list, LEASE));
    table.rule(batch, FENCE, |list| verdict(list, DROP));
}

/// Appends the rules of the chain [`DRAINING`].
pub(super) fn append_draining(table: &Table<'_>, batch: &mut MessageBuffer) {
    for transport in [TCP, UDP] {
        table.rule(batch, DRAINING, |list| {
            meta(list, TRANSPORT);
            equals(list, &[transport]);
            verdict(list, ACCEPT);
        });
    }
    // Path MTU discovery must reach draining connections.
    for family in [IpFamily::V4, IpFamily::V6] {
        table.rule(batch, DRAINING, |list| {
            match_packet_too_big(list, family);
            verdict(list, ACCEPT);
        });
    }
}

/// Appends a chain to which `parent` jumps while `timer` runs, and returns its name.
pub(super) fn chain_while(table: &Table<'_>, batch: &mut MessageBuffer, parent: &str, timer: &str) -> String {
    let chain = format!("{parent}_{timer}");
    table.regular_chain(batch, &chain);
    table.rule(batch, parent, |list| {
        match_timer(list, timer, true);
        jump(list, &chain);
    });
    chain
}

/// Appends a match that requires `timer` to be running, or to have expired if `expected` is false.
pub(super) fn match_timer(list: &mut MessageBuffer, timer: &str, expected: bool) {
    meta(list, PROTOCOL);
    lookup(list, REGISTER, &timer_set(timer), expected);
}

impl PacketMatch {
    fn family(&self) -> IpFamily {
        if self.protocol == IPV6 { IpFamily::V6 } else { IpFamily::V4 }
    }

    /// Returns whether packets of this protocol pass `hook`.
    pub(super) fn occurs_at(&self, hook: Hook) -> bool {
        match hook {
            Hook::Ingress | Hook::Egress => true,
            Hook::IpOutput => self.protocol != ARP,
            Hook::ArpOutput => self.protocol == ARP,
        }
    }

    /// Appends the nftables expressions that match the packet type and load the address to compare with the
    /// VIPs into an nftables register.
    fn load_address(&self, list: &mut MessageBuffer, hook: Hook) {
        if hook == Hook::IpOutput {
            meta(list, NETFILTER_FAMILY);
            equals(list, &[if self.protocol == IPV6 { NFPROTO_IPV6 } else { NFPROTO_IPV4 }]);
        } else {
            meta(list, PROTOCOL);
            equals(list, &self.protocol.to_be_bytes());
        }
        if let Some(message) = self.icmp {
            meta(list, TRANSPORT);
            equals(list, &[ICMPV6]);
            payload(list, REGISTER, TRANSPORT_HEADER, 0, 1);
            equals(list, &[message]);
        }
        payload(list, REGISTER, NETWORK_HEADER, self.offset, self.family().length());
    }

    /// Appends a match for packets of this type whose address is in the set `name` of its family.
    pub(super) fn require(&self, list: &mut MessageBuffer, hook: Hook, name: &str) {
        self.load_address(list, hook);
        lookup(list, REGISTER, &format!("{name}{}", self.family().version()), true);
    }
}
