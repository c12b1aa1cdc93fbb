//! What a node reads from its machine besides the configuration: the network, and lb's own files.

use super::network::Network;
use super::{discovery, kept};
use nix::unistd::geteuid;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

const MAX_FILE_SIZE: u64 = 4 << 20;
/// The mode bits that let the group or other users write to a file.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// Returns this machine's interfaces, addresses and routes as JSON.
pub(crate) fn network() -> io::Result<Vec<u8>> {
    serde_json::to_vec(&Network::read()).map_err(io::Error::from)
}

/// Reads the stored copy of the `cluster` section of the configuration `file`.
pub(crate) fn kept_section(file: &Path) -> io::Result<Vec<u8>> {
    // The owner of the configuration controls the privileged process anyway.
    let owner = file.metadata().ok().map(|config| config.uid());
    read_private(&kept::path(file), owner)
}

/// Reads the addresses and interfaces that the node has stored.
pub(crate) fn discovered(data_dir: &Path) -> io::Result<Vec<u8>> {
    read_private(&discovery::path(data_dir), None)
}

/// Reads a file that only root, this process's user or `owner` can have written.
pub(crate) fn read_private(path: &Path, owner: Option<u32>) -> io::Result<Vec<u8>> {
    if path.symlink_metadata().is_err() {
        return Err(io::ErrorKind::NotFound.into());
    }
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    let status = file.metadata()?;
    let uid = status.uid();
    let has_trusted_owner = uid == 0 || uid == geteuid().as_raw() || Some(uid) == owner;
    if !status.is_file() || !has_trusted_owner || status.mode() & WRITABLE_BY_OTHERS != 0 {
        return Err(io::Error::other("another user can write to it"));
    }

    haproxy_cfg_parser::file::read_up_to(file, MAX_FILE_SIZE)
}
