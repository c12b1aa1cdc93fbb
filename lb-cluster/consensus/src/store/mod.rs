//! Durable storage of a node's ID, Raft vote and Raft log, in one redb database file in the data directory.
//! Metadata values (called *facts*) and log entries are opaque bytes to this module.
//!
//! A node that lost its stored vote could vote twice in one term, producing two leaders and thus two VIP
//! holders. Database transactions are therefore flushed in two phases, so that the file never references
//! unwritten pages. All checksums are verified at start-up, and a corrupt file prevents the node from
//! starting.
//!
//! The whole log is also kept in memory, and a dedicated thread writes it to the file, so that no heartbeat
//! waits for the disk.

mod backend;
mod directory;
mod sizes;
mod writer;

pub use directory::Directory;
pub use writer::WriteQueue;
pub use writer::Writer;

use backend::{ChecksummedFile, Reservation};
use lb_wire::file::StagedFile;
use nix::fcntl::AT_FDCWD;
use parking_lot::Mutex;
use redb::{Builder, Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use sizes::Sizes;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const FILE: &str = "log.redb";
/// Time that the previous owner of the directory gets to close the file.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);
const FACTS: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("facts");
const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// Version of the on-disk encoding. Files with a later version are rejected.
const FORMAT: u8 = 1;
/// Size of redb's cache in bytes. It can be small because the file is read only once, at start-up.
const CACHE_SIZE: usize = 1 << 20;
/// Ratio of the file's length to its values above which it is worth shrinking. redb rounds large values up to a power
/// of two, needs room for the old and the new copy, and grows by doubling.
const MAX_OVERHEAD_FACTOR: u64 = 8;
/// Number of bytes by which the file may exceed that ratio.
const MAX_OVERHEAD_SIZE: u64 = 4 << 20;
/// Maximum size of the values in a file that is shrunk, in bytes. Moving more could delay a vote for too long.
const MAX_MOVED_SIZE: u64 = 8 << 20;

/// Error opening, reading or writing the store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process holds the lock on the data directory or the database file.
    #[error("'{}' is in use by another process.", path.display())]
    Locked {
        /// Path of the locked data directory or file.
        path: PathBuf,
    },
    /// A file system operation failed.
    #[error("'{}': {source}.", path.display())]
    Io {
        /// Path that the operation accessed.
        path: PathBuf,
        /// Underlying I/O error.
        source: io::Error,
    },
    /// The file is corrupt.
    #[error(
        "'{}' is corrupt ({what}). The node may have lost a Raft vote, so it does not start: move its \
         data-dir aside and add it again: with 'lb cluster invite', or, if 'node' lines list it, by \
         starting it and running 'cluster add-node'.", path.display()
    )]
    Damaged {
        /// Path of the database file.
        path: PathBuf,
        /// Description of the corruption.
        what: String,
    },
    /// The file was written by a later version of lb.
    #[error(
        "'{}' was written by a newer version of lb (format {found}; this version supports {FORMAT}).",
        path.display()
    )]
    Format {
        /// Path of the database file.
        path: PathBuf,
        /// Format version found in the file.
        found: u8,
    },
    /// A database read or write failed.
    #[error("'{}': {source}.", path.display())]
    Database {
        /// Path of the database file.
        path: PathBuf,
        /// Underlying redb error.
        source: redb::Error,
    },
}

impl Error {
    /// Returns whether the disk is full or the quota is exceeded, which may be temporary.
    fn is_out_of_space(&self) -> bool {
        let (Self::Io { source, .. } | Self::Database { source: redb::Error::Io(source), .. }) = self else {
            return false;
        };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// Key of a metadata value. The discriminants are part of the file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Fact {
    /// File format version (`FORMAT`).
    Format = 0,
    /// The node's random ID.
    Node = 1,
    /// The node's last Raft vote.
    Vote = 2,
    /// ID of the last log entry known to be committed.
    Committed = 3,
    /// ID of the last purged log entry.
    Purged = 4,
    /// Latest snapshot of the state machine.
    Snapshot = 5,
    /// Maximum election timeout configured in the node's previous run. It determines how long the restarted
    /// node stays out of elections.
    Election = 6,
    /// The pinned keys and open invitations, with `membership invited`.
    Trust = 7,
    /// One byte, which is 1 while this directory is known to be a copy of a running node's.
    Duplicate = 8,
    /// From lb 0.8: for each ACL and map file, the point in the journal from which edits apply to its loaded content.
    Lists = 9,
    /// From lb 0.8: the runtime API changes that the node has applied without a quorum.
    Deferred = 10,
    /// The commands and edits that are in force on the node, and that it has yet to commit.
    Queue = 11,
}

/// Single write operation on the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Durably sets a metadata value.
    Set(Fact, Vec<u8>),
    /// Sets a metadata value without flushing. It becomes durable with the next flushed write.
    Note(Fact, Vec<u8>),
    /// Appends a log entry with the given index.
    Append(u64, Vec<u8>),
    /// Deletes the entry with this index and all later ones.
    Truncate(u64),
    /// Deletes the entry with this index and all earlier ones.
    Purge(u64),
}

/// Complete contents of a store, read at start-up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Metadata values, keyed by `Fact` discriminant.
    pub facts: BTreeMap<u8, Vec<u8>>,
    /// Log entries by index, without gaps.
    pub log: BTreeMap<u64, Vec<u8>>,
}

impl Contents {
    /// Returns the metadata value stored under `fact`.
    pub fn fact(&self, fact: Fact) -> Option<&[u8]> {
        self.facts.get(&(fact as u8)).map(Vec::as_slice)
    }
}

/// How a store uses its file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// Size of the snapshot and all log entries, in bytes.
    pub(crate) snapshot_and_log: u64,
    /// Whether the file is mostly free pages, and the rest is quick to move.
    pub(crate) can_shrink: bool,
}

/// Open database file of a node.
#[derive(Debug)]
pub struct Store {
    path: PathBuf,
    reservation: Arc<Reservation>,
    /// Upper bound on the size of the next snapshot, in bytes: the size of the last snapshot plus that of
    /// all log entries since.
    snapshot_size_bound: AtomicU64,
    sizes: Mutex<Sizes>,
    database: Database,
}

/// Fields of a [`Store`] that are needed to reopen its database file.
#[derive(Clone)]
struct ClosedStore {
    path: PathBuf,
    /// Upper bound on the size of the next snapshot, in bytes.
    snapshot_size_bound: u64,
    sizes: Sizes,
}

impl Store {
    /// Opens or creates the database in `directory` and verifies its entire contents.
    ///
    /// # Errors
    /// Fails if the file is inaccessible or corrupt, or has a later format.
    pub fn open(directory: &Directory) -> Result<(Self, Contents), Error> {
        let path = directory.path().join(FILE);
        if !path.try_exists().map_err(|error| io_error(&path, error))? {
            Self::create(directory, &path)?;
        }

        // The writer thread of a node that has just stopped closes the file after the directory is unlocked.
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        let store = loop {
            match Self::with_backend(ChecksummedFile::open(&path), path.clone()) {
                Err(Error::Locked { .. }) if Instant::now() < deadline => {
                    std::thread::sleep(CLOSE_POLL_INTERVAL)
                }
                result => break result?,
            }
        };

        let contents = store.read().map_err(|error| database_error(&store.path, error))?;
        store.verify(&contents)?;

        let sizes = Sizes::of(&contents);
        store.snapshot_size_bound.store(sizes.snapshot_and_log(), Ordering::Relaxed);
        *store.sizes.lock() = sizes;
        Ok((store, contents))
    }

    /// Reopens a file that this process has already verified.
    fn reopen(closed: ClosedStore) -> Result<Self, Error> {
        let ClosedStore { path, snapshot_size_bound, sizes } = closed;
        let store = Self::with_backend(ChecksummedFile::open(&path), path)?;
        store.snapshot_size_bound.store(snapshot_size_bound, Ordering::Relaxed);
        *store.sizes.lock() = sizes;
        Ok(store)
    }

    /// Tries to reserve the disk space that the database file needs to store its next snapshot. Returns
    /// true if the disk is too full for that.
    fn is_low_on_space(&self) -> bool {
        self.reservation.reserve_for_value(self.snapshot_size_bound.load(Ordering::Relaxed));
        self.reservation.is_low_on_space()
    }

    fn usage(&self) -> Usage {
        let sizes = self.sizes.lock();
        let total = sizes.total();
        let is_sparse = self.reservation.file_length() > total * MAX_OVERHEAD_FACTOR + MAX_OVERHEAD_SIZE;
        Usage { snapshot_and_log: sizes.snapshot_and_log(), can_shrink: is_sparse && total <= MAX_MOVED_SIZE }
    }

    /// Moves the values to the start of the file and truncates it, unless a trial write takes longer than
    /// `max_write_time`. By itself, redb returns only the free pages at the end.
    ///
    /// The pages move in transactions, so a crash leaves the same values.
    ///
    /// # Errors
    /// Fails like [`Self::commit`].
    fn shrink(&mut self, max_write_time: Duration) -> Result<(), Error> {
        let started = Instant::now();
        self.commit(&[Write::Set(Fact::Format, vec![FORMAT])])?;
        if started.elapsed() > max_write_time {
            return Ok(());
        }
        self.database.compact().map_err(|error| database_error(&self.path, error.into()))?;
        Ok(())
    }

    /// Closes the database file and returns the state that `reopen` needs.
    fn close(self) -> ClosedStore {
        ClosedStore {
            path: self.path,
            snapshot_size_bound: self.snapshot_size_bound.into_inner(),
            sizes: self.sizes.into_inner(),
        }
    }

    /// Creates the database under a temporary name and then renames it. A crash during creation thus cannot
    /// leave a partial database file, which would look corrupt.
    fn create(directory: &Directory, path: &Path) -> Result<(), Error> {
        let unfinished = path.with_extension("new");
        let staged =
            StagedFile::new(AT_FDCWD, path, &unfinished).map_err(|error| io_error(&unfinished, error))?;
        let store = Self::with_backend(ChecksummedFile::create(&unfinished), unfinished.clone())?;
        store
            .commit(&[Write::Set(Fact::Format, vec![FORMAT]), Write::Set(Fact::Node, directory.new_id()?)])?;
        drop(store);
        staged.commit().map_err(|error| io_error(path, error))
    }

    fn with_backend(backend: io::Result<ChecksummedFile>, path: PathBuf) -> Result<Self, Error> {
        let backend = backend.map_err(|error| io_error(&path, error))?;
        let reservation = backend.reservation();
        let mut builder = Builder::new();
        builder.set_cache_size(CACHE_SIZE).set_check_integrity_on_open(true);
        let database =
            builder.create_with_backend(backend).map_err(|error| database_error(&path, error.into()))?;
        Ok(Self {
            path,
            reservation,
            snapshot_size_bound: AtomicU64::new(0),
            sizes: Mutex::default(),
            database,
        })
    }

    fn read(&self) -> Result<Contents, redb::Error> {
        let mut contents = Contents::default();
        let transaction = self.database.begin_read()?;
        for fact in transaction.open_table(FACTS)?.iter()? {
            let (fact, value) = fact?;
            contents.facts.insert(fact.value(), value.value().to_vec());
        }
        for entry in transaction.open_table(LOG)?.iter()? {
            let (index, entry) = entry?;
            contents.log.insert(index.value(), entry.value().to_vec());
        }
        Ok(contents)
    }

    /// Checks the invariants that checksums do not cover: format, node ID and log contiguity.
    fn verify(&self, contents: &Contents) -> Result<(), Error> {
        let damaged = |what: &str| Err(Error::Damaged { path: self.path.clone(), what: what.to_owned() });
        match contents.fact(Fact::Format) {
            Some([FORMAT]) => {}
            Some([found]) if *found > FORMAT => {
                return Err(Error::Format { path: self.path.clone(), found: *found });
            }
            _ => return damaged("missing format version"),
        }
        if contents.fact(Fact::Node).is_none() {
            return damaged("missing node ID");
        }
        let indexes = contents.log.keys();
        let has_gap = indexes.clone().zip(indexes.skip(1)).any(|(index, next)| index + 1 != *next);
        if has_gap {
            return damaged("missing log entries");
        }
        Ok(())
    }

    /// Applies `writes` atomically and returns once they are on disk.
    ///
    /// # Errors
    /// Fails if the disk fails or is full. The writes may or may not survive a restart, and the
    /// store accepts no more until it is reopened.
    fn commit(&self, writes: &[Write]) -> Result<(), Error> {
        for write in writes {
            self.sizes.lock().record(write);
            match write {
                Write::Append(_, entry) => {
                    self.snapshot_size_bound.fetch_add(entry.len() as u64, Ordering::Relaxed);
                }
                Write::Set(Fact::Snapshot, value) => {
                    self.snapshot_size_bound.store(value.len() as u64, Ordering::Relaxed)
                }
                _ => {}
            }
        }
        self.transact(writes).map_err(|error| database_error(&self.path, error))
    }

    fn transact(&self, writes: &[Write]) -> Result<(), redb::Error> {
        let mut transaction = self.database.begin_write()?;
        if writes.iter().all(|write| matches!(write, Write::Note(..))) {
            transaction.set_durability(Durability::None)?;
        } else {
            transaction.set_two_phase_commit(true);
        }

        {
            let mut facts = transaction.open_table(FACTS)?;
            let mut log = transaction.open_table(LOG)?;
            for write in writes {
                match write {
                    Write::Set(fact, value) | Write::Note(fact, value) => {
                        facts.insert(*fact as u8, value.as_slice())?;
                    }
                    Write::Append(index, entry) => {
                        log.insert(index, entry.as_slice())?;
                    }
                    Write::Truncate(index) => log.retain_in(*index.., |_, _| false)?,
                    Write::Purge(index) => log.retain_in(..=*index, |_, _| false)?,
                }
            }
        }
        transaction.commit()?;
        Ok(())
    }
}

/// Converts an I/O error on `path` to a store error.
fn io_error(path: &Path, source: io::Error) -> Error {
    match source.kind() {
        io::ErrorKind::InvalidData => Error::Damaged { path: path.to_owned(), what: source.to_string() },
        _ => Error::Io { path: path.to_owned(), source },
    }
}

/// Converts a redb error, distinguishing corruption, which needs a different remedy from a full
/// disk.
fn database_error(path: &Path, source: redb::Error) -> Error {
    match source {
        redb::Error::Corrupted(what) => Error::Damaged { path: path.to_owned(), what },
        redb::Error::UpgradeRequired(_) => {
            Error::Damaged { path: path.to_owned(), what: "unknown format".to_owned() }
        }
        redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
            Error::Damaged { path: path.to_owned(), what: source.to_string() }
        }
        redb::Error::DatabaseAlreadyOpen => Error::Locked { path: path.to_owned() },
        source => Error::Database { path: path.to_owned(), source },
    }
}

#[cfg(test)]
mod tests;
