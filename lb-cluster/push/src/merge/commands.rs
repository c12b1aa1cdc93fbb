//! The runtime edits ("commands") of one ACL or map list, and how they interact with a new content of its file.
//!
//! For example, a map file has `bob user`, and `set map` changes that to `admin` in memory. A pushed file with
//! `bob admin` *confirms* the command, and one with `bob guest` *contradicts* it. In both cases the command *ends*,
//! which means that the file decides the value again. A rollback of that push *reinstates* the command.

use super::list::{Difference, ListKind, decode_bytes, lines, restore_order};
use haproxy_cfg_parser::raw;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// Upper bound on the bytes that the encoding adds to a key or a value.
const ITEM_OVERHEAD: usize = 8;

/// The net effect of runtime API commands, such as `add map` and `del acl`, on one list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Commands {
    /// The values of the keys that differ from the loaded file. A deleted key has an empty list, and an ACL's pattern
    /// has the value `None`.
    pub(crate) by_key: BTreeMap<String, Vec<Option<String>>>,
}

/// Commands by the name of their list.
pub(crate) type CommandsByList = BTreeMap<String, Commands>;

/// The commands whose keys a new content changes.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// The commands with which the new content agrees.
    pub(super) confirmed: Commands,
    /// The commands whose keys get other values.
    pub(super) contradicted: Commands,
}

/// The effect of a rollback on the commands of one list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CommandUndo {
    /// The commands that an undone push has ended.
    pub(crate) reinstated: Commands,
    /// The commands that an undone rollback has reinstated.
    pub(crate) ended: Commands,
}

impl CommandUndo {
    /// Leaves out the keys for which `live` has a more recent command.
    pub(crate) fn drop_superseded_by(&mut self, live: &Commands) {
        // End a command only if its key still has the same values.
        self.ended.by_key.retain(|key, values| live.by_key.get(key) == Some(&*values));
        // Reinstate a command only if its key has no other command that stays.
        self.reinstated
            .by_key
            .retain(|key, _| !live.by_key.contains_key(key) || self.ended.by_key.contains_key(key));
        // A reinstated command replaces the ended one anyway.
        self.ended.by_key.retain(|key, _| !self.reinstated.by_key.contains_key(key));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reinstated.by_key.is_empty() && self.ended.by_key.is_empty()
    }
}

fn line_of(key: &str, value: Option<&str>) -> Vec<u8> {
    raw::bytes(&format!("{key} {}", value.unwrap_or_default())).trim_ascii().into()
}

/// Returns the distinct values of each key of a decoded list.
fn values_by_key(text: &[u8], kind: ListKind) -> HashMap<&[u8], Vec<&[u8]>> {
    let mut by_key: HashMap<&[u8], Vec<&[u8]>> = HashMap::new();
    for line in lines(text) {
        let key = kind.key(line);
        by_key.entry(key).or_default().push(line[key.len()..].trim_ascii());
    }
    for values in by_key.values_mut() {
        values.dedup();
    }
    by_key
}

impl Commands {
    /// Returns an upper bound of the encoded size in bytes.
    pub(crate) fn size(&self) -> usize {
        let keys = self.by_key.keys().map(String::len);
        let values = self.by_key.values().flatten().map(|value| value.as_ref().map_or(0, String::len));
        keys.chain(values).map(|length| length + ITEM_OVERHEAD).sum()
    }

    /// Returns the edit that makes `text` agree with the commands.
    pub(crate) fn edit_for(&self, text: &[u8], kind: ListKind) -> Difference {
        let has_command = |line: &&[u8]| self.has_key_of(line, kind);
        let text = decode_bytes(text);
        let old: Vec<&[u8]> = lines(&text).filter(has_command).collect();
        let mut new: Vec<Vec<u8>> = Vec::new();
        for (key, values) in &self.by_key {
            new.extend(values.iter().map(|value| line_of(key, value.as_deref())));
        }
        // A rule such as `http-request set-map` can store text from a client, which must not inject lines into the
        // file.
        new.retain(|line| !line.iter().any(|byte| matches!(byte, b'\n' | b'\r' | 0)));
        Difference::between(&old.join(&b'\n'), &new.join(&b'\n'))
    }

    fn has_key_of(&self, line: &[u8], kind: ListKind) -> bool {
        self.by_key.contains_key(&*raw::text(kind.key(line)))
    }

    /// Finds the commands whose keys have other values in `new` than in `loaded`.
    pub(super) fn overlap(&self, loaded: &[u8], new: &[u8], kind: ListKind) -> Overlap {
        let [loaded, new] = [loaded, new].map(decode_bytes);
        let old_values = values_by_key(&loaded, kind);
        let new_values = values_by_key(&new, kind);

        let mut confirmed = Self::default();
        let mut contradicted = Self::default();
        for (key, values) in &self.by_key {
            let key_bytes = raw::bytes(key);
            let in_file = new_values.get(&*key_bytes);
            if in_file == old_values.get(&*key_bytes) {
                continue;
            }

            let live = values.iter().map(|value| raw::bytes(value.as_deref().unwrap_or_default()));
            let file_values = in_file.map(Vec::as_slice).unwrap_or_default();
            if live.eq(file_values.iter().copied()) {
                confirmed.by_key.insert(key.clone(), values.clone());
            } else {
                contradicted.by_key.insert(key.clone(), values.clone());
            }
        }
        Overlap { confirmed, contradicted }
    }

    /// Returns the content `loaded`, in which each key that has a command gets its lines from the content `edited`.
    pub(super) fn with_lines_from(&self, loaded: &[u8], edited: &[u8], kind: ListKind) -> Vec<u8> {
        let mut edit = Difference::between(loaded, edited);
        edit.retain(|line| self.has_key_of(line, kind));
        restore_order(edit.apply(loaded), loaded, edited)
    }

    /// Removes and returns the commands whose keys `edit` changes.
    pub(crate) fn remove_keys_of(&mut self, edit: &Difference, kind: ListKind) -> Self {
        let mut removed = Self::default();
        for line in edit.lines() {
            if let Some((key, values)) = self.by_key.remove_entry(&*raw::text(kind.key(line))) {
                removed.by_key.insert(key, values);
            }
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(by_key: BTreeMap<String, Vec<Option<String>>>) -> Commands {
        Commands { by_key }
    }

    fn set(key: &str, value: &str) -> (String, Vec<Option<String>>) {
        (key.to_owned(), vec![Some(value.to_owned())])
    }

    #[test]
    fn only_the_keys_that_a_file_changes_overlap() {
        let commands = commands([set("a", "2"), set("b", "2"), set("c", "2"), ("d".into(), vec![])].into());
        let loaded = b"a 1\nb 1\nc 1\nd 1\n";
        let new = b"a  1\nb  2\nc 3\n";
        let overlap = commands.overlap(loaded, new, ListKind::Map);
        assert_eq!(overlap.contradicted.edit_for(loaded, ListKind::Map), Difference::between(b"c 1", b"c 2"));
        assert_eq!(overlap.confirmed.with_lines_from(loaded, new, ListKind::Map), b"a 1\nb  2\nc 1\n");
    }

    #[test]
    fn a_rollback_leaves_later_commands_alone() {
        let mut undo = CommandUndo {
            reinstated: commands([set("a", "1"), set("b", "1")].into()),
            ended: commands([set("c", "1"), set("d", "1")].into()),
        };
        undo.drop_superseded_by(&commands([set("b", "2"), set("c", "1"), set("d", "2")].into()));
        assert_eq!(undo.reinstated.by_key, BTreeMap::from([set("a", "1")]));
        assert_eq!(undo.ended.by_key, BTreeMap::from([set("c", "1")]));
    }

    #[test]
    fn a_value_cannot_add_a_line() {
        for value in ["1\nb 1", "1\rb 1"] {
            assert!(commands([set("a", value)].into()).edit_for(b"", ListKind::Map).is_empty());
        }
    }

    #[test]
    fn a_command_matches_its_line_in_latin_1() {
        let commands = commands([set(&raw::text(b"ren\xe9"), "admin")].into());
        let overlap = commands.overlap(b"ren\xe9 user\n", b"ren\xe9 guest\n", ListKind::Map);
        assert_eq!(overlap.contradicted.edit_for(b"", ListKind::Map).apply(b""), b"ren\xe9 admin\n");
    }
}
