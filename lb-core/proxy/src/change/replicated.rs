//! Applies runtime API changes that are replicated through the Raft log. All nodes apply them in the same
//! order, possibly more than once, and each node applies them on top of its own configuration.
//!
//! To *settle* a change means to apply it idempotently: repeating it has no further effect.

use super::{Applied, Change, PatternEdit, find, find_list};
use crate::base::pattern::Versions;
use crate::compile;
use crate::model::plan::Plan;
use crate::model::server::admin;
use std::sync::atomic::Ordering::Relaxed;

impl Change {
    /// Returns true if the change is replicated to the other nodes through the Raft log. These changes are
    /// not:
    /// - Clearing counters, because each node has its own.
    /// - Editing certificates, because private keys must never enter the log. See
    ///   [`Authority::spread`](crate::change::Authority::spread).
    pub fn is_shared(&self) -> bool {
        !matches!(self, Self::ClearCounters { .. } | Self::ClearServer { .. } | Self::Tls(_))
    }

    /// Rewrites the change so that it means the same on every node. Pattern entry IDs are
    /// node-local, so they are replaced by key and position.
    ///
    /// # Errors
    /// Fails if the entry does not exist.
    pub fn portable(self, plan: &Plan) -> Result<Self, String> {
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

    /// Applies a replicated change idempotently. Repeating a change is not an error, and does not duplicate
    /// map or ACL entries.
    ///
    /// # Errors
    /// Fails if the target does not exist or the change is not allowed.
    pub fn settle(&self, plan: &Plan) -> Applied {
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

    /// Returns true if this is a `del server` that must wait because the server still has connections. As a
    /// side effect, puts the server to be deleted into maintenance.
    pub fn is_delayed(&self, plan: &Plan) -> bool {
        let Self::DeleteServer { backend, server } = self else { return false };
        let Ok(target) = find(plan, backend, server) else { return false };
        // Stop sending new connections to the server.
        target.set_admin(admin::FORCED_MAINT, 0);
        matches!(compile::removable(plan, &target), Err(compile::DeleteBlocker::Transient(_)))
    }

    /// Returns true if the change targets an existing server that was created by `add server`.
    pub fn targets_added_server(&self, plan: &Plan) -> bool {
        let target = self.server().and_then(|(backend, server)| find(plan, backend, server).ok());
        target.is_some_and(|server| server.dynamic && !server.discovered)
    }

    /// Returns the list name and the edit, if this change edits a map or ACL.
    pub fn as_patterns(&self) -> Option<(&str, &PatternEdit)> {
        match self {
            Self::Patterns { list, edit } => Some((list, edit)),
            _ => None,
        }
    }

    /// Returns the backend and server names, if this is a replicated change that targets a server.
    pub fn server(&self) -> Option<(&str, &str)> {
        match self {
            Self::Weight { backend, server, .. }
            | Self::State { backend, server, .. }
            | Self::Health { backend, server, .. }
            | Self::ServerMaxconn { backend, server, .. }
            | Self::Address { backend, server, .. }
            | Self::AddServer { backend, server, .. }
            | Self::DeleteServer { backend, server }
            | Self::Checks { backend, server, .. }
            | Self::Aim { backend, server, .. }
            | Self::Agent { backend, server, .. }
            | Self::Encryption { backend, server, .. }
            | Self::Fqdn { backend, server, .. } => Some((backend, server)),
            _ => None,
        }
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
        edit.cancel_timers(plan, list);
    }
    let reference = match find_list(plan, list) {
        Ok(reference) => reference,
        Err(error) => return edits.into_iter().map(|_| Err(error.clone())).collect(),
    };
    let kind = if reference.is_map() { "map" } else { "acl" };
    let results = reference.change(|versions| {
        Ok::<_, String>(edits.into_iter().map(|edit| edit.apply_idempotent(versions, kind)).collect())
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

impl PatternEdit {
    /// Applies the edit without duplicating entries. `kind` is `map` or `acl`, for messages.
    ///
    /// # Errors
    /// Fails if the entry or the version does not exist.
    pub fn apply_idempotent(&self, versions: &mut Versions, kind: &str) -> Applied {
        match self {
            Self::Add { version, entries } => {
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
            Self::Prepare { version } => {
                versions.prepare(*version);
                Ok(())
            }
            Self::Commit { version } if *version == versions.current() => Ok(()),
            Self::Commit { version } => {
                versions.prepare(*version);
                versions.commit(*version)
            }
            edit => edit.apply(versions, kind),
        }
    }
}
