//! Warns about content rules that may run too early or too late.

use super::fetch_search::FetchSearch;
use super::names::advisory;
use super::proxies::title;
use crate::Diagnostic;
use crate::language::fetch;
use crate::language::reach::{BUFFER, REQUEST, RESPONSE, TRANSACTION};
use crate::model::{ActionArg, Mode, Proxy};

const TOO_EARLY: &str = "explicitly depending on request contents without any 'tcp-request inspect-delay' \
    setting. This means that this rule will randomly find its contents. This can be fixed by setting the \
    tcp-request inspect-delay.";
const TOO_LATE: &str = "not depending on request contents for an HTTP frontend should be executed at the \
    session level, using a 'tcp-request session' rule (mandatory to track invalid HTTP requests).";
const BEFORE_BODY: &str = "reads the body before 'option http-buffer-request' has waited for it, so a client that \
    sends it late gets around the rule. Use an 'http-request' rule instead.";
const BEFORE_RESPONSE: &str = "depends on the response, but there is no 'tcp-response inspect-delay'. lb runs the \
    rule on the response's head, whereas HAProxy runs it before the response arrives. Set a delay of at least \
    'timeout server'.";

pub(super) fn check(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    check_request_rules(proxy, diagnostics);
    check_body_rules(proxy, diagnostics);
    check_response_rules(proxy, diagnostics);
}

fn check_request_rules(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if !proxy.kind.is_frontend() || proxy.tcp_request_content.is_empty() {
        return;
    }
    let has_delay = proxy.tcp_inspect_delay.is_some_and(|delay| !delay.is_zero());
    let search = FetchSearch::new(proxy, reads_request);

    for rule in &proxy.tcp_request_content {
        let (keyword, expr) = match (rule.action.name, rule.action.args.as_slice()) {
            ("track-sc", [_, ActionArg::Expr(expr), ..]) => ("content track-sc*", expr),
            ("capture", [ActionArg::Expr(expr), ..]) => ("capture", expr),
            _ => continue,
        };
        let tracks_http = proxy.mode == Mode::Http && rule.action.name == "track-sc";
        let tests_request = rule.condition.as_ref().is_some_and(|condition| search.matches(condition));
        let needs_request = reads_request(expr.fetch.name);
        let problem = if needs_request && !has_delay {
            TOO_EARLY
        } else if !needs_request && tracks_http && !tests_request {
            TOO_LATE
        } else {
            continue;
        };

        let text = format!("{} : a 'tcp-request {keyword}' rule {problem}", title(proxy));
        diagnostics.push(advisory(&rule.place, &text));
    }
}

fn check_body_rules(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if !proxy.kind.is_frontend() || !proxy.options.http_buffer_request {
        return;
    }
    // Only `req.body` makes a rule wait for the inspect delay.
    let has_delay = proxy.tcp_inspect_delay.is_some_and(|delay| !delay.is_zero());
    let misses_body = if has_delay { derives_from_body } else { reads_body };
    let search = FetchSearch::new(proxy, misses_body);
    let samples_body = |arg: &ActionArg| matches!(arg, ActionArg::Expr(expr) if misses_body(expr.fetch.name));

    for rule in &proxy.tcp_request_content {
        let tests_body = rule.condition.as_ref().is_some_and(|condition| search.matches(condition));
        if tests_body || rule.action.args.iter().any(samples_body) {
            let text = format!("{} : a 'tcp-request content' rule {BEFORE_BODY}", title(proxy));
            diagnostics.push(advisory(&rule.place, &text));
        }
    }
}

fn reads_body(name: &str) -> bool {
    name == "req.body" || derives_from_body(name)
}

fn derives_from_body(name: &str) -> bool {
    matches!(name, "req.body_len" | "req.body_param" | "req.body_param_val")
}

fn check_response_rules(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let has_delay = proxy.tcp_response_delay.is_some_and(|delay| !delay.is_zero());
    if proxy.mode != Mode::Http || proxy.tcp_response_content.is_empty() || has_delay {
        return;
    }
    let search = FetchSearch::new(proxy, reads_response);
    let samples_response =
        |arg: &ActionArg| matches!(arg, ActionArg::Expr(expr) if reads_response(expr.fetch.name));

    for rule in &proxy.tcp_response_content {
        let tests_response = rule.condition.as_ref().is_some_and(|condition| search.matches(condition));
        if tests_response || rule.action.name == "close" || rule.action.args.iter().any(samples_response) {
            let text = format!("{} : a 'tcp-response content' rule {BEFORE_RESPONSE}", title(proxy));
            diagnostics.push(advisory(&rule.place, &text));
        }
    }
}

/// Returns whether a fetch reads the parsed HTTP response when a response rule uses it.
fn reads_response(name: &str) -> bool {
    let reads_status_line =
        matches!(name, "status" | "txn.status" | "server_status" | "res.ver" | "resp_ver");
    let reads_message = fetch::find(name).is_some_and(|row| matches!(row.reach, RESPONSE | BUFFER));
    reads_status_line || (reads_message && !fetch::reads_raw_bytes(name))
}

fn reads_request(name: &str) -> bool {
    fetch::find(name).is_some_and(|row| matches!(row.reach, REQUEST | BUFFER | TRANSACTION))
}
