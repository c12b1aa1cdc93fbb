//! Edits of ACLs and maps that mean the same on every node, and that can be repeated.

use super::apply::apply_edit;
use super::{Applied, find_list};
use crate::base::pattern::Versions;
use crate::model::plan::Plan;
use lb_wire::change::{Change, PatternEdit};

/// Replaces the ID of a list entry in `change` by its key and position, because each node has its own IDs.
///
/// # Errors
/// Fails if the entry does not exist.
pub fn without_ids(change: Change, plan: &Plan) -> Result<Change, String> {
    let Change::Patterns { list, edit } = change else { return Ok(change) };
    let key_and_position = |key: &str| find_list(plan, &list).ok()?.versions().ordinal(key);

    // A key that starts with `#0x` is an entry ID, as `show map` prints it.
    let edit = match edit {
        PatternEdit::Set { key, value } if key.starts_with("#0x") => {
            let (key, nth) = key_and_position(&key).ok_or("entry not found.")?;
            PatternEdit::SetNth { key, nth, value }
        }
        PatternEdit::Delete { key } if key.starts_with("#0x") => {
            let (key, nth) = key_and_position(&key).ok_or("Key not found.")?;
            PatternEdit::DeleteNth { key, nth }
        }
        edit => edit,
    };
    Ok(Change::Patterns { list, edit })
}

/// Applies `edit` without duplicating entries. `kind` is `map` or `acl`, for messages.
///
/// # Errors
/// Fails if the entry or the version does not exist.
pub fn settle_edit(edit: &PatternEdit, versions: &mut Versions, kind: &str) -> Applied {
    match edit {
        PatternEdit::Add { version, entries } => {
            // The `prepare map` or `prepare acl` command that allocated this version of the list may
            // have run only on another node, so allocate the version here too.
            if let Some(version) = version {
                versions.prepare(*version);
            }
            for (key, value) in versions.missing(*version, entries) {
                versions.add(*version, key, value.as_deref(), kind)?;
            }
            Ok(())
        }
        PatternEdit::Prepare { version } => {
            versions.prepare(*version);
            Ok(())
        }
        PatternEdit::Commit { version } if *version == versions.current() => Ok(()),
        PatternEdit::Commit { version } => {
            versions.prepare(*version);
            versions.commit(*version)
        }
        _ => apply_edit(edit, versions, kind),
    }
}
