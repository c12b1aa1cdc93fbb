//! Three lb processes that elect a leader, on loopback addresses, with a virtual address that they hold by listening on it.
//!
//! Their clients note who answered when. What must never be seen: an answer of one node after another has answered, without
//! a hand-over back; a failure outside of a change of holders.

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
