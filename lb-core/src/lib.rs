//! Turns a configuration into a running proxy: listeners, HTTP exchanges, rules, load balancing and
//! logging.
//!
//! `ARCHITECTURE.md` lists the modules in the order in which a request passes through them.
//!
//! The modules form layers, which `tests/layers.rs` enforces. When a lower layer needs a higher
//! one, the dependency is injected: `engine` installs the service resolver
//! (`service::set_resolver`), and the embedding program supplies `engine::Hooks`.

mod activity;
pub mod admin;
mod compat;
pub mod compile;
pub mod engine;
pub mod extension;
pub mod listen;
mod ocsp_update;
pub mod stats;
mod sys;

#[doc(hidden)]
pub use compat::root::*;
#[doc(hidden)]
pub use lb_proxy::privileged;
pub use lb_proxy::{
    acl, balance, cache, check, connect, exchange, forwarded, http, log, otel, peers, proxy, resolve, rule,
    sample, server, service, table, tcp,
};
pub use lb_tls as tls;
pub use lb_wire::{clock, net, process, proxy_protocol, rdp, sessions, thread, tls_hello};

#[cfg(test)]
use lb_proxy::testing;
use lb_proxy::{acme, arrival, discover, http_client, lease, mail, plan, task};
