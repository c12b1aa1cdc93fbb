//! The runtime command `tap`.

use crate::support::TIMEOUT;
use crate::support::client::{Connection, get};
use crate::support::site::Site;
use crate::tls::client::Client;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;

const PROXIES: &str = "global\n stats socket unix@operator.sock level operator
frontend web
    bind <0>
    http-request set-header x-copy %[req.cook(id),hex]
    http-request set-path /rewritten
    http-request deny if { req.cook(id) -m found }
listen raw
    mode tcp
    bind <1>
    timeout server 100ms
    server silent <2>";

pub(crate) struct Tap {
    output: BufReader<UnixStream>,
    text: String,
}

impl Tap {
    pub(crate) fn start(socket: &Path, arguments: &str) -> Self {
        let mut stream = UnixStream::connect(socket).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(format!("tap for 10m {arguments}\n").as_bytes()).unwrap();
        let mut tap = Self { output: BufReader::new(stream), text: String::new() };
        tap.read_until("listening");
        tap
    }

    #[track_caller]
    pub(crate) fn read_until(&mut self, part: &str) {
        while !self.text.contains(part) {
            let count = self.output.read_line(&mut self.text).unwrap_or(0);
            assert!(count > 0, "`{part}` is not in:\n{}", self.text);
        }
    }

    pub(crate) fn finish(mut self) -> String {
        self.output.read_to_string(&mut self.text).unwrap();
        self.text
    }
}

#[test]
fn a_tap_masks_matching_requests_across_reloads() {
    let site = Site::threaded(PROXIES);
    let tap = Tap::start(&site.path("admin.sock"), "count 2 if { path /wanted } { status 403 }");
    let headers = [("cookie", "id=SECRET"), ("authorization", "Bearer SECRET"), ("user-agent", "a\tb")];
    for is_http2 in [false, true] {
        get(site.at[0], "/other", &headers);
        get(site.at[0], "/wanted?other", &[]);
        site.reload(&format!("{}{PROXIES}", if is_http2 { "\n" } else { "" }));
        Connection::open(site.at[0], is_http2, None).unwrap().get("/wanted?token=SECRET", &headers).unwrap();
    }
    let text = tap.finish();
    for part in ["> cookie: ***", "+ x-copy: ***", "a\\tb", "http-request deny", "status 403 (PR--)"] {
        assert_eq!(text.matches(part).count(), 2, "{part}: {text}");
    }
    assert!(!text.contains("SECRET") && !text.contains("other"), "{text}");
}

#[test]
fn a_tap_shows_only_harmless_values() {
    let site = Site::running(
        "frontend web
            bind <0>
            http-request deny if { hdr(x-partner) a } || { urlp(p) a } || { url_beg /a } || { path_beg /a }
            http-request deny if { hdr(accept),hmac(sha256,SECRETAA),hex a } || { hdr_val(x-number) 1 }
            http-request set-header x-forwarded-for %[src]
            http-request set-header accept %[req.hdr(x-partner)]
            http-request set-header via %HQ
            http-request replace-uri .*p=(.*) /\\1
            http-request deny if { hdr(accept) a } || { path /a }
            http-request return status 200",
    );
    let tap = Tap::start(&site.path("admin.sock"), "count 1");
    let headers = [
        ("x-partner", "SECRET"),
        ("x-number", "9753197"),
        ("accept", "text/html"),
        ("referer", "https://a.test/page?SECRET"),
    ];
    get(site.at[0], "/reset/SECRET0123456789?p=SECRET", &headers);
    let text = tap.finish();
    for part in [
        "> GET /reset/***?***",
        "> x-partner: ***",
        "> accept: text/html",
        "> referer: https://a.test/page?***",
        "path_beg = \"/reset/***\"",
        "+ x-forwarded-for: 127.",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("SECRET") && !text.contains("9753197"), "{text}");
}

#[test]
fn a_tap_shows_the_address_that_the_client_used() {
    let site = Site::running("frontend web\n bind <0> accept-proxy\n http-request return status 200");
    let mut tap = Tap::start(&site.path("admin.sock"), "");
    let mut client = TcpStream::connect(site.at[0]).unwrap();
    client.write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 1024 443\r\nGET / HTTP/1.0\r\n\r\n").unwrap();
    tap.read_until("From 192.0.2.1 to frontend web at 192.0.2.2:443");
}

#[test]
fn a_tap_explains_a_rejected_server_name() {
    let site = Site::running("frontend web\n bind <0> ssl strict-sni");
    let mut tap = Tap::start(&site.path("admin.sock"), "");
    let client = Client { name: Some("other.test"), ..Client::default() };
    assert!(client.connect(site.at[0]).is_err());
    tap.read_until("No certificate matches the server name");
}

#[test]
fn a_tap_gives_reasons_and_is_restricted() {
    let site = Site::running(PROXIES);
    let mut tap = Tap::start(&site.path("admin.sock"), "");
    let _server = TcpListener::bind(site.at[2]).unwrap();
    for (listener, request, reason) in [
        (0, "GET /\x1b HTTP/1.1", "the target has a character that must be percent-encoded"),
        (0, "GET / HTTP/1.1\r\nname", "has no colon"),
        (0, "GET / HTTP/1.1\r\ncontent-length: x", "Content-Length is not a number"),
        (0, "GET http://a/ HTTP/1.1\r\nhost: b", "the Host header"),
        (1, "hello", "server silent (sD--)"),
    ] {
        let mut client = TcpStream::connect(site.at[listener]).unwrap();
        client.write_all(format!("{request}\r\n\r\n").as_bytes()).unwrap();
        _ = client.shutdown(std::net::Shutdown::Write);
        tap.read_until(reason);
    }

    for (line, part) in [
        ("tap for 1ms", "listening"),
        ("tap count 1001", "1 to 1000"),
        ("tap for 1h", "at most 600 s"),
        ("tap if { path -f haproxy.cfg }", "Invalid condition"),
        ("tap if or", "1 to 64 alternatives"),
        ("tap if missing", "Invalid condition: no such ACL : 'missing'."),
        ("tap if { sc_inc_gpc0(0) 1 }", "changes state"),
    ] {
        assert!(site.cli(line).contains(part), "{line}");
    }

    let response = lb_harness::command(&site.path("operator.sock"), "tap", TIMEOUT).unwrap();
    assert!(response.contains("Permission denied"));
}

#[test]
fn a_tap_reports_the_end_of_its_worker() {
    let mut site = Site::running(PROXIES);
    let tap = Tap::start(&site.path("admin.sock"), "");
    site.threads = 2;
    site.reload(PROXIES);
    let text = tap.finish();
    assert!(text.contains("after a reload, start it again"), "{text}");
}

#[test]
fn ctl_continues_a_tap_in_a_new_worker() {
    let mut site = Site::running(PROXIES);
    for (threads, format) in [(2, ""), (1, "json")] {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut ctl = Command::new(&site.program)
            .args(["ctl", "--socket", "admin.sock"])
            .arg(format!("tap count 2 for 10m {format} if {{ path_beg /wanted }}"))
            .current_dir(site.directory())
            .stdout(OwnedFd::from(theirs))
            .spawn()
            .unwrap();
        let mut tap = Tap { output: BufReader::new(ours), text: String::new() };
        tap.read_until("listening");

        get(site.at[0], "/wanted/first", &[]);
        tap.read_until("/wanted/first");
        tap.text.clear();

        site.threads = threads;
        site.reload(PROXIES);
        tap.read_until("listening");
        get(site.at[0], "/other", &[]);
        get(site.at[0], "/wanted/second", &[]);
        let text = tap.finish();
        assert!(ctl.wait().unwrap().success());
        assert!(text.contains("/wanted/second") && !text.contains("/other"), "{text}");
    }
}
