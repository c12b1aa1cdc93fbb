//! The interface between the state machines and the network.

use crate::kernel::{Connection, InterfaceAddress, Unanswered, VipLocation};
use crate::pair::Prober;
use crate::track::policy::GroupPolicy;
use lb_consensus::raft::Defects;
use lb_wire::lease::ListenLease;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// Performs the network operations on the VIPs, such as adding, announcing and removing them. Calls take
/// effect in order and do not block. Their results are reported later, by the `status` method.
pub trait VipBackend: Send {
    /// Installs the VIP packet filter. It blocks all VIP traffic until the `open_guard` method opens it.
    fn rebuild_guard(&mut self);
    /// Lets VIP traffic through the packet filter (the guard) until `until`.
    fn open_guard(&mut self, until: Instant);
    /// Closes the guard (the VIP packet filter), blocking VIP traffic, and resets the connections.
    fn close_guard(&mut self);
    /// Like [`Self::close_guard`], but keeps the connections until the next `close_guard`, in case the guard opens again.
    /// Requires [`Self::guards_all_vips`], unless the listen lease refuses new connections.
    fn pause(&mut self) {
        self.close_guard();
    }
    /// Adds the VIPs to their interfaces or refreshes their lifetime.
    fn add_addresses(&mut self);
    /// Removes the VIPs from their interfaces.
    fn remove_addresses(&mut self);
    /// Announces the VIPs by gratuitous ARP or neighbour advertisement.
    fn announce(&mut self);
    /// Polls the backend. This reads from a socket and reports each event only once, so the event loop calls it once per
    /// iteration.
    fn status(&mut self) -> VipStatus;
    /// Returns why the last [`Self::status`] reported this node as unfit, if the backend can tell.
    fn defects(&self) -> Defects {
        Defects::default()
    }
    /// Returns how many `track-script` commands fail, as of the last [`Self::status`].
    fn failing_scripts(&self) -> u8 {
        0
    }
    /// Returns whether this node has yet to reach one of the proxy's backends, as after its start or a cut.
    fn is_unverified(&self) -> bool {
        false
    }
    /// Returns a port at which connection attempts arrive and none is answered, as of the last [`Self::status`].
    fn unanswered(&self) -> Option<Unanswered> {
        None
    }
    /// Records that another holder has left the connection attempts on `_port` unanswered.
    fn suspect_port(&mut self, _port: SocketAddr) {}
    /// Returns the lease under which the proxy listens on the VIPs.
    fn listen_lease(&self) -> Option<ListenLease> {
        None
    }
    /// Starts a check of whether this node can serve traffic. A later `status` reports the result.
    fn check_health(&mut self) {}
    /// Advances a graceful drain requested `_since` ago, and returns true once the VIPs may be
    /// released.
    fn advance_retirement(&mut self, _since: Duration) -> bool {
        true
    }
    /// Returns whether established connections to the VIPs can continue on this node after another node has
    /// taken over the VIPs.
    fn can_drain(&self) -> bool {
        false
    }
    /// Returns whether the guard blocks every VIP of the group, so that sockets may stay open without the lease.
    fn guards_all_vips(&self) -> bool {
        self.can_drain()
    }
    /// Returns each VIP with the MAC address of its interface, or an empty list if unknown.
    fn places(&mut self) -> Vec<VipLocation> {
        Vec::new()
    }
    /// Returns [`Self::places`] if connections can survive a handover. The new holder forwards their packets to those MAC
    /// addresses.
    fn relay_places(&mut self) -> Vec<VipLocation> {
        if self.can_drain() { self.places() } else { Vec::new() }
    }
    /// Releases the VIPs but keeps their established connections until `_until`. Call again to
    /// extend the time.
    fn drain(&mut self, _until: Instant) {}
    /// Routes the new connections of programs on this node to the new holder, for the rest of the drain.
    fn divert(&mut self) {}
    /// Keeps the kernel from resetting unknown connections to the VIPs, until the session agent holds their packets.
    fn mute_resets(&mut self) {}
    /// Starts or stops suppressing the resets of unknown connections to the VIPs, which a paused node may still have.
    fn set_sparing(&mut self, _is_sparing: bool) {}
    /// Routes these connections of programs on this node to the new holder, which continues them.
    fn disown(&mut self, _connections: &[Connection]) {}
    /// Takes what the session thread needs, if the group has a session agent.
    fn take_sessions(&mut self) -> Option<SessionParts> {
        None
    }
    /// Returns the VIPs whose connections can be relayed to this node.
    fn relayed_vips(&self) -> BTreeSet<IpAddr> {
        BTreeSet::new()
    }
    /// Makes each client connection to the VIPs close after its next response.
    fn disable_keep_alive(&mut self) {}
    /// Lets the established connections finish, although the guard is about to close.
    fn keep_connections(&mut self) {}
    /// Stops (`true`) or resumes accepting new connections on the VIPs. Established ones continue.
    fn set_refusing(&mut self, _refuses: bool) {}
    /// Returns the number of open connections to the VIPs.
    fn open_connections(&self) -> usize {
        0
    }
    /// Returns a closure that lists the VIP connections, to be run on another thread.
    fn connection_lister(&self) -> Box<dyn FnOnce() -> Vec<Connection> + Send> {
        Box::new(Vec::new)
    }
    /// Starts forwarding packets to the previous VIP holder if they belong to connections that are not open
    /// on this node. `_places` gives that holder's MAC address for each VIP.
    fn start_relay(&mut self, _places: &[VipLocation]) {}
    /// Marks the list of connections relayed to the previous VIP holder as complete. Packets of all other
    /// connections are then delivered locally.
    fn complete_relay_list(&mut self) {}
    /// Stops relaying packets to the previous VIP holder whose MAC addresses are in `_places`. An empty list
    /// stops relaying to all previous holders.
    fn stop_relay(&mut self, _places: &[VipLocation]) {}
    /// Starts forwarding the packets of the connections in `_added` to the node that serves them,
    /// identified by its MAC addresses in `_places`. Stops forwarding those of the connections in `_ended`.
    /// If both are empty, starts forwarding to the QUIC sockets in `_places`.
    fn update_relayed(&mut self, _places: &[VipLocation], _added: &[Connection], _ended: &[Connection]) {}
    /// Returns whether this node can hold the VIPs as a last resort, when no node is healthy. This can be
    /// true even if [`Self::status`] reports the node as unhealthy.
    fn is_degraded(&self) -> bool {
        false
    }
    /// Returns whether updates to the list of relayed connections are still queued. Each call to the `status`
    /// method applies more of them.
    fn has_relay_backlog(&self) -> bool {
        false
    }
    /// Returns whether the last call to the `start_relay` method has yet to take effect.
    fn is_starting_relay(&self) -> bool {
        false
    }
    /// Stores the encoded message with which the VIP agent reports this process's exit to the peers.
    fn set_farewell(&mut self, _farewell: &[u8]) {}
    /// Replaces the list of the VIPs that drain, after a reload has changed those of the VIP agent.
    fn set_vips(&mut self, _vips: &[InterfaceAddress]) {}
    /// Returns the group's own scripts and preemption delay.
    fn policy(&mut self) -> Option<&mut GroupPolicy> {
        None
    }
    /// Returns the object that probes the tie-breaker address and the VIPs. Only a two-node cluster (pair
    /// mode) has one.
    fn prober(&mut self) -> Option<&mut dyn Prober> {
        None
    }
}

/// The resources of a VIP group's session thread.
#[derive(Debug)]
pub struct SessionParts {
    pub lease: ListenLease,
    /// The channel to the session agent.
    pub agent: std::os::fd::OwnedFd,
    pub traffic_threads: usize,
}

/// Status reported by a VIP backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VipStatus {
    /// Whether the VIP packet filter (the guard) is installed and the last command to it succeeded.
    pub guarded: bool,
    /// Whether all commands sent to the VIP backend have taken effect. Only then is VIP traffic certain to
    /// be blocked after a `close_guard`.
    pub settled: bool,
    /// Whether this node can serve traffic on the VIPs.
    pub fit: bool,
    /// Whether a network event since the last status poll requires the VIPs to be announced again by
    /// gratuitous ARP or neighbour advertisement.
    pub stirred: bool,
    /// Number of times another host claimed a VIP that this node held.
    pub claims: u64,
    /// Number of times that the backend stopped serving the VIPs because a lease renewal was applied too
    /// late, for example after a process pause.
    pub fenced: u64,
}
