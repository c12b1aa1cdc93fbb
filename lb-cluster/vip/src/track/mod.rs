//! `track-script`: operator-defined commands that determine whether this node may hold the VIPs.
//!
//! The scripts run in lb's privileged process, the monitor, which reads their command lines from the
//! configuration. The cluster thread receives only the number of failing scripts.

pub(crate) mod child;
pub mod policy;
mod rise_fall;
mod runner;

pub use child::Account;
pub use runner::{Tracker, Watch, pair};

use std::time::Duration;

/// Configuration of a periodically executed `track-script`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The executable followed by its arguments.
    pub words: Vec<String>,
    /// This node's name, passed as `LB_NODE`.
    pub node: String,
    /// Interval between the starts of two runs.
    pub interval: Duration,
    /// Time after which a run is killed and counts as failed.
    pub limit: Duration,
    /// Number of consecutive successes after which the script counts as passing.
    pub rise: u32,
    /// Number of consecutive failures after which the script counts as failing.
    pub fall: u32,
}
