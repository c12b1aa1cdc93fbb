//! Code written for Pingora, registered as a filter and two services.

use async_trait::async_trait;
use lb_core::module::{FilterSpec, Module, ServiceSpec};
use lb_core::pingora::{filter, service};
use pingora_core::apps::http_app::ServeHttp;
use pingora_core::modules::http::compression::ResponseCompressionBuilder;
use pingora_core::protocols::http::ServerSession;
use pingora_core::upstreams::peer::HttpPeer;
use pingora_proxy::{ProxyHttp, Session, http_proxy};

lb_core::register!(PINGORA);

static PINGORA: Module = Module {
    name: "pingora-example",
    filters: &[FilterSpec {
        name: "pingora-compression",
        label: "PCOMP",
        build: |_, _| Some(filter(ResponseCompressionBuilder::enable(6))),
        is_implied: None,
    }],
    services: &[
        ServiceSpec { name: "count", build: |_| Ok(service("<COUNT>", Count)) },
        ServiceSpec {
            name: "relay",
            build: |_| Ok(service("<RELAY>", http_proxy(&Default::default(), Relay))),
        },
    ],
    ..Module::EMPTY
};

/// Responds with the size of the request body.
struct Count;

#[async_trait]
impl ServeHttp for Count {
    async fn response(&self, session: &mut ServerSession) -> http::Response<Vec<u8>> {
        let mut size = 0;
        while let Ok(Some(part)) = session.read_request_body().await {
            size += part.len();
        }
        http::Response::new(format!("{size} bytes").into_bytes())
    }
}

/// Forwards requests to the Unix socket `origin`.
struct Relay;

#[async_trait]
impl ProxyHttp for Relay {
    type CTX = ();

    fn new_ctx(&self) {}

    async fn upstream_peer(&self, _: &mut Session, _: &mut ()) -> pingora_core::Result<Box<HttpPeer>> {
        Ok(Box::new(HttpPeer::new_uds("origin", false, String::new())?))
    }
}
