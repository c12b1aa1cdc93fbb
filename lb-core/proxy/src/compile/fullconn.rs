//! Computes the maximum number of connections that frontends can send to each backend. The default `fullconn`
//! is derived from that number (manual 4.2 "fullconn").

use super::Options;
use haproxy_cfg_parser::model::{Config, FormatPart, Proxy};
use std::collections::{HashMap, HashSet};

/// Returns, per backend name, the sum of `maxconn` over the frontends that reference it. Dynamic
/// `use_backend` names are not counted.
pub(super) fn incoming_maxconn<'c>(config: &'c Config, options: &Options<'_>) -> HashMap<&'c str, u64> {
    let mut totals: HashMap<&str, u64> = HashMap::new();
    for proxy in config.proxies.iter().filter(|proxy| proxy.kind.is_frontend() && !proxy.disabled) {
        let maxconn = proxy.maxconn.unwrap_or(options.maxconn);
        for backend in targets(proxy) {
            let sum = totals.entry(backend).or_default();
            *sum = sum.saturating_add(maxconn);
        }
    }
    totals
}

/// Returns the backends that a frontend references by a static name.
pub(super) fn targets(proxy: &Proxy) -> HashSet<&str> {
    let itself = proxy.kind.is_backend().then_some(proxy.name.as_str());
    let default = proxy.default_backend.as_ref().map(|(name, _)| name.as_str()).or(itself);
    let rule_targets = proxy.use_backend.iter().filter_map(|rule| match &rule.target.parts[..] {
        [FormatPart::Text(name)] => Some(name.display()),
        _ => None,
    });
    rule_targets.chain(default).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::testing::plan;

    /// Expected limits were recorded from HAProxy 2.6.12 with the same configuration.
    #[test]
    fn default_fullconn_matches_haproxy() {
        let text = "
            defaults
                mode http
                timeout client 1s
                timeout connect 1s
                timeout server 1s
            frontend f1
                maxconn 55
                bind 127.0.0.1:1
                use_backend b2 if { path /a }
                use_backend b2 if { path /b }
                use_backend b1 if { path /c }
                use_backend %[path] if { path /d }
                default_backend b1
            frontend f2
                maxconn 100
                bind 127.0.0.1:2
                default_backend b2
            listen l1
                bind 127.0.0.1:4
                maxconn 77
                server s 127.0.0.1:1
            listen l2
                bind 127.0.0.1:5
                maxconn 33
                use_backend b5 if { path /x }
                default_backend b4
            backend b1
            backend b2
            backend b4
            backend b5
            backend b6
            backend b7
                fullconn 9\n";
        let plan = plan(text, None).unwrap();
        let found: Vec<_> =
            plan.backends.load().iter().map(|one| format!("{} {}", one.name, one.fullconn)).collect();
        assert_eq!(found, ["l1 8", "l2 1", "b1 6", "b2 16", "b4 4", "b5 4", "b6 1", "b7 9"]);
    }
}
