//! Applies runtime API changes that are replicated through the Raft log. All nodes apply them in the same
//! order, possibly more than once, and each node applies them on top of its own configuration.
//!
//! To *settle* a change means to apply it idempotently: repeating it has no further effect.

use super::apply::apply_edit;
use super::temporary::cancel_timers_of_edit;
use super::{Applied, ApplyChange, find, find_list};
use crate::base::pattern::Versions;
use crate::compile;
use crate::model::plan::Plan;
use crate::model::server::admin;
use lb_wire::change::{Change, PatternEdit};
use std::sync::atomic::Ordering::Relaxed;

/// The operations on a [`Change`] that is replicated through the Raft log.
pub trait SettleChange {
    /// Rewrites the change so that it means the same on every node. Pattern entry IDs are
    /// node-local, so they are replaced by key and position.
    ///
    /// # Errors
    /// Fails if the entry does not exist.
    fn portable(self, plan: &Plan) -> Result<Change, String>;

    /// Applies a replicated change idempotently. Repeating a change is not an error, and does not duplicate
    /// map or ACL entries.
    ///
    /// # Errors
    /// Fails if the target does not exist or the change is not allowed.
    fn settle(&self, plan: &Plan) -> Applied;

    /// Returns true if this is a `del server` that must wait because the server still has connections. As a
    /// side effect, puts the server to be deleted into maintenance.
    fn is_delayed(&self, plan: &Plan) -> bool;

    /// Returns true if the change targets an existing server that was created by `add server`.
    fn targets_added_server(&self, plan: &Plan) -> bool;
}

impl SettleChange for Change {
    fn portable(self, plan: &Plan) -> Result<Self, String> {
        let Self::Patterns { list, edit } = self else { return Ok(self) };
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
        Ok(Self::Patterns { list, edit })
    }

    fn settle(&self, plan: &Plan) -> Applied {
        match self {
            Self::DeleteServer { backend, server } => {
                let Ok(target) = find(plan, backend, server) else { return Ok(()) };
                // Only a server in maintenance can be deleted. It was in maintenance on the node that
                // received `del server`, but may not be on this node, so force it.
                target.set_admin(admin::FORCED_MAINT, 0);
                compile::delete_server(plan, &*super::backend(plan, backend)?, server)
            }
            Self::AddBackend { backend, .. } if is_added_backend(plan, backend) => Ok(()),
            Self::DeleteBackend { backend } => {
                let Some(target) = plan.backends.find(backend) else { return Ok(()) };
                // A node that was behind has missed the `unpublish backend` that preceded the deletion.
                if target.section.is_some() {
                    target.published.store(false, Relaxed);
                }
                compile::delete_backend(plan, backend)
            }
            Self::Patterns { list, edit } => settle_patterns(plan, list, [edit]).pop().unwrap_or(Ok(())),
            change => change.apply(plan),
        }
    }

    fn is_delayed(&self, plan: &Plan) -> bool {
        let Self::DeleteServer { backend, server } = self else { return false };
        let Ok(target) = find(plan, backend, server) else { return false };
        // Stop sending new connections to the server.
        target.set_admin(admin::FORCED_MAINT, 0);
        matches!(compile::removable(plan, &target), Err(compile::DeleteBlocker::Transient(_)))
    }

    fn targets_added_server(&self, plan: &Plan) -> bool {
        let target = self.server().and_then(|(backend, server)| find(plan, backend, server).ok());
        target.is_some_and(|server| server.dynamic && !server.discovered)
    }
}

fn is_added_backend(plan: &Plan, name: &str) -> bool {
    plan.backends.find(name).is_some_and(|backend| backend.section.is_some())
}

/// Returns the backend and server names of all servers created by `add server`.
pub fn added_servers(plan: &Plan) -> Vec<(String, String)> {
    let mut names = Vec::new();
    for backend in plan.backends.load().iter() {
        for server in backend.servers.load().iter().filter(|server| server.is_added()) {
            names.push((backend.name.clone(), server.name.clone()));
        }
    }
    names
}

/// Applies several edits to one map or ACL idempotently, rebuilding it only once. Returns the
/// result of each edit.
pub fn settle_patterns<'a>(
    plan: &Plan,
    list: &str,
    edits: impl IntoIterator<Item = &'a PatternEdit>,
) -> Vec<Applied> {
    let edits: Vec<&PatternEdit> = edits.into_iter().collect();
    for edit in &edits {
        cancel_timers_of_edit(edit, plan, list);
    }
    let reference = match find_list(plan, list) {
        Ok(reference) => reference,
        Err(error) => return edits.into_iter().map(|_| Err(error.clone())).collect(),
    };
    let kind = if reference.is_map() { "map" } else { "acl" };
    let results = reference.change(|versions| {
        Ok::<_, String>(edits.into_iter().map(|edit| settle_edit(edit, versions, kind)).collect())
    });
    results.unwrap_or_default()
}

/// Sets the current and latest version numbers of a map or ACL (see `prepare map`), so that they
/// match those on the other cluster nodes.
pub fn renumber_patterns(plan: &Plan, list: &str, current: u32, next: u32) {
    let Ok(reference) = find_list(plan, list) else { return };
    // Any change makes the list count as edited.
    if next == 0 && reference.versions().next() == 0 {
        return;
    }
    // The closure cannot fail.
    let _ = reference.change(|versions| {
        versions.renumber(current, next);
        Ok(())
    });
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
