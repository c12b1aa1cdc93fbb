//! Compares the verdicts on generated histories with what their clients got.
//!
//! `LB_SEED` is the first seed, and `LB_HISTORIES` the number of seeds per test. `--nocapture` shows the figures.

mod lockouts;
mod site;

use super::{Monitor, Window};
use site::{Event, FAULTS, FRONTEND, HARMLESS, Pattern, Site};
use std::collections::BTreeMap;
use std::ops::Range;

/// Seconds between two samples, normally and during the trial of a push.
const STATUS_STEP: f64 = 2.0;
const TRIAL_STEP: f64 = 0.5;

fn seeds(default_count: u64) -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("LB_SEED").unwrap_or(1);
    first..first + number("LB_HISTORIES").unwrap_or(default_count)
}

/// The wrong verdicts among some histories.
#[derive(Default)]
struct Score {
    total: usize,
    wrong_seeds: BTreeMap<(Event, Pattern), Vec<u64>>,
}

impl Score {
    fn add(&mut self, seed: u64, site: &Site, is_right: bool) {
        self.total += 1;
        if !is_right {
            self.wrong_seeds.entry((site.event, site.pattern)).or_default().push(seed);
        }
    }

    #[track_caller]
    fn assert_at_most(&self, max_percent: f64, what: &str) {
        let wrong: usize = self.wrong_seeds.values().map(Vec::len).sum();
        let percent = 100.0 * wrong as f64 / self.total as f64;
        println!("{what}: {wrong} of {} ({percent:.2} %)", self.total);
        for (kind, seeds) in &self.wrong_seeds {
            println!("    {kind:?}: {}, such as seed {}", seeds.len(), seeds[0]);
        }
        assert!(percent <= max_percent);
    }
}

/// Returns whether the event has cost a tenth of the requests, and enough of them to tell it from bad luck.
fn is_harmful(site: &Site) -> bool {
    site.harmed >= 0.1 * site.requests && site.harmed >= 20.0
}

struct Status {
    site: Site,
    monitors: Vec<Monitor>,
    time: f64,
    step: f64,
}

impl Status {
    /// Starts a minute before the event.
    fn new(seed: u64, events: &[Event]) -> Self {
        let site = Site::new(seed, events);
        Self { monitors: vec![Monitor::default(); site.object_count()], site, time: -60.0, step: STATUS_STEP }
    }

    /// Returns, for each sample until `end`, the objects that have a fault.
    fn run_until(&mut self, end: f64) -> Vec<Vec<usize>> {
        let mut reports = Vec::new();
        while self.time < end {
            let mut sample = self.site.sample(self.time, self.step);
            for backend in self.site.backends() {
                sample[FRONTEND].unrouted += self.monitors[backend].unrouted(&sample[backend]);
            }

            let mut faulty = Vec::new();
            for (object, window) in sample.iter().enumerate() {
                self.monitors[object].add(window, None);
                if self.monitors[object].fault().is_some() {
                    faulty.push(object);
                }
            }
            reports.push(faulty);
            self.time += self.step;
        }
        reports
    }
}

/// Scores whether the status names an affected object within 30 s, in the histories that are relevant.
fn score_faults(seeds: Range<u64>, events: &[Event], is_relevant: fn(&Site) -> bool) -> Score {
    let mut score = Score::default();
    for seed in seeds {
        let mut status = Status::new(seed, events);
        status.run_until(0.0);
        let named = status.run_until(30.0).concat();
        if is_relevant(&status.site) {
            score.add(seed, &status.site, named.iter().any(|object| status.site.is_affected(*object)));
        }
    }
    score
}

/// Scores whether the status stays clear, in the histories that are relevant.
fn score_harmless(seeds: Range<u64>, events: &[Event], is_relevant: fn(&Site) -> bool) -> Score {
    let mut score = Score::default();
    for seed in seeds {
        let mut status = Status::new(seed, events);
        if is_relevant(&status.site) {
            let is_quiet = status.run_until(60.0).iter().all(Vec::is_empty);
            score.add(seed, &status.site, is_quiet);
        }
    }
    score
}

#[test]
fn the_status_names_faults_within_thirty_seconds() {
    score_faults(seeds(1000), FAULTS, is_harmful).assert_at_most(2.0, "missed faults");
}

#[test]
fn the_status_names_redirect_loops() {
    score_faults(seeds(100), &[Event::RedirectLoop], is_harmful).assert_at_most(2.0, "missed loops");
}

#[test]
fn the_status_names_a_hanging_server_that_gets_few_requests() {
    let is_relevant = |site: &Site| site.pattern != Pattern::Quiet && (8.0..14.0).contains(&site.harmed);
    score_faults(seeds(400), &[Event::AvoidedHang], is_relevant).assert_at_most(15.0, "missed hangs");
}

#[test]
fn healthy_histories_raise_no_problem() {
    score_harmless(seeds(600), HARMLESS, |_| true).assert_at_most(1.0, "false alarms");
}

#[test]
fn requests_for_unknown_hosts_raise_no_problem() {
    score_harmless(seeds(200), &[Event::UnknownHosts], |_| true)
        .assert_at_most(3.0, "alarms for unknown hosts");
}

#[test]
fn new_long_polls_beside_steady_traffic_raise_no_problem() {
    let is_steady = |site: &Site| site.pattern != Pattern::Bursty;
    score_harmless(seeds(200), &[Event::NewLongPolls], is_steady)
        .assert_at_most(15.0, "alarms for long polls");
}

#[test]
fn a_fault_stays_listed_until_its_repair() {
    let mut score = Score::default();
    for seed in seeds(60) {
        let mut status = Status::new(seed, FAULTS);
        status.run_until(30.0);
        let is_relevant = is_harmful(&status.site);
        let during = status.run_until(600.0);
        if !is_relevant || during[0].is_empty() {
            continue;
        }
        let fault = std::mem::replace(&mut status.site.event, Event::Nothing);
        let has_ended = status.run_until(760.0).iter().any(Vec::is_empty);
        status.site.event = fault;
        score.add(seed, &status.site, has_ended && !during.iter().any(Vec::is_empty));
    }
    score.assert_at_most(3.0, "faults that ended early or never");
}

#[test]
fn a_quiet_server_that_fails_every_request_has_a_fault_until_it_succeeds() {
    let mut monitor = Monitor::default();
    let mut has_fault_after = |served: f64, failed: f64| {
        monitor.add(&Window { seconds: 30.0, served, failed, ..Window::default() }, None);
        monitor.fault().is_some()
    };
    assert!(!has_fault_after(1.0, 0.0));
    for count in 1..=100 {
        assert_eq!(has_fault_after(0.0, 1.0), count >= 5);
    }
    assert!(!has_fault_after(1.0, 0.0));
}

/// Returns whether the status names a fault within a trial of 30 s.
fn is_rolled_back(status: &mut Status) -> bool {
    status.run_until(0.0);
    status.step = TRIAL_STEP;
    !status.run_until(30.0).concat().is_empty()
}

#[test]
fn a_trial_keeps_harmless_changes() {
    let mut score = Score::default();
    for seed in seeds(300) {
        let mut status = Status::new(seed, HARMLESS);
        let is_kept = !is_rolled_back(&mut status);
        score.add(seed, &status.site, is_kept);
    }
    score.assert_at_most(2.0, "harmless changes undone");
}

#[test]
fn a_trial_undoes_the_loss_of_a_whole_route() {
    let mut score = Score::default();
    for seed in seeds(300) {
        let mut status = Status::new(
            seed,
            &[Event::Errors, Event::NotFound, Event::Slow, Event::GiveUp, Event::MissingHeader],
        );
        status.site.strength = 1.0;
        let is_undone = is_rolled_back(&mut status);
        if is_harmful(&status.site) {
            score.add(seed, &status.site, is_undone);
        }
    }
    score.assert_at_most(5.0, "harmful changes kept");
}
