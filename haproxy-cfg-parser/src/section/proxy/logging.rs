//! Parses a proxy's log formats, unique ID settings and captures.

use crate::context::{Args, Cx, FORMATS, ReportPhase};
use crate::expr::{self, ExprContext};
use crate::language::reach::Stage;
use crate::model::{Capture, CaptureSlot, LogFormat, Place};
use crate::section::draft::Draft;
use crate::{Diagnostic, Severity, value};

type Slot = Option<(LogFormat, Place)>;

fn report_phase(keyword: &str) -> Option<ReportPhase> {
    FORMATS.iter().find(|(format, _)| *format == keyword).map(|(_, phase)| *phase)
}

/// Discards the deferred error of the section's own or inherited `keyword` line, which a later line overrides.
pub(super) fn discard_format_error(cx: &mut Cx<'_>, draft: &mut Draft, keyword: &str) {
    let phase = report_phase(keyword);
    draft.format_errors.retain(|(other, _)| Some(*other) != phase);

    // The current proxy's entries are the last ones in `deferred`.
    let current = cx.config.proxies.len();
    let start = cx.deferred.iter().rposition(|(proxy, ..)| *proxy != current).map_or(0, |last| last + 1);
    if let Some(offset) = cx.deferred.iter().skip(start).position(|(_, other, _)| Some(*other) == phase) {
        cx.deferred.remove(start + offset);
    }
}

/// Parses a log format that is evaluated at `stage`, and stores it in `slot`.
fn format(
    cx: &mut Cx<'_>,
    draft: &mut Draft,
    args: &Args<'_>,
    stage: Stage,
    slot: fn(&mut Draft) -> &mut Slot,
) {
    let name = args.get(0);
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("{name} expects an argument."));
        return;
    }
    if args.has(2) {
        cx.error(args, 2, format!("{name} expects only one argument, don't forget to escape spaces!"));
        return;
    }
    if name != "unique-id-format" && !draft.is_defaults && !draft.proxy.kind.is_frontend() {
        let title = draft.title();
        cx.warn(args, 0, format!("{title} : '{name}' directive is ignored in backends."));
        return;
    }

    discard_format_error(cx, draft, name);
    let mut site = ExprContext { stages: stage.bit(), merge_blanks: true };
    if name == "unique-id-format" && (draft.is_defaults || draft.proxy.kind.is_backend()) {
        site.stages |= Stage::BackendRequest.bit();
    }

    match expr::log_format(cx, args.get(1), site) {
        Ok(format) => *slot(draft) = Some((format, cx.place.clone())),
        Err(reason) => {
            let subject = if name == "unique-id-format" { "unique-id" } else { name };
            let place = cx.place.clone();
            let message = format!("Parsing [{place}]: failed to parse {subject} : {reason}.");
            let diagnostic =
                Diagnostic { span: args.span(1), ..Diagnostic::new(Severity::Alert, Some(place), message) };
            match report_phase(name) {
                Some(phase) if draft.is_defaults => draft.format_errors.push((phase, diagnostic)),
                Some(phase) => cx.deferred.push((cx.config.proxies.len(), phase, diagnostic)),
                None => cx.push(diagnostic),
            }
        }
    }
}

pub(crate) fn log_format(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    super::option::warn_log_format_override(cx, draft, args, "log-format");
    let options = &mut draft.proxy.options;
    options.httplog = None;
    options.tcplog = false;
    options.httpslog = false;
    format(cx, draft, args, Stage::Log, |draft| &mut draft.proxy.log_format);
}

pub(crate) fn error_log_format(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if draft.is_defaults && draft.proxy.error_log_format.is_some() {
        cx.advise(args, 0, "'error-log-format' overrides previous 'error-log-format' in 'defaults' section.");
    }
    format(cx, draft, args, Stage::Log, |draft| &mut draft.proxy.error_log_format);
}

pub(crate) fn log_format_sd(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    format(cx, draft, args, Stage::Log, |draft| &mut draft.proxy.log_format_sd);
}

pub(crate) fn unique_id_format(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    format(cx, draft, args, Stage::FrontendRequest, |draft| &mut draft.proxy.unique_id_format);
}

pub(crate) fn unique_id_header(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "unique-id-header expects an argument.");
        return;
    }
    draft.proxy.unique_id_header = Some(args.get(1).into());
}

pub(crate) fn log_tag(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'log-tag' expects a tag for use in syslog.");
        return;
    }
    draft.proxy.log_tag = Some(args.get(1).into());
}

fn header(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<CaptureSlot> {
    let kind = args.get(1);
    if args.get(2) != "header" || args.get(3).is_empty() || args.get(4) != "len" || args.get(5).is_empty() {
        cx.error(args, 1, format!("'capture {kind}' expects 'header' <header_name> 'len' <len>."));
        return None;
    }
    cx.reject_extra_args(&args.skip(1), 4);
    let len = value::lenient_integer(args.get(5)).clamp(0, 65535) as u32;
    Some(CaptureSlot { name: Some(args.get(3).into()), len })
}

pub(crate) fn capture_request(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(slot) = header(cx, args) {
        draft.proxy.request_slots.push(slot);
    }
}

pub(crate) fn capture_response(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(slot) = header(cx, args) {
        draft.proxy.response_slots.push(slot);
    }
}

pub(crate) fn capture_cookie(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(2).is_empty() || args.get(3) != "len" || args.get(4).is_empty() {
        cx.error(args, 1, "'capture' expects 'cookie' <cookie_name> 'len' <len>.");
        return;
    }
    let len = value::lenient_integer(args.get(4)).clamp(0, 65535) as u32;
    draft.proxy.capture_cookie = Some(Capture { name: args.get(2).into(), len });
}

/// Parses `declare capture request|response len N`.
pub(crate) fn declare_capture(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let request = match args.get(2) {
        "request" => true,
        "response" => false,
        _ => {
            cx.error(args, 2, "'declare capture' requires a direction ('request' or 'response')");
            return;
        }
    };
    match (args.get(3), args.get(4).parse()) {
        ("len", Ok(len)) => {
            let proxy = &mut draft.proxy;
            let slots = if request { &mut proxy.request_slots } else { &mut proxy.response_slots };
            slots.push(CaptureSlot { name: None, len });
        }
        (word, _) => cx.error(args, 3, format!("'declare capture': cannot parse the length '{word}'.")),
    }
}
