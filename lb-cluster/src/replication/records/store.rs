//! Last-writer-wins map of named records, replicated outside the Raft log. No I/O.

use crate::messages::secrets::{Body, Record, SyncMessage, Version};
use crate::state::NodeId;
use lb_proxy::compile::pinned;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of records. A sync message may list every record's name and version, and must still fit in
/// one transport frame together with a batch of records.
const MAX_RECORDS: usize = 2000;
/// Maximum size of all records together, in bytes.
const MAX_TOTAL_SIZE: usize = 32 << 20;
/// Maximum size of one record in bytes.
const MAX_RECORD_SIZE: usize = 256 << 10;
/// Maximum length of a record's name in bytes.
const MAX_NAME_LENGTH: usize = 255;
/// Size in bytes at which no more records are added to a sync message. This is a soft limit: the record
/// that crosses it is still included.
const BATCH_SIZE: usize = 128 << 10;

/// Bytes that are reserved for the key and the OCSP response of a certificate, which later commands may supply.
const RECORD_RESERVE: usize = 16 << 10;
/// Maximum length of the kind of file with which a record's name starts.
const KIND_RESERVE: usize = 12;

/// A record does not fit within the limits on size and count.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "replication is limited to {} files of {} KiB each and {} MiB in total",
    MAX_RECORDS,
    MAX_RECORD_SIZE >> 10,
    MAX_TOTAL_SIZE >> 20
)]
pub(super) struct LimitExceeded;

/// All replicated records on one node.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// The records by name, each with its encoded size.
    by_name: BTreeMap<String, (Record, usize)>,
    size: usize,
    /// Digest of all names and versions, equal on nodes that are in sync.
    digest: u64,
}

/// Hashes a record's name and version for inclusion in the digest. The text is part of the wire format.
fn version_hash(name: &str, version: Version) -> u64 {
    let Version { count, node } = version;
    xxh3_64(format!("({}, {count}, NodeId({}))", pinned::text(&name), node.0).as_bytes())
}

fn encoded_size(name: &str, record: &Record) -> usize {
    name.len() + postcard::to_allocvec(record).map_or(usize::MAX, |bytes| bytes.len())
}

impl Records {
    /// Writes a record on this node. Its version is at least `now`, the current time in milliseconds, so
    /// that a write on a restarted node that has not synced yet still supersedes earlier writes.
    ///
    /// # Errors
    /// Fails if a size or count limit would be exceeded.
    pub(super) fn write(
        &mut self,
        node: NodeId,
        now: u64,
        name: String,
        body: Body,
    ) -> Result<(), LimitExceeded> {
        let previous = self.by_name.get(&name).map_or(0, |(record, _)| record.version.count);
        let count = now.max(previous.saturating_add(1));
        let record = Record { version: Version { count, node }, body };
        if self.put(name, record) { Ok(()) } else { Err(LimitExceeded) }
    }

    /// Stores a record. Returns false if it is not newer than the existing one or exceeds a limit.
    pub(super) fn put(&mut self, name: String, record: Record) -> bool {
        let previous = self.by_name.get(&name).map(|(known, length)| (known.version, *length));
        let length = encoded_size(&name, &record);
        let size = (self.size - previous.map_or(0, |(_, length)| length)).saturating_add(length);
        let is_stale = previous.is_some_and(|(version, _)| version >= record.version);
        let fits = name.len() <= MAX_NAME_LENGTH && length <= MAX_RECORD_SIZE && size <= MAX_TOTAL_SIZE;
        if is_stale || !fits || previous.is_none() && self.by_name.len() == MAX_RECORDS {
            return false;
        }

        self.size = size;
        if let Some((version, _)) = previous {
            self.digest ^= version_hash(&name, version);
        }
        self.digest ^= version_hash(&name, record.version);
        self.by_name.insert(name, (record, length));
        true
    }

    pub(super) fn get(&self, name: &str) -> Option<&Body> {
        self.by_name.get(name).map(|(record, _)| &record.body)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Record)> {
        self.by_name.iter().map(|(name, (record, _))| (name, record))
    }

    /// Checks that a new record for the file `name`, with a content of `size` bytes, would fit.
    pub(super) fn reserve(&self, name: &str, size: usize) -> Result<(), LimitExceeded> {
        let is_file =
            |(record, _): &&(Record, usize)| matches!(&record.body, Body::File(copy) if copy.name == name);
        let replaced = self.by_name.values().find(is_file).map(|(_, length)| *length);
        let length = size + RECORD_RESERVE;
        let fits = length <= MAX_RECORD_SIZE
            && name.len() + KIND_RESERVE <= MAX_NAME_LENGTH
            && self.size - replaced.unwrap_or(0) + length <= MAX_TOTAL_SIZE
            && (replaced.is_some() || self.by_name.len() < MAX_RECORDS);
        if fits { Ok(()) } else { Err(LimitExceeded) }
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    fn index(&self) -> Vec<(String, Version)> {
        self.by_name.iter().map(|(name, (record, _))| (name.clone(), record.version)).collect()
    }

    /// Builds the reply to the peer's sync message `received`. The reply always carries the digest of this
    /// node's records. If the two nodes' digests differ, it also lists this node's record names and versions,
    /// and includes records that the peer lacks.
    pub(super) fn sync_message(&self, received: Option<&SyncMessage>) -> SyncMessage {
        let digest = self.digest;
        let Some(received) = received.filter(|received| received.digest != digest) else {
            return SyncMessage { digest, ..SyncMessage::default() };
        };
        SyncMessage { digest, index: Some(self.index()), notes: self.missing(received) }
    }

    /// Returns one batch of the records that the sender of `received` lacks.
    fn missing(&self, received: &SyncMessage) -> Vec<(String, Record)> {
        let Some(index) = &received.index else { return Vec::new() };
        let known: BTreeMap<&str, Version> = index.iter().map(|(name, at)| (name.as_str(), *at)).collect();
        let mut remaining_size = BATCH_SIZE;
        let mut missing = Vec::new();
        for (name, (record, length)) in &self.by_name {
            if known.get(name.as_str()).is_some_and(|version| *version >= record.version) {
                continue;
            }
            missing.push((name.clone(), record.clone()));
            remaining_size = remaining_size.saturating_sub(*length);
            if remaining_size == 0 {
                break;
            }
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(at: i64) -> Body {
        Body::Seeds([[0; 32]; 3], at)
    }

    /// Synchronises two nodes and returns the number of additional round trips needed.
    fn synchronise(one: &mut Records, other: &mut Records) -> usize {
        let mut received = None;
        for round_trips in 0..100 {
            let sync = one.sync_message(received.as_ref());
            for (name, record) in &sync.notes {
                other.put(name.clone(), record.clone());
            }
            let answer = other.sync_message(Some(&sync));
            for (name, record) in &answer.notes {
                one.put(name.clone(), record.clone());
            }
            if one.digest() == other.digest() {
                return round_trips;
            }
            received = Some(answer);
        }
        usize::MAX
    }

    #[test]
    fn records_converge() {
        let mut one = Records::default();
        let mut other = Records::default();
        assert_eq!(synchronise(&mut one, &mut other), 0);
        assert_eq!(one.write(NodeId(1), 5, "a".into(), body(1)), Ok(()));
        assert_eq!(other.write(NodeId(2), 5, "a".into(), body(2)), Ok(()));
        assert_eq!(other.write(NodeId(2), 5, "b".into(), body(3)), Ok(()));
        assert!(synchronise(&mut one, &mut other) < 3);
        // Both versions of `a` have the same timestamp, so the higher node ID wins.
        assert_eq!((one.get("a"), one.get("b")), (Some(&body(2)), Some(&body(3))));
        assert_eq!(one.write(NodeId(1), 5, "a".into(), body(4)), Ok(()));
        assert!(synchronise(&mut other, &mut one) < 3);
        assert_eq!(other.get("a"), Some(&body(4)));
    }

    #[test]
    fn record_count_is_bounded() {
        let mut records = Records::default();
        for number in 0..MAX_RECORDS {
            assert_eq!(records.write(NodeId(1), 5, number.to_string(), body(0)), Ok(()));
        }
        assert!(records.write(NodeId(1), 5, "more".into(), body(0)).is_err());
        assert_eq!(records.write(NodeId(1), 5, "7".into(), body(1)), Ok(()));
        assert!(records.size < MAX_TOTAL_SIZE);
    }

    #[test]
    fn digest_keeps_its_released_value() {
        assert_eq!(version_hash("a", Version { count: 1, node: NodeId(2) }), 0xb17d_3ee1_4d49_857f);
    }
}
