//! Minimal clients for HTTP and for a load balancer's runtime API.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Connect and read timeout.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes read from a response.
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// Returns whether a GET request for `path` returns 200.
pub fn returns_200(address: SocketAddr, path: &str) -> bool {
    let ask = || -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
        read(stream)
    };
    ask().is_ok_and(|answer| answer.starts_with("HTTP/1.1 200 "))
}

/// Sends a runtime API command and returns the response.
///
/// # Errors
/// Fails if the socket is unreachable or does not respond in time.
pub fn command(socket: &str, line: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    writeln!(stream, "{line}")?;
    read(stream)
}

fn read(stream: impl Read) -> io::Result<String> {
    let mut answer = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
