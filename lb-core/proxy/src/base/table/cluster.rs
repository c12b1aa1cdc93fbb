//! Stick tables shared by all cluster nodes.
//!
//! Each node counts locally and sends its changed entries to the other nodes, so no request waits for another node.
//!
//! - An entry stores the counts of each node separately, and reading it returns their sum.
//! - A message has the whole entry, with the counts of all nodes. Those counts therefore outlive the node that made
//!   them. Only `conn_cur` is accepted from no node but its own.
//! - Each overwrite has a [`Stamp`], and the newest wins. An overwrite of a counter discards the counts of all nodes,
//!   except one that has counted well after it.
//! - A clear is such an overwrite of the whole entry, and leaves a tombstone.
//!
//! Merging is idempotent and, apart from `conn_cur`, independent of the order of messages. Updates, full syncs and the
//! transfer to a new table or process all use it.
//!
//! The `column` module describes how an entry's storage (its *words*) holds each value (a *cell*) of each node.

mod absences;
mod merge;
mod record;
mod replaced;
mod stamp;
#[cfg(test)]
mod tests;
mod tombstones;

pub use absences::Absences;
pub(crate) use replaced::OpenConnections;
pub(super) use replaced::ReplacedWorker;
pub(super) use stamp::{Stamp, StampClock};
pub(super) use tombstones::Tombstones;

use super::{Data, Entry, Table, Tables};
use merge::Source;
use record::Message;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::watch;

/// Size in bytes at which a replication message is considered full.
const MESSAGE_SIZE: usize = 32 << 10;
/// Maximum number of other nodes in a cluster that shares stick tables.
pub const MAX_OTHER_NODES: usize = 15;
/// Maximum number of other nodes whose counts an entry stores. It leaves room for as many former members as members.
pub(super) const MAX_STORED_NODES: usize = 2 * MAX_OTHER_NODES + 1;

/// Sequence number for the next table created. It is process-wide, so that it keeps growing across reloads.
static NEXT_TABLE_NUMBER: AtomicU64 = AtomicU64::new(1);

/// Allocates the sequence number of a new table.
pub(super) fn next_table_number() -> u64 {
    NEXT_TABLE_NUMBER.fetch_add(1, Relaxed)
}

/// Progress of a full sync, which sends all entries to another node.
#[derive(Debug, Default)]
pub struct FullSync {
    /// The index of the current table among the cluster tables.
    table: usize,
    /// The index of that table's next partition.
    partition: usize,
    /// The unsent entries of the current partition.
    entries: Vec<Arc<Entry>>,
}

impl Tables {
    fn cluster_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.all().iter().filter(|table| table.spec.cluster)
    }

    /// Returns the creation sequence number of the newest cluster-wide stick table, or 0 if there is none.
    /// The number grows when a reload creates or recreates such a table. The new table still lacks the other
    /// nodes' counts.
    pub fn newest_shared(&self) -> u64 {
        self.cluster_tables().map(|table| table.number).max().unwrap_or(0)
    }

    /// Returns a receiver that is signalled when this process changes a cluster table.
    pub fn counted(&self) -> watch::Receiver<()> {
        self.cluster_notify.subscribe()
    }

    /// Returns whether [`Self::encode_batch`] may have anything to encode. Takes no lock.
    pub fn has_updates(&self) -> bool {
        self.cluster_tables().any(|table| table.has_changes())
    }

    /// Raises the clock that stamps overwrites to `micros` since the Unix epoch. Takes no lock.
    pub fn raise_clock(&self, micros: u64) {
        self.clock.raise_to(Stamp(micros));
    }

    /// Returns the time of the clock that stamps overwrites. Takes no lock.
    pub fn clock_time(&self) -> u64 {
        self.clock.now().0
    }

    /// Returns a message that carries only the sender's `time`.
    pub fn clock_message(time: u64) -> Vec<u8> {
        record::header(Stamp(time))
    }

    /// Returns the sender's time in a message, or `None` if the message is malformed.
    pub fn time_of_message(message: &[u8]) -> Option<u64> {
        Message::parse(message).map(|message| message.time.0)
    }

    /// Returns a message that carries other state than table entries, in order with them.
    pub fn attach(&self, payload: &[u8]) -> Vec<u8> {
        [&record::header(self.clock.now()), &record::NO_TABLE[..], payload].concat()
    }

    /// Returns the payload of a message from [`Self::attach`], or `None` for any other message.
    pub fn attachment(message: &[u8]) -> Option<&[u8]> {
        Message::parse(message)?.attachment()
    }

    /// Encodes the changes since the previous call, as messages for all other nodes.
    pub fn encode_batch(&self) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        for table in self.cluster_tables() {
            let mut changes = table.changes();
            // Messages take entries from the end, and the oldest change goes first.
            changes.reverse();
            table.group_by_part(&mut changes);
            while !changes.is_empty() {
                messages.push(table.encode_message(&mut changes));
            }
        }
        messages
    }

    /// Returns the next message of a full sync, or `None` once it is complete.
    pub fn encode_sync(&self, sync: &mut FullSync) -> Option<Vec<u8>> {
        loop {
            let table = self.cluster_tables().nth(sync.table)?;
            if !sync.entries.is_empty() {
                return Some(table.encode_message(&mut sync.entries));
            }
            match table.entries_and_tombstones(sync.partition) {
                Some(entries) => {
                    sync.entries = entries;
                    table.group_by_part(&mut sync.entries);
                    sync.partition += 1;
                }
                None => *sync = FullSync { table: sync.table + 1, ..FullSync::default() },
            }
        }
    }

    /// Merges a message that the node with the ID `sender` has sent to this node, whose ID is `me`.
    /// Returns `None` if the message is malformed. Unknown tables are ignored, because configurations may differ.
    pub fn merge_message(&self, me: u64, sender: u64, bytes: &[u8]) -> Option<()> {
        self.merge_with_delay(me, sender, bytes, |time| self.clock.delay_since(time))
    }

    /// Like [`Self::merge_message`], while the nodes' clocks may still differ. The message's time then does not show a
    /// delay.
    pub fn merge_early_message(&self, me: u64, sender: u64, bytes: &[u8]) -> Option<()> {
        self.merge_with_delay(me, sender, bytes, |_| 0)
    }

    fn merge_with_delay(
        &self,
        me: u64,
        sender: u64,
        bytes: &[u8],
        delay_since: impl FnOnce(Stamp) -> u32,
    ) -> Option<()> {
        let message = Message::parse(bytes)?;
        let delay = delay_since(message.time);
        self.merge_from(Source::Peer { me, sender, delay }, message)
    }

    /// Merges a message of [`Self::encode_batch`] from the worker that this one has replaced, and queues its entries for the other
    /// nodes. If both workers have counted for a key, the higher count stays. Returns `None` if it is malformed.
    pub(crate) fn merge_from_replaced_worker(&self, bytes: &[u8]) -> Option<()> {
        self.merge_from(Source::ReplacedWorker, Message::parse(bytes)?)
    }

    fn merge_from(&self, source: Source, mut message: Message<'_>) -> Option<()> {
        self.clock.raise_to(message.time);
        if message.is_empty() {
            return Some(());
        }

        let definition = message.take_definition()?;
        match self.cluster_tables().find(|table| table.spec.name == definition.name) {
            Some(table) => table.merge_records(source, &definition, message),
            None => Some(()),
        }
    }

    /// Records that this node and the node with the ID `peer` had each other's entries at `time`. Takes no lock.
    pub fn record_in_sync(&self, peer: u64, time: u64) {
        for table in self.cluster_tables() {
            table.tombstones.absences.record_in_sync(peer, time);
        }
    }

    /// Stops counting the open connections (`conn_cur`) of the node with this ID.
    pub fn discount_connections(&self, node: u64) {
        for table in self.cluster_tables() {
            let Some(cell) = table.layout.cell(Data::ConnCur, 0) else { continue };
            table.each(|entry| {
                let mut words = entry.words();
                if let Some(block) = table.layout.blocks.find(&words, node) {
                    cell.in_block(block).set(&mut words, 0, 0);
                }
            });
        }
    }
}

impl Table {
    /// Encodes the whole state of a cluster table, for the table that replaces it in this or another process.
    pub(crate) fn export_shared(&self) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        for mut entries in (0..).map_while(|partition| self.entries_and_tombstones(partition)) {
            // Oldest first, so that a smaller table keeps the newest.
            entries.sort_by_cached_key(|entry| std::cmp::Reverse(entry.expires_at.load(Relaxed)));
            self.group_by_part(&mut entries);
            while !entries.is_empty() {
                messages.push(self.encode_message(&mut entries));
            }
        }
        messages
    }

    /// Merges a message of [`Self::export_shared`]. Returns `None` if it is malformed or has another kind of key.
    pub(crate) fn import_shared(&self, bytes: &[u8]) -> Option<()> {
        let mut message = Message::parse(bytes)?;
        self.clock.raise_to(message.time);
        let definition = message.take_definition()?;
        if !self.has_key_of(&definition) {
            return None;
        }
        self.merge_records(Source::Predecessor, &definition, message)
    }
}
