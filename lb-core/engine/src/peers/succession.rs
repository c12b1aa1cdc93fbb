//! Sends the stick tables of a stopping process to the one that has taken over its peer address.
//!
//! As in HAProxy, the old process connects to its own address in the `peers` section, where the new process (the
//! *successor*) now listens, and sends the full tables, which the protocol calls *teaching*. A replaced worker then
//! keeps sending the updates that its draining connections make.

use super::session::{Session, SessionEnd};
use super::{Resync, SectionState, handshake};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Time for which one transfer is attempted.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval between the transfers of a replaced worker's late updates.
const RELAY_INTERVAL: Duration = Duration::from_millis(200);

/// A section whose sessions with the other peers have ended.
pub(crate) struct Stopped(SectionState);

#[derive(Clone, Copy)]
enum Content {
    Tables,
    Updates,
}

impl Stopped {
    /// Takes over the updates that no remote peer has acknowledged.
    pub(super) fn new(running: &SectionState) -> Self {
        let state = SectionState::new(Arc::clone(&running.section));
        state.resync.set(Resync::Done);
        state.logs.swap(&running.logs);
        let acked = running.acked.borrow();
        for (table, log) in state.logs.borrow_mut().iter_mut().enumerate() {
            let remote = acked.iter().enumerate().filter(|(peer, _)| !state.is_local(*peer));
            let last = remote.filter_map(|(_, ids)| ids.get(table).copied()).max().unwrap_or(log.last);
            log.entries.retain(|id, _| *id > last);
        }
        Self(state)
    }

    /// Sends the tables. `traffic_threads` is set if a reload has replaced this worker, and counts its running traffic
    /// threads. Their updates are then forwarded until that count reaches zero.
    pub(crate) async fn push_to_successor(self, traffic_threads: Option<Arc<AtomicU32>>) {
        let has_successor = self.send(Content::Tables).await;
        if !has_successor {
            return;
        }
        let Some(threads) = traffic_threads else { return };

        let logs = &self.0.logs;
        loop {
            let is_last = threads.load(Ordering::Acquire) == 0;
            self.0.collect_changes();
            let has_updates = logs.borrow().iter().any(|log| !log.entries.is_empty());
            if has_updates {
                let is_confirmed = self.send(Content::Updates).await;
                if !is_confirmed {
                    return;
                }
            }
            if is_last {
                return;
            }

            for log in logs.borrow_mut().iter_mut() {
                log.entries.clear();
                log.update_ids.clear();
            }
            tokio::time::sleep(RELAY_INTERVAL).await;
        }
    }

    /// Returns whether the successor has confirmed `content`. A refused connection means that there is none.
    async fn send(&self, content: Content) -> bool {
        let state = &self.0;
        let section = &state.section;
        let Some(index) = section.peers.iter().position(|peer| peer.name == section.local) else {
            return false;
        };
        let Some(peer) = state.peer(index).filter(|peer| peer.address.is_some()) else { return false };

        let begun = Instant::now();
        while begun.elapsed() < TRANSFER_TIMEOUT {
            match tokio::time::timeout(CONNECT_TIMEOUT, handshake::connect(section, peer)).await {
                Ok(Ok((io, rest))) => {
                    // Reset the acknowledged IDs, so that those of an earlier transfer do not count for this one.
                    for ids in state.acked.borrow_mut().iter_mut() {
                        ids.fill(0);
                    }
                    let session = Session::new(state, index, state.begin_session(index), io);
                    let session = match content {
                        Content::Tables => session.for_resync(),
                        Content::Updates => session.for_late_updates(),
                    };
                    let end = session.run(&rest).await;
                    tracing::debug!(section = section.name, ?end, "session with the new process ended");
                    if end == SessionEnd::ResyncConfirmed {
                        return true;
                    }
                }
                Ok(Err(handshake::HandshakeError::Connection(_))) => return false,
                // This process may have connected to itself, because its own listener on the same address was still
                // closing.
                Ok(Err(_)) | Err(_) => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        false
    }
}
