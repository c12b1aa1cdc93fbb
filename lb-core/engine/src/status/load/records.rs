//! Stores the [`Record`] of each object, and selects the objects that a sample must update.
//!
//! An idle object costs little in three ways. Its counters are read only if a thread has written to them. It has no
//! record until it has had traffic. And its record is left alone once all figures have decayed.

use super::{Load, Record, decay_after};
use crate::status::totals::Totals;
use lb_proxy::model::proxy::ProxyCounters;
use lb_wire::thread::PerThread;
use std::collections::HashMap;

/// Time without traffic after which further empty samples make no difference, in seconds. The slowest figure, a
/// monitor's baseline, has then decayed to a billionth.
const SETTLING_SECONDS: f64 = 3600.0;

/// Records by the memory address of each object's counters, which stays the same across a reload or a rename.
#[derive(Default)]
pub(super) struct Records {
    entries: HashMap<usize, Entry>,
    /// The length of the current sample.
    seconds: f64,
    /// The factor by which a [`Load`] decays in that time.
    decay: f64,
}

#[derive(Default)]
struct Entry {
    record: Option<Box<Record>>,
    /// Seconds since the last sample in which the counters were written to.
    idle_seconds: f64,
    /// For an object without a record, the value that [`Load::seconds`] would have.
    load_seconds: f64,
    /// Whether the current sample has visited the object.
    is_visited: bool,
}

impl Entry {
    /// Returns the record that the empty samples so far would have produced.
    fn idle_record(&self) -> Record {
        Record {
            totals: Some(Totals::default()),
            load: Load { seconds: self.load_seconds, ..Load::default() },
            unserved_seconds: self.idle_seconds,
            ..Record::default()
        }
    }
}

impl Records {
    /// Starts a sample of the last `seconds`, which must visit every object once.
    pub(super) fn begin_sample(&mut self, seconds: f64) {
        self.seconds = seconds;
        self.decay = decay_after(seconds);
    }

    /// Removes the objects that the sample has not visited.
    pub(super) fn end_sample(&mut self) {
        self.entries.retain(|_, entry| std::mem::take(&mut entry.is_visited));
    }

    /// Returns the object's record if the caller must add the current sample to it, as it always must if `is_required`.
    pub(super) fn visit(
        &mut self,
        key: usize,
        counters: &PerThread<ProxyCounters>,
        is_required: bool,
    ) -> Option<&mut Record> {
        let mut is_new = false;
        let entry = self.entries.entry(key).or_insert_with(|| {
            is_new = true;
            Entry::default()
        });
        entry.is_visited = true;

        let has_changed = counters.take_changed() || is_new;
        if entry.record.is_none() && (is_required || has_changed && !counters.is_unused()) {
            let record = if is_new { Record::default() } else { entry.idle_record() };
            entry.record = Some(Box::new(record));
        }
        let Some(record) = entry.record.as_deref_mut() else {
            entry.idle_seconds += self.seconds;
            entry.load_seconds = entry.load_seconds * self.decay + self.seconds;
            return None;
        };

        // A write that the previous sample was notified of may have come too late for it.
        record.has_current_totals = !has_changed && entry.idle_seconds > 0.0;
        entry.idle_seconds = if has_changed { 0.0 } else { entry.idle_seconds + self.seconds };
        let has_settled = entry.idle_seconds >= SETTLING_SECONDS && record.is_quiet();
        if has_settled && !is_required { None } else { Some(record) }
    }

    pub(super) fn get(&self, key: usize) -> Option<&Record> {
        self.entries.get(&key)?.record.as_deref()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Record> {
        self.entries.values_mut().filter_map(|entry| entry.record.as_deref_mut())
    }

    pub(super) fn get_mut(&mut self, key: usize) -> Option<&mut Record> {
        self.entries.get_mut(&key)?.record.as_deref_mut()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::status::load::Moment;
    use haproxy_cfg_parser::model::Mode;
    use lb_proxy::model::proxy::deliveries::Delivery;

    const KEY: usize = 1;
    const SECONDS: f64 = 2.0;

    /// One object, sampled both through [`Records`] and unconditionally.
    struct Object {
        counters: PerThread<ProxyCounters>,
        records: Records,
        reference: Record,
    }

    impl Object {
        fn new() -> Self {
            Self { counters: PerThread::sparse(2), records: Records::default(), reference: Record::default() }
        }

        fn count(&self, delivery: Delivery, requests: u64) {
            let counters = self.counters.mine();
            counters.sess_tot.add(requests);
            let deliveries = &counters.deliveries;
            match delivery {
                Delivery::Served => deliveries.served[0].add(requests),
                _ => deliveries.unserved[delivery as usize].add(requests),
            }
        }

        /// Takes `count` samples, and returns how many of them have updated the stored record.
        fn sample(&mut self, count: usize) -> usize {
            let update = |record: &mut Record| {
                let mut sample = record.sample_since_last(&self.counters, Mode::Http, SECONDS);
                record.add_hanging(&mut sample);
                record.add(&sample, Some(1.0), Moment::default());
            };
            let mut updates = 0;
            for _ in 0..count {
                update(&mut self.reference);
                self.records.begin_sample(SECONDS);
                if let Some(record) = self.records.visit(KEY, &self.counters, false) {
                    update(record);
                    updates += 1;
                }
                self.records.end_sample();
            }
            updates
        }

        fn record(&self) -> &Record {
            self.records.get(KEY).unwrap()
        }
    }

    fn describe(record: &Record) -> String {
        format!("{:?}", (record.load, &record.trend, record.totals, record.unserved_seconds))
    }

    #[test]
    fn first_traffic_creates_the_record_that_constant_sampling_would_have() {
        for idle_samples in [0, 1, 2, 100] {
            for delivery in [Delivery::Served, Delivery::Cancelled, Delivery::ConnectFailed] {
                let mut object = Object::new();
                assert_eq!(object.sample(idle_samples), 0);
                for pause in [0, 0, 0, 0, 5, 0] {
                    object.count(delivery, 20);
                    object.sample(1 + pause);
                    assert_eq!(describe(object.record()), describe(&object.reference));
                }
            }
        }
    }

    #[test]
    fn a_settled_record_is_skipped_until_traffic_returns() {
        let mut object = Object::new();
        for _ in 0..10 {
            object.count(Delivery::Served, 100);
            object.sample(1);
        }
        object.sample((SETTLING_SECONDS / SECONDS) as usize);
        assert_eq!(object.sample(100), 0);

        for _ in 0..5 {
            object.count(Delivery::ConnectFailed, 4);
            assert_eq!(object.sample(1), 1);
            assert_eq!(object.record().load.fault.is_some(), object.reference.load.fault.is_some());
        }
        assert!(object.record().load.fault.is_some());
    }

    #[test]
    fn a_write_that_follows_a_sample_reaches_the_next_one() {
        let mut object = Object::new();
        object.count(Delivery::Served, 1);
        object.sample(1);
        // The iterator does not announce a write, like a reference that was obtained before the sample.
        object.counters.iter().next().unwrap().sess_tot.inc();
        object.sample(1);
        assert_eq!(object.record().totals.unwrap().sessions, 2);
    }
}
