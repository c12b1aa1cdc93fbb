//! The values that keys have in a running plan.

use super::configured::{cookie_value, forced_state, number};
use crate::change::{find, find_list};
use crate::model::check::Probe;
use crate::model::plan::Plan;
use crate::model::resolve::canonical;
use crate::model::sample::RuntimeName;
use crate::model::server::{Server, ServerSetting};
use crate::model::written;
use lb_overrides::{Key, Limit, ServerField, Value};
use lb_wire::change::Change;
use lb_wire::net::ServerAddress;
use std::sync::atomic::Ordering::Relaxed;

/// Returns the value of `key`, or `None` if `plan` lacks its list, server or frontend.
pub(super) fn read(plan: &Plan, key: &Key) -> Option<Value> {
    let change = match key {
        Key::Entry { list, key } => {
            return Some(Value::from_entries(find_list(plan, list).ok()?.versions().values_of(key)));
        }
        Key::Versions(list) => {
            let versions = find_list(plan, list).ok()?.versions();
            return Some(Value::Versions { current: versions.current(), next: versions.next() });
        }
        Key::Variable(name) => {
            let value = RuntimeName::parse(name)?.key().process_value();
            return Some(value.map_or(Value::Absent, |value| Value::Variable(value.into())));
        }
        Key::DnsSlot { backend, server } => {
            find(plan, backend, server).ok()?;
            return Some(written::dns_slot(backend, server).map_or(Value::Absent, Value::DnsSlot));
        }
        Key::Server { backend, server, field } => {
            let found = find(plan, backend, server).ok()?;
            let change = read_server(&found, *field)?;
            if is_from_agent(&found, *field) {
                return Some(Value::FromAgent(Box::new(change)));
            }
            change
        }
        Key::Frontend(name) => {
            Change::Frontend { frontend: name.clone(), entrance: plan.frontend_named(name)?.gate.get() }
        }
        Key::FrontendMaxconn(name) => Change::FrontendMaxconn {
            frontend: name.clone(),
            maxconn: plan.frontend_named(name)?.connections.max(),
        },
        Key::Published(name) => {
            Change::Publish { backend: name.clone(), published: plan.backends.find(name)?.is_published() }
        }
        Key::Limit(Limit::Maxconn) => Change::GlobalMaxconn { maxconn: plan.connections.max() },
        Key::Limit(Limit::ConnectionRate) => {
            Change::RateLimit { sessions: false, max: plan.connection_rate.max() }
        }
        Key::Limit(Limit::SessionRate) => Change::RateLimit { sessions: true, max: plan.session_rate.max() },
        Key::Limit(Limit::TlsRate) => return Some(number(plan.tls_rate.max().into())),
        Key::Limit(Limit::CompressionRate) => return Some(number(plan.compression_rate.load(Relaxed))),
        Key::DynamicCookie(name) | Key::DynamicCookieKey(name) => {
            return Some(cookie_value(key, &plan.backends.find(name)?.pool.dynamic_cookie.load()));
        }
        Key::Hardening(name) => {
            return Some(number(plan.hardening.checks(plan.config.hardening.id(name)?).bits().into()));
        }
        Key::Secret(_)
        | Key::MissedPurge(_)
        | Key::Backend(_)
        | Key::Cleared(_)
        | Key::Part { .. }
        | Key::Tls(_)
        | Key::Source(_) => return None,
    };
    Some(Value::setting(change))
}

pub(super) fn holds(plan: &Plan, key: &Key, value: &Value) -> bool {
    match (key, value, value.change()) {
        (Key::Entry { .. }, Value::Entry(first), _) => {
            read(plan, key).is_some_and(|running| running.entries().first() == Some(first))
        }
        (Key::Entry { .. }, ..) => {
            read(plan, key).is_some_and(|running| running.entries() == value.entries())
        }
        (Key::Cleared(list), ..) => find_list(plan, list).is_ok_and(|list| list.is_inherited()),
        (Key::Backend(name), Value::Absent, _) => plan.backends.find(name).is_none(),
        (Key::Backend(name), Value::Declared, _) => {
            plan.backends.find(name).is_some_and(|backend| backend.section.is_none())
        }
        (Key::Backend(name), ..) => plan.backends.find(name).is_some_and(|backend| backend.section.is_some()),
        (Key::Server { backend, server, .. }, Value::Declared, _) => {
            find(plan, backend, server).is_ok_and(|found| !found.is_added())
        }
        (Key::Server { backend, server, .. }, Value::Absent, _) => find(plan, backend, server).is_err(),
        (Key::Server { backend, server, .. }, _, Some(change)) => {
            find(plan, backend, server).is_ok_and(|found| server_holds(&found, key, change))
        }
        _ => read(plan, key).as_ref() == Some(value),
    }
}

fn server_holds(server: &Server, key: &Key, change: &Change) -> bool {
    match (key, change) {
        (_, Change::AddServer { words, .. }) => server.is_added() && *server.added_with == **words,
        (_, Change::Address { ip, port, .. }) => {
            let address = server.address();
            ip.is_none_or(|ip| address.ip() == Some(ip)) && port.is_none_or(|port| address.port() == port)
        }
        (_, Change::Fqdn { name, .. }) => {
            server.hostname().is_some_and(|own| canonical(&own) == canonical(name))
        }
        (Key::Server { field, .. }, _) => read_server(server, *field).as_ref() == Some(change),
        _ => false,
    }
}

pub(super) fn probe(server: &Server, is_agent: bool) -> Option<&Probe> {
    if is_agent { server.agent.as_deref() } else { server.check.as_deref() }
}

pub(super) fn probes(server: &Server) -> impl Iterator<Item = &Probe> {
    [server.check.as_deref(), server.agent.as_deref()].into_iter().flatten()
}

fn is_from_agent(server: &Server, field: ServerField) -> bool {
    let setting = match field {
        ServerField::State => ServerSetting::State,
        ServerField::Weight => ServerSetting::Weight,
        ServerField::Maxconn => ServerSetting::Maxconn,
        _ => return field == ServerField::AgentHealth,
    };
    server.agent.is_some() && server.history.is_derived(setting)
}

fn read_server(found: &Server, field: ServerField) -> Option<Change> {
    let backend = found.backend.clone();
    let server = found.name.clone();

    Some(match field {
        ServerField::State => Change::State { backend, server, state: forced_state(found) },
        ServerField::Weight => Change::Weight { backend, server, weight: found.weight() },
        ServerField::Maxconn => Change::ServerMaxconn { backend, server, maxconn: found.maxconn() },
        ServerField::Address => {
            let ServerAddress::Inet(address) = found.address() else { return None };
            Change::Address { backend, server, ip: Some(address.ip()), port: Some(address.port()) }
        }
        ServerField::Fqdn => Change::Fqdn { backend, server, name: found.hostname()?.to_string() },
        // The next result of a check overrides a forced health, and so does the end of maintenance.
        ServerField::Health
            if found.in_maintenance() || probes(found).any(|probe| probe.enabled.load(Relaxed)) =>
        {
            return None;
        }
        ServerField::Health => Change::Health { backend, server, health: found.state() as u8 },
        ServerField::AgentHealth => {
            Change::Agent { backend, server, up: found.agent.as_ref()?.last().health.is_up() }
        }
        ServerField::Check | ServerField::Agent => {
            let agent = field == ServerField::Agent;
            Change::Checks { backend, server, agent, enabled: probe(found, agent)?.enabled.load(Relaxed) }
        }
        ServerField::CheckTarget | ServerField::AgentTarget => {
            let agent = field == ServerField::AgentTarget;
            Change::Aim { backend, server, agent, aim: probe(found, agent)?.target().clone() }
        }
        ServerField::Encryption => {
            Change::Encryption { backend, server, encrypted: found.encryption_override()? }
        }
        ServerField::Line => return None,
    })
}
