//! The cookies of a response: captures, persistence and `option checkcache`.

use crate::base::http::error_reason::ErrorReason;
use crate::model::exchange::Exchange;
use crate::model::log::LEVEL_ALERT;
use crate::model::proxy::{Backend, Persist};
use crate::model::rule::{Kind, Reply, error_reply};
use crate::serve::http::exchange::origin::Source;
use crate::serve::http::exchange::{Run, Stop};
use crate::upstream::persistence::{self, Cacheable};
use haproxy_cfg_parser::Severity;
use lb_wire::{clock, process};
use std::sync::Arc;

impl Run<'_> {
    /// Processes the cookies that the response has after the `http-response` rules.
    #[inline]
    pub(super) fn process_cookies(&mut self, source: &Source) -> Result<(), Stop> {
        self.capture_set_cookie();
        let checks_cache = self
            .exchange
            .responding_backend()
            .is_some_and(|backend| needs_cache_check(backend, &self.exchange));
        if let Source::Server(server) = source {
            self.set_cookie(&server.backend);
        }
        if checks_cache
            && self.exchange.responding_backend().is_some_and(|backend| leaks_cookie(backend, &self.exchange))
        {
            self.exchange.error_reason = Some(ErrorReason::CacheableCookie);
            return Err(self.reply(Reply::denied(error_reply(&self.exchange, 502), Kind::HttpResponse)));
        }
        Ok(())
    }

    /// Applies the persistence cookie to the response.
    #[inline(always)]
    fn set_cookie(&mut self, backend: &Backend) {
        let Some(cookie) = &backend.cookie else { return };
        let Some(persistence) = &self.persistence else { return };
        let Some(server) = &self.exchange.server else { return };
        if self.exchange.persist == Persist::Ignored {
            let is_logged = cookie.mode.is_some() || cookie.indirect;
            self.exchange.termination.response_cookie = if is_logged { b'N' } else { b'-' };
            return;
        }

        let direct = persistence.direct.as_ref().is_some_and(|direct| Arc::ptr_eq(direct, server));
        self.exchange.termination.response_cookie = persistence::on_response(
            cookie,
            &persistence.found,
            server,
            direct,
            self.original_method,
            &mut self.exchange.response,
            clock::unix_seconds().cast_unsigned(),
        );

        // As in HAProxy, `nocache` also applies if the response was cacheable before `set-status` changed it.
        let server_status = self.exchange.server_connection.status;
        // The log flags `I` and `U` mean that lb has inserted or updated the cookie.
        let was_inserted = matches!(self.exchange.termination.response_cookie, b'I' | b'U');
        if was_inserted && server_status != self.exchange.response.status {
            persistence::apply_nocache(
                cookie,
                self.original_method,
                server_status,
                &mut self.exchange.response,
            );
        }
    }
}

/// Returns whether `option checkcache` applies and the response sets a cookie.
#[inline]
fn needs_cache_check(backend: &Backend, exchange: &Exchange) -> bool {
    backend.extras.as_ref().is_some_and(|extras| {
        extras.checks_cache && exchange.response.headers.iter().any(|(name, _)| name == b"set-cookie")
    })
}

/// Returns whether a shared cache could store the response together with its cookies, and logs an alert if so.
#[cold]
fn leaks_cookie(backend: &Backend, exchange: &Exchange) -> bool {
    let (method, _) = exchange.request.method_for_rules();
    if Cacheable::from_response(method, &exchange.response) != Cacheable::Whole {
        return false;
    }
    let server = exchange.server.as_ref().map_or("<dispatch>", |server| &server.name);
    let text =
        format!("Blocking cacheable cookie in response from instance {}, server {server}.", backend.name);
    process::report(Severity::Alert, &text);
    if let Some(logger) = &backend.logger {
        logger.send(LEVEL_ALERT, text.as_bytes());
    }
    true
}
