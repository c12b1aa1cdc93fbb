//! Turns a start or a reload into edits.

use super::reconcile::Occasion;
use super::{Owner, Site};
use crate::queue::Queued;
use crate::record::{Effect, Event, Loaded, Record};
use crate::written::Status;
use crate::{ABSENT, Digest, Key, Stamp, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LoadKind {
    /// The first load of a new member, which is no edit.
    First,
    /// A start or a reload.
    #[default]
    Plain,
    /// The installation of a version that was pushed at this date.
    Version(Stamp),
    /// The return from a version whose trial has failed. It withdraws the edits since that version was installed.
    Rollback,
}

/// What a node knows about the files that it has just loaded.
#[derive(Debug, Default)]
pub struct Load {
    pub kind: LoadKind,
    /// The digest of each section and file, by its [`Key::Source`].
    pub sources: BTreeMap<Key, Digest>,
    /// The changed keys of the lists that had been edited at run time.
    pub changes: Vec<EntryChange>,
    /// The lists for which `changes` is complete, and which still differ from their files.
    pub itemised: BTreeSet<String>,
    /// The keys and sources that count as edited even if they have the same value.
    pub forced: BTreeSet<Key>,
}

/// A key whose entries in a list's file have changed.
#[derive(Debug)]
pub struct EntryChange {
    pub key: Key,
    pub previous: Digest,
    /// The running value, if it differed from the previous file.
    pub running: Option<Value>,
}

impl Load {
    /// Returns whether `key` counts as edited in any case. A failed trial writes nothing.
    fn forces(&self, key: &Key) -> bool {
        self.kind != LoadKind::Rollback && self.forced.contains(key)
    }
}

impl Owner {
    /// Records what has overwritten the applied values. Call this with the running proxy before it is replaced.
    pub fn observe_all(&mut self, site: &dyn Site) {
        let unshared = self.written.iter_from(Bound::Unbounded).filter(|(_, slot)| !slot.is_shared());
        let keys: Vec<Key> = self.applied.keys().chain(unshared.map(|(key, _)| key)).cloned().collect();
        for key in &keys {
            self.observe(site, key, false);
        }
        let shared = self.written.iter_from(Bound::Unbounded).filter(|(_, slot)| slot.is_shared());
        for key in Vec::from_iter(shared.map(|(key, _)| key.clone())) {
            self.check_rule(site, &key, Status::Overwritten);
        }
    }

    /// Dates the sections and files that `site` has loaded, for [`Self::edit_date`]. [`Self::finish_load`] must follow.
    pub fn begin_load(&mut self, site: &dyn Site, load: &Load) {
        // A value that only the proxy had must return if the edit is withdrawn.
        for EntryChange { key, previous, running } in &load.changes {
            let has_write = self.applied.contains_key(key)
                || self.written.get(key).is_some_and(|slot| slot.status == Status::Applied);
            if !has_write && let Some(value) = running.clone() {
                let record = self.record(key);
                if !self.is_hidden(key, record.as_deref(), self.parent_record(key).as_deref()) {
                    let edited = record.map_or(0, |record| record.date_on(self.me));
                    self.record_unshared(key, value, self.edit_date(key).max(edited) + 1, *previous);
                }
            }
        }

        if self.started_at == 0 {
            self.started_at = site.now();
        }
        match load.kind {
            LoadKind::First => self.loaded_at = 0,
            LoadKind::Plain => self.loaded_at = self.tick(site),
            LoadKind::Version(date) => {
                self.loaded_at = date;
                self.clock = self.clock.max(date);
                self.trial_start = self.queue.next_ticket();
            }
            LoadKind::Rollback => self.withdraw_trial(),
        }

        let mut keys: BTreeSet<Key> = self.keys_from(&Key::Source(String::new()), |_| true);
        keys.extend(load.sources.keys().cloned());
        self.sources.clone_from(&load.sources);
        for key in &keys {
            let digest = self.digest(site, key);
            let previous = if load.kind == LoadKind::First { digest } else { ABSENT };
            let is_known = self.record(key).is_some();
            if load.forces(key) {
                self.queue_load(key, previous, digest, Effect::Forced);
            } else if is_known {
                self.report(site, key, None, Effect::Edit);
            } else {
                self.queue_load(key, previous, digest, Effect::Edit);
            }
        }
        if load.kind == LoadKind::First {
            self.trial_start = self.queue.next_ticket();
        }
    }

    /// Ends the overrides of what the load has changed, and gives `site` the others.
    pub fn finish_load(&mut self, site: &dyn Site, load: &Load) {
        let mut keys: BTreeSet<Key> = self.table.keys().chain(self.queue.keys()).cloned().collect();
        keys.extend(self.applied.keys().cloned());
        keys.extend(self.written.iter_from(Bound::Unbounded).map(|(key, _)| key.clone()));

        for list in &load.itemised {
            let key = Key::Cleared(list.clone());
            if self.applied.contains_key(&key) {
                self.report(site, &key, None, Effect::Itemised);
            }
        }
        for EntryChange { key, previous, .. } in &load.changes {
            if key.parent().is_some_and(|cleared| self.applied.contains_key(&cleared)) {
                self.report(site, key, (load.kind != LoadKind::Rollback).then_some(*previous), Effect::Edit);
                keys.insert(key.clone());
            }
        }
        for key in
            load.forced.iter().filter(|key| load.forces(key) && keys.contains(*key) && key.source().is_some())
        {
            let previous = self.written.get(key).map_or_else(|| site.digest(key), |slot| slot.configured);
            self.queue_load(key, previous, site.digest(key), Effect::Forced);
        }

        keys.extend(self.stale_keys.iter().cloned());
        self.stale_keys.extend(load.changes.iter().map(|change| change.key.clone()));
        self.reconcile(site, keys, Occasion::Load);
    }

    /// Records that a list's file on the disk has the digest `content`, and the running values of `keys`. `site` must
    /// already count these values as configured. Each key comes with the digest that it had before.
    pub fn reread(&mut self, site: &dyn Site, list: &str, content: Digest, keys: &[(Key, Digest)]) {
        let loaded_at = self.tick(site);
        let loaded_at = std::mem::replace(&mut self.loaded_at, loaded_at);
        let source = Key::list_source(list);
        self.sources.insert(source.clone(), content);
        self.report(site, &source, None, Effect::Edit);

        let is_cleared = self.applied.contains_key(&Key::Cleared(list.to_owned()));
        for (key, previous) in keys {
            self.report(site, key, is_cleared.then_some(*previous), Effect::Edit);
        }
        self.loaded_at = loaded_at;
        self.reconcile(site, keys.iter().map(|(key, _)| key.clone()).collect(), Occasion::Restore);
    }

    fn withdraw_trial(&mut self) {
        let edits = self.queue.iter().filter_map(|(ticket, queued)| match &queued.event {
            Event::Load { key, loaded } if ticket >= self.trial_start => {
                Some((ticket, key.clone(), loaded.previous))
            }
            _ => None,
        });
        let edits = Vec::from_iter(edits);
        for (ticket, ..) in &edits {
            self.queue.remove(*ticket);
        }
        for (_, key, previous) in edits.into_iter().rev() {
            // The return to the previous value must not count as an edit either.
            self.written.set_configured(&key, previous);
            if self.hides(&key) {
                self.stale_keys.insert(key);
            }
        }
    }

    fn digest(&self, site: &dyn Site, key: &Key) -> Digest {
        match key {
            Key::Source(_) => self.sources.get(key).copied().unwrap_or(ABSENT),
            _ => site.digest(key),
        }
    }

    /// Queues an edit if this node's files have another value for `key` than was known. A key without a record is
    /// reported only if a rule has written it, or if `previous` is given. Returns whether the value was new.
    pub(super) fn report(
        &mut self,
        site: &dyn Site,
        key: &Key,
        previous: Option<Digest>,
        effect: Effect,
    ) -> bool {
        let record = self.record(key);
        self.report_against(site, key, record.as_deref(), previous, effect)
    }

    /// Like [`Self::report`], for a caller that has the key's `record`. The record is outdated if the result is true.
    pub(super) fn report_against(
        &mut self,
        site: &dyn Site,
        key: &Key,
        record: Option<&Record>,
        previous: Option<Digest>,
        effect: Effect,
    ) -> bool {
        let slot = self.rule(key);
        let with_rule = slot.map(|slot| slot.configured);
        // A server may return by a command, which is no edit.
        let record = record.filter(|record| !(key.is_server_setting() && record.is_vacant()));
        let recorded = record.map(|record| record.digest_on(self.me));
        let Some(known) = recorded.or(previous).or(with_rule) else { return false };

        let digest = self.digest(site, key);
        self.written.set_configured(key, digest);
        // A rule's write for a server that this node has yet to add says nothing about the files.
        let is_first_sight = recorded.is_none() && known == ABSENT;
        if known != digest && !is_first_sight {
            let is_undeclared =
                || key.parent().and_then(|line| site.configured(&line)) == Some(Value::Absent);
            let is_added =
                digest != ABSENT && self.has_server_by_command(key) && (known == ABSENT || is_undeclared());
            self.queue_load(key, known, digest, if is_added { Effect::Added } else { effect });
        }
        known != digest || with_rule.is_some_and(|configured| configured != digest)
    }

    /// Reports the overrides in `record` that have come to repeat the newest files, so that the table can forget them.
    pub(super) fn report_repetitions(&mut self, site: &dyn Site, key: &Key, record: &Record) {
        let digest = record.newest();
        for entry in &record.overrides {
            if record.digest_on(self.me) == digest
                && entry.stamp > record.date_on(self.me)
                && entry.repeats != Some(digest)
                && self.is_in_files(site, key, &entry.value)
            {
                self.queue_load(key, digest, digest, Effect::Repeated(entry.stamp));
            }
        }
    }

    fn queue_load(&mut self, key: &Key, previous: Digest, digest: Digest, effect: Effect) {
        let source = key.source().and_then(|source| self.sources.get(&source).copied());
        let loaded = Loaded {
            member: self.me,
            previous,
            previous_at: self.before_rule(key),
            digest,
            source: source.unwrap_or(ABSENT),
            date: self.loaded_at,
            effect,
        };
        self.queue.push(Queued { event: Event::Load { key: key.clone(), loaded }, is_imported: false });
    }
}
