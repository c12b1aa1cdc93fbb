//! Determines at load time what a computed part of a URL is made from.
//!
//! A `?` or a leading `//` gives a URL its structure. In a value from a map, the configuration has chosen it. In a
//! value from the request's path, the client has.

use crate::model::plan::Context;
use haproxy_cfg_parser::model::{ActionArg, Arg, Call, Config, Expr, FormatPart, LogFormat, VarName};
use std::collections::HashMap;

const PATH_FETCHES: &[&str] = &["base", "path"];
const PATH_AND_QUERY_FETCHES: &[&str] = &["baseq", "capture.req.uri", "pathq", "url"];
const PATH_ALIASES: &[&str] = &["HP", "HPO", "HU"];

/// The origins of the variables that rules set.
pub(crate) type VariableOrigins = HashMap<VarName, Origin>;

/// What a value may be. A variable's origin covers all the rules that set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    /// Whether the value may start with something other than a path on this site.
    pub(crate) may_name_host: bool,
    /// Whether the value may contain a `?` that is meant to start a query.
    pub(crate) may_have_query: bool,
    /// Whether the value may have passed `url_dec`.
    pub(crate) is_decoded: bool,
}

impl Origin {
    const UNKNOWN: Self = Self { may_name_host: true, may_have_query: false, is_decoded: false };

    pub(crate) fn of_expr(expr: &Expr, context: &Context<'_>) -> Self {
        expr_origin(expr, context.memo().variable_origins(context.config))
    }

    pub(crate) fn of_format(format: &LogFormat, context: &Context<'_>) -> Self {
        format_origin(format, context.memo().variable_origins(context.config))
    }

    fn union(self, other: Self) -> Self {
        Self {
            may_name_host: self.may_name_host || other.may_name_host,
            may_have_query: self.may_have_query || other.may_have_query,
            is_decoded: self.is_decoded || other.is_decoded,
        }
    }

    fn after_converter(mut self, converter: &Call) -> Self {
        let written = match converter.name {
            "url_dec" => return Self { is_decoded: true, ..self },
            name if name == "lua" || name.starts_with("map") => {
                return Self { may_have_query: true, ..Self::UNKNOWN };
            }
            "regsub" => converter.args.get(1..2).unwrap_or_default(),
            "concat" => converter.args.as_slice(),
            _ => return self,
        };
        for argument in written {
            if let Arg::Str(text) = argument {
                self.may_name_host |= text.starts_with(b"//");
                self.may_have_query |= text.contains(&b'?');
            }
        }
        self
    }
}

/// Returns whether `format` starts with literal text, which is not an escape of a replacement either.
pub(crate) fn starts_with_text(format: &LogFormat) -> bool {
    matches!(format.parts.first(), Some(FormatPart::Text(text)) if !text.starts_with(b"\\"))
}

/// Follows the values of `set-var` and `set-var-fmt` rules through any number of variables.
pub(crate) fn of_variables(config: &Config) -> VariableOrigins {
    let mut assignments = Vec::new();
    for rule in config.proxies.iter().flat_map(|proxy| proxy.rules()) {
        if let [ActionArg::Var(name), values @ ..] = &rule.action.args[..] {
            assignments.extend(values.iter().map(|value| (name, value)));
        }
    }

    let mut origins: VariableOrigins =
        assignments.iter().map(|&(name, _)| (name.clone(), Origin::default())).collect();
    // A pass can only set flags, so the loop ends.
    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for &(name, value) in &assignments {
            let assigned = match value {
                ActionArg::Expr(expr) => expr_origin(expr, &origins),
                ActionArg::Format(format) => format_origin(format, &origins),
                _ => continue,
            };
            if let Some(origin) = origins.get_mut(name) {
                let joined = origin.union(assigned);
                has_changed |= joined != *origin;
                *origin = joined;
            }
        }
    }
    origins
}

fn expr_origin(expr: &Expr, variables: &VariableOrigins) -> Origin {
    let fetched = match (expr.fetch.name, expr.fetch.args.first()) {
        ("var", Some(Arg::Var(name))) => variables.get(name).copied().unwrap_or(Origin::UNKNOWN),
        (name, _) if PATH_FETCHES.contains(&name) => Origin::default(),
        (name, _) if PATH_AND_QUERY_FETCHES.contains(&name) => {
            Origin { may_have_query: true, ..Origin::default() }
        }
        _ => Origin::UNKNOWN,
    };
    expr.converters.iter().fold(fetched, Origin::after_converter)
}

fn format_origin(format: &LogFormat, variables: &VariableOrigins) -> Origin {
    let mut origins = format.parts.iter().map(|part| match part {
        FormatPart::Text(text) => Origin {
            may_name_host: !text.starts_with(b"/") || matches!(text.get(1), Some(b'/' | b'\\')),
            may_have_query: text.contains(&b'?'),
            is_decoded: false,
        },
        FormatPart::Alias { name, .. } if PATH_ALIASES.contains(&name.as_str()) => {
            Origin { may_have_query: name == "HU", ..Origin::default() }
        }
        FormatPart::Alias { .. } => Origin::UNKNOWN,
        FormatPart::Expr { expr, .. } => expr_origin(expr, variables),
    });
    let first = origins.next().unwrap_or_default();
    Origin { may_name_host: first.may_name_host, ..origins.fold(first, Origin::union) }
}
