//! Counts lb's user-space instructions per request with Valgrind:
//! `cargo bench --workspace --bench instructions`.
//!
//! The count barely depends on the machine and not on its load, so an increase means added work.
//! Exits with status 1 if a count exceeds its value in `recorded.txt` by more than [`TOLERANCE`];
//! `--record` updates that file. Arguments select scenarios by name; the default is all of them.
//!
//! Each scenario runs twice, with [`SHORT_RUN_REQUESTS`] and [`LONG_RUN_REQUESTS`] requests. Subtracting the
//! two counts removes the cost of startup and shutdown. Requests are sequential, so the proxy handles the
//! same events in every run. Kernel instructions are not counted.

use lb_harness::{Launch, debian, loopback};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

/// Maximum ratio of the measured instruction count to the recorded one. The margin allows for differences
/// between compiler and library versions.
const TOLERANCE: f64 = 1.02;
/// Numbers of requests in the short and the long run, whose instruction counts are compared.
const SHORT_RUN_REQUESTS: u32 = 500;
const LONG_RUN_REQUESTS: u32 = 1500;
/// Timeout per step, allowing for a fiftyfold slowdown under Valgrind.
const TIMEOUT: Duration = Duration::from_secs(60);

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/benchmarks/instructions/recorded.txt");

const REQUEST: &[u8] = b"GET /index.html HTTP/1.1\r\nHost: www.example.com\r\nUser-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:128.0) \
    Gecko/20100101 Firefox/128.0\r\nAccept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8\r\n\
    Accept-Language: en-US,en;q=0.5\r\nAccept-Encoding: gzip, deflate, br\r\nCookie: session=0123456789abcdef0123456789abcdef\r\n\
    Cache-Control: max-age=0\r\nReferer: http://www.example.com/\r\n\r\n";

/// A workload whose instructions are counted.
struct Scenario {
    name: &'static str,
    /// Lines of the `defaults` section.
    defaults: &'static str,
    /// A frontend rule and the number of times it is repeated in the configuration. `N` in the rule is
    /// replaced by the index of each repetition.
    rules: (&'static str, u32),
    /// Response body size in bytes.
    body: usize,
    /// Whether each request uses a new connection.
    new_connections: bool,
}

const PLAIN: Scenario =
    Scenario { name: "plain", defaults: "mode http", rules: ("", 0), body: 61, new_connections: false };
const SCENARIOS: &[Scenario] = &[
    PLAIN,
    Scenario { name: "logged", defaults: "mode http\n option httplog\n log LOG local0", ..PLAIN },
    Scenario {
        name: "rules",
        rules: ("http-request set-header X-N %[src] if { path_beg /noneN }", 20),
        ..PLAIN
    },
    Scenario {
        name: "thousand-rules",
        rules: ("use_backend b if { hdr(host) -i siteN.example.com }", 1000),
        ..PLAIN
    },
    Scenario { name: "body", body: 10_000, ..PLAIN },
    Scenario { name: "connections", new_connections: true, ..PLAIN },
    Scenario { name: "tcp", defaults: "mode tcp", ..PLAIN },
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let records = arguments.iter().any(|word| word == "--record");
    let names: Vec<&String> = arguments.iter().filter(|word| !word.starts_with("--")).collect();
    let valgrind = match debian::find_all([debian::VALGRIND]) {
        Ok([valgrind]) => valgrind,
        Err(missing) => {
            println!("instructions: skipped, {missing}");
            return if debian::tools_required() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        }
    };
    let recorded = std::fs::read_to_string(RECORDED).unwrap_or_default();
    let known = |name: &str| {
        let line = recorded.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|figure| figure.parse::<f64>().ok())
    };
    let (mut lines, mut good) = (String::new(), true);
    println!("{:16} {:>12} {:>12}", "scenario", "instructions", "recorded");
    for scenario in SCENARIOS
        .iter()
        .filter(|scenario| names.is_empty() || names.iter().any(|name| *name == scenario.name))
    {
        let counted = count(scenario, &valgrind, SHORT_RUN_REQUESTS)
            .and_then(|few| Ok((few, count(scenario, &valgrind, LONG_RUN_REQUESTS)?)));
        let figure = match counted {
            Ok((few, many)) => {
                many.saturating_sub(few) as f64 / f64::from(LONG_RUN_REQUESTS - SHORT_RUN_REQUESTS)
            }
            Err(error) => {
                println!("{:16} failed: {error}", scenario.name);
                good = false;
                continue;
            }
        };
        let before = known(scenario.name);
        let risen = before.is_some_and(|before| figure > before * TOLERANCE);
        println!(
            "{:16} {figure:12.0} {:>12}{}",
            scenario.name,
            before.map_or("-".to_owned(), |before| format!("{before:.0}")),
            if risen { "  above the recorded count" } else { "" }
        );
        good &= !risen || records;
        lines += &format!("{} {figure:.0}\n", scenario.name);
    }
    if records && let Err(error) = std::fs::write(RECORDED, lines) {
        println!("instructions: {RECORDED}: {error}");
        good = false;
    }
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the total instructions that lb executes to start, serve `requests` requests and stop.
fn count(scenario: &Scenario, valgrind: &Path, requests: u32) -> io::Result<u64> {
    let folder = tempfile::tempdir()?;
    let (config, out) = (folder.path().join("haproxy.cfg"), folder.path().join("callgrind"));
    let server = TcpListener::bind("127.0.0.1:0")?;
    // The log socket is never read; the kernel drops messages once its buffer is full.
    let log = UdpSocket::bind("127.0.0.1:0")?;
    let front = loopback::free_port()?;
    let rules: String = (0..scenario.rules.1)
        .map(|n| format!(" {}\n", scenario.rules.0.replace('N', &n.to_string())))
        .collect();
    let text = format!(
        "global\n nbthread 1\n maxconn 500\ndefaults\n {}\n timeout connect 60s\n timeout client 60s\n timeout server 60s\n\
         frontend f\n bind {front}\n{rules} default_backend b\nbackend b\n server s {}\n",
        scenario.defaults.replace("LOG", &log.local_addr()?.to_string()),
        server.local_addr()?,
    );
    std::fs::write(&config, text)?;
    let mut proxy = Launch::server(valgrind)
        .arg("--tool=callgrind")
        .arg("--trace-children=yes")
        .arg(format!("--callgrind-out-file={}", out.display()))
        .arg(lb_harness::program_under_test(env!("CARGO_BIN_EXE_lb")))
        .arg("-db")
        .arg("-f")
        .arg(&config)
        .listening_on(front)
        .start()?;
    drive(scenario, front, &server, requests)?;
    proxy.signal(Signal::SIGTERM)?;
    proxy.wait(TIMEOUT).ok_or_else(|| io::Error::other("the proxy did not exit after SIGTERM"))?;
    let counted = std::fs::read_to_string(&out)?;
    let total =
        counted.lines().find_map(|line| line.strip_prefix("totals: ").or(line.strip_prefix("summary: ")));
    total
        .and_then(|total| total.trim().parse().ok())
        .ok_or_else(|| io::Error::other("no instruction count in callgrind's output"))
}

/// Sends requests sequentially, acting as both client and server.
fn drive(scenario: &Scenario, front: SocketAddr, server: &TcpListener, requests: u32) -> io::Result<()> {
    let body = "x".repeat(scenario.body);
    let answer = format!(
        "HTTP/1.1 200 OK\r\nServer: demo\r\nDate: Sat, 01 Jan 2000 00:00:00 GMT\r\nContent-Type: text/html\r\nContent-Length: {}\r\n\
         Last-Modified: Fri, 31 Dec 1999 00:00:00 GMT\r\nETag: \"0123-61\"\r\nAccept-Ranges: bytes\r\n\r\n{body}",
        scenario.body
    );
    let connect = || -> io::Result<TcpStream> {
        let client = TcpStream::connect(front)?;
        client.set_nodelay(true)?;
        client.set_read_timeout(Some(TIMEOUT))?;
        Ok(client)
    };
    let mut client = connect()?;
    let mut kept: Vec<TcpStream> = Vec::new();
    for _ in 0..requests {
        if scenario.new_connections {
            client = connect()?;
        }
        client.write_all(REQUEST)?;
        serve(server, &mut kept, answer.as_bytes())?;
        read_message(&mut client, b"\r\n\r\n", scenario.body)?;
    }
    Ok(())
}

/// Waits for a request on any server connection and responds to it.
fn serve(server: &TcpListener, kept: &mut Vec<TcpStream>, answer: &[u8]) -> io::Result<()> {
    loop {
        let sources = std::iter::once(server.as_fd()).chain(kept.iter().map(|socket| socket.as_fd()));
        let mut sources: Vec<PollFd<'_>> = sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let limit = PollTimeout::try_from(TIMEOUT).unwrap_or(PollTimeout::MAX);
        if poll(&mut sources, limit)? == 0 {
            return Err(io::Error::other("timed out waiting for a request at the server"));
        }
        let ready = sources.iter().position(|source| source.any().unwrap_or(false));
        match ready {
            Some(0) => {
                let (socket, _) = server.accept()?;
                socket.set_nodelay(true)?;
                socket.set_read_timeout(Some(TIMEOUT))?;
                kept.push(socket);
            }
            Some(place) => {
                let Some(socket) = kept.get_mut(place - 1) else { continue };
                // Treat a failed read like a close, because the proxy resets the idle server connections
                // that it discards.
                if !matches!(socket.peek(&mut [0]), Ok(1)) {
                    kept.remove(place - 1);
                    continue;
                }
                read_message(socket, b"\r\n\r\n", 0)?;
                return socket.write_all(answer);
            }
            None => {}
        }
    }
}

/// Reads one HTTP message, whose head ends with the bytes `end` and whose body is `body` bytes long.
fn read_message(socket: &mut TcpStream, end: &[u8], body: usize) -> io::Result<()> {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 16 << 10]);
    loop {
        let length = socket.read(&mut buffer)?;
        if length == 0 {
            return Err(io::Error::other("connection closed unexpectedly"));
        }
        bytes.extend_from_slice(buffer.get(..length).unwrap_or_default());
        let head = bytes.windows(end.len()).position(|window| window == end);
        if head.is_some_and(|head| bytes.len() >= head + end.len() + body) {
            return Ok(());
        }
    }
}
