//! Compares the error rate of one frontend's sampled requests before and after a configuration change.
//!
//! The comparison covers the whole frontend, and then each *route* (a host and path). Clients and routes that were
//! already failing are ignored.
//!
//! A client must not be able to cause a rollback by provoking errors, so the client with the most errors is left out.
//! However, all traffic may come from one address, such as another proxy's. That client therefore still counts if it
//! was served before and no other client is served now.

use lb_engine::judge::{Rules, Window, compare, share_bound};
use lb_proxy::serve::outcomes::{Outcome, Sample};
use std::collections::{BTreeMap, BTreeSet};

/// Number of earlier requests below which a frontend is not judged.
pub(super) const MIN_BASELINE: usize = 20;
/// Number of errors from which a client or route that hardly ever succeeded counts as already failing.
const MIN_KNOWN_ERRORS: u32 = 8;

/// The outcomes that count as errors in a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorClass {
    /// An error that no configuration intends.
    Failure,
    /// A refusal that the configuration requests.
    Denial,
}

impl ErrorClass {
    pub(super) fn from_outcome(outcome: Outcome) -> Option<Self> {
        use Outcome::*;
        match outcome {
            Served => None,
            NoBackend | NoServer | ConnectFailed | ServerError => Some(Self::Failure),
            Denied | ErrorPage | EmptyBackend | HandshakeFailed => Some(Self::Denial),
        }
    }

    fn contains(self, sample: &Sample) -> bool {
        Self::from_outcome(sample.outcome) == Some(self)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ErrorRate {
    pub(super) errors: u32,
    pub(super) total: u32,
}

impl ErrorRate {
    pub(super) fn count<'a>(
        samples: impl IntoIterator<Item = &'a Sample>,
        is_error: impl Fn(&Sample) -> bool,
    ) -> Self {
        let mut rate = Self::default();
        for sample in samples {
            rate.total += 1;
            if is_error(sample) {
                rate.errors += 1;
            }
        }
        rate
    }

    /// Returns a bound of the Wilson score interval: the lower one if `z` is negative.
    pub(super) fn bound(self, z: f64) -> f64 {
        share_bound(self.errors.into(), self.total.into(), z)
    }

    fn clearly_exceeds(self, before: Self) -> bool {
        compare(&before.window(), &self.window(), &Rules::TRIAL_SAMPLES).is_certain
    }

    /// Converts the counts to the input of `compare`. The duration stays zero, because samples do not show a request
    /// rate.
    fn window(self) -> Window {
        Window { failed: self.errors.into(), served: (self.total - self.errors).into(), ..Window::default() }
    }

    fn is_nearly_all(self) -> bool {
        self.errors * 10 >= self.total * 9
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Regression {
    pub(super) before: ErrorRate,
    pub(super) after: ErrorRate,
    /// The most frequent error.
    pub(super) outcome: Outcome,
    /// Whether the figures are those of one route, and not of the whole frontend.
    pub(super) is_route: bool,
}

/// Returns the regression if errors of `class` have become clearly more frequent, in the frontend or on one route.
pub(super) fn find_regression(before: &[Sample], after: &[Sample], class: ErrorClass) -> Option<Regression> {
    if before.len() < MIN_BASELINE || !after.iter().any(|sample| class.contains(sample)) {
        return None;
    }

    let clients = already_failing(before, |sample| sample.client);
    let routes = already_failing(before, |sample| sample.route);
    let is_relevant = |sample: &Sample| !clients.contains(&sample.client) && !routes.contains(&sample.route);
    // Leave errors of the other class out of the baseline. For example, a denied request may or may not have failed.
    let is_evidence = |sample: &Sample| sample.outcome == Outcome::Served || class.contains(sample);
    let before: Vec<Sample> = before.iter().copied().filter(is_relevant).filter(is_evidence).collect();
    let after: Vec<Sample> = after.iter().copied().filter(is_relevant).collect();

    let comparison = Comparison { class, frontend_samples: &after };
    if let Some(regression) = comparison.judge(&before, &after, false) {
        return Some(regression);
    }

    let earlier = group(&before, |sample| sample.route);
    let later = group(&after, |sample| sample.route);
    later.iter().find_map(|(route, after)| comparison.judge(earlier.get(route)?, after, true))
}

struct Comparison<'a> {
    class: ErrorClass,
    /// All of the frontend's new samples.
    frontend_samples: &'a [Sample],
}

impl Comparison<'_> {
    /// Compares the samples of one route (`is_route`) or of the whole frontend.
    fn judge(&self, before: &[Sample], after: &[Sample], is_route: bool) -> Option<Regression> {
        let is_error = |sample: &Sample| self.class.contains(sample);
        let old = ErrorRate::count(before, is_error);
        let new = ErrorRate::count(after, is_error);
        if !new.clearly_exceeds(old) {
            return None;
        }

        let errors: Vec<Sample> = after.iter().copied().filter(is_error).collect();
        let worst_client = most_frequent(&errors, |sample| sample.client)?;
        let outcome = most_frequent(&errors, |sample| sample.outcome)?;
        let rate_of_worst = |samples: &[Sample]| {
            ErrorRate::count(samples.iter().filter(|sample| sample.client == worst_client), is_error)
        };
        let rate_of_others = |samples: &[Sample]| {
            ErrorRate::count(samples.iter().filter(|sample| sample.client != worst_client), is_error)
        };
        let serves_others = |samples: &[Sample]| {
            samples.iter().any(|sample| sample.client != worst_client && sample.outcome == Outcome::Served)
        };

        let hurts_others = rate_of_others(after).clearly_exceeds(rate_of_others(before));
        let hurts_worst = rate_of_worst(after).clearly_exceeds(rate_of_worst(before));
        let is_only_client = match outcome {
            // A client can easily provoke a server error, so require that a route fails almost completely and that the
            // whole frontend serves no other client.
            Outcome::ServerError => is_route && new.is_nearly_all() && !serves_others(self.frontend_samples),
            _ => (is_route || new.is_nearly_all()) && !serves_others(after),
        };
        if hurts_others || (hurts_worst && is_only_client) {
            return Some(Regression { before: old, after: new, outcome, is_route });
        }
        None
    }
}

fn group<K: Ord>(samples: &[Sample], key: fn(&Sample) -> K) -> BTreeMap<K, Vec<Sample>> {
    let mut groups: BTreeMap<K, Vec<Sample>> = BTreeMap::new();
    for sample in samples {
        groups.entry(key(sample)).or_default().push(*sample);
    }
    groups
}

fn most_frequent<K: Ord>(samples: &[Sample], key: fn(&Sample) -> K) -> Option<K> {
    group(samples, key).into_iter().max_by_key(|(_, members)| members.len()).map(|(key, _)| key)
}

fn already_failing(samples: &[Sample], key: fn(&Sample) -> u32) -> BTreeSet<u32> {
    let mut groups = group(samples, key);
    // Key 0 stands for all unknown clients, or for all connections without a request.
    groups.remove(&0);
    groups.retain(|_, members| {
        let rate = ErrorRate::count(members.iter(), |sample| sample.outcome != Outcome::Served);
        rate.errors >= MIN_KNOWN_ERRORS && rate.is_nearly_all()
    });
    groups.into_keys().collect()
}
