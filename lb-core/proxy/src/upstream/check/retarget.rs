//! Applies runtime changes of a check's destination.

use super::compile::agent as agent_script;
use crate::model::check::{CheckSpec, Method};
use crate::model::proxy::Backend;
use haproxy_cfg_parser::raw;
use lb_wire::change::CheckTarget;
use lb_wire::net::ServerAddress;
use std::net::SocketAddr;
use std::sync::Arc;

/// Applies the runtime targets of a backend's servers to its compiled checks.
pub(crate) fn apply_targets(backend: &Backend) {
    backend.watches.rcu(|checks| checks.iter().map(retarget).collect::<Vec<_>>());
}

/// Returns `check` with the address, port and `agent-send` text that were set at runtime.
fn retarget(check: &Arc<CheckSpec>) -> Arc<CheckSpec> {
    let target = check.probe().map(|probe| probe.target().clone()).unwrap_or_default();
    if target == CheckTarget::default() {
        return Arc::clone(check);
    }

    let mut check = CheckSpec::clone(check);
    if let Some(ip) = target.ip {
        check.address = Some(ServerAddress::Inet(SocketAddr::new(ip, 0)));
    }
    check.port = target.port.or(check.port);
    if let Some(text) = &target.send {
        check.method = Method::Script(Arc::new(agent_script(Some(&raw::bytes(text)))));
    }
    Arc::new(check)
}
