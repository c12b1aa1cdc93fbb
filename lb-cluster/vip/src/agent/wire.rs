//! Messages between the VIP agent and the cluster thread, one per packet. Both ends run the same build on
//! one machine, so the format is not versioned.

use crate::Moment;
use crate::kernel::{Connection, Unanswered, VipLocation};
use lb_wire::channel::{MAX_ATOMIC_SIZE, Message};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Maximum number of TCP connections listed in one command to the VIP agent.
pub(super) const CONNECTIONS_PER_COMMAND: usize = 500;

/// Command to the VIP agent, the privileged helper that configures the VIPs in the kernel. Commands cannot
/// choose which VIPs the agent manages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Order {
    /// Installs the guard (the VIP packet filter) in the closed state, blocking VIP traffic.
    Rebuild,
    /// Lets VIP traffic through the packet filter (the guard) until the given time on the system's
    /// monotonic clock.
    Guard(Moment),
    /// Closes the guard (the VIP packet filter), blocking VIP traffic.
    Close,
    /// Adds the VIPs to their interfaces or refreshes their lifetime. Has no effect while the VIP packet
    /// filter (the guard) blocks traffic.
    Address,
    /// Removes the VIPs from their interfaces.
    Remove,
    /// Announces the VIPs by gratuitous ARP or neighbour advertisement. Has no effect while the VIP packet
    /// filter (the guard) blocks traffic.
    Announce,
    /// Blocks VIP traffic, but lets established TCP connections continue until the given time.
    Drain(Moment),
    /// Starts forwarding VIP packets that match no local connection to the previous VIP holder. The argument
    /// lists that node's MAC addresses.
    Relay(Vec<VipLocation>),
    /// Signals that all connections of the previous VIP holder have been listed with `Route`. From now on,
    /// only their packets are forwarded to that node.
    Settle,
    /// Stops forwarding packets to a previous VIP holder, identified by its MAC addresses. An empty list
    /// stops all forwarding.
    RelayNoMore(Vec<VipLocation>),
}

/// Packet from the cluster thread to the VIP agent.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Order(Order),
    /// Starts (`true`) or stops (`false`) forwarding the packets of the given connections to another node,
    /// identified by its MAC addresses.
    Route(Vec<VipLocation>, Vec<Connection>, bool),
    /// Stores the encoded datagrams with which the agent notifies the other nodes if the worker process exits.
    Farewell(Vec<u8>),
    /// Routes the new connections of programs on this node to the new holder. Has no effect outside a drain.
    Divert,
    /// Keeps the kernel from resetting unknown connections to the VIPs, for a limited time.
    MuteResets,
    /// Starts or stops suppressing the resets of unknown connections to the VIPs, which a paused node may still have.
    SetSparing(bool),
    /// Extends `Divert` to these established connections.
    Disown(Vec<Connection>),
    /// Reports that another holder has left the connection attempts on this port unanswered.
    SuspectPort(SocketAddr),
}

/// Status report from the VIP agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Number of commands executed so far.
    pub(super) done: u64,
    /// Whether the VIP packet filter (the guard) is installed and the last command to it succeeded.
    pub(super) guarded: bool,
    /// Whether the VIP packet filter (the guard) can be installed and the interfaces that carry the VIPs
    /// have carrier.
    pub(super) able: bool,
    /// Whether all interfaces have carrier.
    pub(super) carrier: bool,
    /// Counter that increases whenever this node must announce its VIPs again. That happens when a VIP is
    /// removed from its interface, a link comes up or another host claims a VIP.
    pub(super) stirred: u64,
    /// Number of frames in which another host claimed a VIP held by this node.
    pub(super) claims: u64,
    /// Number of times that a command to let VIP traffic through could not be applied, for example because
    /// it arrived too late. The VIP agent then blocks the traffic instead.
    pub(super) fenced: u64,
    pub(super) unanswered: Option<Unanswered>,
}

impl Message for Command {
    const MAX_SIZE: usize = MAX_ATOMIC_SIZE;
}

impl Message for Report {
    const MAX_SIZE: usize = 192;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::kernel::MAX_VIPS;
    use crate::kernel::quic::MAX_QUIC_LOCATIONS;

    fn encode(value: &impl Serialize) -> Vec<u8> {
        postcard::to_allocvec(value).unwrap()
    }

    #[test]
    fn largest_messages_fit_their_buffers() {
        let end: SocketAddr = "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535".parse().unwrap();
        let connections = vec![Connection { client: end, address: end }; CONNECTIONS_PER_COMMAND];
        assert!(encode(&Command::Route(Vec::new(), connections, true)).len() < Command::MAX_SIZE);
        let order = Order::Guard(Moment::MAX);
        assert_eq!(postcard::from_bytes::<Order>(&encode(&order)).unwrap(), order);
        let places = vec![VipLocation { ip: end.ip(), mac: [0xff; 6] }; MAX_VIPS + MAX_QUIC_LOCATIONS];
        assert!(encode(&Command::Order(Order::Relay(places))).len() < Command::MAX_SIZE);
        let all = u64::MAX;
        let report = Report {
            done: all,
            guarded: true,
            able: true,
            carrier: true,
            stirred: all,
            claims: all,
            fenced: all,
            unanswered: Some(Unanswered {
                first: Connection { client: end, address: end },
                since: Moment::MAX,
                attempts: usize::MAX,
                clients: usize::MAX,
            }),
        };
        assert!(encode(&report).len() < Report::MAX_SIZE);
        assert_eq!(postcard::from_bytes::<Report>(&encode(&report)).unwrap(), report);
    }
}
