//! Takeover from the old processes that this one replaces (`-sf`, `-st`, `-x`).

use crate::cli;
use crate::cli::message::Messages;
use crate::sys::reason;
use lb_engine::listen::{self, Offered};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io::ErrorKind;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

/// Number of bind attempts while the old processes still hold the addresses.
const BIND_ATTEMPTS: usize = 200;
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Fetches the listening sockets of the process given by `-x`. On failure, prints an alert and
/// returns `None`.
pub(super) fn sockets(old_socket: Option<&Path>, messages: &Messages) -> Option<Offered> {
    let Some(path) = old_socket else { return Some(Offered::default()) };
    let error = match listen::take_over(path) {
        Ok(sockets) => return Some(sockets),
        Err(error) => error,
    };

    let path = path.display();
    let warning = match error.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            format!("Failed to connect to the old process socket '{path}'")
        }
        _ => format!("Failed to get the sockets from the old process socket '{path}': {}", reason(&error)),
    };
    messages.warning(&warning);
    messages.alert("Failed to get the sockets from the old process!");
    None
}

/// Retries `bind`, sending SIGTTOU to make the old processes release their addresses.
///
/// # Errors
/// Returns the last error of `bind`, after resuming the old processes with SIGTTIN.
pub(super) fn take_over<T, E>(
    old: Option<&cli::Predecessors>,
    mut bind: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let Some(old) = old.filter(|old| !old.pids.is_empty()) else { return bind() };
    for _ in 1..BIND_ATTEMPTS {
        if let Ok(bound) = bind() {
            return Ok(bound);
        }
        signal_all(old, Signal::SIGTTOU);
        sleep(BIND_RETRY_INTERVAL);
    }

    let last_attempt = bind();
    if last_attempt.is_err() {
        signal_all(old, Signal::SIGTTIN);
    }
    last_attempt
}

/// Signals the old processes to stop, once this process is ready.
pub(super) fn stop(old: Option<&cli::Predecessors>) {
    if let Some(old) = old {
        signal_all(old, if old.graceful { Signal::SIGUSR1 } else { Signal::SIGTERM });
    }
}

fn signal_all(old: &cli::Predecessors, signal: Signal) {
    for &pid in &old.pids {
        let _ = kill(Pid::from_raw(pid), signal); // gone already: nothing to do
    }
}
