//! The sizes of the stored values. redb could report their total only by reading the whole file.

use super::{Contents, Fact, Write};
use std::collections::BTreeMap;

/// The length of each fact and log entry, in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Sizes {
    facts: BTreeMap<u8, u64>,
    entries: BTreeMap<u64, u64>,
    /// The sum of `entries`.
    log: u64,
}

impl Sizes {
    pub(super) fn of(contents: &Contents) -> Self {
        let facts = contents.facts.iter().map(|(fact, value)| (*fact, value.len() as u64)).collect();
        let entries: BTreeMap<u64, u64> =
            contents.log.iter().map(|(index, entry)| (*index, entry.len() as u64)).collect();
        let log = entries.values().sum();
        Self { facts, entries, log }
    }

    pub(super) fn record(&mut self, write: &Write) {
        match write {
            Write::Set(fact, value) | Write::Note(fact, value) => {
                self.facts.insert(*fact as u8, value.len() as u64);
            }
            Write::Append(index, entry) => {
                self.log += entry.len() as u64;
                self.log -= self.entries.insert(*index, entry.len() as u64).unwrap_or(0);
            }
            Write::Truncate(first) => {
                self.entries.retain(|index, _| index < first);
                self.log = self.entries.values().sum();
            }
            Write::Purge(last) => {
                self.entries.retain(|index, _| index > last);
                self.log = self.entries.values().sum();
            }
        }
    }

    pub(super) fn snapshot_and_log(&self) -> u64 {
        self.facts.get(&(Fact::Snapshot as u8)).copied().unwrap_or(0) + self.log
    }

    pub(super) fn total(&self) -> u64 {
        self.facts.values().sum::<u64>() + self.log
    }
}
