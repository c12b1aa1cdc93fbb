//! Black-box tests of features in combination, from the viewpoint of clients and external services.

mod acme;
mod admission;
mod cache;
mod diagnostics;
mod discovery;
mod http2;
mod language;
mod logging;
mod operation;
mod outbound;
mod packaged;
mod process_counters;
mod process_settings;
mod registries;
mod runtime_commands;
mod server_settings;
mod sockets;
mod tuning;
