//! The steps of a reload that follow compilation and cannot fail: [`prepare`] completes the new plan, the engine
//! swaps it in, and [`retire`] detaches the old one.
//!
//! A *plan* is a compiled configuration with its runtime state. While a plan is being prepared, its new servers are
//! *staged*: their state changes stay invisible until [`activate`]. A server whose line is unchanged is the same object
//! in both plans, and has the same `uid`.
//!
//! A *refresh* (`is_refresh`) reloads the running configuration with new certificates, lists or maps. It keeps all
//! runtime changes, including added and deleted backends.

use super::Tunable;
use super::{Snapshot, repeat_server_changes, servers};
use crate::base::pattern::overlay::Overlay;
use crate::compile::dynamic::carry_over_discovered;
use crate::compile::state_file;
use crate::model::module;
use crate::model::plan::{Plan, keeps_changes};
use crate::model::proxy::Backend;
use crate::model::sample::stage_process_variables;
use crate::model::server::Server;
use crate::upstream::check::retarget::apply_targets;
use foldhash::HashSet;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// Initialises the configuration loaded at start-up: restores saved server states, links tracking servers,
/// configures backends and sets process variables.
pub(crate) fn initialise(plan: &Plan) {
    apply_state_files(plan);
    if let Some(states) = state_file::load_from_previous_process() {
        for server in all_servers(plan) {
            if let Some(saved) = states.get(&server.backend).and_then(|states| states.get(&server.name)) {
                saved.hand_over(&server);
            }
        }
    }
    for backend in plan.backends.load().iter() {
        apply_targets(backend);
    }
    link_tracking(plan);
    configure_backends(plan);
    plan.variables.set(&plan.checks);
}

/// Completes a reload by transferring runtime state from the old configuration (`previous`) to the new one
/// (`plan`). Reused objects, such as `maxconn` limiters, get their new settings. Each rebuilt server inherits
/// the state of the old server with the same name. This cannot fail.
pub fn succeed(previous: &Plan, plan: &Plan) {
    prepare(previous, plan, &|_| ());
    retire(previous, plan);
}

/// Gives `plan` the state of the running plan `previous`, and activates it. Just before the activation,
/// `apply_overrides` then sets the values that the `Owner` has in force. Traffic sees only the final result.
///
/// The steps go from the oldest state to the newest, so that the later ones override the earlier: the running servers and
/// listeners, the state files, the lists and process variables, and the overrides. A refresh first adds the backends
/// that commands have created, so that they receive their state too.
pub fn prepare(previous: &Plan, plan: &Plan, apply_overrides: &dyn Fn(&Plan)) {
    if plan.config.is_refresh {
        crate::compile::dynamic_backend::repeat_backend_changes(previous, plan);
    }

    // A server that is in both plans already has its state, so the snapshot needs only the others.
    let new_servers = all_servers(plan);
    let new_uids: HashSet<usize> = new_servers.iter().map(|server| server.uid).collect();
    Snapshot::capture(previous, |server| server.dynamic || !new_uids.contains(&server.uid)).restore(plan);

    // A `del server` command may have retired a reused server while the new configuration was compiled. The new plan
    // contains that server, so it must be in service.
    for server in &new_servers {
        server.retired.store(false, Relaxed);
    }
    for spec in &plan.binds {
        let maxconn = spec.options.maxconn.map_or(0, |max| u32::try_from(max).unwrap_or(u32::MAX));
        spec.listener.connections.set_max(maxconn);
    }
    carry_over_discovered(previous, plan);
    apply_state_files(plan);

    // Carry over the runtime edits of maps and ACLs.
    if keeps_changes(&plan.config) {
        inherit_lists(previous, plan);
    }
    pass_on_list_edits(previous, plan);
    Tunable::capture_compression(previous).restore_compression(plan);

    // Collect the assignments to process variables and apply them afterwards, so that traffic sees only final values.
    let assignments = stage_process_variables(|| {
        plan.variables.replace(&previous.variables, &plan.config, &plan.checks);
        apply_overrides(plan);
    });
    repeat_server_changes(plan);
    // Setting a variable needs a request context, so borrow the dummy one that health checks use.
    let mut exchange = plan.checks.exchange();
    for (key, value) in assignments {
        exchange.set_var(key, value);
    }

    for backend in plan.backends.load().iter() {
        if let Some(old_backend) = previous.backends.find(&backend.name) {
            continue_balancing(&old_backend, backend);
        }
    }
    activate(plan);
}

/// Ends the preparation of `plan`, if one has begun. Changes to its servers are visible from now on.
pub fn activate(plan: &Plan) {
    if !std::mem::take(&mut plan.inheritance().is_preparing) {
        return;
    }
    plan.inheritance().dynamic_servers.clear();
    plan.inheritance().deleted_servers.clear();
    plan.inheritance().overlays = HashMap::new();

    for hooks in module::all().iter().filter_map(|module| module.scripted.as_ref()) {
        (hooks.prepare)(plan);
    }
    for backend in plan.backends.load().iter() {
        apply_targets(backend);
    }
    link_tracking(plan);
    configure_backends(plan);
    for server in all_servers(plan) {
        server.history.set_staged(false);
    }
}

/// Detaches the servers that only `previous` has, once `plan` is active. Such a server still serves its active requests.
/// The server that replaces it counts them towards its load, and takes over its queue.
pub fn retire(previous: &Plan, plan: &Plan) {
    let current = all_servers(plan);
    let kept: HashSet<usize> = current.iter().map(|server| server.uid).collect();
    for server in all_servers(previous).iter().filter(|server| !kept.contains(&server.uid)) {
        server.retired.store(true, SeqCst);
        server.set_trackers(Vec::new());
        server.pool.limit_to_queued_requests(server);
        server.pool.pass_on_queue(server);
        server.report_load();
    }
    // New servers, or higher limits, may have room for queued requests.
    for server in &current {
        server.pool.dispatch(server);
    }
    for (_, hooks) in module::successions() {
        hooks.succeed(previous, plan);
    }
}

/// Carries over the order of the servers, their load and the position in their rotation.
fn continue_balancing(old_backend: &Backend, backend: &Backend) {
    let old = old_backend.servers.load();
    // Most reloads leave most backends with the very same servers.
    let is_unchanged = old.iter().map(Arc::as_ptr).eq(backend.servers.load().iter().map(Arc::as_ptr));
    if is_unchanged && old.iter().all(|server| !server.dynamic) {
        backend.balance.resume(&old_backend.balance);
        return;
    }

    // Configured servers come first, because their key `None` sorts first. The dynamic ones follow in their old order.
    let positions: HashMap<&str, usize> = old.iter().map(|server| server.name.as_str()).zip(0..).collect();
    // The closure cannot fail.
    let _ = backend.servers.edit(|list| {
        list.sort_by_key(|server| {
            server.dynamic.then(|| positions.get(server.name.as_str()).copied().unwrap_or(usize::MAX))
        });
        Ok(())
    });

    let new = backend.servers.load();
    let old_by_name = servers(Some(old_backend));
    for server in new.iter() {
        if let Some(predecessor) = old_by_name.get(&server.name)
            && predecessor.uid != server.uid
            && predecessor.address() == server.address()
        {
            server.take_over_load(predecessor);
            server.picked.store(predecessor.picked.load(Relaxed), Relaxed);
        }
    }
    if old.iter().map(|server| &server.name).eq(new.iter().map(|server| &server.name)) {
        backend.balance.resume(&old_backend.balance);
    }
}

/// Copies the pattern lists that the runtime API has edited.
fn inherit_lists(previous: &Plan, plan: &Plan) {
    if previous.references.iter().any(|list| list.is_edited()) {
        let lists = previous.keyed_lists().map(|(key, list)| (key, list.is_edited().then_some(list)));
        plan.inherit_lists(lists, |list, predecessor| {
            let versions = predecessor.versions().clone();
            let reread = predecessor.reread().clone();
            plan.inherit_list(list, versions, reread, previous.list_stamp(predecessor));
        });
    }
}

/// Passes the runtime edits of each list file to `plan`, which may apply them again to the file's new contents. An
/// `Overlay` represents the edits as two states of the list: as it was loaded, and as it is now.
fn pass_on_list_edits(previous: &Plan, plan: &Plan) {
    for list in previous.references.iter().filter(|list| list.is_edited()) {
        if let Some(file) = &list.file {
            plan.save_overlay(file, || {
                let loaded = Arc::clone(list.loaded());
                Overlay { loaded, reread: list.reread().keys.clone(), live: list.versions().clone() }
            });
        }
    }
}

/// Applies the states loaded from server state files.
fn apply_state_files(plan: &Plan) {
    let saved = std::mem::take(&mut *plan.saved.lock());
    for (state, server) in &saved {
        state.restore(server);
    }
}

/// Links tracking servers (`track`) and copies the state of each tracked server to its trackers.
fn link_tracking(plan: &Plan) {
    let servers = all_servers(plan);
    let mut pairs = plan.tracking.clone();
    for server in servers.iter().filter(|server| server.dynamic) {
        if let Some(target) = server.tracked() {
            pairs.push((Arc::clone(server), target));
        }
    }

    let mut trackers: HashMap<usize, Vec<_>> = HashMap::new();
    let mut tracked: HashMap<usize, &Arc<Server>> = HashMap::new();
    for (tracker, target) in &pairs {
        trackers.entry(target.uid).or_default().push(Arc::downgrade(tracker));
        tracked.insert(tracker.uid, target);
    }

    for server in servers {
        server.set_trackers(trackers.remove(&server.uid).unwrap_or_default());
        server.set_tracked(tracked.get(&server.uid).map(|target| Arc::clone(target)));
    }

    // Copy each tracked server's state to the servers that track it, and repeat until nothing changes.
    // Repeating handles chains (A tracks B, B tracks C), which need at most one round per `track` option.
    for _ in 0..pairs.len() {
        let mut has_changed = false;
        for (tracker, target) in &pairs {
            has_changed |= tracker.copy_tracked_state(target);
        }
        if !has_changed {
            return;
        }
    }
}

fn configure_backends(plan: &Plan) {
    for backend in plan.backends.load().iter() {
        configure_backend(backend);
    }
}

/// Passes a backend's `fullconn`, redispatch and alert settings, and its balancer, to its server pool (`pool`).
pub(crate) fn configure_backend(backend: &Backend) {
    let redispatch = backend.options.redispatch.is_some_and(|interval| interval != 0);
    backend.pool.set_adaptive_lifo(backend.extras.as_ref().is_some_and(|extras| extras.has_adaptive_lifo));
    backend.pool.apply_settings(backend.fullconn, redispatch, &backend.announcer);
    backend.pool.activate(&backend.balance, &backend.servers);
}

/// Returns the servers of all backends in `plan`.
fn all_servers(plan: &Plan) -> Vec<Arc<Server>> {
    let mut servers = Vec::new();
    for backend in plan.backends.load().iter() {
        servers.extend_from_slice(&backend.servers.load());
    }
    servers
}
