//! The headers that pass between the client's request, the subrequest and the response to it.
//!
//! The *service* is the authentication service, which receives the subrequest. The *application* is the server that
//! receives the client's request once the service has allowed it.

use crate::Rule;
use lb_proxy::base::http::message::Message;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::rule::{Kind, Reply, Verdict, error_reply};
use lb_wire::http::header::{is_token, list_elements};
use lb_wire::http::message::Framing;
use lb_wire::http::{HeaderKey, Method, Request};
use std::sync::Arc;

/// Headers that describe a connection or a body, and so never pass from one message to another.
const FRAMING: [&[u8]; 9] = [
    b"connection",
    b"content-length",
    b"expect",
    b"keep-alive",
    b"proxy-connection",
    b"te",
    b"trailer",
    b"transfer-encoding",
    b"upgrade",
];

/// Prefixes of the headers that describe the original request to the service. Those that a client sends are dropped.
const FORWARDING_PREFIXES: [&[u8]; 5] =
    [b"forwarded", b"x-forwarded-", b"x-original-", b"x-real-ip", b"x-auth-request-"];

/// Header names, each of which may end in `*`.
#[derive(Default)]
pub(crate) struct NameList(Vec<Vec<u8>>);

/// Returns `name` as applications compare it: CGI and its descendants do not tell `-` from other punctuation.
fn normalized(name: &[u8]) -> impl Iterator<Item = u8> {
    name.iter().map(|byte| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' })
}

fn has_normalized_prefix(name: &[u8], prefix: &[u8]) -> bool {
    name.get(..prefix.len()).is_some_and(|start| normalized(start).eq(normalized(prefix)))
}

impl NameList {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the names in a comma-separated list.
    pub(crate) fn add(&mut self, list: &str) -> Result<(), String> {
        for name in list.split(',').map(str::trim) {
            let stem = name.strip_suffix('*').unwrap_or(name).as_bytes();
            if !is_token(stem) || stem.contains(&b'*') {
                return Err(format!("'{name}' is neither a header name nor a prefix followed by '*'"));
            }
            self.0.push(name.into());
        }
        Ok(())
    }

    /// Returns whether the list selects the header `name`. It never selects `Host` or a framing header.
    pub(crate) fn covers(&self, name: &[u8]) -> bool {
        let selects = |entry: &Vec<u8>| match entry.strip_suffix(b"*") {
            Some(prefix) => has_normalized_prefix(name, prefix),
            None => normalized(name).eq(normalized(entry)),
        };
        self.0.iter().any(selects) && name != b"host" && !FRAMING.contains(&name)
    }
}

/// Returns whether the application trusts the header `name` to come from the service. `Authorization` and `Cookie` are
/// excluded, because the application verifies credentials itself.
fn is_identity_header(rule: &Rule, name: &[u8]) -> bool {
    rule.copied_headers.covers(name) && !matches!(name, b"authorization" | b"cookie")
}

/// Removes the identity headers that the client has sent, so that they cannot be forged when the rule is skipped.
pub(crate) fn remove_forged(rule: &Arc<Rule>, exchange: &mut Exchange) -> Verdict {
    remove_forged_trailers(rule, exchange);
    exchange.request.headers.remove_received(|name| is_identity_header(rule, name));
    Verdict::Continue
}

/// Removes the trailers that `copy-headers` selects, because some applications merge trailers with the headers.
fn remove_forged_trailers(rule: &Arc<Rule>, exchange: &mut Exchange) {
    if exchange.request.framing == Framing::None || rule.copied_headers.is_empty() {
        return;
    }
    let rule = Arc::clone(rule);
    exchange.remove_request_trailers(move |name| rule.copied_headers.covers(name));
}

/// Fills in the subrequest for the request of `exchange`.
pub(crate) fn write_subrequest(rule: &Rule, exchange: &Exchange, subrequest: &mut Request) {
    let request = &exchange.request;
    subrequest.set_method(rule.method.as_ref().map_or(request.method_text(), String::as_bytes));
    let expects_body = !matches!(subrequest.method(), Method::Get | Method::Head);
    subrequest.set_target(rule.uri.as_bytes());

    // A server takes the host from an absolute target, even without a `Host` header.
    let host =
        request.authority().and_then(|text| text.rsplit(|byte| *byte == b'@').next()).unwrap_or_default();
    let headers = &mut subrequest.headers;
    headers.append(b"host", host);
    if expects_body {
        headers.append(b"content-length", b"0");
    }

    for (name, value) in request.headers.iter() {
        let is_reserved = name == b"host"
            || FRAMING.contains(&name)
            || FORWARDING_PREFIXES.iter().any(|prefix| has_normalized_prefix(name, prefix));
        if is_reserved {
            continue;
        }
        // By default, withhold the client's identity headers. A service that echoed them would make them look verified.
        let is_sent = match &rule.sent_headers {
            Some(list) => list.covers(name),
            None => !is_identity_header(rule, name),
        };
        if is_sent {
            headers.append(name, value);
        }
    }

    let scheme: &[u8] = if exchange.session.tls.is_some() { b"https" } else { b"http" };
    let method = request.method_text();
    let uri = request.path_and_query();
    headers.append(b"x-forwarded-method", method);
    headers.append(b"x-forwarded-proto", scheme);
    headers.append(b"x-forwarded-host", host);
    headers.append(b"x-forwarded-uri", uri);
    headers.append(b"x-original-method", method);
    headers.append(b"x-original-url", &[scheme, b"://", host, uri].concat());
    if let Some(client) = exchange.src().map(|address| address.ip().to_string()) {
        headers.append(b"x-forwarded-for", client.as_bytes());
        headers.append(b"x-real-ip", client.as_bytes());
    }
}

/// Takes the service's response out of the subrequest's exchange.
pub(crate) fn take_response(exchange: &mut Exchange) -> Message {
    let response = &exchange.response;
    let headers = response.headers.iter().filter(|(name, _)| !FRAMING.contains(name));
    let headers = headers.map(|(name, value)| (HeaderKey::new(name), value.to_vec())).collect();
    let message = Message::new(response.status);
    let reason = if response.reason().is_empty() { message.reason.clone() } else { response.reason().into() };
    Message { headers, reason, ..message }.body(std::mem::take(&mut exchange.response_body))
}

/// Replaces the request's headers that `copy-headers` selects with those of `auth_response`.
pub(crate) fn copy(rule: &Arc<Rule>, auth_response: &Message, exchange: &mut Exchange) -> Verdict {
    let names = &rule.copied_headers;
    remove_forged_trailers(rule, exchange);
    let headers = &mut exchange.request.headers;
    headers.remove_if(|name, _| names.covers(name));
    // A later proxy would drop the copied headers if the client listed them in `Connection`.
    headers.edit_values(&HeaderKey::new(b"connection"), |value| {
        let kept: Vec<_> =
            list_elements(value).filter(|token| !names.covers(&token.to_ascii_lowercase())).collect();
        Some(kept.join(&b", "[..]))
    });
    for (name, value) in auth_response.headers.iter().filter(|(name, _)| names.covers(name.name())) {
        headers.append_key(name, value);
    }

    // A token can exceed `tune.maxrewrite`, which is all the room that a large body leaves. Unlike other rewrites, this
    // one is never skipped, because the application relies on these headers.
    if !exchange.widen_request_room(rule.limits.head) {
        return Verdict::Reply(Reply::denied(error_reply(exchange, 500), Kind::HttpRequest));
    }
    Verdict::Continue
}
