//! Reads files as they are in a git revision.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

const SYMBOLIC_LINK: &str = "120000";
const MAX_LINKS: usize = 40;

struct Entry {
    is_link: bool,
    /// The ID of the contents, or `None` for a directory.
    blob: Option<String>,
}

pub(super) struct Revision {
    root: PathBuf,
    /// The entries by their absolute paths.
    entries: BTreeMap<PathBuf, Entry>,
}

fn git(directory: &Path, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = lb_core::process::program("git").arg("-C").arg(directory).args(arguments).output()?;
    let failure = || io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    output.status.success().then(|| output.stdout.clone()).ok_or_else(failure)
}

impl Revision {
    /// Lists the revision `name` of the repository that has `file`.
    pub(super) fn open(name: &str, file: &Path) -> io::Result<Self> {
        let file = file.canonicalize()?;
        let directory = file.parent().filter(|_| !file.is_dir()).unwrap_or(&file);
        let root = PathBuf::from(OsStr::from_bytes(
            git(directory, &["rev-parse", "--show-toplevel"])?.trim_ascii_end(),
        ));
        let listing = git(&root, &["ls-tree", "-rtz", "--end-of-options", name])?;
        let entry = |line: &[u8]| {
            let (fields, path) = line.split_at(line.iter().position(|byte| *byte == b'\t')?);
            let [mode, kind, id] = Vec::from_iter(str::from_utf8(fields).ok()?.split(' '))[..] else {
                return None;
            };
            let entry = Entry { is_link: mode == SYMBOLIC_LINK, blob: (kind == "blob").then(|| id.into()) };
            (kind != "commit").then(|| (root.join(OsStr::from_bytes(&path[1..])), entry))
        };
        let mut entries: BTreeMap<_, _> = listing.split(|byte| *byte == 0).filter_map(entry).collect();
        entries.insert(root.clone(), Entry { is_link: false, blob: None });
        Ok(Self { root, entries })
    }

    /// Follows symbolic links: the revision's within the repository, and the host's outside it.
    fn resolve(&self, path: &Path, links: &mut usize) -> Option<PathBuf> {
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
                *links = links.checked_sub(1)?;
                resolved = self.resolve(&resolved.parent()?.join(target), links)?;
            }
        }
        Some(resolved)
    }

    fn find(&self, path: &Path) -> Option<(&PathBuf, &Entry)> {
        self.entries.get_key_value(&self.resolve(path, &mut { MAX_LINKS })?)
    }

    fn contents(&self, entry: &Entry) -> io::Result<Vec<u8>> {
        git(&self.root, &["cat-file", "blob", entry.blob.as_ref().ok_or(io::ErrorKind::IsADirectory)?])
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.entries.keys()
    }

    // These return `None` for a path that the revision lacks.

    pub(super) fn read(&self, path: &Path) -> Option<io::Result<Vec<u8>>> {
        Some(self.contents(self.find(path)?.1))
    }

    pub(super) fn is_dir(&self, path: &Path) -> Option<bool> {
        Some(self.find(path)?.1.blob.is_none())
    }

    pub(super) fn list_dir(&self, path: &Path) -> Option<Vec<String>> {
        let (directory, _) = self.find(path)?;
        let children = self.entries.keys().filter(|path| path.parent() == Some(directory));
        children.map(|path| Some(path.file_name()?.to_string_lossy().into())).collect()
    }
}
