//! Turns a configuration into a running proxy: listeners, HTTP exchanges, rules, load balancing and
//! logging.
//!
//! `ARCHITECTURE.md` lists the modules in the order in which a request passes through them.
//!
//! The modules form layers, which `tests/layers.rs` enforces. When a lower layer needs a higher
//! one, the dependency is injected: `engine` installs the service resolver
//! (`service::set_resolver`), and the embedding program supplies `engine::Hooks`.

pub mod acl;
mod acme;
mod activity;
pub mod admin;
mod arrival;
pub mod balance;
pub mod cache;
pub mod check;
mod compat;
pub mod compile;
pub mod connect;
mod discover;
pub mod engine;
pub mod exchange;
pub mod extension;
pub mod forwarded;
pub mod http;
mod http_client;
mod lease;
pub mod listen;
pub mod log;
mod mail;
mod ocsp_update;
pub mod otel;
pub mod peers;
mod plan;
#[doc(hidden)]
pub mod privileged;
pub mod proxy;
pub mod resolve;
pub mod rule;
pub mod sample;
pub mod server;
pub mod service;
pub mod stats;
mod sys;
pub mod table;
mod task;
pub mod tcp;
#[cfg(test)]
mod testing;
pub mod tls;

#[doc(hidden)]
pub use compat::root::*;
pub use lb_wire::{clock, net, process, proxy_protocol, rdp, sessions, thread, tls_hello};
