//! Runs the program of `dns-hook`, with arguments that an untrusted worker may have chosen.

use haproxy_cfg_parser::raw;
use lb_wire::process::child::{ChildGuard, ChildState};
use std::io;
use std::process::Stdio;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Length of a SHA-256 digest in base64url, without padding.
const DIGEST_LEN: usize = 43;

/// Returns whether `name` is an absolute DNS name and `value` a SHA-256 digest in base64url. Neither then has
/// characters that are special to a shell.
pub fn is_challenge_record(name: &str, value: &str) -> bool {
    let is_word = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_label = |label: &str| is_word(label) && label.len() < 64 && !label.starts_with('-');
    name.strip_suffix('.').is_some_and(|name| name.len() < 254 && name.split('.').all(is_label))
        && value.len() == DIGEST_LEN
        && is_word(value)
}

/// A running hook. Dropping it kills its process group.
pub(super) struct Hook(ChildGuard);

impl Hook {
    /// Starts `path` with the space-separated `arguments`.
    pub(super) fn start(path: &str, arguments: &[u8]) -> io::Result<Self> {
        let words: Vec<&str> = std::str::from_utf8(arguments).unwrap_or_default().splitn(3, ' ').collect();
        if !matches!(words[..], ["present" | "cleanup", name, value] if is_challenge_record(name, value)) {
            return Err(io::Error::other("invalid arguments"));
        }
        let mut command = lb_wire::process::program(raw::path(path));
        if words.first() == Some(&"present") {
            // The hook must not outlive lb. It could otherwise add its DNS record after a restarted lb has run `cleanup`.
            lb_wire::sys::kill_child_with_thread(&mut command);
        }
        command.args(words).stdin(Stdio::null()).stdout(Stdio::null());
        ChildGuard::spawn_group(&mut command).map(Self)
    }

    /// Returns whether the hook in `slot` has succeeded. Empties the slot unless the hook is still running.
    pub(super) fn poll(slot: &mut Option<Self>) -> io::Result<bool> {
        let mut hook = slot.take().ok_or(io::ErrorKind::NotFound)?;
        match hook.0.poll(TIMEOUT)? {
            ChildState::Exited(status) if status.success() => Ok(true),
            ChildState::Exited(status) => Err(io::Error::other(status.to_string())),
            ChildState::TimedOut => Err(io::Error::other(format!("timed out after {}s", TIMEOUT.as_secs()))),
            ChildState::Running => {
                *slot = Some(hook);
                Ok(false)
            }
        }
    }
}
