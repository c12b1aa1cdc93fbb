//! How gRPC calls end, for their clients and for outlier ejection.

use crate::support::compare::{connect, exchange, read_until_closed};
use crate::support::{RUNTIME, TIMEOUT, origin::Origin, site::Site};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use lb_harness::wait;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// Starts a server that sends one message, and ends each call with `status` without waiting for the client's end.
fn start_server(address: SocketAddr, status: Option<&'static str>) {
    let listener = RUNTIME.block_on(TcpListener::bind(address)).unwrap();
    RUNTIME.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, status));
        }
    });
}

async fn serve(stream: TcpStream, status: Option<&'static str>) -> Option<()> {
    let mut connection = h2::server::handshake(stream).await.ok()?;
    loop {
        let (_, mut respond) = connection.accept().await?.ok()?;
        let head = Response::builder().header("content-type", "application/grpc");
        let mut stream = respond.send_response(head.body(()).ok()?, false).ok()?;
        stream.send_data(Bytes::from_static(&[0; 5]), status.is_none()).ok()?;
        if let Some(status) = status {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static(status));
            stream.send_trailers(trailers).ok()?;
        }
    }
}

/// Makes a call, and reads the response to its end. `is_bidirectional` keeps the request open.
fn call(to: SocketAddr, content_type: &str, is_bidirectional: bool) -> Result<(), h2::Error> {
    let call = async {
        let (mut sender, connection) = h2::client::handshake(TcpStream::connect(to).await.unwrap()).await?;
        tokio::spawn(connection);
        let head = Request::post("http://site.test/shop.Cart/Watch")
            .header("content-type", content_type)
            .header("te", "trailers");
        let (response, _upload) = sender.send_request(head.body(()).unwrap(), !is_bidirectional)?;
        let mut body = response.await?.into_body();
        while let Some(data) = body.data().await {
            data?;
        }
        body.trailers().await.map(drop)
    };
    RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, call).await }).unwrap()
}

#[test]
fn a_server_that_dies_ends_the_call_with_an_internal_error() {
    let origin = Origin::start(|_| {
        b"HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n"
            .to_vec()
    });
    for engine in ["native", "pingora"] {
        let site = Site::running(&format!(
            "listen l
                 bind <0> proto h2
                 engine {engine}
                 filter grpc-web
                 server s <1> proto h2
             listen dying
                 bind <1> proto h2
                 http-response set-timeout server 200ms
                 server s {}",
            origin.address
        ));
        for content_type in ["application/grpc", "application/grpc-web"] {
            let error = call(site.at[0], content_type, false).unwrap_err();
            assert_eq!(error.reason(), Some(h2::Reason::INTERNAL_ERROR), "{engine} {content_type}");
        }
    }
}

fn ejecting(lines: &str) -> String {
    format!(
        "listen l
             bind <0>
             balance roundrobin
             outlier-ejection base-time 1h
             filter grpc-web
             {lines}
             server good <1> proto h2
             server bad <2> proto h2"
    )
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_call_fails_however_its_status_is_missing_or_bad() {
    let cases = [
        ("engine pingora", Some("14"), "application/grpc", true),
        ("engine pingora", None, "application/grpc", false),
        ("engine native", None, "application/grpc+proto", false),
        ("engine native", None, "application/grpc-web", false),
        ("engine native", Some("99"), "application/grpc", false),
    ];
    lb_harness::in_threads(cases, |(engine, status, content_type, is_bidirectional)| {
        let site = Site::running(&ejecting(engine));
        start_server(site.at[1], Some("0"));
        start_server(site.at[2], status);
        wait::until(&format!("{engine} {status:?} {content_type}"), || {
            std::thread::sleep(Duration::from_millis(20));
            // Only the server's record matters here.
            _ = call(site.at[0], content_type, is_bidirectional);
            site.messages().contains("l/bad is DOWN, ejected")
        });
        assert_eq!(site.stat("l", "good", "status"), "no check");
    });
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_call_to_a_web_server_is_not_served() {
    let origin =
        Origin::start(|_| crate::support::message::response(200, "content-type: text/html\n", "page"));
    let site = Site::running(&format!(
        "listen l
             bind <0>
             server s {}",
        origin.address
    ));
    wait::until("the problem", || {
        for _ in 0..10 {
            std::thread::sleep(Duration::from_millis(20));
            let mut client = connect(site.at[0]);
            exchange(
                &mut client,
                "POST / HTTP/1.1\r\nhost: a\r\nte: trailers\r\ncontent-type: application/grpc\r\n\
                 content-length: 0\r\nconnection: close\r\n\r\n",
            );
            read_until_closed(&mut client);
        }
        site.cli("show problems").contains("gRPC")
    });
}
