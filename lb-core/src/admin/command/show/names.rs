//! Resolves session table entries to their frontend, backend and server.

use crate::compile::Plan;
use crate::proxy::{Backend, Frontend};
use crate::server::Server;
use crate::sessions::{Identity, SessionSummary};
use std::sync::Arc;

/// The frontend, backend and server that a session uses.
#[derive(Debug, Default)]
pub struct SessionProxies {
    /// The frontend, or `None` for a runtime API session or a removed frontend.
    pub frontend: Option<Arc<Frontend>>,
    /// The backend, if one has been selected.
    pub backend: Option<Arc<Backend>>,
    /// The server, if one has been selected.
    pub server: Option<Arc<Server>>,
}

impl SessionProxies {
    /// Finds a session's frontend, backend and server. `plans` holds the active configuration and the older
    /// ones that sessions may still be using after a reload.
    pub fn of(row: &SessionSummary, plans: &[Arc<Plan>]) -> Self {
        let frontends = plans.iter().flat_map(|plan| &plan.frontends);
        let rosters: Vec<_> = plans.iter().map(|plan| plan.backends.snapshot()).collect();
        let backend = find(rosters.iter().flat_map(|roster| roster.iter()), row.backend);
        let servers = backend.as_ref().map(|backend| Vec::clone(&backend.servers.load()));
        Self {
            frontend: find(frontends, row.frontend),
            server: find(servers.iter().flatten(), row.server),
            backend,
        }
    }
}

fn find<'a, T: 'a>(all: impl Iterator<Item = &'a Arc<T>>, wanted: Identity) -> Option<Arc<T>> {
    let mut all = all;
    all.find(|one| Identity::of(one) == wanted).cloned()
}
