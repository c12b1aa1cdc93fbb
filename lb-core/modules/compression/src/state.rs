//! Per-request state of the compression filter, which compresses the request body, the response body or both.

use crate::Scope;
use crate::encoder::Encoder;
use crate::head::{self, Selection};
use crate::limits::Limits;
use crate::weakened;
use lb_proxy::base::http::compression::{Coding, Compression};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{
    Access, Boundary, Chunk, FilterState, Flow, LocalResponse, ServerOutcome, Side,
};
use lb_wire::http::message::Framing;
use lb_wire::http::{Method, Version};
use std::sync::Arc;

pub(crate) struct Compressing {
    scope: Scope,
    limits: Arc<Limits>,
    /// The coding negotiated for the response.
    coding: Option<Coding>,
    method: Method,
    /// Whether `filter-sequence` omits the filter, indexed by [`Side`].
    is_omitted: [bool; 2],
    /// Whether the response head has passed the filter.
    has_response: bool,
    /// Whether the response arrived in chunked encoding.
    is_chunked: bool,
    /// Whether the server's response qualified for compression before any rule changed it.
    server_head_qualified: Option<bool>,
    request: Option<Box<Encoder>>,
    response: Option<Box<Encoder>>,
}

/// Returns the `compression` settings of the backend, if one is chosen, and of the frontend.
fn sections(exchange: &Exchange) -> impl Iterator<Item = &Compression> {
    let backend = exchange.backend.as_ref().and_then(|backend| backend.compression.as_ref());
    backend.into_iter().chain(&exchange.frontend.compression)
}

/// Returns the coding, such as gzip, with which lb compresses the response, if any. `http-response` rules run
/// before compression starts, so they get a prediction.
pub(crate) fn response_coding(exchange: &Exchange) -> Option<Coding> {
    exchange.filter_states::<Compressing>().find_map(|state| {
        let coding = state.coding?;
        let compresses =
            if state.has_response { state.response.is_some() } else { state.includes_response(exchange) };
        compresses.then_some(coding)
    })
}

impl Compressing {
    pub(crate) fn new(scope: Scope, limits: Arc<Limits>) -> Self {
        Self {
            scope,
            limits,
            coding: None,
            method: Method::Get,
            is_omitted: [false; 2],
            has_response: false,
            is_chunked: false,
            server_head_qualified: None,
            request: None,
            response: None,
        }
    }

    /// Returns whether this filter should compress the request or response (`side`). Returns false if another
    /// compression filter already handles that message.
    fn applies_to(&self, side: Side, exchange: &Exchange) -> bool {
        if self.is_omitted[side as usize] {
            return false;
        }

        let mut others = exchange.filter_states::<Self>();
        let is_handled = match side {
            Side::Request => others.any(|other| other.request.is_some()),
            Side::Response => others.any(|other| other.coding.is_some()),
        };
        if is_handled {
            return false;
        }

        let mut directions = sections(exchange).map(Compression::direction);
        match (side, self.scope) {
            (Side::Request, Scope::Configured) => directions.any(|(requests, _)| requests),
            (Side::Response, Scope::Configured) => directions.any(|(_, responses)| responses),
            (Side::Request, scope) => scope == Scope::Requests,
            (Side::Response, scope) => scope == Scope::Responses,
        }
    }

    /// Selects the coding for the response from the request's `Accept-Encoding`.
    fn negotiate(&mut self, exchange: &mut Exchange) {
        let settings = sections(exchange).find(|settings| settings.is_active());
        let coding = settings.and_then(|settings| settings.negotiate(&exchange.request.headers, |_| true));
        self.coding = if exchange.request.version == Version::Http10 { None } else { coding };
        self.method = exchange.request.method();
        if coding.is_some() && sections(exchange).any(|settings| settings.offload) {
            head::hide_encodings(&mut exchange.request.headers);
        }
    }

    fn start_request(&mut self, exchange: &mut Exchange) -> Option<Box<Encoder>> {
        let requests = || sections(exchange).map(|settings| &settings.requests);
        let coding = *requests().find_map(|settings| settings.codings.first())?;
        if exchange.service.is_some() || !Selection::merge(requests()).includes_request(&exchange.request) {
            return None;
        }
        let encoder = self.encoder(coding)?;
        head::rewrite_request(&mut exchange.request.headers, coding);
        Some(encoder)
    }

    fn current_head_qualifies(&self, exchange: &Exchange) -> bool {
        let selection = Selection::merge(sections(exchange).map(|settings| &settings.responses));
        selection.includes_response(self.method, &exchange.response)
    }

    fn includes_response(&self, exchange: &Exchange) -> bool {
        let qualifies = match self.server_head_qualified {
            Some(server_head_qualified) if exchange.service.is_none() => {
                server_head_qualified && head::allows_coding(&exchange.response)
            }
            // The response comes from a service or a cache.
            _ => self.current_head_qualifies(exchange),
        };
        qualifies && !self.limits.is_reached()
    }

    fn start_response(&mut self, exchange: &mut Exchange) -> Option<Box<Encoder>> {
        let coding = self.coding?;
        if !self.includes_response(exchange) {
            return None;
        }

        let encoder = self.encoder(coding)?;
        self.is_chunked = exchange.response.framing == Framing::Chunked;
        weakened::record(&exchange.request, &exchange.response);
        head::rewrite_response(&mut exchange.response.headers, coding);
        exchange.count(|counters| counters.comp_rsp.inc());
        Some(encoder)
    }

    fn encoder(&self, coding: Coding) -> Option<Box<Encoder>> {
        if self.limits.is_reached() { None } else { Encoder::new(coding, self.limits.level()).map(Box::new) }
    }
}

impl FilterState for Compressing {
    fn on_omitted(&mut self, side: Side) {
        self.is_omitted[side as usize] = true;
    }

    fn on_server(&mut self, outcome: ServerOutcome, exchange: &mut Exchange) -> Option<LocalResponse> {
        if self.coding.is_some() && matches!(outcome, ServerOutcome::Response) {
            self.server_head_qualified = Some(self.current_head_qualifies(exchange));
        }
        None
    }

    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        let encoder = match side {
            Side::Request => {
                weakened::restore(&mut exchange.request);
                if self.applies_to(Side::Response, exchange) {
                    self.negotiate(exchange);
                }
                if self.applies_to(Side::Request, exchange) {
                    self.request = self.start_request(exchange);
                }
                &self.request
            }
            Side::Response => {
                // If the filter was skipped for the request, the coding has not been negotiated yet.
                if self.is_omitted[Side::Request as usize] && self.applies_to(Side::Response, exchange) {
                    self.negotiate(exchange);
                }
                self.response = self.start_response(exchange);
                self.has_response = true;
                &self.response
            }
        };
        if encoder.is_some() { Access::Rewrite } else { Access::None }
    }

    fn on_data(&mut self, chunk: Chunk<'_>, out: &mut Vec<u8>, exchange: &mut Exchange) -> Flow {
        let encoder = if chunk.side == Side::Request { &mut self.request } else { &mut self.response };
        let Some(encoder) = encoder else { return Flow::Abort };
        let Ok(is_compressed) = encoder.encode(chunk.data, chunk.boundary, self.limits.is_reached(), out)
        else {
            return Flow::Abort;
        };
        if is_compressed {
            self.limits.count(chunk.data.len());
        }

        // As in HAProxy, the statistics only cover responses, whose last chunk counts as one byte.
        if chunk.side == Side::Response {
            let last_chunk = u64::from(self.is_chunked && chunk.boundary == Boundary::End);
            exchange.count(|counters| {
                if is_compressed {
                    counters.comp_in.add(chunk.data.len() as u64 + last_chunk);
                    counters.comp_out.add(out.len() as u64);
                } else {
                    counters.comp_byp.add(chunk.data.len() as u64);
                }
            });
        }
        Flow::Replace
    }
}
