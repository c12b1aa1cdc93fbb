//! Resolves the references between compiled proxies and servers.

use super::{Compiler, check};
use crate::model::plan::{Plan, TrackingPairs};
use crate::model::proxy::{Backend, SwitchTarget};
use haproxy_cfg_parser::model::{self, Config};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

impl Compiler {
    /// Returns the UIDs of the servers named by `track`, `use-server` or a sample expression. These servers
    /// cannot be deleted at runtime.
    pub(super) fn pinned(&self, tracking: &TrackingPairs) -> HashSet<usize> {
        let mut pinned: HashSet<usize> = tracking.iter().map(|(_, tracked)| tracked.uid).collect();
        for backend in &self.backends {
            for rule in &backend.use_server {
                if let Ok(server) = &rule.target {
                    pinned.insert(server.uid);
                }
            }
        }

        if !self.referred.is_empty() {
            let backends = self.backends_by_name();
            for (backend_name, server_name) in &self.referred {
                if let Some(backend) = backends.get(backend_name.as_str())
                    && let Some(server) = backend.servers.find(server_name)
                {
                    pinned.insert(server.uid);
                }
            }
        }
        pinned
    }

    fn backends_by_name(&self) -> HashMap<&str, &Arc<Backend>> {
        self.backends.iter().map(|backend| (backend.name.as_str(), backend)).collect()
    }

    /// Returns the names of backends that the configuration references.
    pub(super) fn referenced_backends(&self) -> HashSet<String> {
        let mut names: HashSet<String> = self.referred.iter().map(|(backend, _)| backend.clone()).collect();
        for frontend in &self.frontends {
            for switch in &frontend.switching {
                if let SwitchTarget::Fixed(_, name) = &switch.target {
                    names.insert(name.clone());
                }
            }
            if let Some(backend) = frontend.default_backend.get() {
                names.insert(backend.name.clone());
            }
        }
        names
    }

    /// Links frontends to their backends. Returns the `track` relations between servers.
    pub(super) fn link(&mut self, config: &Config) -> TrackingPairs {
        for backend in &self.backends {
            check::enable_session_shutdown(backend);
        }
        let (tracking, errors) = check::resolve_tracking(config, &self.backends);
        for (place, text) in errors {
            self.diagnostics.push(super::line_error(&place, &text));
        }

        let by_name = self.backends_by_name();
        let sections = config.proxies.iter().filter(|proxy| proxy.kind.is_frontend());
        // In reverse, so that the first section with a name wins.
        let default_backends: HashMap<&str, _> =
            sections.rev().map(|proxy| (proxy.name.as_str(), proxy.default_backend.as_ref())).collect();
        for frontend in &self.frontends {
            let line = default_backends.get(frontend.name.as_str()).copied().flatten();
            let configured = line.map(|(name, _)| name.as_str());
            // Without `default_backend`, a `listen` section is its own backend.
            let default = configured.unwrap_or(&frontend.name);
            if let Some(backend) =
                by_name.get(default).filter(|backend| configured.is_some() || backend.id == frontend.id)
            {
                frontend.default_backend.get_or_init(|| Arc::clone(backend));
            }
            for switch in &frontend.switching {
                if let SwitchTarget::Fixed(target, name) = &switch.target
                    && let Some(backend) = by_name.get(name.as_str())
                {
                    target.get_or_init(|| Arc::clone(backend));
                }
            }
        }
        tracking
    }
}

/// Completes the links between compiled objects. Registers all proxies for lookup by name, gives each
/// frontend the list of backends, and points each listener to its frontend.
pub(super) fn attach_frontends(plan: &Plan) {
    plan.directory.fill(&plan.frontends, &plan.backends);
    for frontend in &plan.frontends {
        frontend.backends.get_or_init(|| Arc::clone(&plan.backends));
        for listener in frontend.listeners.iter().filter_map(Weak::upgrade) {
            listener.frontend.store(Some(Arc::clone(frontend)));
        }
    }
}

/// Returns the servers referenced by `acl` lines, whether or not a rule uses the ACL.
pub(super) fn referred_by_acls(config: &Config) -> Vec<(String, String)> {
    let mut servers = Vec::new();
    for proxy in &config.proxies {
        for acl in &proxy.acls {
            let fetch = &acl.test.expr.fetch;
            if fetch.name.starts_with("srv_")
                && let Some(model::Arg::Str(text)) = fetch.args.first()
            {
                let text = text.display();
                let (backend, server) = text.split_once('/').unwrap_or((&proxy.name, text));
                servers.push((backend.to_owned(), server.to_owned()));
            }
        }
    }
    servers
}
