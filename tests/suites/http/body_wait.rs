//! The options of `wait-for-body`.

use crate::support::compare::{connect, exchange, on_newer, read_until};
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
