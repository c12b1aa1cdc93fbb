//! Lets a boolean claim of a JSON Web Token be used as a boolean or an integer.
//!
//! `jwt.claim` returns text, so that headers and string patterns see `true`. An ordinary cast would turn that word
//! into 0. An expression that reads a claim therefore gets the implicit converter [`ParseTrue`] before such a cast.

use super::converter::Converter;
use super::scan;
use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::{ActionArg, Arg, Call, Expr, Proxy, VarName};
use std::collections::HashSet;

const FETCH: &str = "jwt.claim";

/// Returns whether `expr` reads a claim, directly or through any number of variables.
pub(crate) fn is_claim(expr: &Expr, context: &Context<'_>) -> bool {
    let mut pending = vec![expr];
    let mut visited = HashSet::new();
    while let Some(expr) = pending.pop() {
        if expr.fetch.name == FETCH {
            return true;
        }

        let Some(variable) = variable_of(&expr.fetch, "var") else { continue };
        let is_new = visited.insert(variable);
        if is_new && context.config.uses.first(|word| word.name == FETCH).is_some() {
            pending.extend(context.config.proxies.iter().flat_map(|proxy| sources(proxy, variable)));
        }
    }
    false
}

/// Returns the first argument of `call`, if it calls `keyword` with a variable.
fn variable_of<'a>(call: &'a Call, keyword: &str) -> Option<&'a VarName> {
    match call.args.first() {
        Some(Arg::Var(name)) if call.name == keyword => Some(name),
        _ => None,
    }
}

/// Returns the expressions that an action or a converter in `proxy` stores in `variable`.
fn sources<'a>(proxy: &'a Proxy, variable: &VarName) -> Vec<&'a Expr> {
    let mut sources = scan::expressions(proxy);
    sources.retain(|expr| expr.converters.iter().any(|call| variable_of(call, "set-var") == Some(variable)));
    for rule in proxy.rules() {
        if matches!(rule.action.args.first(), Some(ActionArg::Var(name)) if name == variable) {
            sources.extend(rule.action.args.iter().flat_map(scan::in_argument));
        }
    }
    sources
}

/// An implicit converter that turns the text `true` into a boolean. Some providers also send booleans as strings.
pub(super) struct ParseTrue;

impl Converter for ParseTrue {
    fn apply<'a>(&'a self, input: Sample<'a>, _: &'a Exchange) -> Option<Sample<'a>> {
        let is_true = matches!(&input, Sample::Str(text) if text.eq_ignore_ascii_case(b"true"));
        Some(if is_true { Sample::Bool(true) } else { input })
    }
}
