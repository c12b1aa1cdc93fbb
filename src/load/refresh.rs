//! A refresh is a reload that activates only the files just stored, for example by `lb cluster store`.
//!
//! For the configuration and all other files, it reuses the content of the previous load. An operator's unfinished
//! edit therefore stays inactive, and the worker keeps all runtime changes (`Config::is_refresh`).

use crate::sys::memory_file;
use haproxy_cfg_parser::raw;
use lb_push::disk::config_file::{LoadedFile, decode_files, encode_files};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The source of the files that a load reads.
#[derive(Clone)]
pub(crate) enum LoadKind {
    /// Every file comes from the disk.
    Full,
    Refresh(Arc<Refresh>),
    /// A reload for a version, with these files in place of those that have further edits on the disk.
    Version(Arc<BTreeMap<PathBuf, LoadedFile>>),
}

/// The inputs that a refresh takes from the previous load.
pub(crate) struct Refresh {
    /// The files that replace those on the disk, by absolute path.
    pub(crate) files: BTreeMap<PathBuf, LoadedFile>,
    /// The `-f` arguments.
    pub(crate) sources: Vec<PathBuf>,
}

impl LoadKind {
    /// Returns the descriptors that pass the files in memory on to a new worker.
    pub(crate) fn to_fds(&self) -> io::Result<Vec<OwnedFd>> {
        let Some(files) = self.files() else { return Ok(Vec::new()) };
        Ok(vec![memory_file::create(&encode_files(files)?)?])
    }

    /// Reads the result of [`Self::to_fds`].
    pub(crate) fn from_fds(mut fds: Vec<OwnedFd>) -> io::Result<Self> {
        let Some(fd) = fds.pop() else { return Ok(Self::Full) };
        Ok(Self::Version(Arc::new(decode_files(&memory_file::read(fd)?)?)))
    }

    fn files(&self) -> Option<&BTreeMap<PathBuf, LoadedFile>> {
        match self {
            Self::Full => None,
            Self::Refresh(refresh) => Some(&refresh.files),
            Self::Version(files) => Some(files.as_ref()),
        }
    }

    /// Returns whether a file on the disk differs from the previous content that this load uses instead.
    pub(crate) fn hides_changes(&self) -> bool {
        let Self::Refresh(refresh) = self else { return false };
        refresh.files.iter().any(|(path, file)| {
            haproxy_cfg_parser::file::read(path).ok().as_deref() != Some(&file.content[..])
        })
    }

    /// Returns the file as it was last loaded, or `None` if it is to be read from the disk.
    pub(super) fn retained(&self, path: &Path) -> Option<&LoadedFile> {
        self.files()?.get(&std::path::absolute(path).ok()?)
    }

    /// Removes the files that were not loaded from the listing of a `-f` directory.
    pub(super) fn filter_listing(&self, directory: &Path, mut names: Vec<String>) -> Vec<String> {
        if let Self::Refresh(refresh) = self
            && refresh.sources.iter().any(|path| path == directory)
        {
            names.retain(|name| self.retained(&directory.join(raw::path(name))).is_some());
        }
        names
    }
}
