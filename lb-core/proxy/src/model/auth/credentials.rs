//! Recognises a client's credentials and the rules that handle them, so that caches do not share the response.

use crate::model::rule::action::{Action, BuildResult, act};
use crate::model::sample::scan;
use haproxy_cfg_parser::model::{ActionArg, Arg, FormatPart, Proxy, Rule, Scope};
use lb_wire::http::header::is_same_for_cgi;
use lb_wire::http::{HeaderId, Headers};

#[rustfmt::skip]
const NAME_PARTS: &[&str] = &[
    "assertion", "auth", "bearer", "cook", "credential", "csrf", "hmac", "jwt", "key", "otp", "pass", "pwd", "saml",
    "secret", "sess", "sig", "ticket", "token", "websocket-protocol", "xsrf",
];
/// Short names, which count only as whole words.
const WORDS: &[&str] = &["code", "pin", "pw", "sid"];

/// The headers that carry an API's credentials in place of `Authorization`.
const API_KEY_HEADERS: [&str; 3] = ["api-key", "x-api-key", "x-auth-token"];

/// Returns whether a header's name or line suggests that it has a credential.
pub fn suggests_credential(header: &str) -> bool {
    let header = header.to_lowercase();
    NAME_PARTS.iter().any(|part| header.contains(part))
        || header.split(|c: char| !c.is_alphanumeric()).any(|word| WORDS.contains(&word))
}

#[inline]
fn is_api_key(name: &[u8]) -> bool {
    API_KEY_HEADERS.iter().any(|known| is_same_for_cgi(name, known.as_bytes()))
}

fn is_credential(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"authorization") || is_api_key(name)
}

/// Returns whether a request still has an API key that its client has sent. A key that a rule has added does not count.
#[inline]
pub fn has_client_api_key(headers: &Headers) -> bool {
    headers.has_received(is_api_key)
}

fn has_credentials(headers: &Headers) -> bool {
    headers.first_of(HeaderId::Authorization).is_some() || headers.iter().any(|(name, _)| is_api_key(name))
}

/// Returns whether `rule` edits a header whose name `matches`.
fn edits(rule: &Rule, matches: fn(&[u8]) -> bool) -> bool {
    let edits_header = matches!(
        rule.action.name,
        "set-header" | "add-header" | "del-header" | "replace-header" | "replace-value"
    );
    let Some(ActionArg::Str(header)) = rule.action.args.first() else { return false };
    edits_header && matches(header)
}

/// Returns whether `part` is certain to have the same value for all clients.
fn is_constant(part: &FormatPart) -> bool {
    match part {
        FormatPart::Text(_) => true,
        FormatPart::Alias { .. } => false,
        FormatPart::Expr { expr, .. } => {
            let mut args = std::iter::once(&expr.fetch).chain(&expr.converters).flat_map(|call| &call.args);
            matches!(expr.fetch.name, "str" | "env" | "var")
                && expr.converters.iter().all(|call| call.name != "concat")
                && args.all(|arg| !matches!(arg, Arg::Var(name) if name.scope != Scope::Proc))
        }
    }
}

/// Returns whether the effect of `rule` on `Authorization` or an API key can depend on the client. A value that is the
/// same for all clients is lb's own credential.
fn selects_credentials(rule: &Rule) -> bool {
    let is_computed =
        |arg: &ActionArg| matches!(arg, ActionArg::Format(format) if !format.parts.iter().all(is_constant));
    edits(rule, is_credential) && (rule.condition.is_some() || rule.action.args.iter().any(is_computed))
}

/// Makes the `action` of an `http-request` rule mark its request as authenticated if it selects the credentials, or
/// removes the client's API key.
pub(crate) fn track(rule: &Rule, action: Box<dyn Action>) -> BuildResult {
    if selects_credentials(rule) || matches!(rule.action.name, "set-headers-bin" | "add-headers-bin") {
        return act(action, |action, exchange| {
            let had_credentials = has_credentials(&exchange.request.headers);
            let verdict = action.run(exchange);
            if had_credentials || has_credentials(&exchange.request.headers) {
                exchange.mark_authenticated();
            }
            verdict
        });
    }
    if edits(rule, is_api_key) {
        return act(action, |action, exchange| {
            if has_client_api_key(&exchange.request.headers) {
                exchange.mark_authenticated();
            }
            action.run(exchange)
        });
    }
    Ok(action)
}

/// Returns whether a rule of `proxy` can check, read, select or remove a client's credentials.
pub fn handles_credentials(proxy: &Proxy) -> bool {
    let handles = |rule: &Rule| match rule.action.name {
        "jwt-auth" | "forward-auth" => true,
        "del-header" => edits(rule, is_credential),
        _ => selects_credentials(rule),
    };
    if proxy.http_request.iter().any(handles) {
        return true;
    }

    let mut calls = scan::expressions(proxy)
        .into_iter()
        .flat_map(|expr| std::iter::once(&expr.fetch).chain(&expr.converters));
    calls.any(|call| ["http_auth", "jwt_", "ssl_c_"].iter().any(|prefix| call.name.starts_with(prefix)))
}
