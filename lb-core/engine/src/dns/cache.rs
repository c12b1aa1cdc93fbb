//! Cache of a name's DNS records. A record missing from a response is kept for `hold obsolete`.
//!
//! Addresses are handed out round robin, so that servers and rules that use the same name are
//! spread over its addresses. As in HAProxy, records are ordered by their hash, regardless of their
//! order in the response.

use super::message::Priorities;
use lb_proxy::model::resolve::{Question, Record};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use xxhash_rust::xxh32::xxh32;

#[derive(Debug)]
struct CachedRecord {
    hash: u32,
    record: Record,
    last_seen: Instant,
}

/// A name's records, sorted by hash, each with the time it was last received.
#[derive(Debug, Default)]
pub(super) struct RecordCache {
    entries: Vec<CachedRecord>,
    /// Hash of the next address to hand out; `None` means the first.
    next: Option<u32>,
    /// The priorities of the SRV records. `update` drops those of records that are not cached.
    pub(super) priorities: Priorities,
}

/// Maximum number of records per name that are kept although the latest response lacks them. The size of a message
/// bounds the others.
const MAX_OBSOLETE_RECORDS: usize = 4096;

impl RecordCache {
    /// Merges a response's records into the cache and drops obsolete ones.
    pub(super) fn update(&mut self, records: Vec<Record>, now: Instant, hold_obsolete: Duration) {
        for record in records {
            // Replace a known record too, because its weight may have changed.
            if let Some(entry) = self.entries.iter_mut().find(|entry| is_same_record(&entry.record, &record))
            {
                entry.record = record;
                entry.last_seen = now;
            } else {
                self.entries.push(CachedRecord { hash: sort_key(&record), record, last_seen: now });
            }
        }

        let mut obsolete = 0;
        self.entries.retain(|entry| {
            if entry.last_seen == now {
                return true;
            }
            if now.saturating_duration_since(entry.last_seen) >= hold_obsolete {
                return false;
            }
            obsolete += 1;
            obsolete <= MAX_OBSOLETE_RECORDS
        });
        self.entries.sort_by_key(|entry| entry.hash);

        let mut previous_priorities = std::mem::take(&mut self.priorities);
        for entry in &self.entries {
            let Record::Service(service) = &entry.record else { continue };
            let key = (service.target.clone(), service.port);
            if let Some(priority) = previous_priorities.remove(&key) {
                self.priorities.insert(key, priority);
            }
        }
        self.next = self.next.filter(|next| self.entries.iter().any(|entry| entry.hash == *next));
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.entries.iter().map(|entry| &entry.record)
    }

    /// Iterates over the addresses, starting at the round-robin position.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let next = self.next.map_or(0, |next| self.entries.partition_point(|entry| entry.hash < next));
        let (before, after) = self.entries.split_at(next);
        after.iter().chain(before).filter_map(|entry| match &entry.record {
            Record::Address(ip) => Some(*ip),
            Record::Service(_) => None,
        })
    }

    /// Advances the round-robin position past `ip`.
    pub(super) fn advance_past(&mut self, ip: IpAddr) {
        let hash = sort_key(&Record::Address(ip));
        let following = self.entries.partition_point(|entry| entry.hash <= hash);
        self.next = self.entries.get(following).map(|entry| entry.hash);
    }

    /// Returns the next address in round-robin order.
    pub(super) fn next(&mut self) -> Option<IpAddr> {
        let ip = self.addresses().next()?;
        self.advance_past(ip);
        Some(ip)
    }
}

/// Returns a record's sort key. This is a hash of its IP address or SRV target, in wire format. The record
/// type is the hash seed.
fn sort_key(record: &Record) -> u32 {
    match record {
        Record::Address(IpAddr::V4(ip)) => xxh32(&ip.octets(), Question::A as u32),
        Record::Address(IpAddr::V6(ip)) => xxh32(&ip.octets(), Question::Aaaa as u32),
        Record::Service(service) => target_sort_key(&service.target),
    }
}

/// Returns the sort key of SRV records that have `host` as their target.
pub(super) fn target_sort_key(host: &str) -> u32 {
    let mut labels = Vec::with_capacity(host.len() + 1);
    for label in host.split('.') {
        labels.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        labels.extend_from_slice(label.as_bytes());
    }
    xxh32(&labels, Question::Srv as u32)
}

fn is_same_record(one: &Record, other: &Record) -> bool {
    match (one, other) {
        (Record::Address(one), Record::Address(other)) => one == other,
        (Record::Service(one), Record::Service(other)) => {
            one.target == other.target && one.port == other.port
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lb_proxy::model::resolve::Service;

    fn address(last: u8) -> Record {
        Record::Address([127, 0, 0, last].into())
    }

    #[test]
    fn missing_records_expire_after_hold_obsolete() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let mut cache = RecordCache::default();
        let records = |cache: &RecordCache| cache.records().cloned().collect::<Vec<_>>();
        cache.update(vec![address(1), address(2)], now, second);
        cache.update(vec![address(2), address(3)], now + second / 2, second);
        assert_eq!(records(&cache), [address(2), address(1), address(3)]);
        cache.update(vec![address(3)], now + second, second);
        assert_eq!(records(&cache), [address(2), address(3)]);
        cache.update(vec![address(4)], now + second, Duration::ZERO);
        assert_eq!(records(&cache), [address(3), address(4)]);
    }

    #[test]
    fn a_large_response_replaces_another_completely() {
        let now = Instant::now();
        let addresses = |network: u8| -> Vec<Record> {
            let hosts = (0..1100_u16).map(u16::to_be_bytes);
            hosts.map(|[high, low]| Record::Address([127, network, high, low].into())).collect()
        };
        let mut cache = RecordCache::default();
        cache.update(addresses(1), now, Duration::ZERO);
        cache.update(addresses(2), now + Duration::from_secs(1), Duration::ZERO);
        assert_eq!(cache.records().count(), 1100);
    }

    /// The expected order of `do-resolve` addresses and SRV targets was recorded from HAProxy 3.2.
    #[test]
    fn records_take_turns() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let mut cache = RecordCache::default();
        cache.update((1..=12).map(address).collect(), now, second);
        let look_up = |cache: &mut RecordCache, count: usize| -> Vec<u8> {
            let ips = std::iter::from_fn(|| cache.next()).take(count);
            ips.filter_map(|ip| ip.to_string().rsplit('.').next()?.parse().ok()).collect()
        };
        assert_eq!(look_up(&mut cache, 14), [6, 2, 12, 7, 1, 3, 5, 11, 4, 8, 10, 9, 6, 2]);
        // The cache starts with addresses 1, 2 and 3. Each case makes `before` lookups, receives a DNS
        // response with the addresses `others`, then expects the next three lookups to return `after`.
        for (before, others, after) in [
            (2, &[1, 2, 3, 4, 5][..], [3, 5, 4]),
            (2, &[1, 2, 5], [2, 1, 5]),
            (3, &[1, 2, 3, 4, 5], [2, 1, 3]),
            (4, &[1, 2, 5], [1, 5, 2]),
            (4, &[2, 3, 5], [2, 3, 5]),
        ] {
            let mut cache = RecordCache::default();
            cache.update((1..=3).map(address).collect(), now, second);
            look_up(&mut cache, before);
            cache.update(others.iter().copied().map(address).collect(), now + second, Duration::ZERO);
            assert_eq!(look_up(&mut cache, 3), after, "{before} {others:?}");
        }
        let service = |host: char| {
            let target = format!("{host}.test");
            Record::Service(Service { target, port: 80, weight: 0, addresses: Vec::new() })
        };
        let mut cache = RecordCache::default();
        cache.update(('a'..='h').map(service).collect(), now, second);
        assert!(cache.records().eq(&"hdecagfb".chars().map(service).collect::<Vec<_>>()));
        assert_eq!(cache.next(), None);
    }
}
