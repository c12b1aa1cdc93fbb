//! The data directory, created on demand and locked by one process at a time.

use super::Error;
use nix::fcntl::{Flock, FlockArg};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const LOCK: &str = "lock";

/// Data directory, exclusively locked until this value is dropped.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: Flock<File>,
}

impl Directory {
    /// Creates the directory with mode 0700 if it is missing, and locks it.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or written, or another process holds the lock.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let failed = |source: io::Error| Error::Io { path: path.to_owned(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        let file = OpenOptions::new()
            .create(true)
            .write(true)
            .truncate(false)
            .mode(0o600)
            .open(path.join(LOCK))
            .map_err(failed)?;
        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, error)| match error {
            nix::errno::Errno::EWOULDBLOCK => Error::Locked { path: path.to_owned() },
            error => failed(error.into()),
        })?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Returns the directory's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Generates a random, non-zero node ID.
    pub(super) fn new_id(&self) -> Result<Vec<u8>, Error> {
        let id = getrandom::u64().map_err(|error| Error::Io {
            path: self.path.clone(),
            source: io::Error::other(error.to_string()),
        })?;
        Ok(id.max(1).to_le_bytes().to_vec())
    }
}
