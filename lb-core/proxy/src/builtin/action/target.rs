//! Actions that rewrite the request line: `set-method`, `set-uri`, `set-path`, `set-pathq`,
//! `set-query`, `replace-path`, `replace-pathq` and `replace-uri`.

use super::REQUEST;
use super::replacement::Replacement;
use crate::base::pattern::Pattern;
use crate::model::exchange::Exchange;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, act, action, with_text};
use crate::model::rule::{Kind, Verdict};
use lb_wire::http::Request;
use lb_wire::http::header::is_token;

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-method", REQUEST, set_method),
    action("set-uri", REQUEST, |build| {
        set(build, |request, text| {
            if !text.is_empty() {
                request.set_uri(text);
            }
        })
    }),
    action("set-path", REQUEST, |build| set(build, set_path)),
    action("set-pathq", REQUEST, |build| set(build, Request::set_path_and_query)),
    action("set-query", REQUEST, |build| set(build, set_query)),
    action("replace-path", REQUEST, |build| replace(build, Request::path, set_path)),
    action("replace-pathq", REQUEST, |build| {
        replace(build, Request::path_and_query, Request::set_path_and_query)
    }),
    action("replace-uri", REQUEST, |build| replace(build, Request::target, Request::set_uri)),
];

fn set(build: &mut ActionBuilder<'_, '_>, apply: fn(&mut Request, &[u8])) -> BuildResult {
    act((build.format(0)?, apply), |(format, apply), exchange| {
        with_text(format, exchange, |text, exchange| apply(&mut exchange.request, text));
        check_rewrite_space(exchange)
    })
}

/// Compiles `set-method`. A method has no encoding, so one that is not a token fails like a rewrite that does not fit.
fn set_method(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    act(build.format(0)?, |format, exchange| {
        with_text(format, exchange, |method, exchange: &mut Exchange| {
            if is_token(method) {
                exchange.request.rewrite_method(method);
            } else if !method.is_empty() {
                return exchange.rewrite_failed(Kind::HttpRequest);
            }
            check_rewrite_space(exchange)
        })
    })
}

/// Compiles a `replace-*` action on part of the request target. If the regex matches that part, the whole
/// part is replaced by the format string, with capture groups substituted.
fn replace(
    build: &mut ActionBuilder<'_, '_>,
    part: fn(&Request) -> &[u8],
    apply: fn(&mut Request, &[u8]),
) -> BuildResult {
    let pattern = Pattern::from_bytes(build.bytes(0)?, false)?;
    let replacement = Replacement::new(build.format(1)?);
    act((pattern, replacement, part, apply), |(pattern, replacement, part, apply), exchange| {
        let template = replacement.template(exchange);
        match template.compose(pattern, part(&exchange.request)) {
            Ok(Some(new)) => apply(&mut exchange.request, &new),
            Ok(None) => {}
            Err(error) => exchange.record_failure(None, error),
        }
        check_rewrite_space(exchange)
    })
}

/// Checks that the rewritten target fits in the space reserved for rewrites.
fn check_rewrite_space(exchange: &mut Exchange) -> Verdict {
    let length = exchange.request.target().len();
    if exchange.reserve_rewrite_space(Kind::HttpRequest, length) {
        Verdict::Continue
    } else {
        exchange.rewrite_failed(Kind::HttpRequest)
    }
}

/// Replaces the path and keeps the query.
fn set_path(request: &mut Request, path: &[u8]) {
    match request.query() {
        Some(query) => {
            let path_and_query = [path, b"?", query].concat();
            request.set_path_and_query(&path_and_query);
        }
        None => request.set_path_and_query(path),
    }
}

/// Replaces the query and keeps the path.
fn set_query(request: &mut Request, query: &[u8]) {
    let path_and_query = [request.path(), if query.is_empty() { b"" } else { b"?" }, query].concat();
    request.set_path_and_query(&path_and_query);
}
