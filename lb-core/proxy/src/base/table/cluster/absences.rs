//! Keeps a node that was cut off from bringing back keys whose tombstones are gone.
//!
//! The number of tombstones is bounded. If one is dropped before a peer has received it, that peer may still have the
//! key. Any key that the peer had when it lost contact, and that this node no longer has, then counts as deleted.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Microseconds by which a peer's copy can appear newer than its original, because of its time in transit.
const TRANSIT_MARGIN: u64 = 300_000;
/// Maximum number of peers, including former members.
const MAX_PEERS: usize = 64;

/// What each peer may have missed, by node ID. All times are microseconds on the clock that stamps overwrites.
#[derive(Debug, Default)]
pub struct Absences(Mutex<BTreeMap<u64, Peer>>);

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    /// The last time at which both nodes had each other's data.
    in_sync_at: u64,
    /// The time up to which the peer's copies may be of deleted keys, or 0.
    stale_until: u64,
}

impl Absences {
    /// Records that this node and `peer` had each other's data at `time`. Never waits for a lock.
    pub fn record_in_sync(&self, peer: u64, time: u64) {
        // The next call makes up for a skipped one.
        let Some(mut peers) = self.0.try_lock() else { return };
        peers.entry(peer).or_default().in_sync_at = time;
        if peers.len() > MAX_PEERS {
            let oldest = peers.values().map(|peer| peer.in_sync_at).min();
            peers.retain(|_, peer| Some(peer.in_sync_at) != oldest);
        }
    }

    /// Records that the tombstone of a deletion at `time` was dropped.
    pub fn record_dropped_tombstone(&self, time: u64) {
        for peer in self.0.lock().values_mut().filter(|peer| peer.in_sync_at < time) {
            let stale_until = time.min(peer.in_sync_at.saturating_add(TRANSIT_MARGIN));
            peer.stale_until = peer.stale_until.max(stale_until);
        }
    }

    /// Returns the time at which a key counts as deleted, if this node lacks it and the copy of `peer` was last written
    /// at `written_at`. Returns `None` if the copy is to be accepted.
    pub fn assumed_deletion(&self, peer: u64, written_at: u64) -> Option<u64> {
        let stale_until = self.0.lock().get(&peer)?.stale_until;
        (written_at < stale_until).then_some(stale_until)
    }
}
