//! Clients and servers that a test drives step by step, for the tests of filters.

use crate::support::TIMEOUT;
use crate::support::message::Message;
use crate::support::site::Site;
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

/// Connects, with a timeout on reads.
pub(crate) fn connect(to: SocketAddr) -> BufReader<TcpStream> {
    let stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    BufReader::new(stream)
}

/// Sends raw bytes and reads one HTTP/1.1 response.
pub(crate) fn round_trip(stream: &mut BufReader<TcpStream>, request: &[u8]) -> Option<Message> {
    stream.get_mut().write_all(request).ok()?;
    Message::read(stream, false)
}

/// A server whose responses the test writes itself, in any order. Each request needs a new connection.
pub(crate) struct Manual(pub(crate) TcpListener);

/// Both ends of a request that has reached a [`Manual`] server.
pub(crate) struct Forwarded {
    pub(crate) client: BufReader<TcpStream>,
    pub(crate) server: TcpStream,
}

impl Manual {
    pub(crate) fn new() -> Self {
        let listener = TcpListener::bind(lb_harness::loopback::free_port().unwrap()).unwrap();
        // On Linux, this timeout also applies to `accept`.
        socket2::SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(listener)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    /// Sends a request that starts with `line`, such as `GET /`, and receives it at this server.
    pub(crate) fn request(&self, site: &Site, line: &str, headers: &str) -> Forwarded {
        let mut client = connect(site.at[0]);
        let request = format!("{line} HTTP/1.1\r\nhost: site.test\r\n{headers}\r\n");
        client.get_mut().write_all(request.as_bytes()).unwrap();
        let server = self.0.accept().unwrap().0;
        Message::read(&mut BufReader::new(&server), false).unwrap();
        Forwarded { client, server }
    }
}

impl Forwarded {
    /// Sends a response or its beginning, and returns the head that the client receives.
    pub(crate) fn send_head(&mut self, response: &[u8]) -> Message {
        self.server.write_all(response).unwrap();
        Message::read(&mut self.client, true).unwrap()
    }
}

/// Returns a function that reads the resident memory in MiB. It does not contact lb, because any activity can
/// make the allocator release memory.
pub(crate) fn memory_gauge(site: &Site) -> impl Fn() -> u64 {
    let info = site.cli("show info");
    let pid = info.lines().find_map(|line| line.strip_prefix("Pid: ")).unwrap().parse().unwrap();
    move || lb_harness::cpu::Usage::of(pid).unwrap().resident >> 20
}

/// Formats a POST request with a `Content-Length`.
pub(crate) fn post(target: &str, body: &str) -> Vec<u8> {
    let head = format!(
        "POST {target} HTTP/1.1\r\nhost: a\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n",
        body.len()
    );
    format!("{head}\r\n{body}").into_bytes()
}

/// Returns `length` bytes of compressible text. The lines are numbered, so lost or reordered data is
/// detectable.
pub(crate) fn text(length: usize) -> String {
    (0..)
        .flat_map(|number: u32| format!("line {number}\n").into_bytes())
        .take(length)
        .map(char::from)
        .collect()
}
