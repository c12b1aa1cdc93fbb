//! One node's view of the overrides: the committed table, its own uncommitted events, and what rules have written.
//!
//! - `commands` turns changes into writes.
//! - `cancel` undoes a deletion that still waits for connections to end.
//! - `load` turns a start or a reload into edits.
//! - `rules` takes the writes that stay in memory.
//! - `reconcile` gives the running proxy the values that are in force.
//! - `places` keeps the entries of maps in order.
//! - `saved` passes the state to the disk or to a new worker.

mod cancel;
mod commands;
mod load;
mod places;
mod reconcile;
mod rules;
mod saved;

pub use commands::Command;
pub use load::{EntryChange, Load, LoadKind};
pub use saved::{Inherited, Stored};

use crate::queue::{Queue, Queued, Ticket};
use crate::record::{Event, Override, Record};
use crate::written::{Slot, Slots, Status};
use crate::{Digest, Key, Member, Order, Stamp, Table, Value};
use reconcile::Occasion;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The running proxy, with the files that it has loaded.
pub trait Site {
    /// Returns the time in microseconds on the clock that the nodes keep in step.
    fn now(&self) -> Stamp;

    /// Returns the time of day in milliseconds since the Unix epoch, by which timers run.
    fn wall_millis(&self) -> u64;

    /// Returns the name that keys have for the list which a change calls `name`.
    fn list_name(&self, name: &str) -> Option<String>;

    /// Returns the digest of what the files set for `key`. For an added server, the arguments of its command count.
    fn digest(&self, key: &Key) -> Digest;

    /// Returns the value that `key` has without any override, if it can be restored.
    fn configured(&self, key: &Key) -> Option<Value>;

    /// Returns the running value of `key`, if something other than a command can change it.
    fn read(&self, key: &Key) -> Option<Value>;

    /// Returns whether `key` has `value` now.
    fn holds(&self, key: &Key, value: &Value) -> bool;

    /// Carries out the assignments in order, and returns those that have failed. The assignments for one list are
    /// adjacent, and must become visible together.
    fn assign(&self, assignments: &[Assignment]) -> Vec<(Key, Failure)>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub key: Key,
    /// `None` restores a server, a backend or a whole list as the files have it.
    pub value: Option<Value>,
    /// Whether a command has just written the value. Otherwise the value is being restored, and the assignment has no
    /// effect if the key has it.
    pub is_new: bool,
    /// Whether a rule, script or agent has written the value, and not a command.
    pub is_from_rule: bool,
    /// Whether the entries of the key move to the end of their list.
    pub is_moved: bool,
    /// With the last assignment of a map, the order that [`arrange`](crate::arrange) must then give it.
    pub order: Option<Order>,
}

impl Assignment {
    /// Returns the assignment that restores `key` as the files have it.
    pub fn new(key: Key) -> Self {
        Self { key, value: None, is_new: false, is_from_rule: false, is_moved: false, order: None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server or backend still has connections, so its deletion is repeated later.
    Delayed,
    Refused(String),
}

/// A temporary override that is in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Temporary {
    pub key: Key,
    pub value: Value,
    /// Milliseconds since the Unix epoch.
    pub deadline: u64,
    /// The value that follows.
    pub beneath: Value,
}

/// One of a record's overrides.
#[derive(Clone, Debug)]
struct Chosen {
    record: Arc<Record>,
    index: usize,
}

impl Chosen {
    fn entry(&self) -> &Override {
        &self.record.overrides[self.index]
    }
}

/// What decides the value of a key on this node.
enum Winner {
    Command(Chosen),
    Rule(Value),
    Files,
}

#[derive(Debug, Default)]
pub struct Owner {
    me: Member,
    table: Table,
    queue: Queue,
    written: Slots,
    /// The keys whose writes have yet to be sent to the other nodes.
    unsent: BTreeSet<Key>,
    /// The overrides that the running proxy has been given.
    applied: BTreeMap<Key, Chosen>,
    /// The keys whose applied overrides are temporary, by deadline.
    deadlines: BTreeSet<(u64, Key)>,
    /// The keys whose last assignment has failed.
    failures: BTreeMap<Key, Failure>,
    /// The keys whose assignment waits for a deletion.
    delayed: BTreeSet<Key>,
    /// The failures that [`Self::take_refusals`] has yet to return.
    refusals: Vec<(Key, String)>,
    /// The digests of the sections and files that this node has loaded.
    sources: BTreeMap<Key, Digest>,
    /// The date of this node's files, where the table knows no earlier one.
    loaded_at: Stamp,
    /// The time of this process's first load.
    started_at: Stamp,
    /// The first event that the failure of a trial withdraws.
    trial_start: Ticket,
    clock: Stamp,
    /// The stamp of the last command that was replayed.
    replay_clock: Stamp,
    /// The last position of any entry that the proxy has appended.
    last_position: Stamp,
    /// The keys that the next `reconcile` must assign even if the same write decides them, such as those that the proxy
    /// has taken from a changed list file.
    stale_keys: BTreeSet<Key>,
}

impl Owner {
    /// Creates the state of the node `me`, which is alone until it follows another table.
    pub fn new(me: Member) -> Self {
        let mut table = Table::default();
        table.set_members(vec![me]);
        Self { me, table, ..Self::default() }
    }

    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns the time of this process's first load.
    pub fn started_at(&self) -> Stamp {
        self.started_at
    }

    /// Returns a stamp that is newer than all that this node has seen.
    pub fn tick(&mut self, site: &dyn Site) -> Stamp {
        self.clock = site.now().max(self.clock + 1);
        self.clock
    }

    /// Puts the committed `table` in force, and forgets the queued events that are `committed` in it. `is_new` is false
    /// while the node catches up with commands from before its start. Returns the keys that commands have written.
    pub fn follow(&mut self, site: &dyn Site, table: Table, committed: &[Ticket], is_new: bool) -> Vec<Key> {
        let mut keys = BTreeSet::from_iter(self.table.differences(&table));
        let last_stamp = |table: &Table, key: &Key| table.get(key)?.overrides.last().map(|entry| entry.stamp);
        let is_written = |key: &&Key| last_stamp(&table, key) > last_stamp(&self.table, key);
        let written = keys.iter().filter(is_written).cloned().collect();

        keys.extend(committed.iter().filter_map(|ticket| self.queue.key(*ticket)).cloned());
        // The date of a source decides those of the queued edits.
        if keys.iter().any(|key| matches!(key, Key::Source(_))) {
            let loads = self.queue.iter().filter(|(_, queued)| queued.event.written().is_none());
            keys.extend(loads.map(|(_, queued)| queued.event.key().clone()));
        }
        // A `clear` or a deletion ends older writes even if an edit has ended it on this node.
        let last_command =
            |table: &Table, key: &Key| table.get(key).map_or(0, |it| it.last_command(Some(self.me)));
        let replaced = keys.iter().filter(|key| last_command(&table, key) > last_command(&self.table, key));
        keys.extend(Vec::from_iter(replaced.flat_map(|key| self.keys_within(key))));
        let were_hidden = Vec::from_iter(keys.iter().map(|key| self.hides(key)));

        for key in &keys {
            self.reopen_after_backdating(key, &table);
        }
        self.table = table;
        self.note_commit(committed);
        // The date of an edit decides whether a cleared list has the entry, which no write does.
        let changed = keys.iter().zip(were_hidden).filter(|(key, was_hidden)| self.hides(key) != *was_hidden);
        self.stale_keys = changed.map(|(key, _)| key.clone()).collect();
        self.reconcile(site, keys, if is_new { Occasion::Command } else { Occasion::Restore });
        written
    }

    /// Advances the clock to the table's newest stamp, and forgets the queued events that are `committed` in the table.
    fn note_commit(&mut self, committed: &[Ticket]) {
        self.clock = self.clock.max(self.table.latest());
        for ticket in committed {
            self.queue.remove(*ticket);
        }
        if !committed.is_empty() {
            self.queue.revise();
        }
    }

    /// Commits the queued events to this node's own table, on a single machine. Edits stay queued if `is_on_trial`.
    pub fn commit_alone(&mut self, site: &dyn Site, is_on_trial: bool) {
        let now = site.wall_millis();
        let due = self.queue.iter().filter(|(_, queued)| !is_on_trial || queued.event.written().is_some());
        let (tickets, events): (Vec<Ticket>, Vec<&Event>) =
            due.map(|(ticket, queued)| (ticket, &queued.event)).unzip();
        if self.table.has_garbage(now) || !events.iter().all(|event| self.is_isolated(event)) {
            let mut table = self.table.clone();
            table.apply(events, now);
            self.follow(site, table, &tickets, true);
        } else if !events.is_empty() {
            // The changed keys are known, so the table need not be copied and compared.
            let keys = events.iter().map(|event| event.key().clone()).collect();
            self.table.apply(events, now);
            self.note_commit(&tickets);
            self.stale_keys.clear();
            self.reconcile(site, keys, Occasion::Command);
        }
    }

    /// Returns whether the commit of `event` can neither affect another key, nor hide or reveal a file's entries.
    fn is_isolated(&self, event: &Event) -> bool {
        let key = event.key();
        let may_be_hidden = matches!(key, Key::Entry { .. }) && self.parent_record(key).is_some();
        event.written().is_some() && !may_be_hidden && self.keys_within(key).is_empty()
    }

    /// Iterates over the events that have yet to be committed, oldest first.
    pub fn queued(&self) -> impl Iterator<Item = (Ticket, &Queued)> {
        self.queue.iter()
    }

    /// Returns the number of queued events, without the imported ones.
    pub fn queue_length(&self) -> usize {
        self.queue.own_count()
    }

    /// Returns a number that changes with the queued events, other than the imported ones.
    pub fn queue_revision(&self) -> u64 {
        self.queue.revision()
    }

    /// Returns the keys whose temporary overrides have run out.
    pub fn due(&self, site: &dyn Site) -> Vec<Key> {
        let now = site.wall_millis();
        self.deadlines
            .iter()
            .take_while(|(deadline, _)| *deadline <= now)
            .map(|(_, key)| key.clone())
            .collect()
    }

    /// Ends the temporary overrides that are [due](Self::due), and repeats the delayed deletions.
    pub fn advance(&mut self, site: &dyn Site) {
        let keys = self.due(site).into_iter().chain(self.delayed.iter().cloned()).collect();
        self.reconcile(site, keys, Occasion::Restore);
    }

    pub fn has_delayed_deletions(&self) -> bool {
        !self.delayed.is_empty()
    }

    /// Returns whether the server or backend `key` is deleted as soon as its connections end.
    pub fn is_deleting(&self, site: &dyn Site, key: &Key) -> bool {
        self.delayed.contains(key) && self.value(site, key) == Some(Value::Absent)
    }

    /// Returns why the running proxy lacks the value that is in force for `key`.
    pub fn refusal(&self, key: &Key) -> Option<&str> {
        match self.failures.get(key)? {
            Failure::Refused(reason) => Some(reason),
            Failure::Delayed => None,
        }
    }

    /// Returns the overrides that the running proxy has refused since the previous call.
    pub fn take_refusals(&mut self) -> Vec<(Key, String)> {
        std::mem::take(&mut self.refusals)
    }

    /// Returns the number of temporary overrides in force.
    pub fn timer_count(&self) -> usize {
        self.deadlines.len()
    }

    /// Returns the temporary overrides that the running proxy has.
    pub fn temporaries(&self, site: &dyn Site) -> Vec<Temporary> {
        let describe = |(deadline, key): &(u64, Key)| {
            let value = self.applied.get(key)?.entry().value.clone();
            let beneath = self.value_at(site, key, u64::MAX)?;
            site.holds(key, &value).then(|| Temporary {
                key: key.clone(),
                value,
                deadline: *deadline,
                beneath,
            })
        };
        self.deadlines.iter().filter_map(describe).collect()
    }

    /// Returns the value that is in force for `key`, as far as this node has recorded it.
    pub fn value(&self, site: &dyn Site, key: &Key) -> Option<Value> {
        self.value_at(site, key, site.wall_millis())
    }

    /// Returns the value that `key` has at the time `now` if nothing else is written.
    pub fn value_at(&self, site: &dyn Site, key: &Key, now: u64) -> Option<Value> {
        self.value_with(site, key, self.rule(key), now)
    }

    /// Like [`Self::value`], without what has been written on this node only.
    pub fn shared_value(&self, site: &dyn Site, key: &Key) -> Option<Value> {
        self.value_with(site, key, self.rule(key).filter(|slot| slot.is_shared()), site.wall_millis())
    }

    fn value_with(&self, site: &dyn Site, key: &Key, rule: Option<&Slot>, now: u64) -> Option<Value> {
        let record = self.record(key);
        let parent = self.parent_record(key);
        match self.winner(rule, record.as_ref(), parent.as_deref(), now) {
            Winner::Command(chosen) => Some(chosen.entry().value.clone()),
            Winner::Rule(value) => Some(value),
            Winner::Files => self.base(site, key, record.as_deref(), parent.as_deref()),
        }
    }

    /// Returns what a rule has written to `key`, unless that has ended for good on this node.
    fn rule(&self, key: &Key) -> Option<&Slot> {
        self.written.get(key).filter(|slot| matches!(slot.status, Status::Applied | Status::Waiting))
    }

    /// Returns the time just before a rule's write of `key`. Any later edit of the key has a record.
    fn before_rule(&self, key: &Key) -> Option<Stamp> {
        self.rule(key).map(|slot| slot.written.version.stamp.saturating_sub(1))
    }

    /// Returns the command that the running proxy has been given for `key`.
    pub fn command(&self, key: &Key) -> Option<&Override> {
        self.applied.get(key).map(Chosen::entry)
    }

    /// Iterates over the results of [`Self::command`], from the key `first` on.
    fn commands_from(&self, first: &Key) -> impl Iterator<Item = (&Key, &Override)> {
        self.applied.range(first..).map(|(key, chosen)| (key, chosen.entry()))
    }

    /// Returns when the first node has loaded the section or file that configures `key`, as this node has it. The files
    /// with which a node has joined have the date 0.
    pub fn edit_date(&self, key: &Key) -> Stamp {
        let record = key.source().and_then(|source| self.record(&source));
        record.map_or(self.loaded_at, |record| record.date_on(self.me))
    }

    /// Returns whether the members have loaded different contents of the section or file that configures `key`.
    fn files_differ(&self, key: &Key) -> bool {
        key.source().and_then(|source| self.record(&source)).is_some_and(|record| !record.is_uniform())
    }

    /// Returns the committed record of `key` with the queued events applied.
    fn record(&self, key: &Key) -> Option<Arc<Record>> {
        let committed = self.table.get(key);
        let mut events = self.queue.of(key).peekable();
        if events.peek().is_none() {
            return committed.cloned();
        }

        let source = self.queue.of(key).find_map(Event::source).and_then(|source| self.record(&source));
        let members = self.members();
        let mut record = committed.map(|record| Record::clone(record));
        for event in events {
            record = Some(event.apply(record, source.as_deref(), &members));
        }
        record.map(Arc::new)
    }

    fn parent_record(&self, key: &Key) -> Option<Arc<Record>> {
        self.record(&key.parent()?)
    }

    /// Returns the table's members and this node, which may not have joined yet.
    fn members(&self) -> Vec<Member> {
        let mut members = self.table.members().to_vec();
        if !members.contains(&self.me) {
            members.push(self.me);
        }
        members
    }

    fn winner(
        &self,
        rule: Option<&Slot>,
        record: Option<&Arc<Record>>,
        parent: Option<&Record>,
        now: u64,
    ) -> Winner {
        let replaced_up_to = parent.map_or(0, |parent| parent.last_command(Some(self.me)));
        let ended_up_to = record.map_or(0, |record| record.edited_up_to(self.me, parent)).max(replaced_up_to);
        let applies =
            |entry: &Override| entry.is_for(self.me) && entry.stamp > ended_up_to && !entry.has_expired(now);
        let command = record.and_then(|record| {
            Some(Chosen { index: record.overrides.iter().rposition(applies)?, record: Arc::clone(record) })
        });

        let newest = command.as_ref().map_or(ended_up_to, |command| command.entry().stamp);
        match (rule.map(|slot| &slot.written), command) {
            (Some(rule), _) if rule.version.stamp > newest => Winner::Rule(rule.value.clone()),
            (_, Some(command)) => Winner::Command(command),
            (_, None) => Winner::Files,
        }
    }

    /// Returns whether `clear` or `commit` has removed the file's entries of `key`, and no later edit has restored them.
    fn is_hidden(&self, key: &Key, record: Option<&Record>, parent: Option<&Record>) -> bool {
        let (Key::Entry { .. }, Some(cleared)) = (key, parent) else { return false };
        let edited = record.map_or(0, |record| record.date_on(self.me));
        cleared.last_command(Some(self.me)) > cleared.date_on(self.me).max(edited)
    }

    /// Like [`Self::is_hidden`], with the records that this node has now.
    fn hides(&self, key: &Key) -> bool {
        let Key::Entry { .. } = key else { return false };
        self.parent_record(key)
            .is_some_and(|cleared| self.is_hidden(key, self.record(key).as_deref(), Some(&cleared)))
    }

    /// Returns the value that `key` has without a write of its own.
    fn base(
        &self,
        site: &dyn Site,
        key: &Key,
        record: Option<&Record>,
        parent: Option<&Record>,
    ) -> Option<Value> {
        if self.is_hidden(key, record, parent) { Some(Value::Absent) } else { site.configured(key) }
    }

    /// Returns the known keys from `first` on, for as long as they satisfy `is_within`.
    pub fn keys_from(&self, first: &Key, is_within: impl Fn(&Key) -> bool) -> BTreeSet<Key> {
        let is_within = |key: &&Key| is_within(key);
        let written = self.written.iter_from(Bound::Included(first)).map(|(key, _)| key);
        let mut keys = BTreeSet::from_iter(self.table.keys_from(first).take_while(is_within).cloned());
        keys.extend(self.queue.keys_from(first).take_while(is_within).cloned());
        keys.extend(self.commands_from(first).map(|(key, _)| key).take_while(is_within).cloned());
        keys.extend(written.take_while(is_within).cloned());
        keys
    }

    /// Returns the known keys of the list, server or backend that `parent` stands for.
    pub fn keys_within(&self, parent: &Key) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        for first in parent.ranges_within() {
            keys.append(&mut self.keys_from(&first, |key| parent.contains(key)));
        }
        keys.remove(parent);
        keys
    }

    fn set_applied(&mut self, key: &Key, chosen: Option<Chosen>) {
        let deadline = chosen.as_ref().and_then(|chosen| chosen.entry().deadline);
        let old = match chosen {
            Some(chosen) => self.applied.insert(key.clone(), chosen),
            None => self.applied.remove(key),
        };
        if let Some(deadline) = old.and_then(|old| old.entry().deadline) {
            self.deadlines.remove(&(deadline, key.clone()));
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, key.clone()));
        }
    }
}
