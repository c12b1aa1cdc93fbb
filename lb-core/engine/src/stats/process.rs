//! Process information reported in statistics.

use haproxy_cfg_parser::Config;
use haproxy_cfg_parser::model::{Address, Host, Level};
use lb_proxy::model::plan::Plan;
use std::net::IpAddr;
use std::sync::atomic::AtomicU32;
use std::time::SystemTime;

/// Process information at startup. The `lb` binary fills it in once and keeps the atomic fields up to date.
/// After a reload, the new configuration supersedes `description`, `environment` and `sockets`.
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

impl Process {
    /// Returns the value of [`Self::sockets`] for a configuration.
    #[must_use]
    pub fn sockets_of(config: &Config) -> Vec<(String, &'static str)> {
        let sockets = config.global.stats_sockets.iter().flat_map(|socket| {
            let level = match socket.bind.options.level.unwrap_or_default() {
                Level::User => "user",
                Level::Operator => "operator",
                Level::Admin => "admin",
            };
            socket.bind.addresses.iter().map(move |(address, text)| (with_family(address, text), level))
        });
        sockets.collect()
    }

    pub(super) fn current_description<'a>(&'a self, plan: &'a Plan) -> Option<&'a str> {
        reloaded(plan).map_or(&self.description, |config| &config.global.description).as_deref()
    }

    pub(crate) fn current_environment<'a>(&'a self, plan: &'a Plan) -> &'a [(String, String)] {
        reloaded(plan).map_or(&self.environment, |config| &config.environment).as_slice()
    }

    pub(crate) fn current_sockets(&self, plan: &Plan) -> Vec<(String, &'static str)> {
        reloaded(plan).map_or_else(|| self.sockets.clone(), Self::sockets_of)
    }
}

/// Returns the configuration of `plan`, unless the process started with it.
fn reloaded(plan: &Plan) -> Option<&Config> {
    (plan.generation > 0).then_some(&*plan.config)
}

/// Formats an address with its family prefix, as `show cli sockets` does.
fn with_family(address: &Address, text: &str) -> String {
    let family = match address {
        Address::Unix(_) => "unix@",
        Address::Inet { host: Host::Ip(IpAddr::V6(_)) | Host::AnyV6, .. } => "ipv6@",
        Address::Inet { .. } => "ipv4@",
        _ => "",
    };
    if text.starts_with(family) { text.to_owned() } else { format!("{family}{text}") }
}
