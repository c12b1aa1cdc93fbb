//! The configuration file on disk, managed by the privileged process. Replacement is atomic,
//! preserves owner and mode, and keeps a backup of the previous configuration in the data
//! directory.
//!
//! This file tracks which version is running and which is installed. `installation` writes a pushed version, and
//! `restore` undoes that.
//!
//! The `text` of a version is an encoded bundle of the configuration and its files. A *list* is an ACL or map file.
//! A *store* (`lb cluster store`) is a version that replaces only single files, and keeps the configuration.

mod edits;
mod inputs;
mod installation;
mod loaded;
mod restore;

pub use {crate::merge::plan::InstallOptions, loaded::LoadedFile};

pub(crate) use edits::LocalEdits;

use super::archive::Archive;
use super::tree::{FileError, Tree, path_error, read, write_private};
use crate::MAX_TEXT;
use crate::deploy::step::{FileStatus, InstallRecord};
use crate::merge::TlsFiles;
use crate::merge::plan::Plan;
use crate::merge::undo::Record;
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{Bundle, Files, ORIGINS};
use loaded::Loaded;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Name of the backup file in the data directory.
const BACKUP_FILE: &str = "config.before";
/// Name of the file with the undo record of the last installed version.
const UNDO_FILE: &str = "config.undo";
/// The previous contents of the files that the last push wrote for the first time. A rollback falls back on it
/// if `UNDO_FILE` is missing.
const DISPLACED_FILE: &str = "config.displaced";
/// Name of the file in the data directory that records which pushed configuration version was installed.
const INSTALL_RECORD_FILE: &str = "config.mark";
/// The history and the running trial of a node without a cluster.
const STATE_FILE: &str = "config.state";

/// The configuration file on disk, with a backup of its previous content and a record of the installed
/// version.
#[derive(Debug)]
pub struct ConfigFile {
    tree: Tree,
    data_dir: PathBuf,
    /// The running configuration with the files as they were pushed, or `None` if it was unreadable or too large.
    running: Option<Vec<u8>>,
    loaded: Loaded,
}

/// The result of writing a version or its predecessor.
#[derive(Debug, Default)]
pub struct Written {
    /// For a store, the files to load again. `None` if the configuration was written, which needs a full reload.
    pub stored: Option<Vec<String>>,
    /// Messages for the operator about the local edits that were kept or discarded.
    pub notes: Vec<String>,
}

impl ConfigFile {
    /// Creates the handle for a file that was just loaded. Both paths are made absolute, so that
    /// they survive a `chdir`.
    pub fn new(path: &Path, data_dir: &Path) -> Self {
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let mut config_file =
            Self { tree: Tree::new(path), data_dir, running: None, loaded: Loaded::default() };
        config_file.loaded();
        config_file
    }

    /// Records the file's current content as the running configuration.
    pub fn loaded(&mut self) {
        self.running = self.text().ok();
    }

    /// Records the contents of the files that were just loaded. `lists` are the maps and ACL lists among them.
    pub fn loaded_files(&mut self, names: Vec<String>, lists: BTreeSet<String>, tls_files: TlsFiles) {
        self.loaded = Loaded { lists, tls_files, ..Loaded::default() };
        self.loaded.update(&self.tree, names);
        self.record_bases();
    }

    /// Records that only the files `names` were loaded again.
    pub fn refreshed(&mut self, names: Vec<String>) {
        self.loaded.update(&self.tree, names);
        if let Some(running) = self.running_bundle() {
            self.set_running(running.config);
        }
        self.record_bases();
    }

    /// Returns the running configuration and its files, except those in `stored`.
    pub fn loaded_except(&self, stored: &[String]) -> BTreeMap<PathBuf, LoadedFile> {
        let mut files = self.loaded.by_path(&self.tree);
        for name in stored {
            files.remove(&self.tree.path_of(name));
        }
        if let Some(running) = self.running_bundle() {
            files.insert(
                self.tree.path.clone(),
                LoadedFile { content: running.config.into(), modified: None },
            );
        }
        files
    }

    /// Returns the encoded edits of lists that have not been loaded.
    pub fn unloaded_edits(&self) -> Vec<u8> {
        postcard::to_allocvec(&self.loaded.unloaded_edits(&self.tree)).unwrap_or_default()
    }

    /// Returns the encoded TLS files whose content on the disk has not been loaded, with its fingerprint.
    pub fn unloaded_tls_files(&self) -> Vec<u8> {
        postcard::to_allocvec(&self.loaded.unloaded_tls_files(&self.tree)).unwrap_or_default()
    }

    /// Returns the encoded purposes of the loaded TLS files.
    pub fn tls_files(&self) -> Vec<u8> {
        postcard::to_allocvec(&self.loaded.tls_files).unwrap_or_default()
    }

    pub fn running(&self) -> Option<Vec<u8>> {
        self.running.clone()
    }

    fn running_bundle(&self) -> Option<Bundle> {
        Bundle::decode(self.running.as_ref()?).ok()
    }

    /// Returns the running configuration with its files, including the loaded files that were never pushed.
    pub fn running_with_files(&self) -> Option<Bundle> {
        let Bundle { config, files } = self.running_bundle()?.without_origins();
        // Only additional configuration files (`-f`) are listed under an absolute path.
        let in_tree = self.loaded.files.iter().filter(|(name, _)| !name.starts_with('/'));
        let loaded = in_tree.map(|(name, file)| (name.clone(), Some(file.content.to_vec())));
        Some(Bundle { config, files: files.into_iter().chain(loaded).collect() })
    }

    pub fn archive(&self) -> Archive {
        Archive::new(&self.data_dir)
    }

    pub fn load_state(&self) -> Vec<u8> {
        read(&self.data_dir.join(STATE_FILE)).unwrap_or_default()
    }

    pub fn save_state(&self, state: &[u8]) -> Result<(), String> {
        self.write_atomic(STATE_FILE, state)
    }

    /// Records `text` as the running configuration.
    pub fn set_running(&mut self, text: Vec<u8>) {
        let files = self.pushed_files().unwrap_or_default();
        self.running = Some(Bundle { config: text, files }.encode());
    }

    /// Returns an encoded bundle of the configuration file as it is on the disk, and of the other files as they were
    /// pushed. Later edits of those other files therefore do not change the bundle's digest.
    ///
    /// # Errors
    /// Fails if the file is unreadable or too large.
    pub fn text(&self) -> io::Result<Vec<u8>> {
        let config = self.tree.read([]).map_err(io::Error::other)?.config;
        Ok(Bundle { config, files: self.pushed_files().map_err(io::Error::other)? }.encode())
    }

    /// Returns the files of the installed version from the archive, or from the disk if the archive lacks that version.
    fn pushed_files(&self) -> Result<Files, String> {
        let installed = self.install_record()?.map(|install_record| {
            if self.is_interrupted(&install_record) { install_record.before } else { install_record.digest }
        });
        match installed.and_then(|digest| self.archive().get(&digest)) {
            Some(text) => Ok(Bundle::decode(&text)?.files),
            None => Ok(self.tree.read(self.tree.manifest())?.files),
        }
    }

    /// Returns whether the process stopped after recording `install_record`, and before it replaced the files.
    fn is_interrupted(&self, install_record: &InstallRecord) -> bool {
        if install_record.done {
            return false;
        }

        // The sentinel is one of the files that the installation writes. Check whether it still has its old content.
        let Some(record) = self.undo_record(install_record) else { return false };
        let Some(sentinel) = record.undo.sentinel else { return false };
        let Ok(content) = self.read_from_disk(&sentinel.name) else { return false };
        content.as_deref().map(Digest::of) == sentinel.digest_before
    }

    fn undo_record(&self, install_record: &InstallRecord) -> Option<Record> {
        let record = Record::decode(&fs::read(self.data_dir.join(UNDO_FILE)).ok()?)?;
        (record.undo.digest == install_record.digest).then_some(record)
    }

    /// Returns the files that both `text` and someone on this node have changed, and that cannot be merged.
    pub fn conflicts(&self, text: &[u8]) -> Result<Vec<String>, String> {
        let running = Bundle::decode(self.running.as_deref().unwrap_or_default())?;
        Ok(self.plan(&running, &Bundle::decode(text)?, &InstallOptions::default())?.conflicts)
    }

    /// Returns the last installation's messages about local edits that it kept or discarded.
    pub fn notes(&self) -> Vec<String> {
        let Ok(Some(install_record)) = self.install_record() else { return Vec::new() };
        self.undo_record(&install_record).unwrap_or_default().extension.notes
    }

    /// Returns the configuration file's digest, along with the last pushed version that this node
    /// installed.
    ///
    /// # Errors
    /// Fails if the file or the record of that version is unreadable.
    pub fn status(&self) -> Result<FileStatus, String> {
        let text = self.text().map_err(|error| error.to_string())?;
        Ok(FileStatus {
            path: self.tree.path.display().to_string(),
            digest: Digest::of(&text),
            mark: self.install_record()?,
        })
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

    /// Checks that the file could be replaced, without changing it.
    ///
    /// # Errors
    /// Fails if the running configuration cannot be backed up or a temporary file cannot be
    /// written.
    pub fn check_replaceable(&self) -> Result<(), String> {
        self.running_for_backup()?;
        self.tree.check_writable()
    }

    /// Returns the running configuration, or the reason why it cannot be backed up.
    fn running_for_backup(&self) -> Result<&[u8], String> {
        self.running.as_deref().ok_or_else(|| {
            format!(
                "{}: cannot back up the running configuration: not a regular file, or larger than \
                 {MAX_TEXT} bytes",
                self.tree.path.display()
            )
        })
    }

    /// Writes the files in `writes` and, unless `keeps_config` is set, the configuration of `bundle`. Also records the
    /// names of all files in `bundle` as managed by pushes.
    fn write(
        &self,
        bundle: Bundle,
        writes: Files,
        keeps_config: bool,
        notes: Vec<String>,
    ) -> Result<Written, FileError> {
        let config = (!keeps_config).then_some(&bundle.config[..]);
        self.tree.update(config, bundle.files.keys().filter(|name| *name != ORIGINS), &writes)?;
        Ok(Written { stored: keeps_config.then(|| writes.into_keys().collect()), notes })
    }

    /// Archives the files whose local changes `plan` discards, and returns a message for each. The messages are logged,
    /// so they do not quote the files' contents.
    fn save_discarded(&self, plan: &Plan) -> Result<Vec<String>, String> {
        let mut notes = Vec::new();
        for (name, content) in &plan.discarded {
            let Some(content) = content else { continue };
            let copy = self.archive().add_replaced(name, content)?;
            notes.push(format!("discarded changes to {name}; the file was saved as {}.", copy.display()));
        }
        Ok(notes)
    }

    fn write_install_record(&self, install_record: Option<&InstallRecord>) -> Result<(), String> {
        match install_record {
            Some(install_record) => self
                .write_atomic(INSTALL_RECORD_FILE, &serde_json::to_vec(install_record).unwrap_or_default()),
            None => {
                let path = self.data_dir.join(INSTALL_RECORD_FILE);
                fs::remove_file(&path).map_err(|error| path_error(&path, &error))
            }
        }
    }

    fn write_atomic(&self, name: &str, text: &[u8]) -> Result<(), String> {
        // Without a cluster, nothing else creates the directory.
        fs::create_dir_all(&self.data_dir).map_err(|error| path_error(&self.data_dir, &error))?;
        write_private(&self.data_dir.join(name), text)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::deploy::step::{Step, next};
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    fn config_file(home: &Path) -> ConfigFile {
        let path = home.join("haproxy.cfg");
        if !path.exists() {
            fs::write(&path, "first").unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
            fs::create_dir(home.join("data")).unwrap();
        }
        ConfigFile::new(&path, &home.join("data"))
    }

    #[test]
    fn install_and_restore_preserve_the_file_mode() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("haproxy.cfg");
        let mut config_file = config_file(home.path());
        config_file.check_replaceable().unwrap();
        assert_eq!(config_file.status().unwrap().version(), (0, false));
        for (number, text) in [(1, "second"), (2, "third")] {
            config_file.install(number, text.as_bytes(), &Default::default()).unwrap();
            config_file.settle().unwrap();
            config_file.loaded();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            assert_eq!(config_file.status().unwrap().version(), (number, false));
        }
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
        config_file.restore().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(config_file.status().unwrap().version(), (1, false));
        let names = |folder: &Path| fs::read_dir(folder).unwrap().count();
        assert_eq!(
            (names(home.path()), names(&home.path().join("data"))),
            (2, 5),
            "no temporary files remain"
        );
    }

    #[test]
    fn backup_holds_running_config_after_in_place_edit() {
        let home = tempfile::tempdir().unwrap();
        let config_file = config_file(home.path());
        let path = home.path().join("haproxy.cfg");
        fs::write(&path, "second").unwrap();
        config_file.install(1, b"second", &Default::default()).unwrap();
        config_file.restore().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
        assert_eq!(config_file.status().unwrap().mark, None);
    }

    #[test]
    fn symlink_is_preserved_and_interrupted_install_is_detected() {
        let home = tempfile::tempdir().unwrap();
        let link = home.path().join("haproxy.cfg");
        let real = home.path().join("real.cfg");
        fs::write(&real, "first").unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let config_file = ConfigFile::new(&link, home.path());
        config_file.install(1, b"second", &Default::default()).unwrap();
        assert_eq!(fs::read_to_string(&real).unwrap(), "second");
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        // Simulate a crash after the new configuration version was recorded on disk but before the
        // configuration file was replaced.
        fs::write(&real, "first").unwrap();
        assert_eq!(config_file.status().unwrap().version(), (0, false));
        assert_eq!(next(&Default::default(), "lb1", &config_file.status().unwrap(), None), Step::Idle);
    }

    #[test]
    fn dry_run_reports_an_unreplaceable_file() {
        let home = tempfile::tempdir().unwrap();
        let config_file = ConfigFile::new(home.path(), home.path());
        assert!(config_file.check_replaceable().unwrap_err().contains("not a regular file"));
        assert!(config_file.install(1, b"", &Default::default()).is_err());
    }
}
