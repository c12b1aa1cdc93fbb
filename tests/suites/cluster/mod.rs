//! Tests with three lb processes that elect a leader on loopback addresses. A node holds the VIP simply by
//! listening on it.
//!
//! Clients record which node responded and when, to check two rules. First, a node must not respond after
//! another node has taken over the VIP, unless the VIP has since moved back. Second, requests may fail only
//! during a failover.

mod availability;
mod backend;
mod bootstrap;
mod broadcasts;
mod check_ranking;
mod disks;
mod drain;
mod eligibility;
mod failover;
pub(crate) mod fixture;
mod health;
#[path = "../../campaigns/bench/idle_usage.rs"]
mod idle_usage;
mod import;
mod invited;
mod latency;
mod lua_scripts;
mod maintenance;
mod members;
mod modules;
mod monitoring;
mod paused;
mod peers;
mod preferred;
mod push;
mod quorum;
mod recovery;
mod reload;
pub(crate) mod replication;
mod spread;
mod start;
mod status;
mod thread_priority;
mod upgrade;
mod watch;
