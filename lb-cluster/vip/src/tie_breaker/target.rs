//! Tests one path to the tie-breaker: by ping and, because routers limit or filter pings, by ARP or NDP.

use super::topology::{Link, Mac, Path};
use crate::kernel::frames;
use lb_wire::net::routes::ip_of;
use nix::sys::socket::{SockaddrStorage, recvfrom};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

// ICMP types.
const ECHO_REQUEST_V4: u8 = 8;
const ECHO_REPLY_V4: u8 = 0;
const ECHO_REQUEST_V6: u8 = 128;
const ECHO_REPLY_V6: u8 = 129;

/// Time for which ARP or NDP requests accompany the pings after one went unanswered.
const FALLBACK_TIME: Duration = Duration::from_secs(10);
/// Minimum interval between broadcasts for a tie-breaker whose MAC address is unknown or may have changed.
const BROADCAST_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Target {
    pub(super) path: Path,
    pub(super) link: Link,
    pub(super) socket: Socket,
    /// Identifies this socket's echo requests.
    identifier: [u8; 2],
    awaits_echo: bool,
    last_lost_echo: Instant,
    /// Sequence number of the latest ARP or NDP request, until it is answered.
    solicited: Option<u16>,
    mac: Option<Mac>,
    last_broadcast: Option<Instant>,
}

impl Target {
    pub(super) fn open(path: Path, link: Link) -> io::Result<Self> {
        let random = getrandom::u32().unwrap_or_else(|_| std::process::id());
        let identifier = (random as u16).to_le_bytes();
        Ok(Self {
            socket: icmp_socket(path.ip, &path.interface)?,
            path,
            link,
            identifier,
            awaits_echo: false,
            last_lost_echo: Instant::now(),
            solicited: None,
            mac: None,
            last_broadcast: None,
        })
    }

    pub(super) fn ping(&mut self, sequence: u16) -> io::Result<()> {
        if self.awaits_echo {
            self.last_lost_echo = Instant::now();
        }
        self.awaits_echo = true;

        let kind = if self.path.ip.is_ipv4() { ECHO_REQUEST_V4 } else { ECHO_REQUEST_V6 };
        let mut request = [[kind, 0], [0, 0], self.identifier, sequence.to_be_bytes()];
        // For ICMPv6, the kernel overwrites this checksum.
        request[1] = frames::checksum(request.as_flattened()).to_be_bytes();
        self.socket.send_to(request.as_flattened(), &SocketAddr::new(self.path.ip, 0).into()).map(drop)
    }

    /// Reads up to `limit` packets and returns the sequence numbers of the echo replies among them.
    pub(super) fn read_echoes(&mut self, limit: usize) -> Vec<u16> {
        let mut packet = [0; 128];
        let mut answered = Vec::new();
        for _ in 0..limit {
            let Ok((length, from)) = recvfrom::<SockaddrStorage>(self.socket.as_raw_fd(), &mut packet) else {
                break;
            };
            // A raw IPv4 socket includes the IP header.
            let start = if self.path.ip.is_ipv4() { usize::from(packet[0] & 0x0f) * 4 } else { 0 };
            if let Some([_, _, _, _, a, b, high, low, ..]) = packet.get(start..length)
                && from.as_ref().and_then(ip_of) == Some(self.path.ip)
                && [*a, *b] == self.identifier
            {
                self.awaits_echo = false;
                answered.push(u16::from_be_bytes([*high, *low]));
            }
        }
        answered
    }

    /// Returns an ARP request or neighbour solicitation with its EtherType, if pings have been lost lately.
    pub(super) fn solicit(&mut self, sequence: u16) -> Option<(u16, Vec<u8>)> {
        let unanswered = self.solicited.take();
        let needs_mac = unanswered.is_some() || self.mac.is_none();
        if !self.path.is_neighbour || self.last_lost_echo.elapsed() > FALLBACK_TIME {
            return None;
        }

        let request = if needs_mac && self.last_broadcast.is_none_or(|at| at.elapsed() >= BROADCAST_INTERVAL)
        {
            // The MAC address is unknown or may be stale, so broadcast the request.
            self.last_broadcast = Some(Instant::now());
            solicitation(&self.link, None, self.path.ip)?
        } else {
            let known_mac = self.mac?;
            solicitation(&self.link, Some(known_mac), self.path.ip)?
        };
        self.solicited = Some(sequence);
        Some(request)
    }

    /// Returns the sequence number of the latest request if `frame` is a reply. ARP and NDP have no sequence
    /// numbers, but the reply has at least arrived after that request was made.
    pub(super) fn match_reply(&mut self, frame: &[u8]) -> Option<u16> {
        self.mac = Some(parse_reply(frame, &self.link, self.path.ip)?);
        self.solicited.take()
    }
}

/// Returns the MAC address of `ip` if `frame` is its reply to a [`solicitation`] from `link`.
pub(super) fn parse_reply(frame: &[u8], link: &Link, ip: IpAddr) -> Option<Mac> {
    const ARP_REPLY: u8 = 2;
    const SOLICITED: u8 = 0x40;
    const ARP_OPERATION_OFFSET: usize = 21;
    const ADVERTISEMENT_FLAGS_OFFSET: usize = 58;

    let (mac, claimed) = frames::parse_claim(frame)?;
    let is_reply = if claimed.is_ipv4() {
        *frame.get(ARP_OPERATION_OFFSET)? == ARP_REPLY
    } else {
        frame.get(ADVERTISEMENT_FLAGS_OFFSET)? & SOLICITED != 0
    };
    (is_reply && claimed == ip && frame.starts_with(&link.mac)).then_some(mac)
}

/// Builds a request for the MAC address of `ip`, sent to `to` or else broadcast. It has a sender address, so that
/// the router does not mistake it for duplicate address detection.
pub(super) fn solicitation(link: &Link, to: Option<Mac>, ip: IpAddr) -> Option<(u16, Vec<u8>)> {
    link.addresses.iter().find_map(|own| match (*own, ip) {
        (IpAddr::V4(own), IpAddr::V4(ip)) => Some((frames::ARP, frames::arp_request(link.mac, own, to, ip))),
        (IpAddr::V6(own), IpAddr::V6(ip)) if own.is_unicast_link_local() => {
            Some((frames::IPV6, frames::neighbour_solicitation(link.mac, own, to, ip)))
        }
        _ => None,
    })
}

/// Opens a raw socket on `interface` that receives only echo replies.
fn icmp_socket(target: IpAddr, interface: &str) -> io::Result<Socket> {
    // Opcodes of classic BPF. The first two set the index register to the offset of the ICMP header.
    const BPF_INDEX_AFTER_IPV4_HEADER: u16 = 0xb1;
    const BPF_INDEX_CONSTANT: u16 = 0x01;
    const BPF_LOAD_BYTE_AT_INDEX: u16 = 0x50;
    const BPF_JUMP_IF_EQUAL: u16 = 0x15;
    const BPF_RETURN: u16 = 0x06;

    // The filter of an IPv4 socket must first skip the IP header.
    let (domain, protocol, reply, find_header) = match target {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, ECHO_REPLY_V4, BPF_INDEX_AFTER_IPV4_HEADER),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, ECHO_REPLY_V6, BPF_INDEX_CONSTANT),
    };
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    socket.attach_filter(&[
        SockFilter::new(find_header, 0, 0, 0),
        SockFilter::new(BPF_LOAD_BYTE_AT_INDEX, 0, 0, 0),
        SockFilter::new(BPF_JUMP_IF_EQUAL, 0, 1, reply.into()),
        SockFilter::new(BPF_RETURN, 0, 0, u32::MAX),
        SockFilter::new(BPF_RETURN, 0, 0, 0),
    ])?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}
