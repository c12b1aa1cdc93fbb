//! Implementation of [`Kernel`] for Linux.
//!
//! This type owns the netlink sockets, and coordinates four mechanisms that have their own modules:
//!
//! - The *guard* is an nftables filter for the VIPs' packets. It is *open*, and admits them, while its timer for a
//!   lease or a drain runs. Otherwise it is *closed*, and drops them. It filters only while it is *armed* by further
//!   timers, which lb keeps renewing, so it stops blocking the addresses a while after lb has died. With
//!   `GuardKind::Weak` there is no filter, and a VIP stops only when its address is removed or expires.
//! - The *placement* adds the addresses to their interfaces, and announces them.
//! - After a planned move, the *relay* on the new holder forwards the packets of the previous holder's connections.
//! - On the previous holder, the *diversion* sends the new connections of local programs to the new holder.
//!
//! *Stranded* connections are those of local programs to a VIP that has left this node. They would hang, and are reset.
//!
//! The VIPs pass through these phases on a node:
//!
//! 1. Held: [`Kernel::open`] admits their traffic each time that the lease is renewed.
//! 2. Draining, in a planned move: [`Kernel::drain`] lets open connections finish, and sets `draining`.
//! 3. Released: [`Kernel::close`] blocks the traffic, and [`Kernel::remove`] sets `is_removed`.
//! 4. Taken over: another host's claim sets `is_claimed_elsewhere`. The stranded connections are reset, at once or at
//!    `cleanup_due`, and `release` becomes `None`.

mod events;
mod interface;
mod moves;
mod timers;

use super::address::{self, InterfaceAddress};
use super::connections::unfinished_connections;
use super::frames::{self, Mac};
use super::guard::{ARMED, DRAIN, Guard, LEASE, Limits, Renewer, SAMPLE_INTERVAL, VIRTUAL_MAC};
use super::netlink::Socket;
use super::placement::{self, Placement};
use super::relay::{Connection, Diversion, LocalRoutes, MAX_RELAYED_CONNECTIONS, Relay, VipLocation};
use super::stranded::Release;
use super::unanswered::{Detector, Unanswered};
use super::{GuardKind, Kernel, KernelEvents, MAX_VIPS, VipOptions, clock};
use crate::Moment;
use interface::{Interface, packet_socket};
use nix::errno::Errno;
use nix::sys::socket::SockProtocol;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Netlink group mask for nftables events (`NFNLGRP_NFTABLES`, group 7).
const NFTABLES_EVENT_GROUP: u32 = 1 << 6;
/// Time that a node may need to start draining its connections once its machine has resumed from a pause.
const DRAIN_START_MARGIN: Duration = Duration::from_millis(250);

/// `Kernel` implementation based on netlink and packet sockets.
pub struct Linux {
    /// The part of each nftables table's name that identifies the VIP group.
    table_name: String,
    kind: GuardKind,
    guard: Guard,
    relay: Relay,
    diversion: Diversion,
    placement: Placement,
    addresses: Vec<InterfaceAddress>,
    vips: BTreeSet<IpAddr>,
    options: VipOptions,
    /// Longest lifetime with which an address may have been added.
    lifetime: Duration,
    interfaces: Vec<Interface>,
    /// Netlink socket for requests about interfaces.
    link_queries: Socket,
    /// Netlink socket for requests to nftables.
    filter: Socket,
    /// Netlink port ID of `filter`, which identifies the events that this process has caused.
    filter_port: u32,
    route_events: Socket,
    filter_events: Socket,
    /// Whether `drain` has been called since the last `open` or `build`.
    draining: bool,
    /// Time until which the guard admits TCP packets, for a lease or a drain.
    admits_until: Moment,
    /// How the VIPs leave this node if the guard closes now: abruptly from a lease, or after a drain. `None` once the
    /// stranded connections have been reset.
    release: Option<Release>,
    /// Whether another host has claimed a VIP since this node's last lease.
    is_claimed_elsewhere: bool,
    /// Whether the VIPs have been removed since they were last admitted.
    is_removed: bool,
    /// Whether unknown connections to the VIPs are spared from resets, because a paused node may still have them.
    is_sparing: bool,
    /// Time for which stranded connections are kept after an abrupt release, because this node may still drain them.
    pause_grace: Duration,
    /// Time at which the stranded connections are ended.
    cleanup_due: Option<Moment>,
    /// Whether the guard has been installed before.
    has_installed_guard: bool,
    /// Earliest time at which another program's change to the guard is logged again.
    next_change_notice: Moment,
    /// Time at which the guard stops dropping packets, or `None` if it is not known to work.
    armed_until: Option<Moment>,
    /// The timers of [`ARMED`], in the order of their next renewal.
    arming_order: [&'static str; 2],
    /// The timers that a transaction has started and not stopped.
    running_timers: BTreeSet<&'static str>,
    /// Extends running timers without an nftables transaction, if that is available.
    renewer: Option<Renewer>,
    /// The longest lease and drain that `renewer` supports.
    limits: Limits,
    detector: Detector,
    /// Time at which `detector` is next given the guard's record of handshakes.
    next_sample: Moment,
}

impl Linux {
    /// Opens the required sockets and checks that the kernel supports the VIP packet filter, without
    /// changing any state. An interface that does not exist yet counts as having no carrier.
    ///
    /// # Errors
    /// Fails if a kernel feature or a privilege is missing.
    pub fn open(cluster: &str, addresses: Vec<InterfaceAddress>, kind: GuardKind) -> Result<Self, String> {
        let failed = |what: &'static str| move |error: io::Error| format!("{what}: {error}");
        let open_rtnetlink =
            || Socket::open(SockProtocol::NetlinkRoute, 0).map_err(failed("cannot query network interfaces"));
        let table_name = super::nftables::table_name(cluster);
        let mut guard = Guard::new(&table_name);
        guard.configure(&[], &BTreeMap::new());

        let mut filter = Socket::open(SockProtocol::NetlinkNetFilter, 0)
            .map_err(failed("cannot open a netlink socket for nftables"))?;
        let filter_port = filter.port().map_err(failed("cannot open a netlink socket for nftables"))?;
        if kind == GuardKind::Kernel {
            let egress = filter.execute(&guard.probe_egress_hook());
            guard.uses_output_hooks =
                egress.is_err_and(|error| error.raw_os_error() == Some(libc::EOPNOTSUPP));
            filter.execute(&guard.probe()).map_err(|error| {
                format!(
                    "cannot install the nftables guard, which requires Linux 5.10 and CAP_NET_ADMIN: {error}"
                )
            })?;
        }

        // Subscribe before installing anything, so that no event is missed.
        let filter_events = Socket::open(SockProtocol::NetlinkNetFilter, NFTABLES_EVENT_GROUP)
            .map_err(failed("cannot subscribe to nftables events"))?;
        filter_events.ignore_events_from(filter_port).map_err(failed("cannot filter nftables events"))?;
        let route_events = Socket::open(SockProtocol::NetlinkRoute, address::EVENT_GROUPS)
            .map_err(failed("cannot subscribe to interface events"))?;

        let packets = packet_socket().map_err(failed("cannot open a packet socket for VIP announcements"))?;
        let placement_routes = open_rtnetlink()?;
        placement_routes
            .port()
            .and_then(|port| route_events.ignore_events_from(port))
            .map_err(failed("cannot filter interface events"))?;

        let mut linux = Self {
            kind,
            guard,
            relay: Relay::new(format!("lb_{table_name}_relay")),
            diversion: Diversion::new(&table_name),
            placement: Placement::new(placement_routes, packets, LocalRoutes::new(&table_name)),
            addresses: Vec::new(),
            vips: BTreeSet::new(),
            options: VipOptions::default(),
            lifetime: Duration::ZERO,
            interfaces: Vec::new(),
            link_queries: open_rtnetlink()?,
            filter,
            filter_port,
            route_events,
            filter_events,
            draining: false,
            admits_until: Moment::ZERO,
            release: None,
            is_claimed_elsewhere: false,
            is_removed: false,
            is_sparing: false,
            pause_grace: Duration::ZERO,
            cleanup_due: None,
            has_installed_guard: false,
            next_change_notice: Moment::ZERO,
            armed_until: None,
            arming_order: ARMED,
            running_timers: BTreeSet::new(),
            renewer: None,
            limits: Limits::default(),
            detector: Detector::default(),
            next_sample: Moment::ZERO,
            table_name,
        };
        linux.configure(addresses, VipOptions::default())?;
        linux.take_events();
        Ok(linux)
    }

    /// Also monitors the carrier of the interfaces `names`, which carry no VIPs.
    #[must_use]
    pub fn watching(mut self, names: &[String]) -> Self {
        for name in names {
            self.add_interface(name);
        }
        for interface in &mut self.interfaces {
            interface.is_tracked |= names.contains(&interface.name);
        }
        self
    }

    /// Keeps the connections of programs on this node for `grace` after another node has taken over.
    #[must_use]
    pub fn with_pause_grace(mut self, grace: Duration) -> Self {
        self.pause_grace = grace;
        self
    }

    /// Adds labels, virtual MAC addresses and routes to the VIPs.
    ///
    /// # Errors
    /// Fails if a virtual MAC address cannot be used.
    pub fn with_options(mut self, options: VipOptions) -> Result<Self, String> {
        let addresses = std::mem::take(&mut self.addresses);
        self.configure(addresses, options)?;
        if !self.options.macs.is_empty() {
            let result = self.filter.execute(&self.guard.probe());
            result.map_err(|error| format!("cannot install the rules for a virtual MAC address: {error}"))?;
        }
        Ok(self)
    }

    /// Replaces the VIPs, and removes those that are gone or have changed. The caller must then rebuild the guard,
    /// even after an error.
    pub(crate) fn configure(
        &mut self,
        addresses: Vec<InterfaceAddress>,
        options: VipOptions,
    ) -> Result<(), String> {
        if addresses.len() > MAX_VIPS {
            return Err(format!("a group has more than {MAX_VIPS} VIPs on interfaces"));
        }
        if self.kind == GuardKind::Weak && !options.macs.is_empty() {
            return Err("a virtual MAC address requires the nftables guard".to_owned());
        }

        let by_ip: BTreeMap<_, _> = addresses.iter().map(|vip| (vip.ip, vip)).collect();
        let obsolete = self.addresses.iter().filter(|old| {
            by_ip.get(&old.ip) != Some(old) || options.labels.get(&old.ip) != self.options.labels.get(&old.ip)
        });
        let lifetime = placement::lifetime(&addresses, self.kind);
        self.placement.configure(&addresses, &options, lifetime, &obsolete.map(|vip| vip.ip).collect());
        self.guard.configure(&addresses, &options.macs);
        self.lifetime = self.lifetime.max(Duration::from_secs(lifetime.into()));
        self.vips = by_ip.into_keys().collect();
        self.assign_interfaces(&addresses, options.macs != self.options.macs);
        self.addresses = addresses;
        self.options = options;

        self.publish_links();
        self.reinstall_relay();
        if self.diversion.is_installed() {
            self.install_diversion();
        }
        for interface in &mut self.interfaces {
            let Some(macs) = self.guard.macs(&interface.name) else { continue };
            if let Err(error) = interface.listen(macs) {
                return Err(format!("cannot listen on interface '{}': {error}", interface.name));
            }
        }
        Ok(())
    }

    /// Records the VIPs of each interface, and forgets the interfaces that are no longer needed.
    fn assign_interfaces(&mut self, addresses: &[InterfaceAddress], have_macs_changed: bool) {
        for vip in addresses {
            self.add_interface(&vip.interface);
        }
        for interface in &mut self.interfaces {
            if have_macs_changed {
                // Closing the sockets removes the old MAC addresses from the device's filter.
                interface.conflict_sockets.clear();
            }
            interface.vips =
                addresses.iter().filter(|vip| vip.interface == interface.name).map(|vip| vip.ip).collect();
            interface.announcement_count =
                interface.vips.iter().map(|ip| frames::announcements(Mac::default(), *ip).len()).sum();
        }
        self.interfaces.retain(|interface| interface.is_tracked || !interface.vips.is_empty());
    }

    /// Returns whether these are the current settings.
    pub(crate) fn has_settings(&self, addresses: &[InterfaceAddress], options: &VipOptions) -> bool {
        self.addresses == addresses && self.options == *options
    }

    /// Moves the work on addresses and announcements to a thread.
    pub(crate) fn spawn_placement(&mut self) -> io::Result<()> {
        self.placement.spawn()
    }

    /// Makes the work on addresses and stranded connections synchronous, for the agent's exit.
    pub(crate) fn join_placement(&mut self) {
        self.pause_grace = Duration::ZERO;
        self.placement.join();
    }

    /// Sets the guard's `timers` to admit VIP traffic for `time`, and allows the VIPs on their interfaces for as long.
    fn admit(&mut self, time: Duration, timers: Vec<(&'static str, Duration)>) -> io::Result<()> {
        let deadline = clock() + time;
        self.set_timers(time, timers)?;
        let may_announce = !self.draining;
        self.placement.permit(deadline, may_announce);

        self.admits_until = deadline;
        self.is_removed = false;
        self.release = Some(if self.draining { Release::Drained } else { Release::Abrupt });
        if !self.draining {
            // A lease makes earlier claims by other hosts obsolete.
            self.is_claimed_elsewhere = false;
        }
        self.cleanup_due = None;
        Ok(())
    }

    /// Resets the stranded connections once another host has claimed the VIPs and this node has removed them. Until
    /// then, they could continue if this node regained the lease. Returns the time of the next call, if one is needed.
    pub(crate) fn end_stranded_connections(&mut self) -> Option<Moment> {
        if !self.is_claimed_elsewhere || !self.is_removed {
            return None;
        }
        let release = self.release?;
        if release == Release::Abrupt && !self.pause_grace.is_zero() {
            let due = *self.cleanup_due.get_or_insert(clock() + self.pause_grace + DRAIN_START_MARGIN);
            if clock() < due {
                return Some(due);
            }
        }

        self.release = None;
        self.placement.clean_up(release);
        None
    }

    /// Searches for unanswered ports, if that is due. This needs no timer, because the holder's agent wakes at each
    /// renewal of the lease.
    pub(crate) fn sample_handshakes(&mut self) {
        let now = clock();
        if self.kind == GuardKind::Weak || self.draining || now >= self.admits_until {
            self.detector.release();
        } else if now >= self.next_sample {
            self.next_sample = now + SAMPLE_INTERVAL;
            match self.guard.read_handshakes(&mut self.filter) {
                Ok(sample) => self.detector.observe(now, &sample),
                Err(error) => {
                    tracing::debug!("cluster: cannot read the guard's record of handshakes: {error}")
                }
            }
        }
    }

    fn add_interface(&mut self, name: &str) {
        if !self.interfaces.iter().any(|interface| interface.name == name) {
            let link = address::link(&mut self.link_queries, name).ok();
            self.interfaces.push(Interface { name: name.to_owned(), link, ..Interface::default() });
        }
    }

    fn publish_links(&self) {
        let links = self.interfaces.iter().filter_map(|known| Some((known.name.clone(), known.link?)));
        self.placement.set_links(links.collect());
    }

    fn vip_interfaces(&self) -> impl Iterator<Item = &Interface> {
        self.interfaces.iter().filter(|interface| !interface.vips.is_empty())
    }

    /// Sends the nftables batches in order, stopping at the first error.
    fn send_batches(&mut self, batches: &[Vec<u8>]) -> io::Result<()> {
        batches.iter().try_for_each(|batch| self.filter.execute(batch))
    }
}

impl Kernel for Linux {
    fn now(&self) -> Moment {
        clock()
    }

    /// Installs a closed guard.
    fn build(&mut self) -> io::Result<()> {
        self.draining = false;
        self.armed_until = None;
        if self.vip_interfaces().any(|interface| interface.link.is_none()) {
            return Err(Errno::ENODEV.into());
        }
        if self.kind == GuardKind::Kernel {
            let now = clock();
            let armed = self.arming_time(Duration::ZERO);
            self.install_guard(armed)?;
            self.armed_until = Some(now + armed);
        }
        Ok(())
    }

    /// Opens the guard for a lease that lasts for `time`, and ends any drain.
    fn open(&mut self, time: Duration) -> io::Result<()> {
        let mut timers = vec![(LEASE, time)];
        if self.draining {
            self.draining = false;
            timers.push((DRAIN, Duration::ZERO));
        }
        if !self.options.macs.is_empty() {
            timers.push((VIRTUAL_MAC, time));
        }
        self.admit(time, timers)
    }

    /// Closes the guard, which then drops the VIPs' packets.
    fn close(&mut self) {
        self.admits_until = Moment::ZERO;
        self.placement.forbid();
        let timers = [LEASE, DRAIN, VIRTUAL_MAC].map(|timer| (timer, Duration::ZERO));
        if let Err(error) = self.set_timers(Duration::ZERO, timers) {
            tracing::debug!("cluster: cannot close the nftables guard: {error}");
        }
    }

    /// Admits only TCP and QUIC for `time`, so that open connections can finish.
    fn drain(&mut self, time: Duration) -> io::Result<()> {
        if self.kind == GuardKind::Weak {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let is_first_call = !self.draining;
        self.draining = true;
        if is_first_call {
            self.prepare_drain();
        }

        let mut timers = Vec::new();
        if is_first_call || !self.running_timers.contains(DRAIN) {
            timers.push((LEASE, Duration::ZERO));
        }
        timers.push((DRAIN, time));
        // Frames to a virtual MAC address arrive until the switches have learnt the new holder's port. Any later
        // ones are flooded copies, to which this node must not respond.
        if is_first_call {
            timers.push((VIRTUAL_MAC, time));
        }
        self.admit(time, timers)
    }

    /// Starts relaying the packets of unknown connections to the previous holder at `locations`.
    fn relay(&mut self, locations: &[VipLocation]) -> io::Result<()> {
        let addresses: Vec<_> = self.addresses.iter().map(|vip| vip.ip).collect();
        // Sockets behind a closed guard are left from a crash, and their clients may have reused the ports.
        let is_serving = clock() < self.admits_until;
        let own = if is_serving {
            unfinished_connections(&addresses, MAX_RELAYED_CONNECTIONS)?
        } else {
            Vec::new()
        };

        self.install_relay()?;
        let batches = self.relay.start_handover(&self.relay_interfaces(), locations, own);
        self.send_batches(&batches)
    }

    /// Starts or stops relaying `connections` to the previous holder at `locations`.
    fn set_relayed(
        &mut self,
        locations: &[VipLocation],
        connections: &[Connection],
        should_relay: bool,
    ) -> io::Result<()> {
        let batches = match self.kind {
            GuardKind::Kernel if should_relay => {
                self.install_relay()?;
                self.relay.relay_connections_to(&self.relay_interfaces(), locations, connections)
            }
            GuardKind::Kernel => self.relay.stop_relaying_connections(locations, connections),
            GuardKind::Weak => Vec::new(),
        };
        self.send_batches(&batches)
    }

    fn vip_carrier(&self) -> bool {
        self.vip_interfaces().all(|interface| interface.link.is_some_and(|link| link.carrier))
    }

    /// Returns whether the guard is known to be installed and armed.
    fn is_guard_in_force(&self) -> bool {
        self.armed_until.is_some()
    }

    /// Marks the list of relayed connections as complete, and stops relaying all others.
    fn settle(&mut self) {
        let batch = self.relay.stop_relaying_unlisted();
        if let Err(error) = self.send_batches(&[batch]) {
            tracing::debug!("cluster: cannot finalise the connection relay: {error}");
        }
    }

    /// Stops relaying to the previous holder at `locations`.
    fn relay_no_more(&mut self, locations: &[VipLocation]) {
        if self.kind == GuardKind::Kernel {
            // An empty list stands for all previous holders.
            let batches = if locations.is_empty() {
                vec![self.relay.uninstall()]
            } else {
                self.relay.stop_relaying_to(locations)
            };
            // Errors are ignored: the relay's nftables entries may already be gone.
            let _ = self.send_batches(&batches);
        }
    }

    fn divert(&mut self) {
        self.start_diversion();
    }

    /// Suppresses TCP resets until this node resumes the previous holder's sessions.
    fn mute_resets(&mut self) {
        if let Err(error) = self.filter.execute(&super::sessions::mute::install(&self.table_name, &self.vips))
        {
            tracing::warn!("cluster: active sessions may be reset before they are resumed: {error}");
        }
    }

    /// Starts or stops sparing a paused node's connections from resets. This is independent of `mute_resets`.
    fn set_sparing(&mut self, is_sparing: bool) {
        self.is_sparing = is_sparing;
        let batch = super::sessions::mute::set_sparing(&self.table_name, &self.vips, is_sparing);
        if let Err(error) = self.filter.execute(&batch)
            && is_sparing
        {
            tracing::warn!("cluster: cannot spare the connections of a paused node: {error}");
        }
    }

    /// Diverts these existing connections of local programs to the new holder, which continues them.
    fn disown(&mut self, connections: &[Connection]) {
        if self.diversion.is_installed() {
            // This fails if another program has deleted the table. Its replacement is filled from the open sockets.
            let _ = self.filter.execute(&self.diversion.forget(connections));
        }
    }

    fn unanswered(&self) -> Option<Unanswered> {
        self.detector.worst()
    }

    fn suspect_port(&mut self, port: SocketAddr) {
        if self.vips.contains(&port.ip()) {
            self.detector.suspect(clock(), port);
        }
    }

    /// Adds the VIPs to their interfaces, or refreshes their lifetime.
    fn add(&mut self) -> io::Result<()> {
        if !self.draining {
            self.end_diversion_in_steps();
        }
        self.placement.add()
    }

    /// Removes the VIPs from their interfaces. Returns false if one may remain.
    fn remove(&mut self) -> bool {
        // Without a working guard, only the removal stops the VIPs' traffic, so wait for it to finish.
        let is_complete = self.placement.remove(!self.is_guard_in_force());
        self.end_diversion_now();
        self.is_removed = true;
        self.end_stranded_connections();
        is_complete
    }

    /// Uninstalls the guard.
    fn demolish(&mut self) {
        if self.kind == GuardKind::Kernel {
            // Errors are ignored. If the nftables table cannot be removed, it keeps blocking VIP traffic,
            // which is safe.
            let _ = self.filter.execute(&self.guard.uninstall());
            if self.is_sparing {
                self.set_sparing(false);
            }
        }
    }

    /// Returns the number of Ethernet frames that announce all VIPs once.
    fn frames(&self) -> usize {
        let on_ethernet =
            self.interfaces.iter().filter(|known| known.link.is_some_and(|link| link.mac.is_some()));
        on_ethernet.map(|interface| interface.announcement_count).sum()
    }

    fn announce(&mut self, frame: usize) {
        self.placement.announce_one(frame);
    }

    fn announce_all(&mut self) {
        self.placement.announce_all();
    }

    fn carrier(&self) -> bool {
        self.interfaces.iter().all(|interface| interface.link.is_some_and(|link| link.carrier))
    }
}

#[cfg(test)]
mod tests;
