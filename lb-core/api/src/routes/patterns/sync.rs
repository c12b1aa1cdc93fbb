//! `force_sync`: an edit of a map that also reaches the map's file.
//!
//! The file is stored first, because a failed push rolls itself back and an edit in memory does not.

use super::{Kind, current_entries, pattern_change};
use crate::access::Role::Admin;
use crate::call::Call;
use crate::message::{Error, Result};
use crate::routes::configuration::{deploy_file, lock_files};
use haproxy_cfg_parser::raw;
use lb_proxy::base::pattern::Entry;
use lb_proxy::change::deploy::{OUTSIDE, Selection, Stored, is_file_name};
use lb_proxy::change::{CheckChange, settle_edit, without_ids};
use lb_wire::change::{Change, PatternEdit};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

/// The values of each key. A lookup finds the first.
type Values = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// The states of a map that is being saved.
struct States {
    /// Before the edit.
    before: Values,
    /// After the edit, as in the new file.
    saved: Values,
    /// Just before the new file was loaded: without the edit, but with those of other clients.
    last: Values,
}

/// Stores the running entries of the request's map with `edit` applied, or changes nothing.
pub(super) async fn edit_and_save(call: &Call, edit: PatternEdit) -> Result<()> {
    if call.request.user.role < Admin || call.is_local() {
        return Err(Error::new(
            403,
            "force_sync writes a file on all nodes. It needs the role 'admin', and excludes 'node'.",
        ));
    }
    // A reload renumbers the entries.
    let change =
        without_ids(pattern_change(&*Kind::Map.find(call)?, edit), &call.plan()).map_err(Error::invalid)?;
    change.admit(&call.plan()).map_err(Error::invalid)?;

    let _files = lock_files(call).await;
    let stored = call.store()?.read(Selection::Named(Vec::new())).await?;
    let map_name = Kind::Map.find(call)?.name();
    let file = file_name(&stored, &map_name)?;
    let mut on_disk = call.store()?.read(Selection::Named(vec![file.clone()])).await?.bundle.files;
    let old_content = on_disk.remove(&file).flatten().unwrap_or_default();

    let list = Kind::Map.find(call)?;
    let mut copy = list.versions().clone();
    let before = values(copy.entries().cloned());
    if let Some((_, edit)) = change.as_patterns() {
        settle_edit(edit, &mut copy, "map").map_err(Error::invalid)?;
    }
    let content = file_content(&old_content, copy.entries())?;
    deploy_file(call, &file, Some(content), stored.version).await?;

    let states =
        States { before, saved: values(copy.entries().cloned()), last: values(current_entries(&list)) };
    let after_saving = |error: Error| error.after("The map's file was saved.");
    complete_edit(call, change, &states).await.map_err(after_saving)?;
    repeat_late_changes(call, &states).await.map_err(after_saving)
}

/// Returns the name under which a push stores the file of the map `name`.
fn file_name(stored: &Stored, name: &str) -> Result<String> {
    let path = stored.working_directory.join(name);
    let inside = stored.path.parent().and_then(|directory| path.strip_prefix(directory).ok()?.to_str());
    let file = match inside {
        Some(file) => Some(file.to_owned()),
        None if stored.is_restricted => None,
        None => Some(format!("{OUTSIDE}{}", path.display())),
    };
    file.filter(|file| is_file_name(file)).ok_or_else(|| {
        Error::invalid("force_sync needs a file below the configuration's directory, or 'shared-config on'.")
    })
}

/// Returns the map file `old` with exactly these `entries`, in their order. Comments, blank lines and the lines of
/// unchanged entries stay. Restores the bytes that are not UTF-8, which the entries hold as escapes.
fn file_content<'a>(old: &[u8], entries: impl Iterator<Item = &'a Entry>) -> Result<Vec<u8>> {
    let old = raw::list::decode(old)
        .map_err(|error| Error::invalid(format!("The map's file cannot be read: {error}.")))?;
    let old_keys: HashSet<&str> = old.lines().filter_map(parse_line).map(|(key, _)| key).collect();

    let mut entries = entries.peekable();
    let mut text = String::new();
    for old_line in old.lines() {
        if let Some((key, value)) = parse_line(old_line) {
            while let Some(added) = entries.next_if(|entry| !old_keys.contains(&*entry.key)) {
                text.push_str(&line(added)?);
            }
            // Otherwise the key has been deleted, or has moved to a later position.
            let Some(entry) = entries.next_if(|entry| *entry.key == *key) else { continue };
            if entry.value.as_deref().unwrap_or_default() != value {
                text.push_str(&line(entry)?);
                continue;
            }
        }
        text.push_str(old_line);
        text.push('\n');
    }
    for added in entries {
        text.push_str(&line(added)?);
    }
    Ok(raw::bytes(&text).into_owned())
}

/// Returns the key and the value in a line of a map file, or `None` for a comment or a blank line.
fn parse_line(text: &str) -> Option<(&str, &str)> {
    let (_, entry) = raw::list::entries(text).next()?;
    Some(raw::list::key_and_value(entry))
}

/// Formats an entry, unless the file would be read back with other keys. `set-map` can store any text that a client
/// has sent.
fn line(entry: &Entry) -> Result<String> {
    let value = entry.value.as_deref().unwrap_or_default();
    if entry.key.contains(['\n', '\r']) || value.contains(['\n', '\r']) {
        return Err(Error::invalid("An entry contains a line break, which would start another in the file."));
    }
    if entry.key.is_empty() {
        return Err(Error::invalid("A key is empty, so its value would become a key in the file."));
    }
    // Loading refuses a NUL byte, and a byte order mark in the first key would select the file's encoding.
    let is_text = |text: &str| raw::list::decode(&raw::bytes(text)).is_ok_and(|decoded| decoded == text);
    if !is_text(&entry.key) || value.contains('\0') {
        return Err(Error::invalid(
            "An entry has a NUL byte or starts with a byte order mark, so it could not be loaded.",
        ));
    }
    if entry.key.starts_with('#') {
        return Err(Error::invalid("A key starts with '#', which would make its line a comment."));
    }
    if entry.key.contains([' ', '\t']) {
        return Err(Error::invalid("A key contains a space or tab, which would end it in the file."));
    }
    Ok(format!("{} {value}\n", entry.key))
}

fn values(entries: impl Iterator<Item = Entry>) -> Values {
    let mut all = Values::new();
    for entry in entries {
        all.entry(entry.key).or_default().push(entry.value.unwrap_or_default());
    }
    all
}

fn changed_keys<'a>(old: &'a Values, new: &'a Values) -> BTreeSet<&'a Arc<str>> {
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect()
}

/// Applies `change` in memory if the file has not put it into force, as when it deletes a key that was never saved.
async fn complete_edit(call: &Call, mut change: Change, states: &States) -> Result<()> {
    let current = values(current_entries(&Kind::Map.find(call)?));
    let mut pending = changed_keys(&states.before, &states.saved);
    pending.retain(|key| current.get(*key) == states.before.get(*key));
    if pending.is_empty() {
        return Ok(());
    }

    if let Change::Patterns { edit: PatternEdit::Add { entries, .. }, .. } = &mut change {
        entries.retain(|(key, _)| current.get(key.as_str()) == states.before.get(key.as_str()));
    }
    Ok(call.execute(vec![change]).await?)
}

/// Repeats the changes that other clients made during the push, if loading the file has ended them. A key that has
/// changed again since then is left alone.
async fn repeat_late_changes(call: &Call, states: &States) -> Result<()> {
    let States { before, saved, last } = states;
    let list = Kind::Map.find(call)?;
    let current = values(current_entries(&list));

    let mut changes = Vec::new();
    for key in changed_keys(before, last) {
        if current.get(key) != saved.get(key) || current.get(key) == last.get(key) {
            continue;
        }
        let exists = current.contains_key(key);
        let value = last.get(key).and_then(|all| all.first()).map(|value| value.to_string());
        let key = key.to_string();
        let edit = match value {
            Some(value) if exists => PatternEdit::Set { key, value },
            Some(value) => PatternEdit::Add { version: None, entries: vec![(key, Some(value))] },
            None => PatternEdit::Delete { key },
        };
        changes.push(pattern_change(&list, edit));
    }
    Ok(call.execute(changes).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, value: &str) -> Entry {
        Entry { id: 1, key: key.into(), value: Some(value.into()) }
    }

    #[test]
    fn a_saved_map_keeps_bytes_that_are_not_utf8() {
        let file = b"/caf\xe9 cr\xe8me\n";
        let text = raw::list::decode(file).unwrap_or_default();
        let (key, value) = raw::list::key_and_value(&text);
        let entries = [entry(key, value)];
        assert_eq!(file_content(b"", entries.iter()).ok(), Some(file.to_vec()));
    }

    #[test]
    fn a_saved_map_keeps_the_lines_that_have_not_changed() {
        let old = b"# A\n/a\t1\n\n# B\n  /b   2\n/c 3";
        for (entries, expected) in [
            (
                vec![("/a", "1"), ("/b", "2"), ("/c", "3"), ("/d", "4")],
                "# A\n/a\t1\n\n# B\n  /b   2\n/c 3\n/d 4\n",
            ),
            (vec![("/a", "9"), ("/b", "2")], "# A\n/a 9\n\n# B\n  /b   2\n"),
            (vec![("/b", "2"), ("/a", "1")], "# A\n\n# B\n  /b   2\n/a 1\n"),
            (vec![("/d", "4"), ("/a", "1"), ("/a", "5")], "# A\n/d 4\n/a\t1\n\n# B\n/a 5\n"),
            (vec![], "# A\n\n# B\n"),
        ] {
            let entries = Vec::from_iter(entries.into_iter().map(|(key, value)| entry(key, value)));
            assert_eq!(
                file_content(old, entries.iter()).ok(),
                Some(expected.as_bytes().to_vec()),
                "{expected}"
            );
        }
    }

    #[test]
    fn an_entry_cannot_put_another_key_into_the_file() {
        assert_eq!(line(&entry("/a", "b c")).ok().as_deref(), Some("/a b c\n"));
        for (key, value) in [
            ("/a", "b\n/admin open"),
            ("/a", "b\r/admin open"),
            ("/a\n/admin", "open"),
            ("/a\r/admin", "open"),
            ("", "/admin open"),
            ("\u{feff}/admin", "open"),
            ("/a\0", "b"),
            ("/a", "b\0"),
        ] {
            assert!(line(&entry(key, value)).is_err(), "{key:?} {value:?}");
        }
    }
}
