//! Finds rules and backends that nothing can reach.
//!
//! That the search found no matching request does not prove that there is none. A rule is therefore reported only if
//! `logic` also proves it from the patterns, as for `path_beg /api/v2` after a final rule for `path_beg /api`. The
//! request in such a finding is only an illustration.
//!
//! A *final* rule, such as `deny`, ends its ruleset. In a `RuleLine`, `keyword` is the ruleset, and `subject` is the
//! action or the name of the selected backend.

use super::explore::is_final;
use super::layout::Phase;
use super::{Cause, Linter, Trial, checks};
use crate::derive::edit::Field;
use crate::derive::{plain_requests, sample_listeners};
use haproxy_cfg_parser::model::{ActionArg, Place};
use lb_proxy::serve::trace::RuleLine;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

impl<'a> Linter<'a> {
    /// Returns whether the rule at the index `earlier` intercepts every request that the rule at `later` would match.
    fn shadows(&self, earlier: usize, later: usize) -> bool {
        let Some([first, between @ .., last]) = self.rule_index.lines.get(earlier..=later) else {
            return false;
        };
        first.proxy.place == last.proxy.place
            && is_final(first)
            && (first.keyword == last.keyword || self.skips_ruleset(earlier, last))
            && self.implies(last, first)
            && (first.condition.is_none() || between.iter().all(|rule| self.preserves_samples(rule, first)))
    }

    /// Finds a rule that `trial` has matched, and that shadows the rule at the index `later`.
    fn shadowing_rule(&self, trial: &Trial, later: usize) -> Option<Place> {
        let mut matches = trial.result.matches().filter_map(|step| self.rules.get(&step.place).copied());
        let earlier = matches.find(|earlier| self.shadows(*earlier, later))?;
        Some(self.rule_index.lines[earlier].place.clone())
    }

    /// Returns whether requests that match the final rule at the index `earlier` never reach the ruleset of `last`.
    fn skips_ruleset(&self, earlier: usize, last: &RuleLine<'a>) -> bool {
        let first = &self.rule_index.lines[earlier];
        let mut ruleset = self.rule_index.lines[..=earlier]
            .iter()
            .rev()
            .take_while(|rule| rule.keyword == first.keyword && rule.proxy.place == first.proxy.place);
        let is_for_requests = [first, last]
            .iter()
            .all(|rule| Phase::from_rule(rule).is_some_and(|phase| phase < Phase::Response));

        // A frontend that only redirects to HTTPS often repeats the HTTPS frontend's `default_backend`. That line is
        // unreachable, but not worth a finding.
        let is_harmless_default = last.keyword == "default_backend"
            && (first.subject == last.subject
                || self.layout.is_in_defaults_section(last.place)
                || self
                    .subject
                    .backend(last.subject)
                    .is_none_or(|backend| self.layout.frontends(backend).len() > 1));
        is_for_requests
            && !is_harmless_default
            && !ruleset.any(|rule| matches!(rule.subject, "allow" | "accept"))
    }

    /// Returns whether `rule` certainly changes nothing that the condition of `reader` tests.
    fn preserves_samples(&self, rule: &RuleLine<'a>, reader: &RuleLine<'a>) -> bool {
        if is_final(rule)
            || Phase::from_rule(rule) != Phase::from_rule(reader)
                && Phase::from_rule(rule) == Some(Phase::Response)
        {
            return true;
        }
        let is_host =
            matches!(rule.args.first(), Some(ActionArg::Str(name)) if name.eq_ignore_ascii_case(b"host"));
        let is_addition =
            matches!(rule.subject, "add-header" | "set-header" | "set-var" | "capture" | "track-sc");
        let reads_additions = self.reads(reader, |expr| {
            expr.fetch.name != "ssl_fc"
                && !matches!(
                    Field::from_fetch(&expr.fetch),
                    Some(Field::Path | Field::Host | Field::Source | Field::Method)
                )
        });
        is_addition && !is_host && !reads_additions
    }

    /// Reports constant, impossible and shadowed rules. `attempts` has the requests that were meant to match each rule.
    pub(super) fn check_reach(&mut self, attempts: &HashMap<&Place, Vec<Rc<Trial>>>) {
        for (index, line) in self.rule_index.lines.iter().enumerate() {
            if self.is_tautology(line) {
                self.report(checks::CONSTANT_CONDITION, line.place, &[]);
            }
            let Some(attempts) = attempts.get(line.place) else { continue };
            if self.matched.contains(line.place) {
                continue;
            }

            // The route tests `ssl_fc` for a value that none of the frontend's listeners can produce.
            let is_dead_route = line.keyword == "use_backend"
                && self.is_dormant(line)
                && self.reads(line, |expr| expr.fetch.name == "ssl_fc");
            if (is_dead_route || self.is_impossible(line))
                && let Some(trial) = attempts.first()
            {
                self.report(checks::IMPOSSIBLE_CONDITION, line.place, &[trial]);
            } else if let Some((trial, earlier)) =
                attempts.iter().find_map(|trial| Some((trial, self.shadowing_rule(trial, index)?)))
            {
                self.report_with_cause(checks::SHADOWED_RULE, line.place, Cause::Line(earlier), &[trial]);
            }
        }
        self.check_backends();
    }

    /// Reports the backends that no other line names, active or not. Returns `None` if that cannot be determined.
    fn check_backends(&mut self) -> Option<()> {
        let subject = self.subject;
        let has_computed_backend = self
            .rule_index
            .lines
            .iter()
            .any(|line| line.keyword == "use_backend" && line.subject.contains('%'));
        let has_unknown_names = subject.source_lines.iter().map(|line| &line.text).any(|text| {
            // The converter `nbsrv` takes a backend's name from its input.
            text.contains(",nbsrv")
                || text.starts_with("filter spoe")
                || text.contains("_backend") && text.contains('$')
        });
        if has_computed_backend || has_unknown_names || !subject.config.modules.lua.is_empty() {
            return None;
        }

        let example =
            self.run(plain_requests(subject, sample_listeners(subject).first()?).into_iter().next()?)?;
        let source_lines =
            subject.source_lines.iter().map(|line| &line.text).filter(|text| !text.starts_with("backend "));
        let named: HashSet<&str> = source_lines
            .flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && !"-_.:".contains(c)))
            .collect();
        for proxy in &subject.config.proxies {
            if !proxy.kind.is_frontend()
                && !proxy.disabled
                && !proxy.servers.is_empty()
                && !named.contains(proxy.name.as_str())
            {
                self.report(checks::UNUSED_BACKEND, &proxy.place, &[&example]);
            }
        }
        Some(())
    }
}
