//! `http-hardening` profiles, and the requests that are refused without one.

use crate::support::client::{Connection, get};
use crate::support::compare::{Collector, connect, exchange, on_newer, read_until};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::{NATIVE, Site};
use lb_harness::wait;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};

const CHUNKED: &str = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";

/// Returns the status of the response to `request`.
fn status(to: SocketAddr, request: &str) -> String {
    exchange(&mut connect(to), request).split(' ').nth(1).unwrap_or_default().to_owned()
}

#[test]
fn each_check_rejects_only_its_request() {
    let post = |rest: &str| format!("POST / HTTP/1.1\r\nhost: a\r\n{rest}");
    let cases = [
        ("reject-duplicate-host-header", post("host: a\r\n\r\n"), "400"),
        ("reject-lowercase-method", "Purge / HTTP/1.1\r\nhost: a\r\n\r\n".to_owned(), "400"),
        ("reject-underscore-in-header-name", post("a_b: c\r\n\r\n"), "400"),
        ("reject-underscore-in-trailer-name", format!("{CHUNKED}0\r\na_b: c\r\n\r\n"), "400"),
        ("reject-header-trailer-folding", post("a: b\r\n c\r\n\r\n"), "400"),
        ("reject-ctl-in-header-trailer", post("a: b\x7fc\r\n\r\n"), "400"),
        (
            "reject-content-length-with-te",
            post("content-length: 5\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n"),
            "400",
        ),
        ("reject-content-length-leading-zero", post("content-length: 01\r\n\r\nx"), "400"),
        ("reject-duplicate-content-length", post("content-length: 1, 1\r\n\r\nx"), "400"),
        ("reject-advanced-methods", "PURGE / HTTP/1.1\r\nhost: a\r\n\r\n".to_owned(), "405"),
        (
            "reject-unexpected-request-payload",
            "GET / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx".to_owned(),
            "400",
        ),
    ];
    for (check, request, expected) in &cases {
        on_newer(|mut site| {
            site.start(&format!(
                "http-hardening one
                     {check} on
                 http-hardening every
                     all on
                 frontend web
                     bind <0> http-hardening one
                     bind <1>
                     bind <2> http-hardening every
                     http-request return status 200"
            ));
            assert_eq!(status(site.at[0], request), *expected, "{check}");
            assert_eq!(status(site.at[1], request), "200", "{check}");
            assert_eq!(status(site.at[2], &post("content-length: 1\r\n\r\nx")), "200");
        });
    }
}

#[test]
fn rules_do_not_see_deleted_headers() {
    on_newer(|mut site| {
        site.start(
            "http-hardening own from basic-web
                 delete-underscore-in-header-name off
             frontend web
                 bind <0> http-hardening untrusted
                 bind <1> http-hardening own
                 bind <2> http-hardening auto
                 http-request return status 200 hdr seen %[req.hdr(a_b)]/%[req.hdr(x-a)]/%[req.hdr(upgrade)]/",
        );
        for is_http2 in [false, true] {
            for (index, seen) in [(0, "/2//"), (1, "1///"), (2, "1/2//")] {
                let mut client = Connection::open(site.at[index], is_http2, None).unwrap();
                let reply = client.get("/", &[("a_b", "1"), ("x-a", "2")]).unwrap();
                assert_eq!(reply.header("seen"), Some(seen), "{index} {is_http2}");
            }
        }
        let upgrade = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: irc\r\n\r\n";
        assert!(exchange(&mut connect(site.at[0]), upgrade).contains("seen: //irc/\r\n"));
        assert!(exchange(&mut connect(site.at[1]), upgrade).contains("seen: ///\r\n"));
    });
}

#[test]
fn a_section_changes_the_default_profile() {
    on_newer(|mut site| {
        site.start(
            "http-hardening trusted
                 reject-underscore-in-header-name on
             frontend web
                 bind <0>
                 http-request return status 200",
        );
        assert_eq!(get(site.at[0], "/", &[("a_b", "1")]).status, 400);
        let mut client = Connection::open(site.at[0], true, None).unwrap();
        assert!(client.get("/", &[("a_b", "1")]).is_none(), "the stream was not reset");
        assert_eq!(client.get("/", &[]).unwrap().status, 200);
    });
}

#[test]
fn a_server_profile_checks_responses() {
    let origin = Origin::start(|request| {
        let head = match request.target.as_str() {
            "/status" => "600 Odd\r\ncontent-length: 0",
            "/payload" => "204 No Content\r\ncontent-length: 3",
            "/padded" => "200 OK\r\ncontent-length: 00",
            _ => "200 OK\r\na_b: 1\r\ncontent-length: 0",
        };
        format!("HTTP/1.1 {head}\r\n\r\n").into_bytes()
    });
    on_newer(|mut site| {
        let address = origin.address;
        site.start(&format!(
            "listen web\n bind <0>\n {NATIVE} server app {address} http-hardening untrusted"
        ));
        for path in ["/status", "/payload", "/padded"] {
            assert_eq!(get(site.at[0], path, &[]).status, 502, "{path}");
        }
        let reply = get(site.at[0], "/", &[]);
        assert!(reply.status == 200 && reply.header("a_b").is_none(), "{reply:?}");
    });
}

#[test]
fn trailers_are_deleted_in_both_directions() {
    const BODY: &str = "1\r\nx\r\n0\r\na_b: 1\r\nlast: 2\r\n\r\n";
    on_newer(|mut site| {
        let listener = TcpListener::bind(site.at[1]).unwrap();
        site.start(&format!(
            "listen web
                 bind <0> http-hardening untrusted
                 {NATIVE}
                 server app <1> http-hardening untrusted"
        ));
        let mut client = connect(site.at[0]);
        client.write_all(format!("{CHUNKED}{BODY}").as_bytes()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        assert!(read_until(&mut server, "last: 2\r\n\r\n").ends_with("\r\n0\r\nlast: 2\r\n\r\n"));

        let reply = format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{BODY}");
        server.write_all(reply.as_bytes()).unwrap();
        assert!(read_until(&mut client, "last: 2\r\n\r\n").ends_with("\r\n0\r\nlast: 2\r\n\r\n"));
    });
}

#[test]
fn invalid_profiles_are_refused() {
    for (config, message) in [
        ("http-hardening auto", "is reserved"),
        ("http-hardening a from b", "cannot inherit from 'b'"),
        ("http-hardening a\nhttp-hardening a", "has same name"),
        ("http-hardening a\n all maybe", "expects 'on' or 'off'"),
        ("http-hardening a\n reject-everything on", "unknown keyword"),
        ("http-hardening a\n reject-advanced-method on", "Maybe you meant 'reject-advanced-methods'"),
        ("frontend web\n bind <0> http-hardening a\nhttp-hardening a", "must be declared before"),
    ] {
        let messages = Site::new().check(config).unwrap_err();
        assert!(messages.contains(message), "{messages}");
    }
}

/// Checks that `request` gets 400, unless the frontend accepts violations.
fn assert_is_violation(request: &str) {
    let site = Site::running(
        "frontend strict
             bind <0>
             http-request return status 200
         frontend lenient
             bind <1>
             option accept-unsafe-violations-in-http-request
             http-request return status 200",
    );
    assert_eq!(status(site.at[0], request), "400");
    assert_eq!(status(site.at[1], request), "200");
}

#[test]
fn a_request_with_an_unknown_version_is_refused() {
    assert_is_violation("GET / HTTP/1.2\r\nhost: a\r\n\r\n");
}

#[test]
fn trace_with_a_body_is_refused() {
    assert_is_violation("TRACE / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx");
}

#[test]
fn only_the_listed_violations_are_accepted() {
    let origin = Origin::start(|request| {
        let head = if request.target == "/name" { "200 OK\r\na/b: c" } else { "0200 OK" };
        format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n").into_bytes()
    });
    on_newer(|mut site| {
        site.start(&format!(
            "global
                 acceptable-http-request-violations none
                 acceptable-http-request-violations +non-ascii-in-url,invalid-version-string
                 acceptable-http-response-violations all,-non-token-in-header-name
             listen web
                 bind <0>
                 option accept-unsafe-violations-in-http-request
                 option accept-unsafe-violations-in-http-response
                 {NATIVE}
                 http-request return status 200 unless {{ path /name /status }}
                 server app {}",
            origin.address
        ));
        for (start, expected) in [
            ("GET /\u{e9} HTTP/1.2", "200"),
            ("GET /\u{e9}#a HTTP/1.1", "400"),
            ("GET http://b/ HTTP/1.1", "400"),
            ("GET / HTTP/1.1\r\na/b: c", "400"),
            ("TRACE / HTTP/1.1\r\ncontent-length: 1", "400"),
            ("GET /name HTTP/1.1", "502"),
        ] {
            assert_eq!(status(site.at[0], &format!("{start}\r\nhost: a\r\n\r\n")), expected, "{start}");
        }
        assert!(status(site.at[0], "GET /status HTTP/1.1\r\nhost: a\r\n\r\n").ends_with("200"));
    });
}

#[test]
fn logs_name_the_checks_that_have_acted() {
    let origin = Origin::start(|request| match request.header("odd") {
        Some(_) => response(700, "", ""),
        None => response(200, "x-a: 1\n", ""),
    });
    on_newer(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(&format!(
            "listen web
                 bind <0> http-hardening untrusted
                 {NATIVE}
                 log <1> format raw local0
                 log-format %[fs.hdng.fixed]/%[fs.hdng.fixed,hdng_rej_name]/%[bs.hdng.fixed,hdng_rej_name]
                 http-response set-header fixed %[bs.hdng.fixed]
                 server app {} http-hardening basic-web",
            origin.address
        ));
        assert_eq!(get(site.at[0], "/", &[("a_b", "1")]).header("fixed"), Some("64"));
        assert_eq!(collector.next(), "16/-/-");
        assert_eq!(get(site.at[0], "/", &[("odd", "1")]).status, 502);
        assert_eq!(collector.next(), "0/-/reject-out-of-range-status");
    });
}

#[test]
fn commands_show_and_change_a_profile() {
    on_newer(|mut site| {
        site.start(
            "http-hardening own
             frontend web
                 bind <0> http-hardening own
                 http-request return status 200",
        );
        assert!(site.cli("show http-hardening").contains("basic-web (implicit)\nown\n"));
        for (change, state, expected) in [
            ("reject-underscore-in-header-name on", " on", 400),
            ("3 off", " off", 200),
            ("all on", " on", 400),
        ] {
            assert_eq!(site.cli(&format!("set http-hardening own {change}")).trim(), "");
            let checks = site.cli("show http-hardening own");
            assert!(checks.lines().nth(2).unwrap().ends_with(state), "{checks}");
            assert_eq!(get(site.at[0], "/", &[("a_b", "1")]).status, expected, "{change}");
        }
        assert!(site.cli("set http-hardening other all on").contains("Unknown http-hardening profile"));
    });
}

#[test]
fn an_old_client_gets_an_interim_response_only_if_that_is_accepted() {
    let origin = Origin::start(|_| {
        b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".to_vec()
    });
    for (list, expected) in [("http-1.0-status-1xx", "103"), ("all,-http-1.0-status-1xx", "200")] {
        let site = Site::running(&format!(
            "global
                 acceptable-http-response-violations {list}
             listen web
                 bind <0>
                 option accept-unsafe-violations-in-http-response
                 {NATIVE}
                 server app {}",
            origin.address
        ));
        assert_eq!(status(site.at[0], "GET / HTTP/1.0\r\nhost: a\r\n\r\n"), expected, "{list}");
    }
}

#[test]
fn an_interim_response_of_an_old_server_can_be_refused() {
    let origin = Origin::start(|_| {
        b"HTTP/1.0 103 Early Hints\r\n\r\nHTTP/1.0 200 OK\r\ncontent-length: 0\r\n\r\n".to_vec()
    });
    on_newer(|mut site| {
        site.start(&format!(
            "global
                 acceptable-http-response-violations none
             listen web
                 bind <0>
                 option accept-unsafe-violations-in-http-response
                 {NATIVE}
                 server app {}",
            origin.address
        ));
        assert_eq!(status(site.at[0], "GET / HTTP/1.1\r\nhost: a\r\n\r\n"), "502");
    });
}

#[test]
fn a_reply_that_repeats_the_method_does_not_test_it() {
    let site = Site::running(
        "frontend echo
             bind <0>
             http-request return status 200 hdr seen %[method]
         frontend guarded
             bind <1>
             http-request return status 403 hdr seen %[method] if { method DELETE }
             http-request return status 200",
    );
    let request = "delete / HTTP/1.1\r\nhost: a\r\n\r\n";
    assert_eq!(status(site.at[0], request), "200");
    assert_eq!(status(site.at[1], request), "400");
}

#[test]
fn samples_report_what_a_request_meets() {
    on_newer(|mut site| {
        site.start(
            "frontend web
                 bind <0> http-hardening trusted
                 bind <1> http-hardening basic-web
                 bind <2> http-hardening untrusted
                 http-request return status 200 hdr seen %[fs.hdng.found,htonl,hex]/%[fs.hdng.fixed,htonl,hex]",
        );
        let upgrade = "GET / HTTP/1.1\r\nhost: a\r\na_b: c\r\nconnection: upgrade\r\nupgrade: irc\r\n\r\n";
        let trailer = format!("{CHUNKED}0\r\na_b: c\r\n\r\n");
        for (index, request, seen) in [
            (0, upgrade, "00040014/00000000"),
            (1, upgrade, "00040014/00040010"),
            (2, trailer.as_str(), "00020128/00000020"),
        ] {
            let reply = exchange(&mut connect(site.at[index]), request);
            assert!(reply.contains(seen), "{reply}");
        }
    });
}

#[test]
fn late_trailers_are_checked_before_the_rules_that_wait_for_them() {
    on_newer(|mut site| {
        site.start(
            "frontend web
                 bind <0> http-hardening untrusted
                 option http-buffer-request
                 http-request return status 200",
        );
        let mut client = connect(site.at[0]);
        let head = CHUNKED.replace("host:", "expect: 100-continue\r\nhost:");
        client.write_all(head.as_bytes()).unwrap();
        read_until(&mut client, "\r\n\r\n");
        assert!(exchange(&mut client, "0\r\na: b\x01c\r\n\r\n").starts_with("HTTP/1.1 400"));
    });
}

#[test]
fn a_server_profile_applies_to_health_checks() {
    let origin = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 00\r\n\r\n".to_vec());
    on_newer(|mut site| {
        let address = origin.address;
        site.start(&format!(
            "listen web
                 bind <0>
                 {NATIVE}
                 option httpchk
                 default-server check inter 100ms
                 server lenient {address}
                 server strict {address} http-hardening untrusted"
        ));
        wait::until("the passed check", || site.stat("web", "lenient", "check_status").ends_with("L7OK"));
        wait::until("the failed check", || site.stat("web", "strict", "check_status").ends_with("L7RSP"));
    });
}
