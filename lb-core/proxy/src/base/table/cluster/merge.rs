//! Overwrites values, and merges another copy of an entry into this node's.
//!
//! For each value, the copy with the newer stamp wins. With equal stamps, each node's count takes the higher of the two
//! copies, because between two overwrites it only grows.

use super::Stamp;
use crate::base::table::blocks::Block;
use crate::base::table::column::StorageFormat;
use crate::base::table::wire::{ReceivedValue, Value};
use crate::base::table::{Cell, Data, Key, Table, Timestamp, rate};
use std::cmp::Ordering;
use std::sync::atomic::Ordering::Relaxed;

/// Where a copy of an entry comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The node with the ID `sender`. `me` is this node's ID, and `delay` the milliseconds since the copy was encoded.
    Peer { me: u64, sender: u64, delay: u32 },
    /// The table that this one replaces after a reload. Its open connections stay with it.
    Predecessor,
    /// The worker that this one has replaced, with what it has written since. The other nodes lack that too.
    ReplacedWorker,
}

/// A received copy of an entry.
pub(super) struct Record {
    pub(super) key: Key,
    pub(super) ttl_millis: u64,
    /// The stamp of the key's last clear.
    pub(super) cleared_at: Stamp,
    /// The sender's own counts, and the values that are not counters.
    pub(super) values: Vec<ReceivedValue>,
    /// The stamp of the last overwrite of each of `values`.
    pub(super) stamps: Vec<Stamp>,
    /// The counts of the other nodes by their IDs, each in the order of `values`.
    pub(super) others: Vec<(u64, Vec<ReceivedValue>)>,
}

impl Record {
    /// Returns whether the sender has neither seen the clear at `stamp` nor written to the entry since.
    fn predates(&self, stamp: Stamp) -> bool {
        self.cleared_at < stamp && self.stamps.iter().all(|written_at| *written_at <= stamp)
    }
}

/// A locked entry into which a record is merged.
struct Merge<'a> {
    table: &'a Table,
    words: &'a mut Box<[u32]>,
    source: Source,
    now: Timestamp,
    /// Whether the sender lacks an overwrite or a count that this node has.
    is_sender_behind: bool,
    /// Whether the other nodes may lack what this node has just received.
    has_news: bool,
}

impl Table {
    /// Overwrites a value. In a cluster table, also discards the other nodes' counts and stamps the write.
    pub(in crate::base::table) fn overwrite(&self, words: &mut [u32], now: u32, cell: Cell, value: u64) {
        if self.spec.cluster {
            let stamp = self.clock.after(self.layout.written_at(cell, words));
            self.layout.reset(cell, words, stamp);
        }
        cell.set(words, now, value);
    }

    /// Returns the expiry time of a copy that has `ttl_millis` left.
    pub(super) fn received_until(&self, source: Source, ttl_millis: u64) -> u64 {
        let now = Timestamp::now();
        let expires_at = self.received_expiry(now, ttl_millis);
        // A reload may have shortened `expire`.
        let is_inherited = matches!(source, Source::Predecessor | Source::ReplacedWorker);
        if is_inherited { expires_at.min(self.expires_at(now)) } else { expires_at }
    }

    pub(super) fn merge(&self, source: Source, record: &Record) {
        if let Some(tombstone) = self.find_tombstone(&record.key) {
            let cleared_at = self.layout.cleared_at(&tombstone.words());
            if record.predates(cleared_at) && self.find(&record.key).is_none() {
                self.queue_for_cluster(&tombstone);
                return;
            }
        }

        if let Source::Peer { sender, .. } = source
            && self.clear_stale_copy(sender, &record.key, record.ttl_millis)
        {
            return;
        }

        // A new entry gets only the sender's remaining lifetime, or every full sync would renew it. A full table that
        // cannot evict drops the record.
        let now = Timestamp::now();
        let expires_at = self.received_until(source, record.ttl_millis);
        let Some(entry) = self.find_or_add_until(&record.key, now, false, expires_at) else { return };
        entry.expires_at.fetch_max(expires_at, Relaxed);

        let mut words = entry.words();
        let has_news = source == Source::ReplacedWorker;
        let mut merge =
            Merge { table: self, words: &mut words, source, now, is_sender_behind: false, has_news };
        merge.record(record);
        let must_send = merge.has_news || merge.is_sender_behind;
        drop(words);
        if must_send && source != Source::Predecessor {
            self.queue_for_cluster(&entry);
        }
    }
}

impl Merge<'_> {
    fn record(&mut self, record: &Record) {
        let layout = &self.table.layout;
        let cleared_at = record.cleared_at;
        self.is_sender_behind |= cleared_at < layout.cleared_at(self.words);
        self.has_news |=
            layout.apply_clear(self.words, cleared_at) && layout.has_counts_after(self.words, cleared_at);

        for (position, (value, stamp)) in record.values.iter().zip(&record.stamps).enumerate() {
            let Some(cell) = layout.cell(value.column.data, value.index) else { continue };
            let is_outdated = self.adopt_stamp(cell, *stamp) == Ordering::Less;
            if value.column.data == Data::ConnCur {
                self.connections(cell, value);
            } else if is_outdated {
                self.is_sender_behind = true;
            } else if cell.is_summed() {
                let others = record.others.iter();
                let others = others.filter_map(|(node, values)| Some((*node, values.get(position)?)));
                self.counter(cell, value, others);
            } else {
                self.tag(cell, value);
            }
        }
    }

    /// Compares a received stamp with this node's. If it is newer, resets the value and adopts the stamp.
    fn adopt_stamp(&mut self, cell: Cell, received: Stamp) -> Ordering {
        let layout = &self.table.layout;
        let current = layout.written_at(cell, self.words);
        if received > current {
            layout.reset(cell, self.words, received);
            self.has_news |= layout.is_counted_after(cell, self.words, received);
        }
        received.cmp(&current)
    }

    /// Merges a value that is not a counter. If two writes have the same stamp, the greater value wins on all nodes.
    fn tag(&mut self, cell: Cell, received: &ReceivedValue) {
        let current = cell.read_unsummed(self.words, 0);
        let is_greater = match &received.value {
            Value::Number(number) => *number > current,
            Value::Name(name) => *name > self.table.names.get(current),
            Value::Rate(_) => false,
        };
        if is_greater {
            self.table.store_value(cell, self.words, self.now, &received.column, &received.value);
        }
    }

    /// Stores the sender's `conn_cur`. Another node's copy of it could outlast the connections.
    fn connections(&mut self, cell: Cell, received: &ReceivedValue) {
        if let Source::Peer { sender, .. } = self.source
            && let Value::Number(count) = received.value
            && let Some(block) = self.block_of(sender, count == 0)
        {
            cell.in_block(block).set(self.words, 0, count);
        }
    }

    /// Merges the counts of the sender, `first`, and of the `others` for one counter or rate.
    fn counter<'r>(
        &mut self,
        cell: Cell,
        first: &ReceivedValue,
        others: impl Iterator<Item = (u64, &'r ReceivedValue)>,
    ) {
        let now = self.now.millis();
        let own_count = cell.read_unsummed(self.words, now);

        let block = match self.source {
            Source::Peer { sender, .. } => self.block_of(sender, first.value.is_zero()),
            Source::Predecessor | Source::ReplacedWorker => Some(Block::OWN),
        };
        if let Some(block) = block {
            self.raise(cell, block, first, true);
        }

        let mut received_total = first.value.total();
        for (node, value) in others {
            received_total = received_total.saturating_add(value.value.total());
            if let Some(block) = self.block_of(node, value.value.is_zero()) {
                self.raise(cell, block, value, false);
            }
        }

        // Rates are not compared, because they change while the message travels.
        self.is_sender_behind |=
            cell.format() != StorageFormat::Rate && cell.read(self.words, now) > received_total;
        // This node has regained counts of its earlier run, which another node may lack too.
        self.has_news |= cell.read_unsummed(self.words, now) > own_count;
    }

    /// Raises one node's count to the received one. `is_original` is true if it comes from the node that counted it.
    fn raise(&mut self, cell: Cell, block: Block, received: &ReceivedValue, is_original: bool) {
        let cell = cell.in_block(block);
        let now = self.now.millis();
        match received.value {
            Value::Number(count) if count > cell.read_unsummed(self.words, now) => {
                cell.set(self.words, now, count);
            }
            // A rate over a different period cannot be converted.
            Value::Rate([age, count, previous]) if received.column.period == cell.period() => {
                // Without the delay, a late copy would pass for the next period, and its events would count twice.
                let delay = if let Source::Peer { delay, .. } = self.source { delay } else { 0 };
                let age = age.saturating_add(delay);
                // A period that this process began returns with nothing new, but possibly with a wrong age, because
                // the sender's clock may have stopped. Only the periods of an earlier process are worth merging.
                let is_echo = !is_original && block == Block::OWN;
                if is_echo && u64::from(age) + u64::from(cell.period() / 2) < self.table.clock.uptime_millis()
                {
                    return;
                }

                let received = [now.wrapping_sub(age), count, previous];
                let current = cell.rate(self.words);
                let (leading, other) = if is_original { (received, current) } else { (current, received) };
                cell.set_rate(self.words, rate::merge(leading, other, cell.period(), now));
            }
            _ => {}
        }
    }

    /// Returns the block with the counts of `node`. An entry gets one only when there is something to store.
    fn block_of(&mut self, node: u64, is_zero: bool) -> Option<Block> {
        if matches!(self.source, Source::Peer { me, .. } if me == node) {
            return Some(Block::OWN);
        }
        let blocks = self.table.layout.blocks;
        blocks.find(self.words, node).or_else(|| (!is_zero).then(|| blocks.add(self.words, node)))
    }
}
