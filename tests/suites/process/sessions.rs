//! Listing and terminating sessions with `show sess` and `shutdown session`.

use crate::process::program::{self, TIMEOUT, handles_usr1, is_lb, needs_lb};
use crate::support::compare::read_until_closed;
use crate::support::site::Site;
use lb_harness::wait;
use nix::sys::signal::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

/// The timeouts are longer than any wait, so that only the test ends a session.
const CONFIG: &str = "global
    log stdout format raw local0
    hard-stop-after 300ms
defaults
    mode http
    log global
    option httplog
    timeout connect 20s
    timeout client 10m
    timeout server 10m
    timeout queue 10m
frontend f
    bind <0>
    use_backend q if { path_beg /q }
    default_backend b
backend b
    server s1 <2>
backend q
    server s1 <2> maxconn 1
listen t
    mode tcp
    option tcplog
    bind <1>
    server s1 <2>";

/// Starts a proxy. Also returns its server, which only responds when the test does.
fn start(threads: usize) -> (Site, TcpListener) {
    let mut site = Site::new();
    site.program = program::path();
    site.threads = threads;
    let server = TcpListener::bind(site.at[2]).unwrap();
    site.start_without_master(CONFIG);
    let pid = site.process().pid().cast_signed();
    wait::until("the signal handlers", || handles_usr1(pid));
    (site, server)
}

/// Returns the lines of `show sess`, excluding runtime API sessions.
fn sessions(site: &Site) -> Vec<String> {
    let all = site.cli("show sess");
    all.lines()
        .filter(|line| line.contains(" fe=") && !line.contains(" fe=GLOBAL "))
        .map(str::to_owned)
        .collect()
}

fn send(to: SocketAddr, text: &str) -> TcpStream {
    let mut client = TcpStream::connect(to).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.write_all(text.as_bytes()).unwrap();
    client
}

/// Connects to the proxy at `to`, sends `text` and waits until it reaches `server`. Returns the client's socket
/// and the server's socket.
fn open_session(server: &TcpListener, to: SocketAddr, text: &str) -> (TcpStream, TcpStream) {
    let client = send(to, text);
    let (mut served, _) = server.accept().unwrap();
    assert_ne!(served.read(&mut [0; 4096]).unwrap(), 0);
    (client, served)
}

/// Waits until the log contains each of `expected`, then stops the proxy and returns the log. SIGTERM does not
/// wait for sessions to write their log lines.
fn final_log(mut site: Site, expected: &[&str]) -> String {
    let process = site.process();
    for text in expected {
        wait::for_text(text, || process.stdout());
    }
    process.signal(Signal::SIGTERM).unwrap();
    assert_eq!(process.wait(TIMEOUT).unwrap().signal(), Some(Signal::SIGTERM as i32));
    process.stdout()
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")
}

/// Returns the session ID at the start of a `show sess` line.
fn id(row: &str) -> &str {
    row.split(':').next().unwrap()
}

fn read_remaining(client: &mut TcpStream) -> String {
    // `is_open` shortens the timeout.
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    String::from_utf8_lossy(&read_until_closed(client)).into_owned()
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
    let (site, server) = start(2);
    let idle = send(site.at[0], "");
    let (client, mut served) = open_session(&server, site.at[0], &get("/a"));
    let (_tcp, _tcp_served) = open_session(&server, site.at[1], "hello");

    let rows = sessions(&site);
    assert_eq!(rows.len(), 2, "{rows:?}");
    let src = client.local_addr().unwrap();
    let start = format!(": proto=tcpv4 src={src} fe=f be=b srv=s1 ");
    assert!(rows[0].starts_with("0x") && rows[0].contains(&start), "{rows:?}");
    assert!(rows[1].contains(" fe=t be=t srv=s1 "), "{rows:?}");
    assert!(site.cli("show sess").contains(" fe=GLOBAL be=<NONE> srv=<none> "));

    let one = site.cli(&format!("show sess {}", id(&rows[0])));
    for part in [
        &format!("proto=tcpv4 source={src}\n"),
        "\n  frontend=f (id=2 mode=http), listener=? (id=1) addr=",
        "\n  backend=b (id=3 mode=http)",
        "\n  server=s1 (id=1) addr=",
    ] {
        assert!(one.contains(part), "{part}: {one}");
    }

    // The session of the previous command may still be closing.
    let all = || site.cli("show sess all");
    wait::for_value(3, || all().matches(" source=").count());
    served.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
    wait::until("the finished session to leave the list", || sessions(&site).len() == 1);
    drop((idle, client));
}

#[test]
fn show_sess_names_the_backends_and_servers_from_before_and_after_a_reload() {
    if !needs_lb() {
        return;
    }
    let config = |backends: [&str; 2]| {
        let mut text = "frontend f
            bind <0>
            use_backend %[path,field(2,/)]\n"
            .to_owned();
        for name in backends {
            text += &format!(
                "backend {name}
                    use-server one if {{ path_end /one }}
                    use-server two if {{ path_end /two }}
                    server one <1>
                    server two <1>\n"
            );
        }
        text
    };
    let mut site = Site::new();
    site.threads = 2;
    let server = TcpListener::bind(site.at[1]).unwrap();
    let paths = ["/kept/one", "/removed/two", "/kept/two", "/added/one"];

    site.start(&config(["kept", "removed"]));
    let open = |path: &&str| open_session(&server, site.at[0], &get(path));
    let mut connections = Vec::from_iter(paths[..2].iter().map(open));
    site.reload(&config(["added", "kept"]));
    connections.extend(paths[2..].iter().map(open));

    let rows = sessions(&site);
    for (path, (client, _)) in paths.iter().zip(&connections) {
        let (backend, name) = path[1..].split_once('/').unwrap();
        let expected = format!(" src={} fe=f be={backend} srv={name} ", client.local_addr().unwrap());
        assert!(rows.iter().any(|row| row.contains(&expected)), "{expected}: {rows:?}");
    }
    assert_eq!(site.cli("show sess backend kept").matches(" fe=f ").count(), 2);
}

#[test]
fn shutdown_while_awaiting_a_response_returns_502_and_keeps_alive() {
    for threads in [1, 2] {
        let (site, server) = start(threads);
        let (mut client, _served) = open_session(&server, site.at[0], &get("/a"));
        let (mut other, _other_served) = open_session(&server, site.at[0], &get("/b"));

        let rows = sessions(&site);
        let src = format!(" src={} ", client.local_addr().unwrap());
        let row = rows.iter().find(|row| row.contains(&src)).unwrap();
        assert_eq!(site.cli(&format!("shutdown session {}", id(row))), "\n");
        assert!(read_some(&mut client).starts_with("HTTP/1.1 502 Bad Gateway\r\n"));
        assert!(is_open(&mut client) && is_open(&mut other));
        wait::for_value(1, || sessions(&site).len());
        if is_lb() {
            // Shutting down the same session again must fail. Skip this on HAProxy, which reuses session
            // IDs: the ID would now belong to the CLI session that sends this command.
            let again = site.cli(&format!("shutdown session {}", id(row)));
            assert_eq!(again, "No such session (use 'show sess').\n\n");
        }

        let log = final_log(site, &["GET /a "]);
        let line = log.lines().find(|line| line.contains("\"GET /a HTTP/1.1\"")).unwrap();
        assert!(line.contains(" f b/s1 ") && line.contains(" 502 209 - - KH-- "), "{log}");
        assert!(!log.contains("GET /b"), "{log}");
    }
}

#[test]
fn shutdown_sessions_server_ends_sessions_in_every_phase() {
    let (site, server) = start(2);
    let front = site.at[0];
    let (mut data, mut data_served) = open_session(&server, front, &get("/data"));
    data_served.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nabc").unwrap();
    assert!(data.peek(&mut [0; 1]).is_ok());
    let (mut tunnel, mut tunnel_served) = open_session(
        &server,
        front,
        "GET /tunnel HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n",
    );
    tunnel_served.write_all(b"HTTP/1.1 101 Up\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\nabc").unwrap();
    assert!(tunnel.peek(&mut [0; 1]).is_ok());
    let post = "POST /body HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nabc";
    let (mut body, _body_served) = open_session(&server, front, post);
    let (mut tcp, _tcp_served) = open_session(&server, site.at[1], "hello");
    assert_eq!(sessions(&site).len(), 4);

    assert_eq!(site.cli("shutdown sessions server b/s1"), "\n");
    assert!(read_remaining(&mut data).ends_with("\r\n\r\nabc"));
    assert!(read_remaining(&mut tunnel).ends_with("\r\n\r\nabc"));
    assert_eq!(read_remaining(&mut body), "");
    assert!(is_open(&mut tcp), "sessions of other servers stay open");
    assert_eq!(site.cli("shutdown sessions server t/s1"), "\n");
    assert_eq!(read_remaining(&mut tcp), "");
    wait::until("the end of all sessions", || sessions(&site).is_empty());

    let log = final_log(site, &["/data", "/tunnel", "/body", " t t/s1 "]);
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
    let (site, server) = start(1);
    let (_client, _served) = open_session(&server, site.at[0], &get("/q1"));
    let mut waiting = send(site.at[0], &get("/q2"));
    let queued = || sessions(&site).into_iter().find(|row| row.contains(" be=q srv=<none> "));
    let row = wait::for_some("the queued session", queued);
    assert_eq!(site.cli(&format!("shutdown session {}", id(&row))), "\n");
    if is_lb() {
        assert_eq!(read_remaining(&mut waiting), "");
        let log = final_log(site, &["/q2"]);
        let line = log.lines().find(|line| line.contains("/q2")).unwrap_or_default();
        assert!(line.contains(" q/<NOSRV> ") && line.contains(" -1 0 - - K--- "), "{log}");
    }
}

#[test]
fn sessions_ended_by_a_hard_stop_are_logged() {
    let (mut site, server) = start(2);
    let (mut client, _served) = open_session(&server, site.at[0], &get("/a"));
    let (mut tcp, _tcp_served) = open_session(&server, site.at[1], "hello");
    site.soft_stop();
    assert!(read_remaining(&mut client).starts_with("HTTP/1.1 502 Bad Gateway\r\n"));
    assert_eq!(read_remaining(&mut tcp), "");
    assert_eq!(site.process().wait(TIMEOUT).unwrap().code(), Some(0));
    let log = site.process().stdout();
    assert!(log.lines().any(|line| line.contains(" 502 ") && line.contains(" KH-- ")), "{log}");
    assert!(log.lines().any(|line| line.contains(" t t/s1 ") && line.contains(" K- ")), "{log}");
}

#[test]
fn shutdown_ends_a_runtime_api_session() {
    let (site, _server) = start(1);
    let mut session = std::os::unix::net::UnixStream::connect(site.path("admin.sock")).unwrap();
    session.set_read_timeout(Some(TIMEOUT)).unwrap();
    session.write_all(b"prompt\n").unwrap();
    assert_ne!(session.read(&mut [0; 16]).unwrap(), 0);
    let all = site.cli("show sess");
    let row = all.lines().find(|line| line.contains(" fe=GLOBAL ")).unwrap();
    assert_eq!(site.cli(&format!("shutdown session {}", id(row))), "\n");
    let mut left = Vec::new();
    session.read_to_end(&mut left).unwrap();
}

#[test]
fn threads_and_descriptors_are_shown() {
    if !needs_lb() {
        return;
    }
    let (site, server) = start(2);
    let (_client, _served) = open_session(&server, site.at[0], &get("/a"));
    let activity = site.cli("show activity");
    // Expect two sessions: the pending HTTP request and the runtime API session that ran `show activity`.
    assert!(activity.contains("\nsessions: 2 [ "), "{activity}");
    assert!(!site.cli("show activity 0").contains('['));
    assert_eq!(site.cli("show threads").matches("stuck=0").count(), 2);
    let listening = format!(" listening local={}\n", site.at[0]);
    assert_eq!(site.cli("show fd").matches(&listening).count(), 2);
    assert!(site.cli("show pools").starts_with("Dumping pools usage."));
}

#[test]
fn wait_srv_removable_waits_for_sessions_to_end() {
    if !needs_lb() {
        return;
    }
    let (site, server) = start(1);
    let (mut client, _served) = open_session(&server, site.at[0], &get("/a"));
    let early = site.cli("disable server b/s1;wait 20ms srv-removable b/s1");
    assert_eq!(
        early,
        "\nWait delay expired. Server still has connections attached to it, cannot remove it.\n\n"
    );
    let words = "shutdown sessions server b/s1;wait 5s srv-removable b/s1;del server b/s1";
    assert_eq!(site.cli(words), "\nDone.\n\nServer deleted.\n\n");
    assert!(read_some(&mut client).starts_with("HTTP/1.1 502 Bad Gateway\r\n"));
}

#[test]
fn a_purged_server_goes_after_its_last_session() {
    if !needs_lb() {
        return;
    }
    let (site, server) = start(1);
    let (_client, _served) = open_session(&server, site.at[0], &get("/a"));
    assert_eq!(site.cli("purge server b/s1"), "Server scheduled for purge.\n\n");
    assert_eq!(site.stat("b", "s1", "status"), "MAINT");
    assert_eq!(site.cli("shutdown sessions server b/s1;wait -u 1m srv-unknown b/s1"), "\nDone.\n\n");
    assert_eq!(site.stat("b", "s1", "status"), "");
}
