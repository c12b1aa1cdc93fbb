//! Gives the running proxy the values that are in force.
//!
//! A value is assigned only when the write that decides it changes. Whatever has overwritten it since, such as an agent,
//! `@local` or a rule on a single machine, thus stays. Such a write is recorded only when it matters (`observe`).

use super::{Assignment, Chosen, Failure, Owner, Site, Winner};
use crate::record::{Effect, Record};
use crate::written::{Slot, Status};
use crate::{Digest, Key, ServerField, Stamp, Value, Version, Written};
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// Commands have just been received.
    Command,
    /// The proxy already has the values of the commands that have just been received.
    Applied,
    /// Older writes come into force.
    Restore,
    /// Other nodes' rules have written. Their writes have replaced the record of what the proxy has.
    Merge,
    /// The proxy has new files, and has inherited the running values that no edit has changed.
    Load,
}

/// An assignment with its place among the others.
pub(super) struct Step {
    pub(super) order: (u8, Stamp),
    pub(super) assignment: Assignment,
    /// Whether the assignment may leave a map in the wrong order.
    pub(super) is_displaced: bool,
}

/// The number of values that [`phase`] returns.
const PHASES: usize = 4;

/// Returns when a key is assigned. A server needs its backend and its CA file, and a setting needs its server.
fn phase(key: &Key) -> usize {
    match key {
        Key::Source(_) | Key::Tls(_) => 0,
        Key::Backend(_) => 1,
        Key::Server { field: ServerField::Line, .. } | Key::Cleared(_) => 2,
        _ => 3,
    }
}

impl Owner {
    pub(super) fn reconcile(&mut self, site: &dyn Site, keys: BTreeSet<Key>, occasion: Occasion) {
        let now = site.wall_millis();
        // The keys whose server, backend or list is being replaced, and so loses their values.
        let mut reset = BTreeSet::new();
        let mut steps = Vec::new();
        let mut by_phase: [BTreeSet<Key>; PHASES] = Default::default();
        for key in keys {
            by_phase[phase(&key)].insert(key);
        }

        for current in 0..PHASES {
            for key in std::mem::take(&mut by_phase[current]) {
                let is_reset = reset.contains(&key);
                let before = self.command(&key).map(|entry| entry.stamp);
                let step = self.step(site, &key, occasion, is_reset, now);
                let is_replaced = step.as_ref().is_some_and(|step| {
                    matches!(key, Key::Cleared(_)) || !step.assignment.is_restored_in(site)
                });
                if is_replaced || before != self.command(&key).map(|entry| entry.stamp) {
                    let mut children = self.keys_within(&key);
                    // A server that the file adopts must not inherit the maintenance in which it was added.
                    if let Key::Server { backend, server, field: ServerField::Line } = &key
                        && occasion == Occasion::Load
                        && before.is_some()
                        && self.command(&key).is_none()
                    {
                        let state = Key::server(backend, server, ServerField::State);
                        self.stale_keys.insert(state.clone());
                        children.insert(state);
                    }
                    // A server that a load adds again inherits its values.
                    if is_replaced && (occasion != Occasion::Load || key.list().is_some()) {
                        reset.extend(children.iter().cloned());
                    }
                    for child in children {
                        by_phase[phase(&child)].insert(child);
                    }
                }
                steps.extend(step);
            }

            // A list is cleared and filled in one go.
            let is_last = current + 1 == PHASES;
            let (due, later) =
                steps.into_iter().partition(|step| is_last || step.assignment.key.list().is_none());
            steps = later;
            self.assign(site, due);
        }
        self.stale_keys.clear();
    }

    fn assign(&mut self, site: &dyn Site, mut steps: Vec<Step>) {
        if steps.is_empty() {
            return;
        }

        // Lists come first, so that clients are banned before servers are enabled.
        steps.sort_by(|one, other| one.place().cmp(&other.place()));
        for steps in steps.chunk_by_mut(|one, other| one.place().1 == other.place().1) {
            self.add_order(site, steps);
        }
        let assignments: Vec<Assignment> = steps.into_iter().map(|step| step.assignment).collect();
        for (key, failure) in site.assign(&assignments) {
            match &failure {
                Failure::Delayed => _ = self.delayed.insert(key.clone()),
                Failure::Refused(reason) if self.applied.contains_key(&key) => {
                    self.refusals.push((key.clone(), reason.clone()));
                }
                // A rule's write is applied once a load or a command has brought its list or server.
                Failure::Refused(_) => {
                    if self.written.get(&key).is_some_and(|slot| slot.status == Status::Applied) {
                        self.written.set_status(&key, Status::Waiting);
                    }
                    continue;
                }
            }
            self.failures.insert(key, failure);
        }
    }

    /// Records which write decides `key`, and returns the assignment that the proxy needs for it.
    fn step(
        &mut self,
        site: &dyn Site,
        key: &Key,
        occasion: Occasion,
        is_reset: bool,
        now: u64,
    ) -> Option<Step> {
        let was_delayed = self.delayed.remove(key);
        let parent = key.parent();
        if parent.as_ref().is_some_and(|parent| self.delayed.contains(parent)) {
            self.delayed.insert(key.clone());
            return None;
        }
        let record = self.record(key);
        let has_new_files = self.report_against(site, key, record.as_deref(), None, Effect::Edit);
        if let Key::Source(_) = key {
            return None;
        }

        let record = if has_new_files { self.record(key) } else { record };
        let parent = parent.and_then(|parent| self.record(&parent));
        if let Some(record) = &record {
            self.report_repetitions(site, key, record);
        }
        let is_intact = !is_reset && !was_delayed;
        let is_stale = self.stale_keys.contains(key);
        if is_intact && !is_stale && matches!(occasion, Occasion::Command | Occasion::Restore) {
            let is_timed = record.as_ref().is_some_and(|record| record.deadline().is_some());
            self.observe(site, key, is_timed);
        }
        if occasion == Occasion::Load && is_intact && !has_new_files && !is_stale {
            // A reload with `reload-state file` keeps no value.
            self.check_rule(site, key, Status::Discarded);
        }

        let winner = self.winner(self.rule(key), record.as_ref(), parent.as_deref(), now);
        let old = self.applied.get(key).cloned();
        let had_rule = self.written.get(key).is_some_and(|slot| slot.status == Status::Applied);
        let is_unchanged = match &winner {
            Winner::Command(new) => old.as_ref().map(Chosen::entry).is_some_and(|old| {
                old.stamp == new.entry().stamp && old.value.positions() == new.entry().value.positions()
            }),
            Winner::Rule(_) => had_rule,
            Winner::Files => old.is_none() && !had_rule,
        };
        self.record_winner(key, &winner, record.as_deref(), parent.as_deref());

        let must_check = !is_intact
            || is_stale
            || match &winner {
                Winner::Command(_) => has_new_files || occasion == Occasion::Load,
                Winner::Rule(value) => {
                    let has_places =
                        matches!(value, Value::Entries { .. }) && self.rule(key).is_some_and(Slot::is_shared);
                    let is_rebuilt = key.is_in_tls_store() || has_places;
                    has_new_files || (occasion == Occasion::Load && is_rebuilt)
                }
                // The report may have restored an entry of a cleared list.
                Winner::Files => has_new_files && key.list().is_some() && parent.is_some(),
            };
        if occasion == Occasion::Applied
            && let Winner::Command(new) = &winner
        {
            self.note_positions(&new.entry().value);
        }
        if (is_unchanged && !must_check) || occasion == Occasion::Applied {
            return None;
        }
        self.failures.remove(key);

        let base = || self.base(site, key, record.as_deref(), parent.as_deref());
        let mut assignment = Assignment::new(key.clone());
        let mut stamp = 0;
        match winner {
            Winner::Command(new) => {
                let entry = new.entry();
                let old_value = if is_intact { old.as_ref().map(|old| &old.entry().value) } else { None };
                // Replacing a server or backend by an equal one would only drop its connections.
                if key.is_exclusive() && occasion != Occasion::Load && old_value == Some(&entry.value) {
                    return None;
                }
                if matches!(key, Key::Cleared(_)) && is_unchanged && site.holds(key, &entry.value) {
                    return None;
                }
                assignment.is_new = occasion == Occasion::Command && !is_unchanged;
                assignment.value = Some(entry.value.clone());
                stamp = entry.stamp;
            }
            Winner::Rule(value) => {
                assignment.value = Some(value);
                assignment.is_from_rule = true;
                stamp = self.written.get(key).map_or(0, |slot| slot.written.version.stamp);
                assignment.is_new =
                    key.is_in_tls_store() && occasion == Occasion::Merge && stamp > self.started_at;
            }
            Winner::Files if phase(key) == 1 || phase(key) == 2 => {
                if is_unchanged && !was_delayed {
                    return None;
                }
            }
            Winner::Files => assignment.value = Some(base()?),
        }

        if let Key::Entry { .. } = key {
            let is_known = is_intact && !is_stale && !had_rule && occasion != Occasion::Load;
            let old = is_known.then(|| self.old_places(site, key, old.as_ref())).flatten();
            return Some(self.entry_step(site, assignment, old, occasion));
        }
        Some(Step::new(assignment, stamp))
    }

    fn record_winner(
        &mut self,
        key: &Key,
        winner: &Winner,
        record: Option<&Record>,
        parent: Option<&Record>,
    ) {
        let is_rule = matches!(winner, Winner::Rule(_));
        if let Some(slot) = self.written.get(key).filter(|slot| !slot.status.has_ended()) {
            let stamp = slot.written.version.stamp;
            let has_gone =
                record.is_some_and(Record::is_vacant) && self.table.get(key).is_some_and(|it| it.is_absent());
            let status = if (has_gone || (is_rule && record.is_none())) && !slot.is_shared() {
                // Nothing is left that could overwrite the running value.
                Status::Ended
            } else if is_rule {
                Status::Applied
            } else if stamp <= self.ended_for_good(key, record, parent) {
                Status::Ended
            } else if slot.status == Status::Overwritten {
                Status::Overwritten
            } else {
                Status::Waiting
            };
            self.written.set_status(key, status);
        }

        let chosen: Option<Chosen> = match winner {
            Winner::Command(chosen) => Some(chosen.clone()),
            Winner::Rule(_) | Winner::Files => None,
        };
        self.set_applied(key, chosen);
    }

    /// Returns the stamp up to which a rule's write can never be in force again. A queued edit does not count, because
    /// the failure of a trial withdraws it.
    fn ended_for_good(&self, key: &Key, record: Option<&Record>, parent: Option<&Record>) -> Stamp {
        let edited = self.table.get(key).map_or(0, |record| record.date_on_all(self.table.members()));
        let commands = [record, parent].into_iter().flatten().map(|record| record.last_command(None));
        commands.fold(edited, Stamp::max)
    }

    /// Gives the rule's write of `key` the `status`, if `site` has lost its value.
    pub(super) fn check_rule(&mut self, site: &dyn Site, key: &Key, status: Status) {
        let applied = self.written.get(key).filter(|slot| slot.status == Status::Applied);
        if !key.is_in_tls_store() && applied.is_some_and(|slot| !site.holds(key, &slot.written.value)) {
            self.written.set_status(key, status);
        }
    }

    /// Records the running value of `key` as a write of its own, if it is not the one that was last assigned. A value that
    /// has replaced the configured one is recorded only if it `must_return`, after a timer.
    pub(super) fn observe(&mut self, site: &dyn Site, key: &Key, must_return: bool) {
        let slot = self.written.get(key).filter(|slot| slot.status == Status::Applied);
        let (expected, stamp) = match (self.command(key), slot) {
            (Some(_), _) if self.failures.contains_key(key) => return,
            (Some(entry), _) => (entry.value.clone(), entry.stamp + 1),
            (None, Some(slot)) if slot.is_shared() => return,
            (None, Some(slot)) => (slot.written.value.clone(), slot.written.version.stamp),
            (None, None) if must_return => {
                let record = self.record(key);
                let parent = self.parent_record(key);
                let Some(base) = self.base(site, key, record.as_deref(), parent.as_deref()) else { return };
                let replaced_up_to = parent.map_or(0, |parent| parent.last_command(Some(self.me)));
                (base, record.map_or(0, |record| record.date_on(self.me)).max(replaced_up_to) + 1)
            }
            (None, None) => return,
        };
        if !site.holds(key, &expected)
            && let Some(value) = site.read(key)
        {
            self.record_unshared(key, value, stamp, site.digest(key));
        }
    }

    /// Records a value that the running proxy has, and that no other node receives.
    pub(super) fn record_unshared(&mut self, key: &Key, value: Value, stamp: Stamp, configured: Digest) {
        // An agent may never repeat its report, so a timer must be able to restore the value.
        let value = if let Value::FromAgent(change) = value { Value::Setting(change) } else { value };
        let written = Written { version: Version { stamp, ..Version::default() }, value, is_created: false };
        self.written.put(key.clone(), Slot { written, status: Status::Applied, configured });
        self.set_applied(key, None);
    }
}

impl Assignment {
    /// Returns whether the assignment has no effect on `site`.
    fn is_restored_in(&self, site: &dyn Site) -> bool {
        !self.is_new && self.value.as_ref().is_some_and(|value| site.holds(&self.key, value))
    }
}

impl Step {
    pub(super) fn new(assignment: Assignment, stamp: Stamp) -> Self {
        let order = match assignment.key {
            Key::Versions(_) => (0, 0),
            Key::Cleared(_) => (1, 0),
            // A server in maintenance ignores a forced health, which may be older than the last command for its state.
            Key::Server { field: ServerField::Health, .. } => (3, stamp),
            _ => (2, stamp),
        };
        Self { order, assignment, is_displaced: false }
    }

    fn place(&self) -> (bool, Option<&str>, (u8, Stamp)) {
        let list = self.assignment.key.list();
        (list.is_none(), list, self.order)
    }
}
