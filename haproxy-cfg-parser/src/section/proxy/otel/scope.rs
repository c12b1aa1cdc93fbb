//! Parses `otel-scope` sections, which start, annotate and finish spans.

use super::{FilterParser, MAX_NAME_LEN, error_at, unknown};
use crate::context::{Args, Cx};
use crate::expr::{self, ExprContext};
use crate::language::reach::Stage;
use crate::model::{OtelEvent, OtelOther, OtelScope, OtelSpan, OtelStatus, OtelValue, Place};
use crate::section::proxy::acl;
use crate::suggest;

const KEYWORDS: &[&str] = &[
    "acl",
    "attribute",
    "baggage",
    "event",
    "extract",
    "finish",
    "idle-timeout",
    "inject",
    "instrument",
    "link",
    "log-record",
    "otel-event",
    "span",
    "status",
];

/// A set of processing stages that together allow every sample fetch, so that an `otel-event` condition may
/// use any fetch. A fetch that is unavailable when the event fires returns no sample.
const CONDITION_STAGES: &[Stage] =
    &[Stage::Log, Stage::FrontendRequest, Stage::BackendRequest, Stage::BackendResponse];

pub(super) fn blank(name: String, place: Place) -> OtelScope {
    OtelScope {
        name,
        place,
        event: None,
        condition: None,
        acls: Vec::new(),
        idle: None,
        contexts: Vec::new(),
        spans: Vec::new(),
        finish: Vec::new(),
    }
}

/// Checks that an `otel-scope` has an `otel-event`, and that it sets `idle-timeout` if and only if the
/// event is `on-idle-timeout`.
pub(super) fn check(cx: &mut Cx<'_>, scope: &OtelScope) {
    let mut report = |text: &str| error_at(cx, &scope.place, &format!("otel-scope '{}' {text}", scope.name));
    let Some(event) = scope.event else {
        report("has no 'otel-event' to trigger it.");
        return;
    };

    let is_idle_event = event == OtelEvent::IdleTimeout;
    if is_idle_event && scope.idle.is_none() {
        report(": 'on-idle-timeout' requires 'idle-timeout'.");
    }
    if !is_idle_event && scope.idle.is_some() {
        report(&format!(": 'idle-timeout' requires event 'on-idle-timeout', not '{}'.", event.name()));
    }

    let inject = scope.spans.iter().any(|span| !span.inject.is_empty());
    if (inject || !scope.contexts.is_empty()) && !event.has_headers() {
        let word = if inject { "inject" } else { "extract" };
        report(&format!(": '{word}' needs HTTP headers, which are not available at '{}'.", event.name()));
    }
}

impl FilterParser<'_> {
    pub(super) fn scope_line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) {
        let Some(scope) = self.scopes.last_mut() else { return };
        match args.get(0) {
            "acl" => {
                if let Some(acl) = acl::read(cx, &mut self.scope_acls, args) {
                    scope.acls.push(acl);
                }
            }
            "instrument" => self.others.push((OtelOther::Instrument, cx.place.clone())),
            "log-record" => self.others.push((OtelOther::LogRecord, cx.place.clone())),
            "span" => {
                if let Some(span) = span(cx, args) {
                    scope.spans.push(span);
                }
            }
            "extract" => {
                if let Some(name) = parse_header_prefix(cx, args, &mut self.others) {
                    scope.contexts.push(name);
                }
            }
            "finish" if args.get(1).is_empty() => {
                cx.error(args, 0, "'finish' expects one or more span or context names.")
            }
            "finish" => scope.finish.extend(args.owned(1)),
            "idle-timeout" => match cx.time(args, 1, "ms", "'idle-timeout'") {
                Some(time) if time.is_zero() => cx.error(args, 1, "'idle-timeout' must be greater than 0."),
                Some(time) => {
                    scope.idle = Some(time);
                    cx.reject_extra_args(args, 1);
                }
                None => {}
            },
            "otel-event" => self.event(cx, args),
            word @ ("attribute" | "baggage" | "event" | "inject" | "link" | "status") => {
                let Some(span) = scope.spans.last_mut() else {
                    cx.error(args, 0, format!("'{word}' must follow a 'span' line."));
                    return;
                };
                if word == "inject" {
                    if let Some(name) = parse_header_prefix(cx, args, &mut self.others) {
                        span.inject.push(name);
                    }
                } else if let Err((index, text)) = span_property(cx, args, span) {
                    cx.error(args, index, format!("'{word}' : {text}."));
                }
            }
            _ => unknown(cx, args, "otel-scope", KEYWORDS),
        }
    }

    /// Parses `otel-event NAME [if|unless CONDITION]`.
    fn event(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) {
        let Some(scope) = self.scopes.last_mut() else { return };
        let name = args.get(1);
        let Some(event) = OtelEvent::of(name) else {
            cx.error(args, 1, format!("'otel-event' : unknown event '{name}'."));
            if let Some(best) = suggest::closest(name, OtelEvent::names()) {
                cx.help(format!("did you mean `{best}`?"));
            }
            return;
        };
        if scope.event.is_some() {
            cx.error(args, 0, "'otel-event' is specified more than once.");
        }
        scope.event = Some(event);

        match args.get(2) {
            "if" | "unless" => match expr::condition(cx, &self.scope_acls, &args.rest(2), CONDITION_STAGES) {
                Ok(condition) => scope.condition = Some(condition),
                Err(reason) => {
                    cx.error(
                        args,
                        2,
                        format!("'otel-event' : error detected while parsing a condition : {reason}."),
                    );
                }
            },
            "" => {}
            word => cx.error(args, 2, format!("'otel-event' expects 'if' or 'unless' (got '{word}').")),
        }
    }
}

/// Parses `span NAME [root] [parent REF] [link REF]`.
fn span(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<OtelSpan> {
    let name = args.get(1);
    if name.is_empty() {
        cx.error(args, 0, "'span' expects a name.");
        return None;
    }
    if name.len() > MAX_NAME_LEN {
        cx.error(args, 1, format!("'span' : the name is longer than {MAX_NAME_LEN} characters."));
    }

    let mut span = OtelSpan { name: name.to_owned(), ..OtelSpan::default() };
    let mut index = 2;
    while args.has(index) {
        let word = args.get(index);
        let value = args.get(index + 1);
        match word {
            "root" => {
                span.root = true;
                index += 1;
                continue;
            }
            "parent" | "link" if value.is_empty() => {
                cx.error(args, index, format!("'span' : '{word}' expects the name of a span or context."));
            }
            "parent" if span.parent.is_none() => span.parent = Some(value.to_owned()),
            "link" if span.links.is_empty() => span.links.push(value.to_owned()),
            "parent" | "link" => {
                cx.error(args, index, format!("'span' : '{word}' is specified more than once."))
            }
            word => {
                cx.error(args, index, format!("'span' : unknown keyword '{word}'."));
                break;
            }
        }
        index += 2;
    }
    Some(span)
}

/// Parses an `inject` or `extract` line and returns its header prefix. Returns `None` if the prefix
/// is missing or invalid.
fn parse_header_prefix(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    others: &mut Vec<(OtelOther, Place)>,
) -> Option<String> {
    let word = args.get(0);
    let name = args.get(1);
    if name.is_empty() {
        cx.error(args, 0, format!("'{word}' expects a prefix."));
        return None;
    }
    let is_forbidden = |c: &char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-');
    if let Some(c) = name.chars().find(is_forbidden) {
        cx.error(args, 1, format!("'{word}' : character '{c}' is not permitted in prefix '{name}'."));
        return None;
    }

    for (index, word) in (2..).zip(args.rest(2)) {
        match word {
            "use-headers" => {}
            "use-vars" => others.push((OtelOther::UseVars, cx.place.clone())),
            word => cx.error(args, index, format!("'{}' : unknown keyword '{word}'.", args.get(0))),
        }
    }
    Some(name.into())
}

/// Parses a `link`, `event`, `status`, `attribute` or `baggage` line of a span. An error holds the
/// index of the invalid word and a message.
fn span_property(cx: &mut Cx<'_>, args: &Args<'_>, span: &mut OtelSpan) -> Result<(), (usize, String)> {
    let require_args = |count: usize, text: &str| match (1..=count).find(|index| args.get(*index).is_empty())
    {
        Some(_) => Err((0, text.into())),
        None => Ok(()),
    };

    let key = args.get(1).to_owned();
    match args.get(0) {
        "link" => {
            require_args(1, "expects one or more span or context names")?;
            span.links.extend(args.owned(1));
        }
        "event" => {
            require_args(3, "expects a name, a key and one or more samples")?;
            span.events.push((key, args.get(2).to_owned(), value(cx, args, 3)?));
        }
        "status" => {
            let status = match args.get(1) {
                "ignore" => OtelStatus::Ignore,
                "unset" => OtelStatus::Unset,
                "ok" => OtelStatus::Ok,
                "error" => OtelStatus::Error,
                other => {
                    return Err((
                        1,
                        format!("unknown status '{other}' (expects 'ignore', 'unset', 'ok' or 'error')"),
                    ));
                }
            };
            if span.status.is_some() {
                return Err((0, "the span already has a status".into()));
            }
            let text = if args.has(2) { Some(value(cx, args, 2)?) } else { None };
            span.status = Some((status, text));
        }
        word => {
            require_args(2, "expects a key and one or more samples")?;
            let list = if word == "baggage" { &mut span.baggage } else { &mut span.attributes };
            list.push((key, value(cx, args, 2)?));
        }
    }
    Ok(())
}

/// Parses the words from index `from` as sample expressions, or as one log format if they contain
/// `%[`.
fn value(cx: &mut Cx<'_>, args: &Args<'_>, from: usize) -> Result<OtelValue, (usize, String)> {
    let words = args.rest(from);
    if words.iter().any(|word| word.contains("%[")) {
        let format = expr::log_format(cx, &words.join(" "), ExprContext::new(u32::MAX));
        return format.map(OtelValue::Format).map_err(|reason| (from, reason));
    }
    let mut samples = Vec::new();
    for (index, word) in (from..).zip(words) {
        let typed = expr::sample(cx, word).map_err(|error| (index, error.into_text()))?;
        samples.push(typed.expr);
    }
    Ok(OtelValue::Samples(samples))
}
