//! File operations that are safe to perform as root on paths that another user may influence.
//!
//! `Resolution` walks each path without following the symbolic links of other users.

use super::{MAX_SIZE, Operation};
use lb_wire::file::{Resolution, StagedFile, open};
use nix::fcntl::{AtFlags, OFlag};
use nix::sys::stat::fstatat;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::fchown;
use std::path::Path;

pub(super) fn execute(operation: Operation, path: &Path, content: &[u8]) -> io::Result<Vec<u8>> {
    let (directory, name) = Resolution::default().resolve(path)?;
    match operation {
        // Use `O_NONBLOCK`, because the path may be a FIFO and opening it would otherwise block the only
        // thread that serves file requests.
        Operation::Read => read(open(&directory, &name, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?.into()),
        Operation::Run | Operation::Open | Operation::Get | Operation::LookUp => {
            Err(io::ErrorKind::Unsupported.into())
        }
        Operation::Create | Operation::Replace => {
            write(operation, &directory, &name, content).map(|()| Vec::new())
        }
    }
}

pub(super) fn open_for_reading(path: &Path) -> io::Result<File> {
    let (directory, name) = Resolution::default().resolve(path)?;
    regular(open(&directory, &name, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?.into())
}

pub(super) fn regular(file: File) -> io::Result<File> {
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("not a regular file")) }
}

/// Reads a regular file of at most [`MAX_SIZE`] bytes.
pub(super) fn read(file: File) -> io::Result<Vec<u8>> {
    haproxy_cfg_parser::file::read_up_to(regular(file)?, MAX_SIZE)
}

fn write(operation: Operation, directory: &OwnedFd, name: &OsString, content: &[u8]) -> io::Result<()> {
    // Start the name with a dot. A `crt <directory>` setting skips such files, so it cannot load this
    // temporary file as a certificate.
    let temporary = format!(".lb-{:016x}.tmp", fastrand::u64(..));
    let name = Path::new(name);
    let staged = StagedFile::new(directory.as_fd(), name, Path::new(&temporary))?.write(content, |file| {
        if let Ok(previous) = fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
            // Give the new file the owner of the file that it replaces. Only root may do this, so ignore a
            // failure: the file then belongs to this process's user.
            let _ = fchown(file, Some(previous.st_uid), Some(previous.st_gid));
        }
        Ok(())
    })?;
    if operation == Operation::Create { staged.commit_new() } else { staged.commit() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::host::Need;
    use lb_harness::skip;
    use std::os::unix::fs::{lchown, symlink};

    #[test]
    fn follows_only_trusted_symbolic_links() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        std::fs::create_dir(path("real")).unwrap();
        symlink(path("real"), path("directory")).unwrap();
        symlink("directory/file", path("link")).unwrap();
        symlink("loop", path("loop")).unwrap();
        execute(Operation::Replace, &path("link"), b"text").unwrap();
        assert_eq!(execute(Operation::Read, &path("real/file"), b"").unwrap(), b"text");
        assert!(path("link").is_symlink());
        execute(Operation::Read, &path("loop"), b"").unwrap_err();
        // Only root can change the owner of a link.
        if skip::unless(&[Need::Root]) {
            lchown(path("directory"), Some(65_534), None).unwrap();
            execute(Operation::Read, &path("link"), b"").unwrap_err();
            execute(Operation::Replace, &path("link"), b"").unwrap_err();
        }
    }
}
