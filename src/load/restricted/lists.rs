//! Looks up keys in the files of the running configuration's lists, for a worker that cannot read them.
//!
//! The worker only names a list. The path and the columns come from this process's own load, so a response has nothing
//! that a reload would not send to the worker.

use haproxy_cfg_parser::file;
use haproxy_cfg_parser::raw::list;
use lb_proxy::base::pattern::LineFormat;
use lb_proxy::compile::Plan;
use lb_push::disk::writer::{ListQuery, ListValues};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The files of a configuration's lists, by their names in that configuration.
#[derive(Clone, Default)]
pub(crate) struct LoadedLists(BTreeMap<String, LoadedList>);

#[derive(Clone)]
struct LoadedList {
    /// Has no symbolic links, so that a worker that can write to the directory cannot substitute another file.
    path: PathBuf,
    /// The modification time at the load in nanoseconds since 1970, or 0 if the file was missing.
    stamp: u64,
    is_map: bool,
}

impl LoadedLists {
    pub(super) const EMPTY: Self = Self(BTreeMap::new());

    pub(super) fn new(plan: &Plan) -> Self {
        let lists = plan.references.iter().filter_map(|list| {
            let name = list.file.as_ref()?;
            let is_map = list.is_loaded_as_map()?;
            let path = match plan.inputs.path(name) {
                Some(path) => file::locate(path).canonicalize().ok()?,
                None => resolve_directory(&list.optional_path(&plan.config)?)?,
            };
            Some((name.clone(), LoadedList { path, stamp: plan.inputs.stamp(name), is_map }))
        });
        Self(lists.collect())
    }

    /// Returns whether the file of the list `name` has been written since it was loaded.
    pub(crate) fn is_written(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(LoadedList::is_written)
    }

    /// Reads the list's file, if it has been written since it was loaded.
    pub(crate) fn look_up(&self, query: &ListQuery) -> Result<ListValues, String> {
        let name = &query.name;
        let Some(loaded) = self.0.get(name).filter(|loaded| loaded.is_written()) else {
            return Err(format!("'{name}' is not a list that has been written since it was loaded"));
        };
        let text = list::read_patterns(name, |_| loaded.read())
            .map_err(|error| format!("cannot read '{name}': {error}"))?;

        let format =
            if loaded.is_map { LineFormat::Map } else { LineFormat::Patterns { trims_end: query.trims_end } };
        let (content_hash, values) = format.scan(&text, &query.keys);
        Ok(ListValues::new(content_hash, &values))
    }
}

impl LoadedList {
    fn is_written(&self) -> bool {
        let Ok(metadata) = self.path.symlink_metadata() else { return false };
        let time = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        metadata.is_file() && time.is_some_and(|time| time.as_nanos() as u64 != self.stamp)
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        // Opening a FIFO would otherwise block this process.
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let opened = OpenOptions::new().read(true).custom_flags(flags).open(&self.path);
        // `read_patterns` would take a missing `opt@` file for an empty one.
        let opened = opened.map_err(io::Error::other)?;

        // `O_NOFOLLOW` does not cover the directories.
        let actual_path = fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd()))
            .or_else(|_| self.path.canonicalize());
        if !opened.metadata()?.is_file() || !actual_path.is_ok_and(|path| path == self.path) {
            return Err(io::Error::other("the file has been replaced"));
        }
        file::read_up_to(opened, u64::MAX)
    }
}

/// Resolves the symbolic links in the path of a file that may be missing.
fn resolve_directory(path: &Path) -> Option<PathBuf> {
    let path = super::absolute(path);
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_the_loaded_file_is_read() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().canonicalize().unwrap().join("maps");
        let path = directory.join("a.map");
        fs::create_dir(&directory).unwrap();
        fs::write(&path, "a 1\n").unwrap();
        let look_up = |name: &str, stamp: u64| {
            let list = LoadedList { path: path.clone(), stamp, is_map: true };
            let query = ListQuery { name: name.to_owned(), trims_end: false, keys: vec!["a".to_owned()] };
            LoadedLists(BTreeMap::from([("a.map".to_owned(), list)])).look_up(&query)
        };

        assert_eq!(look_up("a.map", 0).unwrap().values, [[Some("1".to_owned())]]);
        assert!(look_up(path.to_str().unwrap(), 0).is_err());
        let modified = path.metadata().unwrap().modified().unwrap().duration_since(UNIX_EPOCH).unwrap();
        assert!(look_up("a.map", modified.as_nanos() as u64).is_err());

        let other = home.path().join("other");
        fs::rename(&directory, &other).unwrap();
        std::os::unix::fs::symlink(&other, &directory).unwrap();
        assert!(look_up("a.map", 0).is_err());
    }
}
