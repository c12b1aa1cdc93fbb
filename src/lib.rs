//! `lb`, a HAProxy-compatible load balancer: command line, process management and wiring. The proxy
//! itself is in `lb-engine` and `lb-proxy`.
//!
//! This is a library so that users can build their own lb binary with extra modules. Such a binary calls
//! [`main`]; see docs/pingora-and-modules.md.
//!
//! # Code map
//!
//! lb runs as one process or, with `-W`, `user`, `group` or `chroot`, as two: the *monitor* keeps its privileges,
//! and the *worker* carries the traffic. To follow a start, read `commands::run`, `load::load` and `launch::run`.
//!
//! | Module | Runs as | Contents |
//! |---|---|---|
//! | `commands` | Caller | The table of subcommands, and the actions of HAProxy's flags. |
//! | `launch` | **Root** | Binds sockets, forks and drops the worker's privileges. |
//! | `monitor` | **Root** | Reloads, the master CLI, pushes, `program` sections and the privileged helpers. |
//! | `worker` | `user` | The engine and the cluster node. It cannot call `monitor`. |
//! | `channel` | Both | The messages between the two. Its documentation lists all that a worker can request. |
//! | `load` | Both | Turns configuration files into a plan, the compiled form that the engine runs. |
//! | `cli`, `sys` | Both | Flags, and the `tracing` subscriber that prints messages; system calls. |
//!
//! Within `load`, `restricted` limits what a pushed configuration may do, and `refresh` loads only stored files.
//! `cluster` fills in this machine's name, addresses and interfaces, and restores a lost `cluster` section.
//!
//! A new flag is a row in `cli/table.rs`, and a new subcommand a row in `commands/mod.rs`.
//!
//! # Reloads
//!
//! A reload normally compiles a new plan inside the running worker. If that would not give the same result as a
//! start (`load::fixed`), the first monitor, called the *master*, executes a *successor*. This is another monitor
//! with its own worker, which receives the sockets and the state (`monitor::master::replace`).
//!
//! The worker's main thread handles signals and drives the engine's watchdog. If a thread stays stuck,
//! `worker::stuck` requests a new worker.
//!
//! # Invariants
//!
//! - The monitor carries no traffic, and accesses only paths that its own copy of the configuration names.
//! - The worker keeps only the capabilities that `setcap` lists. It cannot regain privileges, unless
//!   `shared-config on` lets it replace the configuration or `insecure-setuid-wanted` is set.
//! - Lua scripts are as trusted as the configuration, because the monitor runs their bodies and init functions.
//!   The monitor also runs ACME's `dns-hook` with validated arguments, and sends the request of `discover docker`.
//! - Every input of a load passes through `load::Machine`. The monitor records these inputs in a
//!   `channel::snapshot`, which the worker replays because it may be unable to read the files.
//! - After an upgrade the master is older than its successors, so `channel::protocol` and the inherited state,
//!   including that of modules, must stay compatible.

mod channel;
mod cli;
mod commands;
mod launch;
mod load;
mod monitor;
mod sys;
mod worker;

// Links the built-in modules, which register themselves.
use lb_core as _;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: sys::memory::Allocator = sys::memory::Allocator;

lb_proxy::register!(lb_api::MODULE);

/// Runs lb with the arguments of this process, and returns its exit code. Must be called before any thread is
/// started, because lb may fork.
pub fn main() -> ExitCode {
    lb_wire::clock::start();
    ExitCode::from(commands::run())
}
