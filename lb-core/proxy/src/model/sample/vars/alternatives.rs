//! The other values that variables would have in other readings of the request. Only [guards](crate::model::guard) read
//! them, so headers, logs and scripts see the sent form.

use super::{Value, VarKey};
use crate::base::access::Reads;
use crate::base::pattern::MapView;
use crate::base::sample::Sample;
use crate::base::table::{Key, Table};
use crate::model::exchange::Exchange;
use crate::model::guard::Reading;
use parking_lot::Mutex;
use std::sync::Arc;

/// Limit on a request's doubts. One is added for each rule whose condition depends on the reading.
const MAX_DOUBTS: usize = 256;

/// A value that a variable may have instead, because a rule applies in one reading and not in another.
pub(crate) type Doubt = (VarKey, Value);

#[derive(Debug, Default)]
pub(super) struct Alternatives {
    /// The values that differ from the sent form's.
    values: Vec<(VarKey, Reading, Value)>,
    doubts: Vec<Doubt>,
    /// The stored parts that cannot be judged, such as a path with a `..` segment.
    unknown: Reads,
    /// The counters whose key is a normal form.
    counter_keys: Vec<CounterKey>,
    evaluation: Evaluation,
    /// The inputs of the current expression's maps in the sent form, by the address of their converter.
    sent_lookups: Mutex<Vec<(usize, Sample<'static>)>>,
}

#[derive(Debug)]
struct CounterKey {
    table: Arc<Table>,
    sent: Key,
    normal: Key,
}

/// The reading in which a guard is evaluating an expression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Evaluation {
    #[default]
    None,
    Sent,
    Normal,
    /// Without parameters, or with a doubt.
    Other,
}

impl Clone for Alternatives {
    fn clone(&self) -> Self {
        Self {
            values: self.values.clone(),
            doubts: self.doubts.clone(),
            unknown: self.unknown,
            ..Self::default()
        }
    }
}

impl Exchange {
    fn alternatives(&mut self) -> &mut Alternatives {
        self.vars.alternatives.get_or_insert_default()
    }

    #[inline]
    pub(crate) fn has_alternative_values(&self) -> bool {
        let Some(all) = &self.vars.alternatives else { return false };
        !all.values.is_empty() || !all.doubts.is_empty() || all.unknown != Reads::NOTHING
    }

    pub(crate) fn has_values_for(&self, reading: Reading) -> bool {
        self.vars.alternatives.as_ref().is_some_and(|all| all.values.iter().any(|value| value.1 == reading))
    }

    /// Returns the stored parts that cannot be judged.
    pub(crate) fn stored_unknown(&self) -> Reads {
        self.vars.alternatives.as_ref().map_or(Reads::NOTHING, |all| all.unknown)
    }

    /// Records that a variable has been computed from `parts`, which cannot be judged.
    pub(crate) fn store_unknown(&mut self, parts: Reads) {
        self.alternatives().unknown |= parts.stored() & (Reads::STORED_PATH | Reads::STORED_DOCUMENT);
    }

    /// Records that `table` counts the request under the key `normal` instead of `sent`.
    pub(crate) fn set_counter_key(&mut self, table: &Arc<Table>, sent: Key, normal: Key) {
        self.alternatives().counter_keys.push(CounterKey { table: Arc::clone(table), sent, normal });
    }

    /// Returns the key under which `table` counts `key`, so that a header or log shows the count that rules test.
    #[inline]
    pub(crate) fn counter_key(&self, table: &Arc<Table>, key: Key) -> Key {
        let Some(all) = &self.vars.alternatives else { return key };
        let found =
            all.counter_keys.iter().find(|known| Arc::ptr_eq(&known.table, table) && known.sent == key);
        found.map_or(key, |known| known.normal.clone())
    }

    /// Returns the values that the variable `key` has in other readings.
    pub(crate) fn alternative_values(&self, key: VarKey) -> Vec<Value> {
        let values = self.vars.alternatives.iter().flat_map(|all| &all.values);
        values.filter(|(other, ..)| *other == key).map(|(.., value)| value.clone()).collect()
    }

    pub(crate) fn doubts(&self) -> Vec<Doubt> {
        self.vars.alternatives.as_ref().map(|all| all.doubts.clone()).unwrap_or_default()
    }

    /// Replaces the other values of the variable `key`, whose value in the sent form must be up to date.
    pub(crate) fn set_alternatives(
        &mut self,
        key: VarKey,
        values: Vec<(Reading, Value)>,
        doubts: Vec<Value>,
    ) {
        let sent = self.stored_value(key);
        let all = self.alternatives();
        all.values.retain(|(other, ..)| *other != key);
        for (reading, value) in values.into_iter().filter(|(_, value)| *value != sent) {
            all.values.push((key, reading, value));
        }
        all.doubts.retain(|(other, _)| *other != key);
        for doubt in doubts.into_iter().filter(|value| *value != sent).map(|value| (key, value)) {
            if !all.doubts.contains(&doubt) {
                all.doubts.push(doubt);
            }
        }
        if all.doubts.len() > MAX_DOUBTS {
            self.record_failure(None, "too many variables depend on how the request is spelled");
        }
    }

    /// Returns a copy of a variable whose scope is not `proc`.
    pub(crate) fn stored_value(&self, key: VarKey) -> Value {
        self.vars_of(key).get(key).map(Sample::into_owned)
    }

    /// Replaces a variable whose scope is not `proc`, without the limits of `tune.vars.*`. Returns its former value.
    pub(crate) fn replace_value(&mut self, key: VarKey, value: Value) -> Value {
        let former = self.stored_value(key);
        let vars = if key.is_session() { &mut self.session.vars } else { &mut *self.vars };
        vars.set(key, value);
        former
    }

    /// Calls `evaluate` for the sent form of an expression, which must precede its other readings.
    pub(crate) fn with_sent_values<T>(&mut self, evaluate: impl FnOnce(&mut Self) -> T) -> T {
        self.alternatives().sent_lookups.get_mut().clear();
        self.with_values(Evaluation::Sent, Vec::new(), evaluate)
    }

    pub(crate) fn with_values_of<T>(&mut self, reading: Reading, evaluate: impl FnOnce(&mut Self) -> T) -> T {
        let values = self.alternatives().values.iter().filter(|value| value.1 == reading);
        let values = values.map(|(key, _, value)| (*key, value.clone())).collect();
        let evaluation = if reading == Reading::Bare { Evaluation::Other } else { Evaluation::Normal };
        self.with_values(evaluation, values, evaluate)
    }

    pub(crate) fn with_doubt<T>(&mut self, doubt: Doubt, evaluate: impl FnOnce(&mut Self) -> T) -> T {
        self.with_values(Evaluation::Other, vec![doubt], evaluate)
    }

    /// The other streams of a connection cannot see a session variable meanwhile, because they run on the same thread.
    fn with_values<T>(
        &mut self,
        evaluation: Evaluation,
        mut values: Vec<Doubt>,
        evaluate: impl FnOnce(&mut Self) -> T,
    ) -> T {
        for (key, value) in &mut values {
            *value = self.replace_value(*key, value.take());
        }
        self.alternatives().evaluation = evaluation;
        let result = evaluate(self);
        self.alternatives().evaluation = Evaluation::None;
        for (key, value) in values {
            self.replace_value(key, value);
        }
        result
    }

    /// Returns whether an expression is being evaluated in another reading, in which converters store nothing.
    pub(super) fn is_in_other_reading(&self) -> bool {
        let evaluation = self.vars.alternatives.as_ref().map(|all| all.evaluation);
        matches!(evaluation, Some(Evaluation::Normal | Evaluation::Other))
    }

    /// Returns what the map converter at the address `converter` must look up for `input`.
    ///
    /// A map holds both refusing and exempting entries. So that `/Public/` does not lose its entry to a default, the
    /// normal form counts only if it finds an entry that the sent form does not match.
    #[inline]
    pub(crate) fn map_input<'a>(&self, converter: usize, map: &MapView, input: Sample<'a>) -> Sample<'a> {
        match &self.vars.alternatives {
            None => input,
            Some(all) => all.map_input(converter, map, input),
        }
    }
}

impl Alternatives {
    #[cold]
    fn map_input<'a>(&self, converter: usize, map: &MapView, input: Sample<'a>) -> Sample<'a> {
        let mut sent_lookups = self.sent_lookups.lock();
        match (self.evaluation, sent_lookups.iter().find(|(address, _)| *address == converter)) {
            (Evaluation::Sent, None) => sent_lookups.push((converter, input.clone().into_owned())),
            (Evaluation::Normal, Some((_, sent))) => {
                return map.new_match(input, sent).unwrap_or_else(|| sent.clone());
            }
            _ => {}
        }
        input
    }
}
