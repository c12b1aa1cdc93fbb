//! Adds and deletes servers at runtime (management guide 9.3 "add server", "del server").
//!
//! The arguments are parsed as a `server` line, compiled into a `PendingServer`, and then inserted into the running
//! plan (the compiled configuration). Service discovery uses the same steps. So does a reload, which adds the dynamic
//! servers to the new plan and finds their previous state in `plan.inheritance()`.
//!
//! A *dynamic* server is one without a `server` line in the file. It is either *added* by a command or *discovered* by
//! a `discover` line.

mod build;
mod delete;
mod discovered;
mod line;

pub use delete::{DeleteBlocker, delete_servers, removable};
pub(crate) use delete::{check_unreferenced, delete_server};
pub use discovered::{add_discovered, configures_tiers};
pub(super) use discovered::{carry_over_discovered, check_discoveries};
pub use line::dynamic_server_keywords;
pub(super) use line::{inherited_from, message_without_location, quoted};

use crate::compile::check;
use crate::compile::ids::IdAllocator;
use crate::model::check::CheckSpec;
use crate::model::plan::{Plan, guid};
use crate::model::proxy::Backend;
use crate::model::server::{Server, events};
use build::build_server;
use std::collections::HashSet;
use std::sync::Arc;

const DUPLICATE_NAME: &str = "Already exists a server with the same name in backend.";

/// A compiled server that has not yet been inserted into its backend.
struct PendingServer {
    server: Arc<Server>,
    /// The server's health check and agent check.
    checks: Vec<CheckSpec>,
    /// The server named by `track`, if any.
    tracked: Option<Arc<Server>>,
}

/// The names and ids in use in a backend, collected once for a batch of new servers.
struct NamesInUse {
    names: HashSet<String>,
    used_ids: HashSet<u32>,
    /// The source of ids for servers without an `id` option.
    ids: IdAllocator,
}

impl NamesInUse {
    fn collect(plan: &Plan, backend: &Backend) -> Self {
        let names = backend.servers.load().iter().map(|server| server.name.clone()).collect();
        Self::with_names(plan, backend, names)
    }

    /// Like [`Self::collect`] for a single new server, whose `name` is the only one that matters.
    fn for_server(plan: &Plan, backend: &Backend, name: &str) -> Self {
        let taken = backend.servers.find(name).map(|server| server.name.clone());
        Self::with_names(plan, backend, taken.into_iter().collect())
    }

    fn with_names(plan: &Plan, backend: &Backend, names: HashSet<String>) -> Self {
        let servers = backend.servers.load();
        let used_ids: HashSet<u32> = servers.iter().map(|server| server.id).collect();
        let mut ids = IdAllocator::new(used_ids.iter().copied(), 1);
        // During a reload, reserve the IDs of the dynamic servers that have not been added again yet.
        ids.reserve(
            plan.inheritance()
                .dynamic_servers
                .range((backend.name.clone(), String::new())..)
                .take_while(|((name, _), _)| *name == backend.name)
                .map(|(_, record)| record.id),
        );
        Self { names, used_ids, ids }
    }
}

/// Checks whether `add server` would succeed. Returns the server without adding it.
///
/// # Errors
/// Returns HAProxy's error message.
pub(crate) fn check_server(
    plan: &Plan,
    backend: &Backend,
    name: &str,
    words: &[String],
) -> Result<Arc<Server>, String> {
    build_server(plan, backend, name, words, false, None, &mut NamesInUse::for_server(plan, backend, name))
        .map(|pending| pending.server)
}

/// Adds a server, given the arguments that follow its name.
///
/// # Errors
/// Returns HAProxy's error message.
pub(crate) fn add_server(plan: &Plan, backend: &Backend, name: &str, words: &[String]) -> Result<(), String> {
    let pending = build_server(
        plan,
        backend,
        name,
        words,
        false,
        None,
        &mut NamesInUse::for_server(plan, backend, name),
    )?;
    insert_servers(plan, backend, vec![pending])
}

/// Inserts servers into their backend, all or none.
fn insert_servers(plan: &Plan, backend: &Backend, pending_servers: Vec<PendingServer>) -> Result<(), String> {
    if pending_servers.is_empty() {
        return Ok(());
    }
    // While a reload prepares the plan, skip the `track` links and the `Added` events. Activating the plan links all
    // servers, and a server that is carried over is not new.
    let is_live = !plan.inheritance().is_preparing;
    for PendingServer { server, tracked, .. } in &pending_servers {
        if let Some(tracked) = tracked {
            server.set_tracked(Some(Arc::clone(tracked)));
            if is_live {
                tracked.add_tracker(server);
                server.copy_tracked_state(tracked);
            }
        }
    }

    backend.servers.edit(|servers| {
        let names: HashSet<&str> = pending_servers.iter().map(|new| new.server.name.as_str()).collect();
        if servers.iter().any(|existing| names.contains(existing.name.as_str())) {
            return Err(DUPLICATE_NAME.to_owned());
        }
        servers.extend(pending_servers.iter().map(|new| Arc::clone(&new.server)));
        Ok(())
    })?;

    for claim in pending_servers.iter().filter_map(|new| guid::Claim::of_server(&new.server)) {
        claim.register(plan);
    }
    check::enable_session_shutdown(backend);
    backend.watches.rcu(|existing| {
        let mut all = Vec::clone(existing);
        all.extend(pending_servers.iter().flat_map(|new| &new.checks).cloned().map(Arc::new));
        all
    });
    backend.pool.list_changed();
    // Only now can the servers be selected, which a subscriber may rely on.
    if is_live {
        for pending in &pending_servers {
            events::publish(&pending.server, events::Event::Added);
        }
    }
    // Notify the background tasks, which start the new servers' checks.
    for pending in &pending_servers {
        plan.revise_server(&pending.server);
    }
    Ok(())
}
