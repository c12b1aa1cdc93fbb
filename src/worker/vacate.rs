//! Prepares a cluster node to stop, because a reload is about to start a new worker with a new node.
//!
//! Nodes restart one at a time, so that the cluster keeps its quorum. This node waits for its turn, hands its VIPs
//! over to another node, and gives the connections to them time to finish. Those that remain pause until the new node
//! continues their drain.
//!
//! A worker without a node misses every later ban. Idle connections therefore get their grace period and close while
//! the node still runs, so that they start no request afterwards.

use super::inheritance::VipConnections;
use crate::channel::VIP_DRAIN_TIMEOUT;
use crate::sys::signals::{Signals, wait};
use lb_cluster::Cluster;
use lb_engine::engine::Engine;
use lb_wire::lease::{ListenLease, ListenLeases};
use lb_wire::thread::GRACE_PERIOD;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time for another node to take the VIPs, during which new connections may still arrive. A handover can first
/// wait 5 s for the previous one to complete.
const HANDOVER_TIME: Duration = Duration::from_secs(8);
/// Time for the node to report the end of its drain, without which the new holder's next handover would wait.
const REPORT_TIME: Duration = Duration::from_millis(200);

/// Waits until no other node is restarting, or for a stop signal.
pub(super) fn await_turn(cluster: &Cluster, hard: bool, signals: &mut Signals) -> Result<(), String> {
    cluster.observer().await_restart_turn(hard, || !signals.has_stop_signal())
}

/// Lets the connections to `bind-only` VIPs outlive the handover, because their packets keep arriving.
pub(super) fn keep_bind_only_connections(cluster: &Cluster, leases: &ListenLeases) {
    for vip in cluster.held_bind_only_vips() {
        leases.of(vip).keep_connections();
    }
}

/// Moves the VIPs to another node, if there is one. Unless `hard` is set, also waits for the connections to them to
/// finish. A stop signal ends all waiting.
pub(super) fn vacate(
    cluster: &Cluster,
    engine: &Engine,
    links: &mut VipConnections,
    hard: bool,
    signals: &mut Signals,
) {
    if !hard && cluster.is_only_holder() {
        cluster.restart_alone();
        return;
    }

    let plan = engine.plan();
    // This worker finishes the connections to `bind-only` VIPs beside the next, so only a relay is a reason to wait.
    let keeps_connections = !cluster.held_bind_only_vips().is_empty() && !cluster.can_drain();
    if !hard {
        keep_bind_only_connections(cluster, &plan.permits);
    }
    cluster.retire();
    let began = Instant::now();
    let limit = plan.hard_stop_after.unwrap_or(VIP_DRAIN_TIMEOUT).min(VIP_DRAIN_TIMEOUT);
    let has_clients = || {
        let is_moving = began.elapsed() < HANDOVER_TIME && plan.permits.all().any(ListenLease::is_granted);
        is_moving || !keeps_connections && (plan.permits.running() > 0 || cluster.is_sending())
    };

    let mut grace_end = Some(began + GRACE_PERIOD);
    while !signals.has_stop_signal() && began.elapsed() < limit {
        links.poll();
        if plan.permits.all().any(|lease| lease.is_granted() && !lease.is_draining()) {
            grace_end = Some(Instant::now() + GRACE_PERIOD);
        } else if grace_end.take_if(|end| *end <= Instant::now()).is_some() {
            engine.close_idle_vip_connections();
        }

        let is_still_routed_here = cluster.serves_after_handover();
        // New clients fail on a successor that is cut off from a backend, until the new worker takes the VIPs back.
        let is_needed = is_still_routed_here || (!hard && has_clients() && !cluster.has_poorer_successor());
        if !is_needed {
            break;
        }
        // An error only shortens this pause.
        let _ = wait(&[Some(signals.as_fd())], Some(Instant::now() + POLL_INTERVAL));
    }
    std::thread::sleep(REPORT_TIME);
}
