//! Service discovery (`discover`). Records which servers have been discovered for a backend, and computes
//! which ones to add, update or remove. A separate module queries the discovery source, such as Kubernetes,
//! and applies these changes.

use super::tiers::Listing;
use arc_swap::ArcSwapOption;
use haproxy_cfg_parser::model;
use lb_tls::Connector;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// A server reported by a discovery source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredServer {
    /// The server's name, unique within the source.
    pub name: String,
    /// The server's IP address and port.
    pub address: SocketAddr,
    /// The server's weight; `None` uses that of the `discover` directive.
    pub weight: Option<u32>,
    /// The server's tier, zone and health according to the source.
    #[serde(default)]
    pub listing: Listing,
}

/// Status of a discovered server in its backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerStatus {
    /// The server is in the backend.
    Serving,
    /// Service discovery no longer reports the server. It receives no new traffic and is deleted once its
    /// last connection closes.
    Draining,
    /// The backend refused to add the server. The attempt is repeated when the server's entry in the
    /// discovery source changes.
    Refused,
}

/// A change to apply to the backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerChange {
    /// Add a new server.
    Add(DiscoveredServer),
    /// Restore a server that was draining.
    Restore(DiscoveredServer),
    /// Change a server's address, weight or listing.
    Update(DiscoveredServer),
    /// Stop sending new traffic to a server.
    Drain(String),
    /// Delete a drained server if it has no connections.
    Delete(String),
}

/// A `discover` directive and the servers it has added. Survives reloads.
#[derive(Debug)]
pub struct Discovery {
    /// Name of the backend.
    pub backend: String,
    /// The parsed `discover` directive.
    pub line: model::Discover,
    /// TLS configuration for an `https` URL.
    pub connector: ArcSwapOption<Connector>,
    /// TLS configuration compiled during a reload. It replaces `connector` only if the reload succeeds.
    staged_connector: ArcSwapOption<Connector>,
    known: Mutex<BTreeMap<String, (DiscoveredServer, ServerStatus)>>,
}

impl Discovery {
    /// Creates the server list for a `discover` directive. On a reload, it starts with the servers that
    /// `previous`, the old version of the directive, had discovered.
    pub(crate) fn new(
        backend: &str,
        line: &model::Discover,
        connector: Option<Arc<Connector>>,
        previous: Option<&Self>,
    ) -> Self {
        let known = previous.map(|previous| previous.known.lock().clone());
        Self {
            backend: backend.to_owned(),
            line: line.clone(),
            connector: ArcSwapOption::new(connector),
            staged_connector: ArcSwapOption::empty(),
            known: Mutex::new(known.unwrap_or_default()),
        }
    }

    /// Stores the TLS configuration read by a reload. It takes effect when [`Self::commit_connector`] is
    /// called.
    pub(crate) fn stage_connector(&self, connector: Option<Arc<Connector>>) {
        self.staged_connector.store(connector);
    }

    pub(crate) fn commit_connector(&self) {
        if let Some(connector) = self.staged_connector.swap(None) {
            self.connector.store(Some(connector));
        }
    }

    /// Returns the changes that make the backend match the discovered servers, limited to `max`
    /// servers.
    pub fn diff(&self, discovered: &[DiscoveredServer]) -> Vec<ServerChange> {
        let known = self.known.lock();
        let discovered: BTreeMap<&str, &DiscoveredServer> =
            discovered.iter().map(|server| (&*server.name, server)).collect();

        // Sort failing servers, servers with weight 0 and less preferred tiers last, for two reasons: `max` then cuts
        // them off first, and their changes are applied only after their replacements are in service.
        let mut discovered: Vec<_> = discovered.into_iter().collect();
        discovered.sort_by_key(|(_, server)| {
            (server.listing.is_failing, server.weight == Some(0), server.listing.tier)
        });
        discovered.truncate(self.line.max);
        let names: HashSet<&str> = discovered.iter().map(|(name, _)| *name).collect();

        let mut changes = Vec::new();
        for (name, server) in discovered {
            match known.get(name) {
                None => changes.push(ServerChange::Add(server.clone())),
                Some((previous, ServerStatus::Refused)) if previous != server => {
                    changes.push(ServerChange::Add(server.clone()))
                }
                Some((_, ServerStatus::Draining)) => changes.push(ServerChange::Restore(server.clone())),
                Some((previous, ServerStatus::Serving)) if previous != server => {
                    changes.push(ServerChange::Update(server.clone()))
                }
                Some(_) => {}
            }
        }

        // Removals come last, so that the backend is never empty when all servers are replaced.
        for (name, (_, status)) in known.iter().filter(|(name, _)| !names.contains(name.as_str())) {
            if *status == ServerStatus::Serving {
                changes.push(ServerChange::Drain(name.clone()));
            }
            changes.push(ServerChange::Delete(name.clone()));
        }
        changes
    }

    /// Returns the pending deletions of draining servers.
    pub fn pending_deletions(&self) -> Vec<ServerChange> {
        let known = self.known.lock();
        let draining = known.iter().filter(|(_, (_, status))| *status == ServerStatus::Draining);
        draining.map(|(name, _)| ServerChange::Delete(name.clone())).collect()
    }

    /// Records whether `change` could be applied to the backend.
    pub fn record(&self, change: ServerChange, succeeded: bool) {
        let mut known = self.known.lock();
        match (change, succeeded) {
            (
                ServerChange::Add(server) | ServerChange::Restore(server) | ServerChange::Update(server),
                true,
            ) => {
                known.insert(server.name.clone(), (server, ServerStatus::Serving));
            }
            (ServerChange::Add(server), false) => {
                known.insert(server.name.clone(), (server, ServerStatus::Refused));
            }
            (ServerChange::Drain(name), true) => {
                if let Some((_, status)) = known.get_mut(&name) {
                    *status = ServerStatus::Draining;
                }
            }
            (ServerChange::Delete(name), true) => {
                known.remove(&name);
            }
            // The deletion failed because the server still has connections, so it stays pending.
            (ServerChange::Delete(_), false) => {}
            // The server was deleted externally, for example with `del server`. Forget it, so that it is
            // added again if service discovery still reports it.
            (
                ServerChange::Restore(DiscoveredServer { name, .. })
                | ServerChange::Update(DiscoveredServer { name, .. })
                | ServerChange::Drain(name),
                false,
            ) => {
                known.remove(&name);
            }
        }
    }

    /// Returns the servers that the source reported last and that the backend has.
    pub(crate) fn serving(&self) -> Vec<DiscoveredServer> {
        let known = self.known.lock();
        known
            .values()
            .filter(|(_, status)| *status == ServerStatus::Serving)
            .map(|(server, _)| server.clone())
            .collect()
    }

    /// Returns the discovered servers that must be carried over into a reloaded configuration.
    pub(crate) fn present(&self) -> Vec<DiscoveredServer> {
        let known = self.known.lock();
        known
            .values()
            .filter(|(_, status)| *status != ServerStatus::Refused)
            .map(|(server, _)| server.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str, port: u16) -> DiscoveredServer {
        DiscoveredServer {
            name: name.into(),
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            weight: None,
            listing: Listing::default(),
        }
    }

    fn discovery(max: usize) -> Discovery {
        let place = model::Place { file: "f".into(), line: 1 };
        let directory = model::Directory::File("f".into());
        Discovery::new("b", &model::Discover { place, directory, max, words: Vec::new() }, None, None)
    }

    /// Applies all changes; those for servers named in `refused` fail.
    fn apply_diff(
        discovery: &Discovery,
        discovered: &[DiscoveredServer],
        refused: &[&str],
    ) -> Vec<ServerChange> {
        let steps = discovery.diff(discovered);
        for step in &steps {
            let (ServerChange::Add(DiscoveredServer { name, .. })
            | ServerChange::Restore(DiscoveredServer { name, .. })
            | ServerChange::Update(DiscoveredServer { name, .. })
            | ServerChange::Drain(name)
            | ServerChange::Delete(name)) = step;
            let is_drain = matches!(step, ServerChange::Drain(_));
            discovery.record(step.clone(), is_drain || !refused.contains(&name.as_str()));
        }
        steps
    }

    #[test]
    fn servers_come_move_leave_and_return() {
        let one = discovery(9);
        let a = server("a", 1);
        let b = server("b", 2);
        assert_eq!(
            apply_diff(&one, &[b.clone(), a.clone()], &[]),
            [ServerChange::Add(a.clone()), ServerChange::Add(b.clone())]
        );
        assert_eq!(apply_diff(&one, &[a.clone(), b.clone()], &[]), []);
        let moved = server("a", 3);
        assert_eq!(apply_diff(&one, &[moved.clone(), b.clone()], &[]), [ServerChange::Update(moved.clone())]);
        // Discovery no longer reports server `b`. The test makes its deletion fail, as if it still had
        // connections, so the deletion must stay pending.
        let gone = [ServerChange::Drain("b".into()), ServerChange::Delete("b".into())];
        assert_eq!(apply_diff(&one, std::slice::from_ref(&moved), &["b"]), gone);
        assert_eq!(one.pending_deletions(), [ServerChange::Delete("b".into())]);
        assert_eq!(apply_diff(&one, &[moved.clone(), b.clone()], &[]), [ServerChange::Restore(b)]);
        assert_eq!(apply_diff(&one, &[moved], &[]), gone);
        assert!(one.pending_deletions().is_empty() && one.present().len() == 1);
    }

    #[test]
    fn rejected_server_is_retried_only_after_it_changes() {
        let one = discovery(9);
        assert_eq!(apply_diff(&one, &[server("a", 1)], &["a"]).len(), 1);
        assert_eq!(apply_diff(&one, &[server("a", 1)], &[]), []);
        assert!(one.present().is_empty());
        assert_eq!(apply_diff(&one, &[server("a", 2)], &[]), [ServerChange::Add(server("a", 2))]);
    }

    #[test]
    fn discovered_servers_are_limited_to_max() {
        let one = discovery(2);
        let all: Vec<_> = ["c", "a", "b"].iter().map(|name| server(name, 1)).collect();
        apply_diff(&one, &all, &[]);
        assert_eq!(one.present(), [server("a", 1), server("b", 1)]);
    }
}
