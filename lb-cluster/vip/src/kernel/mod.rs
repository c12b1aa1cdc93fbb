//! Kernel interface of the privileged agent that manages the VIPs: addresses, nftables, ARP and NDP
//! announcements, and netlink events. Needs `CAP_NET_ADMIN` and `CAP_NET_RAW`.

mod address;
pub(crate) mod bgp;
mod bridges;
mod connections;
pub(crate) mod frames;
mod guard;
mod linux;
mod netlink;
mod nftables;
mod options;
mod placement;
mod relay;
pub(crate) mod routes;
pub mod sessions;
mod stranded;
mod sysctl;
mod unanswered;
mod virtual_route;

pub use address::InterfaceAddress;
pub use address::static_addresses;
pub use bridges::internal_bridges;
pub use connections::connections;
pub use connections::{SendQueues, has_unacknowledged_data, unowned_connections};
pub use linux::Linux;
pub use options::{VipOptions, VirtualRoute};
pub(crate) use relay::quic;
pub use relay::{Connection, MAX_RELAYED_CONNECTIONS, VipLocation};
pub use relay::{RelayCheck, RelayVerdict, reset_connections};
pub use unanswered::Unanswered;

use super::Moment;
use crate::runtime;
use netlink::Socket;
use nix::sys::socket::SockProtocol;
use nix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Maximum number of VIPs on interfaces in one group.
pub(crate) const MAX_VIPS: usize = 2048;

/// Reads `CLOCK_MONOTONIC`, which is comparable across processes.
pub fn clock() -> Moment {
    if let Some(simulator) = crate::simulation::current() {
        return simulator.monotonic();
    }
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Moment::ZERO, Duration::from)
}

/// Converts the deadline `instant` to `CLOCK_MONOTONIC`. If the thread is paused during the conversion, the
/// deadline can only move earlier, never later.
pub(crate) fn on_clock(instant: Instant) -> Moment {
    let now = clock();
    now + instant.saturating_duration_since(runtime::now())
}

/// Returns each VIP with its interface's MAC address, or an empty list if any lookup fails. Needs
/// no privileges.
pub(crate) fn places(vips: &[InterfaceAddress]) -> Vec<VipLocation> {
    let Ok(mut routes) = Socket::open(SockProtocol::NetlinkRoute, 0) else { return Vec::new() };
    let mut macs = BTreeMap::new();
    let mut locations = Vec::new();
    for InterfaceAddress { ip, interface, .. } in vips {
        let cached = macs.entry(interface).or_insert_with(|| address::link(&mut routes, interface).ok()?.mac);
        let Some(mac) = *cached else { return Vec::new() };
        locations.push(VipLocation { ip: *ip, mac });
    }
    locations
}

/// Mechanism that stops this node from responding on a VIP after its lease has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardKind {
    /// nftables rules block the VIP's traffic when the lease expires, accurate to the millisecond.
    Kernel,
    /// No packet filter is used. The node responds on the VIP until the kernel expires the address, up to
    /// 1.6 s after the lease has ended.
    Weak,
}

impl GuardKind {
    /// Returns the name used in the configuration and in status output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kernel => "kernel",
            Self::Weak => "weak",
        }
    }

    /// Returns how long a node may keep responding on the VIPs after its lease has expired. The next VIP
    /// holder must wait this long.
    pub fn lateness(self) -> Duration {
        match self {
            // nftables may start blocking slightly late, but the lease is already shortened to allow for
            // that.
            Self::Kernel => Duration::ZERO,
            Self::Weak => Duration::from_millis(1750),
        }
    }
}

/// Kernel operations with which the privileged VIP helper (the agent) adds, announces, filters and removes
/// the VIPs.
pub trait Kernel {
    /// Returns the current monotonic time.
    fn now(&self) -> Moment;
    /// Installs the guard (the VIP packet filter) in the closed state, blocking VIP traffic.
    ///
    /// # Errors
    /// Fails if the guard cannot be installed.
    fn build(&mut self) -> io::Result<()>;
    /// Makes the VIP packet filter pass VIP traffic for `time` from now.
    ///
    /// # Errors
    /// Fails if the filter could not be updated.
    fn open(&mut self, time: Duration) -> io::Result<()>;
    /// Makes the VIP packet filter block all VIP traffic.
    fn close(&mut self);
    /// Makes the VIP packet filter pass only TCP and QUIC, so that open connections can finish. After `time`,
    /// it blocks those too.
    ///
    /// # Errors
    /// On failure, the filter is unchanged.
    fn drain(&mut self, time: Duration) -> io::Result<()>;
    /// Starts forwarding packets to the previous VIP holder, whose MAC addresses are in `places`. Only
    /// packets that are addressed to a VIP and belong to no local connection are forwarded.
    ///
    /// # Errors
    /// On failure, those packets are delivered locally.
    fn relay(&mut self, places: &[VipLocation]) -> io::Result<()>;
    /// Marks the list of connections that still drain on the previous VIP holder as complete. From then on,
    /// only the packets of connections in that list are relayed to it.
    fn settle(&mut self);
    /// Stops forwarding VIP packets to the previous VIP holder whose MAC addresses are in `places`, or to
    /// all previous holders if `places` is empty.
    fn relay_no_more(&mut self, places: &[VipLocation]);
    /// Routes the new connections of programs on this node to the new holder, for the rest of the drain.
    fn divert(&mut self) {}
    /// Keeps the kernel from resetting unknown connections to the VIPs, until the sessions of the previous holder are
    /// being resumed.
    fn mute_resets(&mut self) {}
    /// Starts or stops suppressing the resets of unknown connections to the VIPs, which a paused node may still have.
    fn set_sparing(&mut self, _is_sparing: bool) {}
    /// Routes these connections of programs on this node to the new holder, which continues them.
    fn disown(&mut self, _connections: &[Connection]) {}
    /// Returns a port of the VIPs at which connection attempts arrive, and none is answered.
    fn unanswered(&self) -> Option<Unanswered> {
        None
    }
    /// Records that another holder has left the connection attempts on `_port` unanswered.
    fn suspect_port(&mut self, _port: SocketAddr) {}
    /// Adds the VIPs to their interfaces or refreshes their lifetime.
    ///
    /// # Errors
    /// Fails if an interface does not exist.
    fn add(&mut self) -> io::Result<()>;
    /// Removes the VIPs from their interfaces. Returns false if one may remain.
    fn remove(&mut self) -> bool;
    /// Uninstalls the VIP packet filter.
    fn demolish(&mut self);
    /// Returns the number of ARP and neighbour advertisement frames needed to announce all VIPs once.
    fn frames(&self) -> usize;
    /// Sends one of the ARP or neighbour advertisement frames that announce the VIPs, selected by the index
    /// `frame`.
    fn announce(&mut self, frame: usize);
    /// Sends all announcement frames in one burst.
    fn announce_all(&mut self) {
        for frame in 0..self.frames() {
            self.announce(frame);
        }
    }
    /// Returns whether the kernel confirmed the last change to the guard.
    fn is_guard_in_force(&self) -> bool {
        false
    }
    /// Returns whether all interfaces have carrier.
    fn carrier(&self) -> bool;
    /// Returns whether the interfaces of the VIPs have carrier, ignoring other monitored ones.
    fn vip_carrier(&self) -> bool {
        self.carrier()
    }
    /// Starts (if `relays` is true) or stops forwarding the packets of `connections` to the previous VIP
    /// holder whose MAC addresses are in `places`.
    ///
    /// # Errors
    /// On failure, those packets may be delivered locally.
    fn set_relayed(
        &mut self,
        _places: &[VipLocation],
        _connections: &[Connection],
        _relays: bool,
    ) -> io::Result<()> {
        Ok(())
    }
}

/// Kernel events observed since the last poll.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KernelEvents {
    /// The nftables table that filters VIP traffic may have been changed: either another process modified it,
    /// or nftables events were lost.
    pub guard_lost: bool,
    /// Another process removed a VIP, or address events were lost.
    pub(crate) address_lost: bool,
    /// An interface gained carrier or changed its MAC address.
    pub link_up: bool,
    /// The state of an interface changed.
    pub link: bool,
    /// Number of frames in which another host claimed a VIP.
    pub claims: u32,
}
