//! Evaluates a condition in all readings of a request, for its [guard](crate::model::guard).
//!
//! A test *may* match if it does so in any reading, and *must* match if it does so as sent and without `;` parameters.
//! A refusal takes the first result and an exemption the second, so a negation swaps them. A test of something unknown, such as
//! a path with a `..` segment, may match and need not.

use super::Outcome;
use super::test::{Acl, Patterns};
use crate::base::access::Reads;
use crate::base::pattern::{AclView, Capitals, Flag, MatchError, Pattern};
use crate::base::sample::Sample;
use crate::model::exchange::Exchange;
use crate::model::guard::{Forms, Reading};
use crate::model::recorder::{AclStep, sample_text};
use std::sync::Arc;

/// The results of a condition that its rule needs, besides that of the sent form.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(super) highest: bool,
    pub(super) lowest: bool,
}

impl Bounds {
    pub(crate) const NONE: Self = Self { highest: false, lowest: false };
    pub(crate) const HIGHEST: Self = Self { highest: true, lowest: false };
    pub(crate) const LOWEST: Self = Self { highest: false, lowest: true };
    pub(crate) const BOTH: Self = Self { highest: true, lowest: true };

    pub(super) fn negated(self, negate: bool) -> Self {
        if negate { Self { highest: self.lowest, lowest: self.highest } } else { self }
    }
}

/// The results of a condition. A bound that was not requested equals `sent`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Truth {
    pub(crate) sent: Outcome,
    /// Whether the condition may hold.
    pub(crate) highest: Outcome,
    /// Whether the condition must hold.
    pub(crate) lowest: Outcome,
}

impl Truth {
    pub(crate) const HOLDS: Self = Self::certain(true);

    pub(crate) const fn certain(holds: bool) -> Self {
        let outcome = if holds { Outcome::Holds } else { Outcome::Fails };
        Self { sent: outcome, highest: outcome, lowest: outcome }
    }

    pub(super) fn and(self, other: Self) -> Self {
        self.combine(other, Outcome::min)
    }

    pub(super) fn or(self, other: Self) -> Self {
        self.combine(other, Outcome::max)
    }

    fn combine(self, other: Self, pick: impl Fn(Outcome, Outcome) -> Outcome) -> Self {
        Self {
            sent: pick(self.sent, other.sent),
            highest: pick(self.highest, other.highest),
            lowest: pick(self.lowest, other.lowest),
        }
    }

    pub(super) fn negated(self, negate: bool) -> Self {
        if !negate {
            return self;
        }
        Self {
            sent: self.sent.negated(true),
            highest: self.lowest.negated(true),
            lowest: self.highest.negated(true),
        }
    }
}

impl Acl {
    /// Indexes the patterns and map keys with capitals that a path or host is compared with. Sets `flag` once there are any.
    pub(super) fn index_capitals(&self, flag: &Arc<Flag>) {
        let index = || {
            let (Patterns::Listed(view) | Patterns::MixedCase(view, _)) = &self.patterns else { return None };
            Capitals::new(view.references(), view.case_sensitive_matcher()?, false)
        };
        if self.reads.has(Reads::TEXT)
            && let Some(capitals) = self.capitals.get_or_init(index)
        {
            capitals.is_needed.add_follower(flag);
        }
        for map in &self.text_maps {
            map.index_capitals(flag);
        }
    }

    pub(super) fn has_capitals(&self) -> bool {
        self.capitals().is_some_and(|capitals| !capitals.is_empty())
    }

    fn capitals(&self) -> Option<&Capitals> {
        self.capitals.get()?.as_deref()
    }

    /// Evaluates the ACL. With its `name`, also returns its step for a trace.
    pub(super) fn judge(
        &self,
        bounds: Bounds,
        can_wait: bool,
        name: Option<&str>,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) -> (Truth, Option<AclStep>) {
        let mut recorded = None;
        let mut evaluate = |exchange: &mut Exchange| match name {
            Some(name) => recorded.insert(self.record(name, exchange)).matched,
            None => self.holds(exchange),
        };
        let is_match = if self.is_path { evaluate(exchange) } else { exchange.with_sent_values(evaluate) };
        forms.has_matched_path |= is_match && self.reads.has(Reads::PATH | Reads::STORED_PATH);
        let mut truth = Truth::certain(is_match);
        if can_wait && exchange.take_unsettled() && !is_match {
            truth = Truth { sent: Outcome::Open, highest: Outcome::Open, lowest: Outcome::Open };
        }

        let unknown = forms.unknown(self.reads, exchange);
        if unknown != Reads::NOTHING {
            forms.read_unknown |= unknown;
            return (Truth { highest: Outcome::Holds, lowest: Outcome::Fails, ..truth }, recorded);
        }

        // The nested conditions of an `acl` fetch have been recorded once.
        let recorder = exchange.recorder.take();
        let deciding = match (is_match, bounds) {
            _ if !self.reads.has(Reads::SPELLED | Reads::VARIABLE) => None,
            (false, Bounds { highest: true, .. }) => self.find_match(forms, exchange),
            (true, Bounds { lowest: true, .. }) => self.find_mismatch(forms, exchange),
            _ => None,
        };
        if let Some(recorder) =
            recorder.as_ref().filter(|recorder| recorder.is_rehearsal && deciding.is_some())
        {
            recorder.lock().normal_form.clone_from(&deciding);
        }
        exchange.recorder = recorder;
        if can_wait {
            exchange.take_unsettled();
        }
        if deciding.is_some() {
            truth = Truth { highest: Outcome::Holds, lowest: truth.lowest.min(Outcome::Fails), ..truth };
        }

        if let Some(step) = &mut recorded {
            step.matched ^= deciding.is_some();
            step.normal_form = deciding;
        }
        (truth, recorded)
    }

    /// Returns the value of a reading that matches, although the sent form does not.
    fn find_match(&self, forms: &mut Forms, exchange: &mut Exchange) -> Option<String> {
        let mut readings = forms.readings(self.reads, exchange);
        let ignores_case = self.has_capitals() || self.text_maps.iter().any(|map| map.has_capitals());
        // The sent spelling has so far been compared only with case.
        if ignores_case && !readings.contains(&Reading::Spelled) && !self.has_side_effects() {
            readings.push(Reading::Spelled);
        }
        for reading in readings {
            let found = match &self.patterns {
                Patterns::Listed(view) if self.is_path && self.is_redundant(reading, view) => None,
                Patterns::Listed(_) if self.is_path => self.value_if_matching(
                    &Sample::str(forms.path(reading, &exchange.request)),
                    reading,
                    exchange,
                ),
                _ => forms
                    .read(reading, self.reads, exchange, |exchange| self.matching_value(reading, exchange)),
            };
            if found.is_some() {
                return found;
            }
        }
        self.find_doubt(true, exchange)
    }

    /// Returns whether the patterns of `view` match the path in `reading` only if they also match it in another one.
    fn is_redundant(&self, reading: Reading, view: &AclView) -> bool {
        let ignores_case = || view.case_sensitive_matcher().is_none() || self.capitals().is_some();
        match reading {
            // `Canonical` is the same text in lower case.
            Reading::Trimmed => {
                matches!(view.method(), "str" | "beg" | "end" | "sub" | "dir") && ignores_case()
            }
            // `Lower` starts with this text.
            Reading::Canonical => matches!(view.method(), "beg" | "sub"),
            Reading::Bare | Reading::Spelled | Reading::Lower | Reading::Referenced => false,
        }
    }

    /// Returns the value of a reading that an exemption must also match, and that does not.
    fn find_mismatch(&self, forms: &mut Forms, exchange: &mut Exchange) -> Option<String> {
        let readings = forms.readings(self.reads, exchange);
        let counts = self.reads.has(Reads::COUNTER) && !readings.is_empty();
        for (reading, applies) in
            [(Reading::Bare, readings.contains(&Reading::Bare)), (Reading::Canonical, counts)]
        {
            if applies
                && let Some(value) =
                    forms.read(reading, self.reads, exchange, |exchange| self.value_if(false, exchange))
            {
                return Some(value);
            }
        }
        self.find_doubt(false, exchange)
    }

    fn find_doubt(&self, result: bool, exchange: &mut Exchange) -> Option<String> {
        if !self.reads.has(Reads::VARIABLE) {
            return None;
        }
        let mut doubts = exchange.doubts().into_iter();
        doubts.find_map(|doubt| exchange.with_doubt(doubt, |exchange| self.value_if(result, exchange)))
    }

    /// Returns the last tested value if the ACL has this `result`.
    fn value_if(&self, result: bool, exchange: &Exchange) -> Option<String> {
        let mut value = String::new();
        let is_match = self.evaluate(exchange, &mut |sample| value = sample_text(sample));
        (is_match == result).then_some(value)
    }

    /// Returns the value that matches in `reading`, in which the exchange is.
    fn matching_value(&self, reading: Reading, exchange: &Exchange) -> Option<String> {
        if !self.reads.has(Reads::TEXT) || matches!(self.patterns, Patterns::Fixed { .. }) {
            return self.value_if(true, exchange);
        }
        let mut value = None;
        self.for_each_sample(exchange, &mut |sample| {
            value = value.take().or_else(|| self.value_if_matching(&sample, reading, exchange));
        });
        value
    }

    /// Returns the text of `sample`, which is a path or host in `reading`, if a pattern matches it.
    fn value_if_matching(
        &self,
        sample: &Sample<'_>,
        reading: Reading,
        exchange: &Exchange,
    ) -> Option<String> {
        let matches = |view: &AclView| {
            let result =
                view.patterns().matches_with(sample, |regex, text| regex_matches(regex, text, reading));
            result.unwrap_or_else(|error| {
                exchange.record_failure(Some(&self.place), error);
                false
            })
        };
        let is_match = match &self.patterns {
            Patterns::Listed(view) => matches(view),
            Patterns::MixedCase(first, second) => matches(first) || matches(second),
            Patterns::Fixed { .. } => false,
        };
        (is_match || self.capitals().is_some_and(|capitals| capitals.find(sample).is_some()))
            .then(|| sample_text(sample))
    }
}

/// A negative lookaround is an exemption, as in `^/(?!App/)`. Losing a path's case or final slash must not undo it.
fn regex_matches(regex: &Pattern, text: &[u8], reading: Reading) -> Result<bool, MatchError> {
    if !regex.is_match(text)? {
        return Ok(false);
    }
    match reading {
        _ if !regex.has_negative_lookaround() => Ok(true),
        Reading::Bare | Reading::Spelled => Ok(true),
        Reading::Lower | Reading::Referenced => regex.without_case().is_match(text),
        Reading::Canonical | Reading::Trimmed => Ok(false),
    }
}
