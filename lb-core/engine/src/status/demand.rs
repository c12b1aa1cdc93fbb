//! Infers from the configuration how much clients depend on a backend that has no traffic.

use haproxy_cfg_parser::model::{AclTest, Proxy, Test};
use lb_proxy::compile::Plan;
use std::collections::HashSet;

#[derive(Default)]
pub(super) struct Demand {
    essential: HashSet<String>,
    occasional: HashSet<String>,
}

impl Demand {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut demand = Self::default();
        for proxy in &plan.config.proxies {
            demand.occasional.extend(challenge_backends(proxy));
        }
        for frontend in plan.frontends.iter().filter(|frontend| frontend.switching.is_empty()) {
            demand.essential.extend(frontend.default_backend.get().map(|backend| backend.name.clone()));
        }
        demand
    }

    /// Returns whether a frontend has no other backend, so that its next client will need this one.
    pub(super) fn is_essential(&self, backend: &str) -> bool {
        self.essential.contains(backend)
    }

    /// Returns whether the backend is for an ACME client such as certbot, which listens only during a renewal.
    pub(super) fn is_occasional(&self, backend: &str) -> bool {
        self.occasional.contains(backend) && !self.is_essential(backend)
    }
}

/// Returns the backends that `proxy` selects only for ACME challenges.
fn challenge_backends(proxy: &Proxy) -> Vec<String> {
    let is_challenge =
        |test: &AclTest| test.patterns.iter().any(|pattern| pattern.contains("acme-challenge"));
    let names: HashSet<&String> =
        proxy.acls.iter().filter(|acl| is_challenge(&acl.test)).map(|acl| &acl.name).collect();
    let matches_challenge = |test: &Test| match test {
        Test::Named(name) => names.contains(name),
        Test::Anonymous(test) => is_challenge(test),
    };

    let mut backends = Vec::new();
    let mut others: Vec<&String> = proxy.default_backend.iter().map(|(name, _)| name).collect();
    for rule in &proxy.use_backend {
        if let Some(condition) = &rule.condition
            && !condition.unless
            && condition
                .any_of
                .iter()
                .all(|terms| terms.iter().any(|term| !term.negated && matches_challenge(&term.test)))
        {
            backends.push(rule.target.text.clone());
        } else {
            others.push(&rule.target.text);
        }
    }
    if !backends.is_empty() {
        let others: HashSet<&String> = others.into_iter().collect();
        backends.retain(|backend| !others.contains(backend));
    }
    backends
}
