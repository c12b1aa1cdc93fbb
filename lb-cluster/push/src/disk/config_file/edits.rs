//! Finds the changes that people and other programs have made to this node's files, by comparing each file with its
//! *base*: its content in the installed version, or else as lb first loaded it.
//!
//! The node that receives a push collects these changes, so that the push can keep an address that fail2ban has banned
//! or a certificate that certbot has renewed. A *list* is an ACL or map file.

use super::ConfigFile;
use crate::MAX_TEXT;
use crate::merge::renewal::is_portable_renewal;
use crate::merge::{Content, Difference, TlsRole};
use crate::messages::config::CHUNK_SIZE;
use lb_proxy::change::deploy::{Bundle, Files};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;

/// The file that holds the bases of the lists, CA files and CRLs that have never been pushed.
const BASES_FILE: &str = "config.bases";
/// Maximum size in bytes of the lines and certificates in [`LocalEdits`]. Further edits are not reported.
const MAX_REPORTED_SIZE: usize = 4 * CHUNK_SIZE;
/// Upper bound on the bytes that the encoding adds to a line.
const LINE_OVERHEAD: usize = 4;

/// A node's report of the changes to its files. Nodes exchange it with postcard, so it cannot gain fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct LocalEdits {
    /// The names of the maps and ACL lists.
    pub(crate) lists: BTreeSet<String>,
    /// The added and removed lines of each edited list.
    pub(crate) lines: Vec<(String, Difference)>,
    /// Renewed CRLs, and renewed certificates with their keys, by file name.
    pub(crate) renewals: Vec<(String, Vec<u8>)>,
    /// The lengths of two empty collections, without which lb 0.7 cannot decode the report.
    #[serde(skip_deserializing)]
    padding: [u8; 2],
}

impl ConfigFile {
    /// Returns the files of the installed version, which are none before the first push.
    fn installed_files(&self) -> Files {
        let Ok(Some(_)) = self.install_record() else { return Files::new() };
        self.running_bundle().unwrap_or_default().without_origins().files
    }

    /// Returns the files of the version that preceded the installed one.
    fn previous_files(&self) -> Option<Files> {
        let Ok(Some(install_record)) = self.install_record() else { return None };
        let text = self.archive().get(&install_record.previous?.digest)?;
        Some(Bundle::decode(&text).ok()?.files)
    }

    /// Returns the lists, CA files and CRLs that the installed version lacks, as lb first loaded them.
    pub(super) fn unpushed_bases(&self) -> Files {
        let mut lists = self.read_bases();
        let installed = self.installed_files();
        lists.retain(|name, _| !installed.contains_key(name));
        lists
    }

    fn read_bases(&self) -> Files {
        postcard::from_bytes(&fs::read(self.data_dir.join(BASES_FILE)).unwrap_or_default())
            .unwrap_or_default()
    }

    /// Records the bases of newly loaded lists, CA files and CRLs in `BASES_FILE`, and drops those that are no
    /// longer used. These files decide who is admitted, so their first push must not undo an edit either.
    pub(super) fn record_bases(&self) {
        let known = self.read_bases();
        let verifies_peers =
            |name: &&String| self.loaded.tls_files.role(name).is_some_and(TlsRole::verifies_peers);
        let names: Vec<&String> =
            self.loaded.files.keys().filter(verifies_peers).chain(&self.loaded.lists).collect();
        if known.is_empty() && names.is_empty() {
            return;
        }

        let installed = self.installed_files();
        let previous = self.previous_files().unwrap_or_default();
        let mut lists = Files::new();
        for name in names {
            // A pushed list has its base in the installed version. The recorded base is still needed while the previous
            // version lacks the list, because a rollback may return to that version.
            if installed.contains_key(name) && previous.contains_key(name) {
                continue;
            }
            let base = known.get(name).cloned().or_else(|| self.loaded.content(name));
            if let Some(Some(text)) = base
                && text.len() <= MAX_TEXT
            {
                lists.insert(name.clone(), Some(text));
            }
        }

        if lists != known {
            // A failure is tolerable. The list's first push then cannot keep local edits, but reports the removed
            // lines.
            _ = self.write_atomic(BASES_FILE, &postcard::to_allocvec(&lists).unwrap_or_default());
        }
    }

    /// Returns the content of `name` from before the edits on this node.
    pub fn base(&self, name: &str) -> Content {
        let content = self
            .installed_files()
            .remove(name)
            .or_else(|| self.unpushed_bases().remove(name))
            .or_else(|| self.loaded.content(name))?;
        content.filter(|text| text.len() <= MAX_TEXT)
    }

    /// Returns the list `name` as it was loaded, or nothing if it is unknown or too large.
    pub fn loaded_list(&self, name: &str) -> Option<Vec<u8>> {
        if !self.loaded.lists.contains(name) {
            return None;
        }
        self.loaded.content(name)?.filter(|text| text.len() <= MAX_TEXT)
    }

    /// Returns the encoded differences of the lists and certificates from their [bases](Self::base).
    pub fn local_edits(&self) -> Vec<u8> {
        let mut edits = LocalEdits { lists: self.loaded.lists.clone(), ..LocalEdits::default() };
        let mut remaining = MAX_REPORTED_SIZE;
        for (name, base) in self.unpushed_bases().into_iter().chain(self.installed_files()) {
            let Some(base) = base else { continue };
            let Ok(Some(local)) = self.read_from_disk(&name) else { continue };
            if base == local {
                continue;
            }

            if edits.lists.contains(&name) {
                let edit = Difference::between(&base, &local);
                let size: usize = edit.lines().map(|line| line.len() + LINE_OVERHEAD).sum();
                if size <= remaining {
                    remaining -= size;
                    edits.lines.push((name, edit));
                }
            } else if is_portable_renewal(&local, &base, self.loaded.tls_files.role(&name))
                && local.len() <= remaining
            {
                remaining -= local.len();
                edits.renewals.push((name, local));
            }
        }
        postcard::to_allocvec(&edits).unwrap_or_default()
    }
}
