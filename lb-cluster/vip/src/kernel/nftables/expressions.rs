//! Encodes the expressions of nftables rules.
//!
//! A rule is a `list` of expressions, which the kernel evaluates in order until one does not match. They pass values
//! through registers. For example, `meta(list, TRANSPORT)`, `equals(list, &[TCP])` and `verdict(list, DROP)` together
//! encode `meta l4proto tcp drop`.

use super::{
    EQUAL, FIRST_WORD_REGISTER, ICMPV6, IpFamily, LINK_HEADER, NETWORK_HEADER, PROTOCOL, REGISTER, TIME,
    TIME_TYPE, TRANSPORT, TRANSPORT_HEADER, VALUE_REGISTER, VERDICT, nfta, put_data, wall_clock,
};
use crate::kernel::netlink::MessageBuffer;
use std::time::Duration;

pub(in crate::kernel) fn expression(
    list: &mut MessageBuffer,
    name: &str,
    fill: impl FnOnce(&mut MessageBuffer),
) {
    list.nest(nfta::LIST_ELEM, |element| {
        element.text(nfta::EXPR_NAME, name).nest(nfta::EXPR_DATA, fill);
    });
}

/// Appends an expression that loads the packet metadata `key` into the nftables register `REGISTER`.
pub(in crate::kernel) fn meta(list: &mut MessageBuffer, key: u32) {
    expression(list, "meta", |data| {
        data.number(nfta::META_DREG, REGISTER).number(nfta::META_KEY, key);
    });
}

/// Appends a match that requires the nftables register `REGISTER` to equal `value`.
pub(in crate::kernel) fn equals(list: &mut MessageBuffer, value: &[u8]) {
    compare(list, REGISTER, EQUAL, value);
}

/// Appends a match that compares `register` with `value`.
pub(in crate::kernel) fn compare(list: &mut MessageBuffer, register: u32, operator: u32, value: &[u8]) {
    expression(list, "cmp", |data| {
        data.number(nfta::CMP_SREG, register).number(nfta::CMP_OP, operator);
        put_data(data, nfta::CMP_DATA, value);
    });
}

/// Appends a match that requires the wall clock to have advanced by less than `time` from now.
pub(in crate::kernel) fn match_time_within(list: &mut MessageBuffer, time: Duration) {
    match_time_before(list, wall_clock() + time);
}

/// Appends a match that requires the [`wall_clock`] to be before `deadline`.
pub(in crate::kernel) fn match_time_before(list: &mut MessageBuffer, deadline: Duration) {
    const TO_BIG_ENDIAN: u32 = 1;
    const LESS: u32 = 2;
    meta(list, TIME);
    expression(list, "byteorder", |data| {
        data.number(nfta::BYTEORDER_SREG, REGISTER)
            .number(nfta::BYTEORDER_DREG, REGISTER)
            .number(nfta::BYTEORDER_OP, TO_BIG_ENDIAN)
            .number(nfta::BYTEORDER_LEN, TIME_TYPE.length)
            .number(nfta::BYTEORDER_SIZE, TIME_TYPE.length);
    });
    let nanos = u64::try_from(deadline.as_nanos()).unwrap_or(u64::MAX);
    compare(list, REGISTER, LESS, &nanos.to_be_bytes());
}

/// Appends an expression that masks the register's first byte with `bits`.
pub(in crate::kernel) fn mask(list: &mut MessageBuffer, bits: u8) {
    bitwise(list, &[bits], &[0]);
}

/// Appends an expression that sets `bits` in the register's 64-bit number.
pub(in crate::kernel) fn set_bits(list: &mut MessageBuffer, bits: u64) {
    bitwise(list, &(!bits).to_ne_bytes(), &bits.to_ne_bytes());
}

/// Appends an expression that replaces the start of [`REGISTER`] with `(value & keep) ^ flip`.
pub(in crate::kernel) fn bitwise(list: &mut MessageBuffer, keep: &[u8], flip: &[u8]) {
    expression(list, "bitwise", |data| {
        data.number(nfta::BITWISE_SREG, REGISTER)
            .number(nfta::BITWISE_DREG, REGISTER)
            .number(nfta::BITWISE_LEN, keep.len() as u32);
        put_data(data, nfta::BITWISE_MASK, keep);
        put_data(data, nfta::BITWISE_XOR, flip);
    });
}

/// Appends the attributes with which a `payload` expression selects a header field.
fn select_field(data: &mut MessageBuffer, base: u32, offset: u32, length: u32) {
    data.number(nfta::PAYLOAD_BASE, base)
        .number(nfta::PAYLOAD_OFFSET, offset)
        .number(nfta::PAYLOAD_LEN, length);
}

/// Appends an expression that loads a header field into `register`.
pub(in crate::kernel) fn payload(
    list: &mut MessageBuffer,
    register: u32,
    base: u32,
    offset: u32,
    length: u32,
) {
    expression(list, "payload", |data| {
        data.number(nfta::PAYLOAD_DREG, register);
        select_field(data, base, offset, length);
    });
}

/// Appends an expression that copies bytes from `register` into the Ethernet header.
pub(in crate::kernel) fn write_link(list: &mut MessageBuffer, register: u32, offset: u32, length: u32) {
    expression(list, "payload", |data| {
        select_field(data, LINK_HEADER, offset, length);
        data.number(nfta::PAYLOAD_SREG, register);
    });
}

/// Appends an expression that copies [`REGISTER`] into a network header without a checksum.
pub(in crate::kernel) fn write_network(list: &mut MessageBuffer, offset: u32, length: u32) {
    expression(list, "payload", |data| {
        select_field(data, NETWORK_HEADER, offset, length);
        data.number(nfta::PAYLOAD_SREG, REGISTER);
    });
}

/// Appends an expression that copies [`REGISTER`] into an ICMPv6 message and corrects its checksum.
pub(in crate::kernel) fn write_icmpv6(list: &mut MessageBuffer, offset: u32, length: u32) {
    const INTERNET_CHECKSUM: u32 = 1;
    const CHECKSUM_OFFSET: u32 = 2;
    expression(list, "payload", |data| {
        select_field(data, TRANSPORT_HEADER, offset, length);
        data.number(nfta::PAYLOAD_SREG, REGISTER)
            .number(nfta::PAYLOAD_CSUM_TYPE, INTERNET_CHECKSUM)
            .number(nfta::PAYLOAD_CSUM_OFFSET, CHECKSUM_OFFSET);
    });
}

/// Appends expressions that treat the frame as addressed to this host, whatever its destination MAC address.
pub(in crate::kernel) fn deliver_locally(list: &mut MessageBuffer) {
    const PACKET_TYPE: u32 = 19;
    const HOST: u8 = 0;
    load(list, &[HOST]);
    expression(list, "meta", |data| {
        data.number(nfta::META_KEY, PACKET_TYPE).number(nfta::META_SREG, REGISTER);
    });
}

/// Appends an expression that copies [`VALUE_REGISTER`] into the IPv6 source address and corrects
/// the transport checksum.
pub(in crate::kernel) fn write_ipv6_source(list: &mut MessageBuffer) {
    /// `NFT_PAYLOAD_L4CSUM_PSEUDOHDR`: the rewritten bytes are part of the pseudo-header, so the transport
    /// checksum must be updated.
    const PSEUDO_HEADER: u32 = 1;
    const SOURCE_OFFSET: u32 = 8;
    expression(list, "payload", |data| {
        select_field(data, NETWORK_HEADER, SOURCE_OFFSET, IpFamily::V6.length());
        data.number(nfta::PAYLOAD_SREG, VALUE_REGISTER).number(nfta::PAYLOAD_CSUM_FLAGS, PSEUDO_HEADER);
    });
}

/// Appends matches for the ICMP message that reports a packet as too big for the path.
pub(in crate::kernel) fn match_packet_too_big(list: &mut MessageBuffer, family: IpFamily) {
    // "Fragmentation needed" (RFC 1191) and "packet too big" (RFC 4443).
    let (protocol, type_and_code) = if family == IpFamily::V4 { (1, [3, 4]) } else { (ICMPV6, [2, 0]) };
    meta(list, PROTOCOL);
    equals(list, &family.protocol().to_be_bytes());
    meta(list, TRANSPORT);
    equals(list, &[protocol]);
    payload(list, REGISTER, TRANSPORT_HEADER, 0, 2);
    equals(list, &type_and_code);
}

/// Appends an expression that loads the constant `value` into the nftables register `REGISTER`.
pub(in crate::kernel) fn load(list: &mut MessageBuffer, value: &[u8]) {
    expression(list, "immediate", |data| {
        data.number(nfta::IMMEDIATE_DREG, REGISTER);
        put_data(data, nfta::IMMEDIATE_DATA, value);
    });
}

/// Appends a match that requires the key starting at `register` to be in `set`, or absent from it
/// if `is_member` is false.
pub(in crate::kernel) fn lookup(list: &mut MessageBuffer, register: u32, set: &str, is_member: bool) {
    const INVERT: u32 = 1;
    let flags = if is_member { 0 } else { INVERT };
    expression(list, "lookup", |data| {
        data.text(nfta::LOOKUP_SET, set)
            .number(nfta::LOOKUP_SREG, register)
            .number(nfta::LOOKUP_FLAGS, flags);
    });
}

/// Appends a map lookup of the key starting at `register`. The rule continues only on a hit, with
/// the result in [`VALUE_REGISTER`].
pub(in crate::kernel) fn map_lookup(list: &mut MessageBuffer, register: u32, set: &str) {
    expression(list, "lookup", |data| {
        data.text(nfta::LOOKUP_SET, set)
            .number(nfta::LOOKUP_SREG, register)
            .number(nfta::LOOKUP_DREG, VALUE_REGISTER);
    });
}

/// Appends an expression that adds the key starting at [`FIRST_WORD_REGISTER`] to `set`, with a timeout of
/// `millis`.
pub(in crate::kernel) fn add_to_set(list: &mut MessageBuffer, set: &str, millis: u64) {
    const UPDATE: u32 = 1;
    expression(list, "dynset", |data| {
        data.text(nfta::DYNSET_SET_NAME, set)
            .number(nfta::DYNSET_OP, UPDATE)
            .number(nfta::DYNSET_SREG_KEY, FIRST_WORD_REGISTER)
            .put(nfta::DYNSET_TIMEOUT, &millis.to_be_bytes());
    });
}

/// Appends an expression that forwards the packet through the interface whose index is in the nftables
/// register `REGISTER`.
pub(in crate::kernel) fn forward(list: &mut MessageBuffer) {
    expression(list, "fwd", |data| {
        data.number(nfta::FWD_SREG_DEV, REGISTER);
    });
}

/// Appends a jump to `chain`. If that chain reaches no verdict, evaluation continues with the next rule.
pub(in crate::kernel) fn jump(list: &mut MessageBuffer, chain: &str) {
    const JUMP: u32 = -3_i32 as u32;
    verdict_with_target(list, JUMP, Some(chain));
}

/// Appends a verdict, which ends evaluation of the chain.
pub(in crate::kernel) fn verdict(list: &mut MessageBuffer, code: u32) {
    verdict_with_target(list, code, None);
}

pub(in crate::kernel) fn verdict_with_target(list: &mut MessageBuffer, code: u32, chain: Option<&str>) {
    expression(list, "immediate", |data| {
        data.number(nfta::IMMEDIATE_DREG, VERDICT).nest(nfta::IMMEDIATE_DATA, |value| {
            value.nest(nfta::DATA_VERDICT, |verdict| {
                verdict.number(nfta::VERDICT_CODE, code);
                if let Some(chain) = chain {
                    verdict.text(nfta::VERDICT_CHAIN, chain);
                }
            });
        });
    });
}
