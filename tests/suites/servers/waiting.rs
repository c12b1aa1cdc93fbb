//! `option wait-for-server`: requests and sessions wait in the queue while their backend has no server.

use crate::support::client::get;
use crate::support::compare::{GET, connect, read_until, read_until_closed};
use crate::support::{origin::Origin, pki::Ca, site::Site};
use lb_harness::wait;
use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
const CHECK: &str = "check inter 100ms fall 1 rise 1";

fn config(lines: &str) -> String {
    format!(
        "listen app
            bind <0>
            option wait-for-server
            timeout queue 60s
            {lines}"
    )
}

fn send(to: SocketAddr, path: &str) -> TcpStream {
    let mut client = connect(to);
    client.write_all(GET.replacen('/', path, 1).as_bytes()).unwrap();
    client
}

fn status(client: &mut TcpStream) -> u16 {
    read_until(client, "\r\n")[9..12].parse().unwrap()
}

fn wait_for_queue(site: &Site, length: usize) {
    wait::until("the queue's length", || site.stat("app", "BACKEND", "qcur") == length.to_string());
}

/// Sends `count` requests, each once its predecessor waits.
fn send_in_order(site: &Site, count: usize) -> Vec<TcpStream> {
    let send_next = |number: usize| {
        let client = send(site.at[0], &format!("/{number}"));
        wait_for_queue(site, number + 1);
        // Requests that arrive in the same millisecond have the same rank.
        std::thread::sleep(std::time::Duration::from_millis(3));
        client
    };
    (0..count).map(send_next).collect()
}

/// Accepts connections, skipping those of health checks, and returns the first with a request, and that request's path.
fn next_request(listener: &TcpListener) -> (TcpStream, String) {
    loop {
        let mut server = listener.accept().unwrap().0;
        if matches!(server.peek(&mut [0]), Ok(1)) {
            let path = read_until(&mut server, "\r\n\r\n").split(' ').nth(1).unwrap().to_owned();
            return (server, path);
        }
    }
}

/// Answers `count` requests, and returns their paths.
fn serve(listener: &TcpListener, count: usize) -> Vec<String> {
    let answer = |_| {
        let (mut server, path) = next_request(listener);
        server.write_all(OK).unwrap();
        path
    };
    (0..count).map(answer).collect()
}

#[test]
fn requests_continue_in_order_whether_or_not_a_check_notices() {
    for (engine, options) in [("native", CHECK), ("native", ""), ("pingora", CHECK), ("pingora", "")] {
        let site = Site::running(&config(&format!("engine {engine}\n server s <1> maxconn 1 {options}")));
        let mut clients = send_in_order(&site, 5);

        let listener = TcpListener::bind(site.at[1]).unwrap();
        assert_eq!(serve(&listener, 5), ["/0", "/1", "/2", "/3", "/4"], "{engine} {options}");
        assert!(clients.iter_mut().all(|client| status(client) == 200));
        assert_eq!(site.stat("app", "s", "smax"), "1");
    }
}

#[test]
fn a_tcp_session_waits_for_a_server_that_speaks_first() {
    let site = Site::running(&config("mode tcp\n server s <1>"));
    let mut client = connect(site.at[0]);
    wait_for_queue(&site, 1);

    let listener = TcpListener::bind(site.at[1]).unwrap();
    listener.accept().unwrap().0.write_all(b"220 ready\r\n").unwrap();
    assert_eq!(read_until(&mut client, "\r\n"), "220 ready\r\n");
}

#[test]
fn the_wait_ends_with_timeout_queue_and_is_logged() {
    for server in ["server s <1>", "server s <1> disabled", ""] {
        let lines = format!(
            "timeout queue 300ms
            log stderr local0
            log-format 'ended %ts %s waited %Tw.'
            {server}"
        );
        let site = Site::running(&config(&lines));
        assert_eq!(get(site.at[0], "/", &[]).status, 503);
        wait::until("the log line", || site.messages().contains("ended sQ <NOSRV> waited "));
        assert!(!site.messages().contains("waited -1") && !site.messages().contains("waited 0."));
    }
}

#[test]
fn a_server_may_arrive_by_a_command_or_a_reload() {
    let arrivals: [fn(&Site); 4] = [
        |site| _ = site.cli(&format!("add server app/new {}; enable server app/new", site.at[2])),
        |site| {
            _ = site.cli(&format!("set server app/old addr {} port {}", site.at[2].ip(), site.at[2].port()))
        },
        |site| site.reload(&config("balance roundrobin\n server new <2>")),
        |site| site.reload(&config("balance roundrobin\n server old <2>")),
    ];
    for arrive in arrivals {
        let site = Site::running(&config("balance roundrobin\n server old <1>"));
        let listener = TcpListener::bind(site.at[2]).unwrap();
        let mut clients = send_in_order(&site, 3);
        arrive(&site);
        serve(&listener, 3);
        assert!(clients.iter_mut().all(|client| status(client) == 200));
    }
}

#[test]
fn a_request_keeps_waiting_when_a_reload_replaces_its_refusing_server_with_another() {
    let site = Site::running(&config("server old <1>"));
    let mut client = send(site.at[0], "/");
    wait_for_queue(&site, 1);
    site.reload(&config("server new <2>"));
    wait::until("an attempt", || site.stat("app", "new", "stot") != "0");

    serve(&TcpListener::bind(site.at[2]).unwrap(), 1);
    assert_eq!(status(&mut client), 200);
}

#[test]
fn a_backup_that_comes_up_takes_the_waiting_requests() {
    let site = Site::running(&config(&format!("server main <1> {CHECK}\n server spare <2> backup {CHECK}")));
    wait::until("the checks", || site.stat("app", "BACKEND", "status") == "DOWN");
    let mut client = send(site.at[0], "/");
    wait_for_queue(&site, 1);

    serve(&TcpListener::bind(site.at[2]).unwrap(), 1);
    assert_eq!(status(&mut client), 200);
}

#[test]
fn a_backup_takes_the_waiting_requests_once_the_active_server_is_out() {
    let changes = ["health down", "state drain", "state maint; del server app/main"];
    for change in changes {
        let site = Site::running(&config("server main <1>\n server spare <2> backup"));
        let listener = TcpListener::bind(site.at[2]).unwrap();
        let mut client = send(site.at[0], "/");
        wait_for_queue(&site, 1);

        site.cli(&format!("set server app/main {change}"));
        serve(&listener, 1);
        assert_eq!(status(&mut client), 200);
    }
}

#[test]
fn a_refused_request_is_redispatched_to_another_tier() {
    let site =
        Site::running(&config("option redispatch 1\n server near <1>\n server far <2> tier 1 disabled"));
    let listener = TcpListener::bind(site.at[2]).unwrap();
    let mut waiting = send(site.at[0], "/");
    wait_for_queue(&site, 1);

    site.cli("enable server app/far");
    serve(&listener, 1);
    assert_eq!(status(&mut waiting), 200);

    let mut later = send(site.at[0], "/");
    serve(&listener, 1);
    assert_eq!(status(&mut later), 200);
}

#[test]
fn a_server_of_another_tier_takes_the_queue_if_it_returns_first() {
    let site = Site::running(&config("retries 0\n server near <1>\n server far <2> tier 1"));
    let mut clients = send_in_order(&site, 3);
    let listener = TcpListener::bind(site.at[2]).unwrap();
    serve(&listener, 3);
    assert_eq!(clients.iter_mut().map(status).collect::<Vec<_>>(), [200; 3]);
}

#[test]
fn an_old_worker_checks_the_servers_for_which_its_requests_wait() {
    let mut site = Site::running(&config(&format!("server s <1> {CHECK}")));
    wait::until("the check", || site.stat("app", "BACKEND", "status") == "DOWN");
    let mut client = send(site.at[0], "/");
    wait_for_queue(&site, 1);

    let front = site.at[0];
    let back = site.at[1];
    let server = std::thread::spawn(move || {
        wait::until("the stop", || TcpStream::connect(front).is_err());
        serve(&TcpListener::bind(back).unwrap(), 1);
    });
    site.soft_stop();
    assert_eq!(status(&mut client), 200);
    server.join().unwrap();
}

#[test]
fn a_request_that_a_server_has_received_is_not_repeated() {
    let site = Site::running(&config("server s <1>"));
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let mut client = send(site.at[0], "/");
    let received = next_request(&listener);
    drop(listener);
    drop(received);
    assert_eq!(status(&mut client), 502);
}

#[test]
fn a_request_that_retry_on_repeats_waits_too() {
    let site = Site::running(&config("retry-on empty-response\n server s <1>"));
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let mut client = send(site.at[0], "/");
    let received = next_request(&listener);
    drop(listener);
    drop(received);
    wait_for_queue(&site, 1);

    serve(&TcpListener::bind(site.at[1]).unwrap(), 1);
    assert_eq!(status(&mut client), 200);
}

#[test]
fn slowstart_holds_although_no_check_has_noticed_the_restart() {
    let site = Site::running(&config("server s <1> maxconn 40 slowstart 1h"));
    let _clients = send_in_order(&site, 5);
    // The second request may have tried the server while the first was out of the queue as a probe.
    site.cli("clear counters");
    serve(&TcpListener::bind(site.at[1]).unwrap(), 5);
    assert_eq!(site.stat("app", "s", "smax"), "1");
}

#[test]
fn an_interrupted_handshake_is_an_outage_but_a_wrong_protocol_is_not() {
    let site = Site::running(&config("retries 0\n server s <1> ssl verify none"));
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let mut client = send(site.at[0], "/");
    let closing = listener.accept().unwrap().0;
    closing.shutdown(std::net::Shutdown::Write).unwrap();

    let mut server = listener.accept().unwrap().0;
    server.write_all(OK).unwrap();
    assert_eq!(status(&mut client), 503);
    assert_eq!(site.stat("app", "BACKEND", "qmax"), "1");
}

#[test]
fn a_server_that_returns_with_a_wrong_protocol_ends_the_outage() {
    let site = Site::running(&config(
        "retries 0
         timeout queue 1h
         timeout connect 1h
         server s <1> ssl verify none",
    ));
    let _clients = send_in_order(&site, 120);
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let mut first = listener.accept().unwrap().0;
    first.write_all(OK).unwrap();

    // The other handshakes get no response, so probes alone would not empty the queue within the test's timeout.
    wait_for_queue(&site, 0);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_backend_whose_server_only_refuses_is_reported_as_down() {
    let site = Site::running(&config("server s <1>"));
    let _clients = send_in_order(&site, 2);
    wait::until("the problem", || site.cli("show problems").contains("CRITICAL backend-down app"));
}

#[test]
fn a_forced_request_does_not_go_to_another_server() {
    let lines = "retries 0
        force-persist if TRUE
        use-server dead if TRUE
        server dead <1>
        server other <2>";
    let site = Site::running(&config(lines));
    let _other = TcpListener::bind(site.at[2]).unwrap();
    assert_eq!(get(site.at[0], "/", &[]).status, 503);
}

#[test]
fn a_client_that_leaves_frees_its_place() {
    let site = Site::running(&config("server s <1> disabled"));
    let mut clients = send_in_order(&site, 2);
    // This body does not fit into lb's buffer, so a read cannot find the close.
    let mut upload = connect(site.at[0]);
    upload.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 40000\r\n\r\n").unwrap();
    upload.write_all(&[0; 40_000]).unwrap();
    clients.push(upload);
    wait_for_queue(&site, 3);

    drop(clients);
    wait_for_queue(&site, 0);
    wait::until("the ends", || site.stat("app", "FRONTEND", "scur") == "0");
}

#[test]
fn waiting_requests_leave_connections_for_other_backends() {
    let site = Site::running(
        "frontend web
            bind <0>
            maxconn 10
            http-request return status 200 if { path /other }
            default_backend app
        backend app
            option wait-for-server
            timeout queue 60s
            server s <1>",
    );
    let _waiting = send_in_order(&site, 9);
    let mut surplus = send(site.at[0], "/");
    assert_eq!(status(&mut surplus), 503);
    // The refused client must not keep the last connection.
    read_until_closed(&mut surplus);
    assert_eq!(get(site.at[0], "/other", &[]).status, 200);
}

#[test]
fn the_backend_is_still_reported_as_down() {
    let site = Site::running(&format!(
        "frontend web
            bind <0>
            monitor-uri /health
            monitor fail if {{ nbsrv(app) eq 0 }}
            use_backend app if {{ path /app }}
        backend app
            option wait-for-server
            timeout queue 60s
            server s <1> {CHECK}"
    ));
    wait::until("the check", || site.stat("app", "BACKEND", "status") == "DOWN");
    let _client = send(site.at[0], "/app");
    wait_for_queue(&site, 1);
    assert_eq!(get(site.at[0], "/health", &[]).status, 503);
    wait::until("the problem", || site.cli("show problems").contains("CRITICAL backend-down app"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn timeout_queue_includes_the_wait_behind_a_busy_server() {
    let site = Site::running(&config(
        "timeout queue 3s
         log stderr local0
         log-format 'ended %ts after %Tw.'
         server s <1> maxconn 1",
    ));
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let _first = send(site.at[0], "/");
    let _busy = next_request(&listener);
    let mut client = send(site.at[0], "/");
    wait_for_queue(&site, 1);

    std::thread::sleep(std::time::Duration::from_secs(2));
    site.cli("set server app/s state maint");
    assert_eq!(status(&mut client), 503);
    wait::for_text("ended sQ after ", || site.messages());
    let messages = site.messages();
    let waited = messages.split("ended sQ after ").nth(1).unwrap().split('.').next().unwrap();
    // A second timeout would end after 5 s at the earliest.
    assert!(waited.parse::<u32>().unwrap() < 5000, "{waited}");
}

#[test]
fn a_request_follows_its_renamed_backend() {
    for options in ["", CHECK] {
        let original = config(&format!("server s <1> {options}"));
        let site = Site::running(&original);
        let mut client = send(site.at[0], "/");
        wait_for_queue(&site, 1);

        // The first backend has the same server line, but checks for another role.
        site.reload(&format!(
            "backend replicas
                option wait-for-server
                option httpchk GET /replica
                server s <1> {options}
            {}",
            original.replace("listen app", "listen renamed")
        ));
        wait::until("the move", || site.stat("renamed", "BACKEND", "qcur") == "1");
        let listener = TcpListener::bind(site.at[1]).unwrap();
        wait::until("the request", || {
            let (mut server, path) = next_request(&listener);
            path == "/" && server.write_all(OK).is_ok()
        });
        assert_eq!(status(&mut client), 200);
    }
}

#[test]
fn a_server_that_is_drained_during_a_probe_gets_no_request() {
    let origin = Origin::start(|_| OK.to_vec());
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.pem").issue("a", 1);
    site.start(&config(&format!(
        "timeout connect 1h
            server s <1> ssl verify none
        listen tls
            bind <2> ssl crt a.pem
            server s {}",
        origin.address
    )));
    let mut client = send(site.at[0], "/");
    wait_for_queue(&site, 1);

    // The probe's handshake completes only after the drain.
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let near = listener.accept().unwrap().0;
    site.cli("set server app/s state drain");
    let far = connect(site.at[2]);
    let relay = |mut from: &TcpStream, mut to: &TcpStream| {
        // Either side may end with a reset.
        _ = std::io::copy(&mut from, &mut to);
        _ = to.shutdown(std::net::Shutdown::Both);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| relay(&near, &far));
        scope.spawn(|| relay(&far, &near));
    });
    assert!(origin.requests("/").is_empty());
    wait_for_queue(&site, 1);

    site.cli(&format!("set server app/s addr {} port {}", site.at[2].ip(), site.at[2].port()));
    site.cli("set server app/s state ready");
    assert_eq!(status(&mut client), 200);
}

#[test]
fn the_large_upload_of_a_client_that_has_left_is_not_completed() {
    const SIZE: usize = 300_000;
    for engine in ["native", "pingora"] {
        let site = Site::running(&config(&format!("engine {engine}\n server s <1> disabled")));
        let listener = TcpListener::bind(site.at[1]).unwrap();
        // The close stays in the client's socket, behind the data for which lb has no room.
        let mut client = connect(site.at[0]);
        socket2::SockRef::from(&client).set_send_buffer_size(1 << 20).unwrap();
        write!(client, "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {SIZE}\r\n\r\n").unwrap();
        client.write_all(&vec![b'~'; SIZE]).unwrap();
        wait_for_queue(&site, 1);
        drop(client);

        site.cli("enable server app/s");
        let server = std::thread::spawn(move || {
            let mut server = listener.accept().unwrap().0;
            server.set_read_timeout(Some(crate::support::TIMEOUT)).unwrap();
            read_until_closed(&mut server).iter().filter(|byte| **byte == b'~').count()
        });
        wait::until("the end", || site.stat("app", "FRONTEND", "scur") == "0");
        // End the thread's wait, in case lb has noticed the close in the queue. This fails if the thread has finished.
        _ = TcpStream::connect(site.at[1]);
        assert!(server.join().unwrap() < SIZE, "{engine}");
    }
}
