//! The files that a compilation has read, with a hash of their contents and their modification times. A reload compares
//! these to detect which files have changed.

use haproxy_cfg_parser::{ByteString, World, WorldWrapper, raw};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Copy, Debug)]
struct Input {
    hash: u64,
    /// The modification time in nanoseconds since 1970, or 0 if it is unknown.
    stamp: u64,
}

/// The files by their base name, and then by path.
#[derive(Debug, Default)]
pub struct Inputs(HashMap<String, BTreeMap<PathBuf, Input>>);

/// Returns `word` without directories and prefixes such as `opt@`. `default-path` does not affect the result.
pub(super) fn base_name(word: &str) -> &str {
    word.rsplit(['/', '@']).next().unwrap_or(word)
}

/// Returns the path of the pattern file `name`.
pub(crate) fn list_path(name: &str) -> ByteString {
    raw::list::without_prefix(name).into()
}

impl Inputs {
    /// Returns the hashes of the contents of all files that `word` may name.
    pub(super) fn hashes(&self, word: &str) -> impl Iterator<Item = u64> {
        static NO_FILES: BTreeMap<PathBuf, Input> = BTreeMap::new();
        let files = self.0.get(base_name(word)).unwrap_or(&NO_FILES);
        files.values().map(|file| file.hash)
    }

    pub(super) fn hash_of_all(&self) -> u64 {
        self.0.values().flat_map(BTreeMap::values).fold(0, |sum, file| sum.wrapping_add(file.hash))
    }

    fn find(&self, name: &str) -> Option<(&PathBuf, &Input)> {
        let files = self.0.get(base_name(name))?;
        let name = list_path(name);
        let name = name.as_path();
        let relative = name.strip_prefix(".").unwrap_or(name);
        files.get_key_value(name).or_else(|| files.iter().find(|(path, _)| path.ends_with(relative)))
    }

    /// Returns the path from which the file that the configuration calls `name` was read.
    pub fn path(&self, name: &str) -> Option<&Path> {
        self.find(name).map(|(path, _)| path.as_path())
    }

    /// Returns the modification time of the file `name` in nanoseconds since 1970, or 0 if it is unknown.
    pub fn stamp(&self, name: &str) -> u64 {
        self.find(name).map_or(0, |(_, file)| file.stamp)
    }

    /// Returns the hash of the content of the file `name`, or 0 if it was not read.
    pub fn hash(&self, name: &str) -> u64 {
        self.find(name).map_or(0, |(_, file)| file.hash)
    }
}

/// A [`World`] that records the files that are read through it, or whose modification time is requested.
pub(crate) struct Recording<'a> {
    world: &'a dyn World,
    inputs: RefCell<Inputs>,
}

impl<'a> Recording<'a> {
    pub(crate) fn new(world: &'a dyn World) -> Self {
        Self { world, inputs: RefCell::default() }
    }

    fn record(&self, path: &Path, modified: Option<SystemTime>, hash: Option<u64>) {
        let since_epoch = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let stamp = since_epoch.map_or(0, |time| time.as_nanos() as u64);

        let mut inputs = self.inputs.borrow_mut();
        let name = raw::text(path.as_os_str().as_encoded_bytes());
        let files = inputs.0.entry(base_name(&name).to_owned()).or_default();
        let input = files.entry(path.to_owned()).or_insert(Input { hash: 0, stamp });
        if let Some(hash) = hash {
            input.hash = hash;
        }
    }

    pub(crate) fn take(&self) -> Inputs {
        self.inputs.take()
    }
}

impl WorldWrapper for Recording<'_> {
    fn inner(&self) -> &dyn World {
        self.world
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let content = self.world.read(path)?;
        self.record(path, self.world.modified(path), Some(xxh3_64(&content)));
        Ok(content)
    }

    fn modified(&self, path: &Path) -> Option<SystemTime> {
        let time = self.world.modified(path)?;
        self.record(path, Some(time), None);
        Some(time)
    }

    fn without_default_path(&self) -> Option<&dyn World> {
        self.world.without_default_path()
    }
}
