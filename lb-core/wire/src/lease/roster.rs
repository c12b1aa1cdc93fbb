//! The list (roster) of open TCP connections to the VIPs of a lease.
//!
//! The cluster copies the list to the nodes that may hold the VIPs next. If this node dies, the next holder resets
//! the listed connections, so that their clients need not wait for a timeout.
//!
//! Each traffic thread records its connections in the slots of its own shard. One cluster task, the reader, collects
//! the changes with `Roster::take_changes`; each such call is a *reading*. A connection is reported only by the second
//! reading that finds it, so most short connections are never sent to another node.

use crate::thread;
use parking_lot::Mutex;
use std::net::SocketAddr;
use tokio::sync::Notify;

/// The client's address and the local address of a connection.
pub type Ends = (SocketAddr, SocketAddr);

/// The shard and the slot of a connection. A later connection may reuse them.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed)] // Fits into the padding of a `LeaseTerm`, which every connection's task contains.
pub(super) struct Ticket {
    shard: u16,
    slot: u32,
}

#[derive(Debug, Default)]
struct Slot {
    /// The connection that occupies the slot, or `None` if the slot is free.
    ends: Option<Ends>,
    /// Whether `ends` has changed since the last reading.
    is_changed: bool,
    /// Whether the slot is in its shard's queue.
    is_queued: bool,
    /// Whether a connection in this slot has been reported as open, and not yet as closed.
    is_reported: bool,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard {
    slots: Vec<Slot>,
    /// The indexes of the free slots.
    free: Vec<u32>,
    /// The slots that the next reading must visit.
    queue: Vec<u32>,
}

impl Shard {
    /// Calls `report` with the index and the new content of each slot that the reader must update.
    fn read(&mut self, mut report: impl FnMut(u32, Option<Ends>)) {
        self.queue.retain(|&index| {
            let Some(slot) = self.slots.get_mut(index as usize) else { return false };
            // A connection is long-lived if it already occupied the slot at the previous reading.
            let long_lived = if slot.is_changed { None } else { slot.ends };
            if long_lived.is_some() || slot.is_reported {
                report(index, long_lived);
            }

            slot.is_changed = false;
            slot.is_reported = long_lived.is_some();
            // A new connection stays queued, so that the next reading reports it if it is still open.
            slot.is_queued = slot.ends.is_some() && !slot.is_reported;
            slot.is_queued
        });
    }
}

#[derive(Debug)]
pub struct Roster {
    shards: Box<[Mutex<Shard>]>,
    changed: Notify,
}

impl Roster {
    pub(super) fn new(threads: usize) -> Self {
        Self { shards: (0..threads).map(|_| Mutex::default()).collect(), changed: Notify::new() }
    }

    #[inline]
    pub(super) fn insert(&self, ends: Ends) -> Option<Ticket> {
        let index = thread::index();
        let mut shard = self.shards.get(index)?.lock();
        let slot = match shard.free.pop() {
            Some(slot) => slot,
            None => {
                shard.slots.push(Slot::default());
                u32::try_from(shard.slots.len() - 1).ok()?
            }
        };

        self.set(&mut shard, slot, Some(ends));
        Some(Ticket { shard: u16::try_from(index).ok()?, slot })
    }

    /// Frees the slot of `ticket`, and returns its connection.
    pub(super) fn remove(&self, ticket: Ticket) -> Option<Ends> {
        let mut shard = self.shards.get(usize::from(ticket.shard))?.lock();
        let ends = shard.slots.get(ticket.slot as usize)?.ends;
        self.set(&mut shard, ticket.slot, None);
        shard.free.push(ticket.slot);
        ends
    }

    #[inline]
    fn set(&self, shard: &mut Shard, index: u32, ends: Option<Ends>) {
        let Some(slot) = shard.slots.get_mut(index as usize) else { return };
        slot.ends = ends;
        slot.is_changed = true;
        if slot.is_queued {
            return;
        }

        slot.is_queued = true;
        shard.queue.push(index);
        if shard.queue.len() == 1 {
            self.changed.notify_one();
        }
    }

    /// Waits until another reading is needed. Cancel safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the changes since the previous call, keyed by a number that identifies the shard and the slot.
    ///
    /// `Some` is a new connection that was already open at the previous call. `None` means that the connection which
    /// was reported under that key has closed.
    pub fn take_changes(&self) -> Vec<(u64, Option<Ends>)> {
        let mut changes = Vec::new();
        for (shard_index, shard) in (0..).zip(&self.shards) {
            let mut shard = shard.lock();
            shard.read(|index, ends| changes.push((u64::from(index) << u16::BITS | shard_index, ends)));
            if !shard.queue.is_empty() {
                self.changed.notify_one();
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    fn ends(port: u16) -> Ends {
        (SocketAddr::from(([10, 0, 0, 1], port)), SocketAddr::from(([10, 0, 0, 9], 80)))
    }

    fn wakes_reader(roster: &Roster) -> bool {
        pin!(roster.changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn short_connections_share_a_slot_and_are_never_reported() {
        let roster = Roster::new(1);
        for port in 1..100 {
            let ticket = roster.insert(ends(port)).unwrap();
            assert_eq!(roster.take_changes(), []);
            roster.remove(ticket);
        }
        assert_eq!(roster.take_changes(), []);
        assert_eq!(roster.shards[0].lock().slots.len(), 1);
    }

    #[test]
    fn the_second_reading_reports_a_connection_and_the_first_its_end() {
        let roster = Roster::new(1);
        let read = || {
            assert!(wakes_reader(&roster));
            roster.take_changes()
        };
        let first = roster.insert(ends(1)).unwrap();
        assert_eq!(read(), []);
        assert_eq!(read(), [(0, Some(ends(1)))]);

        roster.remove(first);
        roster.insert(ends(2));
        assert_eq!(read(), [(0, None)]);
        assert_eq!(read(), [(0, Some(ends(2)))]);
        assert!(!wakes_reader(&roster));
    }
}
