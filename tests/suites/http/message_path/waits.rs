//! Waits, limits and log fields that the matrix cannot observe.

use crate::support::client::get;
use crate::support::compare::{Collector, GET, connect, exchange, on_both, read_until};
use crate::support::{message::response, origin::Origin, site::NATIVE, site::Site};
use lb_harness::wait;
use std::io::Write;
use std::net::TcpListener;

#[test]
fn wait_end_delays_an_http_request() {
    on_both(|mut site| {
        site.start(
            "frontend f
                 bind <0>
                 tcp-request inspect-delay 1h
                 tcp-request content accept if { path /fast }
                 tcp-request content set-var(proc.is_held) int(1)
                 tcp-request content accept if WAIT_END
                 http-request set-var(proc.has_passed) int(1) if { path / }
                 http-request return status 200 hdr x %[var(proc.is_held,0)]%[var(proc.has_passed,0)]
             frontend short
                 bind <1>
                 tcp-request inspect-delay 50ms
                 tcp-request content reject if WAIT_END",
        );

        let mut held = connect(site.at[0]);
        held.write_all(GET.as_bytes()).unwrap();
        wait::until("the request", || get(site.at[0], "/fast", &[]).header("x") != Some("00"));
        assert_eq!(get(site.at[0], "/fast", &[]).header("x"), Some("10"));
        assert_eq!(exchange(&mut connect(site.at[1]), GET), "");
    });
}

#[test]
fn the_log_names_a_rule_that_denies_after_a_wait() {
    let mut site = Site::new();
    let login = Origin::start(|_| response(403, "", ""));
    let log = Collector::on(site.at[1]);
    site.start(&format!(
        "frontend f
             bind <0>
             log <1> format raw local0
             log-format %ST:%[last_rule_line]
             http-request forward-auth login
         backend login
             server s {}",
        login.address
    ));
    get(site.at[0], "/", &[]);
    assert_eq!(log.next(), format!("403:{}", site.line_of("forward-auth")));
}

#[test]
fn the_log_names_a_rule_whose_wait_times_out() {
    let origin = Origin::start(|_| b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n".to_vec());
    on_both(|mut site| {
        let log = Collector::on(site.at[1]);
        site.start(&format!(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 log-format %ST:%[last_rule_line]
                 http-request wait-for-body time 10ms
                 http-response wait-for-body time 10ms
                 server s {}",
            origin.address
        ));
        exchange(&mut connect(site.at[0]), "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n");
        assert_eq!(log.next(), format!("408:{}", site.line_of("http-request")));
        exchange(&mut connect(site.at[0]), GET);
        assert_eq!(log.next(), format!("504:{}", site.line_of("http-response")));
    });
}

#[test]
fn heads_that_outgrow_the_buffer_fail_for_every_origin() {
    let origin = Origin::start(|_| response(200, "", ""));
    for rule in ["http-request early-hint", "http-response add-header", "http-after-response add-header"] {
        on_both(|mut site| {
            let condition = if rule.contains("after") { "if { status 200 }" } else { "" };
            site.start(&format!(
                "listen l\n bind <0>\n http-request set-var(txn.x) req.fhdr(x)\n{} \
                 http-request use-service prometheus-exporter if {{ path /metrics }}\n server s {}",
                format!(" {rule} link %[var(txn.x)] {condition}\n").repeat(3),
                origin.address
            ));
            for path in ["/", "/metrics"] {
                assert_eq!(get(site.at[0], path, &[("x", &"x".repeat(9000))]).status, 500, "{rule} {path}");
            }
        });
    }
}

#[test]
fn logasap_logs_a_tunnel_before_it_closes() {
    let origin =
        Origin::start(|_| b"HTTP/1.1 101 Yes\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n".to_vec());
    on_both(|mut site| {
        let log = Collector::on(site.at[1]);
        site.start(&format!(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 log-format %ST
                 option logasap
                 timeout tunnel 1h
                 server s {}",
            origin.address
        ));
        let mut client = connect(site.at[0]);
        exchange(&mut client, "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n");
        assert_eq!(log.next(), "101");
    });
}

#[test]
fn an_upload_continues_and_is_counted_after_the_response_head() {
    let mut site = Site::new();
    let log = Collector::on(site.at[1]);
    let server = TcpListener::bind(site.at[2]).unwrap();
    site.start("listen l\n bind <0>\n log <1> format raw local0\n log-format %U\n server s <2>");
    let mut client = connect(site.at[0]);
    client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 5000\r\n\r\n").unwrap();
    let mut server = server.accept().unwrap().0;
    read_until(&mut server, "\r\n\r\n");
    server.write_all(&response(200, "", "")).unwrap();
    read_until(&mut client, "\r\n\r\n");
    client.write_all(&[b'x'; 5000]).unwrap();
    assert!((5000..5200).contains(&log.next().parse::<u32>().unwrap()));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_stalled_upload_ends_after_the_response_has_begun() {
    on_both(|mut site| {
        let log = Collector::on(site.at[1]);
        let server = TcpListener::bind(site.at[2]).unwrap();
        site.start(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 log-format %ts:%TR
                 timeout client 5s
                 http-request pause 20
                 server s <2>",
        );

        let mut client = connect(site.at[0]);
        client.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\n").unwrap();
        let mut server = server.accept().unwrap().0;
        read_until(&mut server, "\r\n\r\n");
        server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\na").unwrap();
        let line = log.next();
        assert!(line.starts_with("cD:"), "{line}");
        assert_ne!(line, "cD:0", "the pause counts as request time");
    });
}

#[test]
fn a_request_without_retries_left_gets_an_error_page() {
    let mut site = Site::new();
    let server = TcpListener::bind(site.at[1]).unwrap();
    site.start("listen l\n bind <0>\n retries 0\n retry-on empty-response\n server s <1>");
    let mut client = connect(site.at[0]);
    client.write_all(GET.repeat(2).as_bytes()).unwrap();
    let mut server = server.accept().unwrap().0;
    read_until(&mut server, "\r\n\r\n");
    server.write_all(&response(200, "", "")).unwrap();
    read_until(&mut server, "\r\n\r\n");
    drop(server);
    assert!(read_until(&mut client, "</html>").contains("HTTP/1.1 502"));
}

#[test]
fn the_timeout_of_one_side_closes_only_its_half_of_a_tunnel() {
    const UPGRADE: &str = "connection: upgrade\r\nupgrade: chat\r\n\r\n";
    on_both(|mut site| {
        let log = Collector::on(site.at[1]);
        let listener = TcpListener::bind(site.at[2]).unwrap();
        site.start(&format!(
            "listen l
                 bind <0>
                 log <1> format raw local0
                 log-format %ts
                 timeout tunnel 0
                 use_backend tunnels if METH_CONNECT
                 server s <2>
                 http-response set-timeout client 200ms if {{ status 101 }}
             backend tunnels
                 {NATIVE}
                 timeout tunnel 0
                 server s <2>
                 http-response set-timeout server 200ms if {{ status 200 }}"
        ));

        for (request, status, headers, state) in
            [("GET /", 101, UPGRADE, "cD"), ("CONNECT a:1", 200, "\r\n", "sD")]
        {
            let mut client = connect(site.at[0]);
            client.write_all(format!("{request} HTTP/1.1\r\nhost: a:1\r\n{headers}").as_bytes()).unwrap();
            let mut server = listener.accept().unwrap().0;
            server.set_read_timeout(Some(crate::support::TIMEOUT)).unwrap();
            read_until(&mut server, "\r\n\r\n");
            server.write_all(format!("HTTP/1.1 {status} Yes\r\n{headers}").as_bytes()).unwrap();
            read_until(&mut client, "\r\n\r\n");

            let (mut silent, mut other) = if state == "cD" { (client, server) } else { (server, client) };
            assert_eq!(read_until(&mut other, "the end"), "");
            other.write_all(b"late").unwrap();
            assert_eq!(read_until(&mut silent, "late"), "late");
            drop(other);
            assert_eq!(log.next(), state);
        }
    });
}

#[test]
fn an_upload_counts_once_and_without_its_chunk_framing() {
    const LIMIT: &str =
        "filter bwlim-in up default-limit 1m default-period 1s\n http-request set-bandwidth-limit up";
    for filter in ["", LIMIT] {
        on_both(|mut site| {
            let log = Collector::on(site.at[1]);
            let origin = Origin::start(|_| response(503, "", ""));
            site.start(&format!(
                "listen l
                     bind <0>
                     log <1> format raw local0
                     log-format %U
                     option http-buffer-request
                     retries 1
                     retry-on 503
                     {filter}
                     server s {}",
                origin.address
            ));

            let logged_size = |chunks: &str| {
                let request = format!(
                    "PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n{chunks}0\r\n\r\n"
                );
                assert!(exchange(&mut connect(site.at[0]), &request).contains("503"));
                log.next().parse::<u64>().unwrap()
            };
            assert_eq!(logged_size("2\r\nab\r\n3\r\ncde\r\n"), logged_size("1\r\na\r\n") + 4);
            assert_eq!(origin.requests("/").len(), 4);
        });
    }
}
