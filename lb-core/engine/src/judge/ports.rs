//! Follows the clients of one frontend, with a [`Gate`] for each of its ports and for the routes that those serve.

use super::gate::{Gate, Lockout};
use lb_proxy::model::proxy::visits::{ClientId, Outcome, PortId, Request, RouteHash, Visit};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Number of routes that a port follows. It keeps those with the most clients.
const MAX_ROUTES: usize = 32;
/// Time without a served request after which a route counts as retired.
const RETIREMENT_SECONDS: f64 = 600.0;
/// Refusals close a route only for at least one in this many of its port's clients. Fewer may be scrapers, which a new
/// limit stops on purpose.
const ROUTE_SHARE: usize = 4;
/// Number of clients that can keep requesting missing pages at the same time, and still be taken for scanners.
const MAX_SCANNERS: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Ports(BTreeMap<PortId, Port>);

#[derive(Debug, Default)]
struct Port {
    /// The clients by the source of their connections. A served request serves its connection, but a failed one does
    /// not refuse it.
    connections: Gate,
    requests: Gate,
    routes: BTreeMap<RouteHash, Route>,
    /// The clients that request missing pages while the port serves no route.
    strangers: Gate,
}

#[derive(Debug, Default)]
struct Route {
    gate: Gate,
    served_requests: u64,
    served_at: f64,
}

/// The clients that a [`PortLockout`] concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Almost all clients of the port.
    Port,
    /// Almost all clients of one route.
    Route(RouteHash),
    /// Some regular clients of the port.
    Some,
}

#[derive(Clone, Debug)]
pub(crate) struct PortLockout {
    pub(crate) port: PortId,
    pub(crate) extent: Extent,
    pub(crate) lockout: Lockout,
}

/// The clients of one sample.
#[derive(Debug, Default)]
pub(crate) struct SampledClients {
    pub(crate) served: BTreeSet<ClientId>,
    pub(crate) refused: BTreeSet<ClientId>,
    /// The numbers of all unserved visits, of those that may have been a scanner's, and of those of banned robots.
    pub(crate) unserved_visits: usize,
    pub(crate) probes: usize,
    pub(crate) bans: usize,
}

/// The regular clients of one port, for another frontend, worker or node. Each has the seconds since it was last served.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RegularClients {
    connections: Vec<(ClientId, u8)>,
    requests: Vec<(ClientId, u8)>,
    routes: Vec<(RouteHash, Vec<(ClientId, u8)>)>,
}

impl Ports {
    /// Adds the `visits` of one sample. `is_one_way` means that the frontend's servers never respond.
    pub(crate) fn add(&mut self, visits: &[Visit], is_one_way: bool, now: f64) -> SampledClients {
        let mut sampled = SampledClients::default();
        for visit in visits {
            let port = self.0.entry(visit.port).or_default();
            let client = client_of(visit);
            match &visit.outcome {
                Outcome::Unconfirmed if !is_one_way => {}
                Outcome::Served | Outcome::Unconfirmed => {
                    port.serve(visit, now);
                    sampled.served.insert(client);
                }
                Outcome::Continued => {
                    port.connections.keep(visit.peer, now);
                    sampled.served.insert(client);
                }
                Outcome::Unserved(refusal) => {
                    sampled.unserved_visits += 1;
                    sampled.refused.insert(client);
                    let Some(Request { route, .. }) = visit.request else {
                        port.connections.refuse(client, refusal, now);
                        continue;
                    };
                    if let Some(route) = port.routes.get_mut(&route) {
                        route.gate.refuse(client, refusal, now);
                    } else if !refusal.is_failure && (refusal.is_probe || !port.routes.is_empty()) {
                        // Scanners request what has never been served.
                        sampled.probes += 1;
                        if port.routes.is_empty() {
                            port.strangers.refuse(client, refusal, now);
                        }
                        continue;
                    }
                    port.requests.refuse(client, refusal, now);
                }
            }
        }
        self.0.retain(|_, port| port.expire(now));

        if self.0.values().any(|port| port.strangers.persistent_count(now) > MAX_SCANNERS) {
            sampled.probes = 0;
        }
        if sampled.unserved_visits > 0 && !sampled.served.is_empty() {
            let banned = BTreeSet::from_iter(self.gates().flat_map(Gate::banned));
            let unserved = visits.iter().filter(|visit| matches!(visit.outcome, Outcome::Unserved(_)));
            sampled.bans = unserved.filter(|visit| banned.contains(&client_of(visit))).count();
        }
        sampled
    }

    fn gates(&self) -> impl Iterator<Item = &Gate> {
        self.0.values().flat_map(|port| [&port.connections, &port.requests])
    }

    /// Returns the regular clients of all ports, or `None` if there are too many to follow.
    pub(crate) fn regulars(&self) -> Option<impl Iterator<Item = ClientId>> {
        let regulars = self.gates().flat_map(|gate| gate.regulars().map(|(client, _)| client));
        (!self.gates().any(Gate::is_full)).then_some(regulars)
    }

    /// Returns the number of present clients that have not been served since their last refusal.
    pub(crate) fn refused_count(&self, now: f64) -> usize {
        self.gates().map(|gate| gate.refused_count(now)).sum()
    }

    /// Returns the lockouts that began after `since`. Those of one port begin with the widest.
    pub(crate) fn lockouts(&self, since: f64, now: f64) -> Vec<PortLockout> {
        let mut found = Vec::new();
        for (id, port) in &self.0 {
            let lockouts = port.lockouts(since, now).into_iter();
            found.extend(lockouts.map(|(extent, lockout)| PortLockout { port: *id, extent, lockout }));
        }
        found
    }

    pub(crate) fn forget_refusals_after(&mut self, time: f64) {
        for port in self.0.values_mut() {
            port.connections.forget_refusals_after(time);
            port.requests.forget_refusals_after(time);
            for route in port.routes.values_mut() {
                route.gate.forget_refusals_after(time);
            }
        }
    }

    /// Returns the regular clients of each port that has any.
    pub(crate) fn export(&self, now: f64) -> impl Iterator<Item = (PortId, RegularClients)> {
        let export =
            move |gate: &Gate| Vec::from_iter(gate.regulars().map(|(id, time)| (id, (now - time) as u8)));
        self.0.iter().filter(|(_, port)| port.has_regulars()).map(move |(id, port)| {
            let clients = RegularClients {
                connections: export(&port.connections),
                requests: export(&port.requests),
                routes: port.routes.iter().map(|(hash, route)| (*hash, export(&route.gate))).collect(),
            };
            (*id, clients)
        })
    }

    /// Takes over the regular `clients` of a port, as they were at `time`, unless the port had its own by then.
    pub(crate) fn import(&mut self, id: PortId, clients: &RegularClients, time: f64) {
        let port = self.0.entry(id).or_default();
        if port.connections.regulars().any(|(_, served_at)| served_at <= time) {
            return;
        }
        let import = |gate: &mut Gate, clients: &[(ClientId, u8)]| {
            for (client, age) in clients {
                gate.remember(*client, time - f64::from(*age));
            }
        };
        import(&mut port.connections, &clients.connections);
        import(&mut port.requests, &clients.requests);
        for (hash, clients) in &clients.routes {
            let route = port.routes.entry(*hash).or_default();
            route.served_at = route.served_at.max(time);
            import(&mut route.gate, clients);
        }
    }
}

fn client_of(visit: &Visit) -> ClientId {
    visit.request.map_or(visit.peer, |request| request.client)
}

impl Port {
    fn serve(&mut self, visit: &Visit, now: f64) {
        self.connections.serve(visit.peer, now);
        let Some(Request { client, route }) = visit.request else { return };
        self.requests.serve(client, now);
        let route = self.routes.entry(route).or_default();
        route.gate.serve(client, now);
        route.served_requests += 1;
        route.served_at = now;
    }

    fn has_regulars(&self) -> bool {
        self.connections.regulars().next().is_some()
    }

    /// Forgets the clients that have left, and the least used routes. Returns whether anything remains.
    fn expire(&mut self, now: f64) -> bool {
        self.connections.expire(now);
        self.requests.expire(now);
        self.strangers.expire(now);
        self.routes.retain(|_, route| {
            route.gate.expire(now);
            now - route.served_at <= RETIREMENT_SECONDS
        });
        if self.routes.len() > MAX_ROUTES {
            let mut routes = Vec::from_iter(std::mem::take(&mut self.routes));
            routes.sort_by_cached_key(|(_, route)| {
                std::cmp::Reverse((route.gate.regulars().count(), route.served_requests))
            });
            self.routes = routes.into_iter().take(MAX_ROUTES).collect();
        }
        let gates = [&self.connections, &self.requests, &self.strangers];
        !self.routes.is_empty() || !gates.into_iter().all(Gate::is_empty)
    }

    fn lockouts(&self, since: f64, now: f64) -> Vec<(Extent, Lockout)> {
        let gates = [&self.connections, &self.requests];
        let closures = gates.iter().filter_map(|gate| gate.find_closure(since, now));
        let mut found = Vec::from_iter(closures.map(|closure| (Extent::Port, closure)));

        let port_clients = self.requests.regulars().count();
        for (hash, route) in &self.routes {
            let Some(closure) = route.gate.find_closure(since, now) else { continue };
            let is_failure = closure.refusal.is_failure && !closure.refusal.is_intended;
            let is_needed = is_failure || ROUTE_SHARE * route.gate.regulars().count() >= port_clients;
            if is_needed && (closure.lost > 1 || port_clients == 1) {
                found.push((Extent::Route(*hash), closure));
            }
        }

        let shut_out = gates.iter().filter_map(|gate| gate.find_shut_out(since, now));
        found.extend(shut_out.map(|lockout| (Extent::Some, lockout)));
        found
    }
}
