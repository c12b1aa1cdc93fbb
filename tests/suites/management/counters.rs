//! Tests the uptime and individual counters.

use crate::support::compare::{GET, connect, exchange, on_both, read_until};
use crate::support::{client::get, site::Site};
use lb_harness::{http_request, wait};
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode, StatusType};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Instant;

#[test]
fn uptime_is_in_seconds() {
    let begun = Instant::now();
    let site = Site::running(
        "frontend f\n bind <0>\n http-request return status 200 content-type text/plain lf-string %[uptime]",
    );
    let uptime = || http_request(site.at[0], "GET /", &[], "").unwrap().text().parse::<u64>().unwrap();
    wait::until("the first second", || uptime() > 0);
    assert!(uptime() <= begun.elapsed().as_secs());
}

#[test]
fn request_counter_rises_across_threads() {
    for counter in ["%rt", "%[txn.id32]"] {
        let site = Site::threaded(&format!(
            "frontend f
                bind <0>
                http-request return status 200 content-type text/plain lf-string {counter}"
        ));
        let request = |_| http_request(site.at[0], "GET /", &[], "").unwrap().text().parse::<u32>().unwrap();
        let numbers: Vec<u32> = (0..30).map(request).collect();
        // Connections that test whether lb has started may take numbers too.
        assert!(numbers.is_sorted() && numbers[29] < 100, "{counter}: {numbers:?}");
    }
}

#[test]
fn clear_counters_all_resets_the_protocol_counters() {
    let site = Site::threaded("frontend f\n bind <0>");
    let mut client = TcpStream::connect(site.at[0]).unwrap();
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    let shows = |text: &str| site.cli("show stat typed").contains(text);
    wait::until("the HTTP/2 session", || shows(".h2sess.1:MCP:u64:1\n"));
    site.cli("clear counters all");
    assert!(shows(".h2sess.1:MCP:u64:0\n") && shows(".h1sess.1:MCP:u64:0\n"));
}

#[test]
fn ocsp_columns_count_stapled_and_missing_responses() {
    let mut site = Site::new();
    let recorded = Path::new(env!("LB_ROOT")).join("lb-core/tls/src/testdata");
    for suffix in ["", ".issuer", ".ocsp"] {
        let file = format!("vouched.pem{suffix}");
        std::fs::copy(recorded.join(&file), site.path(&file)).unwrap();
    }

    let handshake = |site: &Site, requests_status: bool| {
        let mut builder = SslConnector::builder(SslMethod::tls_client()).unwrap();
        builder.set_verify(SslVerifyMode::NONE);
        let mut session = builder.build().configure().unwrap().into_ssl("vouched.test").unwrap();
        if requests_status {
            session.set_status_type(StatusType::OCSP).unwrap();
        }
        let mut stream = session.connect(TcpStream::connect(site.at[0]).unwrap()).unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        stream.read_exact(&mut [0]).unwrap();
    };
    let counts = |site: &Site| {
        ["ssl_ocsp_staple", "ssl_failed_ocsp_staple"].map(|name| site.stat("f", "FRONTEND", name))
    };

    site.start("frontend f\n bind <0> ssl crt vouched.pem\n http-request return");
    _ = [true, false, true].map(|requests_status| handshake(&site, requests_status));
    assert_eq!(counts(&site), ["2", "0"]);

    site.write("vouched.pem.ocsp", "not a response");
    site.start("frontend f\n bind <0> ssl crt vouched.pem\n http-request return");
    _ = [true, false].map(|requests_status| handshake(&site, requests_status));
    assert_eq!(counts(&site), ["0", "1"]);
}

#[test]
fn a_redispatch_to_the_same_server_is_not_a_new_selection() {
    on_both(|mut site| {
        site.start("listen l\n bind <0>\n timeout connect 10\n option redispatch 1\n server s <1>");
        assert_eq!(get(site.at[0], "/", &[]).status, 503);
        assert_eq!(["s", "BACKEND"].map(|row| site.stat("l", row, "lbtot")), ["1", "1"]);
    });
}

#[test]
fn a_tcp_frontend_counts_the_requests_of_an_http_backend() {
    on_both(|mut site| {
        site.start("frontend f\n mode tcp\n bind <0>\n default_backend b\nbackend b\n http-request return");
        get(site.at[0], "/", &[]);
        assert_eq!(["h1sess", "sess_other"].map(|name| site.stat("f", "FRONTEND", name)), ["1", "0"]);
        assert_eq!(["h1req", "req_other"].map(|name| site.stat("f", "FRONTEND", name)), ["1", "0"]);
    });
}

#[test]
fn a_request_lost_on_a_reused_connection_is_counted() {
    on_both(|mut site| {
        let listener = TcpListener::bind(site.at[1]).unwrap();
        site.start("listen l\n bind <0>\n http-reuse never\n server s <1>");
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            read_until(&mut stream, "\r\n\r\n");
            exchange(&mut stream, "HTTP/1.1 204 No Content\r\n\r\n");
        });

        let mut client = connect(site.at[0]);
        assert!(exchange(&mut client, GET).contains(" 204 "));
        assert_eq!(exchange(&mut client, GET), "");
        server.join().unwrap();

        wait::until("the end of the session", || site.stat("l", "FRONTEND", "scur") == "0");
        for row in ["s", "BACKEND"] {
            assert_eq!(site.stat("l", row, "srv_abrt"), "1");
            assert!(site.stat("l", row, "bin").parse::<usize>().unwrap() >= 2 * GET.len());
        }
    });
}
