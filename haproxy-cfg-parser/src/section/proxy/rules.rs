//! Parses `http-request`, `http-response`, `http-after-response`, `tcp-request`, `tcp-response` and
//! `redirect` lines.

use super::order::{self, RuleKind};
use crate::Severity;
use crate::context::{Args, Cx};
use crate::model::rule::Kind;
use crate::model::{Action, ActionArg, CaptureSlot, Class, Proxy, Rule};
use crate::rule::{self, Reader, RuleContext};
use crate::section::draft::Draft;
use crate::value;

fn add(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>, ruleset: Kind) {
    if draft.is_defaults && draft.proxy.name.is_empty() {
        let word = ruleset.keyword();
        cx.error(args, 0, format!("'{word}' not allowed in anonymous 'defaults' section."));
        return;
    }

    warn_if_unreachable(cx, draft, args, ruleset);
    let at = ruleset.keyword().split(' ').count();
    let title = draft.title();
    let context = RuleContext { ruleset, kind: draft.proxy.kind, section: &title, acls: &draft.acls };
    let before_rule = cx.diagnostic_count();
    let Some(mut rule) = rule::rule(cx, args, at, context) else { return };
    check_capture_length(cx, draft, args, ruleset, &rule);
    allocate_capture_slot(&mut rule, &mut draft.proxy);
    draft.proxy.ruleset_mut(ruleset).push(rule);

    let kind = match ruleset {
        Kind::HttpRequest => RuleKind::HttpRequest,
        Kind::TcpConnection => RuleKind::TcpConnection,
        Kind::TcpSession => RuleKind::TcpSession,
        Kind::TcpContent => RuleKind::TcpContent,
        Kind::HttpResponse => {
            draft.order.record_http_response();
            return;
        }
        Kind::TcpResponse => {
            order::check_tcp_response(cx, draft, args);
            return;
        }
        Kind::HttpAfterResponse => return,
    };
    // HAProxy warns about a rule's order before it warns about its condition.
    let before_order_warning = cx.diagnostic_count();
    order::record(cx, draft, args, kind);
    cx.move_diagnostics(before_order_warning, before_rule);
}

/// Warns if the section's previous HTTP rule is final and unconditional, which makes this rule
/// unreachable.
fn warn_if_unreachable(cx: &mut Cx<'_>, draft: &Draft, args: &Args<'_>, ruleset: Kind) {
    let start = draft.proxy.place.line;
    let Some(last) = draft.proxy.ruleset(ruleset).last() else { return };
    let is_own = last.place.file == cx.place.file && last.place.line > start;
    let is_http = matches!(ruleset, Kind::HttpRequest | Kind::HttpResponse | Kind::HttpAfterResponse);
    let conditional = |arg: &ActionArg| matches!(arg, ActionArg::Keyed("ignore-empty", _));
    let is_final = matches!(last.action.name, "allow" | "auth" | "deny" | "redirect" | "return" | "tarpit")
        && !last.action.args.iter().any(conditional);
    if is_own && is_http && is_final && last.condition.is_none() {
        let text = format!(
            "{}: previous '{}' action is final and has no condition attached, further entries are NOOP.",
            cx.location_prefix(),
            ruleset.keyword()
        );
        cx.report(Severity::Warning, args.span(0), text);
    }
}

/// Warns about `capture ... len` where it cannot declare a slot. HAProxy rejects such a rule.
fn check_capture_length(cx: &mut Cx<'_>, draft: &Draft, args: &Args<'_>, ruleset: Kind, rule: &Rule) {
    let declares_slot =
        rule.action.name == "capture" && rule.action.args.iter().any(|arg| arg.keyed("len").is_some());
    let is_request = matches!(ruleset, Kind::HttpRequest | Kind::TcpContent);
    let may_declare = is_request && draft.proxy.kind.is_frontend();
    if declares_slot && !may_declare {
        let text =
            "'capture' with 'len' is meant for a frontend's request rules; use 'declare capture' and 'id'.";
        cx.advise(args, 0, text);
    }
}

/// Allocates a request capture slot for a `capture ... len N` rule, and stores the slot's number in the
/// rule.
fn allocate_capture_slot(rule: &mut Rule, proxy: &mut Proxy) {
    let len = rule.action.args.iter().find_map(|arg| match arg {
        ActionArg::Keyed("len", Some(value)) => Some(&**value),
        _ => None,
    });
    if rule.action.name == "capture"
        && let Some(ActionArg::Int(len)) = len
    {
        let number = i64::try_from(proxy.request_slots.len()).unwrap_or(i64::MAX);
        let len = u32::try_from(*len).unwrap_or(u32::MAX);
        proxy.request_slots.push(CaptureSlot { name: None, len });
        rule.action.args.push(ActionArg::Keyed("slot", Some(Box::new(ActionArg::Int(number)))));
    }
}

pub(crate) fn http_request(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::HttpRequest);
}

pub(crate) fn http_response(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::HttpResponse);
}

pub(crate) fn http_after_response(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::HttpAfterResponse);
}

pub(crate) fn tcp_connection(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::TcpConnection);
}

pub(crate) fn tcp_session(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::TcpSession);
}

pub(crate) fn tcp_content(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::TcpContent);
}

pub(crate) fn tcp_response(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    add(cx, draft, args, Kind::TcpResponse);
}

pub(crate) fn inspect_delay(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let title = draft.title();
    let first = args.get(0);
    let text = args.get(2);
    let expects = format!("'{first} inspect-delay' expects a positive delay in milliseconds, in {title}");
    match value::time(text, "ms") {
        Ok(time) if !text.is_empty() => {
            let keyword = format!("{first} inspect-delay");
            if draft.own_limits.contains(&keyword) {
                cx.advise(args, 1, format!("ignoring {keyword} (was already defined) in {title}"));
                return;
            }
            if !time.is_zero() {
                draft.own_limits.insert(keyword);
            }

            if first == "tcp-request" {
                draft.proxy.tcp_inspect_delay = Some(time);
            } else {
                draft.proxy.tcp_response_delay = Some(time);
            }
        }
        Err(value::TimeError::Unexpected(c)) => {
            cx.error(args, 2, format!("{expects} (unexpected character '{c}')"))
        }
        _ => cx.error(args, 2, expects),
    }
}

/// Parses a standalone `redirect` line, which is evaluated after the `http-request` rules.
pub(crate) fn redirect(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let title = draft.title();
    match redirect_rule(cx, draft, args) {
        Ok(rule) => {
            cx.record_use(Class::Action, "http-request redirect");
            draft.proxy.redirects.push(rule);
            order::record(cx, draft, args, RuleKind::Redirect);
        }
        Err(reason) => {
            cx.error(args, 0, format!("error detected in {title} while parsing redirect rule : {reason}."));
        }
    }
}

fn redirect_rule(cx: &mut Cx<'_>, draft: &Draft, args: &Args<'_>) -> Result<Rule, String> {
    let stages = rule::stages(Kind::HttpRequest, draft.proxy.kind);
    let site = crate::expr::ExprContext::new(stages.iter().fold(0, |mask, stage| mask | stage.bit()));
    let mut reader = Reader::new(cx, *args, 1, site, None, "redirect");
    let action = Action { name: "redirect", args: rule::redirect_line(&mut reader)? };

    let next = reader.position();
    let mut condition = None;
    if !args.get(next).is_empty() {
        let parsed = crate::expr::condition(cx, &draft.acls, &args.rest(next), &stages);
        condition = Some(parsed.map_err(|reason| format!("error in condition: {reason}"))?);
    }
    Ok(Rule { action, condition, place: cx.place.clone() })
}
