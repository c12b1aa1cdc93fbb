//! Preserves runtime state across reloads. The new compiled configuration (`Plan`) takes over counters,
//! limits, queues, servers, pattern lists and resolvers from the running one, matched by name.
//!
//! Compiling never modifies the running configuration, so a failed reload has no side effects. [`succeed`]
//! applies the changes once the reload can no longer fail.
//!
//! A server whose line is unchanged is reused. If the line changed, a new server is created, and it inherits
//! the runtime values of the unchanged settings (`server::inherit`). A pattern list keeps its runtime API
//! edits as long as its file is unchanged.

#[cfg(test)]
mod tests;

use super::{Options, Plan};
use crate::discover::Discovery;
use crate::lease::{FrontendState, Gate, ListenLeases, Probe};
use crate::plan::canonical_text;
use crate::proxy::{Backend, Frontend, ProxyStats};
use crate::resolve::{Families, Resolvers, StreamOptions};
use crate::server::Server;
use crate::thread::{Limit, RateLimit};
use crate::tls::Connector;
use haproxy_cfg_parser::model::{self, Address, Cluster, Config, Host, ServerLine};
use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};

/// Returns the process-wide connection limit. A reload reuses the existing one, so that open connections
/// stay counted.
pub(super) fn connections(previous: Option<&Plan>, maxconn: u32) -> Arc<Limit> {
    previous.map_or_else(|| Arc::new(Limit::new(maxconn)), |plan| Arc::clone(&plan.connections))
}

/// Builds a process-wide rate limiter, such as the one for `maxconnrate`. On a reload, it continues from the
/// old limiter's count instead of starting at zero.
pub(super) fn rate_limit(
    options: &Options<'_>,
    wanted: Option<u64>,
    known: impl FnOnce(&Plan) -> &RateLimit,
) -> RateLimit {
    let max = wanted.map_or(0, |max| u32::try_from(max).unwrap_or(u32::MAX));
    RateLimit::succeed(options.previous.map(known), options.threads.max(1), max)
}

fn frontend<'a>(previous: Option<&'a Plan>, name: &str) -> Option<&'a Frontend> {
    previous?.frontends.iter().find(|known| known.name == name).map(|known| &**known)
}

/// Returns a frontend's `maxconn` limiter. A reload reuses the limiter of the old frontend with the same
/// name.
pub(super) fn frontend_connections(previous: Option<&Plan>, name: &str, maxconn: u32) -> Arc<Limit> {
    match frontend(previous, name) {
        Some(known) => Arc::clone(&known.connections),
        None => Arc::new(Limit::new(maxconn)),
    }
}

/// Returns a listener's `maxconn` limiter. A reload reuses the limiter of the old listener with the same proxy,
/// name and address.
pub(super) fn listener_connections(
    previous: Option<&Plan>,
    proxy: &str,
    name: &str,
    address: &str,
    maxconn: u32,
) -> Arc<Limit> {
    let known = previous.into_iter().flat_map(|plan| &plan.binds).filter(|spec| spec.proxy == proxy);
    match known.map(|spec| &spec.listener).find(|known| known.address == address && known.name == name) {
        Some(known) => Arc::clone(&known.connections),
        None => Arc::new(Limit::new(maxconn)),
    }
}

/// Returns a listener's counters, reusing those of the previous listener with the same proxy, name
/// and address.
pub(super) fn listener_stats(
    previous: Option<&Plan>,
    proxy: &str,
    name: &str,
    address: &str,
    threads: usize,
) -> Arc<ProxyStats> {
    let mut known = previous.into_iter().flat_map(|plan| &plan.binds).filter(|spec| spec.proxy == proxy);
    let known = known.find(|known| known.listener.address == address && known.listener.name == name);
    let stats = known.and_then(|known| known.listener.stats.clone());
    stats.unwrap_or_else(|| Arc::new(ProxyStats::new(threads)))
}

/// Returns the probe that tests the listener at `at` by connecting to it from this node. A reload reuses the
/// old probe, so that a test connection in progress is still recognised when it is accepted.
pub(super) fn probe(previous: Option<&Plan>, at: SocketAddr) -> Arc<Probe> {
    let mut known =
        previous.into_iter().flat_map(|plan| &plan.binds).filter_map(|spec| spec.listener.probe.as_ref());
    known.find(|known| known.at() == at).map_or_else(|| Arc::new(Probe::new(at)), Arc::clone)
}

/// Returns the leases that allow this node to listen on the VIPs, one per VIP group. A reload reuses them, so
/// the groups cannot change without a restart.
pub(super) fn permits(previous: Option<&Plan>, config: &Config) -> ListenLeases {
    let groups = || {
        let groups = config.cluster.iter().flat_map(Cluster::groups);
        let mut groups: Vec<Vec<_>> =
            groups.map(|group| group.addresses.iter().map(|address| address.ip).collect()).collect();
        // The anycast addresses share a last lease, which no election controls. The first is always the leader's.
        let anycast = &config.cluster_options.anycast;
        if !anycast.is_empty() {
            groups.resize(groups.len().max(1), Vec::new());
            groups.push(anycast.clone());
        }
        groups
    };
    previous.map_or_else(|| ListenLeases::new(groups()), |plan| plan.permits.clone())
}

/// Returns the flag that `enable frontend` and `disable frontend` switch. A reload reuses the flag of the old
/// frontend with the same name.
pub(super) fn gate(previous: Option<&Plan>, name: &str) -> Arc<Gate> {
    frontend(previous, name).map_or_else(Arc::default, |known| Arc::clone(&known.gate))
}

/// Returns a frontend's counters, reusing those of the previous frontend with this name.
pub(super) fn frontend_stats(options: &Options<'_>, name: &str) -> Arc<ProxyStats> {
    match frontend(options.previous, name) {
        Some(known) => Arc::clone(&known.stats),
        None => Arc::new(ProxyStats::new(options.threads)),
    }
}

/// Finds the backend called `name` in the configuration that a reload replaces.
pub(super) fn backend(previous: Option<&Plan>, name: &str) -> Option<Arc<Backend>> {
    previous?.backends.find(name)
}

/// Compiles a backend's `discover` (service discovery) lines. On a reload, an unchanged line keeps running as
/// it is. A changed line inherits the discovered servers of the old line at the same position.
pub(super) fn discoveries(
    config: &Config,
    proxy: &model::Proxy,
    previous: Option<&Backend>,
    mut connector: impl FnMut(&model::Discover) -> Option<Arc<Connector>>,
) -> Vec<Arc<Discovery>> {
    let known = previous.map_or(&[][..], |previous| &previous.discoveries);
    let line = |(nth, line): (usize, &model::Discover)| match known
        .iter()
        .find(|one| canonical_text(&one.line) == canonical_text(line))
    {
        Some(known) => {
            known.stage_connector(connector(line));
            Arc::clone(known)
        }
        None => {
            Arc::new(Discovery::new(&proxy.name, line, connector(line), known.get(nth).map(|known| &**known)))
        }
    };
    let lines: Vec<_> =
        proxy.discover.iter().map(|line| super::default_path::rebase_discover(config, line)).collect();
    lines.iter().enumerate().map(line).collect()
}

/// Indexes a backend's servers by name.
pub(super) fn servers(backend: Option<&Backend>) -> HashMap<String, Arc<Server>> {
    let servers = backend.map(|known| Vec::clone(&known.servers.load())).unwrap_or_default();
    servers.into_iter().map(|known| (known.name.clone(), known)).collect()
}

/// Returns the servers of all backends in `plan`.
fn all_servers(plan: &Plan) -> Vec<Arc<Server>> {
    plan.backends.load().iter().flat_map(|backend| Vec::clone(&backend.servers.load())).collect()
}

/// Compiles the `resolvers` sections. An unchanged section is reused with its cache and counters.
pub(super) fn resolvers(previous: Option<&Plan>, context: &mut super::Context<'_>) -> Vec<Arc<Resolvers>> {
    let config = context.config;
    let known: Vec<_> = previous.into_iter().flat_map(|plan| &plan.resolvers).collect();
    let families = Families::of(&config.global);
    let resolvers = |section: &model::Resolvers| {
        let same = |known: &&&Arc<Resolvers>| {
            canonical_text(&known.config) == canonical_text(section) && known.families == families
        };
        // A reload may replace the TLS files of a name server without changing its line.
        let uses_tls = section.streams.iter().any(|line| line.ssl);
        if let Some(known) = known.iter().find(same).filter(|_| !uses_tls) {
            return Arc::clone(known);
        }
        let mut new = Resolvers::new(section).accepting(families);
        for line in &section.streams {
            match super::transport::static_transport(line, context) {
                Ok((transport, sni)) => {
                    new.streams.insert(line.name.clone(), Arc::new(StreamOptions { transport, sni }));
                }
                Err(reason) => context.error(&line.place, format!("'nameserver {}' : {reason}.", line.name)),
            }
        }
        Arc::new(new)
    };
    config.resolvers.iter().map(resolvers).collect()
}

/// Returns true if a server's line and ID are unchanged, so that it can be reused with all its
/// runtime changes.
pub(super) fn is_unchanged(known: &Server, line: &ServerLine, id: u32) -> bool {
    known.id == id && canonical_text(&known.config) == canonical_text(line)
}

/// Returns whether the running server `known` can keep its address when a reload changes its configuration to
/// `line`. Always `false` for a hostname without `resolvers`, because every reload resolves it again.
pub(super) fn keeps_address(known: &Server, line: &ServerLine) -> bool {
    let follows_name = |line: &ServerLine| line.resolve.resolvers.clone();
    let is_name = matches!(line.address, Address::Inet { host: Host::Name(_), .. });
    canonical_text(&known.config.address) == canonical_text(&line.address)
        && follows_name(&known.config) == follows_name(line)
        && (!is_name || line.resolve.resolvers.is_some())
}

/// Initialises the configuration loaded at start-up: restores saved server states, links tracking servers,
/// configures backends and sets process variables.
pub(super) fn initialise(plan: &Plan) {
    restore(plan);
    link_tracking(plan);
    configure(plan);
    plan.variables.set(&plan.checks);
}

/// Applies the states loaded from server state files.
fn restore(plan: &Plan) {
    let saved = std::mem::take(&mut *plan.saved.lock().unwrap_or_else(PoisonError::into_inner));
    saved.iter().for_each(|(saved, server)| saved.restore(server));
}

/// Completes a reload by transferring runtime state from the old configuration (`previous`) to the new one
/// (`plan`). Reused objects, such as `maxconn` limiters, get their new settings. Each rebuilt server inherits
/// the state of the old server with the same name. This cannot fail.
pub fn succeed(previous: &Plan, plan: &Plan) {
    if plan.maxconn != previous.maxconn {
        plan.connections.set_max(plan.maxconn);
    }
    plan.connection_rate.inherit(&previous.connection_rate);
    plan.session_rate.inherit(&previous.session_rate);
    plan.tls_rate.inherit(&previous.tls_rate);
    for new in &plan.frontends {
        if frontend(Some(previous), &new.name).is_some_and(|known| known.maxconn != new.maxconn) {
            new.connections.set_max(new.maxconn);
        }
    }
    for shut in plan.frontends.iter().filter(|one| one.gate.get() == FrontendState::Shut) {
        shut.gate.set(FrontendState::Open);
    }
    for spec in &plan.binds {
        spec.listener
            .connections
            .set_max(spec.options.maxconn.map_or(0, |max| u32::try_from(max).unwrap_or(u32::MAX)));
    }
    super::dynamic::carry_over_discovered(previous, plan);
    let kept: HashSet<usize> = all_servers(plan).iter().map(|one| one.uid).collect();
    for new in plan.backends.load().iter() {
        let before = backend(Some(previous), &new.name);
        let known = servers(before.as_deref());
        // A change made through the runtime API lasts until a reload changes the configured settings.
        if before.as_ref().is_some_and(|before| before.dynamic_cookie != new.dynamic_cookie) {
            new.farm.dynamic_cookie.store(Arc::new((*new.dynamic_cookie).clone()));
        }
        let same_checks = before.as_ref().is_some_and(|before| before.checks == new.checks);
        for server in new.servers.load().iter() {
            if let Some(known) = known.get(&*server.name).filter(|known| known.uid != server.uid) {
                let stays = keeps_address(known, &server.config);
                if stays {
                    // Copy the old server's current address, because the runtime API or DNS may have
                    // changed it since the new configuration was compiled.
                    server.set_address(known.address());
                    server.set_hostname(known.hostname().map(|name| (*name).clone()));
                }
                let healthy = same_checks
                    && stays
                    && canonical_text(&server.config.check) == canonical_text(&known.config.check);
                server.inherit(known, healthy);
            }
        }
    }
    restore(plan);
    for server in all_servers(previous) {
        server.retired.store(!kept.contains(&server.uid), Relaxed);
    }
    // A `del server` command may have run while the reload was in progress. Clear the deleted flag
    // (`retired`) on every server that the new configuration declares.
    all_servers(plan).iter().for_each(|server| server.retired.store(false, Relaxed));
    inherit_lists(previous, plan);
    link_tracking(plan);
    configure(plan);
    for new in plan.backends.load().iter() {
        // Dispatch queued requests again, since the server that they were waiting for may be gone.
        for server in new.servers.load().iter() {
            new.farm.dispatch(server);
        }
    }
    if previous.variables.config_hash != plan.variables.config_hash {
        plan.variables.set(&plan.checks);
    }
}

/// Links tracking servers (`track`) and copies the state of each tracked server to its trackers.
fn link_tracking(plan: &Plan) {
    let mut trackers: HashMap<usize, Vec<_>> = HashMap::new();
    let mut tracked: HashMap<usize, &Arc<Server>> = HashMap::new();
    for (follower, leader) in &plan.tracking {
        trackers.entry(leader.uid).or_default().push(Arc::downgrade(follower));
        tracked.insert(follower.uid, leader);
    }
    for server in all_servers(plan) {
        server.set_trackers(trackers.remove(&server.uid).unwrap_or_default());
        server.set_tracked(tracked.get(&server.uid).map(|leader| Arc::clone(leader)));
    }
    // Copy each tracked server's state to the servers that track it, and repeat until nothing changes.
    // Repeating handles chains (A tracks B, B tracks C), which need at most one round per `track` option.
    for _ in 0..plan.tracking.len() {
        let changes =
            plan.tracking.iter().filter(|(follower, leader)| follower.copy_tracked_state(leader)).count();
        if changes == 0 {
            return;
        }
    }
}

/// On a reload, carries runtime API edits over to the maps and ACL pattern lists whose source and contents
/// are unchanged. A list that the new configuration's scripts have already edited keeps those contents.
fn inherit_lists(previous: &Plan, plan: &Plan) {
    let mut known: HashMap<_, Vec<_>> = HashMap::new();
    for list in previous.references.iter().rev().filter(|list| list.is_edited()) {
        known.entry(list.origin()).or_default().push(list);
    }
    for list in &plan.references {
        if let Some(known) = known.get_mut(&list.origin()).and_then(Vec::pop).filter(|_| !list.is_edited()) {
            list.inherit(known);
        }
    }
}

fn configure(plan: &Plan) {
    plan.backends.load().iter().for_each(|backend| configure_backend(backend));
}

/// Passes a backend's `fullconn`, redispatch and alert settings to its server pool (`farm`).
pub(super) fn configure_backend(backend: &Backend) {
    let redispatch = backend.options.redispatch.is_some_and(|interval| interval != 0);
    backend.farm.configure(backend.fullconn, redispatch, &backend.announcer);
}
