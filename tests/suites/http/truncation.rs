//! A response that breaks off must not look complete.

use crate::support::compare::{GET, connect, exchange, on_both, read_until};
use crate::support::site::Site;
use lb_harness::wait;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpListener;

#[test]
fn a_timeout_resets_a_close_delimited_response() {
    let mut site = Site::new();
    let listener = TcpListener::bind(site.at[1]).unwrap();
    // The short timeout begins only after the head, so a slow server cannot cause a 504 instead.
    site.start("listen l\n bind <0>\n http-response set-timeout server 100ms\n server s <1>");
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        read_until(&mut stream, "\r\n\r\n");
        stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nthe first half").unwrap();
        stream
    });

    let mut client = connect(site.at[0]);
    let head = exchange(&mut client, "GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    let end = client.read_to_end(&mut Vec::new());
    assert_eq!(end.map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    drop(server.join().unwrap());
}

#[test]
fn a_body_that_breaks_off_counts_as_a_failure() {
    on_both(|mut site| {
        let listener = TcpListener::bind(site.at[1]).unwrap();
        site.start(
            "listen l
                 bind <0>
                 stick-table type string size 10 store http_fail_cnt
                 http-request track-sc0 path
                 server s <1>",
        );
        let mut client = connect(site.at[0]);
        client.write_all(GET.as_bytes()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        read_until(&mut server, "\r\n\r\n");
        server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nhalf").unwrap();
        read_until(&mut client, "half");
        drop(server);
        wait::until("the count", || site.cli("show table l").contains("http_fail_cnt=1"));
    });
}
