//! Copies a table to the process that replaces this one, in the encoding of the peers protocol.

use super::wire::{DICTIONARY_SIZE, Definition, Part, ReceivedValue, put_varint, take_varint};
use super::{Data, Entry, Table, Timestamp};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl Table {
    /// Encodes the key length, the definition, and each entry of `part` with its remaining lifetime, oldest first.
    pub(crate) fn export(&self, part: Part) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.spec.length as u64);
        self.put_definition(part, &mut out);

        let mut entries = Vec::new();
        self.each(|entry| {
            if self.part_of(entry) == part {
                entries.push((entry.expires_at.load(Relaxed), Arc::clone(entry)));
            }
        });
        entries.sort_unstable_by_key(|(expires_at, _)| *expires_at);
        for (_, entry) in entries {
            put_varint(&mut out, self.ttl_millis(&entry, Timestamp::now()));
            self.encode_entry(&entry, &mut out);
        }
        out
    }

    /// Adds the entries of [`Self::export`] to a table that carries no traffic yet. Returns `None` if the key's type
    /// or length differs, or at the first malformed entry.
    pub(crate) fn import(&self, mut bytes: &[u8]) -> Option<()> {
        let rest = &mut bytes;
        let key_length = take_varint(rest)?;
        if key_length != self.spec.length as u64 {
            return None;
        }
        let definition = Definition::take(rest)?;

        let mut strings = [const { None }; DICTIONARY_SIZE];
        while !rest.is_empty() {
            let remaining_micros = take_varint(rest)?.saturating_mul(1000);
            let now = Timestamp::now();
            let (key, values) = definition.entry(rest, &mut strings)?;
            let lifetime =
                if remaining_micros == 0 { self.lifetime } else { remaining_micros.min(self.lifetime) };
            let key = self.local_key(&definition, key)?;
            let Some(entry) = self.add_with_lifetime(&key, now, lifetime) else {
                continue;
            };

            let mut words = entry.words();
            // The open connections stay with the old process.
            for ReceivedValue { column, index, value } in &values {
                if column.data != Data::ConnCur
                    && let Some(cell) = self.layout.cell(column.data, *index)
                {
                    self.store_value(cell, &mut words, now, column, value);
                }
            }
        }
        Some(())
    }

    /// Adds an entry that lasts `lifetime` microseconds, unless the key exists or the table is full.
    fn add_with_lifetime(&self, key: &[u8], now: Timestamp, lifetime: u64) -> Option<Arc<Entry>> {
        let hash = self.hasher.hash_one(key);
        let part = self.partitions.get(self.partition_index(hash))?;
        if part.lock().find(hash, key).is_some() {
            return None;
        }
        if !self.make_room(self.partition_index(hash), now) {
            return None;
        }

        let entry = self.new_entry(key, hash, now.0.saturating_add(lifetime));
        part.lock().add(Arc::clone(&entry));
        Some(entry)
    }
}
