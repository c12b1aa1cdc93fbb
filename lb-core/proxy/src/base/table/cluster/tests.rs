//! Tests of cluster tables on simulated nodes.

#![allow(clippy::unwrap_used)]
use super::*;
use crate::base::table::Timestamp;
use crate::base::table::tests::{spec, tables};
use crate::base::table::tracker::{Event, Tracker};
use haproxy_cfg_parser::model::KeyType;
use lb_wire::clock;
use std::time::{Duration, Instant};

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

    fn deliver(&self, from: usize, to: usize, messages: &[Vec<u8>]) {
        for message in messages {
            self.0[to].merge_message(id(to), id(from), message).unwrap();
        }
    }

    /// Sends each node's changes to the others, and the replies, until there are none.
    fn exchange_updates(&self) {
        for _ in 0..10 {
            for (from, tables) in self.0.iter().enumerate() {
                let batch = tables.encode_batch();
                for to in (0..self.0.len()).filter(|to| *to != from) {
                    self.deliver(from, to, &batch);
                }
            }
        }
        assert!(!self.0.iter().any(Tables::has_updates), "the nodes keep replying to each other");
    }

    /// Sends the changes of `from` only to `to`.
    fn send_only(&self, from: usize, to: usize) {
        self.deliver(from, to, &self.0[from].encode_batch());
    }

    fn full_sync(&self, from: usize, to: usize) {
        self.deliver(from, to, &sync_messages(&self.0[from]));
    }

    fn sync_all(&self) {
        for from in 0..self.0.len() {
            for to in (0..self.0.len()).filter(|to| *to != from) {
                self.full_sync(from, to);
            }
        }
        self.exchange_updates();
    }

    fn write(&self, node: usize, key: &[u8], data: Data, value: u64) {
        let table = self.table(node);
        let entry = table.enter(key).unwrap();
        table.set(&entry, data, 0, value).unwrap();
        table.touch(&entry);
    }

    fn add(&self, node: usize, key: &[u8], data: Data, amount: u64) -> u64 {
        let table = self.table(node);
        table.add(&table.enter(key).unwrap(), data, 0, amount).unwrap()
    }

    fn has(&self, key: &[u8]) -> Vec<bool> {
        (0..self.0.len()).map(|node| self.table(node).find(key).is_some()).collect()
    }

    fn read(&self, key: &[u8], data: Data) -> Vec<u64> {
        let read = |table: &Arc<Table>| table.read(&table.find(key).unwrap(), data, 0).unwrap();
        (0..self.0.len()).map(|node| read(self.table(node))).collect()
    }
}

fn id(node: usize) -> u64 {
    0xf000_0000_0000_0000 + node as u64
}

fn sync_messages(tables: &Tables) -> Vec<Vec<u8>> {
    let mut sync = FullSync::default();
    std::iter::from_fn(|| tables.encode_sync(&mut sync)).collect()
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

#[test]
fn burst_on_one_node_reads_exactly_its_count() {
    let nodes = Nodes::new(3, &["http_req_rate"]);
    for count in 1..=100 {
        assert_eq!(nodes.add(0, b"a", Data::HttpReqRate, 1), count);
    }
}

#[test]
fn newest_write_wins_a_full_sync_whatever_the_clocks() {
    for ahead in 0..3 {
        let nodes = Nodes::new(3, &["gpt0", "gpc0"]);
        nodes.0[ahead].raise_clock(3_600_000_000);
        nodes.write(2, b"token", Data::Gpt0, 1);
        nodes.add(2, b"token", Data::Gpc0, 1);
        nodes.exchange_updates();

        // Node 2 is cut off, and misses the revocation.
        nodes.write(0, b"token", Data::Gpt0, 0);
        nodes.write(0, b"token", Data::Gpc0, 0);
        nodes.send_only(0, 1);
        nodes.full_sync(2, 1);
        assert_eq!([Data::Gpt0, Data::Gpc0].map(|data| nodes.read(b"token", data)), [[0, 0, 1]; 2]);
        nodes.exchange_updates();
        assert_eq!([Data::Gpt0, Data::Gpc0].map(|data| nodes.read(b"token", data)), [[0; 3]; 2]);
    }
}

#[test]
fn cleared_key_is_absent_until_it_is_used_again() {
    let nodes = Nodes::new(3, &["gpc0"]);
    nodes.add(2, b"a", Data::Gpc0, 5);
    nodes.exchange_updates();
    assert!(nodes.table(0).clear(&nodes.table(0).find(b"a").unwrap()));
    nodes.send_only(0, 1);
    nodes.full_sync(2, 0);
    assert_eq!((nodes.has(b"a"), nodes.table(0).used()), (vec![false, false, true], 0));
    nodes.exchange_updates();
    assert_eq!(nodes.has(b"a"), [false; 3]);

    nodes.add(1, b"a", Data::Gpc0, 1);
    nodes.sync_all();
    assert_eq!(nodes.read(b"a", Data::Gpc0), [1; 3]);
}

#[test]
fn write_after_a_missed_clear_survives_it() {
    let nodes = Nodes::new(2, &["gpt0", "gpc0"]);
    nodes.add(0, b"a", Data::Gpc0, 5);
    nodes.exchange_updates();
    assert!(nodes.table(0).clear_everywhere(b"a"));
    clock::step_at(Instant::now() + Duration::from_secs(1), || nodes.write(1, b"a", Data::Gpt0, 7));
    nodes.exchange_updates();
    assert_eq!([Data::Gpt0, Data::Gpc0].map(|data| nodes.read(b"a", data)), [[7; 2], [0; 2]]);
}

#[test]
fn key_that_is_set_without_values_survives_only_older_clears() {
    for (clear_seconds, is_kept) in [(1, true), (3, false)] {
        let nodes = Nodes::new(2, &["gpc0"]);
        let start = Instant::now();
        clock::step_at(start + Duration::from_secs(clear_seconds), || {
            assert!(nodes.table(0).clear_everywhere(b"a"));
        });
        clock::step_at(start + Duration::from_secs(2), || {
            let entry = nodes.table(1).enter(b"a").unwrap();
            nodes.table(1).stamp_key(&entry);
            nodes.table(1).touch(&entry);
        });
        clock::step_at(start + Duration::from_secs(4), || {
            nodes.exchange_updates();
            assert_eq!(nodes.has(b"a"), [is_kept; 2]);
        });
    }
}

#[test]
fn late_overwrite_spares_the_counts_made_after_it() {
    for is_clear in [false, true] {
        for (delay_millis, expected) in [(100, 0), (2000, 1)] {
            let nodes = Nodes::new(3, &["gpc0", "gpc0_rate", "gpc1"]);
            let start = Instant::now();
            clock::step_at(start, || {
                nodes.add(0, b"a", Data::Gpc1, 5);
                nodes.exchange_updates();
                if is_clear {
                    assert!(nodes.table(1).clear_everywhere(b"a"));
                } else {
                    for data in [Data::Gpc0, Data::Gpc0Rate, Data::Gpc1] {
                        nodes.write(1, b"a", data, 0);
                    }
                }
            });

            // Node 1 is cut off while node 0 bans the client.
            clock::step_at(start + Duration::from_millis(delay_millis), || {
                nodes.add(0, b"a", Data::Gpc0, 1);
                nodes.add(0, b"a", Data::Gpc0Rate, 1);
                nodes.send_only(0, 2);
                nodes.exchange_updates();
                if is_clear && expected == 0 {
                    return assert_eq!(nodes.has(b"a"), [false; 3]);
                }
                let values = [Data::Gpc0, Data::Gpc0Rate, Data::Gpc1].map(|data| nodes.read(b"a", data));
                assert_eq!(values, [[expected; 3], [expected; 3], [0; 3]]);
            });
        }
    }
}

#[test]
fn entry_in_use_on_another_node_is_not_cleared() {
    let nodes = Nodes::new(2, &["conn_cur"]);
    let tracker = Tracker::new(nodes.table(0), b"a", &[]).unwrap();
    nodes.exchange_updates();
    assert!(!nodes.table(1).clear_everywhere(b"a"));
    drop(tracker);
    nodes.exchange_updates();
    assert!(nodes.table(1).clear_everywhere(b"a"));
}

#[test]
fn tombstones_are_bounded_and_take_no_place() {
    let nodes = Nodes::with_table_size(1, 4, &["gpc0"]);
    let table = nodes.table(0);
    table.enter(b"kept").unwrap();
    for key in 0..100_u32 {
        assert!(table.clear_everywhere(&key.to_be_bytes()));
    }
    assert_eq!((table.used(), table.entries_and_tombstones(0).unwrap().len()), (1, 9));
}

#[test]
fn nodes_agree_after_any_losses_and_reordering() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut nodes = Nodes::new(3, &["gpc0", "gpt0"]);
        let mut in_flight = Vec::new();
        for _ in 0..80 {
            let node = random.usize(..3);
            match random.u8(..20) {
                0 => nodes.0[node] = Nodes::new(1, &["gpc0", "gpt0"]).0.remove(0),
                1 => assert!(nodes.table(node).clear_everywhere(b"a")),
                2 => nodes.write(node, b"a", Data::Gpc0, random.u64(..3)),
                3..5 => nodes.write(node, b"a", Data::Gpt0, random.u64(..3)),
                5..10 => drop(nodes.add(node, b"a", Data::Gpc0, 1)),
                10..14 => in_flight.push((node, nodes.0[node].encode_batch())),
                _ => {
                    if let Some((from, messages)) =
                        random.choice(&in_flight).filter(|(from, _)| *from != node)
                    {
                        nodes.deliver(*from, node, messages);
                    }
                }
            }
        }

        nodes.sync_all();
        let view = |node| {
            let table = nodes.table(node);
            table.find(b"a").map(|entry| [Data::Gpc0, Data::Gpt0].map(|data| table.read(&entry, data, 0)))
        };
        assert_eq!([view(1), view(2)], [view(0); 2], "seed {seed}");
    }
}

#[test]
fn counter_that_wraps_is_not_raised_again() {
    let nodes = Nodes::new(2, &["gpc0"]);
    nodes.add(0, b"a", Data::Gpc0, u32::MAX.into());
    nodes.exchange_updates();
    nodes.add(0, b"a", Data::Gpc0, 3);
    nodes.sync_all();
    assert_eq!(nodes.read(b"a", Data::Gpc0), [2; 2]);
}

#[test]
fn entry_keeps_the_counts_of_a_bounded_number_of_nodes() {
    let nodes = Nodes::new(2, &["gpc0"]);
    nodes.add(0, b"a", Data::Gpc0, 1);
    let message = nodes.0[0].encode_batch().remove(0);
    for sender in 1..100 {
        nodes.0[1].merge_message(id(1), sender, &message).unwrap();
    }
    assert_eq!(nodes.read(b"a", Data::Gpc0)[1], MAX_STORED_NODES as u64);
}

#[test]
fn new_table_inherits_stamps_tombstones_and_all_counts() {
    let nodes = Nodes::new(2, &["gpc0", "gpt0", "conn_cur"]);
    for key in [b"a", b"b"] {
        nodes.write(1, key, Data::Gpt0, 1);
        nodes.add(1, key, Data::Gpc0, 2);
    }
    nodes.exchange_updates();
    nodes.write(0, b"a", Data::Gpt0, 0);
    nodes.add(0, b"a", Data::Gpc0, 3);
    assert!(nodes.table(0).clear_everywhere(b"b"));
    let _open = Tracker::new(nodes.table(0), b"a", &[]).unwrap();

    let successor = Nodes::new(1, &["gpt0", "gpc0", "gpc1", "conn_cur"]);
    successor.table(0).copy_entries_from(nodes.table(0));
    for message in sync_messages(&nodes.0[1]) {
        successor.0[0].merge_message(id(0), id(1), &message).unwrap();
    }
    let values = [Data::Gpt0, Data::Gpc0, Data::ConnCur].map(|data| successor.read(b"a", data)[0]);
    assert_eq!((values, successor.has(b"b")), ([0, 5, 0], vec![false]));
}

#[test]
fn writes_of_a_replaced_worker_reach_all_nodes() {
    let names = ["gpc0", "gpt0"];
    let replaced = Nodes::new(1, &names);
    let nodes = Nodes::new(2, &names);
    replaced.add(0, b"counted", Data::Gpc0, 2);
    nodes.table(0).copy_entries_from(replaced.table(0));
    nodes.add(1, b"counted", Data::Gpc0, 10);
    nodes.sync_all();

    replaced.add(0, b"counted", Data::Gpc0, 1);
    replaced.write(0, b"banned", Data::Gpt0, 1);
    for message in replaced.0[0].encode_batch() {
        nodes.0[0].merge_from_replaced_worker(&message).unwrap();
    }
    nodes.exchange_updates();
    assert_eq!(nodes.read(b"counted", Data::Gpc0), [13; 2]);
    assert_eq!(nodes.read(b"banned", Data::Gpt0), [1; 2]);
}

#[test]
fn connections_of_replaced_workers_count_until_they_close_or_their_worker_dies() {
    let names = ["conn_cur", "conn_cnt"];
    let now = Instant::now();
    let first = Nodes::new(1, &names);
    let second = Nodes::new(1, &names);
    let nodes = Nodes::new(2, &names);
    let track = |worker: &Nodes| Tracker::new(worker.table(0), b"a", &[]).unwrap();
    let replace = |old: &Nodes, pid, new: &Nodes| {
        new.table(0).copy_entries_from(old.table(0));
        for report in old.0[0].inherited_connections().into_iter().chain(old.0[0].own_connections(pid)) {
            new.0[0].inherit_connections(report, now);
        }
    };
    let read = |data| {
        nodes.exchange_updates();
        nodes.read(b"a", data)
    };

    let mut open = vec![track(&first), track(&first)];
    replace(&first, 1, &second);
    let _open = track(&second);
    replace(&second, 2, &nodes);
    assert_eq!([read(Data::ConnCur), read(Data::ConnCnt)], [[3; 2]; 2]);

    open.truncate(1);
    nodes.0[0].inherit_connections(first.0[0].own_connections(1).unwrap(), now + Duration::from_secs(3));
    assert_eq!(read(Data::ConnCur), [2; 2]);

    nodes.0[0].expire_replaced_workers(now + Duration::from_secs(5));
    assert_eq!(read(Data::ConnCur), [1; 2]);
}

#[test]
fn late_copy_of_a_rate_does_not_count_twice() {
    let mut spec = spec(10, &["http_req_rate"]);
    spec.cluster = true;
    spec.store[0].period = Duration::from_secs(1);
    let nodes = Nodes(vec![tables(spec.clone()), tables(spec)]);
    let start = Instant::now();
    let messages = clock::step_at(start, || {
        nodes.add(0, b"a", Data::HttpReqRate, 10);
        nodes.sync_all();
        sync_messages(&nodes.0[1])
    });
    clock::step_at(start + Duration::from_millis(700), || {
        nodes.deliver(1, 0, &messages);
        assert_eq!(nodes.read(b"a", Data::HttpReqRate), [10; 2]);
    });
}

#[test]
fn own_rate_does_not_count_twice_when_it_returns_from_a_stopped_clock() {
    let mut spec = spec(10, &["http_req_rate"]);
    spec.cluster = true;
    spec.store[0].period = Duration::from_secs(1);
    let nodes = Nodes(vec![tables(spec.clone()), tables(spec)]);
    let start = Instant::now();
    let messages = clock::step_at(start, || {
        nodes.add(0, b"a", Data::HttpReqRate, 10);
        nodes.sync_all();
        // The copy will seem fresh when it arrives.
        let clock = &nodes.table(1).clock;
        clock.raise_to(Stamp(clock.now().0 + 700_000));
        sync_messages(&nodes.0[1])
    });
    clock::step_at(start + Duration::from_millis(700), || {
        nodes.deliver(1, 0, &messages);
        assert_eq!(nodes.read(b"a", Data::HttpReqRate), [10; 2]);
    });
}

#[test]
fn counts_and_rates_outlive_their_node() {
    let names = ["gpc0", "http_req_rate", "conn_cur"];
    let mut nodes = Nodes::new(3, &names);
    let tracked = Tracker::new(nodes.table(0), b"banned", &[(Event::Request, 7)]).unwrap();
    nodes.table(0).add(&tracked.entry, Data::Gpc0, 0, 5);
    nodes.exchange_updates();
    assert_eq!(nodes.read(b"banned", Data::ConnCur), [1, 1, 1]);

    // Node 2 learns the counts of node 0 from node 1, before node 0 returns.
    for node in [2, 0] {
        nodes.0[node] = Nodes::new(1, &names).0.remove(0);
    }
    nodes.0[1].discount_connections(id(0));
    nodes.full_sync(1, 2);
    nodes.full_sync(2, 0);
    nodes.add(0, b"banned", Data::Gpc0, 1);
    nodes.exchange_updates();
    let values = [Data::Gpc0, Data::HttpReqRate, Data::ConnCur].map(|data| nodes.read(b"banned", data));
    assert_eq!(values, [[6; 3], [7; 3], [0; 3]]);
}

#[test]
fn restart_does_not_renew_entries() {
    const HOUR_MILLIS: u64 = 3_600_000;
    let start = || {
        let mut spec = spec(1000, &["gpc0"]);
        spec.cluster = true;
        spec.expire = Some(Duration::from_millis(24 * HOUR_MILLIS));
        tables(spec)
    };
    let nodes = Nodes(vec![start(), start()]);
    let entry = nodes.table(0).enter(b"banned").unwrap();
    nodes.table(0).add(&entry, Data::Gpc0, 0, 1);
    entry.expires_at.store(Timestamp::now().0 + HOUR_MILLIS * 1000, Relaxed);
    nodes.exchange_updates();

    let restarted = start();
    restarted.merge_message(id(0), id(1), &sync_messages(&nodes.0[1])[0]).unwrap();
    let table = &restarted.all()[0];
    let left = table.left(&table.find(b"banned").unwrap()).unwrap();
    assert!(left <= HOUR_MILLIS, "{left}");
}

#[test]
fn malformed_messages_are_rejected() {
    let nodes = Nodes::new(2, &["gpc0"]);
    nodes.add(1, b"a", Data::Gpc0, 1);
    nodes.exchange_updates();
    let merge = |message: &[u8]| nodes.0[1].merge_message(id(1), id(0), message);
    let message = sync_messages(&nodes.0[0]).remove(0);
    assert_eq!(merge(&message), Some(()));
    for length in 0..message.len() {
        // A truncated message must not cause a panic. Ignore the result, because a message that is cut
        // between two entries is still valid.
        let _ = merge(&message[..length]);
    }
    assert_eq!(merge(&message[..message.len() - 1]), None);
    assert_eq!(merge(b"\xff\xff\xff"), None);
}

#[test]
fn full_sync_keeps_the_order_of_eviction_without_expire() {
    let nodes = Nodes::with_table_size(2, 3, &["gpt0"]);
    for (key, age_seconds) in [(b"old", 60), (b"mid", 30), (b"new", 0)] {
        nodes.write(0, key, Data::Gpt0, 1);
        nodes.table(0).find(key).unwrap().expires_at.fetch_sub(age_seconds * 1_000_000, Relaxed);
    }
    nodes.full_sync(0, 1);

    for (added, evicted) in [(b"one", b"old"), (b"two", b"mid")] {
        nodes.write(1, added, Data::Gpt0, 1);
        assert!(nodes.table(1).find(evicted).is_none() && nodes.table(1).find(b"new").is_some());
    }
}

#[test]
fn node_that_was_cut_off_does_not_bring_back_a_key_whose_tombstone_is_gone() {
    let nodes = Nodes::with_table_size(2, 5, &["gpt0"]);
    let pass_a_minute = || {
        for (node, tables) in nodes.0.iter().enumerate() {
            tables.raise_clock(tables.clock_time() + 60_000_000);
            nodes.table(node).each(|entry| _ = entry.expires_at.fetch_sub(60_000_000, Relaxed));
        }
    };
    nodes.write(0, b"token", Data::Gpt0, 1);
    nodes.exchange_updates();
    pass_a_minute();
    nodes.0[0].record_in_sync(id(1), nodes.0[0].clock_time());

    // The nodes lose contact.
    pass_a_minute();
    assert!(nodes.table(0).clear_everywhere(b"token"));
    for number in 0..100 {
        assert!(nodes.table(0).clear_everywhere(&[number]));
    }
    nodes.0[0].encode_batch();
    nodes.write(1, b"ban", Data::Gpt0, 1);

    nodes.full_sync(1, 0);
    nodes.exchange_updates();
    for node in 0..2 {
        assert!(nodes.table(node).find(b"token").is_none() && nodes.table(node).find(b"ban").is_some());
    }
}

#[test]
fn attachment_is_a_valid_message_that_changes_no_table() {
    let nodes = Nodes::new(2, &["gpt0"]);
    let message = nodes.0[0].attach(b"other state");
    assert_eq!(Tables::attachment(&message), Some(&b"other state"[..]));
    nodes.deliver(0, 1, &[message]);
    assert_eq!(nodes.table(1).used(), 0);

    nodes.write(0, b"key", Data::Gpt0, 1);
    assert_eq!(Tables::attachment(&nodes.0[0].encode_batch()[0]), None);
}

const IPV4_KEY: [u8; 4] = [192, 0, 2, 1];
const IPV6_KEY: [u8; 16] = [0x20; 16];

fn nodes_with_ip_table(count: usize) -> Nodes {
    let shared = || {
        let mut spec = spec(1000, &["gpc0"]);
        spec.key = KeyType::Ip;
        spec.length = 4;
        spec.cluster = true;
        tables(spec)
    };
    Nodes((0..count).map(|_| shared()).collect())
}

#[test]
fn ip_table_shares_the_counts_and_clears_of_both_families() {
    let nodes = nodes_with_ip_table(3);
    for key in [&IPV6_KEY[..], &IPV4_KEY[..]] {
        nodes.add(0, key, Data::Gpc0, 2);
    }
    nodes.send_only(0, 1);
    nodes.full_sync(1, 2);
    assert_eq!(nodes.read(&IPV4_KEY, Data::Gpc0), [2; 3]);
    assert_eq!(nodes.read(&IPV6_KEY, Data::Gpc0), [2; 3]);

    let successor = nodes_with_ip_table(1);
    successor.table(0).copy_entries_from(nodes.table(2));
    assert_eq!(successor.read(&IPV6_KEY, Data::Gpc0), [2]);

    assert!(nodes.table(0).clear_everywhere(&IPV6_KEY));
    nodes.send_only(0, 1);
    nodes.full_sync(1, 2);
    assert_eq!(nodes.has(&IPV6_KEY), [false; 3]);
    assert_eq!(nodes.has(&IPV4_KEY), [true; 3]);
}

/// lb 0.8 skips a message for an unknown table, but would cut a long key of a known table to four bytes.
#[test]
fn ipv6_keys_travel_together_under_a_name_that_0_8_ignores() {
    let nodes = nodes_with_ip_table(1);
    for number in 0..50 {
        nodes.add(0, &[number; 4], Data::Gpc0, 1);
        nodes.add(0, &[number; 16], Data::Gpc0, 1);
    }
    assert!(nodes.table(0).clear_everywhere(&IPV6_KEY));

    // Each has its size, the ID, the name, the key's type and length, the data types and the expiry.
    let definitions: [&[u8]; 2] = [b"\x07\0\x01t\x04\x04\x04\0", b"\x0c\0\x06t ipv6\x04\x10\x04\0"];
    for messages in [nodes.0[0].encode_batch(), sync_messages(&nodes.0[0]), nodes.table(0).export_shared()] {
        assert_eq!(messages.len(), 2);
        for (message, definition) in messages.iter().zip(definitions) {
            let header = record::header(Message::parse(message).unwrap().time);
            assert!(message[header.len()..].starts_with(definition), "{message:?}");
        }

        let receiver = nodes_with_ip_table(1);
        receiver.0[0].merge_message(id(1), id(0), &messages[0]).unwrap();
        assert_eq!(receiver.table(0).used(), 50);
        receiver.table(0).each(|entry| assert_eq!(entry.key.len(), 4));
    }
}
