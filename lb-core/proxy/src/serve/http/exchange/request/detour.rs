//! Applies the backend that a request's normal form selects, if the sent form would bypass it.

use super::Target;
use crate::model::guard::Detour;
use crate::model::proxy::Backend;
use crate::model::rule::Verdict;
use crate::serve::http::exchange::Run;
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
        let request = self.exchange.request.clone();
        let vars = self.exchange.vars.clone();
        let limits = self.exchange.limits;
        let counters = self.exchange.own_counters();

        self.exchange.backend = Some(Arc::clone(&backend));
        let rules = backend.rules_for(self.frontend);
        for ruleset in [&rules.tcp_request_content, &rules.http_request] {
            let verdict = self.run_rules(ruleset, None).await?;
            if !matches!(verdict, Verdict::Continue | Verdict::Accept | Verdict::Http) {
                self.count_in_backend(&backend);
                return self.apply_verdict(verdict).await;
            }
        }

        self.exchange.backend = None;
        self.exchange.tracked.retain(&counters);
        self.exchange.limits = limits;
        // The response still belongs to this client alone, if the rules have checked its credentials.
        let is_authenticated = *self.exchange.vars.is_authenticated.get_mut();
        self.exchange.vars = vars;
        *self.exchange.vars.is_authenticated.get_mut() = is_authenticated;
        self.exchange.request = request;
        Ok(())
    }
}
