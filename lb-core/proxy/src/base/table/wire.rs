//! Wire encoding of HAProxy's peers protocol 2.1: varints, table definitions and entry values.
//!
//! A definition has a single key length, so a `type ip` table is encoded as two tables, one for each [`Part`].

use super::column::StorageFormat;
use super::{Cell, Data, Entry, Key, Table, Timestamp, rate};
use haproxy_cfg_parser::model::KeyType;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Writes `value` as a variable-length integer of HAProxy's peers protocol. A value below 240 takes one
/// byte. For larger values, the first byte carries 4 bits and each following byte 7.
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    if value < 0xf0 {
        out.push(value as u8);
        return;
    }
    out.push(value as u8 | 0xf0);
    value = (value - 0xf0) >> 4;
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value = (value - 0x80) >> 7;
    }
    out.push(value as u8);
}

/// Reads a varint and advances `bytes`. Returns `None` if it is truncated or too long.
pub fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (first, mut rest) = bytes.split_first()?;
    let mut value = u64::from(*first);
    if value >= 0xf0 {
        let mut shift = 4;
        loop {
            let (next, after) = rest.split_first()?;
            rest = after;
            value = value.checked_add(u64::from(*next).checked_shl(shift)?)?;
            shift += 7;
            if *next < 0x80 {
                break;
            }
            if shift > 60 {
                return None;
            }
        }
    }
    *bytes = rest;
    Some(value)
}

/// Reads `length` bytes and advances `bytes`.
fn take_bytes<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken)
}

/// Reads a big-endian `u32` and advances `bytes`.
pub fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(take_bytes(bytes, 4)?.try_into().ok()?))
}

/// Wire codes of the key types.
const KEY_TYPES: [(u64, KeyType); 5] =
    [(2, KeyType::Integer), (4, KeyType::Ip), (5, KeyType::Ipv6), (6, KeyType::String), (7, KeyType::Binary)];

/// Size of the dictionary of strings that a peer can refer to by ID.
pub const DICTIONARY_SIZE: usize = 128;

/// Maximum number of elements in an array such as `gpc`.
const MAX_ARRAY_LEN: u32 = 100;

/// The end of the name in a definition of [`Part::Ipv6`]. No configured name contains a space, so HAProxy and lb 0.8
/// ignore the entries as those of an unknown table.
const IPV6_SUFFIX: &str = " ipv6";
/// Length of an IPv6 key, in bytes.
const IPV6_KEY_LEN: usize = 16;

/// The entries of a table that one definition describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The entries that HAProxy's table of the same type can hold.
    Main,
    /// The IPv6 entries of a `type ip` table.
    Ipv6,
}

/// A data type in a peer's table, with its array length and rate period.
#[derive(Clone, Copy, Debug)]
pub(super) struct RemoteColumn {
    pub(super) data: Data,
    count: u32,
    pub(super) period: u32,
}

/// A table definition received from a peer.
#[derive(Debug)]
pub struct Definition {
    /// The peer's ID for the table.
    pub id: u64,
    /// Table name as used in the peers protocol.
    pub name: String,
    part: Part,
    key: KeyType,
    length: usize,
    columns: Vec<RemoteColumn>,
}

impl Definition {
    /// Parses a table definition. Returns `None` if it is malformed or uses unknown data types.
    pub fn parse(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let id = take_varint(bytes)?;
        let length = usize::try_from(take_varint(bytes)?).ok()?;
        let name = std::str::from_utf8(take_bytes(bytes, length)?).ok()?;

        let kind = take_varint(bytes)?;
        let key = KEY_TYPES.iter().find(|(number, _)| *number == kind)?.1;
        let length = usize::try_from(take_varint(bytes)?).ok()?;
        let types = take_varint(bytes)?;
        let _expire = take_varint(bytes)?;

        let (name, part) = match name.strip_suffix(IPV6_SUFFIX) {
            Some(name) if key == KeyType::Ip && length == IPV6_KEY_LEN => (name, Part::Ipv6),
            _ => (name, Part::Main),
        };

        let mut columns: Vec<RemoteColumn> =
            Data::all().filter(|data| types >> data.bit() & 1 == 1).map(RemoteColumn::new).collect();
        if columns.len() != types.count_ones() as usize {
            return None;
        }

        // The rest of the table definition gives the length of each array and the period of each rate.
        while let Some(bit) = take_varint(bytes) {
            let column = columns.iter_mut().find(|column| u64::from(column.data.bit()) == bit)?;
            if column.data.is_array() {
                column.count = u32::try_from(take_varint(bytes)?).ok()?;
                if column.count > MAX_ARRAY_LEN {
                    return None;
                }
            }
            if column.data.format() == StorageFormat::Rate {
                column.period = u32::try_from(take_varint(bytes)?).ok()?;
            }
        }
        Some(Self { id, name: name.to_owned(), part, key, length, columns })
    }

    /// Reads the result of [`Table::put_definition`] and advances `bytes`.
    pub(super) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let length = usize::try_from(take_varint(bytes)?).ok()?;
        Self::parse(take_bytes(bytes, length)?)
    }

    /// Reads an entry's key and values and advances `bytes`. Returns `None` if they are malformed.
    /// `strings` is the peer's string dictionary.
    pub(super) fn entry<'a>(
        &self,
        bytes: &mut &'a [u8],
        strings: &mut [Option<Arc<str>>; DICTIONARY_SIZE],
    ) -> Option<(&'a [u8], Vec<ReceivedValue>)> {
        let length = match self.key {
            KeyType::String => usize::try_from(take_varint(bytes)?).ok()?,
            KeyType::Integer => 4,
            _ => self.length,
        };
        let key = take_bytes(bytes, length)?;
        Some((key, self.values(bytes, strings)?))
    }

    /// Reads an entry's values and advances `bytes`.
    pub(super) fn values(
        &self,
        bytes: &mut &[u8],
        strings: &mut [Option<Arc<str>>; DICTIONARY_SIZE],
    ) -> Option<Vec<ReceivedValue>> {
        let mut values = Vec::new();
        for column in &self.columns {
            for index in 0..column.count {
                values.push(ReceivedValue {
                    column: *column,
                    index,
                    value: take_value(column.data.format(), bytes, strings)?,
                });
            }
        }
        Some(values)
    }
}

impl RemoteColumn {
    fn new(data: Data) -> Self {
        Self { data, count: 1, period: 0 }
    }
}

impl Table {
    /// Returns the table's name in the peers protocol. It starts with a slash if the table is
    /// declared in a `peers` section, unless a cluster replicates it instead.
    pub fn wire_name(&self) -> &str {
        if self.spec.cluster {
            return &self.spec.name;
        }
        self.spec.name.find('/').and_then(|at| self.spec.name.get(at..)).unwrap_or(&self.spec.name)
    }

    /// Returns the part whose definition must precede `entry`.
    pub fn part_of(&self, entry: &Entry) -> Part {
        if self.spec.key == KeyType::Ip && entry.key.len() == IPV6_KEY_LEN { Part::Ipv6 } else { Part::Main }
    }

    /// Encodes the definition of `part` for the peers protocol. `id` is the number by which this peer identifies
    /// the table.
    pub fn encode_definition(&self, id: u64, part: Part, out: &mut Vec<u8>) {
        let name = self.wire_name();
        let suffix = if part == Part::Ipv6 { IPV6_SUFFIX } else { "" };
        put_varint(out, id);
        put_varint(out, (name.len() + suffix.len()) as u64);
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(suffix.as_bytes());

        let key = self.spec.key;
        put_varint(out, KEY_TYPES.iter().find(|(_, known)| *known == key).map_or(0, |(number, _)| *number));
        put_varint(out, self.wire_key_length(part) as u64);
        put_varint(out, self.layout.columns().fold(0, |types, column| types | 1 << column.data.bit()));
        put_varint(out, self.spec.expire.map_or(0, |expire| expire.as_millis() as u64));

        for column in self.layout.columns() {
            let is_rate = column.data.format() == StorageFormat::Rate;
            if column.data.is_array() || is_rate {
                put_varint(out, column.data.bit().into());
            }
            if column.data.is_array() {
                put_varint(out, column.count.into());
            }
            if is_rate {
                put_varint(out, column.period.into());
            }
        }
    }

    /// Encodes the definition of `part`, preceded by its length.
    pub(super) fn put_definition(&self, part: Part, out: &mut Vec<u8>) {
        let mut definition = Vec::new();
        self.encode_definition(0, part, &mut definition);
        put_varint(out, definition.len() as u64);
        out.append(&mut definition);
    }

    /// Returns whether the keys of a received definition have this table's type and length.
    pub(super) fn has_key_of(&self, definition: &Definition) -> bool {
        definition.key == self.spec.key && definition.length == self.wire_key_length(definition.part)
    }

    /// Returns the key length of the peers protocol, which includes a string's terminating NUL.
    fn wire_key_length(&self, part: Part) -> usize {
        match part {
            Part::Main => self.spec.length + usize::from(self.spec.key == KeyType::String),
            Part::Ipv6 => IPV6_KEY_LEN,
        }
    }

    /// Encodes an entry's key and values.
    pub fn encode_entry(&self, entry: &Entry, out: &mut Vec<u8>) {
        self.encode_locked_entry(entry, &entry.words(), Timestamp::now(), out);
    }

    /// Encodes an entry whose data the caller has already locked.
    pub(super) fn encode_locked_entry(
        &self,
        entry: &Entry,
        words: &[u32],
        now: Timestamp,
        out: &mut Vec<u8>,
    ) {
        if self.spec.key == KeyType::String {
            put_varint(out, entry.key.len() as u64);
        }
        out.extend_from_slice(&entry.key);
        self.encode_values(words, now, out);
    }

    /// Encodes the values at the start of `words`.
    pub(super) fn encode_values(&self, words: &[u32], now: Timestamp, out: &mut Vec<u8>) {
        let now = now.millis();
        for (_, cell) in self.layout.cells() {
            match cell.format() {
                StorageFormat::Rate => {
                    let [start, count, previous] = cell.rate(words);
                    put_varint(out, rate::age(start, now).into());
                    put_varint(out, count.into());
                    put_varint(out, previous.into());
                }
                StorageFormat::Name => {
                    // The peers protocol lets a sender assign an ID to a server name and later send only that ID. lb
                    // does not use this: it assigns ID 1 to every name and sends the name in full each time.
                    let name = self.names.get(cell.read_unsummed(words, now));
                    let mut encoded = Vec::new();
                    if let Some(name) = name {
                        put_varint(&mut encoded, 1);
                        put_varint(&mut encoded, name.len() as u64);
                        encoded.extend_from_slice(name.as_bytes());
                    }
                    put_varint(out, encoded.len() as u64);
                    out.extend_from_slice(&encoded);
                }
                StorageFormat::Number | StorageFormat::Long => {
                    put_varint(out, cell.read_unsummed(words, now))
                }
            }
        }
    }

    /// Applies a peer's entry update. `ttl_millis` is the entry's remaining lifetime in milliseconds, and
    /// `strings` the peer's string dictionary. Returns `None` if the update is malformed.
    pub fn apply_peer_update(
        self: &Arc<Self>,
        definition: &Definition,
        ttl_millis: Option<u32>,
        mut bytes: &[u8],
        strings: &mut [Option<Arc<str>>; DICTIONARY_SIZE],
    ) -> Option<()> {
        let (key, values) = definition.entry(&mut bytes, strings)?;
        let Some(key) = self.local_key(definition, key) else { return Some(()) };
        self.store(&key, ttl_millis, &values, |_| true);
        if let Some(other) = self.write_to.load_full() {
            // The `write-to` table keeps its own counters, so copy only server assignments and
            // general-purpose tags (`gpt`).
            let is_copied = |data| matches!(data, Data::ServerId | Data::ServerKey | Data::Gpt0 | Data::Gpt);
            other.store(&key, ttl_millis, &values, is_copied);
        }
        Some(())
    }

    /// Applies an update that a replaced worker could not send to the peers, and queues it for them. An existing entry
    /// keeps its values, which may be more recent. Returns `None` if the update is malformed.
    pub fn adopt_peer_update(
        &self,
        definition: &Definition,
        mut bytes: &[u8],
        strings: &mut [Option<Arc<str>>; DICTIONARY_SIZE],
    ) -> Option<()> {
        let (key, values) = definition.entry(&mut bytes, strings)?;
        let Some(key) = self.local_key(definition, key) else { return Some(()) };
        if self.find(&key).is_none() {
            self.store(&key, None, &values, |_| true);
        }
        if let Some(journal) = &self.journal
            && let Some(entry) = self.find(&key)
        {
            journal.record(&entry);
        }
        Some(())
    }

    /// Converts a key received from a peer to the local key length. Returns `None` if the key types
    /// differ.
    pub(super) fn local_key(&self, definition: &Definition, key: &[u8]) -> Option<Key> {
        let length = if definition.part == Part::Ipv6 { IPV6_KEY_LEN } else { self.spec.length };
        let mut own = Key::from_slice(key.get(..length).unwrap_or(key));
        if self.spec.key == KeyType::Binary {
            own.resize(self.spec.length, 0);
        }
        (definition.key == self.spec.key).then_some(own)
    }

    fn store(
        &self,
        key: &Key,
        ttl_millis: Option<u32>,
        values: &[ReceivedValue],
        is_selected: impl Fn(Data) -> bool,
    ) {
        let now = Timestamp::now();
        let due = self.received_expiry(now, ttl_millis.map_or(0, u64::from));
        // Drop the peer's update if its key is new and the table is full.
        let Some(entry) = self.find_or_add_until(key, now, false, due) else { return };
        entry.expires_at.fetch_max(due, Relaxed);

        let mut words = entry.words();
        for ReceivedValue { column, index, value } in values {
            // Skip `conn_cur`: connections open on a peer are not open here.
            if column.data == Data::ConnCur || !is_selected(column.data) {
                continue;
            }
            let Some(cell) = self.layout.cell(column.data, *index) else { continue };
            // As in HAProxy, a peer's rate counts even if its period differs, as it does during a rolling change.
            let column = RemoteColumn { period: cell.period(), ..*column };
            self.store_value(cell, &mut words, now, &column, value);
        }
    }

    /// Stores a received value in an entry.
    pub(super) fn store_value(
        &self,
        cell: Cell,
        words: &mut [u32],
        now: Timestamp,
        column: &RemoteColumn,
        value: &Value,
    ) {
        match value {
            Value::Number(number) => cell.set(words, now.millis(), *number),
            Value::Name(name) => {
                let number = name.as_ref().map_or(0, |name| self.names.intern(name));
                cell.set(words, now.millis(), number);
            }
            Value::Rate([age, count, previous]) if cell.period() == column.period => {
                cell.set_rate(words, [now.millis().wrapping_sub(*age), *count, *previous]);
            }
            // A rate over a different period cannot be converted.
            Value::Rate(_) => {}
        }
    }
}

/// A value received from a peer, with its data type.
#[derive(Debug)]
pub(super) struct ReceivedValue {
    pub(super) column: RemoteColumn,
    /// Element index, for an array.
    pub(super) index: u32,
    pub(super) value: Value,
}

/// A decoded value of the peers protocol.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Number(u64),
    /// A rate counter: age of the period, current count and previous count.
    Rate([u32; rate::WORDS]),
    Name(Option<Arc<str>>),
}

impl Value {
    pub(super) fn is_zero(&self) -> bool {
        matches!(self, Self::Number(0) | Self::Rate([_, 0, 0]) | Self::Name(None))
    }

    /// Returns the value of a cumulative counter, or 0 for a rate or a name.
    pub(super) fn total(&self) -> u64 {
        if let Self::Number(number) = self { *number } else { 0 }
    }
}

fn take_value(
    format: StorageFormat,
    bytes: &mut &[u8],
    strings: &mut [Option<Arc<str>>; DICTIONARY_SIZE],
) -> Option<Value> {
    Some(match format {
        StorageFormat::Number | StorageFormat::Long => Value::Number(take_varint(bytes)?),
        StorageFormat::Rate => {
            // Truncate the rate's fields to 32 bits instead of rejecting larger values, which a sender can
            // produce when its clock wraps.
            let mut number = || take_varint(bytes).map(|number| number as u32);
            Value::Rate([number()?, number()?, number()?])
        }
        StorageFormat::Name => {
            let length = usize::try_from(take_varint(bytes)?).ok()?;
            let mut encoded = take_bytes(bytes, length)?;
            if encoded.is_empty() {
                return Some(Value::Name(None));
            }
            // The name is a 1-based dictionary ID, followed by the text if the sender defines or redefines that ID.
            let number = usize::try_from(take_varint(&mut encoded)?).ok()?.checked_sub(1)?;
            let string = strings.get_mut(number)?;
            if !encoded.is_empty() {
                let length = usize::try_from(take_varint(&mut encoded)?).ok()?;
                *string = Some(String::from_utf8_lossy(take_bytes(&mut encoded, length)?).into());
            }
            Value::Name(string.clone())
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn varints_match_the_protocol_specification() {
        let mut out = Vec::new();
        put_varint(&mut out, 0x1234);
        assert_eq!(out, [0xf4, 0x94, 0x01]);
        assert_eq!(take_varint(&mut &[0xf4, 0x94][..]), None);
        assert_eq!(take_varint(&mut &[0xff; 12][..]), None);
    }

    proptest! {
        #[test]
        fn varints_round_trip(value in any::<u64>(), shift in 0..64_u32) {
            let value = value >> shift;
            let mut out = Vec::new();
            put_varint(&mut out, value);
            out.push(7);
            let mut rest = &out[..];
            prop_assert_eq!(take_varint(&mut rest), Some(value));
            prop_assert_eq!(rest, [7]);
        }
    }

    #[test]
    fn new_entry_from_a_peer_keeps_its_remaining_lifetime() {
        const HOUR_MILLIS: u32 = 3_600_000;
        let mut spec = crate::base::table::tests::spec(10, &["gpc0"]);
        spec.expire = Some(std::time::Duration::from_millis(24 * u64::from(HOUR_MILLIS)));
        let table = Table::new(spec, false);
        table.store(&Key::from_slice(b"banned"), Some(HOUR_MILLIS), &[], |_| true);
        let left = table.left(&table.find(b"banned").unwrap()).unwrap();
        assert!(left <= u64::from(HOUR_MILLIS), "{left}");
    }

    /// Parses a table definition captured from HAProxy 3.2.
    #[test]
    fn haproxy_table_definition_is_parsed() {
        let theirs = b"\x03\x03arr\x04\x04\xf0\xf1\xfen\x00\x16\x02\x17\x03\x18\x02\xf0\xe2\x03";
        let definition = Definition::parse(theirs).unwrap();
        assert_eq!((definition.id, &*definition.name, definition.key), (3, "arr", KeyType::Ip));
        let shapes: Vec<_> =
            definition.columns.iter().map(|column| (column.data, column.count, column.period)).collect();
        assert_eq!(shapes, [(Data::Gpt, 2, 0), (Data::Gpc, 3, 0), (Data::GpcRate, 2, 10_000)]);
        assert!(Definition::parse(b"\x03\x03arr\x09\x04\x00\x00").is_none(), "unknown key type");
        assert!(Definition::parse(b"\x03\x03arr").is_none());
    }
}
