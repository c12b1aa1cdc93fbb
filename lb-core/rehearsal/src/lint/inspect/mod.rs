//! The static checks of `lb lint`, which read the configuration and run no requests.
//!
//! The other checks prove a finding with example requests. These explain it with a sentence instead. This file collects
//! every use of a sample expression, and the submodules each examine one topic:
//!
//! - `access`: access rules without effect, and administration without a login.
//! - `counters`: stick tables and the rules that use them.
//! - `http_check`: HTTP health checks that cannot pass.
//! - `increments`: general purpose counters that are not increased when they are meant to be.
//! - `patterns`: ACL patterns and map keys that cannot match.
//! - `protocols`: TLS, PROXY protocol and mode at both ends of a connection.
//! - `rules`: rules that never run, or whose work is undone.
//! - `samples`: fetches that have no value where they are evaluated.
//! - `scheme`: cleartext requests that are announced to the server as HTTPS.
//! - `sections` and `settings`: lines that are overridden, unused or lack a prerequisite.
//! - `values`: malformed results of rewrites, redirects and header rules.
//! - `words`: misleading arguments, such as a timeout without a unit.

mod access;
mod counters;
mod http_check;
mod increments;
mod patterns;
mod protocols;
mod rules;
mod samples;
mod scheme;
mod sections;
mod settings;
mod values;
mod words;

use super::checks::Check;
use super::layout::{Layout, Phase, starts_with};
use crate::Subject;
use crate::derive::rule_index::RuleIndex;
use crate::stand_in::is_guard;
use haproxy_cfg_parser::model::{AclTest, Class, Expr, FormatPart, Place, Proxy};
use lb_proxy::serve::trace::RuleLine;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashSet;

pub(super) struct StaticFinding {
    pub(super) check: &'static Check,
    pub(super) place: Place,
    pub(super) reason: String,
}

/// One use of a sample expression.
#[derive(Clone, Copy)]
struct ExprUse<'a> {
    expr: &'a Expr,
    /// The ACL line, if the expression is in a condition.
    test: Option<&'a AclTest>,
    /// Whether the expression is in a negated term beside others, like `trusted` in `deny if admin !trusted`.
    is_exemption: bool,
    /// Whether a match leads straight to the rule's refusal, like `admin` in `deny if admin !trusted`.
    is_refusing: bool,
    proxy: &'a Proxy,
    /// The line that evaluates the expression. For a named ACL, that is the rule.
    place: &'a Place,
    /// When the expression is evaluated, if that is known.
    phase: Option<Phase>,
    /// The rule's index in [`RuleIndex::lines`]. `None` in a setting such as `log-format`.
    rule: Option<usize>,
}

struct Inspector<'a> {
    /// The configuration under test.
    subject: &'a Subject,
    rule_index: &'a RuleIndex<'a>,
    /// All rules, grouped by proxy and ruleset.
    lines: &'a [RuleLine<'a>],
    /// The section of each line, and the routes between frontends and backends.
    layout: &'a Layout<'a>,
    proxies: Vec<&'a Proxy>,
    usages: Vec<ExprUse<'a>>,
    findings: RefCell<Vec<StaticFinding>>,
}

/// Runs the checks. The expressions of the `dead` rules, which already have a finding, are not examined.
pub(super) fn inspect<'a>(
    subject: &'a Subject,
    rule_index: &'a RuleIndex<'a>,
    layout: &'a Layout<'a>,
    dead: &HashSet<Place>,
) -> Vec<StaticFinding> {
    let proxies = Vec::from_iter(subject.config.proxies.iter().filter(|proxy| !proxy.disabled));
    let mut usages = rule_usages(rule_index);
    usages.extend(proxies.iter().copied().flat_map(setting_usages));
    usages.retain(|usage| !layout.is_in_defaults_section(usage.place) && !dead.contains(usage.place));

    let inspector = Inspector {
        subject,
        rule_index,
        lines: &rule_index.lines,
        layout,
        proxies,
        usages,
        findings: RefCell::default(),
    };
    inspector.check_patterns();
    inspector.check_challenge_paths();
    inspector.check_map_keys();
    inspector.check_samples();
    inspector.check_counters();
    inspector.check_increments();
    inspector.check_values();
    inspector.check_announced_scheme();
    inspector.check_misread_arguments();
    inspector.check_access();
    inspector.check_rules();
    inspector.check_settings();
    inspector.check_sections();
    inspector.check_protocols();
    inspector.findings.into_inner()
}

fn rule_usages<'a>(rule_index: &'a RuleIndex<'a>) -> Vec<ExprUse<'a>> {
    let mut all = Vec::new();
    for (index, line) in rule_index.lines.iter().enumerate() {
        let phase = Phase::from_rule(line);
        let usage = |expr: &'a Expr, test: Option<&'a AclTest>| ExprUse {
            expr,
            test,
            proxy: line.proxy,
            is_exemption: false,
            is_refusing: false,
            place: line.place,
            phase,
            rule: Some(index),
        };
        all.extend(line.expressions.iter().map(|&expr| usage(expr, None)));

        let Some(condition) = line.condition else { continue };
        let has_other_terms = !condition.unless && condition.any_of.iter().all(|terms| terms.len() > 1);
        for term in condition.any_of.iter().flatten() {
            for test in rule_index.tests(line, term) {
                // Skip predefined ACLs such as `METH_GET`, which the user has not written. Only those are `Cow::Owned`.
                if let Cow::Borrowed(test) = test {
                    all.push(ExprUse {
                        is_exemption: term.negated && has_other_terms,
                        is_refusing: term.negated == condition.unless && is_guard(line.subject, line.args),
                        ..usage(&test.expr, Some(test))
                    });
                }
            }
        }
    }
    all
}

fn setting_usages(proxy: &Proxy) -> Vec<ExprUse<'_>> {
    let mut found: Vec<(&Expr, Option<Phase>)> = Vec::new();
    found.extend(proxy.stick.iter().map(|rule| (&rule.key, None)));

    let names = proxy.servers.iter().filter_map(|server| server.sni.as_deref());
    let hashed = proxy.balance.iter().filter_map(|balance| balance.expr.as_ref());
    found.extend(names.chain(hashed).map(|expr| (expr, Some(Phase::ServerSelection))));

    for part in proxy.log_format.iter().flat_map(|(format, _)| &format.parts) {
        if let FormatPart::Expr { expr, .. } = part {
            found.push((expr, Some(Phase::Log)));
        }
    }
    found
        .into_iter()
        .map(|(expr, phase)| ExprUse {
            expr,
            test: None,
            is_exemption: false,
            is_refusing: false,
            proxy,
            place: &expr.place,
            phase,
            rule: None,
        })
        .collect()
}

impl Inspector<'_> {
    /// Records a finding, unless its section depends on a missing file or variable and so may be correct in production.
    fn report(&self, check: &'static Check, place: &Place, reason: impl Into<String>) {
        if !self.layout.is_uncertain(place) {
            self.findings.borrow_mut().push(StaticFinding {
                check,
                place: place.clone(),
                reason: reason.into(),
            });
        }
    }

    /// Returns whether an action, fetch or converter with `name` in its name is used, even in an inactive `.if` branch.
    fn may_call(&self, name: &str) -> bool {
        let call = self.subject.config.uses.first(|word| {
            matches!(word.class, Class::Action | Class::Fetch | Class::Converter) && word.name.contains(name)
        });
        call.is_some() || self.is_in_conditional_line(name)
    }

    /// Returns whether a line starts with `keyword`, even in an inactive `.if` branch.
    fn may_have_line(&self, keyword: &str) -> bool {
        self.subject.statements.iter().any(|line| starts_with(line, keyword))
            || self.is_in_conditional_line(keyword)
    }

    /// Searches the lines that depend on the environment. They may be inactive here, and then have no parsed form.
    fn is_in_conditional_line(&self, text: &str) -> bool {
        self.subject.source_lines.iter().any(|line| line.is_conditional && line.text.contains(text))
    }

    fn has_scripts(&self) -> bool {
        self.subject.has_opaque_filters || !self.subject.config.modules.lua.is_empty()
    }

    /// Returns whether the rule at `index` can have run, for the same request, by the time of `usage`.
    fn may_precede(&self, index: usize, usage: &ExprUse<'_>) -> bool {
        let line = &self.lines[index];
        if !self.layout.share_traffic(line.proxy, usage.proxy) {
            // No known route connects the two proxies. But if no frontend here leads to the backend, the configuration
            // may be incomplete, so assume that any frontend can.
            return line.proxy.kind.is_frontend() && self.layout.frontends(usage.proxy).is_empty();
        }

        let Some(rule_phase) = Phase::from_rule(line) else { return true };
        let Some(usage_phase) = usage.phase else { return true };
        if line.proxy.place == usage.proxy.place {
            // A setting, which has no rule index, is evaluated after all rules of its phase.
            (rule_phase, index) <= (usage_phase, usage.rule.unwrap_or(usize::MAX))
        } else {
            // A frontend's request rules precede all of its backend's, even if that is a `listen` with frontend phases.
            rule_phase <= usage_phase || line.proxy.kind.is_frontend() && rule_phase < Phase::Response
        }
    }
}
