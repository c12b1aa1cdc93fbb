//! Gives each check the ID under which the nodes exchange its results.
//!
//! - A *shared* ID is a hash of the server's name, addresses and check settings. The cluster agrees on one state for
//!   it.
//! - An *unshared* ID covers only the name. Each node uses its own results, and compares them with the others' to
//!   detect that it alone has no working server. A *local* server, such as one at 127.0.0.1, has only this ID, as has
//!   every server with `shared-health off`. If a peer configures a server differently and so lacks its shared ID, the
//!   server gets the unshared one too, as an *alias*.
//! - A *source* ID stands for an address from which the node reaches servers, and has no results. If two nodes have the
//!   same source address, such as Docker's 172.17.0.1, each has its own copy of that network, so the servers in it are
//!   local.

use super::locality::{Location, other_addresses};
use super::probes::server_state;
use super::{Health, LockedState};
use crate::health::core::MAX_TARGETS;
use crate::messages::health::Standing;
use crate::state::TargetId;
use lb_proxy::model::check::CheckContext;
use lb_proxy::model::server::Server;
use parking_lot::MutexGuard;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of source IDs. The oldest are dropped first.
const MAX_SOURCES: usize = 1024;

impl Health {
    /// Registers a health check, and returns the locked state with the check's ID. Returns `None` if the results
    /// concern no other node, or if the limit on registered servers is reached.
    pub(super) fn register(
        &self,
        context: CheckContext<'_>,
    ) -> Option<(MutexGuard<'_, LockedState>, TargetId)> {
        let server = context.server;
        // The cluster thread must not wait for these system calls.
        let location = self.0.locality.lock().locate(context.watch, self.now());
        context.probe.set_local(location == Location::Local);
        if !self.exchanges_results() || context.probe.agent {
            return None;
        }
        let mut locked = self.lock();
        let is_local = match location {
            Location::Remote(_) if !self.is_enabled() => true,
            Location::Remote(sources) => {
                sources.into_iter().any(|source| locked.publish_and_compare_source(source))
            }
            Location::Local => true,
            Location::Vip => {
                locked.unregister(server.uid);
                return None;
            }
        };

        let id = if is_local { unshared_id(server) } else { shared_id(context) };
        if locked.ids.get(&server.uid) == Some(&id) && locked.servers.contains_key(&id) {
            return Some((locked, id));
        }

        locked.unregister(server.uid);
        let name = format!("{}/{}", server.backend, server.name);
        let inter = context.probe.pace.inter;
        let state = server_state(server);
        let has_room = if is_local {
            locked.core.register_unshared(id, &name, inter, state)
        } else {
            locked.core.register(id, &name, inter, state)
        };
        if !has_room {
            if self.is_enabled() && !locked.warned_target_limit {
                locked.warned_target_limit = true;
                self.warn(format!(
                    "too many servers for shared health checks: each node checks {name} and further servers \
                     itself."
                ));
            }
            return None;
        }

        locked.ids.insert(server.uid, id);
        locked.servers.insert(id, Arc::downgrade(server));
        Some((locked, id))
    }
}

impl LockedState {
    /// Unregisters the server `uid` after it was removed or its check has changed.
    pub(super) fn unregister(&mut self, uid: usize) {
        self.remove_alias(uid);
        let Some(id) = self.ids.remove(&uid) else { return };
        let is_same_server = |server: &Weak<Server>| server.upgrade().is_none_or(|server| server.uid == uid);
        if self.servers.get(&id).is_some_and(is_same_server) {
            self.servers.remove(&id);
            self.core.unregister(id);
        }
    }

    /// Starts a check under the unshared ID too, if this node runs it and a peer lacks the shared ID `id`.
    pub(super) fn update_alias(
        &mut self,
        id: TargetId,
        context: CheckContext<'_>,
        is_due: bool,
        now: Duration,
    ) {
        let server = context.server;
        // Aliases must leave room for shared IDs.
        let has_room = self.core.target_count() < MAX_TARGETS / 2;
        if !is_due || !has_room || self.core.is_unshared(id) || !self.core.is_missing_on_a_peer(id, now) {
            self.remove_alias(server.uid);
            return;
        }

        let alias = unshared_id(server);
        self.core.register_unshared(alias, "", context.probe.pace.inter, server_state(server));
        // The result is always true for an unshared ID. The call is needed because it records the start of the check.
        self.core.should_check(alias, server_state(server), now);
        self.aliases.insert(server.uid, alias);
    }

    fn remove_alias(&mut self, uid: usize) {
        if let Some(alias) = self.aliases.remove(&uid).filter(|alias| !self.servers.contains_key(alias)) {
            self.core.unregister(alias);
        }
    }

    /// Publishes that this node uses the address `source`, and returns whether a peer does too.
    fn publish_and_compare_source(&mut self, source: IpAddr) -> bool {
        let id = hash(&format!("\0source\0{source}"));
        if self.core.target(id).is_none() {
            self.register_source(id);
        }
        self.core.is_listed_by_a_peer(id)
    }

    fn register_source(&mut self, id: TargetId) {
        if !self.core.register_unshared(id, "", Duration::ZERO, Standing::Up) {
            return;
        }
        self.sources.push_back(id);
        if self.sources.len() > MAX_SOURCES
            && let Some(oldest) = self.sources.pop_front()
        {
            self.core.unregister(oldest);
        }
    }
}

fn shared_id(context: CheckContext<'_>) -> TargetId {
    let CheckContext { server, watch, .. } = context;
    let mut text =
        format!("{}\0{}\0{}\0{:x}", server.backend, server.name, watch.place(), watch.definition());
    // The definition covers host names, which may resolve differently on each node.
    for address in other_addresses(watch) {
        // Writing to a string cannot fail.
        let _ = write!(text, "\0{address}");
    }
    hash(&text)
}

fn unshared_id(server: &Server) -> TargetId {
    hash(&format!("\0server\0{}\0{}", server.backend, server.name))
}

/// Hashes the text of an ID, which is part of the wire format.
fn hash(text: &str) -> TargetId {
    TargetId(xxh3_128(text.as_bytes()))
}
