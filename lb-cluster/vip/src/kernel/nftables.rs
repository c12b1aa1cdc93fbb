//! Encodes netlink batches for nftables. Tables are of the `netdev` family, except within [`in_family`].
//!
//! This file has the kernel's constants and the framing of a batch. `table` encodes the messages in a batch, and
//! `expressions` the contents of a rule.

mod expressions;
pub(super) mod nfta;
mod table;

pub(super) use expressions::*;
pub(super) use table::{ElementChange, Set, Table};

use super::netlink::{Message, MessageBuffer, attributes};
use std::net::IpAddr;
use std::time::Duration;

/// Maximum number of set elements per message, because attribute lengths are 16-bit.
pub(super) const ELEMENTS_PER_MESSAGE: usize = 500;

/// nfnetlink subsystem ID of nftables (`NFNL_SUBSYS_NFTABLES`).
pub(super) const SUBSYSTEM: u16 = 10;
/// `NFPROTO_NETDEV`, the family of tables whose chains attach to interfaces.
pub(super) const NETDEV: u8 = 5;
/// `NFPROTO_INET`, the family of tables for IPv4 and IPv6.
pub(super) const INET: u8 = 1;
/// `NFPROTO_ARP`.
pub(super) const ARP_FAMILY: u8 = 3;

/// Netfilter hook of a base chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    Ingress,
    /// The `egress` hook of the `netdev` family, which needs Linux 5.16.
    Egress,
    /// The `output` hook of the `inet` family.
    IpOutput,
    /// The `output` hook of the `arp` family.
    ArpOutput,
}

impl Hook {
    pub(super) fn number(self) -> u32 {
        match self {
            Self::Ingress => 0,
            Self::Egress | Self::ArpOutput => 1,
            Self::IpOutput => 3,
        }
    }
}

/// nftables message types.
pub(super) mod msg_type {
    pub(super) const BATCH_BEGIN: u16 = 0x10;
    pub(super) const BATCH_END: u16 = 0x11;
    pub(in super::super) const NEW_TABLE: u16 = 0;
    pub(in super::super) const DELETE_TABLE: u16 = 2;
    pub(in super::super) const NEW_CHAIN: u16 = 3;
    pub(in super::super) const NEW_RULE: u16 = 6;
    pub(super) const DELETE_RULE: u16 = 8;
    pub(super) const NEW_SET: u16 = 9;
    pub(in super::super) const NEW_ELEMENT: u16 = 12;
    pub(super) const GET_ELEMENT: u16 = 13;
    pub(in super::super) const DELETE_ELEMENT: u16 = 14;
    pub(in super::super) const NEW_GENERATION: u16 = 15;
}

const REQUEST: u16 = 1;
pub(super) const ACKNOWLEDGE: u16 = 4;
const DUMP: u16 = 0x300;
pub(super) const CREATE: u16 = 0x400;
const APPEND: u16 = 0x800;

/// `NFT_SET_MAP`: the set's elements have values.
const MAP: u32 = 8;
/// `NFT_SET_TIMEOUT`: the set's elements may expire.
pub(super) const TIMEOUT: u32 = 0x10;
/// `NFT_SET_EVAL`: rules may add elements to the set.
pub(super) const DYNAMIC: u32 = 0x20;

/// `NFT_REG_1`, the 16-byte register for single values. It overlaps the four 4-byte registers
/// starting at [`FIRST_WORD_REGISTER`].
pub(super) const REGISTER: u32 = 1;
/// `NFT_REG32_00`, the first of the consecutive 4-byte registers.
pub(super) const FIRST_WORD_REGISTER: u32 = 8;
/// `NFT_REG_4`, the 16-byte register that receives the result of a map lookup. It never overlaps the lookup
/// key, because every key fits into the three registers before it.
pub(super) const VALUE_REGISTER: u32 = 4;
const VERDICT: u32 = 0;

pub(super) const DROP: u32 = 0;
pub(super) const ACCEPT: u32 = 1;

/// Payload bases: offsets count from the link, network or transport header.
pub(super) const LINK_HEADER: u32 = 0;
pub(super) const NETWORK_HEADER: u32 = 1;
pub(super) const TRANSPORT_HEADER: u32 = 2;

/// Meta key for the packet's EtherType.
pub(super) const PROTOCOL: u32 = 1;
/// Meta key for the index of the outgoing interface.
pub(super) const OUTPUT_INTERFACE: u32 = 5;
/// Meta key for the packet's transport protocol.
pub(super) const TRANSPORT: u32 = 16;
/// Meta key for the wall clock, in nanoseconds since the Unix epoch.
pub(super) const TIME: u32 = 30;

/// The type of a set's keys or values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DataType {
    /// The number by which `nft(8)` selects the notation.
    pub(super) id: u32,
    /// Length in bytes.
    pub(super) length: u32,
}

/// The type of [`TIME`].
pub(super) const TIME_TYPE: DataType = DataType { id: 43, length: 8 };
pub(super) const MARK_TYPE: DataType = DataType { id: 19, length: 4 };
pub(super) const PORT_TYPE: DataType = DataType { id: 13, length: 2 };

impl DataType {
    /// Returns the type of a concatenation, in which each part is padded to a 4-byte register.
    pub(super) const fn followed_by(self, next: Self) -> Self {
        const BITS_PER_ID: u32 = 6;
        Self {
            id: self.id << BITS_PER_ID | next.id,
            length: self.length.next_multiple_of(4) + next.length.next_multiple_of(4),
        }
    }
}

/// `NFT_CMP_EQ`.
pub(super) const EQUAL: u32 = 0;
/// `NFT_CMP_GTE`.
pub(super) const AT_LEAST: u32 = 5;

pub(super) const TCP: u8 = 6;
pub(super) const UDP: u8 = 17;
pub(super) const ICMPV6: u8 = 58;

pub(super) const IPV4: u16 = 0x0800;
pub(super) const IPV6: u16 = 0x86dd;

/// IP address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    pub(super) fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Returns the length of an address in bytes.
    pub(super) fn length(self) -> u32 {
        if self == Self::V4 { 4 } else { 16 }
    }

    pub(super) fn address_type(self) -> DataType {
        let id = if self == Self::V4 { 7 } else { 8 };
        DataType { id, length: self.length() }
    }

    pub(super) fn protocol(self) -> u16 {
        if self == Self::V4 { IPV4 } else { IPV6 }
    }

    /// Returns the offset of the destination address in the IP header. The source precedes it.
    pub(super) fn destination_offset(self) -> u32 {
        if self == Self::V4 { 16 } else { 24 }
    }

    pub(super) fn version(self) -> u8 {
        if self == Self::V4 { 4 } else { 6 }
    }
}

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

/// Replaces the characters that `nft`, which prints a table's name without quotes, could not parse again.
pub(super) fn table_name(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !"_-./".contains(c), "-")
}

/// Returns whether `event` reports a change to `table` of `family` by a netlink socket other than `port`.
pub(super) fn changes_table_in(event: &Message<'_>, family: u8, table: &str, port: u32) -> bool {
    let subsystem = event.kind >> 8;
    let kind = event.kind & 0xff;
    let has_family = event.body.first() == Some(&family);
    if subsystem != SUBSYSTEM || !has_family || kind == msg_type::NEW_GENERATION {
        return false;
    }

    // Port 0 is the kernel, whose events about set elements are caused by their timeouts.
    let is_timeout = event.port == 0 && matches!(kind, msg_type::NEW_ELEMENT | msg_type::DELETE_ELEMENT);
    if event.port == port || is_timeout {
        return false;
    }

    // In every message type, attribute 1 is the table name.
    let name = attributes(event.body.get(4..).unwrap_or_default()).find(|(kind, _)| *kind == 1);
    name.is_some_and(|(_, name)| name.strip_suffix(&[0]) == Some(table.as_bytes()))
}

/// Builds a batch, which the kernel applies atomically.
pub(super) fn batch(fill: impl FnOnce(&mut MessageBuffer)) -> Vec<u8> {
    let mut bytes = MessageBuffer::default();
    // `nfgenmsg`, with the subsystem as its resource ID.
    let header = [0, 0, 0, SUBSYSTEM as u8];
    bytes.message(msg_type::BATCH_BEGIN, REQUEST, |body| body.0.extend_from_slice(&header));
    fill(&mut bytes);
    bytes.message(msg_type::BATCH_END, REQUEST, |body| body.0.extend_from_slice(&header));
    bytes.0
}

/// Appends the messages of `fill` for tables of `family`.
pub(super) fn in_family(batch: &mut MessageBuffer, family: u8, fill: impl FnOnce(&mut MessageBuffer)) {
    let start = batch.0.len();
    fill(batch);
    batch.set_families(start, family);
}

/// Appends a message of type `kind`, whose attributes `fill` writes.
pub(super) fn request(
    batch: &mut MessageBuffer,
    kind: u16,
    flags: u16,
    fill: impl FnOnce(&mut MessageBuffer),
) {
    batch.message(SUBSYSTEM << 8 | kind, REQUEST | flags, |body| {
        body.0.extend_from_slice(&[NETDEV, 0, 0, 0]);
        fill(body);
    });
}

/// Appends an attribute that contains a constant.
fn put_data(buffer: &mut MessageBuffer, attribute: u16, value: &[u8]) {
    buffer.nest(attribute, |data| {
        data.put(nfta::DATA_VALUE, value);
    });
}

/// Returns the time since the Unix epoch.
pub(super) fn wall_clock() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}
