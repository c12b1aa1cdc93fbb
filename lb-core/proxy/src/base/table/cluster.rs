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

    /// Restores this node's cumulative counters for `key` after a restart, from the copy that another node
    /// kept. Every other node sends its copy, so each counter takes the highest value instead of the sum.
    fn restore(&self, ttl_millis: u64, key: &Key, values: &[ReceivedValue]) {
        let now = Timestamp::now();
        let Some(entry) = self.find_or_add(key, now, false) else { return };
        if self.spec.expire.is_some() {
            entry.expires_at.fetch_max(now.0.saturating_add(ttl_millis.saturating_mul(1000)), Relaxed);
        }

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

        let overwritten: Vec<(u32, u32)> = self.layout.take_overwritten(&mut words);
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
        let Some(entry) = self.find_or_add(key, now, false) else { return };
        if self.spec.expire.is_some() {
            entry.expires_at.fetch_max(now.0.saturating_add(ttl_millis.saturating_mul(1000)), Relaxed);
        }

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
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::base::table::tests::{spec, tables};
    use crate::base::table::tracker::{Event, Tracker};
    use std::collections::VecDeque;

    /// Simulated cluster whose nodes exchange all updates reliably.
    struct Nodes(Vec<Tables>);

    impl Nodes {
        fn new(count: usize, names: &[&'static str]) -> Self {
            let shared = || {
                let mut spec = spec(1000, names);
                spec.cluster = true;
                tables(spec)
            };
            Self((0..count).map(|_| shared()).collect())
        }

        fn table(&self, node: usize) -> &Arc<Table> {
            &self.0[node].all()[0]
        }

        /// Returns the index that simulated node `on` uses for node `of`. Each node numbers the others from
        /// 1.
        fn index_of(of: usize, on: usize) -> usize {
            if of < on { of + 1 } else { of }
        }

        fn exchange_updates(&self) {
            for (from, tables) in self.0.iter().enumerate() {
                for message in tables.encode_updates() {
                    for (to, other) in self.0.iter().enumerate().filter(|(to, _)| *to != from) {
                        other.apply_message(Self::index_of(from, to), false, &message).unwrap();
                    }
                }
            }
        }

        fn read(&self, key: &[u8], data: Data) -> Vec<u64> {
            let read = |table: &Arc<Table>| table.read(&table.find(key).unwrap(), data, 0).unwrap();
            (0..self.0.len()).map(|node| read(self.table(node))).collect()
        }
    }

    #[test]
    fn entry_value_is_the_sum_over_all_nodes() {
        let nodes = Nodes::new(3, &["http_req_cnt", "http_req_rate", "conn_cur", "gpc0", "gpt0"]);
        let track = |node: usize, events| Tracker::new(nodes.table(node), b"a", events).unwrap();
        let open = [track(0, &[(Event::Request, 3)]), track(1, &[(Event::Request, 4)])];
        nodes.exchange_updates();
        open[0].count(&[(Event::Request, 1)]);
        nodes.exchange_updates();
        for data in [Data::HttpReqCnt, Data::HttpReqRate] {
            assert_eq!(nodes.read(b"a", data), [8, 8, 8], "{data:?}");
        }
        assert_eq!(nodes.read(b"a", Data::ConnCur), [2, 2, 2]);
        drop(open);
        nodes.exchange_updates();
        assert_eq!(nodes.read(b"a", Data::ConnCur), [0, 0, 0]);
        // Overwriting a counter discards all nodes' earlier counts.
        let entry = |node: usize| nodes.table(node).find(b"a").unwrap();
        for node in 0..3 {
            nodes.table(node).add(&entry(node), Data::Gpc0, 0, 5);
            nodes.table(node).touch(&entry(node));
        }
        nodes.exchange_updates();
        nodes.table(2).set(&entry(2), Data::Gpc0, 0, 1);
        nodes.table(2).set(&entry(2), Data::Gpt0, 0, 9);
        nodes.table(2).touch(&entry(2));
        nodes.exchange_updates();
        nodes.table(0).add(&entry(0), Data::Gpc0, 0, 1);
        nodes.table(0).touch(&entry(0));
        nodes.exchange_updates();
        assert_eq!((nodes.read(b"a", Data::Gpc0), nodes.read(b"a", Data::Gpt0)), (vec![2; 3], vec![9; 3]));
        assert!(nodes.table(1).clear(&entry(1)), "a command clears the entry on all nodes");
        nodes.exchange_updates();
        assert_eq!(
            (nodes.read(b"a", Data::Gpc0), nodes.read(b"a", Data::HttpReqCnt)),
            (vec![0; 3], vec![0; 3])
        );
    }

    #[test]
    fn only_small_additions_to_large_counters_can_wait() {
        let nodes = Nodes::new(1, &["http_req_cnt", "gpc0"]);
        let tables = &nodes.0[0];
        let was_urgent = || {
            let is_urgent = tables.has_urgent_updates();
            assert_eq!(tables.encode_updates().len(), 1);
            tables.heard.settle(tables.heard.last_sequence());
            is_urgent
        };

        let tracker = Tracker::new(nodes.table(0), b"a", &[(Event::Request, 1)]).unwrap();
        assert!(was_urgent());
        for (requests, is_urgent) in [(0, false), (254, true), (1, true), (1000, true), (4, false), (5, true)]
        {
            for _ in 0..requests {
                tracker.count(&[(Event::Request, 1)]);
            }
            tracker.count(&[(Event::BytesIn, 100)]);
            assert_eq!(was_urgent(), is_urgent, "{requests} requests");
        }

        tracker.count(&[(Event::Request, 1)]);
        let wakeup = tables.counted();
        nodes.table(0).add(&tracker.entry, Data::Gpc0, 0, 1);
        assert!(wakeup.has_changed().unwrap() && was_urgent(), "a ban of an entry that is already queued");
    }

    /// Stick-table updates in transit between two simulated nodes. `batch` is the number of the sender's
    /// latest batch of updates. `ack` is an acknowledgement: the number of the last batch received from the
    /// recipient.
    struct InFlight {
        updates: Vec<Vec<u8>>,
        batch: u64,
        ack: u64,
    }

    /// Three simulated nodes that enforce a shared limit over delayed links.
    struct DelayedCluster {
        nodes: Nodes,
        links: [[VecDeque<InFlight>; 3]; 3],
        /// `received[a][b]` is the number of the last batch of updates that node `a` received from node `b`.
        received: [[u64; 3]; 3],
        /// `acked[a][b]` is the number of node `a`'s last batch of updates that node `b` has acknowledged.
        acked: [[u64; 3]; 3],
        limit: u64,
    }

    impl DelayedCluster {
        fn new(limit: u64) -> Self {
            let nodes = Nodes::new(3, &["gpc0"]);
            for tables in &nodes.0 {
                tables.heard.expect(2);
            }
            Self { nodes, links: Default::default(), received: [[0; 3]; 3], acked: [[0; 3]; 3], limit }
        }

        /// Counts a client request on a node and returns whether it is within the limit.
        fn admit(&self, node: usize) -> bool {
            let table = self.nodes.table(node);
            let entry = table.enter(b"a").unwrap();
            table.add(&entry, Data::Gpc0, 0, 1).unwrap() <= self.limit
        }

        /// Sends a node's pending updates to the other nodes.
        fn write(&mut self, node: usize) {
            let received = self.received[node];
            let tables = &self.nodes.0[node];
            let updates = tables.encode_updates();
            let batch = tables.heard.last_sequence();
            for to in (0..3).filter(|to| *to != node) {
                self.links[node][to].push_back(InFlight {
                    updates: updates.clone(),
                    batch,
                    ack: received[to],
                });
            }
            let ack = (0..3).filter(|by| *by != node).map(|by| self.acked[node][by]).min();
            tables.heard.settle(ack.unwrap());
        }

        /// Delivers the oldest in-flight message from one node to another.
        fn read(&mut self, from: usize, to: usize) {
            let Some(packet) = self.links[from][to].pop_front() else { return };
            for message in &packet.updates {
                self.nodes.0[to].apply_message(Nodes::index_of(from, to), false, message).unwrap();
            }
            self.received[to][from] = packet.batch;
            self.acked[to][from] = packet.ack;
        }

        /// Delivers all updates and their acknowledgements.
        fn settle(&mut self) {
            for _ in 0..3 {
                for node in 0..3 {
                    self.write(node);
                }
                for (from, to) in (0..9).map(|pair| (pair / 3, pair % 3)) {
                    self.read(from, to);
                }
            }
        }
    }

    #[test]
    fn client_of_any_one_node_gets_the_whole_limit() {
        for node in 0..3 {
            for limit in 3..8 {
                let mut cluster = DelayedCluster::new(limit);
                cluster.nodes.0[0].heard.set_holder(true);
                for request in 1..10 {
                    assert_eq!(
                        cluster.admit(node),
                        request <= limit,
                        "request {request} of {limit} at {node}"
                    );
                    cluster.settle();
                }
            }
        }
    }

    #[test]
    fn two_nodes_never_both_admit_the_last_request() {
        for seed in 0..1000 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut cluster = DelayedCluster::new(rng.u64(1..7));
            cluster.nodes.0[rng.usize(..3)].heard.set_holder(true);
            let mut passed = 0;
            for _ in 0..60 {
                match rng.usize(..10) {
                    0 => cluster.settle(),
                    1..4 => cluster.write(rng.usize(..3)),
                    4..8 => cluster.read(rng.usize(..3), rng.usize(..3)),
                    _ => passed += u64::from(cluster.admit(rng.usize(..2))),
                }
            }
            assert!(passed <= cluster.limit, "{seed}: {passed} of {}", cluster.limit);
        }
    }

    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn limit_is_never_exceeded_despite_delays() {
        let mut best_percent = 0;
        for seed in 0..300 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut cluster = DelayedCluster::new(rng.u64(3..200));
            let busy = rng.usize(1..12);
            let mut passed = 0;
            for _ in 0..3000 {
                let one = rng.usize(..3);
                let other = rng.usize(..3);
                match rng.usize(..busy + 8) {
                    0..3 => cluster.write(one),
                    3..8 => cluster.read(one, other),
                    _ => passed += u64::from(cluster.admit(one)),
                }
            }
            assert!(passed <= cluster.limit, "{seed}: {passed} of {}", cluster.limit);
            best_percent = best_percent.max(passed * 100 / cluster.limit);
        }
        assert!(best_percent >= 90, "{best_percent} %");
    }

    #[test]
    fn limit_is_nearly_reached_when_updates_are_prompt() {
        let mut cluster = DelayedCluster::new(50);
        let mut passed = 0;
        for round in 0..60 {
            passed += usize::from(cluster.admit(round % 3));
            cluster.settle();
        }
        // The limit is 50, but the cluster may admit slightly fewer requests. A node that admits one assumes,
        // to be safe, that the other two nodes have each just admitted one too.
        assert!((48..=50).contains(&passed), "{passed}");
    }

    #[test]
    fn new_node_gets_a_full_sync_and_departed_node_is_dropped() {
        let nodes = Nodes::new(2, &["http_req_cnt", "conn_cur", "gpt0"]);
        for key in 0..500_u32 {
            let tracked = Tracker::new(nodes.table(0), &key.to_be_bytes(), &[(Event::Request, 2)]).unwrap();
            nodes.table(0).set(&tracked.entry, Data::Gpt0, 0, 7);
            std::mem::forget(tracked);
        }
        nodes.0[0].encode_updates();
        let mut sync = FullSync::default();
        let mut messages = 0;
        while let Some(message) = nodes.0[0].encode_full_sync(&mut sync) {
            nodes.0[1].apply_message(1, true, &message).unwrap();
            messages += 1;
        }
        assert!((1..=2).contains(&messages), "{messages}");
        let read = |data| nodes.read(&77_u32.to_be_bytes(), data);
        let all = || [Data::HttpReqCnt, Data::ConnCur, Data::Gpt0].map(read);
        assert_eq!((nodes.table(1).used(), all()), (500, [vec![2, 2], vec![1, 1], vec![7, 7]]));
        nodes.0[1].forget(1, true);
        assert_eq!(all(), [vec![2, 2], vec![1, 0], vec![7, 7]]);
        nodes.0[1].forget(1, false);
        assert_eq!(all(), [vec![2, 0], vec![1, 0], vec![7, 7]]);
    }

    #[test]
    fn totals_survive_a_restart_and_a_removal() {
        let names = ["gpc0", "conn_cur"];
        let mut nodes = Nodes::new(3, &names);
        let tracked = Tracker::new(nodes.table(0), b"banned", &[]).unwrap();
        nodes.table(0).set(&tracked.entry, Data::Gpc0, 0, 5);
        nodes.exchange_updates();
        assert_eq!(nodes.read(b"banned", Data::ConnCur), [1, 1, 1]);

        nodes.0[0] = Nodes::new(1, &names).0.remove(0);
        for peer in [1, 2] {
            for message in nodes.0[peer].restart_node(1) {
                nodes.0[0].apply_message(peer, false, &message).unwrap();
            }
        }
        nodes.exchange_updates();
        assert_eq!([Data::Gpc0, Data::ConnCur].map(|data| nodes.read(b"banned", data)), [[5; 3], [0; 3]]);

        nodes.0[1].adopt_totals(1);
        for tables in &nodes.0[1..] {
            tables.forget(1, false);
        }
        nodes.exchange_updates();
        assert_eq!(nodes.read(b"banned", Data::Gpc0)[1..], [5, 5]);
    }

    #[test]
    fn malformed_messages_are_rejected() {
        let nodes = Nodes::new(1, &["gpc0"]);
        nodes.table(0).enter(b"a").unwrap();
        let message = nodes.0[0].encode_full_sync(&mut FullSync::default()).unwrap();
        assert_eq!(nodes.0[0].apply_message(1, true, &message), Some(()));
        for length in 0..message.len() {
            // A truncated message must not cause a panic. Ignore the result, because a message that is cut
            // between two entries is still valid.
            let _ = nodes.0[0].apply_message(1, true, &message[..length]);
        }
        assert_eq!(nodes.0[0].apply_message(1, true, &message[..message.len() - 1]), None);
        assert_eq!(nodes.0[0].apply_message(1, true, b"\xff\xff\xff"), None);
    }
}
