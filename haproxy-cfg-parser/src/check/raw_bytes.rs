//! Warns about layer 6 fetches such as `req.ssl_sni` in an HTTP proxy, where they have no value.

use super::fetch_search::FetchSearch;
use super::names::advisory;
use super::proxies::title;
use crate::Diagnostic;
use crate::language::fetch::reads_raw_bytes;
use crate::model::rule::Kind;
use crate::model::{ActionArg, Condition, FormatPart, LogFormat, Mode, Proxy};

pub(super) fn check(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    for rule in proxy.http_request.iter().chain(&proxy.http_response).chain(&proxy.http_after_response) {
        for arg in &rule.action.args {
            check_argument(arg, diagnostics);
        }
    }

    if proxy.mode != Mode::Http {
        return;
    }
    if proxy.kind.is_backend()
        && let Some(expr) = proxy.balance.as_ref().and_then(|balance| balance.expr.as_ref())
        && reads_raw_bytes(expr.fetch.name)
    {
        let text = format!(
            "{} [{}]: L6 sample fetch <{}> will be ignored in 'balance hash' expression in HTTP mode.",
            title(proxy),
            proxy.place,
            expr.text
        );
        diagnostics.push(advisory(&expr.place, &text));
    }

    if let Some((format, _)) = &proxy.unique_id_format {
        check_format(format, diagnostics);
    }

    let search = FetchSearch::new(proxy, reads_raw_bytes);
    for condition in conditions(proxy) {
        if search.matches(condition) {
            let text = format!(
                "Proxy '{}': L6 sample fetches ignored on HTTP proxies (declared at {}).",
                proxy.name, condition.place
            );
            diagnostics.push(advisory(&condition.place, &text));
        }
    }
}

fn check_argument(arg: &ActionArg, diagnostics: &mut Vec<Diagnostic>) {
    match arg {
        ActionArg::Format(format) | ActionArg::Header(_, format) => check_format(format, diagnostics),
        ActionArg::Keyed(_, Some(value)) => check_argument(value, diagnostics),
        _ => {}
    }
}

fn check_format(format: &LogFormat, diagnostics: &mut Vec<Diagnostic>) {
    for part in &format.parts {
        if let FormatPart::Expr { expr, .. } = part
            && reads_raw_bytes(expr.fetch.name)
        {
            let text = format!(
                "parsing [{}] : L6 sample fetch <{}> ignored in HTTP log-format string.",
                expr.place, expr.text
            );
            diagnostics.push(advisory(&expr.place, &text));
        }
    }
}

/// Lists the conditions that HAProxy checks for layer 6 fetches.
fn conditions(proxy: &Proxy) -> impl Iterator<Item = &Condition> {
    let rules = Kind::ALL.into_iter().flat_map(|kind| proxy.ruleset(kind));
    proxy
        .use_backend
        .iter()
        .map(|rule| &rule.condition)
        .chain(proxy.use_server.iter().map(|rule| &rule.condition))
        .chain(proxy.stick.iter().map(|rule| &rule.condition))
        .chain(rules.map(|rule| &rule.condition))
        .flatten()
}
