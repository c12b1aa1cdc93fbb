//! Management of interface addresses and links through rtnetlink.

use super::frames::Mac;
use super::netlink::{Message, MessageBuffer, Socket};
use super::nftables::octets;
use super::sysctl;
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeader, AddressHeaderFlags, AddressMessage, CacheInfo,
};
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;
use nix::sys::socket::SockProtocol;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr};

/// Netlink group mask for link, IPv4 address and IPv6 address events.
pub(super) const EVENT_GROUPS: u32 = 0x1 | 0x10 | 0x100;

/// Lifetime of a VIP in seconds, after which the kernel removes it unless it is refreshed.
const ADDRESS_LIFETIME_SECS: u32 = 1;

/// Prefix length of an IPv4 address without a subnet.
const HOST_PREFIX: u8 = 32;

/// Index of the loopback interface in every network namespace.
const LOOPBACK_INDEX: u32 = 1;

/// VIP with its prefix length and interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The virtual IP address.
    pub ip: IpAddr,
    /// Prefix length of the VIP's subnet.
    pub prefix: u8,
    /// Name of the interface that carries the VIP.
    pub interface: String,
}

/// Current state of a network interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    /// MAC address, or `None` on non-Ethernet links, where no announcements are sent.
    pub(super) mac: Option<Mac>,
    /// Whether the interface is up and has carrier.
    pub(super) carrier: bool,
}

/// Parsed rtnetlink event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The named interface was created or changed. `Link` is its new state.
    Link(String, Link),
    /// The named interface was deleted.
    Gone(String),
    /// The address was removed from the interface with this index.
    Removed(u32, IpAddr),
}

/// Adds a VIP to interface `index` or refreshes its lifetime.
pub(super) fn add(socket: &mut Socket, vip: &InterfaceAddress, index: u32) -> io::Result<()> {
    add_with(socket, vip, index, ADDRESS_LIFETIME_SECS, None)
}

/// Like [`add`], with a lifetime of `seconds` and a label.
pub(super) fn add_with(
    socket: &mut Socket,
    vip: &InterfaceAddress,
    index: u32,
    seconds: u32,
    label: Option<&str>,
) -> io::Result<()> {
    let mut message = address(vip, index);
    if let Some(label) = label {
        message.attributes.push(AddressAttribute::Label(label.to_owned()));
    }

    let mut lifetime = CacheInfo::default();
    lifetime.ifa_valid = seconds;
    // Mark the address deprecated, so that it is not chosen as the source of outgoing connections.
    lifetime.ifa_preferred = 0;
    message.attributes.push(AddressAttribute::CacheInfo(lifetime));
    message.attributes.push(AddressAttribute::Flags(AddressFlags::Nodad));
    let flags = NLM_F_CREATE | NLM_F_REPLACE | NLM_F_ACK;
    socket.execute(&request(RouteNetlinkMessage::NewAddress(message), flags))
}

/// Deletes the neighbour cache entry for `ip` on interface `index`, if there is one.
pub(super) fn forget_neighbour(socket: &mut Socket, ip: IpAddr, index: u32) {
    const NDA_DST: u16 = 1;
    let family = if ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let mut request = MessageBuffer::default();
    request.message(libc::RTM_DELNEIGH, NLM_F_REQUEST | NLM_F_ACK, |body| {
        // `ndmsg`: the family, the interface, and the unused state, flags and type.
        body.0.extend([[u8::from(family), 0, 0, 0], index.to_ne_bytes(), [0; 4]].concat());
        body.put(NDA_DST, &octets(ip));
    });
    // Usually there is no such entry.
    let _ = socket.execute(&request.0);
}

/// Enables the `promote_secondaries` sysctl. Without it, removing the VIP would also remove any addresses of
/// the same subnet that were added after the VIP. If the sysctl cannot be set, the VIP gets a /32 prefix
/// instead.
pub(super) fn enable_promote_secondaries(vip: &mut InterfaceAddress) {
    if !vip.ip.is_ipv4() || vip.prefix == HOST_PREFIX {
        return;
    }
    let Err(error) = sysctl::set(&vip.interface, sysctl::PROMOTE_SECONDARIES, 1) else { return };
    tracing::warn!(
        "cluster: cannot set promote_secondaries on {} ({error}): {} is added as a host address, without its prefix",
        vip.interface,
        vip.ip
    );
    vip.prefix = HOST_PREFIX;
}

/// Sets the interface's `arp_announce` sysctl to 2, so that ARP requests use the node's own address as
/// their source. A request with a VIP as its source would make neighbours send that VIP's traffic to this
/// node.
pub(super) fn set_arp_announce(vip: &InterfaceAddress) {
    if vip.ip.is_ipv4() {
        // Ignore errors, because the effect is limited to draining connections. Without this sysctl, their
        // ARP requests may use the released VIP as the source. The VIP packet filter drops such requests, so
        // a neighbour whose ARP entry has expired may become unreachable.
        let _ = sysctl::set(&vip.interface, sysctl::ARP_ANNOUNCE, 2);
    }
}

/// Returns an IPv6 address of `interface` other than the `vips`, preferably a link-local one.
pub(super) fn own_ipv6(interface: &str, vips: &BTreeSet<IpAddr>) -> Option<Ipv6Addr> {
    let all = nix::ifaddrs::getifaddrs().ok()?.filter(|entry| entry.interface_name == interface);
    let ipv6 = all.filter_map(|entry| Some(entry.address?.as_sockaddr_in6()?.ip()));
    ipv6.filter(|ip| !vips.contains(&IpAddr::V6(*ip))).max_by_key(Ipv6Addr::is_unicast_link_local)
}

/// Removes a VIP from interface `index`. Succeeds if it is already absent.
pub(super) fn remove(socket: &mut Socket, vip: &InterfaceAddress, index: u32) -> io::Result<()> {
    let request = request(RouteNetlinkMessage::DelAddress(address(vip, index)), NLM_F_ACK);
    let absent = [Errno::EADDRNOTAVAIL, Errno::ENODEV].map(|error| Some(error as i32));
    match socket.execute(&request) {
        Err(error) if !absent.contains(&error.raw_os_error()) => Err(error),
        _ => Ok(()),
    }
}

/// Lists the addresses without a lifetime, except those of the loopback interface. lb adds no such address.
///
/// # Errors
/// Fails if the kernel cannot be queried.
pub fn static_addresses() -> io::Result<BTreeSet<IpAddr>> {
    let mut socket = Socket::open(SockProtocol::NetlinkRoute, 0)?;
    let dump = request(RouteNetlinkMessage::GetAddress(AddressMessage::default()), NLM_F_DUMP);
    Ok(socket.list(&dump, static_address)?.into_iter().collect())
}

fn static_address(message: &Message<'_>) -> Option<IpAddr> {
    let header = AddressHeader::parse(message.body).ok()?;
    if header.index == LOOPBACK_INDEX || !header.flags.contains(AddressHeaderFlags::Permanent) {
        return None;
    }
    match NetlinkMessage::<RouteNetlinkMessage>::deserialize(message.raw).ok()?.payload {
        NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewAddress(address)) => local_ip(&address),
        _ => None,
    }
}

/// Queries the state of the interface called `name`.
pub(super) fn link(socket: &mut Socket, name: &str) -> io::Result<Link> {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    let mut found = None;
    socket.query(&request(RouteNetlinkMessage::GetLink(message), NLM_F_ACK), |answer| {
        if let Some(Event::Link(_, link)) = event(answer) {
            found = Some(link);
        }
    })?;
    found.ok_or_else(|| Errno::ENODEV.into())
}

/// Parses an rtnetlink message, returning `None` if it is irrelevant.
pub(super) fn event(message: &Message<'_>) -> Option<Event> {
    // A bridge reports its ports with link messages too, although the interfaces themselves do not change.
    if message.kind == libc::RTM_NEWADDR || message.body.first() == Some(&u8::from(AddressFamily::Bridge)) {
        return None;
    }
    let parsed = NetlinkMessage::<RouteNetlinkMessage>::deserialize(message.raw).ok()?;
    let NetlinkPayload::InnerMessage(inner) = parsed.payload else { return None };
    match inner {
        RouteNetlinkMessage::NewLink(link) => Some(Event::Link(name(&link)?, parse_link(&link))),
        RouteNetlinkMessage::DelLink(link) => Some(Event::Gone(name(&link)?)),
        RouteNetlinkMessage::DelAddress(address) => {
            Some(Event::Removed(address.header.index, local_ip(&address)?))
        }
        _ => None,
    }
}

/// Returns this host's address. On a point-to-point link, the attribute `Address` is the peer's.
fn local_ip(address: &AddressMessage) -> Option<IpAddr> {
    let mut found = None;
    for attribute in &address.attributes {
        match attribute {
            AddressAttribute::Local(ip) => return Some(*ip),
            AddressAttribute::Address(ip) => found = Some(*ip),
            _ => {}
        }
    }
    found
}

fn name(link: &LinkMessage) -> Option<String> {
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::IfName(name) => Some(name.clone()),
        _ => None,
    })
}

fn parse_link(link: &LinkMessage) -> Link {
    let mac = link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Address(bytes) => Mac::try_from(bytes.as_slice()).ok(),
        _ => None,
    });
    // Treat an all-zero MAC address, which the loopback interface has, as no address.
    let mac = mac.filter(|mac| *mac != Mac::default());
    let carrier = link.header.flags.contains(LinkFlags::Up | LinkFlags::LowerUp);
    Link { index: link.header.index, mac, carrier }
}

fn address(vip: &InterfaceAddress, index: u32) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = if vip.ip.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.prefix_len = vip.prefix;
    message.header.index = index;
    message.attributes.push(AddressAttribute::Local(vip.ip));
    message.attributes.push(AddressAttribute::Address(vip.ip));
    message
}

pub(super) fn request(message: RouteNetlinkMessage, flags: u16) -> Vec<u8> {
    let mut request = NetlinkMessage::from(message);
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    bytes
}
