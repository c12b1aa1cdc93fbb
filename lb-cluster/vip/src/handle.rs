//! The interface through which the cluster's event loop controls the VIPs. It translates each [`VipCommand`]
//! into a call to the matching [`VipBackend`] method.

use super::kernel::{Connection, InterfaceAddress, VipLocation};
use super::pair::Prober;
use super::{VipBackend, VipStatus};
use crate::track::policy::GroupPolicy;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Operation that a VIP backend performs without blocking. Commands have no result; a later
/// [`BackendHandle::status`] reports their effect.
#[derive(Clone, Copy, Debug)]
pub enum VipCommand<'a> {
    /// Installs the guard (the VIP packet filter) in its blocking state.
    RebuildGuard,
    /// Lets VIP traffic through the packet filter until the deadline.
    OpenGuard { until: Instant },
    /// Makes the packet filter block VIP traffic, and resets the connections.
    CloseGuard,
    /// Makes the packet filter block VIP traffic, but keeps the connections.
    Pause,
    /// Adds the VIPs to their interfaces or refreshes their lifetime.
    AddAddresses,
    /// Removes the VIPs from their interfaces.
    RemoveAddresses,
    /// Announces the VIPs by gratuitous ARP or neighbour advertisement.
    Announce,
    /// Starts a check of whether this node can serve traffic.
    CheckHealth,
    /// Stores the message with which the VIP agent reports this process's exit to the peers.
    SetFarewell(&'a [u8]),
    /// Replaces the list of the VIPs that drain, after a reload.
    SetVips(&'a [InterfaceAddress]),

    /// Releases the VIPs but keeps their established connections until the deadline. Repeat the command to
    /// extend the deadline.
    Drain { until: Instant },
    /// Routes the new connections of programs on this node to the new holder, for the rest of the drain.
    Divert,
    /// Extends `Divert` to established connections that the new holder continues.
    Disown(&'a [Connection]),
    /// Keeps the kernel from resetting unknown connections to the VIPs, until the session agent holds their packets.
    MuteResets,
    /// Starts or stops suppressing the resets of unknown connections to the VIPs, which a paused node may still have.
    SetSparing(bool),
    /// Makes each client connection to the VIPs close after its next response.
    DisableKeepAlive,
    /// Stops accepting new connections on the VIPs. Established ones continue.
    StopAccepting,
    /// Accepts new connections on the VIPs again.
    ResumeAccepting,

    /// Starts forwarding VIP packets to the previous VIP holder, whose MAC addresses are given. Packets of
    /// this node's own connections are not forwarded.
    StartRelay(&'a [VipLocation]),
    /// Starts relaying the connections in `added` to the node at `places`, and stops relaying those in
    /// `ended`.
    UpdateRelayed { places: &'a [VipLocation], added: &'a [Connection], ended: &'a [Connection] },
    /// Marks the list of relayed connections as complete. All other packets are then delivered locally.
    CompleteRelayList,
    /// Stops relaying packets to the previous VIP holder whose MAC addresses are given. An empty list stops
    /// relaying to all previous holders.
    StopRelay(&'a [VipLocation]),
}

/// Owns a VIP backend. The cluster's event loop sends it commands with [`Self::execute`], and calls
/// [`Self::status`] once per iteration.
///
/// `status` is not called more often, because it reads from a socket and reports each event only once. Values
/// that are needed between those calls, or only rarely, have their own methods.
pub struct BackendHandle(Box<dyn VipBackend>);

impl BackendHandle {
    pub fn new(backend: Box<dyn VipBackend>) -> Self {
        Self(backend)
    }

    /// Passes `command` to the backend. Commands take effect in order.
    #[inline]
    pub fn execute(&mut self, command: VipCommand<'_>) {
        let backend = &mut self.0;
        match command {
            VipCommand::RebuildGuard => backend.rebuild(),
            VipCommand::OpenGuard { until } => backend.guard(until),
            VipCommand::CloseGuard => backend.close(),
            VipCommand::Pause => backend.pause(),
            VipCommand::AddAddresses => backend.address(),
            VipCommand::RemoveAddresses => backend.remove(),
            VipCommand::Announce => backend.announce(),
            VipCommand::CheckHealth => backend.look(),
            VipCommand::SetFarewell(farewell) => backend.set_farewell(farewell),
            VipCommand::SetVips(vips) => backend.set_vips(vips),
            VipCommand::Drain { until } => backend.drain(until),
            VipCommand::Divert => backend.divert(),
            VipCommand::Disown(connections) => backend.disown(connections),
            VipCommand::MuteResets => backend.mute_resets(),
            VipCommand::SetSparing(is_sparing) => backend.set_sparing(is_sparing),
            VipCommand::DisableKeepAlive => backend.part(),
            VipCommand::StopAccepting => backend.refuse(true),
            VipCommand::ResumeAccepting => backend.refuse(false),
            VipCommand::StartRelay(places) => backend.relay(places),
            VipCommand::UpdateRelayed { places, added, ended } => backend.route(places, added, ended),
            VipCommand::CompleteRelayList => backend.settle(),
            VipCommand::StopRelay(places) => backend.relay_no_more(places),
        }
    }

    /// Polls the backend's status. An event that requires a new VIP announcement is reported by only one
    /// poll.
    pub fn status(&mut self) -> VipStatus {
        self.0.sense()
    }

    /// Returns the checks that failed in the last [`Self::status`].
    pub fn defects(&self) -> lb_consensus::raft::Defects {
        self.0.defects()
    }

    /// Returns whether this node has yet to reach one of the proxy's backends, as after its start or a cut.
    pub fn is_unverified(&self) -> bool {
        self.0.is_unverified()
    }

    /// Returns whether this node, even if unhealthy, could hold the VIPs when no healthy node is available.
    pub fn is_degraded(&self) -> bool {
        self.0.is_degraded()
    }

    /// Returns whether relay commands are still queued. Each [`Self::status`] call sends more of them.
    pub fn has_relay_backlog(&self) -> bool {
        self.0.has_relay_backlog()
    }

    /// Returns whether the last [`VipCommand::StartRelay`] had not taken effect at the last [`Self::status`] call.
    pub fn is_starting_relay(&self) -> bool {
        self.0.is_starting_relay()
    }

    /// Returns whether established connections can continue on this node after another node has taken over
    /// the VIPs.
    pub fn can_drain(&self) -> bool {
        self.0.spares()
    }

    /// Returns the VIPs with the MAC addresses of their interfaces. After a handover, the new holder
    /// forwards the packets of this node's established connections to those MAC addresses. The list is
    /// empty if connections cannot survive a handover.
    pub fn relay_places(&mut self) -> Vec<VipLocation> {
        if self.can_drain() { self.0.places() } else { Vec::new() }
    }

    /// Returns the VIPs whose connections can be relayed to this node.
    pub fn relayed_vips(&self) -> BTreeSet<IpAddr> {
        self.0.relayed_vips()
    }

    /// Returns the group's own scripts and preemption delay.
    pub fn policy(&mut self) -> Option<&mut GroupPolicy> {
        self.0.policy()
    }

    /// Takes what the session thread needs, if the group has a session agent.
    pub fn take_sessions(&mut self) -> Option<super::SessionParts> {
        self.0.take_sessions()
    }

    /// Returns the number of open connections to the VIPs.
    pub fn open_connections(&self) -> usize {
        self.0.running()
    }

    /// Returns a closure that lists the VIP connections, to be run on another thread.
    pub fn connection_lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        self.0.lister()
    }

    /// Advances the draining of connections on a node that began to shut down `elapsed` ago. Returns true
    /// once the VIPs may be released.
    pub fn advance_retirement(&mut self, elapsed: Duration) -> bool {
        self.0.may_leave(elapsed)
    }

    /// Returns the object that pings the tie-breaker host and sends ARP or NDP queries for the VIPs. Only a
    /// two-node cluster has one.
    pub fn prober(&mut self) -> Option<&mut dyn Prober> {
        self.0.prober()
    }
}
