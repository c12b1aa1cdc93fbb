//! Records all changes of one log entry, or none.

use super::{Compaction, Entry, Journal, Position, position};
use crate::state::{Outcome, Proposal};
use std::collections::BTreeMap;

impl Journal {
    /// Adds `proposals` in order. If one is refused, the journal stays as it was.
    pub(in crate::state) fn record_all(&mut self, index: u64, proposals: &[Proposal]) -> Outcome {
        if let [only] = proposals {
            return self.record(index, only);
        }

        // A copy of a full journal would delay heartbeats, so this gets only the entries that the batch can supersede.
        let mut before = Self {
            lists: self.lists.clone(),
            gone: self.gone.clone(),
            horizon: self.horizon,
            size: self.size,
            ..Self::default()
        };
        let first = position(index, 0);
        for (at, proposal) in (first..).zip(proposals) {
            self.copy_related(proposal, &mut before.entries);
            let outcome = self.record_at(at, proposal);
            if outcome != Outcome::Done {
                self.restore(before, first);
                return outcome;
            }
        }
        Outcome::Done
    }

    fn copy_related(&self, proposal: &Proposal, copies: &mut BTreeMap<Position, Entry>) {
        for at in self.index.related(&proposal.change, self.version(&proposal.change)) {
            if let Some(entry) = self.entries.get(&at) {
                copies.entry(at).or_insert_with(|| entry.clone());
            }
        }
    }

    /// Undoes the changes from `first` on.
    fn restore(&mut self, before: Self, first: Position) {
        for (at, entry) in before.entries {
            self.compact_entry(at, Compaction::Remove);
            self.index.insert(at, &entry);
            self.entries.insert(at, entry);
        }
        for (at, entry) in self.entries.split_off(&first) {
            self.index.remove(at, &entry);
        }

        self.lists = before.lists;
        self.gone = before.gone;
        self.horizon = before.horizon;
        self.size = before.size;
    }
}
