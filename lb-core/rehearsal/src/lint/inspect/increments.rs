//! Finds increments of general purpose counters that do not run when they are meant to.
//!
//! A fetch such as `sc0_inc_gpc0` counts only if it is evaluated, and a condition stops at the first term that decides
//! it. For example, `if { sc0_get_gpc0 gt 3 } { sc0_inc_gpc0 gt 0 }` never counts the first three requests.

use super::Inspector;
use crate::derive::rule_index::matcher;
use crate::lint::checks;
use crate::lint::explore::is_final;
use haproxy_cfg_parser::model::{AclTest, Expr, Term, Test};
use lb_proxy::serve::trace::RuleLine;

/// An action or a term that increases a counter.
struct Increment<'a> {
    /// The rule's index in `Inspector::lines`.
    rule: usize,
    /// The data type: `gpc0`, `gpc1` or the array `gpc`.
    data: &'a str,
    /// The terms that must hold for the increment to run. Empty if there is no single such list.
    guards: &'a [Term],
}

/// Returns the data type that `expr` increases.
fn increased_data(expr: &Expr) -> Option<&'static str> {
    let mut calls = expr.converters.iter().chain([&expr.fetch]);
    calls.find_map(|call| Some(call.name.split_once("_inc_")?.1))
}

/// Returns the data type whose value or rate `expr` yields, as `sc0_get_gpc0` and `src,table_gpc0_rate` do for `gpc0`.
fn read_data(expr: &Expr) -> Option<&'static str> {
    let call = expr.converters.last().unwrap_or(&expr.fetch);
    let (_, operation) = call.name.split_once('_')?;
    let data = operation.trim_start_matches("get_").trim_end_matches("_rate");
    data.starts_with("gpc").then_some(data)
}

/// Returns whether two data types can be one counter. The array also provides the numbered types.
fn may_be_same_counter(one: &str, other: &str) -> bool {
    one == other || one == "gpc" || other == "gpc"
}

/// Returns the lowest value that matches a test such as `sc0_get_gpc0 gt 3`.
fn minimum(test: &AclTest) -> Option<i64> {
    if matcher(test) != "int" {
        return None;
    }
    let words = Vec::from_iter(test.patterns.iter().flat_map(|pattern| pattern.split(' ')));
    match words[..] {
        ["gt", limit] => limit.parse::<i64>().ok()?.checked_add(1),
        ["ge", limit] => limit.parse().ok(),
        _ => None,
    }
}

/// Returns whether `test` increases a counter and then matches whatever its value, as in `sc0_inc_gpc0 gt 0`.
fn only_counts(test: &AclTest) -> bool {
    test.expr.converters.is_empty()
        && increased_data(&test.expr).is_some()
        && minimum(test).is_some_and(|minimum| minimum <= 1)
}

fn is_same_term(one: &Term, other: &Term) -> bool {
    let is_same_test = match (&one.test, &other.test) {
        (Test::Named(one), Test::Named(other)) => one == other,
        (Test::Anonymous(one), Test::Anonymous(other)) => {
            one.expr.text == other.expr.text
                && one.matcher == other.matcher
                && one.ignore_case == other.ignore_case
                && one.patterns == other.patterns
                && one.files == other.files
        }
        _ => false,
    };
    is_same_test && one.negated == other.negated
}

/// Returns the alternatives after `if`, and none for a rule with `unless` or without a condition.
fn alternatives<'a>(line: &RuleLine<'a>) -> &'a [Vec<Term>] {
    match line.condition {
        Some(condition) if !condition.unless => condition.any_of.as_slice(),
        _ => &[],
    }
}

impl<'a> Inspector<'a> {
    pub(super) fn check_increments(&self) {
        let increments = self.increments();
        for increment in &increments {
            let line = &self.lines[increment.rule];
            if let Some(earlier) = self.intercepting_rule(increment) {
                let reason =
                    format!("{} takes these requests first, so nothing is counted here.", earlier.place);
                self.report(checks::DEAD_COUNTER, line.place, reason);
            } else if self.never_starts(increment, &increments) {
                let reason = format!(
                    "'{}' is increased only after a test that needs it above 0. Count before that test.",
                    increment.data
                );
                self.report(checks::DEAD_COUNTER, line.place, reason);
            }
        }

        for line in self.lines.iter().filter(|line| is_final(line)) {
            self.check_counting_alternative(line);
        }
        self.check_unused_acls(&increments);
    }

    fn increments(&self) -> Vec<Increment<'a>> {
        let mut all = Vec::new();
        for (rule, line) in self.lines.iter().enumerate() {
            let by_action = line.subject.strip_prefix("sc-inc-").or(line.subject.strip_prefix("sc-add-"));
            if let Some(data) = by_action.or(line.expressions.iter().copied().find_map(increased_data)) {
                let guards: &[Term] = if let [terms] = alternatives(line) { terms.as_slice() } else { &[] };
                all.push(Increment { rule, data, guards });
            }

            let Some(condition) = line.condition else { continue };
            for terms in &condition.any_of {
                for (index, term) in terms.iter().enumerate() {
                    let tests = self.rule_index.tests(line, term);
                    if let Some(data) = tests.iter().find_map(|test| increased_data(&test.expr)) {
                        all.push(Increment { rule, data, guards: &terms[..index] });
                    }
                }
            }
        }
        all
    }

    /// Finds an earlier rule that ends the ruleset whenever the guards of `increment` hold.
    fn intercepting_rule(&self, increment: &Increment<'a>) -> Option<&'a RuleLine<'a>> {
        let lines: &'a [RuleLine<'a>] = self.lines;
        let line = &lines[increment.rule];
        let is_repeated = |term: &'a Term| {
            let may_vary =
                |test: &AclTest| increased_data(&test.expr).is_some() || test.expr.fetch.name == "rand";
            increment.guards.iter().any(|guard| is_same_term(guard, term))
                && !self.rule_index.tests(line, term).iter().any(|test| may_vary(test))
        };

        // A rule that is not final may change what the terms read.
        let mut earlier = lines[..increment.rule].iter().rev().take_while(|other| {
            other.proxy.place == line.proxy.place && other.keyword == line.keyword && is_final(other)
        });
        earlier.find(|other| alternatives(other).iter().any(|terms| terms.iter().all(is_repeated)))
    }

    /// Returns whether `increment`, and every other one of its counter, waits for that counter to increase.
    fn never_starts(&self, increment: &Increment<'a>, increments: &[Increment<'a>]) -> bool {
        let mut others = increments.iter().filter(|other| may_be_same_counter(other.data, increment.data));
        !self.may_count_elsewhere() && others.all(|other| self.waits_for_own_counter(other))
    }

    fn may_count_elsewhere(&self) -> bool {
        self.has_scripts() || self.is_in_conditional_line("gpc")
    }

    fn waits_for_own_counter(&self, increment: &Increment<'a>) -> bool {
        // Operators use the runtime API to set a counter to 1, as a flag.
        let threshold = if self.subject.config.has_runtime_socket() { 2 } else { 1 };
        let needs_count = |test: &AclTest| {
            read_data(&test.expr) == Some(increment.data)
                && minimum(test).is_some_and(|minimum| minimum >= threshold)
        };

        let line = &self.lines[increment.rule];
        increment.guards.iter().filter(|term| !term.negated).any(|term| {
            let tests = self.rule_index.tests(line, term);
            !tests.is_empty() && tests.iter().all(|test| needs_count(test))
        })
    }

    /// Reports an increment that is an alternative to the test that it was meant to follow, as in `abuse || mark`.
    fn check_counting_alternative(&self, line: &RuleLine<'a>) {
        let alternatives = alternatives(line);
        for terms in alternatives {
            let [term] = terms.as_slice() else { continue };
            let tests = self.rule_index.tests(line, term);
            let has_others = alternatives.len() > 1 || tests.len() > 1;
            if !term.negated && has_others && tests.iter().any(|test| only_counts(test)) {
                self.report(
                    checks::CONSTANT_CONDITION,
                    line.place,
                    "The increment is an alternative of its own, and always matches. Write it after the test, as in \
                     'if abuse mark'.",
                );
            }
        }
    }

    /// Reports an ACL that no line uses, although nothing else increases its counter.
    fn check_unused_acls(&self, increments: &[Increment<'a>]) {
        for acl in self.proxies.iter().flat_map(|proxy| &proxy.acls) {
            let Some(data) = increased_data(&acl.test.expr) else { continue };
            if self.may_count_elsewhere()
                || increments.iter().any(|other| may_be_same_counter(other.data, data))
            {
                continue;
            }

            let definition = format!("acl {} ", acl.name);
            let lines = self.subject.source_lines.iter().filter(|line| !line.text.starts_with(&definition));
            let mut words = lines.flat_map(|line| line.text.split([' ', '!', '(', ')', ',']));
            if !words.any(|word| word == acl.name) {
                let reason = format!("No rule uses the ACL '{}', so it is never evaluated.", acl.name);
                self.report(checks::DEAD_COUNTER, &acl.test.expr.place, reason);
            }
        }
    }
}
