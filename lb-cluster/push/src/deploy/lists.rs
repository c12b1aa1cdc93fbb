//! Keeps the runtime edits ("commands") of the running proxy's ACL and map lists in force when a version is loaded.
//!
//! A command such as `add acl` changes only the list in memory. A plain reload discards the commands of a file that was
//! rewritten. A pushed version instead applies them to the new content, and *ends* only those whose keys it writes.
//! If its trial fails, those are put back.
//!
//! A cluster also replays commands from the Raft log after a restart, so each node stores which of them are still in
//! force. That record, the *list history*, belongs to lb-cluster. This module notifies it of loads, and passes it
//! between nodes.

use crate::deploy::push::{POLL_INTERVAL, download_from_voters};
use crate::disk::writer::Order;
use crate::merge::commands::{CommandChanges, CommandsByList};
use crate::merge::tls_commands::{FileChange, TlsCommandState};
use crate::messages::config::ConfigRequest;
use crate::names::NameIndex;
use crate::runtime::{now, since, sleep};
use crate::{Files, MAX_TEXT};
use lb_engine::admin::management;
use lb_proxy::base::pattern::Reference;
use lb_proxy::change::deploy::DeployError;
use lb_proxy::compile::Plan;
use lb_tls::FileCopy;
use lb_wire::change::PatternEdit;
use lb_wire::process::{self, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum wait for a peer to load the version that is on trial.
const PEER_LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of the commands that a request to the privileged process carries. A failed trial cannot put back those of
/// further lists.
pub(super) const MAX_COMMANDS_SIZE: usize = 2 * MAX_TEXT;

/// Notice that a version is about to write this node's files, or that its load is over.
pub struct LoadNotice {
    /// `None` once the load is over.
    pub load: Option<VersionLoad>,
    pub running: Arc<Plan>,
    /// Receives the result of storing the notice on the disk.
    pub stored: oneshot::Sender<io::Result<()>>,
}

/// Instructions for treating the commands while a version is installed or rolled back. A plain reload has none. A new
/// worker inherits this type as JSON, so rename no field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionLoad {
    /// Whether the load undoes a failed trial. It then keeps a command even if it changes that key in the file.
    pub is_rollback: bool,
    /// The Raft log index after which commands are more recent than the version.
    pub log_index: Option<u64>,
    /// The peers' list histories. They are fetched only if this node has missed the version or an earlier one.
    #[serde(rename = "peer_ages")]
    pub peer_histories: Vec<String>,
    /// The commands that the load puts back or ends, by list.
    pub(super) commands: BTreeMap<String, CommandChanges>,
    /// The hashes of the TLS files that were loaded before the version.
    pub(super) tls_hashes: Option<HashMap<String, u64>>,
    /// The runtime names of the TLS files whose commands end even if the version has the content that was loaded.
    pub(super) reset_tls_files: BTreeSet<String>,
}

/// The keys that a load has changed, each with the source of its new values:
///
/// - `None`: the key has no command any more, so the file decides.
/// - `Some(values)`: a command sets these values. An ACL pattern has the value `None`, and a deleted key has no values.
pub type ChangedKeys = BTreeMap<String, Option<Vec<Option<String>>>>;

impl VersionLoad {
    /// Updates a runtime `edit` of a TLS file and its `state`, for a version whose TLS files have the hashes `loaded`.
    pub fn carry_tls_edit(
        &self,
        edit: &mut FileCopy,
        state: &mut TlsCommandState,
        loaded: &HashMap<String, u64>,
    ) {
        let Some(hashes) = &self.tls_hashes else { return };
        let key = edit.key();
        let change = FileChange {
            before: hashes.get(&key).copied(),
            after: loaded.get(&key).copied(),
            is_rollback: self.is_rollback,
            command_has_new_content: !edit.equals_base(),
            is_reset: self.reset_tls_files.contains(&edit.name),
        };
        change.apply(&mut edit.base, state);
    }

    /// Returns the keys of the list `file` whose commands the load puts back or ends.
    pub fn undone_keys(&self, file: &str) -> ChangedKeys {
        let names = NameIndex::new(self.commands.keys());
        let undo = names.find(file).and_then(|name| self.commands.get(name));
        undo.map(keys_of_undo).unwrap_or_default()
    }

    /// Gives the lists of the newly loaded `plan` their runtime edits. Returns the changed keys by file.
    pub fn apply(&self, plan: &Plan) -> HashMap<String, ChangedKeys> {
        let mut changed = plan.rebase_lists(self.is_rollback);
        // Suppress the warning that a reload gives for rewritten lists. The installation reports the ended commands.
        plan.inheritance().rewritten_lists.clear();

        let names = NameIndex::new(self.commands.keys());
        for list in plan.references.iter() {
            let name = list.file.as_deref().and_then(|file| names.find(file));
            let Some(undo) = name.and_then(|name| self.commands.get(name)) else { continue };
            changed.entry(list.name()).or_default().extend(keys_of_undo(undo));
            if lb_proxy::model::plan::keeps_changes(&plan.config) {
                lb_proxy::change::settle_patterns(plan, &list.name(), &edits_for_undo(list, undo));
            }
        }
        changed
    }
}

/// Returns the edits that carry out `undo` on the newly loaded `list`.
fn edits_for_undo(list: &Reference, undo: &CommandChanges) -> Vec<PatternEdit> {
    // The key of an ended command gets the file's values.
    let mut values_by_key: BTreeMap<String, Vec<Option<String>>> =
        undo.ended.by_key.keys().map(|key| (key.clone(), Vec::new())).collect();
    for (key, value) in list.loaded().iter() {
        if let Some(values) = values_by_key.get_mut(&**key) {
            values.push(value.as_deref().map(str::to_owned));
        }
    }

    values_by_key.extend(undo.reinstated.by_key.clone());
    values_by_key.iter().flat_map(|(key, values)| assign(key, values)).collect()
}

fn keys_of_undo(undo: &CommandChanges) -> ChangedKeys {
    let reinstated = undo.reinstated.by_key.iter().map(|(key, values)| (key.clone(), Some(values.clone())));
    let ended = undo.ended.by_key.keys().map(|key| (key.clone(), None));
    reinstated.chain(ended).collect()
}

/// Returns two idempotent edits that give `key` exactly `values`: the first replaces or deletes the existing entries,
/// and the second adds the missing ones. The first edit fails harmlessly if the key is absent.
pub fn assign(key: &str, values: &[Option<String>]) -> [PatternEdit; 2] {
    let first = match values {
        // Unlike deleting and adding, `Set` keeps the entry's position in the map.
        [Some(value)] => PatternEdit::Set { key: key.to_owned(), value: value.clone() },
        _ => PatternEdit::Delete { key: key.to_owned() },
    };
    let entries = values.iter().map(|value| (key.to_owned(), value.clone())).collect();
    [first, PatternEdit::Add { version: None, entries }]
}

/// Returns the keys that `edit` names.
pub fn keys_of(edit: &PatternEdit) -> Vec<&String> {
    match edit {
        PatternEdit::Add { entries, .. } => entries.iter().map(|(key, _)| key).collect(),
        PatternEdit::Set { key, .. }
        | PatternEdit::SetNth { key, .. }
        | PatternEdit::Delete { key }
        | PatternEdit::DeleteNth { key, .. } => vec![key],
        PatternEdit::Clear { .. } | PatternEdit::Prepare { .. } | PatternEdit::Commit { .. } => Vec::new(),
    }
}

impl Files {
    /// Subscribes to the notices before and after each load of a version.
    pub fn load_notices(&self) -> mpsc::Receiver<LoadNotice> {
        let (sender, receiver) = mpsc::channel(1);
        self.staging().load_notices = Some(sender);
        receiver
    }

    /// Sends a [`LoadNotice`], and waits until it is on the disk. `None` announces the end of the load. There is no
    /// timeout, because a stalled disk would block the load itself too.
    pub(super) async fn announce_load(&self, load: Option<VersionLoad>) -> io::Result<()> {
        // A witness has no lists, and the proxy that is awaited below is never attached to it.
        if self.0.is_witness {
            return Ok(());
        }
        let notices = self.staging().load_notices.clone();
        let Some(notices) = notices else { return Ok(()) };
        // The proxy is attached a moment after its first load.
        let running = loop {
            if let Some(active_plan) = self.0.active_plan.get() {
                break active_plan.plan();
            }
            sleep(POLL_INTERVAL).await;
        };

        let (stored, confirmation) = oneshot::channel();
        // A failed send drops `stored`, which the next line reports.
        let _ = notices.send(LoadNotice { load, running, stored }).await;
        confirmation.await.unwrap_or_else(|_| Err(io::Error::other("this node is stopping")))
    }

    /// Archives, in the background, the lists whose commands were discarded while `plan` was loaded. This must not
    /// block: the privileged process writes the copies, and it is busy until the load has finished.
    pub fn save_discarded_lists(&self, plan: &Plan) {
        let lists = plan.take_discarded_lists();
        if lists.is_empty() || !self.follows_pushes() {
            return;
        }
        match management::runtime() {
            Ok(runtime) => {
                runtime.spawn(self.clone().save_lists(lists));
            }
            Err(error) => {
                process::report(Severity::Warning, &format!("Cannot save the discarded lists: {error}"))
            }
        }
    }

    async fn save_lists(self, lists: BTreeMap<String, String>) {
        for (name, text) in lists {
            let outcome = match self.save_list(&name, text.as_bytes()).await {
                Ok(paths) => format!("was saved as {}", crate::join_names(&paths)),
                Err(error) => format!("was not saved: {error}"),
            };
            process::report(
                Severity::Warning,
                &format!("Runtime edits of {name} have ended; the list {outcome}."),
            );
        }
    }

    /// Archives the content of a list and returns the paths of the copy. Content above `MAX_TEXT` is split into parts.
    async fn save_list(&self, name: &str, mut rest: &[u8]) -> Result<Vec<String>, DeployError> {
        let mut paths = Vec::new();
        loop {
            let (part, tail) = rest.split_at(rest.len().min(MAX_TEXT));
            let order = Order::SaveList { name: name.to_owned(), content: part.to_vec() };
            paths.push(self.perform(order).await?);
            if tail.is_empty() {
                return Ok(paths);
            }
            rest = tail;
        }
    }

    /// Removes and returns the load that is under way.
    pub fn take_version_load(&self) -> Option<VersionLoad> {
        self.staging().results.load.take()
    }

    /// Sets this node's *list history*: its record of which commands in the Raft log are still in force.
    pub fn publish_list_history(&self, record: String) {
        self.staging().list_history = record;
    }

    /// Encodes the list history for a peer, with the version for which it holds.
    pub(crate) fn encode_list_history(&self) -> Option<Vec<u8>> {
        let staging = self.staging();
        postcard::to_allocvec(&(staging.version, &staging.list_history)).ok()
    }

    /// Returns the list histories of the peers that have loaded `version`. Waits for a peer that is about to load it.
    pub(super) async fn peer_list_histories(&self, version: u64) -> Vec<String> {
        let accepted = self.register().accepted_number();
        let started = now();
        loop {
            let downloads = download_from_voters(self, ConfigRequest::ListHistory).await;
            let mut records: Vec<(u64, String)> =
                downloads.iter().filter_map(|(_, download)| download.decode()).collect();
            // Only a peer that runs the accepted version is about to load `version`, so wait for no other.
            let has_current_peer = records.iter().any(|(loaded, _)| *loaded >= accepted);
            records.retain(|(loaded, _)| *loaded >= version);
            if !records.is_empty() || !has_current_peer || since(started) >= PEER_LOAD_TIMEOUT {
                return records.into_iter().map(|(_, record)| record).collect();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the runtime edits of those lists among `names` that have any, and that fit into `max_size` bytes.
    pub(crate) fn live_commands(&self, names: &BTreeSet<String>, max_size: usize) -> CommandsByList {
        let Some(plan) = self.running_plan() else { return CommandsByList::new() };
        let index = NameIndex::new(names);
        let mut by_list = CommandsByList::new();
        for list in plan.references.iter() {
            if let Some(name) = list.file.as_deref().and_then(|file| index.find(file)) {
                by_list.entry(name.clone()).or_default().by_key.extend(list.runtime_edits());
            }
        }

        let mut room = max_size;
        by_list.retain(|_, commands| match room.checked_sub(commands.size()) {
            Some(rest) if !commands.by_key.is_empty() => {
                room = rest;
                true
            }
            _ => false,
        });
        by_list
    }
}
