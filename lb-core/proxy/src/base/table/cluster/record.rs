//! The messages that carry entries between nodes.
//!
//! A message has [`MARKER`] and the sender's time. Unless it ends there, a table definition and records follow. Numbers,
//! definitions, keys and values are encoded as in HAProxy's peers protocol. A record has:
//!
//! 1. 1 for a tombstone, otherwise 0.
//! 2. The remaining lifetime in milliseconds, or 0 for a whole one.
//! 3. The key and the sender's own values.
//! 4. The stamp of the last clear, and that of each value's last overwrite.
//! 5. The number of other nodes, and for each its ID and its values.

use super::merge::{Record, Source};
use super::{MAX_STORED_NODES, MESSAGE_SIZE, Stamp};
use crate::base::table::wire::{DICTIONARY_SIZE, Definition, Part, put_varint, take_varint};
use crate::base::table::{Entry, Table, Timestamp};
use std::sync::Arc;

/// The start of every message.
const MARKER: [u8; 2] = [0, 1];

/// The definition that precedes an attachment: a table without a name, with string keys and no values. To
/// `Tables::merge_message`, that is an unknown table, which it ignores.
pub(super) const NO_TABLE: [u8; 7] = [6, 0, 0, 6, 0, 0, 0];

/// Returns the start of a message that is sent at `time`.
pub(super) fn header(time: Stamp) -> Vec<u8> {
    let mut out = MARKER.to_vec();
    put_varint(&mut out, time.0);
    out
}

/// A received message.
pub(super) struct Message<'a> {
    pub(super) time: Stamp,
    rest: &'a [u8],
}

impl<'a> Message<'a> {
    /// Reads the header. Returns `None` if the message has another format.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(&MARKER)?;
        let time = Stamp(take_varint(&mut rest)?);
        Some(Self { time, rest })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn attachment(&self) -> Option<&'a [u8]> {
        self.rest.strip_prefix(&NO_TABLE)
    }

    pub(super) fn take_definition(&mut self) -> Option<Definition> {
        Definition::take(&mut self.rest)
    }
}

impl Table {
    /// Makes the entries of each [`Part`] adjacent, so that they fill whole messages. Keeps the order within a part.
    pub(super) fn group_by_part(&self, entries: &mut [Arc<Entry>]) {
        if entries.iter().any(|entry| self.part_of(entry) == Part::Ipv6) {
            entries.sort_by_key(|entry| self.part_of(entry) == Part::Main);
        }
    }

    /// Encodes one message, popping entries from the end of `entries` until it is full or their [`Part`] changes.
    pub(super) fn encode_message(&self, entries: &mut Vec<Arc<Entry>>) -> Vec<u8> {
        let part = entries.last().map_or(Part::Main, |entry| self.part_of(entry));
        let mut body = Vec::with_capacity(1024);
        self.put_definition(part, &mut body);
        let now = Timestamp::now();
        while body.len() < MESSAGE_SIZE
            && let Some(entry) = entries.pop_if(|entry| self.part_of(entry) == part)
        {
            if !entry.is_removed() {
                self.encode_record(&entry, now, &mut body);
            }
        }
        // The time is read last, so that no stamp in the message is later.
        [header(self.clock.now()), body].concat()
    }

    fn encode_record(&self, entry: &Entry, now: Timestamp, out: &mut Vec<u8>) {
        let words = entry.words();
        put_varint(out, entry.is_tombstone.into());
        put_varint(out, self.ttl_millis(entry, now));
        self.encode_locked_entry(entry, &words, now, out);

        put_varint(out, self.layout.cleared_at(&words).0);
        for (_, cell) in self.layout.cells() {
            put_varint(out, self.layout.written_at(cell, &words).0);
        }

        let others = || self.layout.blocks.others(&words);
        put_varint(out, others().count() as u64);
        for (node, values) in others() {
            put_varint(out, node);
            self.encode_values(values, now, out);
        }
    }

    /// Merges the records that follow the definition in `message`. Returns `None` at the first malformed one.
    pub(super) fn merge_records(
        &self,
        source: Source,
        definition: &Definition,
        mut message: Message<'_>,
    ) -> Option<()> {
        let rest = &mut message.rest;
        let mut strings = [const { None }; DICTIONARY_SIZE];
        while !rest.is_empty() {
            let is_tombstone = take_varint(rest)? != 0;
            let ttl_millis = take_varint(rest)?;
            let (key, values) = definition.entry(rest, &mut strings)?;

            let cleared_at = Stamp(take_varint(rest)?);
            let stamps = values.iter().map(|_| take_varint(rest).map(Stamp)).collect::<Option<_>>()?;

            let count = take_varint(rest).filter(|count| *count <= MAX_STORED_NODES as u64)?;
            let others =
                (0..count).map(|_| Some((take_varint(rest)?, definition.values(rest, &mut strings)?)));
            let others = others.collect::<Option<_>>()?;

            let Some(key) = self.local_key(definition, key) else { continue };
            if is_tombstone {
                self.merge_tombstone(&key, cleared_at, self.received_until(source, ttl_millis));
            } else {
                self.merge(source, &Record { key, ttl_millis, cleared_at, values, stamps, others });
            }
        }
        Some(())
    }
}
