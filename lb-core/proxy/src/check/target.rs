//! Runtime changes to the destination of a check.

use super::{CheckSpec, Method, agent_script};
use crate::proxy::Backend;
use crate::server::ServerAddress;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// New destination and `agent-send` string of a check. `None` keeps the current setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)] // The fields mirror the `set server` keywords.
pub struct CheckTarget {
    pub ip: Option<IpAddr>,
    pub port: Option<u16>,
    pub send: Option<String>,
}

impl CheckTarget {
    /// Overrides the settings that `newer` has.
    pub(crate) fn merge(&mut self, newer: &Self) {
        self.ip = newer.ip.or(self.ip);
        self.port = newer.port.or(self.port);
        self.send = newer.send.clone().or(self.send.take());
    }
}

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
