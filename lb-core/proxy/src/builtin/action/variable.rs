//! The `set-var`, `set-var-fmt` and `unset-var` actions.

use super::ALL;
use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::rule::Verdict;
use crate::model::rule::action::{ActionBuilder, ActionSpec, Error, act, action};
use crate::model::sample::{Conditions, VarKey};
use haproxy_cfg_parser::model::ActionArg;

pub(super) const ROWS: &[ActionSpec] = &[
    action("set-var", ALL, |build| {
        let key = build.var(0)?;
        let expr = build.expr(1)?;
        let defers = defers_failure(key, expr.text());
        build.deferred_key = defers.then_some(key);
        act((key, expr, conditions(build, key)?, defers), |(key, expr, conditions, defers), exchange| {
            assign(*key, *defers, exchange, |exchange| {
                // If the expression yields no value, the variable is left unchanged.
                if let Some(value) = expr.eval(exchange).map(Sample::into_owned) {
                    set(*key, value, conditions, exchange);
                }
            });
            Verdict::Continue
        })
    }),
    action("set-var-fmt", ALL, |build| {
        let key = build.var(0)?;
        let format = build.plain_format(1)?;
        let defers =
            matches!(build.args.get(1), Some(ActionArg::Format(source)) if defers_failure(key, &source.text));
        build.deferred_key = defers.then_some(key);
        act((key, format, conditions(build, key)?, defers), |(key, format, conditions, defers), exchange| {
            assign(*key, *defers, exchange, |exchange| {
                let value = Sample::owned(format.text(exchange));
                set(*key, value, conditions, exchange);
            });
            Verdict::Continue
        })
    }),
    action("unset-var", ALL, |build| {
        act(build.var(0)?, |key, exchange| {
            exchange.set_var(*key, None);
            Verdict::Continue
        })
    }),
];

/// Returns whether a failure of the expression or format `text` can be left to the readers of `key`. It cannot if the
/// variable outlives the exchange, or if the failure may skip a converter that sets another.
fn defers_failure(key: VarKey, text: &str) -> bool {
    !key.is_process() && !key.is_session() && !text.contains("set-var(")
}

/// Calls `store`, which writes the variable `key`.
fn assign(key: VarKey, defers: bool, exchange: &mut Exchange, store: impl FnOnce(&mut Exchange)) {
    if defers { exchange.deferring_failure(key, store) } else { store(exchange) }
}

fn conditions(build: &ActionBuilder<'_, '_>, key: VarKey) -> Result<Conditions, Error> {
    let names = build.args.iter().filter_map(|arg| match arg {
        ActionArg::Keyed(name, None) => Some(*name),
        _ => None,
    });
    Conditions::new(names, key).map_err(Error::Text)
}

fn set(key: VarKey, value: Sample<'static>, conditions: &Conditions, exchange: &mut Exchange) {
    if conditions.hold(|| exchange.var(key), &value) {
        exchange.set_var(key, Some(value));
    }
}
