//! Replays or reverts the stored `add acl` and `set map` commands when a node loads its pattern files.
//!
//! Such *edits* change a *list* (an ACL or map file) only in memory, and the cluster keeps them in its *journal*. Each
//! has a *base*, the hash of the file for which it was made. [`super::list_history`] decides which edits a load
//! discards (*ends*), and this module acts on that decision. There are three cases:
//!
//! - A push or rollback installs a *version* of the file. The edits stay, except those of the keys that it changes.
//! - The file was rewritten on a node that has received edits from a client. Those of its *own* edits that the file
//!   contradicts are reverted.
//! - The file was rewritten with the same content. All its edits are reverted.
//!
//! To *revert* an edit, this node commits the opposite edit, so that the other nodes follow. To have edits replayed, it
//! *disinherits* the list: the new plan then starts from the file instead of the previous plan's entries.

use super::ended_keys::Replay;
use super::list_history::{FileToVerify, ListHistory, LoadReason, LoadedFile};
use super::load_intent::LoadIntent;
use super::own_edits::Entries;
use super::{APPLY_TIMEOUT, CommandReplicator, SharedState, rewritten};
use crate::state::Entry;
use lb_engine::admin::management;
use lb_proxy::base::pattern::Reference;
use lb_proxy::change::{Authority, ChangeBase, CommitError};
use lb_proxy::compile::Plan;
use lb_push::{VersionLoad, keys_of};
use lb_wire::change::{Change, PatternEdit, Requester};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the entries of the loaded file.
fn entries(list: &Reference) -> Vec<(String, Option<String>)> {
    list.loaded().iter().map(|(key, value)| (key.to_string(), value.as_deref().map(Into::into))).collect()
}

/// An edit of a pattern file, as the journal stores it.
struct StoredEdit<'a> {
    log_index: u64,
    entry: &'a Entry,
    edit: &'a PatternEdit,
}

/// Selects the edits of `list` from `journal`, in log order.
fn stored_edits<'a>(journal: &'a [(u64, Entry)], list: &str) -> Vec<StoredEdit<'a>> {
    let mut edits = Vec::new();
    for (log_index, entry) in journal {
        if let Some((name, edit)) = entry.change.as_patterns()
            && name == list
        {
            edits.push(StoredEdit { log_index: *log_index, entry, edit });
        }
    }
    edits
}

impl CommandReplicator {
    /// Returns why the configuration is being loaded.
    pub(super) fn load_reason(&self) -> LoadReason {
        if *self.shared.applied_index.borrow() == 0 { LoadReason::Start } else { LoadReason::Reload }
    }

    /// Decides which stored edits apply to the pattern files of a newly loaded `plan`.
    pub(super) fn load_lists(&self, plan: &Plan, reason: LoadReason, load: Option<&VersionLoad>) {
        let lists = self.describe_lists(plan);
        let before = self.shared.list_history.lock().clone();
        if let Some(load) = load {
            self.install_lists(plan, &lists, load);
            self.record_lists(plan, lists, reason);
        } else {
            if reason == LoadReason::Start {
                self.finish_installs(plan, &lists);
            }
            self.record_lists(plan, lists, reason);
            self.end_rewritten_edits(plan, &before);
        }
        if let Some(files) = self.replication.files() {
            files.publish_list_history(self.shared.encode_list_history());
        }
    }

    /// Completes the installation of a version that a crash has interrupted.
    fn finish_installs(&self, plan: &Plan, lists: &[LoadedFile]) {
        for file in lists {
            if let Some(list) = plan.list_from_file(&file.name) {
                self.shared.list_history.lock().finish_install(file, list.loaded());
            }
        }
        self.shared.list_history.lock().end_load();
    }

    fn describe_lists(&self, plan: &Plan) -> Vec<LoadedFile> {
        let stamps = plan.list_stamps();
        let is_installed = self.replication.files().map(|files| files.take_installed_lists());
        let lists = plan.references.iter().filter_map(|list| {
            let name = list.file.clone()?;
            let hash = plan.list_hash(list);
            // The base of an edit depends only on its list, so an arbitrary edit yields the hash that lb 0.3 used.
            let any_edit =
                Change::Patterns { list: name.clone(), edit: PatternEdit::Clear { version: None } };
            Some(LoadedFile {
                hash,
                former_hash: any_edit.former_base(plan).unwrap_or(hash),
                mtime: stamps.get(&name).copied().unwrap_or(0),
                is_installed: is_installed.as_ref().is_some_and(|test| test(&name)),
                name,
            })
        });
        lists.collect()
    }

    /// Keeps the edits of the keys that a version does not change, both in `plan` and for the next start.
    fn install_lists(&self, plan: &Plan, lists: &[LoadedFile], load: &VersionLoad) {
        let applied = *self.shared.applied_index.borrow();
        let journal = self.shared.applied_entries();
        let peers = ListHistory::decode_all(&load.peer_histories);
        let mut changed = load.apply(plan);
        if let Some(writes) = self.replication.writes() {
            writes.follow_version(plan, !load.peer_histories.is_empty());
        }
        let mut histories = self.shared.list_history.lock();
        histories.end_load();
        for file in lists {
            let Some(list) = plan.list_from_file(&file.name) else { continue };
            let changed = changed.remove(&file.name).unwrap_or_default();
            let edits = stored_edits(&journal, &file.name);

            // If this node has missed versions, it copies a peer's record and replays the edits according to that.
            if histories.adopt(file, &peers) {
                if !edits.is_empty() {
                    plan.discard_inherited_edits(list);
                }
                continue;
            }

            // Find the log index that separates the edits before the version from those after it. All nodes must agree
            // on it, although they load at different moments. The push normally supplies it. Otherwise the boundary is
            // the first edit that another node has made for the new content. If the content is unchanged, no edit can
            // mark the boundary, which `u64::MAX` ensures.
            let old_content_index = histories.differs_since(file).unwrap_or(u64::MAX);
            let first_newer = edits
                .iter()
                .find(|stored| stored.log_index > old_content_index && stored.entry.base == file.hash);
            let version_index = match (load.log_index, first_newer) {
                (Some(index), _) => index,
                (None, Some(first_newer)) => first_newer.log_index - 1,
                (None, None) => applied,
            };
            // `load.apply` has dropped all edits of the changed keys. Those that follow the version must be applied
            // again.
            let mut needs_replay = edits.iter().any(|stored| {
                // An edit without keys, such as `clear`, affects all of them.
                let keys = keys_of(stored.edit);
                stored.log_index > version_index
                    && (keys.is_empty() || keys.into_iter().any(|key| changed.contains_key(key)))
            });

            // Record the overridden keys for the next start. `None` means that the edits in memory cannot be kept.
            let edits: Vec<&PatternEdit> = edits.iter().map(|stored| stored.edit).collect();
            match histories.install(file, applied, load.is_rollback) {
                Some(keys) if !edits.is_empty() => {
                    keys.add(changed, version_index);
                    keys.prune(&edits, list.loaded());
                }
                Some(_) => {}
                None => needs_replay = true,
            }
            if needs_replay && !edits.is_empty() {
                plan.discard_inherited_edits(list);
            }
        }
    }

    /// Records the load, and starts to revert the own edits that a rewritten file contradicts.
    fn record_lists(&self, plan: &Plan, lists: Vec<LoadedFile>, reason: LoadReason) {
        let index = *self.shared.applied_index.borrow();
        let to_verify = self.shared.list_history.lock().load(lists.into_iter(), index, reason);
        self.shared.list_activity.notify_one();

        let mut files = self.shared.files_to_verify.lock();
        files.clear();
        for list in plan.references.iter().filter(|list| !list.is_edited()) {
            let Some(name) = &list.file else { continue };
            if self.shared.list_history.lock().verify_up_to(name) == 0 {
                continue;
            }

            let file = files.entry(name.clone()).or_insert_with(|| Arc::new(Entries::new(entries(list))));
            let runtime = management::runtime();
            if let Some(FileToVerify { may_reach_others, .. }) =
                to_verify.iter().find(|file| file.name == *name)
                && let Ok(runtime) = runtime
            {
                runtime.spawn(self.commit_handle().revert_own_edits(
                    name.clone(),
                    plan.list_hash(list),
                    Arc::clone(file),
                    *may_reach_others,
                ));
            }
        }
    }

    /// Returns a replicator that can only commit changes.
    pub(super) fn commit_handle(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            requests: self.requests.clone(),
            applier_tx: Mutex::default(),
            replication: self.replication.clone(),
            peers: None,
            store: None,
            flags: Arc::clone(&self.flags),
        }
    }

    /// Reverts, on all nodes, those of this node's edits of `list` that its `file` contradicts.
    async fn revert_own_edits(self, list: String, base: u64, file: Arc<Entries>, may_reach_others: bool) {
        while self.catch_up(Instant::now() + APPLY_TIMEOUT).await.is_err() {
            if self.requests.is_closed() {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }

        let shared = &self.shared;
        let journal = shared.replica.look(|state, _| state.changes().after(0));
        let histories = shared.list_history.lock().clone();
        let mut edits = stored_edits(&journal, &list);
        edits.retain(|stored| !histories.has_ended(&list, stored.log_index));

        // No revert is needed if all edits came from this node and the other nodes will load the new content too,
        // because that load discards the edits there.
        let is_needed = !may_reach_others || edits.iter().any(|stored| stored.entry.id.node != shared.node);

        // Do nothing if the file has been loaded again meanwhile.
        let is_current =
            shared.files_to_verify.lock().get(&list).is_none_or(|latest| Arc::ptr_eq(latest, &file));
        if is_needed && is_current {
            let candidates = edits.iter().map(|stored| {
                let may_revert =
                    stored.entry.id.node == shared.node && stored.log_index <= histories.verify_up_to(&list);
                (stored.edit, may_revert)
            });
            let corrections = file.corrections(candidates);
            self.revert(list, base, corrections).await;
        }
    }

    /// Starts to revert, on all nodes, the stored edits that have ended because a pattern file was rewritten.
    fn end_rewritten_edits(&self, plan: &Plan, before: &ListHistory) {
        let rewritten = plan.inheritance().rewritten_lists.clone();
        let journal = if rewritten.is_empty() { Vec::new() } else { self.shared.applied_entries() };
        for list in &plan.references {
            let Some(name) = list.file.clone().filter(|name| rewritten.contains(name)) else { continue };
            let mut edits = stored_edits(&journal, &name);
            edits.retain(|StoredEdit { log_index, entry, .. }| {
                before.has_survived_install(&name, plan.list_hash(list), *log_index, entry.base)
                    || entry.change.matches_base(plan, entry.base)
            });

            // Revert only if the load has discarded even the last edit. Otherwise the revert could undo a newer edit
            // from another node.
            let Some(last) = edits.last() else { continue };
            if !self.shared.list_history.lock().has_ended(&name, last.log_index) {
                continue;
            }

            // Restoring a whole list uses `prepare` and `commit`, which need an unused version number.
            let (_, next_version) = self.shared.replica.look(|state, _| state.changes().numbers(&name));
            let edits: Vec<&PatternEdit> = edits.iter().map(|stored| stored.edit).collect();
            let undo = rewritten::undo(&edits, &entries(list), next_version + 1);
            if undo.is_empty() {
                continue;
            }

            let Ok(runtime) = management::runtime() else { continue };
            // Run at most one revert per list.
            let is_first = self.shared.rewritten_lists.lock().insert(name.clone());
            if is_first {
                runtime.spawn(self.commit_handle().revert(name, plan.list_hash(list), undo));
            }
        }
    }

    /// Commits `edits` of `list`, waiting for a quorum if necessary.
    async fn revert(self, list: String, base: u64, edits: Vec<PatternEdit>) {
        let by = Requester { socket: "reload".to_owned(), peer: String::new() };
        for edit in edits {
            let change = Change::Patterns { list: list.clone(), edit };
            let submit = || self.submit(change.clone(), base, &by, Instant::now() + APPLY_TIMEOUT);
            while let Err(CommitError::NotCommitted(_) | CommitError::Unknown(_)) = submit().await {
                if self.requests.is_closed() {
                    return;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        self.shared.rewritten_lists.lock().remove(&list);
    }
}

impl SharedState {
    /// Records the state of the `running` plan's lists before `load` overwrites them, for recovery from a crash.
    pub(super) fn begin_load(&self, load: &VersionLoad, running: &Plan) {
        let applied = *self.applied_index.borrow();
        let mut stored = self.applied_entries();
        // The proxy of a node that is catching up may lag behind its log.
        stored.extend(self.replica.look(|state, _| state.changes().after(applied)));

        let mut intents = BTreeMap::new();
        for list in &running.references {
            let Some(file) = &list.file else { continue };
            let edits: Vec<&PatternEdit> =
                stored_edits(&stored, file).iter().map(|stored| stored.edit).collect();
            intents.insert(file.clone(), LoadIntent::new(load, list, &edits, applied));
        }
        let peers = ListHistory::decode_all(&load.peer_histories);
        self.list_history.lock().begin_load(intents, &peers);
    }

    pub(super) fn is_push_on_trial(&self) -> bool {
        self.replica.look(|state, _| lb_push::Register::read(state).trial.is_some())
    }

    /// Returns whether another node has loaded the file `list` with a different content.
    pub(super) fn differs_between_nodes(&self, list: &str) -> bool {
        let own =
            self.sections.borrow().iter().flatten().find(|(name, _)| name == list).map(|(_, hash)| *hash);
        let Some(own) = own else { return false };
        let published: Vec<_> = self.replica.look(|state, _| state.fingerprints().collect());
        let mut others = published.iter().filter(|peer| peer.config.node != self.node);
        others.any(|peer| peer.config.sections.get(list).is_some_and(|hash| *hash != own))
    }

    /// Returns whether the stored edit of `list` at `index` applies to a newly loaded `plan`.
    pub(super) fn should_replay(&self, plan: &Plan, list: &str, index: u64, entry: &Entry) -> bool {
        let file = self.files_to_verify.lock().get(list).cloned();
        let histories = self.list_history.lock();
        if !histories.should_replay(list, index, entry.base, entry.change.matches_base(plan, entry.base)) {
            return false;
        }
        if entry.id.node != self.node || index > histories.verify_up_to(list) {
            return true;
        }

        // This node's own edit from before the load applies only if the file agrees with it.
        let Some((_, edit)) = entry.change.as_patterns() else { return false };
        file.is_some_and(|file| file.agrees_with(edit))
    }

    /// Prepares the translation of the edits of `list` from `index` on.
    pub(super) fn prepare_replay(&self, plan: &Plan, list: &str, index: u64) -> Replay {
        let keys = self.list_history.lock().ended_keys(list, index);
        match plan.list_from_file(list) {
            Some(list) if !keys.is_empty() => keys.replay(list.loaded()),
            _ => Replay::default(),
        }
    }

    /// Returns whether the journal would drop `change` as a duplicate, although the earlier `add` is no longer in
    /// force.
    pub(super) fn repeats_ended_edit(&self, plan: &Plan, change: &Change, base: u64) -> bool {
        let Some((list, edit @ PatternEdit::Add { version: None, entries })) = change.as_patterns() else {
            return false;
        };
        self.replica.look(|state, _| state.changes().skips(list, edit, base))
            && plan
                .list_from_file(list)
                .is_some_and(|list| !list.versions().missing(None, entries).is_empty())
    }

    pub(super) fn encode_list_history(&self) -> String {
        serde_json::to_string(&*self.list_history.lock()).unwrap_or_default()
    }
}
