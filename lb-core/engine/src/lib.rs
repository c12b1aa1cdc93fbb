//! Runs a compiled configuration: the threads, the listeners, the runtime API, the statistics and the background tasks.
//!
//! This crate depends on no feature module, and reaches them
//! only through the hooks of `lb_proxy::model::module::Module`.
//!
//! # Code map
//!
//! | Module | Contents |
//! |---|---|
//! | `engine` | Starts, reloads and stops the threads. `Hooks` is its interface to the binary and the cluster. |
//! | `listen` | Binds sockets, accepts connections, and passes the sockets to a new process or worker. |
//! | `admin` | The runtime API. `admin::broadcast` has the commands that bypass the Raft log, and `admin::console` serves scripts. |
//! | `stats` | `show stat`, the statistics page and the Prometheus exporter. |
//! | `extension` | The commands, metrics and panels that the program adds. |
//! | `status` | Samples the counters, and lists the problems that tasks and modules report. |
//! | `judge` | Decides without I/O whether service was lost, for the status. |
//! | `syslog` | Relays for `log-forward` sections, and writes the `backing-file` of rings. |
//! | `checks`, `dns`, `peers` | Health checks, DNS resolution and the peers protocol. Their results go into lb-proxy's types. |
//! | `tasks`, `ocsp_update` | Mail, log delivery, slow start and OCSP renewal. |
//!
//! # Threads
//!
//! - Each of the `nbthread` traffic threads has its own listening sockets and a single-threaded runtime.
//! - The control thread runs the last two rows, and the background tasks of modules and Lua scripts.
//! - The management thread serves the HTTP API, taps and queries between nodes.
//! - The status thread samples the counters, so that the watchdog never waits for a lock that a stuck thread holds.
//!
//! # Invariants
//!
//! - This crate receives a `Config` and `Hooks`. Clustering, control by signals, configuration files and standard
//!   error belong to the crates above it.
//! - A reload swaps the plan. Running exchanges and TCP sessions finish on the old one.
//! - A connection survives a reload only if its admission checks are unchanged, or if it passes the new ones.

mod activity;
pub mod admin;
mod checks;
pub mod compile;
mod dns;
pub mod engine;
pub mod extension;
mod hold;
mod judge;
pub mod listen;
mod ocsp_update;
mod peers;
pub mod stats;
pub mod status;
mod sys;
mod syslog;
mod tasks;

lb_proxy::register!(admin::broadcast::MODULE, stats::tiers::MODULE, status::MODULE, syslog::MODULE);
