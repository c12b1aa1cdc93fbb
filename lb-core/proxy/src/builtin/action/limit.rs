//! Per-exchange limits: `set-timeout`, `set-retries`, `set-priority-class` and
//! `set-priority-offset`.

use super::{REQUEST, REQUEST_RESPONSE};
use crate::model::exchange::{Exchange, Limits};
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, Error, act, action};
use crate::model::rule::{Kind, Verdict};
use crate::model::sample::Expr;
use crate::model::server::Priority;
use haproxy_cfg_parser::model::ActionArg;
use std::time::Duration;

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-timeout", REQUEST_RESPONSE, set_timeout),
    action("set-retries", REQUEST, set_retries),
    action("set-retries", &[Kind::TcpContent], set_retries),
    action("set-priority-class", BEFORE_QUEUE, |build| priority(build, set_class)),
    action("set-priority-offset", BEFORE_QUEUE, |build| priority(build, set_offset)),
];

/// Rulesets that run before a server is selected.
const BEFORE_QUEUE: &[Kind] = &[Kind::TcpContent, Kind::HttpRequest];
/// Largest absolute value for `set-priority-class`. This limit and the next match HAProxy's.
const MAX_PRIORITY_CLASS: i64 = 0x7FF;
const MAX_PRIORITY_OFFSET: i64 = 0x7_FFFF;

/// A constant or an expression that yields a number.
pub(super) enum Number {
    Fixed(u64),
    Computed(Expr),
}

impl Number {
    pub(super) fn new(arg: Option<&ActionArg>, build: &mut ActionBuilder<'_, '_>) -> Result<Self, Error> {
        match arg {
            Some(ActionArg::Time(millis)) => Ok(Self::Fixed(*millis)),
            Some(ActionArg::Int(number)) => {
                u64::try_from(*number).map(Self::Fixed).map_err(|_| "the number must not be negative".into())
            }
            Some(ActionArg::Expr(expr)) => {
                Expr::compile(expr, build.context, build.place).map(Self::Computed).ok_or(Error::Reported)
            }
            _ => Err("expects a number or an expression".into()),
        }
    }

    /// Evaluates the number. Returns `None` if the expression has no value or a negative one.
    pub(super) fn get(&self, exchange: &Exchange) -> Option<u64> {
        match self {
            Self::Fixed(number) => Some(*number),
            Self::Computed(expr) => u64::try_from(expr.eval(exchange)?.to_int()?).ok(),
        }
    }
}

/// Compiles `set-timeout NAME TIME|EXPR`. An expression yields milliseconds.
fn set_timeout(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let Some(ActionArg::Keyed(name, Some(value))) = build.args.first() else {
        return Err("expects exactly 2 arguments".into());
    };
    let field: fn(&mut Limits) -> &mut Option<Duration> = match *name {
        "client" => |limits| &mut limits.client,
        "server" => |limits| &mut limits.server,
        "tunnel" => |limits| &mut limits.tunnel,
        "connect" => |limits| &mut limits.connect,
        "queue" => |limits| &mut limits.queue,
        "tarpit" => |limits| &mut limits.tarpit,
        other => return Err(format!("unknown timeout '{other}'").into()),
    };
    let millis = Number::new(Some(value), build)?;
    act((field, millis), |(field, millis), exchange| {
        if let Some(millis) = millis.get(exchange).filter(|millis| *millis > 0) {
            *field(&mut exchange.limits) = Some(Duration::from_millis(millis));
        }
        Verdict::Continue
    })
}

type SetPriority = fn(&mut Priority, i64);

fn priority(build: &mut ActionBuilder<'_, '_>, set: SetPriority) -> BuildResult {
    let Some(ActionArg::Expr(expr)) = build.args.first() else { return Err("expects an expression".into()) };
    let expr = Expr::compile(expr, build.context, build.place).ok_or(Error::Reported)?;
    act((expr, set), |(expr, set): &(Expr, SetPriority), exchange: &mut Exchange| {
        if let Some(number) = expr.eval(exchange).and_then(|sample| sample.to_int()) {
            set(&mut exchange.priority, number);
        }
        Verdict::Continue
    })
}

fn set_class(priority: &mut Priority, number: i64) {
    priority.class = number.clamp(-MAX_PRIORITY_CLASS, MAX_PRIORITY_CLASS) as i32;
}

fn set_offset(priority: &mut Priority, number: i64) {
    priority.offset = number.clamp(-MAX_PRIORITY_OFFSET, MAX_PRIORITY_OFFSET) as i32;
}

fn set_retries(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let retries = Number::new(build.args.first(), build)?;
    act(retries, |retries, exchange| {
        if let Some(retries) = retries.get(exchange).and_then(|retries| u32::try_from(retries).ok()) {
            exchange.limits.retries = Some(retries);
        }
        Verdict::Continue
    })
}
