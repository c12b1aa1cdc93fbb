//! The state of an [`Owner`] that outlasts its process.

use super::{Chosen, Owner, Site};
use crate::queue::{Queued, Ticket};
use crate::record::{Override, Record};
use crate::written::{Slot, Status};
use crate::{Key, Member, Stamp, Table, Written};
use serde::{Deserialize, Serialize};
use std::ops::Bound;
use std::sync::Arc;

/// What a cluster node keeps on its disk. It has no private key, and nothing that a rule has written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    queue: Vec<(Ticket, Queued)>,
    clock: Stamp,
}

/// What a worker passes to the one that replaces it, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inherited {
    me: Member,
    stored: Stored,
    table: Table,
    written: Vec<(Key, Slot)>,
    unsent: Vec<Key>,
    applied: Vec<(Key, Override)>,
    loaded_at: Stamp,
    trial_start: Ticket,
}

impl Owner {
    pub fn stored(&self) -> Stored {
        let queue = self.queue.iter().map(|(ticket, queued)| (ticket, queued.clone())).collect();
        Stored { queue, clock: self.clock }
    }

    /// Continues from the previous run of the node `me`, whose replica has `table`. A load must follow.
    pub fn from_stored(me: Member, table: Table, stored: Stored) -> Self {
        let clock = stored.clock.max(table.latest());
        let mut owner = Self { me, table, clock, replay_clock: stored.clock, ..Self::default() };
        for (ticket, queued) in stored.queue {
            owner.queue.insert(ticket, queued);
        }
        // The node may have stopped during a trial.
        let first_edit =
            owner.queue.iter().find(|(_, it)| it.event.written().is_none() && it.event.stamp() > 0);
        owner.trial_start = first_edit.map_or(owner.queue.next_ticket(), |(ticket, _)| ticket);
        owner
    }

    /// Returns the state for a new worker. Call [`Self::observe_all`] first.
    pub fn export(&self) -> Inherited {
        let written = self.written.iter_from(Bound::Unbounded);
        Inherited {
            me: self.me,
            stored: self.stored(),
            table: self.table.clone(),
            written: written.map(|(key, slot)| (key.clone(), slot.clone())).collect(),
            unsent: self.unsent.iter().cloned().collect(),
            applied: self.applied.iter().map(|(key, chosen)| (key.clone(), chosen.entry().clone())).collect(),
            loaded_at: self.loaded_at,
            trial_start: self.trial_start,
        }
    }

    /// Continues from the previous worker. A load must follow.
    pub fn from_inherited(inherited: Inherited) -> Self {
        let mut owner = Self::from_stored(inherited.me, inherited.table, inherited.stored);
        owner.loaded_at = inherited.loaded_at;
        owner.trial_start = inherited.trial_start.min(owner.queue.next_ticket());
        owner.unsent.extend(inherited.unsent);
        for (key, slot) in inherited.written {
            owner.written.put(key, slot);
        }
        for (key, entry) in inherited.applied {
            owner.set_applied(&key, Some(Chosen { record: Arc::new(Record::of(entry)), index: 0 }));
        }
        owner
    }

    pub fn member(&self) -> Member {
        self.me
    }

    /// Takes over a rule's write from a worker that has kept other records. A load must follow.
    pub fn inherit_write(&mut self, site: &dyn Site, key: Key, written: Written, has_ended: bool) {
        let status = if has_ended { Status::Ended } else { Status::Waiting };
        let configured = site.digest(&key);
        self.clock = self.clock.max(written.version.stamp);
        self.written.put(key, Slot { written, status, configured });
    }
}
