//! The kernel routes of `routed` and `anycast` addresses.
//!
//! An announced address is a host address on a TUN device, which a routing daemon sees as a connected route. The
//! kernel withdraws it without lb's help: the device disappears when the process dies, and the address expires when a
//! frozen process stops refreshing it. A plain IPv4 route could do neither.

use super::address::{self, InterfaceAddress, request};
use super::netlink::Socket;
use netlink_packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE};
use netlink_packet_route::link::{LinkFlags, LinkMessage};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::sys::socket::SockProtocol;
use std::fs::File;
use std::io;
use std::net::IpAddr;

/// Name of the device with the announced addresses.
const ANNOUNCING_DEVICE: &str = "lb-route%d";

/// Name of the device that owns the local routes. It is separate, because the kernel flushes the IPv4 routes of a
/// device that loses its last address.
const DELIVERING_DEVICE: &str = "lb-local%d";

/// ID of the kernel's `local` routing table, which routing daemons do not announce.
const LOCAL_TABLE: u8 = 255;

/// Metric of the local routes. It keeps them apart from those that the kernel adds for an address.
const LOCAL_ROUTE_METRIC: u32 = 1000;

struct Device {
    _file: File,
    name: String,
    index: u32,
}

impl Device {
    fn create(socket: &mut Socket, pattern: &str) -> io::Result<Self> {
        let (file, name) = crate::sys::create_tun(pattern)?;
        let index = address::link(socket, &name)?.index;
        let mut message = LinkMessage::default();
        message.header.index = index;
        message.header.flags = LinkFlags::Up;
        message.header.change_mask = LinkFlags::Up;
        socket.execute(&request(RouteNetlinkMessage::SetLink(message), NLM_F_ACK))?;
        Ok(Self { _file: file, name, index })
    }

    /// Makes this host accept packets for `ip` while the device exists.
    fn add_local_route(&self, socket: &mut Socket, ip: IpAddr) -> io::Result<()> {
        let mut message = RouteMessage::default();
        let header = &mut message.header;
        header.address_family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        header.destination_prefix_length = host_prefix(ip);
        header.table = LOCAL_TABLE;
        header.kind = RouteType::Local;
        header.scope = RouteScope::Host;
        header.protocol = RouteProtocol::Static;

        message.attributes = vec![
            RouteAttribute::Destination(ip.into()),
            RouteAttribute::Oif(self.index),
            RouteAttribute::Priority(LOCAL_ROUTE_METRIC),
        ];
        let flags = NLM_F_CREATE | NLM_F_APPEND | NLM_F_ACK;
        socket.execute(&request(RouteNetlinkMessage::NewRoute(message), flags))
    }
}

/// The devices of a node's routes. Dropping this value removes all routes.
pub(crate) struct Routes {
    socket: Socket,
    announcing: Device,
    _delivering: Option<Device>,
}

impl Routes {
    /// Creates the devices, and makes this host accept packets for `anycast` even while they are not announced. Packets
    /// keep arriving until the routers have processed a withdrawal.
    pub(crate) fn open(anycast: &[IpAddr]) -> io::Result<Self> {
        let mut socket = Socket::open(SockProtocol::NetlinkRoute, 0)?;
        let announcing = Device::create(&mut socket, ANNOUNCING_DEVICE)?;

        let mut delivering = None;
        if !anycast.is_empty() {
            let device = Device::create(&mut socket, DELIVERING_DEVICE)?;
            for ip in anycast {
                device.add_local_route(&mut socket, *ip)?;
            }
            delivering = Some(device);
        }
        Ok(Self { socket, announcing, _delivering: delivering })
    }

    /// Announces `ip` for about one second, or withdraws it.
    pub(crate) fn set(&mut self, ip: IpAddr, is_announced: bool) -> io::Result<()> {
        let vip = InterfaceAddress { ip, prefix: host_prefix(ip), interface: self.announcing.name.clone() };
        let apply = if is_announced { address::add } else { address::remove };
        apply(&mut self.socket, &vip, self.announcing.index)
    }
}

fn host_prefix(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 128 }
}

/// Reads the state of interfaces, which needs no privileges.
pub(crate) struct Links(Socket);

impl Links {
    pub(crate) fn open() -> io::Result<Self> {
        Socket::open(SockProtocol::NetlinkRoute, 0).map(Self)
    }

    pub(crate) fn has_carrier(&mut self, name: &str) -> bool {
        address::link(&mut self.0, name).is_ok_and(|link| link.carrier)
    }
}
