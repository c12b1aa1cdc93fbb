//! Reads the history that lb 0.7 and older have stored.
//!
//! A version was a [`Bundle`] of the configuration and all files that had ever been pushed or stored. Its pseudo-file
//! [`ORIGINS`] recorded how those differed from the operator's checkout, which yields the last push.

use super::archive::{Archive, list};
use super::tree::read;
use crate::change::Push;
use crate::document::Document;
use crate::merge::{Blob, CONFIG, FileTree, Replacements, overlay};
use haproxy_cfg_parser::raw;
use lb_proxy::change::deploy::{Bundle, Files};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

/// The directories of the archive that have bundles, named after their digests.
pub(super) const BUNDLE_DIRECTORIES: [&str; 3] = ["installed", "stored", "rolled-back"];
const ORIGINS: &str = "general/lb-origins";
/// The bundle in the archive with the content that each file had just before it was first pushed.
const ORIGINALS_FILE: &str = "originals";
/// The file in the data directory with the lists, CA files and CRLs that were never pushed, as they were first loaded.
const BASES_FILE: &str = "config.bases";

/// How a file differs from the operator's copy.
#[derive(Deserialize)]
enum ForeignChange {
    /// The operator has no copy.
    Upload,
    /// The hash of the operator's copy.
    Replaced(u64),
    Lines(Lines),
    Reordered(Lines),
}

#[derive(Deserialize)]
struct Origin {
    /// The hash of the content to which `change` applies. Releases up to 0.4 stored files without updating the rest.
    content_hash: u64,
    change: ForeignChange,
}

/// The lines that others have added to a list, and removed from it.
#[derive(Deserialize)]
struct Lines {
    added: Vec<Vec<u8>>,
    removed: Vec<Vec<u8>>,
}

impl Lines {
    /// Returns `list` without these changes. A line that had another value returns to its place.
    fn undo(&self, list: &[u8]) -> Vec<u8> {
        let [added, removed] = [&self.added, &self.removed]
            .map(|lines| Vec::from_iter(lines.iter().map(|line| decode_line(line))));
        let added: HashSet<&[u8]> = added.iter().map(Vec::as_slice).collect();
        let mut by_key: HashMap<&[u8], Vec<&[u8]>> = HashMap::new();
        for line in &removed {
            by_key.entry(first_word(line)).or_default().push(line);
        }

        let text = raw::list::decode_bytes(list).unwrap_or_else(|_| list.to_vec());
        let mut lines = Vec::new();
        for line in text.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end) {
            if added.contains(line.trim_ascii()) {
                lines.extend(by_key.remove(first_word(line.trim_ascii())).unwrap_or_default());
            } else {
                lines.push(line);
            }
        }
        lines.extend(removed.iter().map(Vec::as_slice).filter(|line| by_key.contains_key(first_word(line))));
        lines.into_iter().flat_map(|line| [line, b"\n"]).collect::<Vec<_>>().concat()
    }
}

fn first_word(line: &[u8]) -> &[u8] {
    line.split(u8::is_ascii_whitespace).next().unwrap_or(line)
}

/// Releases up to 0.6 have split files at LF without decoding them. That cuts UTF-16, so only its ASCII is recovered.
fn decode_line(stored: &[u8]) -> Vec<u8> {
    let mut line = stored.to_vec();
    if line.contains(&0) {
        line.retain(|byte| !matches!(byte, 0 | 0xfe | 0xff));
    }
    raw::list::decode_bytes(&line).unwrap_or(line).trim_ascii().to_vec()
}

fn replacements(files: Files) -> Replacements {
    files
        .into_iter()
        .filter(|(name, _)| name != ORIGINS)
        .map(|(name, content)| (name, content.map(Blob::from)))
        .collect()
}

/// Converts a bundle, and adds its contents to `archive`.
pub(super) fn document(archive: &Archive, encoded: &[u8]) -> Result<Document, String> {
    let Bundle { config, mut files } = Bundle::decode(encoded)?;
    let origins = files.get(ORIGINS).cloned().flatten().unwrap_or_default();
    let origins: BTreeMap<String, Origin> = postcard::from_bytes(&origins).unwrap_or_default();
    files.insert(CONFIG.to_owned(), Some(config));
    let files = replacements(files);
    let tree = overlay(&FileTree::new(), &files);

    let mut copies = Replacements::new();
    for (name, origin) in origins {
        let Some(content) = tree.get(&name).filter(|content| xxh3_64(content) == origin.content_hash) else {
            continue;
        };
        let copy = match origin.change {
            ForeignChange::Upload => None,
            ForeignChange::Replaced(hash) => find_earlier(archive, &name, hash),
            ForeignChange::Lines(lines) | ForeignChange::Reordered(lines) => Some(lines.undo(content).into()),
        };
        copies.insert(name, copy);
    }

    // No checkout has a record of such a push, so it counts as version 0.
    let head = Push {
        files: archive.add_files(&overlay(&tree, &copies), files.keys())?,
        is_sent: true,
        ..Push::default()
    };
    Ok(Document {
        files: archive.add_files(&tree, files.keys())?,
        unrecorded: head.clone(),
        head,
        ..Document::default()
    })
}

/// Searches the archive for a content of the file `name` that has `hash`.
fn find_earlier(archive: &Archive, name: &str, hash: u64) -> Option<Blob> {
    let bundles = BUNDLE_DIRECTORIES.iter().flat_map(|directory| list(&archive.directory.join(directory)));
    let paths = std::iter::once(archive.directory.join(ORIGINALS_FILE)).chain(bundles.map(|(_, path)| path));
    let mut contents =
        paths.filter_map(|path| Bundle::decode(&read(&path).ok()?).ok()?.files.remove(name)?);
    contents.find(|content| xxh3_64(content) == hash).map(Blob::from)
}

/// Returns version 0 of a node that has loaded the files `loaded`. `installed` is its version, if it has one.
pub(super) fn original(
    archive: &Archive,
    data_dir: &Path,
    loaded: &FileTree,
    installed: Option<&Document>,
) -> FileTree {
    let mut tree = loaded.clone();
    tree.retain(|name, _| {
        name == CONFIG || installed.is_none_or(|version| !version.files.contains_key(name))
    });

    let bases: Files = postcard::from_bytes(&std::fs::read(data_dir.join(BASES_FILE)).unwrap_or_default())
        .unwrap_or_default();
    let originals = Bundle::decode(&read(&archive.directory.join(ORIGINALS_FILE)).unwrap_or_default())
        .unwrap_or_default();
    overlay(&overlay(&tree, &replacements(bases)), &replacements(originals.files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undoing_foreign_lines_yields_the_operators_copy() {
        let lines = |all: &[&[u8]]| all.iter().map(|line| line.to_vec()).collect();
        let foreign =
            Lines { added: lines(&[b"a 2", b"\0n\0e\0w\0\r\0"]), removed: lines(&[b"gone 1", b"a 1"]) };
        assert_eq!(foreign.undo(b"a 2\r\nb 1\r\nnew\r\n"), b"a 1\nb 1\ngone 1\n");
    }
}
