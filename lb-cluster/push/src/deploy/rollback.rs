//! Builds the version that undoes accepted pushes.
//!
//! That version reverses the difference between each push and its predecessor, and keeps what `lb cluster store` has
//! changed since. Each node also uses its own undo records to reverse the manual edits that those pushes loaded there.
//!
//! For example, version 5 pushes line B of a list, and version 6 stores line C. The rollback to version 4 is a new
//! version 7, which has C but not B. With `force`, it has exactly the files of version 4.
//!
//! A version lacks a file until that is first pushed. For the time before, the archive has the *original*, as it was
//! just before that push, and the *initial* content of a list, as lb first loaded it.
//!
//! A *list* is an ACL or map file. The *operator's copy* of a file is its content as last pushed. A *foreign change* is
//! a difference from that copy, such as line C above.

use crate::Files;
use crate::disk::writer::{Order, Report};
use crate::history::{Entry, History};
use crate::merge::undo::ContentRollback;
use crate::merge::version::{EditsByList, VersionFiles};
use crate::merge::{Difference, Lists};
use lb_proxy::change::deploy::{self, Bundle, DeployError, Deployment, ORIGINS, RevisionState, Selection};
use std::collections::BTreeMap;

/// The files before and after a push.
struct Push {
    before: VersionFiles,
    after: VersionFiles,
    /// Whether `before` is the direct predecessor. Otherwise files may have been stored in between.
    is_adjacent: bool,
}

impl Files {
    /// Returns the entry of `version`, or else the one before the last push that has changed anything.
    pub(crate) async fn rollback_target<'a>(
        &self,
        history: &'a History,
        version: Option<u64>,
    ) -> Result<&'a Entry, DeployError> {
        if version.is_some() {
            return history.find(version);
        }

        let pushes = history.pushes();
        for (push, previous) in pushes.iter().zip(pushes.iter().skip(1)) {
            let Some(before) = &push.before else { break };
            // A push with unchanged content still counts if its reload has activated manual edits on this node.
            let has_local_changes = self.call_writer(Order::HasChanges(push.revision.version)).await;
            if before.digest != push.digest || matches!(has_local_changes, Ok(Report::Flag(true))) {
                return Ok(previous);
            }
        }
        history.find(None)
    }

    /// Returns the change that restores the configuration of `entry`, and undoes what the later pushes did to the
    /// files. If only stores have followed, it undoes those.
    pub(crate) async fn build_rollback(
        &self,
        history: &History,
        entry: &Entry,
        mut options: Deployment,
    ) -> Result<Deployment, DeployError> {
        let Bundle { config, files } = self.archived(entry).await?;
        let target = VersionFiles::from_files(files);
        let lists = self.classify_lists(self.local_edits().await?.lists);
        let mut version = match self.fetch_missed_version().await {
            Some(accepted) => VersionFiles::from_files(accepted),
            None => VersionFiles::from_files(self.running_bundle().await?.files),
        };

        if !options.force {
            options.reverts = history.only_stores_after(entry);
        }
        if options.force || !options.reverts.is_empty() {
            // The rollback is forced, or only stores have followed the target. Restore the target's files exactly.
            version = self.reset_to(target, version, &lists).await?;
        } else if entry.revision.state == RevisionState::RolledBack {
            // The target failed its trial and so left nothing in force. Repeat its push.
            let tls_files = self.loaded_tls_files().await?;
            for name in target.files.keys().filter(|name| !target.is_replaced(name)) {
                version.apply_push(
                    name,
                    target.operator_copy(name),
                    lists.kind(name),
                    tls_files.role(name),
                )?;
            }
        } else {
            // Undo the later pushes one by one, and keep the stores between them.
            let mut later = history.pushes_after(entry);
            // Time 0 marks a manually edited configuration that was loaded without a push. It has changed no other
            // file.
            later.retain(|push| push.revision.time > 0);
            options.reverts = later.iter().map(|push| push.revision.version).collect();
            let mut pushes = match self.load_pushes(history, &later).await {
                Some(pushes) => pushes,
                // Without the intermediate contents, treat all later changes as one push.
                None => vec![Push { before: target, after: version.clone(), is_adjacent: false }],
            };
            self.complete_predecessors(&mut pushes).await?;
            version.withdrawn = cancelled_lines(&pushes, &lists);
            self.undo_pushes(&mut version, &pushes, &lists).await?;
        }

        let record = version.encode_metadata(true);
        version.files.insert(ORIGINS.to_owned(), record);
        Ok(Deployment {
            config: Some(config),
            files: version.files,
            restores: Some(entry.revision.version),
            ..options
        })
    }

    /// Returns `target`, with the original contents of the files that only the `current` version has.
    async fn reset_to(
        &self,
        mut target: VersionFiles,
        current: VersionFiles,
        lists: &Lists,
    ) -> Result<VersionFiles, DeployError> {
        let mut originals = self.originals().await?;
        let mut initial_lists = self.initial_lists().await?;
        for (name, content) in current.files {
            if target.files.contains_key(&name) {
                continue;
            }

            // Make the initial content the operator's copy. The edits from before the first push then count as foreign
            // changes, which the next push keeps.
            let original = originals.remove(&name).unwrap_or(content);
            let initial = initial_lists.remove(&name).unwrap_or_else(|| original.clone());
            target.overwrite(&name, initial);
            target.apply_foreign_change(&name, original, lists.names.contains(&name));
        }
        Ok(target)
    }

    /// Returns the files as they were before their first push.
    async fn originals(&self) -> Result<deploy::Files, DeployError> {
        Ok(Bundle::decode(&self.request_text(Order::Originals).await?).unwrap_or_default().files)
    }

    /// Returns the lists that this node started with.
    async fn initial_lists(&self) -> Result<deploy::Files, DeployError> {
        Ok(Bundle::decode(&self.request_text(Order::InitialLists).await?).unwrap_or_default().files)
    }

    /// Fetches the files before and after each of the `entries`. Returns `None` if no reachable node has one of them.
    async fn load_pushes(&self, history: &History, entries: &[&Entry]) -> Option<Vec<Push>> {
        let mut pushes = Vec::new();
        for entry in entries {
            let before = history.predecessor(entry)?;
            pushes.push(Push {
                before: VersionFiles::from_files(self.archived(&before).await.ok()?.files),
                after: VersionFiles::from_files(self.archived(entry).await.ok()?.files),
                is_adjacent: entry.before.is_some(),
            });
        }
        Some(pushes)
    }

    /// Completes `before` in each of `pushes`. A file that the push has sent for the first time gets its content from
    /// the archive. If `before` is not the direct predecessor, it also gets the changes of the stores in between.
    async fn complete_predecessors(&self, pushes: &mut [Push]) -> Result<(), DeployError> {
        let originals = self.originals().await?;
        let initial = self.initial_lists().await?;
        let local_edits: EditsByList = self.local_edits().await?.lines.into_iter().collect();
        for Push { before, after, is_adjacent } in pushes {
            for (name, pushed) in &after.files {
                if let Some(content) = initial.get(name) {
                    before.files.entry(name.clone()).or_insert_with(|| content.clone());
                }

                // Releases up to 0.5 have not archived the initial list. Derive it from the original by removing this
                // node's edits, which would otherwise count as part of the operator's copy.
                let undo_local_edits = local_edits.get(name).map(Difference::inverse).unwrap_or_default();
                let original = originals.get(name).unwrap_or(pushed).as_deref();
                before
                    .files
                    .entry(name.clone())
                    .or_insert_with(|| original.map(|text| undo_local_edits.apply(text)));
                if !*is_adjacent {
                    before.adopt_foreign(name, after);
                }
            }
        }
        Ok(())
    }

    /// Reverses the changes of `pushes`, which are ordered newest first, in `version`.
    async fn undo_pushes(
        &self,
        version: &mut VersionFiles,
        pushes: &[Push],
        lists: &Lists,
    ) -> Result<(), DeployError> {
        let on_disk = self.fetch(Selection::Pushed).await?.bundle.files;
        let mut rollbacks: BTreeMap<String, ContentRollback> = BTreeMap::new();
        for Push { before, after, .. } in pushes {
            for (name, pushed) in &after.files {
                if before.has_same_file(name, after) {
                    continue;
                }

                let kind = lists.kind(name);
                // The first time that a file occurs, determine the current content from which its rollback starts.
                if !rollbacks.contains_key(name) {
                    let content = self.base(version, name).await;
                    version.files.insert(name.clone(), content);
                    // Only lists can be merged. For other files, start from the content on the disk, because this node
                    // would otherwise reject the version as conflicting with a local edit.
                    if kind.is_none()
                        && let Some(local) = on_disk.get(name)
                    {
                        version.apply_foreign_change(name, local.clone(), false);
                    }
                }

                let current =
                    || ContentRollback::new(version.text(name).map(Vec::from), version.withdrawn.get(name));
                let rollback = rollbacks.entry(name.clone()).or_insert_with(current);
                rollback.undo(&before.text(name).map(Vec::from), pushed, kind);
                version.revert(name, rollback.content.clone(), before, kind.is_some());
            }
        }
        Ok(())
    }
}

/// Returns the lines whose keys one of `pushes` has changed and another has changed back.
fn cancelled_lines(pushes: &[Push], lists: &Lists) -> EditsByList {
    let mut by_list = EditsByList::new();
    for name in &lists.names {
        if let Some(lines) = cancelled_in_list(pushes, name, lists)
            && !lines.is_empty()
        {
            by_list.insert(name.clone(), lines);
        }
    }
    by_list
}

fn cancelled_in_list(pushes: &[Push], name: &str, lists: &Lists) -> Option<Difference> {
    let [newest, .., oldest] = pushes else { return None };
    let mut all_changes = Difference::default();
    for push in pushes {
        all_changes
            .append(Difference::between(&push.before.operator_copy(name)?, &push.after.operator_copy(name)?));
    }
    let net_change =
        Difference::between(&oldest.before.operator_copy(name)?, &newest.after.operator_copy(name)?);
    Some(all_changes.without_keys_of(&net_change, lists.kind(name)?))
}

/// Names the versions that `change` undoes.
pub(crate) fn note_on_undone(change: &Deployment) -> String {
    let versions: Vec<String> = change.reverts.iter().map(|number| format!("version {number}")).collect();
    if versions.is_empty() { String::new() } else { format!("It undoes {}.\n", crate::join_names(&versions)) }
}

/// Returns a warning if the latest version is a store. A rollback without a `target` undoes the last push instead.
pub(crate) fn note_on_stores(history: &History, target: Option<u64>, options: &Deployment) -> String {
    if target.is_some() || options.force {
        return String::new();
    }
    let Some(last) = history.last_store() else { return String::new() };
    let previous = history.number_before(last);
    format!(
        "Note: this undoes a push, so what version {last} has stored stays; 'lb cluster rollback --force \
         {previous}' returns to the state before that.\n"
    )
}
