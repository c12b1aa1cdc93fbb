//! Derives the runtime changes to servers. Values that come from an agent, DNS or service discovery are none.

use super::{Override, TimersByTarget, temporary_changes};
use crate::change::site::{forced_state, initial_state};
use crate::change::timers::transition;
use crate::model::plan::{Plan, literal_address};
use crate::model::proxy::Backend;
use crate::model::resolve::canonical;
use crate::model::server::{Operational, Server, ServerSetting};
use haproxy_cfg_parser::model::{Address, Host};
use lb_wire::change::{Change, CheckTarget, ServerState, Target, TargetValue};
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

/// Returns the deletions of configured servers.
pub(super) fn deletions(plan: &Plan) -> Vec<Change> {
    let mut trackers = Vec::new();
    let mut others = Vec::new();
    for section in plan.config.proxies.iter().filter(|proxy| proxy.kind.is_backend() && !proxy.disabled) {
        let backend = plan.backends.find(&section.name);
        for line in &section.servers {
            let changes = if line.check.track.is_some() { &mut trackers } else { &mut others };
            for server in line.names() {
                let running = backend.as_ref().and_then(|backend| backend.servers.find(&server));
                if running.is_none_or(|running| running.dynamic) {
                    changes.push(Change::DeleteServer { backend: section.name.clone(), server });
                }
            }
        }
    }
    // A server cannot be deleted while another one tracks it.
    trackers.extend(others);
    trackers
}

/// Returns the additions of servers. Those that track a server of another backend come last, so that it exists.
pub(super) fn additions(plan: &Plan) -> Vec<Change> {
    let mut servers = Vec::new();
    for backend in plan.backends.load().iter() {
        servers.extend(backend.servers.load().iter().filter(|server| server.is_added()).cloned());
    }
    servers.sort_by_key(|server| server.config.check.track.is_some());
    let additions = servers.iter().map(|server| Change::AddServer {
        backend: server.backend.clone(),
        server: server.name.clone(),
        words: server.added_with.to_vec(),
    });
    additions.collect()
}

/// Returns the changes to the settings of the backend's servers.
pub(super) fn settings(backend: &Backend, timers: &TimersByTarget) -> Vec<Override> {
    let discovered = backend.discoveries.iter().flat_map(|discovery| discovery.serving());
    let listed_weights: HashMap<String, u32> =
        discovered.filter_map(|server| server.weight.map(|weight| (server.name, weight))).collect();

    let mut overrides = Vec::new();
    for server in backend.servers.load().iter() {
        let weight = Target::Weight { backend: backend.name.clone(), server: server.name.clone() };
        let state = Target::State { backend: backend.name.clone(), server: server.name.clone() };
        let initial_weight = listed_weights.get(&server.name).copied().unwrap_or(server.config.weight);
        // The permanent value of a setting that has a timer is the one that the timer restores.
        let permanent = |target: &Target, initial: TargetValue, current: Option<TargetValue>| {
            let value = timers.get(target).map(|timer| timer.earlier.clone()).or(current);
            value.map(|value| transition(target, &initial, &value)).unwrap_or_default()
        };

        let mut changes = address(server);
        changes.extend(connection_settings(server));
        changes.extend(checks(server));
        changes.extend(permanent(&weight, TargetValue::Weight(initial_weight), chosen_weight(server)));
        changes.extend(permanent(&state, TargetValue::State(initial_state(server)), chosen_state(server)));
        changes.extend(health(server));
        overrides.extend(changes.into_iter().map(Override::Permanent));
        for timer in [&weight, &state].into_iter().filter_map(|target| timers.get(target)) {
            overrides.extend(temporary_changes(timer));
        }
    }
    overrides
}

/// Returns the server's weight, unless an agent or an SRV record has set it.
fn chosen_weight(server: &Server) -> Option<TargetValue> {
    let is_from_dns = server.service().is_some() && !server.config.resolve.ignore_weight;
    let is_chosen = !is_from_dns && !server.history.is_derived(ServerSetting::Weight);
    is_chosen.then(|| TargetValue::Weight(server.weight()))
}

/// Returns the server's administrative state, unless an agent or service discovery has set it.
fn chosen_state(server: &Server) -> Option<TargetValue> {
    let state = forced_state(server);
    if server.listing().is_some_and(|listing| listing.is_failing || listing.has_left) {
        return None;
    }
    if server.history.is_derived(ServerSetting::State) {
        // The agent has run, so a command has ended any initial maintenance.
        return (state != ServerState::Maint).then_some(TargetValue::State(ServerState::Ready));
    }
    Some(TargetValue::State(state))
}

fn address(server: &Server) -> Vec<Change> {
    let Address::Inet { host, ports: (configured_port, _), .. } = &server.config.address else {
        return Vec::new();
    };
    if server.discovered {
        return Vec::new();
    }
    let is_readdressed = server.history.is_readdressed();
    let current = server.address();
    let (configured_name, has_other_address) = match host {
        Host::Name(name) => (Some(canonical(name)), is_readdressed),
        _ => (None, literal_address(&server.config.address).is_ok_and(|configured| configured != current)),
    };
    let new_name = server.hostname().filter(|name| {
        is_readdressed && server.service().is_none() && Some(canonical(name)) != configured_name
    });
    let port = Some(current.port()).filter(|port| port != configured_port);

    let mut changes = Vec::new();
    // A new host name determines the IP address, but not the port.
    if has_other_address && current.ip().is_some() && (new_name.is_none() || port.is_some()) {
        let backend = server.backend.clone();
        changes.push(Change::Address { backend, server: server.name.clone(), ip: current.ip(), port });
    }
    if let Some(name) = new_name {
        let name = name.to_string();
        changes.push(Change::Fqdn { backend: server.backend.clone(), server: server.name.clone(), name });
    }
    changes
}

fn connection_settings(server: &Server) -> Vec<Change> {
    let line = &server.config;
    let mut changes = Vec::new();
    let maxconn = server.maxconn();
    if maxconn != line.maxconn.max(line.minconn).unwrap_or(0)
        && !server.history.is_derived(ServerSetting::Maxconn)
    {
        changes.push(Change::ServerMaxconn {
            backend: server.backend.clone(),
            server: server.name.clone(),
            maxconn,
        });
    }
    if let Some(encrypted) = server.encryption_override() {
        changes.push(Change::Encryption {
            backend: server.backend.clone(),
            server: server.name.clone(),
            encrypted,
        });
    }
    changes
}

fn checks(server: &Server) -> Vec<Change> {
    let backend = || server.backend.clone();
    let name = || server.name.clone();
    let mut changes = Vec::new();
    for (agent, probe) in [(false, &server.check), (true, &server.agent)] {
        let Some(probe) = probe else { continue };
        let switch = |enabled| Change::Checks { backend: backend(), server: name(), agent, enabled };
        let mut is_enabled = !server.is_added();
        let aim = probe.target().clone();
        if aim != CheckTarget::default() {
            // The commands that set a target need a running check.
            if !is_enabled {
                changes.push(switch(true));
                is_enabled = true;
            }
            changes.push(Change::Aim { backend: backend(), server: name(), agent, aim });
        }
        if probe.enabled.load(Relaxed) != is_enabled {
            changes.push(switch(!is_enabled));
        }
    }
    changes
}

/// Returns the health of a server that is not up, if no check can change it.
fn health(server: &Server) -> Option<Change> {
    let is_checked =
        [&server.check, &server.agent].into_iter().flatten().any(|probe| probe.enabled.load(Relaxed));
    if is_checked || server.config.check.track.is_some() || server.in_maintenance() {
        return None;
    }
    let state = server.state();
    matches!(state, Operational::Stopped | Operational::Stopping).then(|| Change::Health {
        backend: server.backend.clone(),
        server: server.name.clone(),
        health: state as u8,
    })
}
