//! Finds the edits on this node, and those that are in force on every node, which the next change records.

use super::original::Original;
use super::{ConfigFile, Usage};
use crate::MAX_TEXT;
use crate::change::node::{NodeFiles, with_common_keys};
use crate::disk::archive::ArchiveError;
use crate::document::{Document, Manifest, manifest};
use crate::merge::commands::CommandsByList;
use crate::merge::{Blob, FileTree, Replacements, TlsRole, Write, changed_names, overlay, pem, select};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::is_pem;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The edits on one node, as digests. Nodes exchange it with postcard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Edits {
    /// The installed version.
    pub(crate) version: u64,
    /// The loaded files that differ from that version.
    pub(super) loaded: Manifest,
    /// The files on the disk that differ from the loaded ones.
    pub(super) disk: Manifest,
    /// The worker adds these.
    pub(crate) commands: NodeCommands,
    /// lb 0.8 neither sends nor reads this field, so it must follow the others.
    pub(super) original: Option<Original>,
}

/// The runtime commands that override files on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NodeCommands {
    pub(crate) lists: CommandsByList,
    /// The [`pem::fingerprint`] of each TLS file that a command has replaced, by its runtime name.
    pub(crate) tls_files: BTreeMap<String, u64>,
}

impl Edits {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        // postcard ignores trailing bytes, and reads this one as `None` if `original` is missing.
        postcard::from_bytes(&[bytes, &[0]].concat()).ok()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.loaded.contains_key(name) || self.disk.contains_key(name)
    }

    /// Returns whether `write`, to the file `name`, meets an edit or ends a command.
    pub(super) fn are_affected_by(&self, name: &str, write: &Write<Blob>, usage: &Usage) -> bool {
        if self.has(name) {
            return true;
        }
        if let Some(file) = usage.tls_files.get(name) {
            return self.commands.tls_files.contains_key(&file.runtime_name);
        }
        let Some((kind, commands)) = usage.lists.kind(name).zip(self.commands.lists.get(name)) else {
            return false;
        };
        write.keys(kind).is_none_or(|keys| !commands.select(|key| keys.names.contains(key)).by_key.is_empty())
    }

    /// Returns whether the node uses the edited TLS file `name`, which has `content`.
    fn uses(&self, name: &str, runtime_name: &str, content: &Blob) -> bool {
        match self.commands.tls_files.get(runtime_name) {
            Some(fingerprint) => *fingerprint == pem::fingerprint(content),
            None => self.loaded.get(name).is_some_and(|loaded| loaded.as_ref() == Some(content.digest())),
        }
    }
}

impl ConfigFile {
    /// Reports this node's edits, and keeps their contents for [`Self::content`].
    pub fn edits(&self) -> Result<Edits, ArchiveError> {
        let node = self.node_files([])?;
        let written = self.installed_document()?.files;
        let is_shared = |name: &String, tree: &FileTree| match tree.get(name) {
            Some(content) => self.loaded.files.contains_key(name) && content.len() <= MAX_TEXT,
            None => written.contains_key(name) || node.version.get(name).is_some_and(|old| is_pem(old)),
        };
        let edited = |old: &FileTree, new: &FileTree| {
            select(new, changed_names(old, new).iter().filter(|name| is_shared(name, new)))
        };

        let loaded = edited(&node.version, &node.loaded);
        let disk = edited(&node.loaded, &node.disk);
        self.reported.replace(loaded.values().chain(disk.values()).flatten().cloned().collect());
        Ok(Edits {
            version: self.status()?.installed,
            loaded: manifest(&node.loaded, loaded.keys()),
            disk: manifest(&node.disk, disk.keys()),
            commands: NodeCommands::default(),
            original: self.describe_original(),
        })
    }

    /// Takes version 0 from the older `peers`. `digest` is the accepted version, or empty if there is none.
    ///
    /// If this node has yet to install a version, and has a file that all `peers` have loaded as an edit of the accepted
    /// one, the file becomes an edit here too, and so is not overwritten.
    pub fn adopt_edits(&self, digest: &Digest, peers: &[Edits]) -> Result<(), ArchiveError> {
        let accepted = digest.hex().is_some().then_some(digest);
        self.adopt_original(accepted, peers)?;
        if accepted.is_none() || peers.is_empty() || self.install_record()?.is_some() {
            return Ok(());
        }

        let own = [self.archive.original()?, self.loaded.tree()];
        let mut bases = self.archive.document(digest)?.files;
        bases.retain(|name, _| {
            own.iter().any(|tree| {
                let content = tree.get(name).map(|content| content.digest().clone());
                peers.iter().all(|peer| peer.loaded.get(name) == Some(&content))
            })
        });
        if !bases.is_empty() {
            self.archive.amend_original(&bases)?;
        }
        self.adopted.replace(Some((digest.clone(), bases.into_keys().collect())));
        Ok(())
    }

    /// Returns the base from which `node` merges `document`. That is its version, except for the files of its version 0
    /// that are edits on other nodes, or that it has since edited to what `document` replaces, and for its
    /// edits that a later version has recorded.
    pub(super) fn base_for(&self, node: &NodeFiles, document: &Document) -> Result<FileTree, ArchiveError> {
        let versioned = self.installed_document()?.files;
        let mut bases = document.before.clone();
        bases.retain(|name, before| {
            let contents = document.edited.get(name).zip(node.version.get(name));
            let is_edit = contents.is_some_and(|(edited, own)| edited.contains(own.digest()));
            let is_current = node.loaded.get(name).map(Blob::digest) == before.as_ref();
            !versioned.contains_key(name) && (is_edit || is_current)
        });
        let mut base = self.archive.overlay(node.version.clone(), &bases)?;

        let installed = self.status()?.installed;
        for (name, edits) in &document.past_edits {
            if let Some(loaded) = node.loaded.get(name)
                && edits.iter().any(|edit| edit.base >= installed && edit.content == *loaded.digest())
            {
                base.insert(name.clone(), loaded.clone());
            }
        }
        Ok(base)
    }

    /// Returns `tree`, the version of all `nodes`, with the edits that are in force on every one of them.
    pub(super) fn with_common_edits(
        &self,
        tree: &FileTree,
        nodes: &[Edits],
    ) -> Result<FileTree, ArchiveError> {
        let Some((own, peers)) = nodes.split_first() else { return Ok(tree.clone()) };
        let usage = &self.loaded.usage;
        let is_common = |name: &str| peers.iter().all(|peer| peer.loaded.get(name) == own.loaded.get(name));
        let is_list = |name: &str| usage.lists.kind(name).is_some();
        let has_command = |name: &str| {
            usage.tls_files.get(name).is_some_and(|file| {
                nodes.iter().any(|node| node.commands.tls_files.contains_key(&file.runtime_name))
            })
        };

        let mut result = overlay(tree, &self.contents(&own.loaded, is_common)?);
        let mut lists = Vec::new();
        for node in nodes {
            let loaded = overlay(tree, &self.contents(&node.loaded, is_list)?);
            let disk = overlay(&loaded, &self.contents(&node.disk, is_list)?);
            lists.push((NodeFiles { version: tree.clone(), loaded, disk }, &node.commands.lists));
            for edited in [&node.loaded, &node.disk] {
                result = overlay(&result, &self.used_by_all(self.contents(edited, has_command)?, nodes));
            }
        }
        Ok(with_common_keys(&usage.lists, &result, &lists))
    }

    /// Returns the contents of some of a node's `edits`. The others stay on that node, because they may be its own keys.
    fn contents(
        &self,
        edits: &Manifest,
        is_needed: impl Fn(&str) -> bool,
    ) -> Result<Replacements, ArchiveError> {
        let needed = Vec::from_iter(edits.iter().filter(|(name, _)| is_needed(name)));
        let digests = needed.iter().filter_map(|(_, digest)| digest.as_ref());
        self.archive.require(digests.filter(|digest| self.content(digest).is_none()))?;
        let content = |digest: &Option<Digest>| self.content(digest.as_ref()?);
        Ok(needed.into_iter().map(|(name, digest)| (name.clone(), content(digest))).collect())
    }

    /// Returns those of the TLS files `edited` that all `nodes` use, with the keys of such certificates.
    fn used_by_all(&self, mut edited: Replacements, nodes: &[Edits]) -> Replacements {
        let tls_files = &self.loaded.usage.tls_files;
        let mut in_force = BTreeSet::new();
        for (name, content) in &edited {
            if let Some(file) = tls_files.get(name).filter(|file| file.role != TlsRole::Companion)
                && let Some(content) = content
                && nodes.iter().all(|node| node.uses(name, &file.runtime_name, content))
            {
                in_force.insert(&file.runtime_name);
            }
        }
        edited
            .retain(|name, _| tls_files.get(name).is_some_and(|file| in_force.contains(&file.runtime_name)));
        edited
    }
}
