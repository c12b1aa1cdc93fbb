//! Rarely used HTTP settings of a backend: `redir`, `http-send-name-header` and `option checkcache`.

use super::{After, Run};
use crate::exchange::Exchange;
use crate::http::header::list_elements;
use crate::http::{HeaderId, HeaderKey, Method, Request};
use crate::log::LEVEL_ALERT;
use crate::process;
use crate::proxy::Backend;
use crate::rule::Message;
use crate::server::NoConnection;
use haproxy_cfg_parser::{Severity, raw};

/// Sets the request's `header` to the name of the selected server. Returns the previous request head, which a
/// retry needs for balancing and SNI.
#[cold]
pub(super) fn name_server(header: &HeaderKey, exchange: &mut Exchange) -> Box<Request> {
    let original = exchange.request.clone();
    if let Some(server) = &exchange.server {
        exchange.request.headers.set(header, server.name.as_bytes());
    }
    if header.id() == HeaderId::Host {
        exchange.request.follow_host();
    }
    original
}

impl Run<'_> {
    /// Redirects the client to the selected server's `redir` prefix.
    pub(super) async fn redirect_to_server(&mut self) -> After {
        let prefix = self.exchange.server.as_ref().and_then(|server| server.config.redir.as_deref());
        let prefix = raw::bytes(prefix.filter(|prefix| *prefix != "/").unwrap_or_default());
        let message = Message::new(302)
            .header("cache-control", "no-cache")
            .body("")
            .header("location", [&prefix, self.exchange.request.path_and_query()].concat());
        let (cause, phase) = NoConnection::Redirected.termination();
        self.terminate(cause, phase);
        self.send_message(&message).await
    }
}

/// Returns whether `option checkcache` applies and the response sets a cookie.
#[inline]
pub(super) fn needs_cache_check(backend: &Backend, exchange: &Exchange) -> bool {
    backend.extras.as_ref().is_some_and(|extras| {
        extras.checks_cache && exchange.response.headers.iter().any(|(name, _)| name == b"set-cookie")
    })
}

/// Returns whether a shared cache could store the response together with its cookies, and logs an alert if so.
#[cold]
pub(super) fn leaks_cookie(backend: &Backend, exchange: &Exchange) -> bool {
    if !is_cacheable(exchange) {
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

/// Decides cacheability as HAProxy does. If directives conflict, their order matters.
fn is_cacheable(exchange: &Exchange) -> bool {
    let mut is_allowed =
        matches!(exchange.request.method, Method::Get | Method::Head | Method::Options | Method::Trace)
            && matches!(
                exchange.response.status,
                200 | 203 | 204 | 206 | 300 | 301 | 404 | 405 | 410 | 414 | 501
            );
    let (mut has_lifetime_or_validator, mut is_expired) = (false, false);
    for (name, value) in exchange.response.headers.iter() {
        match name {
            b"etag" | b"expires" | b"last-modified" => has_lifetime_or_validator = true,
            b"pragma" if value.eq_ignore_ascii_case(b"no-cache") => return false,
            b"cache-control" => {
                for directive in list_elements(value).map(<[u8]>::to_ascii_lowercase) {
                    let mut parts = directive.splitn(2, |byte| *byte == b'=');
                    match (parts.next().unwrap_or_default(), parts.next()) {
                        (b"public", _) => is_allowed = true,
                        (b"private" | b"no-cache" | b"no-store", _) => is_allowed = false,
                        (b"s-maxage", Some(b"0")) => is_allowed = false,
                        (b"max-age", Some(b"0")) => is_expired = true,
                        (b"s-maxage", _) => (has_lifetime_or_validator, is_expired) = (true, false),
                        (b"max-age", _) => has_lifetime_or_validator = true,
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    is_allowed && has_lifetime_or_validator && !is_expired
}
