//! Resolves the references between compiled proxies and servers.

use super::{Compiler, check};
use crate::model::plan::{Plan, TrackingPairs};
use crate::model::proxy::{Backend, Frontend, SwitchTarget};
use haproxy_cfg_parser::model::{self, Config};
use haproxy_cfg_parser::{Diagnostic, Severity};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

impl Compiler {
    /// Returns the UIDs of the servers named by `track`, `use-server` or a sample expression. These servers
    /// cannot be deleted at runtime.
    pub(super) fn pinned(&self, follows: &TrackingPairs) -> HashSet<usize> {
        let mut pinned: HashSet<usize> = follows.iter().map(|(_, leader)| leader.uid).collect();
        for backend in &self.backends {
            pinned.extend(
                backend.use_server.iter().filter_map(|rule| rule.target.as_ref().ok()).map(|one| one.uid),
            );
            let named = self.referred.iter().filter(|(name, _)| *name == backend.name);
            pinned.extend(named.filter_map(|(_, server)| backend.servers.find(server)).map(|one| one.uid));
        }
        pinned
    }

    /// Returns the names of backends that the configuration references.
    pub(super) fn referenced_backends(&self) -> HashSet<String> {
        let fixed = |frontend: &Arc<Frontend>| {
            let rules = frontend.switching.iter().filter_map(|switch| match &switch.target {
                SwitchTarget::Fixed(_, name) => Some(name.clone()),
                SwitchTarget::Computed(_) => None,
            });
            let default = frontend.default_backend.get().map(|backend| backend.name.clone());
            rules.chain(default).collect::<Vec<_>>()
        };
        let referred = self.referred.iter().map(|(backend, _)| backend.clone());
        self.frontends.iter().flat_map(fixed).chain(referred).collect()
    }

    /// Links frontends to their backends. Returns the `track` relations between servers.
    pub(super) fn link(&mut self, config: &Config) -> TrackingPairs {
        self.backends.iter().for_each(|backend| check::enable_session_shutdown(backend));
        let (follows, errors) = check::resolve_tracking(config, &self.backends);
        for (place, text) in errors {
            self.findings.push(Diagnostic {
                severity: Severity::Alert,
                message: format!("config : parsing [{place}] : {text}"),
                place: Some(place),
                span: None,
                help: None,
            });
        }
        let by_name: HashMap<&str, &Arc<Backend>> =
            self.backends.iter().map(|backend| (backend.name.as_str(), backend)).collect();
        for frontend in &self.frontends {
            let proxy =
                config.proxies.iter().find(|proxy| proxy.kind.is_frontend() && proxy.name == frontend.name);
            let named = proxy.and_then(|proxy| proxy.default_backend.as_ref()).map(|(name, _)| name.as_str());
            // Without `default_backend`, a `listen` section is its own backend.
            let default = named.unwrap_or(&frontend.name);
            if let Some(backend) = by_name.get(default).filter(|one| named.is_some() || one.id == frontend.id)
            {
                let _ = frontend.default_backend.set(Arc::clone(backend));
            }
            for switch in &frontend.switching {
                if let SwitchTarget::Fixed(target, name) = &switch.target
                    && let Some(backend) = by_name.get(name.as_str())
                {
                    let _ = target.set(Arc::clone(backend));
                }
            }
        }
        follows
    }
}

/// Completes the links between compiled objects. Registers all proxies for lookup by name, gives each
/// frontend the list of backends, and points each listener to its frontend.
pub(super) fn attach_frontends(plan: &Plan) {
    plan.directory.fill(&plan.frontends, &plan.backends);
    for frontend in &plan.frontends {
        let _ = frontend.backends.set(Arc::clone(&plan.backends));
        for listener in frontend.listeners.iter().filter_map(Weak::upgrade) {
            listener.frontend.store(Some(Arc::clone(frontend)));
        }
    }
}

/// Returns the servers referenced by `acl` lines, whether or not a rule uses the ACL.
pub(super) fn referred_by_acls(config: &Config) -> Vec<(String, String)> {
    let named = |proxy: &model::Proxy| {
        let calls = proxy.acls.iter().map(|acl| acl.test.expr.fetch.clone());
        let servers =
            calls.filter(|call| call.name.starts_with("srv_")).filter_map(|call| match call.args.first() {
                Some(model::Arg::Str(text)) => Some(text.clone()),
                _ => None,
            });
        let pair = |text: String| match text.split_once('/') {
            Some((backend, server)) => (backend.to_owned(), server.to_owned()),
            None => (proxy.name.clone(), text),
        };
        servers.map(pair).collect::<Vec<_>>()
    };
    config.proxies.iter().flat_map(named).collect()
}
