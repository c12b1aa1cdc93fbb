//! One verified version of an MMDB file.

use crate::field::Field;
use crate::sys::Pages;
use maxminddb::{LookupResult, Metadata, Reader, WithinOptions};
use serde::de::IgnoredAny;
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;

const MAX_FILE_SIZE: u64 = 4 << 30;

/// The attributes that change when a file is written or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    inode: (u64, u64),
    size: u64,
    changed: (i64, i64),
}

impl Stamp {
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let status = file.metadata()?;
        Ok(Self {
            inode: (status.dev(), status.ino()),
            size: status.len(),
            changed: (status.ctime(), status.ctime_nsec()),
        })
    }
}

pub(crate) struct Database {
    reader: Reader<Pages>,
    pub(crate) size: usize,
    /// `None` if the content does not come from a disk.
    pub(crate) stamp: Option<Stamp>,
}

/// Creates the error for a fault in a file's content, which another attempt would find again.
pub(crate) fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string().replace(char::is_control, " "))
}

impl Database {
    pub(crate) fn from_file(file: &File) -> io::Result<Self> {
        let stamp = Stamp::of(file)?;
        let pages = copy(file, stamp.size);
        if Stamp::of(file)? != stamp {
            return Err(io::Error::other("the file changed while it was read"));
        }
        Self::verified(pages?, Some(stamp))
    }

    pub(crate) fn from_bytes(content: &[u8]) -> io::Result<Self> {
        Self::verified(copy(content, content.len() as u64)?, None)
    }

    fn verified(pages: Pages, stamp: Option<Stamp>) -> io::Result<Self> {
        let size = pages.as_ref().len();
        let database = Self { reader: Reader::from_source(pages).map_err(invalid)?, size, stamp };
        // `verify` rejects a file without these texts, which some writers omit.
        if database.metadata().description.is_empty() || database.kind().is_empty() {
            database.any_record(|record| record.decode::<IgnoredAny>().map(|_| false).map_err(invalid))?;
        } else {
            database.reader.verify().map_err(invalid)?;
        }
        Ok(database)
    }

    pub(crate) fn metadata(&self) -> &Metadata {
        self.reader.metadata()
    }

    /// Returns the database type, such as `GeoLite2-City`.
    pub(crate) fn kind(&self) -> &str {
        &self.metadata().database_type
    }

    pub(crate) fn record(&self, address: IpAddr) -> Option<LookupResult<'_, Pages>> {
        self.reader.lookup(address.to_canonical()).ok()
    }

    pub(crate) fn has_field(&self, field: &Field) -> io::Result<bool> {
        self.any_record(|record| Ok(field.read(record).is_some()))
    }

    /// Calls `test` once for each record, until it returns true.
    fn any_record(&self, test: impl Fn(&LookupResult<'_, Pages>) -> io::Result<bool>) -> io::Result<bool> {
        let mut visited = Pages::new(self.size.div_ceil(8))?;
        let max_networks = (self.metadata().node_count as usize).saturating_mul(3);
        let options = WithinOptions::default().include_networks_without_data();
        for (count, network) in self.reader.networks(options).map_err(invalid)?.enumerate() {
            if count > max_networks {
                return Err(invalid("the search tree has a cycle"));
            }
            let record = network.map_err(invalid)?;
            let Some(offset) = record.offset() else { continue };
            let bit = 1_u8 << (offset % 8);
            if let Some(byte) = visited.as_mut().get_mut(offset / 8).filter(|byte| **byte & bit == 0) {
                *byte |= bit;
                if test(&record)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

fn copy(mut content: impl Read, size: u64) -> io::Result<Pages> {
    if size == 0 {
        return Err(invalid("the file is empty"));
    }
    if size > MAX_FILE_SIZE {
        return Err(invalid(format!("the file is larger than {} GiB", MAX_FILE_SIZE >> 30)));
    }
    let mut pages = Pages::new(usize::try_from(size).map_err(invalid)?)?;
    content.read_exact(pages.as_mut())?;
    Ok(pages)
}
