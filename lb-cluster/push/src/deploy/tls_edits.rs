//! Carries the runtime edits of TLS files across the reloads of a node without a cluster.
//!
//! A command such as `commit ssl cert` changes a certificate only in memory, and a reload reads the file again. The
//! edit is therefore applied again after each reload, until someone writes the file. If a version has written it, the
//! edit is kept for the rollback of that version.
//!
//! The edits include private keys, so they must never reach a disk.

use crate::Files;
use crate::deploy::lists::VersionLoad;
use crate::disk::tls_paths::CertificateIndex;
use crate::merge::tls_commands::{NO_BASE, TlsCommandState};
use crate::merge::tls_files::TlsFile;
use crate::merge::{TlsFiles, TlsRole, crl, pem};
use lb_proxy::compile::Plan;
use lb_tls::{Content, FileCopy};
use lb_wire::change::tls::{Edit, Kind, Secret};
use lb_wire::process::{self, Severity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A runtime API edit, such as `commit ssl cert`. A new worker inherits this type as JSON, so rename no field.
#[derive(Clone, Serialize, Deserialize)]
struct TlsEdit {
    /// The edited content.
    copy: FileCopy,
    /// The [`Stamps::times`] of the loaded file that the edit has replaced.
    stamp: u64,
    /// The [`Stamps::contents`] of that file.
    #[serde(default)]
    contents: u64,
    #[serde(default)]
    state: TlsCommandState,
}

impl TlsEdit {
    /// Follows the change that the version `load` has made to the file.
    fn carry(
        &mut self,
        plan: &Plan,
        index: &CertificateIndex,
        load: &VersionLoad,
        loaded: &HashMap<String, u64>,
    ) {
        load.carry_tls_edit(&mut self.copy, &mut self.state, loaded);
        // As in a list, a version ends a command only by changing the content, and a rollback ends no later command.
        let Stamps { times, contents } = Stamps::of(plan, index, &self.copy.name);
        if load.is_rollback || contents == self.contents {
            self.stamp = times;
            self.contents = contents;
        }
    }

    /// Returns whether the edit outlasts the load of `plan`, whose TLS files have the hashes `loaded`.
    fn survives(&self, plan: &Plan, index: &CertificateIndex, loaded: &HashMap<String, u64>) -> bool {
        let copy = &self.copy;
        let is_pem_file =
            matches!(copy.content, Content::Certificate(..) | Content::Authorities(_) | Content::Revoked(_));
        // `base` is the hash of the file that the edit has replaced, or 0 if there was none.
        let replaces_loaded_file = is_pem_file && copy.base != 0;
        if !replaces_loaded_file {
            // Like added servers, added certificates and their crt-list entries end with a full reload.
            // They survive only a partial reload (a refresh).
            return plan.config.is_refresh;
        }

        // The edit lasts until the file is written.
        lb_proxy::model::plan::keeps_changes(&plan.config)
            && loaded.get(&copy.key()) == Some(&copy.base)
            && Stamps::of(plan, index, &copy.name).times == self.stamp
    }
}

/// The edited files, in the order of their first edits.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct TlsEdits(Vec<TlsEdit>);

impl TlsEdits {
    /// Records an edit that was applied to `plan`.
    pub(crate) fn record(&mut self, plan: &Plan, copy: FileCopy) {
        let key = copy.key();
        let Stamps { times, contents } = Stamps::of(plan, &CertificateIndex::new(plan), &copy.name);
        let edit = TlsEdit { copy, stamp: times, contents, state: TlsCommandState::Issued };
        match self.0.iter_mut().find(|known| known.copy.key() == key) {
            Some(known) => *known = edit,
            None => self.0.push(edit),
        }
    }

    /// Iterates over the edits that no version has ended.
    pub(crate) fn in_force(&self) -> impl Iterator<Item = &FileCopy> {
        self.0.iter().filter(|edit| edit.state != TlsCommandState::Ended).map(|edit| &edit.copy)
    }

    /// Applies the surviving edits to a newly loaded `plan`. Of the others, keeps those that a rollback could
    /// reinstate. `load` is `None` for a plain reload.
    pub(crate) fn restore(&mut self, files: &Files, plan: &Plan, load: Option<&VersionLoad>) {
        if self.0.is_empty() {
            return;
        }

        let loaded: HashMap<String, u64> = plan.store.file_hashes().into_iter().collect();
        let index = CertificateIndex::new(plan);
        for mut edit in std::mem::take(&mut self.0) {
            let was_in_force = edit.state != TlsCommandState::Ended;
            if let Some(load) = load {
                edit.carry(plan, &index, load, &loaded);
            }
            let has_ended = edit.state == TlsCommandState::Ended;
            if !has_ended
                && edit.survives(plan, &index, &loaded)
                && plan.store.apply_copy(&edit.copy, false) == Ok(true)
            {
                self.0.push(edit);
                continue;
            }

            if was_in_force && lacks_edit(plan, &edit.copy) {
                files.report_discarded(plan, &edit.copy);
            }
            // If the file has its old content again without a rollback, no rollback is left to reinstate the edit.
            let base = edit.copy.base;
            if has_ended && base != NO_BASE && loaded.get(&edit.copy.key()) != Some(&!base) {
                self.0.push(edit);
            }
        }
    }
}

impl Files {
    /// Warns if loading `plan` discards `edit`, a replicated edit of a TLS file that the running plan still uses. A new
    /// worker has no running plan, and relies on whether a version `has_ended` the edit.
    pub fn warn_if_discarded(&self, plan: &Plan, edit: &FileCopy, has_ended: bool) {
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

/// Checksums over the files from which a plan has loaded a certificate, CA file or CRL.
struct Stamps {
    /// Changes whenever one of the files is written.
    times: u64,
    contents: u64,
}

impl Stamps {
    fn of(plan: &Plan, index: &CertificateIndex, name: &str) -> Self {
        let files = index.files(name);
        let names = || files.companions.iter().chain([&files.certificate]);
        Self {
            times: names().map(|file| plan.inputs.stamp(file)).fold(0, u64::wrapping_add),
            contents: names().map(|file| plan.inputs.hash(file)).fold(0, u64::wrapping_add),
        }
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

        for (base, kept) in [(!10, 1), (NO_BASE, 0)] {
            let copy = FileCopy { name: "ca.pem".into(), base, content: Content::Authorities(String::new()) };
            let edit = TlsEdit { copy, stamp: 0, contents: 0, state: TlsCommandState::Ended };
            let mut edits = TlsEdits(vec![edit]);
            edits.restore(&Files::default(), &plan, None);
            assert_eq!(edits.0.len(), kept);
        }
    }
}
