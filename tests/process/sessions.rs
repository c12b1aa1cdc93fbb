//! Listing and terminating sessions with `show sess` and `shutdown session`.

use crate::process::program::{Exit, Running, Sandbox, TIMEOUT, is_lb, needs_lb};
use crate::reloads::process::command;
use lb_harness::{eventually, loopback};
use nix::sys::signal::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// A proxy in front of a server that accepts requests and only responds when the test does.
struct Fixture {
    sandbox: Sandbox,
    tcp: SocketAddr,
    server: TcpListener,
    running: Running,
}

impl Fixture {
    fn new(threads: usize) -> Self {
        let sandbox = Sandbox::new();
        let tcp = loopback::free_port().unwrap();
        let server = TcpListener::bind((sandbox.front.ip(), 0)).unwrap();
        let (front, to) = (sandbox.front, server.local_addr().unwrap());
        let cli = sandbox.path("cli");
        sandbox.write(
            "lb.cfg",
            &format!(
                "global\n stats socket {} level admin\n log stdout format raw local0\n nbthread {threads}\n \
                 hard-stop-after 300ms\n\
                 defaults\n mode http\n log global\n option httplog\n timeout client 30s\n timeout connect 5s\n \
                 timeout server 30s\n timeout queue 30s\n\
                 frontend f\n bind {front}\n use_backend q if {{ path_beg /q }}\n default_backend b\n\
                 backend b\n server s1 {to}\n\
                 backend q\n server s1 {to} maxconn 1\n\
                 listen t\n mode tcp\n option tcplog\n bind {tcp}\n server s1 {to}\n",
                cli.display()
            ),
        );
        let running = sandbox.start(["-db", "-f", "lb.cfg"]);
        Self { sandbox, tcp, server, running }
    }

    fn cli(&self, text: &str) -> String {
        command(&self.sandbox.path("cli"), text)
    }

    /// Returns the lines of `show sess`, excluding runtime API sessions.
    fn rows(&self) -> Vec<String> {
        let all = self.cli("show sess");
        all.lines()
            .filter(|line| line.contains(" fe=") && !line.contains(" fe=GLOBAL "))
            .map(str::to_owned)
            .collect()
    }

    fn client(&self, to: SocketAddr, text: &str) -> TcpStream {
        let mut client = TcpStream::connect(to).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        client.write_all(text.as_bytes()).unwrap();
        client
    }

    /// Connects to the proxy at `to`, sends `text` and waits until it reaches the server. Returns the
    /// client's socket and the server's socket.
    fn served(&self, to: SocketAddr, text: &str) -> (TcpStream, TcpStream) {
        let client = self.client(to, text);
        let (mut served, _) = self.server.accept().unwrap();
        assert_ne!(served.read(&mut [0; 4096]).unwrap(), 0);
        (client, served)
    }

    /// Waits until the log contains each of `expected`, then stops the proxy and returns the log. SIGTERM does
    /// not wait for sessions to write their log lines.
    fn log(self, expected: &[&str]) -> String {
        for text in expected {
            self.running.wait_for_stdout(text);
        }
        let ended = self.running.stop_with(Signal::SIGTERM);
        assert_eq!(ended.exit, Exit::Signal(Signal::SIGTERM as i32));
        ended.stdout
    }
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")
}

/// Returns the session ID at the start of a `show sess` line.
fn id(row: &str) -> &str {
    row.split(':').next().unwrap()
}

fn read_remaining(client: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    let _ = client.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

fn read_some(client: &mut TcpStream) -> String {
    let mut buffer = [0; 4096];
    let length = client.read(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

fn is_open(client: &mut TcpStream) -> bool {
    client.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
    matches!(client.read(&mut [0; 16]), Err(error) if error.kind() == ErrorKind::WouldBlock)
}

#[test]
fn show_sess_lists_running_sessions() {
    let fixture = Fixture::new(2);
    let idle = fixture.client(fixture.sandbox.front, "");
    let (client, mut served) = fixture.served(fixture.sandbox.front, &get("/a"));
    let (_tcp, _tcp_served) = fixture.served(fixture.tcp, "hello");
    let rows = fixture.rows();
    assert_eq!(rows.len(), 2, "{rows:?}");
    let src = client.local_addr().unwrap();
    let start = format!(": proto=tcpv4 src={src} fe=f be=b srv=s1 ");
    assert!(rows[0].starts_with("0x") && rows[0].contains(&start), "{rows:?}");
    assert!(rows[1].contains(" fe=t be=t srv=s1 "), "{rows:?}");
    assert!(fixture.cli("show sess").contains(" fe=GLOBAL be=<NONE> srv=<none> "));
    let one = fixture.cli(&format!("show sess {}", id(&rows[0])));
    for part in [
        &format!("proto=tcpv4 source={src}\n"),
        "\n  frontend=f (id=2 mode=http), listener=? (id=1) addr=",
        "\n  backend=b (id=3 mode=http)",
        "\n  server=s1 (id=1) addr=",
    ] {
        assert!(one.contains(part), "{part}: {one}");
    }
    // The session of the previous command may still be closing.
    let all = || fixture.cli("show sess all");
    assert!(eventually(TIMEOUT, || all().matches(" source=").count() == 3), "{}", all());
    served.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
    assert!(eventually(TIMEOUT, || fixture.rows().len() == 1), "closed sessions are not listed");
    drop((idle, client));
}

#[test]
fn shutdown_while_awaiting_a_response_returns_502_and_keeps_alive() {
    for threads in [1, 2] {
        let fixture = Fixture::new(threads);
        let (mut client, _served) = fixture.served(fixture.sandbox.front, &get("/a"));
        let (mut other, _other_served) = fixture.served(fixture.sandbox.front, &get("/b"));
        let rows = fixture.rows();
        let src = format!(" src={} ", client.local_addr().unwrap());
        let row = rows.iter().find(|row| row.contains(&src)).unwrap();
        assert_eq!(fixture.cli(&format!("shutdown session {}", id(row))), "\n");
        assert!(read_some(&mut client).starts_with("HTTP/1.1 502 Bad Gateway\r\n"));
        assert!(is_open(&mut client) && is_open(&mut other));
        assert!(eventually(TIMEOUT, || fixture.rows().len() == 1), "{:?}", fixture.rows());
        if is_lb() {
            // Shutting down the same session again must fail. Skip this on HAProxy, which reuses session
            // IDs: the ID would now belong to the CLI session that sends this command.
            let again = fixture.cli(&format!("shutdown session {}", id(row)));
            assert_eq!(again, "No such session (use 'show sess').\n\n");
        }
        let log = fixture.log(&["GET /a "]);
        let line = log.lines().find(|line| line.contains("\"GET /a HTTP/1.1\"")).unwrap();
        assert!(line.contains(" f b/s1 ") && line.contains(" 502 209 - - KH-- "), "{log}");
        assert!(!log.contains("GET /b"), "{log}");
    }
}

#[test]
fn shutdown_sessions_server_ends_sessions_in_every_phase() {
    let fixture = Fixture::new(2);
    let front = fixture.sandbox.front;
    let (mut data, mut data_served) = fixture.served(front, &get("/data"));
    data_served.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nabc").unwrap();
    assert!(data.peek(&mut [0; 1]).is_ok());
    let (mut tunnel, mut tunnel_served) =
        fixture.served(front, "GET /tunnel HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n");
    tunnel_served.write_all(b"HTTP/1.1 101 Up\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\nabc").unwrap();
    assert!(tunnel.peek(&mut [0; 1]).is_ok());
    let post = "POST /body HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nabc";
    let (mut body, _body_served) = fixture.served(front, post);
    let (mut tcp, _tcp_served) = fixture.served(fixture.tcp, "hello");
    assert_eq!(fixture.rows().len(), 4);
    assert_eq!(fixture.cli("shutdown sessions server b/s1"), "\n");
    assert!(read_remaining(&mut data).ends_with("\r\n\r\nabc"));
    assert!(read_remaining(&mut tunnel).ends_with("\r\n\r\nabc"));
    assert_eq!(read_remaining(&mut body), "");
    assert!(is_open(&mut tcp), "sessions of other servers stay open");
    assert_eq!(fixture.cli("shutdown sessions server t/s1"), "\n");
    assert_eq!(read_remaining(&mut tcp), "");
    assert!(eventually(TIMEOUT, || fixture.rows().is_empty()));
    let log = fixture.log(&["/data", "/tunnel", "/body", " t t/s1 "]);
    for (request, end) in
        [("/data", " 200 54 - - KD-- "), ("/tunnel", " - - K--- "), ("/body", " -1 0 - - K--- ")]
    {
        let line = log.lines().find(|line| line.contains(request)).unwrap_or_default();
        assert!(line.contains(end), "{request}: {log}");
    }
    assert!(log.lines().any(|line| line.contains(" t t/s1 ") && line.contains(" K- ")), "{log}");
}

#[test]
fn shutdown_ends_a_queued_session() {
    let fixture = Fixture::new(1);
    let (_client, _served) = fixture.served(fixture.sandbox.front, &get("/q1"));
    let mut waiting = fixture.client(fixture.sandbox.front, &get("/q2"));
    let queued = || fixture.rows().into_iter().find(|row| row.contains(" be=q srv=<none> "));
    assert!(eventually(TIMEOUT, || queued().is_some()));
    assert_eq!(fixture.cli(&format!("shutdown session {}", id(&queued().unwrap()))), "\n");
    if is_lb() {
        assert_eq!(read_remaining(&mut waiting), "");
        let log = fixture.log(&["/q2"]);
        let line = log.lines().find(|line| line.contains("/q2")).unwrap_or_default();
        assert!(line.contains(" q/<NOSRV> ") && line.contains(" -1 0 - - K--- "), "{log}");
    }
}

#[test]
fn sessions_ended_by_a_hard_stop_are_logged() {
    let mut fixture = Fixture::new(2);
    let (mut client, _served) = fixture.served(fixture.sandbox.front, &get("/a"));
    let (mut tcp, _tcp_served) = fixture.served(fixture.tcp, "hello");
    fixture.running.signal(Signal::SIGUSR1);
    assert!(read_remaining(&mut client).starts_with("HTTP/1.1 502 Bad Gateway\r\n"));
    assert_eq!(read_remaining(&mut tcp), "");
    let end = fixture.running.wait();
    assert_eq!(end, Exit::Code(0));
    let log = fixture.running.output(end).stdout;
    assert!(log.lines().any(|line| line.contains(" 502 ") && line.contains(" KH-- ")), "{log}");
    assert!(log.lines().any(|line| line.contains(" t t/s1 ") && line.contains(" K- ")), "{log}");
}

#[test]
fn shutdown_ends_a_runtime_api_session() {
    let fixture = Fixture::new(1);
    let mut session = std::os::unix::net::UnixStream::connect(fixture.sandbox.path("cli")).unwrap();
    session.set_read_timeout(Some(TIMEOUT)).unwrap();
    session.write_all(b"prompt\n").unwrap();
    assert_ne!(session.read(&mut [0; 16]).unwrap(), 0);
    let all = fixture.cli("show sess");
    let row = all.lines().find(|line| line.contains(" fe=GLOBAL ")).unwrap();
    assert_eq!(fixture.cli(&format!("shutdown session {}", id(row))), "\n");
    let mut left = Vec::new();
    session.read_to_end(&mut left).unwrap();
}

#[test]
fn threads_and_descriptors_are_shown() {
    if !needs_lb() {
        return;
    }
    let fixture = Fixture::new(2);
    let (_client, _served) = fixture.served(fixture.sandbox.front, &get("/a"));
    let activity = fixture.cli("show activity");
    // Expect two sessions: the pending HTTP request and the runtime API session that ran `show activity`.
    assert!(activity.contains("\nsessions: 2 [ "), "{activity}");
    assert!(!fixture.cli("show activity 0").contains('['));
    assert_eq!(fixture.cli("show threads").matches("stuck=0").count(), 2);
    let listening = format!(" listening local={}\n", fixture.sandbox.front);
    assert_eq!(fixture.cli("show fd").matches(&listening).count(), 2);
    assert!(fixture.cli("show pools").starts_with("Dumping pools usage."));
}

#[test]
fn wait_srv_removable_waits_for_sessions_to_end() {
    if !needs_lb() {
        return;
    }
    let fixture = Fixture::new(1);
    let (mut client, _served) = fixture.served(fixture.sandbox.front, &get("/a"));
    let early = fixture.cli("disable server b/s1;wait 20ms srv-removable b/s1");
    assert_eq!(
        early,
        "\nWait delay expired. Server still has connections attached to it, cannot remove it.\n\n"
    );
    let words = "shutdown sessions server b/s1;wait 5s srv-removable b/s1;del server b/s1";
    assert_eq!(fixture.cli(words), "\nDone.\n\nServer deleted.\n\n");
    assert!(read_some(&mut client).starts_with("HTTP/1.1 502 Bad Gateway\r\n"));
}
