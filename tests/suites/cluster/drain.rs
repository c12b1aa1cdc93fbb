//! A soft stop or maintenance drains the requests in progress on the VIP.

use crate::cluster::fixture::{Nodes, TIMEOUT};
use crate::cluster::watch::Watch;
use crate::support::compare::read_until_closed;
use lb_harness::{loopback, wait};
use nix::sys::signal::Signal;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

/// Starts a cluster that forwards `/slow` to the returned listener, on which the test acts as the backend
/// server.
fn start() -> (Nodes, TcpListener) {
    start_with(&[])
}

fn start_with(args: &[&'static str]) -> (Nodes, TcpListener) {
    let mut site = Nodes::new();
    site.args = args.to_vec();
    let server = TcpListener::bind(loopback::free_port().unwrap()).unwrap();
    server.set_nonblocking(true).unwrap();
    site.frontend_lines = " use_backend slow if { path /slow }\n".into();
    site.append_config(&format!(
        "backend slow\n timeout server 1m\n server s {}\n",
        server.local_addr().unwrap()
    ));
    site.start_all();
    (site, server)
}

/// Waits until a request has reached the server, and returns its connection without responding.
fn receive(server: &TcpListener) -> TcpStream {
    let (mut stream, _) = wait::for_some("the request", || server.accept().ok());
    assert_ne!(stream.read(&mut [0; 1024]).unwrap(), 0);
    stream
}

fn send(site: &Nodes, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(site.front).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    stream
}

/// Responds on the server's side of a request, and checks that the client receives the response.
fn assert_finishes(mut client: TcpStream, mut server: TcpStream) {
    server.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nslow").unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).unwrap();
    assert!(response.ends_with("slow"), "{response}");
}

#[test]
fn drain_finishes_running_requests_and_serves_new_ones() {
    let (mut site, server) = start();
    let first = site.holder();
    let mut idle = send(&site, "/");
    let mut buffer = [0; 1024];
    assert_ne!(idle.read(&mut buffer).unwrap(), 0);
    let mut running = send(&site, "/slow");
    let mut request = receive(&server);

    let watch = Watch::start(site.front);
    site.signal(first, Signal::SIGUSR1);
    assert!(read_until_closed(&mut idle).is_empty(), "an idle connection is closed");
    // The node keeps serving new requests while it drains the slow one.
    // The drain ends after five seconds, in which a busy machine completes few requests.
    watch.wait_for_count(&Nodes::name(first), 20);
    request.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\nslow").unwrap();
    let mut response = String::new();
    running.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n") && response.ends_with("slow"), "{response}");
    assert!(response.to_lowercase().contains("\r\nconnection: close\r\n"), "{response}");

    let second = site.holder_among(|index| index != first);
    watch.wait_for_responses(&Nodes::name(second));
    watch.stop().assert_one_move(&Nodes::name(first), &Nodes::name(second));
    site.wait_for_log(first, "planned handover.");
    let stderr = site.reap(first);
    assert!(!stderr.contains("hard-stop"), "{stderr}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_stop_moves_the_vip_and_lets_a_slow_request_finish() {
    let (mut site, server) = start();
    let first = site.holder();
    let running = send(&site, "/slow");
    let request = receive(&server);
    site.signal(first, Signal::SIGTERM);
    site.holder_among(|index| index != first);
    assert_finishes(running, request);
    site.reap(first);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn maintenance_and_a_later_stop_let_a_running_request_finish() {
    let (mut site, server) = start();
    let first = site.holder();
    let running = send(&site, "/slow");
    let request = receive(&server);

    site.wait_until("maintenance", || site.command(first, "cluster maintenance on") == "\n");
    site.holder_among(|index| index != first);
    site.signal(first, Signal::SIGTERM);
    site.wait_for_log(first, "stopped (cumulated conns");
    assert_finishes(running, request);
    site.reap(first);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_running_request_outlasts_a_new_worker() {
    let (site, server) = start_with(&["-W"]);
    let first = site.holder();
    let running = send(&site, "/slow");
    let request = receive(&server);

    let config = site.config(first).replace("nbthread 2", "nbthread 1");
    std::fs::write(site.node(first).dir().join("haproxy.cfg"), config).unwrap();
    site.signal(first, Signal::SIGUSR2);
    site.wait_for_log(first, "stopped (cumulated conns");
    assert_finishes(running, request);
}
