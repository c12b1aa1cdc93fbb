//! Rules of the relay table, which decide whether a packet is delivered locally or forwarded to a previous
//! VIP holder.
//!
//! Three lookups decide, in this order:
//!
//! 1. The *own* set has the connections whose SYN arrived at this node. They are delivered locally.
//! 2. The *relayed* map has the connections that a previous holder has reported, with that node's MAC address.
//! 3. The *unlisted* map sends all other connections of a VIP to the previous holder, until its report is complete.
//!
//! An operator may save these rules with `nft list ruleset` and restore them later. That listing omits a map lookup
//! whose result is unused, so each rule must also be harmless without such a lookup.

use super::encoding::{
    ACK, LOOPBACK, LOOPBACK_INDEX, MARK, SYN, assume_ethernet, goto, load_destination, load_key,
    load_reply_key, load_source, match_destination, match_flags, match_local_source, match_tcp, meta_into,
    overlay,
};
use super::{
    FAMILIES, MAC, OWN_TTL_MS, REUSED_PORT_TTL_MS, RelayInterface, own_set_name, quic_map_name,
    relayed_map_name, unlisted_map_name, vip_set_name,
};
use crate::kernel::guard::GUARD_PRIORITY;
use crate::kernel::netlink::MessageBuffer;
use crate::kernel::nftables::{
    ACCEPT, FIRST_WORD_REGISTER, IpFamily, NETWORK_HEADER, PROTOCOL, REGISTER, TRANSPORT, TRANSPORT_HEADER,
    Table, UDP, VALUE_REGISTER, add_to_set, equals, forward, load, lookup, map_lookup, match_packet_too_big,
    meta, payload, verdict, write_link,
};

/// The relay runs directly after the guard.
const PRIORITY: u32 = GUARD_PRIORITY + 1;
/// First register of the key of the packet that an ICMP error quotes. [`overlay`] needs the one before it.
const QUOTED_KEY: u32 = FIRST_WORD_REGISTER + 1;
// Offsets in the Ethernet header.
const DESTINATION_MAC: u32 = 0;
const SOURCE_MAC: u32 = 6;

/// Appends the expressions of a rule.
type Fill<'a> = &'a dyn Fn(&mut MessageBuffer);

/// Appends the chains of all interfaces. `has_local_clients` adds those for clients on this node.
pub(super) fn append(
    table: &Table<'_>,
    batch: &mut MessageBuffer,
    interfaces: &[RelayInterface],
    has_local_clients: bool,
) {
    for (number, interface) in interfaces.iter().enumerate() {
        let ingress = format!("in{number}");
        let tcp = tcp_chain(number);
        let icmp = format!("icmp{number}");
        table.chain(batch, &ingress, 0, PRIORITY, &interface.interface);
        table.regular_chain(batch, &tcp);
        table.regular_chain(batch, &icmp);

        for family in FAMILIES {
            if has_local_clients {
                append_replies(table, batch, &ingress, family);
            }
            // "Packet too big" errors must reach the node that sent the oversized packet.
            table.rule(batch, &ingress, |list| {
                match_packet_too_big(list, family);
                goto(list, &icmp);
            });
            append_syns(table, batch, &tcp, family);
            append_decision(table, batch, &tcp, family, interface, false);
            append_decision(table, batch, &icmp, family, interface, true);
        }

        append_quic(table, batch, &ingress, interface);
        table.rule(batch, &ingress, |list| {
            match_tcp(list);
            goto(list, &tcp);
        });
    }
    if has_local_clients {
        append_loopback(table, batch, interfaces);
    }
}

fn tcp_chain(number: usize) -> String {
    format!("tcp{number}")
}

fn family_rule(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, family: IpFamily, fill: Fill<'_>) {
    table.rule(batch, chain, |list| {
        assume_ethernet(list);
        meta(list, PROTOCOL);
        equals(list, &family.protocol().to_be_bytes());
        fill(list);
    });
}

/// Appends the rules that keep new connections on this node, including those that it opens from a VIP.
fn append_syns(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, family: IpFamily) {
    let mut rule = |fill: Fill<'_>| {
        family_rule(table, batch, chain, family, &|list| {
            match_tcp(list);
            match_flags(list, SYN, SYN);
            fill(list);
        });
    };

    // A SYN is recorded only if one of the two maps would otherwise relay the rest of its connection.
    rule(&|list| {
        load_destination(list, family);
        map_lookup(list, REGISTER, &unlisted_map_name(family));
        load_key(list, family);
        add_to_set(list, &own_set_name(family), OWN_TTL_MS);
    });
    rule(&|list| {
        load_key(list, family);
        map_lookup(list, FIRST_WORD_REGISTER, &relayed_map_name(family));
        add_to_set(list, &own_set_name(family), REUSED_PORT_TTL_MS);
    });
    rule(&|list| verdict(list, ACCEPT));
}

/// Appends the rules that relay the packets of other nodes' connections, or the ICMP errors about them.
fn append_decision(
    table: &Table<'_>,
    batch: &mut MessageBuffer,
    chain: &str,
    family: IpFamily,
    interface: &RelayInterface,
    is_icmp: bool,
) {
    let mut rule = |fill: Fill<'_>| family_rule(table, batch, chain, family, fill);
    let key = if is_icmp { QUOTED_KEY } else { FIRST_WORD_REGISTER };
    let load_key = if is_icmp { load_quoted_key } else { load_key };

    rule(&|list| {
        load_key(list, family);
        lookup(list, key, &own_set_name(family), true);
        verdict(list, ACCEPT);
    });
    rule(&|list| {
        load_key(list, family);
        map_lookup(list, key, &relayed_map_name(family));
        relay(list, interface);
    });
    rule(&|list| {
        load_destination(list, family);
        map_lookup(list, REGISTER, &unlisted_map_name(family));
        relay(list, interface);
    });
}

/// Appends the rules for a previous holder's packets to clients on this node. Their source is now a local address,
/// which the kernel and firewalls accept only from the loopback interface.
fn append_replies(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, family: IpFamily) {
    let mut rule = |find_holder: Fill<'_>| {
        family_rule(table, batch, chain, family, &|list| {
            match_tcp(list);
            find_holder(list);
            match_local_source(list);
            write_link(list, VALUE_REGISTER, SOURCE_MAC, MAC.length);
            load(list, &[0; 6]);
            write_link(list, REGISTER, DESTINATION_MAC, MAC.length);
            load(list, &LOOPBACK_INDEX.to_ne_bytes());
            forward(list);
        });
    };

    rule(&|list| {
        load_reply_key(list, family);
        map_lookup(list, FIRST_WORD_REGISTER, &relayed_map_name(family));
    });
    rule(&|list| {
        load_source(list, family);
        map_lookup(list, REGISTER, &unlisted_map_name(family));
        match_flags(list, ACK, ACK);
    });
}

/// Appends the chain for packets from clients on this node, which the kernel routes to the loopback interface once
/// this node has the VIPs.
fn append_loopback(table: &Table<'_>, batch: &mut MessageBuffer, interfaces: &[RelayInterface]) {
    const CHAIN: &str = "local";
    table.chain(batch, CHAIN, 0, PRIORITY, LOOPBACK);
    let mut rule = |family: IpFamily, fill: Fill<'_>| {
        table.rule(batch, CHAIN, |list| {
            meta(list, PROTOCOL);
            equals(list, &family.protocol().to_be_bytes());
            fill(list);
        });
    };

    for family in FAMILIES {
        // A connection from a VIP has both ends on this node.
        for interface in interfaces {
            rule(family, &|list| {
                load_source(list, family);
                lookup(list, REGISTER, &vip_set_name(family, interface.index), true);
                verdict(list, ACCEPT);
            });
        }
        for (number, interface) in interfaces.iter().enumerate() {
            rule(family, &|list| {
                match_destination(list, family, &vip_set_name(family, interface.index));
                match_tcp(list);
                goto(list, &tcp_chain(number));
            });
        }
    }
}

/// Appends the rules that relay QUIC packets by their port and the start of their destination connection ID.
fn append_quic(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, interface: &RelayInterface) {
    const UDP_HEADER: u32 = 8;
    // The positions of the connection ID in a short and in a long header (RFC 8999, section 5).
    for offset in [1, 6] {
        table.rule(batch, chain, |list| {
            assume_ethernet(list);
            meta(list, TRANSPORT);
            equals(list, &[UDP]);
            // The mark is loaded only to give the register a 32-bit type. The connection ID then overwrites it.
            meta_into(list, FIRST_WORD_REGISTER + 1, MARK);
            overlay(list, FIRST_WORD_REGISTER + 1, UDP_HEADER + offset, 4);
            payload(list, FIRST_WORD_REGISTER, TRANSPORT_HEADER, 2, 2);
            map_lookup(list, FIRST_WORD_REGISTER, &quic_map_name(interface.index));
            relay(list, interface);
        });
    }
}

/// Appends expressions that forward the packet to the MAC address returned by a map lookup.
fn relay(list: &mut MessageBuffer, interface: &RelayInterface) {
    write_link(list, VALUE_REGISTER, DESTINATION_MAC, MAC.length);
    load(list, &interface.mac);
    write_link(list, REGISTER, SOURCE_MAC, MAC.length);
    load(list, &interface.index.to_ne_bytes());
    forward(list);
}

/// Like [`load_key`], but loads the addresses and ports of the outgoing packet that an ICMP error quotes, starting at
/// [`QUOTED_KEY`]. Linux sends TCP without IP options or extension headers, so the offsets are fixed.
fn load_quoted_key(list: &mut MessageBuffer, family: IpFamily) {
    const ICMP_HEADER: u32 = 8;
    let length = family.length();
    let destination = family.destination_offset();
    let source = destination - length;
    let ports = ICMP_HEADER + destination + length;

    // Each field with its register, the header field of its type, its offset and its length.
    let fields = [
        (0, (NETWORK_HEADER, source), ICMP_HEADER + destination, length),
        (length / 4, (TRANSPORT_HEADER, 0), ports + 2, 2),
        (length / 4 + 1, (NETWORK_HEADER, destination), ICMP_HEADER + source, length),
        (length / 2 + 1, (TRANSPORT_HEADER, 2), ports, 2),
    ];
    // Load the last field first, because `overlay` also overwrites the preceding register.
    for (register, (base, typed), offset, length) in fields.into_iter().rev() {
        payload(list, QUOTED_KEY + register, base, typed, length);
        overlay(list, QUOTED_KEY + register, offset, length);
    }
}
