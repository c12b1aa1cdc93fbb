//! Virtual IP addresses (VIPs) for lb's cluster: the state machines that hold them, the privileged agents that
//! configure the kernel, and the operator's scripts.
//!
//! At any instant, only the leader holds the VIPs, and only while its lease is valid. The
//! one exception is a two-node cluster in pair mode (`pair`), where a node may hold them without a quorum.
//!
//! A voter that receives a message from the leader promises not to elect another leader for E, the maximum
//! election timeout. So if a quorum acknowledges a message sent at time A, no other leader can exist before
//! A + E. The lease ends earlier than that, and therefore before another leader can take the VIPs. The margin
//! covers clock drift, and the short delay before the packet filter blocks VIP traffic.
//!
//! # Terms
//!
//! - The *holder* is the node that serves a group of VIPs. It needs a *lease*, which each Raft heartbeat renews.
//! - The *worker* is the unprivileged process that serves traffic. The *monitor* is its privileged parent.
//! - After a *planned move*, the previous holder *drains*: it serves its open connections until they end.
//! - During a *pause*, a node has lost its lease but keeps its connections, in case it regains the lease.
//!
//! # Code map
//!
//! | Modules | Contents |
//! |---|---|
//! | `right` | The one function that decides whether a node may serve, and until when. |
//! | `holder`, `handover`, `pair` | State machines without I/O: the lease, planned moves, and two nodes without a quorum. |
//! | `agent`, `route`, `tie_breaker` | The privileged threads, and their clients in the worker. |
//! | `kernel` | Addresses, routes, ARP and nftables. The *guard* drops a VIP's packets without a lease, and the *relay* forwards those of a previous holder's connections. |
//! | `kernel::unanswered` | The rule that finds a port whose SYNs get no answer, from the guard's record of handshakes. |
//! | `kernel::sessions` | The privileged agent that rebuilds the sockets of another node's sessions. |
//! | `track`, `notify` | The operator's scripts. |
//!
//! # Invariants
//!
//! - If the guard blocks all VIPs of a group, its listen lease outlasts the VIP lease by up to `MAX_PAUSE`, so that
//!   connections survive a gap.
//! - Work that grows with the number of VIPs runs in `kernel::placement`, so that it cannot delay a renewal.
//! - Renewing a lease needs no nftables transaction (`kernel::guard::renewal`). Frequent transactions would starve
//!   other firewall tools.
//! - Every nftables rule loads as `nft list ruleset` prints it, and a restored copy admits nothing.
//!   `kernel::guard::rules` lists the forms to avoid.
//! - On a kernel without the egress hook, only a check of the lease fences announcements.

pub mod agent;
mod announce;
mod backend;
mod drain;
pub mod handover;
mod holder;
mod interface;
pub mod kernel;
mod kind;
mod lease;
pub mod notify;
pub mod pair;
mod preference;
pub mod right;
pub mod route;
mod sys;
pub mod tie_breaker;
pub mod track;

pub use announce::Announcer;
pub use backend::DefaultVipBackend;
pub use holder::MAX_PAUSE;
pub use holder::{Action, Holder, Inputs, Reason};
pub use interface::{SessionParts, VipBackend, VipStatus};
pub use kind::VipKind;
pub use lease::Lease;
pub use preference::{Peer, Preference};

use lb_consensus::{events, messages, runtime, simulation, state, transport, urgency};
use std::time::Duration;

/// Reading of a node's monotonic clock, as an offset from an arbitrary origin.
pub type Moment = Duration;

#[cfg(test)]
mod tests;
