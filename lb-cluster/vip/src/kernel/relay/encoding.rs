//! Encodes the nftables messages and expressions for the tables that keep connections alive when a VIP moves.
//!
//! A `batch` is a netlink transaction, and a `list` holds the expressions of one rule. Expressions pass values in
//! registers: a `load_*` function fills registers, and a `match_*` function ends the rule unless the packet matches.

use crate::kernel::netlink::{Message, MessageBuffer, attributes};
use crate::kernel::nftables::{
    ACCEPT, ACKNOWLEDGE, CREATE, EQUAL, FIRST_WORD_REGISTER, INET, IpFamily, NETWORK_HEADER, REGISTER,
    SUBSYSTEM, TCP, TRANSPORT, TRANSPORT_HEADER, Table, batch, bitwise, compare, equals, expression,
    in_family, load, lookup, mask, meta, msg_type, nfta, payload, request, verdict_with_target,
};

/// Netfilter hooks of the IP families.
pub(in crate::kernel) const PREROUTING: u32 = 0;
pub(in crate::kernel) const INPUT: u32 = 1;
pub(super) const OUTPUT: u32 = 3;
/// Hook priority ahead of the usual firewall chains.
pub(in crate::kernel) const EARLY: u32 = -2000_i32 as u32;
/// Hook priority after the usual firewall and NAT chains.
pub(in crate::kernel) const LATE: u32 = 2000;

pub(in crate::kernel) const LOOPBACK: &str = "lo";
pub(super) const LOOPBACK_INDEX: u32 = 1;

/// Meta key for the packet mark.
pub(super) const MARK: u32 = 3;

pub(in crate::kernel) const SYN: u8 = 2;
pub(in crate::kernel) const ACK: u8 = 16;

/// Returns the `NFPROTO` number of an IP family.
pub(in crate::kernel) fn family_number(family: IpFamily) -> u8 {
    if family == IpFamily::V4 { 2 } else { 10 }
}

/// Appends the messages that delete `table` if it exists.
pub(super) fn delete_table(table: &Table<'_>, batch: &mut MessageBuffer) {
    // Deleting a missing table would fail the whole batch, so create it first.
    table.table_message(batch, msg_type::NEW_TABLE, CREATE);
    table.table_message(batch, msg_type::DELETE_TABLE, 0);
}

/// Builds a batch with the messages of `fill` for the `inet` table `name`.
pub(in crate::kernel) fn change_inet_table(
    name: &str,
    fill: impl FnOnce(&Table<'_>, &mut MessageBuffer),
) -> Vec<u8> {
    let table = Table { name };
    batch(|batch| {
        in_family(batch, INET, |batch| {
            fill(&table, batch);
            // This message changes nothing. It requests the one acknowledgement of the batch.
            table.table_message(batch, msg_type::NEW_TABLE, CREATE | ACKNOWLEDGE);
        });
    })
}

/// Like [`change_inet_table`], starting from an empty table.
pub(in crate::kernel) fn replace_inet_table(
    name: &str,
    fill: impl FnOnce(&Table<'_>, &mut MessageBuffer),
) -> Vec<u8> {
    change_inet_table(name, |table, batch| {
        delete_table(table, batch);
        table.table_message(batch, msg_type::NEW_TABLE, CREATE);
        fill(table, batch);
    })
}

/// Builds a batch that deletes the `inet` table `name` if it exists.
pub(in crate::kernel) fn delete_inet_table(name: &str) -> Vec<u8> {
    let table = Table { name };
    batch(|batch| {
        in_family(batch, INET, |batch| {
            table.table_message(batch, msg_type::NEW_TABLE, CREATE);
            table.table_message(batch, msg_type::DELETE_TABLE, ACKNOWLEDGE);
        });
    })
}

/// Appends a match for one IP version in an `inet` table.
pub(in crate::kernel) fn match_family(list: &mut MessageBuffer, family: IpFamily) {
    const FAMILY: u32 = 15;
    meta(list, FAMILY);
    equals(list, &[family_number(family)]);
}

/// Returns whether `event` requires the table `name`, of any family, to be replaced or deleted. A table that
/// is not installed gains rules when a saved ruleset is restored.
pub(super) fn needs_repair(event: &Message<'_>, name: &str, is_installed: bool) -> bool {
    let kind = event.kind & 0xff;
    // Port 0 is the kernel itself, which adds and expires the elements of dynamic sets.
    let is_timeout = event.port == 0 && matches!(kind, msg_type::NEW_ELEMENT | msg_type::DELETE_ELEMENT);
    let is_relevant = if is_installed { !is_timeout } else { kind == msg_type::NEW_RULE };
    // In every message type but `NEW_GENERATION`, attribute 1 is the table name.
    let table = attributes(event.body.get(4..).unwrap_or_default()).find(|(kind, _)| *kind == 1);
    event.kind >> 8 == SUBSYSTEM
        && is_relevant
        && table.is_some_and(|(_, table)| table.strip_suffix(&[0]) == Some(name.as_bytes()))
}

/// Appends a chain at an IP hook. At [`OUTPUT`], a changed mark makes the kernel route the packet again.
pub(in crate::kernel) fn ip_chain(
    table: &Table<'_>,
    batch: &mut MessageBuffer,
    name: &str,
    hook: u32,
    priority: u32,
) {
    request(batch, msg_type::NEW_CHAIN, CREATE, |body| {
        body.text(nfta::CHAIN_TABLE, table.name).text(nfta::CHAIN_NAME, name);
        body.nest(nfta::CHAIN_HOOK, |data| {
            data.number(nfta::HOOK_HOOKNUM, hook).number(nfta::HOOK_PRIORITY, priority);
        });
        let chain_type = if hook == OUTPUT { "route" } else { "filter" };
        body.number(nfta::CHAIN_POLICY, ACCEPT).text(nfta::CHAIN_TYPE, chain_type);
    });
}

/// Appends a verdict that continues in `chain` and does not return.
pub(super) fn goto(list: &mut MessageBuffer, chain: &str) {
    const GOTO: u32 = -4_i32 as u32;
    verdict_with_target(list, GOTO, Some(chain));
}

pub(super) fn match_interface(list: &mut MessageBuffer, name: &str) {
    const INPUT_NAME: u32 = 6;
    let mut padded = name.as_bytes().to_vec();
    padded.resize(libc::IFNAMSIZ, 0);
    meta(list, INPUT_NAME);
    equals(list, &padded);
}

pub(in crate::kernel) fn match_tcp(list: &mut MessageBuffer) {
    meta(list, TRANSPORT);
    equals(list, &[TCP]);
}

/// Appends a match for TCP segments that have exactly `flags` among the flags `among`.
pub(in crate::kernel) fn match_flags(list: &mut MessageBuffer, flags: u8, among: u8) {
    const FLAGS_OFFSET: u32 = 13;
    payload(list, REGISTER, TRANSPORT_HEADER, FLAGS_OFFSET, 1);
    mask(list, among);
    equals(list, &[flags]);
}

/// Appends a match for the first segment of a TCP connection.
pub(super) fn match_syn(list: &mut MessageBuffer) {
    match_flags(list, SYN, SYN | ACK);
}

pub(in crate::kernel) fn load_source(list: &mut MessageBuffer, family: IpFamily) {
    payload(list, REGISTER, NETWORK_HEADER, family.destination_offset() - family.length(), family.length());
}

pub(in crate::kernel) fn load_destination(list: &mut MessageBuffer, family: IpFamily) {
    payload(list, REGISTER, NETWORK_HEADER, family.destination_offset(), family.length());
}

pub(super) fn match_destination(list: &mut MessageBuffer, family: IpFamily, set: &str) {
    load_destination(list, family);
    lookup(list, REGISTER, set, true);
}

/// Appends a match for packets whose source is an address of this host.
pub(super) fn match_local_source(list: &mut MessageBuffer) {
    const ADDRESS_TYPE: u32 = 3;
    const OF_SOURCE: u32 = 1;
    expression(list, "fib", |data| {
        data.number(nfta::FIB_DREG, REGISTER)
            .number(nfta::FIB_RESULT, ADDRESS_TYPE)
            .number(nfta::FIB_FLAGS, OF_SOURCE);
    });
    equals(list, &u32::from(libc::RTN_LOCAL).to_ne_bytes());
}

/// Appends expressions that load the addresses and ports of a client's packet into registers, in the layout of
/// [`super::key`]. Each port is padded to its own 4-byte register.
pub(in crate::kernel) fn load_key(list: &mut MessageBuffer, family: IpFamily) {
    load_endpoints(
        list,
        family,
        [(family.destination_offset() - family.length(), 0), (family.destination_offset(), 2)],
    );
}

/// Like [`load_key`], for a packet to the client.
pub(in crate::kernel) fn load_reply_key(list: &mut MessageBuffer, family: IpFamily) {
    load_endpoints(
        list,
        family,
        [(family.destination_offset(), 2), (family.destination_offset() - family.length(), 0)],
    );
}

/// Loads two endpoints. `offsets` has the positions of each one's address and port in their headers.
fn load_endpoints(list: &mut MessageBuffer, family: IpFamily, offsets: [(u32, u32); 2]) {
    let words = family.length() / 4;
    for (register, (address, port)) in [0, words + 1].into_iter().zip(offsets) {
        payload(list, FIRST_WORD_REGISTER + register, NETWORK_HEADER, address, family.length());
        payload(list, FIRST_WORD_REGISTER + register + words, TRANSPORT_HEADER, port, 2);
    }
}

/// Appends an expression that loads the metadata `key` into `register`.
pub(super) fn meta_into(list: &mut MessageBuffer, register: u32, key: u32) {
    expression(list, "meta", |data| {
        data.number(nfta::META_DREG, register).number(nfta::META_KEY, key);
    });
}

/// Appends an expression that replaces the value in `register` with bytes after the start of the transport header.
/// It also overwrites the register before it.
///
/// This keeps a saved ruleset loadable. `nft` rejects its own listing of a lookup whose key is raw bytes, because they
/// lack the set's type. The caller therefore first loads a field of the right type into `register`. `nft` tracks a load
/// only by its first register, so it misses this overwrite and keeps listing the typed field.
pub(super) fn overlay(list: &mut MessageBuffer, register: u32, offset: u32, length: u32) {
    payload(list, register - 1, TRANSPORT_HEADER, offset - 4, length + 4);
}

/// Appends a match that is always true, and that `nft` reads as a test for an Ethernet interface. Without one, it lists
/// MAC addresses in a form that it cannot load. A real test would fail on the loopback interface, so the value is
/// replaced as in [`overlay`].
pub(super) fn assume_ethernet(list: &mut MessageBuffer) {
    const INPUT_TYPE: u32 = 8;
    let ethernet = libc::ARPHRD_ETHER.to_ne_bytes();
    meta_into(list, FIRST_WORD_REGISTER + 1, INPUT_TYPE);
    load(list, &[&[0; 4][..], &ethernet, &[0; 2]].concat());
    compare(list, FIRST_WORD_REGISTER + 1, EQUAL, &ethernet);
}

/// Appends expressions that load `mark & keep ^ flip` into [`REGISTER`].
pub(super) fn load_mark(list: &mut MessageBuffer, keep: u32, flip: u32) {
    meta(list, MARK);
    bitwise(list, &keep.to_ne_bytes(), &flip.to_ne_bytes());
}

/// Appends expressions that set or clear `bit` in the packet mark.
pub(super) fn change_mark(list: &mut MessageBuffer, bit: u32, is_set: bool) {
    load_mark(list, !bit, if is_set { bit } else { 0 });
    expression(list, "meta", |data| {
        data.number(nfta::META_KEY, MARK).number(nfta::META_SREG, REGISTER);
    });
}

/// Appends an expression that adds the key starting at [`FIRST_WORD_REGISTER`] to `set` without a timeout, or deletes it.
pub(super) fn change_set(list: &mut MessageBuffer, set: &str, adds: bool) {
    const ADD: u32 = 0;
    const DELETE: u32 = 2;
    let operation = if adds { ADD } else { DELETE };
    expression(list, "dynset", |data| {
        data.text(nfta::DYNSET_SET_NAME, set)
            .number(nfta::DYNSET_OP, operation)
            .number(nfta::DYNSET_SREG_KEY, FIRST_WORD_REGISTER);
    });
}

/// Appends an expression that sends a copy of the packet to the address in [`REGISTER`].
pub(super) fn duplicate(list: &mut MessageBuffer) {
    expression(list, "dup", |data| {
        data.number(nfta::DUP_SREG_ADDR, REGISTER);
    });
}
