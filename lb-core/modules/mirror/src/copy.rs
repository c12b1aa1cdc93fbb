//! Records a request while it is forwarded, and sends the copy.

use crate::Rule;
use crate::counters::{Outcome, Pending};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{Access, Boundary, Chunk, FilterState, Flow, Side};
use lb_proxy::model::rule::Verdict;
use lb_proxy::upstream::detached::Detached;
use lb_wire::http::message::{Framing, Method};
use std::sync::Arc;
use std::task::{Context, Poll};

/// The filter state of a request that a rule has selected.
pub(crate) struct Recorder {
    rule: Arc<Rule>,
    /// The copy, while its body is incomplete.
    copy: Option<RequestCopy>,
}

struct RequestCopy {
    detached: Detached,
    body: Vec<u8>,
    /// The trailers as HTTP/1 lines.
    trailers: Vec<u8>,
    pending: Pending,
}

impl Recorder {
    pub(crate) fn new(rule: Arc<Rule>) -> Self {
        Self { rule, copy: None }
    }

    /// Copies the request's head.
    fn start(&self, exchange: &Exchange) -> Result<RequestCopy, Outcome> {
        let rule = &self.rule;
        let request = &exchange.request;
        if request.method() == Method::Connect || request.headers.upgrades() {
            return Err(Outcome::Incomplete);
        }
        if matches!(request.framing, Framing::Length(length) if length > rule.max_body as u64) {
            return Err(Outcome::TooLarge);
        }

        let backend = rule.directory.backend(&rule.backend).ok_or(Outcome::Failed)?;
        let pending = rule.counters.admit(rule.max_pending)?;
        let mut detached = Detached::new(exchange, backend);
        detached.exchange.request.clone_from(request);
        detached.exchange.copy_vars_from(exchange);
        Ok(RequestCopy { detached, body: Vec::new(), trailers: Vec::new(), pending })
    }

    /// Passes the copy to a task of its own.
    fn dispatch(&mut self) {
        let Some(mut copy) = self.copy.take() else { return };
        let rule = Arc::clone(&self.rule);
        tokio::spawn(async move {
            let outcome = tokio::time::timeout(rule.timeout, copy.send(&rule)).await;
            copy.pending.finish(outcome.unwrap_or(Outcome::Timeout));
        });
    }
}

impl FilterState for Recorder {
    fn on_head(&mut self, side: Side, exchange: &mut Exchange) -> Access {
        if side != Side::Request || exchange.service.is_some() {
            return Access::None;
        }

        self.copy = match self.start(exchange) {
            Ok(copy) => Some(copy),
            Err(outcome) => {
                self.rule.counters.count(outcome);
                None
            }
        };
        if matches!(exchange.request.framing, Framing::None | Framing::Length(0)) {
            self.dispatch();
        }
        if self.copy.is_some() { Access::Read } else { Access::None }
    }

    fn on_data(&mut self, chunk: Chunk<'_>, _: &mut Vec<u8>, _: &mut Exchange) -> Flow {
        let max_body = self.rule.max_body;
        if let Some(copy) = self.copy.take_if(|copy| copy.body.len() + chunk.data.len() > max_body) {
            copy.pending.finish(Outcome::TooLarge);
        }
        let Some(copy) = &mut self.copy else { return Flow::Pass };
        copy.body.extend_from_slice(chunk.data);
        if chunk.boundary == Boundary::End {
            self.dispatch();
        }
        Flow::Pass
    }

    fn poll_data(
        &mut self,
        _: &mut Context<'_>,
        chunk: Chunk<'_>,
        trailers: &mut Vec<u8>,
        out: &mut Vec<u8>,
        exchange: &mut Exchange,
    ) -> Poll<Flow> {
        if chunk.boundary == Boundary::End
            && let Some(copy) = &mut self.copy
        {
            copy.trailers = exchange.allowed_request_trailers(trailers);
        }
        Poll::Ready(self.on_data(chunk, out, exchange))
    }

    fn on_end(&mut self, _: &mut Exchange) {
        self.copy = None;
    }
}

impl RequestCopy {
    /// Passes the copy through the backend's `http-request` rules and to one of its servers.
    async fn send(&mut self, rule: &Rule) -> Outcome {
        let Detached { exchange, backend, .. } = &mut self.detached;
        let request = &mut exchange.request;
        // The body is now complete, so replace the original framing with its actual length, unless trailers follow.
        let has_trailers = !self.trailers.is_empty();
        let has_length = request.framing != Framing::None
            || request.headers.iter().any(|(name, _)| name == b"content-length");
        request.headers.remove_if(|name, _| {
            matches!(name, b"content-length" | b"expect" | b"transfer-encoding")
                || (name == b"trailer" && !has_trailers)
        });
        if has_trailers {
            request.framing = Framing::Chunked;
        } else if has_length {
            if request.framing != Framing::None {
                request.framing = Framing::Length(self.body.len() as u64);
            }
            request.headers.append(b"content-length", self.body.len().to_string().as_bytes());
        }

        let verdict = backend.rules_for(&exchange.frontend).http_request.run(exchange);
        if !matches!(verdict, Verdict::Continue | Verdict::Accept) {
            return Outcome::Denied;
        }

        let is_repeatable = matches!(exchange.request.method(), Method::Get | Method::Head | Method::Options);
        match self.detached.send(&self.body, &self.trailers, rule.response_limits, is_repeatable).await {
            Ok(()) => Outcome::Answered,
            Err(_) => Outcome::Failed,
        }
    }
}
