//! Keep-alive clients that send requests continuously and record every failure.

use crate::support::pace::Pace;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Number of concurrent clients.
pub const CLIENTS: usize = 8;
/// Connect and response timeout.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Paths that the clients request in rotation.
const PATHS: [&str; 2] = ["/", "/api/notes?limit=5"];

#[derive(Default)]
struct Shared {
    served: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

/// Handle to the running clients.
pub struct Load {
    end: DropGuard,
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn start(site: SocketAddr) -> Self {
        Self::with_pace(site, Pace::Steady)
    }

    pub(super) fn with_pace(site: SocketAddr, pace: Pace) -> Self {
        let shared = Arc::<Shared>::default();
        let end = CancellationToken::new();
        let client = |number: usize| {
            let shared = Arc::clone(&shared);
            let end = end.clone();
            thread::spawn(move || client(site, number, pace, &shared, &end))
        };
        Self { clients: (0..CLIENTS).map(client).collect(), shared, end: end.drop_guard() }
    }

    /// Returns the failures so far.
    pub fn failures(&self) -> Vec<String> {
        self.shared.failures.lock().unwrap().clone()
    }

    /// Returns the number of successful requests so far.
    pub fn served(&self) -> usize {
        self.shared.served.load(Ordering::Relaxed)
    }

    /// Stops the clients and returns the number of successful requests and the failures.
    pub fn end(self) -> (usize, Vec<String>) {
        drop(self.end);
        for client in self.clients {
            client.join().unwrap();
        }
        (self.shared.served.load(Ordering::Relaxed), self.shared.failures.lock().unwrap().clone())
    }
}

fn client(site: SocketAddr, number: usize, pace: Pace, shared: &Shared, end: &CancellationToken) {
    let mut kept = None;
    let paths = PATHS.iter().cycle().skip(number);
    for path in paths {
        if end.is_cancelled() {
            return;
        }
        let start = Instant::now();
        match request(site, path, &mut kept) {
            Ok(200) => {
                shared.served.fetch_add(1, Ordering::Relaxed);
            }
            other => {
                kept = None;
                shared.failures.lock().unwrap().push(format!("{path}: {other:?}"));
            }
        }
        thread::sleep(pace.pause(start.elapsed()));
    }
}

/// Sends a request on the kept connection, or a new one, and returns the status code.
fn request(site: SocketAddr, path: &str, kept: &mut Option<BufReader<TcpStream>>) -> io::Result<u16> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => {
            let stream = TcpStream::connect_timeout(&site, TIMEOUT)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.set_nodelay(true)?;
            BufReader::new(stream)
        }
    };
    let text = format!("GET {path} HTTP/1.1\r\nHost: {site}\r\n\r\n");
    connection.get_mut().write_all(text.as_bytes())?;

    let mut status = 0;
    let mut length = 0;
    let mut keep_alive = true;
    loop {
        let mut line = String::new();
        if connection.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = line.trim_end().to_ascii_lowercase();
        if let Some(rest) = line.strip_prefix("http/1.1 ") {
            status = rest.get(..3).and_then(|digits| digits.parse().ok()).unwrap_or(0);
        } else if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().map_err(io::Error::other)?;
        } else if line == "connection: close" {
            keep_alive = false;
        } else if line.is_empty() {
            break;
        }
    }

    let mut body = vec![0; length];
    connection.read_exact(&mut body).map_err(|error| io::Error::new(error.kind(), "truncated response"))?;
    if keep_alive {
        *kept = Some(connection);
    }
    Ok(status)
}
