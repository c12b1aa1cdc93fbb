//! Delays the response to a change until it is in force on the nodes that serve clients, and on the next holder.

use super::remote::{self, Query};
use crate::hold;
use futures_util::future::join_all;
use lb_proxy::change::peers::{Node, Peers, QueryError};
use lb_proxy::change::{Authority, COMMIT_TIMEOUT};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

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

impl Route {
    /// Returns whether a response waits for `node`. A standby obtains a committed change from the log before it serves,
    /// but a change in memory is lost with the only node that has it.
    fn needs(self, node: &Node) -> bool {
        !node.is_local
            && match self {
                Self::RaftLog => node.is_serving,
                Self::Memory => node.may_serve && !node.is_witness,
            }
    }
}

/// The consequence if a node is down while the others repeat a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Absence {
    /// The command has nothing to do on that node, or its effect reaches the node before it serves again.
    Harmless,
    /// A node that is only cut off would keep its old state.
    Reported,
}

/// The nodes that may lack a change, each with the reason if there is one.
#[derive(Debug, thiserror::Error)]
#[error("Done on this node, but not confirmed by {}. It is safe to repeat the command.", .0.join(", "))]
pub struct Unconfirmed(pub(super) Vec<String>);

/// Waits until the other nodes that are up have this node's writes to shared stick tables.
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
    let others = peers.nodes().into_iter().filter(|node| !node.is_local && !node.is_witness);
    let names: Vec<String> = others.map(|node| node.name).collect();
    let waits =
        names.iter().map(|name| timeout(CONFIRMATION_TIMEOUT, wait_for(authority, &peers, name, route)));
    let results = join_all(waits).await;

    let late = names.into_iter().zip(results).filter(|(_, result)| result.is_err());
    let late: Vec<String> = late.map(|(name, _)| name).collect();
    if late.is_empty() { Ok(()) } else { Err(Unconfirmed(late)) }
}

/// Runs a command on the other nodes that have proxies, and waits until each has responded or is down. The command is
/// not stored, so no node runs it much later.
pub(super) async fn repeat_on_other_nodes(
    peers: &Arc<dyn Peers>,
    query: &Query,
    absence: Absence,
) -> Result<(), Unconfirmed> {
    repeat_and_list_absent(peers, query, absence).await.1
}

/// Like [`repeat_on_other_nodes`]. Also returns the nodes that have not run the command, even if that is no error.
pub(super) async fn repeat_and_list_absent(
    peers: &Arc<dyn Peers>,
    query: &Query,
    absence: Absence,
) -> (Vec<String>, Result<(), Unconfirmed>) {
    let others = peers.nodes().into_iter().filter(|node| !node.is_local && !node.is_witness);
    let names: Vec<String> = others.map(|node| node.name).collect();
    let results = join_all(names.iter().map(|name| repeat_on(peers, name, query))).await;

    let mut absent = Vec::new();
    let mut failures = Vec::new();
    for (name, result) in names.into_iter().zip(results) {
        match result {
            Some(Ok(())) => continue,
            Some(Err(reason)) => {
                failures.push(format!("{name} ({})", reason.trim_end().trim_end_matches('.')))
            }
            None if absence == Absence::Reported => failures.push(format!("{name} (it is unreachable)")),
            None => {}
        }
        absent.push(name);
    }
    (absent, if failures.is_empty() { Ok(()) } else { Err(Unconfirmed(failures)) })
}

/// Returns `None` if the node is down.
async fn repeat_on(peers: &Arc<dyn Peers>, name: &str, query: &Query) -> Option<Result<(), String>> {
    // A node that responds may take longer, as for a large table.
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    while peers.nodes().iter().any(|node| node.name == name && (node.may_serve || node.may_be_paused)) {
        match remote::query::<Result<String, String>>(peers, name, query).await {
            Ok(result) => return Some(result.map(drop)),
            Err(QueryError::Failed(_)) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Err(error) => return Some(Err(error.to_string())),
        }
    }
    None
}

/// Waits until the node `name` has the changes, or `route` does not need it. It then catches up before it serves again.
async fn wait_for(authority: &dyn Authority, peers: &Arc<dyn Peers>, name: &str, route: Route) {
    let is_needed = || peers.nodes().iter().any(|node| node.name == name && route.needs(node));
    let excused = async {
        loop {
            // A node that has just been cut off finds all peers down, so it must first rule that out. A commit has
            // already done so.
            if !is_needed() && (route == Route::RaftLog || (is_connected(authority).await && !is_needed())) {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let received = async {
        match route {
            Route::RaftLog => {
                while remote::query::<()>(peers, name, &Query::CatchUp).await.is_err() {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Route::Memory => peers.wait_until_received_by(name).await,
        }
    };
    tokio::select! {
        biased;
        () = excused => {}
        () = received => {}
    }
}

/// Returns whether a quorum responds after this call has begun, or this node holds the VIPs without one.
async fn is_connected(authority: &dyn Authority) -> bool {
    authority.catch_up(Instant::now().into_std() + COMMIT_TIMEOUT).await.is_ok()
}
