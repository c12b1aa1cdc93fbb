//! Values of a request that a rule and a server could read differently.

use crate::support::client::{Connection, get};
use crate::support::compare::{connect, exchange, read_until, read_until_closed};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::Site;
use std::io::Write;
use std::net::TcpListener;

#[test]
fn quotes_hide_no_forwarded_address() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request deny if { req.hdr_ip(x-client) 203.0.113.66 }
             http-request deny if { req.hdr(x-forwarded-for) -m str 203.0.113.66 }
             http-request return",
    );
    for name in ["x-client", "x-forwarded-for"] {
        let status = |value: &str| get(site.at[0], "/", &[(name, value)]).status;
        assert_eq!(status("\", 203.0.113.7"), 200, "{name}");
        assert_eq!(status("\", 203.0.113.66"), 403, "{name}");
        assert_eq!(status("\", 203.0.113.66, \""), 403, "{name}");
    }
}

#[test]
fn a_standard_method_must_be_in_upper_case() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request deny if METH_TRACE
             http-request return
         frontend literal
             bind <1>
             option literal-rules
             http-request deny if METH_TRACE
             http-request return
         frontend without_tests
             bind <2>
             http-request return",
    );
    for is_http2 in [false, true] {
        let status = |to, method: &str| {
            let mut client = Connection::open(to, is_http2, None).unwrap();
            client.request(method, "/", &[]).unwrap().status
        };
        let statuses = ["DELETE", "delete", "Patch", "purge"].map(|method| status(site.at[0], method));
        assert_eq!(statuses, [200, 400, 400, 200]);
        assert_eq!(status(site.at[1], "delete"), 200);
        assert_eq!(status(site.at[2], "patch"), 200);
    }
}

#[test]
fn other_spellings_of_a_used_header_are_dropped() {
    const NAMES: [&str; 3] = ["x_key", "x.key", "api_key"];
    const TEST: &str = "http-request deny if { req.hdr(x-key) -m found }";
    const MENTION: &str = "http-request deny if { req.hdr(X_Key) -m str banned }";
    let origin = Origin::start(|request| {
        response(200, "", &NAMES.map(|name| request.header(name).unwrap_or("-")).join(" "))
    });
    let mut site = Site::new();

    for (frontend, backend, expected) in [
        (vec![], "", "own own own"),
        (vec!["http-request capture req.hdr(x-key) len 9"], "", "own own own"),
        (vec![TEST], "", "- - own"),
        (vec![], TEST, "- - own"),
        (vec!["option forwardfor header X-Key"], "", "- - own"),
        (vec!["http-request add-header X-Key lb"], "", "- - own"),
        (vec!["http-request set-header X-Key lb if FALSE"], "", "- - own"),
        (vec![TEST, MENTION], "", "own - own"),
        (vec![TEST], MENTION, "own - own"),
        (vec![MENTION], TEST, "own - own"),
        (vec![MENTION, "http-request set-header X-Key lb"], "", "- - own"),
        (vec![TEST], "option http-restrict-req-hdr-names preserve", "own own own"),
        (vec!["option literal-rules", TEST, "http-request set-header X-Key lb"], "", "own own own"),
        (vec!["option literal-rules"], TEST, "- - own"),
    ] {
        let frontend = frontend.join("\n");
        site.start(&format!(
            "frontend web
                 bind <0>
                 {frontend}
                 default_backend app
             backend app
                 {backend}
                 server s {}",
            origin.address
        ));
        for is_http2 in [false, true] {
            let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
            let received = client.get("/", &NAMES.map(|name| (name, "own"))).unwrap();
            assert_eq!(received.text(), expected, "{frontend} / {backend}");
        }
    }
}

#[test]
fn trailers_and_connection_options_do_not_override_a_rule() {
    let site = Site::running(
        "listen web
             bind <0>
             http-request set-header x-user ann
             http-send-name-header x-node
             server s <1>",
    );
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let mut client = connect(site.at[0]);
    let head =
        "POST / HTTP/1.1\r\nhost: a\r\nconnection: X-User, x-own\r\ntransfer-encoding: chunked\r\n\r\n";
    let trailers = "host: b\r\nx-user: root\r\nx_user: root\r\nx-node: t\r\nchecksum: 1\r\n\r\n";
    write!(client, "{head}1\r\na\r\n0\r\n{trailers}").unwrap();

    let mut server = listener.accept().unwrap().0;
    let head = read_until(&mut server, "\r\n\r\n");
    assert!(head.contains("\r\nconnection: x-own\r\n"), "{head}");
    assert_eq!(read_until(&mut server, "\r\n\r\n"), "1\r\na\r\n0\r\nchecksum: 1\r\n\r\n");
}

#[test]
fn bytes_for_a_refused_tunnel_are_not_a_request() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request return status 403 if METH_CONNECT
             http-request return",
    );
    let mut client = connect(site.at[0]);
    let head =
        exchange(&mut client, "CONNECT a:1 HTTP/1.1\r\nhost: a:1\r\n\r\nGET / HTTP/1.1\r\nhost: a\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 403"), "{head}");
    let rest = read_until_closed(&mut client);
    assert!(!String::from_utf8_lossy(&rest).contains("HTTP/1.1"));
}

#[test]
fn a_tunnel_can_authenticate_its_connection() {
    let site = Site::running(
        "listen web
             bind <0>
             engine native
             server s <1>",
    );
    let listener = TcpListener::bind(site.at[1]).unwrap();
    let request = "CONNECT a:1 HTTP/1.1\r\nhost: a:1\r\n\r\n";
    let challenge = "HTTP/1.1 407 No\r\nproxy-authenticate: NTLM\r\ncontent-length: 0\r\n\r\n";
    let mut client = connect(site.at[0]);
    client.write_all(request.as_bytes()).unwrap();

    let mut server = listener.accept().unwrap().0;
    assert_eq!(read_until(&mut server, "\r\n\r\n"), request);
    server.write_all(challenge.as_bytes()).unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n"), challenge);
    client.write_all(request.as_bytes()).unwrap();
    assert_eq!(read_until(&mut server, "\r\n\r\n"), request);
}

#[test]
fn a_capture_stays_out_of_another_frontends_slot() {
    let site = Site::running(
        "frontend web
             bind <0>
             http-request capture str(web) len 8
             default_backend api
         listen api
             bind <1>
             http-request capture str(api) len 8
             http-request return content-type text/plain lf-string %[capture.req.hdr(0)]",
    );
    assert_eq!(get(site.at[0], "/", &[]).text(), "web");
    assert_eq!(get(site.at[1], "/", &[]).text(), "api");
}
