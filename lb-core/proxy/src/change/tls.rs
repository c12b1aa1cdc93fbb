//! Decides whether a TLS file that a command has changed is still in force.
//!
//! A file that may have a private key stays in memory, outside the table of overrides. The table still dates the edits of
//! the file on the disk, so the same rule applies.

use crate::model::plan::Plan;
use lb_overrides::{Key, Owner, Stamp};
use lb_tls::FileCopy;

/// A TLS file as a command has left it.
#[derive(Clone, Copy, Debug)]
pub struct TlsCommand<'a> {
    pub copy: &'a FileCopy,
    pub stamp: Stamp,
    /// Whether the command was given after this node's start. Otherwise the file with which the node has joined may be
    /// newer, so the command applies to that only if it has replaced the same content.
    pub follows_start: bool,
}

impl TlsCommand<'_> {
    /// Gives `plan` the file, unless a later edit or command has ended it. Returns whether the file is in force.
    ///
    /// # Errors
    /// Fails if the file is incompatible with the configuration.
    pub fn restore(self, owner: &Owner, plan: &Plan) -> Result<bool, String> {
        let name = self.copy.key();
        let has_file = plan.store.file_hash(&name) != 0;
        let key = Key::Tls(name);
        let edited = if has_file { owner.edit_date(&key) } else { 0 };
        if self.stamp < owner.command(&key).map_or(edited, |entry| entry.stamp) {
            return Ok(false);
        }
        plan.store.apply_copy(self.copy, has_file && (edited > 0 || self.follows_start))
    }
}
