//! The archive of earlier configuration versions on a node's disk, from which `lb cluster rollback` restores them.
//!
//! A version is stored as an encoded bundle of the configuration and its files, named after its digest. It comes from a
//! push, or from `lb cluster store`, which replaces only single files. The archive also has each push's undo record,
//! and copies of the local edits that a push has overwritten. Only the privileged process can read it, because it may
//! contain private keys.

use super::tree::{path_error, read, write_private};
use crate::history::{MAX_ACCEPTED, MAX_ROLLED_BACK, MAX_STORED};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{Bundle, Files};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Directory of the installed versions.
const INSTALLED_DIR: &str = "installed";
/// Rolled-back versions have their own directory, so that they cannot displace the ones that worked.
const ROLLED_BACK_DIR: &str = "rolled-back";
/// Directory of the versions that only store files (`lb cluster store`), which must not displace pushes either.
const STORED_DIR: &str = "stored";
/// Directory of the undo records, named by version number. Each lists what a push has changed in this node's files.
const UNDO_RECORDS_DIR: &str = "changes";
/// Directory with copies of the files whose manual or runtime API edits a version or a reload has discarded.
const DISCARDED_DIR: &str = "replaced";
const MAX_DISCARDED: usize = 100;
/// Bundle with the content that each file had just before it was first pushed.
const ORIGINALS_FILE: &str = "originals";
/// Bundle with the content that each pushed ACL or map file had when lb first loaded it, before any manual edits.
const INITIAL_LISTS_FILE: &str = "initial-lists";
/// Allowance for the version on trial and for local edits, which the history does not list.
const SPARE_ENTRIES: usize = 4;

/// The directory `config.history` in the data directory.
#[derive(Debug)]
pub struct Archive(PathBuf);

impl Archive {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("config.history"))
    }

    pub fn get(&self, digest: &Digest) -> Option<Vec<u8>> {
        let name = digest.hex()?;
        for directory in [INSTALLED_DIR, STORED_DIR, ROLLED_BACK_DIR] {
            if let Ok(encoded) = read(&self.0.join(directory).join(name))
                && Digest::of(&encoded) == *digest
            {
                return Some(encoded);
            }
        }
        None
    }

    /// Returns the encoded bundle of the files' contents before their first push.
    pub fn originals(&self) -> Vec<u8> {
        read(&self.0.join(ORIGINALS_FILE)).unwrap_or_default()
    }

    /// Returns the encoded bundle of the pushed lists as lb first loaded them.
    pub fn initial_lists(&self) -> Vec<u8> {
        read(&self.0.join(INITIAL_LISTS_FILE)).unwrap_or_default()
    }

    pub(super) fn add(&self, encoded: &[u8]) -> Result<(), String> {
        let name = Digest::of(encoded).hex().unwrap_or_default().to_owned();
        // The limit is doubled because each installation also archives the configuration that it replaces.
        self.write(INSTALLED_DIR, &name, encoded, 2 * MAX_ACCEPTED + SPARE_ENTRIES).map(drop)
    }

    /// Adds a version that only stores files.
    pub(super) fn add_stored(&self, encoded: &[u8]) -> Result<(), String> {
        let name = Digest::of(encoded).hex().unwrap_or_default().to_owned();
        self.write(STORED_DIR, &name, encoded, MAX_STORED + SPARE_ENTRIES).map(drop)
    }

    pub(super) fn add_undo_record(&self, number: u64, record: &[u8]) -> Result<(), String> {
        self.write(UNDO_RECORDS_DIR, &number.to_string(), record, MAX_ACCEPTED + MAX_ROLLED_BACK).map(drop)
    }

    pub(super) fn undo_record(&self, number: u64) -> Option<Vec<u8>> {
        fs::read(self.0.join(UNDO_RECORDS_DIR).join(number.to_string())).ok()
    }

    /// Keeps a copy of the file `name`, and returns its path.
    pub fn add_replaced(&self, name: &str, content: &[u8]) -> Result<PathBuf, String> {
        let digest = Digest::of(content);
        let suffix = digest.hex().and_then(|hex| hex.get(..8)).unwrap_or_default();
        let base_name = name.rsplit('/').next().unwrap_or(name);
        self.write(DISCARDED_DIR, &format!("{base_name}.{suffix}"), content, MAX_DISCARDED)
    }

    /// Writes the file `name`, and keeps only the newest `limit` files in its `subdirectory`.
    fn write(&self, subdirectory: &str, name: &str, content: &[u8], limit: usize) -> Result<PathBuf, String> {
        let directory = self.directory(subdirectory)?;
        write_private(&directory.join(name), content)?;
        prune(&directory, limit);
        Ok(directory.join(name))
    }

    pub(super) fn add_originals(&self, originals: &Files, pushed: &Files) -> Result<(), String> {
        self.extend_bundle(ORIGINALS_FILE, originals, pushed)
    }

    pub(super) fn add_initial_lists(&self, lists: &Files, pushed: &Files) -> Result<(), String> {
        self.extend_bundle(INITIAL_LISTS_FILE, lists, pushed)
    }

    /// Adds `files` to the bundle `bundle_name`, and drops its entries that are not among the `pushed` files.
    fn extend_bundle(&self, bundle_name: &str, files: &Files, pushed: &Files) -> Result<(), String> {
        if files.is_empty() {
            return Ok(());
        }
        let path = self.0.join(bundle_name);
        let mut bundle = Bundle::decode(&read(&path).unwrap_or_default()).unwrap_or_default();
        bundle.files.extend(files.clone());
        bundle.files.retain(|name, _| pushed.contains_key(name));
        write_private(&path, &bundle.encode())
    }

    /// Moves a version to the rolled-back ones.
    pub(super) fn mark_rolled_back(&self, digest: &Digest) {
        // Errors are ignored, because they must not stop a rollback.
        let Ok(directory) = self.directory(ROLLED_BACK_DIR) else { return };
        let Some(name) = digest.hex() else { return };
        _ = fs::rename(self.0.join(INSTALLED_DIR).join(name), directory.join(name));
        prune(&directory, MAX_ROLLED_BACK);
    }

    fn directory(&self, name: &str) -> Result<PathBuf, String> {
        let path = self.0.join(name);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)
            .map_err(|error| path_error(&path, &error))?;
        Ok(path)
    }
}

/// Removes all but the newest `limit` files.
fn prune(directory: &Path, limit: usize) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    let mut files = Vec::new();
    for entry in entries.flatten() {
        if let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified()) {
            files.push((modified, entry.path()));
        }
    }

    files.sort();
    for (_, path) in files.iter().rev().skip(limit) {
        // After a failure, the next call tries again.
        _ = fs::remove_file(path);
    }
}
