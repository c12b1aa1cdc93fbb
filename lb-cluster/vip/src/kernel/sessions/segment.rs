//! Parses TCP segments, and sends probes and replays from raw sockets.
//!
//! A *probe* goes from the VIP to a peer, whose acknowledgement reveals its sequence numbers. A *replay* goes to the VIP
//! in a peer's name. It gives the new holder the bytes that this node has acknowledged but never read.

use super::record::PeerAck;
use super::wire::Probe;
use crate::kernel::Connection;
use crate::kernel::frames::checksum;
use crate::kernel::nftables::{TCP, octets};
use crate::kernel::stranded::parse_ip;
use nix::sys::socket::sockopt::SndBufForce;
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg, setsockopt};
use socket2::{Domain, SockFilter, SockRef, Socket, Type};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::AsRawFd;

pub(super) const FIN: u8 = 1;
pub(super) const SYN: u8 = 2;
pub(super) const RST: u8 = 4;
pub(super) const ACK: u8 = 16;

const TCP_HEADER: u8 = 20;
const HOP_LIMIT: u8 = 64;
/// Room for the probes that wait for a neighbour's address, in bytes.
const SEND_BUFFER: usize = 16 << 20;
/// Unscaled window of a probe. It is not zero, because a peer may adopt it.
const PROBE_WINDOW: u16 = 64;
/// Urgent pointer that identifies a replayed segment. TCP ignores it without the URG flag.
const REPLAY_MARK: u16 = 0x6c62;

/// A segment to a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) connection: Connection,
    pub(super) flags: u8,
    pub(super) has_data: bool,
    pub(super) answer: PeerAck,
}

impl Segment {
    /// Parses an IP packet, which may be cut off anywhere after the first byte of data.
    ///
    /// Returns `None` for a replay, whose acknowledgement number can be far ahead of the peer's real position.
    pub(super) fn parse(packet: &[u8]) -> Option<Self> {
        // The first byte has the IP version and, for IPv4, the header length in 32-bit words.
        let (addresses, protocol, start) = match packet.first()? {
            first @ 0x45..=0x4f => (packet.get(12..20)?, packet.get(9)?, usize::from(first & 15) * 4),
            0x60..=0x6f => (packet.get(8..40)?, packet.get(6)?, 40),
            _ => return None,
        };
        if *protocol != TCP {
            return None;
        }

        let tcp = packet.get(start..)?;
        let u16_at = |at: usize| Some(u16::from_be_bytes(*tcp.get(at..)?.first_chunk()?));
        let u32_at = |at: usize| Some(u32::from_be_bytes(*tcp.get(at..)?.first_chunk()?));
        let window = u16_at(14)?;
        let urgent_pointer = u16_at(18)?;
        if window == PROBE_WINDOW && urgent_pointer == REPLAY_MARK {
            return None;
        }

        let (source, destination) = addresses.split_at(addresses.len() / 2);
        let header = usize::from(tcp.get(12)? >> 4) * 4;
        let echo = timestamp_echo(tcp.get(TCP_HEADER.into()..header)?);
        Some(Self {
            connection: Connection {
                client: SocketAddr::new(parse_ip(source)?, u16_at(0)?),
                address: SocketAddr::new(parse_ip(destination)?, u16_at(2)?),
            },
            flags: *tcp.get(13)?,
            has_data: tcp.len() > header,
            answer: PeerAck { seq: u32_at(4)?, ack: u32_at(8)?, window, echo },
        })
    }
}

fn timestamp_echo(mut options: &[u8]) -> Option<u32> {
    const NO_OPERATION: u8 = 1;
    const TIMESTAMPS: u8 = 8;
    const TIMESTAMPS_LENGTH: u8 = 10;
    loop {
        options = match options {
            [NO_OPERATION, rest @ ..] => rest,
            [TIMESTAMPS, TIMESTAMPS_LENGTH, _, _, _, _, echo @ ..] => {
                return echo.first_chunk().copied().map(u32::from_be_bytes);
            }
            // Skip any other option by its length.
            [2..=255, length @ 2..=255, ..] => options.get(usize::from(*length)..)?,
            _ => return None,
        };
    }
}

/// Builds an IP packet with one TCP segment, from the connection's `address` to its `client`.
fn encode(probe: Probe, flags: u8, window: u16, urgent: u16, data: &[u8]) -> Vec<u8> {
    let Probe { connection: Connection { client, address }, numbers: (seq, ack) } = probe;
    let addresses = [octets(address.ip()), octets(client.ip())].concat();
    let ports = [address.port(), client.port()].map(u16::to_be_bytes);
    let tcp = [
        ports.as_flattened(),
        &seq.to_be_bytes(),
        &ack.to_be_bytes(),
        &[TCP_HEADER << 2, flags],
        &window.to_be_bytes(),
    ]
    .concat();

    let rest = [&urgent.to_be_bytes()[..], data].concat();
    let [high, low] = (u16::from(TCP_HEADER) + data.len() as u16).to_be_bytes();
    let padding = vec![0_u8; data.len() % 2];
    let sum = checksum(&[&addresses[..], &[0, TCP, high, low], &tcp, &rest, &padding].concat());

    // The kernel fills in the length, identification and checksum of IPv4.
    let ip: &[u8] = if client.is_ipv4() {
        &[0x45, 0, 0, 0, 0, 0, 0x40, 0, HOP_LIMIT, TCP, 0, 0]
    } else {
        &[0x60, 0, 0, 0, high, low, TCP, HOP_LIMIT]
    };
    [ip, &addresses, &tcp, &sum.to_be_bytes(), &rest].concat()
}

/// Makes a socket drop replayed segments. They have no timestamps, so they could pass for new data once the sequence
/// numbers have wrapped (RFC 7323, section 5).
pub(super) fn ignore_replays(socket: &TcpStream) -> io::Result<()> {
    const LOAD_HALF: u16 = 0x28;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    const WINDOW_OFFSET: u32 = 14;
    const URGENT_OFFSET: u32 = 18;
    // Classic BPF: drop a segment that has both the urgent pointer and the window of a replay, and accept the rest.
    SockRef::from(socket).attach_filter(&[
        SockFilter::new(LOAD_HALF, 0, 0, URGENT_OFFSET),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, REPLAY_MARK.into()),
        SockFilter::new(LOAD_HALF, 0, 0, WINDOW_OFFSET),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, PROBE_WINDOW.into()),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ])
}

/// Raw sockets that only send.
pub(super) struct RawSender {
    ipv4: Socket,
    /// `None` on a kernel without IPv6.
    ipv6: Option<Socket>,
}

impl RawSender {
    pub(super) fn open() -> io::Result<Self> {
        let open = |domain| {
            let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(libc::IPPROTO_RAW.into()))?;
            // A smaller buffer only loses more probes, which are repeated.
            let _ = setsockopt(&socket, SndBufForce, &SEND_BUFFER);
            io::Result::Ok(socket)
        };
        Ok(Self { ipv4: open(Domain::IPV4)?, ipv6: open(Domain::IPV6).ok() })
    }

    /// Sends a keepalive probe. If its numbers are only a guess, a SYN-ACK follows, which also causes an acknowledgement
    /// (RFC 5961, section 4), and which Linux firewalls and NAT routers pass with any numbers.
    pub(super) fn probe(&self, probe: Probe, is_guess: bool) {
        self.send(probe, ACK, PROBE_WINDOW);
        if is_guess {
            self.send(probe, SYN | ACK, PROBE_WINDOW);
        }
    }

    /// Sends the peer's `data` to the VIP, or its FIN if `data` is empty. A failure counts as packet loss.
    pub(super) fn replay(&self, connection: Connection, numbers: (u32, u32), data: &[u8]) {
        let reversed = Connection { client: connection.address, address: connection.client };
        let flags = if data.is_empty() { FIN | ACK } else { ACK };
        let packet = encode(Probe { connection: reversed, numbers }, flags, PROBE_WINDOW, REPLAY_MARK, data);

        let vip = connection.address.ip();
        let socket = if vip.is_ipv4() { Some(&self.ipv4) } else { self.ipv6.as_ref() };
        if let Some(socket) = socket {
            let _ = socket.send_to(&packet, &SocketAddr::new(vip, 0).into());
        }
    }

    /// Sends a segment. A failure counts as packet loss.
    pub(super) fn send(&self, probe: Probe, flags: u8, window: u16) {
        let send = |socket: &Socket, source: ControlMessage<'_>| {
            let to = SockaddrStorage::from(SocketAddr::new(probe.connection.client.ip(), 0));
            let packet = encode(probe, flags, window, 0, &[]);
            let _ = sendmsg(
                socket.as_raw_fd(),
                &[IoSlice::new(&packet)],
                &[source],
                MsgFlags::empty(),
                Some(&to),
            );
        };

        // Routing rules see only the source in the control message.
        match (probe.connection.address.ip(), &self.ipv6) {
            (IpAddr::V4(vip), _) => {
                let vip = libc::in_addr { s_addr: u32::from_ne_bytes(vip.octets()) };
                let source = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: vip, ipi_addr: vip };
                send(&self.ipv4, ControlMessage::Ipv4PacketInfo(&source));
            }
            (IpAddr::V6(vip), Some(socket)) => {
                let source = libc::in6_pktinfo {
                    ipi6_addr: libc::in6_addr { s6_addr: vip.octets() },
                    ipi6_ifindex: 0,
                };
                send(socket, ControlMessage::Ipv6PacketInfo(&source));
            }
            (IpAddr::V6(_), None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_probe_parses_only_when_it_is_whole() {
        for ends in [["10.0.0.1:1", "10.0.0.9:80"], ["[fd00::1]:1", "[fd00::9]:80"]] {
            let [client, address] = ends.map(|end| end.parse().unwrap());
            let packet =
                encode(Probe { connection: Connection { client, address }, numbers: (5, 6) }, ACK, 7, 0, &[]);
            let connection = Connection { client: address, address: client };
            let answer = PeerAck { seq: 5, ack: 6, window: 7, echo: None };
            assert_eq!(
                Segment::parse(&packet),
                Some(Segment { connection, flags: ACK, has_data: false, answer })
            );
            assert!((0..packet.len()).all(|length| Segment::parse(&packet[..length]).is_none()));
        }
    }

    #[test]
    fn a_replay_does_not_pass_for_a_segment_of_the_peer() {
        let client = "10.0.0.1:1".parse().unwrap();
        let address = "10.0.0.9:80".parse().unwrap();
        let probe = Probe { connection: Connection { client, address }, numbers: (5, 6) };

        assert!(Segment::parse(&encode(probe, ACK, PROBE_WINDOW, 0, b"data")).is_some());
        assert!(Segment::parse(&encode(probe, ACK, PROBE_WINDOW, REPLAY_MARK, b"data")).is_none());
    }

    #[test]
    fn timestamps_are_found_in_any_layout() {
        let timestamps = [8, 10, 0, 0, 0, 1, 0, 0, 0, 2];
        let after = |others: &[u8]| timestamp_echo(&[others, &timestamps].concat());
        assert_eq!([after(&[]), after(&[1, 1]), after(&[5, 4, 8, 10, 1])], [Some(2); 3]);
        assert_eq!([after(&[0]), after(&[5, 0]), after(&[5, 40])], [None; 3]);
    }
}
