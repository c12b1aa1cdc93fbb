//! Snapshots of shared health for status commands and metrics.

use super::Health;
use super::probes::server_state;
use crate::health::target::Target;
use crate::messages::health::{Standing, View};
use crate::state::{Found, NodeId, Ruling, TargetId, Verdict};
use std::collections::BTreeMap;
use std::sync::Weak;

/// Shared health status of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerHealth {
    /// Cluster-wide ID of the server's check.
    pub(crate) target: TargetId,
    /// Name in the form `BACKEND/SERVER`.
    pub(crate) name: String,
    /// Health state of the server (such as up, down or disputed) that the cluster has committed through
    /// Raft.
    pub(crate) ruling: Ruling,
    /// Time at which the cluster agreed on the server's state, in milliseconds since the Unix epoch, or
    /// `None` if the server is up.
    pub(crate) at: Option<u64>,
    /// Node that checks the server, or `None` if each node does, as without a quorum or for a local server.
    pub(crate) prober: Option<NodeId>,
    /// Latest known check result of each node.
    pub(crate) views: Vec<(NodeId, View)>,
    /// State that this node uses for load balancing.
    pub(crate) state: Standing,
}

/// Status of the `shared-health` feature on this node, as shown by status commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthSnapshot {
    /// Whether `shared-health` is enabled.
    pub(crate) enabled: bool,
    /// Whether this node currently uses the server health states agreed by the cluster, which requires a
    /// quorum.
    pub(crate) shared: bool,
    /// Whether this node trusts its own health checks. A node distrusts them when most of its servers fail at
    /// once, because its own network is then the likely cause.
    pub(crate) fit: bool,
    /// Status of each server registered on this node.
    pub(crate) servers: Vec<ServerHealth>,
    /// Health states that the cluster has committed for servers that are not registered on this node.
    pub(crate) foreign: Vec<Verdict>,
}

/// Metrics about the server health states that the cluster's nodes share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthSummary {
    /// Whether this node currently uses the server health states agreed by the cluster.
    pub(crate) is_sharing: bool,
    /// Whether this node trusts its own health checks. A node distrusts them when most of its servers fail at
    /// once, because its own network is then the likely cause.
    pub(crate) fit: bool,
    /// Number of this node's servers in each cluster-wide health state.
    pub(crate) rulings: BTreeMap<Ruling, u64>,
}

impl Health {
    /// Returns a snapshot of every server's cluster-wide health state, for status commands.
    pub(crate) fn server_states(&self) -> HealthSnapshot {
        let now = self.now();
        let locked = self.lock();
        let core = &locked.core;
        let verdicts = core.verdicts();
        let describe = |(id, target): (TargetId, &Target)| ServerHealth {
            target: id,
            name: target.name.clone(),
            ruling: target.ruling(),
            at: verdicts.get(id).map(|verdict| verdict.at),
            prober: (core.has_quorum() && !core.is_unshared(id)).then(|| core.probe_group(id, now).prober),
            views: views(target, core.me(), verdicts.get(id)),
            // Prefer the state stored in the proxy's own server object, because the copy in `target.state`
            // may not reflect the cluster's latest decision yet.
            state: locked
                .servers
                .get(&id)
                .and_then(Weak::upgrade)
                .map_or(target.state, |server| server_state(&server)),
        };

        let servers: Vec<_> =
            core.targets().filter(|(id, _)| locked.servers.contains_key(id)).map(describe).collect();
        let is_foreign = |(id, _): &(TargetId, &Verdict)| core.target(*id).is_none();
        HealthSnapshot {
            enabled: self.is_enabled(),
            shared: core.has_quorum(),
            fit: core.trusts_own_checks(),
            foreign: verdicts.iter().filter(is_foreign).map(|(_, verdict)| verdict.clone()).collect(),
            servers,
        }
    }

    /// Returns a summary for metrics: the number of servers in each cluster-wide health state, whether
    /// those states are in use, and whether this node trusts its own checks.
    pub(crate) fn summary(&self) -> HealthSummary {
        let locked = self.lock();
        let core = &locked.core;
        let mut rulings = BTreeMap::new();
        let shared = core.targets().filter(|(id, _)| !core.is_unshared(*id));
        for (_, target) in shared {
            *rulings.entry(target.ruling()).or_default() += 1;
        }
        HealthSummary {
            is_sharing: self.is_enabled() && core.has_quorum(),
            fit: core.trusts_own_checks(),
            rulings,
        }
    }
}

/// Returns each node's latest check result for a server. For a node without a recent report, uses the
/// result recorded with the server's committed health state (`verdict`).
fn views(target: &Target, me: NodeId, verdict: Option<&Verdict>) -> Vec<(NodeId, View)> {
    let mut views: Vec<_> = target.views(me).map(|(node, view)| (node, view.clone())).collect();
    let votes = verdict.map(|verdict| verdict.views.as_slice()).unwrap_or_default();
    for (node, good) in votes {
        if views.iter().all(|(known, _)| known != node) {
            let standing = if *good { Standing::Up } else { Standing::Down };
            views.push((*node, View { good: *good, standing, found: Found::default() }));
        }
    }
    views.sort_by_key(|(node, _)| *node);
    views
}
