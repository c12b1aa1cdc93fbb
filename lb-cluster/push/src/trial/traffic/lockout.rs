//! Detects a *lockout*: a listener or route that served clients before a change, and now serves almost none. No I/O.
//!
//! The input only shows which clients were served, so the cause of a lockout does not matter. Each listener and route
//! has a [`Gate`], which collects the clients that arrive. It starts again whenever a tenth as many have been served as
//! before the change. If enough clients are refused first, they are locked out.
//!
//! A pause refuses nobody. A scanner or a banned client counts as one client, however many requests it sends.

use lb_proxy::serve::outcomes::{Clients, ListenerClients, MAX_CLIENTS, Visits};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// "Almost none" is at most one in this many.
const ALMOST_NONE: usize = 10;
/// Number of refused clients that show a lockout although they were not seen before the change.
const MIN_NEW_CLIENTS: usize = 5;
/// A route is locked out only for at least one in this many of its listener's clients. Fewer may be scrapers, which a
/// new limit stops on purpose.
const ROUTE_SHARE: usize = 4;
/// Number of calls of [`Gate::add`] that must bring refusals.
const MIN_REFUSALS: u32 = 5;
/// Time for which the refusals must continue. Half of the trial is always enough.
const MIN_TIME: Duration = Duration::from_secs(3);
/// Replaces `MIN_TIME` for a single client, so that other clients can show that only this one is banned.
const MIN_SINGLE_CLIENT_TIME: Duration = Duration::from_secs(10);
/// Time after which refusals are forgotten, so that stray ones do not add up.
const MAX_TIME: Duration = Duration::from_secs(30);

/// The gates of all listeners during one trial.
pub(super) struct LockoutWatch {
    listeners: BTreeMap<String, ListenerGates>,
    baseline_time: Duration,
    trial_time: Duration,
    /// Number of refused clients below which there is no lockout.
    min_lost: usize,
}

struct ListenerGates {
    connections: Gate,
    requests: Gate,
    routes: BTreeMap<u32, Gate>,
    frontend: String,
}

/// The circumstances of a [`Gate`]'s verdict.
#[derive(Clone, Copy)]
struct Context<'a> {
    now: Instant,
    baseline_time: Duration,
    trial_time: Duration,
    /// Whether the listener has served only one address, such as that of another proxy.
    has_single_client: bool,
    /// Number of refused clients below which there is no lockout.
    min_lost: usize,
    /// Returns whether the change can have affected a backend.
    touches: &'a dyn Fn(&str) -> bool,
}

impl LockoutWatch {
    /// `before` has the clients of the last `baseline_time` before the change.
    pub(super) fn new(before: &Visits, baseline_time: Duration, trial_time: Duration) -> Self {
        let mut listeners = BTreeMap::new();
        for (address, clients) in &before.0 {
            let served_routes = clients.routes.iter().filter(|(_, route)| !route.served.is_empty());
            let gates = ListenerGates {
                connections: Gate::new(&clients.connections),
                requests: Gate::new(&clients.requests),
                routes: served_routes.map(|(key, route)| (*key, Gate::new(route))).collect(),
                frontend: clients.frontend.clone(),
            };
            listeners.insert(address.clone(), gates);
        }
        Self { listeners, baseline_time, trial_time, min_lost: 1 }
    }

    /// Accepts the refusal of one client, even if a listener has had no other.
    pub(super) fn tolerate_single_client(&mut self) {
        self.min_lost = 2;
    }

    /// Adds the latest clients. `touches` returns whether the change can have affected a backend.
    pub(super) fn add(&mut self, latest: Visits, touches: &dyn Fn(&str) -> bool, now: Instant) {
        let context = Context {
            now,
            baseline_time: self.baseline_time,
            trial_time: self.trial_time,
            has_single_client: false,
            min_lost: self.min_lost,
            touches,
        };
        for (address, clients) in latest.0 {
            if let Some(gates) = self.listeners.get_mut(&address) {
                gates.add(clients, context);
            }
        }
    }

    /// Describes a lockout that has not ended.
    pub(super) fn lockout(&self) -> Option<String> {
        self.listeners.iter().find_map(|(address, gates)| {
            let mut all = [&gates.connections, &gates.requests].into_iter().chain(gates.routes.values());
            let Lockout { lost, kept, route_name } = all.find_map(|gate| gate.lockout.as_ref())?;
            let scope = route_name.as_ref().map(|name| format!(" for {name}")).unwrap_or_default();
            Some(format!(
                "in frontend {}, {lost} of {} sampled clients of {address}{scope} were locked out; before, it served \
                 its clients.",
                gates.frontend,
                lost + kept
            ))
        })
    }
}

impl ListenerGates {
    fn add(&mut self, latest: ListenerClients, context: Context<'_>) {
        let ListenerClients { frontend, connections, mut requests, mut routes } = latest;
        self.frontend = frontend;
        let has_single_client = self.connections.note_served(&connections);
        self.connections.add(connections, Context { has_single_client, ..context });

        // An unknown client that only tries unknown routes may be a scanner.
        routes.retain(|route, _| self.routes.contains_key(route));
        requests.unserved.retain(|client| {
            self.requests.served_before.contains(client)
                || routes.values().any(|route| route.unserved.contains(client))
        });

        let context = Context { has_single_client: self.requests.note_served(&requests), ..context };
        self.requests.add(requests, context);

        let min_lost = self.requests.served_before.len().div_ceil(ROUTE_SHARE).max(context.min_lost);
        let context = Context { min_lost, ..context };
        for (route, clients) in routes {
            if let Some(gate) = self.routes.get_mut(&route) {
                gate.add(clients, context);
            }
        }
    }
}

/// The numbers of refused and of served clients.
struct Lockout {
    lost: usize,
    kept: usize,
    route_name: Option<String>,
}

/// The clients of one listener or route.
struct Gate {
    served_before: BTreeSet<u32>,
    /// The clients that arrived before the change, and were never served.
    refused_before: BTreeSet<u32>,
    /// The highest hash in the sample of clients.
    max_hash: u32,
    /// Whether it has served more than one client, before or after the change.
    is_shared: bool,
    recent: Clients,
    first_refusal: Option<Instant>,
    refusals: u32,
    lockout: Option<Lockout>,
}

impl Gate {
    fn new(before: &Clients) -> Self {
        let satisfied = before.satisfied();
        let max_hash = satisfied.iter().nth(MAX_CLIENTS - 1).copied().unwrap_or(u32::MAX);
        let refused = before.unserved.range(..=max_hash).filter(|client| !satisfied.contains(*client));
        Self {
            served_before: satisfied.range(..=max_hash).copied().collect(),
            refused_before: refused.copied().collect(),
            max_hash,
            is_shared: satisfied.len() > 1,
            recent: Clients::default(),
            first_refusal: None,
            refusals: 0,
            lockout: None,
        }
    }

    /// Takes note of the served clients. Returns whether there has still been only one.
    fn note_served(&mut self, latest: &Clients) -> bool {
        self.is_shared |= !latest.satisfied().is_subset(&self.served_before);
        !self.is_shared
    }

    fn add(&mut self, mut latest: Clients, context: Context<'_>) {
        if self.served_before.is_empty() {
            return;
        }
        for set in [&mut latest.served, &mut latest.connected, &mut latest.unserved] {
            set.retain(|client| *client <= self.max_hash);
        }
        latest.unserved.retain(|client| !self.refused_before.contains(client));
        if latest.backend.as_deref().is_some_and(|backend| !(context.touches)(backend)) {
            latest.unserved.clear();
        }

        if self.first_refusal.is_some_and(|first| context.now.saturating_duration_since(first) > MAX_TIME) {
            self.start_again();
        }
        let has_refusal = !latest.unserved.is_empty();
        self.recent.merge(latest);
        if self.recent.served.len() * ALMOST_NONE > self.served_before.len() {
            self.start_again();
            self.lockout = None;
        } else if has_refusal {
            self.refusals += 1;
            let first = *self.first_refusal.get_or_insert(context.now);
            if let Some(lockout) = self.judge(context.now.saturating_duration_since(first), context) {
                self.lockout = Some(lockout);
            }
        }
    }

    fn start_again(&mut self) {
        self.recent = Clients::default();
        self.first_refusal = None;
        self.refusals = 0;
    }

    /// Judges the recent clients, after refusals for `time`.
    fn judge(&self, time: Duration, context: Context<'_>) -> Option<Lockout> {
        let kept = self.recent.satisfied();
        let lost: BTreeSet<u32> = self.recent.unserved.difference(&kept).copied().collect();
        let min_time = if lost.len() == 1 { MIN_SINGLE_CLIENT_TIME } else { MIN_TIME };
        if self.refusals < MIN_REFUSALS
            || time < min_time.min(context.trial_time / 2)
            || lost.len() < context.min_lost
            || kept.len() * ALMOST_NONE > lost.len()
        {
            return None;
        }

        let half = self.served_before.len().div_ceil(2);
        let min_known = if context.has_single_client { 1 } else { 2 };
        let has_lost_known_clients = lost.intersection(&self.served_before).count() >= half.max(min_known);

        // On a public site, few clients return. New ones count as far as they exceed twice the usual refusals.
        let periods = (time.as_secs_f64() / context.baseline_time.as_secs_f64().max(1.0)).max(1.0);
        let usual = (2.0 * periods * self.refused_before.len() as f64) as usize;
        let has_lost_new_clients = lost.len() >= half.max(MIN_NEW_CLIENTS) + usual;

        (has_lost_known_clients || has_lost_new_clients).then(|| Lockout {
            lost: lost.len(),
            kept: kept.len(),
            route_name: self.recent.route_name.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy)]
    enum Event {
        /// A client, a route, and whether the request was served.
        Request(u32, u32, bool),
        /// A client's connection has ended without a request or a response.
        Refused(u32),
        Connected(u32),
    }
    use Event::*;

    /// Returns the events of a step of 100 ms. The baseline has the steps below `CHANGE`.
    type Traffic = fn(u32) -> Vec<Event>;
    const CHANGE: u32 = 50;
    const HEAVY: u32 = 99;

    fn visits(events: impl IntoIterator<Item = Event>) -> Visits {
        let mut all = ListenerClients { frontend: "web".to_owned(), ..ListenerClients::default() };
        for event in events {
            // The order of the hashes must not depend on the time of a client's arrival.
            let one = |client: u32| BTreeSet::from([client.wrapping_mul(0x9e37_79b1)]);
            match event {
                Request(client, route, is_served) => {
                    let mut clients = Clients::default();
                    if is_served {
                        clients.served = one(client);
                        all.connections.merge(clients.clone());
                    } else {
                        clients.unserved = one(client);
                        clients.backend = Some("app".to_owned());
                    }
                    all.requests.merge(clients.clone());
                    clients.route_name = Some(format!("shop.example/{route}"));
                    all.routes.entry(route).or_default().merge(clients);
                }
                Refused(client) => {
                    all.connections.merge(Clients { unserved: one(client), ..Clients::default() })
                }
                Connected(client) => {
                    all.connections.merge(Clients { connected: one(client), ..Clients::default() });
                }
            }
        }
        Visits([("192.0.2.1:443".to_owned(), all)].into())
    }

    /// Runs a trial of a minute. Returns the lockout after each step.
    fn run(traffic: Traffic, touches_backend: bool) -> Vec<Option<String>> {
        let before = visits((0..CHANGE).flat_map(traffic));
        let mut watch = LockoutWatch::new(&before, Duration::from_secs(5), Duration::from_secs(60));
        let began = Instant::now();
        let mut lockouts = Vec::new();
        for step in CHANGE..CHANGE + 600 {
            watch.add(visits(traffic(step)), &|_| touches_backend, began + Duration::from_millis(100) * step);
            lockouts.push(watch.lockout());
        }
        lockouts
    }

    fn first_lockout(traffic: Traffic) -> Option<String> {
        run(traffic, true).into_iter().flatten().next()
    }

    #[test]
    fn lockouts_are_found() {
        let lockouts: [(&str, Traffic); 9] = [
            ("returning clients", |step| vec![Request(step % 23, 1, step < CHANGE)]),
            ("new clients", |step| vec![Request(step, 1, step < CHANGE)]),
            ("one address", |step| vec![Request(1, 1, step < CHANGE)]),
            ("one route of one address", |step| vec![Request(1, 1, true), Request(1, 2, step < CHANGE)]),
            ("a probe is still served", |step| {
                vec![Request(step % 23, 1, step < CHANGE), Request(HEAVY, 1, true)]
            }),
            ("one in a hundred is still served", |step| {
                (0..100).map(|index| Request(step * 100 + index, 1, step < CHANGE || index == 0)).collect()
            }),
            ("handshakes", |step| {
                vec![if step < CHANGE { Request(step % 23, 1, true) } else { Refused(step % 23) }]
            }),
            ("a silent server", |step| {
                let end = (step > CHANGE + 20).then(|| Refused((step - 20) % 23));
                end.into_iter().chain([Connected(step % 23)]).collect()
            }),
            ("sparse clients", |step| {
                Vec::from_iter(step.is_multiple_of(20).then_some(Request(step / 20 % 3, 1, step < CHANGE)))
            }),
        ];
        for (name, traffic) in lockouts {
            assert!(first_lockout(traffic).is_some(), "{name}");
        }
    }

    #[test]
    fn a_lost_route_is_named() {
        let text =
            first_lockout(|step| vec![Request(step % 23, 1, true), Request(step % 23, 2, step < CHANGE)]);
        let expected = "in frontend web, 23 of 23 sampled clients of 192.0.2.1:443 for shop.example/2 were locked \
                        out; before, it served its clients.";
        assert_eq!(text.as_deref(), Some(expected));
    }

    #[test]
    fn scanners_bans_and_pauses_are_no_lockouts() {
        let harmless: [(&str, Traffic); 10] = [
            ("a limit against two scrapers", |step| {
                vec![Request(step % 11, 1, true), Request(HEAVY + step % 2, 2, step < CHANGE)]
            }),
            ("a ban", |step| vec![Request(step % 23, 1, true), Request(HEAVY, 1, step < CHANGE)]),
            ("a ban of a route's only client", |step| {
                vec![Request(step % 23, 1, true), Request(HEAVY, 2, step < CHANGE)]
            }),
            ("a ban during a pause", |step| {
                vec![if step < CHANGE { Request(step % 23, 1, true) } else { Request(1, 1, false) }]
            }),
            ("a ban beside rare clients", |step| {
                let rare = (step % 70 == 69).then_some(Request(step, 1, true));
                rare.into_iter().chain([Request(HEAVY, 2, step < CHANGE)]).collect()
            }),
            ("a scanner during a pause", |step| {
                vec![if step < CHANGE { Request(1, 1, true) } else { Refused(HEAVY) }]
            }),
            ("many scanners during a pause", |step| {
                vec![if step < CHANGE { Request(step % 23, 1, true) } else { Request(step, step, false) }]
            }),
            ("the usual scanners during a pause", |step| {
                let visitor = (step < CHANGE).then_some(Request(step % 23, 1, true));
                visitor.into_iter().chain([Refused(1000 + step)]).collect()
            }),
            ("logins", |step| vec![Request(step / 2, 1, step % 2 == 1)]),
            ("a burst", |step| vec![Request(step % 23, 1, !(60..80).contains(&step))]),
        ];
        for (name, traffic) in harmless {
            assert_eq!(first_lockout(traffic), None, "{name}");
        }
    }

    #[test]
    fn the_failure_of_an_unchanged_backend_is_no_lockout() {
        assert!(run(|step| vec![Request(step % 23, 1, step < CHANGE)], false).iter().all(Option::is_none));
    }

    #[test]
    fn a_lockout_ends_when_clients_are_served_again() {
        let lockouts = run(|step| vec![Request(step % 23, 1, !(CHANGE..200).contains(&step))], true);
        assert!(lockouts[100].is_some() && lockouts[200].is_none());
    }
}
