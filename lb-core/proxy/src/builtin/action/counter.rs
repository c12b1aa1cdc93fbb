//! Sticky counter actions: `track-sc`, and updates to the general purpose counters and tags of
//! tracked entries.

use super::ALL;
use crate::base::table::{Data, Event, Tracker, sample_type};
use crate::model::exchange::Exchange;
use crate::model::rule::action::{
    Action, ActionBuilder, ActionSpec, BuildResult, Error, Tracking, act, action,
};
use crate::model::rule::{Kind, Verdict};
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::ActionArg;

const TRACKING: &[Kind] =
    &[Kind::TcpConnection, Kind::TcpSession, Kind::TcpContent, Kind::HttpRequest, Kind::HttpResponse];

pub(super) const ROWS: &[ActionSpec] = &[
    action("track-sc", TRACKING, track),
    action("sc-inc-gpc", ALL, |build| increment(build, Data::Gpc, Data::GpcRate, true)),
    action("sc-inc-gpc0", ALL, |build| increment(build, Data::Gpc0, Data::Gpc0Rate, false)),
    action("sc-inc-gpc1", ALL, |build| increment(build, Data::Gpc1, Data::Gpc1Rate, false)),
    action("sc-add-gpc", ALL, |build| {
        let cell = cell(build, true)?;
        let value = Value::new(build, 2)?;
        act((cell, value), |(cell, value): &(CounterElement, Value), exchange: &mut Exchange| {
            if let Some(amount) = value.get(exchange) {
                cell.add(Data::Gpc, Data::GpcRate, amount, exchange);
            }
            Verdict::Continue
        })
    }),
    action("sc-set-gpt", ALL, |build| set(build, Data::Gpt, true)),
    action("sc-set-gpt0", ALL, |build| set(build, Data::Gpt0, false)),
];

/// A sticky counter number and an array index within its tracked entry.
#[derive(Clone, Copy)]
struct CounterElement {
    index: u32,
    counter: usize,
}

fn cell(build: &ActionBuilder<'_, '_>, is_array: bool) -> Result<CounterElement, Error> {
    let number = |at: usize| match build.args.get(at) {
        Some(ActionArg::Int(number)) => {
            usize::try_from(*number).map_err(|_| Error::from("invalid stick table track ID"))
        }
        _ => Err(Error::from("invalid stick table track ID")),
    };
    if !is_array {
        return Ok(CounterElement { index: 0, counter: number(0)? });
    }

    // Clamp an array index to `u32::MAX`. No stick table array is that long, so the index stays out of
    // range.
    let index = u32::try_from(number(0)?).unwrap_or(u32::MAX);
    Ok(CounterElement { index, counter: number(1)? })
}

impl CounterElement {
    fn add(self, count: Data, rate: Data, amount: u64, exchange: &Exchange) {
        if let Some(Tracker { table, entry }) = exchange.tracker(self.counter) {
            table.add(entry, rate, self.index, amount);
            table.add(entry, count, self.index, amount);
            table.touch(entry);
        }
    }
}

fn increment(build: &mut ActionBuilder<'_, '_>, count: Data, rate: Data, is_array: bool) -> BuildResult {
    let data = (cell(build, is_array)?, count, rate);
    act(data, |(cell, count, rate): &(CounterElement, Data, Data), exchange: &mut Exchange| {
        cell.add(*count, *rate, 1, exchange);
        Verdict::Continue
    })
}

fn set(build: &mut ActionBuilder<'_, '_>, data: Data, is_array: bool) -> BuildResult {
    let cell = cell(build, is_array)?;
    let value = Value::new(build, if is_array { 2 } else { 1 })?;
    act(
        (cell, value, data),
        |(cell, value, data): &(CounterElement, Value, Data), exchange: &mut Exchange| {
            if let Some(value) = value.get(exchange)
                && let Some(Tracker { table, entry }) = exchange.tracker(cell.counter)
            {
                table.set(entry, *data, cell.index, value);
                table.touch(entry);
            }
            Verdict::Continue
        },
    )
}

/// A constant or an expression that yields a number.
enum Value {
    Fixed(u64),
    Computed(Expr),
}

impl Value {
    fn new(build: &mut ActionBuilder<'_, '_>, at: usize) -> Result<Self, Error> {
        match build.args.get(at) {
            Some(ActionArg::Int(number)) => Ok(Self::Fixed(number.cast_unsigned())),
            _ => build.expr(at).map(Self::Computed),
        }
    }

    fn get(&self, exchange: &Exchange) -> Option<u64> {
        match self {
            Self::Fixed(value) => Some(*value),
            Self::Computed(expr) => expr.eval(exchange)?.to_int().map(i64::cast_unsigned),
        }
    }
}

/// Compiles `track-sc0 EXPR [table NAME]`.
fn track(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let Some(ActionArg::Int(number)) = build.args.first() else {
        return Err("missing track-sc number".into());
    };
    let counter = usize::try_from(*number).map_err(|_| Error::from("invalid track-sc number"))?;
    let proxy_name = build.context.proxy.map(|proxy| proxy.name.clone()).unwrap_or_default();
    let name = match build.keyed("table") {
        Some(ActionArg::Str(name)) => name.display().to_owned(),
        _ => proxy_name.clone(),
    };

    let expr = build.expr(1)?;
    let Some(table) = build.context.tables.get(&name) else {
        return Err(format!("unable to find table '{name}' referenced by track-sc{number}").into());
    };
    if !expr.output().casts_to(sample_type(table.spec.key)) {
        let text = format!(
            "Proxy '{proxy_name}': stick-table '{name}' uses a type incompatible with the 'track-sc{number}' rule."
        );
        build.context.alert(text);
        return Err(Error::Reported);
    }

    Ok(Box::new(Track { tracking: Tracking { counter, expr, table }, kind: build.kind }))
}

struct Track {
    tracking: Tracking,
    kind: Kind,
}

impl Action for Track {
    fn run(&self, exchange: &mut Exchange) -> Verdict {
        start_tracking(&self.tracking, self.kind, exchange);
        Verdict::Continue
    }

    fn tracking(&self) -> Option<&Tracking> {
        Some(&self.tracking)
    }
}

/// Starts tracking the key that the expression yields, unless the sticky counter is already in use.
fn start_tracking(tracking: &Tracking, kind: Kind, exchange: &mut Exchange) {
    if !tracking.is_available(exchange) {
        return;
    }
    let key = tracking.key(exchange);
    if exchange.take_unsettled() {
        // Part of the key has not been received yet. If more request data can arrive, the rule runs again.
        let will_run_again = exchange.unsettle();
        if will_run_again {
            return;
        }
    }
    let Some(key) = key else { return };

    // The key was not tracked when this request arrived, so its counters may not include the request yet.
    let request = (Event::Request, 1);
    let fault = if kind == Kind::HttpResponse { exchange.fault_of(exchange.response.status) } else { None };
    let events: &[(Event, u64)] = match (kind, fault) {
        (_, Some(fault)) => &[request, (fault, 1)],
        (Kind::HttpRequest | Kind::HttpResponse, None) => &[request],
        _ => &[],
    };

    let tracker = Tracker::start(&tracking.table, &key, events, exchange.session.is_resumed);
    let tracked = match kind {
        Kind::TcpConnection | Kind::TcpSession => exchange.session.tracked_mut(),
        _ => Some(&mut exchange.tracked),
    };
    let Some(tracked) = tracked else { return };
    match tracker {
        Some(tracker) => tracked.set(tracking.counter, tracker),
        // The request continues, because a rule may handle a full table with `sc_tracked`.
        None => tracked.set_refused(tracking.counter, &tracking.table, key),
    }
}
