//! Turns the changes of a command into writes. A change such as `add map` is relative to the running state, and its
//! write has the resulting value.

use super::places::{Placed, placed, value_of};
use super::reconcile::Occasion;
use super::{Owner, Site};
use crate::queue::Queued;
use crate::record::{Event, Override};
use crate::{Key, ServerField, Stamp, Value};
use lb_wire::change::{Change, PatternEdit, ServerState};
use std::collections::{BTreeMap, BTreeSet};

/// The changes of one request.
#[derive(Clone, Copy)]
pub struct Command<'a> {
    /// Entries must be named by their keys, not by their IDs.
    pub changes: &'a [Change],
    /// The end of a temporary command, in milliseconds since the Unix epoch.
    pub deadline: Option<u64>,
    /// For each change, whether it is only for this node. Those beyond the end are not.
    pub local: &'a [bool],
    /// Whether the command was given earlier. It then follows the recorded values instead of the running ones, and is no
    /// newer than it must be.
    pub is_replayed: bool,
}

impl<'a> Command<'a> {
    /// Returns a permanent command for all nodes.
    pub fn new(changes: &'a [Change]) -> Self {
        Self { changes, deadline: None, local: &[], is_replayed: false }
    }
}

/// The writes of a command so far.
struct Draft<'a> {
    owner: &'a mut Owner,
    site: &'a dyn Site,
    command: Command<'a>,
    /// Whether the current change is only for this node.
    is_local: bool,
    writes: BTreeMap<Key, Override>,
    /// The lists that the command has emptied.
    cleared: BTreeSet<String>,
}

impl Owner {
    /// Returns the writes that carry out `command`, without putting them in force.
    pub fn draft(&mut self, site: &dyn Site, command: Command<'_>) -> Vec<Event> {
        let mut draft = Draft {
            owner: self,
            site,
            command,
            is_local: false,
            writes: BTreeMap::new(),
            cleared: BTreeSet::new(),
        };
        for (index, change) in command.changes.iter().enumerate() {
            draft.is_local = command.local.get(index) == Some(&true);
            draft.add(change);
        }

        let mut writes = Vec::from_iter(draft.writes);
        writes.sort_by_key(|(_, entry)| entry.stamp);
        writes.into_iter().map(|(key, entry)| self.complete(site, key, entry)).collect()
    }

    /// Returns the write that gives `key` its `value` on all nodes, until `deadline` or for good.
    pub fn draft_value(&mut self, site: &dyn Site, key: Key, value: Value, deadline: Option<u64>) -> Event {
        let stamp = self.tick(site);
        self.complete(
            site,
            key,
            Override { stamp, author: self.me, is_local: false, deadline, repeats: None, value },
        )
    }

    /// Returns the write for an earlier command, which has given `key` its `value` at `stamp`.
    pub fn draft_dated(&self, site: &dyn Site, key: Key, value: Value, stamp: Stamp) -> Event {
        let stamp = stamp.max(1);
        self.complete(
            site,
            key,
            Override { stamp, author: self.me, is_local: false, deadline: None, repeats: None, value },
        )
    }

    /// Adds what the files set for `key` to a write.
    pub(super) fn complete(&self, site: &dyn Site, key: Key, mut entry: Override) -> Event {
        let configured = site.digest(&key);
        entry.repeats = self.is_in_files(site, &key, &entry.value).then_some(configured);

        // No edit has restored this key of a cleared list, or the key would have a record. The list may be cleared only on
        // other nodes, or after the failure of a trial.
        let cleared = key.parent().filter(|parent| matches!(parent, Key::Cleared(_)));
        let is_hidden = cleared.and_then(|key| self.record(&key)).is_some_and(|it| !it.overrides.is_empty());
        let latest = self.before_rule(&key).unwrap_or(Stamp::MAX).min(entry.stamp - 1);
        let date = if is_hidden { 0 } else { self.edit_date(&key).min(latest) };
        Event::Write { key, entry, configured, date }
    }

    /// Returns whether this node's files give `key` that `value`. They set nothing for an added server.
    pub(super) fn is_in_files(&self, site: &dyn Site, key: &Key, value: &Value) -> bool {
        let is_configured = site.configured(key).is_some_and(|configured| match key {
            Key::Entry { .. } => configured.entries() == value.entries(),
            _ => configured == *value,
        });
        is_configured && !self.has_server_by_command(key)
    }

    /// Returns whether `key` is a setting of a server that a command has added or deleted.
    pub(super) fn has_server_by_command(&self, key: &Key) -> bool {
        key.is_server_setting() && key.parent().is_some_and(|line| self.command(&line).is_some())
    }

    /// Puts `events` in force on this node, and queues them.
    pub fn enqueue(&mut self, site: &dyn Site, events: Vec<Event>) {
        self.enqueue_as(site, events, false, Occasion::Command);
    }

    /// Like [`Self::enqueue`], for a command that the proxy has already carried out. The proxy decides the values of list
    /// entries, because it keeps the duplicates that a write would not add.
    pub fn enqueue_applied(&mut self, site: &dyn Site, mut events: Vec<Event>) {
        for event in &mut events {
            if let Event::Write { key, entry, .. } = event
                && let Value::Entries { values, positions } = &mut entry.value
                && let Some(running) = site.read(key).filter(|running| running.entries() != *values)
                && running != Value::Absent
            {
                positions.extend(running.entries().iter().skip(values.len()).map(|_| entry.stamp));
                *values = running.entries().to_vec();
                entry.repeats = None;
            }
        }
        self.enqueue_as(site, events, false, Occasion::Applied);
    }

    /// Like [`Self::enqueue`], for a command that has just been appended to the journal of lb 0.8.
    pub fn enqueue_imported(&mut self, site: &dyn Site, events: Vec<Event>) {
        self.enqueue_as(site, events, true, Occasion::Command);
    }

    /// Like [`Self::enqueue`], for commands that lb 0.8 has received earlier.
    pub fn enqueue_earlier(&mut self, site: &dyn Site, events: Vec<Event>, is_imported: bool) {
        self.enqueue_as(site, events, is_imported, Occasion::Restore);
    }

    fn enqueue_as(&mut self, site: &dyn Site, events: Vec<Event>, is_imported: bool, occasion: Occasion) {
        let keys = events.iter().map(|event| event.key().clone()).collect();
        for event in events {
            self.queue.push(Queued { event, is_imported });
        }
        self.reconcile(site, keys, occasion);
    }

    /// Forgets the writes of a list that the proxy of a single machine has replaced as a whole. The proxy keeps the new
    /// entries, as it keeps what rules write.
    pub fn forget_entries(&mut self, list: &str) {
        for key in self.keys_within(&Key::Cleared(list.to_owned())) {
            self.set_applied(&key, None);
            self.written.remove(&key);
        }
        self.table.remove_entries(list);
    }
}

impl Draft<'_> {
    fn add(&mut self, change: &Change) {
        if let Some((list, edit)) = change.as_patterns() {
            if let Some(list) = self.site.list_name(list) {
                self.edit(&list, edit);
            }
            return;
        }
        let Some(key) = Key::of(change) else { return };

        let value = match change {
            Change::DeleteServer { .. } | Change::DeleteBackend { .. } => Value::Absent,
            Change::Variable { value, .. } => Value::Variable(value.clone()),
            Change::Health { backend, server, .. } if self.is_in_maintenance(backend, server) => return,
            _ => Value::setting(completed(change.clone(), self.commanded(&key).and_then(Value::change))),
        };
        self.write(key, value);

        // A server leaves maintenance healthy.
        if let Some((backend, server)) = change.server()
            && matches!(change, Change::State { state: ServerState::Maint | ServerState::Disabled, .. })
        {
            let health = Key::server(backend, server, ServerField::Health);
            if self.commanded(&health).is_some()
                && let Some(healthy) = self.site.configured(&health)
            {
                let deadline = self.command.deadline.take();
                self.write(health, healthy);
                self.command.deadline = deadline;
            }
        }
    }

    fn is_in_maintenance(&self, backend: &str, server: &str) -> bool {
        let state = self.current(&Key::server(backend, server, ServerField::State));
        matches!(
            state.as_ref().and_then(Value::change),
            Some(Change::State { state: ServerState::Maint, .. })
        )
    }

    fn edit(&mut self, list: &str, edit: &PatternEdit) {
        let (current, next) = match self.current(&Key::Versions(list.to_owned())) {
            Some(Value::Versions { current, next }) => (current, next),
            _ => (0, 0),
        };
        match edit {
            PatternEdit::Add { version, entries } => match *version {
                Some(version) if version < current => {}
                Some(version) if version > current => {
                    let key = Key::Part { list: list.to_owned(), version, number: self.stamp() };
                    self.write(
                        key,
                        Value::setting(Change::Patterns { list: list.to_owned(), edit: edit.clone() }),
                    );
                }
                _ => self.add_entries(list, entries),
            },
            PatternEdit::Set { key, value } => self.change(list, key, |entries, _| {
                for (old, _) in entries {
                    *old = Some(value.clone());
                }
            }),
            PatternEdit::Delete { key } => self.write(Key::entry(list, key), Value::Absent),
            PatternEdit::SetNth { key, nth, value } => self.change(list, key, |entries, _| {
                if let Some((old, _)) = entries.get_mut(*nth as usize) {
                    *old = Some(value.clone());
                }
            }),
            PatternEdit::DeleteNth { key, nth } => self.change(list, key, |entries, _| {
                if (*nth as usize) < entries.len() {
                    entries.remove(*nth as usize);
                }
            }),
            PatternEdit::Clear { version: Some(version) } if *version != current => {
                self.take_parts(list, *version, *version);
            }
            PatternEdit::Clear { .. } => self.clear(list),
            PatternEdit::Prepare { version } => {
                self.write(
                    Key::Versions(list.to_owned()),
                    Value::Versions { current, next: next.max(*version) },
                );
            }
            PatternEdit::Commit { version } if *version > current => {
                let entries = self.take_parts(list, 0, *version);
                let numbers = Value::Versions { current: *version, next: next.max(*version) };
                self.write(Key::Versions(list.to_owned()), numbers);
                self.clear(list);
                self.add_entries(list, &entries);
            }
            PatternEdit::Commit { .. } => {}
        }
    }

    fn clear(&mut self, list: &str) {
        self.writes.retain(|key, _| !matches!(key, Key::Entry { list: name, .. } if name == list));
        let change = Change::Patterns { list: list.to_owned(), edit: PatternEdit::Clear { version: None } };
        self.write(Key::Cleared(list.to_owned()), Value::setting(change));
        self.cleared.insert(list.to_owned());
    }

    /// Deletes the prepared versions from `first` to `last`, and returns the entries of the last.
    fn take_parts(&mut self, list: &str, first: u32, last: u32) -> Vec<(String, Option<String>)> {
        let start = Key::Part { list: list.to_owned(), version: first, number: 0 };
        let is_taken = |key: &Key| matches!(key, Key::Part { list: name, version, .. } if name == list && *version <= last);
        let mut keys = self.owner.keys_from(&start, is_taken);
        keys.extend(self.writes.range(&start..).map(|(key, _)| key.clone()).take_while(is_taken));

        let mut taken = Vec::new();
        for key in keys {
            let Some(change) = self.commanded(&key).and_then(Value::change) else { continue };
            if let Some((_, PatternEdit::Add { version, entries })) = change.as_patterns()
                && *version == Some(last)
            {
                taken.extend_from_slice(entries);
            }
            self.write(key, Value::Absent);
        }
        taken
    }

    /// Adds the entries that the list lacks, so that repeating a command adds no duplicates.
    fn add_entries(&mut self, list: &str, entries: &[(String, Option<String>)]) {
        for (key, value) in entries {
            self.change(list, key, |placed, position| {
                if placed.iter().all(|(known, _)| known != value) {
                    placed.push((value.clone(), Some(position)));
                }
            });
        }
    }

    /// Writes what `change` makes of the entries of `key`. It also gets the position for a further entry.
    fn change(&mut self, list: &str, key: &str, change: impl FnOnce(&mut Vec<Placed>, Stamp)) {
        let key = Key::entry(list, key);
        let stamp = self.stamp();
        let is_cleared = self.cleared.contains(list);
        let mut entries = match self.writes.get(&key) {
            Some(entry) => placed(&entry.value),
            None if is_cleared => Vec::new(),
            None => {
                let current = self.current(&key).unwrap_or(Value::Absent);
                self.owner.place(self.site, &key, current.entries(), stamp)
            }
        };
        let did_exist = !entries.is_empty();
        change(&mut entries, stamp);

        // The order of an ACL's patterns has no effect, so one that returns takes its line.
        if let [(None, position)] = &mut entries[..]
            && !did_exist
            && !is_cleared
            && self.owner.line_count(self.site, &key) > 0
        {
            *position = None;
        }
        if did_exist || !entries.is_empty() {
            self.write(key, value_of(entries));
        }
    }

    /// Returns the value that this or an earlier command has given to `key`.
    fn commanded(&self, key: &Key) -> Option<&Value> {
        self.writes.get(key).or_else(|| self.owner.command(key)).map(|entry| &entry.value)
    }

    fn current(&self, key: &Key) -> Option<Value> {
        if let Some(entry) = self.writes.get(key) {
            return Some(entry.value.clone());
        }
        if self.command.is_replayed { self.owner.value(self.site, key) } else { self.site.read(key) }
    }

    fn stamp(&mut self) -> Stamp {
        if !self.command.is_replayed {
            return self.owner.tick(self.site);
        }
        self.owner.replay_clock += 1;
        self.owner.replay_clock
    }

    fn write(&mut self, key: Key, value: Value) {
        let earlier = self.owner.command(&key).map_or(0, |entry| entry.stamp);
        let stamp = self.stamp().max(earlier + 1);
        let Self { is_local, command: Command { deadline, .. }, .. } = *self;
        self.writes
            .insert(key, Override { stamp, author: self.owner.me, is_local, deadline, repeats: None, value });
    }
}

/// Returns `change` in one spelling, and with the parts of the `earlier` change to its key that it leaves as they are.
fn completed(mut change: Change, earlier: Option<&Change>) -> Change {
    match (&mut change, earlier) {
        (Change::State { state: state @ ServerState::Enabled, .. }, _) => *state = ServerState::Ready,
        (Change::State { state: state @ ServerState::Disabled, .. }, _) => *state = ServerState::Maint,
        (Change::Address { ip, port, .. }, Some(Change::Address { ip: old_ip, port: old_port, .. })) => {
            *ip = ip.or(*old_ip);
            *port = port.or(*old_port);
        }
        (Change::Aim { aim, .. }, Some(Change::Aim { aim: old, .. })) => {
            let mut merged = old.clone();
            merged.merge(aim);
            *aim = merged;
        }
        _ => {}
    }
    change
}
