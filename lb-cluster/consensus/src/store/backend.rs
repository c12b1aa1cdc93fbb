//! redb storage backend that preallocates disk space and checksums the header, the only part that
//! redb leaves unprotected.

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use xxhash_rust::xxh3::xxh3_64;

/// Minimum disk space preallocated, in bytes, so that a Raft vote can be stored even when the disk is full.
pub(super) const MIN_RESERVED_BYTES: u64 = 16 << 20;
/// Size of redb's file header, in bytes. One bit in it, which redb does not checksum, selects which of the
/// last two redb transactions is current. If that bit flipped, the database would silently lose its last
/// transaction, which may have stored a Raft vote.
const HEADER_SIZE: usize = 320;
/// Size of redb's file header plus the checksum that lb appends to it. The checksum occupies padding that
/// redb never reads, in the same disk sector as the header.
const CHECKSUMMED_HEADER_SIZE: usize = HEADER_SIZE + size_of::<u64>();

/// Disk space preallocated for the database file. If the disk has room, it includes space for the file to
/// grow once more.
#[derive(Debug)]
pub(super) struct Reservation {
    file: File,
    /// Number of bytes preallocated from the start of the file.
    reserved: AtomicU64,
    /// Maximum size of the next value written, in bytes.
    max_value_size: AtomicU64,
    is_low_on_space: AtomicBool,
}

impl Reservation {
    /// Returns whether the disk was too full to preallocate space for the database file to grow.
    pub(super) fn is_low_on_space(&self) -> bool {
        self.is_low_on_space.load(Ordering::Relaxed)
    }

    /// Returns the length of the database file, or 0 if that cannot be read.
    pub(super) fn file_length(&self) -> u64 {
        self.file.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Preallocates space for a value of up to `max_size` bytes.
    pub(super) fn reserve_for_value(&self, max_size: u64) {
        self.max_value_size.store(max_size, Ordering::Relaxed);
        // Ignore errors, because this space is only reserved for future writes.
        if let Ok(metadata) = self.file.metadata() {
            self.reserve_next_growth(metadata.len());
        }
    }

    /// Preallocates `length` bytes for the database file, plus room for it to grow if the disk allows.
    fn reserve(&self, length: u64) -> io::Result<()> {
        // `reserved` may decrease here. That is correct, because truncating a file also frees the space
        // preallocated beyond its end.
        self.reserved.store(length.max(MIN_RESERVED_BYTES), Ordering::Relaxed);
        reserve(&self.file, length)?;
        self.reserve_next_growth(length);
        Ok(())
    }

    /// Preallocates the space that redb will need when it next enlarges the file. redb either doubles the
    /// file or adds two pages. A page must hold a whole value, and its size is a power of two.
    fn reserve_next_growth(&self, length: u64) {
        let page = self.max_value_size.load(Ordering::Relaxed).next_power_of_two().saturating_mul(2);
        let next = length.saturating_add(length.max(page.saturating_mul(2)));
        if next <= self.reserved.load(Ordering::Relaxed) {
            self.is_low_on_space.store(false, Ordering::Relaxed);
            return;
        }

        let reserved = reserve(&self.file, next).is_ok();
        if reserved {
            self.reserved.store(next, Ordering::Relaxed);
        }
        self.is_low_on_space.store(!reserved, Ordering::Relaxed);
    }
}

/// File backend that adds a checksum to redb's header.
#[derive(Debug)]
pub(super) struct ChecksummedFile {
    backend: FileBackend,
    reservation: Arc<Reservation>,
}

impl ChecksummedFile {
    /// Creates a new file.
    ///
    /// # Errors
    /// Fails if the file exists or cannot be created.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Self::new(OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)?)
    }

    /// Opens an existing file and verifies its header checksum.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, or with `InvalidData` if the checksum does not match.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let damaged = |message: &str| io::Error::new(io::ErrorKind::InvalidData, message);
        let mut header = [0; CHECKSUMMED_HEADER_SIZE];
        file.read_exact_at(&mut header, 0).map_err(|_| damaged("truncated file"))?;
        if header != with_checksum(&header[..HEADER_SIZE]) {
            return Err(damaged("header checksum mismatch"));
        }
        Self::new(file)
    }

    fn new(file: File) -> io::Result<Self> {
        let reservation = Arc::new(Reservation {
            file: file.try_clone()?,
            reserved: AtomicU64::new(0),
            max_value_size: AtomicU64::new(0),
            is_low_on_space: AtomicBool::new(false),
        });
        reservation.reserve(file.metadata()?.len())?;
        let backend = FileBackend::new(file).map_err(io::Error::other)?;
        Ok(Self { backend, reservation })
    }

    /// Returns the handle that manages the disk space preallocated for the database file.
    pub(super) fn reservation(&self) -> Arc<Reservation> {
        Arc::clone(&self.reservation)
    }
}

/// Returns `header` followed by its checksum.
fn with_checksum(header: &[u8]) -> [u8; CHECKSUMMED_HEADER_SIZE] {
    let mut bytes = [0; CHECKSUMMED_HEADER_SIZE];
    bytes[..HEADER_SIZE].copy_from_slice(header);
    bytes[HEADER_SIZE..].copy_from_slice(&xxh3_64(header).to_le_bytes());
    bytes
}

/// Preallocates `length` bytes, or at least `MIN_RESERVED_BYTES`. Succeeds without effect if the file system
/// lacks `fallocate`.
fn reserve(file: &File, length: u64) -> io::Result<()> {
    use nix::errno::Errno;
    use nix::fcntl::{FallocateFlags, fallocate};
    let size = i64::try_from(length.max(MIN_RESERVED_BYTES)).map_err(io::Error::other)?;
    match fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, size) {
        Ok(()) | Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

impl StorageBackend for ChecksummedFile {
    fn len(&self) -> io::Result<u64> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.backend.set_len(len)?;
        self.reservation.reserve(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset == 0 && data.len() == HEADER_SIZE {
            return self.backend.write(0, &with_checksum(data));
        }

        self.backend.write(offset, data)?;
        // A write to a part of the header also changes its checksum.
        if offset < HEADER_SIZE as u64 {
            let mut header = [0; HEADER_SIZE];
            self.backend.read(0, &mut header)?;
            self.backend.write(0, &with_checksum(&header))?;
        }
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}
