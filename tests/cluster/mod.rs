//! Tests with three lb processes that elect a leader on loopback addresses and hold a VIP by
//! listening on it.
//!
//! Clients record which node responded and when. Two things must never happen: a response from a
//! node after another has taken over, unless the VIP was handed back, and a failed request outside
//! a failover.

mod availability;
mod backend;
mod drain;
mod eligibility;
mod failover;
mod health;
mod latency;
mod maintenance;
mod members;
mod monitoring;
mod paused;
mod preferred;
mod push;
mod quorum;
mod recovery;
mod reload;
mod rest;
mod site;
mod spread;
mod start;
mod status;
mod upgrade;
mod watch;
