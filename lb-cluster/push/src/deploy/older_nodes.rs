//! Preserves the runtime edits ("commands") of lists, such as banned addresses, while a cluster has nodes of 0.5 or
//! older.
//!
//! Such a node discards all commands of a list whose file changes, so a version must include them as lines of the file.
//! Commands are runtime API calls such as `add acl`, which change a list (an ACL or map file) only in memory.

use crate::Files;
use crate::deploy::push::{Download, download_from_voters};
use crate::disk::config_file::LocalEdits;
use crate::merge::commands::Commands;
use crate::merge::version::VersionFiles;
use crate::merge::{Difference, Lists};
use crate::messages::config::{CHUNK_SIZE, ConfigRequest};
use crate::names::NameIndex;
use lb_proxy::change::PatternEdit;
use lb_proxy::change::deploy::{Bundle, DeployError};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Limit on the commands in a report.
const MAX_REPORTED_SIZE: usize = 3 * CHUNK_SIZE;

impl Files {
    /// Returns the runtime edits of `lists` that went through the Raft log. This excludes the edits that only this node
    /// has, which come from rules such as `http-request set-map` and from `@local` commands.
    fn replicated_commands(&self, lists: &BTreeSet<String>) -> BTreeMap<String, Commands> {
        let Some(replica) = self.replica() else { return BTreeMap::new() };
        let names = NameIndex::new(lists);
        let journal = replica.look(|state, _| state.changes().after(0));

        let mut by_list = self.live_commands(lists);
        for (name, commands) in &mut by_list {
            let mut keys: HashSet<&String> = HashSet::new();
            let mut was_cleared = false;
            let edits = journal.iter().filter_map(|(_, entry)| entry.change.as_patterns());
            for (_, edit) in edits.filter(|(list, _)| names.find(list) == Some(name)) {
                keys.extend(crate::deploy::lists::keys_of(edit));
                was_cleared |= matches!(edit, PatternEdit::Clear { .. } | PatternEdit::Commit { .. });
            }
            // `clear` and `commit` delete keys without naming them.
            commands.by_key.retain(|key, values| keys.contains(key) || (was_cleared && values.is_empty()));
        }
        by_list
    }

    /// Writes the commands into the lists that `version` changes, if a voter would lose them.
    pub(crate) async fn write_commands_for_older_nodes(
        &self,
        version: &mut VersionFiles,
        running: &VersionFiles,
        lists: &Lists,
    ) {
        let mut by_list = self.replicated_commands(&lists.names);
        by_list.retain(|name, _| version.text(name) != running.text(name));
        if by_list.is_empty() {
            return;
        }

        // Probe for older nodes, which refuse this request. Newer nodes send no data, because the offset is past
        // the end.
        let downloads = download_from_voters(self, |_| ConfigRequest::ListHistory(usize::MAX)).await;
        if downloads.iter().all(|(_, download)| *download != Download::Unsupported) {
            return;
        }

        for (name, commands) in by_list {
            let base = self.base(running, &name).await;
            if let Some(kind) = lists.kind(&name)
                && let Some(base) = base
                && let Some(text) = version.text(&name)
                && base != text
            {
                let edit =
                    commands.edit_for(text, kind).without_keys_of(&Difference::between(&base, text), kind);
                let content = edit.apply(text);
                version.apply_foreign_change(&name, Some(content), true);
            }
        }
    }

    /// Returns the edits of this node's files for a peer that builds a version. Adds the runtime edits, because a peer
    /// that runs lb 0.5 writes them into the version's lists.
    pub(crate) async fn report_edits(&self) -> Result<LocalEdits, DeployError> {
        let mut edits = self.local_edits().await?;
        let mut remaining = MAX_REPORTED_SIZE;
        for (name, commands) in self.replicated_commands(&edits.lists) {
            let Some(rest) = remaining.checked_sub(commands.size()) else { continue };
            remaining = rest;

            // The format has only the first value of each key, or `None` for a deleted key.
            let mut first_values = BTreeMap::new();
            for (key, values) in commands.by_key {
                first_values.insert(key, values.first().map(|value| value.clone().unwrap_or_default()));
            }
            edits.unwritten.insert(name, first_values);
        }
        Ok(edits)
    }

    /// Returns the name of a file that would lose a runtime edit or a stored change if the encoded version `text` were
    /// installed. Nodes older than lb 0.5 build their versions without merging such changes.
    pub(crate) async fn find_lost_change(&self, text: &[u8]) -> Option<String> {
        let pushed = Bundle::decode(text).ok()?.without_origins().files;
        let running = VersionFiles::from_files(self.running_bundle().await.ok()?.files);
        let lists = self.classify_lists(self.local_edits().await.ok()?.lists);

        for (name, commands) in self.replicated_commands(&lists.names) {
            let Some(base) = self.base(&running, &name).await else { continue };
            let Some(kind) = lists.kind(&name) else { continue };
            let Some(Some(new)) = pushed.get(&name) else { continue };
            if base == *new {
                continue;
            }
            let lost = commands.edit_for(new, kind).without_keys_of(&Difference::between(&base, new), kind);
            if !lost.is_empty() {
                return Some(name);
            }
        }
        running.find_lost_change(pushed, &lists, &self.loaded_tls_files().await.ok()?)
    }
}
