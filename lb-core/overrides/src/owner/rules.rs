//! Takes what rules, scripts, agents and DNS write, on this node and on others.

use super::places::value_of;
use super::reconcile::Occasion;
use super::{Owner, Site};
use crate::record::Effect;
use crate::written::{Slot, Status};
use crate::{ABSENT, Digest, Key, Stamp, Table, Value, Version, Written};
use std::collections::BTreeSet;
use std::ops::Bound;

impl Owner {
    /// Records that a rule has just given `key` its `value` here, and queues the write for the other nodes. `is_created`
    /// means that the key did not exist before. The stamp of `version` is ignored.
    pub fn record_write(
        &mut self,
        site: &dyn Site,
        key: Key,
        value: Value,
        is_created: bool,
        version: Version,
    ) {
        let stamp = self.tick(site);
        let value = match value {
            Value::Entries { values, .. } if is_created => {
                Value::Entries { positions: vec![stamp; values.len()], values }
            }
            Value::Entries { values, .. } => value_of(self.place(site, &key, &values, stamp)),
            value => value,
        };
        self.note_positions(&value);

        let in_force = self.written.get(&key).filter(|slot| slot.status == Status::Applied);
        let is_created = in_force.map_or(is_created, |slot| slot.written.is_created);
        // A deletion must outlast the command whose entry it removes.
        let is_created = is_created && self.table.get(&key).is_none();
        let written = Written { version: Version { stamp, ..version }, value, is_created };
        self.set_applied(&key, None);
        self.unsent.insert(key.clone());
        let configured = site.digest(&key);
        self.written.put(key, Slot { written, status: Status::Applied, configured });
    }

    /// Returns the write of `key` that this node knows, even if it has ended.
    pub fn written(&self, key: &Key) -> Option<&Written> {
        self.written.get(key).filter(|slot| slot.is_shared()).map(|slot| &slot.written)
    }

    /// Puts the newer of other nodes' writes in force. Each comes with the digest of what the sender's files set for its
    /// key, if that is known.
    pub fn merge(&mut self, site: &dyn Site, writes: Vec<(Key, Written, Option<Digest>)>) {
        let mut keys = BTreeSet::new();
        for (key, written, of_sender) in writes {
            if self.written(&key).is_some_and(|known| known.version >= written.version) {
                continue;
            }

            self.clock = self.clock.max(written.version.stamp);
            if self.written.get(&key).is_some_and(|slot| slot.status == Status::Applied) {
                self.stale_keys.insert(key.clone());
            }
            let configured = site.digest(&key);
            self.written.put(key.clone(), Slot { written, status: Status::Waiting, configured });
            // This node's table may lack the edit so far, or the command that has added the key's server.
            let is_from_files = key.backend().is_none() || self.files_differ(&key);
            if of_sender.is_some_and(|digest| digest != configured) && is_from_files {
                self.report(site, &key, of_sender, Effect::Edit);
            }
            keys.insert(key);
        }
        // A certificate list may have arrived before one of its certificates.
        if keys.iter().any(Key::is_in_tls_store) {
            let files = self.written.iter_from(Bound::Included(&Key::Tls(String::new())));
            keys.extend(files.filter(|(_, slot)| slot.status == Status::Waiting).map(|(key, _)| key.clone()));
        }
        self.reconcile(site, keys, Occasion::Merge);
    }

    /// Queues the write of `key` for the other nodes again.
    pub fn resend(&mut self, key: Key) {
        self.unsent.insert(key);
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Returns this node's writes since the previous call, each with the digest of what the files set for its key.
    pub fn take_unsent(&mut self) -> Vec<(Key, Written, Digest)> {
        let with_write = |key: Key| {
            let slot = self.written.get(&key).filter(|slot| slot.is_shared())?;
            let digest = self.shared_digest(&key, slot);
            Some((key, slot.written.clone(), digest))
        };
        let writes = self.unsent.iter().cloned().filter_map(with_write).collect();
        self.unsent.clear();
        writes
    }

    /// Iterates over the writes that a node needs when it connects, in the order of their keys.
    pub fn writes_from(&self, start: Bound<&Key>) -> impl Iterator<Item = (&Key, &Written, Digest)> {
        let slots = self.written.iter_from(start);
        let needed = slots.filter(|(_, slot)| slot.is_shared() && !slot.status.has_ended());
        needed.map(|(key, slot)| (key, &slot.written, self.shared_digest(key, slot)))
    }

    /// Iterates over the writes that have ended for a reason which the table has forgotten, in the order of their keys. A
    /// node that was cut off meanwhile can learn of their end only from another node.
    pub fn ended_from(&self, start: Bound<&Key>) -> impl Iterator<Item = (&Key, Version)> {
        let slots = self.written.iter_from(start);
        let ended = slots.filter(|(key, slot)| slot.status == Status::Ended && self.table.get(key).is_none());
        ended.map(|(key, slot)| (key, slot.written.version))
    }

    /// Ends the writes up to the versions that another node's [`Self::ended_from`] has returned.
    pub fn end_writes(&mut self, site: &dyn Site, ended: Vec<(Key, Version)>) {
        let mut keys = BTreeSet::new();
        for (key, version) in ended {
            let slot = self.written.get(&key).filter(|slot| slot.is_shared());
            let Some(slot) = slot.filter(|slot| slot.written.version <= version) else { continue };
            if slot.status == Status::Applied {
                self.stale_keys.insert(key.clone());
            }
            self.written.set_status(&key, Status::Ended);
            keys.insert(key);
        }
        self.reconcile(site, keys, Occasion::Merge);
    }

    /// Reopens the write of `key` if the edit that has ended it is older than the write in `table`. A node that returns may
    /// commit an edit before the node that has loaded it first.
    pub(super) fn reopen_after_backdating(&mut self, key: &Key, table: &Table) {
        let Some(slot) = self.written.get(key).filter(|slot| slot.status == Status::Ended) else { return };
        let is_edited_since = |table: &Table| {
            table.get(key).map(|record| record.date_on_all(table.members()) >= slot.written.version.stamp)
        };
        if is_edited_since(&self.table) == Some(true) && is_edited_since(table) == Some(false) {
            self.written.set_status(key, Status::Waiting);
        }
    }

    /// Returns what this node's files set for `key`. While an edit of it is queued, a receiver would date that too early.
    fn shared_digest(&self, key: &Key, slot: &Slot) -> Digest {
        if self.queue.of(key).next().is_some() { ABSENT } else { slot.configured }
    }

    /// Returns whether a write has exceeded the limits since the previous call, and so was not recorded.
    pub fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.written.has_overflowed)
    }

    /// Returns the stamp of the newest deletion that has been forgotten since the previous call.
    pub fn take_forgotten(&mut self) -> Option<Stamp> {
        self.written.dropped_up_to.take()
    }
}
