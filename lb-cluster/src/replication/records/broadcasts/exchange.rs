//! Sends broadcast commands to the peers: at once for the client that waits, and later to those that were unreachable.
//!
//! A broadcast command, such as `purge cache`, runs on all nodes without Raft. Each node keeps the latest ones in a
//! log. In an *exchange*, two nodes send each other their version vectors (`origins`) and the commands that the other
//! lacks.

use super::peers::SYNC_VALIDITY;
use super::{Broadcasts, log};
use crate::messages::broadcasts::{CommandId, Update};
use crate::runtime::{now, since, sleep, sleep_coarse};
use crate::transport::Error;
use futures_util::future::join_all;
use lb_consensus::raft::{Line, Node};
use std::time::{Duration, Instant};

/// Interval between exchanges on a node with caches. It is well below [`SYNC_VALIDITY`], so that a standby's last
/// exchange is still valid when it takes over from a crashed node, and the standby can keep its caches.
const CACHE_SYNC_INTERVAL: Duration = Duration::from_millis(400);
/// Interval between exchanges on other nodes.
const IDLE_SYNC_INTERVAL: Duration = Duration::from_secs(3);
/// Minimum time between two exchanges with a peer, so that many commands share one.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// Delay before retrying an unreachable peer.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Timeout for a peer's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason for which a peer has not confirmed a command.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error("it lags behind")]
    Lagging,
    /// Running the command on the peer has failed with the given message.
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Transport(Error),
}

impl Broadcasts {
    /// Runs a command on the other nodes, after it has run on this one. Returns the name of each node that has not
    /// confirmed it by `deadline`, with the reason.
    pub(crate) async fn send(
        &self,
        node: &Node,
        words: &[String],
        deadline: Instant,
    ) -> Vec<(String, String)> {
        let id = self.append(words);
        let status = node.status();
        let seats = status.seats.iter().filter(|seat| seat.node != status.node && !seat.member.witness);
        let calls = seats.map(|seat| {
            let mut connection = node.line(seat.node, seat.member.clone());
            let name = seat.member.name.clone();
            async move {
                let result = match id {
                    Some(id) => self.deliver(&mut connection, &name, id, deadline).await,
                    // This node has no log before its proxy has started.
                    None => connection
                        .run_command(words.to_vec(), time_until(deadline))
                        .await
                        .map_err(DeliveryError::Failed),
                };
                let reason = result.err()?.to_string();
                Some((name, reason))
            }
        });
        let calls: Vec<_> = calls.collect();
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Sends the command `id` to the peer `name`, and waits until the peer has run it.
    async fn deliver(
        &self,
        connection: &mut Line,
        name: &str,
        id: CommandId,
        deadline: Instant,
    ) -> Result<(), DeliveryError> {
        loop {
            let reason = match self.exchange(connection, name, Some(id), time_until(deadline)).await {
                Ok(Some(update)) if log::contains(&update.delta.origins, id) => {
                    return match update.failure {
                        Some(message) => Err(DeliveryError::Failed(message)),
                        None => Ok(()),
                    };
                }
                // The peer lacks earlier commands. Its response shows which, so the next exchange includes them.
                Ok(Some(_)) if now() < deadline => continue,
                Ok(Some(_)) => DeliveryError::Lagging,
                // A starting node fetches the command before it counts as healthy.
                Ok(None) => return Ok(()),
                Err(error) => DeliveryError::Transport(error),
            };

            // Keep retrying while the peer's last contact is recent. Until that expires, the peer assumes that it has
            // all commands, and could take over the VIPs without this one.
            let last_received = self.0.state.lock().peers.get(name).last_received;
            if time_until(deadline) <= RETRY_DELAY || last_received.is_none_or(|at| since(at) > SYNC_VALIDITY)
            {
                return Err(reason);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Exchanges commands with the peer `name`. Returns its response, or `None` if it is starting.
    async fn exchange(
        &self,
        connection: &mut Line,
        name: &str,
        awaited: Option<CommandId>,
        limit: Duration,
    ) -> Result<Option<Update>, Error> {
        let sent = now();
        let response = connection.sync_broadcasts(self.update_for(name, awaited), limit).await?;
        if let Some(update) = &response {
            self.receive(name, update, Some(sent));
        }
        Ok(response)
    }

    /// Synchronises with the peer `name`, after each change and periodically, until the future is dropped.
    pub(in crate::replication::records) async fn sync_peer(self, mut connection: Line, name: String) {
        let mut changed = self.0.changed.subscribe();
        while self.0.engine.get().is_none() {
            // `self` owns the senders, so waiting cannot fail.
            let _ = changed.changed().await;
        }
        let mut sync_requested = self.0.sync_requested.subscribe();
        loop {
            // After a partition, a new connection is faster than the retransmission of an earlier request.
            tokio::select! {
                biased;
                _ = sync_requested.changed() => {}
                () = self.sync_and_wait(&mut connection, &name) => {}
            }
        }
    }

    /// Synchronises once, and waits until the next exchange is due.
    async fn sync_and_wait(&self, connection: &mut Line, name: &str) {
        match self.exchange(connection, name, None, REQUEST_TIMEOUT).await {
            Ok(Some(_)) => {}
            Ok(None) => {
                sleep(RETRY_DELAY).await;
                return;
            }
            Err(error) => {
                tracing::debug!("cluster: {error}");
                sleep(RETRY_DELAY).await;
                return;
            }
        }

        let mut changed = self.0.changed.subscribe();
        let diverged = async {
            while !self.differs_from(name) {
                // `self` owns the sender, so this cannot fail.
                let _ = changed.changed().await;
            }
            sleep(BATCH_DELAY).await;
        };
        let interval = if self.has_caches() { CACHE_SYNC_INTERVAL } else { IDLE_SYNC_INTERVAL };
        tokio::select! {
            biased;
            () = diverged => {}
            () = sleep_coarse(interval) => {}
        }
    }

    /// Returns whether this node and the peer `name` have different commands or keys.
    fn differs_from(&self, name: &str) -> bool {
        let mut guard = self.0.state.lock();
        let state = &mut *guard;
        let own = state.inherited.log.origins();
        let peer = state.peers.get(name);
        let has_same_commands = peer
            .origins
            .as_ref()
            .is_some_and(|origins| log::contains_all(origins, own) && log::contains_all(own, origins));
        !has_same_commands || peer.reset_key != state.inherited.reset_key
    }
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(now())
}
