//! Finds what the expressions and conditions of one proxy section read.

use super::{Analysis, Reads};
use haproxy_cfg_parser::model::{
    Acl, AclTest, ActionArg, Arg, Call, Condition, Expr, FormatPart, LogFormat, Rule, Test, VarName,
};
use std::collections::{HashMap, HashSet};

/// The ACL lines of a section, by name.
pub(crate) type Acls<'a> = HashMap<&'a str, Vec<&'a Acl>>;

/// Converters that see only the sent form. Comparisons verify signed URLs, which every other form would fail.
const OPAQUE_CONVERTERS: &[&str] = &["lua", "secure_memcmp", "secure_strcmp", "strcmp"];

pub(crate) struct Section<'a, 'b> {
    pub(crate) name: &'a str,
    pub(crate) acls: &'b Acls<'a>,
}

impl<'a> Section<'a, '_> {
    /// Returns what `expr` reads. Calls `analysis` only for a variable or a stick table.
    pub(crate) fn reads<'c>(&self, expr: &'a Expr, analysis: &dyn Fn() -> &'c Analysis) -> Reads {
        let mut reads = self.reads_directly(expr, analysis);
        self.for_each_named_test(nested_acls(expr, true).collect(), &mut HashSet::new(), |test, _| {
            reads |= self.reads_directly(&test.expr, analysis) & !Reads::TEXT;
        });
        reads
    }

    /// Like [`Self::reads`], without the ACLs of an `acl` fetch.
    pub(super) fn reads_directly<'c>(&self, expr: &Expr, analysis: &dyn Fn() -> &'c Analysis) -> Reads {
        let mut reads = fetched(&expr.fetch, analysis);
        for converter in &expr.converters {
            reads |= stored(converter, analysis);
            if OPAQUE_CONVERTERS.contains(&converter.name) {
                reads = reads & Reads::DOCUMENT;
            } else if converter.name == "json_query" && reads.has(Reads::BODY) {
                reads |= Reads::DOCUMENT;
            } else if converter.name.starts_with("map") {
                reads = reads & !Reads::TEXT;
            } else if is_table_converter(converter) && reads.has(Reads::CHECKED) {
                reads = reads & !Reads::TEXT;
                if analysis().has_normal_keys(table_argument(converter).unwrap_or(self.name)) {
                    reads |= Reads::COUNTER;
                }
            }
        }
        reads
    }

    /// Calls `visit` with each ACL line of `condition`, and with whether a match works towards `outcome`. Skips the named
    /// ACLs that are in `visited` with the same direction, and adds the others.
    pub(super) fn for_each_test(
        &self,
        condition: &'a Condition,
        outcome: bool,
        visited: &mut HashSet<(&'a str, bool)>,
        mut visit: impl FnMut(&'a AclTest, bool),
    ) {
        let mut names = Vec::new();
        for term in condition.any_of.iter().flatten() {
            let direction = outcome ^ condition.unless ^ term.negated;
            match &term.test {
                Test::Named(name) => names.push((name.as_str(), direction)),
                Test::Anonymous(test) => {
                    names.extend(nested_acls(&test.expr, direction));
                    visit(test, direction);
                }
            }
        }
        self.for_each_named_test(names, visited, visit);
    }

    fn for_each_named_test(
        &self,
        mut names: Vec<(&'a str, bool)>,
        visited: &mut HashSet<(&'a str, bool)>,
        mut visit: impl FnMut(&'a AclTest, bool),
    ) {
        while let Some((name, direction)) = names.pop() {
            if !visited.insert((name, direction)) {
                continue;
            }
            for line in self.acls.get(name).into_iter().flatten() {
                names.extend(nested_acls(&line.test.expr, direction));
                visit(&line.test, direction);
            }
        }
    }
}

/// Returns what `call` reads through variables.
fn stored<'a>(call: &Call, analysis: &dyn Fn() -> &'a Analysis) -> Reads {
    variables(call).fold(Reads::NOTHING, |all, name| all | analysis().stored_in(&name))
}

/// Returns what a fetch reads.
pub(crate) fn fetched<'a>(fetch: &Call, analysis: &dyn Fn() -> &'a Analysis) -> Reads {
    let path = Reads::PATH | Reads::TEXT;
    match (fetch.name, fetch.args.first()) {
        ("path", _) => path,
        ("pathq" | "capture.req.uri", _) => path | Reads::QUERY,
        ("url", _) => path | Reads::QUERY | Reads::AUTHORITY,
        ("base" | "base32" | "base32+src", _) => path | Reads::HOST,
        ("baseq" | "url32" | "url32+src", _) => path | Reads::HOST | Reads::QUERY,
        // With a delimiter of their own, these read the parameters that the path's normal form lacks.
        ("query" | "url_param" | "urlp" | "urlp_val", _) if !has_delimiter(fetch) => Reads::QUERY,
        ("hdr" | "req.hdr" | "req.fhdr", Some(Arg::Str(name))) if name.eq_ignore_ascii_case(b"host") => {
            Reads::HOST | Reads::TEXT
        }
        ("req.body", _) => Reads::BODY,
        ("req.body_param" | "req.body_param_val", _) => Reads::DOCUMENT,
        _ => stored(fetch, analysis),
    }
}

fn has_delimiter(fetch: &Call) -> bool {
    matches!(fetch.args.get(1), Some(Arg::Str(delimiter)) if !matches!(delimiter.as_bytes(), b"" | b"?" | b"&"))
}

/// Iterates over the ACLs of an `acl` fetch, each with its direction.
fn nested_acls(expr: &Expr, direction: bool) -> impl Iterator<Item = (&str, bool)> {
    let args = if expr.fetch.name == "acl" { expr.fetch.args.as_slice() } else { &[] };
    args.iter().filter_map(move |arg| {
        let Arg::Str(text) = arg else { return None };
        Some(text.display().strip_prefix('!').map_or((text.display(), direction), |name| (name, !direction)))
    })
}

/// Iterates over the variables that a fetch or converter reads. Some converters take a number or a variable's name.
pub(super) fn variables(call: &Call) -> impl Iterator<Item = VarName> {
    let args = if call.name.ends_with("set-var") { &[] } else { call.args.as_slice() };
    args.iter().filter_map(|arg| match arg {
        Arg::Var(name) => Some(name.clone()),
        Arg::Str(text) if text.contains(&b'.') => VarName::parse(text.display()).ok(),
        _ => None,
    })
}

pub(super) fn is_table_converter(call: &Call) -> bool {
    call.name.starts_with("table_") || call.name == "in_table"
}

pub(super) fn table_argument(call: &Call) -> Option<&str> {
    call.args.iter().find_map(|arg| match arg {
        Arg::Str(name) if !name.is_empty() => Some(name.display()),
        _ => None,
    })
}

/// Iterates over the expressions from which a rule such as `set-var` or `track-sc` computes its value.
pub(crate) fn value_expressions(rule: &Rule) -> impl Iterator<Item = &Expr> {
    rule.action.args.iter().flat_map(|arg| match arg {
        ActionArg::Expr(expr) => vec![expr],
        ActionArg::Format(format) => format_expressions(format).collect(),
        _ => Vec::new(),
    })
}

pub(super) fn format_expressions(format: &LogFormat) -> impl Iterator<Item = &Expr> {
    format.parts.iter().filter_map(|part| match part {
        FormatPart::Expr { expr, .. } => Some(expr),
        _ => None,
    })
}
