//! The checks of a valid request head that depend on the frontend or the listener.

use crate::serve::http::exchange::Run;
use haproxy_cfg_parser::model::Violations;
use lb_wire::http::defect::Defect;
use lb_wire::http::h1::Connection;
use lb_wire::http::hardening::{checks_for_client, harden_request};
use lb_wire::http::message::{Framing, Method};

impl Run<'_> {
    /// Returns whether [`Self::screen_head`] can have an effect.
    #[inline]
    pub(super) fn needs_screening(&self) -> bool {
        matches!(self.exchange.request.method(), Method::Trace | Method::Other)
            || self.exchange.session.listener.hardening.is_some()
    }

    /// Checks the request, and returns its remaining connection options. Its head occupies the first `head_size` bytes
    /// of the client's buffer.
    #[inline(never)]
    pub(super) fn screen_head(
        &mut self,
        mut connection: Connection,
        head_size: usize,
    ) -> Result<Connection, Defect> {
        if let Some(profiles) = self.exchange.session.listener.hardening {
            let checks = checks_for_client(profiles, self.exchange.session.ends.0);
            let body = self.work.client.filled().get(head_size..).unwrap_or_default();
            harden_request(checks, &mut self.exchange.request, &mut connection, body)?;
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
