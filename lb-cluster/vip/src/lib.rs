//! Virtual IP addresses (VIPs) for lb's cluster: the state machines that hold them, the privileged agents that
//! configure the kernel, and the operator's scripts.
//!
//! lb-cluster re-exports the public interface. Everything else here may change in any release.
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
//! | `vip::{holder, handover, pair}` | State machines without I/O: the lease, planned moves, and two nodes without a quorum. |
//! | `vip::{agent, route, tie_breaker}` | The privileged threads, and their clients in the worker. |
//! | `vip::kernel` | Addresses, routes, ARP and nftables. The *guard* drops a VIP's packets without a lease, and the *relay* forwards those of a previous holder's connections. |
//! | `vip::kernel::sessions` | The privileged agent that rebuilds the sockets of another node's sessions. |
//! | `track`, `notify` | The operator's scripts. |
//!
//! # Invariants
//!
//! - Behind the guard, the listen lease outlasts the VIP lease by up to `vip::MAX_PAUSE`, so connections survive a gap.
//! - Work that grows with the number of VIPs runs in `vip::kernel::placement`, so that it cannot delay a renewal.
//! - Renewing a lease needs no nftables transaction (`vip::kernel::guard::renewal`). Frequent transactions would starve
//!   other firewall tools.
//! - Every nftables rule loads as `nft list ruleset` prints it, and a restored copy admits nothing.
//!   `vip::kernel::guard::rules` lists the forms to avoid.
//! - On a kernel without the egress hook, only a check of the lease fences announcements.

pub mod notify;
mod sys;
pub mod track;
pub mod vip;

use lb_consensus::{events, messages, runtime, simulation, state, transport, urgency};
