//! Builds the content of a version, on the node that receives the change.

use super::abridge;
use super::config_file::LocalEdits;
use super::push::{Download, download_from_voters};
use super::writer::Order;
use super::{Files, MAX_TEXT, follow, list};
use crate::merge::notes;
use crate::merge::version::{self, ByList, Composition};
use crate::merge::{Content, Difference, Lists, is_renewal, is_self_contained};
use crate::messages::config::ConfigRequest;
use lb_core::admin::deploy::DeployError::{self, Rejected, Unavailable};
use lb_core::admin::deploy::{self, Bundle, Deployment, MAX_FILES, ORIGINS, Selection, is_pem, outside_path};
use lb_core::admin::management;
use std::collections::BTreeSet;

/// An encoded bundle. It has the files of all earlier pushes, for a node that missed those.
pub(super) struct Composed {
    pub(super) text: Vec<u8>,
    /// Notes on how the files differ from the pushed copies. They quote lines, so they are neither logged nor stored.
    pub(super) notes: String,
    /// The part of the notes that names what `force` would discard.
    pub(super) kept: String,
}

impl Files {
    pub(super) async fn compose(&self, change: &mut Deployment) -> Result<Composed, DeployError> {
        let Bundle { config, files } = self.running_bundle().await?;
        let running = Composition::of(files);
        let own = self.local_edits().await?;
        let lists = self.lists(own.lists.clone());
        let cancelled = version::withdrawn(&change.files);
        let in_place = version::in_place(&change.files);
        let sent = Composition::of(std::mem::take(&mut change.files));

        let mut version = running.clone();
        let mut kept = String::new();
        let mut removed = String::new();
        if change.restores.is_some() {
            version = sent;
            version.withdrawn = cancelled;
        } else if change.config.is_none() {
            self.require_support_of(&sent.files).await?;
            if !change.force {
                self.require_sound_chains(&running, &sent.files).await?;
            }
            version.withdrawn = self.withdrawn(&running, &sent, &lists, own.lines).await;
            self.add_stored(&mut version, sent.files, &lists).await;
        } else {
            let mut withdrawn = self.withdrawn(&running, &sent, &lists, Vec::new()).await;
            withdrawn.retain(|name, _| in_place.contains(name));
            let names: Vec<String> =
                sent.files.keys().filter(|name| !in_place.contains(*name)).cloned().collect();
            self.add_pushed(&mut version, sent.files, &in_place, change.force, &lists).await?;
            if !change.force {
                version.withdrawn = withdrawn;
                self.add_renewals(&mut version, &running, own).await;
            }
            kept = notes::kept(&version, &names);
            removed = notes::removed(&running, &version, &lists.names);
        }

        self.write_commands_for_older_nodes(&mut version, &running, &lists).await;
        if self.fetch(Selection::None).await?.is_restricted {
            version.files.retain(|name, _| outside_path(name).is_none());
        }
        // A store uses the running configuration, because the file on disk may contain an unfinished edit.
        let config = change.config.take().unwrap_or(config);
        let text = self.encode(config, version, change.is_abridged).await?;
        Ok(Composed { text, notes: format!("{kept}{removed}"), kept })
    }

    pub(super) async fn running_bundle(&self) -> Result<Bundle, DeployError> {
        Bundle::decode(&self.request_text(Order::Running).await?).map_err(Unavailable)
    }

    pub(super) async fn local_edits(&self) -> Result<LocalEdits, DeployError> {
        Ok(postcard::from_bytes(&self.request_text(Order::LocalEdits).await?).unwrap_or_default())
    }

    /// Returns the file `name` of the `running` version, or else as this node first loaded it.
    pub(super) async fn base(&self, running: &Composition, name: &str) -> Content {
        match running.files.get(name) {
            Some(content) => content.clone(),
            None => self.request_text(Order::Base(name.to_owned())).await.ok(),
        }
    }

    /// Returns those of `edits`, and of this node's unloaded edits, whose keys are the same in `sent` and `running`.
    async fn withdrawn(
        &self,
        running: &Composition,
        sent: &Composition,
        lists: &Lists,
        mut edits: Vec<(String, Difference)>,
    ) -> ByList {
        let mut withdrawn = ByList::new();
        if self.node().is_none() {
            return withdrawn;
        }
        let unloaded = self.request_text(Order::UnloadedEdits).await.unwrap_or_default();
        edits.extend(postcard::from_bytes::<ByList>(&unloaded).unwrap_or_default());
        for (name, edit) in edits {
            let (Some(kind), Some(text)) = (lists.kind(&name), sent.text(&name)) else { continue };
            let base = self.base(running, &name).await.unwrap_or_default();
            let edit = edit.yielding_to(&Difference::between(&base, text), kind);
            if !edit.is_empty() {
                withdrawn.entry(name).or_default().append(edit);
            }
        }
        withdrawn
    }

    /// Adds the later certificates and CRLs that the nodes have.
    async fn add_renewals(&self, version: &mut Composition, running: &Composition, mut own: LocalEdits) {
        own.renewals.extend(self.unpushed_certificates(version, running).await);
        let answers = download_from_voters(self, ConfigRequest::LocalEdits).await;
        let reports =
            answers.iter().filter_map(|(_, answer)| postcard::from_bytes::<LocalEdits>(answer.bytes()?).ok());
        for (name, renewed) in reports.chain([own]).flat_map(|report| report.renewals) {
            if version.text(&name).is_some_and(|old| is_renewal(&renewed, old)) {
                version.store(&name, Some(renewed), false);
            }
        }
    }

    /// Fails if one of `files` replaces a working certificate with one that clients reject. The trial of a store is
    /// too short to show that.
    async fn require_sound_chains(
        &self,
        running: &Composition,
        files: &deploy::Files,
    ) -> Result<(), DeployError> {
        let now = lb_core::problems::unix_seconds().cast_signed();
        for (name, content) in files {
            let Some(new) = content.as_deref().filter(|new| deploy::is_pem(new)) else { continue };
            let old = self.base(running, name).await.unwrap_or_default();
            if let Some(defect) = lb_core::tls::audit::regression(new, &old, now) {
                let cause = defect.describe(name);
                return Err(Rejected(format!(
                    "Nothing was changed, because clients would reject the certificate. {cause} Use 'force' to store it anyway."
                )));
            }
        }
        Ok(())
    }

    /// Returns this node's differing copies of the PEM files that `version` is the first to have. [`LocalEdits`] lacks
    /// them, because it compares with the `running` version.
    async fn unpushed_certificates(
        &self,
        version: &Composition,
        running: &Composition,
    ) -> Vec<(String, Vec<u8>)> {
        let is_new = |name: &&String| running.text(name).is_none() && version.text(name).is_some_and(is_pem);
        let names: Vec<String> = version.files.keys().filter(is_new).cloned().collect();
        if names.is_empty() {
            return Vec::new();
        }

        // If they are too large to read, the installation still keeps the later ones on this node.
        let stored = self.fetch(Selection::Named(names)).await.unwrap_or_default();
        let mut certificates = Vec::new();
        for (name, content) in stored.bundle.files {
            let Some(pem) = content else { continue };
            if version.text(&name) != Some(pem.as_slice()) && is_self_contained(&pem) {
                certificates.push((name, pem));
            }
        }
        certificates
    }

    /// Fails if a node would not write one of `files` where the configuration reads it.
    async fn require_support_of(&self, files: &deploy::Files) -> Result<(), DeployError> {
        let Some(path) = files.keys().find_map(|name| outside_path(name)) else { return Ok(()) };
        let refusal = |need: &str| {
            Rejected(format!(
                "Nothing was changed: {path} is outside the configuration's directory, which needs {need}."
            ))
        };
        if self.fetch(Selection::None).await?.is_restricted {
            return Err(refusal("'shared-config on'"));
        }
        let answers = download_from_voters(self, ConfigRequest::LocalEdits).await.into_iter();
        let older = Vec::from_iter(
            answers.filter(|(_, answer)| *answer == Download::Unsupported).map(|(name, _)| name),
        );
        if older.is_empty() { Ok(()) } else { Err(refusal(&format!("an upgrade of {}", list(&older)))) }
    }

    /// Applies the `files` of a store.
    async fn add_stored(&self, all: &mut Composition, files: deploy::Files, lists: &Lists) {
        for (name, content) in files {
            if !all.is_foreign(&name) || !all.files.contains_key(&name) {
                let base = self.request_text(Order::Base(name.clone())).await.ok();
                all.files.insert(name.clone(), base);
            }
            all.store(&name, content, lists.names.contains(&name));
        }
    }

    /// Applies the `files` of a push.
    async fn add_pushed(
        &self,
        all: &mut Composition,
        files: deploy::Files,
        in_place: &BTreeSet<String>,
        force: bool,
        lists: &Lists,
    ) -> Result<(), DeployError> {
        let mut on_disk = deploy::Files::new();
        match self.missed_files().await {
            Some(accepted) => *all = Composition::of(accepted),
            None => {
                on_disk = self.fetch(Selection::Pushed).await?.bundle.files;
                all.files.retain(|name, _| on_disk.contains_key(name));
            }
        }
        let left_out = files.keys().filter(|name| all.is_foreign(name) && !all.files.contains_key(*name));
        let left_out = Vec::from_iter(left_out.cloned());
        if !left_out.is_empty() {
            all.files.append(&mut self.fetch(Selection::Named(left_out)).await?.bundle.files);
        }
        for (name, content) in on_disk.iter().filter(|(name, _)| !files.contains_key(*name)) {
            all.store(name, content.clone(), lists.names.contains(name));
        }
        for (name, content) in files {
            if in_place.contains(&name) {
                all.edit_in_place(&name, content, lists.kind(&name));
            } else if force || on_disk.get(&name) == Some(&content) {
                all.overwrite(&name, content);
            } else {
                all.supply(&name, content, lists.kind(&name));
            }
        }
        Ok(())
    }

    /// Returns the files of the accepted version, if this node has not installed it.
    pub(super) async fn missed_files(&self) -> Option<deploy::Files> {
        let kept = self.register().kept.filter(|kept| self.version() < kept.number)?;
        let text = follow::fetch(&*self.node()?, self, None, &kept.digest, kept.length).await.ok()?;
        Some(Bundle::decode(&text).ok()?.files)
    }

    async fn encode(
        &self,
        config: Vec<u8>,
        all: Composition,
        is_abridged: bool,
    ) -> Result<Vec<u8>, DeployError> {
        let records = [true, false].map(|has_lines| all.encode_record(has_lines));
        let mut bundle = Bundle { config, files: all.files };
        if bundle.files.len() >= MAX_FILES {
            // The records of earlier deletions matter only to a node that has missed them.
            let pushed = self.fetch(Selection::Pushed).await?.bundle.files;
            bundle.files.retain(|name, content| content.is_some() || pushed.get(name) != Some(&None));
        }
        if is_abridged || !abridge::fits(&bundle) {
            self.abridge(&mut bundle, is_abridged).await?;
        }
        if bundle.files.len() > MAX_FILES {
            return Err(Rejected(format!("Nothing was changed: more than {MAX_FILES} files differ.")));
        }
        for record in records.into_iter().flatten() {
            bundle.files.insert(ORIGINS.to_owned(), Some(record));
            if abridge::fits(&bundle) {
                break;
            }
            bundle = bundle.without_origins();
        }
        let text = management::run(async move { bundle.encode() }).await.map_err(Unavailable)?;
        if text.len() > MAX_TEXT {
            return Err(Rejected(format!(
                "The file is larger than {MAX_TEXT} bytes, with its pushed files in base64; 'lb cluster push --prune' deletes unused ones."
            )));
        }
        Ok(text)
    }
}
