//! Makes a rule close what it was written to close, however a request is spelled.
//!
//! A *guard* is a rule that has an [`Effect`] on access and tests something that a server can read differently. It
//! judges a request by its worst [`Reading`], and changes no byte of it. A *plain* request has only one reading, and
//! takes the same way through a guard as through any other rule.

mod forms;
mod route;

pub(crate) use forms::{Forms, Reading};
pub(crate) use route::Detour;
pub use route::RouteGuard;

use crate::base::access::{self, Reads, value_expressions};
use crate::base::http::error_reason::ErrorReason;
use crate::base::pattern::{Flag, MapView};
use crate::model::acl::{Bounds, Condition, Outcome, Truth};
use crate::model::exchange::Exchange;
use crate::model::log::LEVEL_NOTICE;
use crate::model::plan::Context;
use crate::model::rule::action::{Action, Tracking};
use crate::model::rule::{Kind, Reply, Verdict, error_reply};
use crate::model::sample::VarKey;
use forms::Spelling;
use haproxy_cfg_parser::model::{self, Place};
use std::sync::Arc;

/// The compiled form of [`access::Effect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Refuses,
    Exempts,
    Counts,
    Sets(VarKey),
    /// The rule is implicit, and prepares what a guard needs.
    Prepares,
}

/// What a condition or a list of routes reads.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    pub(crate) reads: Reads,
    /// Set if a refusing ACL or a map has a pattern with capitals, which even a plain request must match without case.
    pub(crate) has_capitals: Arc<Flag>,
}

impl Inputs {
    #[inline]
    fn is_plain(&self, forms: &mut Forms, exchange: &Exchange) -> bool {
        forms.is_plain(self.reads, exchange) && !self.has_capitals.is_set()
    }

    fn add_maps(&self, maps: &[Arc<MapView>]) {
        for map in maps {
            map.index_capitals(&self.has_capitals);
        }
    }
}

#[derive(Debug)]
pub(crate) struct Guard {
    effect: Effect,
    /// The inputs of the condition and the value.
    inputs: Inputs,
    /// What the value of a variable, or the key of a counter, reads.
    value: Reads,
    kind: Kind,
    place: Place,
}

/// The result of a rule.
pub(crate) enum Step {
    Skipped,
    /// The condition depends on data that has not arrived yet.
    Open,
    Ran(Verdict),
}

impl Guard {
    /// Returns `None` if `rule` reads nothing that has another reading. `condition` is its compiled condition, and
    /// `text_maps` are the maps in which its action looks up a path or host.
    pub(crate) fn new(
        effect: access::Effect<'_>,
        rule: &model::Rule,
        condition: Option<&Condition>,
        text_maps: &[Arc<MapView>],
        kind: Kind,
        context: &Context<'_>,
    ) -> Option<Box<Self>> {
        let effect = match effect {
            access::Effect::Refuses => Effect::Refuses,
            access::Effect::Exempts => Effect::Exempts,
            access::Effect::Counts => Effect::Counts,
            access::Effect::Sets(name) => Effect::Sets(VarKey::new(name)),
        };

        let mut value = Reads::NOTHING;
        if effect != Effect::Refuses {
            for expr in value_expressions(rule) {
                value |= context.reads(expr, kind.is_response());
            }
        }
        let mut inputs = Inputs { reads: value, ..Inputs::default() };
        if value.has(Reads::CHECKED) {
            inputs.add_maps(text_maps);
        }
        if let Some(condition) = condition {
            condition.prepare(effect.bounds(), &mut inputs);
        }
        // Writing a constant must still discard the variable's other values.
        if matches!(effect, Effect::Sets(_)) {
            inputs.reads |= Reads::VARIABLE;
        }
        let place = rule.place.clone();
        inputs.reads.has(Reads::CHECKED).then(|| Box::new(Self { effect, inputs, value, kind, place }))
    }

    /// Returns the guard of an implicit rule that must run whenever this one may need it.
    pub(crate) fn preparing(&self, condition: &Condition) -> Box<Self> {
        let mut inputs = Inputs::default();
        condition.prepare(Bounds::HIGHEST, &mut inputs);
        let place = self.place.clone();
        Box::new(Self { effect: Effect::Prepares, inputs, value: Reads::NOTHING, kind: self.kind, place })
    }

    pub(crate) fn reads(&self) -> Reads {
        self.inputs.reads
    }

    /// Returns whether the rule can run like any other.
    #[inline]
    pub(crate) fn is_plain(&self, forms: &mut Forms, exchange: &Exchange) -> bool {
        self.inputs.is_plain(forms, exchange)
    }

    /// Runs the rule for a request that is not plain. `run` runs `action`, and reports that to a recorder.
    #[cold]
    pub(crate) fn run(
        &self,
        condition: Option<&Condition>,
        can_wait: bool,
        action: &dyn Action,
        run: &dyn Fn(&mut Exchange) -> Verdict,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) -> Step {
        let bounds = self.effect.bounds();
        let truth =
            condition.map_or(Truth::HOLDS, |condition| condition.judge(bounds, can_wait, forms, exchange));

        // Something unknown matters only if the rule's result depends on it.
        let mut unknown = std::mem::take(&mut forms.read_unknown);
        if truth.highest == truth.lowest {
            unknown = Reads::NOTHING;
        }
        if truth.highest == Outcome::Holds {
            unknown |= forms.unknown(self.value, exchange);
        }
        match self.effect {
            _ if unknown == Reads::NOTHING => {}
            Effect::Sets(_) => exchange.store_unknown(unknown),
            Effect::Prepares => {}
            _ if exchange.has_no_request() => {
                exchange.refuse_unknown(unknown, self.kind, &self.place);
                return Step::Ran(Verdict::Reject);
            }
            _ => return Step::Ran(Verdict::Reply(exchange.refuse_unknown(unknown, self.kind, &self.place))),
        }

        let outcome = if self.effect == Effect::Exempts { truth.lowest } else { truth.highest };
        match outcome {
            _ if exchange.has_failure() => return Step::Skipped,
            Outcome::Open => return Step::Open,
            Outcome::Fails if truth.sent == Outcome::Holds => {
                self.report("does not exempt its normal form", "did not exempt", exchange);
                return Step::Skipped;
            }
            Outcome::Fails => return Step::Skipped,
            Outcome::Holds => {}
        }

        Step::Ran(match self.effect {
            Effect::Sets(key) => self.set_variable(key, truth, action, run, forms, exchange),
            Effect::Counts => match action.tracking() {
                Some(tracking) => self.track(tracking, truth, run, forms, exchange),
                None => run(exchange),
            },
            Effect::Refuses if truth.sent != Outcome::Holds => {
                let verdict = run(exchange);
                if !matches!(verdict, Verdict::Continue | Verdict::Wait(_)) {
                    exchange.error_reason = Some(ErrorReason::NormalForm);
                    self.report("matches its normal form", "refused", exchange);
                }
                verdict
            }
            Effect::Refuses | Effect::Exempts | Effect::Prepares => run(exchange),
        })
    }

    /// Runs a `track-sc` rule, whose key is the normal form.
    fn track(
        &self,
        tracking: &Tracking,
        truth: Truth,
        run: &dyn Fn(&mut Exchange) -> Verdict,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) -> Verdict {
        if !tracking.is_available(exchange) {
            return run(exchange);
        }
        let sent = exchange.with_sent_values(|exchange| tracking.key(exchange));
        // Requests create no entry for another spelling, so an existing one is an operator's, such as a ban.
        let normal = match &sent {
            Some(sent) if tracking.table.find(sent).is_some() => None,
            _ => forms.read(Reading::Canonical, self.value, exchange, |exchange| tracking.key(exchange)),
        };

        let verdict = match normal {
            Some(normal) if sent.as_ref() != Some(&normal) => {
                if let Some(sent) = sent {
                    exchange.set_counter_key(&tracking.table, sent, normal);
                }
                forms.read(Reading::Canonical, self.value, exchange, run)
            }
            _ => run(exchange),
        };
        // The request must not escape the later rule that its sent form reaches.
        if truth.sent != Outcome::Holds {
            exchange.tracked.make_provisional(tracking.counter);
        }
        verdict
    }

    /// Runs a `set-var` or `unset-var` rule in every reading, and keeps the results that differ as alternatives.
    fn set_variable(
        &self,
        key: VarKey,
        truth: Truth,
        action: &dyn Action,
        run: &dyn Fn(&mut Exchange) -> Verdict,
        forms: &mut Forms,
        exchange: &mut Exchange,
    ) -> Verdict {
        let result_of = |run: &dyn Fn(&mut Exchange) -> Verdict, exchange: &mut Exchange| {
            let before = exchange.stored_value(key);
            run(exchange);
            exchange.replace_value(key, before)
        };
        let result = |exchange: &mut Exchange| result_of(&|exchange| action.run(exchange), exchange);
        let assigned = exchange.with_sent_values(|exchange| result_of(run, exchange));

        let mut values: Vec<(Reading, _)> = Vec::new();
        for reading in Reading::ALL {
            let spelling = forms.spelling(reading, self.value);
            // The sent spelling finds other keys in a map if case is ignored.
            let is_sent = spelling == Spelling::SENT
                && (reading == Reading::Bare || !self.inputs.has_capitals.is_set());
            let is_like =
                |other| !exchange.has_values_for(other) && forms.spelling(other, self.value) == spelling;
            let known = match values.iter().skip(1).find(|(other, _)| is_like(*other)) {
                _ if exchange.has_values_for(reading) => None,
                _ if is_sent => Some(assigned.clone()),
                earlier => earlier.map(|(_, value)| Option::clone(value)),
            };
            values
                .push((reading, known.unwrap_or_else(|| forms.read(reading, self.value, exchange, result))));
        }

        let is_certain = truth.lowest == Outcome::Holds;
        let mut doubts = vec![assigned.clone()];
        for doubt in exchange.doubts() {
            if doubt.0 == key && !is_certain {
                doubts.push(doubt.1.clone());
            }
            if doubt.0 == key || self.value.has(Reads::VARIABLE) {
                doubts.push(exchange.with_doubt(doubt, result));
            }
        }
        if !is_certain {
            doubts.push(exchange.stored_value(key));
            doubts.extend(exchange.alternative_values(key));
        }

        if truth.sent == Outcome::Holds {
            exchange.replace_value(key, assigned);
        }
        exchange.set_alternatives(key, values, doubts);
        Verdict::Continue
    }

    fn report(&self, cause: &str, action: &str, exchange: &Exchange) {
        let place = &self.place;
        exchange
            .report(LEVEL_NOTICE, format_args!("{action} a request, because the rule at {place} {cause}."));
    }
}

impl Effect {
    /// Returns the results of a condition that the rule acts on.
    fn bounds(self) -> Bounds {
        match self {
            Self::Refuses | Self::Counts | Self::Prepares => Bounds::HIGHEST,
            Self::Exempts => Bounds::LOWEST,
            Self::Sets(_) => Bounds::BOTH,
        }
    }
}

impl Exchange {
    /// Logs that the line at `place` cannot judge the `unknown` parts of the request, and returns the refusal.
    fn refuse_unknown(&mut self, unknown: Reads, kind: Kind, place: &Place) -> Reply {
        let (reason, status) = if unknown.has(Reads::PATH | Reads::STORED_PATH) {
            (ErrorReason::AmbiguousPath, 400)
        } else {
            (ErrorReason::DocumentTooLarge, 413)
        };
        self.error_reason = Some(reason);
        self.report(LEVEL_NOTICE, format_args!("refused a request at {place}. {reason}"));
        Reply::denied(error_reply(self, status), kind)
    }
}
