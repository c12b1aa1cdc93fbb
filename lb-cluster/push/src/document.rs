//! The description of a version that nodes store and exchange. No I/O.
//!
//! It names each content by its digest, and a node fetches those that it lacks. It lists only the files that some change
//! has written. For all others, each node uses its copy of version 0, which leaves per-node files alone.

use crate::change::Push;
use crate::merge::{CONFIG, FileTree, Lists, Write, changed_names};
use crate::messages::config::Digest;
use lb_proxy::change::deploy::is_file_name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The first line of an encoded [`Document`]. The versions of lb 0.7 and older lack it.
const MAGIC: &[u8] = b"lb-version-document\n";
/// Maximum number of [`Document::past_edits`] for one file.
const MAX_PAST_EDITS: usize = 16;

/// The digests of files, by name. `None` means that the file does not exist.
pub(crate) type Manifest = BTreeMap<String, Option<Digest>>;

pub(crate) fn manifest<'a>(tree: &FileTree, names: impl IntoIterator<Item = &'a String>) -> Manifest {
    names
        .into_iter()
        .map(|name| (name.clone(), tree.get(name).map(|content| content.digest().clone())))
        .collect()
}

/// Stored as JSON, so rename no field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Document {
    /// A random name for this cluster or single node, under which a checkout records its last push. `None` in a version of
    /// lb 0.7 or older, which also has only `files` and `head`.
    pub(crate) site: Option<String>,
    pub(crate) files: Manifest,
    /// The version that this one replaces.
    pub(crate) before: Manifest,
    pub(crate) head: Push<Manifest>,
    pub(crate) head_before: Push<Manifest>,
    pub(crate) unrecorded: Push<Manifest>,
    /// The sent files that the checkout has copied from a node. They are the base of its next push.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) copied: Manifest,
    /// Those of `files` that are lists, or were when they were last in use.
    pub(crate) lists: Lists,
    pub(crate) written: BTreeMap<String, Write<Digest>>,
    /// The files that a store names. It wins their conflicts on every node.
    pub(crate) stored: BTreeSet<String>,
    /// The files in which `--force` has won a conflict with another version. Each node keeps a copy of them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) overwritten: BTreeSet<String>,
    /// For each file that no earlier version lists, the edited contents that nodes have loaded. A node that was set up with
    /// such a content has it in its version 0, but must keep it like the others.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) edited: BTreeMap<String, BTreeSet<Digest>>,
    /// The files that the change has found on the disk of its sender, whose edits it includes or replaces.
    pub(crate) read: Manifest,
    /// Whether a failed trial takes those edits off that disk. The next reload would otherwise load them.
    pub(crate) withdraws_edits: bool,
    /// The document of version 0, if the history begins with this version.
    pub(crate) original: Option<Digest>,
    pub(crate) recorded: Option<Recorded>,
    /// The last edits of each file that this or an earlier version has recorded. A node that was down meanwhile must not
    /// keep one as its own, because later versions may have replaced it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) past_edits: BTreeMap<String, Vec<PastEdit>>,
}

/// A content that has become a version because it was in force on all running nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PastEdit {
    /// The version that the nodes had.
    pub(crate) base: u64,
    pub(crate) content: Digest,
}

/// A version that has recorded the nodes' edits just before another one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recorded {
    /// The version that the nodes had.
    pub(crate) base: u64,
    pub(crate) number: u64,
    pub(crate) digest: Digest,
}

impl Document {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [MAGIC, &serde_json::to_vec(self).unwrap_or_default()].concat()
    }

    pub(crate) fn is_encoded(bytes: &[u8]) -> bool {
        bytes.starts_with(MAGIC)
    }

    /// Returns `None` if `bytes` are malformed, or have a name that could leave the directory.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let document: Self = serde_json::from_slice(bytes.strip_prefix(MAGIC)?).ok()?;
        let is_site_valid =
            document.site.iter().all(|site| site.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let is_valid = is_site_valid && document.names().all(|name| name == CONFIG || is_file_name(name));
        is_valid.then_some(document)
    }

    fn manifests(&self) -> [&Manifest; 7] {
        [
            &self.files,
            &self.before,
            &self.head.files,
            &self.head_before.files,
            &self.unrecorded.files,
            &self.copied,
            &self.read,
        ]
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        let listed = self.manifests().into_iter().flat_map(Manifest::keys);
        listed.chain(self.written.keys()).chain(&self.stored).chain(&self.overwritten)
    }

    /// Returns the digests of the contents that the document names.
    pub(crate) fn contents(&self) -> BTreeSet<&Digest> {
        let mut digests: BTreeSet<&Digest> =
            self.manifests().into_iter().flat_map(Manifest::values).flatten().collect();
        for write in self.written.values() {
            if let Write::Difference { from, to } = write {
                digests.extend(from.iter().chain(to));
            }
        }
        digests
    }

    /// Returns the [`Self::past_edits`] of the next version, before which the nodes have `edited` the files `accepted` of
    /// this one, which has the number `base`.
    pub(crate) fn past_edits_with(
        &self,
        base: u64,
        accepted: &FileTree,
        edited: &FileTree,
    ) -> BTreeMap<String, Vec<PastEdit>> {
        let mut past_edits = self.past_edits.clone();
        for name in changed_names(accepted, edited) {
            let Some(content) = edited.get(&name) else { continue };
            let edits = past_edits.entry(name).or_default();
            edits.insert(0, PastEdit { base, content: content.digest().clone() });
            edits.truncate(MAX_PAST_EDITS);
        }
        past_edits
    }

    /// Returns the digests of the documents that join the history together with this one.
    pub(crate) fn companions(&self) -> impl Iterator<Item = &Digest> {
        self.original.iter().chain(self.recorded.as_ref().map(|recorded| &recorded.digest))
    }
}
