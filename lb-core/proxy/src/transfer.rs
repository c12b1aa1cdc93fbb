//! Carries the runtime state of a plan (a compiled configuration) to the worker process that replaces this one.
//!
//! The old worker calls `State::capture` and `State::encode`. The new one compiles its own configuration, and then
//! calls `State::decode` and `State::restore`. Objects are matched by name.
//!
//! The format is a version line followed by JSON. The successor may be another version of lb, so it ignores unknown
//! fields and accepts missing ones. Add fields freely, and change the version only if a field changes its meaning.
//! The data includes secrets and must never reach a disk.

mod live;

pub use live::LiveState;

use crate::base::discover::{DiscoveredServer, ServerChange};
use crate::base::pattern::overlay::{Line, Overlay, Reread};
use crate::base::pattern::{Reference, Versions};
use crate::base::table::wire::Part;
use crate::base::table::{OpenConnections, Table};
use crate::compile::{Snapshot, Tunable, add_discovered, repeat_server_changes};
use crate::model::module::{self, Succession};
use crate::model::plan::{Plan, keeps_changes};
use crate::model::proxy::{Backend, ProxyStats, Totals};
use crate::model::sample::RuntimeName;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use haproxy_cfg_parser::model::{KeyType, Scope};
use haproxy_cfg_parser::pinned;
use lb_overrides::{Inherited, Owner};
use lb_tls::Seeds;
use lb_wire::change::Value;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const HEADER: &[u8] = b"lb-state 1\n";
/// The key of the `cluster` tables' changes among the modules' increments.
const TABLE_CHANGES: &str = "cluster tables";
/// The key of the sender's [`OpenConnections`] among the modules' increments.
const OPEN_CONNECTIONS: &str = "open connections";

/// Whether a transfer is in progress. The flag is global, because a transfer replaces the whole process.
static IS_UNDER_WAY: AtomicBool = AtomicBool::new(false);

/// Returns whether this process's state has been captured for a new worker, which would miss any later change.
pub fn is_under_way() -> bool {
    IS_UNDER_WAY.load(Relaxed)
}

/// Sets the flag when a transfer starts, and clears it if the transfer fails.
pub fn set_under_way(is_under_way: bool) {
    IS_UNDER_WAY.store(is_under_way, Relaxed);
}

/// The state of a plan, independent of its process.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The settings of proxies and servers that can change at runtime.
    settings: Snapshot,
    compression_rate: Tunable<u64>,
    /// The statistics of frontends, listeners and backends, by the names that [`statistics`] gives them.
    totals: HashMap<String, Totals>,
    /// The `discover` lines of each backend.
    discoveries: HashMap<String, Vec<DiscoveryRecord>>,
    /// The maps and ACL pattern lists.
    lists: Vec<ListRecord>,
    /// Hash of the `set-var` lines.
    assignments: u64,
    variables: Vec<VariableRecord>,
    /// The stick tables by name, in base64.
    tables: HashMap<String, String>,
    /// The IPv6 entries of the `type ip` tables, which lb 0.8 could not read in `tables`.
    ipv6_entries: HashMap<String, String>,
    /// The `cluster` tables again, with their stamps and the counts of all nodes.
    shared_tables: HashMap<String, Vec<String>>,
    /// The connections that this worker and its predecessors count in `cluster` tables.
    open_connections: Vec<OpenConnections>,
    ticket_seeds: Option<Seeds>,
    overrides: Option<Inherited>,
    /// The opaque state of the `Authority`, which orders runtime changes on a single node or in a cluster, in base64.
    authority: String,
    /// The data of the modules, by name.
    modules: HashMap<String, serde_json::Value>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct DiscoveryRecord {
    /// Hash of the line.
    line: u64,
    servers: Vec<DiscoveredServer>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ListRecord {
    file: Option<String>,
    title: String,
    content_hash: u64,
    is_edited: bool,
    /// The list's active version (`commit map`).
    current: u32,
    /// The list's latest allocated version (`prepare map`).
    next: u32,
    /// The version, key and value of each entry, if the list was edited.
    entries: Vec<(u32, String, Option<String>)>,
    /// The configured entries of an edited file.
    loaded: Option<Vec<(String, Option<String>)>>,
    reread: Reread,
    /// The result of `Plan::list_stamp`.
    stamp: u64,
}

#[derive(Serialize, Deserialize)]
struct VariableRecord {
    name: String,
    value: Value,
    /// Whether a `set-var` line assigns to the variable.
    is_configured: bool,
}

impl State {
    /// Records the state that the runtime API can change. No change may be applied during the call.
    pub fn capture(plan: &Plan, owner: &mut Owner, authority: &[u8]) -> Self {
        owner.observe_all(plan);
        let mut settings = Snapshot::capture(plan, |_| true);
        settings.timers = crate::change::timers::timers(owner, plan);
        let mut discoveries = HashMap::new();
        for backend in plan.backends.load().iter() {
            let records = backend.discoveries.iter().map(|discovery| DiscoveryRecord {
                line: pinned::hash(&discovery.line),
                servers: discovery.serving(),
            });
            discoveries.insert(backend.name.clone(), records.collect());
        }

        Self {
            settings,
            compression_rate: Tunable::capture_compression(plan),
            discoveries,
            lists: plan
                .keyed_lists()
                .map(|(key, list)| ListRecord::new(key, list).with_loaded(plan, list))
                .collect(),
            assignments: plan.variables.config_hash,
            variables: variables(plan),
            ticket_seeds: plan.store.derived_ticket_keys.seeds(),
            overrides: Some(owner.export()),
            authority: STANDARD.encode(authority),
            ..Self::default()
        }
    }

    /// Adds the stick tables and statistics of `plan`, and encodes the result. This is slow for large tables.
    pub fn encode(mut self, plan: &Plan) -> Vec<u8> {
        for table in plan.tables.all() {
            self.add_table(table);
        }
        self.open_connections = plan.tables.inherited_connections();
        self.open_connections.extend(plan.tables.own_connections(std::process::id()));
        self.settings = self.settings.with_counters();
        self.totals =
            statistics(plan).into_iter().map(|(name, stats)| (name, Totals::of_proxy(&stats))).collect();
        self.modules = export_modules(|hooks| hooks.export(plan));

        let mut bytes = HEADER.to_vec();
        // All keys are strings and the writer is a vector, so this cannot fail.
        let _ = serde_json::to_writer(&mut bytes, &self);
        bytes
    }

    /// Parses the result of [`Self::encode`].
    ///
    /// # Errors
    /// Fails if the data is malformed or has an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let json = bytes.strip_prefix(HEADER).ok_or("the state has an unknown format")?;
        // The parser's own message could quote a secret.
        serde_json::from_slice(json)
            .map_err(|error| format!("the state is malformed at byte {}", error.column()))
    }

    /// Prepares a newly compiled plan with this state. [`crate::compile::activate`] must follow.
    pub fn restore(mut self, plan: &Plan) {
        plan.tuning.install();
        if keeps_changes(&plan.config) {
            self.restore_variables(plan);
            self.restore_lists(plan);
        }
        for list in &self.lists {
            list.save_overlay(plan);
        }

        std::mem::take(&mut self.compression_rate).restore_compression(plan);
        std::mem::take(&mut self.settings).restore(plan);
        for backend in plan.backends.load().iter() {
            // Staged servers do not report state changes until the plan is activated. New servers are staged too,
            // because replaying a stored runtime command may still delete them.
            for server in backend.servers.load().iter() {
                server.history.set_staged(true);
            }
            let records = self.discoveries.remove(&backend.name).unwrap_or_default();
            restore_discovered(plan, backend, &records);
        }
        repeat_server_changes(plan);

        for (name, stats) in statistics(plan) {
            if let Some(totals) = self.totals.get(&name) {
                totals.restore_proxy(&stats);
            }
        }
        self.restore_tables(plan);
        for report in std::mem::take(&mut self.open_connections) {
            plan.tables.inherit_connections(report, Instant::now());
        }
        import_modules(&self.modules, |hooks, state| hooks.import(plan, state));

        // Only a cluster rotates the seeds.
        if plan.config.cluster.is_some()
            && let Some(seeds) = self.ticket_seeds
        {
            plan.store.seed(&seeds);
        }
        plan.inheritance().overrides = self.overrides;
        plan.inheritance().authority = STANDARD.decode(self.authority).unwrap_or_default();
    }

    fn restore_lists(&self, plan: &Plan) {
        let lists = self.lists.iter().map(|list| {
            let key = (list.file.as_deref(), list.title.as_str(), list.content_hash);
            (key, list.is_edited.then_some(list))
        });
        plan.inherit_lists(lists, |list, record| {
            let versions = Versions::from_entries(record.current, record.next, &record.entries);
            plan.inherit_list(list, versions, record.reread.clone(), record.stamp);
        });
    }

    fn add_table(&mut self, table: &Table) {
        let name = &table.spec.name;
        self.tables.insert(name.clone(), STANDARD.encode(table.export(Part::Main)));
        if table.spec.key == KeyType::Ip {
            self.ipv6_entries.insert(name.clone(), STANDARD.encode(table.export(Part::Ipv6)));
        }
        if table.spec.cluster {
            let messages = table.export_shared().into_iter().map(|message| STANDARD.encode(message));
            self.shared_tables.insert(name.clone(), messages.collect());
        }
    }

    /// Imports the tables. One with another kind of key starts empty.
    fn restore_tables(&self, plan: &Plan) {
        for (name, text) in &self.tables {
            let Some(table) = plan.tables.get(name) else { continue };
            if table.spec.cluster
                && let Some(messages) = self.shared_tables.get(name)
            {
                for message in messages.iter().filter_map(|text| STANDARD.decode(text).ok()) {
                    let _ = table.import_shared(&message);
                }
            } else {
                let parts = std::iter::once(text).chain(self.ipv6_entries.get(name));
                for bytes in parts.filter_map(|text| STANDARD.decode(text).ok()) {
                    let _ = table.import(&bytes);
                }
            }
        }
    }

    fn restore_variables(&self, plan: &Plan) {
        let is_unchanged = self.assignments == plan.variables.config_hash;
        // Variables are accessed through an exchange, so borrow the kind that health checks use, which has no client.
        let mut exchange = plan.checks.exchange();
        for record in &self.variables {
            let Some(name) = RuntimeName::parse(&record.name) else { continue };
            // Changed `set-var` lines override the variables that the old or the new lines assign.
            let is_configured = record.is_configured || plan.variables.assigns(name.key());
            if is_unchanged || !is_configured {
                // A variable beyond the new configuration's size limits is dropped.
                let _ = exchange.set_named_var(&name, Some((&record.value).into()));
            }
        }
    }
}

/// Encodes what the modules have counted and what has changed in `cluster` tables since [`State::encode`] or the
/// previous call, if anything. The cluster node must have stopped, because it would miss those changes.
///
/// Also reports the open connections in those tables, or none if the process `is_exiting`.
pub fn export_increments(plan: &Plan, is_exiting: bool) -> Option<Vec<u8>> {
    let mut increments = export_modules(|hooks| hooks.export_increments(plan));
    let messages = plan.tables.encode_batch();
    if !messages.is_empty() {
        let texts: Vec<String> = messages.iter().map(|message| STANDARD.encode(message)).collect();
        increments.insert(TABLE_CHANGES.to_owned(), texts.into());
    }
    if let Some(mut report) = plan.tables.own_connections(std::process::id()) {
        if is_exiting {
            report.counts.clear();
        }
        increments.insert(OPEN_CONNECTIONS.to_owned(), serde_json::to_value(report).unwrap_or_default());
    }

    if increments.is_empty() {
        return None;
    }
    serde_json::to_vec(&increments).ok()
}

/// Adds the result of another process's [`export_increments`] to `plan`.
pub fn import_increments(plan: &Plan, bytes: &[u8]) {
    let all: HashMap<String, serde_json::Value> = serde_json::from_slice(bytes).unwrap_or_default();
    import_modules(&all, |hooks, increments| hooks.import_increments(plan, increments));

    let texts = all.get(TABLE_CHANGES).and_then(serde_json::Value::as_array).into_iter().flatten();
    for message in texts.filter_map(|text| STANDARD.decode(text.as_str()?).ok()) {
        // A malformed message cannot be requested again.
        let _ = plan.tables.merge_from_replaced_worker(&message);
    }
    if let Some(Ok(report)) = all.get(OPEN_CONNECTIONS).map(OpenConnections::deserialize) {
        plan.tables.inherit_connections(report, Instant::now());
    }
}

fn export_modules(
    export: impl Fn(&dyn Succession) -> serde_json::Value,
) -> HashMap<String, serde_json::Value> {
    let all = module::successions().map(|(name, hooks)| (name.to_owned(), export(hooks)));
    all.filter(|(_, data)| !data.is_null()).collect()
}

fn import_modules(
    all: &HashMap<String, serde_json::Value>,
    import: impl Fn(&dyn Succession, &serde_json::Value),
) {
    for (name, hooks) in module::successions() {
        if let Some(data) = all.get(name) {
            import(hooks, data);
        }
    }
}

impl ListRecord {
    fn new((file, title, content_hash): (Option<&str>, &str, u64), list: &Reference) -> Self {
        let is_edited = list.is_edited();
        let versions = list.versions();
        let mut entries = Vec::new();
        if is_edited {
            for (version, entry) in versions.all() {
                entries.push((version, entry.key.to_string(), entry.value.as_deref().map(str::to_owned)));
            }
        }

        Self {
            file: file.map(str::to_owned),
            title: title.to_owned(),
            content_hash,
            is_edited,
            current: versions.current(),
            next: versions.next(),
            entries,
            loaded: None,
            reread: Reread::default(),
            stamp: 0,
        }
    }

    /// Adds the entries that an edited list had when its file was loaded. Comparing with them reveals the edits.
    fn with_loaded(mut self, plan: &Plan, list: &Reference) -> Self {
        if self.is_edited && self.file.is_some() {
            let owned = |(key, value): &Line| (key.to_string(), value.as_deref().map(str::to_owned));
            self.loaded = Some(list.loaded().iter().map(owned).collect());
            self.reread = list.reread().clone();
            self.stamp = plan.list_stamp(list);
        }
        self
    }

    /// Passes the list's runtime edits to `plan`, which may apply them to the file's new contents.
    fn save_overlay(&self, plan: &Plan) {
        let (Some(file), Some(loaded)) = (&self.file, &self.loaded) else { return };
        let shared = |(key, value): &(String, Option<String>)| -> Line {
            (key.as_str().into(), value.as_deref().map(Arc::from))
        };
        plan.save_overlay(file, || Overlay {
            loaded: loaded.iter().map(shared).collect(),
            reread: self.reread.keys.clone(),
            live: Versions::from_entries(self.current, self.next, &self.entries),
        });
    }
}

fn variables(plan: &Plan) -> Vec<VariableRecord> {
    let exchange = plan.checks.exchange();
    let records = exchange.vars_in(Scope::Proc).into_iter().map(|(name, value)| {
        let name = format!("proc.{name}");
        let is_configured = RuntimeName::parse(&name).is_some_and(|name| plan.variables.assigns(name.key()));
        VariableRecord { name, value: value.into(), is_configured }
    });
    records.collect()
}

/// Returns the statistics of the frontends, listeners and backends, with names that identify them across reloads.
fn statistics(plan: &Plan) -> Vec<(String, Arc<ProxyStats>)> {
    let mut all = Vec::new();
    for frontend in &plan.frontends {
        all.push((format!("frontend {}", frontend.name), Arc::clone(&frontend.stats)));
    }
    for spec in &plan.binds {
        let listener = &spec.listener;
        if let Some(stats) = &listener.stats {
            let name = format!("listener {} {} {}", spec.proxy, listener.name, listener.address);
            all.push((name, Arc::clone(stats)));
        }
    }
    for backend in plan.backends.load().iter() {
        all.push((format!("backend {}", backend.name), Arc::clone(&backend.stats)));
    }
    all
}

/// Adds the servers that the old worker had discovered. Each `discover` line takes the record of the identical old
/// line, or, if the line was edited, the record at the same position.
fn restore_discovered(plan: &Plan, backend: &Backend, records: &[DiscoveryRecord]) {
    for (position, discovery) in backend.discoveries.iter().enumerate() {
        let line = pinned::hash(&discovery.line);
        let Some(record) = records.iter().find(|record| record.line == line).or(records.get(position)) else {
            continue;
        };

        let servers: Vec<_> = record.servers.iter().collect();
        let results = add_discovered(plan, backend, discovery, &servers);
        // Failures are ignored here. The first update from the discovery source retries them and logs the reason.
        for (server, result) in record.servers.iter().zip(results) {
            if result.is_ok() {
                discovery.record(ServerChange::Add(server.clone()), true);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::testing::plan;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    fn capture(plan: &Plan) -> State {
        State::capture(plan, &mut Owner::default(), b"")
    }

    #[test]
    fn other_versions_and_damaged_data_are_tolerated_or_rejected() {
        let text = "backend b\n stick-table type ip size 9 store gpc0\n server s 127.0.0.1:1\n";
        let old = plan(text, None).unwrap();
        let new = plan(text, None).unwrap();
        old.tables.all()[0].enter(&[127, 0, 0, 1]).unwrap();
        let bytes = capture(&old).encode(&old);
        assert!(State::decode(&bytes).is_ok());
        assert!(State::decode(&bytes[..bytes.len() - 1]).is_err());
        assert!(State::decode(b"lb-state 2\n{}").is_err());
        assert!(
            State::decode(b"lb-state 1\n{\"future\":[1],\"settings\":{\"backends\":{\"b\":{}}}}").is_ok()
        );

        let table = old.tables.all()[0].export(Part::Main);
        for length in 0..=table.len() {
            // Only the effect matters: truncated data must add no entry.
            let _ = new.tables.all()[0].import(&table[..length]);
            let expected = if length == table.len() { 1 } else { 0 };
            assert_eq!(new.tables.all()[0].used(), expected);
        }
    }

    #[test]
    fn ip_table_passes_both_families_to_a_new_worker() {
        let text = "
            backend b
                stick-table type ip size 9 store gpc0
";
        let ipv4 = [192, 0, 2, 1];
        let ipv6 = [0x20; 16];
        let old = plan(text, None).unwrap();
        old.tables.all()[0].enter(&ipv6).unwrap();
        old.tables.all()[0].enter(&ipv4).unwrap();
        let mut state = State::decode(&capture(&old).encode(&old)).unwrap();
        let restored = |state: &State| {
            let new = plan(text, None).unwrap();
            state.restore_tables(&new);
            let table = &new.tables.all()[0];
            (table.used(), table.find(&ipv4).is_some(), table.find(&ipv6).is_some())
        };
        assert_eq!(restored(&state), (2, true, true));

        // A worker of 0.8 neither writes nor reads this field.
        state.ipv6_entries.clear();
        assert_eq!(restored(&state), (1, true, false));
    }

    /// The values are from the state that a worker of 0.7 sends to its successor.
    #[test]
    fn hashes_equal_those_of_0_7() {
        let text = "\
            global
                set-var proc.pinned str(red)
            backend b
                option httpchk GET /ready
                http-check expect status 200
                server s 127.0.0.1:1 check inter 1h\n";
        let state = serde_json::to_value(capture(&plan(text, None).unwrap())).unwrap();
        let server = &state["settings"]["backends"]["b"]["servers"]["s"];
        assert_eq!(server["backend_checks"], 4532724054095442377_u64);
        assert_eq!(server["configured"]["address"], 17740129608303227806_u64);
        assert_eq!(server["configured"]["checks"], 14329260899477363906_u64);
        assert_eq!(state["assignments"], 4259668338296297063_u64);
        // Compiling this line needs the discovery module.
        let source = Source::new("test.cfg", "backend b\n discover file servers max 100\n");
        let (config, _) = parse(&[source], &SystemWorld::default());
        assert_eq!(pinned::hash(&config.proxies[0].discover[0]), 8967651319427425315);
    }
}
