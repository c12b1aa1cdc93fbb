//! Inspects a running lb through `/proc`, for an `lb --reload` that cannot reach its reload socket.

use super::address::unix_path;
use crate::cli::{self, Action, Options};
use haproxy_cfg_parser::raw;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// A process with the command line of a proxy. After an upgrade, its binary differs from this one and may be anywhere, so
/// only the response on a master socket identifies it.
pub(super) struct RunningProxy {
    /// The directory of the process in `/proc`.
    directory: PathBuf,
    options: Options,
}

impl RunningProxy {
    /// Returns `None` if process `pid` has another kind of command line, or belongs to another user.
    pub(super) fn find(pid: i32) -> Option<Self> {
        let directory = PathBuf::from(format!("/proc/{pid}"));
        if fs::metadata(&directory).ok()?.uid() != nix::unistd::geteuid().as_raw() {
            return None;
        }

        let line = fs::read(directory.join("cmdline")).ok()?;
        let arguments: Vec<String> =
            raw::text(&line).split_terminator('\0').skip(1).map(str::to_owned).collect();
        let options = cli::parse(arguments).ok()?;
        (options.action == Action::Run).then_some(Self { directory, options })
    }

    /// Lists the master sockets (`-S`) that are files.
    pub(super) fn master_sockets(&self) -> Vec<PathBuf> {
        let addresses = self.options.master_sockets.iter().filter_map(|argument| argument.split(',').next());
        addresses.filter_map(unix_path).map(|path| self.directory.join("cwd").join(path)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::wait;
    use std::process::{Command, Stdio};

    #[test]
    fn the_process_may_run_another_binary() {
        // These are valid arguments of lb too. The program ends with its input.
        let mut other = Command::new("sed").args(["-f", "/dev/null"]).stdin(Stdio::piped()).spawn().unwrap();
        wait::until("the process is found", || RunningProxy::find(other.id().cast_signed()).is_some());
        other.wait().unwrap();
    }
}
