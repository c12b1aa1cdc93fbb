//! The state of one network interface, with the sockets that receive other hosts' claims to its VIPs.

use crate::kernel::address::Link;
use crate::kernel::frames::{self, Mac};
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, bind, socket};
use socket2::SockRef;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

/// Network interface that carries VIPs or whose carrier is monitored.
#[derive(Default)]
pub(super) struct Interface {
    pub(super) name: String,
    pub(super) link: Option<Link>,
    /// Whether the carrier is monitored even if the interface has no VIP.
    pub(super) is_tracked: bool,
    pub(super) vips: BTreeSet<IpAddr>,
    /// Number of frames that announce `vips`.
    pub(super) announcement_count: usize,
    /// Packet sockets that detect address conflicts: one for ARP, one for neighbour advertisements.
    pub(super) conflict_sockets: Vec<OwnedFd>,
}

impl Interface {
    /// Listens for address conflicts on the current device, and makes it receive frames to `macs`.
    pub(super) fn listen(&mut self, macs: &BTreeSet<Mac>) -> io::Result<()> {
        let Some(link) = self.link else { return Ok(()) };
        if self.conflict_sockets.is_empty() {
            let advertisements = packet_socket()?;
            SockRef::from(&advertisements).attach_filter(&frames::advertisements_only())?;
            self.conflict_sockets = vec![packet_socket()?, advertisements];
        }

        for (socket, protocol) in self.conflict_sockets.iter().zip([frames::ARP, frames::IPV6]) {
            let address = crate::sys::link_address(link.index, protocol).ok_or(Errno::ENODEV)?;
            bind(socket.as_raw_fd(), &address)?;
            for mac in macs {
                crate::sys::receive_unicast(socket.as_fd(), link.index, *mac)?;
            }
        }
        Ok(())
    }
}

pub(super) fn packet_socket() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    Ok(socket(AddressFamily::Packet, SockType::Raw, flags, None::<SockProtocol>)?)
}
