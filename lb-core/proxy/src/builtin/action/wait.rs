//! The `pause` and `wait-for-body` actions, which suspend the ruleset.

use super::REQUEST_RESPONSE;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, Error, act, action};
use crate::model::rule::{BodyWait, Verdict, Wait};
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::ActionArg;
use std::time::Duration;

pub(super) const ROWS: &[ActionSpec] =
    &[action("pause", REQUEST_RESPONSE, pause), action("wait-for-body", REQUEST_RESPONSE, wait_for_body)];

/// Compiles `pause TIME|EXPR`. An expression yields milliseconds.
fn pause(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    match build.args.first() {
        Some(ActionArg::Time(millis)) => {
            act(Duration::from_millis(*millis), |time, _| Verdict::Wait(Wait::Pause(*time)))
        }
        Some(ActionArg::Expr(expr)) => {
            let expr = Expr::compile(expr, build.context, build.place).ok_or(Error::Reported)?;
            act(expr, |expr, exchange| {
                let millis = expr.eval(exchange).and_then(|sample| sample.to_int());
                match millis.and_then(|millis| u64::try_from(millis).ok()).filter(|millis| *millis > 0) {
                    Some(millis) => Verdict::Wait(Wait::Pause(Duration::from_millis(millis))),
                    None => Verdict::Continue,
                }
            })
        }
        _ => Err("expects a time or an expression".into()),
    }
}

/// Compiles `wait-for-body time TIME [at-least BYTES] [use-large-buffer] [no-fail]`.
fn wait_for_body(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let time = build.number("time").and_then(|millis| u64::try_from(millis).ok());
    let time = Duration::from_millis(time.ok_or("missing argument for 'time'")?);
    let options = BodyWait {
        at_least: build.number("at-least").and_then(|bytes| u32::try_from(bytes).ok()).unwrap_or(0),
        survives_timeout: build.has("no-fail"),
        uses_large_buffer: build.has("use-large-buffer"),
    };
    act(Wait::Body { time, options }, |wait, _| Verdict::Wait(*wait))
}
