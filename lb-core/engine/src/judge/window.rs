//! The outcomes of the requests at one listener, frontend, backend or server during a period.

/// Lower bounds of the latency buckets, in milliseconds.
const BOUNDS: [f64; 9] = [0.0, 5.0, 25.0, 100.0, 250.0, 500.0, 1000.0, 2500.0, 10_000.0];

/// Counts of outcomes. They are fractional, because a baseline decays exponentially.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window {
    pub seconds: f64,
    pub served: f64,
    /// Errors that no configuration intends, such as failed connections.
    pub failed: f64,
    /// Errors that any client can provoke, such as denials and 4xx statuses.
    pub refused: f64,
    /// The part of `refused` that is evidently not due to a single scanner.
    pub widely_refused: f64,
    /// The parts of `failed`, and of `refused` and `failed_handshakes`, that a rule or an operator has asked for.
    pub intended_failures: f64,
    pub intended_refusals: f64,
    /// Requests that either side gave up.
    pub abandoned: f64,
    /// The part of `abandoned` whose clients have waited in vain for the start of a response.
    pub unanswered: f64,
    pub failed_handshakes: f64,
    /// Change in the number of requests without an outcome yet. It can be negative.
    pub waiting: f64,
    /// For a frontend, the requests that its currently idle backends would usually have served.
    pub unrouted: f64,
    /// Histogram of the times until the response, which [`Self::add_latency`] fills.
    pub latencies: [f64; BOUNDS.len()],
    /// Usual variation of the rate of served requests: its standard deviation divided by its mean, or 0 if unknown.
    pub variation: f64,
}

impl Window {
    /// Records `count` responses that took at least `millis`.
    pub fn add_latency(&mut self, millis: f64, count: f64) {
        let bucket = BOUNDS[1..].partition_point(|bound| *bound <= millis);
        self.latencies[bucket] += count;
    }

    /// Multiplies the counts by `decay`, and adds those of `later`.
    pub(super) fn append(&mut self, decay: f64, later: &Self) {
        self.seconds = self.seconds * decay + later.seconds;
        self.served = self.served * decay + later.served;
        self.failed = self.failed * decay + later.failed;
        self.refused = self.refused * decay + later.refused;
        self.widely_refused = self.widely_refused * decay + later.widely_refused;
        self.intended_failures = self.intended_failures * decay + later.intended_failures;
        self.intended_refusals = self.intended_refusals * decay + later.intended_refusals;
        self.abandoned = self.abandoned * decay + later.abandoned;
        self.unanswered = self.unanswered * decay + later.unanswered;
        self.failed_handshakes = self.failed_handshakes * decay + later.failed_handshakes;
        self.waiting = self.waiting * decay + later.waiting;
        self.unrouted = self.unrouted * decay + later.unrouted;
        for (own, more) in self.latencies.iter_mut().zip(&later.latencies) {
            *own = *own * decay + more;
        }
    }

    /// Returns the number of requests that have an outcome.
    pub fn total(&self) -> f64 {
        self.served + self.failed + self.refused + self.abandoned + self.failed_handshakes
    }

    /// Returns an upper bound for the 75th percentile of the latencies, in milliseconds, or infinity if there are too few.
    pub(super) fn usual_latency(&self) -> f64 {
        let total: f64 = self.latencies.iter().sum();
        let mut seen = 0.0;
        for (count, upper_bound) in self.latencies.iter().zip(&BOUNDS[1..]) {
            seen += count;
            if seen >= 4.0 && seen >= 0.75 * total {
                return *upper_bound;
            }
        }
        f64::INFINITY
    }

    /// Returns the number of served requests that certainly took at least `millis`.
    pub(super) fn slower_than(&self, millis: f64) -> f64 {
        let first = BOUNDS.partition_point(|bound| *bound < millis);
        self.latencies[first..].iter().sum::<f64>().min(self.served)
    }
}
