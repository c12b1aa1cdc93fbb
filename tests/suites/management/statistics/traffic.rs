//! A proxy with servers in various states, and a deterministic mix of 10,000 requests.

use crate::support::site::Site;
use lb_harness::{loopback, wait};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Barrier};
use std::time::Duration;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Number of keep-alive connections that the test client opens. It sends `REQUESTS` requests on each.
const ROUNDS: usize = 100;
const REQUESTS: usize = 100;

/// Paths that are requested in rotation.
const PATHS: &[&str] = &[
    "/",
    "/a/longer/path?with=query",
    "/404",
    "/500",
    "/denied",
    "/own",
    "/no-answer",
    "/moved",
    "/",
    "/chunked",
];

/// `<3>` is a closed port.
const CONFIG: &str = "global
    maxconn 2000
defaults
    mode http
    timeout client 5s
    timeout connect 5s
    timeout server 5s
    balance roundrobin
    retries 1
frontend fe
    bind <0>
    http-request use-service prometheus-exporter if { path /metrics }
    http-request deny if { path /denied }
    http-request return status 200 if { path /own }
    use_backend gone if { path /gone }
    use_backend far if { path /far }
    default_backend be
frontend refusing
    bind <1>
    tcp-request connection reject if { src 127.0.0.0/8 }
    default_backend be
frontend tcp
    mode tcp
    bind <2>
    default_backend tcp
backend be
    option abortonclose
    http-request set-var(txn.no) bool(1) if { path /no-answer }
    http-response deny if { var(txn.no) -m bool }
    cookie SRV insert
    server s1 <server> cookie a
    server s2 <server> weight 3
    server s3 <server> disabled
    server s4 <3> check inter 50ms downinter 1h fall 1 weight 0
backend gone
    server s1 <3>
backend far
    option redispatch
    server s1 <3>
    server s2 <server>
backend tcp
    mode tcp
    server s1 <server>";

/// Starts `program` and its mock server. The barrier synchronises [`send`] with that server during a request for
/// `/slow`. Both wait there twice: once the request has arrived, and once the client has disconnected.
pub(crate) fn start(program: &Path) -> (Site, Arc<Barrier>) {
    let slow = Arc::new(Barrier::new(2));
    let server = serve(Arc::clone(&slow));
    let mut site = Site::new();
    site.program = program.to_owned();
    site.start_without_master(&CONFIG.replace("<server>", &server.to_string()));
    wait::until("the failed check", || site.stat("be", "s4", "status").starts_with("DOWN"));
    (site, slow)
}

/// Sends the fixed sequence of requests, one at a time.
pub(crate) fn send(site: &Site, slow: &Barrier) {
    for round in 0..ROUNDS {
        let mut kept = Client::connect(site.at[0]);
        for number in 0..REQUESTS {
            let path = PATHS[(round + number) % PATHS.len()];
            let body = if number % 7 == 0 { "x".repeat(round * 10) } else { String::new() };
            kept = kept.request(path, &body).unwrap_or_else(|| Client::connect(site.at[0]));
        }
    }

    for _ in 0..5 {
        for path in ["/gone", "/far", "/far", "/cut", "/junk", "/silent"] {
            Client::connect(site.at[0]).request(path, "");
        }

        let mut broken = TcpStream::connect(site.at[0]).unwrap();
        broken.write_all(b"GET / HTTP/1.1\r\nbad header\r\n\r\n").unwrap();
        drain(&mut broken);

        match TcpStream::connect(site.at[1]) {
            Ok(mut refused) => {
                let _ = refused.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n");
                drain(&mut refused);
            }
            // The reset may arrive before `connect` returns.
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
        }

        let mut passed = TcpStream::connect(site.at[2]).unwrap();
        passed.write_all(b"GET / HTTP/1.0\r\nhost: a\r\n\r\n").unwrap();
        passed.shutdown(Shutdown::Write).unwrap();
        drain(&mut passed);

        // Disconnect before the response arrives.
        let mut hasty = TcpStream::connect(site.at[0]).unwrap();
        hasty.write_all(b"GET /slow HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        slow.wait();
        drop(hasty);
        slow.wait();
    }

    let busy = || columns(site).values().any(|row| row["scur"] != "0" && row["pxname"] != "GLOBAL");
    wait::until("the end of all sessions", || !busy());
}

/// Returns `show stat` as a map from `proxy/server` to its columns.
pub(crate) fn columns(site: &Site) -> BTreeMap<String, BTreeMap<String, String>> {
    let text = site.cli("show stat");
    let mut lines = text.lines().filter(|line| !line.is_empty());
    let names: Vec<_> =
        lines.next().unwrap().trim_start_matches("# ").split(',').map(str::to_owned).collect();
    let row = |line: &str| -> BTreeMap<String, String> {
        names.iter().cloned().zip(line.split(',').map(str::to_owned)).collect()
    };
    lines.map(row).map(|row| (format!("{}/{}", row["pxname"], row["svname"]), row)).collect()
}

/// Returns the Prometheus samples, keyed by metric name and labels.
pub(crate) fn samples(site: &Site) -> BTreeMap<String, f64> {
    let mut stream = TcpStream::connect(site.at[0]).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\nhost: a\r\n\r\n").unwrap();
    let answer = drain(&mut stream);
    let (_, body) = answer.split_once("\r\n\r\n").unwrap();
    let whole = lb_harness::framing::unchunked(body.as_bytes());
    let text = whole.map_or_else(|| body.to_owned(), |whole| String::from_utf8_lossy(&whole).into_owned());
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.rsplit_once(' '))
        .filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
        .collect()
}

fn drain(stream: &mut TcpStream) -> String {
    let _ = stream.set_read_timeout(Some(TIMEOUT));
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A keep-alive client connection.
struct Client(TcpStream);

impl Client {
    fn connect(to: SocketAddr) -> Self {
        let stream = TcpStream::connect(to).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(stream)
    }

    /// Sends one request and returns the connection if it can be reused.
    fn request(mut self, path: &str, body: &str) -> Option<Self> {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let length =
            if body.is_empty() { String::new() } else { format!("content-length: {}\r\n", body.len()) };
        let text = format!("{method} {path} HTTP/1.1\r\nhost: a\r\n{length}\r\n{body}");
        self.0.write_all(text.as_bytes()).ok()?;

        let mut bytes = Vec::new();
        let mut buffer = [0; 4096];
        loop {
            let length = self.0.read(&mut buffer).ok().filter(|length| *length > 0)?;
            bytes.extend_from_slice(&buffer[..length]);
            let text = String::from_utf8_lossy(&bytes);
            let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
            let head = head.to_ascii_lowercase();
            let length =
                head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
            let is_complete = match length {
                Some(length) => body.len() >= length,
                None if head.contains("chunked") => body.ends_with("0\r\n\r\n"),
                None => false,
            };
            if is_complete {
                return (!head.contains("\nconnection: close")).then_some(self);
            }
        }
    }
}

/// Starts a server whose response depends on the request path.
fn serve(slow: Arc<Barrier>) -> SocketAddr {
    let listener = TcpListener::bind(SocketAddr::new(loopback::own_address(), 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let slow = Arc::clone(&slow);
            lb_harness::spawn_detached(move || serve_connection(stream, &slow));
        }
    });
    address
}

fn serve_connection(mut stream: TcpStream, slow: &Barrier) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let length = stream.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        bytes.extend_from_slice(&buffer[..length]);
        while let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&bytes[..end]).to_ascii_lowercase();
            let length =
                head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
            let request_length = end + 4 + length.unwrap_or(0);
            if bytes.len() < request_length {
                break;
            }
            bytes.drain(..request_length);

            let path = head.split(' ').nth(1).unwrap_or_default();
            let (response, closes): (&[u8], bool) = match path {
                "/404" => (b"HTTP/1.1 404 Not Found\r\ncontent-length: 4\r\n\r\nnone", false),
                "/500" => (b"HTTP/1.1 500 Oops\r\ncontent-length: 3\r\n\r\nbad", false),
                "/moved" => (b"HTTP/1.1 302 Found\r\nlocation: /\r\ncontent-length: 0\r\n\r\n", false),
                "/chunked" => {
                    (b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", false)
                }
                "/cut" => (b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nonly this", true),
                "/junk" => (b"this is no HTTP at all\r\n\r\n", true),
                "/silent" => (b"", true),
                _ => (b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok", false),
            };

            if path == "/slow" {
                slow.wait();
                slow.wait();
                // Wait until `option abortonclose` closes this connection. Otherwise a stalled proxy could
                // process the response before the client's FIN.
                stream.peek(&mut [0])?;
            }
            stream.write_all(response)?;
            if closes || head.starts_with("get / http/1.0") {
                return Ok(());
            }
        }
    }
}
