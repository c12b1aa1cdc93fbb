//! Receiving side of stick table replication.

use super::sender::discount_connections;
use super::{TableReplicator, TableUpdates, TableUpdatesWithAck, generation};
use crate::messages::blob::Blob;
use crate::runtime::now;
use lb_proxy::base::table::Tables;

impl TableReplicator {
    /// Applies a peer's updates, probe and answer. Returns true to request a full sync from it.
    pub(crate) async fn receive_with_ack(&self, with_ack: &TableUpdatesWithAck) -> bool {
        let needs_full_sync = self.receive(&with_ack.updates).await;
        let Some(inner) = &self.inner else { return false };
        let peer = with_ack.updates.from;
        let mut peers = inner.peers.lock();
        if peers.receive_probe(peer, with_ack.sequence) {
            inner.wakeup.notify_one();
        }

        // An answer does not count if it is for an earlier run of this node, or if this node has lost updates since.
        let (incarnation, probe) = with_ack.acknowledged;
        if incarnation == inner.incarnation && !needs_full_sync && peers.receive_answer(peer, probe) {
            inner.answers.send_replace(());
        }
        needs_full_sync
    }

    /// Applies stick table updates from a peer. Returns true if this node needs a full sync from that peer.
    pub(super) async fn receive(&self, updates: &TableUpdates) -> bool {
        let Some(inner) = &self.inner else { return false };
        let access = inner.access.acquire().await;
        // Once this node has tables and an ID, it requests a full sync.
        let Some(tables) = inner.tables() else { return false };
        let Some(me) = inner.peers.lock().me() else { return false };

        let peer = updates.from;
        let messages = updates.messages.as_slice();
        let Some(sent_at) = messages.last().and_then(|last| Tables::time_of_message(&last.0)) else {
            tracing::debug!("cluster: received stick table updates without a time");
            return true;
        };
        if !inner.peers.lock().start_request(peer, updates.run_id, sent_at, now()) {
            return true;
        }
        tables.raise_clock(sent_at);
        // A keepalive then needs no lock, and so no other thread.
        let messages = messages.strip_suffix(&[Blob(Tables::clock_message(sent_at))]).unwrap_or(messages);

        discount_connections(inner, &access, &tables).await;
        if !messages.is_empty() {
            let messages = messages.to_vec();
            let have_clocks_settled = inner.peers.lock().have_clocks_settled(now());
            let merge = if have_clocks_settled { Tables::merge_message } else { Tables::merge_early_message };
            let proxy_writes = inner.proxy_writes();
            let merge_all = move |tables: &Tables| {
                merge_valid(&messages, |message| match (Tables::attachment(message), &proxy_writes) {
                    (Some(payload), Some((writes, active_plan))) => {
                        writes.merge(active_plan, peer.0, payload)
                    }
                    _ => merge(tables, me.0, peer.0, message),
                });
            };
            access.run(&tables, merge_all).await;
        }

        let mut peers = inner.peers.lock();
        if peers.has_changed() {
            inner.wakeup.notify_one();
        }
        peers.finish_request(peer, updates.full_sync_flags, generation(&tables))
    }
}

/// Merges the messages of a peer, up to the first invalid one.
fn merge_valid(messages: &[Blob], merge: impl Fn(&[u8]) -> Option<()>) {
    for Blob(message) in messages {
        if merge(message).is_none() {
            tracing::debug!("cluster: received an invalid stick table update");
            break;
        }
    }
}
