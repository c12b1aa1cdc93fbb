//! Tracks the keys of an ACL or map that `@local` commands have edited, to detect when the list is as on the other
//! nodes again. Replicated edits change the list meanwhile, so a hash of its original entries could not show that.
//!
//! The order of different keys is not compared.

use lb_proxy::base::pattern::Versions;
use lb_wire::change::PatternEdit;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of keys that are tracked in one list. With more, it differs until it is replaced or loaded again.
const MAX_KEYS: usize = 1024;

/// For each edited key, the values of its entries on the other nodes. An entry of an ACL has the value `None`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EditedKeys(BTreeMap<String, Vec<Option<String>>>);

impl EditedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the keys of a local `edit` that is about to be applied to `list`. Returns `None` if there are too many, or
    /// if the edit concerns a prepared version.
    pub(super) fn with_local_edit(mut self, edit: &PatternEdit, list: &Versions) -> Option<Self> {
        match edit {
            PatternEdit::Add { version: None, entries } => {
                for (key, _) in entries {
                    self.track(key, list)?;
                }
            }
            PatternEdit::Set { key, .. } | PatternEdit::Delete { key } => match list.ordinal(key) {
                Some((key_of_id, _)) => self.track(&key_of_id, list)?,
                None => self.track(key, list)?,
            },
            PatternEdit::SetNth { key, .. } | PatternEdit::DeleteNth { key, .. } => self.track(key, list)?,
            PatternEdit::Clear { version: None } => {
                for entry in list.entries() {
                    self.track(&entry.key, list)?;
                }
            }
            _ => return None,
        }
        Some(self)
    }

    /// Records the values that `key` has before its first local edit. Returns `None` if there is no room.
    fn track(&mut self, key: &str, list: &Versions) -> Option<()> {
        self.0.entry(key.to_owned()).or_insert_with(|| list.values_of(key));
        if self.0.len() > MAX_KEYS {
            return None;
        }
        Some(())
    }

    /// Applies a replicated `edit` to the other nodes' values. An edit that replaces the whole list ends the tracking
    /// before it gets here.
    pub(super) fn follow(&mut self, edit: &PatternEdit) {
        match edit {
            PatternEdit::Add { version: None, entries } => {
                for (key, value) in entries {
                    if let Some(values) = self.0.get_mut(key)
                        && !values.contains(value)
                    {
                        values.push(value.clone());
                    }
                }
            }
            PatternEdit::Set { key, value } => {
                if let Some(values) = self.0.get_mut(key) {
                    values.fill(Some(value.clone()));
                }
            }
            PatternEdit::Delete { key } => {
                if let Some(values) = self.0.get_mut(key) {
                    values.clear();
                }
            }
            PatternEdit::SetNth { key, nth, value } => {
                if let Some(old) = self.0.get_mut(key).and_then(|values| values.get_mut(*nth as usize)) {
                    *old = Some(value.clone());
                }
            }
            PatternEdit::DeleteNth { key, nth } => {
                let index = *nth as usize;
                if let Some(values) = self.0.get_mut(key)
                    && index < values.len()
                {
                    values.remove(index);
                }
            }
            _ => {}
        }
    }

    /// Forgets the keys that have the same values in `list` as on the other nodes.
    pub(super) fn forget_equal(&mut self, list: &Versions) {
        self.0.retain(|key, values| list.values_of(key) != *values);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_proxy::change::settle_edit;

    enum Step {
        Local(PatternEdit),
        Replicated(PatternEdit),
    }
    use Step::{Local, Replicated};

    fn add(key: &str, value: &str) -> PatternEdit {
        PatternEdit::Add { version: None, entries: vec![(key.to_owned(), Some(value.to_owned()))] }
    }

    fn set(key: &str, value: &str) -> PatternEdit {
        PatternEdit::Set { key: key.to_owned(), value: value.to_owned() }
    }

    fn delete(key: &str) -> PatternEdit {
        PatternEdit::Delete { key: key.to_owned() }
    }

    /// Returns whether a map that starts as `a 0` differs from that of the other nodes after `steps`.
    fn differs_after(steps: &[Step]) -> bool {
        let mut list = Versions::default();
        list.add(None, "a", Some("0"), "map").unwrap();
        let mut keys = EditedKeys::default();
        for step in steps {
            let edit = match step {
                Local(edit) => {
                    keys = keys.with_local_edit(edit, &list).unwrap();
                    edit
                }
                Replicated(edit) => {
                    keys.follow(edit);
                    edit
                }
            };
            settle_edit(edit, &mut list, "map").unwrap();
            keys.forget_equal(&list);
        }
        !keys.is_empty()
    }

    #[test]
    fn local_edit_can_be_undone() {
        assert!(!differs_after(&[Local(add("b", "1")), Local(delete("b"))]));
        assert!(!differs_after(&[Local(add("b", "1")), Local(delete("#0x2"))]));
        assert!(!differs_after(&[Local(set("a", "1")), Local(set("a", "0"))]));
        assert!(!differs_after(&[Local(PatternEdit::Clear { version: None }), Local(add("a", "0"))]));
        assert!(!differs_after(&[Local(add("b", "1")), Replicated(add("c", "1")), Local(delete("b"))]));
    }

    #[test]
    fn replicated_edit_of_the_same_key_ends_the_difference() {
        assert!(!differs_after(&[Local(add("b", "1")), Replicated(add("b", "1"))]));
        assert!(!differs_after(&[Local(add("b", "1")), Replicated(delete("b"))]));
        assert!(!differs_after(&[Local(set("a", "1")), Replicated(set("a", "2"))]));
    }

    #[test]
    fn difference_lasts_while_any_key_differs() {
        assert!(differs_after(&[Local(add("b", "1")), Local(add("c", "1")), Local(delete("b"))]));
        assert!(differs_after(&[Local(delete("a")), Local(add("a", "1"))]));
        assert!(differs_after(&[Local(add("b", "1")), Replicated(add("b", "2")), Local(delete("b"))]));
        assert!(differs_after(&[Local(add("b", "1")), Replicated(set("b", "2"))]));
    }

    #[test]
    fn number_of_tracked_keys_is_limited() {
        let entries = (0..=MAX_KEYS).map(|number| (number.to_string(), None)).collect();
        let edit = PatternEdit::Add { version: None, entries };
        assert!(EditedKeys::default().with_local_edit(&edit, &Versions::default()).is_none());
    }
}
