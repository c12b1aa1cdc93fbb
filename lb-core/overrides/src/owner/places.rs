//! Gives the entries that are written their places, and finds out when a running map needs to be arranged.
//!
//! The proxy changes an entry where it is, and appends a new one. Arranging takes time proportional to the map's size, so
//! it is done only if that may not give the right order.

use super::reconcile::{Occasion, Step};
use super::{Assignment, Chosen, Owner, Site, Winner};
use crate::order::Places;
use crate::{Key, Order, Stamp, Value};

/// An entry's value, with its position unless it has a line in the file.
pub(super) type Placed = (Option<String>, Option<Stamp>);

impl Owner {
    /// Returns the number of lines that this node's file has for `key`, unless they are hidden.
    pub(super) fn line_count(&self, site: &dyn Site, key: &Key) -> usize {
        let base = self.base(site, key, self.record(key).as_deref(), self.parent_record(key).as_deref());
        base.map_or(0, |base| base.entries().len())
    }

    /// Returns the places that the write in force gives the entries of `key`. Returns `None` if the write does not say.
    pub(super) fn places(&self, site: &dyn Site, key: &Key) -> Option<Places> {
        let parent = self.parent_record(key);
        let lines = self.line_count(site, key);
        match self.winner(self.rule(key), self.record(key).as_ref(), parent.as_deref(), site.wall_millis()) {
            Winner::Command(chosen) => Places::new(&chosen.entry().value, chosen.entry().stamp, lines),
            Winner::Rule(value) => Places::new(&value, self.rule(key)?.written.version.stamp, lines),
            Winner::Files => Some(Places::of_lines(lines)),
        }
    }

    /// Returns the running `values` of `key` with their positions. `stamp` is the position of those that have none yet.
    pub(super) fn place(
        &self,
        site: &dyn Site,
        key: &Key,
        values: &[Option<String>],
        stamp: Stamp,
    ) -> Vec<Placed> {
        let known = self.places(site, key).filter(|places| places.count() > 0);
        let places = known.unwrap_or_else(|| Places::of_lines(self.line_count(site, key)));
        values.iter().cloned().zip(places.iter().chain(std::iter::repeat(Some(stamp)))).collect()
    }

    /// Returns the places that the running entries of `key` have from the command `old`, or else from the file.
    pub(super) fn old_places(&self, site: &dyn Site, key: &Key, old: Option<&Chosen>) -> Option<Places> {
        let count = site.read(key)?.entries().len();
        let places = match old.map(Chosen::entry) {
            _ if count == 0 => Places::default(),
            Some(entry) => Places::new(&entry.value, entry.stamp, self.line_count(site, key))?,
            None => Places::of_lines(self.line_count(site, key)),
        };
        (places.count() == count).then_some(places)
    }

    /// Returns the step for the `assignment` of an entry. `old` has the places of the running entries, if they are known.
    pub(super) fn entry_step(
        &self,
        site: &dyn Site,
        mut assignment: Assignment,
        old: Option<Places>,
        occasion: Occasion,
    ) -> Step {
        let Some(new) = self.places(site, &assignment.key) else {
            let stamp = self.rule(&assignment.key).map_or(0, |slot| slot.written.version.stamp);
            return Step::new(assignment, stamp);
        };
        let is_in_place = old.is_some_and(|old| new.continues(&old, self.last_position));
        assignment.is_moved = !is_in_place && occasion != Occasion::Load && new.is_at_end(self.last_position);
        // The order of an ACL's patterns has no effect.
        let is_map = assignment.value.iter().flat_map(Value::entries).any(Option::is_some);
        let is_displaced = is_map && !is_in_place && !assignment.is_moved;
        Step { is_displaced, ..Step::new(assignment, new.positions.last().copied().unwrap_or(0)) }
    }

    /// Makes the last of one list's `steps` arrange it, if any may displace an entry.
    pub(super) fn add_order(&mut self, site: &dyn Site, steps: &mut [Step]) {
        let mut order = None;
        for step in steps.iter() {
            let Key::Entry { list, key } = &step.assignment.key else { continue };
            self.last_position = self.last_position.max(step.order.1);
            if step.is_displaced {
                order.get_or_insert_with(|| self.order(site, list)).entry(key.clone()).or_default();
            }
        }
        if let Some(last) = steps.last_mut() {
            last.assignment.order = order;
        }
    }

    /// Returns the positions of all appended entries of `list`.
    fn order(&self, site: &dyn Site, list: &str) -> Order {
        let mut order = Order::new();
        for key in self.keys_within(&Key::Cleared(list.to_owned())) {
            if let Some(places) = self.places(site, &key).filter(|places| !places.positions.is_empty())
                && let Key::Entry { key, .. } = key
            {
                order.insert(key, places.positions);
            }
        }
        order
    }

    /// Notes that the proxy has the entries of `value`.
    pub(super) fn note_positions(&mut self, value: &Value) {
        self.last_position = value.positions().iter().copied().fold(self.last_position, Stamp::max);
    }
}

/// Returns the value of a key that has `entries`.
pub(super) fn value_of(entries: Vec<Placed>) -> Value {
    let positions = entries.iter().filter_map(|(_, position)| *position).collect();
    let values = Vec::from_iter(entries.into_iter().map(|(value, _)| value));
    if values.is_empty() { Value::Absent } else { Value::Entries { values, positions } }
}

/// Reverses [`value_of`].
pub(super) fn placed(value: &Value) -> Vec<Placed> {
    let places = Places::new(value, 0, usize::MAX).unwrap_or_default();
    value.entries().iter().cloned().zip(places.iter()).collect()
}
