//! Adds, updates and removes the servers of running backends as service discovery reports changes.
//!
//! A server leaves in two steps: `Drain` stops new traffic, and `Delete` removes the server once it is idle. The result
//! of each change is recorded in the `Discovery`, so that a deletion that fails is attempted again.

use haproxy_cfg_parser::Severity;
use lb_proxy::base::discover::{DiscoveredServer, Discovery, ServerChange};
use lb_proxy::base::tiers::Listing;
use lb_proxy::change::ApplyChange;
use lb_proxy::compile::{Plan, add_discovered, delete_servers, removable};
use lb_proxy::model::module::Host;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::Server;
use lb_wire::change::{Change, ServerState};
use lb_wire::process;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Maximum number of servers that are logged one by one when a service discovery update removes them. Any
/// further idle servers are deleted together, with a single log line.
const MAX_LOGGED_DEPARTURES: usize = 100;

/// Applies the server changes in `changes` on this node only. They are not replicated, because every node of
/// a cluster queries the discovery source itself.
pub(super) fn apply_changes(host: &dyn Host, discovery: &Arc<Discovery>, mut changes: Vec<ServerChange>) {
    host.with_plan(&mut |plan| {
        // Do nothing if a reload has meanwhile removed this `discover` line from the backend.
        let has_discovery =
            |backend: &Arc<Backend>| backend.discoveries.iter().any(|known| Arc::ptr_eq(known, discovery));
        if let Some(backend) = plan.backends.find(&discovery.backend).filter(has_discovery) {
            apply(plan, &backend, discovery, std::mem::take(&mut changes));
        }
    });
}

/// Applies the discovered server changes to `backend`. Additions and deletions are made in one batch each,
/// because every edit copies the server list.
fn apply(plan: &Plan, backend: &Backend, discovery: &Discovery, changes: Vec<ServerChange>) {
    let additions: Vec<&DiscoveredServer> = changes
        .iter()
        .filter_map(|change| if let ServerChange::Add(discovered) = change { Some(discovered) } else { None })
        .collect();
    // One result for each `Add`, in the order of `changes`.
    let mut added = add_discovered(plan, backend, discovery, &additions).into_iter();
    delete_idle_in_bulk(plan, backend, &changes);

    let list = backend.servers.load();
    let servers: HashMap<&str, &Arc<Server>> =
        list.iter().map(|server| (server.name.as_str(), server)).collect();
    let mut deletions = Vec::new();
    for change in changes {
        // Signal that this thread is alive, because a large batch could be mistaken for a hang.
        lb_wire::thread::Progress::advance();
        let is_applied = match &change {
            ServerChange::Add(discovered) => match added.next() {
                Some(Err(error)) => {
                    warn_not_added(&discovery.backend, &discovered.name, &error);
                    false
                }
                _ => true,
            },
            ServerChange::Update(discovered) => servers
                .get(discovered.name.as_str())
                .is_some_and(|server| update(plan, server, discovered).is_ok()),
            ServerChange::Restore(discovered) => servers
                .get(discovered.name.as_str())
                .is_some_and(|server| restore(plan, server, discovered).is_ok()),
            ServerChange::Drain(name) => match servers.get(name.as_str()) {
                Some(server) => {
                    drain(server);
                    true
                }
                None => false,
            },
            ServerChange::Delete(name) => match servers.get(name.as_str()) {
                Some(server) if server.discovered => {
                    let is_removable = removable(plan, server).is_ok();
                    if is_removable {
                        deletions.push(Arc::clone(server));
                    }
                    is_removable
                }
                // The server is already gone, or the name now belongs to one that discovery does not manage.
                _ => true,
            },
        };
        discovery.record(change, is_applied);
    }
    delete_servers(plan, backend, &deletions);
}

fn warn_not_added(backend: &str, name: &str, error: &str) {
    let text = format!("backend '{backend}': discover: server '{name}' cannot be added: {error}");
    process::report(Severity::Warning, &text);
}

/// Speeds up a discovery update that removes many servers. The first [`MAX_LOGGED_DEPARTURES`] servers are
/// left to be put into maintenance and logged one by one. Of the rest, this function deletes the idle ones in
/// one batch. Logging each would flood the log.
fn delete_idle_in_bulk(plan: &Plan, backend: &Backend, changes: &[ServerChange]) {
    let leaving = changes
        .iter()
        .filter_map(|change| if let ServerChange::Drain(name) = change { Some(name) } else { None });
    let leaving: HashSet<&String> = leaving.skip(MAX_LOGGED_DEPARTURES).collect();

    let is_idle = |server: &Server| server.served.load(Relaxed) == 0 && server.queued.load(Relaxed) == 0;
    let list = backend.servers.load();
    let idle =
        list.iter().filter(|server| server.discovered && leaving.contains(&server.name) && is_idle(server));
    let idle: Vec<Arc<Server>> = idle.cloned().collect();
    if !idle.is_empty() {
        delete_servers(plan, backend, &idle);
        let text = format!("backend '{}': discover: deleted {} idle servers.", backend.name, idle.len());
        process::report(Severity::Notice, &text);
    }
}

/// Marks a server as removed from its discovery source, so that it only finishes its connections.
fn drain(server: &Arc<Server>) {
    let listing = Arc::unwrap_or_clone(server.listing().unwrap_or_default());
    server.set_listing(&Listing { has_left: true, ..listing });
}

/// Returns a drained server to service because its source lists it again, unless the source reports it as failing.
fn restore(plan: &Plan, server: &Arc<Server>, discovered: &DiscoveredServer) -> Result<(), String> {
    update(plan, server, discovered)?;
    if !discovered.listing.is_failing {
        server.administer(ServerState::Ready);
    }
    Ok(())
}

/// Applies the discovered address, weight, tier, zone and health to `server`.
fn update(plan: &Plan, server: &Arc<Server>, discovered: &DiscoveredServer) -> Result<(), String> {
    let ip = Some(discovered.address.ip());
    let port = Some(discovered.address.port());
    if server.address().ip() != ip || server.address().port() != discovered.address.port() {
        Change::Address { backend: server.backend.to_string(), server: discovered.name.clone(), ip, port }
            .apply(plan)?;
    }
    let weight = discovered.weight.unwrap_or(server.config.weight);
    if server.weight() != weight {
        server.set_weight(weight);
    }
    server.set_listing(&discovered.listing);
    Ok(())
}
