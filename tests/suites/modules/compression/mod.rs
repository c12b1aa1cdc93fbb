//! Tests compression: decoding each content coding with real clients, streamed responses, compressed requests
//! and limits.

mod memory;

use crate::support::client::{Connection, get};
use crate::support::compare::read_until_closed;
use crate::support::message::{Message, response};
use crate::support::origin::Origin;
use crate::support::site::Site;
use crate::support::stepwise::{connect, post, round_trip, text};
use lb_harness::debian::{self, CURL};
use lb_harness::{loopback, wait};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const CODINGS: [&str; 4] = ["gzip", "deflate", "br", "zstd"];
const SIZE: usize = 300_000;

/// Starts a proxy that compresses with the coding named by the request's path.
fn site_for_codings(origin: &Origin) -> Site {
    let backend = |coding: &str| {
        format!("backend {coding}\n compression algo {coding}\n server s {}\n", origin.address)
    };
    Site::running(&format!(
        "frontend f
             bind <0>
             http-request set-header accept-encoding %[path,word(1,/)]
             use_backend %[path,word(1,/)]
         {}",
        CODINGS.map(backend).concat()
    ))
}

fn text_origin() -> Origin {
    Origin::start(|_| response(200, "content-type: text/plain\ncache-control: max-age=60\n", &text(SIZE)))
}

/// Runs a client and checks that it printed the decoded body, which lb compressed with `coding`.
fn assert_decodes(site: &Site, coding: &str, client: &mut Command) {
    let output = client.arg(format!("http://{}/{coding}", site.at[0])).output().unwrap();
    assert!(output.status.success(), "{coding}: {}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains(&text(SIZE)), "{coding}");
    let sent: usize = site.stat(coding, "BACKEND", "comp_out").parse().unwrap();
    assert!((1..SIZE / 2).contains(&sent), "{coding}: {sent} bytes");
}

#[test]
fn curl_decodes_every_coding() {
    let Some(curl) = CURL.require() else { return };
    let origin = text_origin();
    let site = site_for_codings(&origin);
    for coding in CODINGS {
        assert_decodes(&site, coding, Command::new(&curl).args(["-sS", "--noproxy", "*", "--compressed"]));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn chromium_decodes_every_coding() {
    let Some(chromium) = debian::CHROMIUM.require() else { return };
    let origin = text_origin();
    let site = site_for_codings(&origin);
    for coding in CODINGS {
        let mut command = Command::new(&chromium);
        command.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking"]);
        command.args(["--disable-component-update", "--disable-sync", "--no-proxy-server", "--dump-dom"]);
        command.arg(format!("--user-data-dir={}", site.path(coding).display()));
        command.args(nix::unistd::geteuid().is_root().then_some("--no-sandbox"));
        assert_decodes(&site, coding, &mut command);
    }
}

#[test]
fn python_decodes_every_coding() {
    // Debian's brotli and zstandard modules are only visible to Debian's interpreter.
    let python = "/usr/bin/python3";
    let has_modules = Command::new(python)
        .args(["-c", "import brotli, zstandard"])
        .output()
        .is_ok_and(|run| run.status.success());
    if !has_modules {
        return lb_harness::skip::missing_tool(
            "needs Python modules (apt-get install python3-brotli python3-zstandard)",
        );
    }

    // Each decoder in this script fails if the compressed stream is truncated.
    let script = "import brotli, gzip, sys, urllib.request, zlib, zstandard
def zstd(data):
    decoder = zstandard.ZstdDecompressor().decompressobj()
    data = decoder.decompress(data)
    assert decoder.eof
    return data
response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(sys.argv[1])
decoders = dict(gzip=gzip.decompress, deflate=zlib.decompress, br=brotli.decompress, zstd=zstd)
sys.stdout.buffer.write(decoders[response.headers['content-encoding']](response.read()))";

    let origin = text_origin();
    let site = site_for_codings(&origin);
    for coding in CODINGS {
        assert_decodes(&site, coding, Command::new(python).args(["-c", script]));
    }
}

#[test]
fn events_arrive_before_the_body_ends() {
    let Some(curl) = CURL.require() else { return };
    let listener = TcpListener::bind(loopback::free_port().unwrap()).unwrap();
    let site = Site::running(&format!(
        "listen l\n bind <0>\n compression algo gzip deflate br zstd\n server s {}",
        listener.local_addr().unwrap()
    ));

    for coding in CODINGS {
        let mut client = Command::new(&curl);
        client.args([
            "-sSN",
            "--noproxy",
            "*",
            "--compressed",
            "-m",
            "60",
            "-H",
            &format!("accept-encoding: {coding}"),
        ]);
        let mut client =
            client.arg(format!("http://{}/", site.at[0])).stdout(Stdio::piped()).spawn().unwrap();
        let mut events = BufReader::new(client.stdout.take().unwrap()).lines();

        let mut server = BufReader::new(listener.accept().unwrap().0);
        Message::read(&mut server, false).unwrap();
        server
            .get_mut()
            .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n")
            .unwrap();

        for number in 0..3 {
            server.get_mut().write_all(format!("8\r\ndata: {number}\n\r\n").as_bytes()).unwrap();
            assert_eq!(events.next().unwrap().unwrap(), format!("data: {number}"), "{coding}");
        }
        server.get_mut().write_all(b"0\r\n\r\n").unwrap();
        assert!(client.wait().unwrap().success());
    }
    assert_eq!(site.stat("l", "FRONTEND", "comp_rsp"), "4");
}

#[test]
fn cache_hits_are_compressed_for_each_client() {
    let origin = text_origin();
    let site = Site::running(&format!(
        "cache c
             total-max-size 8
             max-object-size 500000
         frontend f
             bind <0>
             compression algo zstd br gzip
             http-after-response set-header x-algo %[res.comp_algo]
             default_backend b
         backend b
             http-request cache-use c
             http-response cache-store c
             server s {}",
        origin.address
    ));

    for (is_http2, accepted, coding) in [
        (true, "gzip, deflate, br, zstd", Some("zstd")),
        (false, "br, zstd;q=0.5", Some("br")),
        (true, "gzip", Some("gzip")),
        (false, "x", None),
    ] {
        let mut client = Connection::open(site.at[0], is_http2, None).unwrap();
        let response = client.get("/", &[("accept-encoding", accepted)]).unwrap();
        assert_eq!(
            (response.header("content-encoding"), response.header("x-algo")),
            (coding, coding.or(Some("")))
        );
        assert!(matches!(coding, Some("br" | "zstd")) || response.text() == text(SIZE));
    }

    // The origin gets one request per HTTP version. The URL scheme is part of the cache key, and it differs
    // between the HTTP/1 and the cleartext HTTP/2 requests.
    assert_eq!(origin.requests("/").len(), 2);
}

#[test]
fn compressed_request_is_sent_again_on_a_retry() {
    let has_failed = AtomicBool::new(false);
    let origin =
        Origin::start(move |_| response(if has_failed.swap(true, Relaxed) { 200 } else { 503 }, "", ""));
    let site = Site::running(&format!(
        "listen l
             bind <0>
             option http-buffer-request
             retry-on 503
             compression direction request
             compression algo-req gzip
             server s {}",
        origin.address
    ));

    let mut client = connect(site.at[0]);
    for size in [5000, SIZE] {
        assert_eq!(round_trip(&mut client, &post("/", &text(size))).unwrap().status, 200);
    }
    let requests = origin.requests("/");
    assert!(requests.iter().all(|request| request.header("content-encoding") == Some("gzip")));

    // The origin lists requests by connection, and the last one may reuse the connection of the 503.
    let mut bodies: Vec<_> = requests.iter().map(Message::text).collect();
    bodies.sort_by_key(|body| body.len());
    assert!(bodies == [5000, 5000, SIZE].map(text));
}

#[test]
fn unsent_compressed_request_is_drained_by_its_own_length() {
    let site = Site::running(
        "listen l
             bind <0>
             retries 0
             compression direction both
             compression algo-req gzip
             http-request return status 204 if METH_GET
             server dead <1>",
    );
    let mut client = connect(site.at[0]);
    assert_eq!(
        round_trip(&mut client, &post("/", "0\r\n\r\nGET / HTTP/1.1\r\nhost: a\r\n\r\n")).unwrap().status,
        503
    );
    assert_eq!(round_trip(&mut client, &post("/", "x")).unwrap().status, 503);
}

#[test]
fn level_and_limits_apply() {
    let origin = text_origin();
    let mut site = Site::new();
    let mut fetch = |global: &str| {
        site.start(&format!(
            "global
                 {global}
             listen l
                 bind <0>
                 compression algo gzip
                 server s {}",
            origin.address
        ));
        let response = get(site.at[0], "/", &[("accept-encoding", "gzip")]);
        assert!(response.text() == text(SIZE), "{global}");
        (response.body.len(), site.stat("l", "FRONTEND", "comp_byp").parse::<usize>().unwrap())
    };

    let fastest = fetch("");
    let best = fetch("tune.comp.maxlevel 9");
    let limited = fetch("maxcomprate 1");
    assert!(best.0 < fastest.0 && fastest.1 == 0, "{best:?} {fastest:?}");
    assert!(limited.0 > SIZE / 2 && limited.1 > SIZE / 2, "{limited:?}");
    assert!(site.cli("show info").contains("CompressBpsRateLim: 1024\n"));
}

#[test]
fn compression_stops_above_the_cpu_limit() {
    let origin = text_origin();
    let site = Site::running(&format!(
        "global\n maxcompcpuusage 0\nlisten l\n bind <0>\n compression algo gzip\n server s {}",
        origin.address
    ));
    let is_plain =
        || get(site.at[0], "/", &[("accept-encoding", "gzip")]).header("content-encoding").is_none();
    wait::until("an uncompressed response", is_plain);
}

#[test]
fn truncated_response_stays_truncated() {
    let listener = TcpListener::bind(loopback::free_port().unwrap()).unwrap();
    let site = Site::running(&format!(
        "listen l\n bind <0>\n compression algo gzip\n server s {}",
        listener.local_addr().unwrap()
    ));
    let mut client = connect(site.at[0]);
    client.get_mut().write_all(b"GET / HTTP/1.1\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n").unwrap();
    let mut server = BufReader::new(listener.accept().unwrap().0);
    Message::read(&mut server, false).unwrap();
    server.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nshort").unwrap();
    drop(server);
    let received = read_until_closed(&mut client);
    assert!(received.starts_with(b"HTTP/1.1 200") && !received.ends_with(b"\r\n0\r\n\r\n"));
}

#[test]
fn if_match_reaches_the_server_with_the_tag_that_it_has_issued() {
    let origin = Origin::start(|request| match request.header("if-match") {
        Some(tags) => response(200, "", tags),
        None if request.target == "/weak" => response(200, "etag: W/\"1\"\n", &text(5000)),
        None => response(200, "etag: \"1\"\n", &text(5000)),
    });
    let site = Site::running(&format!(
        "listen l
             bind <0>
             compression algo gzip
             server s {}",
        origin.address
    ));
    let mut client = Connection::open(site.at[0], false, None).unwrap();
    for path in ["/strong", "/weak"] {
        let download = client.get(path, &[("accept-encoding", "gzip")]).unwrap();
        assert_eq!(download.header("etag"), Some(r#"W/"1""#));
    }

    for (method, path, sent, received) in [
        ("PUT", "/strong", r#"W/"1""#, r#""1""#),
        ("DELETE", "/strong", r#"W/"0", W/"1""#, r#"W/"0", "1""#),
        ("PUT", "/weak", r#"W/"1""#, r#"W/"1""#),
        ("GET", "/strong", r#"W/"1""#, r#"W/"1""#),
    ] {
        let reply = client.request(method, path, &[("if-match", sent)]).unwrap();
        assert_eq!(reply.text(), received, "{method} {path}");
    }
}
