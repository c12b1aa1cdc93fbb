//! What a plan's files set for each key.
//!
//! A cluster stores the digests, so they must be the same in all releases.

use crate::change::{find, find_list};
use crate::compile;
use crate::model::plan::Plan;
use crate::model::sample::RuntimeName;
use crate::model::server::cookie::DynamicCookie;
use crate::model::server::{Operational, Server, admin};
use haproxy_cfg_parser::model::{Address, Hardening, Host, Proxy, ServerLine};
use haproxy_cfg_parser::{pinned, setting};
use lb_overrides::{ABSENT, Digest, Key, Limit, ServerField, UNSET, Value};
use lb_wire::change::{self, Change, CheckTarget, FrontendState, ServerState};
use lb_wire::net::ServerAddress;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3;

/// Keeps a hash from being taken for [`ABSENT`] or [`UNSET`].
fn digest_of(hash: u64) -> Digest {
    hash.max(UNSET + 1)
}

/// Returns the digests of the list files and TLS files. The sections are hashed only in a cluster, where the nodes load
/// an edit at different times.
pub(in crate::change) fn sources(plan: &Plan) -> BTreeMap<Key, Digest> {
    let mut sources = BTreeMap::new();
    for list in plan.lists_with_files() {
        let content = list.reread().content.unwrap_or(list.origin().2);
        sources.insert(Key::list_source(plan.key_name(list)), digest_of(content));
    }
    for (name, hash) in plan.store.file_hashes() {
        sources.insert(Key::tls_source(&name), digest_of(hash));
    }
    if plan.config.cluster.is_none() {
        return sources;
    }

    let maxconn = plan.config.global.maxconn;
    for (proxy, hash) in plan.config.proxies.iter().zip(plan.section_hashes()) {
        if proxy.kind.is_backend() {
            sources.insert(Key::backend_source(&proxy.name), digest_of(*hash));
        }
        if proxy.kind.is_frontend() {
            sources.insert(Key::frontend_source(&proxy.name), digest_of(pinned::hash(&(*hash, maxconn))));
        }
    }
    for name in plan.config.hardening.names() {
        if let Some(checks) = plan.config.hardening.declared(name) {
            sources.insert(Key::hardening_source(name), hardening_digest(checks));
        }
    }
    let rates =
        (plan.connection_rate.configured(), plan.session_rate.configured(), plan.tls_rate.configured());
    let global = pinned::hash(&(maxconn, rates, compression_rate(plan), plan.variables.config_hash));
    sources.insert(Key::global_source(), digest_of(global));
    sources
}

/// Returns the digest of a list key whose entries have `values`. A repeated value does not count.
pub(in crate::change) fn entries_digest(values: &[Option<String>]) -> Digest {
    if values.is_empty() {
        return UNSET;
    }

    let mut hasher = Xxh3::new();
    for (index, value) in values.iter().enumerate() {
        if !values[..index].contains(value) {
            hasher.update(value.as_deref().unwrap_or_default().as_bytes());
            hasher.update(b"\n");
        }
    }
    digest_of(hasher.digest())
}

pub(super) fn digest(plan: &Plan, key: &Key) -> Digest {
    let list = |name: &str| find_list(plan, name).ok();
    let found = match key {
        Key::Entry { list: name, key } => list(name).map(|list| entries_digest(&list.file_values(key))),
        Key::Cleared(name) => list(name).map(|list| digest_of(list.origin().2)),
        Key::Versions(name) | Key::Part { list: name, .. } => list(name).map(|_| UNSET),
        Key::Variable(name) => Some(digest_of(plan.variables.hash_of(&plan.config, name))),
        Key::Server { backend, server, field: ServerField::Line } => {
            let in_file =
                with_file_line(plan, backend, server, |line| digest_of(pinned::hash(&line.address)));
            in_file.or_else(|| has_backend(plan, backend).then_some(UNSET))
        }
        Key::Server { backend, server, field } => setting_digest(plan, backend, server, *field),
        Key::DnsSlot { backend, server } => find(plan, backend, server).ok().map(|_| UNSET),
        Key::Frontend(name) => plan.frontend_named(name).map(|_| UNSET),
        Key::FrontendMaxconn(name) => {
            let section = plan.sections_named(name).find(|section| section.kind.is_frontend());
            section.map(|section| match section.maxconn {
                Some(own) => digest_of(pinned::hash(&own)),
                None => digest_of(pinned::hash(&plan.config.global.maxconn)),
            })
        }
        Key::Backend(name) => Some(if backend_section(plan, name).is_some() { UNSET + 1 } else { UNSET }),
        Key::Published(name) => match plan.backends.find(name) {
            Some(backend) => {
                let starts_unpublished =
                    backend.extras.as_ref().is_some_and(|extras| extras.starts_unpublished);
                Some(UNSET + u64::from(starts_unpublished))
            }
            None => backend_section(plan, name).map(|_| UNSET),
        },
        Key::Limit(Limit::Maxconn) => Some(digest_of(pinned::hash(&plan.config.global.maxconn))),
        Key::Limit(Limit::ConnectionRate) => {
            Some(digest_of(pinned::hash(&plan.connection_rate.configured())))
        }
        Key::Limit(Limit::SessionRate) => Some(digest_of(pinned::hash(&plan.session_rate.configured()))),
        Key::Limit(Limit::TlsRate) => Some(digest_of(pinned::hash(&plan.tls_rate.configured()))),
        Key::Limit(Limit::CompressionRate) => Some(digest_of(pinned::hash(&compression_rate(plan)))),
        Key::DynamicCookie(name) => {
            plan.backends.find(name).map(|backend| UNSET + u64::from(backend.dynamic_cookie.is_enabled))
        }
        Key::DynamicCookieKey(name) => {
            plan.backends.find(name).map(|backend| digest_of(pinned::hash(&backend.dynamic_cookie.key)))
        }
        Key::Hardening(name) => plan.config.hardening.find(name).map(hardening_digest),
        Key::Secret(_) | Key::MissedPurge(_) => Some(UNSET),
        Key::Tls(name) => Some(plan.store.file_hash(name).max(UNSET)),
        Key::Source(_) => None,
    };
    found.unwrap_or(ABSENT)
}

fn hardening_digest(checks: Hardening) -> Digest {
    UNSET + 1 + u64::from(checks.bits())
}

fn compression_rate(plan: &Plan) -> u64 {
    plan.config.global.get(setting::MAXCOMPRATE).unwrap_or(0)
}

/// Returns the value of a limit that has no [`Change`].
pub(super) fn number(limit: u64) -> Value {
    Value::Variable(change::Value::Int(limit.cast_signed()))
}

/// Returns the part of `cookie` that `key` names.
pub(super) fn cookie_value(key: &Key, cookie: &DynamicCookie) -> Value {
    match key {
        Key::DynamicCookie(_) => Value::Variable(change::Value::Bool(cookie.is_enabled)),
        _ => Value::Entry(cookie.key.clone()),
    }
}

fn backend_section<'a>(plan: &'a Plan, name: &str) -> Option<&'a Proxy> {
    plan.sections_named(name).find(|section| section.kind.is_backend() && !section.disabled)
}

fn has_backend(plan: &Plan, name: &str) -> bool {
    plan.backends.find(name).is_some() || backend_section(plan, name).is_some()
}

/// Calls `read` with the line that the file has for a server, even if a command has deleted that server.
fn with_file_line<T>(
    plan: &Plan,
    backend: &str,
    name: &str,
    read: impl FnOnce(&ServerLine) -> T,
) -> Option<T> {
    if let Ok(server) = find(plan, backend, name)
        && !server.dynamic
    {
        return Some(read(&server.config));
    }
    declared_line(plan, backend, name).map(read)
}

/// Searches the backend's section for the line of the server `name`.
fn declared_line<'a>(plan: &'a Plan, backend: &str, name: &str) -> Option<&'a ServerLine> {
    let declares = |line: &&ServerLine| match line.template {
        None => line.name == name,
        Some(_) => name.starts_with(&line.name) && line.names().into_iter().any(|known| known == name),
    };
    backend_section(plan, backend)?.servers.iter().map(|line| &**line).find(declares)
}

/// Returns the digest of what the file sets for a server's `field`, or else of what `add server` has set.
fn setting_digest(plan: &Plan, backend: &str, name: &str, field: ServerField) -> Option<Digest> {
    let running = find(plan, backend, name).ok();
    if running.as_ref().is_none_or(|server| server.dynamic)
        && let Some(line) = declared_line(plan, backend, name)
    {
        return Some(digest_of(setting_hash(line, running.as_deref(), field)));
    }

    let server = running.as_deref()?;
    let mut last = server.setting_digest.lock();
    let digest = match *last {
        Some((known, digest)) if known == field => digest,
        _ => digest_of(setting_hash(&server.config, Some(server), field)),
    };
    *last = Some((field, digest));
    Some(digest)
}

/// Hashes what `line` sets for `field`. A server with another address is another server, so the address always counts.
fn setting_hash(line: &ServerLine, running: Option<&Server>, field: ServerField) -> u64 {
    let check = &line.check;
    let setting = match field {
        ServerField::State => pinned::hash(&line.disabled),
        ServerField::Weight => pinned::hash(&line.weight),
        ServerField::Maxconn => pinned::hash(&(line.maxconn, line.minconn)),
        ServerField::Address | ServerField::Fqdn => {
            // Without `resolvers`, every load resolves the name again.
            let is_resolved_once = matches!(line.address, Address::Inet { host: Host::Name(_), .. })
                && line.resolve.resolvers.is_none();
            let resolved = if is_resolved_once { running.and_then(|server| server.start.ip()) } else { None };
            pinned::hash(&(&line.resolve.resolvers, resolved))
        }
        ServerField::Health | ServerField::AgentHealth => pinned::hash(&(check.enabled, check.agent.enabled)),
        ServerField::Check => pinned::hash(&check.enabled),
        ServerField::Agent => pinned::hash(&check.agent.enabled),
        ServerField::Encryption => pinned::hash(&line.ssl),
        ServerField::CheckTarget => pinned::hash(&(check.enabled, &check.addr, check.port)),
        ServerField::AgentTarget => pinned::hash(&(&check.agent.addr, check.agent.port, &check.agent.send)),
        ServerField::Line => 0,
    };
    pinned::hash(&(&line.address, setting))
}

pub(super) fn value(plan: &Plan, key: &Key) -> Option<Value> {
    let change = match key {
        Key::Entry { list, key } => {
            return Some(Value::from_entries(find_list(plan, list).ok()?.file_values(key)));
        }
        Key::Versions(_) => return Some(Value::Versions { current: 0, next: 0 }),
        Key::Part { .. } => return Some(Value::Absent),
        // Evaluating a `set-var` line again could give another result.
        Key::Variable(name) => {
            return (!plan.variables.assigns(RuntimeName::parse(name)?.key())).then_some(Value::Absent);
        }
        Key::Server { backend, server, field: ServerField::Line } => {
            let is_discovered = find(plan, backend, server).is_ok_and(|server| server.discovered);
            return (!is_discovered && with_file_line(plan, backend, server, |_| ()).is_none())
                .then_some(Value::Absent);
        }
        Key::Backend(name) => return backend_section(plan, name).is_none().then_some(Value::Absent),
        Key::Server { backend, server, field } => {
            server_setting(&*find(plan, backend, server).ok()?, *field)?
        }
        Key::Frontend(name) => Change::Frontend { frontend: name.clone(), entrance: FrontendState::Open },
        Key::FrontendMaxconn(name) => {
            Change::FrontendMaxconn { frontend: name.clone(), maxconn: plan.frontend_named(name)?.maxconn }
        }
        Key::Published(name) => Change::Publish {
            backend: name.clone(),
            published: compile::starts_published(&*plan.backends.find(name)?),
        },
        Key::Limit(Limit::Maxconn) => Change::GlobalMaxconn { maxconn: plan.maxconn },
        Key::Limit(Limit::ConnectionRate) => {
            Change::RateLimit { sessions: false, max: plan.connection_rate.configured() }
        }
        Key::Limit(Limit::SessionRate) => {
            Change::RateLimit { sessions: true, max: plan.session_rate.configured() }
        }
        Key::Limit(Limit::TlsRate) => return Some(number(plan.tls_rate.configured().into())),
        Key::Limit(Limit::CompressionRate) => return Some(number(compression_rate(plan))),
        Key::DynamicCookie(name) | Key::DynamicCookieKey(name) => {
            return Some(cookie_value(key, &plan.backends.find(name)?.dynamic_cookie));
        }
        Key::Hardening(name) => return Some(number(plan.config.hardening.find(name)?.bits().into())),
        Key::Tls(name) => return postcard::to_allocvec(&plan.store.loaded_copy(name)?).ok().map(Value::File),
        Key::DnsSlot { .. } | Key::Cleared(_) | Key::Secret(_) | Key::MissedPurge(_) | Key::Source(_) => {
            return None;
        }
    };
    Some(Value::setting(change))
}

/// Returns the change that gives `field` the value with which the server was created.
fn server_setting(found: &Server, field: ServerField) -> Option<Change> {
    let backend = found.backend.clone();
    let server = found.name.clone();
    let line = &found.config;

    Some(match field {
        ServerField::State => Change::State { backend, server, state: initial_state(found) },
        ServerField::Weight => Change::Weight { backend, server, weight: line.weight },
        ServerField::Maxconn => {
            Change::ServerMaxconn { backend, server, maxconn: line.maxconn.max(line.minconn).unwrap_or(0) }
        }
        ServerField::Address => {
            let ServerAddress::Inet(address) = &found.start else { return None };
            if line.resolve.resolvers.is_some() && found.hostname().is_some() {
                return None;
            }
            Change::Address { backend, server, ip: Some(address.ip()), port: Some(address.port()) }
        }
        ServerField::Fqdn => {
            let Address::Inet { host: Host::Name(name), .. } = &line.address else { return None };
            Change::Fqdn { backend, server, name: name.to_string() }
        }
        ServerField::Health => Change::Health { backend, server, health: Operational::Running as u8 },
        ServerField::Check | ServerField::Agent => {
            Change::Checks { backend, server, agent: field == ServerField::Agent, enabled: !found.is_added() }
        }
        ServerField::Encryption => Change::Encryption { backend, server, encrypted: line.ssl },
        ServerField::CheckTarget | ServerField::AgentTarget => Change::Aim {
            backend,
            server,
            agent: field == ServerField::AgentTarget,
            aim: CheckTarget::default(),
        },
        ServerField::AgentHealth | ServerField::Line => return None,
    })
}

/// Returns the server's own administrative state, without what it gets from `track` or DNS.
pub(in crate::change) fn forced_state(server: &Server) -> ServerState {
    let bits = server.admin_state();
    if bits & admin::FORCED_MAINT != 0 {
        ServerState::Maint
    } else if bits & admin::FORCED_DRAIN != 0 {
        ServerState::Drain
    } else {
        ServerState::Ready
    }
}

/// Returns the administrative state in which the server was created.
pub(in crate::change) fn initial_state(server: &Server) -> ServerState {
    if server.config.disabled || server.is_added() { ServerState::Maint } else { ServerState::Ready }
}
