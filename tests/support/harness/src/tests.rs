//! Tests the harness's client and server against each other, without a proxy.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::{Client, End, Exchange, Script, Server, Step, Syslog, wait};
use std::{net::UdpSocket, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn answers_each_request_and_records_both_sides() {
    let server = Server::start(Script::answer(b"HTTP/1.1 204 No Content\r\n\r\n")).unwrap();
    let client = Client::connect(server.addr()).unwrap();
    client.send_bytewise(b"GET / HTTP/1.1\r\n\r\n", Duration::ZERO).unwrap();
    let first = client.wait_bytes(0, b"\r\n\r\n", TIMEOUT).unwrap();
    client.send(b"POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\nhi").unwrap();
    assert_eq!(client.wait_bytes(first, b"\r\n\r\n", TIMEOUT), Some(2 * first));
    assert_eq!(client.received().end, End::Open);
    let received = server.received();
    assert_eq!(received.len(), 1);
    assert!(received[0].bytes.ends_with(b"\r\n\r\nhi"));
}

#[test]
fn exchanges_are_played_in_order_across_connections() {
    let say = |text: &str, end: Step| Exchange { steps: vec![Step::Head, Step::Send(text.into()), end] };
    let script = Script { exchanges: vec![say("one", Step::Close), say("two", Step::HalfClose)] };
    let server = Server::start(script).unwrap();
    for expect in ["one", "two", "two"] {
        let client = Client::connect(server.addr()).unwrap();
        client.send(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        let received = client.wait_end(TIMEOUT);
        assert_eq!((received.bytes.as_slice(), received.end), (expect.as_bytes(), End::Closed));
    }
}

#[test]
fn both_sides_can_reset() {
    let server = Server::start(Script::steps(vec![Step::Head, Step::Reset])).unwrap();
    let client = Client::connect(server.addr()).unwrap();
    client.send(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    assert_eq!(client.wait_end(TIMEOUT).end, End::Reset);

    let server = Server::start(Script::silent()).unwrap();
    Client::connect(server.addr()).unwrap().reset();
    wait::until("the reset", || server.received().iter().any(|received| received.end == End::Reset));
}

#[test]
fn server_can_send_before_any_request() {
    let script = Script::steps(vec![Step::Send(b"hello".to_vec()), Step::End]);
    let server = Server::start(script).unwrap();
    let client = Client::connect(server.addr()).unwrap();
    assert!(client.wait_bytes(0, b"hello", TIMEOUT).is_some());
    client.half_close().unwrap();
    assert_eq!(client.wait_end(TIMEOUT).bytes, b"hello");
}

#[test]
fn syslog_stores_messages() {
    let syslog = Syslog::start().unwrap();
    let sender = UdpSocket::bind((syslog.addr().ip(), 0)).unwrap();
    sender.send_to(b"<134>one\n", syslog.addr()).unwrap();
    wait::for_value(["<134>one"], || syslog.lines());
}
