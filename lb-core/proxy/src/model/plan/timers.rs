//! The timers of temporary changes (`lb ctl --for`).

use lb_wire::change::{Target, Timer};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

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
