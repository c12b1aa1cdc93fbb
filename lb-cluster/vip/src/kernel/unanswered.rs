//! Detects a port of a VIP at which connection attempts arrive, and none is answered. Performs no I/O.
//!
//! An attempt is a SYN, and its answer is the SYN-ACK. The kernel answers forged addresses, and clients that a rule
//! rejects later, so neither matters here. Only the attempts of clients that the port has answered before count,
//! because a firewall may be meant to drop all others.
//!
//! The result is only a suspicion. The firewall may have banned that client, or the client may send malformed SYNs.

use super::Connection;
use crate::Moment;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Number of connections, and time from the first SYN to the last, at which a port is reported.
const MIN_ATTEMPTS: usize = 3;
const MIN_DURATION: Duration = Duration::from_secs(5);
/// Time without an attempt after which the earlier ones are forgotten.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time without an attempt after which another node's suspicion of a port ends.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(600);
/// Age and size at which a generation of known clients is complete. The last two generations are kept.
const GENERATION_TIME: Duration = Duration::from_secs(3600);
const GENERATION_SIZE: usize = 4096;
const MAX_PORTS: usize = 64;
const MAX_ATTEMPTS_PER_PORT: usize = 1000;

/// The recent TCP handshakes on the VIPs.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// Some of the connections whose SYN has arrived.
    pub(super) attempts: Vec<Connection>,
    /// Some of the connections whose SYN-ACK has left.
    pub(super) answers: Vec<Connection>,
    /// All ports from which a SYN-ACK has left.
    pub(super) answering: HashSet<SocketAddr>,
}

/// A port that has stopped answering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unanswered {
    /// The first of the attempts. Its `address` is the VIP and the port.
    pub first: Connection,
    /// Time of that attempt on the monotonic [`clock`](super::clock).
    pub since: Moment,
    /// Lower bound of the number of attempts.
    pub attempts: usize,
    /// Number of their source addresses.
    pub clients: usize,
}

/// The attempts on one port since its last answer.
#[derive(Debug)]
struct Attempts {
    first: Connection,
    first_at: Moment,
    last_at: Moment,
    sources: HashSet<SocketAddr>,
}

impl Attempts {
    fn summary(&self) -> Option<Unanswered> {
        if self.sources.len() < MIN_ATTEMPTS || self.last_at < self.first_at + MIN_DURATION {
            return None;
        }
        let clients: HashSet<IpAddr> = self.sources.iter().map(SocketAddr::ip).collect();
        Some(Unanswered {
            first: self.first,
            since: self.first_at,
            attempts: self.sources.len(),
            clients: clients.len(),
        })
    }
}

/// The clients that each port has recently answered.
#[derive(Debug, Default)]
struct KnownClients {
    current: HashSet<(IpAddr, SocketAddr)>,
    previous: HashSet<(IpAddr, SocketAddr)>,
    current_since: Moment,
}

impl KnownClients {
    fn add(&mut self, now: Moment, answers: &[Connection]) {
        if self.current.len() >= GENERATION_SIZE || now >= self.current_since + GENERATION_TIME {
            self.previous = std::mem::take(&mut self.current);
            self.current_since = now;
        }
        self.current.extend(answers.iter().map(|answer| (answer.client.ip(), answer.address)));
    }

    fn contains(&self, attempt: &Connection) -> bool {
        let key = (attempt.client.ip(), attempt.address);
        self.current.contains(&key) || self.previous.contains(&key)
    }
}

#[derive(Debug, Default)]
pub(super) struct Detector {
    known: KnownClients,
    /// The ports on which every client counts, each with the time at which that ends.
    suspected: BTreeMap<SocketAddr, Moment>,
    silent: BTreeMap<SocketAddr, Attempts>,
    worst: Option<Unanswered>,
}

impl Detector {
    /// Counts every client of `port` until it answers one. Another holder has found it unanswered, and this node may
    /// have the same firewall without knowing any client.
    pub(super) fn suspect(&mut self, now: Moment, port: SocketAddr) {
        self.suspected.retain(|_, until| now < *until);
        if self.suspected.len() < MAX_PORTS {
            self.suspected.insert(port, now + SUSPICION_TIMEOUT);
        }
    }

    pub(super) fn observe(&mut self, now: Moment, sample: &Sample) {
        self.known.add(now, &sample.answers);
        self.suspected.retain(|port, until| now < *until && !sample.answering.contains(port));
        self.silent.retain(|port, attempts| {
            now < attempts.last_at + IDLE_TIMEOUT && !sample.answering.contains(port)
        });

        for attempt in sample.attempts.iter().filter(|attempt| !sample.answering.contains(&attempt.address)) {
            if let Some(until) = self.suspected.get_mut(&attempt.address) {
                *until = now + SUSPICION_TIMEOUT;
            } else if !self.known.contains(attempt) {
                continue;
            }
            self.count(now, *attempt);
        }

        // Prefer the port that is already reported, so that the report lasts while that port is being tested.
        let reported = self.worst.map(|worst| worst.first);
        let weight = |summary: &Unanswered| {
            if Some(summary.first) == reported { 2 * summary.clients } else { summary.clients }
        };
        let summaries = self.silent.values().filter_map(Attempts::summary);
        self.worst = summaries.max_by_key(weight);
    }

    fn count(&mut self, now: Moment, attempt: Connection) {
        if self.silent.len() >= MAX_PORTS && !self.silent.contains_key(&attempt.address) {
            return;
        }
        let attempts = self.silent.entry(attempt.address).or_insert_with(|| Attempts {
            first: attempt,
            first_at: now,
            last_at: now,
            sources: HashSet::new(),
        });
        attempts.last_at = now;
        if attempts.sources.len() < MAX_ATTEMPTS_PER_PORT {
            attempts.sources.insert(attempt.client);
        }
    }

    /// Forgets the attempts, because a node without the lease must not answer.
    pub(super) fn release(&mut self) {
        self.silent.clear();
        self.worst = None;
    }

    /// Returns an unanswered port. One with many clients is preferred.
    pub(super) fn worst(&self) -> Option<Unanswered> {
        self.worst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port() -> SocketAddr {
        ([10, 0, 0, 100], 80).into()
    }

    fn connection(client: u8, source_port: u16) -> Connection {
        Connection { client: ([192, 0, 2, client], source_port).into(), address: port() }
    }

    fn answer(detector: &mut Detector, second: u16, client: u8) {
        let connections = vec![connection(client, second)];
        let sample =
            Sample { attempts: connections.clone(), answers: connections, answering: [port()].into() };
        detector.observe(Duration::from_secs(second.into()), &sample);
    }

    /// Drops one connection of `client` in each of the `seconds`, and returns the number of reported attempts.
    fn drop_attempts(detector: &mut Detector, seconds: std::ops::Range<u16>, client: u8) -> Option<usize> {
        for second in seconds {
            let sample = Sample { attempts: vec![connection(client, second)], ..Sample::default() };
            detector.observe(Duration::from_secs(second.into()), &sample);
        }
        detector.worst().map(|unanswered| unanswered.attempts)
    }

    #[test]
    fn port_is_reported_while_it_drops_a_known_client_and_answers_nobody() {
        let mut detector = Detector::default();
        answer(&mut detector, 0, 1);
        assert_eq!(
            drop_attempts(&mut detector, 1..50, 2),
            None,
            "the firewall has never admitted this client"
        );
        assert_eq!(drop_attempts(&mut detector, 50..55, 1), None, "the fault is too short");
        assert_eq!(drop_attempts(&mut detector, 55..56, 1), Some(6));
        assert_eq!(detector.worst().map(|unanswered| unanswered.since), Some(Duration::from_secs(50)));

        answer(&mut detector, 56, 3);
        assert_eq!(detector.worst(), None);
        assert_eq!(drop_attempts(&mut detector, 57..67, 1), Some(10));
        assert_eq!(drop_attempts(&mut detector, 67..130, 2), None, "the known client has left");
    }

    #[test]
    fn suspected_port_counts_every_client_until_it_answers() {
        let mut detector = Detector::default();
        detector.suspect(Duration::ZERO, port());
        assert_eq!(drop_attempts(&mut detector, 1..901, 2), Some(900));

        answer(&mut detector, 901, 1);
        assert_eq!(drop_attempts(&mut detector, 902..950, 2), None);
    }
}
