//! Check policies: which node runs a check and how its result is applied, standalone or in a
//! cluster.

use super::{CheckSpec, Probe};
use crate::base::check::Report;
use crate::model::server::Server;
use std::sync::Arc;

/// The server and check that a policy callback refers to.
#[derive(Clone, Copy, Debug)]
pub struct CheckContext<'a> {
    /// The checked server.
    pub server: &'a Arc<Server>,
    /// Runtime state of the check.
    pub probe: &'a Probe,
    /// Configuration of the check.
    pub watch: &'a CheckSpec,
}

/// Decides whether this node runs a server's health checks, and handles the results. Called on the control
/// thread, which runs background tasks and carries no client traffic.
pub trait ProbePolicy: Send + Sync {
    /// Returns whether check results are shared with other cluster nodes. Sharing has two further effects:
    /// - Results of passive checks (`observe`) are also passed to [`Self::found`].
    /// - Each server records the time of its last good response ([`Server::since_last_response`]) and of its last failed
    ///   connection ([`Server::since_last_failure`]).
    fn is_shared(&self) -> bool {
        false
    }

    /// Returns whether this node should run the check that is now due.
    fn wants(&self, _context: CheckContext<'_>) -> bool {
        true
    }

    /// Handles the result of a check run on this node.
    fn found(&self, context: CheckContext<'_>, report: &Report) {
        context.server.checked(context.probe, report);
    }

    /// Re-evaluates a server's state from the check results already available, without running a new check.
    /// [`Probe::signal`] triggers this, for example after a connection to the server has failed.
    fn look(&self, _context: CheckContext<'_>) {}

    /// Returns whether other nodes can reach a server that is down on this node.
    fn is_up_elsewhere(&self, _server: &Server) -> bool {
        false
    }

    /// Returns whether this node's own checks have yet to find a server up that may be up for other nodes.
    fn is_unverified(&self, _server: &Server) -> bool {
        false
    }

    /// Called when a server's checks stop because it is in maintenance, has checks disabled or was
    /// removed.
    fn rests(&self, _server: &Server, _agent: bool) {}
}

/// Policy of a standalone node: runs every check and applies every result.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unconditional;

impl ProbePolicy for Unconditional {}
