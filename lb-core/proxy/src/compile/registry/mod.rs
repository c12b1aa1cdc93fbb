//! Preserves runtime state across reloads. The new compiled configuration (`Plan`) takes over counters,
//! limits, queues, servers, pattern lists and resolvers from the running one, matched by name.
//!
//! Compiling never modifies the running configuration, so a failed reload has no side effects. `succession`
//! applies the changes once the reload can no longer fail.
//!
//! A server whose line is unchanged is reused. If the line changed, a new server is created, and it inherits
//! the runtime values of the unchanged settings (`server::inherit`). A pattern list keeps its runtime API
//! edits until its file is rewritten.

mod membership;
mod snapshot;
mod succession;
#[cfg(test)]
mod tests;

pub(crate) use membership::{repeat_deletions_and_additions, repeat_server_changes};
pub(crate) use snapshot::starts_published;
pub(crate) use snapshot::{Snapshot, Tunable};
pub use succession::{activate, prepare, retire, succeed};
pub(super) use succession::{configure_backend, initialise};

use super::Options;
use crate::base::discover::Discovery;
use crate::base::gate::Gate;
use crate::model::connect::TransportOptions;
use crate::model::plan::Plan;
use crate::model::proxy::{Backend, Frontend, Listener, ProxyStats};
use crate::model::resolve::{Families, Resolvers, StreamOptions};
use crate::model::server::Server;
use haproxy_cfg_parser::model::{self, Address, Config, FormatPart, Host, ServerLine};
use haproxy_cfg_parser::pinned;
use lb_tls::Connector;
use lb_wire::lease::{ListenLeases, Probe};
use lb_wire::thread::{Limit, RateLimit};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// Returns the process-wide connection limit. A reload reuses the existing one, so that open connections
/// stay counted.
pub(super) fn connections(previous: Option<&Plan>, maxconn: u32) -> Arc<Limit> {
    previous.map_or_else(|| Arc::new(Limit::new(maxconn)), |plan| Arc::clone(&plan.connections))
}

/// Builds a process-wide rate limiter, such as the one for `maxconnrate`. On a reload, it continues from the
/// old limiter's count instead of starting at zero.
pub(super) fn rate_limit(
    options: &Options<'_>,
    limit: Option<u64>,
    previous_limiter: impl FnOnce(&Plan) -> &RateLimit,
) -> RateLimit {
    let max = limit.map_or(0, |max| u32::try_from(max).unwrap_or(u32::MAX));
    RateLimit::succeed(options.previous.map(previous_limiter), options.threads.max(1), max)
}

fn find_frontend(previous: Option<&Plan>, name: &str) -> Option<Arc<Frontend>> {
    previous?.directory.frontend(name)
}

/// Returns a frontend's `maxconn` limiter. A reload reuses the limiter of the old frontend with the same
/// name.
pub(super) fn frontend_connections(previous: Option<&Plan>, name: &str, maxconn: u32) -> Arc<Limit> {
    match find_frontend(previous, name) {
        Some(running) => Arc::clone(&running.connections),
        None => Arc::new(Limit::new(maxconn)),
    }
}

fn find_listener<'a>(
    previous: Option<&'a Plan>,
    proxy: &str,
    name: &str,
    address: &str,
) -> Option<&'a Arc<Listener>> {
    let plan = previous?;
    let by_address = plan.directory.binds_by_address.get_or_init(|| {
        let mut by_address: HashMap<String, Vec<usize>> = HashMap::new();
        for (position, spec) in plan.binds.iter().enumerate() {
            by_address.entry(spec.listener.address.clone()).or_default().push(position);
        }
        by_address
    });
    let mut specs = by_address.get(address)?.iter().filter_map(|position| plan.binds.get(*position));
    specs.find(|spec| spec.proxy == proxy && spec.listener.name == name).map(|spec| &spec.listener)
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
    match find_listener(previous, proxy, name, address) {
        Some(running) => Arc::clone(&running.connections),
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
    let stats = find_listener(previous, proxy, name, address).and_then(|listener| listener.stats.clone());
    stats.unwrap_or_else(|| Arc::new(ProxyStats::new(threads)))
}

/// Returns the probe that tests the listener at `at` by connecting to it from this node. A reload reuses the
/// old probe, so that a test connection in progress is still recognised when it is accepted.
pub(super) fn probe(previous: Option<&Plan>, at: SocketAddr) -> Arc<Probe> {
    let binds = previous.map_or(&[][..], |plan| &plan.binds);
    let mut probes = binds.iter().filter_map(|spec| spec.listener.probe.as_ref());
    probes.find(|probe| probe.at() == at).map_or_else(|| Arc::new(Probe::new(at)), Arc::clone)
}

/// Returns the leases that allow this node to listen on the VIPs, one per VIP group. A reload reuses them, so
/// the groups cannot change without a restart.
pub(super) fn listen_leases(previous: Option<&Plan>, config: &Config) -> ListenLeases {
    if let Some(plan) = previous {
        return plan.permits.clone();
    }

    let mut groups: Vec<Vec<_>> = Vec::new();
    if let Some(cluster) = &config.cluster {
        for group in cluster.groups() {
            groups.push(group.addresses.iter().map(|address| address.ip).collect());
        }
    }

    // The anycast addresses share an additional lease, which no election controls. It must not be the first, because
    // the first lease always belongs to the Raft leader.
    let anycast = config.anycast();
    if !anycast.is_empty() {
        groups.resize(groups.len().max(1), Vec::new());
        groups.push(anycast.to_vec());
    }
    ListenLeases::new(groups)
}

/// Returns the flag that `enable frontend` and `disable frontend` switch. A reload reuses the flag of the old
/// frontend with the same name.
pub(super) fn gate(previous: Option<&Plan>, name: &str) -> Arc<Gate> {
    find_frontend(previous, name).map_or_else(Arc::default, |running| Arc::clone(&running.gate))
}

/// Returns a frontend's counters, reusing those of the previous frontend with this name.
pub(super) fn frontend_stats(options: &Options<'_>, name: &str) -> Arc<ProxyStats> {
    match find_frontend(options.previous, name) {
        Some(running) => Arc::clone(&running.stats),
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
    let running = previous.map_or(&[][..], |previous| &previous.discoveries);
    let mut discoveries = Vec::new();
    for (nth, line) in proxy.discover.iter().enumerate() {
        let line = super::default_path::rebase_discover(config, line);
        let tls = connector(&line);
        if let Some(unchanged) = running.iter().find(|old| pinned::text(&old.line) == pinned::text(&line)) {
            // The TLS files may have changed. The new connector takes effect only if the reload succeeds.
            unchanged.stage_connector(tls);
            discoveries.push(Arc::clone(unchanged));
        } else {
            let predecessor = running.get(nth).map(Arc::as_ref);
            discoveries.push(Arc::new(Discovery::new(&proxy.name, &line, tls, predecessor)));
        }
    }
    discoveries
}

/// Indexes a backend's servers by name.
pub(super) fn servers(backend: Option<&Backend>) -> HashMap<String, Arc<Server>> {
    let servers = backend.map(|running| Vec::clone(&running.servers.load())).unwrap_or_default();
    servers.into_iter().map(|running| (running.name.clone(), running)).collect()
}

/// Compiles the `resolvers` sections. An unchanged section is reused with its cache and counters.
pub(super) fn resolvers(
    previous: Option<&Plan>,
    context: &mut crate::model::plan::Context<'_>,
) -> Vec<Arc<Resolvers>> {
    let config = context.config;
    let running = previous.map_or(&[][..], |plan| &plan.resolvers);
    let families = Families::from_global(&config.global);
    let mut resolvers = Vec::new();
    for section in &config.resolvers {
        let is_unchanged = |old: &&Arc<Resolvers>| {
            pinned::text(&old.config) == pinned::text(section) && old.families == families
        };
        // A reload may replace the TLS files of a name server without changing its line.
        let uses_tls = section.streams.iter().any(|line| line.ssl);
        if !uses_tls && let Some(unchanged) = running.iter().find(is_unchanged) {
            resolvers.push(Arc::clone(unchanged));
            continue;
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
        resolvers.push(Arc::new(new));
    }
    resolvers
}

/// Returns true if a server's line and ID are unchanged, so that it can be reused with all its
/// runtime changes.
pub(super) fn is_unchanged(running: &Server, line: &ServerLine, id: u32) -> bool {
    running.id == id && running.line_hash() == pinned::local_hash(line)
}

/// Returns whether the running server `running` can keep its address when a reload changes its configuration to
/// `line`. Always `false` for a hostname without `resolvers`, because every reload resolves it again.
pub(super) fn keeps_address(running: &Server, line: &ServerLine) -> bool {
    let is_name = matches!(line.address, Address::Inet { host: Host::Name(_), .. });
    running.config.address == line.address
        && running.config.resolve.resolvers == line.resolve.resolvers
        && (!is_name || line.resolve.resolvers.is_some())
}

/// Returns whether `proxy` changes the configured address of any server in `running`.
pub(super) fn changes_server_addresses(proxy: &model::Proxy, running: &HashMap<String, Arc<Server>>) -> bool {
    proxy.servers.iter().any(|line| {
        let names = line.names();
        names
            .iter()
            .filter_map(|name| running.get(name))
            .any(|running| running.config.address != line.address)
    })
}

/// Returns whether the server `running`, whose line is unchanged, opens its connections exactly as a new server with
/// `transport` and `tls` would. The line alone does not decide that, because these settings also depend on other
/// sections and on certificate files.
pub(super) fn has_same_transport(
    running: &Server,
    transport: &TransportOptions,
    tls: Option<&Arc<Connector>>,
) -> bool {
    // A gateway translates HTTP to FastCGI. It holds the compiled rules of an `fcgi-app` section, which may have
    // changed.
    let has_gateway = |options: &TransportOptions| {
        options.http_versions.gateway.is_some() || options.http_versions.check_gateway.is_some()
    };
    let old = &running.transport;
    if has_gateway(old) || has_gateway(transport) || !is_self_contained(&running.config) {
        return false;
    }

    // `http_versions` holds the HTTP version settings, which only matter if a protocol other than HTTP/1 is possible.
    let may_multiplex = old.http_versions.may_share || transport.http_versions.may_share;
    let has_same_protocol = !may_multiplex || old.http_versions.is_like(&transport.http_versions);
    let has_same_tls = match (&old.tls, tls) {
        // `set server ssl` may have changed the running server.
        (Some(connector), Some(new)) => {
            connector.has_same_configuration(new) && old.ssl_state_code() == Some(new.ssl_state_code())
        }
        (old, new) => old.is_none() && new.is_none(),
    };
    old.socket == transport.socket
        && old.hardening == transport.hardening
        && old.socks == transport.socks
        && has_same_protocol
        && has_same_tls
}

/// Returns whether the expressions on `line` are certain to use no map, table, script or proxy. A server with other
/// expressions cannot be reused, because it would keep referring to the objects of the old configuration.
pub(super) fn is_self_contained(line: &ServerLine) -> bool {
    const SELF_CONTAINED_CALLS: &[&str] =
        &["field", "hdr", "host_only", "lower", "req.hdr", "ssl_fc_sni", "str", "var"];
    let mut calls =
        line.sni.iter().chain(&line.pool_name).flat_map(|expr| expr.converters.iter().chain([&expr.fetch]));
    let mut parts = line.tlvs.iter().flat_map(|(_, format)| &format.parts);
    calls.all(|call| SELF_CONTAINED_CALLS.contains(&call.name))
        && !parts.any(|part| matches!(part, FormatPart::Expr { .. }))
}
