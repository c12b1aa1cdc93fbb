//! Resolves session table entries to their frontend, backend and server.

use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::{Backend, Frontend};
use lb_proxy::model::server::Server;
use lb_wire::sessions::{Identity, Listed, SessionSummary};
use std::collections::HashMap;
use std::sync::Arc;

/// The frontend, backend and server that a session uses.
#[derive(Debug, Default)]
pub(super) struct SessionProxies {
    /// The frontend, or `None` for a runtime API session or a removed frontend.
    pub(super) frontend: Option<Arc<Frontend>>,
    /// The backend, if one has been selected.
    pub(super) backend: Option<Arc<Backend>>,
    /// The server, if one has been selected.
    pub(super) server: Option<Arc<Server>>,
}

/// The proxies and servers of a list of sessions.
pub(super) struct ProxyIndex {
    frontends: Objects<Frontend>,
    backends: Objects<Backend>,
    servers: Objects<Server>,
}

impl ProxyIndex {
    /// Resolves all `sessions` in one pass over `plans`, which holds the active configuration and the older ones that
    /// sessions may still be using after a reload.
    pub(super) fn new(sessions: &[Listed], plans: &[Arc<Plan>]) -> Self {
        let mut frontends = Objects::wanted(sessions, |row| row.frontend);
        let mut backends = Objects::wanted(sessions, |row| row.backend);
        let mut servers = Objects::wanted(sessions, |row| row.server);
        for plan in plans {
            frontends.search(&plan.frontends);
            backends.search(&plan.backends.load());
        }
        for backend in backends.0.values().flatten() {
            servers.search(&backend.servers.load());
        }
        Self { frontends, backends, servers }
    }

    /// Returns a session's frontend, backend and server.
    pub(super) fn find(&self, row: &SessionSummary) -> SessionProxies {
        SessionProxies {
            frontend: self.frontends.get(row.frontend),
            backend: self.backends.get(row.backend),
            server: self.servers.get(row.server),
        }
    }
}

/// The identities that sessions refer to, each with its object once that has been found.
struct Objects<T>(HashMap<Identity, Option<Arc<T>>>);

impl<T> Objects<T> {
    fn wanted(sessions: &[Listed], identity_of: fn(&SessionSummary) -> Identity) -> Self {
        let identities = sessions.iter().map(|session| identity_of(&session.row));
        Self(identities.filter(|identity| !identity.is_none()).map(|identity| (identity, None)).collect())
    }

    fn search(&mut self, candidates: &[Arc<T>]) {
        if self.0.is_empty() {
            return;
        }
        for candidate in candidates {
            if let Some(slot) = self.0.get_mut(&Identity::of(candidate)) {
                *slot = Some(Arc::clone(candidate));
            }
        }
    }

    fn get(&self, identity: Identity) -> Option<Arc<T>> {
        self.0.get(&identity)?.clone()
    }
}
