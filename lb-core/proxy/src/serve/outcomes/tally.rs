//! Counts how well each frontend and backend serves its clients, while sampling is on.
//!
//! A configuration push compares these counts before and after the change, to decide whether to roll back. Each
//! section's [`Tally`] is also broken down by port and by route, so that the failure of a small part of its traffic
//! still shows.

use super::redirects::is_redirect;
use super::{Outcome, Placements, Visits, hash_route};
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::proxy::{Frontend, Listener};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const BUCKET_COUNT: usize = 20;
/// Maximum number of ports, and of routes, in the breakdown of one frontend or backend. Further keys are ignored. A
/// busy port or route is rarely lost this way, because it tends to appear early.
const MAX_BREAKDOWN_KEYS: usize = 64;

/// The result of a request or connection from the client's point of view. Unlike an [`Outcome`], it also distinguishes
/// results that are suspicious only if their share grows, such as 4xx statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Experience {
    Served,
    /// A denial or an error page that the configuration requests.
    Intended,
    /// No server, or no connection to it.
    Unreachable,
    /// No backend, or a server's error.
    Failed,
    /// A server's 4xx status, a request that is not HTTP, or a connection without its PROXY header.
    Rejected,
    /// The client gave up before the response.
    Abandoned,
    /// A redirect that is part of a loop.
    Looped,
    /// The client aborted the TLS handshake, typically because it rejected the certificate.
    Distrusted,
    /// A timeout ended a TCP session or a tunnel, which had counted as served.
    TimedOut,
    /// A TCP session, which had counted as served, ended without a byte from its server.
    Unanswered,
    /// A redirect that the configuration requests.
    Redirected,
}

/// The traffic counts of one frontend or backend. A new worker inherits them as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    pub counts: BTreeMap<Experience, u32>,
    /// A histogram of the response times. Bucket `n` counts those below 64 × 2^n microseconds.
    latencies: BTreeMap<u8, u32>,
    /// A frontend's traffic by the port of the listener.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<u32, Tally>,
    /// The traffic by [`super::Sample::route`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<u32, Tally>,
}

impl Tally {
    pub fn count(&self, experience: Experience) -> u32 {
        self.counts.get(&experience).copied().unwrap_or(0)
    }

    pub fn add(&mut self, experience: Experience, latency: Option<Duration>) {
        let count = self.counts.entry(experience).or_default();
        *count = count.saturating_add(1);
        if let Some(latency) = latency {
            // The bucket is the bit length of the latency in units of 64 microseconds.
            let bucket = (u128::BITS - (latency.as_micros() / 64).leading_zeros()).min(BUCKET_COUNT as u32);
            let count = self.latencies.entry(bucket as u8).or_default();
            *count = count.saturating_add(1);
        }
    }

    fn merge(&mut self, other: Self) {
        fn add_all<K: Ord>(to: &mut BTreeMap<K, u32>, from: BTreeMap<K, u32>) {
            for (key, more) in from {
                let count = to.entry(key).or_default();
                *count = count.saturating_add(more);
            }
        }
        add_all(&mut self.counts, other.counts);
        add_all(&mut self.latencies, other.latencies);
        for (own, theirs) in [(&mut self.ports, other.ports), (&mut self.routes, other.routes)] {
            for (key, tally) in theirs {
                if let Some(entry) = breakdown_entry(own, key) {
                    entry.merge(tally);
                }
            }
        }
    }

    /// Returns the lower bound of each latency bucket in milliseconds, and its count.
    pub fn latencies(&self) -> impl Iterator<Item = (f64, u32)> {
        self.latencies.iter().map(|(bucket, count)| (0.032 * f64::from(*bucket).exp2(), *count))
    }
}

/// Returns the tally of the port or route `key`, creating it if necessary. Returns `None` if `breakdown` is full, or if
/// `key` is 0, which means that there is no port or route.
fn breakdown_entry(breakdown: &mut BTreeMap<u32, Tally>, key: u32) -> Option<&mut Tally> {
    if key == 0 || (breakdown.len() >= MAX_BREAKDOWN_KEYS && !breakdown.contains_key(&key)) {
        return None;
    }
    Some(breakdown.entry(key).or_default())
}

/// One event to count. A `port` or `route` of 0 leaves the event out of that breakdown.
#[derive(Clone, Copy)]
struct Observation {
    experience: Experience,
    latency: Option<Duration>,
    port: u16,
    route: u32,
}

impl Observation {
    fn count_in(self, sections: &mut BTreeMap<String, Tally>, name: &str) {
        let count = |tally: &mut Tally| {
            tally.add(self.experience, self.latency);
            if let Some(port) = breakdown_entry(&mut tally.ports, self.port.into()) {
                port.add(self.experience, self.latency);
            }
            if let Some(route) = breakdown_entry(&mut tally.routes, self.route) {
                route.add(self.experience, self.latency);
            }
        };
        match sections.get_mut(name) {
            Some(tally) => count(tally),
            None => count(sections.entry(name.to_owned()).or_default()),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tallies {
    pub frontends: BTreeMap<String, Tally>,
    pub backends: BTreeMap<String, Tally>,
    pub visits: Visits,
    /// The servers that the clients have reached, by backend.
    pub placements: BTreeMap<String, Placements>,
}

impl Tallies {
    pub fn merge(&mut self, other: Self) {
        self.visits.merge(other.visits);
        for (backend, placements) in other.placements {
            self.placements.entry(backend).or_default().merge(placements);
        }
        for (own, theirs) in [(&mut self.frontends, other.frontends), (&mut self.backends, other.backends)] {
            for (name, tally) in theirs {
                own.entry(name).or_default().merge(tally);
            }
        }
    }
}

/// One shard's counts.
pub(super) struct Counter {
    pub(super) tallies: Tallies,
}

impl Counter {
    pub(super) const fn new() -> Self {
        Self {
            tallies: Tallies {
                frontends: BTreeMap::new(),
                backends: BTreeMap::new(),
                visits: Visits(BTreeMap::new()),
                placements: BTreeMap::new(),
            },
        }
    }

    /// Counts a connection that has ended without a valid request.
    pub(super) fn add_connection(
        &mut self,
        frontend: &Frontend,
        listener: Option<&Listener>,
        experience: Experience,
    ) {
        let port = listener.map_or(0, |listener| listener.port);
        Observation { experience, latency: None, port, route: 0 }
            .count_in(&mut self.tallies.frontends, &frontend.name);
    }

    fn add(&mut self, exchange: &Exchange, experience: Experience, latency: Option<Duration>) {
        let observation = Observation {
            experience,
            latency,
            port: exchange.session.listener.port,
            route: hash_route(exchange),
        };
        observation.count_in(&mut self.tallies.frontends, &exchange.frontend.name);
        if let Some(backend) = &exchange.backend {
            Observation { port: 0, ..observation }.count_in(&mut self.tallies.backends, &backend.name);
        }
    }

    pub(super) fn add_exchange(&mut self, exchange: &Exchange, outcome: Option<Outcome>, is_loop: bool) {
        let is_ended_by_client = matches!(exchange.termination.cause, Cause::Client | Cause::ClientTimeout)
            || exchange.server_connection.is_abandoned;
        let is_redirect = is_redirect(exchange.status());
        let experience = match outcome {
            _ if exchange.service.is_some() => return,
            None if is_ended_by_client && exchange.termination.phase != Phase::Tarpit => {
                Experience::Abandoned
            }
            None => return,
            Some(Outcome::Served) if is_loop => Experience::Looped,
            Some(Outcome::Served) if is_redirect && exchange.server.is_none() => Experience::Redirected,
            Some(Outcome::Served) if exchange.server_connection.status >= 400 => Experience::Rejected,
            Some(Outcome::Served) => Experience::Served,
            Some(Outcome::Denied) if exchange.has_no_request() && exchange.status() == 400 => {
                Experience::Rejected
            }
            Some(Outcome::NoServer | Outcome::ConnectFailed) => Experience::Unreachable,
            Some(Outcome::NoBackend | Outcome::ServerError) => Experience::Failed,
            Some(_) => Experience::Intended,
        };
        if exchange.times.connected.is_some()
            && let Some(backend) = &exchange.backend
        {
            self.tallies.placements.entry(backend.name.clone()).or_default().add(exchange);
        }

        let times = &exchange.times;
        let end = times.response.or(times.connected).unwrap_or_else(Instant::now);
        let latency = end.saturating_duration_since(times.request.unwrap_or(times.began));
        self.add(exchange, experience, (experience == Experience::Served).then_some(latency));
    }

    /// Counts a tunnel, or a TCP session that has reached its server, if it has ended badly.
    pub(super) fn add_session_end(&mut self, exchange: &Exchange) {
        let experience = match exchange.termination.cause {
            Cause::Killed | Cause::Down | Cause::Up | Cause::Proxy => return,
            _ if exchange.bytes_out == 0 && !exchange.server_connection.is_tunnel => Experience::Unanswered,
            Cause::ClientTimeout | Cause::ServerTimeout => Experience::TimedOut,
            _ => return,
        };
        self.add(exchange, experience, None);
    }
}
