//! Minimal clients for HTTP and for a load balancer's runtime API.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Timeout for connecting, and for a response that should not have to wait.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of bytes read from a response.
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// `User-Agent` of the demo's requests, by which the configuration keeps them out of the access log.
pub const USER_AGENT: &str = "lb-demo";

/// Sends a GET request for `path` on a new connection, and waits up to `response_timeout` for the response.
///
/// # Errors
/// Returns a short description of any outcome other than status 200.
pub fn get(address: SocketAddr, path: &str, response_timeout: Duration) -> Result<(), String> {
    send(address, &format!("GET {path}"), "", &[200], response_timeout).map(drop)
}

/// Sends `request`, which is a method and a path, with a JSON `body`. Returns the body of the response.
///
/// # Errors
/// Returns a short description of any outcome other than one of the `expected` statuses.
pub fn send(
    address: SocketAddr,
    request: &str,
    body: &str,
    expected: &[u16],
    response_timeout: Duration,
) -> Result<String, String> {
    let exchange = || -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(response_timeout))?;
        let mut headers = format!("Host: {address}\r\nUser-Agent: {USER_AGENT}\r\nConnection: close\r\n");
        if !body.is_empty() {
            headers += &format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
        }
        stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n{body}").as_bytes())?;
        read(stream)
    };
    let response = exchange().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => "timed out".to_owned(),
        kind => kind.to_string(),
    })?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    match head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse::<u16>().ok()) {
        Some(status) if expected.contains(&status) => Ok(body.to_owned()),
        Some(status) => Err(format!("status {status}")),
        None => Err("no response".to_owned()),
    }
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
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
