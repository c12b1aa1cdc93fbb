//! Carries the settings made through the runtime API from one compiled configuration (*plan*) to the next. A reload
//! captures a `Snapshot` of the old plan and restores it on the new one. If the reload starts a new worker process, the
//! snapshot is serialised in between.
//!
//! A value set at run time survives a reload only if the configured value is unchanged. For example, after `maxconn
//! 100` was overridden with 50, a reload keeps 50 if the file still has 100, but applies 200 if the file now has 200.

use super::membership::deleted_servers;
use crate::model::plan::{Plan, keeps_changes};
use crate::model::proxy::{Backend, Frontend, Totals};
use crate::model::server::cookie::DynamicCookie;
use crate::model::server::{InheritOptions, Server, ServerRecord};
use haproxy_cfg_parser::setting;
use lb_wire::change::{FrontendState, Timer};
use lb_wire::thread::RateLimit;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Snapshot {
    /// Whether the global `maxconn` is computed rather than configured.
    is_maxconn_automatic: bool,
    maxconn: Tunable<u32>,
    connection_rate: Tunable<u32>,
    session_rate: Tunable<u32>,
    tls_rate: Tunable<u32>,
    frontends: HashMap<String, FrontendRecord>,
    backends: HashMap<String, BackendRecord>,
    /// For a worker of lb 0.8, or from one.
    pub(crate) timers: Vec<Timer>,
}

/// A setting that the runtime API can override.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tunable<T> {
    configured: T,
    current: T,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct FrontendRecord {
    maxconn: Tunable<u32>,
    is_paused: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct BackendRecord {
    is_published: Tunable<bool>,
    dynamic_cookie: Tunable<DynamicCookie>,
    servers: HashMap<String, ServerRecord>,
    /// The result of [`deleted_servers`].
    deleted_servers: HashMap<String, u64>,
}

impl<T: PartialEq> Tunable<T> {
    /// Returns the value that the new `plan` must use, given that its file has the value `configured`.
    fn resolve(self, configured: T, plan: &Plan) -> T {
        if self.configured != configured || !keeps_changes(&plan.config) {
            return configured;
        }
        self.current
    }
}

impl Snapshot {
    /// Records the settings of `plan`, and the servers that `includes` selects.
    pub(crate) fn capture(plan: &Plan, includes: impl Fn(&Server) -> bool) -> Self {
        let rate = |limit: &RateLimit| Tunable { configured: limit.configured(), current: limit.max() };
        Self {
            is_maxconn_automatic: plan.config.global.maxconn.is_none(),
            maxconn: Tunable { configured: plan.maxconn, current: plan.connections.max() },
            connection_rate: rate(&plan.connection_rate),
            session_rate: rate(&plan.session_rate),
            tls_rate: rate(&plan.tls_rate),
            frontends: plan
                .frontends
                .iter()
                .map(|frontend| (frontend.name.clone(), FrontendRecord::capture(frontend)))
                .collect(),
            backends: plan
                .backends
                .load()
                .iter()
                .map(|backend| (backend.name.clone(), BackendRecord::capture(plan, backend, &includes)))
                .collect(),
            timers: Vec::new(),
        }
    }

    /// Prepares the snapshot for another process, by replacing each pointer to a server with a copy of its counters.
    pub(crate) fn with_counters(mut self) -> Self {
        for record in self.backends.values_mut().flat_map(|backend| backend.servers.values_mut()) {
            if let Some(server) = record.instance.take() {
                record.totals = Totals::of_server(&server);
            }
        }
        self
    }

    /// Replaces the recorded automatic `maxconn` with the `new` one in each limit that a command has overridden, unless
    /// the override exceeds `new`. The automatic value varies with the number of threads, listeners and checks, and
    /// [`Tunable::resolve`] would otherwise mistake that for an edit of the file and discard the override.
    fn rebase_automatic_maxconn(&mut self, new: u32) {
        let old = self.maxconn.configured;
        let limits = self.frontends.values_mut().map(|frontend| &mut frontend.maxconn);
        for limit in limits.chain([&mut self.maxconn]) {
            if limit.configured == old && limit.current != old && limit.current <= new {
                limit.configured = new;
            }
        }
    }

    /// Gives `plan` the recorded values that are still valid. Also marks it as being prepared, until `activate` is
    /// called.
    pub(crate) fn restore(mut self, plan: &Plan) {
        plan.inheritance().is_preparing = true;
        if self.is_maxconn_automatic && plan.config.global.maxconn.is_none() {
            self.rebase_automatic_maxconn(plan.maxconn);
        }
        plan.connections.set_max(self.maxconn.resolve(plan.maxconn, plan));
        for (record, limit) in [
            (self.connection_rate, &plan.connection_rate),
            (self.session_rate, &plan.session_rate),
            (self.tls_rate, &plan.tls_rate),
        ] {
            limit.set_max(record.resolve(limit.configured(), plan));
        }

        plan.inheritance().timers = self.timers;

        for frontend in &plan.frontends {
            if let Some(record) = self.frontends.remove(&frontend.name) {
                record.restore(plan, frontend);
            }
        }
        for backend in plan.backends.load().iter() {
            if let Some(record) = self.backends.remove(&backend.name) {
                record.restore(plan, backend);
            }
        }
    }
}

impl FrontendRecord {
    fn capture(frontend: &Frontend) -> Self {
        Self {
            maxconn: Tunable { configured: frontend.maxconn, current: frontend.connections.max() },
            is_paused: frontend.gate.get() == FrontendState::Paused,
        }
    }

    fn restore(self, plan: &Plan, frontend: &Frontend) {
        let maxconn = self.maxconn.resolve(frontend.maxconn, plan);
        frontend.connections.set_max(maxconn);

        // Only `disable frontend` is inherited, so a reload reopens a frontend that was shut down. The file cannot
        // pause a frontend, so the configured value is `false` in both plans.
        let is_paused = Tunable { configured: false, current: self.is_paused }.resolve(false, plan);
        frontend.gate.set(if is_paused { FrontendState::Paused } else { FrontendState::Open });
    }
}

impl BackendRecord {
    fn capture(plan: &Plan, backend: &Backend, includes: &impl Fn(&Server) -> bool) -> Self {
        let servers = backend.servers.load();
        let servers = servers.iter().filter(|server| includes(server));
        Self {
            is_published: Tunable { configured: starts_published(backend), current: backend.is_published() },
            dynamic_cookie: Tunable {
                configured: DynamicCookie::clone(&backend.dynamic_cookie),
                current: DynamicCookie::clone(&backend.pool.dynamic_cookie.load()),
            },
            servers: servers
                .map(|server| (server.name.clone(), ServerRecord::new(server, backend.checks)))
                .collect(),
            deleted_servers: deleted_servers(plan, backend),
        }
    }

    /// Gives each new server the health of the one that had its address, if that one's name has disappeared.
    fn restore_renamed(&self, backend: &Backend) {
        let gone = self.servers.iter().filter(|(name, _)| backend.servers.find(name).is_none());
        let by_address: HashMap<u64, &ServerRecord> =
            gone.map(|(_, record)| (record.configured_address(), record)).collect();
        if by_address.is_empty() {
            return;
        }
        for server in backend.servers.load().iter() {
            if server.is_unchecked()
                && !self.servers.contains_key(&server.name)
                && let Some(record) =
                    by_address.get(&haproxy_cfg_parser::pinned::hash(&server.config.address))
            {
                server.inherit_after_rename(record);
            }
        }
    }

    fn restore(self, plan: &Plan, backend: &Backend) {
        self.restore_renamed(backend);

        let is_published = self.is_published.resolve(starts_published(backend), plan);
        backend.published.store(is_published, Relaxed);
        let cookie = self.dynamic_cookie.resolve(DynamicCookie::clone(&backend.dynamic_cookie), plan);
        // A store scans the slots of every thread, and the value rarely changes.
        if **backend.pool.dynamic_cookie.load() != cookie {
            backend.pool.dynamic_cookie.store(Arc::new(cookie));
        }

        let servers = backend.servers.load();
        let pairs = || servers.iter().filter_map(|server| Some((server, self.servers.get(&server.name)?)));
        // Tools such as ingress controllers treat servers as slots: they set the addresses at run time, and later write
        // them to the file, possibly in another order. A name may then denote another machine, which must not inherit
        // the runtime changes.
        let are_slots_reassigned =
            pairs().any(|(server, record)| record.has_other_address_than(&server.config));
        let keeps_changes = keeps_changes(&plan.config);

        for (server, record) in pairs() {
            let is_other_machine = are_slots_reassigned
                && (record.is_readdressed || record.has_other_address_than(&server.config));
            if is_other_machine {
                plan.inheritance().reassigned_servers.push((backend.name.clone(), server.name.clone()));
            }
            // Staging hides the server's state changes until the plan is activated.
            server.history.set_staged(true);
            server.inherit(
                record,
                InheritOptions { keeps_runtime_changes: keeps_changes && !is_other_machine },
            );
        }

        if !self.deleted_servers.is_empty() {
            plan.inheritance().deleted_servers.insert(backend.name.clone(), self.deleted_servers);
        }
        // Dynamic servers are not in the file. Keep their records until the reload adds these servers again.
        let dynamic = self.servers.into_iter().filter(|(_, record)| record.is_dynamic);
        plan.inheritance()
            .dynamic_servers
            .extend(dynamic.map(|(name, record)| ((backend.name.clone(), name), Arc::new(record))));
    }
}

/// Returns whether a backend is published initially. One from `add backend`, which has its own `section`, never is.
pub(crate) fn starts_published(backend: &Backend) -> bool {
    backend.section.is_none() && !backend.extras.as_ref().is_some_and(|extras| extras.starts_unpublished)
}

impl Tunable<u64> {
    /// Reads `maxcomprate`.
    pub(crate) fn capture_compression(plan: &Plan) -> Self {
        Self {
            configured: plan.config.global.get(setting::MAXCOMPRATE).unwrap_or(0),
            current: plan.compression_rate.load(Relaxed),
        }
    }

    pub(crate) fn restore_compression(self, plan: &Plan) {
        plan.compression_rate.store(self.resolve(Self::capture_compression(plan).configured, plan), Relaxed);
    }
}
