//! Keeps the effects of `add server` and `del server` across a reload.

use crate::compile::dynamic::{add_server, delete_servers};
use crate::model::plan::{Plan, keeps_changes};
use crate::model::proxy::Backend;
use haproxy_cfg_parser::pinned;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Returns the servers that the file declares for `backend` and a command has deleted, each with a hash of its
/// configured address.
pub(super) fn deleted_servers(plan: &Plan, backend: &Backend) -> HashMap<String, u64> {
    let mut deleted = HashMap::new();
    // A backend from `add backend` has its own section, even if the file has one of the same name.
    if backend.section.is_some() {
        return deleted;
    }
    let sections = plan.sections_named(&backend.name).filter(|section| section.kind.is_backend());
    for line in sections.flat_map(|section| &section.servers) {
        for name in line.names() {
            if backend.servers.find(&name).is_none_or(|server| server.dynamic) {
                deleted.insert(name, pinned::hash(&line.address));
            }
        }
    }
    deleted
}

/// Deletes and adds the servers that `plan` has recorded in its inheritance.
pub(crate) fn repeat_server_changes(plan: &Plan) {
    // A cluster replays its stored commands instead.
    let is_replayed = plan.config.cluster.is_some() && !plan.config.is_refresh;
    if keeps_changes(&plan.config) && !is_replayed {
        repeat_deletions_and_additions(plan);
    }
}

/// Like [`repeat_server_changes`], also in a cluster.
pub(crate) fn repeat_deletions_and_additions(plan: &Plan) {
    repeat_deletions(plan);
    repeat_additions(plan);
}

fn repeat_deletions(plan: &Plan) {
    let deleted = std::mem::take(&mut plan.inheritance().deleted_servers);
    let mut by_backend = Vec::new();
    for (backend, addresses) in deleted {
        let Some(backend) = plan.backends.find(&backend) else { continue };
        let mut servers = Vec::new();
        for (name, address) in addresses {
            // A line with another address declares another server.
            if let Some(server) = backend.servers.find(&name)
                && !server.dynamic
                && pinned::hash(&server.config.address) == address
            {
                servers.push(server);
            }
        }
        by_backend.push((backend, servers));
    }

    // A server to which the file now refers must exist.
    let uids: HashSet<usize> =
        by_backend.iter().flat_map(|(_, servers)| servers).map(|server| server.uid).collect();
    let remaining_links = plan.tracking.iter().filter(|(tracker, _)| !uids.contains(&tracker.uid));
    let tracked: HashSet<usize> = remaining_links.map(|(_, target)| target.uid).collect();
    for (backend, mut servers) in by_backend {
        servers.retain(|server| !tracked.contains(&server.uid) && !plan.pinned.contains(&server.uid));
        delete_servers(plan, &backend, &servers);
    }
}

fn repeat_additions(plan: &Plan) {
    let mut pending = Vec::new();
    for (names, record) in plan.inheritance().dynamic_servers.iter().filter(|(_, record)| record.is_added) {
        pending.push((names.clone(), Arc::clone(record)));
    }
    pending.sort_by_key(|(_, record)| record.id);

    for ((backend_name, name), record) in pending {
        let Some(backend) = plan.backends.find(&backend_name) else { continue };
        if backend.servers.find(&name).is_none()
            && let Err(reason) = add_server(plan, &backend, &name, &record.added_with)
        {
            let text = format!("{backend_name}/{name} ({})", reason.trim_end_matches('.'));
            plan.inheritance().removed_servers.push(text);
        }
    }
}
