//! The server behind the proxies: it knows from a request's mark what to answer, and keeps what came.

use crate::conversations::{
    heard::Message,
    message::{Answer, MARK},
};
use lb_harness::{escape, loopback};
use std::{
    collections::BTreeMap,
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

/// How long a server waits for more of a request: longer than the proxies' own times.
const PATIENCE: Duration = Duration::from_secs(6);

/// Bytes that came for each conversation, in order.
type Kept = Arc<Mutex<BTreeMap<usize, Vec<String>>>>;

#[derive(Debug)]
pub(crate) struct Peer {
    addr: SocketAddr,
    kept: Kept,
}

impl Peer {
    /// Answers by mark for as long as the process lives.
    pub(crate) fn start(answers: Arc<BTreeMap<String, Answer>>) -> io::Result<Self> {
        let listener = TcpListener::bind(SocketAddr::new(loopback::own_address(), 0))?;
        let this = Self { addr: listener.local_addr()?, kept: Kept::default() };
        let kept = Arc::clone(&this.kept);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut connection =
                    Connection { stream, bytes: Vec::new(), kept: Arc::clone(&kept), of: None, answered: 0 };
                let answers = Arc::clone(&answers);
                thread::spawn(move || connection.serve(&answers));
            }
        });
        Ok(this)
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Bytes that came for this conversation.
    pub(crate) fn heard(&self, conversation: usize) -> Vec<String> {
        self.kept
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&conversation)
            .cloned()
            .unwrap_or_default()
    }
}

struct Connection {
    stream: TcpStream,
    bytes: Vec<u8>,
    kept: Kept,
    /// The conversation that it belongs to: no two share a connection.
    of: Option<usize>,
    answered: usize,
}

impl Connection {
    fn serve(&mut self, answers: &BTreeMap<String, Answer>) -> Option<()> {
        self.stream.set_read_timeout(Some(PATIENCE)).ok()?;
        self.stream.set_nodelay(true).ok()?;
        loop {
            let Some(request) = self.request() else {
                if !self.bytes.is_empty() {
                    self.keep(format!("no request: {}", escape::encode(&self.bytes)));
                }
                return None;
            };
            let mark = request.header(&MARK.to_ascii_lowercase()).unwrap_or_default().to_owned();
            self.of = mark.split('.').next().and_then(|number| number.parse().ok()).or(self.of);
            let again = if self.answered > 0 { " (same connection)" } else { "" };
            self.keep(format!("request{again}\n{}", request.text));
            let line = request.first_line();
            let [method, _, version] = line[..] else { return None };
            let method = method.to_owned();
            let (answer, closes) = answer(answers.get(&mark)?, &request, &method, version.trim_end());
            self.stream.write_all(answer.as_bytes()).ok()?;
            self.answered += 1;
            if answer.starts_with("HTTP/1.1 101") || (method == "CONNECT" && answer.contains(" 2")) {
                self.tunnel();
                return None;
            }
            if closes || request.header("connection").is_some_and(|value| value.contains("close")) {
                return None;
            }
        }
    }

    /// The next request, taken from what came.
    fn request(&mut self) -> Option<Message> {
        loop {
            if let Some(message) = Message::request(&self.bytes) {
                self.bytes.drain(..message.length);
                return Some(message);
            }
            self.read()?;
        }
    }

    /// Takes what comes until the client's last request, which is no HTTP here, or the end.
    fn tunnel(&mut self) {
        while !self.bytes.windows(11).any(|part| part == b"GET /last H") || !self.bytes.ends_with(b"\r\n\r\n")
        {
            if self.read().is_none() {
                break;
            }
        }
        self.keep(format!("tunnel: {}", escape::encode(&self.bytes)));
        let _ = self.stream.write_all(b"farewell");
    }

    fn read(&mut self) -> Option<()> {
        let mut buffer = [0; 4096];
        let length = self.stream.read(&mut buffer).ok().filter(|length| *length > 0)?;
        self.bytes.extend_from_slice(&buffer[..length]);
        Some(())
    }

    fn keep(&self, text: String) {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.entry(self.of.unwrap_or(usize::MAX)).or_default().push(text);
    }
}

/// The answer of a server that keeps to HTTP for this very request, which may be another than the client's.
fn answer(answer: &Answer, request: &Message, method: &str, version: &str) -> (String, bool) {
    let upgrades = request.header("upgrade").is_some()
        && request.header("connection").is_some_and(|value| value.to_ascii_lowercase().contains("upgrade"));
    if answer.status.starts_with("101") && !upgrades {
        return (
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n".to_owned()
                + if method == "HEAD" { "" } else { "no\n" },
            false,
        );
    }
    answer.bytes(method, version)
}
