//! Looks up a host name for a worker whose `chroot` hides the hosts file and the name servers.
//!
//! A lookup can block for many seconds. It runs on its own thread and writes its result to a separate socket, so that it
//! delays no file operation.

use haproxy_cfg_parser::{SystemWorld, World};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

/// Limit on the addresses of a result, which must fit into the socket's buffer even if the worker does not read it.
const MAX_ADDRESSES: usize = 1024;

/// Runs one lookup at a time.
#[derive(Default)]
pub(super) struct Lookups {
    is_running: Arc<AtomicBool>,
}

impl Lookups {
    /// Starts a lookup of `name`, and returns the socket for [`read_addresses`].
    pub(super) fn start(&self, name: String) -> io::Result<OwnedFd> {
        let (reader, mut writer) = UnixStream::pair()?;
        if self.is_running.swap(true, SeqCst) {
            return Err(io::Error::other("another lookup is running"));
        }

        let is_running = Arc::clone(&self.is_running);
        let look_up = move || {
            let addresses = SystemWorld::default().addresses(&name).unwrap_or_default();
            let lines: Vec<String> = addresses.iter().take(MAX_ADDRESSES).map(ToString::to_string).collect();
            // The worker may request the next lookup as soon as it has this result.
            is_running.store(false, SeqCst);
            // The worker may have exited.
            let _ = writer.write_all(lines.join("\n").as_bytes());
        };
        if let Err(error) = std::thread::Builder::new().name("lb-lookup".into()).spawn(look_up) {
            self.is_running.store(false, SeqCst);
            return Err(error);
        }
        Ok(reader.into())
    }
}

/// Blocks until the lookup behind `socket` has ended. The result is empty if the lookup has failed.
pub(super) fn read_addresses(socket: OwnedFd) -> io::Result<Vec<IpAddr>> {
    let text = io::read_to_string(UnixStream::from(socket))?;
    Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
}
