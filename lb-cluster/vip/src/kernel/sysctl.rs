//! An interface's IPv4 settings. They are changed through rtnetlink, because a container's /proc/sys is read-only.

use super::netlink::{MessageBuffer, Socket};
use netlink_packet_core::{NLM_F_ACK, NLM_F_REQUEST};
use nix::sys::socket::SockProtocol;
use std::io;

const IFLA_INET_CONF: u16 = 1;

/// A setting's name, and its `IPV4_DEVCONF_` number in linux/ip.h.
#[derive(Clone, Copy)]
pub(super) struct Setting(&'static str, u16);

pub(super) const ARP_ANNOUNCE: Setting = Setting("arp_announce", 18);
pub(super) const PROMOTE_SECONDARIES: Setting = Setting("promote_secondaries", 20);
pub(super) const ACCEPT_LOCAL: Setting = Setting("accept_local", 23);

pub(super) fn set(interface: &str, Setting(name, number): Setting, value: u32) -> io::Result<()> {
    let current = std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{interface}/{name}"));
    if current.is_ok_and(|text| text.trim().parse() == Ok(value)) {
        return Ok(());
    }

    let index = nix::net::if_::if_nametoindex(interface)?;
    let mut request = MessageBuffer::default();
    request.message(libc::RTM_SETLINK, NLM_F_REQUEST | NLM_F_ACK, |body| {
        // `ifinfomsg`: only the index is used.
        body.0.extend([[0; 4], index.to_ne_bytes(), [0; 4], [0; 4]].concat());
        body.nest(libc::IFLA_AF_SPEC, |families| {
            families.nest(libc::AF_INET as u16, |ipv4| {
                ipv4.nest(IFLA_INET_CONF, |settings| {
                    settings.put(number, &value.to_ne_bytes());
                });
            });
        });
    });
    Socket::open(SockProtocol::NetlinkRoute, 0)?.execute(&request.0)
}
