//! Traffic logging: formats (HAProxy manual 8.2) and targets (manual 4.2, `log`).
//!
//! When an exchange ends, its frontend's [`Format`] renders a line from *aliases*, such as `%ci`, and sample
//! expressions, such as `%[path]`. A [`Logger`] adds the syslog header and sends the line to each target. Logging never
//! delays traffic: a line that a target cannot take immediately waits in a bounded queue, or is dropped and counted.

pub(crate) mod alias;
mod backend;
mod backlog;
mod batch;
mod emit;
mod format;
mod framing;
mod item;
mod logger;
mod outlet;
pub(crate) mod render;
mod step;
mod target;
#[cfg(test)]
mod tests;
mod timers;
mod unique_id;

pub use backend::ServerQueue;
pub use batch::{start_batching, stop_all_batching, stop_batching};
pub use emit::has_failed;
pub(crate) use emit::{emit, refused};
pub(crate) use emit::{emit_for_rule, lacks_valid_request};
pub(crate) use format::Segment;
pub use format::{Format, Style};
pub use logger::RelayedHeader;
pub use logger::{Identity, Logger, resolve};
pub use logger::{process_logger, resolve_targets};
pub use outlet::Outlet;
pub(crate) use step::{Profile, Step, Steps};
pub(crate) use target::OpenTargets;
pub(crate) use timers::Timers;
pub(crate) use unique_id::unique_id;

/// Syslog severity names, indexed by level (RFC 5424 6.2.1).
pub const LEVELS: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];

pub(super) const LEVEL_EMERG: u8 = 0;
pub(crate) const LEVEL_ALERT: u8 = 1;
pub const LEVEL_ERR: u8 = 3;
pub const LEVEL_WARNING: u8 = 4;
pub const LEVEL_NOTICE: u8 = 5;
pub(super) const LEVEL_INFO: u8 = 6;
