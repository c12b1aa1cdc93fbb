//! Proves facts about conditions from their patterns. A result of `false` only means that no proof was found.
//!
//! A condition is expanded into *cases* (its disjunctive normal form), each a list of requirements that must all hold.
//! `if A !B || C` applies in the cases `[A, not B]` and `[C]`. Every proof shows that some cases are contradictory, as
//! `[path_beg /a/b, not path_beg /a]` is.

use super::Linter;
use crate::derive::edit::{Field, first_argument};
use crate::derive::rule_index::{MAX_PATTERNS, matcher};
use crate::derive::values::network;
use crate::stand_in::{is_live_converter, is_live_fetch};
use haproxy_cfg_parser::model::{AclTest, ActionArg, Config, Term};
use lb_proxy::serve::trace::RuleLine;
use std::borrow::Cow;

/// Limit on the alternatives of a negated condition, whose number grows exponentially.
const MAX_CASES: usize = 64;
/// Limit on the terms that are compared with each other.
const MAX_TERMS: usize = 16;

/// The requirement that a term's ACL matches, or that it does not.
#[derive(Clone, Copy)]
struct Requirement<'a> {
    term: &'a Term,
    matches: bool,
}

/// Lists the cases in which a rule applies, or in which it does not. Returns `None` if there are too many.
fn cases<'a>(line: &RuleLine<'a>, applies: bool) -> Option<Vec<Vec<Requirement<'a>>>> {
    let Some(condition) = line.condition else {
        // One case without requirements always holds, whereas an empty list of cases never does.
        return Some(if applies { vec![Vec::new()] } else { Vec::new() });
    };
    if applies != condition.unless {
        let holds = |term: &'a Term| Requirement { term, matches: !term.negated };
        return Some(condition.any_of.iter().map(|terms| terms.iter().map(holds).collect()).collect());
    }

    // One term of every alternative must fail.
    let mut all: Vec<Vec<Requirement<'a>>> = vec![Vec::new()];
    for terms in &condition.any_of {
        if all.len() * terms.len() > MAX_CASES {
            return None;
        }
        for case in std::mem::take(&mut all) {
            for term in terms {
                let mut longer = case.clone();
                longer.push(Requirement { term, matches: term.negated });
                all.push(longer);
            }
        }
    }
    Some(all)
}

fn has_same_sample(one: &AclTest, other: &AclTest) -> bool {
    let name = one.expr.fetch.name.trim_start_matches("req.");
    if name != other.expr.fetch.name.trim_start_matches("req.")
        || one.expr.converters != other.expr.converters
    {
        return false;
    }
    if name == "hdr" && one.expr.fetch.args.len() == 1 && other.expr.fetch.args.len() == 1 {
        return first_argument(&one.expr.fetch).to_lowercase()
            == first_argument(&other.expr.fetch).to_lowercase();
    }
    one.expr.fetch.args == other.expr.fetch.args
}

/// Returns whether `wide` matches whatever `narrow` matches.
fn covers(wide: &AclTest, narrow: &AclTest) -> bool {
    if !has_same_sample(wide, narrow) || (narrow.ignore_case && !wide.ignore_case) {
        return false;
    }
    if matcher(wide) == matcher(narrow) && wide.patterns == narrow.patterns {
        return true;
    }

    let methods = (matcher(wide), matcher(narrow));
    let includes = |outer: &String, inner: &String| {
        let [outer, inner] = [outer, inner]
            .map(|text| if wide.ignore_case { text.to_ascii_lowercase() } else { text.clone() });
        match methods {
            ("str", "str") | ("dir", "dir" | "str") => inner == outer,
            ("dom", "dom" | "str") => format!(".{inner}.").contains(&format!(".{outer}.")),
            ("beg", "beg" | "str") => inner.starts_with(&outer),
            ("end", "end" | "str") => inner.ends_with(&outer),
            ("sub", "beg" | "end" | "str" | "sub") => inner.contains(&outer),
            ("ip", "ip") => network(&outer)
                .zip(network(&inner))
                .is_some_and(|(outer, inner)| outer.contains(inner.start()) && outer.contains(inner.end())),
            _ => false,
        }
    };
    let is_covered = |inner: &String| wide.patterns.iter().any(|outer| includes(outer, inner));
    !narrow.patterns.is_empty() && narrow.patterns.iter().all(is_covered)
}

fn never_matches(test: &AclTest) -> bool {
    let is_path = test.expr.fetch.name == "path" && test.expr.converters.is_empty();
    let is_lower = test.expr.converters.last().is_some_and(|call| call.name == "lower") && !test.ignore_case;
    let is_anchored = matches!(matcher(test), "beg" | "str");
    if !is_anchored && !matches!(matcher(test), "end" | "sub") {
        return false;
    }

    let is_impossible = |pattern: &String| {
        let fits_no_path = pattern.contains('?') || (is_anchored && !pattern.starts_with('/'));
        let has_capitals = pattern.contains(|c: char| c.is_ascii_uppercase());
        (is_path && fits_no_path) || (is_lower && has_capitals)
    };
    !test.patterns.is_empty() && test.patterns.iter().all(is_impossible)
}

/// Returns whether `test` needs more bytes of a body than a buffer holds.
fn exceeds_buffer(test: &AclTest, bufsize: usize) -> bool {
    let words = Vec::from_iter(test.patterns.iter().flat_map(|pattern| pattern.split(' ')));
    matches!(test.expr.fetch.name, "req.body_len" | "res.body_len")
        && test.expr.converters.is_empty()
        && matches!(words[..], ["gt" | "ge", limit] if limit.parse().is_ok_and(|limit: usize| limit >= bufsize))
}

/// Returns whether any rule lets `req.body_len` exceed `tune.bufsize`.
fn uses_large_buffer(config: &Config) -> bool {
    let rules = config.proxies.iter().flat_map(|proxy| &proxy.http_request);
    rules.flat_map(|rule| &rule.action.args).any(|arg| matches!(arg, ActionArg::Keyed("use-large-buffer", _)))
}

/// Returns whether both tests read the same single-valued sample, and no value matches both.
fn excludes(one: &AclTest, other: &AclTest) -> bool {
    let is_single_valued = one.expr.fetch.name == "dst_port"
        || matches!(
            Field::from_fetch(&one.expr.fetch),
            Some(
                Field::Path
                    | Field::Target
                    | Field::Method
                    | Field::Host
                    | Field::ServerName
                    | Field::Source
                    | Field::Status
            )
        );
    if !is_single_valued
        || !has_same_sample(one, other)
        || one.patterns.is_empty()
        || other.patterns.is_empty()
    {
        return false;
    }

    let methods = (matcher(one), matcher(other));
    let are_disjoint = |a: &String, b: &String| {
        let [a, b] = [a, b].map(|text| text.to_ascii_lowercase());
        match methods {
            ("str", "str") => a != b,
            ("beg" | "str", "beg" | "str") => !a.starts_with(&b) && !b.starts_with(&a),
            ("end" | "str", "end" | "str") => !a.ends_with(&b) && !b.ends_with(&a),
            ("int", "int") => matches!((a.parse::<i64>(), b.parse::<i64>()), (Ok(a), Ok(b)) if a != b),
            ("ip", "ip") => {
                network(&a).zip(network(&b)).is_some_and(|(a, b)| a.end() < b.start() || b.end() < a.start())
            }
            _ => false,
        }
    };
    one.patterns.iter().all(|a| other.patterns.iter().all(|b| are_disjoint(a, b)))
}

impl<'a> Linter<'a> {
    /// Returns the tests of a term's ACL, any of which makes it match. Returns `None` if their result depends on more
    /// than the request: on a file, an environment variable or runtime state.
    fn deterministic_tests(&self, line: &RuleLine<'a>, term: &'a Term) -> Option<Vec<Cow<'a, AclTest>>> {
        let is_deterministic = |test: &Cow<'_, AclTest>| {
            let expr = &test.expr;
            let has_variable =
                self.subject.written.get(&expr.place).is_some_and(|line| !line.variables.is_empty());
            test.files.is_empty()
                && !has_variable
                && !is_live_fetch(expr.fetch.name)
                && !expr.converters.iter().any(|call| is_live_converter(call.name))
        };
        let tests = self.rule_index.tests(line, term);
        // A list of the maximum length may have been truncated.
        let is_complete = (1..MAX_PATTERNS).contains(&tests.len());
        if is_complete && tests.iter().all(is_deterministic) { Some(tests) } else { None }
    }

    /// Returns whether the patterns rule out that one request meets all `requirements`.
    fn is_contradictory(&self, line: &RuleLine<'a>, requirements: &[Requirement<'a>]) -> bool {
        let acls = |matches: bool| {
            let own =
                requirements.iter().filter(|requirement| requirement.matches == matches).take(MAX_TERMS);
            Vec::from_iter(own.filter_map(|requirement| self.deterministic_tests(line, requirement.term)))
        };
        let needed = acls(true);
        let forbidden = acls(false);

        let is_decrypted =
            !line.proxy.binds.is_empty() && line.proxy.binds.iter().all(|bind| bind.options.ssl);
        let cannot_match = |test: &AclTest| {
            let reads_consumed_client_hello =
                is_decrypted && matches!(test.expr.fetch.name, "req.ssl_sni" | "req_ssl_sni");
            reads_consumed_client_hello
                || never_matches(test)
                || (exceeds_buffer(test, self.subject.plan.bufsize)
                    && !uses_large_buffer(&self.subject.plan.config))
        };
        for acl in &needed {
            let never_holds = acl.iter().all(|test| cannot_match(test));
            let conflicts =
                needed.iter().any(|other| acl.iter().all(|a| other.iter().all(|b| excludes(a, b))));
            let is_forbidden = forbidden
                .iter()
                .any(|wide| acl.iter().all(|inner| wide.iter().any(|outer| covers(outer, inner))));
            if never_holds || conflicts || is_forbidden {
                return true;
            }
        }
        false
    }

    /// Returns whether a constant, or the kind of the listeners, rules out `requirement`.
    fn is_ruled_out(&self, line: &RuleLine<'a>, requirement: &Requirement<'a>) -> bool {
        let tests = self.rule_index.tests(line, requirement.term);
        let [test] = tests.as_slice() else { return false };
        if !test.expr.converters.is_empty() || matcher(test) != "bool" {
            return false;
        }
        match test.expr.fetch.name {
            "always_true" => !requirement.matches,
            "always_false" => requirement.matches,
            "ssl_fc" => self.layout.all_binds(line.proxy, |bind| bind.options.ssl != requirement.matches),
            _ => false,
        }
    }

    pub(super) fn is_impossible(&self, line: &RuleLine<'a>) -> bool {
        cases(line, true).is_some_and(|all| all.iter().all(|case| self.is_contradictory(line, case)))
    }

    /// Returns whether several terms combine into a condition that every request meets.
    pub(super) fn is_tautology(&self, line: &RuleLine<'a>) -> bool {
        let has_terms = line.condition.is_some_and(|condition| condition.any_of.iter().flatten().count() > 1);
        has_terms
            && cases(line, false).is_some_and(|all| all.iter().all(|case| self.is_contradictory(line, case)))
    }

    /// Returns whether a rule is switched off, or is for a kind of listener that its proxy lacks.
    pub(super) fn is_dormant(&self, line: &RuleLine<'a>) -> bool {
        cases(line, true).is_some_and(|all| {
            all.iter().all(|case| case.iter().any(|requirement| self.is_ruled_out(line, requirement)))
        })
    }

    /// Returns whether `wide` applies to every request that `narrow` applies to. Both must be in one proxy.
    pub(super) fn implies(&self, narrow: &RuleLine<'a>, wide: &RuleLine<'a>) -> bool {
        let Some(narrow_applies) = cases(narrow, true) else { return false };
        let Some(wide_fails) = cases(wide, false) else { return false };
        // Show that no request both satisfies `narrow` and fails `wide`.
        wide_fails.iter().all(|wide_case| {
            wide_case.iter().any(|requirement| self.is_ruled_out(wide, requirement))
                || narrow_applies.iter().all(|narrow_case| {
                    self.is_contradictory(narrow, &[narrow_case.as_slice(), wide_case.as_slice()].concat())
                })
        })
    }
}
