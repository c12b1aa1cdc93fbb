//! Applications of `engine pingora` that read bodies, fail or misbehave.

use crate::module::{ApplicationSpec, Module};
use crate::pingora::{application, peer};
use async_trait::async_trait;
use bytes::Bytes;
use pingora_core::upstreams::peer::HttpPeer;
use pingora_core::{Error, ErrorType, Result};
use pingora_proxy::{ProxyHttp, Session};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

crate::register!(MODULE);

static MODULE: Module = Module {
    name: "test-application",
    applications: &[ApplicationSpec {
        name: "moody",
        build: |_| {
            INSTANCES.fetch_add(1, Relaxed);
            Ok(application(Moody))
        },
    }],
    ..Module::EMPTY
};

static INSTANCES: AtomicUsize = AtomicUsize::new(0);

struct Moody;

#[async_trait]
impl ProxyHttp for Moody {
    type CTX = String;

    fn new_ctx(&self) -> String {
        String::new()
    }

    async fn request_filter(&self, session: &mut Session, path: &mut String) -> Result<bool> {
        *path = session.req_header().uri.path().to_owned();
        tokio::time::sleep(Duration::from_millis(1)).await;
        match path.as_str() {
            "/panic" => panic!("simulated failure"),
            "/silent" => std::future::pending().await,
            "/failing" => return Error::err(ErrorType::HTTPStatus(503)),
            "/inspect" => {
                session.enable_retry_buffering();
                while session.read_request_body().await?.is_some() {}
            }
            _ => {}
        }
        Ok(path == "/unanswered")
    }

    async fn upstream_peer(&self, session: &mut Session, path: &mut String) -> Result<Box<HttpPeer>> {
        let mut peer = peer(session)?;
        if path == "/other-peer" {
            peer.options.verify_cert = !peer.options.verify_cert;
        }
        Ok(peer)
    }

    fn response_body_filter(
        &self,
        _: &mut Session,
        body: &mut Option<Bytes>,
        _: bool,
        path: &mut String,
    ) -> Result<Option<Duration>> {
        if path == "/grown" {
            *body = Some("dataHTTP/1.1 200 OK\r\n\r\n".into());
        }
        Ok(None)
    }
}

#[test]
fn a_hook_affects_only_its_request() {
    let [origin, http1, http2] = [(); 3].map(|()| super::free_address());
    let config = format!(
        "defaults
             mode http
             timeout client 60s
             timeout connect 60s
             timeout server 60s
             engine pingora moody
             http-reuse always
             default-server check inter 1h observe layer7 error-limit 1 on-error mark-down
         frontend origin
             bind {origin}
             option http-buffer-request
             http-request return content-type text/plain lf-string %[req.body]
         listen one
             bind {http1}
             http-request set-timeout server 1s if {{ path /silent }}
             server s {origin}
         listen two
             bind {http2}
             http-request set-timeout server 1s if {{ path /silent }}
             server s {origin} proto h2"
    );
    let _engine = super::start(super::free_address(), &config, |_| ());
    assert_eq!(INSTANCES.load(Relaxed), 1, "both backends share the application");

    for address in [http1, http2] {
        for (path, status, ending) in [
            ("/", 200, "data"),
            ("/panic", 500, ""),
            ("/failing", 503, "\r\n\r\n"),
            ("/unanswered", 500, ""),
            ("/other-peer", 500, ""),
            ("/grown", 200, "\r\n\r\n"),
            ("/inspect", 200, "data"),
            ("/silent", 504, ""),
        ] {
            let mut client = TcpStream::connect(address).unwrap();
            let request = format!(
                "POST {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndata"
            );
            client.write_all(request.as_bytes()).unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).unwrap();
            assert!(
                response.starts_with(&format!("HTTP/1.1 {status}")) && response.ends_with(ending),
                "{path}: {response}"
            );
            assert_eq!(response.matches("HTTP/1.1").count(), 1, "{path}: {response}");
        }
    }
}
