//! Sends the probes of pair mode: ICMP echo requests to the tie-breaker, and ARP or NDP queries for
//! the VIPs.
//!
//! Raw sockets need privileges, so a thread in the privileged process owns them. The node can only
//! trigger probes; the configuration fixes their targets.

use super::kernel::{self, InterfaceAddress, frames};
use super::pair::{Probe, ProbeEvent, Prober};
use crate::urgency;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, SockaddrStorage, recv, recvfrom, send, sendto, socketpair,
};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64;

/// Number of most recent ICMP echo requests to the tie-breaker whose replies are still accepted.
const MAX_OUTSTANDING: usize = 16;
/// Interval at which the default gateway and the interfaces are looked up again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of packets read from one socket per wake-up.
const MAX_PACKETS_PER_POLL: usize = 64;
/// ICMP types of echo requests and replies.
const ECHO_V4: (u8, u8) = (8, 0);
const ECHO_V6: (u8, u8) = (128, 129);

/// Types of the events that the probing thread reports to the cluster thread. Each report has three bytes:
/// the type and a 16-bit sequence number.
const ANSWERED: u8 = 0;
const CONFLICT: u8 = 1;
const INTENT: u8 = 2;

/// The node's end of the channel to the probing thread.
#[derive(Debug)]
pub struct RemoteProber {
    socket: OwnedFd,
    sequence: u16,
    outstanding: VecDeque<(u16, Instant)>,
}

impl Prober for RemoteProber {
    fn send(&mut self, probe: Probe) {
        self.sequence = self.sequence.wrapping_add(1);
        self.outstanding.truncate(MAX_OUTSTANDING - 1);
        self.outstanding.push_front((self.sequence, Instant::now()));
        let [high, low] = self.sequence.to_be_bytes();
        // Ignore send errors: an unsent probe gets no reply, so it cannot entitle this node to the VIPs.
        let packet = [probe.vips.into(), probe.intent.into(), probe.holds.into(), high, low];
        let _ = send(self.socket.as_raw_fd(), &packet, MsgFlags::MSG_NOSIGNAL);
    }

    fn receive(&mut self) -> Option<ProbeEvent> {
        let mut packet = [0; 3];
        while recv(self.socket.as_raw_fd(), &mut packet, MsgFlags::empty()) == Ok(packet.len()) {
            match packet {
                [CONFLICT, ..] => return Some(ProbeEvent::Conflict),
                [INTENT, ..] => return Some(ProbeEvent::Intent),
                [_, high, low] => {
                    let sequence = u16::from_be_bytes([high, low]);
                    if let Some((_, sent)) = self.outstanding.iter().find(|(known, _)| *known == sequence) {
                        return Some(ProbeEvent::Answered(*sent));
                    }
                }
            }
        }
        None
    }
}

/// The privileged helper that pings the tie-breaker host and queries the VIPs for a two-node cluster. It owns
/// the raw sockets, and sends a probe whenever the cluster thread requests one.
#[derive(Debug)]
pub struct ProbeService {
    channel: OwnedFd,
    vips: Vec<InterfaceAddress>,
    configured: Option<IpAddr>,
    /// Two markers that the nodes send to each other in ARP frames, specific to this VIP group. The first
    /// means "about to acquire the VIPs", and the second "holding the VIPs".
    tags: [[u8; 6]; 2],
    /// MAC addresses of all local interfaces. Replies from them are ignored, because this host may answer its
    /// own ARP query on any interface.
    local_macs: Vec<[u8; 6]>,
    /// Identifies this thread's echo requests.
    identifier: [u8; 2],
    /// The tie-breaker's address and the raw ICMP socket that pings it. The socket is bound to the interface
    /// of the first VIP.
    icmp: Option<(IpAddr, Socket)>,
    /// Packet sockets for ARP and neighbour advertisements on all interfaces.
    listeners: Vec<Socket>,
    /// Each VIP with the index and MAC address of its interface.
    links: Vec<(IpAddr, u32, [u8; 6])>,
    refreshed: Option<Instant>,
}

/// Creates the prober for a group of VIPs. Without `tie_breaker`, it probes the default gateway of
/// the first VIP's interface.
///
/// # Errors
/// Fails without `CAP_NET_RAW`.
pub fn open(
    vips: Vec<InterfaceAddress>,
    tie_breaker: Option<IpAddr>,
) -> io::Result<(RemoteProber, ProbeService)> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let (socket, channel) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
    let listen = |protocol: u16| {
        let socket = Socket::new(Domain::PACKET, Type::RAW, Some(i32::from(protocol.to_be()).into()))?;
        if protocol == frames::IPV6 {
            socket.attach_filter(&frames::advertisements_only())?;
        }
        socket.set_nonblocking(true).map(|()| socket)
    };
    let listeners = [frames::ARP, frames::IPV6].into_iter().map(listen).collect::<io::Result<_>>()?;
    let lowest = vips.iter().map(|vip| vip.ip).min().map(|ip| ip.to_string()).unwrap_or_default();
    let tags = ["intent", "holder"].map(|kind| {
        let [tag @ .., _, _] = xxh3_64(format!("{kind} {lowest}").as_bytes()).to_be_bytes();
        tag
    });
    let [identifier @ .., _, _] = getrandom::u32().unwrap_or_else(|_| std::process::id()).to_le_bytes();
    let (configured, icmp, links, refreshed) = (tie_breaker, None, Vec::new(), None);
    let service = ProbeService {
        channel,
        vips,
        configured,
        tags,
        local_macs: Vec::new(),
        identifier,
        icmp,
        listeners,
        links,
        refreshed,
    };
    Ok((RemoteProber { socket, sequence: 0, outstanding: VecDeque::new() }, service))
}

impl ProbeService {
    /// Spawns the probing thread, which exits when the node closes the channel.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(mut self) -> io::Result<()> {
        let run = move || {
            while self.serve().is_ok() {}
        };
        urgency::spawn("lb-pair", run).map(drop)
    }

    /// Waits for network packets and probe requests, and handles them. Fails once the node has closed the
    /// request channel.
    fn serve(&mut self) -> io::Result<()> {
        let sockets = self.listeners.iter().chain(self.icmp.iter().map(|(_, socket)| socket));
        let sources = sockets.map(AsFd::as_fd).chain([self.channel.as_fd()]);
        let mut sources: Vec<_> = sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let _ = poll(&mut sources, PollTimeout::NONE);
        // Report address conflicts before ping replies. The cluster thread may take the VIPs when it receives
        // a ping reply, so it must already have received every earlier conflict.
        if self.report_frames() {
            self.report_replies();
        }
        let mut request = [0; 5];
        match recv(self.channel.as_raw_fd(), &mut request, MsgFlags::empty()) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {
                let [vips, intent, holds, sequence @ ..] = request;
                let probe = Probe { vips: vips != 0, intent: intent != 0, holds: holds != 0 };
                if let Err(error) = self.probe(probe, sequence) {
                    tracing::debug!("cluster: cannot probe the tie-breaker: {error}");
                }
            }
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn report(&self, packet: [u8; 3]) -> bool {
        send(self.channel.as_raw_fd(), &packet, MsgFlags::MSG_NOSIGNAL).is_ok()
    }

    /// Reads ARP and NDP frames, and reports any other host that has a VIP or is about to acquire one.
    /// Returns true only if all pending frames were read and reported.
    fn report_frames(&self) -> bool {
        let mut frame = [0; 128];
        self.listeners.iter().all(|socket| {
            for _ in 0..MAX_PACKETS_PER_POLL {
                let Ok(length) = recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) else { return true };
                let frame = frame.get(..length).unwrap_or_default();
                let is_own = |mac: &[u8]| self.local_macs.iter().any(|own| own == mac);
                let is_foreign =
                    |(mac, ip): ([u8; 6], _)| !is_own(&mac) && self.vips.iter().any(|vip| vip.ip == ip);
                let [intent, holder] = self.tags;
                let reported = match () {
                    () if frames::claim(frame).is_some_and(is_foreign) => self.report([CONFLICT, 0, 0]),
                    () if frame.get(6..12).is_none_or(is_own) => true,
                    () if frames::has_tag(frame, holder) => self.report([CONFLICT, 0, 0]),
                    () if frames::has_tag(frame, intent) => self.report([INTENT, 0, 0]),
                    () => true,
                };
                if !reported {
                    return false;
                }
            }
            false
        })
    }

    fn report_replies(&self) {
        let Some((target, socket)) = &self.icmp else { return };
        let mut packet = [0; 128];
        for _ in 0..MAX_PACKETS_PER_POLL {
            let Ok((length, from)) = recvfrom::<SockaddrStorage>(socket.as_raw_fd(), &mut packet) else {
                return;
            };
            let v4 = from.and_then(|from| from.as_sockaddr_in().map(|from| IpAddr::V4(from.ip())));
            let from = v4.or_else(|| from?.as_sockaddr_in6().map(|from| IpAddr::V6(from.ip())));
            // A raw IPv4 socket includes the IP header.
            let start = if target.is_ipv4() { usize::from(packet[0] & 0x0f) * 4 } else { 0 };
            if let Some([_, _, _, _, a, b, high, low, ..]) = packet.get(start..length)
                && from == Some(*target)
                && [*a, *b] == self.identifier
            {
                self.report([ANSWERED, *high, *low]);
            }
        }
    }

    fn probe(&mut self, probe: Probe, sequence: [u8; 2]) -> io::Result<()> {
        if self.refreshed.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) || self.icmp.is_none() {
            self.refresh()?;
        }
        let (target, icmp) = self.icmp.as_ref().ok_or(Errno::ENETUNREACH)?;
        let sender = self.listeners.first().ok_or(Errno::EBADF)?;
        for (number, (vip, index, mac)) in self.links.iter().enumerate().filter(|_| probe.vips) {
            let tags = self.tags.into_iter().zip([probe.intent, probe.holds]);
            let tags = tags.filter(|(_, is_sent)| *is_sent && number == 0);
            let tagged = tags.map(|(tag, _)| (frames::ARP, frames::tagged(*mac, tag)));
            for (protocol, frame) in tagged.chain([frames::probe(*mac, *vip)]) {
                let to = crate::sys::link_address(*index, protocol).ok_or(Errno::ENODEV)?;
                sendto(sender.as_raw_fd(), &frame, &to, MsgFlags::empty())?;
            }
        }
        let (kind, _) = if target.is_ipv4() { ECHO_V4 } else { ECHO_V6 };
        let mut request = [[kind, 0], [0, 0], self.identifier, sequence];
        // This checksum is only valid for ICMPv4. For ICMPv6, the kernel overwrites it with the correct
        // one.
        request[1] = frames::checksum(request.as_flattened()).to_be_bytes();
        icmp.send_to(request.as_flattened(), &SocketAddr::new(*target, 0).into()).map(drop)
    }

    /// Looks up the VIPs' interfaces and the address to ping (the configured `tie-breaker` or the default
    /// gateway), which may change while lb runs.
    fn refresh(&mut self) -> io::Result<()> {
        let places = kernel::places(&self.vips);
        let link = |(vip, place): (&InterfaceAddress, &kernel::VipLocation)| {
            Ok((vip.ip, nix::net::if_::if_nametoindex(vip.interface.as_str())?, place.mac))
        };
        let links: Vec<_> = self.vips.iter().zip(&places).map(link).collect::<io::Result<_>>()?;
        let first = self.vips.first().filter(|_| !links.is_empty()).ok_or(Errno::ENODEV)?;
        let target = self.configured.or_else(|| default_gateway(&first.interface));
        if links != self.links || target != self.icmp.as_ref().map(|(known, _)| *known) {
            self.icmp =
                target.map(|ip| icmp_socket(ip, &first.interface).map(|socket| (ip, socket))).transpose()?;
        }
        let macs = nix::ifaddrs::getifaddrs()?.filter_map(|entry| entry.address?.as_link_addr()?.addr());
        self.local_macs = macs.collect();
        (self.links, self.refreshed) = (links, Some(Instant::now()));
        Ok(())
    }
}

/// Opens a raw socket on `interface` that receives only echo replies.
fn icmp_socket(target: IpAddr, interface: &str) -> io::Result<Socket> {
    const HEADER_LENGTH: u16 = 0xb1;
    const ZERO_INDEX: u16 = 0x01;
    const BYTE_AT_INDEX: u16 = 0x50;
    const EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    let (domain, protocol, (_, reply), find_header) = match target {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, ECHO_V4, HEADER_LENGTH),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, ECHO_V6, ZERO_INDEX),
    };
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    socket.attach_filter(&[
        SockFilter::new(find_header, 0, 0, 0),
        SockFilter::new(BYTE_AT_INDEX, 0, 0, 0),
        SockFilter::new(EQUAL, 0, 1, reply.into()),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ])?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn default_gateway(interface: &str) -> Option<IpAddr> {
    let read = |file| std::fs::read_to_string(file).unwrap_or_default();
    ipv4_gateway(&read("/proc/net/route"), interface)
        .or_else(|| ipv6_gateway(&read("/proc/net/ipv6_route"), interface))
}

fn ipv4_gateway(routes: &str, interface: &str) -> Option<IpAddr> {
    routes.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", gateway, _, _, _, _, "00000000", ..] if name == interface => {
            let gateway = u32::from_str_radix(gateway, 16).ok().filter(|gateway| *gateway != 0)?;
            Some(Ipv4Addr::from(gateway.to_ne_bytes()).into())
        }
        _ => None,
    })
}

fn ipv6_gateway(routes: &str, interface: &str) -> Option<IpAddr> {
    routes.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "00", _, _, gateway, .., name] if name == interface => {
            let gateway = u128::from_str_radix(gateway, 16).ok().filter(|gateway| *gateway != 0)?;
            Some(Ipv6Addr::from(gateway).into())
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_is_that_of_the_interfaces_default_route() {
        let gateway = u32::from_ne_bytes([10, 0, 0, 254]);
        let routes = format!(
            "eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
             eth0\t00000000\t{gateway:08X}\t0003\t0\t0\t0\t00000000\t0\t0\t0\n"
        );
        assert_eq!(ipv4_gateway(&routes, "eth0"), "10.0.0.254".parse().ok());
        assert_eq!(ipv4_gateway(&routes, "eth1"), None);
        let any = "0".repeat(32);
        let routes =
            format!("{any} 00 {any} 00 fe800000000000000000000000000001 00000400 1 0 00000003 eth0\n");
        assert_eq!(ipv6_gateway(&routes, "eth0"), "fe80::1".parse().ok());
    }
}
