//! This node's traffic over the last 15 minutes, in a fixed amount of memory.

use crate::record::record;
use haproxy_cfg_parser::model::Mode;
use lb_core::compile::Plan;
use lb_core::module::{Host, Task, TaskSpec};
use lb_core::proxy::latency::{BUCKETS, Latency};
use lb_core::status::serves_api;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

pub(crate) const INTERVAL_SECONDS: u64 = 2;
const MAX_SAMPLES: usize = 450;
/// Index of the wait for a server's response among the latency histograms.
const RESPONSE_STAGE: usize = 2;
const SERVER_ERRORS: usize = 4;

static SAMPLES: Mutex<VecDeque<Sample>> = Mutex::new(VecDeque::new());

pub(crate) const TASK: TaskSpec =
    TaskSpec { is_needed, start: |host| Box::new(Sampler { host, task: None }) };

record! {
    /// The counts of one interval.
    #[derive(Clone, Copy, Default)]
    pub(crate) struct Sample {
        /// The end of the interval, in Unix seconds.
        time: u64,
        requests: u64,
        errors: u64,
        latency: [u64; BUCKETS],
        /// The total of the response times that `latency` counts. The buckets are too wide to estimate a mean from.
        latency_sum_us: u64,
    }
}

pub(crate) fn after(time: u64) -> Vec<Sample> {
    SAMPLES.lock().iter().filter(|sample| sample.time > time).copied().collect()
}

fn is_needed(plan: &Plan) -> bool {
    plan.config.proxies.iter().flat_map(|proxy| &proxy.http_request).any(serves_api)
}

struct Sampler {
    host: Rc<dyn Host>,
    task: Option<tokio::task::JoinHandle<()>>,
}

impl Task for Sampler {
    fn update(&mut self, plan: &Plan) {
        if is_needed(plan) {
            self.task.get_or_insert_with(|| tokio::task::spawn_local(run(Rc::clone(&self.host))));
        } else if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

/// The counters of each frontend (`true`) and backend. A sum would fall when a reload removes a section.
type Totals = HashMap<(bool, String), Sample>;

fn totals(plan: &Plan) -> Totals {
    let mut all = Totals::new();
    // The console's own requests are not traffic.
    let api_sections = Vec::from_iter(
        plan.config
            .proxies
            .iter()
            .filter(|proxy| {
                proxy.http_request.iter().any(|rule| serves_api(rule) && rule.condition.is_none())
            })
            .map(|proxy| (proxy.kind.is_frontend(), proxy.name.clone())),
    );
    for frontend in &plan.frontends {
        let only_backend = frontend.default_backend.get().filter(|_| frontend.switching.is_empty());
        if only_backend.is_some_and(|backend| api_sections.contains(&(false, backend.name.clone()))) {
            continue;
        }
        let counters = &frontend.stats.counters;
        let requests = counters
            .sum(|own| if frontend.mode == Mode::Http { own.req_tot.get() } else { own.sess_tot.get() });
        all.insert(
            (true, frontend.name.clone()),
            Sample {
                requests,
                errors: counters.sum(|own| own.hrsp[SERVER_ERRORS].get()),
                ..Sample::default()
            },
        );
    }
    for backend in plan.backends.snapshot().iter() {
        let (counters, mut sample) = (&backend.stats.counters, Sample::default());
        match backend.mode {
            Mode::Http => {
                (sample.latency, sample.latency_sum_us) =
                    Latency::total(counters.iter().filter_map(|own| own.latency.get()), RESPONSE_STAGE);
            }
            _ => sample.errors = counters.sum(|own| own.econ.get()),
        }
        all.insert((false, backend.name.clone()), sample);
    }
    for section in &api_sections {
        all.remove(section);
    }
    all
}

fn increase(before: &Totals, now: &Totals, time: u64) -> Sample {
    let mut sum = Sample { time, ..Sample::default() };
    for (before, now) in now.iter().filter_map(|(key, now)| Some((before.get(key)?, now))) {
        sum.requests += now.requests.saturating_sub(before.requests);
        sum.errors += now.errors.saturating_sub(before.errors);
        sum.latency_sum_us += now.latency_sum_us.saturating_sub(before.latency_sum_us);
        (0..BUCKETS)
            .for_each(|index| sum.latency[index] += now.latency[index].saturating_sub(before.latency[index]));
    }
    sum
}

async fn run(host: Rc<dyn Host>) {
    let (mut before, mut previous) = (Totals::new(), 0);
    loop {
        // All nodes sample at the same times of day, so that their samples can be added.
        let clock = UNIX_EPOCH.elapsed().unwrap_or_default();
        let time = (clock.as_secs() + 1).next_multiple_of(INTERVAL_SECONDS);
        tokio::time::sleep(Duration::from_secs(time).saturating_sub(clock)).await;
        let (now, mut samples) = (totals(&host.plan()), SAMPLES.lock());
        // After a pause or a change of the clock, the length of the interval is unknown.
        if time == previous + INTERVAL_SECONDS {
            samples.retain(|sample| {
                sample.time < time && time - sample.time < MAX_SAMPLES as u64 * INTERVAL_SECONDS
            });
            samples.push_back(increase(&before, &now, time));
        }
        (before, previous) = (now, time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_has_the_response_time_of_its_own_interval() {
        let totals = |latency_sum_us| {
            let sample = Sample { latency_sum_us, ..Sample::default() };
            Totals::from([((false, "app".to_owned()), sample)])
        };
        assert_eq!(increase(&totals(1_000), &totals(4_001_000), 2).latency_sum_us, 4_000_000);
    }
}
