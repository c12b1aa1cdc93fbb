//! Compiles the arguments of a dynamic server into a `Server` with its checks, without adding it to its backend.
//!
//! `add server`, service discovery and reloads all use `build_server`. Error messages keep HAProxy's wording.

use super::line::{inherited_from, parse_server_line};
use super::{Batch, DUPLICATE_NAME, PendingServer};
use crate::compile::tls::connector;
use crate::compile::transport::{pool_name, tlvs, transport_options};
use crate::compile::{check, registry};
use crate::model::connect::TransportOptions;
use crate::model::plan::{Context, Plan, guid, keeps_changes};
use crate::model::proxy::Backend;
use crate::model::server::{InheritOptions, Server, ServerRecord};
use haproxy_cfg_parser::model::{Address, Host, Proxy, ServerLine};
use haproxy_cfg_parser::{Severity, World, setting};
use lb_wire::net::ServerAddress;
use std::sync::Arc;

/// Builds a server at run time from its name and `server` line arguments. It starts in maintenance with its
/// checks disabled, unless it was found by service discovery (`discovered`). Files that are not loaded yet are read
/// from `world`, or else from the host.
pub(super) fn build_server(
    plan: &Plan,
    backend: &Backend,
    name: &str,
    words: &[String],
    discovered: bool,
    world: Option<&dyn World>,
    batch: &mut Batch,
) -> Result<PendingServer, String> {
    // Signal that this thread is alive, because a large batch could be mistaken for a hang.
    lb_wire::thread::Progress::advance();
    if !backend.balance.is_dynamic() {
        // Tools search for HAProxy's message, which changed after 3.3, so this error contains both wordings.
        return Err(format!(
            "Backend must use a dynamic load balancing to support dynamic servers. The backend '{}' uses a non \
             dynamic load balancing method.",
            backend.name
        ));
    }
    if backend.mode == haproxy_cfg_parser::model::Mode::LOG {
        return Err("Dynamic servers cannot be used with log backends.".into());
    }
    if !batch.take_name(backend, name) {
        return Err(DUPLICATE_NAME.into());
    }

    let mut line = parse_server_line(&plan.config, backend, name, words)?;
    if !discovered {
        crate::compile::tiers::check_undiscovered(&line)?;
    }
    // A backend that was added at runtime has no section in the file, so it carries its own.
    let in_file = || plan.sections_named(&backend.name).find(|proxy| proxy.kind.is_backend());
    let section = backend.section.as_deref().or_else(in_file).ok_or("No such backend.")?;
    if line.source.is_none() {
        line.source = section.source.clone();
    }
    if !discovered && inherited_from(words).is_none() {
        // On a dynamic server, only `check-ssl` enables TLS for checks; `ssl` does not (manual 5.2
        // "check"). A server that inherits its settings with `from` follows the rules for static servers.
        line.set_default(setting::NO_CHECK_SSL);
    }
    let origin = if discovered { Origin::Discovered } else { Origin::Added(words) };
    build_from_line(plan, backend, section, line, origin, world, batch)
}

/// What has created a server.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin<'a> {
    /// `add server`, with these arguments.
    Added(&'a [String]),
    Discovered,
    /// A line of the file.
    Declared,
}

pub(super) fn build_from_line(
    plan: &Plan,
    backend: &Backend,
    section: &Proxy,
    line: ServerLine,
    origin: Origin<'_>,
    world: Option<&dyn World>,
    batch: &mut Batch,
) -> Result<PendingServer, String> {
    let discovered = origin == Origin::Discovered;

    // Compile the connection settings. Errors in their expressions accumulate in `context`.
    let mut context = Context::new(&plan.config, Some(section));
    context.store = Arc::clone(&plan.store);
    context.read = world;
    let pool_name = pool_name(&line, &mut context);
    let transport = TransportOptions {
        tls: connector(&line, section, &mut context)?,
        pool_name,
        ..transport_options(&line, &context)?
    };
    let tlvs = tlvs(&line, &mut context).unwrap_or_default();
    let address = literal_address(&line)?;

    // During a reload, a server keeps its ID and state if it was previously added with the same arguments.
    let added_with: &[String] = if let Origin::Added(words) = origin { words } else { &[] };
    let previous =
        plan.inheritance().dynamic_servers.get(&(backend.name.clone(), line.name.clone())).cloned();
    let previous = previous.filter(|previous| previous.added_with == added_with);
    let id = match &previous {
        Some(previous) if line.id.is_none() && backend.servers.find_by_id(previous.id).is_none() => {
            previous.id
        }
        _ => assign_id(plan, backend, &line, batch)?,
    };

    if let Some(guid) = guid::of_server(&line) {
        guid::check_unused(plan, guid)?;
    }
    if discovered && line.check.track.is_some() {
        return Err("'track' cannot be used with discovered servers.".into());
    }
    let tracked = line.check.track.as_deref().map(|word| find_tracked(plan, backend, word)).transpose()?;

    let mut server = Server::new(line, &backend.name, id, address, Arc::clone(&backend.pool), plan.threads);
    server.transport = transport;
    server.tlvs = tlvs;
    server.dynamic = origin != Origin::Declared;
    server.added_with = added_with.into();
    server.discovered = discovered;
    if let Origin::Added(_) = origin {
        server.init_dynamic();
    }
    // During a reload, the server's state changes stay invisible until the new plan is activated.
    server.history.set_staged(plan.inheritance().is_preparing);
    let server = match &previous {
        Some(previous) => reuse_or_inherit(plan, backend, server, previous),
        None => Arc::new(server),
    };

    let checks = check::check_specs(section, &[Arc::clone(&server)], &mut context);
    if let Some(error) = context.diagnostics.iter().find(|finding| finding.severity == Severity::Alert) {
        return Err(error.message.clone());
    }
    Ok(PendingServer { server, checks, tracked })
}

/// Carries a dynamic server across a reload. Returns the running instance in `previous` if it is equivalent to
/// `server`. Otherwise returns `server`, with the state recorded in `previous`.
fn reuse_or_inherit(
    plan: &Plan,
    backend: &Backend,
    mut server: Server,
    previous: &ServerRecord,
) -> Arc<Server> {
    // No file describes a discovered server, so its state always carries over.
    let inherit_options =
        InheritOptions { keeps_runtime_changes: server.discovered || keeps_changes(&plan.config) };
    if let Some(existing) = &previous.instance {
        if inherit_options.keeps_runtime_changes
            && previous.backend_checks == backend.checks
            && !server.config.has(setting::HEALTHCHECK)
            && registry::is_unchanged(existing, &server.config, server.id)
            && registry::has_same_transport(existing, &server.transport, server.transport.tls.as_ref())
        {
            if let Some(connector) = &existing.transport.tls {
                plan.store.register_connector(connector);
            }
            existing.history.mark_reused();
            return Arc::clone(existing);
        }
        server.counters = Arc::clone(&existing.counters);
    }
    let server = Arc::new(server);
    server.inherit(previous, inherit_options);
    server
}

/// Returns the server's literal address. Hostnames are rejected: resolving here would block, and
/// nothing would resolve them later.
fn literal_address(line: &ServerLine) -> Result<ServerAddress, String> {
    match &line.address {
        Address::Inet { host: Host::Name(name), .. } => {
            Err(format!("'server' : expects an IP address or a UNIX socket here, not the hostname '{name}'."))
        }
        address => crate::model::plan::literal_address(address),
    }
}

/// Returns the `id` of `line` if that is free, or allocates one.
fn assign_id(plan: &Plan, backend: &Backend, line: &ServerLine, batch: &mut Batch) -> Result<u32, String> {
    match line.id {
        None => Ok(batch.take_id(plan, backend)),
        Some(id) => match backend.servers.find_by_id(id) {
            None => Ok(id),
            Some(existing) => {
                let place = &existing.config.place;
                Err(format!("'id' : custom id {id} already used at {place} ('server {}').", existing.name))
            }
        },
    }
}

/// Resolves the server named by `track`.
fn find_tracked(plan: &Plan, backend: &Backend, word: &str) -> Result<Arc<Server>, String> {
    let (proxy, name) = word.split_once('/').unwrap_or((&backend.name, word));
    let found = plan.backends.find(proxy);
    let found = found.ok_or_else(|| format!("unable to find required proxy '{proxy}' for tracking."))?;
    let tracked = found.servers.find(name);
    let tracked = tracked.ok_or_else(|| format!("unable to find required server '{name}' for tracking."))?;
    if tracked.dynamic {
        return Err(format!("unable to use {proxy}/{name} for tracking as it is a dynamic server."));
    }
    if tracked.check.is_none() && tracked.agent.is_none() && tracked.tracked().is_none() {
        return Err(format!(
            "unable to use {proxy}/{name} for tracking as it does not have any check nor agent enabled."
        ));
    }
    Ok(tracked)
}
