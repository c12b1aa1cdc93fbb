//! Stick tables shared by all cluster nodes (`stick-table ... cluster`).
//!
//! Each node counts locally and sends its counts to the other nodes. An entry stores every node's count
//! separately, and reading it returns the sum. Concurrent updates are therefore never lost, and no request
//! waits for another node.
//!
//! Overwriting a counter discards all nodes' earlier counts. For values that are not counters, such as `gpt0`
//! and `server_id`, the last write wins.
//!
//! Cumulative counters such as `gpc0` must survive the loss of a node, because rules use them to ban clients.
//! A node that restarts gets them back from the other nodes. When a node is removed, one remaining node takes
//! them over. Rates and `conn_cur` are not preserved.
//!
//! The `column` module describes how an entry's storage (its *words*) holds each value (a *cell*) of each node. The
//! methods of a cell take the current time after the words. Only rates use it, so this file mostly passes 0.
//!
//! A message consists of a table definition and a series of entries. Each entry has the list of its overwritten values,
//! its remaining lifetime, and then its key and values as in HAProxy's peers protocol.

use super::column::Cell;
use super::wire::{DICTIONARY_SIZE, Definition, ReceivedValue, put_varint, take_bytes, take_varint};
use super::{Data, Entry, Key, Table, Tables, Timestamp, acks};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::watch;

/// Size in bytes at which a replication message is considered full.
const MESSAGE_SIZE: usize = 32 << 10;
/// First byte of a restore message, which gives a restarted node its stick-table counters back. No other
/// message starts with 0, so older versions of lb reject a restore message as malformed.
const RESTORE: u8 = 0;
/// Maximum number of other cluster nodes for which a stick table entry stores counter values.
pub const MAX_OTHER_NODES: usize = 15;

/// Sequence number for the next table created. It is process-wide, so that it keeps growing across reloads.
static NEXT_TABLE_NUMBER: AtomicU64 = AtomicU64::new(1);

/// Allocates the sequence number of a new table.
pub(super) fn next_table_number() -> u64 {
    NEXT_TABLE_NUMBER.fetch_add(1, Relaxed)
}

/// Progress of a full sync, which sends all of this node's counts to another node.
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

    /// Returns whether [`Self::encode_updates`] may have anything to encode. Takes no lock.
    #[doc(hidden)]
    pub fn has_updates(&self) -> bool {
        self.cluster_tables().any(|table| table.has_changes())
    }

    /// Returns whether any of those updates could noticeably change what a rule reads. Takes no lock.
    #[doc(hidden)]
    pub fn has_urgent_updates(&self) -> bool {
        self.cluster_tables().any(|table| table.has_urgent_changes())
    }

    /// Encodes the stick table changes since the previous call as messages for all other nodes. The
    /// messages of one call form a numbered batch, which those nodes acknowledge as a whole. No batch is
    /// created if nothing has changed.
    pub fn encode_updates(&self) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        let mut batch = None;
        for table in self.cluster_tables() {
            let mut changes = table.changes();
            while !changes.is_empty() {
                let batch = *batch.get_or_insert_with(|| self.heard.next());
                messages.push(table.encode_message(&mut changes, Some(batch)));
            }
        }
        messages
    }

    /// Returns the next message of a full sync, or `None` once it is complete.
    pub fn encode_full_sync(&self, sync: &mut FullSync) -> Option<Vec<u8>> {
        loop {
            let table = self.cluster_tables().nth(sync.table)?;
            if !sync.entries.is_empty() {
                return Some(table.encode_message(&mut sync.entries, None));
            }
            match table.partition_entries(sync.partition) {
                Some(entries) => {
                    sync.entries = entries;
                    sync.partition += 1;
                }
                None => *sync = FullSync { table: sync.table + 1, ..FullSync::default() },
            }
        }
    }

    /// Applies a stick-table message from another cluster node. Returns `None` if the message is malformed.
    ///
    /// `node` is the sender's index, from 1 to [`MAX_OTHER_NODES`]. `is_full_sync` is true if the message is part
    /// of a full sync.
    pub fn apply_message(&self, node: usize, is_full_sync: bool, mut message: &[u8]) -> Option<()> {
        let is_restore = message.first() == Some(&RESTORE);
        if is_restore {
            message = message.get(1..)?;
        }
        let rest = &mut message;
        let length = usize::try_from(take_varint(rest)?).ok()?;
        let definition = Definition::parse(take_bytes(rest, length)?)?;

        // Ignore unknown tables, because the nodes' configurations may differ.
        let Some(table) = self.cluster_tables().find(|table| table.spec.name == definition.name) else {
            return Some(());
        };

        let mut strings = [const { None }; DICTIONARY_SIZE];
        while !rest.is_empty() {
            let mut overwritten = Vec::new();
            for _ in 0..take_varint(rest)? {
                let data_type = take_varint(rest)?;
                let index = take_varint(rest)?;
                overwritten.push((data_type, index));
            }
            let ttl_millis = take_varint(rest)?;
            let (key, values) = definition.entry(rest, &mut strings)?;

            match table.local_key(&definition, key) {
                Some(key) if is_restore => table.restore(ttl_millis, &key, &values),
                Some(key) => table.apply_update(
                    node.clamp(1, MAX_OTHER_NODES),
                    is_full_sync,
                    &overwritten,
                    ttl_millis,
                    &key,
                    &values,
                ),
                None => {}
            }
        }
        Some(())
    }

    /// Handles the restart of another node. Discards the rates and `conn_cur` received from that node.
    /// Returns messages for it that restore its cumulative counters, such as `gpc0`.
    #[doc(hidden)]
    pub fn restart_node(&self, node: usize) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        for table in self.cluster_tables() {
            // A message without entries is just the table definition.
            let header = [vec![RESTORE], table.encode_message(&mut Vec::new(), None)].concat();
            let mut out = header.clone();
            table.each(|entry| {
                let has_totals = table.reset_and_encode_totals(entry, node, &mut out);
                if has_totals && out.len() >= MESSAGE_SIZE {
                    messages.push(std::mem::replace(&mut out, header.clone()));
                }
            });
            if out != header {
                messages.push(out);
            }
        }
        messages
    }

    /// Adds the cumulative counters (all except rates and `conn_cur`) of a removed node to this node's own.
    #[doc(hidden)]
    pub fn adopt_totals(&self, node: usize) {
        for table in self.cluster_tables() {
            table.each(|entry| {
                let mut words = entry.words();
                let mut is_changed = false;
                for (cell, _) in table.summed_cells().filter(|(_, is_cumulative)| *is_cumulative) {
                    let total = cell.for_node(node).read_unsummed(&words, 0);
                    cell.add(&mut words, 0, total);
                    cell.for_node(node).set(&mut words, 0, 0);
                    is_changed |= total != 0;
                }
                drop(words);
                if is_changed {
                    table.queue_for_cluster(entry);
                }
            });
        }
    }

    /// Discards the stick-table counts received from cluster node `node`. If `only_connections` is true, discards only
    /// its count of open connections (`conn_cur`).
    pub fn forget(&self, node: usize, only_connections: bool) {
        for table in self.cluster_tables() {
            let cell = table.layout.cell(Data::ConnCur, 0).map(|cell| cell.for_node(node));
            if only_connections {
                let Some(cell) = cell else { continue };
                table.each(|entry| cell.set(&mut entry.words(), 0, 0));
                continue;
            }
            let blocks = table.layout.blocks;
            table.each(|entry| {
                if let Some(words) = entry.words().get_mut(blocks.offset_of(node)..blocks.offset_of(node + 1))
                {
                    words.fill(0);
                }
            });
        }
    }
}

impl Table {
    /// Iterates over the counters that are summed across cluster nodes. The `bool` is true for a cumulative
    /// counter such as `gpc0`, and false for a rate or `conn_cur`.
    fn summed_cells(&self) -> impl Iterator<Item = (Cell, bool)> {
        let cells = self.layout.columns().flat_map(|column| {
            (0..column.count).filter_map(|index| Some((column.cell(index)?, is_cumulative(column.data))))
        });
        cells.filter(|(cell, _)| cell.is_summed())
    }

    /// Updates `entry` after cluster node `node` has restarted: zeroes that node's rates and `conn_cur`, but
    /// keeps its cumulative counters. Encodes the kept counters into `out` and returns true, unless they are
    /// all zero.
    fn reset_and_encode_totals(&self, entry: &Entry, node: usize, out: &mut Vec<u8>) -> bool {
        let mut words = entry.words();
        let mut has_totals = false;
        for (cell, is_cumulative) in self.summed_cells() {
            if is_cumulative {
                has_totals |= cell.for_node(node).read_unsummed(&words, 0) != 0;
            } else {
                cell.for_node(node).set(&mut words, 0, 0);
            }
        }

        if has_totals && let Some(block) = words.get(self.layout.blocks.offset_of(node)..) {
            // An encoded entry starts with the number of overwritten values, which is 0 here.
            put_varint(out, 0);
            put_varint(out, self.left(entry).unwrap_or(0));
            self.encode_locked_entry(entry, block, out);
        }
        has_totals
    }

    /// Returns the entry for a key that has `ttl_millis` left on another node. A new entry gets only that time, because
    /// otherwise every restart of a node would renew all entries.
    fn find_or_add_received(&self, key: &[u8], now: Timestamp, ttl_millis: u64) -> Option<Arc<Entry>> {
        let expires_at = self.received_expiry(now, ttl_millis);
        let entry = self.find_or_add_until(key, now, false, expires_at)?;
        if self.spec.expire.is_some() && ttl_millis > 0 {
            entry.expires_at.fetch_max(expires_at, Relaxed);
        }
        Some(entry)
    }

    /// Restores this node's cumulative counters for `key` after a restart, from the copy that another node
    /// kept. Every other node sends its copy, so each counter takes the highest value instead of the sum.
    fn restore(&self, ttl_millis: u64, key: &Key, values: &[ReceivedValue]) {
        let now = Timestamp::now();
        let Some(entry) = self.find_or_add_received(key, now, ttl_millis) else { return };

        let mut words = entry.words();
        for ReceivedValue { column, index, value } in
            values.iter().filter(|value| is_cumulative(value.column.data))
        {
            if let Some(cell) = self.layout.cell(column.data, *index).filter(|cell| cell.is_summed()) {
                let current = cell.read_unsummed(&words, 0);
                self.store_value(cell, &mut words, now, column, value);
                let highest = cell.read_unsummed(&words, 0).max(current);
                cell.set(&mut words, 0, highest);
            }
        }
        drop(words);
        self.queue_for_cluster(&entry);
    }

    /// Encodes one message, popping entries from the end of `entries` until it is full. `batch` is the sequence number
    /// that the receivers will acknowledge, or `None` if the message is not part of a batch of updates.
    fn encode_message(&self, entries: &mut Vec<Arc<Entry>>, batch: Option<u64>) -> Vec<u8> {
        let mut out = Vec::with_capacity(1024);
        let mut definition = Vec::new();
        self.encode_definition(0, &mut definition);
        put_varint(&mut out, definition.len() as u64);
        out.append(&mut definition);

        while out.len() < MESSAGE_SIZE
            && let Some(entry) = entries.pop()
        {
            if !entry.is_removed() {
                self.encode_update(&entry, batch, &mut out);
            }
        }
        out
    }

    fn encode_update(&self, entry: &Entry, batch: Option<u64>, out: &mut Vec<u8>) {
        let mut words = entry.words();
        if let Some(batch) = batch
            && let Some(unacked) = self.layout.unacked_words(&mut words)
        {
            acks::mark_sent(unacked, batch, &self.acks);
        }

        // A full sync reaches only one node, so it leaves the overwrites for the next batch, which reaches all.
        let overwritten = if batch.is_some() { self.layout.take_overwritten(&mut words) } else { Vec::new() };
        put_varint(out, overwritten.len() as u64);
        for (data_type, index) in overwritten {
            put_varint(out, data_type.into());
            put_varint(out, index.into());
        }
        put_varint(out, self.left(entry).unwrap_or(0));
        self.encode_locked_entry(entry, &words, out);
    }

    /// Stores another node's values for a key. `overwritten` lists the values that the node overwrote.
    fn apply_update(
        &self,
        node: usize,
        is_full_sync: bool,
        overwritten: &[(u64, u64)],
        ttl_millis: u64,
        key: &Key,
        values: &[ReceivedValue],
    ) {
        let now = Timestamp::now();
        // Drop the update if the table is full.
        let Some(entry) = self.find_or_add_received(key, now, ttl_millis) else { return };

        // An entry only gets room for a node's counts when that node first sends some.
        let mut words = entry.words();
        let needed = self.layout.blocks.offset_of(node + 1);
        if words.len() < needed {
            let mut longer = std::mem::take(&mut *words).into_vec();
            longer.resize(needed, 0);
            *words = longer.into();
        }

        for ReceivedValue { column, index, value } in values {
            let Some(cell) = self.layout.cell(column.data, *index) else { continue };
            let is_overwritten = overwritten.contains(&(u64::from(column.data.bit()), u64::from(*index)));
            if cell.is_summed() {
                if is_overwritten {
                    self.layout.reset(cell, &mut words);
                }
                self.store_value(cell.for_node(node), &mut words, now, column, value);
            } else if is_overwritten || (is_full_sync && cell.read_unsummed(&words, 0) == 0) {
                // The last write wins. A full sync is not a write, so it only fills in a value that is unset here.
                self.store_value(cell, &mut words, now, column, value);
            }
        }
    }
}

/// Returns whether a counter stays meaningful after the node that counted it has gone.
fn is_cumulative(data: Data) -> bool {
    data != Data::ConnCur && data.format() != super::column::StorageFormat::Rate
}

/// Overwrites a value. In a cluster table, also resets the other nodes' counts and marks the
/// overwrite for replication.
pub(super) fn overwrite(table: &Table, words: &mut [u32], now: u32, cell: Cell, value: u64) {
    if table.spec.cluster {
        table.layout.reset(cell, words);
        table.layout.mark_overwritten(words, cell);
    }
    cell.set(words, now, value);
}

#[cfg(test)]
mod tests;
