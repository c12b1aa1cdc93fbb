//! Turns the increase of an object's [`Deliveries`] into a sample for the judge.

use crate::judge::Window;
use lb_proxy::model::proxy::ProxyCounters;
use lb_proxy::model::proxy::deliveries::{Deliveries, Delivery};
use lb_proxy::model::proxy::latency::{BOUNDS, BUCKETS, Latency};
use lb_wire::thread::PerThread;

/// Indexes of the latency histograms.
pub(super) const CONNECT_STAGE: usize = 1;
pub(super) const RESPONSE_STAGE: usize = 2;

pub(super) const FAILED_CONNECTIONS: &str = "failed connections";
/// The kinds of error, in the order of [`Sample::errors`].
pub(super) const CAUSES: [&str; 8] = [
    "5xx responses",
    FAILED_CONNECTIONS,
    "invalid or missing responses",
    "failed TLS handshakes",
    "failed gRPC calls",
    "redirects in a loop",
    "clients that give up waiting",
    "responses that stall",
];

/// The counters of one frontend, backend or server, summed over the threads.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) sessions: u64,
    requests: u64,
    served: [u64; BUCKETS],
    unserved: [u64; Delivery::COUNT],
    awaited: u64,
    intended_refusals: u64,
    intended_errors: u64,
    ended_sessions: u64,
    cut_sessions: u64,
    /// The number and the sum of the measured latencies.
    responses: u64,
    micros: u64,
}

/// The facts about an object's past that decide what its counts mean.
#[derive(Clone, Copy, Default)]
pub(super) struct Past {
    pub(super) has_served: bool,
    /// Whether the object has served no request for several seconds.
    pub(super) is_starved: bool,
    /// Whether other servers of a server's backend serve requests. One of them may get the retry after a 401.
    pub(super) has_serving_peers: bool,
    /// Whether a frontend can select a backend.
    pub(super) has_routes: bool,
}

/// The traffic of one interval.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) window: Window,
    pub(super) sessions: u64,
    pub(super) requests: u64,
    pub(super) errors: [u64; CAUSES.len()],
    /// The number of requests for which a server must act next.
    pub(super) awaited: u64,
    /// The refused requests of clients that are not regular ones.
    pub(super) strays: u64,
    /// The TCP sessions and tunnels that have ended, and those of them that a timeout has cut short.
    pub(super) ended_sessions: u64,
    pub(super) cut_sessions: u64,
    /// The description of one refusal, and of one other error.
    pub(super) refusal: Option<String>,
    pub(super) error: Option<String>,
    /// The number and the sum of the measured latencies.
    pub(super) responses: u64,
    pub(super) micros: u64,
}

impl Sample {
    /// Takes the descriptions of errors from `counters`.
    pub(super) fn take_examples(&mut self, counters: &PerThread<ProxyCounters>) {
        for deliveries in counters.iter().map(|thread| &thread.deliveries) {
            self.refusal = deliveries.refusal.take().pop().or(self.refusal.take());
            self.error = deliveries.error.take().pop().or(self.error.take());
        }
    }

    /// Counts requests that are still open as stalled.
    pub(super) fn add_stalled(&mut self, count: u64) {
        let [.., stalled] = &mut self.errors;
        *stalled += count;
        self.window.abandoned += count as f64;
    }
}

impl Totals {
    /// Reads the counters, with the latencies of the histogram `stage`.
    pub(super) fn of(counters: &PerThread<ProxyCounters>, stage: usize) -> Self {
        let (latencies, micros) =
            Latency::total(counters.iter().filter_map(|thread| thread.latency.get()), stage);
        let mut sum = Self { responses: latencies.iter().sum(), micros, ..Self::default() };
        for thread in counters.iter() {
            sum.sessions += thread.sess_tot.get();
            sum.requests += thread.req_tot.get();
            sum.add(&thread.deliveries);
        }
        sum
    }

    fn add(&mut self, deliveries: &Deliveries) {
        let served = self.served.iter_mut().zip(&deliveries.served);
        for (total, count) in served.chain(self.unserved.iter_mut().zip(&deliveries.unserved)) {
            *total += count.get();
        }
        self.awaited = self.awaited.wrapping_add(deliveries.awaited.get());
        self.intended_refusals += deliveries.intended_refusals.get();
        self.intended_errors += deliveries.intended_errors.get();
        self.ended_sessions += deliveries.ended_sessions.get();
        self.cut_sessions += deliveries.cut_sessions.get();
    }

    pub(super) fn served(&self) -> u64 {
        self.served.iter().sum()
    }

    /// Returns the traffic of the `seconds` since `before`.
    pub(super) fn sample_since(&self, before: &Self, past: Past, seconds: f64) -> Sample {
        let count = |delivery: Delivery| {
            self.unserved[delivery as usize].saturating_sub(before.unserved[delivery as usize])
        };
        let mut window = Window { seconds, ..Window::default() };
        for ((now, earlier), min_micros) in
            self.served.iter().zip(before.served).zip(std::iter::once(0).chain(BOUNDS))
        {
            let served = now.saturating_sub(earlier) as f64;
            window.served += served;
            window.add_latency(min_micros as f64 / 1000.0, served);
        }

        let mut error_statuses = count(Delivery::ErrorStatus);
        let mut refused = count(Delivery::Refused) + count(Delivery::Stray);
        let mut abandoned = count(Delivery::Abandoned);
        // Any client can request a host that matches no backend. That is an error only if none can be served.
        if past.has_served || past.has_routes {
            refused += count(Delivery::Unmatched);
        } else {
            error_statuses += count(Delivery::Unmatched);
        }
        // These are steps towards a success, unless none follows.
        if past.is_starved {
            refused += if past.has_serving_peers { 0 } else { count(Delivery::Challenged) };
            abandoned += count(Delivery::Cancelled);
        }
        // Servers that have never answered are taken to speak a one-way protocol.
        if past.has_served {
            abandoned += if past.is_starved { count(Delivery::Unconfirmed) } else { 0 };
            window.waiting = self.awaited.wrapping_sub(before.awaited).cast_signed() as f64;
        } else {
            window.served += count(Delivery::Unconfirmed) as f64;
        }

        let errors = [
            error_statuses,
            count(Delivery::ConnectFailed),
            count(Delivery::BadResponse),
            count(Delivery::BadHandshake),
            count(Delivery::CallFailed),
            count(Delivery::Looped),
            abandoned,
            count(Delivery::Stalled),
        ];
        let [failures @ .., _, stalled] = errors;
        window.failed = failures.iter().sum::<u64>() as f64;
        window.abandoned = (abandoned + stalled) as f64;
        window.unanswered = count(Delivery::Abandoned) as f64;
        window.refused = refused as f64;
        window.intended_failures = self.intended_errors.saturating_sub(before.intended_errors) as f64;
        window.intended_refusals = self.intended_refusals.saturating_sub(before.intended_refusals) as f64;

        let sessions = self.sessions.saturating_sub(before.sessions);
        Sample {
            window,
            sessions,
            requests: sessions.max(self.requests.saturating_sub(before.requests)),
            errors,
            awaited: self.awaited,
            strays: count(Delivery::Stray),
            responses: self.responses.saturating_sub(before.responses),
            micros: self.micros.saturating_sub(before.micros),
            ended_sessions: self.ended_sessions.saturating_sub(before.ended_sessions),
            cut_sessions: self.cut_sessions.saturating_sub(before.cut_sessions),
            refusal: None,
            error: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the served, failed, refused and abandoned requests among ten with the result `delivery`.
    fn outcomes(delivery: Delivery, past: Past) -> [f64; 4] {
        let mut totals = Totals::default();
        totals.unserved[delivery as usize] = 10;
        let window = totals.sample_since(&Totals::default(), past, 2.0).window;
        [window.served, window.failed, window.refused, window.abandoned]
    }

    const SERVING: Past =
        Past { has_served: true, is_starved: false, has_serving_peers: false, has_routes: false };
    const STARVED: Past = Past { is_starved: true, ..SERVING };
    const UNUSED: Past = Past { has_served: false, ..STARVED };

    #[test]
    fn logins_and_cancelled_requests_count_only_if_no_success_follows() {
        assert_eq!(outcomes(Delivery::Challenged, SERVING), [0.0; 4]);
        assert_eq!(outcomes(Delivery::Cancelled, SERVING), [0.0; 4]);
        assert_eq!(outcomes(Delivery::Challenged, STARVED), [0.0, 0.0, 10.0, 0.0]);
        assert_eq!(outcomes(Delivery::Challenged, Past { has_serving_peers: true, ..STARVED }), [0.0; 4]);
        assert_eq!(outcomes(Delivery::Cancelled, STARVED), [0.0, 0.0, 0.0, 10.0]);
    }

    #[test]
    fn requests_without_a_backend_are_refusals_unless_none_can_be_served() {
        assert_eq!(outcomes(Delivery::Unmatched, Past { has_routes: true, ..UNUSED }), [0.0, 0.0, 10.0, 0.0]);
        assert_eq!(outcomes(Delivery::Unmatched, SERVING), [0.0, 0.0, 10.0, 0.0]);
        assert_eq!(outcomes(Delivery::Unmatched, UNUSED), [0.0, 10.0, 0.0, 0.0]);
    }

    #[test]
    fn a_one_way_protocol_needs_no_answers() {
        assert_eq!(outcomes(Delivery::Unconfirmed, UNUSED), [10.0, 0.0, 0.0, 0.0]);
        assert_eq!(outcomes(Delivery::Unconfirmed, STARVED), [0.0, 0.0, 0.0, 10.0]);
    }

    #[test]
    fn answered_requests_lower_the_number_of_waiting_ones() {
        let before = Totals { awaited: 7, ..Totals::default() };
        let after = Totals { awaited: 2, ..Totals::default() };
        assert_eq!(after.sample_since(&before, SERVING, 2.0).window.waiting, -5.0);
    }
}
