//! Responses of services, such as the statistics page and the Prometheus exporter.

use super::{Local, Origin, Source};
use crate::model::exchange::{Cause, Phase};
use crate::model::filter::Side;
use crate::model::proxy::Page;
use crate::model::service::{self, Answer, Choice, Service};
use crate::serve::http::exchange::buffering::{Buffered, copy_payload};
use crate::serve::http::exchange::{Run, Stop};
use lb_wire::clock;
use lb_wire::http::message::{Framing, Method, Version};
use lb_wire::http::{HeaderId, HeaderKey};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Run<'_> {
    /// Runs a service until it has produced a response head.
    pub(crate) async fn open_service(
        &mut self,
        choice: &Choice,
        source: &mut Source,
    ) -> Result<Origin, Stop> {
        let Some(service) = service::find(choice) else {
            return Err(self.fail(Cause::Internal, Phase::Request, 500));
        };
        let origin = if service.is_ruled() { Origin::Service } else { Origin::ServiceWithoutRules };
        *source = Source::Local(match service.applet(&self.exchange) {
            Some(applet) => self.open_applet(service.name(), applet).await?,
            None => self.call_service(service).await,
        });
        self.count_response();
        Ok(origin)
    }

    /// Calls a service that takes at most one buffer of the request body.
    async fn call_service(&mut self, service: Arc<dyn Service>) -> Local {
        let has_body =
            service.reads_body(&self.exchange) && self.buffer_request(None, 0).await == Buffered::Complete;
        if has_body {
            // The copy that rules inspect may be truncated, so copy the whole body for the service.
            copy_payload(self.exchange.request.framing, &self.work.client, &mut self.exchange.request_body);
        }

        self.intercept(service.name());
        self.exchange.filter_head(Side::Request);
        let message = match service.answer(&self.exchange, has_body.then_some(&self.exchange.request_body)) {
            Answer::Message(message) => message,
            Answer::Later(message) => message.await,
            Answer::Pieces(head, pieces) => {
                head.write(&mut self.exchange.response);
                self.frame_unknown_length();
                if self.original_method == Method::Head {
                    self.frame_head_response();
                }
                return Local::pieces(pieces);
            }
        };
        message.write(&mut self.exchange.response);
        Local::from_bytes(message.body)
    }

    /// Completes the response to a HEAD request. As in HAProxy, the statistics page closes the connection, and other
    /// services announce the encoding of a GET response.
    fn frame_head_response(&mut self) {
        if self.exchange.service == Some(Page::NAME) {
            self.close = true;
        } else if self.exchange.response.framing == Framing::Chunked {
            self.exchange.response.headers.append(b"transfer-encoding", b"chunked");
        }
    }

    /// Records that the service `name` handles the request instead of a server.
    pub(super) fn intercept(&mut self, name: &'static str) {
        let now = clock::now();
        let times = &mut self.exchange.times;
        times.dequeued = Some(now);
        times.connected = Some(now);
        times.response = Some(now);
        self.exchange.service = Some(name);
        self.terminate(Cause::Local, Phase::Request);
        match &self.exchange.backend {
            Some(backend) => backend.stats.last_session.store(clock::at(now), Ordering::Relaxed),
            None => self.exchange.frontend.stats.counters.mine().intercepted.inc(),
        }
        self.decide_keep_alive();
    }

    /// Sets the framing of a response whose body is generated while it is sent.
    pub(super) fn frame_unknown_length(&mut self) {
        let has_chunks = self.exchange.request.version > Version::Http10;
        let response = &mut self.exchange.response;
        response.headers.remove_of(HeaderId::ContentLength);
        response.framing = if has_chunks { Framing::Chunked } else { Framing::UntilClose };
        if has_chunks && self.original_method != Method::Head {
            response.headers.append_key(&HeaderKey::new(b"transfer-encoding"), b"chunked");
        }
        self.close |= !has_chunks;
    }
}
