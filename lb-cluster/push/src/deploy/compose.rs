//! Builds the content of a version, on the node that receives the change.
//!
//! A change is a *push* (a configuration with the operator's copies of its files), a *store* (single files, such as a
//! renewed certificate) or a rollback. [`crate::merge`] has the rules for combining it with the running version.
//!
//! For example, the running version has a list with the lines A and B, of which fail2ban has stored B. The operator's
//! checkout has only A. If the operator replaces that with C and pushes, the new version has C and B.
//!
//! A *list* is an ACL or map file. An *edit in place* is a change made directly to a file on a node's disk. A *foreign*
//! change is one that the operator's checkout lacks, like B.

use super::abridge;
use super::follow;
use crate::disk::config_file::LocalEdits;
use crate::disk::writer::Order;
use crate::merge::version::{self, EditsByList, VersionFiles};
use crate::merge::{Content, Difference, Lists, TlsFiles, notes};
use crate::{Files, MAX_TEXT};
use lb_engine::admin::management;
use lb_proxy::change::deploy::DeployError::{Rejected, Unavailable};
use lb_proxy::change::deploy::{
    self, Bundle, DeployError, Deployment, MAX_FILES, ORIGINS, Selection, outside_path,
};
use std::collections::BTreeSet;

/// The content of a new version, with messages for the operator.
pub(crate) struct Composed {
    /// The encoded bundle. It includes the files of all earlier pushes, for nodes that have missed those pushes.
    pub(crate) text: Vec<u8>,
    /// Notes on how the files differ from the pushed copies. They quote lines, so they are neither logged nor stored.
    pub(crate) notes: String,
    /// The part of the notes that names what `force` would discard.
    pub(super) lost_with_force: String,
    /// The names of the files that differ from the running version, starting with the configuration.
    pub(crate) changed_files: Vec<String>,
}

impl From<version::Conflict> for DeployError {
    fn from(conflict: version::Conflict) -> Self {
        Self::Conflict(conflict.to_string())
    }
}

impl Files {
    /// Merges `change` with the running version. Moves the configuration and the files out of `change`.
    pub(crate) async fn compose(&self, change: &mut Deployment) -> Result<Composed, DeployError> {
        let Bundle { config, files } = self.running_bundle().await?;
        let running = VersionFiles::from_files(files);
        let own_edits = self.local_edits().await?;
        let lists = self.classify_lists(own_edits.lists.clone());
        let tls_files = self.loaded_tls_files().await?;
        let cancelled_lines = version::decode_withdrawn(&change.files);
        let in_place = version::decode_in_place_names(&change.files);
        let sent = VersionFiles::from_files(std::mem::take(&mut change.files));

        let mut version = running.clone();
        let mut lost_with_force = String::new();
        let mut removal_notes = String::new();
        let mut earlier_files = running.files.clone();
        if change.restores.is_some() {
            // A rollback: `build_rollback` has already merged the files.
            version = sent;
            version.withdrawn = cancelled_lines;
        } else if change.config.is_none() {
            // A store: the sent files replace the running ones, and count as foreign changes.
            self.require_writable_paths(&sent.files).await?;
            if !change.force {
                self.require_valid_tls_files(&running, &sent.files, &tls_files).await?;
            }
            version.withdrawn = self.find_withdrawn_edits(&running, &sent, &lists, own_edits.lines).await;
            self.apply_stored_files(&mut version, sent.files, &lists).await;
        } else {
            // A push: the operator's copies are merged with the foreign changes. Only a file that was sent from this
            // node's own directory can withdraw an edit in place, because a checkout never had that edit.
            let mut withdrawn = self.find_withdrawn_edits(&running, &sent, &lists, Vec::new()).await;
            withdrawn.retain(|name, _| in_place.contains(name));
            let mut copies = sent.files.clone();
            copies.retain(|name, _| !in_place.contains(name));
            earlier_files.append(&mut self.unversioned_files(&running, &copies).await);
            self.apply_pushed_files(&mut version, sent.files, &in_place, change.force, &lists, &tls_files)
                .await?;
            if !change.force {
                version.withdrawn = withdrawn;
                self.add_renewals(&mut version, &running, own_edits, &tls_files).await;
            }
            lost_with_force = notes::kept(&version, &copies, &tls_files);
            removal_notes = notes::removed(&running, &version, &lists.names);
            removal_notes += &notes::unsent_cas(&self.unsent_cas(&version, &tls_files).await);
        }

        // `shared-config restricted` forbids writing files outside the configuration's directory.
        let node = self.fetch(Selection::None).await?;
        if node.is_restricted {
            version.files.retain(|name, _| outside_path(name).is_none());
        }

        let mut changed_files = Vec::new();
        if change.config.as_ref().is_some_and(|new| *new != config) {
            changed_files.extend(node.path.file_name().map(|name| name.to_string_lossy().into_owned()));
        }
        for (name, content) in &version.files {
            if content.as_ref() != earlier_files.get(name).and_then(Option::as_ref) {
                changed_files.push(outside_path(name).unwrap_or(name).to_owned());
            }
        }

        // A store uses the running configuration, because the file on disk may contain an unfinished edit.
        let config = change.config.take().unwrap_or(config);
        let text = self.encode(config, version, change.is_abridged).await?;
        Ok(Composed {
            text,
            notes: format!("{lost_with_force}{removal_notes}"),
            lost_with_force,
            changed_files,
        })
    }

    /// Returns this node's copies of those `sent` files that the `running` version lacks, as far as it can read them.
    async fn unversioned_files(&self, running: &VersionFiles, sent: &deploy::Files) -> deploy::Files {
        let names = Vec::from_iter(sent.keys().filter(|name| !running.files.contains_key(*name)).cloned());
        if names.is_empty() {
            return deploy::Files::new();
        }
        self.fetch(Selection::Named(names)).await.unwrap_or_default().bundle.files
    }

    /// Fails if the version `text` changes a file that was also edited in place, and that cannot be merged.
    pub(crate) async fn require_no_conflict(&self, text: &[u8]) -> Result<(), DeployError> {
        let path = self.perform(Order::Conflicts(text.to_vec())).await?;
        if path.is_empty() { Ok(()) } else { Err(version::Conflict(path).into()) }
    }

    pub(crate) async fn running_bundle(&self) -> Result<Bundle, DeployError> {
        Bundle::decode(&self.request_text(Order::Running).await?).map_err(Unavailable)
    }

    pub(crate) async fn local_edits(&self) -> Result<LocalEdits, DeployError> {
        Ok(postcard::from_bytes(&self.request_text(Order::LocalEdits).await?).unwrap_or_default())
    }

    pub(crate) async fn loaded_tls_files(&self) -> Result<TlsFiles, DeployError> {
        postcard::from_bytes(&self.request_text(Order::TlsFiles).await?)
            .map_err(|error| Unavailable(error.to_string()))
    }

    /// Returns the file `name` of the `running` version, or else as this node first loaded it.
    pub(crate) async fn base(&self, running: &VersionFiles, name: &str) -> Content {
        match running.files.get(name) {
            Some(content) => content.clone(),
            None => self.request_text(Order::Base(name.to_owned())).await.ok(),
        }
    }

    /// Returns the edits in place that the sender has removed again, so that other nodes with the same edits drop them
    /// too.
    ///
    /// For example, an address was added by hand on every node, and the sender now stores the list without it. No
    /// version ever had that line, so comparing versions would not show its removal. The candidates are `edits` and
    /// this node's unloaded edits. One counts as withdrawn if its key has the same value in `sent` as in `running`.
    async fn find_withdrawn_edits(
        &self,
        running: &VersionFiles,
        sent: &VersionFiles,
        lists: &Lists,
        mut edits: Vec<(String, Difference)>,
    ) -> EditsByList {
        let mut withdrawn = EditsByList::new();
        // Without a cluster, no other node can have the edits.
        if self.node().is_none() {
            return withdrawn;
        }

        let unloaded = self.request_text(Order::UnloadedEdits).await.unwrap_or_default();
        edits.extend(postcard::from_bytes::<EditsByList>(&unloaded).unwrap_or_default());
        for (name, edit) in edits {
            let Some(kind) = lists.kind(&name) else { continue };
            let Some(text) = sent.text(&name) else { continue };
            let base = self.base(running, &name).await.unwrap_or_default();
            let edit = edit.without_keys_of(&Difference::between(&base, text), kind);
            if !edit.is_empty() {
                withdrawn.entry(name).or_default().append(edit);
            }
        }
        withdrawn
    }

    /// Returns the files that this node has in the CA directories of `version`, and that no push has sent.
    async fn unsent_cas(&self, version: &VersionFiles, tls_files: &TlsFiles) -> Vec<String> {
        let is_in_ca_directory = |name: &String| tls_files.ca_directory(name).is_some();
        if !version.files.keys().any(is_in_ca_directory) {
            return Vec::new();
        }
        let installed = self.fetch(Selection::Digests).await.unwrap_or_default().bundle.files;
        installed
            .into_keys()
            .filter(|name| is_in_ca_directory(name) && !version.files.contains_key(name))
            .collect()
    }

    /// Fails if the nodes would not write one of `files` where the configuration reads it.
    async fn require_writable_paths(&self, files: &deploy::Files) -> Result<(), DeployError> {
        let Some(path) = files.keys().find_map(|name| outside_path(name)) else { return Ok(()) };
        if self.fetch(Selection::None).await?.is_restricted {
            return Err(Rejected(format!(
                "Nothing was changed: {path} is outside the configuration's directory, which needs 'shared-config on'."
            )));
        }
        Ok(())
    }

    /// Applies the `files` of a store.
    async fn apply_stored_files(&self, version: &mut VersionFiles, files: deploy::Files, lists: &Lists) {
        for (name, content) in files {
            // A foreign change is recorded as a difference from the previous content, so add that content first.
            if !version.has_foreign_changes(&name) || !version.files.contains_key(&name) {
                let base = self.request_text(Order::Base(name.clone())).await.ok();
                version.files.insert(name.clone(), base);
            }
            version.apply_foreign_change(&name, content, lists.names.contains(&name));
        }
    }

    /// Applies the `files` of a push.
    async fn apply_pushed_files(
        &self,
        version: &mut VersionFiles,
        files: deploy::Files,
        in_place: &BTreeSet<String>,
        force: bool,
        lists: &Lists,
        tls_files: &TlsFiles,
    ) -> Result<(), DeployError> {
        // Start from the accepted version, even if this node has not installed it.
        let mut on_disk = deploy::Files::new();
        match self.fetch_missed_version().await {
            Some(accepted) => *version = VersionFiles::from_files(accepted),
            None => {
                on_disk = self.fetch(Selection::Pushed).await?.bundle.files;
                version.files.retain(|name, _| on_disk.contains_key(name));
            }
        }

        // To stay within the size limit, a version may omit files that all nodes have. Read those that the merge needs.
        let left_out = files
            .keys()
            .filter(|name| version.has_foreign_changes(name) && !version.files.contains_key(*name));
        let left_out: Vec<String> = left_out.cloned().collect();
        if !left_out.is_empty() {
            version.files.append(&mut self.fetch(Selection::Named(left_out)).await?.bundle.files);
        }

        // The files that the push does not include keep their content on this node's disk.
        for (name, content) in on_disk.iter().filter(|(name, _)| !files.contains_key(*name)) {
            version.apply_foreign_change(name, content.clone(), lists.names.contains(name));
        }

        for (name, content) in files {
            if in_place.contains(&name) {
                version.edit_in_place(&name, content, lists.kind(&name));
            } else if force || on_disk.get(&name) == Some(&content) {
                version.overwrite(&name, content);
            } else {
                version.apply_push(&name, content, lists.kind(&name), tls_files.role(&name))?;
            }
        }
        Ok(())
    }

    /// Returns the files of the accepted version, if this node has not installed it.
    pub(super) async fn fetch_missed_version(&self) -> Option<deploy::Files> {
        let kept = self.register().kept.filter(|kept| self.version() < kept.number)?;
        let text = follow::fetch(&*self.node()?, self, None, &kept.digest, kept.length).await.ok()?;
        Some(Bundle::decode(&text).ok()?.files)
    }

    /// Encodes a version as a bundle, and shrinks it if it exceeds the limits of a push.
    async fn encode(
        &self,
        config: Vec<u8>,
        version: VersionFiles,
        is_abridged: bool,
    ) -> Result<Vec<u8>, DeployError> {
        let full_metadata = version.encode_metadata(true);
        let short_metadata = version.encode_metadata(false);
        let mut bundle = Bundle { config, files: version.files };
        if bundle.files.len() >= MAX_FILES {
            // A file without content stands for a deletion. To make room, drop the deletions of earlier pushes, which
            // matter only to a node that has missed them.
            let pushed = self.fetch(Selection::Pushed).await?.bundle.files;
            bundle.files.retain(|name, content| content.is_some() || pushed.get(name) != Some(&None));
        }
        if is_abridged || !abridge::fits(&bundle) {
            self.abridge(&mut bundle, is_abridged).await?;
        }
        if bundle.files.len() > MAX_FILES {
            return Err(Rejected(format!("Nothing was changed: more than {MAX_FILES} files differ.")));
        }

        // Add the metadata about foreign changes. If the full form does not fit, try the form without the lists' lines.
        for metadata in [full_metadata, short_metadata] {
            let Some(metadata) = metadata else { continue };
            bundle.files.insert(ORIGINS.to_owned(), Some(metadata));
            if abridge::fits(&bundle) {
                break;
            }
            bundle = bundle.without_origins();
        }

        let encoded = management::run(async move { bundle.encode() }).await;
        let text = encoded.map_err(|error| Unavailable(error.to_string()))?;
        if text.len() > MAX_TEXT {
            return Err(Rejected(format!(
                "The file is larger than {MAX_TEXT} bytes, with its pushed files in base64; 'lb cluster push --prune' deletes unused ones."
            )));
        }
        Ok(text)
    }
}
