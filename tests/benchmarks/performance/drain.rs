//! An HTTP server that discards each request body and then responds.

use lb_harness::framing::head_len;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

/// Starts the server on the current thread's CPU and returns its port. It runs until the process
/// exits.
///
/// # Errors
/// Fails if the socket or thread cannot be created.
pub(crate) fn start() -> io::Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let port = listener.local_addr()?.port();
    thread::Builder::new().name("drain".into()).spawn(move || {
        for stream in listener.incoming().flatten() {
            lb_harness::spawn_detached(move || serve(stream));
        }
    })?;
    Ok(port)
}

/// Serves one connection until EOF. Request bodies must have a `Content-Length`.
fn serve(mut stream: TcpStream) -> io::Result<()> {
    let mut space = vec![0; 256 * 1024];
    let mut filled = 0;
    loop {
        let Some(head) = head_len(space.get(..filled).unwrap_or_default()) else {
            match stream.read(space.get_mut(filled..).unwrap_or_default())? {
                0 => return Ok(()),
                count => filled += count,
            }
            continue;
        };
        let text = String::from_utf8_lossy(space.get(..head).unwrap_or_default()).to_ascii_lowercase();
        let length = text.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
        let mut rest = length.unwrap_or(0usize).saturating_sub(filled - head);
        while rest > 0 {
            match stream.read(&mut space)? {
                0 => return Ok(()),
                count => rest = rest.saturating_sub(count),
            }
        }
        filled = 0;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 61\r\n\r\nThe drain behind the load balancer has all of it: 61 bytes..\n")?;
    }
}
