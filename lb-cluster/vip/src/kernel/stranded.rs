//! Ends the connections that programs and containers on this node had to a VIP that another node has taken.
//!
//! An outside client's next packet reaches the new holder, which resets the connection. These clients would hang:
//!
//! - A program's socket has the VIP as its source address too, and so cannot send. It is aborted.
//! - A container's flow was delivered locally, so connection tracking has recorded it as not masqueraded, and no
//!   response would find its way back. The entry is deleted. The socket at the VIP's end is aborted, because the kernel
//!   does not forward a packet that matches a local socket.

use super::netlink::{MessageBuffer, Socket, attributes};
use super::nftables::{TCP, octets};
use lb_wire::net::routes::ip_of;
use nix::sys::socket::SockProtocol;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};

/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 1 | 0x300;
/// `NLM_F_REQUEST | NLM_F_ACK`.
pub(super) const COMMAND: u16 = 1 | 4;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

// The attributes of a ctnetlink tuple.
pub(super) const CTA_TUPLE_IP: u16 = 1;
pub(super) const CTA_TUPLE_PROTO: u16 = 2;
pub(super) const CTA_IP_V4_SRC: u16 = 1;
pub(super) const CTA_IP_V4_DST: u16 = 2;
pub(super) const CTA_IP_V6_SRC: u16 = 3;
pub(super) const CTA_IP_V6_DST: u16 = 4;
pub(super) const CTA_PROTO_NUM: u16 = 1;

/// How this node stopped serving the VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    Abrupt,
    /// After a drain, during which containers may have connected to the new holder.
    Drained,
}

/// Thread that ends the stranded connections. Its work grows with the number of connections on the machine.
#[derive(Default)]
pub(super) struct Cleanup {
    is_cancelled: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Cleanup {
    /// Starts the thread. The `vips` must have been removed from their `interfaces`, which are given by index.
    pub(super) fn start(vips: BTreeSet<IpAddr>, interfaces: BTreeSet<u32>, release: Release) -> Self {
        let is_cancelled = Arc::new(AtomicBool::new(false));
        let job = CleanupJob { vips, interfaces, release, is_cancelled: Arc::clone(&is_cancelled) };
        let log = |error: &io::Error| tracing::debug!("cluster: cannot end stranded connections: {error}");
        let work = move || {
            if let Err(error) = job.abort_sockets() {
                log(&error);
            }
            if let Err(error) = job.delete_flows() {
                log(&error);
            }
        };
        let thread = thread::Builder::new().name("lb-stranded".into()).spawn(work).inspect_err(log).ok();
        Self { is_cancelled, thread }
    }

    /// Spares the remaining connections, because the VIPs are returning.
    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

struct CleanupJob {
    vips: BTreeSet<IpAddr>,
    interfaces: BTreeSet<u32>,
    release: Release,
    is_cancelled: Arc<AtomicBool>,
}

impl CleanupJob {
    /// Aborts the TCP sockets of a VIP whose peer is a VIP too, or is not behind the VIPs' interfaces.
    fn abort_sockets(&self) -> io::Result<()> {
        const SOCK_DIAG_BY_FAMILY: u16 = 20;
        const SOCK_DESTROY: u16 = 21;
        /// `ESTABLISHED`, `SYN_SENT`, `FIN_WAIT1`, `FIN_WAIT2` and `CLOSE_WAIT`.
        const STATES: u32 = 1 << 1 | 1 << 2 | 1 << 4 | 1 << 5 | 1 << 8;
        let request = |kind, flags, family, id: &[u8]| {
            let mut request = MessageBuffer::default();
            request.message(kind, flags, |body| {
                body.0.extend([&[family, TCP, 0, 0][..], &STATES.to_ne_bytes(), id].concat());
            });
            request.0
        };

        let mut routes = Socket::open(SockProtocol::NetlinkRoute, 0)?;
        for family in [AF_INET, AF_INET6] {
            let dump = request(SOCK_DIAG_BY_FAMILY, DUMP, family, &[0; 48]);
            self.delete_where(SockProtocol::NetlinkSockDiag, &dump, |body| {
                // `inet_diag_sockid`: two ports, two addresses of 16 bytes, the interface and a cookie.
                let id = body.get(4..52)?;
                let length = if family == AF_INET { 4 } else { 16 };
                let address = |at: usize| parse_ip(id.get(at..at + length)?);
                let local = address(4)?;
                if !self.vips.contains(&local) {
                    return None;
                }
                let peer = address(20)?;
                let is_stranded = self.vips.contains(&peer)
                    || !self.interfaces.contains(&interface_to(&mut routes, peer, None)?);
                is_stranded.then(|| request(SOCK_DESTROY, COMMAND, family, id))
            })?;
        }
        Ok(())
    }

    /// Deletes the connection tracking entries of answered flows from other addresses to a VIP without NAT.
    fn delete_flows(&self) -> io::Result<()> {
        // Message types and attributes of ctnetlink.
        const GET: u16 = 1 << 8 | 1;
        const DELETE: u16 = 1 << 8 | 2;
        const ORIGINAL_TUPLE: u16 = 1;
        const STATUS: u16 = 3;
        const ID: u16 = 12;
        const ZONE: u16 = 18;
        const SEEN_REPLY: u32 = 2;
        const NAT: u32 = 0x30;

        if !tracks_connections() {
            return Ok(());
        }
        let own = own_addresses()?;
        let mut dump = MessageBuffer::default();
        dump.message(GET, DUMP, |body| body.0.extend_from_slice(&[0; 4]));
        self.delete_where(SockProtocol::NetlinkNetFilter, &dump.0, |body| {
            let (header, entry) = body.split_at_checked(4)?;
            let tuple = find(entry, ORIGINAL_TUPLE)?;
            let (source, destination, protocol) = parse_tuple(tuple)?;
            let status = u32::from_be_bytes(*find(entry, STATUS)?.first_chunk()?);
            // After a drain, a TCP flow may already belong to the new holder, and must stay.
            let may_have_moved = protocol == TCP && self.release == Release::Drained;
            let is_stranded = self.vips.contains(&destination)
                && !own.contains(&source)
                && status & (SEEN_REPLY | NAT) == SEEN_REPLY
                && !may_have_moved;
            if !is_stranded {
                return None;
            }

            let mut request = MessageBuffer::default();
            request.message(DELETE, COMMAND, |body| {
                body.0.extend_from_slice(header);
                body.nest(ORIGINAL_TUPLE, |nested| nested.0.extend_from_slice(tuple));
                for (kind, value) in attributes(entry).filter(|(kind, _)| [ID, ZONE].contains(kind)) {
                    body.put(kind, value);
                }
            });
            Some(request.0)
        })
    }

    /// Lists objects with the request `dump`, and sends the request that `deletion` returns for each.
    fn delete_where(
        &self,
        protocol: SockProtocol,
        dump: &[u8],
        mut deletion: impl FnMut(&[u8]) -> Option<Vec<u8>>,
    ) -> io::Result<()> {
        let mut commands = Socket::open(protocol, 0)?;
        let mut result = Ok(());
        Socket::open(protocol, 0)?.dump(dump, |message| {
            if !self.is_cancelled.load(Relaxed)
                && let Some(request) = deletion(message.body)
                && let Err(error) = commands.execute(&request)
                && error.kind() != io::ErrorKind::NotFound
            {
                result = Err(error);
            }
        })?;
        result
    }
}

/// Returns the index of the interface through which this node reaches `ip`, optionally from the address `source`.
pub(super) fn interface_to(routes: &mut Socket, ip: IpAddr, source: Option<IpAddr>) -> Option<u32> {
    const RTMSG_SIZE: usize = 12;
    let family = if ip.is_ipv4() { AF_INET } else { AF_INET6 };
    let destination_prefix = if ip.is_ipv4() { 32 } else { 128 };
    let source_prefix = if source.is_some() { destination_prefix } else { 0 };
    let mut header = [0_u8; RTMSG_SIZE];
    header[..3].copy_from_slice(&[family, destination_prefix, source_prefix]);

    let mut request = MessageBuffer::default();
    request.message(libc::RTM_GETROUTE, COMMAND, |body| {
        body.0.extend_from_slice(&header);
        body.put(libc::RTA_DST, &octets(ip));
        if let Some(source) = source {
            body.put(libc::RTA_SRC, &octets(source));
        }
    });

    let mut index = None;
    let result = routes.query(&request.0, |route| {
        let value = route.body.get(RTMSG_SIZE..).and_then(|route| find(route, libc::RTA_OIF));
        index = value.and_then(|value| value.first_chunk().copied()).map(u32::from_ne_bytes);
    });
    result.ok().and(index)
}

/// Returns whether connection tracking is in use. Otherwise, a ctnetlink request would load its kernel module.
pub(super) fn tracks_connections() -> bool {
    std::fs::read("/proc/sys/net/netfilter/nf_conntrack_count").is_ok_and(|count| count.trim_ascii() != b"0")
}

pub(super) fn own_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let addresses = nix::ifaddrs::getifaddrs()?.filter_map(|entry| ip_of(&entry.address?));
    Ok(addresses.collect())
}

/// Returns the value of the first netlink attribute of type `attribute` in `bytes`.
pub(super) fn find(bytes: &[u8], attribute: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _)| *kind == attribute).map(|(_, value)| value)
}

/// Returns the source, destination and transport protocol of a ctnetlink tuple.
pub(super) fn parse_tuple(tuple: &[u8]) -> Option<(IpAddr, IpAddr, u8)> {
    let addresses = find(tuple, CTA_TUPLE_IP)?;
    let transport = find(tuple, CTA_TUPLE_PROTO)?;
    let address = |ipv4, ipv6| parse_ip(find(addresses, ipv4).or_else(|| find(addresses, ipv6))?);
    let source = address(CTA_IP_V4_SRC, CTA_IP_V6_SRC)?;
    let destination = address(CTA_IP_V4_DST, CTA_IP_V6_DST)?;
    Some((source, destination, *find(transport, CTA_PROTO_NUM)?.first()?))
}

pub(super) fn parse_ip(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(|octets| IpAddr::from(octets).to_canonical())).ok()
}
