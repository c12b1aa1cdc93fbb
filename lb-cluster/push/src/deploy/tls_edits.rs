//! Carries the runtime edits of TLS files across reloads: all those of a single machine, and a cluster node's `@local` ones.
//!
//! A command such as `commit ssl cert` changes a certificate only in memory, and a reload reads the file again. The
//! edit is therefore applied again after each reload, until the file is edited. An edit that a version has
//! ended is kept, because the failure of its trial withdraws that.
//!
//! The edits include private keys, so they must never reach a disk.

use crate::Files;
use crate::deploy::overrides::VersionLoad;
use crate::merge::tls_files::TlsFile;
use crate::merge::{TlsFiles, TlsRole, crl, pem};
use lb_overrides::{Key, Owner, Stamp, Value};
use lb_proxy::change::{ActivePlan, TlsCommand};
use lb_proxy::compile::Plan;
use lb_proxy::model::plan::keeps_changes;
use lb_tls::{Content, FileCopy};
use lb_wire::change::tls::{Edit, Kind, Secret};
use lb_wire::process::{self, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A runtime API edit, such as `commit ssl cert`. A new worker inherits this type as JSON, so rename no field.
#[derive(Clone, Serialize, Deserialize)]
struct TlsEdit {
    /// The edited content.
    copy: FileCopy,
    /// The date of the command, or 0 if lb 0.8 has received it.
    #[serde(default)]
    date: Stamp,
    #[serde(default)]
    has_ended: bool,
}

impl TlsEdit {
    /// Returns whether the edit has replaced a certificate, CA file, CRL or ticket keys that the configuration reads.
    fn replaces_loaded_file(&self) -> bool {
        let copy = &self.copy;
        copy.base != 0
            && matches!(
                copy.content,
                Content::Certificate(..)
                    | Content::Authorities(_)
                    | Content::Revoked(_)
                    | Content::Tickets(_)
            )
    }

    /// Returns whether the edit is still needed after the load of `plan`.
    fn is_kept(&self, plan: &Plan, is_rollback: bool) -> bool {
        if self.replaces_loaded_file() {
            return true;
        }
        let copy = &self.copy;
        let is_obsolete = match &copy.content {
            // ACME keeps its own certificates across a reload.
            Content::Certificate(..) => {
                !plan.config.is_refresh
                    && plan.store.file_hash(&copy.key()) == 0
                    && plan.store.certificate(&copy.name).is_some()
            }
            Content::Gone(_) => copy.base == 0,
            Content::Lines { lines, .. } => lines.is_empty() && copy.equals_base(),
            _ => false,
        };
        !is_obsolete && (!self.has_ended || is_rollback)
    }

    /// Returns when the edit is restored. A crt-list needs its files, and only an unused file can be deleted.
    fn phase(&self) -> u8 {
        match self.copy.content {
            Content::List(..) | Content::Lines { .. } => 1,
            Content::Gone(_) => 2,
            _ => 0,
        }
    }

    /// Gives a newly loaded `plan` the edit, unless that has ended. Returns whether it is in force.
    fn restore(&self, owner: &Owner, plan: &Plan) -> bool {
        let has_file = plan.store.file_hash(&self.copy.key()) != 0;
        // The table dates only whole files, so the lines of a crt-list are compared with those that they have replaced.
        if matches!(self.copy.content, Content::Lines { .. }) {
            return has_file && plan.store.apply_copy(&self.copy, false) == Ok(true);
        }
        let command = TlsCommand { copy: &self.copy, stamp: self.date, follows_start: self.date > 0 };
        (has_file || !self.replaces_loaded_file()) && command.restore(owner, plan) == Ok(true)
    }
}

/// The last edit of each file.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TlsEdits(Vec<TlsEdit>);

impl TlsEdits {
    /// Records an edit that was made at `date`.
    pub(crate) fn record(&mut self, copy: FileCopy, date: Stamp) {
        let key = copy.key();
        let edit = TlsEdit { copy, date, has_ended: false };
        match self.0.iter_mut().find(|known| known.copy.key() == key) {
            Some(known) => *known = edit,
            None => self.0.push(edit),
        }
    }

    pub(crate) fn in_force(&self) -> impl Iterator<Item = &FileCopy> {
        self.0.iter().filter(|edit| !edit.has_ended).map(|edit| &edit.copy)
    }

    /// Applies the edits that are still in force to a newly loaded `plan`, which may be that of a `version`.
    pub(crate) fn restore(
        &mut self,
        files: &Files,
        owner: &Owner,
        plan: &Plan,
        version: Option<&VersionLoad>,
    ) {
        let is_rollback = version.is_some_and(|version| version.is_rollback);
        self.0.sort_by_key(|edit| (edit.phase(), edit.date));
        self.0.retain_mut(|edit| {
            let is_kept = keeps_changes(&plan.config) && edit.is_kept(plan, is_rollback);
            let is_in_force = is_kept && edit.restore(owner, plan);
            if !is_in_force && !edit.has_ended && lacks_edit(plan, &edit.copy) {
                files.report_discarded(plan, &edit.copy);
            }
            edit.has_ended = !is_in_force;
            is_kept
        });
    }
}

impl Files {
    /// Records that a command has changed TLS files on this node at `date`.
    pub fn record_tls_edits(&self, copies: Vec<FileCopy>, date: Stamp) {
        let mut edits = self.0.tls_edits.lock();
        for copy in copies {
            edits.record(copy, date);
        }
    }

    /// Forgets the edit of the file with this [`FileCopy::key`], because a cluster has taken it over.
    pub fn forget_tls_edit(&self, key: &str) {
        self.0.tls_edits.lock().0.retain(|edit| edit.copy.key() != key);
    }

    /// Returns the `@local` edits that no replicated write has replaced in the running plan.
    pub fn local_tls_edits(&self) -> TlsEdits {
        let mut edits = self.0.tls_edits.lock().clone();
        if let Some(running) = self.running_plan() {
            edits.0.retain(|edit| edit.has_ended || has_edit(&running, &edit.copy));
        }
        edits
    }

    /// Continues the [`Self::local_tls_edits`] of the previous worker.
    pub fn inherit_tls_edits(&self, edits: TlsEdits) {
        *self.0.tls_edits.lock() = edits;
    }

    /// Puts the `@local` edits over the replicated ones in a newly loaded `plan`, which may be that of a `version`.
    pub fn restore_local_tls_edits(&self, owner: &Owner, plan: &Plan, version: Option<&VersionLoad>) {
        let mut edits = self.local_tls_edits();
        edits.restore(self, owner, plan, version);
        *self.0.tls_edits.lock() = edits;
    }

    /// Returns the names of the TLS files that runtime API commands have changed.
    pub(super) fn edited_tls_files(&self, active_plan: &ActivePlan) -> BTreeSet<String> {
        if self.replica().is_none() {
            let edits = self.0.tls_edits.lock();
            return edits
                .in_force()
                .filter(|copy| !copy.equals_base())
                .map(|copy| copy.name.clone())
                .collect();
        }
        let plan = active_plan.plan();
        let mut copies = replicated_tls_edits(active_plan);
        copies.retain(|copy| !copy.equals_base() && !lacks_edit(&plan, copy));
        copies.into_iter().map(|copy| copy.name).collect()
    }

    /// Warns if loading `plan` discards `edit`, a replicated edit of a TLS file that the running plan still uses. A new
    /// worker has no running plan, and relies on whether a `version` writes the file.
    pub fn warn_if_discarded(&self, plan: &Plan, edit: &FileCopy, version: Option<&VersionLoad>) {
        let has_ended = self.running_plan().is_none()
            && version.is_some_and(|version| version.reset_tls_files.contains(&edit.name));
        let is_running = || self.running_plan().is_some_and(|running| !lacks_edit(&running, edit));
        if lacks_edit(plan, edit) && (has_ended || is_running()) {
            self.report_discarded(plan, edit);
        }
    }

    /// Returns the fingerprint of each of the `tls_files` whose runtime name is in `edited`, by that name.
    pub(crate) fn tls_commands(
        &self,
        tls_files: &TlsFiles,
        edited: &BTreeSet<String>,
    ) -> BTreeMap<String, u64> {
        let Some(plan) = self.running_plan() else { return BTreeMap::new() };
        let files = tls_files.iter().filter(|file| edited.contains(&file.runtime_name));
        files
            .filter_map(|file| {
                Some((file.runtime_name.clone(), pem::fingerprint(&pem_in_force(&plan, file)?)))
            })
            .collect()
    }

    fn report_discarded(&self, plan: &Plan, edit: &FileCopy) {
        process::report(Severity::Warning, &format!("The runtime edit of {} has ended.", edit.name));
        plan.inheritance().discarded_lists.push(edit.name.clone());
        self.staging().ended_tls_edits.insert(edit.name.clone());
    }
}

/// Returns the TLS files that commands have changed in the running plan of a cluster node.
pub fn replicated_tls_edits(active_plan: &ActivePlan) -> Vec<FileCopy> {
    let plan = active_plan.plan();
    active_plan.owner(|owner| {
        let keys = owner.keys_from(&Key::Tls(String::new()), |key| matches!(key, Key::Tls(_)));
        let copy = |key: &Key| match owner.value(&*plan, key)? {
            Value::File(bytes) => postcard::from_bytes(&bytes).ok(),
            _ => None,
        };
        keys.iter().filter_map(copy).collect()
    })
}

/// Returns the content of `file` that `plan` uses, with any runtime edit. A companion yields its certificate.
pub(super) fn pem_in_force(plan: &Plan, file: &TlsFile) -> Option<Vec<u8>> {
    let name = &file.runtime_name;
    match file.role {
        TlsRole::Companion | TlsRole::Certificate => pem_of(plan, Kind::Certificate, name),
        TlsRole::Revoked => pem_of(plan, Kind::Revoked, name),
        // The file may also be a `crl-file`, which a command replaces separately.
        TlsRole::Authorities => {
            let crls = pem_of(plan, Kind::Revoked, name).unwrap_or_default();
            let authorities = pem_of(plan, Kind::Authorities, name)?;
            Some(crl::with_newer(&authorities, &crls))
        }
    }
}

fn pem_of(plan: &Plan, kind: Kind, name: &str) -> Option<Vec<u8>> {
    match plan.store.copies(&Edit::Commit(kind, name.to_owned())).pop()?.content {
        Content::Certificate(Secret(text), _) | Content::Authorities(text) | Content::Revoked(text) => {
            Some(text.into_bytes())
        }
        _ => None,
    }
}

fn has_edit(plan: &Plan, edit: &FileCopy) -> bool {
    match edit.content {
        Content::Certificate(..) => !lacks_edit(plan, edit),
        _ => plan.store.holds(edit),
    }
}

/// Returns whether `edit` is a certificate, CA file or CRL that `plan` does not use.
fn lacks_edit(plan: &Plan, edit: &FileCopy) -> bool {
    let kind = match edit.content {
        Content::Certificate(..) => Kind::Certificate,
        Content::Authorities(_) => Kind::Authorities,
        Content::Revoked(_) => Kind::Revoked,
        _ => return false,
    };
    let Some(own) = plan.store.copies(&Edit::Commit(kind, edit.name.clone())).pop() else { return true };
    match (&own.content, &edit.content) {
        // The OCSP response changes without any edit.
        (Content::Certificate(own, _), Content::Certificate(edited, _)) => own != edited,
        (own, edited) => own != edited,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_engine::compile::compile;
    use lb_proxy::compile::Options;
    use std::sync::Arc;

    #[test]
    fn an_ended_edit_is_kept_only_if_a_rollback_can_reinstate_it() {
        let world = SystemWorld::default();
        let (config, _) = parse(&[Source::new("test.cfg", "listen l\n bind 127.0.0.1:80\n")], &world);
        let options = Options { maxconn: 100, ..Options::new(&world) };
        let plan = compile(&Arc::new(config), &options).unwrap().0;

        // With the base 0, the command has added the file.
        for (base, kept) in [(10, 1), (0, 0)] {
            let copy = FileCopy { name: "ca.pem".into(), base, content: Content::Authorities(String::new()) };
            let edit = TlsEdit { copy, date: 1, has_ended: true };
            let mut edits = TlsEdits(vec![edit]);
            edits.restore(&Files::default(), &Owner::default(), &plan, None);
            assert_eq!(edits.0.len(), kept);
            assert_eq!(edits.in_force().count(), 0);
        }
    }
}
