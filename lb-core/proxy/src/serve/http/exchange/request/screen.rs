//! The checks of a valid request head that depend on the frontend or the listener.

use crate::serve::http::exchange::Run;
use haproxy_cfg_parser::model::Violations;
use lb_wire::http::defect::Defect;
use lb_wire::http::h1::Connection;
use lb_wire::http::hardening::{Screen, harden_request, profile_for_client};
use lb_wire::http::message::{Framing, Method};

impl Run<'_> {
    /// Returns whether [`Self::screen_head`] can have an effect.
    #[inline]
    pub(super) fn needs_screening(&self) -> bool {
        let profiles = &self.client.plan.hardening;
        let selected = self.exchange.session.listener.hardening;
        matches!(self.exchange.request.method(), Method::Trace | Method::Other)
            || profiles.examines(selected.public)
            || (selected.local != selected.public && profiles.examines(selected.local))
    }

    /// Checks the request, and returns its remaining connection options. Its head occupies the first `head_size` bytes
    /// of the client's buffer.
    #[inline(never)]
    pub(super) fn screen_head(
        &mut self,
        mut connection: Connection,
        head_size: usize,
    ) -> Result<Connection, Defect> {
        let profiles = &self.client.plan.hardening;
        let profile =
            profile_for_client(self.exchange.session.listener.hardening, self.exchange.session.ends.0);
        if profiles.examines(profile) {
            let screen = Screen::new(profiles.checks(profile));
            let body = self.work.client.filled().get(head_size..).unwrap_or_default();
            let result = harden_request(&screen, &mut self.exchange.request, &mut connection, body);
            self.exchange.inspection.request_screen = screen.keep(self.exchange.request.framing);
            result?;
        }

        let request = &self.exchange.request;
        if self.frontend.refuses_miscased_methods && request.has_miscased_method() {
            return Err(Defect::MiscasedMethod);
        }
        let has_body = !matches!(request.framing, Framing::None | Framing::Length(0));
        let is_tolerated = self.frontend.options.accept_invalid_request
            && lb_wire::tuning::current().request_violations.contains(Violations::BODY_IN_TRACE);
        if request.method() == Method::Trace && has_body && !is_tolerated {
            return Err(Defect::BodyInTrace);
        }
        Ok(connection)
    }
}
