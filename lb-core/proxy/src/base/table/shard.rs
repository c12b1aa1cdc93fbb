//! Sharding of table keys, which lets a peer receive only a subset of the entries (HAProxy manual
//! 3.5, `shards`).

use haproxy_cfg_parser::model::{KeyType, StickTable};
use xxhash_rust::xxh64::xxh64;

/// Mapping from a table's keys to shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Shards {
    /// Number of shards; 0 if the table is not sharded.
    count: u32,
    /// Hash seed, derived from the table name.
    seed: u64,
}

impl Shards {
    /// Creates the mapping for a table whose `peers` section has `count` shards.
    pub(super) fn new(table: &StickTable, count: i32) -> Self {
        match u32::try_from(count) {
            Ok(count @ 1..) => Self { count, seed: xxh64(table.name.as_bytes(), 0) },
            _ => Self::default(),
        }
    }

    /// Returns a key's 1-based shard, or 0 if the table is not sharded.
    pub(super) fn of(self, kind: KeyType, key: &[u8]) -> i32 {
        if self.count == 0 {
            return 0;
        }
        let hash = match (kind, <[u8; 4]>::try_from(key)) {
            // HAProxy hashes integer keys in native byte order.
            (KeyType::Integer, Ok(number)) => xxh64(&u32::from_be_bytes(number).to_ne_bytes(), self.seed),
            _ => xxh64(key, self.seed),
        };
        (hash % u64::from(self.count)) as i32 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::table::tests::spec;

    /// The expected shards were recorded from `show table` of HAProxy 3.2 with `shards 97`.
    #[test]
    fn shard_assignment_matches_haproxy() {
        let recorded: [(&str, KeyType, &[u8], i32); 9] = [
            ("text", KeyType::String, b"a", 4),
            ("text", KeyType::String, b"abcdefgh", 28),
            ("p/t", KeyType::String, b"a", 2),
            ("address", KeyType::Ip, &[10, 0, 0, 1], 68),
            ("address6", KeyType::Ipv6, b"\x20\x01\x0d\xb8\0\0\0\0\0\0\0\0\0\0\0\x01", 36),
            ("number", KeyType::Integer, &[0, 0, 0, 7], 15),
            ("bin", KeyType::Binary, b"a\0\0\0", 22),
            ("bin", KeyType::Binary, b"abcd", 30),
            ("unsplit", KeyType::Binary, b"abcd", 0),
        ];
        for (name, key, bytes, shard) in recorded {
            let table = StickTable { name: name.into(), key, ..spec(10, &[]) };
            let shards = Shards::new(&table, if shard == 0 { 0 } else { 97 });
            assert_eq!(shards.of(key, bytes), shard, "{name} {bytes:?}");
        }
    }
}
