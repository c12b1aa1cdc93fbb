//! Validates a change locally before it is proposed to the cluster.

use super::{Applied, Change, PatternEdit, find, find_list};
use crate::base::pattern::Versions;
use crate::compile::{self, DeleteBlocker};
use crate::model::plan::Plan;

impl Change {
    /// Checks whether this node could apply the change, without modifying anything. The check is
    /// not exhaustive, so [`Change::apply`] may still fail.
    ///
    /// # Errors
    /// Returns the error that [`Change::apply`] would return.
    pub fn check(&self, plan: &Plan) -> Applied {
        match self {
            Self::AddServer { backend, server, words } => {
                compile::check_server(plan, &*super::backend(plan, backend)?, server, words)
            }
            Self::DeleteServer { backend, server } => {
                let server = find(plan, backend, server)?;
                compile::removable(plan, &server).map_err(DeleteBlocker::message).map_err(str::to_owned)
            }
            Self::Address { backend, server, ip: None, .. } => {
                let known = find(plan, backend, server)?.address().ip();
                known.map(drop).ok_or_else(|| "The server has no address yet.".to_owned())
            }
            Self::Patterns { list, edit } => {
                let reference = find_list(plan, list)?;
                edit.check(&reference.versions(), if reference.is_map() { "map" } else { "acl" })
            }
            _ => Ok(()),
        }
    }
}

impl PatternEdit {
    /// Checks that this edit refers to an existing version and existing keys of the map or ACL. Map values
    /// are not checked here, but later when they are inserted.
    fn check(&self, versions: &Versions, kind: &str) -> Applied {
        let there = |key: &str| versions.has(key);
        match self {
            Self::Add { version: Some(version), .. } if *version > versions.next() => {
                Err(format!("Version number in the future, please use 'prepare {kind}' before."))
            }
            Self::Set { key, .. } | Self::SetNth { key, .. } if !there(key) => Err("entry not found.".into()),
            Self::Delete { key } | Self::DeleteNth { key, .. } if !there(key) => Err("Key not found.".into()),
            _ => Ok(()),
        }
    }
}
