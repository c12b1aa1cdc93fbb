//! The search behind `lb lint`: finds requests that match each rule, and passes them to the checks. Rules are visited in
//! the order in which they run, because a request must get past the earlier rules to reach a later one.
//!
//! A *base* is a request that has entered a proxy, and is edited for each of its rules. A *witness* is a request that
//! matches the rule under examination.
//!
//! For example, the base `GET /` is edited to `GET /admin`, a witness for `deny if { path_beg /admin }`. The checks
//! then vary the witness, as by adding a header. A *trial* is any request together with its result.

use super::{Linter, Trial};
use crate::derive::edit::{Edit, edited};
use crate::derive::rule_index::RuleIndex;
use crate::derive::{plain_requests, sample_listeners};
use crate::listener::expects_proxy_header;
use crate::stand_in::is_guard;
use crate::{Request, Subject};
use haproxy_cfg_parser::model::{ActionArg, Place, Proxy};
use haproxy_cfg_parser::setting;
use lb_proxy::compile::BindSpec;
use lb_proxy::serve::trace::RuleLine;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::rc::Rc;

/// Maximum number of bases that are kept for one proxy.
const MAX_BASES: usize = 8;
/// Maximum number of edit sets that are tried on one base for one rule.
const MAX_EDITS: usize = 40;
/// Maximum number of witnesses that are examined for one rule.
const MAX_WITNESSES: usize = 6;
/// Maximum number of a proxy's rules that the first pass examines among those that differ only in their patterns.
const MAX_SIMILAR_RULES: usize = 25;

/// The state of the exploration that starts with one request to one listener.
#[derive(Default)]
struct Walk<'a> {
    /// The requests that have entered each proxy.
    bases: HashMap<&'a Place, Vec<Rc<Trial>>>,
    /// The proxies that have a base, and whose rules are still to be examined.
    queue: VecDeque<&'a Proxy>,
    /// The edits that are derived from the `allow` and `accept` rules seen so far. They may bypass a later `deny`.
    exemptions: Vec<Vec<Edit>>,
}

/// Returns whether a matching rule ends its ruleset.
pub(super) fn is_final(line: &RuleLine<'_>) -> bool {
    const ACTIONS: &[&str] =
        &["accept", "allow", "auth", "deny", "reject", "return", "silent-drop", "tarpit", "use-service"];
    match (line.keyword, line.subject) {
        // A computed backend name can be empty, in which case the next rule is tried.
        ("use_backend", _) => line.expressions.is_empty(),
        (_, "redirect") => !line.args.iter().any(|arg| matches!(arg, ActionArg::Keyed("ignore-empty", _))),
        // "-re" selects the `http-request`, `tcp-response` and similar rulesets.
        (keyword, action) => keyword.contains("-re") && ACTIONS.contains(&action),
    }
}

/// Returns the plain requests for a listener, with a client certificate if it requires one.
fn first_requests(subject: &Subject, bind: &BindSpec) -> Vec<Request> {
    let mut requests = plain_requests(subject, bind);
    if bind.options.get(setting::VERIFY) == Some("required") {
        for request in &mut requests {
            request.assume.insert("ssl_c_used".into(), "1".into());
        }
    }
    requests
}

impl<'a> Linter<'a> {
    /// Runs the checks on every rule that a request can reach, and records the rules that could not be examined.
    pub(super) fn explore(&mut self) {
        let subject = self.subject;
        // Group the rules by proxy, each with whether the first pass examines it.
        let mut rules_by_proxy: HashMap<&Place, Vec<(&RuleLine<'_>, bool)>> = HashMap::new();
        let mut counts_by_shape = HashMap::<_, usize>::new();
        for line in &self.rule_index.lines {
            let count = counts_by_shape.entry((&line.proxy.place, self.shape(line))).or_default();
            *count += 1;
            rules_by_proxy.entry(&line.proxy.place).or_default().push((line, *count <= MAX_SIMILAR_RULES));
        }

        // Keep one external listener for each combination of frontend, port and transport.
        let mut seen = HashSet::new();
        let mut binds = sample_listeners(subject);
        binds.retain(|bind| {
            let kind = (bind.options.ssl, bind.options.is_quic(), expects_proxy_header(bind));
            seen.insert((&bind.proxy, bind.listener.port, kind)) && !subject.is_internal(bind)
        });

        let mut failed_attempts = HashMap::new();
        let mut examined = HashSet::new();
        // The first pass takes only some rules of each shape, so that long lists cannot use up the work limit alone.
        for is_first_pass in [true, false] {
            for request in binds.iter().flat_map(|bind| first_requests(subject, bind)) {
                let mut walk = Walk::default();
                if let Some(trial) = self.run(request) {
                    self.add_base(&trial, &mut walk);
                }
                while let Some(proxy) = walk.queue.pop_front() {
                    for &(line, is_in_first_pass) in rules_by_proxy.get(&proxy.place).into_iter().flatten() {
                        if (is_first_pass && !is_in_first_pass) || self.is_exhausted() {
                            continue;
                        }
                        let attempts = failed_attempts.entry(line.place).or_default();
                        self.examine_rule(line, is_in_first_pass, &mut walk, attempts);
                        // The work limit may have interrupted the examination.
                        if !self.is_exhausted() {
                            examined.insert(line.place);
                        }
                    }
                }
            }
        }

        // Report the unreachable rules. Any other active rule that no request has matched counts as unexamined.
        self.check_reach(&failed_attempts);
        let reported: HashSet<Place> = self.findings.keys().map(|(place, _)| place.clone()).collect();
        for line in &self.rule_index.lines {
            let is_fully_examined = examined.contains(line.place) && self.matched.contains(line.place);
            if !is_fully_examined && !reported.contains(line.place) && !self.is_dormant(line) {
                self.unexamined.insert(line.place);
            }
        }
    }

    /// Describes a rule without its patterns and its backend. For example, all rules of the form
    /// `use_backend X if { hdr(host) Y }` have one shape.
    fn shape(&self, line: &RuleLine<'a>) -> String {
        let mut shape =
            format!("{} {}", line.keyword, if line.keyword.starts_with("use") { "" } else { line.subject });
        for term in line.condition.iter().flat_map(|condition| condition.any_of.iter().flatten()) {
            for test in self.rule_index.tests(line, term) {
                shape += &format!(
                    " {} {} {} {}",
                    term.negated,
                    test.expr.text,
                    test.matcher.unwrap_or_default(),
                    test.ignore_case
                );
            }
        }
        shape
    }

    /// Makes `trial` the first base of each proxy that it has entered and that has no base yet, and queues that proxy.
    fn add_base(&self, trial: &Rc<Trial>, walk: &mut Walk<'a>) {
        for trace in trial.result.hops().map(|hop| &hop.trace) {
            for proxy in self.subject.proxies_in(trace) {
                if let Entry::Vacant(entry) = walk.bases.entry(&proxy.place) {
                    entry.insert(vec![Rc::clone(trial)]);
                    walk.queue.push_back(proxy);
                }
            }
        }
    }

    /// Lists the sets of edits that are tried for a rule. The last set is empty, which tries the base unchanged.
    fn edits_for(&self, line: &RuleLine<'a>) -> Vec<Vec<Edit>> {
        let mut edits = self.rule_index.edits_for_rule(line, false);
        if matches!(line.keyword, "monitor" | "stats http-request") {
            // These rules run only for the section's own pages.
            edits.push(Vec::new());
            let pages = RuleIndex::edits_for_section(line.proxy);
            edits = edits
                .iter()
                .flat_map(|own| pages.iter().map(move |page| [page.as_slice(), own.as_slice()].concat()))
                .collect();
        }
        edits.truncate(MAX_EDITS);
        edits.push(Vec::new());
        edits
    }

    /// Searches for witnesses of one rule, and runs the checks on them. `failed_attempts` receives some of the requests
    /// that were meant to match the rule but did not. With `is_thorough`, the search continues after the first
    /// witness, and more checks run.
    fn examine_rule(
        &mut self,
        line: &'a RuleLine<'a>,
        is_thorough: bool,
        walk: &mut Walk<'a>,
        failed_attempts: &mut Vec<Rc<Trial>>,
    ) {
        let edits = self.edits_for(line);

        let refuses = is_guard(line.subject, line.args);
        let mut bases = walk.bases.get(&line.proxy.place).cloned().unwrap_or_default();
        let mut witnesses: Vec<Rc<Trial>> = Vec::new();
        // If the rule stops a base, the later rules need requests that get past it.
        let mut passing_bases = Vec::new();
        for base in &bases {
            let is_base_stopped =
                base.has_matched(line.place) && (refuses || is_final(line)) && line.keyword != "use_backend";
            let had_no_witness = witnesses.is_empty();
            for request in edits.iter().filter_map(|edits| edited(&base.request, edits)) {
                // A thorough search finishes the edits of the base that yields the first witness.
                let needs_more = is_base_stopped || witnesses.is_empty() || is_thorough && had_no_witness;
                if !needs_more {
                    break;
                }
                let Some(trial) = self.run(request) else { continue };
                self.add_base(&trial, walk);

                let has_matched = trial.has_matched(line.place);
                if is_base_stopped && (!has_matched || refuses && trial.result.is_admitted()) {
                    passing_bases.push(Rc::clone(&trial));
                }
                let kept = if has_matched { &mut witnesses } else { &mut *failed_attempts };
                if kept.len() < MAX_WITNESSES && !kept.iter().any(|known| Rc::ptr_eq(known, &trial)) {
                    kept.push(trial);
                }
            }
        }

        // Run the checks.
        if witnesses.is_empty() {
            self.check_unread_payload(line, failed_attempts);
        }
        self.check_witnesses(line, &witnesses, &edits, &walk.exemptions, is_thorough);
        // A map with a default backend leaves no witness for the routes after it.
        if let Some(trial) = witnesses.first().or(failed_attempts.first()) {
            self.check_challenge_route(line, trial);
        }
        for base in bases.iter().take(2) {
            self.check_proxy_source(line, base, &edits);
        }
        for trial in bases.iter().take(2).chain(witnesses.first()) {
            self.check_identity(line, trial);
            self.check_tracking(line, trial);
        }

        // Prepare for the following rules, which try the bases that get past this rule first.
        if matches!(line.subject, "allow" | "accept") && walk.exemptions.len() < MAX_EDITS {
            walk.exemptions.extend(edits.into_iter().take(MAX_WITNESSES));
        }
        passing_bases.dedup_by(|one, other| Rc::ptr_eq(one, other));
        bases.splice(..0, passing_bases.into_iter().take(MAX_BASES / 2));
        bases.truncate(MAX_BASES);
        walk.bases.insert(&line.proxy.place, bases);
    }

    /// Runs the checks that need a request that matches the rule.
    fn check_witnesses(
        &mut self,
        line: &'a RuleLine<'a>,
        witnesses: &[Rc<Trial>],
        edits: &[Vec<Edit>],
        exemptions: &[Vec<Edit>],
        is_thorough: bool,
    ) {
        let refuses = is_guard(line.subject, line.args);
        for witness in witnesses {
            if !witness.result.unknown.is_empty() {
                self.unexamined.insert(line.place);
            }
            self.check_late_data(line, witness);
            if refuses {
                self.check_guard(line, witness, &[edits, exemptions].concat());
            } else {
                self.check_routing(line, witness);
            }
            self.check_cache(line, witness);
            self.check_redirect(line, witness);
        }

        if is_thorough && let Some(witness) = witnesses.first() {
            self.check_rewrite(line, witness, edits);
            self.check_new_path(line, witness);
        }
    }
}
