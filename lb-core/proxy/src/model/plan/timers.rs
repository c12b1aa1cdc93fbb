//! The timers of temporary changes (`lb ctl --for`). A cluster stores these types, so their fields must not change.

use crate::model::server::ServerState;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A setting that can be changed temporarily.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    Weight { backend: String, server: String },
    State { backend: String, server: String },
    Key { list: String, key: String },
}

/// The value of a [`Target`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetValue {
    Weight(u32),
    /// `Ready`, `Drain` or `Maint`.
    State(ServerState),
    /// The values of all entries that have the key, in order.
    Entries(Vec<Option<String>>),
}

/// The record from which a temporary change is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    pub(crate) target: Target,
    /// Milliseconds since the Unix epoch.
    pub(crate) deadline: u64,
    /// The value in the configuration at the time of the change.
    pub(crate) configured: TargetValue,
    /// The value to restore.
    pub(crate) earlier: TargetValue,
    pub(crate) temporary: TargetValue,
}

/// The timers of a plan, at most one per target.
#[derive(Debug, Default)]
pub struct Timers(Mutex<BTreeMap<Target, Timer>>);

impl Timers {
    pub(crate) fn insert(&self, timer: Timer) {
        self.0.lock().insert(timer.target.clone(), timer);
    }

    pub(crate) fn get(&self, target: &Target) -> Option<Timer> {
        self.0.lock().get(target).cloned()
    }

    pub(crate) fn contains(&self, timer: &Timer) -> bool {
        self.0.lock().get(&timer.target) == Some(timer)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns the timers that satisfy `predicate`, in the order of their targets.
    pub fn select(&self, predicate: impl Fn(&Timer) -> bool) -> Vec<Timer> {
        self.0.lock().values().filter(|timer| predicate(timer)).cloned().collect()
    }

    /// Removes `timer`, unless another one has replaced it.
    pub fn remove(&self, timer: &Timer) {
        let mut timers = self.0.lock();
        if timers.get(&timer.target) == Some(timer) {
            timers.remove(&timer.target);
        }
    }

    pub(crate) fn cancel(&self, targets: RangeInclusive<Target>) {
        let mut timers = self.0.lock();
        let found: Vec<Target> = timers.range(targets).map(|(target, _)| target.clone()).collect();
        for target in found {
            timers.remove(&target);
        }
    }
}
