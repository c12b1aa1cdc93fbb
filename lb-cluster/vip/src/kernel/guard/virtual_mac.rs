//! The guard's rules for a virtual MAC address.
//!
//! ARP and neighbour discovery name that address, and the holder accepts frames to it. Unlike a macvlan device,
//! the rules stop applying when the lease ends, even if lb is dead.

use super::VIRTUAL_MAC;
use super::rules::{ADVERTISEMENT, ARP_SENDER, SOLICITATION, icmp};
use crate::kernel::frames::Mac;
use crate::kernel::netlink::MessageBuffer;
use crate::kernel::nftables::{
    Hook, LINK_HEADER, REGISTER, TRANSPORT_HEADER, Table, equals, jump, load, payload, write_icmpv6,
    write_link, write_network,
};

/// Offset of the first option in a neighbour solicitation or advertisement.
const FIRST_OPTION: u32 = 24;
/// Offset of the sender's hardware address in an ARP packet.
const ARP_SENDER_MAC: u32 = 8;

/// Returns the name, without the IP version, of the sets of the VIPs that have `mac`.
pub(super) fn set_name(mac: Mac) -> String {
    format!("mac_{}_", mac.map(|byte| format!("{byte:02x}")).concat())
}

pub(super) fn ingress(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, mac: Mac) {
    table.rule(batch, chain, |list| {
        payload(list, REGISTER, LINK_HEADER, 0, 6);
        equals(list, &mac);
        jump(list, VIRTUAL_MAC);
    });
}

/// Appends the rules that put `mac` into outgoing messages. `chain` must run only during the lease.
pub(super) fn egress(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, mac: Mac, hook: Hook) {
    // Each with the type of its link-layer address option (RFC 4861, section 4.6.1).
    let messages = [(ARP_SENDER, None), (icmp(SOLICITATION), Some(1)), (icmp(ADVERTISEMENT), Some(2))];
    for (message, option) in messages.into_iter().filter(|(message, _)| message.occurs_at(hook)) {
        table.rule(batch, chain, |list| {
            message.require(list, hook, &set_name(mac));
            // The output hooks cannot reach the Ethernet header. Switches then learn from lb's announcements alone.
            if hook == Hook::Egress {
                load(list, &mac);
                write_link(list, REGISTER, 6, 6);
            }

            let Some(option) = option else {
                load(list, &mac);
                write_network(list, ARP_SENDER_MAC, 6);
                return;
            };
            payload(list, REGISTER, TRANSPORT_HEADER, FIRST_OPTION, 2);
            equals(list, &[option, 1]);
            load(list, &mac);
            write_icmpv6(list, FIRST_OPTION + 2, 6);
        });
    }
}
