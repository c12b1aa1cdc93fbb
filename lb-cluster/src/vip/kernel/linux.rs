//! Implementation of [`Kernel`] for Linux.

use super::address::{self, Event, InterfaceAddress, Link};
use super::connections::connections;
use super::frames::{self, Mac};
use super::guard::Guard;
use super::netlink::Socket;
use super::relay::{self, Connection, MAX_RELAYED_CONNECTIONS, Relay, VipLocation};
use super::{GuardKind, Kernel, KernelEvents, clock, nftables};
use crate::vip::Moment;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, bind, recv, sendto, socket,
};
use socket2::SockRef;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::time::Duration;

/// Netlink group mask for nftables events (`NFNLGRP_NFTABLES`, group 7).
const NFTABLES_EVENT_GROUP: u32 = 1 << 6;
/// Number of bytes read from each ARP or neighbour discovery frame.
const MAX_FRAME_SIZE: usize = 128;
/// Maximum number of frames read per socket and poll.
const MAX_FRAMES_PER_POLL: usize = 64;

/// Network interface that carries VIPs or whose carrier is monitored.
struct Interface {
    name: String,
    link: Option<Link>,
    /// Packet sockets that detect address conflicts: one for ARP, one for neighbour advertisements.
    conflict_sockets: Vec<OwnedFd>,
}

/// `Kernel` implementation based on netlink and packet sockets.
pub struct Linux {
    kind: GuardKind,
    guard: Guard,
    relay: Relay,
    addresses: Vec<InterfaceAddress>,
    interfaces: Vec<Interface>,
    routes: Socket,
    filter: Socket,
    filter_port: u32,
    route_events: Socket,
    filter_events: Socket,
    /// Packet socket for sending announcements.
    announce_socket: OwnedFd,
    /// Whether the VIP packet filter is in drain mode, passing only TCP: `drain` was called and `open` has
    /// not been called since.
    draining: bool,
}

impl Linux {
    /// Opens the required sockets and checks that the kernel supports the VIP packet filter, without
    /// changing any state.
    ///
    /// # Errors
    /// Fails if an interface, a kernel feature or a privilege is missing.
    pub fn open(cluster: &str, addresses: Vec<InterfaceAddress>, kind: GuardKind) -> Result<Self, String> {
        let failed = |what: &str| {
            let what = what.to_owned();
            move |error: io::Error| format!("{what}: {error}")
        };
        let mut routes =
            Socket::open(SockProtocol::NetlinkRoute, 0).map_err(failed("cannot query network interfaces"))?;
        let mut names: Vec<_> = addresses.iter().map(|placed| placed.interface.clone()).collect();
        names.sort_unstable();
        names.dedup();
        let mut interfaces = Vec::new();
        for name in names.clone() {
            let link = address::link(&mut routes, &name)
                .map_err(|error| format!("there is no interface '{name}' ({error})"))?;
            interfaces.push(Interface { name, link: Some(link), conflict_sockets: Vec::new() });
        }
        let guard = Guard::new(cluster, names, addresses.iter().map(|placed| placed.ip).collect());
        let open = Socket::open;
        let mut filter = open(SockProtocol::NetlinkNetFilter, 0)
            .map_err(failed("cannot open a netlink socket for nftables"))?;
        let filter_port = filter.port().map_err(failed("cannot open a netlink socket for nftables"))?;
        if kind == GuardKind::Kernel {
            filter.execute(&guard.probe()).map_err(|error| {
                format!(
                    "cannot install the nftables guard, which requires Linux 5.16 and CAP_NET_ADMIN: {error}"
                )
            })?;
        }
        // Subscribe before installing anything, so that no event is missed.
        let filter_events = open(SockProtocol::NetlinkNetFilter, NFTABLES_EVENT_GROUP)
            .map_err(failed("cannot subscribe to nftables events"))?;
        filter_events.ignore_events_from(filter_port).map_err(failed("cannot filter nftables events"))?;
        let route_events = open(SockProtocol::NetlinkRoute, address::EVENT_GROUPS)
            .map_err(failed("cannot subscribe to interface events"))?;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let packets = || socket(AddressFamily::Packet, SockType::Raw, flags, None::<SockProtocol>);
        let announce_socket = packets()
            .map_err(|error| failed("cannot open a packet socket for VIP announcements")(error.into()))?;
        let listen = |index, protocol| {
            let receiver = packets()?;
            if protocol == frames::IPV6 {
                SockRef::from(&receiver).attach_filter(&frames::advertisements_only())?;
            }
            let to = crate::sys::link_address(index, protocol).ok_or(Errno::ENODEV)?;
            bind(receiver.as_raw_fd(), &to)?;
            Ok(receiver)
        };
        for (interface, link) in interfaces.iter_mut().filter_map(|one| one.link.map(|link| (one, link))) {
            let receiver = [frames::ARP, frames::IPV6].map(|protocol| listen(link.index, protocol));
            let receiver: io::Result<Vec<_>> = receiver.into_iter().collect();
            interface.conflict_sockets = receiver.map_err(failed("cannot listen for address conflicts"))?;
        }
        let mut linux = Self {
            kind,
            guard,
            relay: Relay::new(format!("lb_{cluster}_relay")),
            addresses,
            interfaces,
            routes,
            filter,
            filter_port,
            route_events,
            filter_events,
            announce_socket,
            draining: false,
        };
        linux.told();
        Ok(linux)
    }

    /// Also monitors the carrier of the interfaces `names`, which carry no VIPs.
    #[must_use]
    pub fn watching(mut self, names: &[String]) -> Self {
        for name in names {
            if !self.interfaces.iter().any(|interface| interface.name == *name) {
                let link = address::link(&mut self.routes, name).ok();
                self.interfaces.push(Interface { name: name.clone(), link, conflict_sockets: Vec::new() });
            }
        }
        self
    }

    /// Returns the descriptors that become readable when [`Self::told`] has kernel events to return.
    pub fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let receiver = self.interfaces.iter().flat_map(|interface| &interface.conflict_sockets);
        [self.route_events.as_fd(), self.filter_events.as_fd()].into_iter().chain(receiver.map(AsFd::as_fd))
    }

    /// Returns the kernel events since the last call.
    pub fn told(&mut self) -> KernelEvents {
        let mut changes = KernelEvents::default();
        self.read_nftables_events(&mut changes);
        self.read_route_events(&mut changes);
        self.read_address_conflicts(&mut changes);
        changes
    }

    fn read_nftables_events(&mut self, changes: &mut KernelEvents) {
        let guarded = self.kind == GuardKind::Kernel;
        let (guard, relay, port) = (&self.guard, &self.relay, self.filter_port);
        let (mut touched, mut relay_touched) = (false, false);
        let lost = self.filter_events.drain(|event| {
            touched |= guard.is_external_change(event, port);
            relay_touched |= nftables::changes_table(event, relay.table(), port);
        });
        changes.guard_lost |= (touched || lost) && guarded;
        if relay_touched || lost {
            let batches = self.relay.reinstall(&self.relay_interfaces());
            if let Err(error) = self.send_batches(&batches) {
                tracing::warn!("cluster: cannot restore the connection relay: {error}");
            }
        }
    }

    fn read_route_events(&mut self, changes: &mut KernelEvents) {
        let mut events = Vec::new();
        let lost = self.route_events.drain(|event| events.extend(address::event(event)));
        for event in events {
            match event {
                Event::Link(name, link) => self.set_link(&name, Some(link), changes),
                Event::Gone(name) => self.set_link(&name, None, changes),
                Event::Removed(index, ip) => {
                    changes.address_lost |= self.link_of(ip).is_some_and(|link| link.index == index);
                }
            }
        }
        if lost {
            for name in self.interfaces.iter().map(|interface| interface.name.clone()).collect::<Vec<_>>() {
                let link = address::link(&mut self.routes, &name).ok();
                self.set_link(&name, link, changes);
            }
            changes.address_lost = true;
        }
    }

    fn set_link(&mut self, name: &str, link: Option<Link>, changes: &mut KernelEvents) {
        let Some(interface) = self.interfaces.iter_mut().find(|interface| interface.name == name) else {
            return;
        };
        let had = |link: Option<Link>| link.is_some_and(|link| link.carrier);
        changes.link |= interface.link != link;
        changes.link_up |= had(link) && !had(interface.link);
        interface.link = link;
    }

    fn read_address_conflicts(&self, changes: &mut KernelEvents) {
        let mut frame = [0; MAX_FRAME_SIZE];
        let receiver = self
            .interfaces
            .iter()
            .flat_map(|one| one.conflict_sockets.iter().map(move |receiver| (one, receiver)));
        for (interface, receiver) in receiver {
            // Bound the work per call; the rest of a flood is read by later calls.
            for _ in 0..MAX_FRAMES_PER_POLL {
                let Ok(length) = recv(receiver.as_raw_fd(), &mut frame, MsgFlags::empty()) else { break };
                let own = interface.link.and_then(|link| link.mac);
                let claim = frames::claim(frame.get(..length).unwrap_or_default());
                let foreign = claim.is_some_and(|(mac, ip)| {
                    Some(mac) != own && self.addresses.iter().any(|placed| placed.ip == ip)
                });
                changes.claims += u32::from(foreign);
            }
        }
    }

    /// Returns the interfaces that carry VIPs.
    fn relay_interfaces(&self) -> Vec<relay::RelayInterface> {
        let with_vips = self.interfaces.iter().filter(|interface| self.carries_vips(interface));
        let describe = |Interface { name, link, .. }: &Interface| {
            Some(relay::RelayInterface { interface: name.clone(), index: (*link)?.index, mac: (*link)?.mac? })
        };
        with_vips.filter_map(describe).collect()
    }

    fn carries_vips(&self, interface: &Interface) -> bool {
        self.addresses.iter().any(|placed| placed.interface == interface.name)
    }

    /// Makes this node send IPv6 neighbour solicitations from the interface's own address instead of a
    /// released VIP. This applies while the VIP's connections drain.
    fn redirect_solicitations(&mut self) {
        let vips: Vec<_> = self.addresses.iter().map(|placed| placed.ip).collect();
        let source = |placed: &InterfaceAddress| match placed.ip {
            IpAddr::V6(vip) => Some((vip, address::own_ipv6(&placed.interface, &vips)?)),
            IpAddr::V4(_) => None,
        };
        let sources: Vec<_> = self.addresses.iter().filter_map(source).collect();
        if !sources.is_empty()
            && let Err(error) = self.filter.execute(&self.guard.solicit_from(&sources))
        {
            tracing::warn!("cluster: IPv6 connections may stall while they drain: {error}");
        }
    }

    /// Sends the nftables batches in order, stopping at the first error.
    fn send_batches(&mut self, batches: &[Vec<u8>]) -> io::Result<()> {
        batches.iter().try_for_each(|batch| self.filter.execute(batch))
    }

    /// Returns the interface that carries the VIP `ip`.
    fn link_of(&self, ip: IpAddr) -> Option<Link> {
        let placed = self.addresses.iter().find(|placed| placed.ip == ip)?;
        self.link(&placed.interface)
    }

    fn link(&self, name: &str) -> Option<Link> {
        self.interfaces.iter().find(|interface| interface.name == name)?.link
    }

    /// Returns the announcement frames of all VIPs, each with its interface index and EtherType.
    fn all_frames(&self) -> impl Iterator<Item = (u32, u16, Vec<u8>)> {
        self.addresses.iter().flat_map(|placed| {
            let link = self.link(&placed.interface);
            let neighbours: Option<(u32, Mac)> = link.and_then(|link| Some((link.index, link.mac?)));
            neighbours.into_iter().flat_map(|(index, mac)| {
                let frames = frames::announcements(mac, placed.ip).into_iter();
                frames.map(move |(protocol, frame)| (index, protocol, frame))
            })
        })
    }
}

impl Kernel for Linux {
    fn now(&self) -> Moment {
        clock()
    }

    fn build(&mut self) -> io::Result<()> {
        // Look up each interface again, because one that was deleted and recreated has a new index.
        for interface in &mut self.interfaces {
            let link = address::link(&mut self.routes, &interface.name);
            let is_needed = self.addresses.iter().any(|placed| placed.interface == interface.name);
            interface.link = if is_needed { Some(link?) } else { link.ok() };
        }
        match self.kind {
            GuardKind::Kernel => self.filter.execute(&self.guard.build()),
            GuardKind::Weak => Ok(()),
        }
    }

    fn open(&mut self, time: Duration) -> io::Result<()> {
        self.draining = false;
        match self.kind {
            GuardKind::Kernel => self.filter.execute(&self.guard.open(time)),
            GuardKind::Weak => Ok(()),
        }
    }

    fn close(&mut self) {
        if self.kind == GuardKind::Kernel
            && let Err(error) = self.filter.execute(&self.guard.open(Duration::ZERO))
        {
            tracing::debug!("cluster: cannot close the nftables guard: {error}");
        }
    }

    fn drain(&mut self, time: Duration) -> io::Result<()> {
        if self.kind == GuardKind::Weak {
            return Err(io::ErrorKind::Unsupported.into());
        }
        if !std::mem::replace(&mut self.draining, true) {
            self.addresses.iter().for_each(address::set_arp_announce);
            self.redirect_solicitations();
        }
        self.filter.execute(&self.guard.drain(time))
    }

    fn relay(&mut self, places: &[VipLocation]) -> io::Result<()> {
        let addresses: Vec<_> = self.addresses.iter().map(|placed| placed.ip).collect();
        let own = connections(&addresses, MAX_RELAYED_CONNECTIONS)?;
        let batches = self.relay.begin(&self.relay_interfaces(), places, own);
        self.send_batches(&batches)
    }

    fn name(&mut self, connections: &[Connection]) -> io::Result<()> {
        let batches = self.relay.add_connections(connections);
        self.send_batches(&batches)
    }

    fn route(&mut self, places: &[VipLocation], connections: &[Connection], relays: bool) -> io::Result<()> {
        let batches = match self.kind {
            GuardKind::Kernel if relays => self.relay.assign(&self.relay_interfaces(), places, connections),
            GuardKind::Kernel => self.relay.unassign(places, connections),
            GuardKind::Weak => Vec::new(),
        };
        self.send_batches(&batches)
    }

    fn vip_carrier(&self) -> bool {
        let mut with_vips = self.interfaces.iter().filter(|interface| self.carries_vips(interface));
        with_vips.all(|interface| interface.link.is_some_and(|link| link.carrier))
    }

    fn settle(&mut self) {
        let batch = self.relay.settle();
        if let Err(error) = self.send_batches(&[batch]) {
            tracing::debug!("cluster: cannot finalise the connection relay: {error}");
        }
    }

    fn relay_no_more(&mut self, places: &[VipLocation]) {
        if self.kind == GuardKind::Kernel {
            let batches =
                if places.is_empty() { vec![self.relay.uninstall()] } else { self.relay.end(places) };
            // Errors are ignored: the relay's nftables entries may already be gone.
            let _ = self.send_batches(&batches);
        }
    }

    fn add(&mut self) -> io::Result<()> {
        for placed in &mut self.addresses {
            let link = self.interfaces.iter().find(|interface| interface.name == placed.interface);
            let link = link.and_then(|interface| interface.link).ok_or(Errno::ENODEV)?;
            address::enable_promote_secondaries(placed);
            address::add(&mut self.routes, placed, link.index)?;
        }
        Ok(())
    }

    fn remove(&mut self) -> bool {
        let mut removed = true;
        for placed in &self.addresses {
            let link = self.interfaces.iter().find(|interface| interface.name == placed.interface);
            let Some(link) = link.and_then(|interface| interface.link) else { continue };
            if let Err(error) = address::remove(&mut self.routes, placed, link.index) {
                tracing::debug!("cluster: cannot remove VIP {}: {error}", placed.ip);
                removed = false;
            }
        }
        removed
    }

    fn demolish(&mut self) {
        if self.kind == GuardKind::Kernel {
            // Errors are ignored. If the nftables table cannot be removed, it keeps blocking VIP traffic,
            // which is safe.
            let _ = self.filter.execute(&self.guard.uninstall());
        }
    }

    fn frames(&self) -> usize {
        self.all_frames().count()
    }

    fn announce(&mut self, frame: usize) {
        let Some((index, protocol, bytes)) = self.all_frames().nth(frame) else { return };
        if let Some(to) = crate::sys::link_address(index, protocol)
            && let Err(error) = sendto(self.announce_socket.as_raw_fd(), &bytes, &to, MsgFlags::empty())
        {
            tracing::debug!("cluster: cannot send a VIP announcement: {error}");
        }
    }

    fn carrier(&self) -> bool {
        self.interfaces.iter().all(|interface| interface.link.is_some_and(|link| link.carrier))
    }
}

#[cfg(test)]
mod tests;
