//! The running proxy's lists, and what the load of a version must do to their runtime edits.

use crate::merge::Lists;
use crate::merge::commands::{CommandUndo, Commands};
use crate::messages::config::ConfigRequest;
use crate::names::Names;
use crate::push::{POLL_INTERVAL, download_from_voters};
use crate::runtime::{now, since, sleep};
use crate::writer::Order;
use crate::{Files, MAX_TEXT};
use lb_core::admin::deploy::DeployError;
use lb_core::admin::{PatternEdit, management};
use lb_core::compile::Plan;
use lb_core::process::{self, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum wait for a peer to load the version that is on trial.
const PEER_LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Says that a version is about to write this node's files, or that its load is over.
#[doc(hidden)]
pub struct LoadNotice {
    /// `None` once the load is over.
    pub load: Option<VersionLoad>,
    pub running: Arc<Plan>,
    pub stored: oneshot::Sender<io::Result<()>>,
}

/// The load of a version, or of its predecessor. Unlike a reload, it keeps the runtime edits of rewritten lists. A new
/// worker inherits this type as JSON, so rename no field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionLoad {
    /// Whether the edits stay even where the load changes their keys.
    pub is_rollback: bool,
    /// The Raft log index after which commands are more recent than the version.
    pub log_index: Option<u64>,
    /// The peers' records of which stored commands are in force, if this node has missed the version or an earlier one.
    pub peer_ages: Vec<String>,
    /// The commands that a rollback puts back or ends, by list.
    pub(crate) commands: BTreeMap<String, CommandUndo>,
}

/// The keys that a load has changed, each with the values that stay on top of the file, if any do.
pub type ChangedKeys = BTreeMap<String, Option<Vec<Option<String>>>>;

impl VersionLoad {
    /// Returns the keys of the list `file` whose commands a rollback puts back or ends.
    pub fn undone_keys(&self, file: &str) -> ChangedKeys {
        let names = Names::of(self.commands.keys());
        let undo = names.find(file).and_then(|name| self.commands.get(name));
        undo.map(keys_of_undo).unwrap_or_default()
    }

    /// Gives the lists of the newly loaded `plan` their runtime edits. Returns the changed keys by file.
    pub fn apply(&self, plan: &Plan) -> HashMap<String, ChangedKeys> {
        let mut changed = plan.rebase_lists(self.is_rollback);
        // What a version writes is no rewrite, and it has its own notes on the commands that it ends.
        plan.inheritance().rewritten_lists.clear();
        let names = Names::of(self.commands.keys());
        for list in plan.references.iter() {
            let name = list.file.as_deref().and_then(|file| names.find(file));
            let Some(undo) = name.and_then(|name| self.commands.get(name)) else { continue };
            changed.entry(list.name()).or_default().extend(keys_of_undo(undo));

            // The key of an ended command gets the file's values.
            let mut commands = undo.ended.clone();
            commands.0.values_mut().for_each(Vec::clear);
            for (key, value) in list.loaded().iter() {
                if let Some(values) = commands.0.get_mut(&**key) {
                    values.push(value.as_deref().map(str::to_owned));
                }
            }
            commands.0.extend(undo.reinstated.0.clone());
            if lb_core::keeps_changes(&plan.config) {
                let edits: Vec<PatternEdit> =
                    commands.0.iter().flat_map(|(key, all)| assign(key, all)).collect();
                lb_core::admin::settle_patterns(plan, &list.name(), &edits);
            }
        }
        changed
    }
}

fn keys_of_undo(undo: &CommandUndo) -> ChangedKeys {
    let reinstated = undo.reinstated.0.iter().map(|(key, values)| (key.clone(), Some(values.clone())));
    let ended = undo.ended.0.keys().map(|key| (key.clone(), None));
    reinstated.chain(ended).collect()
}

/// Returns idempotent edits that give `key` the `values`. The first fails if the key is absent.
pub fn assign(key: &str, values: &[Option<String>]) -> [PatternEdit; 2] {
    let first = match values {
        // This keeps the entry's place.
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
    #[doc(hidden)]
    pub fn load_notices(&self) -> mpsc::Receiver<LoadNotice> {
        let (sender, receiver) = mpsc::channel(1);
        self.staging().load_notices = Some(sender);
        receiver
    }

    /// Sends a notice, and waits until it is stored. A timeout would gain nothing, because a load writes to the same disk.
    pub(crate) async fn announce_load(&self, load: Option<VersionLoad>) -> io::Result<()> {
        let notices = self.staging().load_notices.clone();
        let Some(notices) = notices else { return Ok(()) };
        // The proxy is attached a moment after its first load.
        let running = loop {
            if let Some(stage) = self.0.stage.get() {
                break stage.plan();
            }
            sleep(POLL_INTERVAL).await;
        };

        let (stored, confirmation) = oneshot::channel();
        let _ = notices.send(LoadNotice { load, running, stored }).await;
        confirmation.await.unwrap_or_else(|_| Err(io::Error::other("this node is stopping")))
    }

    /// Starts to save the lists that have lost runtime edits in the preparation of `plan`. The privileged process is
    /// waiting for this load, so it can write the copies only afterwards.
    #[doc(hidden)]
    pub fn save_discarded_lists(&self, plan: &Plan) {
        let lists = plan.take_discarded_lists();
        if lists.is_empty() || !self.follows_pushes() {
            return;
        }
        match management::runtime() {
            Ok(runtime) => drop(runtime.spawn(self.clone().save_lists(lists))),
            Err(why) => {
                process::report(Severity::Warning, &format!("Cannot save the discarded lists: {why}"))
            }
        }
    }

    async fn save_lists(self, lists: BTreeMap<String, String>) {
        for (name, text) in lists {
            let outcome = match self.save_list(&name, text.as_bytes()).await {
                Ok(paths) => format!("was saved as {}", crate::list(&paths)),
                Err(why) => format!("was not saved: {why}"),
            };
            process::report(
                Severity::Warning,
                &format!("Runtime edits of {name} have ended; the list {outcome}."),
            );
        }
    }

    /// Returns the paths of the copy, which has several parts if it exceeds the size of a request.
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

    /// Returns the load that is under way, once.
    #[doc(hidden)]
    pub fn take_version_load(&self) -> Option<VersionLoad> {
        self.staging().results.load.take()
    }

    /// Sets this node's record of which stored commands are in force.
    #[doc(hidden)]
    pub fn publish_list_ages(&self, record: String) {
        self.staging().list_ages = record;
    }

    /// Encodes that record with the version for which it holds.
    pub(crate) fn encode_list_ages(&self) -> Option<Vec<u8>> {
        let staging = self.staging();
        postcard::to_allocvec(&(staging.version, &staging.list_ages)).ok()
    }

    /// Returns the records of the peers that have reached `version`.
    pub(crate) async fn peer_list_ages(&self, version: u64) -> Vec<String> {
        let kept = self.register().kept.map_or(0, |kept| kept.number);
        let began = now();
        loop {
            let answers = download_from_voters(self, ConfigRequest::ListAges).await;
            let mut records: Vec<(u64, String)> =
                answers.iter().filter_map(|(_, answer)| postcard::from_bytes(answer.bytes()?).ok()).collect();
            let is_expected = records.iter().any(|(reached, _)| *reached >= kept);
            records.retain(|(reached, _)| *reached >= version);
            if !records.is_empty() || !is_expected || since(began) >= PEER_LOAD_TIMEOUT {
                return records.into_iter().map(|(_, record)| record).collect();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Finds the maps among the lists `names`.
    pub(crate) fn lists(&self, names: BTreeSet<String>) -> Lists {
        let index = Names::of(&names);
        let mut maps = BTreeSet::new();
        if let Some(plan) = self.0.stage.get().map(|stage| stage.plan()) {
            let files = plan.references.iter().filter(|list| list.is_map());
            maps.extend(files.filter_map(|list| index.find(list.file.as_deref()?).cloned()));
        }
        Lists { names, maps }
    }

    /// Returns the runtime edits of those lists among `names` that have any.
    pub(crate) fn commands(&self, names: &BTreeSet<String>) -> BTreeMap<String, Commands> {
        let Some(plan) = self.0.stage.get().map(|stage| stage.plan()) else { return BTreeMap::new() };
        let index = Names::of(names);
        let mut all: BTreeMap<String, Commands> = BTreeMap::new();
        for list in plan.references.iter() {
            if let Some(name) = list.file.as_deref().and_then(|file| index.find(file)) {
                all.entry(name.clone()).or_default().0.extend(list.runtime_edits());
            }
        }
        all.retain(|_, commands| !commands.0.is_empty());
        all
    }
}
