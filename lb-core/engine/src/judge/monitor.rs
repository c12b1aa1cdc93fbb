//! Compares the current traffic of one object, such as a server, with its recent past, in constant time and memory.
//!
//! The [`FaultDetector`] groups samples into *batches*, and raises a *fault* if several batches show lost requests.
//! Healthy batches are added to the *baseline*, an exponentially decaying sum that represents the usual traffic.

use super::compare::{
    Cause, Delays, Loss, MAX_STEADY_VARIATION, classify_delays, compare, compare_with_peers,
};
use super::rules::Rules;
use super::watch::{Fault, FaultDetector};
use super::window::Window;

/// Half-life of the baseline, in seconds.
const HALF_LIFE: f64 = 120.0;
const MIN_EXPECTED_REQUESTS: f64 = 10.0;

#[derive(Clone, Debug, Default)]
pub(crate) struct Monitor {
    /// The decayed sum of the healthy batches. It does not change during a fault, however long that lasts.
    baseline: Window,
    /// The square of the baseline's rate of served requests, integrated over time. It yields the rate's variance.
    squared_rate: f64,
    has_served: bool,
    detector: FaultDetector,
    /// The traffic since the detector last had neither a fault nor an unfinished batch.
    suspect_traffic: Window,
    /// Whether [`Self::fault`] returns the detector's fault. See [`Self::decide_whether_to_report`].
    is_reported: bool,
}

impl Monitor {
    /// Adds the latest outcomes. For a server, `peer_millis` is the mean latency of its backend's median server.
    pub fn add(&mut self, sample: &Window, peer_millis: Option<f64>) {
        let rules = match self.fault().map(|fault| fault.loss.cause) {
            Some(Cause::Refused | Cause::FailedHandshake) => &Rules::REFUSING,
            _ if self.has_served || sample.served > 0.0 => &Rules::SERVING,
            _ => &Rules::UNUSED,
        };
        self.add_by_rules(sample, rules, peer_millis);
    }

    /// Adds the sessions that have `ended` within `seconds`, of which a timeout has `cut` some short.
    pub(crate) fn add_session_ends(&mut self, ended: f64, cut: f64, seconds: f64) {
        let sample = Window { seconds, served: (ended - cut).max(0.0), failed: cut, ..Window::default() };
        self.add_by_rules(&sample, &Rules::SESSION_ENDS, None);
    }

    fn add_by_rules(&mut self, sample: &Window, rules: &Rules, peer_millis: Option<f64>) {
        self.has_served |= sample.served > 0.0;
        let healthy = self.detector.add(sample, |batch| {
            let loss = compare(&self.baseline, batch, rules);
            peer_millis.map_or(loss, |millis| loss.worse(compare_with_peers(millis, batch)))
        });
        if self.detector.is_clear() {
            self.suspect_traffic = Window::default();
            self.is_reported = false;
        } else if !self.is_reported {
            self.suspect_traffic.append(1.0, sample);
            self.decide_whether_to_report(peer_millis);
        }

        // Idle batches stay out of the baseline until the first client has been served.
        if let Some(batch) = healthy
            && self.has_served
        {
            self.add_to_baseline(&batch);
        }
    }

    /// Decides whether to report the detector's fault. Slow requests that come on top of the usual traffic, such as new
    /// long polls, are not a fault, and are added to the baseline instead.
    fn decide_whether_to_report(&mut self, peer_millis: Option<f64>) {
        let Some(fault) = self.detector.fault() else { return };
        let is_outlier =
            peer_millis.is_some_and(|millis| compare_with_peers(millis, &self.suspect_traffic).is_certain);
        if is_outlier || !fault.loss.cause.is_delay() {
            self.is_reported = true;
            return;
        }

        match classify_delays(&self.baseline, &self.suspect_traffic) {
            Delays::Harmful => self.is_reported = true,
            Delays::Undecided => {}
            Delays::Additional => {
                let traffic = std::mem::take(&mut self.suspect_traffic);
                self.add_to_baseline(&traffic);
                self.detector = FaultDetector::default();
            }
        }
    }

    pub fn fault(&self) -> Option<Fault> {
        if self.is_reported { self.detector.fault() } else { None }
    }

    /// Returns the loss of the fault, or one that may yet become a fault.
    pub(crate) fn suspected_loss(&self) -> Option<Loss> {
        self.detector.suspected_loss()
    }

    /// Returns whether all samples have been judged, and no loss remains.
    pub(crate) fn is_clear(&self) -> bool {
        self.detector.is_clear()
    }

    /// Forgets any loss, and keeps the baseline.
    pub(crate) fn forget_loss(&mut self) {
        self.detector = FaultDetector::default();
        self.suspect_traffic = Window::default();
        self.is_reported = false;
    }

    pub(crate) fn has_served(&self) -> bool {
        self.has_served
    }

    /// Returns the served requests per second in the baseline.
    pub fn usual_rate(&self) -> f64 {
        self.baseline.served / self.baseline.seconds.max(1.0)
    }

    /// Returns whether the usual traffic is too steady to pause for `seconds` by chance.
    pub(crate) fn expects_traffic_within(&self, seconds: f64) -> bool {
        self.baseline.variation <= MAX_STEADY_VARIATION
            && self.usual_rate() * seconds >= MIN_EXPECTED_REQUESTS
    }

    /// Returns how many requests this backend would usually have served during `sample` if it has received none, and
    /// otherwise 0. A frontend's [`Window::unrouted`] is the sum over its backends.
    pub(crate) fn unrouted(&self, sample: &Window) -> f64 {
        if sample.total() == 0.0 && sample.waiting <= 0.0 { self.usual_rate() * sample.seconds } else { 0.0 }
    }

    fn add_to_baseline(&mut self, batch: &Window) {
        let decay = (-batch.seconds / HALF_LIFE).exp2();
        self.baseline.append(decay, batch);

        // For a Poisson count n, n(n - 1) estimates the square of the mean without the count's own noise.
        self.squared_rate = self.squared_rate * decay + batch.served * (batch.served - 1.0) / batch.seconds;
        // The coefficient of variation of the rate r is sqrt(E[r²] / E[r]² - 1).
        let ratio = self.squared_rate * self.baseline.seconds / self.baseline.served.max(1.0).powi(2);
        self.baseline.variation = (ratio - 1.0).max(0.0).sqrt();
    }
}
