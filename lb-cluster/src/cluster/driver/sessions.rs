//! The cluster thread's side of [`crate::replication::sessions`], which moves TCP sessions between nodes.
//!
//! The session thread resumes the sessions, but only this thread controls where their packets go, by commands to the
//! privileged *VIP agent*. This module therefore does two things:
//!
//! - It publishes this node's [`Role`], such as holding the VIPs or *draining* its connections after a handover.
//! - It executes [`Reroute`] requests, for example to stop relaying a session's packets to the previous holder.
//!
//! The kernel would reset a session that has no socket here yet, so resets are muted before such packets can arrive.

use super::ranking::is_candidate;
use super::{Driver, DriverConfig};
use crate::replication::sessions::{Handle, Reroute, RerouteRequest, Role, report_failure};
use crate::runtime::{now, run_blocking, since};
use lb_consensus::raft::{Node, Status};
use lb_vip::{VipStatus, kernel};
use lb_wire::process::Severity;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Time after the arrival of sessions in which no planned move starts, so that the other nodes can stop relaying them.
const MIN_SETTLING_TIME: Duration = Duration::from_millis(250);
/// Replaces `MIN_SETTLING_TIME` while a transfer is incomplete, and exceeds the sender's timeout for a batch. Another
/// move would lose the sessions whose sockets are not rebuilt yet, and those that the sender still lists as its own.
const MAX_SETTLING_TIME: Duration = Duration::from_secs(7);

#[derive(Default)]
pub(super) struct Sessions {
    handle: Option<Handle>,
    /// Number of times that this node has acquired the VIPs, or a previous holder's relay has timed out.
    takeovers: u64,
    /// Number of times that this node has reacquired the VIPs without a quorum after a pause.
    pub(super) reacquisitions_alone: u64,
    /// Number of drains that each node has completed, by name.
    drains: BTreeMap<String, u64>,
    /// The replies to the requests that the VIP agent has yet to execute.
    replies: Vec<oneshot::Sender<()>>,
    last_arrival: Option<Instant>,
    /// Whether [`Driver::reset_if_stopping`] has reset the connections.
    has_reset: bool,
}

impl Sessions {
    pub(super) fn start(node: &Node, config: &mut DriverConfig) -> Self {
        let mut sessions = Self::default();
        if let Some(prepared) = config.sessions.take() {
            let inherited_vips = if config.inherits_drain {
                Vec::from_iter(config.backend.relayed_vips())
            } else {
                Vec::new()
            };
            match prepared.start(node, config.name.clone(), config.events(), config.flags(), inherited_vips) {
                Ok(handle) => sessions.handle = Some(handle),
                Err(error) => report_failure(&config.events, &error),
            }
        }
        sessions
    }

    /// Waits for a request of the session thread. Cancel safe.
    pub(super) async fn next_request(&mut self) -> Option<RerouteRequest> {
        self.handle.as_mut()?.requests.recv().await
    }

    /// Records that `node` has ended a drain without cutting a connection.
    pub(super) fn record_drained(&mut self, node: &str) {
        *self.drains.entry(node.to_owned()).or_default() += 1;
    }

    /// Restarts the settling time, because sessions have arrived or their sender has removed them from its list.
    pub(super) fn record_arrival(&mut self) {
        self.last_arrival = Some(now());
    }

    pub(super) fn set_holder(&self, holds: bool) {
        if let Some(handle) = &self.handle {
            handle.failover.is_holder.store(holds, Relaxed);
        }
    }

    /// Returns whether the session thread waits for the VIP agent.
    pub(super) fn is_waiting(&self) -> bool {
        !self.replies.is_empty()
            || self.handle.as_ref().is_some_and(|handle| handle.role.borrow().takeovers != self.takeovers)
    }
}

impl Driver {
    /// Prepares for *orphans*, the connections of a failed node. Call it before any command that lets their packets in.
    pub(super) fn expect_orphans(&mut self) {
        self.sessions.takeovers += 1;
        if self.config.flags.sessions.has_replicated_sessions.load(Relaxed) {
            self.mute_resets_for_arrival();
        }
    }

    /// Resets the connections if this node is stopping, because no successor will reset them. The VIP packet filter
    /// must still be open, so that the resets reach the clients.
    pub(super) fn reset_if_stopping(&mut self) {
        let is_stopping = self.retiring_since.is_some() || self.stopping_since.is_some();
        let open = self.config.backend.open_connections();
        if is_stopping
            && open > 0
            && self.sessions.handle.is_some()
            && self.config.backend.can_drain()
            && !self.sessions.has_reset
        {
            self.sessions.has_reset = true;
            kernel::reset_connections(&self.config.backend.relayed_vips());
            let text = format!(
                "reset {open} connections to {}: this node is stopping without a successor.",
                self.config.vip_label
            );
            self.config.events.record(Severity::Warning, text);
        }
    }

    /// Has the holder reset the connections that the proxy has closed, but whose last bytes the kernel can no longer
    /// deliver. Call it after the listen lease has ended. The proxy itself records those that it closes from then on.
    pub(super) fn abandon_closed_sockets(&mut self) {
        let Some(handle) = &self.sessions.handle else { return };
        let failover = Arc::clone(&handle.failover);
        let vips = Vec::from_iter(self.config.backend.relayed_vips());
        self.tasks.spawn(run_blocking(move || {
            match kernel::unowned_connections(&vips, kernel::MAX_RELAYED_CONNECTIONS) {
                Ok(connections) => {
                    for connection in connections {
                        failover.abandon((connection.client, connection.address));
                    }
                }
                Err(error) => tracing::debug!("cluster: cannot list the closed connections: {error}"),
            }
        }));
    }

    fn mute_resets_for_arrival(&mut self) {
        self.sessions.record_arrival();
        self.config.backend.mute_resets();
    }

    /// Returns whether sessions have arrived so recently that the VIPs should not move again.
    pub(super) fn is_receiving_sessions(&self) -> bool {
        let is_recovering = self.config.flags.sessions.recovering.load(Relaxed) > 0;
        let limit = if is_recovering || self.has_unconfirmed_claims() {
            MAX_SETTLING_TIME
        } else {
            MIN_SETTLING_TIME
        };
        self.sessions.last_arrival.is_some_and(|at| since(at) < limit)
    }

    /// Executes a request of the session thread. An early return drops `reply`, which refuses the request.
    pub(super) fn reroute(&mut self, (change, connections, reply): RerouteRequest) {
        let keeps_vips =
            self.holds_vips() && self.handover.machine.is_idle() && self.pending_predecessor().is_none();
        match change {
            // The VIPs have returned during a transfer, and must stay until this node has rebuilt its own sessions.
            Reroute::Reclaim if keeps_vips => self.sessions.record_arrival(),
            Reroute::Reclaim => return,
            // This node is sending the sessions away, and stops delivering local packets to their sockets.
            Reroute::Disown => self.config.backend.disown(&connections),
            // A node that is returning from a pause has no relayed connections yet, so there are none to remove from
            // the relay.
            Reroute::Claim(from) if keeps_vips && self.is_returning(&from) => {
                if !connections.is_empty() {
                    self.mute_resets_for_arrival();
                }
            }
            Reroute::Claim(_) if !keeps_vips => return,
            // This node is receiving the sessions, and stops relaying their packets to the previous holder.
            Reroute::Claim(from) => {
                let Some(places) = self.listed_locations(&from) else { return };
                if !connections.is_empty() {
                    self.mute_resets_for_arrival();
                    self.config.backend.update_relayed(&places, &[], &connections);
                    self.record_claim(&from, connections);
                }
            }
            // The transfer is complete, so the other nodes must stop relaying these connections to this node.
            Reroute::Unlist => self.handover.unlist(connections),
            Reroute::Restarted(name) => self.record_restart(&name),
        }
        self.sessions.replies.push(reply);
    }

    /// Sends the role and the replies if the VIP agent has executed all commands.
    pub(super) fn update_sessions(&mut self, status: &Status, backend: &VipStatus) {
        let is_settled = backend.settled && !self.config.backend.has_relay_backlog();
        if !is_settled {
            return;
        }
        let Some(handle) = &self.sessions.handle else { return };

        let peers = status.seats.iter().filter(|seat| is_candidate(seat, status));
        let recovery_successor = self.recovery_successor();
        let role = Role {
            holder: self.holder_name(status),
            is_draining: self.handover.machine.is_draining() || recovery_successor.is_some(),
            is_returning: recovery_successor.is_some(),
            relayed: self.relays.keys().cloned().collect(),
            drains: self.sessions.drains.clone(),
            takeovers: self.sessions.takeovers,
            reacquisitions_alone: self.sessions.reacquisitions_alone,
            pause_grace: self.grace.length,
            is_in_grace: self.grace.is_running(),
            returns: self.grace.returns,
            earlier_holders: self.grace.earlier_holders.clone(),
            peers: peers.map(|seat| (seat.node, seat.member.clone())).collect(),
        };
        // Taking the write lock could make this thread wait for one of lower priority.
        if *handle.role.borrow() != role {
            handle.role.send_replace(role);
        }
        for reply in self.sessions.replies.drain(..) {
            // The session thread may have stopped waiting.
            let _ = reply.send(());
        }
    }

    /// Returns the name of the node that holds the VIPs, if that is known.
    fn holder_name(&self, status: &Status) -> Option<String> {
        if self.holds_vips() {
            return Some(self.config.name.clone());
        }
        if let Some(successor) = self.recovery_successor() {
            return Some(status.name(successor));
        }

        let holder = self.node.holder()?;
        if holder.node == status.node || !self.has_quorum(status) {
            return None;
        }
        Some(status.name(holder.node))
    }
}
