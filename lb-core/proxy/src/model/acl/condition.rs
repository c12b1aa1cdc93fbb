//! Rule conditions, introduced by `if` or `unless`.
//!
//! In `if a !b || c`, the *alternatives* are `a !b` and `c`, and the *terms* are `a`, `!b` and `c`. A term is *pure* if
//! evaluating it has no side effects. If the exchange has a [`Recorder`], each evaluation is also recorded, for a live
//! trace or for a *rehearsal*: a simulated request, as in `lb explain`.

use super::judge::{Bounds, Truth};
use super::lines::Lines;
use super::predefined;
use super::test::Acl;
use crate::base::sample::Place;
use crate::model::exchange::Exchange;
use crate::model::guard::{Forms, Inputs};
use crate::model::plan::Context;
use crate::model::recorder::{AclStep, Recorder, Step};
use haproxy_cfg_parser::model;
use std::sync::Arc;

/// A compiled condition.
#[derive(Debug)]
pub struct Condition {
    /// Result of the condition when an alternative matches: true for `if`, false for `unless`.
    result_on_match: bool,
    /// Alternatives (OR), each a list of terms that must all match (AND).
    any_of: Box<[Box<[Term]>]>,
    /// `None` for the condition of an implicit rule, which is not recorded.
    place: Option<model::Place>,
}

/// An optionally negated ACL. A named ACL matches if any of its `acl` lines does.
#[derive(Clone, Debug)]
struct Term {
    negated: bool,
    /// The `acl` lines to evaluate. These are normally all of `lines`; see [`Condition::shorten_for_rehearsal`].
    any_of: Arc<[Arc<Acl>]>,
    /// All `acl` lines with this name, and their precomputed properties.
    lines: Arc<Lines>,
    /// Empty for an anonymous ACL.
    name: Box<str>,
}

impl Condition {
    /// Compiles a condition. `place` is where it is evaluated, such as in `http-response` rules. On failure,
    /// records the errors in `context` and returns `None`.
    pub fn compile(condition: &model::Condition, context: &mut Context<'_>, place: Place) -> Option<Self> {
        let mut any_of = Vec::with_capacity(condition.any_of.len());
        for terms in &condition.any_of {
            let mut all_of = Vec::with_capacity(terms.len());
            for term in terms {
                // A term such as `http_auth` adds an implicit rule that hashes the password in advance
                // (`auth::offload`). That rule is only needed if the earlier terms match.
                let first_hash_rule = context.hash_rules.pending.len();
                let term = Term::compile(term, condition, context, place)?;
                context.hash_rules.restrict(first_hash_rule, || Self::from_pure_prefix(&all_of));
                all_of.push(term);
            }
            any_of.push(all_of.into_boxed_slice());
        }

        Some(Self {
            result_on_match: !condition.unless,
            any_of: any_of.into(),
            place: Some(condition.place.clone()),
        })
    }

    /// Returns a condition that requires the `terms` up to the first one with side effects.
    fn from_pure_prefix(terms: &[Term]) -> Option<Self> {
        let terms: Box<[Term]> = terms.iter().take_while(|term| term.is_pure()).cloned().collect();
        if terms.is_empty() {
            return None;
        }
        Some(Self { result_on_match: true, any_of: Box::new([terms]), place: None })
    }

    /// Returns whether evaluating the condition has no side effects.
    pub(crate) fn is_pure(&self) -> bool {
        self.any_of.iter().flatten().all(Term::is_pure)
    }

    /// Returns a copy of the condition, unless evaluating it has side effects.
    pub(crate) fn pure_copy(&self) -> Option<Self> {
        self.is_pure().then(|| Self {
            result_on_match: self.result_on_match,
            any_of: self.any_of.clone(),
            place: None,
        })
    }

    /// Returns the line of the condition, unless it belongs to an implicit rule.
    pub(crate) fn place(&self) -> Option<&model::Place> {
        self.place.as_ref()
    }

    /// Returns whether the condition is true, so that its rule applies. No rule applies to an exchange that has a
    /// [failure](Exchange::record_failure).
    #[inline]
    pub fn holds(&self, exchange: &Exchange) -> bool {
        let holds = match &exchange.recorder {
            None => self.holds_unrecorded(exchange),
            Some(recorder) => {
                let outcome = self.evaluate_and_record(recorder, exchange, |condition, test| {
                    if condition.evaluate_with(test) { Outcome::Holds } else { Outcome::Fails }
                });
                outcome == Outcome::Holds
            }
        };
        holds && !exchange.has_failure()
    }

    pub(crate) fn holds_unrecorded(&self, exchange: &Exchange) -> bool {
        self.evaluate_with(|_, acl| acl.holds(exchange))
    }

    /// Evaluates the condition, calling `test` for each ACL line that the result depends on.
    #[inline]
    fn evaluate_with(&self, mut test: impl FnMut(&Term, &Acl) -> bool) -> bool {
        let mut holds = |term: &Term| term.any_of.iter().any(|acl| test(term, acl)) != term.negated;
        self.any_of.iter().any(|terms| terms.iter().all(&mut holds)) == self.result_on_match
    }

    /// Runs `evaluate` and adds a step to `recorder`. `evaluate` receives this condition, possibly shortened, and a
    /// function that tests and records one ACL line.
    #[cold]
    #[inline(never)]
    fn evaluate_and_record(
        &self,
        recorder: &Recorder,
        exchange: &Exchange,
        evaluate: impl FnOnce(&Self, &mut dyn FnMut(&Term, &Acl) -> bool) -> Outcome,
    ) -> Outcome {
        let mut trace = Trace::default();
        let shortened = self.shorten_for_rehearsal(recorder, exchange, &mut trace.cost);
        let outcome = evaluate(shortened.as_ref().unwrap_or(self), &mut |term, acl| {
            let step = recorder.is_detailed.then(|| acl.record(&term.name, exchange));
            let matched = step.as_ref().map_or_else(|| acl.holds(exchange), |step| step.matched);
            trace.add(matched, step);
            matched
        });
        self.record(outcome, trace, recorder);
        outcome
    }

    fn record(&self, outcome: Outcome, trace: Trace, recorder: &Recorder) {
        let Some(place) = self.place.clone() else { return };
        let Trace { acls, path, cost } = trace;
        recorder.push(Step {
            place,
            matched: outcome == Outcome::Holds,
            acls,
            path,
            cost,
            ..Step::default()
        });
    }

    /// Prepares the condition for a guard that needs `bounds`, and adds what it reads to `inputs`.
    pub(crate) fn prepare(&self, bounds: Bounds, inputs: &mut Inputs) {
        for term in self.any_of.iter().flatten() {
            inputs.reads |= term.lines.reads;
            if bounds.negated(term.negated == self.result_on_match).highest {
                term.lines.index_capitals().add_follower(&inputs.has_capitals);
            }
        }
    }

    /// Evaluates the condition in all readings of the request. With `can_wait`, a result is open if it depends on data
    /// that may still arrive. A trace shows the highest result if `bounds` requests it, and otherwise the lowest.
    pub(crate) fn judge(
        &self,
        bounds: Bounds,
        can_wait: bool,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) -> Truth {
        let is_detailed = exchange.recorder.as_ref().is_some_and(|recorder| recorder.is_detailed);
        let mut trace = Trace::default();
        let mut judge = |term: &Term| {
            let bounds = bounds.negated(term.negated == self.result_on_match);
            let mut truth = Truth::certain(false);
            for acl in term.any_of.iter() {
                let name = is_detailed.then_some(&*term.name);
                let (result, step) = acl.judge(bounds, can_wait, name, forms, exchange);
                trace.add(result.highest == Outcome::Holds, step);
                truth = truth.or(result);
                if truth.lowest == Outcome::Holds {
                    break;
                }
            }
            truth.negated(term.negated)
        };

        let mut truth = Truth::certain(false);
        for terms in &self.any_of {
            let mut alternative = Truth::HOLDS;
            for term in terms {
                alternative = alternative.and(judge(term));
                if alternative.highest != Outcome::Holds {
                    break;
                }
            }
            truth = truth.or(alternative);
            if truth.lowest == Outcome::Holds {
                break;
            }
        }

        let truth = truth.negated(!self.result_on_match);
        if let Some(recorder) = &exchange.recorder {
            self.record(if bounds.highest { truth.highest } else { truth.lowest }, trace, recorder);
        }
        truth
    }

    /// Returns a copy in which each ACL with many lines keeps only the lines that decide its result for `exchange`.
    /// That saves work when many requests are simulated. Returns `None` outside rehearsals, and if no ACL can be
    /// shortened, which `Lines::inputs` indicates.
    fn shorten_for_rehearsal(
        &self,
        recorder: &Recorder,
        exchange: &Exchange,
        cost: &mut usize,
    ) -> Option<Self> {
        if !recorder.is_rehearsal || self.any_of.iter().flatten().all(|term| term.lines.inputs.is_none()) {
            return None;
        }

        let mut any_of = self.any_of.clone();
        for term in any_of.iter_mut().flatten().take_while(|term| term.is_pure()) {
            term.any_of = term.lines.decisive_lines(recorder, exchange, cost);
        }
        Some(Self { result_on_match: self.result_on_match, any_of, place: None })
    }

    /// Returns ACLs that can rule out this condition cheaply: if none of them matches, the condition is
    /// false. For `if a b || c`, these could be `a` and `c`. Every returned ACL can be indexed. Returns
    /// `None` if there are no such ACLs.
    ///
    /// An ACL is not eligible if an earlier ACL in the same AND group has side effects. Skipping the
    /// condition would lose those effects.
    pub(super) fn required_acls(&self) -> Option<Vec<&Lines>> {
        if !self.result_on_match || self.any_of.is_empty() {
            return None;
        }

        let mut required = Vec::new();
        for terms in &self.any_of {
            let mut pure_terms = terms.iter().take_while(|term| term.is_pure());
            let indexable = pure_terms.find(|term| !term.negated && term.lines.is_indexable)?;
            required.push(&*indexable.lines);
        }
        Some(required)
    }
}

/// The ACL lines that a recorded condition has evaluated.
struct Trace {
    acls: Vec<AclStep>,
    /// A fingerprint of the path that the evaluation takes: one bit for the result of each evaluated line. The leading 1
    /// distinguishes paths of different lengths.
    path: u64,
    /// The number of lines.
    cost: usize,
}

impl Default for Trace {
    fn default() -> Self {
        Self { acls: Vec::new(), path: 1, cost: 0 }
    }
}

impl Trace {
    fn add(&mut self, matched: bool, step: Option<AclStep>) {
        self.acls.extend(step);
        self.path = self.path.rotate_left(1) ^ u64::from(matched);
        self.cost += 1;
    }
}

/// Result of evaluating a condition on possibly incomplete data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The condition is false.
    Fails,
    /// The result depends on data that has not arrived yet.
    Open,
    /// The condition is true.
    Holds,
}

impl Outcome {
    pub(super) fn negated(self, negate: bool) -> Self {
        match self {
            Self::Holds if negate => Self::Fails,
            Self::Fails if negate => Self::Holds,
            outcome => outcome,
        }
    }
}

impl Condition {
    /// Evaluates the condition like [`Self::holds`], but stays undecided if the result depends on
    /// data that may still arrive.
    pub fn test(&self, exchange: &Exchange) -> Outcome {
        match &exchange.recorder {
            None => self.evaluate_partial_with(exchange, |_, acl| acl.holds(exchange)),
            Some(recorder) => self.evaluate_and_record(recorder, exchange, |condition, test| {
                condition.evaluate_partial_with(exchange, test)
            }),
        }
    }

    /// Returns the result that a response rule's condition has before the response arrives. A condition with side effects
    /// is not evaluated, and stays open.
    pub(crate) fn test_without_response(&self, exchange: &Exchange) -> Outcome {
        let reads_response = |term: &Term| term.any_of.iter().any(|acl| acl.reads_response());
        if !self.is_pure() || self.any_of.iter().flatten().any(reads_response) {
            return Outcome::Open;
        }
        self.evaluate_partial_with(exchange, |_, acl| acl.holds(exchange))
    }

    /// Like [`Self::evaluate_with`], with the third result [`Outcome::Open`] for data that has not arrived yet.
    fn evaluate_partial_with(
        &self,
        exchange: &Exchange,
        mut test: impl FnMut(&Term, &Acl) -> bool,
    ) -> Outcome {
        let mut outcome = Outcome::Fails;
        for terms in &self.any_of {
            // A term is evaluated only once those before it have matched. One that waits for data therefore leaves the
            // alternative open, even if a later term is false, and the side effects of later terms do not happen yet.
            let mut alternative = Outcome::Holds;
            for term in terms {
                alternative = term.test(exchange, &mut test);
                if alternative != Outcome::Holds {
                    break;
                }
            }

            // Outcomes are ordered from false to true, so OR is the maximum.
            outcome = outcome.max(alternative);
            if outcome == Outcome::Holds {
                break;
            }
        }
        outcome.negated(!self.result_on_match)
    }
}

impl Term {
    fn is_pure(&self) -> bool {
        self.lines.is_pure
    }

    fn test(&self, exchange: &Exchange, test: &mut impl FnMut(&Term, &Acl) -> bool) -> Outcome {
        let mut outcome = Outcome::Fails;
        for acl in self.any_of.iter() {
            let matched = test(self, acl);
            // A sample fetch sets this flag on the exchange if more data could change its value.
            let needs_more_data = exchange.take_unsettled();
            if matched {
                outcome = Outcome::Holds;
                break;
            }
            if needs_more_data {
                outcome = Outcome::Open;
            }
        }
        outcome.negated(self.negated)
    }

    fn compile(
        term: &model::Term,
        condition: &model::Condition,
        context: &mut Context<'_>,
        place: Place,
    ) -> Option<Self> {
        let lines = match &term.test {
            model::Test::Anonymous(test) => Lines::shared(&[Arc::new(Acl::compile(test, context, place)?)]),
            model::Test::Named(name) => compile_named_acl(name, condition, context, place)?,
        };
        let name = if let model::Test::Named(name) = &term.test { name.as_str() } else { "" };
        Some(Self { name: name.into(), negated: term.negated, any_of: Arc::clone(&lines.all), lines })
    }
}

/// Compiles the current section's `acl` lines for `name`, or else the predefined ACL called `name`. `place`
/// is where the ACL is evaluated, such as in `http-response` rules. The result is cached per `name` and
/// `place`.
fn compile_named_acl(
    name: &str,
    condition: &model::Condition,
    context: &mut Context<'_>,
    place: Place,
) -> Option<Arc<Lines>> {
    if let Some(cached) = context.compiled_acls.get(&(name.to_owned(), place)) {
        context.hash_rules.request_for_acl(name);
        return Some(Lines::shared(cached));
    }

    let first_hash_rule = context.hash_rules.pending.len();
    let mut compiled = Vec::new();
    if let Some(lines) = context.acls.get(name).cloned() {
        for line in &lines {
            compiled.push(Arc::new(Acl::compile(&line.test, context, place)?));
        }
    } else if let Some(test) = predefined::acl(name, &condition.place) {
        compiled.push(Arc::new(Acl::compile(&test, context, place)?));
    } else {
        context.error(
            &condition.place,
            format!("error detected while parsing a condition : no such ACL : '{name}'."),
        );
        return None;
    }

    context.hash_rules.assign_to_acl(first_hash_rule, name);
    context.compiled_acls.insert((name.to_owned(), place), compiled.clone());
    Some(Lines::shared(&compiled))
}
