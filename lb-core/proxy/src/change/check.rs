//! Validates a change locally before it is proposed to the cluster.
//!
//! `admit` tests what the configuration forbids, such as enabling a check that does not exist.
//! `check` tests the current runtime state, such as whether a map has the key that is to be deleted.

use super::{Applied, find, find_list};
use crate::base::pattern::Versions;
use crate::compile::{self, DeleteBlocker};
use crate::model::plan::Plan;
use lb_wire::change::{Change, PatternEdit, VERSION_CONFLICT};
use lb_wire::net::ServerAddress;

/// The validation of a [`Change`] against a plan.
pub trait CheckChange {
    /// Checks the rules that the configuration sets for this change, whatever other nodes have done meanwhile.
    ///
    /// # Errors
    /// Returns HAProxy's message.
    fn admit(&self, plan: &Plan) -> Applied;

    /// Checks whether this node could apply the change, without modifying anything. The check is
    /// not exhaustive, so `apply` may still fail.
    ///
    /// # Errors
    /// Returns the error that `apply` would return.
    fn check(&self, plan: &Plan) -> Applied;
}

impl CheckChange for Change {
    fn admit(&self, plan: &Plan) -> Applied {
        let refuse_if = |is_wrong: bool, text: &str| if is_wrong { Err(text.to_owned()) } else { Ok(()) };
        match self {
            Self::Weight { backend, server, weight } => refuse_if(
                !super::backend(plan, backend)?.balance.is_dynamic()
                    && ![0, find(plan, backend, server)?.config.weight].contains(weight),
                "Backend is using a static LB algorithm and only accepts weights '0%' and '100%'.",
            ),
            Self::Health { backend, server, .. } => refuse_if(
                find(plan, backend, server)?.tracked().is_some(),
                "cannot change health on a tracking server.",
            ),
            Self::Address { backend, server, .. } => refuse_if(
                matches!(
                    find(plan, backend, server)?.address(),
                    ServerAddress::Unix(_) | ServerAddress::Abstract(_)
                ),
                "Update for the current server address family is only supported through configuration file.",
            ),
            Self::Checks { backend, server, agent: true, enabled: true } => refuse_if(
                find(plan, backend, server)?.agent.is_none(),
                "Agent was not configured on this server, cannot enable.",
            ),
            Self::Checks { backend, server, agent: false, enabled: true } => refuse_if(
                find(plan, backend, server)?.check.is_none(),
                "Health check was not configured on this server, cannot enable.",
            ),
            Self::DeleteServer { backend, server } => match find(plan, backend, server) {
                Ok(server) => {
                    compile::check_unreferenced(plan, &server).map_err(|blocker| blocker.message().to_owned())
                }
                // Another node may have deleted the server.
                Err(_) => Ok(()),
            },
            Self::Patterns { list, edit: PatternEdit::Add { entries, .. } } => {
                let reference = find_list(plan, list)?;
                refuse_if(
                    reference.is_map() && entries.iter().any(|(_, value)| value.is_none()),
                    "This ACL is shared with a map containing samples. You must use the command 'add map' to add values.",
                )?;
                entries.iter().try_for_each(|(key, value)| reference.check(key, value.as_deref()))
            }
            _ => Ok(()),
        }
    }

    fn check(&self, plan: &Plan) -> Applied {
        match self {
            Self::AddServer { backend, server, words } => {
                compile::check_server(plan, &*super::backend(plan, backend)?, server, words).map(drop)
            }
            Self::DeleteServer { backend, server } => {
                let server = find(plan, backend, server)?;
                compile::removable(plan, &server).map_err(DeleteBlocker::message).map_err(str::to_owned)
            }
            Self::AddBackend { backend, defaults, http, guid } => {
                compile::check_backend(plan, backend, defaults, *http, guid.as_deref()).map(drop)
            }
            Self::DeleteBackend { backend } => {
                compile::backend_removable(plan, &*super::backend(plan, backend)?)
                    .map_err(|blocker| blocker.message().to_owned())
            }
            Self::Address { backend, server, ip: None, .. } => {
                match find(plan, backend, server)?.address().ip() {
                    Some(_) => Ok(()),
                    None => Err("The server has no address yet.".to_owned()),
                }
            }
            Self::Patterns { list, edit } => {
                let reference = find_list(plan, list)?;
                check_edit(edit, &reference.versions(), if reference.is_map() { "map" } else { "acl" })
            }
            _ => Ok(()),
        }
    }
}

/// Checks that `edit` refers to an existing version and existing keys of the map or ACL. Map values
/// are not checked here, but later when they are inserted.
fn check_edit(edit: &PatternEdit, versions: &Versions, kind: &str) -> Applied {
    let exists = |key: &str| versions.has(key);
    match edit {
        PatternEdit::Add { version: Some(version), .. } if *version > versions.next() => {
            Err(format!("Version number in the future, please use 'prepare {kind}' before."))
        }
        PatternEdit::Prepare { version } if *version <= versions.next() => Err(VERSION_CONFLICT.into()),
        PatternEdit::Set { key, .. } | PatternEdit::SetNth { key, .. } if !exists(key) => {
            Err("entry not found.".into())
        }
        PatternEdit::Delete { key } | PatternEdit::DeleteNth { key, .. } if !exists(key) => {
            Err("Key not found.".into())
        }
        _ => Ok(()),
    }
}
