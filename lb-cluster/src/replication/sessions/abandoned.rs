//! Has the holder of the VIPs reset the connections that another node has closed unnoticed by their clients.
//!
//! A node that has lost the VIPs cannot send from them, so its FINs and resets reach nobody. The holder resets the
//! connections in its copy of that node's list, but the copy lacks those that the node accepted while it was stalled or
//! cut off. Each node therefore reports the connections that it has *abandoned*, as soon as it reaches a holder.
//! It also reports those of a peer that has lost them in a restart, and has then acquired the VIPs.
//!
//! A report may be late, repeated or wrong, because the probes of `takeover` reset only what no node serves.

use super::messages::{Entry, Message};
use super::{Shared, takeover};
use lb_consensus::raft::SessionDialer;
use lb_vip::kernel::Connection;
use lb_vip::kernel::sessions::wire::Probe;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Time for the traffic threads to close further connections, which then share a report.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of connections in a message, which the receiver decrypts on the thread that renews the VIP lease.
const CONNECTIONS_PER_REPORT: usize = 5000;
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of attempts to deliver a report to a known holder.
const MAX_ATTEMPTS: usize = 50;

/// Reports the abandoned connections to the holder, which may be this node again.
pub(super) async fn report(shared: Arc<Shared>, dialer: SessionDialer) {
    loop {
        shared.failover.wait_for_abandoned().await;
        sleep(BATCH_DELAY).await;

        let abandoned = shared.failover.take_abandoned().into_iter();
        let distinct: HashSet<_> =
            abandoned.map(|(client, local)| Connection::canonical(client, local)).collect();
        let connections = Vec::from_iter(distinct);
        for chunk in connections.chunks(CONNECTIONS_PER_REPORT) {
            for _ in 0..MAX_ATTEMPTS {
                shared.wait_for_role(|role| role.holder.is_some()).await;
                if accept(&shared, chunk) || send_to_holder(&shared, &dialer, chunk).await {
                    break;
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns whether another node holds the VIPs and has accepted the report.
async fn send_to_holder(shared: &Shared, dialer: &SessionDialer, connections: &[Connection]) -> bool {
    let holder = {
        let role = shared.role.borrow();
        role.peers.values().find(|peer| role.holder.as_ref() == Some(&peer.name)).cloned()
    };
    let Some(holder) = holder else { return false };

    let message = Message::Abandoned(connections.to_vec()).encode();
    dialer.link(holder).call(message, REPORT_TIMEOUT).await.unwrap_or(false)
}

/// Starts resetting `connections`. Returns false if this node does not serve the VIPs.
pub(super) fn accept(shared: &Arc<Shared>, connections: &[Connection]) -> bool {
    // The role follows the cluster thread with a delay, and after a stall only the lease is up to date.
    let is_named = shared.role.borrow().holder.as_ref() == Some(&shared.name);
    let is_serving = is_named && shared.is_holder() && shared.lease.is_granted();
    if is_serving {
        tokio::spawn(reset(Arc::clone(shared), connections.iter().copied().collect()));
    }
    is_serving
}

/// Resets `connections` after any grace, except those of the sessions that this node has resumed.
async fn reset(shared: Arc<Shared>, mut connections: HashSet<Connection>) {
    shared.wait_for_role(|role| !role.is_in_grace).await;

    let guard = shared.takeover_lock.lock().await;
    // Sessions sort first.
    for entry in shared.list().entries.values() {
        let Entry::Session(session) = entry else { break };
        for connection in session.record.connections() {
            connections.remove(&connection);
        }
    }
    drop(guard);

    let probes = connections.into_iter().map(|connection| Probe { connection, numbers: (0, 0) }).collect();
    takeover::provoke_resets(shared, probes).await;
}
