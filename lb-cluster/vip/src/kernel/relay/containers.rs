//! The relay's `ip` and `ip6` tables, for clients that are routed through this node, such as containers.
//!
//! Their packets arrive on interfaces that come and go, and NAT may still change their source. These tables therefore
//! take them from the end of the input hook and send them to the loopback interface, where the `netdev` table relays
//! them. Each table has its own copy of that table's sets.
//!
//! A packet is relayed to the previous VIP holder if that node has *listed* its connection. Until the list is complete,
//! *unlisted* connections are relayed too, except for this node's *own*.

use super::encoding::{
    INPUT, LATE, LOOPBACK, duplicate, ip_chain, load_destination, load_key, match_destination,
    match_interface, match_syn, match_tcp,
};
use super::{
    OWN_TTL_MS, REUSED_PORT_TTL_MS, RelayInterface, own_set_name, relayed_map_name, unlisted_map_name,
};
use crate::kernel::netlink::MessageBuffer;
use crate::kernel::nftables::{
    ACCEPT, DROP, FIRST_WORD_REGISTER, IpFamily, Table, add_to_set, lookup, verdict,
};

const CHAIN: &str = "containers";

/// Appends the chain of the table for `family`.
pub(super) fn append(
    table: &Table<'_>,
    batch: &mut MessageBuffer,
    family: IpFamily,
    interfaces: &[RelayInterface],
) {
    ip_chain(table, batch, CHAIN, INPUT, LATE);
    // The `netdev` table already handles the packets from these interfaces.
    for name in interfaces.iter().map(|interface| interface.interface.as_str()).chain([LOOPBACK]) {
        table.rule(batch, CHAIN, |list| {
            match_interface(list, name);
            verdict(list, ACCEPT);
        });
    }

    let mut rule = |fill: &dyn Fn(&mut MessageBuffer)| {
        table.rule(batch, CHAIN, |list| {
            match_tcp(list);
            fill(list);
        });
    };
    let match_connection = |list: &mut MessageBuffer, set: &str| {
        load_key(list, family);
        lookup(list, FIRST_WORD_REGISTER, set, true);
    };
    let match_unlisted =
        |list: &mut MessageBuffer| match_destination(list, family, &unlisted_map_name(family));
    let match_listed = |list: &mut MessageBuffer| match_connection(list, &relayed_map_name(family));
    // Each condition for relaying, with the time for which a new connection that meets it is exempt.
    type Condition<'a> = &'a dyn Fn(&mut MessageBuffer);
    let conditions: [(Condition<'_>, u64); 2] =
        [(&match_listed, REUSED_PORT_TTL_MS), (&match_unlisted, OWN_TTL_MS)];

    // New connections stay on this node.
    for (condition, millis) in conditions {
        rule(&|list| {
            match_syn(list);
            condition(list);
            load_key(list, family);
            add_to_set(list, &own_set_name(family), millis);
            verdict(list, ACCEPT);
        });
    }
    rule(&|list| {
        match_connection(list, &own_set_name(family));
        verdict(list, ACCEPT);
    });

    // The other packets go to the loopback interface, from which they are relayed.
    for (condition, _) in conditions {
        rule(&|list| {
            condition(list);
            load_destination(list, family);
            duplicate(list);
            verdict(list, DROP);
        });
    }
}
