//! The privileged part of continuing or resetting the TCP connections of a previous holder.
//!
//! A *session* is a client's TCP connection together with the connection to its server. Both use a VIP, so the next
//! holder can continue them. The [`SessionAgent`] does that on request of the unprivileged worker process ([`wire`]):
//!
//! 1. On the holder, `repair` reads the TCP state of both sockets into a [`record`], which goes to the other nodes.
//! 2. At a takeover, `mute` suppresses the kernel's resets, until `hold` intercepts the packets of the recorded sessions.
//! 3. A `recovery` probes both peers with raw packets (`segment`), and rebuilds the sockets at the sequence numbers in
//!    their answers. `recoveries` schedules all of them, and `conntrack` makes the firewall accept the connections.
//!
//! If the agent runs in the worker's parent process (the monitor), `kept` also keeps duplicates of the worker's sockets.
//! When the worker fails, `unread` copies their receive queues and sends them to the next holder.
//!
//! Arrays of two are indexed by `failover::CLIENT` and `failover::SERVER`. Data is indexed by its sender: for example,
//! `backlogs[CLIENT]` holds bytes from the client that are on their way to the server.

mod agent;
pub(super) mod conntrack;
mod hold;
mod kept;
pub(super) mod mute;
pub mod record;
mod recoveries;
mod recovery;
mod repair;
mod segment;
mod unread;
pub mod wire;

pub use agent::{AllowedVips, SessionAgent};
pub use repair::{QueuedBytes, queued_bytes};

use super::netlink::Socket;
use nix::sys::socket::SockProtocol;
use std::net::IpAddr;

/// Returns the name of the interface through which this node reaches `ip`. Needs no privileges.
pub fn interface_to(ip: IpAddr, source: Option<IpAddr>) -> Option<String> {
    query_interface(&mut Socket::open(SockProtocol::NetlinkRoute, 0).ok()?, ip, source)
}

/// Like [`interface_to`], with an open rtnetlink socket.
fn query_interface(routes: &mut Socket, ip: IpAddr, source: Option<IpAddr>) -> Option<String> {
    let index = super::stranded::interface_to(routes, ip, source)?;
    nix::net::if_::if_indextoname(index).ok()?.into_string().ok()
}
