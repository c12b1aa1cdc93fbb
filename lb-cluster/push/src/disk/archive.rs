//! The directory `config.history`, which has the contents of the recent versions.
//!
//! Each content and each `Document` is a file that is named after its digest. Version 0 is a single file. The archive
//! also has copies of the edits that a version has overwritten. Only the privileged process can read it, because it may
//! contain private keys.

use super::import;
use super::tree::{path_error, read, write_private};
use crate::MAX_TEXT;
use crate::change::Push;
use crate::document::{Document, Manifest};
use crate::merge::{Blob, FileTree, Write, Writes, set};
use crate::messages::config::Digest;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const CONTENTS_DIR: &str = "contents";
/// The files as they were at the first start with `shared-config`. Its modification time is that of the start.
const ORIGINAL_FILE: &str = "version-0";
/// Directory with copies of the edits that a version or a reload has discarded.
const DISCARDED_DIR: &str = "replaced";
const MAX_DISCARDED: usize = 100;
/// Time for which a content is kept although no version names it. A change that is being validated may need it.
const UNUSED_LIFETIME: Duration = Duration::from_secs(150);

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// Another node may have these contents.
    #[error("the history lacks {} of the version's files", .0.len())]
    Missing(Vec<Digest>),
    #[error("{0}")]
    Failed(String),
}

impl From<String> for ArchiveError {
    fn from(text: String) -> Self {
        Self::Failed(text)
    }
}

#[derive(Debug)]
pub struct Archive {
    pub(super) directory: PathBuf,
    /// Version 0, once it has been read.
    original: RefCell<Option<FileTree>>,
    /// The contents that the current operation has used, and those of version 0.
    cache: RefCell<BTreeMap<Digest, Blob>>,
}

impl Archive {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self {
            directory: data_dir.join("config.history"),
            original: RefCell::default(),
            cache: RefCell::default(),
        }
    }

    pub(super) fn has_original(&self) -> bool {
        self.directory.join(ORIGINAL_FILE).exists()
    }

    /// Makes `tree` version 0. It is used even if it cannot be saved.
    pub(super) fn save_original(&self, tree: FileTree) -> Result<(), String> {
        let files: BTreeMap<&String, &[u8]> = tree.iter().map(|(name, content)| (name, &**content)).collect();
        let encoded = postcard::to_allocvec(&files).unwrap_or_default();
        self.original.replace(Some(tree));
        write_private(&self.create("")?.join(ORIGINAL_FILE), &encoded)
    }

    pub(super) fn original_time(&self) -> Option<SystemTime> {
        self.directory.join(ORIGINAL_FILE).metadata().and_then(|file| file.modified()).ok()
    }

    /// Replaces some `files` of version 0.
    pub(super) fn amend_original(&self, files: &Manifest) -> Result<(), ArchiveError> {
        let old = self.original()?;
        let new = self.overlay(old.clone(), files)?;
        // A version may name these contents, which `add` has not written because version 0 had them.
        for content in files.keys().filter_map(|name| old.get(name)) {
            let path = self.create(CONTENTS_DIR)?.join(content.digest().hex().unwrap_or_default());
            write_private(&path, content)?;
        }

        let time = self.original_time();
        self.save_original(new)?;
        if let Some(time) = time {
            // After a failure, this node only counts as newer.
            _ = File::open(self.directory.join(ORIGINAL_FILE)).and_then(|file| file.set_modified(time));
        }
        Ok(())
    }

    pub(super) fn original(&self) -> Result<FileTree, String> {
        if let Some(tree) = &*self.original.borrow() {
            return Ok(tree.clone());
        }
        let path = self.directory.join(ORIGINAL_FILE);
        let encoded = fs::read(&path).map_err(|error| path_error(&path, &error))?;
        let files: BTreeMap<String, &[u8]> =
            postcard::from_bytes(&encoded).map_err(|error| format!("{}: {error}", path.display()))?;
        let tree: FileTree =
            files.into_iter().map(|(name, content)| (name, content.to_vec().into())).collect();
        self.original.replace(Some(tree.clone()));
        Ok(tree)
    }

    /// Frees the contents that the last operation has read.
    pub fn release(&self) {
        self.cache.borrow_mut().clear();
    }

    pub fn get(&self, digest: &Digest) -> Option<Blob> {
        if self.cache.borrow().is_empty() {
            let original = self.original().unwrap_or_default();
            self.cache
                .replace(original.into_values().map(|content| (content.digest().clone(), content)).collect());
        }
        if let Some(content) = self.cache.borrow().get(digest) {
            return Some(content.clone());
        }

        let name = digest.hex()?;
        let paths = self.directories_of_contents().map(|directory| directory.join(name));
        let content = paths
            .filter_map(|path| read(&path).ok())
            .map(Blob::from)
            .find(|found| found.digest() == digest)?;
        self.cache.borrow_mut().insert(digest.clone(), content.clone());
        Some(content)
    }

    fn directories_of_contents(&self) -> impl Iterator<Item = PathBuf> {
        [CONTENTS_DIR].into_iter().chain(import::BUNDLE_DIRECTORIES).map(|name| self.directory.join(name))
    }

    pub fn add(&self, content: &Blob) -> Result<(), String> {
        if content.len() > MAX_TEXT {
            return Err(format!("a file is larger than {MAX_TEXT} bytes; copy it to the nodes, and reload"));
        }
        let path = self.create(CONTENTS_DIR)?.join(content.digest().hex().unwrap_or_default());
        if self.get(content.digest()).is_none() {
            write_private(&path, content)?;
            self.cache.borrow_mut().insert(content.digest().clone(), content.clone());
        } else if let Ok(file) = File::open(&path) {
            file.set_modified(SystemTime::now()).map_err(|error| path_error(&path, &error))?;
        }
        Ok(())
    }

    /// Adds the files `names` of `tree`, and returns their manifest.
    pub(super) fn add_files<'a>(
        &self,
        tree: &FileTree,
        names: impl IntoIterator<Item = &'a String>,
    ) -> Result<Manifest, String> {
        let manifest = crate::document::manifest(tree, names);
        for (name, content) in manifest.keys().filter_map(|name| tree.get_key_value(name)) {
            self.add(content).map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(manifest)
    }

    pub(super) fn add_document(&self, document: &Document) -> Result<Digest, String> {
        let encoded = Blob::from(document.encode());
        if encoded.len() > MAX_TEXT {
            return Err("the version has too many files".to_owned());
        }
        self.add(&encoded)?;
        Ok(encoded.digest().clone())
    }

    pub(super) fn require<'a>(
        &self,
        digests: impl IntoIterator<Item = &'a Digest>,
    ) -> Result<(), ArchiveError> {
        let missing =
            Vec::from_iter(digests.into_iter().filter(|digest| self.get(digest).is_none()).cloned());
        if missing.is_empty() { Ok(()) } else { Err(ArchiveError::Missing(missing)) }
    }

    /// Fails unless the archive has the document `digest`, its companions, and all their contents.
    pub fn require_version(&self, digest: &Digest) -> Result<(), ArchiveError> {
        let document = self.document(digest)?;
        self.require(document.contents().into_iter().chain(document.companions()))?;
        for companion in document.companions() {
            self.require(self.document(companion)?.contents())?;
        }
        Ok(())
    }

    pub(super) fn content(&self, digest: &Digest) -> Result<Blob, ArchiveError> {
        self.get(digest).ok_or_else(|| ArchiveError::Missing(vec![digest.clone()]))
    }

    pub(super) fn document(&self, digest: &Digest) -> Result<Document, ArchiveError> {
        let encoded = self.content(digest)?;
        if !Document::is_encoded(&encoded) {
            return Ok(import::document(self, &encoded)?);
        }
        Document::decode(&encoded).ok_or_else(|| "the version's description is malformed".to_owned().into())
    }

    /// Returns `tree` with the files of `manifest`.
    pub(super) fn overlay(&self, mut tree: FileTree, manifest: &Manifest) -> Result<FileTree, ArchiveError> {
        self.require(manifest.values().flatten())?;
        for (name, digest) in manifest {
            set(&mut tree, name, digest.as_ref().and_then(|digest| self.get(digest)));
        }
        Ok(tree)
    }

    /// Returns the complete tree of a version that has the files of `manifest`.
    pub(super) fn tree(&self, manifest: &Manifest) -> Result<FileTree, ArchiveError> {
        self.overlay(self.original()?, manifest)
    }

    pub(super) fn push(&self, push: &Push<Manifest>) -> Result<Push<FileTree>, ArchiveError> {
        Ok(push.with_files(self.tree(&push.files)?))
    }

    pub(super) fn writes(&self, document: &Document) -> Result<Writes, ArchiveError> {
        let content =
            |digest: &Option<Digest>| digest.as_ref().map(|digest| self.content(digest)).transpose();
        let mut writes = Writes::new();
        for (name, write) in &document.written {
            let write = match write {
                Write::Whole => Write::Whole,
                Write::Difference { from, to } => {
                    Write::Difference { from: content(from)?, to: content(to)? }
                }
            };
            writes.insert(name.clone(), write);
        }
        Ok(writes)
    }

    /// Deletes all but the `documents`, their contents, and the `other` contents.
    pub(super) fn prune<'a>(&self, documents: impl IntoIterator<Item = &'a Digest>, other: BTreeSet<Digest>) {
        let mut used = other;
        for digest in documents {
            used.insert(digest.clone());
            // A bundle of an earlier release has its contents within itself.
            if let Some(document) = self.get(digest).and_then(|encoded| Document::decode(&encoded)) {
                used.extend(document.contents().into_iter().chain(document.companions()).cloned());
            }
        }

        let used: BTreeSet<&str> = used.iter().filter_map(Digest::hex).collect();
        for (modified, path) in self.directories_of_contents().flat_map(|directory| list(&directory)) {
            let is_used =
                path.file_name().and_then(|name| name.to_str()).is_some_and(|name| used.contains(name));
            if !is_used && modified.elapsed().is_ok_and(|age| age > UNUSED_LIFETIME) {
                // After a failure, the next call tries again.
                _ = fs::remove_file(path);
            }
        }
    }

    /// Keeps a copy of the file `name`, and returns its path.
    pub fn add_replaced(&self, name: &str, content: &[u8]) -> Result<PathBuf, String> {
        let digest = Digest::of(content);
        let suffix = digest.hex().and_then(|hex| hex.get(..8)).unwrap_or_default();
        let base_name = name.rsplit('/').next().unwrap_or(name);
        let directory = self.create(DISCARDED_DIR)?;
        let path = directory.join(format!("{base_name}.{suffix}"));
        write_private(&path, content)?;

        let mut copies = list(&directory);
        copies.sort();
        for (_, old) in copies.iter().rev().skip(MAX_DISCARDED) {
            // After a failure, the next call tries again.
            _ = fs::remove_file(old);
        }
        Ok(path)
    }

    fn create(&self, subdirectory: &str) -> Result<PathBuf, String> {
        let path = self.directory.join(subdirectory);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .map_err(|error| path_error(&path, &error))?;
        Ok(path)
    }
}

/// Lists the files in `directory`, each after its modification time.
pub(super) fn list(directory: &Path) -> Vec<(SystemTime, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()))).collect()
}
