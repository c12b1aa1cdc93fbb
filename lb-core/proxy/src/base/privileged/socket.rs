//! Sends a configured HTTP request to a Unix socket that the unprivileged worker process cannot reach. This code runs in
//! the monitor, the worker's privileged parent.
//!
//! The worker receives only the response, because a connection to Docker's socket would give it root access.

use super::MAX_SIZE;
use haproxy_cfg_parser::raw;
use lb_wire::file::{Resolution, open};
use nix::fcntl::OFlag;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::{Duration, Instant};

/// Time limit of a request, during which the worker's file operations wait.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the string that identifies a `GET` of `target` from the Unix socket at `path`. The worker sends this string,
/// and the monitor performs the request only if its own configuration grants the same one.
pub fn socket_resource(path: &str, target: &str) -> String {
    format!("{target} {path}")
}

/// Returns the body of a [`socket_resource`]. Fails unless the status is 200.
pub(super) fn get(resource: &str) -> io::Result<Vec<u8>> {
    let (target, path) = resource.split_once(' ').ok_or(ErrorKind::InvalidInput)?;
    let deadline = Instant::now() + TIMEOUT;
    let mut socket = connect(&raw::path(path))?;
    // A response to HTTP/1.0 has no chunks, and ends with the connection.
    socket.write_all(format!("GET {target} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    let response = read_response(&mut socket, deadline)?;
    body_of(&response).map(<[u8]>::to_vec)
}

/// Connects without following the symbolic links of other users.
fn connect(path: &Path) -> io::Result<Socket> {
    // Open the path safely first, and then connect through that descriptor, so that the path cannot be swapped.
    let (directory, name) = Resolution::default().resolve(path)?;
    let file = open(&directory, &name, OFlag::O_PATH)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // This also limits the wait for a place in the listen queue.
    socket.set_write_timeout(Some(TIMEOUT))?;
    socket.connect(&SockAddr::unix(format!("/proc/self/fd/{}", file.as_raw_fd()))?)?;
    Ok(socket)
}

fn read_response(socket: &mut Socket, deadline: Instant) -> io::Result<Vec<u8>> {
    let mut response = Vec::new();
    let mut buffer = [0_u8; 8192];
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        // A timeout of zero would never expire.
        socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        match socket.read(&mut buffer) {
            Ok(0) => return Ok(response),
            Ok(length) => response.extend_from_slice(&buffer[..length]),
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
            Err(error) => return Err(error),
        }
        if response.len() as u64 > MAX_SIZE {
            return Err(io::Error::other(format!("the response is larger than {} MiB", MAX_SIZE >> 20)));
        }
    }
    Err(io::Error::other(format!("no response within {} s", TIMEOUT.as_secs())))
}

fn body_of(response: &[u8]) -> io::Result<&[u8]> {
    let invalid = || io::Error::other("invalid response");
    let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").ok_or_else(invalid)?;
    let (head, body) = response.split_at(end + 4);
    let head = String::from_utf8_lossy(head);
    let status = head.split_whitespace().nth(1).and_then(|word| word.parse::<u16>().ok());
    match status {
        Some(200) => Ok(body),
        Some(status) => Err(io::Error::other(format!("status {status}"))),
        None => Err(invalid()),
    }
}
