//! Counters of what the clients of a frontend, backend or server have received, for `lb status`.

use super::latency::BUCKETS;
use super::visits::{ClientId, MAX_VISITS, Visit};
use crate::base::first_items::FirstItems;
use lb_wire::clock;
use lb_wire::thread::Counter;
use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// What a client has received. Only the first variant is a success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Served,
    /// A 5xx status.
    ErrorStatus,
    ConnectFailed,
    /// A response that was malformed, truncated or missing.
    BadResponse,
    /// A TLS handshake between the client and the server that did not complete.
    BadHandshake,
    /// A gRPC status that corresponds to a 5xx.
    CallFailed,
    /// A redirect that is part of a loop.
    Looped,
    /// The client got nothing, and gave up after it had waited for a second.
    Abandoned,
    /// The server has sent something, and then stopped. In a protocol that lb does not know, that may be normal.
    Stalled,
    /// A denial, a 4xx status or a failed handshake. Any client can provoke those.
    Refused,
    /// A loss that any client can provoke, of a client that is not a regular one.
    Stray,
    /// No backend matched.
    Unmatched,
    /// A refusal that is a usual step towards a success, such as a 401.
    Challenged,
    /// The client left within a second, as when it replaces a search.
    Cancelled,
    /// A TCP client sent data and left at once, which is normal in a one-way protocol.
    Unconfirmed,
}

impl Delivery {
    pub const COUNT: usize = Self::Unconfirmed as usize + 1;

    /// Returns whether any client can provoke this result.
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::Refused | Self::Stray | Self::Unmatched | Self::Challenged)
    }
}

/// One thread's counters.
#[derive(Debug, Default)]
pub struct Deliveries {
    /// The served requests, by the latency bucket of the time that their server has taken.
    pub served: [Counter; BUCKETS],
    /// The other requests, with a [`Delivery`] as the index.
    pub unserved: [Counter; Delivery::COUNT],
    /// Number of requests for which a server must act next.
    pub awaited: Counter,
    /// The refusals, and the other unserved requests, that a rule or an operator has asked for.
    pub intended_refusals: Counter,
    pub intended_errors: Counter,
    /// A frontend's TCP sessions and tunnels that have ended, and those of them that a timeout has cut short.
    pub ended_sessions: Counter,
    pub cut_sessions: Counter,
    /// A frontend's first requests since the status last took them.
    pub visits: FirstItems<Visit, MAX_VISITS>,
    /// The description of a refusal, and of another error, since the status last took it.
    pub refusal: FirstItems<String, 1>,
    pub error: FirstItems<String, 1>,
}

impl Deliveries {
    #[inline]
    pub(crate) fn count(&self, delivery: Delivery, latency_bucket: usize) {
        let counter = match delivery {
            Delivery::Served => self.served.get(latency_bucket),
            _ => self.unserved.get(delivery as usize),
        };
        if let Some(counter) = counter {
            counter.inc();
        }
    }

    /// Counts an attempt that has failed on a server, and that lb repeats.
    #[cold]
    pub(crate) fn count_failed_attempt(&self, delivery: Delivery, error: impl Display) {
        self.count(delivery, 0);
        self.error.offer(|| format!("An attempt failed: {error}."));
    }
}

/// The start and the end of the last period whose configuration was rolled back, on the process's clock.
static DISREGARDED_FROM: AtomicU64 = AtomicU64::new(0);
static DISREGARDED_UNTIL: AtomicU64 = AtomicU64::new(0);

/// Stops counting the losses of requests that began in `period`. They may fail long after its configuration has gone.
pub fn disregard(period: Range<Instant>) {
    DISREGARDED_FROM.store(clock::at(period.start), Relaxed);
    DISREGARDED_UNTIL.store(clock::at(period.end), Relaxed);
}

pub(crate) fn is_disregarded(began: Instant) -> bool {
    let until = DISREGARDED_UNTIL.load(Relaxed);
    until > 0 && (DISREGARDED_FROM.load(Relaxed)..until).contains(&clock::at(began))
}

const WORDS: usize = 4;

/// A set of clients that the status thread shares with the traffic threads. It has one bit for many clients, so it may
/// seem to contain others too.
#[derive(Debug, Default)]
pub struct SharedClientSet([AtomicU64; WORDS]);

impl SharedClientSet {
    pub fn replace(&self, clients: impl IntoIterator<Item = ClientId>) {
        let mut words = [0; WORDS];
        for client in clients {
            let (index, bit) = position(client);
            words[index] |= bit;
        }
        self.store(words);
    }

    /// Adds all possible clients.
    pub fn fill(&self) {
        self.store([u64::MAX; WORDS]);
    }

    fn store(&self, words: [u64; WORDS]) {
        for (word, new) in self.0.iter().zip(words) {
            if word.load(Relaxed) != new {
                word.store(new, Relaxed);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| word.load(Relaxed) == 0)
    }

    pub(crate) fn contains(&self, client: ClientId) -> bool {
        let (index, bit) = position(client);
        self.0[index].load(Relaxed) & bit != 0
    }
}

/// Returns the index of the word for `client`, and its bit.
fn position(ClientId(hash): ClientId) -> (usize, u64) {
    ((hash / u64::BITS) as usize % WORDS, 1 << (hash % u64::BITS))
}
