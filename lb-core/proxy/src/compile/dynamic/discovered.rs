//! Builds the servers that a `discover` line finds, and carries them across reloads.
//!
//! The registry, such as Consul, supplies each server's name and address. The `discover` line and the backend's
//! `default-server` supply the options.

use super::build::build_server;
use super::line::{inherited_from, parse_server_line};
use super::{Batch, PendingServer, insert_servers};
use crate::base::discover::{DiscoveredServer, Discovery, ServerChange};
use crate::base::tiers::is_tiered;
use crate::compile::{registry, socket};
use crate::model::check::CheckSpec;
use crate::model::plan::Plan;
use crate::model::proxy::Backend;
use crate::model::server::{Server, ServerSetting};
use haproxy_cfg_parser::model::{Config, ProfileId, ServerLine};
use haproxy_cfg_parser::pinned;
use haproxy_cfg_parser::{Diagnostic, Rebased, Severity, World, setting};
use lb_wire::process;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The address of a trial server, which only serves to examine the options of a `discover` line.
const PLACEHOLDER_ADDRESS: ([u8; 4], u16) = ([127, 0, 0, 1], 1);

/// Adds discovered servers, which receive traffic at once. Returns one result per server.
pub fn add_discovered(
    plan: &Plan,
    backend: &Backend,
    discovery: &Discovery,
    entries: &[&DiscoveredServer],
) -> Vec<Result<(), String>> {
    if entries.is_empty() {
        return Vec::new();
    }

    let mut batch = Batch::default();
    let mut pending_servers = Vec::new();
    let mut results = Vec::new();
    for entry in entries {
        let pending = match build_server(
            plan,
            backend,
            &entry.name,
            &server_arguments(&plan.config, discovery, entry.address),
            true,
            None,
            &mut batch,
        ) {
            Ok(pending) => pending,
            Err(reason) => {
                results.push(Err(reason));
                continue;
            }
        };

        // Start with the discovered weight and health, unless a reload has carried over the running values.
        if let Some(weight) = entry.weight
            && !pending.server.history.has_inherited(ServerSetting::Weight)
        {
            pending.server.init_weight(weight);
        }
        if !pending.server.history.has_inherited(ServerSetting::State) {
            pending.server.init_listing(&entry.listing);
        }
        pending_servers.push(pending);
        results.push(Ok(()));
    }

    let added: Vec<_> = pending_servers.iter().map(|pending| Arc::clone(&pending.server)).collect();
    if let Err(reason) = insert_servers(plan, backend, pending_servers) {
        return vec![Err(reason); entries.len()];
    }
    for server in added {
        lb_wire::thread::Progress::advance();
        // Requests in the backend's queue can use the new server.
        backend.pool.dispatch(&server);
    }
    results
}

/// Returns the `server` line arguments for a server discovered at `address`.
fn server_arguments(config: &Config, discovery: &Discovery, address: SocketAddr) -> Vec<String> {
    let mut words = vec![address.to_string()];
    words.extend_from_slice(&discovery.line.words);
    if inherited_from(&words).is_none() && default_server(config, &discovery.backend).is_some() {
        words.splice(1..1, ["from".to_owned(), "be:".to_owned()]);
    }
    words
}

/// Returns the settings of a backend's unnamed `default-server` lines.
fn default_server<'a>(config: &'a Config, backend: &str) -> Option<&'a ServerLine> {
    config.default_servers.get(backend)?.get("")
}

/// Returns whether a server or a `discover` line of `backend` has a `tier` or `zone` option.
pub fn configures_tiers(plan: &Plan, backend: &Backend) -> bool {
    backend.servers.load().iter().any(|server| is_tiered(&server.config))
        || backend.discoveries.iter().any(|discovery| {
            let words = server_arguments(&plan.config, discovery, SocketAddr::from(PLACEHOLDER_ADDRESS));
            parse_server_line(&plan.config, backend, "discovered", &words).is_ok_and(|line| is_tiered(&line))
        })
}

/// Checks that the server options on each `discover` line are valid for dynamic servers, and loads their TLS files.
pub(in crate::compile) fn check_discoveries(plan: &Plan, world: &dyn World) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for backend in plan.backends.load().iter() {
        for discovery in &backend.discoveries {
            // Build a trial server with a placeholder address and name. A real server may have the same name, so the
            // names in use are ignored.
            let words = server_arguments(&plan.config, discovery, SocketAddr::from(PLACEHOLDER_ADDRESS));
            let mut batch = Batch { is_trial: true, ..Batch::default() };
            let world = Rebased::new(world, &plan.config, &discovery.line.place);
            if let Err(reason) =
                build_server(plan, backend, "discovered", &words, true, Some(&world), &mut batch)
            {
                let message = format!("'discover' in backend '{}' : {reason}", backend.name);
                let place = Some(discovery.line.place.clone());
                diagnostics.push(Diagnostic::new(Severity::Alert, place, message));
            }
        }
    }
    diagnostics
}

/// Hashes the backend's `source` and `default-server` settings, which its discovered servers inherit.
fn inherited_hash(plan: &Plan, backend: &Backend) -> Option<u64> {
    let mut sections = plan.config.proxies.iter();
    let section = sections.find(|proxy| proxy.kind.is_backend() && proxy.name == backend.name)?;
    Some(pinned::local_hash(&(&section.source, default_server(&plan.config, &backend.name))))
}

/// Returns whether `server`, which an earlier plan has compiled, refers to the right profile of `config`.
fn has_same_profile(server: &Server, config: &Config) -> bool {
    let selected = config.hardening.of_server(server.config.get(setting::HTTP_HARDENING));
    [selected, ProfileId::NONE].contains(&server.transport.hardening)
}

/// Returns whether `config` gives the line of `server` the socket options that the server has now. They also depend on
/// the `global` section, for example on `tune.rcvbuf.server`.
fn has_same_socket_options(server: &Server, config: &Config) -> bool {
    let line = &server.config;
    let running = server.transport.socket.as_deref().cloned().unwrap_or_default();
    socket::options(&line.address_text, |key| line.bytes(key), socket::Side::Server, &config.global)
        .is_ok_and(|options| options == running)
}

/// On a reload, adds the servers found by service discovery to the new configuration. A server is reused if
/// its settings are unchanged. Otherwise it is rebuilt, and inherits the old server's runtime state.
pub(in crate::compile) fn carry_over_discovered(previous: &Plan, plan: &Plan) {
    for backend in plan.backends.load().iter().filter(|backend| !backend.discoveries.is_empty()) {
        let Some(old_backend) = previous.backends.find(&backend.name) else { continue };
        let servers = registry::servers(Some(&old_backend));
        let mut checks_by_uid: HashMap<usize, Vec<CheckSpec>> = HashMap::new();
        for spec in old_backend.watches.load().iter() {
            checks_by_uid.entry(spec.server.uid).or_default().push(CheckSpec::clone(spec));
        }

        let has_same_defaults = inherited_hash(previous, &old_backend) == inherited_hash(plan, backend);
        for discovery in &backend.discoveries {
            let is_unchanged = has_same_defaults
                && old_backend.checks == backend.checks
                && old_backend.mode == backend.mode
                // `from` refers to settings outside the line, which may have changed.
                && !discovery.line.words.iter().any(|word| word == "from")
                && old_backend.discoveries.iter().any(|existing| Arc::ptr_eq(existing, discovery));

            // Switch to the TLS settings that this reload has read for the service registry.
            discovery.commit_connector();
            let present = discovery.present();
            let mut kept = Vec::new();
            let mut rebuilt = Vec::new();
            for entry in &present {
                match servers.get(&entry.name).filter(|server| server.discovered) {
                    // Reuse the running server where possible, because parsing would be slow for thousands of servers.
                    // TLS, `healthcheck` and protocols other than HTTP/1 (`may_share`) depend on other settings,
                    // which may have changed.
                    Some(existing)
                        if is_unchanged
                            && existing.transport.tls.is_none()
                            && !existing.config.has(setting::HEALTHCHECK)
                            && !existing.transport.http_versions.may_share
                            && registry::is_self_contained(&existing.config)
                            && has_same_profile(existing, &plan.config)
                            && has_same_socket_options(existing, &plan.config)
                            && backend.servers.find(&entry.name).is_none()
                            && backend.servers.find_by_id(existing.id).is_none() =>
                    {
                        existing.history.mark_reused();
                        let checks = checks_by_uid.remove(&existing.uid).unwrap_or_default();
                        kept.push(PendingServer { server: Arc::clone(existing), checks, tracked: None });
                    }
                    Some(_) => rebuilt.push(entry),
                    None => {}
                }
            }

            // Ignore the result: insertion only fails on a duplicate name, and the loop above put servers
            // with duplicate names into `rebuilt`, not `kept`.
            let _ = insert_servers(plan, backend, kept);
            for (entry, result) in rebuilt.iter().zip(add_discovered(plan, backend, discovery, &rebuilt)) {
                if let Err(reason) = result {
                    let text = format!(
                        "backend '{}': discover: server '{}' was dropped on reload: {reason}",
                        backend.name, entry.name
                    );
                    process::report(Severity::Warning, &text);
                    // Recording a failed change makes discovery forget the server, so that it can be added again.
                    discovery.record(ServerChange::Drain(entry.name.clone()), false);
                }
            }
        }
    }
}
