//! Lists the request headers that a section uses.

use crate::base::http::header_names::HeaderNames;
use crate::model::sample::scan;
use haproxy_cfg_parser::model::{ActionArg, Arg, Expr, Proxy};
use haproxy_cfg_parser::setting;
use std::sync::Arc;

/// The actions whose first argument is the name of the header that they edit.
const EDITING_ACTIONS: [&str; 5] =
    ["add-header", "del-header", "replace-header", "replace-value", "set-header"];

/// Returns the names of the request headers that `proxy` uses, or `None` if none needs protection.
pub(super) fn header_names(proxy: &Proxy) -> Option<Arc<HeaderNames>> {
    let mut names = HeaderNames::default();
    let is_literal = proxy.options.has(setting::OPTION_LITERAL_RULES);
    for name in read_names(proxy).into_iter().chain(written_names(proxy)) {
        if is_literal {
            names.mention(name);
        } else {
            names.guard(name);
        }
    }
    // HAProxy also drops this trailer.
    if let Some(name) = proxy.bytes(setting::HTTP_SEND_NAME_HEADER) {
        names.guard(name);
    }
    for name in proxy.request_slots.iter().filter_map(|slot| slot.name.as_ref()) {
        names.mention(name);
    }
    for name in scan::expressions(proxy).into_iter().filter_map(fetched_name) {
        names.mention(name);
    }

    if names.is_empty() { None } else { Some(Arc::new(names)) }
}

/// Returns the headers that rules, persistence and balancing read.
fn read_names(proxy: &Proxy) -> Vec<&[u8]> {
    let mut expressions = scan::expressions(proxy);
    // A capture only records the header.
    let captures = proxy.rules().filter(|rule| rule.action.name == "capture");
    let captured: Vec<&Expr> =
        captures.flat_map(|rule| &rule.action.args).flat_map(scan::in_argument).collect();
    expressions.retain(|expr| !captured.iter().any(|other| std::ptr::eq(*other, *expr)));
    expressions.extend(proxy.stick.iter().map(|rule| &rule.key));
    expressions.extend(proxy.balance.iter().filter_map(|balance| balance.expr.as_ref()));
    let mut names: Vec<&[u8]> = expressions.into_iter().filter_map(fetched_name).collect();

    if let Some(balance) = &proxy.balance
        && balance.algorithm == "hdr"
        && let Some(name) = balance.args.first()
    {
        names.push(name.as_bytes());
    }
    names
}

/// Returns the name of the request header that `expr` fetches, if any.
fn fetched_name(expr: &Expr) -> Option<&[u8]> {
    let fetch = expr.fetch.name.strip_prefix("req.").unwrap_or(expr.fetch.name);
    let takes_name =
        matches!(fetch, "fhdr" | "fhdr_cnt" | "hdr" | "hdr_cnt" | "hdr_ip" | "hdr_val" | "http_auth_bearer");
    match expr.fetch.args.first() {
        Some(Arg::Str(name)) if takes_name => Some(name.as_bytes()),
        _ => None,
    }
}

/// Returns the headers that rules and options add, change or delete.
fn written_names(proxy: &Proxy) -> Vec<&[u8]> {
    let mut names = Vec::new();
    for rule in &proxy.http_request {
        if EDITING_ACTIONS.contains(&rule.action.name)
            && let Some(ActionArg::Str(name)) = rule.action.args.first()
        {
            names.push(name.as_bytes());
        }
    }

    let options = &proxy.options;
    for option in options.forwardfor.iter().chain(&options.originalto) {
        names.push(option.header.as_bytes());
    }
    if options.forwarded.is_some() {
        names.push(b"forwarded".as_slice());
    }
    if let Some(name) = &proxy.unique_id_header {
        names.push(name.as_bytes());
    }
    names
}
