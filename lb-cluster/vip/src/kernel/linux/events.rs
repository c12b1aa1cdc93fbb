//! Reads the kernel's events about nftables, interfaces and addresses, and other hosts' claims to the VIPs.
//!
//! The *guard* is the nftables table that blocks the VIPs without a lease. The *relay* and the *diversion* are the
//! tables that keep connections working after a handover. All are restored if another program changes them.

use super::{GuardKind, KernelEvents, Linux};
use crate::kernel::address::{self, Event, Link};
use crate::kernel::{clock, frames};
use lb_wire::process::{self, Severity};
use nix::sys::socket::{MsgFlags, recv};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Duration;

/// Number of bytes read from each ARP or neighbour discovery frame.
const MAX_FRAME_SIZE: usize = 128;
/// Maximum number of frames read per socket and poll.
const MAX_FRAMES_PER_POLL: usize = 64;
/// Minimum interval between log lines about other programs' changes to the guard.
const CHANGE_NOTICE_INTERVAL: Duration = Duration::from_secs(10);

impl Linux {
    /// Returns the descriptors that become readable when [`Self::take_events`] has kernel events to return.
    pub(crate) fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let sockets = self.interfaces.iter().flat_map(|interface| &interface.conflict_sockets);
        [self.route_events.as_fd(), self.filter_events.as_fd()].into_iter().chain(sockets.map(AsFd::as_fd))
    }

    /// Returns the kernel events since the last call.
    pub(crate) fn take_events(&mut self) -> KernelEvents {
        let mut changes = KernelEvents::default();
        self.read_nftables_events(&mut changes);
        self.read_route_events(&mut changes);
        self.read_address_conflicts(&mut changes);
        // Another host announces a VIP while this node has no lease, so that host has taken over.
        if changes.claims > 0 && (self.draining || clock() >= self.admits_until) {
            self.is_claimed_elsewhere = true;
            self.end_stranded_connections();
        }
        changes
    }

    fn read_nftables_events(&mut self, changes: &mut KernelEvents) {
        let guarded = self.kind == GuardKind::Kernel;
        let guard = &self.guard;
        let relay = &self.relay;
        let diversion = &self.diversion;
        let port = self.filter_port;
        let mut is_guard_changed = false;
        let mut is_relay_changed = false;
        let has_lost_events = self.filter_events.drain(|event| {
            is_guard_changed |= guard.is_external_change(event, port);
            is_relay_changed |=
                event.port != port && (relay.needs_repair(event) || diversion.needs_repair(event));
        });

        changes.guard_lost |= (is_guard_changed || has_lost_events) && guarded;
        if is_guard_changed && guarded && clock() >= self.next_change_notice {
            self.next_change_notice = clock() + CHANGE_NOTICE_INTERVAL;
            process::report(
                Severity::Notice,
                "cluster: the nftables guard was changed or deleted: restoring it.",
            );
        }
        // The table that suppresses resets is not monitored, so assume that it has changed along with the guard.
        if is_relay_changed || has_lost_events || is_guard_changed && self.is_sparing {
            self.repair_handover_tables();
        }
    }

    fn read_route_events(&mut self, changes: &mut KernelEvents) {
        let mut events = Vec::new();
        let has_lost_events = self.route_events.drain(|event| events.extend(address::event(event)));
        for event in events {
            match event {
                Event::Link(name, link) => {
                    let renamed = self.interfaces.iter().find(|known| {
                        known.name != name && known.link.is_some_and(|known| known.index == link.index)
                    });
                    if let Some(former) = renamed.map(|known| known.name.clone()) {
                        self.set_link(&former, None, changes);
                    }
                    self.set_link(&name, Some(link), changes);
                }
                Event::Gone(name) => self.set_link(&name, None, changes),
                Event::Removed(index, ip) => {
                    let mut links = self.interfaces.iter().filter_map(|interface| interface.link);
                    changes.address_lost |= self.vips.contains(&ip) && links.any(|link| link.index == index);
                }
            }
        }

        if has_lost_events {
            for name in self.interfaces.iter().map(|interface| interface.name.clone()).collect::<Vec<_>>() {
                let link = address::link(&mut self.link_queries, &name).ok();
                self.set_link(&name, link, changes);
            }
            changes.address_lost = true;
        }
        if changes.address_lost {
            self.placement.invalidate();
        }
    }

    fn set_link(&mut self, name: &str, link: Option<Link>, changes: &mut KernelEvents) {
        let changed = self.interfaces.iter_mut().find(|known| known.name == name && known.link != link);
        let Some(interface) = changed else { return };
        let before = std::mem::replace(&mut interface.link, link);
        let is_new = before.map(|link| link.index) != link.map(|link| link.index);
        let has_new_mac = before.map(|link| link.mac) != link.map(|link| link.mac);
        changes.link = true;
        changes.link_up |= link.is_some_and(|link| link.carrier);

        if let Some(macs) = self.guard.macs(name) {
            if is_new {
                // The guard's chains and the packet sockets belong to one device, not to its name.
                changes.guard_lost = true;
                if let Err(error) = interface.listen(macs) {
                    process::report(
                        Severity::Warning,
                        &format!("cluster: cannot listen on interface '{name}': {error}"),
                    );
                }
            }
            if is_new || has_new_mac {
                self.reinstall_relay();
            }
        }
        self.publish_links();
    }

    fn read_address_conflicts(&self, changes: &mut KernelEvents) {
        let mut frame = [0; MAX_FRAME_SIZE];
        for interface in &self.interfaces {
            for socket in &interface.conflict_sockets {
                // Bound the work per call; the rest of a flood is read by later calls.
                for _ in 0..MAX_FRAMES_PER_POLL {
                    let Ok(length) = recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) else { break };
                    let own = interface.link.and_then(|link| link.mac);
                    let claim = frames::parse_claim(frame.get(..length).unwrap_or_default());
                    let foreign = claim.is_some_and(|(mac, ip)| Some(mac) != own && self.vips.contains(&ip));
                    if foreign {
                        changes.claims += 1;
                    }
                }
            }
        }
    }
}
