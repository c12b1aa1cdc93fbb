//! Applies runtime changes of a check's destination.

use super::compile::agent as agent_script;
use crate::model::check::{CheckSpec, CheckTarget, Method};
use crate::model::proxy::Backend;
use lb_wire::net::ServerAddress;
use std::net::SocketAddr;
use std::sync::Arc;

/// Applies the runtime targets of a backend's servers to its compiled checks.
pub(crate) fn apply_targets(backend: &Backend) {
    let apply = |watch: &Arc<CheckSpec>| {
        let target = watch.probe().map(|probe| probe.target().clone()).unwrap_or_default();
        if target == CheckTarget::default() {
            return Arc::clone(watch);
        }
        let mut watch = CheckSpec::clone(watch);
        if let Some(ip) = target.ip {
            watch.address = Some(ServerAddress::Inet(SocketAddr::new(ip, 0)));
        }
        watch.port = target.port.or(watch.port);
        if let Some(text) = &target.send {
            watch.method = Method::Script(Arc::new(agent_script(Some(text))));
        }
        Arc::new(watch)
    };
    backend.watches.rcu(|known| known.iter().map(apply).collect::<Vec<_>>());
}
