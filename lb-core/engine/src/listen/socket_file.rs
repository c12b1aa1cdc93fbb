//! Creates the files of Unix sockets, and updates or restores them in a reload.

use super::bind::{BindError, Failure, listen, socket_type};
use super::reload;
use haproxy_cfg_parser::model::Address;
use lb_proxy::compile::{BindSpec, Plan};
use lb_wire::net::with_unix_address;
use nix::errno::Errno;
use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat};
use nix::unistd::{Group, User};
use socket2::{Domain, SockAddr, Socket, Type};
use std::os::unix::fs::{FileTypeExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Length of the longest path whose temporary name always fits into a socket's address. A worker identifies the
/// replacement of a lost socket by that address.
const MAX_REPLACEABLE_PATH: usize = 95;

/// The socket files of a reload in progress. Dropping this value restores them to their state before the reload.
///
/// Use this type in the process that reads the configuration. A worker may lack the privileges, or be in a `chroot`.
#[derive(Debug)]
#[must_use]
pub struct SocketFiles(Vec<Change>);

#[derive(Debug)]
struct Change {
    path: PathBuf,
    /// A hard link to the file from before the reload.
    backup: TempPath,
    existed_before: bool,
    /// The permissions before the reload, if the running configuration listens on the file.
    before: Option<Permissions>,
    after: Permissions,
}

impl SocketFiles {
    /// Saves the files that binding `plan` may replace. `known` is the result of [`super::addresses`] for the running
    /// configuration. Until the reload ends, a file admits only the users that both configurations admit.
    ///
    /// # Errors
    /// Fails if a file could not be created with its configured permissions.
    pub fn prepare(known: &[String], plan: &Plan) -> Result<Self, Vec<BindError>> {
        let mut files = Self(Vec::new());
        // Of several lines with one path, the last one owns the file.
        for spec in plan.binds.iter().rev() {
            if let Some(path) = path(spec).filter(|path| files.0.iter().all(|change| change.path != *path)) {
                files.add(known, spec, path).map_err(|failure| vec![BindError::new(spec, failure)])?;
            }
        }
        Ok(files)
    }

    fn add(&mut self, known: &[String], spec: &BindSpec, path: &Path) -> Result<(), Failure> {
        let after = dry_run(spec, path)?;
        let backup = TempPath::beside(path, "bak");
        // On a file system without hard links, the reload proceeds without a backup.
        let existed_before = fs::hard_link(path, &backup.0).is_ok() || fs::symlink_metadata(path).is_ok();
        let before = if reload::has_address(known, spec) { Permissions::read(path).ok() } else { None };
        self.0.push(Change { path: path.to_owned(), backup, existed_before, before, after });
        if let Some(before) = before {
            before.restricted_to(after).apply(path)?;
        }
        Ok(())
    }

    /// Gives the files their new permissions, once the new configuration serves.
    pub fn commit(mut self) {
        for change in self.0.drain(..) {
            change.after.apply_or_warn(&change.path);
        }
    }
}

impl Drop for SocketFiles {
    fn drop(&mut self) {
        for Change { path, backup, existed_before, before, .. } in &self.0 {
            // There is nothing to restore if no backup was made, or if the reload never created the file.
            let _ = if *existed_before { fs::rename(&backup.0, path) } else { fs::remove_file(path) };
            if let Some(before) = before {
                before.apply_or_warn(path);
            }
        }
    }
}

/// Returns the path of the socket file, if `spec` has one.
pub(super) fn path(spec: &BindSpec) -> Option<&Path> {
    match &spec.address {
        Address::Unix(path) => Some(path.as_path()),
        _ => None,
    }
}

/// Returns whether `spec` has a path that leads to no open socket.
pub(super) fn is_lost(spec: &BindSpec) -> bool {
    // Connecting with the wrong type fails with `EPROTOTYPE` if the socket is open, and starts no session.
    let probe = |path: &Path| {
        let socket = Socket::new(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)?;
        socket.connect(&SockAddr::unix(path)?)
    };
    let replaceable = path(spec).filter(|path| path.as_os_str().len() <= MAX_REPLACEABLE_PATH);
    let error = replaceable.and_then(|path| probe(path).err());
    error.is_some_and(|error| {
        matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
    })
}

/// Binds to a temporary path and renames it into place, so that clients never find the socket missing.
pub(super) fn bind(spec: &BindSpec, path: &Path) -> Result<Socket, Failure> {
    let (socket, file, _) = create(spec, path)?;
    let socket = listen(spec, socket)?;
    fs::rename(&file.0, path).map_err(|error| ("cannot switch final and temporary UNIX sockets", error))?;
    Ok(socket)
}

/// Checks that the file can be created, and returns the permissions that it would get.
pub(super) fn dry_run(spec: &BindSpec, path: &Path) -> Result<Permissions, Failure> {
    create(spec, path).map(|(.., permissions)| permissions)
}

fn create(spec: &BindSpec, path: &Path) -> Result<(Socket, TempPath, Permissions), Failure> {
    let file = TempPath::beside(path, "tmp");
    // A stats socket may have a longer path, such as that of a node's data directory, because `lb ctl` can reach it.
    if spec.listener.level.is_none() {
        SockAddr::unix(&file.0).map_err(|error| ("socket path too long", error))?;
    }
    let socket = Socket::new(Domain::UNIX, socket_type(spec), None)
        .map_err(|error| ("cannot create receiving socket", error))?;
    with_unix_address(&file.0, |address| socket.bind(address))
        .map_err(|error| ("cannot bind UNIX socket", error))?;
    let permissions = Permissions::read(&file.0)
        .and_then(|defaults| defaults.configured(spec))
        .map_err(ownership_failure)?;
    permissions.apply(&file.0)?;
    Ok((socket, file, permissions))
}

fn ownership_failure(error: io::Error) -> Failure {
    ("cannot change UNIX socket ownership", error)
}

/// The owner and mode of a socket file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Permissions {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Permissions {
    fn read(path: &Path) -> io::Result<Self> {
        let file = fs::symlink_metadata(path)?;
        if !file.file_type().is_socket() {
            return Err(Errno::ENOTSOCK.into());
        }
        Ok(Self { uid: file.uid(), gid: file.gid(), mode: file.mode() & 0o7777 })
    }

    /// Overrides these defaults with the options of `spec`.
    fn configured(self, spec: &BindSpec) -> io::Result<Self> {
        let options = &spec.options;
        let uid = match &options.user {
            Some(name) => User::from_name(name)?.map(|user| user.uid.as_raw()),
            None => options.uid,
        };
        let gid = match &options.group {
            Some(name) => Group::from_name(name)?.map(|group| group.gid.as_raw()),
            None => options.gid,
        };
        Ok(Self {
            uid: uid.unwrap_or(self.uid),
            gid: gid.unwrap_or(self.gid),
            mode: options.mode.unwrap_or(self.mode),
        })
    }

    /// Removes the permissions that `other` does not grant to the same users.
    fn restricted_to(self, other: Self) -> Self {
        // If the owner or the group differs, `other` grants those users only the permissions for everyone.
        let everyone = other.mode & 0o007;
        let owner = if self.uid == other.uid { other.mode & 0o700 } else { everyone << 6 };
        let group = if self.gid == other.gid { other.mode & 0o070 } else { everyone << 3 };
        Self { mode: self.mode & (owner | group | everyone), ..self }
    }

    pub(super) fn apply(self, path: &Path) -> Result<(), Failure> {
        let current = Self::read(path).map_err(ownership_failure)?;
        if (current.uid, current.gid) != (self.uid, self.gid) {
            lchown(path, Some(self.uid), Some(self.gid)).map_err(ownership_failure)?;
        }
        if current.mode == self.mode {
            return Ok(());
        }

        let chmod = |flags| fchmodat(AT_FDCWD, path, Mode::from_bits_truncate(self.mode), flags);
        let changed = match chmod(FchmodatFlags::NoFollowSymlink) {
            // The flag requires a recent C library, and `/proc`.
            Err(Errno::EOPNOTSUPP) if Self::read(path).is_ok() => chmod(FchmodatFlags::FollowSymlink),
            changed => changed,
        };
        changed.map_err(|error| ownership_failure(error.into()))
    }

    fn apply_or_warn(self, path: &Path) {
        if let Err((action, error)) = self.apply(path) {
            lb_wire::process::report(
                lb_wire::process::Severity::Warning,
                &format!("{action} ({error}) [{}].", path.display()),
            );
        }
    }
}

/// A path whose file is removed when the value is dropped.
#[derive(Debug)]
struct TempPath(PathBuf);

impl TempPath {
    fn beside(path: &Path, extension: &str) -> Self {
        let mut path = path.to_owned();
        path.as_mut_os_string().push(format!(".{}.{extension}", std::process::id()));
        // The file exists only if an earlier process with this PID left it behind.
        let _ = fs::remove_file(&path);
        Self(path)
    }
}

impl Drop for TempPath {
    fn drop(&mut self) {
        // The file may already have been renamed into place.
        let _ = fs::remove_file(&self.0);
    }
}
