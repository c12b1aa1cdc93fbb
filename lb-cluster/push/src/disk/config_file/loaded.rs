//! In-memory copies of the files that the running configuration has loaded. They show what was edited on the disk
//! since.

use super::super::tree::Tree;
use crate::merge::tls_files::TlsFile;
use crate::merge::{Content, Difference, TlsFiles, pem};
use haproxy_cfg_parser::file;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

/// Maximum total size of the copies. For a file without a copy, a rollback cannot undo manual edits, and a partial
/// reload (`lb cluster store`) reads it from the disk again.
const MAX_SIZE: u64 = 64 << 20;
/// Limit on the lines in a report of edits that were not loaded.
const MAX_REPORTED_LINES: usize = 10_000;

#[derive(Clone, Debug)]
pub struct LoadedFile {
    pub content: Arc<[u8]>,
    pub modified: Option<SystemTime>,
}

#[derive(Debug, Default)]
pub(super) struct Loaded {
    /// The copies, by path relative to the configuration's directory, or by absolute path for the other `-f` files.
    pub(super) files: BTreeMap<String, LoadedFile>,
    /// The names of the maps and ACL lists.
    pub(super) lists: BTreeSet<String>,
    pub(super) tls_files: TlsFiles,
}

impl Loaded {
    /// Reads `names` again.
    pub(super) fn update(&mut self, tree: &Tree, mut names: Vec<String>) {
        for name in &names {
            self.files.remove(name);
        }

        names.sort_unstable();
        names.dedup();
        // In case not all fit, read configuration files first, and then lists.
        names.sort_by_key(|name| (Reverse(name.starts_with('/')), Reverse(self.lists.contains(name))));

        let mut size: u64 = self.files.values().map(|file| file.content.len() as u64).sum();
        for name in names {
            let path = tree.path_of(&name);
            let Ok(metadata) = path.metadata() else { continue };
            if !metadata.is_file() || size + metadata.len() > MAX_SIZE {
                continue;
            }
            let Ok(content) = file::read(&path) else { continue };
            size += metadata.len();
            self.files
                .insert(name, LoadedFile { content: content.into(), modified: metadata.modified().ok() });
        }
    }

    /// Returns the loaded content of the file `name`, or `None` if there is no copy of it.
    pub(super) fn content(&self, name: &str) -> Option<Content> {
        self.files.get(name).map(|file| Some(file.content.to_vec()))
    }

    pub(super) fn by_path(&self, tree: &Tree) -> BTreeMap<PathBuf, LoadedFile> {
        self.files.iter().map(|(name, file)| (tree.path_of(name), file.clone())).collect()
    }

    /// Returns the TLS files that have other certificates or CRLs on the disk, each with the fingerprint of those.
    pub(super) fn unloaded_tls_files(&self, tree: &Tree) -> Vec<(&TlsFile, u64)> {
        let mut unloaded = Vec::new();
        for (name, loaded) in &self.files {
            let Some(tls_file) = self.tls_files.get(name) else { continue };
            let Ok(on_disk) = file::read(tree.path_of(name)) else { continue };
            let fingerprint = pem::fingerprint(&on_disk);
            if fingerprint != pem::fingerprint(&loaded.content) {
                unloaded.push((tls_file, fingerprint));
            }
        }
        unloaded
    }

    /// Returns how the lists on the disk differ from the loaded ones.
    pub(super) fn unloaded_edits(&self, tree: &Tree) -> Vec<(String, Difference)> {
        let mut remaining = MAX_REPORTED_LINES;
        let mut edits = Vec::new();
        for name in &self.lists {
            let Ok(on_disk) = file::read(tree.path_of(name)) else { continue };
            let Some(loaded) = self.files.get(name) else { continue };
            let edit = Difference::between(&loaded.content, &on_disk);
            let line_count = edit.lines().count();
            if !edit.is_empty() && line_count <= remaining {
                remaining -= line_count;
                edits.push((name.clone(), edit));
            }
        }
        edits
    }
}
