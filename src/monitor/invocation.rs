//! How lb was started, recorded before the configuration changes the process, so that the master can start it
//! again in the same way.

use crate::load::MASTER_ID_VARIABLE;
use crate::load::limits;
use crate::load::limits::FdLimit;
use crate::sys;
use crate::sys::{FileId, file_id};
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The first argument of a process that a master has started, followed by the descriptor of its channel. A version
/// that lacks it exits with a usage error.
pub(crate) const SUCCESSOR_FLAG: &str = "--successor=";

pub(crate) struct Invocation {
    /// The path of the binary. Symbolic links are not resolved, because an upgrade may redirect them.
    pub(super) program: PathBuf,
    /// The file that `program` named at the start.
    pub(crate) binary: Option<FileId>,
    environment: Vec<(OsString, OsString)>,
    directory: Option<PathBuf>,
    cpus: Option<CpuSet>,
    fd_limit: Option<FdLimit>,
}

impl Invocation {
    pub(crate) fn record() -> Self {
        let name = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let resolved = std::env::current_exe().unwrap_or_else(|_| name.clone());
        let binary = file_id(&resolved);

        // Find the path by which lb was started, in the working directory or in `PATH`.
        let search = std::env::var_os("PATH").unwrap_or_default();
        let candidates = [PathBuf::new()].into_iter().chain(std::env::split_paths(&search));
        let program = candidates
            .filter_map(|directory| std::path::absolute(directory.join(&name)).ok())
            .find(|path| file_id(path) == binary);

        Self {
            program: program.unwrap_or(resolved),
            binary,
            environment: std::env::vars_os().collect(),
            directory: std::env::current_dir().ok(),
            cpus: sched_getaffinity(Pid::from_raw(0)).ok(),
            fd_limit: limits::current().ok(),
        }
    }

    /// Starts `program` as a successor that inherits `channel`. The caller must reap it.
    pub(super) fn spawn_successor(&self, program: &Path, channel: BorrowedFd<'_>) -> io::Result<Pid> {
        let mut command = Command::new(program);
        let mut arguments = std::env::args_os();
        command.arg0(arguments.next().unwrap_or_default());
        command.arg(format!("{SUCCESSOR_FLAG}{}", channel.as_raw_fd())).args(arguments);
        command.env_clear().envs(self.environment.iter().cloned());
        command.envs(std::env::var_os(MASTER_ID_VARIABLE).map(|id| (MASTER_ID_VARIABLE, id)));
        if let Some(directory) = &self.directory
            && directory.is_dir()
        {
            command.current_dir(directory);
        }

        let fd_limit = self.fd_limit.map(|limit| (limit.soft, limit.hard));
        sys::prepare_successor(&mut command, channel.as_raw_fd(), self.cpus, fd_limit);
        command.spawn().map(|child| Pid::from_raw(child.id().cast_signed()))
    }
}
