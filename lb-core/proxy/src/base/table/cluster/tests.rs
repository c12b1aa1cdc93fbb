//! Tests of cluster tables on simulated nodes.

#![allow(clippy::unwrap_used)]
use super::*;
use crate::base::table::tests::{spec, tables};
use crate::base::table::tracker::{Event, Tracker};
use std::collections::VecDeque;

/// Simulated cluster whose nodes exchange all updates reliably.
struct Nodes(Vec<Tables>);

impl Nodes {
    fn new(count: usize, names: &[&'static str]) -> Self {
        Self::with_table_size(count, 1000, names)
    }

    fn with_table_size(count: usize, size: u64, names: &[&'static str]) -> Self {
        let shared = || {
            let mut spec = spec(size, names);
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
    assert_eq!((nodes.read(b"a", Data::Gpc0), nodes.read(b"a", Data::HttpReqCnt)), (vec![0; 3], vec![0; 3]));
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
    for (requests, is_urgent) in [(0, false), (254, true), (1, true), (1000, true), (4, false), (5, true)] {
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

#[test]
fn ban_is_replicated_despite_a_flood_of_new_keys() {
    let nodes = Nodes::with_table_size(2, 4, &["gpt0"]);
    let table = nodes.table(0);
    let flood = || {
        for key in 0..100_u32 {
            Tracker::new(table, &key.to_be_bytes(), &[]).unwrap();
        }
    };

    let banned = Tracker::new(table, b"banned", &[]).unwrap();
    table.set(&banned.entry, Data::Gpt0, 0, 1);
    table.touch(&banned.entry);
    flood();
    nodes.exchange_updates();
    assert_eq!(nodes.read(b"banned", Data::Gpt0), [1, 1]);

    flood();
    assert!(table.changes().len() <= 8, "evicted entries do not accumulate");
}

#[test]
fn tracked_entries_beyond_the_table_size_stay_queued() {
    let nodes = Nodes::with_table_size(1, 4, &["conn_cur"]);
    let table = nodes.table(0);
    let track = |key: u32| Tracker::new(table, &key.to_be_bytes(), &[]).unwrap();
    let open: Vec<Tracker> = (0..50).map(track).collect();
    assert_eq!(table.changes().len(), open.len());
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
            self.links[node][to].push_back(InFlight { updates: updates.clone(), batch, ack: received[to] });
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
                assert_eq!(cluster.admit(node), request <= limit, "request {request} of {limit} at {node}");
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
fn overwrite_during_a_full_sync_reaches_all_nodes() {
    let nodes = Nodes::new(3, &["gpt0"]);
    let table = nodes.table(0);
    let entry = table.enter(b"banned").unwrap();
    table.set(&entry, Data::Gpt0, 0, 1);
    table.touch(&entry);

    let message = nodes.0[0].encode_full_sync(&mut FullSync::default()).unwrap();
    nodes.0[1].apply_message(1, true, &message).unwrap();
    nodes.exchange_updates();
    assert_eq!(nodes.read(b"banned", Data::Gpt0), [1, 1, 1]);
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
fn restart_does_not_renew_entries() {
    const HOUR_MILLIS: u64 = 3_600_000;
    let start = || {
        let mut spec = spec(1000, &["gpc0"]);
        spec.cluster = true;
        spec.expire = Some(std::time::Duration::from_millis(24 * HOUR_MILLIS));
        tables(spec)
    };
    let nodes = Nodes(vec![start(), start()]);
    let entry = nodes.table(0).enter(b"banned").unwrap();
    nodes.table(0).add(&entry, Data::Gpc0, 0, 1);
    entry.expires_at.store(Timestamp::now().0 + HOUR_MILLIS * 1000, Relaxed);
    nodes.exchange_updates();

    let full_sync = nodes.0[1].encode_full_sync(&mut FullSync::default()).unwrap();
    let restore = nodes.0[1].restart_node(1).remove(0);
    for (message, is_full_sync) in [(full_sync, true), (restore, false)] {
        let restarted = start();
        restarted.apply_message(1, is_full_sync, &message).unwrap();
        let table = &restarted.all()[0];
        let left = table.left(&table.find(b"banned").unwrap()).unwrap();
        assert!(left <= HOUR_MILLIS, "{left}");
    }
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
