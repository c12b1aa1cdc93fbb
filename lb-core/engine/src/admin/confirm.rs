//! Delays the response to a change until it is in force on the other nodes that serve clients.

use super::remote::{self, Query};
use crate::hold;
use futures_util::future::join_all;
use lb_proxy::change::Authority;
use lb_proxy::change::peers::Peers;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time for a node to confirm a change. It suffices to detect that the node is down, and so no longer serves.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The way in which a change travels to the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    RaftLog,
    /// The replication of stick tables and TLS files, which bypasses the log.
    Memory,
}

/// The names of the serving nodes that may lack a change.
#[derive(Debug, thiserror::Error)]
#[error("Done on this node, but not confirmed by {}. It is safe to repeat the command.", .0.join(", "))]
pub struct Unconfirmed(Vec<String>);

/// Waits until the serving nodes have this node's writes to shared stick tables.
///
/// # Errors
/// Fails if one of them does not confirm that in time.
pub async fn confirm_table_writes(authority: &dyn Authority) -> Result<(), Unconfirmed> {
    // A newly started node sends nothing before it is in contact with its peers.
    hold::wait_until_ended().await;
    confirm(authority, Route::Memory).await
}

pub(super) async fn confirm(authority: &dyn Authority, route: Route) -> Result<(), Unconfirmed> {
    let Some(peers) = authority.peers() else { return Ok(()) };
    let names = other_serving_nodes(&peers);
    let waits =
        names.iter().map(|name| timeout(CONFIRMATION_TIMEOUT, wait_for(authority, &peers, name, route)));
    let results = join_all(waits).await;

    let late = names.into_iter().zip(results).filter(|(_, result)| result.is_err());
    let late: Vec<String> = late.map(|(name, _)| name).collect();
    if late.is_empty() { Ok(()) } else { Err(Unconfirmed(late)) }
}

fn other_serving_nodes(peers: &Arc<dyn Peers>) -> Vec<String> {
    let others = peers.nodes().into_iter().filter(|node| node.is_serving && !node.is_local);
    others.map(|node| node.name).collect()
}

/// Waits until the node `name` has the changes, or no longer serves. It then catches up before it serves again.
async fn wait_for(authority: &dyn Authority, peers: &Arc<dyn Peers>, name: &str, route: Route) {
    let received = async {
        match route {
            Route::RaftLog => {
                while remote::query::<()>(peers, name, &Query::CatchUp).await.is_err() {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Route::Memory => authority.wait_until_received_by(name).await,
        }
    };
    let stopped_serving = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if other_serving_nodes(peers).iter().all(|other| other != name) {
                break;
            }
        }
    };
    tokio::select! {
        () = received => {}
        () = stopped_serving => {}
    }
}
