//! The options of `wait-for-body`.

use crate::support::client::Connection;
use crate::support::compare::{connect, exchange, on_newer, read_until};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::Site;
use std::io::Write;
use std::net::TcpListener;

const HALF_A_FORM: &str = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 6\r\n\r\na=1";

#[test]
fn no_fail_forwards_a_late_body() {
    on_newer(|mut site| {
        let listener = TcpListener::bind(site.at[1]).unwrap();
        site.start(
            "listen web
                 bind <0>
                 http-request wait-for-body time 20ms no-fail
                 http-response wait-for-body time 20ms no-fail
                 server app <1>",
        );
        let mut client = connect(site.at[0]);
        client.write_all(HALF_A_FORM.as_bytes()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        read_until(&mut server, "a=1");
        client.write_all(b"234").unwrap();
        assert_eq!(read_until(&mut server, "234"), "234");

        server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nabc").unwrap();
        assert!(read_until(&mut client, "abc").starts_with("HTTP/1.1 200"));
        server.write_all(b"def").unwrap();
        assert_eq!(read_until(&mut client, "def"), "def");
    });
}

#[test]
fn no_fail_does_not_hide_a_late_field_from_an_access_rule() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request wait-for-body time 20ms no-fail
             http-request deny if { req.body_param(b) -m str 1 }
             http-request return status 200",
    );
    assert!(exchange(&mut connect(site.at[0]), HALF_A_FORM).starts_with("HTTP/1.1 413"));
}

#[test]
fn a_large_buffer_shows_rules_more_of_the_body() {
    let origin = Origin::start(|request| {
        let seen = format!("seen: {}\n", request.header("seen").unwrap_or_default());
        response(200, &seen, &request.text())
    });
    on_newer(|mut site| {
        site.start(&format!(
            "global
                 tune.bufsize.large 100k
             listen web
                 bind <0>
                 http-request wait-for-body time 60s use-large-buffer
                 http-request set-header seen %[req.body_len]
                 server app {}",
            origin.address
        ));
        for is_http2 in [false, true] {
            let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
            for (size, visible) in [(10, 10..=10), (60_000, 60_000..=60_000), (300_000, 90_000..=102_400)] {
                let body = "0123456789".repeat(size / 10);
                let reply = client.send("PUT", "/", &[("content-type", "text/plain")], &body).unwrap();
                assert!(reply.text() == body, "the body of {size} bytes has changed");
                let seen: usize = reply.header("seen").unwrap().parse().unwrap();
                assert!(visible.contains(&seen), "{seen} of {size} bytes");
            }
        }
    });
}

#[test]
fn a_large_buffer_shows_rules_more_of_a_response() {
    let origin = Origin::start(|request| {
        let body = request.text();
        if request.target != "/chunked" {
            return response(200, "", &body);
        }
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        format!("{head}{:x}\r\n{body}\r\n0\r\n\r\n", body.len()).into_bytes()
    });
    on_newer(|mut site| {
        site.start(&format!(
            "global
                 tune.bufsize.large 100k
             listen web
                 bind <0>
                 http-response wait-for-body time 60s use-large-buffer
                 http-response set-header seen %[res.body_len]
                 server app {}",
            origin.address
        ));
        for (is_http2, path) in [(false, "/"), (false, "/chunked"), (true, "/chunked")] {
            let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
            for (size, visible) in [(60_000, 60_000..=60_000), (300_000, 90_000..=102_400), (10, 10..=10)] {
                let body = "0123456789".repeat(size / 10);
                let reply = client.send("PUT", path, &[("content-type", "text/plain")], &body).unwrap();
                assert!(reply.text() == body, "the body of {size} bytes has changed");
                let seen: usize = reply.header("seen").unwrap().parse().unwrap();
                assert!(visible.contains(&seen), "{seen} of {size} bytes");
            }
        }
    });
}
