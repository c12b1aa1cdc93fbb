//! Builds the version that undoes accepted pushes.
//!
//! It takes back what those pushes did to the versions before them. Each node also takes back the edits in place that
//! they have loaded there, by its own records.

use crate::Files;
use crate::history::{Entry, History};
use crate::merge::undo::Reversal;
use crate::merge::version::{ByList, Composition};
use crate::merge::{Difference, Lists};
use crate::writer::{Order, Report};
use lb_core::admin::deploy::{self, Bundle, DeployError, Deployment, ORIGINS, RevisionState, Selection};
use std::collections::BTreeMap;

/// The files before and after a push.
struct Push {
    before: Composition,
    after: Composition,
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
        for pair in pushes.windows(2) {
            let Some(before) = &pair[0].before else { break };
            let record = self.send_order(Order::HasChanges(pair[0].revision.version)).await;
            if before.digest != pair[0].digest || matches!(record, Ok(Report::Flag(true))) {
                return Ok(pair[1]);
            }
        }
        history.find(None)
    }

    /// Returns the change that restores the configuration of `entry`, and undoes what the later pushes did to the files.
    /// If only stores have followed, it undoes those.
    pub(crate) async fn restoring(
        &self,
        history: &History,
        entry: &Entry,
        mut options: Deployment,
    ) -> Result<Deployment, DeployError> {
        let Bundle { config, files } = self.archived(entry).await?;
        let target = Composition::of(files);
        let lists = self.lists(self.local_edits().await?.lists);
        let mut version = match self.missed_files().await {
            Some(accepted) => Composition::of(accepted),
            None => Composition::of(self.running_bundle().await?.files),
        };

        if !options.force {
            options.reverts = history.only_stores_after(entry);
        }
        if options.force || !options.reverts.is_empty() {
            let mut originals = self.originals().await?;
            let current = std::mem::replace(&mut version, target);
            let mut initial = self.initial_lists().await?;
            for (name, content) in current.files {
                if version.files.contains_key(&name) {
                    continue;
                }

                // Edits from before the first push stay on top, or the next checkout would remove them.
                let original = originals.remove(&name).unwrap_or(content);
                version.overwrite(&name, initial.remove(&name).unwrap_or_else(|| original.clone()));
                version.store(&name, original, lists.names.contains(&name));
            }
        } else if entry.revision.state == RevisionState::RolledBack {
            // Its push has left nothing in force, so it is repeated.
            for name in target.files.keys().filter(|name| !target.is_replaced(name)) {
                version.supply(name, target.copy(name), lists.kind(name));
            }
        } else {
            let mut later = history.pushes_after(entry);
            // A version without a time is a local edit, which has written no file.
            later.retain(|push| push.revision.time > 0);
            options.reverts = later.iter().map(|push| push.revision.version).collect();
            let mut pushes = match self.pushes(history, &later).await {
                Some(pushes) => pushes,
                None => vec![Push { before: target, after: version.clone(), is_adjacent: false }],
            };
            self.complete(&mut pushes).await?;
            version.withdrawn = cancelled(&pushes, &lists);
            self.undo(&mut version, &pushes, &lists).await?;
        }

        let record = version.encode_record(true);
        version.files.insert(ORIGINS.to_owned(), record);
        Ok(Deployment {
            config: Some(config),
            files: version.files,
            restores: Some(entry.revision.version),
            ..options
        })
    }

    /// Returns the files as they were before their first push.
    async fn originals(&self) -> Result<deploy::Files, DeployError> {
        Ok(Bundle::decode(&self.request_text(Order::Originals).await?).unwrap_or_default().files)
    }

    /// Returns the lists that this node started with.
    async fn initial_lists(&self) -> Result<deploy::Files, DeployError> {
        Ok(Bundle::decode(&self.request_text(Order::InitialLists).await?).unwrap_or_default().files)
    }

    /// Returns `None` if no reachable node has one of the contents.
    async fn pushes(&self, history: &History, entries: &[&Entry]) -> Option<Vec<Push>> {
        let mut pushes = Vec::new();
        for entry in entries {
            let before = history.predecessor(entry)?;
            pushes.push(Push {
                before: Composition::of(self.archived(&before).await.ok()?.files),
                after: Composition::of(self.archived(entry).await.ok()?.files),
                is_adjacent: entry.before.is_some(),
            });
        }
        Some(pushes)
    }

    /// Adds what the predecessors of `pushes` lack: files that no version had, and changes of unlisted stores.
    async fn complete(&self, pushes: &mut [Push]) -> Result<(), DeployError> {
        let originals = self.originals().await?;
        let initial = self.initial_lists().await?;
        let local_edits: ByList = self.local_edits().await?.lines.into_iter().collect();
        for Push { before, after, is_adjacent } in pushes {
            for (name, pushed) in &after.files {
                if let Some(content) = initial.get(name) {
                    before.files.entry(name.clone()).or_insert_with(|| content.clone());
                }

                // Releases up to 0.5 kept only the original. This node's own lines must not become the operator's.
                let own = local_edits.get(name).map(Difference::inverse).unwrap_or_default();
                let original = originals.get(name).unwrap_or(pushed).as_deref();
                before.files.entry(name.clone()).or_insert_with(|| original.map(|text| own.apply(text)));
                if !*is_adjacent {
                    before.adopt_foreign(name, after);
                }
            }
        }
        Ok(())
    }

    /// Takes `pushes`, newest first, out of `version`.
    async fn undo(
        &self,
        version: &mut Composition,
        pushes: &[Push],
        lists: &Lists,
    ) -> Result<(), DeployError> {
        let on_disk = self.fetch(Selection::Pushed).await?.bundle.files;
        let mut reversals: BTreeMap<String, Reversal> = BTreeMap::new();
        for Push { before, after, .. } in pushes {
            for (name, pushed) in &after.files {
                if before.has_same(name, after) {
                    continue;
                }

                let kind = lists.kind(name);
                if !reversals.contains_key(name) {
                    let content = self.base(version, name).await;
                    version.files.insert(name.clone(), content);
                    // A later edit of a file that cannot be merged would make this node reject the version.
                    if let (None, Some(local)) = (kind, on_disk.get(name)) {
                        version.store(name, local.clone(), false);
                    }
                }
                let current =
                    || Reversal::new(version.text(name).map(Vec::from), version.withdrawn.get(name));
                let reversal = reversals.entry(name.clone()).or_insert_with(current);
                reversal.undo(&before.text(name).map(Vec::from), pushed, kind);
                version.revert(name, reversal.content.clone(), before, kind.is_some());
            }
        }
        Ok(())
    }
}

/// Returns the lines whose keys one of `pushes` has changed and another has changed back.
fn cancelled(pushes: &[Push], lists: &Lists) -> ByList {
    let [last, .., first] = pushes else { return ByList::new() };
    let of_list = |name: &String| {
        let pushed = |old: &Composition, new: &Composition| {
            Some(Difference::between(&old.copy(name)?, &new.copy(name)?))
        };
        let mut all = Difference::default();
        for push in pushes {
            all.append(pushed(&push.before, &push.after)?);
        }
        let lines = all.yielding_to(&pushed(&first.before, &last.after)?, lists.kind(name)?);
        (!lines.is_empty()).then(|| (name.clone(), lines))
    };
    lists.names.iter().filter_map(of_list).collect()
}

/// Names the versions that `change` undoes.
pub(crate) fn note_on_undone(change: &Deployment) -> String {
    let versions: Vec<String> = change.reverts.iter().map(|number| format!("version {number}")).collect();
    if versions.is_empty() { String::new() } else { format!("It undoes {}.\n", crate::list(&versions)) }
}

/// Warns that a rollback without a `target` leaves the latest version in force, if that has only stored files.
pub(crate) fn note_on_stores(history: &History, target: Option<u64>, options: &Deployment) -> String {
    match history.last_store() {
        Some((last, previous)) if target.is_none() && !options.force => format!(
            "Note: this undoes a push, so what version {last} has stored stays; 'lb cluster rollback --force \
             {previous}' returns to the state before that.\n"
        ),
        _ => String::new(),
    }
}
