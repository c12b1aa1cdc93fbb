//! Applies the backend that a request's normal form selects, if the sent form would bypass it.

use super::Target;
use crate::model::guard::Detour;
use crate::model::proxy::Backend;
use crate::model::rule::{BodyWait, Verdict};
use crate::serve::http::exchange::{Run, Stop};
use lb_wire::http::HeaderId;
use std::sync::Arc;

impl Run<'_> {
    /// Returns the backend that serves the request, whose sent form has `selected` one.
    pub(super) async fn take_detour(
        &mut self,
        detour: Detour,
        selected: Arc<Backend>,
    ) -> Result<Arc<Backend>, Target> {
        match detour {
            Detour::None => Ok(selected),
            Detour::Refused(reply) => Err(self.reply(reply).into()),
            Detour::Backend(other) if selected.is_open_to(self.frontend) => Ok(other),
            // Leaving the selected backend could bypass its own checks, so the request must pass both.
            Detour::Backend(other) => {
                self.pass_rules_of(other).await?;
                Ok(selected)
            }
        }
    }

    /// Runs the request rules of `backend`. Unless they respond, undoes what they have done to the exchange.
    async fn pass_rules_of(&mut self, backend: Arc<Backend>) -> Result<(), Target> {
        let mut request = self.exchange.request.clone();
        let mut vars = self.exchange.vars.clone();
        let limits = self.exchange.limits;
        let counters = self.exchange.own_counters();

        // The backend's rules must not start a filter, such as its cache.
        let filters = self.exchange.filters.take();
        self.exchange.backend = Some(Arc::clone(&backend));
        let verdict = self.request_verdict(&backend).await;
        self.exchange.filters = filters;
        if !matches!(verdict, Ok(Verdict::Continue)) {
            self.count_in_backend(&backend);
            return self.apply_verdict(verdict?).await;
        }

        // The body stays as it has been read, and the response personal if the rules have checked credentials.
        request.framing = self.exchange.request.framing;
        if self.exchange.request.headers.first_of(HeaderId::Expect).is_none() {
            request.headers.remove_of(HeaderId::Expect);
        }
        *vars.is_authenticated.get_mut() = *self.exchange.vars.is_authenticated.get_mut();

        self.exchange.request = request;
        self.exchange.vars = vars;
        self.exchange.limits = limits;
        self.exchange.tracked.retain(&counters);
        self.exchange.backend = None;
        Ok(())
    }

    /// Returns the verdict with which the request rules of `backend` respond, or else [`Verdict::Continue`].
    async fn request_verdict(&mut self, backend: &Backend) -> Result<Verdict, Stop> {
        if backend.options.http_buffer_request || self.exchange.is_document_cut() {
            self.wait_for_request_body(None, BodyWait::default()).await?;
        }
        let rules = backend.rules_for(self.frontend);
        for ruleset in [&rules.tcp_request_content, &rules.http_request] {
            let verdict = self.run_rules(ruleset, None).await?;
            if !matches!(verdict, Verdict::Continue | Verdict::Accept | Verdict::Http) {
                return Ok(verdict);
            }
        }
        Ok(Verdict::Continue)
    }
}
