//! A refresh is a reload that activates only the files just stored, for example by `lb cluster store`.
//!
//! For the configuration and all other files, it reuses the content of the previous load. An operator's unfinished
//! edit therefore stays inactive, and the worker keeps all runtime changes (`Config::is_refresh`).

use haproxy_cfg_parser::raw;
use lb_push::disk::config_file::LoadedFile;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The source of the files that a load reads.
#[derive(Clone)]
pub(crate) enum LoadKind {
    /// Every file comes from the disk.
    Full,
    Refresh(Arc<Refresh>),
    /// A reload for a version, with these files in place of those that have further edits on the disk. A new worker reads
    /// the disk.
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
    /// Returns whether a file on the disk differs from the previous content that this load uses instead.
    pub(crate) fn hides_changes(&self) -> bool {
        let Self::Refresh(refresh) = self else { return false };
        refresh.files.iter().any(|(path, file)| {
            haproxy_cfg_parser::file::read(path).ok().as_deref() != Some(&file.content[..])
        })
    }

    /// Returns the file as it was last loaded, or `None` if it is to be read from the disk.
    pub(super) fn retained(&self, path: &Path) -> Option<&LoadedFile> {
        let files = match self {
            Self::Full => return None,
            Self::Refresh(refresh) => &refresh.files,
            Self::Version(files) => files,
        };
        files.get(&std::path::absolute(path).ok()?)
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
