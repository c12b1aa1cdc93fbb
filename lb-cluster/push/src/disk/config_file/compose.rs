//! Builds the next version, on the node that receives a change. [`crate::change`] has the rules. This module supplies
//! them with the contents from the disk and the archive, and stores the result as a [`Document`].

use super::{ConfigFile, Edits, NodeCommands, Plan};
use crate::MAX_TEXT;
use crate::change::node::NodeFiles;
use crate::change::{Change, Checkout, Installed, Push, State, Step};
use crate::disk::archive::ArchiveError;
use crate::document::{Document, Manifest, Recorded};
use crate::merge::list::EntryCounts;
use crate::merge::{
    Blob, CONFIG, FileTree, List, Replacements, Write, Writes, changed_names, crl, merge, overlay, select,
};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{Files, is_file_name, is_pem};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The files that a push or a store names.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Upload {
    /// The sent contents. The first `-f` file has the name [`CONFIG`].
    pub(crate) files: Files,
    pub(crate) scope: crate::Scope,
}

/// A version in the history.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VersionRef {
    pub(crate) digest: Digest,
    /// The accepted version before it, which a document of lb 0.7 or older does not name.
    pub(crate) previous: Option<Digest>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    /// `record` is the version up to which the checkout has the pushes. `Some(None)` is version 0.
    Push {
        upload: Upload,
        record: Option<Option<Digest>>,
    },
    /// A configuration from the HTTP API.
    Replace(Files),
    Store(Upload),
    /// Undoes `pushes`, oldest first. If `is_default`, they are the last version, unless that is a store.
    RollBack {
        pushes: Vec<VersionRef>,
        is_default: bool,
    },
    /// Undoes a store, or else the edits that are about to be recorded.
    Undo(Option<VersionRef>),
    /// Applies a version again whose trial has failed.
    Repeat(VersionRef),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub(crate) action: Action,
    pub force: bool,
}

impl Request {
    pub fn is_rollback(&self) -> bool {
        matches!(self.action, Action::RollBack { .. } | Action::Repeat(_))
    }

    /// Iterates over the names of the files that the request would write, besides the configuration.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        let (files, installed) = match &self.action {
            Action::Push { upload, .. } | Action::Store(upload) => {
                (Some(&upload.files), Some(&upload.scope.installed))
            }
            Action::Replace(files) => (Some(files), None),
            Action::RollBack { .. } | Action::Undo(_) | Action::Repeat(_) => (None, None),
        };
        files
            .into_iter()
            .flat_map(Files::keys)
            .chain(installed.into_iter().flatten())
            .filter(|name| *name != CONFIG)
    }
}

/// What the worker contributes to a change.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Situation {
    pub(crate) accepted_number: u64,
    /// `None` for version 0.
    pub(crate) accepted: Option<Digest>,
    pub(crate) next_number: u64,
    /// The edits on the other running nodes.
    pub(crate) peers: Vec<Edits>,
    pub(crate) commands: NodeCommands,
}

/// The reason why a change makes no version. Files are named as in messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// These files were changed in versions, and those by edits that are in force everywhere.
    Conflict {
        versioned: Vec<String>,
        edited: Vec<String>,
    },
    Stale(Vec<String>),
    /// The first push would remove entries or certificates from these files.
    Unseen(Vec<String>),
    /// The checkout's commit is older than the last one that was pushed, and differs in these files.
    Superseded(Vec<String>),
    /// The checkout has changed these files, and the history no longer has the contents that it has copied.
    Forgotten(Vec<String>),
    LastIsStore {
        is_recorded: bool,
    },
    NothingToUndo,
}

/// A PEM file that a change writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TlsWrite {
    pub(crate) name: String,
    pub(crate) content: Digest,
    /// What this node has loaded, and the other nodes' CRLs.
    pub(crate) loaded: Vec<Digest>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Composed {
    pub digest: Digest,
    pub(crate) length: usize,
    /// The document of version 0, if the history has no accepted version.
    pub(crate) original: Option<Digest>,
    /// The version that records the nodes' edits first, with its files.
    pub(crate) recorded: Option<(Digest, Vec<String>)>,
    /// Whether every running node already has all that the change asks for.
    pub(crate) is_unchanged: bool,
    /// The files that differ from the accepted version, each with the changes to its entries if it is a list.
    pub(crate) changed: Vec<(String, Option<EntryCounts>)>,
    /// The files that a store names.
    pub(crate) stored: Vec<String>,
    /// The files that differ from the sent copies.
    pub(crate) merged: Vec<String>,
    pub(crate) deleted: Vec<String>,
    /// The files in which `--force` has won a conflict with another version.
    pub(crate) overwritten: Vec<String>,
    pub(crate) tls_writes: Vec<TlsWrite>,
}

/// A change, with what it has taken from its sender.
struct Draft {
    change: Change,
    /// The files that the sender has named, which all nodes get.
    sent: Replacements,
    /// Those of `sent` that the checkout has copied from a node.
    copied: Replacements,
    /// See [`Refusal::Forgotten`].
    forgotten: BTreeSet<String>,
    read: Replacements,
    withdraws_edits: bool,
    stored: BTreeSet<String>,
}

impl From<Change> for Draft {
    fn from(change: Change) -> Self {
        Self {
            change,
            sent: Replacements::new(),
            copied: Replacements::new(),
            forgotten: BTreeSet::new(),
            read: Replacements::new(),
            withdraws_edits: false,
            stored: BTreeSet::new(),
        }
    }
}

fn replacements(files: &Files) -> Replacements {
    files.iter().map(|(name, content)| (name.clone(), content.clone().map(Blob::from))).collect()
}

impl ConfigFile {
    /// Returns whether the version `digest` is a push of the same files as `request`.
    pub fn is_push_of(&self, digest: &Digest, request: &Request) -> Result<bool, ArchiveError> {
        let Action::Push { upload, .. } = &request.action else { return Ok(false) };
        let document = self.archive.document(digest)?;
        let is_same = |(name, content): (&String, &Option<Vec<u8>>)| {
            let sent = document.copied.get(name).or_else(|| document.head.files.get(name));
            sent == Some(&content.as_deref().map(Digest::of))
        };
        let is_new_push = document.head.id != document.head_before.id;
        Ok(is_new_push && upload.scope.installed.is_empty() && upload.files.iter().all(is_same))
    }

    /// Builds a witness's version, which replaces only its configuration.
    pub fn compose_config(&self, config: Vec<u8>) -> Result<Digest, String> {
        let tree = FileTree::from([(CONFIG.to_owned(), config.into())]);
        self.archive.add_document(&Document {
            site: Some(String::new()),
            files: self.archive.add_files(&tree, tree.keys())?,
            written: [(CONFIG.to_owned(), Write::Whole)].into(),
            ..Document::default()
        })
    }

    pub fn compose(
        &self,
        request: &Request,
        situation: &Situation,
    ) -> Result<Result<Composed, Refusal>, ArchiveError> {
        let current = match &situation.accepted {
            Some(digest) if self.status()?.installed != situation.accepted_number => {
                self.archive.document(digest)?
            }
            Some(_) => self.installed_document()?,
            None => Document::default(),
        };
        self.archive.require(current.contents())?;
        let nodes = self.edits_of_all(situation, &current.files)?;
        let accepted = State {
            tree: self.archive.tree(&current.files)?,
            head: self.archive.push(&current.head)?,
            unrecorded: self.archive.push(&current.unrecorded)?,
        };

        let are_all_current = nodes.iter().all(|node| node.version == situation.accepted_number);
        let mut state = accepted.clone();
        if are_all_current {
            state.tree = self.with_common_edits(&accepted.tree, &nodes)?;
        }

        let draft = match self.draft(request, &accepted, &state)? {
            Ok(draft) => draft,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if let Some(refusal) = self.objection(&draft, &accepted, &state)
            && !request.force
        {
            return Ok(Err(refusal));
        }

        let mut document = self.describe(&current, &accepted, &state, &draft, situation)?;
        for (name, digest) in nodes.iter().flat_map(|node| &node.loaded) {
            if let Some(digest) = digest
                && document.files.contains_key(name)
                && !current.files.contains_key(name)
                && !draft.read.contains_key(name)
            {
                document.edited.entry(name.clone()).or_default().insert(digest.clone());
            }
        }
        let Change { state: next, written, .. } = &draft.change;
        let is_repetition = next.tree == accepted.tree
            && state.tree == accepted.tree
            && draft.sent.keys().all(|name| current.files.contains_key(name))
            && (document.head.id, document.unrecorded.id) == (current.head.id, current.unrecorded.id)
            && document.head.is_placeholder() == current.head.is_placeholder()
            && situation.accepted.is_some();
        let has_effect = |(name, write): (&String, &Write<Blob>)| {
            nodes.iter().any(|node| node.are_affected_by(name, write, &self.loaded.usage))
        };

        let ends_own_edits = nodes.first().is_some_and(|own| draft.read.keys().any(|name| own.has(name)));

        let merged = draft.sent.iter().filter(|(name, content)| next.tree.get(*name) != content.as_ref());
        Ok(Ok(Composed {
            digest: self.archive.add_document(&document)?,
            length: document.encode().len(),
            recorded: document
                .recorded
                .map(|recorded| (recorded.digest, self.labels(changed_names(&accepted.tree, &state.tree)))),
            original: document.original,
            is_unchanged: is_repetition
                && are_all_current
                && !ends_own_edits
                && !written.iter().any(has_effect),
            changed: self.count_changes(&state.tree, &next.tree),
            stored: self.labels(draft.stored.clone()),
            merged: self.labels(merged.map(|(name, _)| name.clone()).collect()),
            deleted: self
                .labels(state.tree.keys().filter(|name| !next.tree.contains_key(*name)).cloned().collect()),
            overwritten: self
                .labels(&(&document.overwritten | &draft.change.stale) | &draft.change.superseded),
            tls_writes: self.tls_writes(&next.tree, written, &nodes)?,
        }))
    }

    /// Returns the edits of this node and then those of its peers, against a common version 0. `versioned` are the files
    /// that the accepted version lists.
    fn edits_of_all(&self, situation: &Situation, versioned: &Manifest) -> Result<Vec<Edits>, ArchiveError> {
        let own = self.adopt_original(situation.accepted.as_ref(), &situation.peers)?;
        let mut nodes = vec![Edits { commands: situation.commands.clone(), ..own }];
        nodes.extend(situation.peers.iter().cloned());
        Ok(nodes.iter().map(|node| node.rebased(&nodes, versioned)).collect())
    }

    /// Applies `request` to `state`, which is the `accepted` version with the recorded edits.
    fn draft(
        &self,
        request: &Request,
        accepted: &State,
        state: &State,
    ) -> Result<Result<Draft, Refusal>, ArchiveError> {
        let lists = &self.loaded.usage.lists;
        let is_recorded = state.tree != accepted.tree;
        // The sender's files must be read as they will be after the recording, or they would undo the other nodes' edits.
        let mut sender = self.node_files([])?;
        if is_recorded {
            sender = sender.with_recorded(lists, &state.tree);
        }

        let change = match &request.action {
            Action::Push { upload, record } => {
                return Ok(Ok(self.draft_push(upload, record.as_ref(), &sender, state)?));
            }
            Action::Store(upload) => {
                return Ok(Ok(self.draft_store(upload, request.force, &sender, state)?));
            }
            Action::Replace(files) => Some(state.replace(&self.checked(replacements(files))?)),
            Action::RollBack { pushes, is_default: true } if is_recorded || pushes.is_empty() => {
                return Ok(Err(Refusal::LastIsStore { is_recorded }));
            }
            Action::RollBack { pushes, .. } => {
                let pushes: Vec<Step> =
                    pushes.iter().map(|push| self.step(push, false)).collect::<Result<_, _>>()?;
                state.roll_back(lists, &pushes)
            }
            Action::Undo(Some(store)) => Some(state.undo(lists, &self.step(store, true)?)),
            Action::Undo(None) => is_recorded.then(|| {
                let head = state.head.clone();
                let edits = Step {
                    before: accepted.tree.clone(),
                    tree: state.tree.clone(),
                    head_before: head.clone(),
                    head,
                };
                state.undo(lists, &edits)
            }),
            Action::Repeat(failed) => Some(state.repeat(lists, &self.step(failed, true)?)),
        };
        Ok(change.map(Draft::from).ok_or(Refusal::NothingToUndo))
    }

    fn draft_push(
        &self,
        upload: &Upload,
        record: Option<&Option<Digest>>,
        sender: &NodeFiles,
        state: &State,
    ) -> Result<Draft, ArchiveError> {
        let scope = &upload.scope;
        let (mut files, mut installed) = self.split(upload, sender)?;
        let sent = files.clone();
        for name in &scope.omitted {
            // A file that is too large for a version stays as it is.
            self.require_loaded(name)?;
            if let Some(content) = self.read_from_disk(name)?.filter(|content| content.len() <= MAX_TEXT) {
                files.insert(name.clone(), Some(content));
            }
        }

        let is_unused = |name: &String| !upload.files.contains_key(name) && !scope.names(name);
        let is_listed = |name: &String| {
            name.rsplit_once('/').is_some_and(|(directory, _)| scope.directories.contains(directory))
        };
        let written = self.installed_document()?.files;
        let is_pruned = |name: &String| {
            scope.prunes
                && name != CONFIG
                && written.contains_key(name)
                && lb_proxy::change::deploy::outside_path(name).is_none()
        };
        // Stored files are no part of the last push, so a checkout deletes only those that it has copied.
        let is_in_place = scope.installed.contains(CONFIG);
        let earlier = if is_in_place { &installed.version } else { &state.head.files };
        let earlier = earlier.keys().chain(scope.copied.keys().filter(|name| state.tree.contains_key(*name)));
        let deletions = earlier.filter(|name| (is_listed(name) || is_pruned(name)) && is_unused(name));
        let deletions = Replacements::from_iter(deletions.map(|name| (name.clone(), None)));
        if is_in_place {
            installed.files.extend(deletions);
        } else {
            files.extend(deletions);
        }

        let record = match record {
            Some(Some(digest)) => Some(self.archive.push(&self.archive.document(digest)?.head)?),
            Some(None) => Some(self.archive.push(&Push::default())?),
            None => None,
        };
        let origins = self.copied_contents(&scope.copied, &files);
        let mut copied = files.clone();
        copied.retain(|name, _| scope.copied.contains_key(name));
        let forgotten = copied.keys().filter(|name| !origins.contains_key(*name)).cloned().collect();

        let checkout = Checkout { files, record, copied: origins, commit_time: scope.commit_time };
        let is_config = |name: &str| self.loaded.is_config(name);
        let change = state.push(&self.loaded.usage.lists, checkout, &installed, is_config);
        Ok(Draft {
            sent,
            copied,
            forgotten,
            read: installed.files,
            withdraws_edits: true,
            ..Draft::from(change)
        })
    }

    /// Returns the contents that a checkout's `files` had when it `copied` them, as far as they are still available.
    fn copied_contents(&self, copied: &Manifest, files: &Replacements) -> Replacements {
        let mut contents = Replacements::new();
        for (name, digest) in copied {
            let Some(sent) = files.get(name) else { continue };
            let content = match digest {
                None => Some(None),
                Some(digest) if sent.as_ref().map(Blob::digest) == Some(digest) => Some(sent.clone()),
                Some(digest) => self.archive.get(digest).map(Some),
            };
            contents.extend(content.map(|content| (name.clone(), content)));
        }
        contents
    }

    fn draft_store(
        &self,
        upload: &Upload,
        force: bool,
        sender: &NodeFiles,
        state: &State,
    ) -> Result<Draft, ArchiveError> {
        let (uploaded, mut installed) = self.split(upload, sender)?;
        let mut read = installed.files.clone();
        read.extend(select(
            &sender.disk,
            uploaded.keys().filter(|name| self.loaded.files.contains_key(*name)),
        ));
        let withdraws_edits = uploaded.is_empty();
        installed.files.extend(uploaded);

        let change = state.store(&self.loaded.usage.lists, &installed, force);
        let stored = installed.files.keys().cloned().collect();
        Ok(Draft { sent: installed.files, read, withdraws_edits, stored, ..Draft::from(change) })
    }

    /// Plans the store `request` as an edit in place, which leaves the installed version as it is.
    pub fn plan_edit(&self, request: &Request) -> Result<Plan, ArchiveError> {
        let Action::Store(upload) = &request.action else {
            return Err("only a store can be an edit in place".to_owned().into());
        };
        let uploaded = self.checked(replacements(&upload.files))?;
        let current = self.node_files(uploaded.keys())?;
        let (mut files, installed) = self.split(upload, &current)?;
        files.extend(installed.files);
        Ok(Plan::of_edit(self.installed_document()?, current, &files))
    }

    /// Separates the files of `upload` that come from elsewhere from those in this node's directory.
    fn split(&self, upload: &Upload, sender: &NodeFiles) -> Result<(Replacements, Installed), ArchiveError> {
        let mut files = self.checked(replacements(&upload.files))?;
        let mut installed = Installed { version: sender.version.clone(), files: Replacements::new() };
        for name in &upload.scope.installed {
            let content = match files.remove(name) {
                Some(sent) if name == CONFIG || !self.loaded.files.contains_key(name) => sent,
                _ => {
                    self.require_loaded(name)?;
                    sender.disk.get(name).cloned()
                }
            };
            let is_loaded = content.as_ref() == self.loaded.files.get(name).map(|file| &file.content);
            // A file that is too large for a version stays on its node.
            if !is_loaded || content.as_ref().is_none_or(|content| content.len() <= MAX_TEXT) {
                installed.files.insert(name.clone(), content);
            }
        }
        Ok((files, installed))
    }

    fn checked(&self, files: Replacements) -> Result<Replacements, String> {
        match files.keys().find(|name| *name != CONFIG && !is_file_name(name)) {
            Some(name) => Err(format!("'{}' is not a valid file name", name.escape_debug())),
            None => Ok(files),
        }
    }

    /// Fails unless the running configuration has loaded `name`. The worker must not have any other file read.
    fn require_loaded(&self, name: &str) -> Result<(), String> {
        if !self.loaded.files.contains_key(name) || name.starts_with('/') {
            return Err(format!("the running configuration has not loaded '{}'", name.escape_debug()));
        }
        Ok(())
    }

    /// Reads a version of the history. Unless `includes_stores`, what others have added to a push of lb 0.7 or older
    /// counts as earlier than that push.
    fn step(&self, version: &VersionRef, includes_stores: bool) -> Result<Step, ArchiveError> {
        let document = self.archive.document(&version.digest)?;
        self.archive.require(document.contents())?;
        let tree = self.archive.tree(&document.files)?;
        let head = self.archive.push(&document.head)?;
        if document.site.is_some() {
            let before = self.archive.tree(&document.before)?;
            return Ok(Step { before, tree, head_before: self.archive.push(&document.head_before)?, head });
        }

        let previous =
            version.previous.as_ref().ok_or_else(|| "the history lacks the version before it".to_owned())?;
        let previous = self.archive.document(previous)?;
        let head_before = self.archive.push(&previous.head)?;
        let before = if includes_stores {
            self.archive.tree(&previous.files)?
        } else {
            merge(&self.loaded.usage.lists, &head.files, &tree, &head_before.files, &Writes::new()).tree
        };
        Ok(Step { before, tree, head_before, head })
    }

    fn labels(&self, names: BTreeSet<String>) -> Vec<String> {
        names.into_iter().map(|name| self.label(&name)).collect()
    }

    fn objection(&self, draft: &Draft, accepted: &State, state: &State) -> Option<Refusal> {
        if !draft.forgotten.is_empty() {
            return Some(Refusal::Forgotten(self.labels(draft.forgotten.clone())));
        }
        let change = &draft.change;
        if !change.stale.is_empty() {
            return Some(Refusal::Stale(self.labels(change.stale.clone())));
        }
        if !change.superseded.is_empty() {
            return Some(Refusal::Superseded(self.labels(change.superseded.clone())));
        }
        if !change.conflicts.is_empty() {
            let recorded = changed_names(&accepted.tree, &state.tree);
            return Some(Refusal::Conflict {
                versioned: self.labels(&change.conflicts - &recorded),
                edited: self.labels(&change.conflicts & &recorded),
            });
        }
        (!change.unseen.is_empty()).then(|| Refusal::Unseen(self.labels(change.unseen.clone())))
    }

    /// Stores the contents of the new version, and the documents that precede it. Returns its own document.
    fn describe(
        &self,
        current: &Document,
        accepted: &State,
        state: &State,
        draft: &Draft,
        situation: &Situation,
    ) -> Result<Document, ArchiveError> {
        let mut site = current.site.clone();
        if site.is_none() {
            site = Some(format!("{:016x}", getrandom::u64().map_err(|error| error.to_string())?));
        }
        let mut names: BTreeSet<String> = current.files.keys().cloned().chain([CONFIG.to_owned()]).collect();
        let describe =
            |names: &BTreeSet<String>, before: &State, after: &State| -> Result<Document, String> {
                let push = |push: &Push<FileTree>| -> Result<Push<Manifest>, String> {
                    Ok(push.with_files(self.archive.add_files(&push.files, names)?))
                };
                Ok(Document {
                    site: site.clone(),
                    lists: self.loaded.usage.lists.select(names),
                    files: self.archive.add_files(&after.tree, names)?,
                    before: self.archive.add_files(&before.tree, names)?,
                    head: push(&after.head)?,
                    head_before: push(&before.head)?,
                    unrecorded: push(&after.unrecorded)?,
                    ..Document::default()
                })
            };

        let mut original = None;
        if situation.accepted.is_none() {
            original = Some(self.archive.add_document(&describe(&names, accepted, accepted)?)?);
        }
        let past_edits = current.past_edits_with(situation.accepted_number, &accepted.tree, &state.tree);
        let mut recorded = None;
        if state.tree != accepted.tree {
            names.extend(changed_names(&accepted.tree, &state.tree));
            let document = Document {
                original: original.clone(),
                past_edits: past_edits.clone(),
                ..describe(&names, accepted, state)?
            };
            let digest = self.archive.add_document(&document)?;
            recorded =
                Some(Recorded { base: situation.accepted_number, number: situation.next_number, digest });
        }

        let Change { state: next, written, .. } = &draft.change;
        names.extend(changed_names(&state.tree, &next.tree));
        names.extend(changed_names(&state.head.files, &next.head.files));
        names.extend(draft.sent.keys().chain(written.keys()).cloned());
        Ok(Document {
            written: self.add_writes(written)?,
            stored: draft.stored.clone(),
            overwritten: &draft.change.conflicts | &draft.change.unseen,
            copied: self.archive.add_files(&overlay(&FileTree::new(), &draft.copied), draft.copied.keys())?,
            read: self.archive.add_files(
                &overlay(&FileTree::new(), &draft.read),
                draft.read.keys().filter(|name| names.contains(*name)),
            )?,
            withdraws_edits: draft.withdraws_edits,
            original,
            recorded,
            past_edits,
            ..describe(&names, state, next)?
        })
    }

    fn add_writes(&self, writes: &Writes) -> Result<BTreeMap<String, Write<Digest>>, String> {
        let add = |content: &Option<Blob>| {
            content
                .as_ref()
                .map(|content| self.archive.add(content).map(|()| content.digest().clone()))
                .transpose()
        };
        let mut digests = BTreeMap::new();
        for (name, write) in writes {
            let write = match write {
                Write::Difference { from, to } if self.loaded.usage.lists.kind(name).is_some() => {
                    Write::Difference { from: add(from)?, to: add(to)? }
                }
                // Only the keys of a list need the two contents.
                Write::Difference { .. } => Write::Difference { from: None, to: None },
                Write::Whole => Write::Whole,
            };
            digests.insert(name.clone(), write);
        }
        Ok(digests)
    }

    fn count_changes(&self, old: &FileTree, new: &FileTree) -> Vec<(String, Option<EntryCounts>)> {
        let count = |name: &str| {
            let kind = self.loaded.usage.lists.kind(name)?;
            Some(EntryCounts::between(
                &List::parse_or_empty(old.get(name), kind)?,
                &List::parse(new.get(name)?, kind)?,
            ))
        };
        changed_names(old, new).iter().map(|name| (self.label(name), count(name))).collect()
    }

    pub(super) fn tls_writes(
        &self,
        tree: &FileTree,
        written: &Writes,
        nodes: &[Edits],
    ) -> Result<Vec<TlsWrite>, ArchiveError> {
        let mut writes = Vec::new();
        for (name, content) in written.keys().filter_map(|name| tree.get_key_value(name)) {
            let Some(own) = self.loaded.files.get(name).filter(|file| is_pem(&file.content)) else {
                continue;
            };
            self.archive.add(content)?;
            self.archive.add(&own.content)?;
            let mut loaded = vec![own.content.digest().clone()];
            if crl::has_any(&own.content) {
                loaded.extend(nodes.iter().filter_map(|node| node.loaded.get(name)?.clone()));
                self.archive.require(&loaded)?;
            }
            writes.push(TlsWrite { name: name.clone(), content: content.digest().clone(), loaded });
        }
        Ok(writes)
    }
}
