//! Emits the log line of a finished exchange.

use super::{LEVEL_ERR, LEVEL_INFO};
use crate::exchange::{Cause, Exchange};
use haproxy_cfg_parser::model::Mode;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Logs an exchange that ended at `now` to the frontend's targets, honouring
/// `option dontlog-normal`, `option log-separate-errors` and `http-request set-log-level`.
/// Overwrites `buffer`.
#[inline]
pub fn emit(exchange: &Exchange, now: Instant, buffer: &mut Vec<u8>) {
    let frontend = &exchange.frontend;
    let (Some(logger), Some(format)) = (&frontend.log.logger, &frontend.log.format) else { return };
    let failed = failed(exchange);
    if !failed && frontend.options.dontlog_normal {
        return;
    }
    let level = match exchange.log_level {
        Some(None) => return,
        Some(Some(level)) => level,
        None if failed && frontend.options.log_separate_errors => LEVEL_ERR,
        None => LEVEL_INFO,
    };
    let unparsed = exchange.frontend.mode == Mode::Http && exchange.request.original_line().is_empty();
    if unparsed && frontend.log.readable_only && frontend.log.error_format.is_none() {
        return;
    }
    let format = frontend.log.error_format.as_ref().filter(|_| unparsed).unwrap_or(format);
    buffer.clear();
    format.render(exchange, now, buffer);
    frontend.log.lines.fetch_add(1, Ordering::Relaxed);
    send(logger, level, exchange, now, buffer);
}

/// Sends the message in `buffer`, together with the frontend's structured data (`log-format-sd`).
#[inline]
fn send(logger: &super::Logger, level: u8, exchange: &Exchange, now: Instant, buffer: &mut Vec<u8>) {
    let length = buffer.len();
    if let Some(format) = exchange.frontend.extras.as_ref().and_then(|extras| extras.structured_data.as_ref())
    {
        format.render(exchange, now, buffer);
    }
    let (message, structured_data) = buffer.split_at(length);
    logger.send_structured(level, structured_data, message);
}

/// Logs a connection that failed before becoming a session, using `error-log-format` if set.
pub fn refused(exchange: &Exchange, reason: &str, now: Instant) {
    let frontend = &exchange.frontend;
    let Some(logger) = &frontend.log.logger else { return };
    let mut line = Vec::new();
    match &frontend.log.error_format {
        Some(format) => format.render(exchange, now, &mut line),
        None => {
            let Some(start) = &frontend.log.refusal else { return };
            start.render(exchange, now, &mut line);
            let listener = &exchange.session.listener;
            // A listener without a `name` is logged by its numeric ID.
            match listener.name.strip_prefix("sock-") {
                Some(_) => line.extend_from_slice(listener.id.to_string().as_bytes()),
                None => line.extend_from_slice(listener.name.as_bytes()),
            }
            line.extend_from_slice(b": ");
            line.extend_from_slice(reason.as_bytes());
        }
    }
    let level = if frontend.options.log_separate_errors { LEVEL_ERR } else { LEVEL_INFO };
    frontend.log.lines.fetch_add(1, Ordering::Relaxed);
    send(logger, level, exchange, now, &mut line);
}

/// Returns whether the exchange ended abnormally (HAProxy manual 4.2, `option dontlog-normal`).
fn failed(exchange: &Exchange) -> bool {
    let cause = exchange.termination.cause;
    exchange.redispatched
        || !matches!(cause, Cause::Normal | Cause::Local)
        || (cause == Cause::Normal && exchange.retries > 0)
        || exchange.status() >= 500
}
