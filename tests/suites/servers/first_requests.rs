//! Without `http-reuse`, a client's first request takes an idle server connection, and is repeated if that is stale.

use crate::support::TIMEOUT;
use crate::support::client::{Connection, get};
use crate::support::compare::{GET, connect, exchange, read_until};
use crate::support::site::{ENGINES, Site};
use crate::support::{message::response, origin::Origin};
use lb_harness::host::Need;
use lb_harness::{loopback, skip, wait};
use socket2::{SockFilter, SockRef};
use std::io::Write;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

fn wait_for_idle_connection(site: &Site) {
    wait::for_value("1", || site.stat("l", "s", "srv_icur"));
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Sends a request on a new client connection.
fn send_request(site: &Site) -> TcpStream {
    let mut client = connect(site.at[0]);
    client.write_all(GET.as_bytes()).unwrap();
    client
}

#[track_caller]
fn receive_request(server: &mut TcpStream) {
    let head = read_until(server, "\r\n\r\n");
    assert!(head.starts_with("GET / "), "{head:?}");
}

#[track_caller]
fn receive_status(client: &mut TcpStream, status: u16) {
    let head = read_until(client, "\r\n\r\n");
    assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head:?}");
}

/// Serves the request of `client` on a new server connection, and returns that connection once it is idle.
#[track_caller]
fn serve_on_new_connection(site: &Site, listener: &TcpListener, mut client: TcpStream) -> TcpStream {
    let mut server = accept(listener);
    receive_request(&mut server);
    server.write_all(&response(200, "", "")).unwrap();
    receive_status(&mut client, 200);
    wait_for_idle_connection(site);
    server
}

#[test]
fn only_a_request_that_can_be_repeated_reuses_a_connection() {
    for (defaults, method, header, body, connections) in [
        ("", "GET", None, "", 1),
        ("", "HEAD", None, "", 1),
        ("", "POST", None, "", 2),
        ("", "GET", None, "body", 2),
        ("", "GET", Some(("authorization", "Negotiate YWJj")), "", 2),
        ("", "GET", Some(("authorization", "Kerberos YWJj")), "", 2),
        ("", "GET", Some(("x-once", "1")), "", 2),
        ("http-reuse safe", "GET", None, "", 2),
    ] {
        let origin = Origin::start(|_| response(200, "", "ok"));
        let site = Site::running(&format!(
            " {defaults}
             listen l
                 bind <0>
                 http-request disable-l7-retry if {{ req.hdr(x-once) -m found }}
                 server s {} pool-purge-delay 1h",
            origin.address
        ));
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        wait_for_idle_connection(&site);

        let mut client = Connection::open(site.at[0], false, None).unwrap();
        assert_eq!(client.send(method, "/", header.as_slice(), body).unwrap().status, 200);
        assert_eq!(origin.connections().len(), connections, "{defaults} {method} {header:?} {body}");
    }
}

#[test]
fn a_first_request_does_not_follow_a_head_request() {
    let origin = Origin::start(|_| response(200, "", ""));
    let site =
        Site::running(&format!("listen l\n bind <0>\n server s {} pool-purge-delay 1h", origin.address));
    let mut client = Connection::open(site.at[0], false, None).unwrap();
    assert_eq!(client.send("HEAD", "/", &[], "").unwrap().status, 200);
    wait_for_idle_connection(&site);

    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    assert_eq!(origin.connections().len(), 2);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn first_requests_do_not_keep_one_connection_busy_for_ever() {
    let origin = Origin::start(|_| response(200, "", ""));
    let site =
        Site::running(&format!("listen l\n bind <0>\n server s {} pool-purge-delay 1h", origin.address));
    wait::until("a second connection", || {
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        wait_for_idle_connection(&site);
        origin.connections().len() > 1
    });
}

#[test]
fn clients_that_close_leave_the_server_connection_in_the_pool() {
    let origin = Origin::start(|_| response(200, "", ""));
    let site = Site::running(&format!(
        "listen l
             bind <0>
             server s {} pool-purge-delay 1h",
        origin.address
    ));
    for request in ["GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n", "GET / HTTP/1.0\r\n\r\n", GET] {
        assert!(exchange(&mut connect(site.at[0]), request).contains(" 200 "));
        wait_for_idle_connection(&site);
    }
    assert_eq!(origin.connections().len(), 1);
}

/// The ways in which an idle connection turns out to be unusable.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    Close,
    Reset,
    IdleTimeout,
    /// The server's machine receives no more packets.
    Silence,
}

#[test]
fn a_stale_connection_is_replaced_without_a_failure() {
    assert_replaced(&[Loss::Close, Loss::Reset, Loss::IdleTimeout]);
}

#[test]
fn a_silent_connection_is_replaced_without_a_failure() {
    // Recent kernels need this capability for a filter on a TCP socket.
    if skip::unless(&[Need::NetAdmin]) {
        assert_replaced(&[Loss::Silence]);
    }
}

/// Loses the reused connection of one request in each of these ways, and checks that no client or counter notices.
fn assert_replaced(losses: &[Loss]) {
    // The BPF instruction `ret #0`.
    const DROP_PACKET: SockFilter = SockFilter::new(0x06, 0, 0, 0);

    for engine in ENGINES {
        let site = Site::with_engine(
            engine,
            "listen l
                 bind <0>
                 retries 0
                 retry-on none
                 server s <1> maxconn 1 pool-purge-delay 1h",
        );
        let listener = TcpListener::bind(site.at[1]).unwrap();
        let mut server = serve_on_new_connection(&site, &listener, send_request(&site));

        for &loss in losses {
            println!("{engine} {loss:?}");
            if loss == Loss::Silence {
                SockRef::from(&server).attach_filter(&[DROP_PACKET]).unwrap();
            }
            let client = send_request(&site);
            if loss != Loss::Silence {
                receive_request(&mut server);
            }
            match loss {
                Loss::Close => server.shutdown(Shutdown::Write).unwrap(),
                Loss::Reset => {
                    SockRef::from(&server).set_linger(Some(Duration::ZERO)).unwrap();
                    drop(server);
                }
                Loss::IdleTimeout => server.write_all(&response(408, "connection: close\n", "")).unwrap(),
                Loss::Silence => {}
            }
            server = serve_on_new_connection(&site, &listener, client);
        }

        assert_eq!(site.stat("l", "s", "stot"), (losses.len() + 1).to_string());
        let failures = ["econ", "eresp", "wretr", "wredis", "hrsp_4xx"];
        assert_eq!(failures.map(|name| site.stat("l", "s", name)), ["0"; 5]);
    }
}

#[test]
fn a_request_is_repeated_only_once_and_only_before_a_response() {
    let site = Site::running(
        "listen l
             bind <0>
             server s <1> pool-purge-delay 1h",
    );
    let listener = TcpListener::bind(site.at[1]).unwrap();

    let mut server = serve_on_new_connection(&site, &listener, send_request(&site));
    let mut client = send_request(&site);
    receive_request(&mut server);
    drop(server);
    receive_request(&mut accept(&listener));
    receive_status(&mut client, 502);
    assert_eq!(site.stat("l", "s", "connect"), "2");

    for (start, status) in [("HTTP/1.1 200", 502), ("HTTP/1.1 103 Early Hints\r\n\r\n", 103)] {
        let mut server = serve_on_new_connection(&site, &listener, send_request(&site));
        let connections = site.stat("l", "s", "connect");
        let mut client = send_request(&site);
        receive_request(&mut server);
        server.write_all(start.as_bytes()).unwrap();
        drop(server);
        receive_status(&mut client, status);
        if status == 103 {
            receive_status(&mut client, 502);
        }
        assert_eq!(site.stat("l", "s", "connect"), connections);
    }
}

#[test]
fn a_refused_repetition_still_has_all_retries() {
    let other = Origin::start(|_| response(200, "", ""));
    let address = loopback::free_port().unwrap();
    let listener = TcpListener::bind(address).unwrap();
    let site = Site::running(&format!(
        "listen l
             bind <0>
             retries 1
             option redispatch
             use-server s if TRUE
             server s {address} pool-purge-delay 1h
             server other {}",
        other.address
    ));
    let mut server = serve_on_new_connection(&site, &listener, send_request(&site));

    drop(listener);
    let mut client = send_request(&site);
    receive_request(&mut server);
    drop(server);
    receive_status(&mut client, 200);
    assert_eq!(other.requests("/").len(), 1);
    assert_eq!(["eresp", "wretr", "wredis"].map(|name| site.stat("l", "s", name)), ["0", "0", "1"]);
}

#[test]
fn a_lost_http2_stream_is_repeated_on_a_new_connection() {
    for engine in ENGINES {
        // An empty response resets the stream.
        let count = AtomicUsize::new(0);
        let origin = Origin::start(move |_| match count.fetch_add(1, Relaxed) {
            1 => Vec::new(),
            _ => response(200, "", "ok"),
        });
        let config = format!(
            "listen l
                 bind <0>
                 retries 0
                 server s {} proto h2 pool-purge-delay 1h",
            origin.address
        );
        let site = Site::with_engine(engine, &config);
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        wait_for_idle_connection(&site);

        assert_eq!(get(site.at[0], "/", &[]).status, 200);
        let requests: Vec<usize> = origin.connections().iter().map(Vec::len).collect();
        assert_eq!(requests, [2, 1], "{engine}");
    }
}
