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

use crate::compile::backend::with_proxy_settings;
use crate::compile::check;
use crate::model::check::CheckSpec;
use crate::model::plan::{Plan, guid};
use crate::model::proxy::Backend;
use crate::model::server::{Server, events};
use build::{Origin, build_from_line, build_server};
use haproxy_cfg_parser::model::ServerLine;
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

/// The names and IDs that a batch of new servers has taken, before it is inserted into its backend.
#[derive(Default)]
struct Batch {
    names: HashSet<String>,
    /// The last ID that was given to a server without an `id` option.
    last_id: u32,
    /// During a reload, the IDs of the dynamic servers that may not have been added again yet. Collected on first use.
    reserved_ids: Option<HashSet<u32>>,
    /// Whether the servers will never be inserted, so that the backend may already have their names.
    is_trial: bool,
}

impl Batch {
    /// Returns whether `name` was free.
    fn take_name(&mut self, backend: &Backend, name: &str) -> bool {
        let is_free = self.is_trial || backend.servers.find(name).is_none();
        is_free && self.names.insert(name.to_owned())
    }

    /// Returns the lowest free ID.
    fn take_id(&mut self, plan: &Plan, backend: &Backend) -> u32 {
        let reserved = self.reserved_ids.get_or_insert_with(|| {
            let inheritance = plan.inheritance();
            let records = inheritance.dynamic_servers.range((backend.name.clone(), String::new())..);
            records.take_while(|((name, _), _)| *name == backend.name).map(|(_, record)| record.id).collect()
        });
        loop {
            self.last_id = backend.servers.first_free_id(self.last_id + 1);
            if !reserved.contains(&self.last_id) {
                return self.last_id;
            }
        }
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
    build_server(plan, backend, name, words, false, None, &mut Batch::default()).map(|pending| pending.server)
}

/// Adds a server, given the arguments that follow its name.
///
/// # Errors
/// Returns HAProxy's error message.
pub(crate) fn add_server(plan: &Plan, backend: &Backend, name: &str, words: &[String]) -> Result<(), String> {
    let pending = build_server(plan, backend, name, words, false, None, &mut Batch::default())?;
    insert_servers(plan, backend, vec![pending])
}

/// Creates the server that the file declares under `name` again, if it has been deleted.
///
/// # Errors
/// Fails if only a reload can create the server, as for a host name.
pub(crate) fn restore_server(plan: &Plan, backend: &str, name: &str) -> Result<(), String> {
    let Some(backend) = plan.backends.find(backend).filter(|backend| backend.servers.find(name).is_none())
    else {
        return Ok(());
    };
    // An added backend has none of the servers of the deleted one whose name it took.
    if backend.section.is_some() {
        return Ok(());
    }
    let Some(section) = plan.sections_named(&backend.name).find(|proxy| proxy.kind.is_backend()) else {
        return Ok(());
    };
    let Some(line) = section.servers.iter().find(|line| line.names().iter().any(|known| known == name))
    else {
        return Ok(());
    };

    let mut line = ServerLine::clone(&with_proxy_settings(line, section));
    name.clone_into(&mut line.name);
    let pending =
        build_from_line(plan, &backend, section, line, Origin::Declared, None, &mut Batch::default())?;
    insert_servers(plan, &backend, vec![pending])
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
        if pending_servers.iter().any(|new| backend.servers.find(&new.server.name).is_some()) {
            return Err(DUPLICATE_NAME.to_owned());
        }
        servers.extend(pending_servers.iter().map(|new| Arc::clone(&new.server)));
        Ok(())
    })?;

    for claim in pending_servers.iter().filter_map(|new| guid::Claim::of_server(&new.server)) {
        claim.register(plan);
    }
    if pending_servers.iter().any(|new| check::takes_part_in_session_shutdown(&new.server)) {
        check::enable_session_shutdown(backend);
    }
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
