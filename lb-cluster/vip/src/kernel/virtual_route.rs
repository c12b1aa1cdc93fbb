//! Adds and removes the routes that move with the VIPs.

use super::VirtualRoute;
use super::address::request;
use super::netlink::Socket;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::net::if_::if_nametoindex;
use std::io;

/// Routing protocol number of the routes. It ensures that lb never removes another program's route.
const PROTOCOL: u8 = 108;
const MAIN_TABLE: u32 = 254;

/// Adds `route` unless it exists. Other routes to the same destination are kept.
pub(super) fn add(socket: &mut Socket, route: &VirtualRoute) -> io::Result<()> {
    match socket.execute(&request(RouteNetlinkMessage::NewRoute(message(route)?), NLM_F_CREATE | NLM_F_ACK)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Removes `route` if it exists.
pub(super) fn remove(socket: &mut Socket, route: &VirtualRoute) {
    if let Ok(message) = message(route) {
        // The route may never have been added, or may have disappeared with its interface.
        let _ = socket.execute(&request(RouteNetlinkMessage::DelRoute(message), NLM_F_ACK));
    }
}

fn message(route: &VirtualRoute) -> io::Result<RouteMessage> {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family =
        if route.destination.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    header.destination_prefix_length = route.prefix;
    header.protocol = RouteProtocol::from(PROTOCOL);
    let is_blackhole = route.gateway.is_none() && route.interface.is_none();
    let is_on_link = route.gateway.is_none() && route.interface.is_some();
    header.kind = if is_blackhole { RouteType::BlackHole } else { RouteType::Unicast };
    header.scope = if is_on_link { RouteScope::Link } else { RouteScope::Universe };

    let attributes = [
        Some(RouteAttribute::Destination(route.destination.into())),
        Some(RouteAttribute::Table(route.table.unwrap_or(MAIN_TABLE))),
        route.gateway.map(|ip| RouteAttribute::Gateway(ip.into())),
        route.interface.as_deref().map(if_nametoindex).transpose()?.map(RouteAttribute::Oif),
        route.source.map(|ip| RouteAttribute::PrefSource(ip.into())),
        route.metric.map(RouteAttribute::Priority),
    ];
    message.attributes = attributes.into_iter().flatten().collect();
    Ok(message)
}
