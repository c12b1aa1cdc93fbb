//! Lets a boolean claim of a token act as a number.
//!
//! `jwt.claim` returns text, so that headers and string patterns see `true`. An ordinary cast turns that word into 0.

use super::converter::Converter;
use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::{ActionArg, Arg, Expr, FormatPart};

const FETCH: &str = "jwt.claim";

/// Returns whether `expr` reads a claim, or a variable that a rule sets to one.
pub(super) fn is_claim(expr: &Expr, context: &Context<'_>) -> bool {
    let ("var", Some(Arg::Var(variable))) = (expr.fetch.name, expr.fetch.args.first()) else {
        return expr.fetch.name == FETCH;
    };
    let mut rules =
        context.config.proxies.iter().flat_map(|proxy| proxy.http_request.iter().chain(&proxy.http_response));
    context.uses(|name| name == FETCH)
        && rules.any(|rule| match &rule.action.args[..] {
            [ActionArg::Var(name), ActionArg::Expr(value), ..] => {
                name == variable && value.fetch.name == FETCH
            }
            [ActionArg::Var(name), ActionArg::Format(value), ..] => {
                name == variable
                    && matches!(&value.parts[..], [FormatPart::Expr { expr, .. }] if expr.fetch.name == FETCH)
            }
            _ => false,
        })
}

/// An implicit converter that turns the text `true` into a boolean. Some providers also send booleans as strings.
pub(super) struct ParseTrue;

impl Converter for ParseTrue {
    fn apply<'a>(&'a self, input: Sample<'a>, _: &'a Exchange) -> Option<Sample<'a>> {
        let is_true = matches!(&input, Sample::Str(text) if text.eq_ignore_ascii_case(b"true"));
        Some(if is_true { Sample::Bool(true) } else { input })
    }
}
