//! Decides which runtime edits of ACL and map files (*lists*) a node replays after a restart or reload. No I/O.
//!
//! An *edit* is a command such as `add acl`. It changes only memory, so the cluster stores it in the Raft log for
//! replay. But loading a rewritten file discards the edits of that file, and a later restart must not bring them back.
//!
//! Each edit has a *base*: the hash of the file on the node that proposed it. Comparing that with the loaded file is
//! not enough, because the nodes' files may differ, and a file may return to an earlier content. Each node therefore
//! records the [`Period`] of each file, which is the range of log indexes since it last loaded a rewritten one. For
//! example:
//!
//! | Log index | Event | Replayed after a restart |
//! |---|---|---|
//! | 10 | The node starts. | |
//! | 15 | `add acl` bans address A. | No, it precedes the period. |
//! | 20 | The operator rewrites the file and reloads. A new period begins. | |
//! | 25 | `add acl` bans address B. | Yes, whatever its base. |
//!
//! In two cases, a changed file continues the period:
//!
//! - This node has received edits of the list from a client (its *own* edits). That client, such as fail2ban, usually
//!   writes the same lines to the file. The file cannot have the edits that other nodes have received, so those stay.
//!   The own edits are *verified*: each stays only if the file agrees with it.
//! - The file is *installed* by `lb cluster push`, `store` or `rollback`. That discards only the edits of the keys that
//!   it changes, which [`EndedKeys`] records.

use super::ended_keys::EndedKeys;
use super::load_intent::LoadIntent;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Placeholder for [`Period::hash`] in the history of a list that only peers have loaded. It is the field's default.
const NEVER_LOADED: u64 = 0;

/// The part of the Raft log from one load of a rewritten file to the next. Stored as JSON, so keep the serialised
/// names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Period {
    /// The hash of the loaded content.
    hash: u64,
    /// Edits after this index are replayed whatever their base. `None` until a starting node has reached the leader.
    #[serde(rename = "since")]
    start_index: Option<u64>,
    /// Edits up to this index are never replayed. Those from here to `start_index` are replayed if their base matches.
    #[serde(rename = "ended")]
    discarded_up_to: u64,
    /// The last index at which the file on the disk was found to be newer than the loaded one.
    #[serde(rename = "written")]
    write_index: Option<u64>,
    /// The index of this node's last own edit.
    #[serde(rename = "last_own")]
    last_own_index: Option<u64>,
    /// Own edits up to this index are replayed only if the file agrees with them.
    #[serde(rename = "checked")]
    verify_up_to: u64,
    /// Whether there was an edit such as `clear` or `commit`, which cannot be verified key by key.
    #[serde(rename = "is_replaced")]
    has_bulk_edit: bool,
    /// The [`LoadedFile::hash`] and [`LoadedFile::former_hash`] of the content with which the period began.
    #[serde(rename = "first")]
    initial_hashes: Option<[u64; 2]>,
    /// The index at which an installation has last changed the content.
    #[serde(rename = "installed")]
    install_index: Option<u64>,
    /// The keys that installations have changed.
    #[serde(skip_serializing_if = "EndedKeys::is_empty")]
    keys: EndedKeys,
}

/// The load history of one list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct LoadHistory {
    current: Period,
    previous: Option<Period>,
    /// Whether `previous` ended with a push by lb 0.5, which starts a new period. The rollback of that push resumes it.
    #[serde(rename = "is_pushed")]
    may_resume_previous: bool,
    /// The modification time of the loaded file, or 0 if it is unknown.
    #[serde(rename = "stamp")]
    mtime: u64,
    /// Set from just before an installation writes the files until they are loaded, for recovery from a crash.
    #[serde(skip_serializing_if = "Option::is_none")]
    intent: Option<LoadIntent>,
    /// The peers' current periods, stored together with `intent` if this node is catching up on a missed installation.
    #[serde(rename = "offered", skip_serializing_if = "Vec::is_empty")]
    peer_periods: Vec<Period>,
}

/// The reason for loading the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LoadReason {
    Start,
    Reload,
    /// A push that was begun by lb 0.5, which writes the edits into the files.
    Push,
    /// The automatic rollback of a push, begun by lb 0.5.
    Rollback,
}

/// A pattern file, as a configuration has loaded it.
pub(super) struct LoadedFile {
    pub(super) name: String,
    pub(super) hash: u64,
    /// The hash as lb 0.3 and older compute it.
    pub(super) former_hash: u64,
    /// The modification time.
    pub(super) mtime: u64,
    /// Whether the file is being installed, and so changes on all nodes.
    pub(super) is_installed: bool,
}

/// A rewritten file against which this node's own edits must be verified.
pub(super) struct FileToVerify {
    pub(super) name: String,
    /// Whether the other nodes may load the same new content later. It is false for a push or rollback, which all
    /// nodes load together.
    pub(super) may_reach_others: bool,
}

/// The load history of each pattern file, by path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListHistory(BTreeMap<String, LoadHistory>);

impl Period {
    fn new(file: &LoadedFile, start_index: Option<u64>) -> Self {
        Self {
            hash: file.hash,
            start_index,
            initial_hashes: Some([file.hash, file.former_hash]),
            ..Self::default()
        }
    }
}

impl LoadHistory {
    /// Returns to the period before a push by lb 0.5, if `file` has that period's content. Returns whether it did.
    fn resume_previous(&mut self, file: &LoadedFile) -> bool {
        let may_resume_previous = std::mem::take(&mut self.may_resume_previous);
        let Some(previous) =
            self.previous.take_if(|previous| may_resume_previous && previous.hash == file.hash)
        else {
            return false;
        };
        self.current = previous;
        true
    }

    /// Records a load of `file` at log index `index`. `new_period` is the period that begins if the file has been
    /// rewritten. Returns the file if the old period continues instead, with own edits to verify.
    fn reload(
        &mut self,
        file: &LoadedFile,
        new_period: Period,
        index: u64,
        reason: LoadReason,
    ) -> Option<FileToVerify> {
        if reason == LoadReason::Rollback && self.resume_previous(file) {
            return None;
        }

        let old = self.current.clone();
        let is_changed = file.hash != old.hash;
        let is_rewritten = match reason {
            // At a start, a new modification time does not prove a rewrite, because a container gets fresh copies of
            // its files. Only a write that was observed before the restart counts.
            LoadReason::Start => old.write_index.is_some(),
            LoadReason::Reload | LoadReason::Push => file.mtime != self.mtime,
            LoadReason::Rollback => false,
        };
        if !is_changed && !is_rewritten {
            return None;
        }

        let is_known_content =
            !is_changed || self.previous.as_ref().is_some_and(|previous| previous.hash == file.hash);
        if is_changed {
            self.previous = Some(old.clone());
            self.may_resume_previous = reason == LoadReason::Push;
        }

        // Another node may have loaded the new content first, and proposed edits for it during this node's old period.
        // Those must be replayed, so a change of content discards outright only the edits from before that period.
        let old_start = old.start_index.unwrap_or(old.discarded_up_to);

        // If clients have sent edits to this node, continue the old period, and verify those edits against the file.
        if let Some(last_own_index) = old.last_own_index
            && !old.has_bulk_edit
            && !file.is_installed
        {
            self.current.hash = file.hash;
            self.current.write_index = None;
            self.current.verify_up_to = last_own_index;
            if is_changed {
                self.current.discarded_up_to = old_start.max(old.discarded_up_to);
            }
            let may_reach_others =
                !is_known_content && matches!(reason, LoadReason::Start | LoadReason::Reload);
            return Some(FileToVerify { name: file.name.clone(), may_reach_others });
        }

        // Otherwise begin a new period, and determine which earlier edits it discards.
        self.current = new_period;
        if is_changed {
            self.current.discarded_up_to = old.install_index.unwrap_or(old_start);
        } else if reason == LoadReason::Start
            && let Some(write_index) = old.write_index
        {
            // The same content was written before the restart, which discards the edits up to that write.
            self.current.start_index = Some(write_index);
            self.current.discarded_up_to = write_index;
        } else {
            // The same content was written and reloaded, which discards all edits so far.
            self.current.discarded_up_to = index;
        }
        None
    }
}

impl ListHistory {
    /// Decodes the records that peers have sent.
    pub(super) fn decode_all(records: &[String]) -> Vec<Self> {
        records.iter().filter_map(|record| serde_json::from_str(record).ok()).collect()
    }

    /// Records that `lists` were loaded at log index `index`. Returns those against which own edits must be verified.
    pub(super) fn load(
        &mut self,
        lists: impl Iterator<Item = LoadedFile>,
        index: u64,
        reason: LoadReason,
    ) -> Vec<FileToVerify> {
        let mut known = std::mem::take(&mut self.0);
        let mut to_verify = Vec::new();
        for file in lists {
            let new_period = Period::new(&file, (reason != LoadReason::Start).then_some(index));
            let mut history = match known.remove(&file.name) {
                Some(mut history) => {
                    if let Some(rewritten) = history.reload(&file, new_period, index, reason) {
                        to_verify.push(rewritten);
                    }
                    history
                }
                None => LoadHistory { current: new_period, ..LoadHistory::default() },
            };
            history.current.initial_hashes.get_or_insert([file.hash, file.former_hash]);
            history.mtime = file.mtime;
            self.0.insert(file.name, history);
        }
        to_verify
    }

    /// Continues the period of a `file` that is installed at `index`, so that [`Self::load`] finds it unchanged.
    ///
    /// Returns the record to which the caller adds the changed keys. Returns `None` if the edits in memory belong to no
    /// continuing period, because the list is new or has resumed its previous one. The caller must then replay them.
    pub(super) fn install(
        &mut self,
        file: &LoadedFile,
        index: u64,
        is_rollback: bool,
    ) -> Option<&mut EndedKeys> {
        let history = self.0.get_mut(&file.name)?;
        let is_resumed = is_rollback && history.resume_previous(file);
        history.may_resume_previous = false;
        if history.mtime != file.mtime {
            history.mtime = file.mtime;
            history.current.write_index = None;
        }
        let period = &mut history.current;
        if period.hash != file.hash {
            period.hash = file.hash;
            period.install_index = Some(index);
            period.start_index.get_or_insert(index);
        }
        if is_resumed { None } else { Some(&mut period.keys) }
    }

    /// Records an installation before it writes any file, so that [`Self::finish_install`] can complete it after a
    /// crash. The installation may add lists that only the `peers` have so far.
    pub(super) fn begin_load(&mut self, mut intents: BTreeMap<String, LoadIntent>, peers: &[Self]) {
        self.end_load();
        for (name, history) in &mut self.0 {
            history.intent = intents.remove(name);
        }
        for (name, peer_history) in peers.iter().flat_map(|peer| &peer.0) {
            self.0.entry(name.clone()).or_default().peer_periods.push(peer_history.current.clone());
        }
    }

    /// Forgets what [`Self::begin_load`] has recorded, including the lists that were never loaded.
    pub(super) fn end_load(&mut self) {
        self.0.retain(|_, history| history.current.hash != NEVER_LOADED);
        for history in self.0.values_mut() {
            history.intent = None;
            history.peer_periods.clear();
        }
    }

    /// Completes an installation of `file`, whose entries are `lines`, if a crash has interrupted it.
    pub(super) fn finish_install(&mut self, file: &LoadedFile, lines: &[(Arc<str>, Option<Arc<str>>)]) {
        let Some(history) = self.0.get_mut(&file.name) else { return };
        let intent = history.intent.take();
        let peer_periods = std::mem::take(&mut history.peer_periods);
        // A changed content shows that the installation had written the file before the crash.
        let is_installed = history.current.hash != file.hash;
        if self.adopt_one_of(file, peer_periods.iter(), is_installed) {
            return;
        }

        let Some(intent) = intent else { return };
        let Some(keys) = self.install(file, intent.index, intent.is_rollback) else { return };
        if is_installed {
            keys.add(intent.changed_keys(lines), intent.index);
        }
    }

    /// Copies the period of `file` from one of the `peers`, which have seen the installations that this node has
    /// missed. Returns whether one had it.
    pub(super) fn adopt(&mut self, file: &LoadedFile, peers: &[Self]) -> bool {
        let periods = peers.iter().filter_map(|peer| peer.0.get(&file.name)).map(|history| &history.current);
        self.adopt_one_of(file, periods, file.is_installed)
    }

    fn adopt_one_of<'a>(
        &mut self,
        file: &LoadedFile,
        periods: impl Iterator<Item = &'a Period>,
        is_installed: bool,
    ) -> bool {
        let usable = periods
            .filter(|period| period.start_index.is_some() && (is_installed || period.hash == file.hash));
        // Prefer a peer with the same content, and then the earliest period. A later one stems from a reload on that
        // peer alone.
        let Some(peer_period) = usable.min_by_key(|period| (period.hash != file.hash, period.start_index))
        else {
            return false;
        };

        let history = self.0.entry(file.name.clone()).or_default();
        let Period { last_own_index, verify_up_to, .. } = history.current;
        let install_index = peer_period.install_index.or(peer_period.start_index);
        history.current = Period {
            hash: file.hash,
            write_index: None,
            last_own_index,
            verify_up_to,
            install_index,
            ..peer_period.clone()
        };
        history.mtime = file.mtime;
        true
    }

    /// Returns the index at which the previous content was loaded, or `None` if `file` has the same content.
    pub(super) fn differs_since(&self, file: &LoadedFile) -> Option<u64> {
        let period = &self.0.get(&file.name)?.current;
        if period.hash == file.hash { None } else { period.install_index.or(period.start_index) }
    }

    /// Returns the ended keys of `list` that concern edits from `index` on.
    pub(super) fn ended_keys(&self, list: &str, index: u64) -> EndedKeys {
        self.0.get(list).map(|history| history.current.keys.since(index)).unwrap_or_default()
    }

    /// Records that the edit at `index` was applied to `list`. `is_per_key` is false for an edit such as `clear`.
    pub(super) fn record_edit(&mut self, list: &str, index: u64, is_own: bool, is_per_key: bool) {
        if let Some(LoadHistory { current, .. }) = self.0.get_mut(list) {
            if !is_per_key {
                current.has_bulk_edit = true;
            }
            if is_own {
                current.last_own_index = current.last_own_index.max(Some(index));
            }
        }
    }

    /// Returns the index up to which own edits of `list` must be verified against the file, or 0 if none must.
    pub(super) fn verify_up_to(&self, list: &str) -> u64 {
        self.0.get(list).map_or(0, |history| history.current.verify_up_to)
    }

    /// Records that the log had reached `index` when this node joined.
    pub(super) fn record_join(&mut self, index: u64) {
        for history in self.0.values_mut() {
            history.current.start_index.get_or_insert(index);
        }
    }

    /// Records the modification time that the file `list` has after the edit at `index`.
    pub(super) fn record_mtime(&mut self, list: &str, mtime: u64, index: u64) {
        if let Some(history) =
            self.0.get_mut(list).filter(|history| mtime > history.mtime && history.mtime != 0)
        {
            history.current.write_index = Some(index);
        }
    }

    /// Returns whether a load has discarded the edit of `list` at `index`.
    pub(super) fn has_ended(&self, list: &str, index: u64) -> bool {
        self.0.get(list).is_some_and(|history| index <= history.current.discarded_up_to)
    }

    /// Returns whether the edit of `list` at `index` belongs to the current period. `matches_loaded` is whether its
    /// `base` is the hash of the loaded file.
    pub(super) fn should_replay(&self, list: &str, index: u64, base: u64, matches_loaded: bool) -> bool {
        let Some(LoadHistory { current, .. }) = self.0.get(list) else { return matches_loaded };
        // After an installation, the loaded content is no longer the one with which the period began.
        let matches_initial = match current.install_index {
            Some(_) => current.initial_hashes.is_some_and(|hashes| hashes.contains(&base)),
            None => matches_loaded,
        };
        let is_after_start = current.start_index.is_some_and(|start_index| index > start_index);
        index > current.discarded_up_to && (matches_initial || is_after_start)
    }

    /// Returns whether the edit of `list` at `index` has stayed in force through the installation of the content
    /// `hash`.
    pub(super) fn has_survived_install(&self, list: &str, hash: u64, index: u64, base: u64) -> bool {
        let Some(LoadHistory { current, .. }) = self.0.get(list) else { return false };
        let precedes_install = current.install_index.is_some_and(|install_index| index <= install_index);
        current.hash == hash && precedes_install && self.should_replay(list, index, base, false)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use LoadReason::*;

    // In these tests, contents and modification times are numbered 1, 2, 3 and so on. Loads happen at the log indexes
    // 10, 20, 30 and 40, and the edits in question lie around those.

    fn file(hash: u64, mtime: u64) -> impl Iterator<Item = LoadedFile> {
        [LoadedFile { name: "l".into(), hash, former_hash: hash, mtime, is_installed: false }].into_iter()
    }

    #[test]
    fn a_node_that_receives_commands_ends_only_its_own() {
        for (hash, reason) in [(1, LoadReason::Reload), (2, LoadReason::Reload), (2, Start)] {
            let mut histories = after(&[(1, 1, 10, Start)]);
            histories.record_edit("l", 12, true, true);
            assert_eq!(histories.load(file(hash, 2), 20, reason).len(), 1);
            assert!(
                histories.verify_up_to("l") == 12
                    && !histories.has_ended("l", 11)
                    && histories.should_replay("l", 11, 1, false)
            );
        }
    }

    /// A node that started at index 10 with content 1, and installed content 2 at index 20.
    fn after_a_version() -> ListHistory {
        let mut histories = after(&[(1, 1, 10, Start)]);
        assert!(file(2, 2).all(|file| histories.install(&file, 20, false).is_some()));
        histories
    }

    #[test]
    fn edits_outlast_a_version_and_a_restart_but_not_a_rewrite() {
        let mut histories = after_a_version();
        histories.load(file(2, 3), 0, Start);
        assert!(histories.should_replay("l", 5, 1, false) && histories.should_replay("l", 15, 1, false));
        assert!(!histories.should_replay("l", 5, 2, true), "that edit was not in force");
        histories.load(file(1, 4), 30, Reload);
        assert!(!histories.should_replay("l", 15, 1, true));
    }

    #[test]
    fn edits_outlast_a_crash_during_a_version() {
        let mut histories = after(&[(1, 1, 10, Start)]);
        histories.begin_load([("l".to_owned(), LoadIntent::default())].into(), &[]);
        // An operator's reload may come before the version's.
        histories.load(file(1, 1), 20, Reload);
        let mut histories: ListHistory =
            serde_json::from_slice(&serde_json::to_vec(&histories).unwrap()).unwrap();

        // The second content is a rewrite.
        for (hash, is_kept) in [(2, true), (3, false)] {
            for loaded in file(hash, hash) {
                histories.finish_install(&loaded, &[]);
            }
            histories.load(file(hash, hash), 0, Start);
            assert_eq!(histories.should_replay("l", 15, 1, false), is_kept);
        }
    }

    /// Begins to catch up with a peer that has content 2, crashes, and starts with the content `hash`.
    fn crash_while_catching_up(mut histories: ListHistory, hash: u64) -> ListHistory {
        histories.begin_load([("l".to_owned(), LoadIntent::default())].into(), &[after_a_version()]);
        let mut histories: ListHistory =
            serde_json::from_slice(&serde_json::to_vec(&histories).unwrap()).unwrap();
        for loaded in file(hash, 1) {
            histories.finish_install(&loaded, &[]);
        }
        histories.end_load();
        histories.load(file(hash, 1), 0, Start);
        histories.record_join(40);
        histories
    }

    #[test]
    fn edits_outlast_a_crash_while_catching_up() {
        // The node has lacked the list, or has had another content, or the peer's.
        for before in [after(&[]), after(&[(7, 1, 30, Start)]), after(&[(2, 1, 30, Start)])] {
            assert!(crash_while_catching_up(before, 2).should_replay("l", 15, 1, false));
        }
    }

    #[test]
    fn a_version_that_was_never_written_changes_nothing() {
        let before = after(&[(7, 1, 30, Start)]);
        assert_eq!(crash_while_catching_up(before.clone(), 7), before);

        let mut histories = ListHistory::default();
        histories.begin_load(BTreeMap::new(), &[after_a_version()]);
        histories.end_load();
        assert_eq!(histories, ListHistory::default());
    }

    #[test]
    fn a_new_node_gets_the_edits_of_earlier_contents() {
        let mut histories = after(&[(2, 1, 30, Start)]);
        assert!(!histories.should_replay("l", 15, 1, false));
        assert!(file(2, 1).all(|file| histories.adopt(&file, &[after_a_version()])));
        assert!(histories.should_replay("l", 15, 1, false));
    }

    /// Returns the history of the list `l` after `loads`, each of which is `(hash, mtime, log index, reason)`.
    fn after(loads: &[(u64, u64, u64, LoadReason)]) -> ListHistory {
        let mut histories = ListHistory::default();
        for (hash, mtime, index, reason) in loads {
            histories.load(file(*hash, *mtime), *index, *reason);
            histories.record_join(*index);
        }
        histories
    }

    #[test]
    fn edits_of_another_content_apply_until_the_own_file_changes() {
        assert!(after(&[(1, 1, 10, Start), (1, 2, 30, Start)]).should_replay("l", 20, 2, false));
        assert!(!after(&[(1, 1, 10, Start), (3, 2, 30, Start)]).should_replay("l", 20, 2, false));
        assert!(
            after(&[(1, 1, 10, Start), (3, 2, 30, Push), (1, 3, 40, Rollback)])
                .should_replay("l", 20, 2, false)
        );
    }

    #[test]
    fn a_content_that_returns_does_not_revive_its_edits() {
        assert!(after(&[(1, 1, 10, Start), (2, 2, 30, Reload), (1, 3, 40, Start)]).has_ended("l", 20));
        assert!(after(&[(1, 1, 10, Start), (1, 2, 30, Reload)]).has_ended("l", 20));
        assert!(!after(&[(1, 1, 10, Start), (2, 2, 30, Reload)]).has_ended("l", 20));
        let mut histories = after(&[(1, 1, 10, Start)]);
        histories.record_mtime("l", 2, 20);
        histories.load(file(1, 3), 0, Start);
        assert!(histories.has_ended("l", 20) && !histories.has_ended("l", 21));
    }
}
