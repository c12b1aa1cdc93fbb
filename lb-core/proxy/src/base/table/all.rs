//! The set of stick tables of a configuration.

use super::cluster::{ReplacedWorker, StampClock};
use super::{Table, Usage};
use haproxy_cfg_parser::model::{self, Config, StickTable};
use lb_wire::process;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::watch;

/// All stick tables, in configuration order and indexed by name.
#[derive(Debug, Default)]
pub struct Tables {
    all: Vec<Arc<Table>>,
    by_name: HashMap<String, usize>,
    /// Signalled when a table that is replicated to peers has changed.
    pub(crate) peers_notify: Arc<watch::Sender<()>>,
    /// Signalled when a table that is shared by cluster nodes has changed.
    pub(super) cluster_notify: Arc<watch::Sender<()>>,
    /// The clock that orders overwrites in the tables that are shared by cluster nodes.
    pub(super) clock: Arc<StampClock>,
    /// The replaced workers whose connections count in the cluster tables, by process ID.
    pub(super) replaced_workers: Arc<Mutex<HashMap<u32, ReplacedWorker>>>,
}

impl Tables {
    /// Creates the tables of a configuration, carrying over the same-named tables from `previous`.
    pub fn succeed(config: &Config, previous: Option<&Self>) -> Self {
        let enabled_proxies = config.proxies.iter().filter(|proxy| !proxy.disabled);
        let used_by_stick_rules: HashSet<&str> = enabled_proxies
            .flat_map(|proxy| proxy.stick.iter().map(|rule| rule.table.as_deref().unwrap_or(&proxy.name)))
            .collect();
        let peers_tables = config.peers.iter().flat_map(|peers| &peers.stick_tables);
        let proxy_tables = config.proxies.iter().filter_map(|proxy| proxy.stick_table.as_ref());
        let shard_counts: HashMap<&str, i32> =
            local_sections(config).map(|peers| (peers.name.as_str(), peers.shards)).collect();

        let mut tables = Self::default();
        if let Some(previous) = previous {
            tables.peers_notify = Arc::clone(&previous.peers_notify);
            tables.cluster_notify = Arc::clone(&previous.cluster_notify);
            tables.clock = Arc::clone(&previous.clock);
            tables.replaced_workers = Arc::clone(&previous.replaced_workers);
        }

        for spec in peers_tables.chain(proxy_tables) {
            let old_table = previous.and_then(|previous| previous.get(&spec.name));
            let stores_servers = used_by_stick_rules.contains(spec.name.as_str());
            tables.by_name.insert(spec.name.clone(), tables.all.len());
            // `None` unless the table belongs to a `peers` section that includes this process.
            let shards = peers_section_name(spec).and_then(|name| shard_counts.get(name).copied());
            let notify = if spec.cluster {
                Some(&tables.cluster_notify)
            } else if shards.is_some() && !spec.recv_only {
                Some(&tables.peers_notify)
            } else {
                None
            };
            let usage = Usage {
                stores_servers,
                notify,
                shards: shards.unwrap_or(0),
                clock: Arc::clone(&tables.clock),
            };
            tables.all.push(Table::reuse_or_migrate(spec, &usage, old_table.as_ref()));
        }
        tables
    }

    /// Links each table to its `write-to` target.
    ///
    /// # Errors
    /// Fails with HAProxy's message if a target is missing or has a different key type or size.
    pub(crate) fn link_write_to(&self) -> Result<(), String> {
        for table in &self.all {
            let StickTable { name, key, length, write_to: Some(other), .. } = &table.spec else { continue };
            let title = format!("Proxy '{name}': failed to initialize stick-table: write-to: ");
            let Some(target) = self.get(other) else {
                return Err(format!("{title}table '{other}' doesn't exist."));
            };
            if target.spec.key != *key {
                let theirs = target.spec.key.name();
                let ours = key.name();
                return Err(format!(
                    "{title}cannot mix table types ('{other}' has '{theirs}' type and '{name}' has '{ours}' type)."
                ));
            }
            if target.spec.length != *length {
                return Err(format!("{title}cannot mix key sizes ('{other}' and '{name}')."));
            }
            if !Arc::ptr_eq(&target, table) {
                table.set_write_to(target);
            }
        }
        Ok(())
    }

    /// Returns the tables replicated by the named `peers` section.
    pub(crate) fn of_peers(&self, name: &str) -> Vec<Arc<Table>> {
        self.all.iter().filter(|table| peers_section_name(&table.spec) == Some(name)).cloned().collect()
    }

    /// Returns the table with this name.
    pub fn get(&self, name: &str) -> Option<Arc<Table>> {
        self.by_name.get(name).and_then(|index| self.all.get(*index)).cloned()
    }

    /// Returns all tables in configuration order.
    pub fn all(&self) -> &[Arc<Table>] {
        &self.all
    }
}

/// Returns the name of the `peers` section that replicates a table. A table that is declared in such a section is named
/// `SECTION/TABLE`.
fn peers_section_name(spec: &StickTable) -> Option<&str> {
    spec.peers.as_deref().or_else(|| spec.name.split_once('/').map(|(name, _)| name))
}

/// Returns the enabled `peers` sections that include this process.
pub(crate) fn local_sections(config: &Config) -> impl Iterator<Item = &model::Peers> {
    let local = local(config);
    let includes_local_peer = move |peers: &&model::Peers| peers.peers.iter().any(|peer| peer.name == local);
    config.peers.iter().filter(|peers| !peers.disabled).filter(includes_local_peer)
}

/// Returns this process's peer name: `localpeer`, or else the host name.
pub(crate) fn local(config: &Config) -> String {
    config.global.localpeer.clone().unwrap_or_else(process::hostname)
}
