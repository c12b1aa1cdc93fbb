//! Process information reported in statistics.

use std::sync::atomic::AtomicU32;
use std::time::SystemTime;

/// Process information that does not depend on the loaded configuration. The `lb` binary fills it in once
/// and keeps the atomic fields up to date.
#[derive(Debug)]
pub struct Process {
    /// The product name. Existing tools expect `HAProxy`.
    pub product: String,
    /// The version, as reported by `-v`.
    pub version: String,
    /// The release date of the version, as `YYYY/MM/DD`.
    pub release_date: String,
    /// The process ID.
    pub pid: u32,
    /// The value of the `node` directive, or else the hostname.
    pub node: String,
    /// The value of the global `description` directive.
    pub description: Option<String>,
    /// The time at which the process started.
    pub started: SystemTime,
    /// The limit on open file descriptors.
    pub files: AtomicU32,
    /// The global `maxconn` at startup.
    pub hard_maxconn: AtomicU32,
    /// Number of configuration warnings.
    pub warnings: AtomicU32,
    /// The messages printed during startup, for `show startup-logs`.
    pub startup_logs: String,
    /// The environment variables, after the configuration's changes to them.
    pub environment: Vec<(String, String)>,
    /// For each `stats socket` line: its address as written in the configuration, and its privilege level.
    pub sockets: Vec<(String, &'static str)>,
}
