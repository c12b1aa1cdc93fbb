//! In-memory copies of the files that the running configuration has loaded. They show what was edited on the disk
//! since, and let a version be loaded without those edits.

use super::super::tree::Tree;
use super::Load;
use crate::MAX_TEXT;
use crate::merge::{Blob, CONFIG, FileTree, Lists, TlsFiles};
use haproxy_cfg_parser::file;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

/// Maximum total size of the copies. A file without a copy is always read from the disk.
const MAX_SIZE: u64 = 64 << 20;

#[derive(Clone, Debug)]
pub struct LoadedFile {
    pub content: Blob,
    pub modified: Option<SystemTime>,
}

/// The files that a configuration has read, besides the first `-f` file.
#[derive(Debug, Default)]
pub struct Usage {
    /// The further `-f` files. Those outside the configuration's directory have their absolute paths as names, and belong
    /// to no version.
    pub sources: BTreeSet<String>,
    /// All other files that may leave this node. Those with its own state, such as a `server-state-file`, may not.
    pub files: Vec<String>,
    pub lists: Lists,
    pub tls_files: TlsFiles,
}

#[derive(Debug, Default)]
pub(super) struct Loaded {
    pub(super) files: BTreeMap<String, LoadedFile>,
    pub(super) usage: Usage,
}

impl Loaded {
    pub(super) fn read(tree: &Tree, usage: Usage) -> Self {
        let names = usage.sources.iter().chain(&usage.files).cloned().chain([CONFIG.to_owned()]).collect();
        let mut loaded = Self { files: BTreeMap::new(), usage };
        loaded.update(tree, names);
        loaded
    }

    /// Reads `names` again.
    pub(super) fn update(&mut self, tree: &Tree, mut names: Vec<String>) {
        for name in &names {
            self.files.remove(name);
        }

        names.sort_unstable();
        names.dedup();
        // In case not all fit, read configuration files first, and then lists.
        names.sort_by_key(|name| {
            (Reverse(self.is_config(name)), Reverse(self.usage.lists.kind(name).is_some()))
        });

        let mut size: u64 = self.files.values().map(|file| file.content.len() as u64).sum();
        for name in names {
            let (path, max_size) = if name == CONFIG {
                (tree.path.clone(), MAX_TEXT as u64)
            } else {
                (tree.path_of(&name), MAX_SIZE)
            };
            let Ok(metadata) = path.metadata() else { continue };
            if !metadata.is_file() || size + metadata.len() > max_size {
                continue;
            }
            let Ok(content) = file::read(&path) else { continue };
            size += metadata.len();
            self.files
                .insert(name, LoadedFile { content: content.into(), modified: metadata.modified().ok() });
        }
    }

    /// Records the files that `load` has taken from memory.
    pub(super) fn retain(&mut self, load: &Load) {
        for (name, file) in &mut self.files {
            if let Some(pinned) = load.pinned.get(name) {
                file.clone_from(pinned);
            }
        }
        self.files.extend(load.retained.clone());
    }

    /// Returns the loaded files that can belong to a version.
    pub(super) fn tree(&self) -> FileTree {
        let files = self.files.iter().filter(|(name, _)| !name.starts_with('/'));
        files.map(|(name, file)| (name.clone(), file.content.clone())).collect()
    }

    pub(super) fn is_config(&self, name: &str) -> bool {
        name == CONFIG || self.usage.sources.contains(name)
    }
}
