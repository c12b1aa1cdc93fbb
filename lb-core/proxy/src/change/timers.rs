//! Temporary changes (`lb ctl --for`), and their [`Timer`]s: the form in which `show changes` and lb 0.8 have them.

use super::{Applied, find_list};
use crate::model::plan::Plan;
use lb_overrides::{Key, Owner, ServerField, Site, Temporary, Value};
use lb_wire::change::{Change, PatternEdit, Target, TargetValue, Timer};

/// The error for a command that cannot be temporary.
pub const CANNOT_BE_UNDONE: &str = "Nothing was changed: '--for' can undo only a server's state or weight, and \
    'add acl', 'add map' or 'set map' for a key in the current version of a list file.";

const MAX_TIMERS: usize = 1_000_000;

/// Checks that `changes` can be temporary.
///
/// # Errors
/// Returns the reason for the client.
pub fn check_temporary(owner: &Owner, plan: &Plan, changes: &[Change]) -> Applied {
    let is_file = |list: &str| find_list(plan, list).is_ok_and(|list| list.file.is_some());
    let count = match changes {
        [Change::Weight { .. } | Change::State { .. }] => 1,
        [Change::Patterns { list, edit: PatternEdit::Add { version: None, entries } }] if is_file(list) => {
            entries.len()
        }
        [Change::Patterns { list, edit: PatternEdit::Set { .. } }] if is_file(list) => 1,
        _ => return Err(CANNOT_BE_UNDONE.to_owned()),
    };
    if owner.timer_count() + count > MAX_TIMERS {
        return Err(format!("Nothing was changed: at most {MAX_TIMERS} changes can be temporary."));
    }
    Ok(())
}

/// Returns the timers of the temporary overrides in force.
pub fn timers(owner: &Owner, plan: &Plan) -> Vec<Timer> {
    owner.temporaries(plan).iter().filter_map(|temporary| timer(plan, temporary)).collect()
}

/// Returns the timer for `temporary`, or `None` if its end changes nothing.
pub fn timer(plan: &Plan, temporary: &Temporary) -> Option<Timer> {
    let target = target_of(&temporary.key)?;
    let convert = |value: &Value| match value.change() {
        Some(Change::Weight { weight, .. }) => TargetValue::Weight(*weight),
        Some(Change::State { state, .. }) => TargetValue::State(*state),
        _ => TargetValue::Entries(value.entries().to_vec()),
    };
    let timer = Timer {
        target,
        deadline: temporary.deadline,
        configured: convert(&plan.configured(&temporary.key)?),
        earlier: convert(&temporary.beneath),
        temporary: convert(&temporary.value),
    };
    (timer.earlier != timer.temporary).then_some(timer)
}

/// Makes the change of `timer` temporary, if it is in force. In lb 0.8, a timer follows a permanent change.
pub fn import_timer(owner: &mut Owner, plan: &Plan, timer: &Timer, is_imported: bool) {
    let value_of = |value: &TargetValue| match (timer.target.clone(), value.clone()) {
        (Target::Weight { backend, server }, TargetValue::Weight(weight)) => {
            Value::setting(Change::Weight { backend, server, weight })
        }
        (Target::State { backend, server }, TargetValue::State(state)) => {
            Value::setting(Change::State { backend, server, state })
        }
        (_, TargetValue::Entries(values)) => Value::from_entries(values),
        _ => Value::Absent,
    };
    let key = match &timer.target {
        Target::Weight { backend, server } => Key::server(backend, server, ServerField::Weight),
        Target::State { backend, server } => Key::server(backend, server, ServerField::State),
        Target::Key { list, key } => Key::entry(list, key),
    };
    let temporary = value_of(&timer.temporary);
    if !plan.holds(&key, &temporary) || plan.configured(&key) != Some(value_of(&timer.configured)) {
        return;
    }

    // An entry keeps its position.
    let commanded = owner.command(&key).map(|entry| entry.value.clone());
    let with_position = |value: Value| match (value, &commanded) {
        (Value::Entries { values, .. }, Some(Value::Entries { positions, .. })) => {
            Value::Entries { positions: positions.iter().copied().take(values.len()).collect(), values }
        }
        (value, _) => value,
    };
    let earlier = owner.draft_value(plan, key.clone(), with_position(value_of(&timer.earlier)), None);
    let temporary = owner.draft_value(plan, key, with_position(temporary), Some(timer.deadline));
    owner.enqueue_earlier(plan, vec![earlier, temporary], is_imported);
}

fn target_of(key: &Key) -> Option<Target> {
    match key.clone() {
        Key::Server { backend, server, field: ServerField::Weight } => {
            Some(Target::Weight { backend, server })
        }
        Key::Server { backend, server, field: ServerField::State } => Some(Target::State { backend, server }),
        Key::Entry { list, key } => Some(Target::Key { list, key }),
        _ => None,
    }
}

/// Returns the changes that take the value of `key` from `from` to `to`.
pub fn changes_between(key: &Key, from: &Value, to: &Value) -> Vec<Change> {
    let change = match (key.clone(), to) {
        (Key::Entry { list, key }, _) => {
            let edits = edits_of_key(&key, from.entries(), to.entries()).into_iter();
            let mut changes: Vec<_> =
                edits.map(|edit| Change::Patterns { list: list.clone(), edit }).collect();
            let added = to.entries().iter().skip(from.entries().len());
            let entries: Vec<_> = added.map(|value| (key.clone(), value.clone())).collect();
            if !entries.is_empty() {
                changes.push(Change::Patterns { list, edit: PatternEdit::Add { version: None, entries } });
            }
            return changes;
        }
        (Key::Server { backend, server, .. }, Value::Absent) => Change::DeleteServer { backend, server },
        (Key::Backend(backend), Value::Absent) => Change::DeleteBackend { backend },
        (Key::Variable(name), Value::Variable(value)) => Change::Variable { name, value: value.clone() },
        (Key::Part { .. }, _) => return Vec::new(),
        _ => return to.change().cloned().into_iter().collect(),
    };
    vec![change]
}

/// Returns the changes that take `target` from one value to another.
pub(super) fn transition(target: &Target, from: &TargetValue, to: &TargetValue) -> Vec<Change> {
    if from == to {
        return Vec::new();
    }
    match (target.clone(), from, to) {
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
