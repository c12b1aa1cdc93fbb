//! This crate's only `unsafe` code.
#![allow(unsafe_code)]

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Makes the kernel kill the child when the spawning thread exits, for any reason.
pub fn kill_on_parent_exit(command: &mut Command) {
    let set_death_signal =
        || nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).map_err(io::Error::from);
    // SAFETY: only async-signal-safe functions may be called between fork and exec, and `prctl` is
    // a single system call.
    unsafe { command.pre_exec(set_death_signal) };
}
