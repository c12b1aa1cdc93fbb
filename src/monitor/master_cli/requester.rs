//! `lb --reload`: a reload whose exit code reports the outcome, for a service manager.

use super::command::{RELOAD_LOGS_SEPARATOR, RELOAD_SUCCEEDED};
use crate::cli::message::Messages;
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use nix::unistd::Pid;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

/// Environment variable with the path of a master socket that `-Ws` opens and `--reload` connects to. Unlike
/// `-S`, it stays in effect when an operator replaces the service's arguments.
pub(super) const SOCKET_VARIABLE: &str = "LB_RELOAD_SOCKET";
/// Maximum length of the response, in bytes.
const MAX_RESPONSE: u64 = 1 << 20;

/// Reloads the master process `pid` and returns the exit code.
pub(crate) fn request_reload(pid: i32, messages: &Messages) -> u8 {
    let result = match connect(pid) {
        Some(socket) => reload(socket, messages),
        // After a package upgrade, the running master may predate the socket.
        None => {
            messages.warning(&format!(
                "Process {pid} does not listen on ${SOCKET_VARIABLE}. Sending SIGUSR2; see its log for the outcome."
            ));
            kill(Pid::from_raw(pid), Signal::SIGUSR2).map_err(io::Error::from)
        }
    };

    if let Err(error) = &result {
        messages.alert(&format!("Cannot reload process {pid}: {error}."));
        return 1;
    }
    0
}

/// Connects to the reload socket, if process `pid` listens on it.
fn connect(pid: i32) -> Option<UnixStream> {
    let socket = UnixStream::connect(std::env::var_os(SOCKET_VARIABLE)?).ok()?;
    let peer = getsockopt(&socket, PeerCredentials).ok()?;
    (peer.pid() == pid).then_some(socket)
}

fn reload(mut socket: UnixStream, messages: &Messages) -> io::Result<()> {
    socket.write_all(b"reload;quit\n")?;
    let mut response = String::new();
    socket.take(MAX_RESPONSE).read_to_string(&mut response)?;
    match response.split_once(RELOAD_LOGS_SEPARATOR) {
        Some((RELOAD_SUCCEEDED, _)) => Ok(()),
        Some((_, logs)) => {
            messages.write_raw(|| format!("{}\n", logs.trim_end()));
            Err(io::Error::other("the previous configuration is still running"))
        }
        None => Err(io::Error::other(format!("unexpected response '{}'", response.trim()))),
    }
}
