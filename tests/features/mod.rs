//! Black-box tests of features in combination, from the viewpoint of clients and external services.

mod acme;
mod admission;
mod cache;
mod diagnostics;
mod discovery;
mod ewma;
pub(crate) mod fastcgi;
mod forward_auth;
mod http2;
pub(crate) mod http3;
mod language;
mod logging;
mod lua;
mod mirror;
mod operation;
mod outbound;
mod packaged;
mod process_counters;
mod process_settings;
mod registries;
mod reload_state;
mod runtime_commands;
mod server_settings;
mod sockets;
pub(crate) mod spoe;
mod tuning;
pub(crate) mod udp;
