//! lb's request path: rules, samples, load balancing, stick tables and the HTTP and TCP proxy loops, with
//! the compiler that builds them from a configuration.
//!
//! Programs that embed lb use these modules through `lb_core`, which re-exports them. Hidden items exist
//! only for lb's other crates and may change in any release.
//!
//! The modules form layers, which `tests/layers.rs` enforces. `ARCHITECTURE.md` lists them in the order in
//! which a request passes through them.

pub mod acl;
#[doc(hidden)]
pub mod arrival;
pub mod balance;
#[doc(hidden)]
pub mod change;
pub mod check;
mod compat;
pub mod compile;
pub mod connect;
#[doc(hidden)]
pub mod datagram;
#[doc(hidden)]
pub mod discover;
pub mod exchange;
pub mod filter;
pub mod forwarded;
#[doc(hidden)]
pub mod handle;
pub mod http;
#[doc(hidden)]
pub mod http_client;
#[doc(hidden)]
pub mod lease;
pub mod log;
#[doc(hidden)]
pub mod mail;
pub mod module;
pub mod peers;
#[doc(hidden)]
pub mod plan;
#[doc(hidden)]
pub mod privileged;
pub mod proxy;
pub mod resolve;
pub mod rule;
pub mod sample;
pub mod server;
pub mod service;
pub mod table;
#[doc(hidden)]
pub mod task;
pub mod tcp;
#[doc(hidden)]
pub mod testing;
#[doc(hidden)]
pub mod transfer;

use lb_tls as tls;
use lb_wire::{clock, net, process, proxy_protocol, rdp, sessions, sys, thread, tls_hello};
