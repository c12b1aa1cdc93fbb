//! Black-box tests of lb's filters, alone and combined: the cache, compression and bandwidth limits.

mod bandwidth;
mod cache;
mod compression;
mod request_body;
mod sequence;
mod waiting;

use crate::support::TIMEOUT;
use crate::support::message::Message;
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpStream};

/// Connects, with a timeout on reads.
fn connect(to: SocketAddr) -> BufReader<TcpStream> {
    let stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    BufReader::new(stream)
}

/// Sends raw bytes and reads one HTTP/1.1 response.
fn round_trip(stream: &mut BufReader<TcpStream>, request: &[u8]) -> Option<Message> {
    stream.get_mut().write_all(request).ok()?;
    Message::read(stream, false)
}

/// Formats a POST request with a `Content-Length`.
fn post(target: &str, body: &str) -> Vec<u8> {
    let head = format!(
        "POST {target} HTTP/1.1\r\nhost: a\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n",
        body.len()
    );
    format!("{head}\r\n{body}").into_bytes()
}

/// Returns `length` bytes of compressible text. The lines are numbered, so lost or reordered data is
/// detectable.
fn text(length: usize) -> String {
    (0..)
        .flat_map(|number: u32| format!("line {number}\n").into_bytes())
        .take(length)
        .map(char::from)
        .collect()
}
