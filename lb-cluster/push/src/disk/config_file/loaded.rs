//! In-memory copies of the files that the running configuration has loaded. They show what was edited on the disk
//! since, and let a version be loaded without those edits.

use super::super::tree::Tree;
use super::Load;
use crate::MAX_TEXT;
use crate::merge::commands::Commands;
use crate::merge::{Blob, CONFIG, FileTree, List, Lists, TlsFiles};
use haproxy_cfg_parser::file;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum total size of the copies. A file without a copy is always read from the disk.
pub const MAX_LOADED_SIZE: u64 = 64 << 20;

#[derive(Clone, Debug)]
pub struct LoadedFile {
    pub content: Blob,
    pub modified: Option<SystemTime>,
}

/// The files as a load has read them, by absolute path.
pub type FilesRead = BTreeMap<PathBuf, LoadedFile>;

/// A file's path, content and modification time. Processes of different releases exchange it with postcard, so it cannot
/// change.
type EncodedFile<'a> = (&'a [u8], &'a [u8], Option<SystemTime>);

pub fn encode_files(files: &FilesRead) -> io::Result<Vec<u8>> {
    let mut encoded: Vec<EncodedFile<'_>> = Vec::new();
    for (path, file) in files {
        // serde cannot encode an earlier time.
        let modified = file.modified.filter(|time| *time >= UNIX_EPOCH);
        encoded.push((path.as_os_str().as_bytes(), &file.content[..], modified));
    }
    postcard::to_allocvec(&encoded).map_err(io::Error::other)
}

pub fn decode_files(bytes: &[u8]) -> io::Result<FilesRead> {
    let encoded: Vec<EncodedFile<'_>> = postcard::from_bytes(bytes).map_err(io::Error::other)?;
    let mut files = FilesRead::new();
    for (path, content, modified) in encoded {
        let file = LoadedFile { content: content.to_vec().into(), modified };
        files.insert(PathBuf::from(OsStr::from_bytes(path)), file);
    }
    Ok(files)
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
    /// The lists whose copies have entries that no load has read. The next version loads them.
    pub(super) amended: BTreeSet<String>,
}

impl Loaded {
    pub(super) fn new(tree: &Tree, usage: Usage, read: &FilesRead) -> Self {
        let names = usage.sources.iter().chain(&usage.files).cloned().chain([CONFIG.to_owned()]).collect();
        let mut loaded = Self { usage, ..Self::default() };
        loaded.update(tree, names, read);
        loaded
    }

    /// Replaces the copies of `names` with what a load has `read`. The files that it has not read come from the disk.
    pub(super) fn update(&mut self, tree: &Tree, mut names: Vec<String>, read: &FilesRead) {
        for name in &names {
            self.files.remove(name);
            self.amended.remove(name);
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
                (tree.path_of(&name), MAX_LOADED_SIZE)
            };
            let room = max_size.saturating_sub(size);
            let Some(file) = read.get(&path).cloned().or_else(|| read_from_disk(&path, room)) else {
                continue;
            };
            let length = file.content.len() as u64;
            // A pipe cannot be compared with its copy later.
            if length <= room && path.is_file() {
                size += length;
                self.files.insert(name, file);
            }
        }
    }

    /// Gives the copy of the list `name` those of the `entries` that its file `on_disk` has too.
    pub(super) fn add_entries(&mut self, name: &str, on_disk: &Blob, entries: &Commands) {
        let Some(kind) = self.usage.lists.kind(name) else { return };
        let Some(file) = self.files.get_mut(name) else { return };
        let Some((loaded, edited)) = List::parse(&file.content, kind).zip(List::parse(on_disk, kind)) else {
            return;
        };

        let edited_entries = edited.entries();
        let mut keys = loaded.changed_keys(&edited);
        keys.names.retain(|key| entries.agrees(key, &edited_entries) == Some(true));
        keys.has_order = false;
        if !keys.is_empty() {
            file.content = loaded.with_keys_of(&edited, &keys);
            self.amended.insert(name.to_owned());
        }
    }

    /// Records the files whose edits on the disk `load` has left out.
    pub(super) fn retain(&mut self, load: &Load) {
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

/// Returns `None` unless `path` is a readable, regular file of at most `max_size` bytes.
fn read_from_disk(path: &Path, max_size: u64) -> Option<LoadedFile> {
    let metadata =
        path.metadata().ok().filter(|metadata| metadata.is_file() && metadata.len() <= max_size)?;
    Some(LoadedFile { content: file::read(path).ok()?.into(), modified: metadata.modified().ok() })
}
