//! A node's configuration and its files, as the privileged process manages them.
//!
//! This file tracks which version is installed, and what is loaded. `edits` finds what was changed on the node,
//! `original` makes the nodes agree on version 0, `compose` builds the next version, and `installation` writes one or
//! undoes that.

mod compose;
mod edits;
mod installation;
mod loaded;
mod original;
mod replacement;

pub(crate) use compose::{Action, Upload, VersionRef};
pub use compose::{Composed, Refusal, Request, Situation, TlsWrite};
pub use edits::Edits;
pub(crate) use edits::NodeCommands;
pub use installation::{InstallOptions, Load, Participation, Plan};
pub use loaded::{FilesRead, LoadedFile, MAX_LOADED_SIZE, Usage, decode_files, encode_files};

use super::archive::{Archive, ArchiveError};
use super::import;
use super::record::{Record, UNNAMED_SITE};
use super::tree::{Tree, path_error, read, read_up_to, write_private};
use crate::change::node::NodeFiles;
use crate::deploy::step::{FileStatus, InstallRecord};
use crate::document::Document;
use crate::merge::commands::CommandsByList;
use crate::merge::{Blob, CONFIG, FileTree, TlsFiles, set};
use crate::messages::config::Digest;
use crate::names::NameIndex;
use lb_proxy::change::deploy::{Bundle, Files};
use loaded::Loaded;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Name of the file in the data directory that records which version was installed.
const INSTALL_RECORD_FILE: &str = "config.mark";
/// The history and the running trial of a node without a cluster.
const STATE_FILE: &str = "config.state";
const DAMAGED_STATE_FILE: &str = "config.state.damaged";
/// No request of the worker is larger, so lb has never written a larger state.
const MAX_STATE_SIZE: usize = 4 * crate::MAX_TEXT;

#[derive(Debug)]
pub struct ConfigFile {
    tree: Tree,
    data_dir: PathBuf,
    archive: Archive,
    loaded: Loaded,
    /// The contents of the edits that were reported last, which the receiver of a change may fetch.
    reported: RefCell<Vec<Blob>>,
    /// The files in which [`Self::adopt_edits`] has found this node to be ahead of the version with that digest.
    adopted: RefCell<Option<(Digest, Vec<String>)>>,
}

/// What `lb cluster push` needs in order to decide which files it sends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The name of this site's record in a checkout. `None` before the first version.
    pub site: Option<String>,
    /// See [`directory_id`].
    pub directory_id: Option<String>,
    /// The `-f` arguments.
    pub sources: Vec<PathBuf>,
    /// The files that the running configuration has loaded.
    pub loaded: BTreeSet<String>,
    /// The files of the installed version.
    pub versioned: BTreeSet<String>,
    /// The digest of the running `cluster` section, if that comes from the hidden file beside the configuration.
    pub kept_section: Option<Digest>,
    pub(crate) lists: BTreeSet<String>,
    pub(crate) tls_files: TlsFiles,
}

/// Identifies a directory among those of all machines. Its path would not, because the nodes usually have the same.
pub fn directory_id(directory: &Path) -> Option<String> {
    use std::os::unix::fs::MetadataExt;
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let metadata = directory.metadata().ok()?;
    Some(format!("{}:{}:{}", boot.trim(), metadata.dev(), metadata.ino()))
}

impl ConfigFile {
    /// Creates the handle, for [`Self::record_load`]. Both paths are made absolute, so that they survive a `chdir`.
    pub fn new(path: &Path, data_dir: &Path) -> Self {
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let archive = Archive::new(&data_dir);
        let file = Self {
            tree: Tree::new(path),
            data_dir,
            archive,
            loaded: Loaded::default(),
            reported: RefCell::default(),
            adopted: RefCell::default(),
        };
        // After a failure, the next start tries again.
        _ = file.complete_installation();
        file
    }

    /// Records that the files of `usage` have just been loaded, with the contents that the load has `read`. `load` is
    /// set for a version.
    pub fn record_load(&mut self, mut usage: Usage, read: &FilesRead, load: Option<&Load>) {
        // A list that is out of use for a while must still merge by key.
        usage.lists.add_missing(self.installed_document().map(|document| document.lists).unwrap_or_default());
        self.loaded = Loaded::new(&self.tree, usage, read);
        if let Some(load) = load {
            self.loaded.retain(load);
        }
        if !self.archive.has_original() {
            // Without the file, no change can be stored either, and reports that.
            _ = self.save_original();
        }
    }

    /// Records that only the changed files of `load` were loaded again.
    pub fn record_refresh(&mut self, read: &FilesRead, load: &Load) {
        self.loaded.update(&self.tree, load.changed.clone(), read);
        self.loaded.retain(load);
    }

    /// Records that commands have given the running `lists` entries that their files on the disk have too.
    pub fn record_entries(&mut self, lists: &CommandsByList) -> Result<(), String> {
        let names = NameIndex::new(self.loaded.usage.lists.names());
        for (list, entries) in lists {
            if let Some(name) = names.find(list).filter(|name| self.loaded.files.contains_key(*name))
                && let Some(on_disk) = self.read_from_disk(name)?
            {
                self.loaded.add_entries(name, &on_disk, entries);
            }
        }
        Ok(())
    }

    /// Records that `text` was loaded instead of the configuration on the disk.
    pub fn set_running(&mut self, text: Vec<u8>) {
        self.loaded.files.insert(CONFIG.to_owned(), LoadedFile { content: text.into(), modified: None });
    }

    fn save_original(&self) -> Result<(), String> {
        let record = self.install_record()?;
        // Releases up to 0.3 had no archive, and later ones may have removed the installed version from it.
        let on_disk = Blob::from(self.tree.read(self.tree.manifest()).unwrap_or_default().encode());
        let is_installed = record.as_ref().is_some_and(|record| record.digest == *on_disk.digest());
        if is_installed {
            self.archive.add(&on_disk)?;
        }

        let number = record.as_ref().map_or(0, |record| record.number);
        let installed = record.and_then(|record| self.archive.document(&record.digest).ok());
        self.record_in_directory(UNNAMED_SITE, number, &installed.clone().unwrap_or_default());

        let original =
            import::original(&self.archive, &self.data_dir, &self.loaded.tree(), installed.as_ref());
        self.archive.save_original(original)
    }

    /// Records in the configuration's directory that it has version `number` of `site`. A witness's site is empty.
    fn record_in_directory(&self, site: &str, number: u64, version: &Document) {
        if !site.is_empty() {
            // After a failure, a copy of the directory counts as older, or as a fresh clone.
            _ = Record::of_installed(number, version).write(self.tree.directory(), site);
        }
    }

    /// Returns the files that a load takes from memory, by path. For a refresh, those are all that `load` does not change.
    pub fn retained(&self, load: &Load, is_refresh: bool) -> BTreeMap<PathBuf, LoadedFile> {
        let unchanged =
            self.loaded.files.iter().filter(|(name, _)| is_refresh && !load.changed.contains(name));
        let files = unchanged.chain(&load.pinned).chain(&load.retained);
        files.map(|(name, file)| (self.path_of(name), file.clone())).collect()
    }

    fn path_of(&self, name: &str) -> PathBuf {
        if name == CONFIG { self.tree.path.clone() } else { self.tree.path_of(name) }
    }

    /// Returns the name of a file for a message.
    fn label(&self, name: &str) -> String {
        match lb_proxy::change::deploy::outside_path(name) {
            _ if name == CONFIG => {
                self.tree.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
            }
            Some(path) => path.to_owned(),
            None => name.to_owned(),
        }
    }

    pub fn inventory(&self) -> Result<Inventory, ArchiveError> {
        let document = self.installed_document()?;
        let versioned = document.files.iter().filter(|(_, digest)| digest.is_some());
        Ok(Inventory {
            directory_id: directory_id(self.tree.directory()),
            sources: Vec::new(),
            loaded: self.loaded.tree().into_keys().collect(),
            versioned: versioned.map(|(name, _)| name.clone()).collect(),
            site: document.site,
            kept_section: None,
            lists: self.loaded.usage.lists.names().cloned().collect(),
            tls_files: self.loaded.usage.tls_files.clone(),
        })
    }

    /// Returns the running configuration with the files that it has loaded.
    pub fn running(&self) -> Option<Bundle> {
        let tree = self.loaded.tree();
        tree.contains_key(CONFIG).then(|| bundle(&tree, tree.keys()))
    }

    pub fn running_config(&self) -> Result<&[u8], String> {
        let config = self.loaded.files.get(CONFIG).ok_or_else(|| {
            format!(
                "{}: not a regular file, or larger than {} bytes",
                self.tree.path.display(),
                crate::MAX_TEXT
            )
        })?;
        Ok(&config.content)
    }

    /// Returns the configuration of a version, with the files that changes have written.
    pub fn version(&self, digest: &Digest) -> Result<Bundle, ArchiveError> {
        let document = self.archive.document(digest)?;
        Ok(bundle(&self.archive.tree(&document.files)?, document.files.keys()))
    }

    /// Returns a content of the history, or of an edit that this node has reported.
    pub fn content(&self, digest: &Digest) -> Option<Blob> {
        let reported = self.reported.borrow().iter().find(|content| content.digest() == digest).cloned();
        reported.or_else(|| self.archive.get(digest))
    }

    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Returns `None` if there is no state file.
    pub fn load_state(&self) -> Result<Option<Vec<u8>>, String> {
        let path = self.data_dir.join(STATE_FILE);
        match read_up_to(&path, MAX_STATE_SIZE) {
            Ok(state) => Ok(Some(state)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(path_error(&path, &error)),
        }
    }

    /// Renames the state file, so that the next one does not overwrite it. Returns its new path.
    pub fn set_state_aside(&self) -> Result<PathBuf, String> {
        let path = self.data_dir.join(STATE_FILE);
        let new_path = self.data_dir.join(DAMAGED_STATE_FILE);
        fs::rename(&path, &new_path).map_err(|error| path_error(&path, &error))?;
        Ok(new_path)
    }

    pub fn save_state(&self, state: &[u8]) -> Result<(), String> {
        self.write_atomic(STATE_FILE, state)
    }

    pub fn status(&self) -> Result<FileStatus, String> {
        Ok(FileStatus { installed: self.install_record()?.map_or(0, |record| record.number) })
    }

    pub fn installed_digest(&self) -> Result<Digest, String> {
        let record = self.install_record()?.ok_or_else(|| "no pushed version is installed".to_owned())?;
        Ok(record.digest)
    }

    /// Returns whether the configuration on the disk differs from that of the installed version.
    pub fn is_edited(&self) -> Result<bool, String> {
        let document = self.installed_document().map_err(|error| error.to_string())?;
        let Some(Some(installed)) = document.files.get(CONFIG) else { return Ok(false) };
        Ok(self.read_from_disk(CONFIG)?.is_none_or(|config| config.digest() != installed))
    }

    /// Returns the document of the installed version. Without one, all files are those of version 0.
    fn installed_document(&self) -> Result<Document, ArchiveError> {
        match self.install_record()? {
            Some(record) if self.archive.get(&record.digest).is_some() => {
                self.archive.document(&record.digest)
            }
            _ => Ok(Document::default()),
        }
    }

    /// Reads the node's files. `other_names` are those that a change concerns, which the node may not use yet.
    fn node_files<'a>(
        &self,
        other_names: impl IntoIterator<Item = &'a String>,
    ) -> Result<NodeFiles, ArchiveError> {
        let version = self.archive.tree(&self.installed_document()?.files)?;
        let mut loaded = self.loaded.tree();
        let mut names: BTreeSet<String> = version.keys().chain(loaded.keys()).cloned().collect();
        names.extend(other_names.into_iter().cloned());

        let mut disk = FileTree::new();
        for name in names {
            let content = self.read_from_disk(&name)?;
            // A file that is not in use has no effect, so an edit of it need not be kept from loading.
            if !loaded.contains_key(&name) {
                set(&mut loaded, &name, content.clone());
            }
            set(&mut disk, &name, content);
        }
        Ok(NodeFiles { version, loaded, disk })
    }

    fn read_from_disk(&self, name: &str) -> Result<Option<Blob>, String> {
        let path = self.path_of(name);
        let content = match path.metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Ok(file) if !file.is_file() => return Err(format!("{}: not a regular file", path.display())),
            _ => haproxy_cfg_parser::file::read(&path).map_err(|error| path_error(&path, &error))?,
        };
        let loaded = self.loaded.files.get(name).filter(|file| *file.content == *content);
        Ok(Some(loaded.map_or_else(|| content.into(), |file| file.content.clone())))
    }

    /// Reads the record of the last version that this node has installed.
    fn install_record(&self) -> Result<Option<InstallRecord>, String> {
        let path = self.data_dir.join(INSTALL_RECORD_FILE);
        match read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| format!("{}: {error}", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(path_error(&path, &error)),
        }
    }

    fn write_install_record(&self, record: Option<&InstallRecord>) -> Result<(), String> {
        let Some(record) = record else {
            let path = self.data_dir.join(INSTALL_RECORD_FILE);
            return fs::remove_file(&path).map_err(|error| path_error(&path, &error));
        };
        self.write_atomic(INSTALL_RECORD_FILE, &serde_json::to_vec(record).unwrap_or_default())
    }

    /// Checks that the configuration could be replaced, without changing it.
    pub fn check_replaceable(&self) -> Result<(), String> {
        self.running_config()?;
        self.tree.check_writable()
    }

    fn write_atomic(&self, name: &str, text: &[u8]) -> Result<(), String> {
        // Without a cluster, nothing else creates the directory.
        fs::create_dir_all(&self.data_dir).map_err(|error| path_error(&self.data_dir, &error))?;
        write_private(&self.data_dir.join(name), text)
    }
}

/// Returns the configuration of `tree`, with its files `names`.
fn bundle<'a>(tree: &FileTree, names: impl IntoIterator<Item = &'a String>) -> Bundle {
    let content = |name: &str| tree.get(name).map(|content| content.to_vec());
    let files: Files =
        names.into_iter().filter(|name| *name != CONFIG).map(|name| (name.clone(), content(name))).collect();
    Bundle { config: content(CONFIG).unwrap_or_default(), files }
}
