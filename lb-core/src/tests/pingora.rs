//! Pingora modules and applications that wait, fail or misbehave.

use crate::module::{FilterSpec, Module, ServiceSpec};
use crate::pingora::{filter, service};
use async_trait::async_trait;
use bytes::Bytes;
use lb_harness::wait;
use pingora_core::apps::{HttpServerApp, ReusedHttpStream};
use pingora_core::modules::http::{HttpModule, HttpModuleBuilder};
use pingora_core::protocols::http::ServerSession;
use pingora_core::server::ShutdownWatch;
use pingora_core::{Error, ErrorType, Result};
use pingora_http::{RequestHeader, ResponseHeader};
use std::any::Any;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

crate::register!(MODULE);

static MODULE: Module = Module {
    name: "test",
    filters: &[FilterSpec {
        name: "upper",
        label: "UP",
        build: |_, _| Some(filter(Box::new(Upper))),
        is_implied: None,
    }],
    services: &[ServiceSpec { name: "echo", build: |_| Ok(service("<ECHO>", Echo)) }],
    ..Module::EMPTY
};

struct Upper;

impl HttpModuleBuilder for Upper {
    fn init(&self) -> pingora_core::modules::http::Module {
        Box::new(Self)
    }
}

#[async_trait]
impl HttpModule for Upper {
    async fn request_header_filter(&mut self, request: &mut RequestHeader) -> Result<()> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        match request.uri.path() {
            "/module-panic" => panic!("simulated failure"),
            "/denied" => Error::e_explain(ErrorType::HTTPStatus(403), "denied"),
            _ => request.insert_header("x-seen", "yes"),
        }
    }

    async fn request_body_filter(&mut self, body: &mut Option<Bytes>, _: bool) -> Result<()> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        *body =
            body.take().map(|part| String::from_utf8_lossy(&part).to_uppercase().replace('+', "PLUS").into());
        Ok(())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// Whether the body of a request for `/streamed` was truncated. Only one test uses that path.
static SAW_TRUNCATION: AtomicBool = AtomicBool::new(false);

struct Echo;

#[async_trait]
impl HttpServerApp for Echo {
    async fn process_new_http(
        self: &Arc<Self>,
        mut session: ServerSession,
        _: &ShutdownWatch,
    ) -> Option<ReusedHttpStream> {
        session.read_request().await.ok()?;
        assert_ne!(session.req_header().uri.path(), "/panic", "simulated failure");
        if session.req_header().uri.path() == "/silent" {
            std::future::pending::<()>().await;
        }

        let mut part = session.read_request_body().await.ok()?;
        let mut head = ResponseHeader::build(200, None).ok()?;
        head.insert_header("x-client", session.client_addr()?.to_string()).ok()?;
        session.write_response_header(Box::new(head)).await.ok()?;
        while let Some(data) = part {
            session.write_response_body(data, false).await.ok()?;
            let result = session.read_request_body().await;
            if result.is_err() && session.req_header().uri.path() == "/streamed" {
                SAW_TRUNCATION.store(true, Relaxed);
            }
            part = result.ok()?;
        }
        session.write_response_trailers(session.req_header().headers.clone()).await.ok()?;
        None
    }
}

fn start() -> (lb_engine::engine::Engine, SocketAddr) {
    let address = super::free_address();
    let proxy = format!(
        "frontend p
             mode http
             timeout client 1h
             bind {address}
             http-request set-timeout client 2s if {{ path /silent }}
             filter upper
             http-request use-service echo"
    );
    (super::start(super::free_address(), &proxy, |_| ()), address)
}

/// Sends `text`, and reads up to `end`.
fn converse(stream: &mut TcpStream, text: &str, end: &str) -> String {
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    let mut received = String::new();
    let mut byte = [0];
    while !received.ends_with(end) {
        stream.read_exact(&mut byte).expect(&received);
        received.push(byte[0].into());
    }
    received
}

#[test]
fn bodies_stream_through_a_waiting_module_and_an_application() {
    let (_engine, address) = start();
    let mut client = TcpStream::connect(address).unwrap();
    let beginning = "POST /streamed HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n3\r\none\r\n";
    assert!(
        converse(&mut client, beginning, "ONE")
            .contains(&format!("x-client: {}", client.local_addr().unwrap()))
    );
    converse(&mut client, "2\r\na+\r\n", "APLUS");
    assert!(converse(&mut client, "0\r\n\r\n", "\r\n\r\n").contains("x-seen: yes"));
    assert!(!SAW_TRUNCATION.load(Relaxed));
    converse(&mut TcpStream::connect(address).unwrap(), beginning, "ONE");
    wait::until("the application detects the truncated body", || SAW_TRUNCATION.load(Relaxed));
}

#[test]
fn a_failure_ends_only_its_request() {
    let (_engine, address) = start();
    for (path, body, status) in [
        ("/panic", 'a', 500),
        ("/module-panic", 'a', 500),
        ("/denied", 'a', 403),
        ("/silent", 'a', 504),
        ("/", '+', 500),
        ("/", 'a', 200),
    ] {
        let request = format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n{body}");
        let line = converse(&mut TcpStream::connect(address).unwrap(), &request, "\r\n");
        assert!(line.contains(&format!(" {status} ")), "{path} {body}: {line}");
    }
}
