//! Responses that a filter supplies, such as a cache hit or a stale copy in place of a server's error.

use super::{Local, Origin, Source};
use crate::model::exchange::{Cause, Phase};
use crate::model::filter::Event;
use crate::model::filter::{LocalResponse, ServerOutcome, Side};
use crate::serve::http::exchange::{Run, Stop};
use crate::serve::http::relay::use_chunks;
use crate::upstream::shared;
use lb_wire::http::message::Framing;
use lb_wire::http::{HeaderId, HeaderKey, Link};
use std::sync::LazyLock;

static CONTENT_LENGTH: LazyLock<HeaderKey> = LazyLock::new(|| HeaderKey::new(b"content-length"));

impl Run<'_> {
    /// Uses a filter's response instead of forwarding the request.
    pub(crate) fn open_filter_response(&mut self, response: LocalResponse, source: &mut Source) -> Origin {
        self.intercept(response.name);
        self.exchange.filter_head(Side::Request);
        self.count_response();
        self.substitute(response, source)
    }

    /// Lets the filters replace the server's response.
    #[inline(never)]
    pub(super) fn offer_response(&mut self, source: &mut Source) -> Origin {
        if let Source::Server(forwarded) = source {
            let mut is_authenticated = self.has_connection_auth;
            if !is_authenticated
                && let Link::Stream(stream) = &forwarded.upstream.io
                && let Some(server) = &self.exchange.server
            {
                is_authenticated = shared::is_authenticated(server, stream);
            }
            self.exchange.server_connection.is_authenticated = is_authenticated;
            if forwarded.upload.is_done() {
                self.exchange.fire(&[Event::HttpEndRequest]);
            }
        }

        let framing = self.exchange.response.framing;
        let Some(response) = self.exchange.filter_outcome(ServerOutcome::Response) else {
            return Origin::Server;
        };
        self.discard_body(source, framing);
        self.substitute(response, source)
    }

    /// Lets the filters supply a response after no server gave one. Falls back to the error page for `status`.
    pub(super) fn server_failed(
        &mut self,
        cause: Cause,
        phase: Phase,
        status: u16,
        source: &mut Source,
    ) -> Result<Origin, Stop> {
        self.terminate(cause, phase);
        match self.exchange.filter_outcome(ServerOutcome::Failure) {
            Some(response) => Ok(self.substitute(response, source)),
            None => Err(self.fail(cause, phase, status)),
        }
    }

    /// Completes the head that a filter has written to `exchange.response`.
    pub(super) fn substitute(
        &mut self,
        LocalResponse { name, body }: LocalResponse,
        source: &mut Source,
    ) -> Origin {
        self.exchange.service = Some(name);
        let trailers = self.exchange.take_local_trailers();
        let response = &mut self.exchange.response;
        if let Some(trailers) = trailers {
            response.framing = use_chunks(&mut response.headers);
            *source = Source::Local(Local::with_trailers(body, trailers));
            return Origin::Service;
        }

        response.headers.remove_of(HeaderId::TransferEncoding);
        response.headers.remove_of(HeaderId::ContentLength);
        if !matches!(response.status, ..200 | 204 | 304) {
            response.headers.append_key(&CONTENT_LENGTH, itoa::Buffer::new().format(body.len()).as_bytes());
        }
        response.framing = if body.is_empty() { Framing::None } else { Framing::Length(body.len() as u64) };
        *source = Source::Local(Local::from_bytes(body));
        Origin::Service
    }
}
