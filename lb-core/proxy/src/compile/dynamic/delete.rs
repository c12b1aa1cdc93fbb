//! Deletes servers from a running backend, for `del server` and for service discovery.

use crate::model::plan::{Plan, guid};
use crate::model::proxy::Backend;
use crate::model::server::{Server, events};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The reason why a server or backend cannot be deleted at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteBlocker {
    /// Deletion stays blocked until the operator intervenes.
    Permanent(&'static str),
    /// Deletion will become possible without intervention, for example when connections finish.
    Transient(&'static str),
}

impl DeleteBlocker {
    /// Returns HAProxy's error message for this condition.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Permanent(reason) | Self::Transient(reason) => reason,
        }
    }
}

/// Checks that no rule names `server`, and that no other server tracks it.
pub(crate) fn check_unreferenced(plan: &Plan, server: &Server) -> Result<(), DeleteBlocker> {
    // A plan that is being prepared has not linked its trackers yet.
    let is_tracker = |(tracker, target): &(Arc<Server>, Arc<Server>)| {
        target.uid == server.uid && !tracker.retired.load(Relaxed)
    };
    let will_be_tracked = plan.inheritance().is_preparing && plan.tracking.iter().any(is_tracker);
    if plan.pinned.contains(&server.uid) || !server.live_trackers().is_empty() || will_be_tracked {
        return Err(DeleteBlocker::Permanent(
            "This server cannot be removed at runtime due to other configuration elements pointing to it.",
        ));
    }
    Ok(())
}

/// Checks whether a server can be deleted.
///
/// # Errors
/// Returns the condition that prevents deletion.
pub fn removable(plan: &Plan, server: &Server) -> Result<(), DeleteBlocker> {
    check_unreferenced(plan, server)?;
    if !server.in_maintenance() {
        return Err(DeleteBlocker::Permanent("Only servers in maintenance mode can be deleted."));
    }
    if server.served.load(Relaxed) > 0 || server.queued.load(Relaxed) > 0 {
        return Err(DeleteBlocker::Transient(
            "Server still has connections attached to it, cannot remove it.",
        ));
    }
    Ok(())
}

/// Deletes a server (`del server`). The server must be in maintenance, have no connections, and not be
/// referenced elsewhere in the configuration.
///
/// # Errors
/// Returns HAProxy's error message.
pub(crate) fn delete_server(plan: &Plan, backend: &Backend, name: &str) -> Result<(), String> {
    let deleted = backend.servers.edit(|servers| {
        let server = backend.servers.find(name).ok_or("No such server.")?;
        removable(plan, &server).map_err(DeleteBlocker::message)?;
        servers.retain(|existing| !Arc::ptr_eq(existing, &server));
        Ok(server)
    })?;
    retire(plan, backend, &[deleted]);
    Ok(())
}

/// Deletes servers that service discovery had added. Removes them all in a single update of the backend's
/// server list.
pub fn delete_servers(plan: &Plan, backend: &Backend, servers: &[Arc<Server>]) {
    if servers.is_empty() {
        return;
    }
    let uids: HashSet<usize> = servers.iter().map(|server| server.uid).collect();
    // The result can be ignored because the closure always returns `Ok`.
    let _ = backend.servers.edit(|list| {
        list.retain(|server| !uids.contains(&server.uid));
        Ok(())
    });
    retire(plan, backend, servers);
}

/// Cleans up after deleted servers: removes their health checks, GUIDs, `track` links and TLS connector
/// registrations.
fn retire(plan: &Plan, backend: &Backend, servers: &[Arc<Server>]) {
    for deleted in servers {
        lb_wire::thread::Progress::advance();
        deleted.retired.store(true, Relaxed);
        events::publish(deleted, events::Event::Deleted);
        if let Some(claim) = guid::Claim::of_server(deleted) {
            claim.release(plan);
        }
        if let Some(connector) = &deleted.transport.tls {
            plan.store.unregister_connector(connector);
        }
        if let Some(tracked) = deleted.tracked() {
            tracked.remove_tracker(deleted);
        }
    }

    backend.watches.rcu(|existing| {
        existing.iter().filter(|spec| !spec.server.retired.load(Relaxed)).cloned().collect::<Vec<_>>()
    });
    backend.pool.list_changed();
    for deleted in servers {
        plan.revise_server(deleted);
    }
}
