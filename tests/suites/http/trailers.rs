//! Trailers after bodies with and without a length.

use crate::modules::quic::certify;
use crate::support::compare::{connect, exchange, on_both, read_until};
use crate::support::site::{NATIVE, Site};
use crate::support::{RUNTIME, TIMEOUT, client::get, origin::Origin};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use lb_harness::wait;
use std::io::Write;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpStream};

/// Reads a body and its trailers.
async fn receive(mut stream: h2::RecvStream) -> Option<(Bytes, HeaderMap)> {
    let mut body = Vec::new();
    while let Some(data) = stream.data().await {
        body.extend(data.ok()?);
    }
    Some((body.into(), stream.trailers().await.ok()?.unwrap_or_default()))
}

fn send(mut stream: h2::SendStream<Bytes>, body: Bytes, trailers: HeaderMap) -> Option<()> {
    if !body.is_empty() {
        stream.send_data(body, false).ok()?;
    }
    stream.send_trailers(trailers).ok()
}

/// Starts an HTTP/2 server that echoes the body, with a length, and the trailers, with a `grpc-status`. It first
/// refuses `refusals` complete requests on each connection.
fn start_echo(address: SocketAddr, refusals: usize) {
    let listener = RUNTIME.block_on(TcpListener::bind(address)).unwrap();
    RUNTIME.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(echo(stream, refusals));
        }
    });
}

async fn echo(stream: TcpStream, mut refusals: usize) -> Option<()> {
    let mut connection = h2::server::handshake(stream).await.ok()?;
    loop {
        let (request, mut respond) = connection.accept().await?.ok()?;
        let is_refused = refusals > 0;
        refusals = refusals.saturating_sub(1);
        tokio::spawn(async move {
            let (body, mut trailers) = receive(request.into_body()).await?;
            if is_refused {
                respond.send_reset(h2::Reason::REFUSED_STREAM);
                return None;
            }
            trailers.insert("grpc-status", http::HeaderValue::from_static("5"));
            let head = Response::builder()
                .header("content-type", "application/grpc")
                .header("content-length", body.len());
            send(respond.send_response(head.body(()).ok()?, false).ok()?, body, trailers)
        });
    }
}

/// Checks that trailers reach the server of [`start_echo`] and return from it.
fn assert_echoed(site: &Site) {
    for (body, has_length) in [("", true), ("abc", true), ("", false), ("abc", false)] {
        let call = async {
            let (mut sender, connection) =
                h2::client::handshake(TcpStream::connect(site.at[0]).await.ok()?).await.ok()?;
            tokio::spawn(connection);
            let head = Request::post("http://site.test/");
            let head = if has_length { head.header("content-length", body.len()) } else { head };
            let (response, upload) = sender.send_request(head.body(()).ok()?, false).ok()?;
            let mut trailers = HeaderMap::new();
            trailers.insert("sum", http::HeaderValue::from_static("1"));
            send(upload, body.into(), trailers)?;
            receive(response.await.ok()?.into_body()).await
        };

        let (echoed, trailers) =
            RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, call).await }).unwrap().unwrap();
        assert!(echoed == body && trailers.len() == 2, "{body:?} {has_length}: {echoed:?} {trailers:?}");
    }
}

#[test]
fn trailers_follow_any_body_in_http2() {
    on_both(|mut site| {
        start_echo(site.at[1], 0);
        for lines in [
            "",
            "option http-buffer-request",
            "filter bwlim-in b default-limit 1m default-period 1s\n http-request set-bandwidth-limit b",
        ] {
            site.start(&format!("listen l\n bind <0>\n {lines}\n server s <1> proto h2"));
            assert_echoed(&site);
        }
    });
}

#[test]
fn trailers_survive_http3_and_retries() {
    let mut site = Site::new();
    certify(&site);
    start_echo(site.at[1], 1);
    for hop in [
        "",
        "engine native\n server s quic4@<2> ssl verify none\nlisten h3\n bind quic4@<2> ssl crt site.test.pem alpn h3",
    ] {
        if hop.contains("quic4@") && !crate::support::require_http3() {
            continue;
        }
        site.start(&format!("listen l\n bind <0>\n {hop}\n http-reuse always\n server s <1> proto h2"));
        assert_echoed(&site);
    }
}

#[test]
fn grpc_web_reports_the_status_of_an_empty_response() {
    let site = Site::running(
        "listen l
             bind <0>
             filter grpc-web
             use-server h1 if { path /h1 }
             server s <1> proto h2
             server h1 <1> weight 0",
    );
    start_echo(site.at[1], 0);
    let call = |start: &str, kind: &str, body: &str| {
        let mut client = connect(site.at[0]);
        let request = format!(
            "POST {start}\r\nhost: a\r\nconnection: close\r\ncontent-type: application/{kind}\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        );
        exchange(&mut client, &request) + read_until(&mut client, "the end").as_str()
    };

    for start in ["/ HTTP/1.1", "/ HTTP/1.0"] {
        assert!(call(start, "grpc-web", "").contains("grpc-status:5"));
        assert!(call(start, "grpc-web-text", "AAAAAAA=").contains("gAAAAA9ncnBjLXN0YXR1czo1DQo="));
    }
    assert!(call("/h1 HTTP/1.0", "grpc-web-text", "AAAAAAA=").starts_with("HTTP/1.1 500"));
}

#[test]
fn cached_responses_keep_their_trailers() {
    on_both(|mut site| {
        let origin = Origin::start(|request| {
            let age = if request.target == "/short" { 2 } else { 600 };
            let chunk = if request.target == "/empty" { "" } else { "1\r\nx\r\n" };
            match request.header("if-none-match") {
                Some(_) => b"HTTP/1.1 304 Same\r\ncache-control: max-age=600\r\n\r\n".to_vec(),
                None => format!(
                    "HTTP/1.1 200 OK\r\ncache-control: max-age={age}\r\netag: \"a\"\r\n\
                     transfer-encoding: chunked\r\n\r\n{chunk}0\r\nsum: 1\r\n\r\n"
                )
                .into_bytes(),
            }
        });
        site.start(&format!(
            "cache c
                 total-max-size 1
                 max-age 600
                 {}
             listen l
                 bind <0>
                 http-request cache-use c
                 http-response cache-store c
                 server s {}
             listen http2
                 bind <1>
                 server s <0> proto h2",
            if site.is_lb() { "revalidate on" } else { "" },
            origin.address
        ));

        let fetch = |at: usize, path: &str| {
            let mut client = connect(site.at[at]);
            exchange(&mut client, &format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"));
            let body = read_until(&mut client, "the end");
            assert!(body.ends_with("0\r\nsum: 1\r\n\r\n"), "{path}: {body:?}");
            origin.requests(path).len()
        };

        for (at, path) in [(0, "/page"), (0, "/empty"), (1, "/http2")] {
            assert_eq!([fetch(at, path), fetch(at, path)], [1, 1]);
        }
        wait::until("the renewal", || fetch(0, "/short") > 1);
        fetch(0, "/short");
    });
}

/// Starts an HTTP/2 server that responds with the query and its length. Returns the streams, which are still open.
fn start_unfinished(address: SocketAddr) -> std::sync::mpsc::Receiver<h2::SendStream<Bytes>> {
    let (sender, streams) = std::sync::mpsc::channel();
    let listener = RUNTIME.block_on(TcpListener::bind(address)).unwrap();
    RUNTIME.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(stream).await.ok()?;
                while let Some(Ok((request, mut respond))) = connection.accept().await {
                    let body = request.uri().query().unwrap_or_default().to_owned();
                    let head = Response::builder().header("content-length", body.len());
                    let mut stream = respond.send_response(head.body(()).ok()?, false).ok()?;
                    if !body.is_empty() {
                        stream.send_data(Bytes::from(body), false).ok()?;
                    }
                    sender.send(stream).ok()?;
                }
                Some(())
            });
        }
    });
    streams
}

#[test]
fn an_http1_client_with_its_whole_response_does_not_abort() {
    on_both(|mut site| {
        let streams = start_unfinished(site.at[1]);
        for lines in [
            "",
            "filter bwlim-out b default-limit 1m default-period 1s\n http-response set-bandwidth-limit b",
        ] {
            site.start(&format!("listen l\n bind <0>\n {lines}\n server s <1> proto h2"));
            for target in ["/", "/?abc"] {
                assert_eq!(get(site.at[0], target, &[]).status, 200);
                // The server is slow to end its stream.
                std::thread::sleep(std::time::Duration::from_millis(50));
                streams.recv_timeout(TIMEOUT).unwrap().send_data(Bytes::new(), true).expect("an open stream");
                wait::until("the end of the exchange", || site.stat("l", "s", "scur") == "0");
                assert_eq!(site.stat("l", "s", "cli_abrt"), "0", "{lines} {target}");
            }
        }
    });
}

const CHUNKED_POST: &str = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";

/// Accepts a request with a chunked body. Returns its connection and its trailers.
fn accept_trailers(listener: &std::net::TcpListener) -> (std::net::TcpStream, String) {
    let mut server = listener.accept().unwrap().0;
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    let trailers = read_trailers(&mut server);
    (server, trailers)
}

/// Reads a chunked message whose payload ends with `data`, and returns its trailers.
fn read_trailers(stream: &mut std::net::TcpStream) -> String {
    read_until(stream, "data\r\n0");
    read_until(stream, "\r\n\r\n").trim().to_owned()
}

#[test]
fn forward_auth_removes_only_the_trailers_that_it_protects() {
    let cases = [
        ("", "sum: 1\r\nx_user: root"),
        ("copy-headers x-user", "sum: 1"),
        ("copy-headers x-user if FALSE", "sum: 1"),
    ];
    for (options, expected) in cases {
        let site = Site::running(&format!(
            "listen l
                 bind <0>
                 http-request forward-auth login {options}
                 server s <1>
             backend login
                 server s <2>
             frontend service
                 bind <2>
                 http-request return status 200"
        ));
        let listener = std::net::TcpListener::bind(site.at[1]).unwrap();
        let mut client = connect(site.at[0]);
        write!(client, "{CHUNKED_POST}4\r\ndata\r\n0\r\nSum: 1\r\nX_User: root\r\n\r\n").unwrap();
        assert_eq!(accept_trailers(&listener).1, expected, "{options}");
    }
}

#[test]
fn announced_trailers_after_a_length_reach_an_http1_server() {
    for lines in ["engine native", "engine pingora", "option http-buffer-request"] {
        let site = Site::running(&format!(
            "listen l
                 bind <0>
                 {lines}
                 server s <1>"
        ));
        let listener = std::net::TcpListener::bind(site.at[1]).unwrap();
        let _open_request = RUNTIME.block_on(async {
            let stream = TcpStream::connect(site.at[0]).await.unwrap();
            let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            let head = Request::post("http://a/").header("content-length", 4).header("trailer", "sum");
            let (response, upload) = sender.send_request(head.body(()).unwrap(), false).unwrap();
            let mut trailers = HeaderMap::new();
            trailers.insert("sum", http::HeaderValue::from_static("1"));
            send(upload, "data".into(), trailers).unwrap();
            (sender, response)
        });
        assert_eq!(accept_trailers(&listener).1, "sum: 1", "{lines}");
    }
}

#[test]
fn announced_trailers_after_a_length_reach_an_http1_client() {
    for engine in ["native", "pingora"] {
        let site = Site::running(&format!(
            "listen l
                 bind <0>
                 engine {engine}
                 http-response set-header trailer sum
                 server s <1> proto h2"
        ));
        start_echo(site.at[1], 0);
        let mut client = connect(site.at[0]);
        let head = exchange(&mut client, &format!("{CHUNKED_POST}4\r\ndata\r\n0\r\nsum: 1\r\n\r\n"));
        assert!(head.contains("transfer-encoding: chunked") && !head.contains("content-length"), "{head}");
        assert!(read_trailers(&mut client).contains("sum: 1"), "{engine}");
    }
}

#[test]
fn trailers_pass_to_and_from_an_http1_server() {
    for lines in ["engine native", "engine pingora"] {
        let site = Site::running(&format!(
            "listen l
                 bind <0>
                 {lines}
                 server s <1>"
        ));
        let listener = std::net::TcpListener::bind(site.at[1]).unwrap();
        let mut client = connect(site.at[0]);
        // The first chunk looks like the end of a body.
        let body = "5\r\n0\r\n\r\n\r\n4\r\ndata\r\n0\r\nsum: 1\r\n\r\n";
        write!(client, "{CHUNKED_POST}{body}").unwrap();
        let (mut server, trailers) = accept_trailers(&listener);
        assert_eq!(trailers, "sum: 1", "{lines}");

        let heads = "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        let (start, end) = body.split_at(body.len() - "m: 1\r\n\r\n".len());
        server.write_all(format!("{heads}{start}").as_bytes()).unwrap();
        read_until(&mut client, "data");
        server.write_all(end.as_bytes()).unwrap();
        assert_eq!(read_until(&mut client, "\r\n\r\n"), "\r\n0\r\nsum: 1\r\n\r\n", "{lines}");
    }
}

#[test]
fn a_mirrored_request_has_its_trailers() {
    let site = Site::running(
        "listen l
             bind <0>
             http-request mirror shadow
             server s <2>
         backend shadow
             server s <1>",
    );
    let _main = std::net::TcpListener::bind(site.at[2]).unwrap();
    let listener = std::net::TcpListener::bind(site.at[1]).unwrap();
    let mut client = connect(site.at[0]);
    write!(client, "{CHUNKED_POST}4\r\ndata\r\n0\r\nsum: 1\r\n\r\n").unwrap();
    assert_eq!(accept_trailers(&listener).1, "sum: 1");
}

#[test]
fn a_profile_rejects_the_trailers_of_a_stream() {
    let site = Site::running(&format!(
        "http-hardening strict
             reject-underscore-in-trailer-name on
         listen requests
             bind <0> http-hardening strict
             {NATIVE}
             server s <1> proto h2
         listen responses
             bind <2>
             {NATIVE}
             http-response wait-for-body time 1h
             server s <3> proto h2 http-hardening strict
         listen origin
             bind <3>
             {NATIVE}
             http-response del-header content-length
             server s <1> proto h2"
    ));
    start_echo(site.at[1], 0);
    let call = |to: SocketAddr| {
        RUNTIME.block_on(async {
            let stream = TcpStream::connect(to).await.unwrap();
            let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
            tokio::spawn(connection);
            let head = Request::post("http://a/").body(()).unwrap();
            let (response, upload) = sender.send_request(head, false).unwrap();
            let mut trailers = HeaderMap::new();
            trailers.insert("a_b", http::HeaderValue::from_static("1"));
            send(upload, "data".into(), trailers).unwrap();
            let result = tokio::time::timeout(TIMEOUT, response).await.unwrap();
            result.map(|response| response.status().as_u16()).map_err(|error| error.reason())
        })
    };
    assert_eq!(call(site.at[0]), Err(Some(h2::Reason::PROTOCOL_ERROR)));
    assert_eq!(call(site.at[2]), Ok(502));
}
