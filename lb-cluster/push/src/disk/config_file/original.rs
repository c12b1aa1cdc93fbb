//! Makes the nodes agree on version 0.
//!
//! Each node saves the files of its first start, so a node that is added later has others than the cluster began with. It
//! therefore takes version 0 from an older node, for each file that they share. That changes only what counts as an edit.

use super::{ConfigFile, Edits};
use crate::MAX_TEXT;
use crate::disk::archive::ArchiveError;
use crate::document::Manifest;
use crate::messages::config::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

/// A node's version 0. Nodes exchange it with postcard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Original {
    /// The time of the node's first start, since the Unix epoch.
    saved: Duration,
    files: BTreeMap<String, Digest>,
}

impl ConfigFile {
    pub(super) fn describe_original(&self) -> Option<Original> {
        let saved = self.archive.original_time()?.duration_since(UNIX_EPOCH).ok()?;
        let tree = self.archive.original().ok()?;
        let files = tree.iter().filter(|(_, content)| content.len() <= MAX_TEXT);
        let files = files.map(|(name, content)| (name.clone(), content.digest().clone())).collect();
        Some(Original { saved, files })
    }

    /// Takes version 0 from the older ones of `peers`, and returns this node's edits after that. `accepted` is the document
    /// of the accepted version.
    pub(super) fn adopt_original(
        &self,
        accepted: Option<&Digest>,
        peers: &[Edits],
    ) -> Result<Edits, ArchiveError> {
        let own = self.edits()?;
        let versioned = self.installed_document()?.files;
        let mut bases = own.inherited_bases(peers, &versioned);
        // After a failed trial, this node's own version 0 would be the base of those files again.
        if self.install_record()?.is_some_and(|record| Some(&record.digest) != accepted) {
            bases.retain(|name, _| !versioned.contains_key(name));
        }
        if bases.is_empty() {
            return Ok(own);
        }
        self.archive.amend_original(&bases)?;
        self.edits()
    }
}

impl Edits {
    /// Returns these edits as they are once their node has taken version 0 from the older ones of `nodes`. `versioned` are
    /// the files that its version lists.
    pub(super) fn rebased(&self, nodes: &[Self], versioned: &Manifest) -> Self {
        let mut rebased = self.clone();
        let mut bases = self.inherited_bases(nodes, versioned);
        bases.retain(|name, _| !versioned.contains_key(name));
        for (name, base) in bases {
            let loaded = self.loaded_digest(&name).cloned();
            if loaded == base {
                rebased.loaded.remove(&name);
            } else {
                rebased.loaded.insert(name, loaded);
            }
        }
        rebased
    }

    /// Returns the files of this node's version 0 that the oldest of `nodes` which shares them has with another content.
    /// All nodes share the `versioned` files.
    fn inherited_bases(&self, nodes: &[Self], versioned: &Manifest) -> Manifest {
        let Some(original) = &self.original else { return Manifest::new() };
        let saved = |node: &Self| node.original.as_ref().map(|other| other.saved);
        let mut older = Vec::from_iter(nodes);
        older.retain(|node| saved(node).is_some_and(|time| time < original.saved));
        older.sort_by_key(|node| saved(node));

        let mut bases = Manifest::new();
        for name in original.files.keys().chain(self.loaded.keys()).chain(versioned.keys()) {
            let source = older.iter().find(|node| versioned.contains_key(name) || self.shares(name, node));
            if let Some(source) = source
                && source.original_digest(name) != self.original_digest(name)
            {
                bases.insert(name.clone(), source.original_digest(name).cloned());
            }
        }
        bases
    }

    /// Returns whether both nodes have had the same content in the file `name`. Otherwise it may be a per-node file.
    fn shares(&self, name: &str, other: &Self) -> bool {
        let contents = [self.original_digest(name), self.loaded_digest(name)];
        contents.contains(&other.original_digest(name))
            || (self.version == other.version && contents.contains(&other.loaded_digest(name)))
    }

    fn original_digest(&self, name: &str) -> Option<&Digest> {
        self.original.as_ref()?.files.get(name)
    }

    /// Returns the loaded content of a file that the node's version does not list.
    fn loaded_digest(&self, name: &str) -> Option<&Digest> {
        match self.loaded.get(name) {
            Some(edited) => edited.as_ref(),
            None => self.original_digest(name),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn file(content: &str) -> Manifest {
        Manifest::from([("file".to_owned(), Some(Digest::of(content.as_bytes())))])
    }

    fn node(saved: u64, original: &str, loaded: &str) -> Edits {
        let files = BTreeMap::from([("file".to_owned(), Digest::of(original.as_bytes()))]);
        Edits {
            loaded: if loaded == original { Manifest::new() } else { file(loaded) },
            original: Some(Original { saved: Duration::from_secs(saved), files }),
            ..Edits::default()
        }
    }

    #[test]
    fn a_newer_node_takes_the_base_of_a_shared_file() {
        let unlisted = Manifest::new();
        let edited = [node(1, "a", "b"), node(2, "b", "b")];
        assert_eq!(edited[0].rebased(&edited, &unlisted).loaded, file("b"));
        assert_eq!(edited[1].rebased(&edited, &unlisted).loaded, file("b"));

        let reverted = [node(1, "a", "a"), node(2, "b", "a")];
        assert!(reverted.iter().all(|node| node.rebased(&reverted, &unlisted).loaded.is_empty()));
    }

    #[test]
    fn a_per_node_file_keeps_its_base_until_a_version_lists_it() {
        let nodes = [node(1, "a", "a"), node(2, "own", "own")];
        assert!(nodes[1].inherited_bases(&nodes, &Manifest::new()).is_empty());
        assert_eq!(nodes[1].inherited_bases(&nodes, &file("pushed")), file("a"));
    }

    #[test]
    fn edits_are_exchanged_with_a_release_that_reports_no_version_0() {
        type Earlier = (u64, Manifest, Manifest, super::super::NodeCommands);
        let encoded = postcard::to_allocvec(&node(1, "a", "b")).unwrap();
        assert!(Edits::decode(&encoded).unwrap().original.is_some());

        let earlier: Earlier = postcard::from_bytes(&encoded).unwrap();
        let decoded = Edits::decode(&postcard::to_allocvec(&earlier).unwrap()).unwrap();
        assert!(decoded.original.is_none());
        assert_eq!(decoded.loaded, file("b"));
        assert!(Edits::decode(&[]).is_none());
    }
}
