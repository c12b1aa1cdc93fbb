//! Service status notifications for systemd (`-Ws`, sd_notify(3)).

use nix::time::{ClockId, clock_gettime};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{io, process};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Notify {
    /// Whether `-Ws` was given.
    pub(crate) enabled: bool,
}

impl Notify {
    /// Reports that the worker accepts connections.
    pub(super) fn ready(self) {
        self.notify(&format!("READY=1\nMAINPID={}\nSTATUS=Ready.\n", process::id()));
    }

    pub(super) fn reloading(self) {
        if let Ok(now) = clock_gettime(ClockId::CLOCK_MONOTONIC) {
            let now = Duration::from(now).as_micros();
            self.notify(&format!("RELOADING=1\nSTATUS=Reloading Configuration.\nMONOTONIC_USEC={now}\n"));
        }
    }

    /// Reports that a reload was refused and the previous configuration still runs.
    pub(super) fn reload_failed(self) {
        self.notify("READY=1\nSTATUS=Reload failed!\n");
    }

    pub(crate) fn stopping(self) {
        self.notify("STOPPING=1\n");
    }

    fn notify(self, message: &str) {
        if self.enabled {
            // Ignore errors: lb keeps running whether or not the notification reaches systemd.
            let _ = send(message);
        }
    }
}

/// Sends one datagram. The sd-notify crate cannot reach an abstract socket, which container managers use.
fn send(message: &str) -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)?;
    Ok(())
}
