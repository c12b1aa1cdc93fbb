//! Adjusts this node's connection tracking to connections whose packets it has not seen, and queries its NAT.

use crate::kernel::Connection;
use crate::kernel::netlink::{MessageBuffer, Socket};
use crate::kernel::nftables::{IpFamily, TCP, octets};
use crate::kernel::relay::encoding::family_number;
use crate::kernel::stranded::{
    COMMAND, CTA_IP_V4_DST, CTA_IP_V4_SRC, CTA_IP_V6_DST, CTA_IP_V6_SRC, CTA_PROTO_NUM, CTA_TUPLE_IP,
    CTA_TUPLE_PROTO, find, parse_tuple, tracks_connections,
};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use nix::sys::socket::SockProtocol;
use std::net::SocketAddr;

const TCP_LOOSE: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_loose";

// Message types and attributes of ctnetlink.
const UPDATE: u16 = 1 << 8;
const GET: u16 = 1 << 8 | 1;
const TUPLE: u16 = 1;
const REPLY_TUPLE: u16 = 2;
const STATUS: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const TIMEOUT: u16 = 7;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS_ORIGINAL: u16 = 4;
const CTA_PROTOINFO_TCP_FLAGS_REPLY: u16 = 5;

/// A ctnetlink socket. Its requests fail harmlessly for a connection without an entry.
pub(in crate::kernel) struct Conntrack(Socket);

impl Conntrack {
    pub(in crate::kernel) fn open() -> std::io::Result<Self> {
        Socket::open(SockProtocol::NetlinkNetFilter, 0).map(Self)
    }

    /// Returns the addresses with which the peer's packets arrive, if this node translates them for the socket.
    pub(in crate::kernel) fn before_nat(&mut self, connection: &Connection) -> Option<Connection> {
        let mut arriving = None;
        // A connection without an entry has no NAT.
        let _ = self.0.query(&request(GET, connection, |_| ()), |message| {
            let entry = message.body.get(4..).unwrap_or_default();
            let directions = [TUPLE, REPLY_TUPLE].map(|kind| find(entry, kind).and_then(parse_connection));
            arriving = directions.into_iter().flatten().find(|ends| ends.address == connection.address);
        });
        arriving.filter(|arriving| arriving != connection)
    }

    /// Creates the entries that a probe from the VIP would create by default. With `nf_conntrack_tcp_loose=0`, the
    /// kernel tracks only connections whose handshake it has seen, and a firewall drops all other packets as invalid.
    pub(super) fn track(&mut self, connections: &[Connection]) {
        /// Seconds until the entry expires, unless a packet renews it.
        const INITIAL_TIMEOUT: u32 = 60;
        let is_strict = std::fs::read(TCP_LOOSE).is_ok_and(|value| value.trim_ascii() == b"0");
        if !is_strict || !tracks_connections() {
            return;
        }

        for connection in connections {
            // An existing entry makes the request fail, and stays unchanged.
            let _ =
                self.0.execute(&request_with_flags(UPDATE, NLM_F_CREATE | NLM_F_EXCL, connection, |body| {
                    append_tuple(body, REPLY_TUPLE, connection.client, connection.address);
                    body.number(TIMEOUT, INITIAL_TIMEOUT);
                    append_liberal_state(body);
                }));
        }
    }

    /// Stops checking sequence numbers, which are outdated if this node has served a connection before.
    pub(super) fn disable_window_checks(&mut self, connections: &[Connection]) {
        if !tracks_connections() {
            return;
        }

        for connection in connections {
            // The connection may have no entry.
            let _ = self.0.execute(&request(UPDATE, connection, append_liberal_state));
        }
    }

    /// Makes the entries that unanswered probes have created expire in a second. Such an entry records the VIP as the
    /// initiator, so conntrack would treat a new connection from the same client port as invalid for five minutes.
    pub(super) fn expire_unanswered(&mut self, connections: &[Connection]) {
        const SEEN_REPLY: u8 = 2;
        if !tracks_connections() {
            return;
        }

        for connection in connections {
            // Both requests fail if the connection has no entry, which then needs no change.
            let mut is_unanswered = false;
            let _ = self.0.query(&request(GET, connection, |_| ()), |entry| {
                let status = entry.body.get(4..).and_then(|entry| find(entry, STATUS)?.last());
                is_unanswered = status.is_some_and(|status| status & SEEN_REPLY == 0);
            });
            if is_unanswered {
                let _ = self.0.execute(&request(UPDATE, connection, |body| {
                    body.number(TIMEOUT, 1);
                }));
            }
        }
    }
}

/// Parses a tuple, whose source becomes the client.
fn parse_connection(tuple: &[u8]) -> Option<Connection> {
    let (source, destination, _) = parse_tuple(tuple)?;
    let ports = find(tuple, CTA_TUPLE_PROTO)?;
    let port = |kind: u16| Some(u16::from_be_bytes(*find(ports, kind)?.first_chunk()?));
    Some(Connection {
        client: SocketAddr::new(source, port(CTA_PROTO_SRC_PORT)?),
        address: SocketAddr::new(destination, port(CTA_PROTO_DST_PORT)?),
    })
}

/// Builds a request for the entry that the packets from the VIP match, in either of its directions.
fn request(kind: u16, connection: &Connection, fill: impl FnOnce(&mut MessageBuffer)) -> Vec<u8> {
    request_with_flags(kind, 0, connection, fill)
}

fn request_with_flags(
    kind: u16,
    flags: u16,
    connection: &Connection,
    fill: impl FnOnce(&mut MessageBuffer),
) -> Vec<u8> {
    let mut request = MessageBuffer::default();
    request.message(kind, COMMAND | flags, |body| {
        body.0.extend([family_number(IpFamily::of(connection.address.ip())), 0, 0, 0]);
        append_tuple(body, TUPLE, connection.address, connection.client);
        fill(body);
    });
    request.0
}

fn append_tuple(body: &mut MessageBuffer, kind: u16, from: SocketAddr, to: SocketAddr) {
    let source = if from.is_ipv4() { CTA_IP_V4_SRC } else { CTA_IP_V6_SRC };
    let destination = if from.is_ipv4() { CTA_IP_V4_DST } else { CTA_IP_V6_DST };
    body.nest(kind, |tuple| {
        tuple.nest(CTA_TUPLE_IP, |ips| {
            ips.put(source, &octets(from.ip())).put(destination, &octets(to.ip()));
        });
        tuple.nest(CTA_TUPLE_PROTO, |ports| {
            ports
                .put(CTA_PROTO_NUM, &[TCP])
                .put(CTA_PROTO_SRC_PORT, &from.port().to_be_bytes())
                .put(CTA_PROTO_DST_PORT, &to.port().to_be_bytes());
        });
    });
}

/// Appends the state of an established connection whose sequence numbers are not checked.
fn append_liberal_state(body: &mut MessageBuffer) {
    const ESTABLISHED: u8 = 3;
    /// `IP_CT_TCP_FLAG_BE_LIBERAL`, as the value and the mask.
    const LIBERAL: [u8; 2] = [8; 2];
    body.nest(PROTOCOL_INFO, |info| {
        info.nest(CTA_PROTOINFO_TCP, |tcp| {
            tcp.put(CTA_PROTOINFO_TCP_STATE, &[ESTABLISHED])
                .put(CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, &LIBERAL)
                .put(CTA_PROTOINFO_TCP_FLAGS_REPLY, &LIBERAL);
        });
    });
}
