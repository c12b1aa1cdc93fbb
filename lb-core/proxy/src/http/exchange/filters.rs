//! The points at which filters take part in an HTTP exchange.

use super::{After, Run};
use crate::exchange::{Cause, Phase};
use crate::filter::{Pipeline, Routing, ServerOutcome, Side};
use crate::http::message::{Framing, Version};
use crate::http::relay::FilteredBody;
use crate::http::{HeaderId, Headers};
use crate::rule::Verdict;

/// State of a request whose body passes through filters.
pub(super) struct Upload {
    /// Framing of the body as the client sends it. Filters may have changed that of the request head.
    pub(super) framing: Framing,
    /// The filters, except while a pump owns them.
    pub(super) body: Option<Box<FilteredBody>>,
}

impl Run<'_> {
    /// Lets each filter decide about a request that a proxy's rules have let through. Returns `Some` if the
    /// request has been dealt with and must not be forwarded.
    pub(super) async fn offer_to_filters(&mut self) -> Option<After> {
        for id in self.exchange.deciding_filters() {
            loop {
                let routing = self.exchange.filter_request(id);
                if let Some(fork) = self.exchange.take_fork() {
                    self.start_fork(*fork);
                }
                let verdict = match routing {
                    Routing::Continue => break,
                    Routing::Respond(response) => return Some(self.serve_local(response).await),
                    Routing::Inform => {
                        // HTTP/1.0 has no interim responses. A write error recurs with the final response.
                        if self.exchange.request.version > Version::Http10 {
                            let _ = self.send_interim().await;
                        }
                        self.exchange.response.clear();
                        continue;
                    }
                    Routing::Apply(Verdict::Wait(wait)) => match self.wait(wait).await {
                        Ok(Verdict::Continue) => continue,
                        Ok(verdict) => verdict,
                        Err(after) => return Some(after),
                    },
                    Routing::Apply(verdict) => verdict,
                };
                match Box::pin(self.apply_verdict(verdict)).await {
                    None => break,
                    after => return after,
                }
            }
        }
        None
    }

    /// Passes the request head to the filters and prepares the body for those that requested it. Returns
    /// `false` if they rewrite the body of an HTTP/1.0 request, which then could not be delimited.
    #[inline(never)]
    pub(super) fn filter_request_head(&mut self) -> bool {
        let framing = self.exchange.request.framing;
        let pipeline = self.exchange.filter_head(Side::Request);
        let request = &mut self.exchange.request;
        request.framing = framing;
        let Some(pipeline) = pipeline.filter(|_| framing != Framing::None && self.exchange.service.is_none())
        else {
            return true;
        };
        if pipeline.rewrites() {
            if request.version == Version::Http10 {
                return false;
            }
            request.framing = use_chunks(&mut request.headers);
        }
        let body = Some(FilteredBody::new(framing, pipeline, self.client.plan.bufsize));
        self.upload = Some(Box::new(Upload { framing, body }));
        true
    }

    /// Passes the response head to the filters. Returns the pipeline of those that requested the body.
    #[inline(never)]
    pub(super) fn filter_response_head(&mut self) -> Option<Pipeline> {
        let framing = self.exchange.response.framing;
        let pipeline = self.exchange.filter_head(Side::Response);
        let response = &mut self.exchange.response;
        response.framing = framing;
        let pipeline = pipeline.filter(|_| framing != Framing::None)?;
        if pipeline.rewrites() {
            response.framing = use_chunks(&mut response.headers);
            if self.exchange.request.version == Version::Http10 || response.version == Version::Http10 {
                response.headers.remove_of(HeaderId::TransferEncoding);
                response.framing = Framing::UntilClose;
            }
        }
        Some(pipeline)
    }

    /// Returns the framing of the request body as the client sends it.
    pub(super) fn request_framing(&self) -> Framing {
        self.upload.as_ref().map_or(self.exchange.request.framing, |upload| upload.framing)
    }

    /// Ends an exchange that got no response from a server, with a filter's response or else the error page
    /// for `status`.
    pub(super) async fn respond_to_failure(&mut self, status: u16) -> After {
        if self.exchange.filters.is_some()
            && let Some(response) = self.exchange.filter_outcome(ServerOutcome::Failure)
        {
            return Box::pin(self.send_local(response)).await;
        }
        self.respond_with_status(status).await
    }

    /// Rejects a request whose body filters cannot process.
    pub(super) async fn reject_unfilterable(&mut self) -> After {
        self.terminate(Cause::Proxy, Phase::Request);
        self.respond_with_status(500).await
    }
}

/// Replaces the framing headers of a message with chunked encoding.
fn use_chunks(headers: &mut Headers) -> Framing {
    headers.remove_of(HeaderId::ContentLength);
    if headers.first_of(HeaderId::TransferEncoding).is_none() {
        headers.append(b"transfer-encoding", b"chunked");
    }
    Framing::Chunked
}
