//! Decides whether an exchange is logged, and renders its log lines.

use super::step::{Profile, Step};
use super::{Format, LEVEL_ERR, LEVEL_INFO};
use crate::model::exchange::{Cause, Exchange};
use haproxy_cfg_parser::model::Mode;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Logs an exchange that ended at `now` to the frontend's targets, honouring
/// `option dontlog-normal`, `option log-separate-errors` and `http-request set-log-level`.
/// Overwrites `buffer`.
#[inline]
pub(crate) fn emit(exchange: &Exchange, now: Instant, buffer: &mut Vec<u8>) {
    let frontend = &exchange.frontend;
    let (Some(logger), Some(format)) = (&frontend.log.logger, &frontend.log.format) else { return };
    let Some(level) = level(exchange) else { return };

    let is_invalid = exchange.frontend.mode == Mode::Http && lacks_valid_request(exchange);
    // As in HAProxy, the default HTTP format (`readable_only`) does not log requests that could not be parsed.
    if is_invalid && frontend.log.readable_only && frontend.log.error_format.is_none() {
        return;
    }
    let format = match &frontend.log.error_format {
        Some(error_format) if is_invalid => error_format,
        _ => format,
    };

    // Log steps, profiles and structured data need the slower path, which renders a line for each target.
    if let Some(extras) = &frontend.extras {
        let step = Step::current(exchange);
        if is_invalid || extras.log_steps.is_none_or(|steps| steps.close) {
            Line { exchange, now, step, level, profile: None }.send_formatted(format);
        }
        return;
    }

    buffer.clear();
    format.render(exchange, now, buffer);
    frontend.log.lines.fetch_add(1, Ordering::Relaxed);
    logger.send(level, buffer);
}

/// Returns whether an HTTP client sent no valid request. That excludes a request that `tcp-request content` rules
/// rejected before it was parsed.
#[inline]
pub(crate) fn lacks_valid_request(exchange: &Exchange) -> bool {
    let was_rejected = || {
        exchange.termination.cause == Cause::Proxy && exchange.bytes_in > 0 && exchange.response.status == 0
    };
    exchange.request.original_line().is_empty() && !was_rejected()
}

/// Returns the level of the exchange's log line, or `None` if the line is suppressed.
#[inline]
fn level(exchange: &Exchange) -> Option<u8> {
    let options = &exchange.frontend.options;
    let failed = has_failed(exchange);
    if !failed && options.dontlog_normal {
        return None;
    }
    let default_level = if failed && options.log_separate_errors { LEVEL_ERR } else { LEVEL_INFO };
    // A `set-log-level` rule takes precedence. Its value is `None` for `silent`.
    exchange.log_level.unwrap_or(Some(default_level))
}

/// Emits the line for one of the steps that `log-steps` lists.
pub(super) fn at_step(step: Step, exchange: &Exchange, now: Instant) {
    if let (Some(level), Some(format)) = (level(exchange), &exchange.frontend.log.format) {
        Line { exchange, now, step, level, profile: None }.send_formatted(format);
    }
}

/// Emits the line of a `do-log` rule. `profile` replaces the profiles of the log targets.
pub(crate) fn emit_for_rule(step: Step, profile: Option<&Profile>, exchange: &Exchange) {
    let level = exchange.log_level.unwrap_or(Some(LEVEL_INFO));
    if let (Some(level), Some(format)) = (level, &exchange.frontend.log.format) {
        Line { exchange, now: Instant::now(), step, level, profile }.send_formatted(format);
    }
}

/// Logs a connection that failed before becoming a session, using `error-log-format` if set.
pub(crate) fn refused(exchange: &Exchange, reason: &str, now: Instant) {
    let frontend = &exchange.frontend;
    let level = if frontend.options.log_separate_errors { LEVEL_ERR } else { LEVEL_INFO };
    let line = Line { exchange, now, step: Step::ERROR, level, profile: None };
    match (&frontend.log.error_format, &frontend.log.refusal) {
        (Some(format), _) => line.send_formatted(format),
        (None, Some(prefix)) => line.send(&|out| {
            prefix.render(exchange, now, out);
            let listener = &exchange.session.listener;
            // A listener without a `name` is logged by its numeric ID.
            let id = listener.id.to_string();
            let is_unnamed = listener.name.strip_prefix("sock-") == Some(&id);
            out.extend_from_slice(if is_unnamed { id.as_bytes() } else { listener.name.as_bytes() });
            out.extend_from_slice(b": ");
            out.extend_from_slice(reason.as_bytes());
        }),
        (None, None) => {}
    }
}

/// A log line whose text may differ between targets, because each can have its own log profile.
struct Line<'a> {
    exchange: &'a Exchange,
    now: Instant,
    step: Step,
    level: u8,
    profile: Option<&'a Profile>,
}

impl Line<'_> {
    #[inline(never)]
    fn send_formatted(&self, format: &Format) {
        self.send(&|out| format.render(self.exchange, self.now, out));
    }

    /// Sends the line to each target. `write_default` renders the text for targets that do not override it.
    fn send(&self, write_default: &dyn Fn(&mut Vec<u8>)) {
        let frontend = &self.exchange.frontend;
        let Some(logger) = &frontend.log.logger else { return };
        let default_data_format = frontend.extras.as_ref().and_then(|extras| extras.structured_data.as_ref());
        let render = |format: &Format| {
            let mut out = Vec::new();
            format.render(self.exchange, self.now, &mut out);
            out
        };

        // Render the default text only once, because converters such as `set-var` have side effects.
        let mut default_message = None;
        let render_default = || {
            let mut out = Vec::new();
            write_default(&mut out);
            out
        };

        self.step.scope(|| {
            for output in logger.outputs() {
                let profile = self.profile.or(output.profile());
                let overrides = profile.and_then(|profile| profile.at(self.step));
                if overrides.is_some_and(|overrides| overrides.drops) {
                    continue;
                }
                if !output.accepts(self.level) {
                    continue;
                }

                let message: &[u8] = match overrides.and_then(|overrides| overrides.format.as_ref()) {
                    Some(format) => &render(format),
                    None => default_message.get_or_insert_with(render_default),
                };
                let data_format = overrides
                    .and_then(|overrides| overrides.structured_data.as_ref())
                    .or(default_data_format);
                let structured_data = data_format.map(render).unwrap_or_default();
                output.send(self.level, &structured_data, message);
            }
        });
        frontend.log.lines.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether the exchange ended abnormally (HAProxy manual 4.2, `option dontlog-normal`).
#[inline]
pub fn has_failed(exchange: &Exchange) -> bool {
    let cause = exchange.termination.cause;
    exchange.redispatched
        || !matches!(cause, Cause::Normal | Cause::Local)
        || (cause == Cause::Normal && exchange.retries > 0)
        || (exchange.status() >= 500 && exchange.frontend.mode == Mode::Http)
}
