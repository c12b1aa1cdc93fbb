//! `lb lint`: finds mistakes in a configuration, without any test cases from the user.
//!
//! There are two kinds of check. For the dynamic ones, `explore` finds a request that matches each rule, and `guards`,
//! `rewrites` and `trust` vary it and run it on the real rules. The requests that show a mistake are the *proof* of the
//! finding. The static checks, in `inspect`, only read the configuration.
//!
//! A check that returns `Option<()>` returns `None` where it does not apply.

mod challenges;
mod checks;
mod explore;
mod guards;
mod inspect;
mod layout;
mod logic;
mod reach;
mod report;
mod rewrites;
mod trust;

use crate::derive::Focus;
use crate::derive::edit::Field;
use crate::derive::rule_index::RuleIndex;
use crate::explanation::Explanation;
use crate::simulate::Detail;
use crate::{Report, Request, Subject};
use checks::Check;
use haproxy_cfg_parser::model::Place;
use layout::Layout;
use lb_proxy::serve::trace::RuleLine;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

/// Limit on the work, in *steps*: one step is the cost of evaluating one ACL line. Unlike a time limit, this gives
/// repeatable results.
const MAX_STEPS: usize = 15_000_000;
/// The steps that a request costs without any rule.
const REQUEST_STEPS: usize = 700;
/// The further steps that a matching rule costs.
const MATCH_STEPS: usize = 4;

/// A request that was run, with its result. To save memory, the result's trace keeps only the rules that matched.
struct Trial {
    request: Request,
    result: Explanation,
}

impl Trial {
    fn tracked_key(&self, place: &Place) -> Option<&String> {
        self.result.hops().find_map(|hop| hop.tracked.get(place))
    }

    fn has_matched(&self, place: &Place) -> bool {
        self.result.matches().any(|step| step.place == *place)
    }
}

/// What a finding goes back to. The findings of one check that have equal causes are reported as one.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Cause {
    /// The line to change, or the header of the section that lacks a line.
    Line(Place),
    /// The lower-case name of a header that clients can forge.
    Header(String),
    /// An explanation that may apply to several lines.
    Reason(String),
}

struct Finding {
    check: &'static Check,
    cause: Cause,
    proof: Vec<Rc<Trial>>,
    /// The explanation, unless the requests are enough.
    reason: Option<String>,
    /// The later lines with the same check and cause.
    also_at: Vec<Place>,
}

impl Finding {
    fn explained(check: &'static Check, reason: String, proof: Vec<Rc<Trial>>) -> Self {
        Self { check, cause: Cause::Reason(reason.clone()), proof, reason: Some(reason), also_at: Vec::new() }
    }
}

struct Linter<'a> {
    subject: &'a Subject,
    rule_index: &'a RuleIndex<'a>,
    layout: &'a Layout<'a>,
    /// The index in `rule_index.lines` of the rule at each place.
    rules: HashMap<&'a Place, usize>,
    /// The headers from which `set-src` takes an address.
    source_headers: Vec<String>,
    /// The result of each request that was run, or `None` if it is invalid.
    trials: HashMap<Request, Option<Rc<Trial>>>,
    /// The work done so far, which `MAX_STEPS` limits.
    steps: usize,
    /// The rules that some request has matched.
    matched: HashSet<Place>,
    findings: BTreeMap<(Place, &'static str), Finding>,
    /// The rules that some check could not examine.
    unexamined: BTreeSet<&'a Place>,
}

impl<'a> Linter<'a> {
    fn is_exhausted(&self) -> bool {
        self.steps >= MAX_STEPS
    }

    /// Runs a request, or returns its cached result. Returns `None` if it is invalid, or `MAX_STEPS` is reached.
    fn run(&mut self, request: Request) -> Option<Rc<Trial>> {
        // Even a cached result has a small cost, so that a search that repeats requests also ends.
        self.steps += REQUEST_STEPS / 100;
        if self.is_exhausted() || self.trials.contains_key(&request) {
            return self.trials.get(&request)?.clone();
        }

        let Ok(mut result) = self.subject.run(&request, Detail::Matches) else {
            self.trials.insert(request, None);
            return None;
        };
        self.steps += REQUEST_STEPS + MATCH_STEPS * result.matches().count();
        self.steps += result.steps().map(|step| step.cost.max(1)).sum::<usize>();
        result.trace.steps.retain(|step| step.matched);
        result.trace.steps.shrink_to_fit();
        // An experiment disables rules or fills the cache, so its matches do not show that a rule is reachable.
        if request.experiment.is_none() {
            self.matched.extend(result.matches().map(|step| step.place.clone()));
        }

        let trial = Rc::new(Trial { request: request.clone(), result });
        self.trials.insert(request, Some(Rc::clone(&trial)));
        Some(trial)
    }

    /// Records a finding whose cause is its own line.
    fn report(&mut self, check: &'static Check, place: &'a Place, proof: &[&Rc<Trial>]) {
        self.report_with_cause(check, place, Cause::Line(place.clone()), proof);
    }

    fn report_with_cause(
        &mut self,
        check: &'static Check,
        place: &Place,
        cause: Cause,
        proof: &[&Rc<Trial>],
    ) {
        let proof = proof.iter().copied().cloned().collect();
        let finding = Finding { check, cause, proof, reason: None, also_at: Vec::new() };
        self.findings.entry((place.clone(), check.name)).or_insert(finding);
    }

    /// Records a finding that the other rules of the section share, because one change to the section fixes them all.
    fn report_for_section(&mut self, check: &'static Check, line: &RuleLine<'_>, proof: &[&Rc<Trial>]) {
        self.report_with_cause(check, line.place, Cause::Line(line.proxy.place.clone()), proof);
    }

    /// Keeps the first finding of each check and cause, and adds the places of the others to it.
    fn merge_repetitions(&mut self) {
        let mut first_places: HashMap<(&str, Cause), Place> = HashMap::new();
        for ((place, name), finding) in std::mem::take(&mut self.findings) {
            let first = first_places.entry((name, finding.cause.clone())).or_insert_with(|| place.clone());
            let kept = self.findings.entry((first.clone(), name)).or_insert(finding);
            if place != *first {
                kept.also_at.push(place);
            }
        }
    }

    /// Adds the findings of the static checks.
    fn inspect(&mut self) {
        let never_matching_checks =
            [checks::IMPOSSIBLE_CONDITION.name, checks::LATE_PAYLOAD.name, checks::LATE_BODY.name];
        let reported_as_never_matching: HashSet<Place> = self
            .findings
            .keys()
            .filter(|(_, name)| never_matching_checks.contains(name))
            .map(|(place, _)| place.clone())
            .collect();

        for found in inspect::inspect(self.subject, self.rule_index, self.layout, &reported_as_never_matching)
        {
            // The finding explains why no request matched the rule, so the rule no longer counts as unexamined.
            if !self.matched.contains(&found.place) && !self.is_exhausted() {
                self.unexamined.remove(&found.place);
            }
            let finding = Finding::explained(found.check, found.reason, Vec::new());
            self.findings.entry((found.place, found.check.name)).or_insert(finding);
        }
    }
}

/// Runs all checks. The JSON has the SARIF log as `sarif`.
///
/// # Errors
/// Fails if a comment names an unknown check.
pub fn lint(subject: &Subject) -> Result<Report, String> {
    let suppressed = suppressions(subject)?;
    let focus = Focus::default();
    let rule_index = RuleIndex::new(subject, &focus, 0);
    let sources =
        rule_index.lines.iter().filter(|line| line.subject == "set-src").flat_map(|line| &line.expressions);
    let source_headers = sources.filter_map(|expr| {
        if let Field::Header(name) = rule_index.source_field(expr)?.0 { Some(name) } else { None }
    });

    let layout = Layout::new(subject);
    let mut linter = Linter {
        subject,
        rule_index: &rule_index,
        layout: &layout,
        rules: rule_index.lines.iter().map(|line| line.place).zip(0..).collect(),
        source_headers: source_headers.collect(),
        trials: HashMap::new(),
        steps: 0,
        matched: HashSet::new(),
        findings: BTreeMap::new(),
        unexamined: BTreeSet::new(),
    };

    linter.explore();
    linter.inspect();
    let count = linter.findings.len();
    linter.findings.retain(|key, _| !suppressed.contains(key));
    let silenced = count - linter.findings.len();
    // Merge last, so that a comment silences only its own line.
    linter.merge_repetitions();
    subject.secrets.mask(linter.to_report(silenced))
}

/// Reads the comments `# lint: allow CHECK[,CHECK] [REASON]`, which apply to their own line or else to the next one.
fn suppressions(subject: &Subject) -> Result<HashSet<(Place, &'static str)>, String> {
    let mut all = HashSet::new();
    for (place, line) in &subject.written {
        let Some(names) = line.comment.trim_start_matches(['#', ' ']).strip_prefix("lint: allow") else {
            continue;
        };
        let mut target = place.clone();
        while subject.written.get(&target).is_some_and(|line| line.text.trim().is_empty()) {
            target.line += 1;
        }

        for name in names.replace(", ", ",").split_whitespace().next().unwrap_or_default().split(',') {
            if checks::RETIRED.contains(&name) {
                continue;
            }
            let check = checks::ALL.iter().find(|check| check.name == name).ok_or_else(|| {
                let known = Vec::from_iter(checks::ALL.iter().map(|check| check.name)).join(", ");
                format!("{place}: there is no check '{}'; the checks are {known}.", name.escape_debug())
            })?;
            all.insert((target.clone(), check.name));
        }
    }
    Ok(all)
}
