//! Derives the edits that turn the configured entries of a list into the running ones, in the same order.

use super::{Override, TimersByTarget, temporary_changes};
use crate::base::pattern::Reference;
use crate::base::pattern::overlay::Line;
use lb_wire::change::{Change, PatternEdit, Target, TargetValue, Timer};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Number of deleted keys above which a list that has lost most of its entries is cleared and filled instead.
const MAX_DELETIONS: usize = 100;

/// A running entry, with the value that it has after all timers have expired.
struct LiveEntry<'a> {
    line: Line,
    /// The timer that removes the entry, if it is temporary.
    timer: Option<&'a Timer>,
}

pub(super) fn overrides(list: &Reference, all_timers: &TimersByTarget) -> Vec<Override> {
    let name = list.stored_name();
    let mut timers = BTreeMap::new();
    for (target, timer) in all_timers {
        if let Target::Key { list, key } = target
            && *list == name
        {
            timers.insert(key.as_str(), timer);
        }
    }
    let lines = list.versions().lines();
    let live = live_entries(lines, &timers);

    let (edits, kept_count) = edits_in_place(list.loaded(), &live)
        .unwrap_or_else(|| (vec![PatternEdit::Clear { version: None }], 0));
    let change = |edit| Change::Patterns { list: name.clone(), edit };
    let mut overrides: Vec<_> = edits.into_iter().map(change).map(Override::Permanent).collect();
    for LiveEntry { line: (key, value), timer } in live.into_iter().skip(kept_count) {
        let entries = vec![(key.to_string(), value.as_deref().map(str::to_owned))];
        let addition = change(PatternEdit::Add { version: None, entries });
        overrides.push(match timer {
            Some(timer) => Override::Temporary(addition, timer.remaining()),
            None => Override::Permanent(addition),
        });
    }
    overrides.extend(timers.into_values().flat_map(temporary_changes));
    overrides
}

fn live_entries<'a>(lines: Vec<Line>, timers: &BTreeMap<&str, &'a Timer>) -> Vec<LiveEntry<'a>> {
    let mut earlier_values = HashMap::new();
    for (key, &timer) in timers {
        if let TargetValue::Entries(values) = &timer.earlier {
            earlier_values.insert(*key, (timer, values.iter()));
        }
    }

    let mut entries = Vec::with_capacity(lines.len());
    for (key, value) in lines {
        let earlier = earlier_values.get_mut(&*key).map(|(timer, values)| (*timer, values.next()));
        entries.push(match earlier {
            None => LiveEntry { line: (key, value), timer: None },
            Some((_, Some(value))) => LiveEntry { line: (key, value.as_deref().map(Arc::from)), timer: None },
            Some((timer, None)) => LiveEntry { line: (key, value), timer: Some(timer) },
        });
    }
    entries
}

/// Returns the edits that turn `loaded` into the start of `live`, and the length of that start. Returns `None` if the
/// list must be cleared instead.
fn edits_in_place(loaded: &[Line], live: &[LiveEntry<'_>]) -> Option<(Vec<PatternEdit>, usize)> {
    // The new value of each edited key, or `None` if it was deleted.
    let mut edited: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    let mut kept_count = 0;
    for (key, value) in loaded {
        match live.get(kept_count) {
            Some(LiveEntry { line: (live_key, live_value), timer: None }) if live_key == key => {
                kept_count += 1;
                if live_value != value {
                    edited.insert(key, Some(live_value.as_deref()?));
                }
            }
            _ => {
                edited.insert(key, None);
            }
        }
    }
    if edited.values().filter(|value| value.is_none()).count() > MAX_DELETIONS.max(kept_count) {
        return None;
    }

    // A command edits all entries with a key alike, which is wrong if only one of them was edited through its ID.
    let result = loaded.iter().filter_map(|(key, value)| match edited.get(&**key) {
        None => Some((key, value.as_deref())),
        Some(&new_value) => new_value.map(|new_value| (key, Some(new_value))),
    });
    let kept = live.iter().take(kept_count).map(|entry| (&entry.line.0, entry.line.1.as_deref()));
    if !result.eq(kept) {
        return None;
    }

    let edits = edited.into_iter().map(|(key, value)| match value {
        Some(value) => PatternEdit::Set { key: key.to_owned(), value: value.to_owned() },
        None => PatternEdit::Delete { key: key.to_owned() },
    });
    Some((edits.collect(), kept_count))
}
