//! Compares samples of each frontend's requests during the trial of a pushed configuration with those before it, the
//! *baseline*. A *regression* is a clearly higher error rate, and causes a rollback.
//!
//! Samples are judged in consecutive batches, several of which must show a regression. Batches grow longer as the
//! trial proceeds: a fault of the configuration shows at once, while a late burst of errors rarely stems from it.

use super::clients::{ErrorClass, ErrorRate, MIN_BASELINE, Regression, find_regression};
use lb_proxy::change::deploy::RollbackOn;
use lb_proxy::serve::outcomes::{Outcome, Sample, Samples};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Limit of one frontend's baseline, and of one batch.
const MAX_SAMPLES: usize = 2000;
/// Limit of all frontends' baselines together, which must fit into a message to another node.
const MAX_BASELINE: usize = 24_000;
const MIN_BATCH_TIME: Duration = Duration::from_millis(390);
/// Time after which a batch without a regression is discarded.
const MAX_BATCH_TIME: Duration = Duration::from_secs(10);
const MAX_NOTES: usize = 20;

/// The traffic before a change. Nodes exchange it with postcard, and a new worker inherits it as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// The latest samples of each frontend.
    samples: BTreeMap<String, Vec<Sample>>,
    pub(super) frontends: BTreeSet<String>,
    /// The backends that had servers.
    pub(super) backends: BTreeSet<String>,
}

impl Baseline {
    pub(super) fn size(&self) -> usize {
        self.samples.values().map(Vec::len).sum()
    }

    pub(super) fn add(&mut self, samples: Samples) {
        for (frontend, new) in samples {
            self.samples.entry(frontend).or_default().extend(new.into_iter().map(|(sample, _)| sample));
        }
        self.trim();
    }

    /// Adds another node's samples for the frontends that had hardly any traffic on this node. They are the baseline
    /// if a virtual IP (VIP) moves here during the trial.
    pub(crate) fn supplement(&mut self, other: Self) {
        self.frontends.extend(other.frontends);
        self.backends.extend(other.backends);
        for (frontend, theirs) in other.samples {
            let own = self.samples.entry(frontend).or_default();
            if own.len() < MIN_BASELINE {
                own.extend(theirs);
            }
        }
        self.trim();
    }

    fn trim(&mut self) {
        let limit = MAX_SAMPLES.min(MAX_BASELINE / self.samples.len().max(1));
        for samples in self.samples.values_mut() {
            samples.drain(..samples.len().saturating_sub(limit));
        }
    }
}

/// The comparison of all frontends' samples with the baseline, during one trial.
pub(super) struct SampleWatch {
    baseline: Baseline,
    /// The samples of the frontends that no longer exist. A new frontend may be one of them under another name.
    removed_frontend_samples: Vec<Sample>,
    frontends: BTreeMap<String, FrontendProgress>,
    /// The kinds of error that cause a rollback.
    classes: &'static [ErrorClass],
    /// Number of consecutive batches with a regression that cause a rollback.
    required_batches: u32,
    began: Instant,
    /// Time of the last call of [`Self::add`], relative to `began`.
    last_added: Duration,
}

/// One frontend's traffic since the change.
#[derive(Default)]
struct FrontendProgress {
    batch: Vec<Sample>,
    /// Time from the start of the trial to the frontend's first request. It is long on a node that takes over a VIP.
    began: Duration,
    /// Time from the start of the trial to the start of `batch`.
    batch_began: Duration,
    /// Number of consecutive batches with a regression.
    bad_batches: u32,
    /// The count of each outcome, and the backend in which it last occurred.
    totals: BTreeMap<Outcome, (u32, Option<String>)>,
}

impl SampleWatch {
    /// `frontends` are those of the new configuration, and `seconds` is the length of the trial.
    pub(super) fn new(
        baseline: Baseline,
        frontends: &BTreeSet<String>,
        rollback_on: RollbackOn,
        seconds: u64,
        now: Instant,
    ) -> Self {
        let removed = baseline.samples.iter().filter(|(name, _)| !frontends.contains(*name));
        let removed_frontend_samples =
            removed.flat_map(|(_, samples)| samples).copied().take(MAX_SAMPLES).collect();
        let classes: &'static [ErrorClass] = match rollback_on {
            RollbackOn::None => &[],
            RollbackOn::Failures | RollbackOn::Lockout => &[ErrorClass::Failure],
            RollbackOn::Denials => &[ErrorClass::Failure, ErrorClass::Denial],
        };
        let required_batches = if seconds < 2 { 2 } else { 3 };
        Self {
            baseline,
            removed_frontend_samples,
            frontends: BTreeMap::new(),
            classes,
            required_batches,
            began: now,
            last_added: Duration::ZERO,
        }
    }

    fn baseline_for(&self, frontend: &str) -> &[Sample] {
        match self.baseline.samples.get(frontend) {
            Some(samples) => samples,
            None if self.baseline.frontends.contains(frontend) => &[],
            None => &self.removed_frontend_samples,
        }
    }

    /// Adds the latest samples. Returns the reason if the change must be rolled back.
    pub(super) fn add(&mut self, samples: Samples, now: Instant) -> Option<String> {
        let elapsed = now.saturating_duration_since(self.began);
        let previous = std::mem::replace(&mut self.last_added, elapsed);
        for (name, samples) in samples {
            let mut progress = self.frontends.remove(&name).unwrap_or_else(|| FrontendProgress {
                began: previous,
                batch_began: previous,
                ..FrontendProgress::default()
            });
            for (mut sample, backend) in samples {
                // A backend that never had servers refuses requests on purpose. One that has lost them is failing.
                let had_servers = backend.as_ref().is_some_and(|name| self.baseline.backends.contains(name));
                if sample.outcome == Outcome::EmptyBackend && had_servers {
                    sample.outcome = Outcome::NoServer;
                }
                let (count, last_backend) = progress.totals.entry(sample.outcome).or_default();
                *count = count.saturating_add(1);
                *last_backend = backend;
                progress.batch.push(sample);
            }

            if let Some(regression) = progress.evaluate_batch(self.baseline_for(&name), self.classes, elapsed)
                && progress.bad_batches >= self.required_batches
            {
                let Regression { before, after, outcome, is_route } = regression;
                let scope = if is_route { " for one host and path" } else { "" };
                return Some(progress.describe(&name, scope, outcome, before, after));
            }
            self.frontends.insert(name, progress);
        }
        None
    }

    /// Describes the errors and denials that have become more frequent.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (name, progress) in &self.frontends {
            let total = progress.totals.values().map(|(count, _)| *count).fold(0, u32::saturating_add);
            for (&outcome, &(errors, _)) in &progress.totals {
                if outcome == Outcome::Served || notes.len() == MAX_NOTES {
                    continue;
                }
                let before = ErrorRate::count(self.baseline_for(name), |sample| sample.outcome == outcome);
                let after = ErrorRate { errors, total };
                // A short baseline often lacks the occasional server error.
                let is_new = before.errors == 0 && outcome != Outcome::ServerError;
                // Otherwise the confidence intervals of two standard deviations must not overlap.
                if is_new || after.bound(-2.0) > before.bound(2.0) {
                    notes.push(progress.describe(name, "", outcome, before, after));
                }
            }
        }
        notes
    }
}

impl FrontendProgress {
    /// Returns the regression that the current batch shows, if any. Starts a new batch after a regression, or when the
    /// batch is full or too old.
    fn evaluate_batch(
        &mut self,
        before: &[Sample],
        classes: &[ErrorClass],
        elapsed: Duration,
    ) -> Option<Regression> {
        self.batch.drain(..self.batch.len().saturating_sub(MAX_SAMPLES));
        let age = elapsed.saturating_sub(self.batch_began);
        let min_age = (elapsed.saturating_sub(self.began) / 6).clamp(MIN_BATCH_TIME, MAX_BATCH_TIME / 2);
        if age < min_age {
            return None;
        }

        let regression = classes.iter().find_map(|class| find_regression(before, &self.batch, *class));
        if regression.is_some() || age >= MAX_BATCH_TIME || self.batch.len() == MAX_SAMPLES {
            self.bad_batches = if regression.is_some() { self.bad_batches + 1 } else { 0 };
            self.batch_began = elapsed;
            self.batch.clear();
        }
        regression
    }

    fn describe(
        &self,
        frontend: &str,
        scope: &str,
        outcome: Outcome,
        before: ErrorRate,
        after: ErrorRate,
    ) -> String {
        let symptom = match outcome {
            Outcome::Served => "were served",
            Outcome::NoBackend => "had no backend",
            Outcome::NoServer | Outcome::EmptyBackend => "had no server",
            Outcome::ConnectFailed => "could not connect to their server",
            Outcome::ServerError => "got a server error",
            Outcome::Denied => "were denied",
            Outcome::ErrorPage => "had no server in service or got an error from a rule",
            Outcome::HandshakeFailed => "failed in the handshake",
        };

        let backend = self.totals.get(&outcome).and_then(|(_, backend)| backend.as_ref());
        let backend = backend.map(|name| format!(" (the last in backend {name})")).unwrap_or_default();
        format!(
            "in frontend {frontend}, {} of {} sampled requests{scope} {symptom}{backend}; before, {} of {}.",
            after.errors, after.total, before.errors, before.total
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::*;
    use fastrand::Rng;

    /// Draws a request, given the number of 100 ms steps since the change. That is negative before the change.
    type Traffic = fn(&mut Rng, i32) -> Sample;

    /// Runs a trial of ten seconds with `rate` requests per step. Returns the step of the rollback.
    fn trial(seed: u64, rate: usize, rollback_on: RollbackOn, traffic: Traffic) -> Option<i32> {
        let mut rng = Rng::with_seed(seed);
        let began = Instant::now();
        let mut baseline = Baseline::default();
        let mut draw = |step: i32| -> Samples {
            [("web".to_owned(), (0..rate).map(|_| (traffic(&mut rng, step), None)).collect())].into()
        };
        for step in -10..0 {
            baseline.add(draw(step));
        }
        let mut watch = SampleWatch::new(baseline, &["web".to_owned()].into(), rollback_on, 10, began);
        (1..=100).find(|step: &i32| {
            watch.add(draw(*step), began + Duration::from_millis(100) * step.unsigned_abs()).is_some()
        })
    }

    /// Draws one of 20 clients and 4 routes, with 3 % of errors.
    fn usual(rng: &mut Rng) -> Sample {
        let outcome = if rng.u8(..100) < 3 { ServerError } else { Served };
        Sample { client: rng.u32(1..=20), route: rng.u32(1..=4), outcome }
    }

    fn with(sample: Sample, is_affected: bool, outcome: Outcome) -> Sample {
        if is_affected { Sample { outcome, ..sample } } else { sample }
    }

    #[test]
    fn servers_in_maintenance_are_named_as_a_cause() {
        let before = ErrorRate { errors: 0, total: 9 };
        let after = ErrorRate { errors: 9, total: 9 };
        let note = FrontendProgress::default().describe("dns", "", ErrorPage, before, after);
        assert!(note.contains("requests had no server in service"), "{note}");
    }

    #[test]
    fn faults_are_rolled_back() {
        let faults: [(&str, i32, Traffic); 6] = [
            ("no backend", 12, |rng, step| with(usual(rng), step > 0, NoBackend)),
            ("one address, unique paths", 12, |rng, step| {
                with(Sample { client: 1, route: rng.u32(..), outcome: Served }, step > 0, NoBackend)
            }),
            ("one address, 5xx", 30, |rng, step| {
                with(Sample { client: 1, ..usual(rng) }, step > 0, ServerError)
            }),
            ("half of the servers", 80, |rng, step| with(usual(rng), step > 0 && rng.bool(), ConnectFailed)),
            ("one route", 50, |rng, step| {
                let sample = usual(rng);
                with(sample, step > 0 && sample.route == 1, NoServer)
            }),
            ("beside a failing client", 30, |rng, step| {
                if rng.bool() {
                    Sample { client: 99, route: 1, outcome: ServerError }
                } else {
                    with(usual(rng), step > 0, NoBackend)
                }
            }),
        ];
        for (name, limit, traffic) in faults {
            for seed in 0..10 {
                let step = trial(seed, 10, RollbackOn::Failures, traffic);
                assert!(step.is_some_and(|step| step <= limit), "{name}, seed {seed}: {step:?}");
            }
            assert_eq!(trial(0, 10, RollbackOn::None, traffic), None, "{name}");
        }
    }

    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn noise_is_not_rolled_back() {
        let noises: [(&str, Traffic); 6] = [
            ("earlier errors", |rng, _| with(usual(rng), rng.u8(..3) == 0, ServerError)),
            ("a burst", |rng, step| with(usual(rng), (3..9).contains(&step), ConnectFailed)),
            ("a client turns hostile", |rng, step| {
                if rng.bool() {
                    with(Sample { client: 99, route: 9, outcome: Served }, step > 0, ServerError)
                } else {
                    usual(rng)
                }
            }),
            ("a hostile client behind the same proxy", |rng, step| {
                if step > 0 && rng.bool() {
                    Sample { client: 1, route: 9, outcome: NoServer }
                } else {
                    Sample { client: 1, ..usual(rng) }
                }
            }),
            ("only a broken route remains", |rng, step| {
                if step > 0 || rng.bool() {
                    Sample { route: 9, outcome: NoServer, ..usual(rng) }
                } else {
                    usual(rng)
                }
            }),
            ("the end of a maintenance", |rng, step| {
                with(with(usual(rng), rng.bool(), ServerError), step < 0, ErrorPage)
            }),
        ];
        for (name, traffic) in noises {
            for seed in 0..5 {
                assert_eq!(trial(seed, 10, RollbackOn::Failures, traffic), None, "{name}, seed {seed}");
            }
        }
        let outage: Traffic = |rng, step| with(usual(rng), step > 0, NoBackend);
        assert_eq!(trial(0, 1, RollbackOn::Failures, outage), None, "little traffic");
    }

    #[test]
    fn denials_are_rolled_back_only_on_request() {
        let ban: Traffic = |rng, step| with(usual(rng), step > 0, Denied);
        assert_eq!(trial(0, 10, RollbackOn::Failures, ban), None);
        assert_eq!(trial(0, 10, RollbackOn::Denials, ban), Some(12));
    }
}
