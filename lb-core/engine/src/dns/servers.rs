//! Records which servers take their address from each DNS name, and passes the name's records to them.
//!
//! Such a server is a *follower* of the name. A server that is configured with an SRV name can follow two names: that
//! one, and the *target* host of the SRV record that is assigned to the server.

use super::Task;
use super::follow::{self, ResolvedServer, TargetChange};
use super::resolution::QueryKind;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::resolve::{Record, Service, canonical};
use lb_proxy::model::server::Server;
use std::collections::HashSet;
use std::collections::hash_map::HashMap;
use std::sync::Arc;
use std::time::Instant;

impl Task {
    /// Updates the set of servers that this `resolvers` section resolves to match `backends`. Servers that
    /// it already resolves keep their state, and servers that are gone are no longer updated.
    pub(super) fn update_servers(&mut self, backends: &[Arc<Backend>], now: Instant) {
        self.backends = backends.to_vec();
        let mut configured: HashMap<usize, (&Arc<Backend>, Arc<Server>)> = HashMap::new();
        for backend in backends {
            for server in backend.servers.load().iter() {
                if server.config.resolve.resolvers.as_ref() == Some(&self.config.name) {
                    configured.insert(server.uid, (backend, Arc::clone(server)));
                }
            }
        }

        // Drop the servers that are gone, and link the others to their current backend.
        let mut known = HashSet::new();
        for (_, name) in self.names.iter_mut() {
            name.followers.retain_mut(|follower| match configured.get(&follower.server.uid) {
                Some((backend, server)) => {
                    follower.backend = Arc::clone(backend);
                    known.insert(server.uid);
                    true
                }
                None => false,
            });
        }

        // Add the new servers in a fixed order, so that the assignment of records does not depend on the hash map's.
        let mut new: Vec<_> = configured.into_iter().filter(|(uid, _)| !known.contains(uid)).collect();
        new.sort_unstable_by_key(|(uid, _)| *uid);
        for (_, (backend, server)) in new {
            let follower = ResolvedServer::new(backend, &server);
            if let Some(service) = server.service() {
                self.add_follower(service.to_owned(), QueryKind::Service, follower, now);
            } else if let Some(name) = server.hostname() {
                self.add_follower(name.to_string(), address_query_kind(&follower), follower, now);
            }
        }
        self.borrow_addresses();
    }

    /// Gives the leader's addresses to the servers whose names this node has been unable to resolve since its start.
    fn borrow_addresses(&mut self) {
        for (_, name) in self.names.iter_mut().filter(|(_, name)| name.may_borrow) {
            for follower in &mut name.followers {
                if name.kind == QueryKind::Service {
                    follower.borrow_service(self.families);
                } else {
                    follower.borrow_address(self.families);
                }
            }
        }
    }

    /// Makes a server's address follow `name`, and applies the cached records if there are any.
    pub(super) fn add_follower(
        &mut self,
        name: String,
        kind: QueryKind,
        follower: ResolvedServer,
        now: Instant,
    ) {
        let key = self.track_name(canonical(&name), kind, now);
        let Some(name) = self.names.get_mut(key) else { return };
        name.followers.push(follower);
        if name.is_resolved {
            self.apply_records(key, "DNS cache");
        }
    }

    /// Applies the cached records of all names again, because the cluster's leader has assigned some differently.
    pub(super) fn reapply_records(&mut self) {
        self.borrow_addresses();
        let resolved: Vec<usize> =
            self.names.iter().filter(|(_, name)| name.is_resolved).map(|(key, _)| key).collect();
        for key in resolved {
            // An earlier SRV name may have replaced this one.
            if self.names.get(key).is_some_and(|name| name.is_resolved) {
                self.apply_records(key, "DNS cache");
            }
        }
    }

    /// Applies a name's cached records to its servers. Returns the number of changed addresses.
    pub(super) fn apply_records(&mut self, key: usize, source: &str) -> u64 {
        let now = Instant::now();
        let Some(name) = self.names.get_mut(key) else { return 0 };
        if name.kind != QueryKind::Service {
            return follow::assign_addresses(&mut name.followers, &mut name.cache, source);
        }

        let services: Vec<Service> = name
            .cache
            .records()
            .filter_map(|record| match record {
                Record::Service(service) => Some(service.clone()),
                Record::Address(_) => None,
            })
            .collect();
        let targets = follow::assign_srv_records(&mut name.followers, &services, &name.cache.priorities);
        self.apply_target_changes(targets, now);
        0
    }

    /// Starts or stops resolving the host names that SRV records have assigned to servers.
    pub(super) fn apply_target_changes(&mut self, targets: Vec<TargetChange>, now: Instant) {
        for target in targets {
            match target {
                TargetChange::Begin(follower, name) => {
                    self.add_follower(name, address_query_kind(&follower), follower, now)
                }
                TargetChange::End(server, name) => {
                    for kind in [QueryKind::Ipv4First, QueryKind::Ipv6First] {
                        let key = self.keys_by_name.get(&(name.clone(), kind)).copied();
                        if let Some(name) = key.and_then(|key| self.names.get_mut(key)) {
                            name.followers.retain(|follower| !follower.is(&server));
                        }
                    }
                }
            }
        }
    }
}

/// Returns the order of A and AAAA queries that the server's `resolve-prefer` selects.
pub(super) fn address_query_kind(follower: &ResolvedServer) -> QueryKind {
    if follower.server.config.resolve.prefer_ipv4 { QueryKind::Ipv4First } else { QueryKind::Ipv6First }
}
