//! Finds the clients that one port or route used to serve, and no longer serves.
//!
//! Each client counts once, however many requests it sends. A scanner, the ban of a busy client and a pause in the traffic
//! therefore lock nobody out. Times are seconds on the caller's clock, and all visits of one sample have the same time.

use lb_proxy::model::proxy::visits::{ClientId, Refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A full gate keeps the lowest hashes, so that it follows a fair sample of the clients.
const MAX_CLIENTS: usize = 128;
/// Time without a visit after which a client is forgotten.
const MEMORY_SECONDS: f64 = 120.0;
/// Time without a refusal after which a client has left.
const PRESENCE_SECONDS: f64 = 30.0;
/// The periods before a closure that show how many clients come back, and how many come at all.
const RETURN_SECONDS: f64 = 30.0;
const ARRIVAL_SECONDS: f64 = 5.0;
/// "Almost none" is at most one in this many.
const ALMOST_NONE: usize = 10;
/// Number of refused clients that show a closure although they are not regular ones.
const MIN_NEW_CLIENTS: usize = 5;
/// Number of samples with a refusal, summed over the clients, that establishes a closure.
const MIN_REFUSALS: usize = 5;
/// Time for which the refusals must continue. It is longer for one client, so that others can show that it is banned.
const MIN_SECONDS: f64 = 3.0;
const MIN_SINGLE_CLIENT_SECONDS: f64 = 10.0;
/// Number of samples with only refusals after which a regular client is shut out while others are served.
const MIN_SHUT_OUT_REFUSALS: u8 = 3;
/// A single client may have been banned on purpose.
const MIN_SHUT_OUT: usize = 2;
const MIN_SHUT_OUT_SHARE: f64 = 0.08;
/// A *heavy* client was served this many times as often as the median one, and at least `MIN_HEAVY_VISITS` times.
const HEAVY_FACTOR: f64 = 3.0;
const MIN_HEAVY_VISITS: u32 = 10;
/// The shortest time over which a client's rate is measured.
const MIN_RATE_SECONDS: f64 = 10.0;

#[derive(Debug, Default)]
struct Client {
    seen_at: f64,
    /// A *regular* client is one that has been served.
    served_at: Option<f64>,
    /// Its refusals since then.
    refusals: Option<Refusals>,
    first_served_at: f64,
    served_visits: u32,
}

impl Client {
    /// Returns the served visits per second of a regular client.
    fn rate(&self) -> Option<f64> {
        Some(f64::from(self.served_visits) / (self.served_at? - self.first_served_at).max(MIN_RATE_SECONDS))
    }
}

#[derive(Debug)]
struct Refusals {
    first_at: f64,
    last_at: f64,
    samples: u8,
    last: Arc<Refusal>,
}

/// Clients that are not served.
#[derive(Clone, Debug)]
pub(crate) struct Lockout {
    pub(crate) lost: usize,
    /// The number of clients of which those are a part.
    pub(crate) total: usize,
    /// The time of the first refusal.
    pub(crate) began_at: f64,
    /// Whether chance cannot explain it.
    pub(crate) is_established: bool,
    /// A refusal of the most frequent kind.
    pub(crate) refusal: Arc<Refusal>,
}

#[derive(Debug, Default)]
pub(super) struct Gate {
    clients: BTreeMap<ClientId, Client>,
}

impl Gate {
    fn visit(&mut self, id: ClientId, now: f64, update: impl FnOnce(&mut Client)) {
        let client = self.clients.entry(id).or_default();
        client.seen_at = now;
        update(client);
        if self.clients.len() > MAX_CLIENTS {
            self.clients.pop_last();
        }
    }

    pub(super) fn serve(&mut self, id: ClientId, now: f64) {
        self.visit(id, now, |client| {
            if client.served_visits == 0 {
                client.first_served_at = now;
            }
            client.served_visits = client.served_visits.saturating_add(1);
            client.served_at = Some(now);
            client.refusals = None;
        });
    }

    /// Records that a client was served at an earlier `time`, and keeps what has happened to it since.
    pub(super) fn remember(&mut self, id: ClientId, time: f64) {
        let seen_at = self.clients.get(&id).map_or(time, |client| client.seen_at);
        self.visit(id, seen_at, |client| client.served_at = client.served_at.or(Some(time)));
    }

    /// Keeps a client whose session continues from being forgotten.
    pub(super) fn keep(&mut self, id: ClientId, now: f64) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.seen_at = now;
        }
    }

    pub(super) fn refuse(&mut self, id: ClientId, refusal: &Arc<Refusal>, now: f64) {
        self.visit(id, now, |client| {
            if client.served_at == Some(now) {
                return;
            }
            let (first_at, samples) = match &client.refusals {
                Some(earlier) => {
                    (earlier.first_at, earlier.samples.saturating_add((earlier.last_at < now).into()))
                }
                None => (now, 1),
            };
            client.refusals = Some(Refusals { first_at, last_at: now, samples, last: Arc::clone(refusal) });
        });
    }

    pub(super) fn expire(&mut self, now: f64) {
        self.clients.retain(|_, client| now - client.seen_at <= MEMORY_SECONDS);
    }

    /// Forgets the refusals that began after `time`.
    pub(super) fn forget_refusals_after(&mut self, time: f64) {
        for client in self.clients.values_mut() {
            client.refusals.take_if(|refusals| refusals.first_at > time);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Returns whether the gate follows only a part of its clients.
    pub(super) fn is_full(&self) -> bool {
        self.clients.len() >= MAX_CLIENTS
    }

    /// Returns the regular clients, each with the time at which it was last served.
    pub(super) fn regulars(&self) -> impl Iterator<Item = (ClientId, f64)> {
        self.clients.iter().filter_map(|(id, client)| Some((*id, client.served_at?)))
    }

    pub(super) fn refused_count(&self, now: f64) -> usize {
        refused_among(self.clients.values(), now).count()
    }

    /// Returns the number of present clients that keep trying although they are refused.
    pub(super) fn persistent_count(&self, now: f64) -> usize {
        let refused = refused_among(self.clients.values(), now);
        refused.filter(|(_, refusals)| refusals.samples >= MIN_SHUT_OUT_REFUSALS).count()
    }

    /// Returns the heavy clients that a rule now refuses. They are taken to be robots, which were banned on purpose.
    pub(super) fn banned(&self) -> BTreeSet<ClientId> {
        let is_denied =
            |client: &Client| client.refusals.as_ref().is_some_and(|refusals| refusals.last.is_intended);
        if !self.clients.values().any(is_denied) {
            return BTreeSet::new();
        }
        let mut rates = Vec::from_iter(self.clients.values().filter_map(Client::rate));
        rates.sort_by(f64::total_cmp);
        let min_rate = HEAVY_FACTOR * rates.get(rates.len() / 2).copied().unwrap_or_default();
        let is_heavy =
            |client: &Client| client.served_visits >= MIN_HEAVY_VISITS && client.rate() >= Some(min_rate);
        self.clients
            .iter()
            .filter(|(_, client)| is_denied(client) && is_heavy(client))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Finds a *closure*: a time since which almost no client has been served, although enough have tried. Only refusals
    /// that began after `since` count.
    pub(super) fn find_closure(&self, since: f64, now: f64) -> Option<Lockout> {
        if self.refused_count(now) == 0 {
            return None;
        }
        let mut served_times = Vec::from_iter(self.regulars().map(|(_, time)| time));
        served_times.sort_by(|one, other| other.total_cmp(one));

        // A few clients, such as a monitoring probe, may still be served. Try each number of them.
        let candidates = served_times.iter().enumerate().take(MAX_CLIENTS / ALMOST_NONE);
        let closures = candidates
            .filter(|(_, start)| **start < now)
            .filter_map(|(kept, start)| self.judge_closure(&served_times, kept, *start, since, now));
        closures.max_by_key(|closure| (closure.is_established, closure.lost))
    }

    /// Judges the time since `start`, in which only `kept` clients have been served.
    fn judge_closure(
        &self,
        served_times: &[f64],
        kept: usize,
        start: f64,
        since: f64,
        now: f64,
    ) -> Option<Lockout> {
        // A client that was already refused while the others were served is no evidence.
        let is_lost = |refusals: &Refusals| refusals.first_at >= start && refusals.first_at > since;
        let lost = Vec::from_iter(
            refused_among(self.clients.values(), now).filter(|(_, refusals)| is_lost(refusals)),
        );
        let lost_regulars = lost.iter().filter(|(client, _)| client.served_at.is_some()).count();
        // All traffic may come from one address, such as that of another proxy.
        let has_lost_only_client = served_times.len() == 1 && lost_regulars == 1;
        if kept * ALMOST_NONE > lost.len() || lost.len() < MIN_SHUT_OUT && !has_lost_only_client {
            return None;
        }

        let served_within = |seconds: f64| {
            served_times.iter().filter(|time| (start - seconds..=start).contains(*time)).count()
        };
        let has_lost_regulars = has_lost_only_client
            || lost_regulars >= served_within(RETURN_SECONDS).div_ceil(2).max(MIN_SHUT_OUT);

        // On a public site, few clients return. New ones count as far as they exceed twice the usual refusals, and only
        // if the site is too busy to pause for so long by chance.
        let periods = (now - start).min(PRESENCE_SECONDS) / RETURN_SECONDS;
        let earlier_refusals = self.clients.values().filter_map(|client| client.refusals.as_ref());
        let usually_refused = earlier_refusals
            .filter(|refusals| (start - RETURN_SECONDS..start).contains(&refusals.first_at))
            .count();
        let min_new = served_within(ARRIVAL_SECONDS).div_ceil(2).max(MIN_NEW_CLIENTS) as f64;
        let has_lost_new_clients = lost.len() as f64 >= min_new + 2.0 * periods * usually_refused as f64
            && periods * served_within(RETURN_SECONDS) as f64 >= MIN_NEW_CLIENTS as f64;

        let mut lockout = summarise(&lost, lost.len() + kept)?;
        let last_at = lost.iter().map(|(_, refusals)| refusals.last_at).fold(f64::MIN, f64::max);
        let samples: usize = lost.iter().map(|(_, refusals)| usize::from(refusals.samples)).sum();
        let min_seconds = if has_lost_only_client { MIN_SINGLE_CLIENT_SECONDS } else { MIN_SECONDS };
        lockout.is_established = (has_lost_regulars || has_lost_new_clients)
            && samples >= MIN_REFUSALS
            && last_at - lockout.began_at >= min_seconds;
        // A suspicion lasts only while refusals keep coming.
        (lockout.is_established || now - last_at <= MIN_SECONDS).then_some(lockout)
    }

    /// Finds regular clients that have been refused after `since`, whether or not others are served.
    pub(super) fn find_shut_out(&self, since: f64, now: f64) -> Option<Lockout> {
        let is_shut_out = |(client, refusals): &(&Client, &Refusals)| {
            client.served_at.is_some()
                && refusals.first_at > since
                && refusals.samples >= MIN_SHUT_OUT_REFUSALS
                && refusals.last_at - refusals.first_at >= MIN_SECONDS
        };
        let banned = self.banned();
        let others = self.clients.iter().filter(|(id, _)| !banned.contains(id)).map(|(_, client)| client);
        let shut_out = Vec::from_iter(refused_among(others, now).filter(is_shut_out));
        let is_present =
            |client: &&Client| client.served_at.is_some() && now - client.seen_at <= PRESENCE_SECONDS;
        let regulars = self.clients.values().filter(is_present).count();
        if shut_out.len() < MIN_SHUT_OUT || (shut_out.len() as f64) < MIN_SHUT_OUT_SHARE * regulars as f64 {
            return None;
        }
        summarise(&shut_out, regulars)
    }
}

/// Returns those of `clients` that are present, and have not been served since their last refusal.
fn refused_among<'a>(
    clients: impl Iterator<Item = &'a Client>,
    now: f64,
) -> impl Iterator<Item = (&'a Client, &'a Refusals)> {
    let refused = clients.filter_map(|client| Some((client, client.refusals.as_ref()?)));
    refused.filter(move |(_, refusals)| now - refusals.last_at <= PRESENCE_SECONDS)
}

/// Describes the `lost` clients as an established lockout.
fn summarise(lost: &[(&Client, &Refusals)], total: usize) -> Option<Lockout> {
    let refusals = || lost.iter().map(|(_, refusals)| *refusals);
    let is_intended = 2 * refusals().filter(|refusals| refusals.last.is_intended).count() >= lost.len();
    let latest = refusals()
        .filter(|refusals| refusals.last.is_intended == is_intended)
        .max_by(|one, other| one.last_at.total_cmp(&other.last_at))?;
    Some(Lockout {
        lost: lost.len(),
        total,
        began_at: refusals().map(|refusals| refusals.first_at).fold(f64::MAX, f64::min),
        is_established: true,
        refusal: Arc::clone(&latest.last),
    })
}
