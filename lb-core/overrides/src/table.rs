//! The records of all keys. The same updates give the same table on every node.

use crate::record::{Event, Record};
use crate::{Key, Member, Stamp};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize, Serializer};
use std::ops::Bound;
use std::sync::Arc;

/// Maximum encoded size of a cluster's table, in bytes.
pub const MAX_TABLE_SIZE: usize = 64 << 20;

/// Time for which a record that only repeats the files is kept, in milliseconds. Meanwhile, it defeats an older write
/// that arrives late, and makes the repetition of a deletion succeed.
const IDLE_LIFETIME: u64 = 600_000;

/// Number of such records above which they are kept only for [`MIN_IDLE_LIFETIME`].
const MAX_IDLE_RECORDS: usize = 1024;

/// Time in which every running node has applied a write and reported a differing file, in milliseconds.
const MIN_IDLE_LIFETIME: u64 = 10_000;

/// Events that take effect together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The sender's time, in milliseconds since the Unix epoch.
    pub now: u64,
    /// The table's revision on which the sender has validated a command. `None` for events that are already in force.
    pub revision: Option<u64>,
    pub events: Vec<Event>,
}

/// The reason why an update has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("Another command has changed the same object meanwhile, repeat the command.")]
    Conflict,
    #[error(
        "The cluster keeps {} MiB of changes and has no room for this one; put them into the configuration, or clear \
         maps and ACLs that are changed at run time.",
        MAX_TABLE_SIZE >> 20
    )]
    Full,
}

/// Keys by a time in milliseconds since the Unix epoch.
type Schedule = OrdSet<(u64, Arc<Key>)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Encoded<Key, Record>")]
pub struct Table {
    /// The nodes that have proxies, in order.
    members: Vec<Member>,
    /// The number of updates so far.
    revision: u64,
    /// The newest stamp of any event.
    latest: Stamp,
    records: OrdMap<Arc<Key>, Arc<Record>>,
    /// The records with temporary overrides, by the first deadline.
    timed: Schedule,
    /// The records that only repeat the files, by the time since which they do.
    idle: Schedule,
    /// The encoded size of the records that are not idle.
    size: usize,
    /// The number of overrides in those records.
    count: usize,
}

/// A [`Table`] without its indexes.
#[derive(Serialize, Deserialize)]
struct Encoded<K, R> {
    members: Vec<Member>,
    revision: u64,
    latest: Stamp,
    records: Vec<(K, R)>,
}

impl Table {
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn latest(&self) -> Stamp {
        self.latest
    }

    /// Returns the encoded size in bytes, without the records that are about to be forgotten.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the number of overrides, without those that are about to be forgotten.
    pub fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Arc<Record>> {
        self.records.get(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.records.keys().map(Arc::as_ref)
    }

    pub(crate) fn keys_from<'a>(&'a self, first: &'a Key) -> impl Iterator<Item = &'a Key> {
        self.records.range::<_, Key>((Bound::Included(first), Bound::Unbounded)).map(|(key, _)| &**key)
    }

    fn keys_within(&self, parent: &Key) -> Vec<Key> {
        let mut keys = Vec::new();
        for first in parent.ranges_within() {
            let range = self.keys_from(&first).take_while(|key| parent.contains(key));
            keys.extend(range.filter(|key| *key != parent).cloned());
        }
        keys
    }

    /// Returns the keys whose records differ in `other`. The work is proportional to their number, if one table is a
    /// changed copy of the other.
    pub(crate) fn differences(&self, other: &Self) -> Vec<Key> {
        let keys = self.records.diff(&other.records).map(|item| match item {
            DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
        });
        keys.map(|key| Key::clone(key)).collect()
    }

    /// Sets the nodes that have proxies. A new one is assumed to have the newest files, until it reports otherwise.
    pub fn set_members(&mut self, mut members: Vec<Member>) {
        members.sort_unstable();
        let has_lost_members = self.members.iter().any(|member| !members.contains(member));
        self.members = members;
        if !has_lost_members {
            return;
        }

        for (key, record) in &self.records.clone() {
            if !record.is_uniform() || record.overrides.iter().any(|entry| entry.is_local) {
                // Storing a parent may have changed this record.
                let Some(mut record) = self.copy(key) else { continue };
                record.retain_members(&self.members);
                self.store(key, record, self.latest / 1000);
            }
        }
    }

    /// Applies `update` to a cluster's table.
    ///
    /// # Errors
    /// A refused update changes nothing.
    pub fn commit(&mut self, update: &Update) -> Result<(), Refusal> {
        let mut written = update.events.iter().filter(|event| event.written().is_some()).map(Event::key);
        let has_writes = written.clone().next().is_some();
        if let Some(revision) = update.revision
            && written.any(|key| key.is_exclusive() && self.get(key).is_some_and(|it| it.revision > revision))
        {
            return Err(Refusal::Conflict);
        }

        let mut table = self.clone();
        table.apply(&update.events, update.now);
        if has_writes && table.size > MAX_TABLE_SIZE.max(self.size) {
            return Err(Refusal::Full);
        }
        *self = table;
        Ok(())
    }

    pub(crate) fn apply<'a>(&mut self, events: impl IntoIterator<Item = &'a Event>, now: u64) {
        self.revision += 1;
        while let Some(key) = self.next_due(now) {
            match self.copy(&key) {
                Some(record) if record.idle_since.is_none() => self.store(&key, record, now),
                Some(mut record) if self.may_differ_from_a_file(&key, &record) => {
                    record.idle_since = None;
                    self.store(&key, record, now);
                }
                _ => self.remove(&key, now),
            }
        }

        for event in events {
            let key = event.key();
            let source = event.source().and_then(|source| self.get(&source));
            let mut record = event.apply(self.copy(key), source.map(Arc::as_ref), &self.members);
            if event.written().is_some() {
                record.revision = self.revision;
            }
            record.idle_since = None;
            self.latest = self.latest.max(event.stamp());
            self.store(key, record, now);
        }
    }

    /// Returns whether an update without events would forget something.
    pub fn has_garbage(&self, now: u64) -> bool {
        self.next_due(now).is_some()
    }

    /// Returns a key that has an expired override, or whose idle record can be forgotten.
    fn next_due(&self, now: u64) -> Option<Arc<Key>> {
        let idle_lifetime =
            if self.idle.len() > MAX_IDLE_RECORDS { MIN_IDLE_LIFETIME } else { IDLE_LIFETIME };
        let expired = self.timed.get_min().filter(|(deadline, _)| *deadline <= now);
        let idle = self.idle.get_min().filter(|(since, _)| since.saturating_add(idle_lifetime) <= now);
        expired.or(idle).map(|(_, key)| Arc::clone(key))
    }

    /// Returns whether an idle `record` may yet be needed on a member that is away and has other files, and there is room.
    fn may_differ_from_a_file(&self, key: &Key, record: &Record) -> bool {
        let source = key.source().and_then(|source| self.get(&source));
        source.is_some_and(|source| !source.is_uniform())
            && !record.overrides.is_empty()
            && self.idle.len() <= MAX_IDLE_RECORDS
    }

    fn copy(&self, key: &Key) -> Option<Record> {
        self.get(key).map(|record| Record::clone(record))
    }

    /// Stores what is still needed of `record`.
    fn store(&mut self, key: &Key, mut record: Record, now: u64) {
        let parent = key.parent().and_then(|parent| self.get(&parent));
        record.prune(parent.map(Arc::as_ref), &self.members, now);
        if record.overrides.is_empty() && key.source().is_some() {
            record.drop_unused_values(&self.members);
        }
        let is_idle = match key {
            Key::Source(_) => record.is_absent(),
            Key::Entry { .. } => {
                record.is_idle(parent.map(|cleared| cleared.last_command(None)).filter(|stamp| *stamp > 0))
            }
            // An added server starts in another state than one that the file declares.
            _ if key.is_server_setting() && parent.is_some_and(|line| line.has_addition()) => {
                record.overrides.is_empty() && record.is_idle(None)
            }
            _ => record.is_idle(None),
        };
        record.idle_since = if is_idle { record.idle_since.or(Some(now)) } else { None };
        self.replace(key, Some(record), now);
    }

    fn remove(&mut self, key: &Key, now: u64) {
        self.replace(key, None, now);
    }

    /// Removes the records of a list, without an update.
    pub(crate) fn remove_entries(&mut self, list: &str) {
        for key in self.keys_within(&Key::Cleared(list.to_owned())) {
            self.remove(&key, 0);
        }
    }

    fn replace(&mut self, key: &Key, record: Option<Record>, now: u64) {
        let last_command = record.as_ref().map_or(0, |record| record.last_command(None));
        let has_local_command =
            record.as_ref().is_some_and(|it| it.overrides.iter().any(|entry| entry.is_local));
        let old = self.records.remove_with_key(key);
        let old_command = old.as_ref().map_or(0, |(_, old)| old.last_command(None));
        if let Some((key, old)) = &old {
            self.unindex(key, old);
        }
        if let Some(record) = record {
            self.insert(old.map_or_else(|| Arc::new(key.clone()), |(key, _)| key), record);
        }

        if last_command == old_command && !has_local_command {
            return;
        }
        for child in self.keys_within(key) {
            let Some(mut record) = self.copy(&child) else { continue };
            if last_command == 0 {
                record.restore_positions();
            }
            self.store(&child, record, now);
        }
    }

    fn insert(&mut self, key: Arc<Key>, record: Record) {
        match record.idle_since {
            Some(since) => _ = self.idle.insert((since, Arc::clone(&key))),
            None => {
                self.size += encoded_size(&key, &record);
                self.count += record.overrides.len();
            }
        }
        if let Some(deadline) = record.deadline() {
            self.timed.insert((deadline, Arc::clone(&key)));
        }
        self.records.insert(key, Arc::new(record));
    }

    fn unindex(&mut self, key: &Arc<Key>, record: &Record) {
        match record.idle_since {
            Some(since) => _ = self.idle.remove(&(since, Arc::clone(key))),
            None => {
                self.size -= encoded_size(key, record);
                self.count -= record.overrides.len();
            }
        }
        if let Some(deadline) = record.deadline() {
            self.timed.remove(&(deadline, Arc::clone(key)));
        }
    }
}

fn encoded_size(key: &Key, record: &Record) -> usize {
    // These types can always be encoded.
    postcard::experimental::serialized_size(&(key, record)).unwrap_or(0)
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let records = self.records.iter().map(|(key, record)| (&**key, &**record)).collect();
        let Self { revision, latest, .. } = *self;
        Encoded { members: self.members.clone(), revision, latest, records }.serialize(serializer)
    }
}

impl From<Encoded<Key, Record>> for Table {
    fn from(Encoded { members, revision, latest, records }: Encoded<Key, Record>) -> Self {
        let mut table = Self { members, revision, latest, ..Self::default() };
        for (key, record) in records {
            table.insert(Arc::new(key), record);
        }
        table
    }
}

#[cfg(test)]
mod tests;
