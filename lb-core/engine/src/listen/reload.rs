//! Compares the listening addresses before and after a reload.
//!
//! If an address is kept, the new listener takes over its socket and its existing connections. If an address
//! is removed, its queued connections are accepted and then its socket is closed.

use super::admission::{Admission, has_same_handshake};
use super::{inventory, options};
use haproxy_cfg_parser::model::Address;
use haproxy_cfg_parser::{pinned, setting};
use lb_proxy::compile::{BindSpec, Plan};
use lb_proxy::model::proxy::Listener;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The difference between the listeners before and after a reload.
#[derive(Debug, Default)]
struct ListenerDiff<'a> {
    /// The (old, new) pairs of listeners whose address is kept.
    kept: Vec<(&'a BindSpec, &'a BindSpec)>,
    /// Listeners whose address was removed.
    removed: Vec<&'a Arc<Listener>>,
}

impl<'a> ListenerDiff<'a> {
    /// Compares the listeners of the running and the new configuration by address. If an address occurs
    /// several times, its old and new listeners are paired in order.
    fn between(running: &'a Plan, plan: &'a Plan) -> Self {
        let mut before: HashMap<String, Vec<&BindSpec>> = HashMap::new();
        for spec in running.binds.iter().rev() {
            before.entry(key(spec)).or_default().push(spec);
        }
        let mut diff = Self::default();
        for spec in &plan.binds {
            // Only a listener whose socket file was deleted has new sockets at this point although its address is kept.
            // It does not take over the old listener's sockets.
            if !inventory::contains(&spec.listener)
                && let Some(old) = before.get_mut(&key(spec)).and_then(Vec::pop)
            {
                diff.kept.push((old, spec));
            }
        }
        diff.removed = before.into_values().flatten().map(|spec| &spec.listener).collect();
        diff
    }
}

/// Returns one key per listening address of the configuration `plan`. [`super::bind_new`] compares these
/// keys to find the addresses that a reload adds.
pub fn addresses(plan: &Plan) -> Vec<String> {
    plan.binds.iter().map(key).collect()
}

/// Returns the `bind` lines that a reload adds, and those that it keeps. `known` lists the addresses of the old
/// configuration, and `plan` is the new configuration.
pub(super) fn added_and_kept<'a>(known: &[String], plan: &'a Plan) -> (Vec<&'a BindSpec>, Vec<&'a BindSpec>) {
    let mut before: HashMap<&str, usize> = HashMap::new();
    for address in known {
        *before.entry(address).or_default() += 1;
    }
    let is_new = |spec: &&BindSpec| match before.get_mut(&*key(spec)) {
        Some(count) if *count > 0 => {
            *count -= 1;
            false
        }
        _ => true,
    };
    plan.binds.iter().partition(is_new)
}

/// Returns the key that matches `bind` lines across a reload. Lines with equal keys can use the same socket.
/// A stats socket and a frontend have different keys even if their address is the same.
fn key(spec: &BindSpec) -> String {
    let options = &spec.options;
    let family = (options.v6only, options.v4v6);
    let is_stats_socket = spec.listener.level.is_some();
    let is_peers_listener = spec.listener.peers.is_some();

    // A worker cannot change these options on a bound socket, so changing one replaces the socket.
    let mut socket = DefaultHasher::new();
    options.get(setting::DGRAM).map(setting::Datagrams::word).hash(&mut socket);
    if matches!(spec.address, Address::Inet { .. }) {
        (&spec.socket.namespace, spec.socket.is_multipath, &spec.socket.congestion).hash(&mut socket);
        (options.transparent, spec.listener.permit.is_some()).hash(&mut socket);
        // A QUIC listener reads its socket's buffer sizes only at startup, so any changed option needs a new socket.
        options.is_quic().then_some(&spec.socket).hash(&mut socket);
    }
    let socket = socket.finish();
    let rest = pinned::text(&(
        (&options.interface, options.nbconn),
        family,
        (is_stats_socket, is_peers_listener),
        socket,
    ));
    format!("{} {rest}", pinned::text(&spec.address))
}

/// Returns whether one of the keys in `known` has the address of `spec`.
pub(super) fn has_address(known: &[String], spec: &BindSpec) -> bool {
    let prefix = format!("{} ", pinned::text(&spec.address));
    known.iter().any(|key| key.starts_with(&prefix))
}

/// Links each listener of the `running` configuration to its replacement in the new configuration `plan`,
/// and retires listeners that have no replacement.
pub(crate) fn hand_over(running: &Plan, plan: &Plan) {
    let diff = ListenerDiff::between(running, plan);
    let old_checks = Admission::new(running);
    let new_checks = Admission::new(plan);
    let changed_handshakes =
        diff.kept.iter().filter(|(old, new)| !has_same_handshake(old, new)).map(|(old, _)| &*old.proxy);
    let chained = old_checks.behind_changed_relays(&new_checks, &changed_handshakes.collect());

    for (old, spec) in diff.kept {
        let old_listener = &old.listener;
        inventory::transfer(old_listener, &spec.listener);
        update_sockets(old, spec);
        old_listener.successor.store(Some(Arc::clone(&spec.listener)));

        // If the reload has changed the checks that run when a connection opens, the existing connections must repeat
        // them (`may_readmit`) or close. A frontend is chained if a TCP frontend with changed checks relays to it.
        let is_chained = chained.contains(&*old.proxy);
        if (is_chained || !old_checks.has_unchanged_checks(old, &new_checks, spec))
            && let Some(frontend) = old_listener.frontend.load_full()
        {
            // Connections that must close still need the old frontend for their last request.
            old_listener.last_frontend.get_or_init(|| frontend);
            old_listener
                .may_readmit
                .store(!is_chained && old_checks.may_readmit(old, &new_checks, spec), Ordering::Release);
            old_listener.closing.store(true, Ordering::Release);
        }
        // Clear the old listener's frontend. When its connections find the field empty, they switch to the
        // new listener.
        old_listener.frontend.store(None);
    }

    for removed in diff.removed {
        removed.closing.store(true, Ordering::Release);
        removed.retired.store(true, Ordering::Release);
    }
}

/// Applies the options of `spec` to the sockets that it has taken over from `old`.
fn update_sockets(old: &BindSpec, spec: &BindSpec) {
    let previous = options::names(old);
    if previous.is_empty() && options::names(spec).is_empty() && old.backlog == spec.backlog {
        return;
    }
    match inventory::sockets(&spec.listener) {
        Ok(sockets) => {
            for socket in &sockets {
                options::update_or_warn(spec, socket, &previous);
            }
        }
        Err(error) => {
            tracing::warn!(address = spec.listener.address, %error, "cannot update the socket options")
        }
    }
}
