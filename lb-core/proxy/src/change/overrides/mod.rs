//! Derives the runtime changes from a running plan, by comparing it with its configuration.
//!
//! The result depends only on the state, not on the commands that led to it. Applying it in order to a new plan of the
//! same files reproduces that state.

mod lists;
mod names;
mod servers;
mod writes;

use super::timers::transition;
use crate::compile;
use crate::model::plan::Plan;
use crate::model::proxy::Backend;
use crate::model::sample::{VarKey, stage_process_variables};
use haproxy_cfg_parser::model::{HardeningCheck, Mode, Proxy, Scope};
use haproxy_cfg_parser::setting;
use lb_wire::change::{Change, FrontendState, Target, Timer, Value};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use writes::WritableLists;

/// A difference between the running state and the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Override {
    Permanent(Change),
    /// A change with the time until it is undone.
    Temporary(Change, Duration),
    /// A deletion that waits for the connections to end.
    Purge(Change),
    /// The words of a broadcast command, which has no [`Change`].
    Broadcast(Vec<String>),
    /// A description of state that no command reproduces.
    Unreplayable(String),
}

/// The timers whose changes are listed as temporary.
type TimersByTarget = BTreeMap<Target, Timer>;

impl Plan {
    /// Returns all runtime changes, of which those with `timers` are temporary. They may contain secrets. The active plan must be locked.
    pub fn overrides(&self, timers: Vec<Timer>) -> Vec<Override> {
        let timers: TimersByTarget = timers.into_iter().map(|timer| (timer.target.clone(), timer)).collect();
        // Lists and variables come first, so that a replay bans clients before it enables servers.
        let mut overrides = Vec::new();
        for list in self.references.iter().filter(|list| list.is_edited()) {
            overrides.extend(lists::overrides(list, &timers));
        }
        overrides.extend(self.variable_overrides());
        overrides.extend(self.setting_overrides(&timers));
        for table in self.tables.all().iter().filter(|table| table.used() > 0) {
            let name = &table.spec.name;
            overrides.push(Override::Unreplayable(format!("the entries that 'show table {name}' prints")));
        }
        overrides
    }

    /// Completes the state that this plan has inherited from a worker without a cluster, and returns its runtime changes
    /// other than [`Self::written_keys`], as if all were permanent.
    pub fn adopt_overrides(&self) -> Vec<Override> {
        compile::repeat_deletions_and_additions(self);

        let no_timers = TimersByTarget::new();
        let writable = WritableLists::new(&self.config);
        let mut overrides = Vec::new();
        for list in self.references.iter().filter(|list| list.is_edited() && !writable.contains(list)) {
            overrides.extend(lists::overrides(list, &no_timers));
        }
        overrides.extend(self.setting_overrides(&no_timers));
        overrides
    }

    fn variable_overrides(&self) -> Vec<Override> {
        let mut configured = HashMap::new();
        for (key, value) in stage_process_variables(|| self.variables.set(&self.checks)) {
            configured.insert(key, value.map(Value::from));
        }

        let exchange = self.checks.exchange();
        let mut values = BTreeMap::new();
        for (name, value) in exchange.vars_in(Scope::Proc) {
            values.insert(format!("proc.{name}"), Value::from(value));
        }
        let mut overrides = Vec::new();
        for (name, value) in values {
            let initial = VarKey::known(&name).and_then(|key| configured.remove(&key)).flatten();
            overrides.push(match &value {
                _ if initial.as_ref() == Some(&value) => continue,
                // No expression yields such a string.
                Value::Str(bytes) if bytes.contains(&0) => {
                    Override::Unreplayable(format!("the variable {name}"))
                }
                _ => Override::Permanent(Change::Variable { name, value }),
            });
        }
        if configured.values().any(Option::is_some) {
            overrides.push(Override::Unreplayable("the removal of variables that 'global' sets".to_owned()));
        }
        overrides
    }

    /// Returns the changes to the process, the proxies and the servers.
    fn setting_overrides(&self, timers: &TimersByTarget) -> Vec<Override> {
        let mut overrides = self.limit_overrides();
        for frontend in &self.frontends {
            let entrance = frontend.gate.get();
            if entrance != FrontendState::Open {
                overrides.push(Override::Permanent(Change::Frontend {
                    frontend: frontend.name.clone(),
                    entrance,
                }));
            }
            let maxconn = frontend.connections.max();
            if maxconn != frontend.maxconn {
                let frontend = frontend.name.clone();
                overrides.push(Override::Permanent(Change::FrontendMaxconn { frontend, maxconn }));
            }
        }

        overrides.extend(servers::deletions(self).into_iter().map(Override::Permanent));
        overrides.extend(self.backend_membership().into_iter().map(Override::Permanent));
        overrides.extend(servers::additions(self).into_iter().map(Override::Permanent));
        for backend in self.backends.load().iter() {
            overrides.extend(servers::settings(backend, timers));
            overrides.extend(backend_settings(backend));
        }
        overrides
    }

    fn limit_overrides(&self) -> Vec<Override> {
        let mut overrides = Vec::new();
        if self.connections.max() != self.maxconn {
            overrides.push(Override::Permanent(Change::GlobalMaxconn { maxconn: self.connections.max() }));
        }
        for (sessions, rate) in [(false, &self.connection_rate), (true, &self.session_rate)] {
            if rate.max() != rate.configured() {
                overrides.push(Override::Permanent(Change::RateLimit { sessions, max: rate.max() }));
            }
        }

        let maxcomprate = self.config.global.get(setting::MAXCOMPRATE).unwrap_or(0);
        for (name, current, configured) in [
            ("ssl-sessions", u64::from(self.tls_rate.max()), u64::from(self.tls_rate.configured())),
            ("http-compression", self.compression_rate.load(Relaxed), maxcomprate),
        ] {
            if current != configured {
                overrides.push(broadcast(&["set", "rate-limit", name, "global", &current.to_string()]));
            }
        }
        overrides.extend(self.switched_hardening_checks());
        overrides
    }

    /// Returns a command for each check in which an `http-hardening` profile differs from the file.
    fn switched_hardening_checks(&self) -> Vec<Override> {
        let profiles = &self.config.hardening;
        let mut overrides = Vec::new();
        for name in profiles.names() {
            let configured = profiles.find(name).unwrap_or_default();
            let current = self.hardening.checks(profiles.id(name).unwrap_or_default());
            for (check, _) in HardeningCheck::with_sample_bits() {
                if current.has(check) != configured.has(check) {
                    let state = if current.has(check) { "on" } else { "off" };
                    overrides.push(broadcast(&["set", "http-hardening", name, check.name(), state]));
                }
            }
        }
        overrides
    }

    /// Returns the deletions and additions of backends.
    fn backend_membership(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for section in self.config.proxies.iter().filter(|proxy| proxy.kind.is_backend() && !proxy.disabled) {
            if self.backends.find(&section.name).is_none_or(|backend| backend.section.is_some()) {
                changes.push(Change::Publish { backend: section.name.clone(), published: false });
                changes.push(Change::DeleteBackend { backend: section.name.clone() });
            }
        }
        for section in self.backends.load().iter().filter_map(|backend| backend.section.as_ref()) {
            changes.push(self.backend_addition(section));
        }
        changes
    }

    /// Returns the change that has added the backend with this `section`.
    pub(super) fn backend_addition(&self, section: &Proxy) -> Change {
        // An added backend has the place of its `defaults` section.
        let defaults = self.config.defaults.iter().find(|defaults| defaults.place == section.place);
        Change::AddBackend {
            backend: section.name.clone(),
            defaults: defaults.map(|defaults| defaults.name.clone()).unwrap_or_default(),
            http: Some(section.mode == Mode::Http),
            guid: section.get(setting::PROXY_GUID).map(str::to_owned),
        }
    }
}

fn backend_settings(backend: &Backend) -> Vec<Override> {
    let name = backend.name.as_str();
    let mut overrides = Vec::new();
    let cookie = backend.pool.dynamic_cookie.load();
    if let Some(key) = &cookie.key
        && cookie.key != backend.dynamic_cookie.key
    {
        overrides.push(broadcast(&["set", "dynamic-cookie-key", "backend", name, key]));
    }
    if cookie.is_enabled != backend.dynamic_cookie.is_enabled {
        let verb = if cookie.is_enabled { "enable" } else { "disable" };
        overrides.push(broadcast(&[verb, "dynamic-cookie", "backend", name]));
    }

    let published = backend.is_published();
    if published != compile::starts_published(backend) {
        overrides.push(Override::Permanent(Change::Publish { backend: name.to_owned(), published }));
    }
    overrides
}

fn broadcast(words: &[&str]) -> Override {
    Override::Broadcast(words.iter().map(|word| (*word).to_owned()).collect())
}

/// Returns the changes that give the target of `timer` its temporary value, except for the entries that they add.
fn temporary_changes(timer: &Timer) -> impl Iterator<Item = Override> + use<> {
    let remaining = timer.remaining();
    let changes = transition(&timer.target, &timer.earlier, &timer.temporary);
    changes.into_iter().map(move |change| Override::Temporary(change, remaining))
}
