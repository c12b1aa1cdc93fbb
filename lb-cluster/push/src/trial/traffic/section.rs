//! Detects whether one frontend or backend (a *section*) serves its clients worse after a configuration change. No I/O.
//!
//! The input is a series of tallies, each of which counts recent requests by their result ([`Experience`]). This module
//! converts them to [`Window`]s for a [`Monitor`] of lb-engine's `judge`. That compares them with the traffic before the
//! change, and reports a *loss* of service if requests fail, wait or slow down.
//!
//! Each port and each route (a host and path) has a monitor of its own, so that other traffic cannot hide its failure.

use lb_engine::judge::{Cause, Monitor, Window};
use lb_proxy::serve::outcomes::{Experience, Tally};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Number of requests that a comparison needs.
const MIN_EVENTS: u32 = 4;
/// Time without any response after which even a few pending requests count as a hang, in seconds. Their number may
/// never grow, because a client that waits for a response sends no further request.
const MAX_SILENCE: f64 = 10.0;
/// The times without any response during which pending requests prolong a trial, in seconds. A hang is detected within
/// them.
const SUSPICIOUS_SILENCE: Range<f64> = 1.0..2.0 * MAX_SILENCE;

/// A section before the change. A new worker inherits it as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SectionBaseline {
    pub(super) tally: Tally,
    /// The time that `tally` covers.
    pub(super) time: Duration,
    /// Whether its counters show that it has served clients, with few failed connections.
    pub(super) has_worked: bool,
    /// Whether its servers have ever sent data.
    pub(super) has_answered: bool,
    /// Whether the status reported no failures, and none had just occurred.
    pub(super) was_healthy: bool,
    /// See [`Backlog::waiting`].
    pub(super) waiting: u32,
}

/// The clients that wait for a section at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    /// A measure of the clients that wait for the section: the active requests of an HTTP backend, or the queue length
    /// of a TCP backend. A frontend cannot count them, and reports 1 at its `maxconn` and 0 otherwise.
    pub(super) waiting: u32,
    /// Whether a limit holds clients back.
    pub(super) is_full: bool,
}

/// The kinds of failure that the change can have caused in a section. The others are ignored.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttributableFailures {
    pub(super) errors: bool,
    pub(super) timeouts: bool,
    /// TCP sessions without data from their server.
    pub(super) unanswered: bool,
}

impl AttributableFailures {
    fn includes(self, experience: Experience) -> bool {
        match experience {
            Experience::Served | Experience::Intended | Experience::Redirected => false,
            // The client has aborted the TLS handshake, for example because it rejects the certificate.
            Experience::Distrusted => true,
            Experience::TimedOut => self.timeouts,
            Experience::Unanswered => self.unanswered,
            _ => self.errors,
        }
    }
}

/// One section's traffic since the change.
pub(super) struct SectionMonitor {
    overall: RequestMonitor,
    ports: BTreeMap<u32, RequestMonitor>,
    routes: BTreeMap<u32, RequestMonitor>,
    /// [`Backlog::waiting`] before the change, and at the last sample.
    usual_waiting: u32,
    last_waiting: u32,
    /// Seconds since the last response.
    silent_seconds: f64,
}

impl SectionMonitor {
    pub(super) fn new(before: &SectionBaseline, attributable: AttributableFailures) -> Self {
        let new_monitor = |tally: &Tally| RequestMonitor::new(tally, before.time, attributable);
        let new_monitors = |parts: &BTreeMap<u32, Tally>| -> BTreeMap<u32, RequestMonitor> {
            let used = parts.iter().filter(|(_, tally)| tally.count(Experience::Served) >= MIN_EVENTS);
            used.map(|(key, tally)| (*key, new_monitor(tally))).collect()
        };
        let routing_failures =
            before.tally.count(Experience::Unreachable) + before.tally.count(Experience::Looped);
        Self {
            overall: RequestMonitor {
                has_worked: before.has_worked && routing_failures == 0,
                ..new_monitor(&before.tally)
            },
            ports: new_monitors(&before.tally.ports),
            routes: new_monitors(&before.tally.routes),
            usual_waiting: before.waiting,
            last_waiting: before.waiting,
            silent_seconds: 0.0,
        }
    }

    /// Adds the traffic of the last `seconds`. Returns a description of the loss, if there is one.
    pub(super) fn add(&mut self, tally: &Tally, backlog: Backlog, seconds: f64) -> Option<String> {
        let mut window = self.overall.record(tally, seconds);
        window.waiting = self.newly_waiting(&window, backlog);
        if let Some(loss) = self.overall.find_loss(&window) {
            return Some(loss);
        }
        if let Some((port, loss)) = find_loss_in_parts(&mut self.ports, &tally.ports, seconds) {
            return Some(format!("on port {port}, {loss}"));
        }
        let (_, loss) = find_loss_in_parts(&mut self.routes, &tally.routes, seconds)?;
        Some(format!("for one host and path, {loss}"))
    }

    /// Estimates how many more clients wait than at the last sample.
    fn newly_waiting(&mut self, window: &Window, backlog: Backlog) -> f64 {
        let previous = std::mem::replace(&mut self.last_waiting, backlog.waiting);
        self.silent_seconds = if window.total() > 0.0 { 0.0 } else { self.silent_seconds + window.seconds };
        if backlog.waiting > self.usual_waiting && (backlog.is_full || self.silent_seconds >= MAX_SILENCE) {
            // Clients that are held back cannot be counted, so assume the usual demand.
            return self.overall.monitor.usual_rate() * window.seconds - window.served;
        }
        f64::from(backlog.waiting) - f64::from(previous)
    }

    /// Returns whether requests pile up without a response, which may yet turn out to be a hang.
    pub(super) fn is_undecided(&self) -> bool {
        self.last_waiting > self.usual_waiting && SUSPICIOUS_SILENCE.contains(&self.silent_seconds)
    }

    /// Returns the number of requests since the change.
    pub(super) fn total(&self) -> u32 {
        sum(&self.overall.counts)
    }

    /// Describes the redirects, if they have become a clearly larger share of the traffic.
    pub(super) fn new_redirects(&self, before: &SectionBaseline) -> Option<String> {
        let old = before.tally.count(Experience::Redirected);
        let old_total = sum(&before.tally.counts);
        let new = *self.overall.counts.get(&Experience::Redirected)?;
        let total = self.total();

        let share = |count: u32, total: u32| f64::from(count) / f64::from(total.max(1));
        if new < MIN_EVENTS || old_total < MIN_EVENTS || share(new, total) < 2.0 * share(old, old_total) + 0.1
        {
            return None;
        }
        Some(format!("{new} of {total} requests were redirected; before, {old} of {old_total}."))
    }

    /// Describes the sessions and tunnels that a changed timeout has begun to end. Those that were open before the
    /// change are missing from the baseline, so a loss among long-lived ones is often not certain.
    pub(super) fn new_timeouts(&self, before: &SectionBaseline) -> Option<String> {
        let count = *self.overall.counts.get(&Experience::TimedOut)?;
        let is_new = self.overall.attributable.timeouts && before.tally.count(Experience::TimedOut) == 0;
        (is_new && count >= MIN_EVENTS)
            .then(|| format!("{count} sessions or tunnels were ended by a timeout."))
    }
}

/// Adds `tallies` to the monitors of a section's ports or routes. Returns the key and description of the first loss.
fn find_loss_in_parts(
    monitors: &mut BTreeMap<u32, RequestMonitor>,
    tallies: &BTreeMap<u32, Tally>,
    seconds: f64,
) -> Option<(u32, String)> {
    let idle = Tally::default();
    for (key, part) in monitors {
        let window = part.record(tallies.get(key).unwrap_or(&idle), seconds);
        if let Some(loss) = part.find_loss(&window) {
            return Some((*key, loss));
        }
    }
    None
}

fn sum(counts: &BTreeMap<Experience, u32>) -> u32 {
    counts.values().copied().fold(0, u32::saturating_add)
}

/// The requests of a section, or of one of its ports or routes.
struct RequestMonitor {
    monitor: Monitor,
    attributable: AttributableFailures,
    /// Whether requests reached their servers reliably before the change. If so, unreachable servers and redirect
    /// loops count as failures even when the baseline has little traffic.
    has_worked: bool,
    counts: BTreeMap<Experience, u32>,
    /// A correction that is still to be subtracted from the served requests. A TCP session or a tunnel counts as
    /// served when it begins, so it must be subtracted from a later window if it times out or gets no data.
    pending_deductions: f64,
}

impl RequestMonitor {
    fn new(before: &Tally, time: Duration, attributable: AttributableFailures) -> Self {
        let with_monitor = |monitor: Monitor| Self {
            monitor,
            attributable,
            has_worked: false,
            counts: BTreeMap::new(),
            pending_deductions: 0.0,
        };
        // A temporary instance converts the earlier tally by the same rules as the later ones.
        let mut baseline = with_monitor(Monitor::default()).record(before, time.as_secs_f64());
        // Discard a baseline in which the servers handled almost nothing, as behind a maintenance page.
        if before.count(Experience::Served) < MIN_EVENTS / 2 {
            baseline = Window::default();
        }
        with_monitor(Monitor::for_trial(&baseline))
    }

    /// Adds `tally` to the counts, and converts it to a [`Window`] of `seconds`.
    fn record(&mut self, tally: &Tally, seconds: f64) -> Window {
        let mut window = Window { seconds, ..Window::default() };
        for (&experience, &count) in &tally.counts {
            let total = self.counts.entry(experience).or_default();
            *total = total.saturating_add(count);

            let count = f64::from(count);
            match experience {
                Experience::Served | Experience::Intended => window.served += count,
                _ if !self.attributable.includes(experience) => {}
                Experience::Unreachable | Experience::Looped if self.has_worked => window.failed += count,
                Experience::Distrusted => window.failed_handshakes += count,
                Experience::Abandoned => window.abandoned += count,
                Experience::TimedOut | Experience::Unanswered => {
                    window.abandoned += count;
                    self.pending_deductions += count;
                }
                // One client can provoke a server's errors, so they count as refusals, which are weaker evidence than
                // failures.
                _ => window.refused += count,
            }
        }

        let deducted = self.pending_deductions.min(window.served);
        window.served -= deducted;
        self.pending_deductions -= deducted;
        for (millis, count) in tally.latencies() {
            window.add_latency(millis, count.into());
        }
        window
    }

    /// Passes `window` to the monitor. If that detects a loss of service, describes the most frequent symptom.
    fn find_loss(&mut self, window: &Window) -> Option<String> {
        self.monitor.add(window, None);
        let loss = self.monitor.fault()?.loss;
        let blamed = self.counts.iter().filter(|(experience, _)| self.attributable.includes(**experience));
        let symptom = match (loss.cause, blamed.max_by_key(|(_, count)| **count)) {
            (Cause::Slow, _) => "took several times as long",
            (Cause::Waiting, _) | (_, None) => "were kept waiting",
            (_, Some((experience, _))) => describe(*experience),
        };
        Some(format!(
            "{:.0} % of the requests {symptom}; before, it served its clients.",
            loss.share() * 100.0
        ))
    }
}

fn describe(experience: Experience) -> &'static str {
    match experience {
        Experience::Served | Experience::Intended | Experience::Redirected => "were answered",
        Experience::Unreachable => "reached no server",
        Experience::Failed => "failed",
        Experience::Rejected => "were rejected as invalid or not found",
        Experience::Abandoned => "were given up by their clients",
        Experience::Looped => "were redirected in a loop",
        Experience::Distrusted => "ended when the client aborted the TLS handshake",
        Experience::TimedOut => "were ended by a timeout",
        Experience::Unanswered => "got no data from their server",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Experience::*;

    fn tally(events: &[(Experience, u32)], millis: u64) -> Tally {
        let mut tally = Tally::default();
        for (experience, count) in events {
            let latency = (*experience == Served).then_some(Duration::from_millis(millis));
            for _ in 0..*count {
                tally.add(*experience, latency);
            }
        }
        tally
    }

    /// Starts a trial after one second with 100 requests, of which 20 were for one port and route.
    fn start() -> SectionMonitor {
        let mut before =
            SectionBaseline { time: Duration::from_secs(1), has_worked: true, ..SectionBaseline::default() };
        before.tally = tally(&[(Served, 100)], 1);
        before.tally.ports.insert(443, tally(&[(Served, 20)], 1));
        before.tally.routes.insert(7, tally(&[(Served, 20)], 1));
        SectionMonitor::new(&before, AttributableFailures { errors: true, timeouts: false, unanswered: true })
    }

    /// Repeats `tally` every 100 ms for twenty seconds.
    fn repeat(tally: &Tally, now: Backlog) -> Option<String> {
        let mut service = start();
        (0..200).find_map(|_| service.add(tally, now, 0.1))
    }

    fn verdict(events: &[(Experience, u32)], millis: u64, waiting: u32) -> Option<String> {
        repeat(&tally(events, millis), Backlog { waiting, is_full: false })
    }

    #[test]
    fn a_loss_needs_an_explanation() {
        for experience in [Unreachable, Failed, Rejected, Abandoned, Looped, Distrusted] {
            assert!(verdict(&[(experience, 10)], 1, 0).is_some(), "{experience:?}");
            assert_eq!(verdict(&[(Served, 10), (experience, 100)], 1, 0), None, "{experience:?}");
        }
        assert_eq!(verdict(&[], 1, 0), None);
        assert_eq!(verdict(&[(Intended, 10), (Rejected, 1)], 1, 0), None);
        assert_eq!(verdict(&[(Served, 10), (TimedOut, 10)], 1, 0), None);
    }

    #[test]
    fn waiting_and_slow_responses_are_losses() {
        assert!(verdict(&[], 1, 3).is_some());
        assert_eq!(verdict(&[(Served, 10)], 1, 3), None);
        assert!(verdict(&[(Served, 10)], 600, 0).is_some());
        assert!(verdict(&[(Served, 2)], 40, 0).is_some());
        assert_eq!(verdict(&[(Served, 10)], 40, 0), None);
    }

    #[test]
    fn a_lull_with_pending_requests_is_a_loss_only_at_a_limit() {
        let lull = tally(&[(Served, 1)], 1);
        assert_eq!(repeat(&lull, Backlog { waiting: 5, is_full: false }), None);
        assert!(repeat(&lull, Backlog { waiting: 5, is_full: true }).is_some());
    }

    #[test]
    fn other_traffic_hides_no_lost_route_or_port() {
        let mut lost_route = tally(&[(Served, 8), (Rejected, 2)], 1);
        lost_route.routes.insert(7, tally(&[(Rejected, 2)], 1));
        assert!(repeat(&lost_route, Backlog::default()).is_some_and(|text| text.contains("host and path")));

        let mut lost_port = tally(&[(Served, 8), (Distrusted, 2)], 1);
        lost_port.ports.insert(443, tally(&[(Distrusted, 2)], 1));
        assert!(repeat(&lost_port, Backlog::default()).is_some_and(|text| text.contains("port 443")));
    }

    #[test]
    fn a_few_cut_tunnels_are_noted_if_a_timeout_has_changed() {
        for timeouts in [false, true] {
            let before = SectionBaseline::default();
            let attributable = AttributableFailures { errors: true, timeouts, unanswered: true };
            let mut service = SectionMonitor::new(&before, attributable);
            let traffic = tally(&[(Served, 100), (TimedOut, 5)], 1);
            assert_eq!(service.add(&traffic, Backlog::default(), 1.0), None);
            assert_eq!(service.new_timeouts(&before).is_some(), timeouts);
        }
    }

    #[test]
    fn three_failed_connections_in_a_row_are_a_loss() {
        let rollback = |experiences: [Experience; 4]| {
            let mut service = start();
            let mut add = |one| service.add(&tally(&[(one, 1)], 1), Backlog::default(), 3.0);
            experiences.into_iter().position(|one| add(one).is_some())
        };
        assert_eq!(rollback([Unreachable; 4]), Some(2));
        assert_eq!(rollback([Unreachable, Served, Unreachable, Unreachable]), None);
    }
}
