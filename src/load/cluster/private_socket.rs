//! The runtime API socket that every cluster node has in its data directory, so that the commands of `lb` need no line
//! in the configuration. It has all rights, and only the user who has started lb can open it.

use haproxy_cfg_parser::model::{Address, Bind, BindOptions, Cluster, Config, Level, StatsSocket};
use haproxy_cfg_parser::raw;
use std::path::absolute;

pub(crate) fn path(data_dir: &str) -> String {
    format!("{data_dir}/admin.sock")
}

/// Returns the words of the `stats socket` line that is equivalent to the private socket. Up to version 0.7,
/// `lb cluster init` wrote that line.
pub(crate) fn equivalent_line(data_dir: &str) -> [String; 8] {
    let address = format!("unix@{}", path(data_dir));
    ["stats", "socket", &address, "mode", "600", "level", "admin", "cluster-write"].map(str::to_owned)
}

/// Returns the socket of a node that runs with the section `cluster`, unless a line of `config` has its path.
pub(crate) fn for_node(cluster: &Cluster, config: &Config) -> Option<StatsSocket> {
    let path = path(&cluster.data_dir);
    let absolute_path = absolute(raw::path(&path)).ok();
    let has_path = |address: &Address| match address {
        Address::Unix(other) => absolute(other.as_path()).ok() == absolute_path,
        _ => false,
    };
    let mut configured = config.global.stats_sockets.iter().flat_map(|socket| &socket.bind.addresses);
    if configured.any(|(address, _)| has_path(address)) {
        return None;
    }

    let addresses = vec![(Address::Unix(raw::bytes(&path).into_owned().into()), format!("unix@{path}"))];
    let mut options = BindOptions::default();
    options.mode = Some(0o600);
    options.level = Some(Level::Admin);
    options.cluster_write = true;
    Some(StatsSocket { bind: Bind { addresses, options, place: cluster.place.clone() } })
}
