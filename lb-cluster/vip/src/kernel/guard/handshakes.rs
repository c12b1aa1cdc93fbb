//! The guard's record of the recent TCP handshakes on the VIPs.
//!
//! The guard sees a SYN before the operator's firewall does, and a SYN-ACK after the firewall and the routing. Its
//! rules add both to small sets whose elements expire. A full set ignores further connections, so a busy site is only
//! sampled. All other packets pass a single test of their TCP flags.

use super::ADDRESSES;
use crate::kernel::Connection;
use crate::kernel::netlink::{MessageBuffer, Socket};
use crate::kernel::nftables::{
    DYNAMIC, FIRST_WORD_REGISTER, Hook, IpFamily, NETWORK_HEADER, PORT_TYPE, PROTOCOL, REGISTER, Set,
    TIMEOUT, TRANSPORT_HEADER, Table, add_to_set, equals, jump, lookup, meta, payload,
};
use crate::kernel::relay::encoding::{
    ACK, SYN, load_destination, load_key, load_reply_key, load_source, match_flags, match_tcp,
};
use crate::kernel::relay::{FAMILIES, connection_type};
use crate::kernel::unanswered::Sample;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Interval at which the sets must be read.
pub(in crate::kernel) const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Lifetime of an element in milliseconds. It spans two readings, so that a late one misses nothing.
const LIFETIME: u64 = 2000;
const MAX_CONNECTIONS: u32 = 256;
const MAX_PORTS: u32 = 4096;
/// ID of the first set, above the IDs of the guard's other sets.
const FIRST_SET_ID: u32 = 1 << 17;

// The chains, and the sets without their IP version. `Sample` describes the contents.
const RECORD_ATTEMPT: &str = "record_attempt";
const RECORD_ANSWER: &str = "record_answer";
const ATTEMPTS: &str = "attempts";
const ANSWERS: &str = "answers";
const ANSWERING: &str = "answering";

fn set_name(name: &str, family: IpFamily) -> String {
    format!("{name}{}", family.version())
}

/// Appends the sets, and the chains that fill them.
pub(super) fn write(table: &Table<'_>, batch: &mut MessageBuffer) {
    table.regular_chain(batch, RECORD_ATTEMPT);
    table.regular_chain(batch, RECORD_ANSWER);
    let mut id = FIRST_SET_ID;
    for family in FAMILIES {
        for (name, key, size) in [
            (ATTEMPTS, connection_type(family), MAX_CONNECTIONS),
            (ANSWERS, connection_type(family), MAX_CONNECTIONS),
            (ANSWERING, family.address_type().followed_by(PORT_TYPE), MAX_PORTS),
        ] {
            let name = &set_name(name, family);
            table.set(
                batch,
                Set { name, id, flags: TIMEOUT | DYNAMIC, key, value: None, size, lifetime: None },
            );
            id += 1;
        }

        table.rule(batch, RECORD_ATTEMPT, |list| {
            match_vip(list, family, load_destination);
            load_key(list, family);
            add_to_set(list, &set_name(ATTEMPTS, family), LIFETIME);
        });
        // A full set ends the rule, so the sample comes last.
        table.rule(batch, RECORD_ANSWER, |list| {
            match_vip(list, family, load_source);
            load_source_with_port(list, family);
            add_to_set(list, &set_name(ANSWERING, family), LIFETIME);
            load_reply_key(list, family);
            add_to_set(list, &set_name(ANSWERS, family), LIFETIME);
        });
    }
}

/// Appends the rule that records the handshakes at `hook`. It must precede the rules that accept packets.
pub(super) fn append_rule(table: &Table<'_>, batch: &mut MessageBuffer, chain: &str, hook: Hook) {
    let (flags, target) =
        if hook == Hook::Ingress { (SYN, RECORD_ATTEMPT) } else { (SYN | ACK, RECORD_ANSWER) };
    table.rule(batch, chain, |list| {
        match_tcp(list);
        match_flags(list, flags, SYN | ACK);
        jump(list, target);
    });
}

/// Appends a match for TCP segments in which `load_address` finds a VIP.
fn match_vip(list: &mut MessageBuffer, family: IpFamily, load_address: fn(&mut MessageBuffer, IpFamily)) {
    meta(list, PROTOCOL);
    equals(list, &family.protocol().to_be_bytes());
    load_address(list, family);
    lookup(list, REGISTER, &set_name(ADDRESSES, family), true);
    match_tcp(list);
}

fn load_source_with_port(list: &mut MessageBuffer, family: IpFamily) {
    let length = family.length();
    payload(list, FIRST_WORD_REGISTER, NETWORK_HEADER, family.destination_offset() - length, length);
    payload(list, FIRST_WORD_REGISTER + length / 4, TRANSPORT_HEADER, 0, 2);
}

/// Reads the sets. The answers are read after the attempts, so that they include the answers to those.
pub(super) fn read(table: &Table<'_>, filter: &mut Socket) -> io::Result<Sample> {
    let mut sample = Sample::default();
    for family in FAMILIES {
        let mut keys = |name: &str| table.read_keys(filter, &set_name(name, family));
        sample.attempts.extend(keys(ATTEMPTS)?.iter().filter_map(|key| parse_connection(key)));
        sample.answers.extend(keys(ANSWERS)?.iter().filter_map(|key| parse_connection(key)));
        sample.answering.extend(keys(ANSWERING)?.iter().filter_map(|key| parse_endpoint(key)));
    }
    Ok(sample)
}

fn parse_connection(key: &[u8]) -> Option<Connection> {
    let (client, address) = key.split_at(key.len() / 2);
    Some(Connection { client: parse_endpoint(client)?, address: parse_endpoint(address)? })
}

/// Parses an address, followed by a port that is padded to four bytes.
fn parse_endpoint(key: &[u8]) -> Option<SocketAddr> {
    let (address, &[high, low, _, _]) = key.split_last_chunk::<4>()?;
    let ip = match <[u8; 4]>::try_from(address) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(address).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes([high, low])))
}
