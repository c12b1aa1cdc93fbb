//! Makes a change temporary (`lb ctl --for`).
//!
//! The change is applied as usual, together with a [`Change::Timer`] that records the earlier value. When the timer is
//! due, the engine submits a [`Change::Expiry`] together with the changes that restore that value. The expiry is refused
//! if a later command has cancelled the timer, so several nodes may submit it.
//!
//! A timer is *in force* while its target has the temporary value and the same configured one. Otherwise an edit of the
//! file, a rule or an agent has ended the change, and nothing is undone.

use super::{Applied, CheckChange, SettleChange, find, find_list};
use crate::base::pattern::Versions;
use crate::model::plan::Plan;
use crate::model::server::{Server, admin};
use lb_wire::change::{Change, PatternEdit, ServerState, Target, TargetValue, Timer};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_TIMERS: usize = 100_000;

/// The error for a command that cannot be temporary.
pub const CANNOT_BE_UNDONE: &str = "Nothing was changed: '--for' can undo only a server's state or weight, and \
                                    'add acl', 'add map' or 'set map' for a key in the current version of a list file.";
/// The timers that a [`Change`] starts or cancels.
pub trait TemporaryChange {
    /// Returns the changes that put this one in force for `lifetime`. They must be applied together.
    ///
    /// If the target already has a temporary value, the new timer restores the value from before that one.
    ///
    /// # Errors
    /// Fails if the change is invalid or cannot be undone.
    fn with_lifetime(self, plan: &Plan, lifetime: Duration) -> Result<Vec<Change>, String>;

    /// Removes the timers that this change cancels or replaces from `plan`.
    fn cancel_timers(&self, plan: &Plan);
}

impl TemporaryChange for Change {
    fn with_lifetime(self, plan: &Plan, lifetime: Duration) -> Result<Vec<Self>, String> {
        let deadline = Timer::deadline_after(lifetime);
        let targets = resulting_values(&self, plan).ok_or(CANNOT_BE_UNDONE)?;
        self.check(plan)?;
        if plan.timers.count() + targets.len() > MAX_TIMERS {
            return Err(format!("Nothing was changed: at most {MAX_TIMERS} changes can be temporary."));
        }

        let mut timers = Vec::new();
        let mut has_effect = false;
        for (target, temporary) in targets {
            let (current, configured) =
                current_value(&target, plan).zip(configured_value(&target, plan)).ok_or(CANNOT_BE_UNDONE)?;
            has_effect |= temporary != current;
            let running = plan.timers.get(&target).filter(|timer| timer.is_in_force(plan));
            let earlier = running.map_or(current, |timer| timer.earlier);
            if earlier != temporary {
                timers.push(Self::Timer(Box::new(Timer {
                    target,
                    deadline,
                    configured,
                    earlier,
                    temporary,
                })));
            }
        }
        if has_effect || !timers.is_empty() {
            // The change comes first, because it cancels the timers of its targets.
            timers.insert(0, self);
        }
        Ok(timers)
    }

    fn cancel_timers(&self, plan: &Plan) {
        if plan.timers.count() > 0 {
            for targets in self.timer_scope() {
                plan.timers.cancel(targets);
            }
        }
    }
}

/// Returns the values that `change` gives its targets, or `None` if a timer could not undo it.
fn resulting_values(change: &Change, plan: &Plan) -> Option<BTreeMap<Target, TargetValue>> {
    let (target, value) = match change.clone() {
        Change::Weight { backend, server, weight } => {
            (Target::Weight { backend, server }, TargetValue::Weight(weight))
        }
        Change::State { backend, server, state } => {
            let state = match state {
                ServerState::Ready | ServerState::Enabled => ServerState::Ready,
                ServerState::Maint | ServerState::Disabled => ServerState::Maint,
                ServerState::Drain => ServerState::Drain,
            };
            (Target::State { backend, server }, TargetValue::State(state))
        }
        Change::Patterns { list, edit } => return resulting_entries(&edit, plan, &list),
        _ => return None,
    };
    Some(BTreeMap::from([(target, value)]))
}

fn resulting_entries(edit: &PatternEdit, plan: &Plan, list: &str) -> Option<BTreeMap<Target, TargetValue>> {
    // An inline list is named by its position, which a reload may change.
    let reference = find_list(plan, list).ok().filter(|reference| reference.file.is_some())?;
    let versions = reference.versions();
    let mut by_key = BTreeMap::new();
    match edit {
        PatternEdit::Set { key, value } if !key.starts_with("#0x") => {
            by_key.insert(key, vec![Some(value.clone()); versions.values_of(key).len()]);
        }
        PatternEdit::Add { version: None, entries } => {
            for (key, value) in entries {
                let values = by_key.entry(key).or_insert_with(|| versions.values_of(key));
                if !values.contains(value) {
                    values.push(value.clone());
                }
            }
        }
        _ => return None,
    }
    let target = |key: &str| Target::Key { list: list.to_owned(), key: key.to_owned() };
    Some(by_key.into_iter().map(|(key, values)| (target(key), TargetValue::Entries(values))).collect())
}

pub(super) fn cancel_timers_of_edit(edit: &PatternEdit, plan: &Plan, list: &str) {
    if plan.timers.count() > 0 {
        for targets in edit.timer_scope(list) {
            plan.timers.cancel(targets);
        }
    }
}

/// Applies changes that start or end timers, on a node without a cluster. The active plan must be locked.
///
/// # Errors
/// Stops at the first change that fails.
pub fn apply_with_timers(plan: &Plan, changes: &[Change]) -> Applied {
    for change in changes {
        change.check(plan)?;
        change.settle(plan)?;
    }
    Ok(())
}

/// The undoing of a temporary change by its [`Timer`].
pub trait UndoTimer {
    /// Returns whether `plan` has this timer, and nothing else has ended the temporary change.
    fn is_in_force(&self, plan: &Plan) -> bool;

    /// Returns the changes that restore the earlier value. There are none unless the timer is in force.
    fn undo(&self, plan: &Plan) -> Vec<Change>;
}

impl UndoTimer for Timer {
    fn is_in_force(&self, plan: &Plan) -> bool {
        plan.timers.contains(self)
            && current_value(&self.target, plan).as_ref() == Some(&self.temporary)
            && configured_value(&self.target, plan).as_ref() == Some(&self.configured)
    }

    fn undo(&self, plan: &Plan) -> Vec<Change> {
        if !self.is_in_force(plan) {
            return Vec::new();
        }
        transition(&self.target, &self.temporary, &self.earlier)
    }
}

fn current_value(target: &Target, plan: &Plan) -> Option<TargetValue> {
    Some(match target {
        Target::Weight { backend, server } => TargetValue::Weight(find(plan, backend, server).ok()?.weight()),
        Target::State { backend, server } => {
            TargetValue::State(forced_state(&*find(plan, backend, server).ok()?))
        }
        Target::Key { list, key } => entries_with_key(&find_list(plan, list).ok()?.versions(), key),
    })
}

fn configured_value(target: &Target, plan: &Plan) -> Option<TargetValue> {
    Some(match target {
        Target::Weight { backend, server } => {
            TargetValue::Weight(find(plan, backend, server).ok()?.config.weight)
        }
        Target::State { backend, server } => {
            TargetValue::State(initial_state(&*find(plan, backend, server).ok()?))
        }
        Target::Key { list, key } => entries_with_key(find_list(plan, list).ok()?.configured(), key),
    })
}

/// Returns the changes that take `target` from one value to another.
pub(super) fn transition(target: &Target, from: &TargetValue, to: &TargetValue) -> Vec<Change> {
    match (target.clone(), from, to) {
        _ if from == to => Vec::new(),
        (Target::Weight { backend, server }, _, TargetValue::Weight(weight)) => {
            vec![Change::Weight { backend, server, weight: *weight }]
        }
        (Target::State { backend, server }, _, TargetValue::State(state)) => {
            vec![Change::State { backend, server, state: *state }]
        }
        (Target::Key { list, key }, TargetValue::Entries(from), TargetValue::Entries(to)) => {
            let edits = edits_of_key(&key, from, to).into_iter();
            edits.map(|edit| Change::Patterns { list: list.clone(), edit }).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the edits that remove the surplus entries of `key`, and give the others the values `to`. Entries keep their
/// positions, because the first match wins in some maps.
fn edits_of_key(key: &str, from: &[Option<String>], to: &[Option<String>]) -> Vec<PatternEdit> {
    if to.is_empty() {
        return vec![PatternEdit::Delete { key: key.to_owned() }];
    }

    let mut edits = Vec::new();
    for (_, nth) in from.iter().zip(0..).skip(to.len()) {
        edits.insert(0, PatternEdit::DeleteNth { key: key.to_owned(), nth });
    }
    let is_uniform = to.iter().take(from.len()).all(|value| Some(value) == to.first());
    for ((old, new), nth) in from.iter().zip(to).zip(0..) {
        if let Some(value) = new.clone()
            && old != new
        {
            let key = key.to_owned();
            if is_uniform {
                edits.push(PatternEdit::Set { key, value });
                break;
            }
            edits.push(PatternEdit::SetNth { key, nth, value });
        }
    }
    edits
}

fn entries_with_key(versions: &Versions, key: &str) -> TargetValue {
    TargetValue::Entries(versions.values_of(key))
}

/// Returns the server's own administrative state, without what it gets from `track` or DNS.
pub(super) fn forced_state(server: &Server) -> ServerState {
    let bits = server.admin_state();
    if bits & admin::FORCED_MAINT != 0 {
        ServerState::Maint
    } else if bits & admin::FORCED_DRAIN != 0 {
        ServerState::Drain
    } else {
        ServerState::Ready
    }
}

/// Returns the administrative state in which the server was created.
pub(super) fn initial_state(server: &Server) -> ServerState {
    if server.config.disabled || server.is_added() { ServerState::Maint } else { ServerState::Ready }
}
