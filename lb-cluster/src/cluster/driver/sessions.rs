//! The cluster thread's side of [`crate::replication::sessions`], which moves TCP sessions between nodes.
//!
//! The session thread resumes the sessions, but only this thread controls where their packets go, by commands to the
//! privileged *VIP agent*. This module therefore does two things:
//!
//! - It publishes this node's [`Role`], such as holding the VIPs or *draining* its connections after a handover.
//! - It executes [`Reroute`] requests, for example to stop relaying a session's packets to the previous holder.
//!
//! The kernel would reset a session that has no socket here yet, so resets are muted before such packets can arrive.

use super::DriverConfig;
use super::context::{Context, Local};
use super::grace::Grace;
use super::handover::OutgoingHandover;
use super::ranking::is_candidate;
use super::relay::Relays;
use crate::control::Loss;
use crate::replication::sessions::{Handle, Reroute, RerouteRequest, Role, report_failure};
use crate::runtime::{now, run_blocking, since};
use crate::state::NodeId;
use lb_consensus::raft::{Node, Status};
use lb_vip::kernel;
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
    reacquisitions_alone: u64,
    /// Number of drains that each node has completed, by name.
    drains: BTreeMap<String, u64>,
    /// The replies to the requests that the VIP agent has yet to execute.
    replies: Vec<oneshot::Sender<()>>,
    last_arrival: Option<Instant>,
    /// Whether [`Self::reset_if_stopping`] has reset the connections.
    has_reset: bool,
}

/// The state of the moves of the VIPs, from which the session thread's role follows.
pub(super) struct Moves<'a> {
    pub(super) is_draining: bool,
    /// The holder that has spared this node's connections after a pause.
    pub(super) recovery_successor: Option<NodeId>,
    pub(super) relays: &'a Relays,
    pub(super) grace: &'a Grace,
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

    pub(super) fn record_reacquisition_alone(&mut self) {
        self.reacquisitions_alone += 1;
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

    /// Prepares for *orphans*, the connections of a failed node. Call it before any command that lets their packets in.
    pub(super) fn expect_orphans(&mut self, cx: &mut Context) {
        self.takeovers += 1;
        if cx.config.flags.sessions.has_replicated_sessions.load(Relaxed) {
            self.mute_resets_for_arrival(cx);
        }
    }

    /// Resets the connections if this node is stopping, because no successor will reset them. The VIP packet filter
    /// must still be open, so that the resets reach the clients.
    pub(super) fn reset_if_stopping(&mut self, cx: &Context, local: Local) {
        let is_stopping = local.lifecycle.is_ending();
        let open = cx.config.backend.open_connections();
        if is_stopping
            && open > 0
            && self.handle.is_some()
            && cx.config.backend.can_drain()
            && !self.has_reset
        {
            self.has_reset = true;
            kernel::reset_connections(&cx.config.backend.relayed_vips());
            let text = format!(
                "reset {open} connections to {}: this node is stopping without a successor.",
                cx.config.vip_label
            );
            cx.config.events.record(Severity::Warning, text);
        }
    }

    /// Has the holder reset the connections that the proxy has closed, but whose last bytes the kernel can no longer
    /// deliver. Call it after the listen lease has ended. The proxy itself records those that it closes from then on.
    fn abandon_closed_sockets(&mut self, cx: &mut Context) {
        let Some(handle) = &self.handle else { return };
        let failover = Arc::clone(&handle.failover);
        let vips = Vec::from_iter(cx.config.backend.relayed_vips());
        cx.tasks.spawn(run_blocking(move || {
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

    pub(super) fn reset_connections(&mut self, cx: &mut Context, reason: &str) {
        let left = cx.config.backend.open_connections();
        let mut loss = None;
        if left > 0 {
            let text = format!("closed {left} connections to {}: {reason}.", cx.config.vip_label);
            cx.config.events.record(Severity::Warning, text.clone());
            loss = Some(Loss { text, is_isolated: false });
        }
        cx.config.flags.last_move.conclude(|last| last.losses.extend(loss));
        cx.config.backend.close_guard();
        self.abandon_closed_sockets(cx);
    }

    fn mute_resets_for_arrival(&mut self, cx: &mut Context) {
        self.record_arrival();
        cx.config.backend.mute_resets();
    }

    /// Returns whether sessions have arrived so recently that the VIPs should not move again.
    pub(super) fn is_receiving(&self, cx: &Context, relays: &Relays) -> bool {
        let is_recovering = cx.config.flags.sessions.recovering.load(Relaxed) > 0;
        let limit = if is_recovering || relays.has_unconfirmed_claims() {
            MAX_SETTLING_TIME
        } else {
            MIN_SETTLING_TIME
        };
        self.last_arrival.is_some_and(|at| since(at) < limit)
    }

    /// Executes a request of the session thread. An early return drops `reply`, which refuses the request.
    pub(super) fn reroute(
        &mut self,
        cx: &mut Context,
        local: Local,
        handover: &mut OutgoingHandover,
        relays: &mut Relays,
        grace: &Grace,
        (change, connections, reply): RerouteRequest,
    ) {
        let keeps_vips = local.holds_vips() && handover.is_idle() && relays.pending_predecessor().is_none();
        match change {
            // The VIPs have returned during a transfer, and must stay until this node has rebuilt its own sessions.
            Reroute::Reclaim if keeps_vips => self.record_arrival(),
            Reroute::Reclaim => return,
            // This node is sending the sessions away, and stops delivering local packets to their sockets.
            Reroute::Disown => cx.config.backend.disown(&connections),
            // A node that is returning from a pause has no relayed connections yet, so there are none to remove from
            // the relay.
            Reroute::Claim(from) if keeps_vips && relays.is_returning(grace, &from) => {
                if !connections.is_empty() {
                    self.mute_resets_for_arrival(cx);
                }
            }
            Reroute::Claim(_) if !keeps_vips => return,
            // This node is receiving the sessions, and stops relaying their packets to the previous holder.
            Reroute::Claim(from) => {
                let Some(places) = relays.listed_locations(&from) else { return };
                if !connections.is_empty() {
                    self.mute_resets_for_arrival(cx);
                    cx.config.backend.update_relayed(&places, &[], &connections);
                    relays.record_claim(&from, connections);
                }
            }
            // The transfer is complete, so the other nodes must stop relaying these connections to this node.
            Reroute::Unlist => handover.unlist(connections),
            Reroute::Restarted(name) => relays.record_restart(&name),
        }
        self.replies.push(reply);
    }

    /// Sends the role and the replies. Call it only once the VIP agent has executed all commands.
    pub(super) fn update(&mut self, cx: &Context, local: Local, status: &Status, moves: Moves<'_>) {
        let Some(handle) = &self.handle else { return };

        let peers = status.seats.iter().filter(|seat| is_candidate(seat, status));
        let Moves { is_draining, recovery_successor, relays, grace } = moves;
        let role = Role {
            holder: holder_name(cx, local, recovery_successor, status),
            is_draining: is_draining || recovery_successor.is_some(),
            is_returning: recovery_successor.is_some(),
            relayed: relays.names().cloned().collect(),
            drains: self.drains.clone(),
            takeovers: self.takeovers,
            reacquisitions_alone: self.reacquisitions_alone,
            pause_grace: grace.length(),
            is_in_grace: grace.is_running(),
            returns: grace.returns(),
            earlier_holders: grace.earlier_holders().clone(),
            peers: peers.map(|seat| (seat.node, seat.member.clone())).collect(),
        };
        // Taking the write lock could make this thread wait for one of lower priority.
        if *handle.role.borrow() != role {
            handle.role.send_replace(role);
        }
        for reply in self.replies.drain(..) {
            // The session thread may have stopped waiting.
            let _ = reply.send(());
        }
    }
}

/// Returns the name of the node that holds the VIPs, if that is known.
fn holder_name(
    cx: &Context,
    local: Local,
    recovery_successor: Option<NodeId>,
    status: &Status,
) -> Option<String> {
    if local.holds_vips() {
        return Some(cx.config.name.clone());
    }
    if let Some(successor) = recovery_successor {
        return Some(status.name(successor));
    }

    let holder = cx.node.holder()?;
    if holder.node == status.node || !cx.has_quorum(status) {
        return None;
    }
    Some(status.name(holder.node))
}
