//! Replication of what rules, scripts and DNS write: list entries, `proc` variables, servers' settings and DNS slots.
//!
//! Each written key has a stamped record, and the newest wins. The records travel as attachments in the stream of the
//! stick tables, and so share its batches, full syncs and confirmations. They stay in memory.
//!
//! Operators change the same keys through the Raft log, so a record also names the last log entry that its writer had
//! applied. A node that applies a later entry for the key puts the result into the record. One that applies an earlier
//! entry, because it was behind, applies the record again.
//!
//! The functions that take a plan need the active plan to be locked, and may block.

mod map;
#[cfg(test)]
mod tests;

use crate::events::Events;
use crate::runtime::incarnation_id;
use lb_proxy::base::problems::codes;
use lb_proxy::base::table::Absences;
use lb_proxy::change::ChangeKeys;
use lb_proxy::change::written::{self as values, Affected, State};
use lb_proxy::compile::Plan;
use lb_proxy::model::written::{self as marks, Key};
use lb_wire::change::Change;
use map::{MAX_RECORD_SIZE, MAX_TOTAL_SIZE, Record, RecordMap, Status, Version};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

/// Size in bytes at which a message is full.
const MESSAGE_SIZE: usize = 32 << 10;

/// This node's records.
pub(crate) struct Writes {
    state: Mutex<Records>,
    /// Whether [`Records::unsent`] has any key. Written under the lock, and read without it.
    has_unsent: AtomicBool,
    absences: Absences,
    /// Identifies this process in the versions of its records.
    origin: u64,
    events: Events,
}

#[derive(Default)]
struct Records {
    map: RecordMap,
    /// The keys that this node has changed since its last batch.
    unsent: BTreeSet<Key>,
    /// The last entry of the Raft log that the proxy has applied.
    log_index: u64,
    /// The stamp at which this node last loaded its files.
    loaded_at: u64,
}

/// A record in a message, which is a series of these in postcard's encoding.
#[derive(Serialize, Deserialize)]
struct SentRecord {
    key: Key,
    record: Record,
    /// In a full sync, the hash of what the sender's files set for the key. Otherwise 0.
    base: u64,
}

/// The records that a worker passes to the one that replaces it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Inherited(Vec<(Key, Record, Status)>);

/// The progress of a full sync.
#[derive(Debug, Default)]
pub(crate) enum Cursor {
    #[default]
    Start,
    After(Key),
    End,
}

/// The keys that some entries of the Raft log overwrite, each with the entry's index.
pub(crate) struct Overwritten(Vec<(u64, Affected)>);

impl Writes {
    pub(crate) fn new(events: Events) -> Self {
        Self {
            state: Mutex::default(),
            has_unsent: AtomicBool::new(false),
            absences: Absences::default(),
            origin: getrandom::u64().unwrap_or_else(|_| incarnation_id()),
            events,
        }
    }

    /// Returns whether [`Self::encode_batch`] may have anything to encode. Takes no lock.
    pub(crate) fn has_updates(&self) -> bool {
        marks::has_marks() || self.has_unsent.load(SeqCst)
    }

    /// Records that this node and `peer` had each other's records at `time`. Takes no lock.
    pub(crate) fn record_in_sync(&self, peer: u64, time: u64) {
        self.absences.record_in_sync(peer, time);
    }

    /// Turns the marked keys into records.
    fn collect(&self, plan: &Plan) {
        if !marks::has_marks() {
            return;
        }
        let marked = marks::take();
        if marked.has_overflowed() {
            self.report_overflow();
        }
        self.record_writes(plan, marked.into_keys());
    }

    /// Records the current values of `keys`. Each comes with whether its write has created it.
    fn record_writes(&self, plan: &Plan, keys: impl Iterator<Item = (Key, bool)>) {
        let now = plan.tables.clock_time();
        let mut records = self.state.lock();
        for (key, is_created) in keys {
            let Some(state) = values::read(plan, &key) else { continue };
            let previous = records.map.get(&key);
            let stamp = previous.map_or(now, |(record, _)| now.max(record.version.stamp.saturating_add(1)));
            let in_force = previous.filter(|(_, status)| *status == Status::InForce);
            let is_created = in_force.map_or(is_created, |(record, _)| record.is_created);
            let version = Version { stamp, log_index: records.log_index, origin: self.origin };
            self.put_own(&mut records, key, Record { version, state, is_created });
        }
    }

    /// Stores a record that is in force here, and queues it for the other nodes.
    fn put_own(&self, records: &mut Records, key: Key, record: Record) {
        records.unsent.insert(key.clone());
        self.has_unsent.store(true, SeqCst);
        self.put(records, key, record, Status::InForce);
    }

    fn put(&self, records: &mut Records, key: Key, record: Record, status: Status) {
        if records.map.put(key, record, status).is_err() {
            self.report_overflow();
        }
        if let Some(stamp) = records.map.trim() {
            self.absences.record_dropped_tombstone(stamp);
        }
    }

    fn report_overflow(&self) {
        let text = format!(
            "rules or scripts have written more than {} MiB, or over {} KiB at once, so a failover can lose some of it.",
            MAX_TOTAL_SIZE >> 20,
            MAX_RECORD_SIZE >> 10
        );
        self.events.raise(codes::WRITES_NOT_SHARED.name, "", text);
    }

    /// Encodes this node's changes since the previous call.
    pub(crate) fn encode_batch(&self, plan: &Plan) -> Vec<Vec<u8>> {
        self.collect(plan);
        let mut records = self.state.lock();
        self.has_unsent.store(false, SeqCst);

        let mut messages = Vec::new();
        let mut message = Vec::new();
        for key in std::mem::take(&mut records.unsent) {
            if let Some((record, _)) = records.map.get(&key) {
                append(&mut message, &SentRecord { key, record: record.clone(), base: 0 });
            }
            if message.len() >= MESSAGE_SIZE {
                messages.push(std::mem::take(&mut message));
            }
        }
        if !message.is_empty() {
            messages.push(message);
        }
        messages
    }

    /// Returns the next message of a full sync, or `None` once it is complete.
    pub(crate) fn encode_sync(&self, plan: &Plan, cursor: &mut Cursor) -> Option<Vec<u8>> {
        let position = std::mem::replace(cursor, Cursor::End);
        let start = match &position {
            Cursor::Start => Bound::Unbounded,
            Cursor::After(key) => Bound::Excluded(key),
            Cursor::End => return None,
        };

        let records = self.state.lock();
        let mut message = Vec::new();
        let is_sent = |status: Status| matches!(status, Status::InForce | Status::Pending);
        for (key, record, _) in records.map.iter_from(start).filter(|(.., status)| is_sent(*status)) {
            let base = values::base(plan, key, &record.state);
            append(&mut message, &SentRecord { key: key.clone(), record: record.clone(), base });
            if message.len() >= MESSAGE_SIZE {
                *cursor = Cursor::After(key.clone());
                break;
            }
        }
        (!message.is_empty()).then_some(message)
    }

    /// Applies the newer records in a message from the node `sender`. Returns `None` at the first malformed one.
    pub(crate) fn merge(&self, plan: &Plan, sender: u64, mut message: &[u8]) -> Option<()> {
        self.collect(plan);
        let mut records = self.state.lock();
        let mut accepted = Vec::new();
        while let Ok((sent, rest)) = postcard::take_from_bytes::<SentRecord>(message) {
            message = rest;
            accepted.extend(self.merge_record(&mut records, plan, sender, sent));
        }
        values::apply(plan, &accepted);

        if self.has_unsent.load(SeqCst) {
            marks::wake();
        }
        if !message.is_empty() {
            return None;
        }
        Some(())
    }

    /// Stores a received record if it is newer, and returns its value if that is to be applied.
    fn merge_record(
        &self,
        records: &mut Records,
        plan: &Plan,
        sender: u64,
        SentRecord { key, record, base }: SentRecord,
    ) -> Option<(Key, State)> {
        if let Some((known, status)) = records.map.get(&key) {
            // This node derives such a record when it applies the command, which must still find the earlier value.
            let is_result_of_next_command = record.version.log_index > records.log_index
                && record.version == Version { log_index: record.version.log_index, ..known.version };
            // This sender may have the same files as this node, unlike the previous one.
            let is_retry = status == Status::Withheld && known.version == record.version;
            if (known.version >= record.version && !is_retry) || is_result_of_next_command {
                return None;
            }
        } else if record.is_created
            && let Some(stamp) = self.absences.assumed_deletion(sender, record.version.stamp)
        {
            let version = Version { stamp, ..record.version };
            self.put_own(records, key, Record { version, state: State::Absent, ..record });
            return None;
        }

        // A file that differs from the sender's, and was loaded after the write, has probably been edited since.
        let is_overridden = || {
            base != 0
                && record.version.stamp < records.loaded_at
                && base != values::base(plan, &key, &record.state)
        };
        let status = match values::read(plan, &key) {
            None => Status::Pending,
            Some(_) if is_overridden() => Status::Withheld,
            Some(_) => Status::InForce,
        };
        let write = (status == Status::InForce).then(|| (key.clone(), record.state.clone()));
        self.put(records, key, record, status);
        write
    }

    /// Prepares for applying `changes` from the Raft log. Pass the result to [`Self::finish_commands`] afterwards.
    pub(crate) fn begin_commands<'a>(
        &self,
        plan: &Plan,
        changes: impl Iterator<Item = (u64, &'a Change)>,
    ) -> Overwritten {
        self.collect(plan);
        if self.state.lock().map.is_empty() {
            return Overwritten(Vec::new());
        }
        Overwritten(changes.map(|(log_index, change)| (log_index, change.affected(plan))).collect())
    }

    /// Updates the records that `change` has just overwritten on a node without a quorum.
    pub(crate) fn follow_deferred_command(&self, plan: &Plan, change: &Change) {
        // The change has no log entry yet, and the index is not used.
        let overwritten = self.begin_commands(plan, std::iter::once((0, change)));
        let records = self.state.lock();
        let mut keys = overwritten.latest_by_key(&records.map);
        keys.retain(|key, _| matches!(records.map.get(key), Some((_, Status::InForce))));
        drop(records);

        if !keys.is_empty() {
            self.record_writes(plan, keys.into_keys().map(|key| (key, false)));
            marks::wake();
        }
    }

    /// Orders this process's records after the log entries `changes`, which repeat commands that it has applied without
    /// a quorum. Such a record has a command's result, or a later write. Call this before [`Self::begin_commands`].
    pub(crate) fn supersede_deferred_commands<'a>(
        &self,
        plan: &Plan,
        changes: impl Iterator<Item = (u64, &'a Change)>,
    ) {
        let overwritten = self.begin_commands(plan, changes);
        let mut records = self.state.lock();
        for (key, log_index) in overwritten.latest_by_key(&records.map) {
            let Some((record, Status::InForce)) = records.map.get(&key) else { continue };
            if record.version.origin != self.origin
                || values::read(plan, &key).as_ref() != Some(&record.state)
            {
                continue;
            }
            // The other nodes derive a record with the old stamp when they apply the entry.
            let stamp = record.version.stamp.saturating_add(1);
            let record =
                Record { version: Version { stamp, log_index, origin: self.origin }, ..record.clone() };
            self.put_own(&mut records, key, record);
        }
    }

    /// Reconciles the records with the commands that the proxy has just applied, up to the log entry `last_index`.
    pub(crate) fn finish_commands(&self, plan: &Plan, overwritten: Overwritten, last_index: u64) {
        let mut records = self.state.lock();
        records.log_index = last_index;

        let mut newer = Vec::new();
        for (key, log_index) in overwritten.latest_by_key(&records.map) {
            let Some((record, status)) = records.map.get(&key) else { continue };
            let version = record.version;
            if matches!(status, Status::Ended | Status::Withheld) {
                if version.log_index < log_index {
                    records.map.set_status(&key, Status::Ended);
                }
                continue;
            }
            match values::read(plan, &key) {
                Some(_) if version.log_index >= log_index => {
                    newer.push((key.clone(), record.state.clone()));
                    records.map.set_status(&key, Status::InForce);
                }
                None if version.log_index >= log_index => records.map.set_status(&key, Status::Pending),
                // Every node derives this same version, so a write that follows the command still wins.
                Some(state) => {
                    let version = Version { log_index, ..version };
                    self.put_own(&mut records, key, Record { version, state, is_created: false });
                }
                None => records.map.set_status(&key, Status::Ended),
            }
        }
        values::apply(plan, &newer);

        if self.has_unsent.load(SeqCst) {
            marks::wake();
        }
    }

    /// Makes the next [`Self::follow_load`] apply the writes that outlast a pushed version again, because a replay of
    /// commands may reset their lists. `plan` must have inherited its lists. `was_missed` means that this node has
    /// lagged behind the others, whose files therefore differed.
    pub(crate) fn follow_version(&self, plan: &Plan, was_missed: bool) {
        let mut records = self.state.lock();
        let mut due = Vec::new();
        for (key, record, status) in records.map.iter_from(Bound::Unbounded) {
            let is_inherited = status == Status::InForce
                && matches!(key, Key::Entry { .. })
                && values::read(plan, key).as_ref() == Some(&record.state);
            if is_inherited || (was_missed && status == Status::Withheld) {
                due.push(key.clone());
            }
        }
        for key in &due {
            records.map.set_status(key, Status::Pending);
        }
    }

    /// Follows a start or a reload, after which the proxy has applied the Raft log up to `log_index`. The records that
    /// the new plan has not inherited end, as those writes would on a single machine.
    pub(crate) fn follow_load(&self, plan: &Plan, log_index: u64) {
        let mut records = self.state.lock();
        records.log_index = log_index;
        records.loaded_at = plan.tables.clock_time();
        self.events.resolve(codes::WRITES_NOT_SHARED.name, "");

        let mut ended = Vec::new();
        let mut due = Vec::new();
        for (key, record, status) in records.map.iter_from(Bound::Unbounded) {
            // A key that was written again since its record keeps its mark, and gets a new record.
            let current = values::read(plan, key);
            let is_due = status == Status::Pending || matches!(key, Key::DnsSlot { .. });
            if is_due && current.is_some() {
                due.push((key.clone(), record.state.clone()));
            } else if status == Status::Withheld
                || (status == Status::InForce && current.as_ref() != Some(&record.state))
            {
                ended.push(key.clone());
            }
        }

        for key in &ended {
            records.map.set_status(key, Status::Ended);
        }
        for (key, _) in &due {
            records.map.set_status(key, Status::InForce);
        }
        values::apply(plan, &due);
    }

    pub(crate) fn export(&self, plan: &Plan) -> Inherited {
        self.collect(plan);
        let records = self.state.lock();
        let all = records.map.iter_from(Bound::Unbounded);
        Inherited(all.map(|(key, record, status)| (key.clone(), record.clone(), status)).collect())
    }

    /// Stores the records of the worker that this one replaces. Call this before [`Self::follow_load`].
    pub(crate) fn import(&self, inherited: Inherited) {
        let mut records = self.state.lock();
        for (key, record, status) in inherited.0 {
            self.put(&mut records, key, record, status);
        }
    }
}

impl Overwritten {
    /// Returns the overwritten keys that have a record, each with the last entry that overwrites it.
    fn latest_by_key(self, map: &RecordMap) -> BTreeMap<Key, u64> {
        let mut latest = BTreeMap::new();
        for (log_index, affected) in self.0 {
            match affected {
                Affected::Keys(keys) => {
                    let known = keys.into_iter().filter(|key| map.get(key).is_some());
                    latest.extend(known.map(|key| (key, log_index)));
                }
                Affected::List(name) => {
                    let first = Key::Entry { list: name.clone(), key: String::new() };
                    let keys = map.iter_from(Bound::Included(&first)).map(|(key, ..)| key);
                    let of_list =
                        keys.take_while(|key| matches!(key, Key::Entry { list, .. } if *list == name));
                    latest.extend(of_list.map(|key| (key.clone(), log_index)));
                }
            }
        }
        latest
    }
}

fn append(message: &mut Vec<u8>, sent: &SentRecord) {
    // The map has only records that can be encoded.
    message.extend(postcard::to_allocvec(sent).unwrap_or_default());
}
