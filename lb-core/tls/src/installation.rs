//! Detects updates of the files that the TLS library loads only once: its shared objects, `openssl.cnf` and the crypto
//! policy. HAProxy's reload applies such updates, so lb's reload starts a new worker after one.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Limits the search through `.include` lines.
const MAX_FILES: usize = 256;

/// A file's inode, size and modification time, if it exists.
type Stamp = Option<(u64, u64, i64, i64)>;

static AT_STARTUP: OnceLock<BTreeMap<PathBuf, Stamp>> = OnceLock::new();

/// Records the state of the configuration files, and of the library's shared `objects`.
pub fn record(objects: impl Iterator<Item = PathBuf>) {
    AT_STARTUP.get_or_init(|| {
        let mut files: BTreeMap<PathBuf, Stamp> = objects.map(|path| (path.clone(), stamp(&path))).collect();
        let mut pending = vec![PathBuf::from(crate::policy::POLICY_FILE)];
        pending.extend(configuration_file());
        while let Some(path) = pending.pop().filter(|_| files.len() < MAX_FILES) {
            if let Ok(path) = std::path::absolute(path)
                && files.insert(path.clone(), stamp(&path)).is_none()
            {
                pending.extend(included_by(&path));
            }
        }
        files
    });
}

/// Returns a file that has changed since [`record`].
pub fn changed_file() -> Option<&'static Path> {
    AT_STARTUP.get()?.iter().find(|(path, old)| stamp(path) != **old).map(|(path, _)| path.as_path())
}

fn stamp(path: &Path) -> Stamp {
    // `OPENSSL_CONF=/dev/null` is common, and the time of a device means nothing.
    let file = fs::metadata(path).ok().filter(|file| file.is_file() || file.is_dir())?;
    Some((file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}

fn configuration_file() -> Option<PathBuf> {
    // The library reports `OPENSSLDIR: "/usr/lib/ssl"`.
    let directory = openssl::version::dir().split('"').nth(1)?;
    Some(
        std::env::var_os("OPENSSL_CONF")
            .map_or_else(|| Path::new(directory).join("openssl.cnf"), PathBuf::from),
    )
}

/// Returns the entries of a directory, or the targets of a file's `.include` lines.
fn included_by(path: &Path) -> Vec<PathBuf> {
    if !path.is_file() {
        return fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    }
    let base = PathBuf::from(std::env::var_os("OPENSSL_CONF_INCLUDE").unwrap_or_default());
    let bytes = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let targets =
        text.lines().filter_map(|line| line.trim_start().strip_prefix(".include")?.split('#').next());
    targets.map(|target| base.join(target.trim_matches([' ', '\t', '=', '"']))).collect()
}
