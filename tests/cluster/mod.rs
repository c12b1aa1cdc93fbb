//! Tests with three lb processes that elect a leader on loopback addresses and hold a VIP by
//! listening on it.
//!
//! Clients record which node responded and when. Two things must never happen: a response from a
//! node after another has taken over, unless the VIP was handed back, and a failed request outside
//! a failover.

mod alone;
mod far;
mod farewell;
mod fitness;
mod health;
mod members;
mod moves;
mod paused;
mod preferred;
mod push;
mod reload;
mod rest;
mod seen;
mod site;
mod spread;
mod start;
mod upgrade;
mod watch;
mod web;
