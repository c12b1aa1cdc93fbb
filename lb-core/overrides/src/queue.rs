//! The events that are in force on one node, and have yet to be committed.

use crate::{Event, Key};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The place of an event in the queue.
pub type Ticket = u64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queued {
    pub event: Event,
    /// Whether the event comes from the journal of lb 0.8. Every node then has it, and only the leader commits it.
    pub is_imported: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    events: BTreeMap<Ticket, Queued>,
    by_key: BTreeMap<Key, Vec<Ticket>>,
    next: Ticket,
    /// The number of events that are not imported.
    own_count: usize,
    /// Grows with each change to the events that are not imported.
    revision: u64,
}

impl Queue {
    /// Appends an event, and drops the writes that it replaces.
    pub(crate) fn push(&mut self, queued: Queued) {
        self.insert(self.next, queued);
    }

    pub(crate) fn insert(&mut self, ticket: Ticket, queued: Queued) {
        if let Some(entry) = queued.event.written() {
            for earlier in self.by_key.get(queued.event.key()).cloned().unwrap_or_default() {
                // An import does not replace an event that this node must commit.
                let is_replaced = self.events.get(&earlier).is_some_and(|old| {
                    (old.is_imported || !queued.is_imported)
                        && old.event.written().is_some_and(|old| entry.replaces(old))
                });
                if is_replaced {
                    self.remove(earlier);
                }
            }
        }

        if !queued.is_imported {
            self.own_count += 1;
            self.revision += 1;
        }
        self.by_key.entry(queued.event.key().clone()).or_default().push(ticket);
        self.events.insert(ticket, queued);
        self.next = self.next.max(ticket + 1);
    }

    pub(crate) fn key(&self, ticket: Ticket) -> Option<&Key> {
        self.events.get(&ticket).map(|queued| queued.event.key())
    }

    /// Removes an event, and returns its key.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<Key> {
        let queued = self.events.remove(&ticket)?;
        if !queued.is_imported {
            self.own_count -= 1;
            self.revision += 1;
        }
        let key = queued.event.key();
        let tickets = self.by_key.get_mut(key)?;
        tickets.retain(|other| *other != ticket);
        if tickets.is_empty() {
            self.by_key.remove(key);
        }
        Some(key.clone())
    }

    /// Changes the revision, as when the imported events have gone.
    pub(crate) fn revise(&mut self) {
        self.revision += 1;
    }

    /// Returns the ticket of the next event.
    pub(crate) fn next_ticket(&self) -> Ticket {
        self.next
    }

    pub(crate) fn own_count(&self) -> usize {
        self.own_count
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Ticket, &Queued)> {
        self.events.iter().map(|(ticket, queued)| (*ticket, queued))
    }

    /// Iterates over the events of `key`, oldest first.
    pub(crate) fn of(&self, key: &Key) -> impl Iterator<Item = &Event> {
        let tickets = self.by_key.get(key).into_iter().flatten();
        tickets.filter_map(|ticket| self.events.get(ticket)).map(|queued| &queued.event)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.by_key.keys()
    }

    pub(crate) fn keys_from(&self, first: &Key) -> impl Iterator<Item = &Key> {
        self.by_key.range(first..).map(|(key, _)| key)
    }
}
