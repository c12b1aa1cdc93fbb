//! Tells the owner of the overrides what the load of a version means, and saves the runtime edits that a reload ends.
//!
//! A version ends the overrides of the keys that it writes, even of those whose values in the file stay the same. The
//! failure of its trial withdraws that.

use crate::disk::writer::Order;
use crate::merge::commands::CommandsByList;
use crate::names::NameIndex;
use crate::runtime::run_blocking;
use crate::{Files, MAX_TEXT};
use lb_engine::admin::management;
use lb_overrides::{Key, LoadKind, Owner, Stamp};
use lb_proxy::change::ActivePlan;
use lb_proxy::change::deploy::DeployError;
use lb_proxy::compile::Plan;
use lb_wire::process::{self, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum size of the commands that a request to the privileged process carries. A version ends those of further lists
/// only where it changes their files.
pub(super) const MAX_COMMANDS_SIZE: usize = 2 * MAX_TEXT;

/// The installation or rollback of a version. A plain reload has none. A new worker inherits this type as JSON, so rename
/// no field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionLoad {
    /// Whether the load undoes a failed trial.
    pub(super) is_rollback: bool,
    /// The date of the version. Later commands outlast it.
    pub(super) date: Option<Stamp>,
    /// The commands whose keys the version writes.
    pub(super) ended_commands: CommandsByList,
    /// The runtime names of the TLS files that the version writes.
    pub(super) reset_tls_files: BTreeSet<String>,
}

/// Calls [`ActivePlan::load`] for a start or a reload, which may be that of a `version`. `is_first` means that this node
/// has never loaded any files.
pub fn load_overrides(
    active_plan: &ActivePlan,
    plan: &Plan,
    version: Option<&VersionLoad>,
    is_first: bool,
    restore_tls: impl FnOnce(&Owner),
) {
    let kind = match version {
        _ if is_first => LoadKind::First,
        Some(VersionLoad { is_rollback: true, .. }) => LoadKind::Rollback,
        Some(VersionLoad { date: Some(date), .. }) => LoadKind::Version(*date),
        _ => LoadKind::Plain,
    };
    let forced = version.map(|version| version.written_keys(plan)).unwrap_or_default();
    active_plan.load(plan, kind, forced, restore_tls);

    // A trial may end before the first checks are due, and must learn whether each backend has a working server.
    if matches!(kind, LoadKind::Version(_)) {
        for backend in plan.backends.load().iter() {
            backend.servers.hasten_next_first_check();
        }
    }
}

impl VersionLoad {
    /// Returns the keys and the TLS files of `plan` that the version writes.
    fn written_keys(&self, plan: &Plan) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        let names = NameIndex::new(self.ended_commands.keys());
        for file in plan.lists_with_files().filter_map(|list| list.file.as_deref()) {
            if let Some(commands) = names.find(file).and_then(|name| self.ended_commands.get(name)) {
                keys.extend(commands.by_key.keys().map(|key| Key::entry(file, key)));
            }
        }

        for name in &self.reset_tls_files {
            for file in plan.store.keys_of_file(name) {
                keys.insert(Key::tls_source(&file));
                keys.insert(Key::Tls(file));
            }
        }
        keys
    }
}

impl Files {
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

    /// Returns a stamp that is newer than all commands that this node has.
    pub(crate) async fn stamp(&self) -> Option<Stamp> {
        let active_plan = Arc::clone(self.0.active_plan.get()?);
        // The owner may be busy with a large list.
        run_blocking(move || Some(active_plan.with_owner(|owner, plan| owner.tick(plan)))).await
    }

    /// Returns whether this node may yet have to roll its files back, or to install the accepted version.
    pub fn is_on_trial(&self) -> bool {
        if !self.follows_pushes() {
            return false;
        }
        let register = self.register();
        let staging = self.staging();
        let last_decided = register.accepted_number().max(register.rolled_back_number());
        let has_accepted_files =
            staging.version == register.accepted_number() || staging.version > last_decided;
        register.trial.is_some() || !has_accepted_files || staging.last_finished_trial < last_decided
    }

    /// Removes and returns the load that is under way.
    pub fn take_version_load(&self) -> Option<VersionLoad> {
        self.staging().results.load.take()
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
