//! Reads files as they are in a git revision.

use haproxy_cfg_parser::raw;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

/// The file mode with which git marks a symbolic link.
const SYMBOLIC_LINK: &str = "120000";
const MAX_LINKS: usize = 40;

struct Entry {
    is_link: bool,
    /// The ID of the contents, or `None` for a directory.
    blob: Option<String>,
}

/// The file tree of one commit.
pub(super) struct Revision {
    root: PathBuf,
    /// The entries by their absolute paths.
    entries: BTreeMap<PathBuf, Entry>,
}

fn git(directory: &Path, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = lb_wire::process::program("git").arg("-C").arg(directory).args(arguments).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(output.stdout)
}

/// Parses a line of `git ls-tree`: `MODE TYPE ID`, a tab and the path. Returns `None` for a submodule.
fn parse_entry(line: &[u8]) -> Option<(&OsStr, Entry)> {
    let tab = line.iter().position(|byte| *byte == b'\t')?;
    let fields: Vec<&str> = str::from_utf8(&line[..tab]).ok()?.split(' ').collect();
    let [mode, kind, id] = fields[..] else { return None };
    let blob = match kind {
        "commit" => return None,
        "blob" => Some(id.to_owned()),
        _ => None,
    };
    Some((OsStr::from_bytes(&line[tab + 1..]), Entry { is_link: mode == SYMBOLIC_LINK, blob }))
}

impl Revision {
    /// Lists the revision `name` of the repository that has `file`.
    pub(super) fn open(name: &str, file: &Path) -> io::Result<Self> {
        let file = file.canonicalize()?;
        let directory = if file.is_dir() { &file } else { file.parent().unwrap_or(&file) };
        let top_level = git(directory, &["rev-parse", "--show-toplevel"])?;
        let root = PathBuf::from(OsStr::from_bytes(top_level.trim_ascii_end()));

        let listing = git(&root, &["ls-tree", "-rtz", "--end-of-options", name])?;
        let mut entries = BTreeMap::new();
        for (path, entry) in listing.split(|byte| *byte == 0).filter_map(parse_entry) {
            entries.insert(root.join(path), entry);
        }
        entries.insert(root.clone(), Entry { is_link: false, blob: None });
        Ok(Self { root, entries })
    }

    /// Follows symbolic links: the revision's within the repository, and the host's outside it.
    fn resolve(&self, path: &Path, links_left: &mut usize) -> Option<PathBuf> {
        let mut resolved = PathBuf::new();
        for component in std::path::absolute(path).ok()?.components() {
            if component == Component::ParentDir {
                resolved.pop();
                continue;
            }

            resolved.push(component);
            let target = match self.entries.get(&resolved) {
                Some(entry) if entry.is_link => Some(OsStr::from_bytes(&self.contents(entry).ok()?).into()),
                Some(_) => None,
                None => resolved.read_link().ok(),
            };
            if let Some(target) = target {
                *links_left = links_left.checked_sub(1)?;
                resolved = self.resolve(&resolved.parent()?.join(target), links_left)?;
            }
        }
        Some(resolved)
    }

    fn find(&self, path: &Path) -> Option<(&PathBuf, &Entry)> {
        let mut links_left = MAX_LINKS;
        let resolved = self.resolve(path, &mut links_left)?;
        self.entries.get_key_value(&resolved)
    }

    fn contents(&self, entry: &Entry) -> io::Result<Vec<u8>> {
        let blob = entry.blob.as_ref().ok_or(io::ErrorKind::IsADirectory)?;
        git(&self.root, &["cat-file", "blob", blob])
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.entries.keys()
    }

    // These return `None` for a path that the revision lacks.

    pub(super) fn read(&self, path: &Path) -> Option<io::Result<Vec<u8>>> {
        let (_, entry) = self.find(path)?;
        Some(self.contents(entry))
    }

    pub(super) fn is_dir(&self, path: &Path) -> Option<bool> {
        let (_, entry) = self.find(path)?;
        Some(entry.blob.is_none())
    }

    pub(super) fn list_dir(&self, path: &Path) -> Option<Vec<String>> {
        let (directory, _) = self.find(path)?;
        let children = self.entries.keys().filter(|path| path.parent() == Some(directory));
        children.map(|path| Some(raw::os_text(path.file_name()?))).collect()
    }
}
