//! The changes to a running plan that its background tasks have yet to follow.

use super::Plan;
use crate::model::server::Server;
use std::sync::Arc;

/// The number of changed servers beyond which the tasks examine the whole plan instead.
const MAX_LISTED_SERVERS: usize = 1024;

/// What has changed in a plan since the last [`Plan::take_revision`].
#[derive(Debug)]
pub enum Revision {
    /// These servers were added or deleted, or their checks have new targets. None of them uses `resolvers`.
    Servers(Vec<Arc<Server>>),
    /// Any backend or server may have changed.
    All,
}

impl Default for Revision {
    fn default() -> Self {
        Self::Servers(Vec::new())
    }
}

impl Plan {
    /// Notifies the background tasks that `server` was added or deleted, or that its checks have new targets.
    pub(crate) fn revise_server(&self, server: &Arc<Server>) {
        // The DNS tasks can only reread all servers.
        let is_resolved = server.config.resolve.resolvers.is_some();
        self.revised.send_modify(|revision| match revision {
            Revision::Servers(servers) if servers.len() < MAX_LISTED_SERVERS && !is_resolved => {
                servers.push(Arc::clone(server));
            }
            _ => *revision = Revision::All,
        });
    }

    /// Notifies the background tasks that a backend was added or deleted.
    pub(crate) fn revise_backends(&self) {
        self.revised.send_replace(Revision::All);
    }

    /// Returns the changes since the last call, without notifying the receivers of `revised`.
    pub fn take_revision(&self) -> Revision {
        let mut taken = Revision::default();
        self.revised.send_if_modified(|revision| {
            std::mem::swap(revision, &mut taken);
            false
        });
        taken
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::testing::plan;

    #[test]
    fn servers_are_listed_up_to_a_limit() {
        let plan = plan("backend b\n server s 127.0.0.1:1\n", None).unwrap();
        let server = plan.backends.find("b").unwrap().servers.find("s").unwrap();

        plan.revise_server(&server);
        assert!(matches!(plan.take_revision(), Revision::Servers(servers) if servers.len() == 1));

        for _ in 0..MAX_LISTED_SERVERS + 2 {
            plan.revise_server(&server);
        }
        assert!(matches!(plan.take_revision(), Revision::All));
        assert!(matches!(plan.take_revision(), Revision::Servers(servers) if servers.is_empty()));
    }
}
