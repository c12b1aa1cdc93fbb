//! The fetches `jwt.claim` and `jwt.error`.

use crate::token::elements;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::plan::Context;
use lb_proxy::model::sample::VarKey;
use lb_proxy::model::sample::fetch::{Args, Built, Fetch, FetchSpec, fetch, with};
use serde_json::Value;

pub(crate) const ROWS: &[FetchSpec] = &[
    fetch("jwt.claim", Type::Str, Needs::Client, claim),
    fetch("jwt.error", Type::Str, Needs::Client, error),
];

/// The variables in which `jwt-auth` stores its results.
pub(crate) struct Variables {
    pub(crate) claims: VarKey,
    pub(crate) error: VarKey,
}

impl Variables {
    pub(crate) fn declare() -> Result<Self, String> {
        let declare =
            |name: &str| VarKey::parse(name).ok_or_else(|| format!("cannot declare the variable '{name}'"));
        Ok(Self { claims: declare("txn.jwt_auth.claims")?, error: declare("txn.jwt_auth.error")? })
    }
}

fn error(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    if args.bytes(0).is_some_and(|text| !text.is_empty()) {
        return Err("takes no arguments".into());
    }
    with(Variables::declare()?.error, |variable, exchange| exchange.var(*variable))
}

fn claim(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    let path: Vec<String> = (0..args.list.len())
        .filter_map(|index| args.bytes(index))
        .map(|name| name.display().to_owned())
        .collect();
    if path.is_empty() || path.iter().any(String::is_empty) {
        return Err("expects the name of a claim, as in 'jwt.claim(sub)'".into());
    }
    Ok(Box::new(Claim { variable: Variables::declare()?.claims, path }))
}

struct Claim {
    variable: VarKey,
    /// The claim's name, followed by the names of nested members.
    path: Vec<String>,
}

impl Claim {
    /// Returns each element of the claim as text, or `None` if there is none.
    fn values(&self, exchange: &Exchange) -> Option<Vec<String>> {
        let claims: Value = serde_json::from_slice(&exchange.var(self.variable)?.into_bytes()).ok()?;
        let claim = self.path.iter().try_fold(&claims, |value, name| value.get(name.as_str()))?;
        let values: Vec<String> = elements(claim).iter().filter_map(text).collect();
        (!values.is_empty()).then_some(values)
    }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        // A string with control characters stays in JSON notation, so that it cannot end a header or a log line.
        Value::String(text) if !text.contains(|character: char| character < ' ') => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

impl Fetch for Claim {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        Some(Sample::owned(self.values(exchange)?.join(",").into_bytes()))
    }

    fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        Some(self.values(exchange)?.iter().any(|value| test(Sample::str(value.as_bytes()))))
    }
}
