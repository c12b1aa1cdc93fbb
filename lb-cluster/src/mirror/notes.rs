//! Last-writer-wins map of named records, replicated outside the Raft log. No I/O.

use crate::state::NodeId;
use lb_core::tls::{FileCopy, Seeds};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Limits on the number of records and (below, in bytes) on total size, record size and name
/// length. A sync message with the full index and one batch of records must fit in a frame.
const MOST: usize = 2000;
const ROOM: usize = 32 << 20;
const LONGEST: usize = 256 << 10;
const NAME: usize = 255;
/// Batch size of a sync message in bytes. The last record may exceed it.
const PARCEL: usize = 128 << 10;

/// Version of a record. The higher node ID breaks ties, so that all nodes pick the same winner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    count: u64,
    node: NodeId,
}

/// Content of a record. Variant order is part of the wire format: only append.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// TLS file changed by a runtime API command.
    File(FileCopy),
    /// Secrets from which ticket keys are derived, and their creation time in seconds since the
    /// Unix epoch.
    Seeds(Seeds, i64),
}

/// Omits all secret material.
impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(copy) => write!(f, "File({:?})", copy.key()),
            Self::Seeds(_, made) => write!(f, "Seeds({made})"),
        }
    }
}

/// Replicated record with its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub version: Version,
    pub body: Body,
}

/// All replicated records on one node.
#[derive(Debug, Default)]
pub struct Notes {
    all: BTreeMap<String, (Note, usize)>,
    size: usize,
    /// Digest of all names and versions, equal on nodes that are in sync.
    digest: u64,
}

/// Sync request or response between two nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letter {
    /// Digest of the sender's record names and versions.
    pub digest: u64,
    /// The sender's record names and versions, included if the digests differ.
    pub index: Option<Vec<(String, Version)>>,
    /// Records that the receiver lacks.
    pub notes: Vec<(String, Note)>,
}

/// Hashes a record's name and version for inclusion in the digest.
fn stamp(name: &str, version: Version) -> u64 {
    let Version { count, node } = version;
    lb_core::compile::fingerprint(&(name, count, node))
}

fn length(name: &str, note: &Note) -> usize {
    name.len() + postcard::to_allocvec(note).map_or(usize::MAX, |bytes| bytes.len())
}

impl Notes {
    /// Writes a local record. `now`, in milliseconds, is the minimum version, so that a restarted
    /// node that has not synced yet still supersedes earlier writes.
    ///
    /// # Errors
    /// Fails if a size or count limit would be exceeded.
    pub fn write(&mut self, node: NodeId, now: u64, name: String, body: Body) -> Result<(), String> {
        let before = self.all.get(&name).map_or(0, |(note, _)| note.version.count);
        let count = now.max(before.saturating_add(1));
        let note = Note { version: Version { count, node }, body };
        match self.put(name, note) {
            true => Ok(()),
            false => Err(format!(
                "nodes have room for {MOST} files of {} KiB, and {} MiB together",
                LONGEST >> 10,
                ROOM >> 20
            )),
        }
    }

    /// Stores a record. Returns false if it is not newer than the existing one or exceeds a limit.
    pub fn put(&mut self, name: String, note: Note) -> bool {
        let before = self.all.get(&name).map(|(known, length)| (known.version, *length));
        let length = length(&name, &note);
        let size = (self.size - before.map_or(0, |(_, length)| length)).saturating_add(length);
        let is_late = before.is_some_and(|(version, _)| version >= note.version);
        let fits = name.len() <= NAME && length <= LONGEST && size <= ROOM;
        if is_late || !fits || before.is_none() && self.all.len() == MOST {
            return false;
        }
        self.size = size;
        self.digest ^= before.map_or(0, |(version, _)| stamp(&name, version)) ^ stamp(&name, note.version);
        self.all.insert(name, (note, length));
        true
    }

    pub fn get(&self, name: &str) -> Option<&Body> {
        self.all.get(name).map(|(note, _)| &note.body)
    }

    pub fn bodies(&self) -> impl Iterator<Item = (&String, &Body)> {
        self.all.iter().map(|(name, (note, _))| (name, &note.body))
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    fn index(&self) -> Vec<(String, Version)> {
        self.all.iter().map(|(name, (note, _))| (name.clone(), note.version)).collect()
    }

    /// Builds a sync message in reply to `heard`. It contains only the digest unless the digests
    /// differ.
    pub fn letter(&self, heard: Option<&Letter>) -> Letter {
        let digest = self.digest;
        let Some(heard) = heard.filter(|heard| heard.digest != digest) else {
            return Letter { digest, ..Letter::default() };
        };
        Letter { digest, index: Some(self.index()), notes: self.missing(heard) }
    }

    /// Returns one batch of the records that the sender of `heard` lacks.
    fn missing(&self, heard: &Letter) -> Vec<(String, Note)> {
        let Some(index) = &heard.index else { return Vec::new() };
        let known: BTreeMap<&str, Version> = index.iter().map(|(name, at)| (name.as_str(), *at)).collect();
        let mut room = PARCEL;
        let mut missing = Vec::new();
        for (name, (note, length)) in &self.all {
            if known.get(name.as_str()).is_some_and(|version| *version >= note.version) {
                continue;
            }
            missing.push((name.clone(), note.clone()));
            room = room.saturating_sub(*length);
            if room == 0 {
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
    fn talk(one: &mut Notes, other: &mut Notes) -> usize {
        let mut heard = None;
        for letters in 0..100 {
            let letter = one.letter(heard.as_ref());
            for (name, note) in &letter.notes {
                other.put(name.clone(), note.clone());
            }
            let answer = other.letter(Some(&letter));
            for (name, note) in &answer.notes {
                one.put(name.clone(), note.clone());
            }
            if one.digest() == other.digest() {
                return letters;
            }
            heard = Some(answer);
        }
        usize::MAX
    }

    #[test]
    fn nodes_come_to_have_the_same() {
        let (mut one, mut other) = (Notes::default(), Notes::default());
        assert_eq!(talk(&mut one, &mut other), 0);
        assert_eq!(one.write(NodeId(1), 5, "a".into(), body(1)), Ok(()));
        assert_eq!(other.write(NodeId(2), 5, "a".into(), body(2)), Ok(()));
        assert_eq!(other.write(NodeId(2), 5, "b".into(), body(3)), Ok(()));
        assert!(talk(&mut one, &mut other) < 3);
        // Both versions of `a` have the same timestamp, so the higher node ID wins.
        assert_eq!((one.get("a"), one.get("b")), (Some(&body(2)), Some(&body(3))));
        assert_eq!(one.write(NodeId(1), 5, "a".into(), body(4)), Ok(()));
        assert!(talk(&mut other, &mut one) < 3);
        assert_eq!(other.get("a"), Some(&body(4)));
    }

    #[test]
    fn notes_are_bounded() {
        let mut notes = Notes::default();
        for number in 0..MOST {
            assert_eq!(notes.write(NodeId(1), 5, number.to_string(), body(0)), Ok(()));
        }
        assert!(notes.write(NodeId(1), 5, "more".into(), body(0)).is_err());
        assert_eq!(notes.write(NodeId(1), 5, "7".into(), body(1)), Ok(()));
        assert!(notes.size < ROOM);
    }
}
