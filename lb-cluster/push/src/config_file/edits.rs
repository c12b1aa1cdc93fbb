//! Finds what other writers have done to this node's files.

use super::super::MAX_TEXT;
use super::ConfigFile;
use crate::merge::{Content, Difference, is_renewal, is_self_contained};
use crate::messages::config::CHUNK_SIZE;
use lb_core::admin::deploy::{Bundle, Files};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The lists that no version has, as lb first loaded them.
const BASES_FILE: &str = "config.bases";
/// Limit on the lines and certificates in [`LocalEdits`]. The rest stays on its node.
const MAX_REPORTED_SIZE: usize = 4 * CHUNK_SIZE;

/// Nodes exchange this type with postcard, so it cannot gain fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct LocalEdits {
    /// The names of the maps and ACL lists.
    pub(crate) lists: BTreeSet<String>,
    pub(crate) lines: Vec<(String, Difference)>,
    /// Later CRLs, and later certificates with their keys.
    pub(crate) renewals: Vec<(String, Vec<u8>)>,
    /// For nodes of 0.5: the lists that were written after they were loaded.
    pub(crate) rewritten: BTreeSet<String>,
    /// For nodes of 0.5: by list, the value of each key that commands have changed, or `None` if it is deleted.
    pub(crate) unwritten: BTreeMap<String, BTreeMap<String, Option<String>>>,
}

impl ConfigFile {
    /// Returns the files of the installed version, which are none before the first push.
    fn installed_files(&self) -> Files {
        let running = self.running.as_deref().filter(|_| self.mark().is_ok_and(|mark| mark.is_some()));
        running.and_then(|text| Bundle::decode(text).ok()).unwrap_or_default().without_origins().files
    }

    /// Returns the lists that the installed version lacks, as lb first loaded them.
    pub(super) fn first_seen(&self) -> Files {
        let (mut lists, installed) = (self.recorded_lists(), self.installed_files());
        lists.retain(|name, _| !installed.contains_key(name));
        lists
    }

    fn recorded_lists(&self) -> Files {
        postcard::from_bytes(&fs::read(self.data_dir.join(BASES_FILE)).unwrap_or_default())
            .unwrap_or_default()
    }

    /// Records the loaded lists that are new, and forgets those that are unused. A pushed list stays until the next
    /// version, because its own may be rolled back.
    pub(super) fn record_first_seen(&self) {
        let known = self.recorded_lists();
        if known.is_empty() && self.loaded.lists.is_empty() {
            return;
        }
        let installed = self.installed_files();
        let previous = self.mark().ok().flatten().and_then(|mark| self.archive().get(&mark.previous?.digest));
        let previous = previous.and_then(|text| Bundle::decode(&text).ok()).unwrap_or_default().files;
        let is_settled = |name: &String| installed.contains_key(name) && previous.contains_key(name);
        let lists = self.loaded.lists.iter().filter(|name| !is_settled(name)).filter_map(|name| {
            let content = known.get(name).cloned().or_else(|| self.loaded.content(name))?;
            (content.as_ref()?.len() <= MAX_TEXT).then(|| (name.clone(), content))
        });
        let lists = Files::from_iter(lists);
        if lists != known {
            // Without the record, a first push reports the lines that it removes.
            _ = self.write_atomic(BASES_FILE, &postcard::to_allocvec(&lists).unwrap_or_default());
        }
    }

    /// Returns the content of `name` from before the edits on this node.
    #[doc(hidden)]
    pub fn base(&self, name: &str) -> Content {
        let recorded = self.installed_files().remove(name).or_else(|| self.first_seen().remove(name));
        recorded.or_else(|| self.loaded.content(name)).flatten().filter(|content| content.len() <= MAX_TEXT)
    }

    /// Returns the list `name` as it was loaded, or nothing if it is unknown or too large.
    #[doc(hidden)]
    pub fn loaded_list(&self, name: &str) -> Option<Vec<u8>> {
        let content = self.loaded.content(name).flatten();
        content.filter(|text| self.loaded.lists.contains(name) && text.len() <= MAX_TEXT)
    }

    fn is_rewritten(&self, name: &str) -> bool {
        let modified = self.tree.path_of(name).metadata().and_then(|file| file.modified()).ok();
        self.loaded.files.get(name).is_some_and(|file| file.modified != modified)
    }

    /// Returns the encoded differences of the lists and certificates from their [bases](Self::base).
    #[doc(hidden)]
    pub fn local_edits(&self) -> Vec<u8> {
        let mut edits = LocalEdits { lists: self.loaded.lists.clone(), ..LocalEdits::default() };
        edits.rewritten.extend(self.loaded.lists.iter().filter(|name| self.is_rewritten(name)).cloned());
        let mut room = MAX_REPORTED_SIZE;
        let mut has_room = |size: usize| room.checked_sub(size).map(|rest| room = rest).is_some();
        for (name, base) in self.first_seen().into_iter().chain(self.installed_files()) {
            let (Some(base), Ok(Some(local))) = (base, self.local(&name)) else { continue };
            if base == local {
                continue;
            }
            if edits.lists.contains(&name) {
                let edit = Difference::between(&base, &local);
                if has_room(edit.added.iter().chain(&edit.removed).map(|line| line.len() + 4).sum()) {
                    edits.lines.push((name, edit));
                }
            } else if is_renewal(&local, &base) && is_self_contained(&local) && has_room(local.len()) {
                edits.renewals.push((name, local));
            }
        }
        postcard::to_allocvec(&edits).unwrap_or_default()
    }
}
