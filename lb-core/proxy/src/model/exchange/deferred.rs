//! Keeps the [failure](Exchange::record_failure) of a value that is only logged from failing its request.
//!
//! When a variable or capture is stored, its readers are not known, since scripts can be among them. The failure is
//! therefore deferred to whatever reads the value, and logs ignore it.

use super::Exchange;
use crate::model::sample::VarKey;

impl Exchange {
    /// Calls `log`, and discards any failure that it records.
    pub(crate) fn ignoring_failure(&mut self, log: impl FnOnce(&mut Self)) {
        let earlier = std::mem::take(&mut self.failure);
        log(self);
        self.failure = earlier;
    }

    /// Calls `store`, which writes the variable or capture `key`. If that records a failure, the value becomes unknown
    /// instead. `key` must not outlive the exchange.
    pub(crate) fn deferring_failure(&mut self, key: VarKey, store: impl FnOnce(&mut Self)) {
        let had_failure = self.has_failure();
        store(self);
        if !had_failure {
            self.defer_failure(key);
        }
    }

    /// Takes any recorded failure, which must come from the rule that writes `key`, and makes that value unknown.
    #[inline]
    pub(crate) fn defer_failure(&mut self, key: VarKey) {
        if self.failure.take().is_some() && !self.unknown_values.contains(&key) {
            self.unknown_values.push(key);
        }
    }

    /// Replaces the variables with those of `parent`. A variable whose rule has failed there also fails its readers here.
    pub fn copy_vars_from(&mut self, parent: &Self) {
        self.vars.clone_from(&parent.vars);
        self.unknown_values.clone_from(&parent.unknown_values);
    }

    /// Records a failure if the variable or capture `key` is unknown.
    #[inline]
    pub(crate) fn require_known(&self, key: VarKey) {
        if self.unknown_values.contains(&key) {
            self.record_failure(None, "it reads a variable or capture whose own rule has failed");
        }
    }
}
