//! Data types and memory layout of stick table entries. Values are stored as 32-bit words, in the
//! order that `show table` prints them.
//!
//! A `Layout` has one `Column` for each stored data type, and a `Cell` locates one value of a column. For example,
//! `store conn_cur,gpc(2)` gives two columns and three cells. None of these types holds any data: their methods take
//! the `words` of an entry. Their `now` argument is in milliseconds and only affects rates, so callers pass 0 for
//! other values.

use super::blocks::{Block, NodeBlocks};
use super::cluster::Stamp;
use super::{Event, Timestamp, rate};
use haproxy_cfg_parser::model::Stored;

/// A data type that a stick table can `store`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    ServerId,
    Gpt0,
    Gpc0,
    Gpc0Rate,
    ConnCnt,
    ConnRate,
    ConnCur,
    SessCnt,
    SessRate,
    HttpReqCnt,
    HttpReqRate,
    HttpErrCnt,
    HttpErrRate,
    BytesInCnt,
    BytesInRate,
    BytesOutCnt,
    BytesOutRate,
    Gpc1,
    Gpc1Rate,
    ServerKey,
    HttpFailCnt,
    HttpFailRate,
    Gpt,
    Gpc,
    GpcRate,
    GlitchCnt,
    GlitchRate,
}

/// Number of data types.
const DATA_TYPE_COUNT: usize = 27;

/// Storage format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StorageFormat {
    /// A 32-bit integer.
    Number,
    /// A 64-bit integer.
    Long,
    /// A rate counter: events per period.
    Rate,
    /// ID of an interned server name; 0 means none.
    Name,
}

impl StorageFormat {
    fn words(self) -> usize {
        match self {
            Self::Number | Self::Name => 1,
            Self::Long => 2,
            Self::Rate => rate::WORDS,
        }
    }
}

#[rustfmt::skip]
const DATA_TYPES: [(&str, Data, StorageFormat); DATA_TYPE_COUNT] = [
    ("server_id", Data::ServerId, StorageFormat::Number),
    ("gpt0", Data::Gpt0, StorageFormat::Number),
    ("gpc0", Data::Gpc0, StorageFormat::Number),
    ("gpc0_rate", Data::Gpc0Rate, StorageFormat::Rate),
    ("conn_cnt", Data::ConnCnt, StorageFormat::Number),
    ("conn_rate", Data::ConnRate, StorageFormat::Rate),
    ("conn_cur", Data::ConnCur, StorageFormat::Number),
    ("sess_cnt", Data::SessCnt, StorageFormat::Number),
    ("sess_rate", Data::SessRate, StorageFormat::Rate),
    ("http_req_cnt", Data::HttpReqCnt, StorageFormat::Number),
    ("http_req_rate", Data::HttpReqRate, StorageFormat::Rate),
    ("http_err_cnt", Data::HttpErrCnt, StorageFormat::Number),
    ("http_err_rate", Data::HttpErrRate, StorageFormat::Rate),
    ("bytes_in_cnt", Data::BytesInCnt, StorageFormat::Long),
    ("bytes_in_rate", Data::BytesInRate, StorageFormat::Rate),
    ("bytes_out_cnt", Data::BytesOutCnt, StorageFormat::Long),
    ("bytes_out_rate", Data::BytesOutRate, StorageFormat::Rate),
    ("gpc1", Data::Gpc1, StorageFormat::Number),
    ("gpc1_rate", Data::Gpc1Rate, StorageFormat::Rate),
    ("server_key", Data::ServerKey, StorageFormat::Name),
    ("http_fail_cnt", Data::HttpFailCnt, StorageFormat::Number),
    ("http_fail_rate", Data::HttpFailRate, StorageFormat::Rate),
    ("gpt", Data::Gpt, StorageFormat::Number),
    ("gpc", Data::Gpc, StorageFormat::Number),
    ("gpc_rate", Data::GpcRate, StorageFormat::Rate),
    ("glitch_cnt", Data::GlitchCnt, StorageFormat::Number),
    ("glitch_rate", Data::GlitchRate, StorageFormat::Rate),
];

impl Data {
    /// Returns the data type with this `store` keyword.
    pub fn of(name: &str) -> Option<Self> {
        DATA_TYPES.iter().find(|(known, ..)| *known == name).map(|(_, data, _)| *data)
    }

    /// Returns the data type's `store` keyword.
    pub fn name(self) -> &'static str {
        DATA_TYPES[self as usize].0
    }

    pub(super) fn format(self) -> StorageFormat {
        DATA_TYPES[self as usize].2
    }

    /// Iterates over all data types.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        DATA_TYPES.iter().map(|(_, data, _)| *data)
    }

    /// Returns the data type's number in the peers protocol.
    pub(super) fn bit(self) -> u32 {
        self as u32
    }

    /// Returns whether the value is a counter that is summed over cluster nodes.
    fn is_additive(self) -> bool {
        !matches!(self, Self::ServerId | Self::ServerKey | Self::Gpt0 | Self::Gpt)
    }

    /// Returns whether the data type is an array.
    pub fn is_array(self) -> bool {
        matches!(self, Self::Gpt | Self::Gpc | Self::GpcRate)
    }

    /// Returns the array element that is equivalent to a legacy data type. For example, `gpc0` is element 0
    /// of `gpc`.
    fn array(self) -> Option<(Self, u32)> {
        Some(match self {
            Self::Gpt0 => (Self::Gpt, 0),
            Self::Gpc0 => (Self::Gpc, 0),
            Self::Gpc1 => (Self::Gpc, 1),
            Self::Gpc0Rate => (Self::GpcRate, 0),
            Self::Gpc1Rate => (Self::GpcRate, 1),
            _ => return None,
        })
    }
}

/// Location of one stored data type within each entry of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column {
    /// The data type that the column holds.
    pub data: Data,
    /// The number of values: 1, or more for arrays.
    pub count: u32,
    /// The period of a rate, in milliseconds.
    pub period: u32,
    /// Offset of the column's first word.
    offset: usize,
    /// Index of the column's first value among all values of an entry.
    first_value_index: u32,
    /// Location, within an entry, of the counts that other cluster nodes contribute to this column. All
    /// fields are zero if the column is not summed over nodes.
    blocks: NodeBlocks,
}

/// Location of a single value, or array element, within an entry.
#[derive(Clone, Copy, Debug)]
pub struct Cell {
    format: StorageFormat,
    offset: usize,
    period: u32,
    /// Zero-based position of this value in a stick-table entry. Each array element counts as one value.
    number: u32,
    /// Location, within an entry, of the counts that other cluster nodes contribute to this value. All
    /// fields are zero if the value is not summed over nodes.
    blocks: NodeBlocks,
}

/// Memory layout of a table's entries.
#[derive(Debug)]
pub struct Layout {
    columns: [Option<Column>; DATA_TYPE_COUNT],
    /// The values of `columns` in order. Replication visits them for each changed entry.
    cells: Vec<(Data, Cell)>,
    /// Size of an entry in 32-bit words, excluding the counts that it stores for other cluster nodes.
    pub(super) words: usize,
    /// Layout of the per-node areas of a stick-table entry. In a table that is replicated across the
    /// cluster, each entry stores every node's counts separately.
    pub(super) blocks: NodeBlocks,
    /// Offset of the stamps in an entry of a cluster table: that of the last clear, that of this node's last
    /// `set table`, then for each value that of its last overwrite and that of this node's last increment.
    stamps_offset: usize,
    /// One bit for each [`Event`] that a column counts.
    events: u16,
}

impl Layout {
    /// Computes the entry layout for the data types in `store`. `stores_servers` adds `server_id` and
    /// `server_key`. `is_clustered` is set for a table that is replicated across the cluster, and adds space for
    /// per-node counts and replication state.
    pub(super) fn new(store: &[Stored], stores_servers: bool, is_clustered: bool) -> Self {
        let mut layout = Self {
            columns: [None; DATA_TYPE_COUNT],
            cells: Vec::new(),
            words: 0,
            blocks: NodeBlocks::default(),
            stamps_offset: 0,
            events: 0,
        };

        let mut values = 0;
        for (name, data, format) in DATA_TYPES {
            let item = store.iter().find(|item| item.name == name);
            let implied = stores_servers && matches!(data, Data::ServerId | Data::ServerKey);
            if item.is_none() && !implied {
                continue;
            }

            let (count, period) = item.map_or((1, 0), |item| (item.count, item.period.as_millis()));
            // Clamp a zero period to 1 ms.
            let period = u32::try_from(period).unwrap_or(u32::MAX).max(1);
            let offset = layout.words;
            layout.columns[data as usize] = Some(Column {
                data,
                count,
                period,
                offset,
                first_value_index: values,
                blocks: NodeBlocks::default(),
            });
            layout.words += format.words() * count as usize;
            values += count;
        }

        for event in Event::ALL {
            let (count, rate) = event.data();
            let is_stored = |data| layout.cell(data, 0).is_some();
            if is_stored(count) || rate.is_some_and(is_stored) {
                layout.events |= 1 << event as u16;
            }
        }

        if is_clustered {
            // This node's block holds its values, and then the stamps.
            layout.stamps_offset = layout.words;
            layout.words += Stamp::WORDS * (2 + 2 * values as usize);
            layout.blocks = NodeBlocks::new(layout.words, layout.stamps_offset);
            for column in layout.columns.iter_mut().flatten().filter(|column| column.data.is_additive()) {
                column.blocks = layout.blocks;
            }
        }

        for column in layout.columns.iter().flatten() {
            let cells = (0..column.count).filter_map(|index| column.cell(index));
            layout.cells.extend(cells.map(|cell| (column.data, cell)));
        }
        layout
    }

    /// Iterates over the stored columns in order.
    pub fn columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().flatten()
    }

    /// Iterates over all values in order, each with its data type.
    pub(super) fn cells(&self) -> impl Iterator<Item = (Data, Cell)> {
        self.cells.iter().copied()
    }

    /// Returns whether the table stores a counter or rate that `event` updates.
    #[inline]
    pub(super) fn counts(&self, event: Event) -> bool {
        self.events & (1 << event as u16) != 0
    }

    /// Returns the location of a value or array element, or `None` if the table does not store it.
    #[inline]
    pub fn cell(&self, data: Data, index: u32) -> Option<Cell> {
        let (column, index) = match (self.columns[data as usize], data.array()) {
            (Some(column), _) => (column, index),
            (None, Some((array, index))) => (self.columns[array as usize]?, index),
            (None, None) => return None,
        };
        column.cell(index)
    }

    /// Returns the stamp of the last clear of an entry's key in a cluster table.
    pub(super) fn cleared_at(&self, words: &[u32]) -> Stamp {
        Stamp::load(words, self.stamps_offset)
    }

    /// Returns the stamp of a value's last overwrite in a cluster table.
    pub(super) fn written_at(&self, cell: Cell, words: &[u32]) -> Stamp {
        Stamp::load(words, self.stamp_offset(cell))
    }

    /// Records that a command on this node has set the key of a cluster table's entry at `stamp`.
    pub(super) fn mark_key_set(&self, words: &mut [u32], stamp: Stamp) {
        stamp.store(words, self.stamps_offset + Stamp::WORDS);
    }

    /// Returns the stamp of the last overwrite of an entry's key or values, or of its last clear.
    pub(super) fn newest_stamp(&self, words: &[u32]) -> Stamp {
        let of_key = self.cleared_at(words).max(Stamp::load(words, self.stamps_offset + Stamp::WORDS));
        self.cells().map(|(_, cell)| self.written_at(cell, words)).fold(of_key, Stamp::max)
    }

    fn stamp_offset(&self, cell: Cell) -> usize {
        self.stamps_offset + Stamp::WORDS * (2 + 2 * cell.number as usize)
    }

    /// Records that this node has incremented a counter of a cluster table at `stamp`.
    pub(super) fn mark_counted(&self, cell: Cell, words: &mut [u32], stamp: Stamp) {
        stamp.store(words, self.stamp_offset(cell) + Stamp::WORDS);
    }

    /// Returns whether this node has incremented a counter well after the write at `stamp`.
    pub(super) fn is_counted_after(&self, cell: Cell, words: &[u32], stamp: Stamp) -> bool {
        Stamp::load(words, self.stamp_offset(cell) + Stamp::WORDS).is_well_after(stamp)
    }

    /// Returns whether this node has incremented any counter that the clear at `stamp` resets, well after it.
    pub(super) fn has_counts_after(&self, words: &[u32], stamp: Stamp) -> bool {
        self.cells().any(|(data, cell)| data != Data::ConnCur && self.is_counted_after(cell, words, stamp))
    }

    /// Resets a value of a cluster table to zero for all nodes, because of the overwrite at `stamp`.
    ///
    /// If the overwrite arrives late, for example after a partition, this node may have counted a ban since. It then keeps
    /// its whole count, because it cannot tell how much of it is older.
    pub(super) fn reset(&self, cell: Cell, words: &mut [u32], stamp: Stamp) {
        let kept_blocks = usize::from(self.is_counted_after(cell, words, stamp));
        for block in cell.blocks.all(words).skip(kept_blocks) {
            cell.in_block(block).set(words, 0, 0);
        }
        stamp.store(words, self.stamp_offset(cell));
    }

    /// Resets the values that are older than the clear at `stamp`, except `conn_cur`. Returns false if the entry has
    /// already seen that clear or a later one.
    pub(super) fn apply_clear(&self, words: &mut [u32], stamp: Stamp) -> bool {
        if stamp <= self.cleared_at(words) {
            return false;
        }
        stamp.store(words, self.stamps_offset);
        for (data, cell) in self.cells() {
            if data != Data::ConnCur && self.written_at(cell, words) < stamp {
                self.reset(cell, words, stamp);
            }
        }
        true
    }
}

impl Column {
    /// Returns the location of one element, or `None` if the index is out of range.
    #[inline]
    pub fn cell(&self, index: u32) -> Option<Cell> {
        let format = self.data.format();
        (index < self.count).then(|| Cell {
            format,
            offset: self.offset + format.words() * index as usize,
            period: self.period,
            number: self.first_value_index + index,
            blocks: self.blocks,
        })
    }
}

impl Cell {
    pub(super) fn format(self) -> StorageFormat {
        self.format
    }

    /// Returns the current time in milliseconds if this value is a rate counter. Other values do not depend
    /// on time, so for them it skips the clock read and returns 0.
    #[inline]
    pub(super) fn now(self) -> u32 {
        if self.format == StorageFormat::Rate { Timestamp::now().millis() } else { 0 }
    }

    /// Returns the period of a rate, in milliseconds.
    pub(super) fn period(self) -> u32 {
        self.period
    }

    /// Reads the value at time `now`, summed over all nodes in a cluster table.
    #[inline]
    pub(super) fn read(self, words: &[u32], now: u32) -> u64 {
        if self.is_summed() { self.sum(words, now) } else { self.read_unsummed(words, now) }
    }

    fn sum(self, words: &[u32], now: u32) -> u64 {
        let cells = self.blocks.all(words).map(|block| self.in_block(block));
        if self.format == StorageFormat::Rate {
            return rate::sum(cells.map(|cell| cell.rate(words)), self.period, now);
        }
        cells.fold(0, |sum: u64, cell| sum.saturating_add(cell.read_unsummed(words, now)))
    }

    /// Returns the location of this value in the block of one cluster node.
    pub(super) fn in_block(self, block: Block) -> Self {
        Self { offset: self.offset + block.offset(), ..self }
    }

    /// Returns whether the value is summed over cluster nodes.
    #[inline]
    pub(super) fn is_summed(self) -> bool {
        self.blocks.is_clustered()
    }

    /// Adds to this node's part of a rate in a cluster table, in the period that the other nodes have started.
    pub(super) fn add_to_shared_rate(self, words: &mut [u32], now: u32, amount: u64) {
        let rates = self.blocks.all(words).map(|block| self.in_block(block).rate(words));
        let rate = rate::add_in_step(rates, self.period, now, amount as u32);
        self.set_rate(words, rate);
    }

    pub(super) fn rate(self, words: &[u32]) -> [u32; rate::WORDS] {
        words.get(self.offset..).and_then(|rest| rest.first_chunk().copied()).unwrap_or_default()
    }

    pub(super) fn set_rate(self, words: &mut [u32], rate: [u32; rate::WORDS]) {
        if let Some(place) = words.get_mut(self.offset..).and_then(|rest| rest.first_chunk_mut()) {
            *place = rate;
        }
    }

    /// Reads the value without adding other nodes' counts.
    #[inline]
    pub(super) fn read_unsummed(self, words: &[u32], now: u32) -> u64 {
        let rest = words.get(self.offset..).unwrap_or_default();
        match (self.format, rest) {
            (StorageFormat::Number | StorageFormat::Name, [value, ..]) => u64::from(*value),
            (StorageFormat::Long, [low, high, ..]) => u64::from(*high) << 32 | u64::from(*low),
            (StorageFormat::Rate, [start, count, previous, ..]) => {
                u64::from(rate::read(&[*start, *count, *previous], self.period, now))
            }
            _ => 0,
        }
    }

    /// Adds to the value, wrapping on overflow as HAProxy does.
    #[inline]
    pub(super) fn add(self, words: &mut [u32], now: u32, amount: u64) {
        if self.format != StorageFormat::Rate {
            let value = self.read_unsummed(words, now).wrapping_add(amount);
            self.set(words, now, value);
        } else if let Some(rate) = words.get_mut(self.offset..).and_then(|rest| rest.first_chunk_mut()) {
            rate::add(rate, self.period, now, amount as u32);
        }
    }

    /// Overwrites the value.
    pub(super) fn set(self, words: &mut [u32], now: u32, value: u64) {
        let rest = words.get_mut(self.offset..).unwrap_or_default();
        match (self.format, rest) {
            (StorageFormat::Number | StorageFormat::Name, [word, ..]) => *word = value as u32,
            (StorageFormat::Long, [low, high, ..]) => {
                *low = value as u32;
                *high = (value >> 32) as u32;
            }
            (StorageFormat::Rate, rest) => {
                if let Some(rate) = rest.first_chunk_mut() {
                    rate::set(rate, now, value as u32);
                }
            }
            _ => {}
        }
    }

    /// Copies a value of the same format from another entry.
    pub(super) fn copy(self, words: &mut [u32], from: Self, source_words: &[u32]) {
        let length = self.format.words();
        if let Some(target) = words.get_mut(self.offset..self.offset + length)
            && let Some(source) = source_words.get(from.offset..from.offset + length)
        {
            target.copy_from_slice(source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_types_are_listed_in_discriminant_order() {
        for (index, (name, data, _)) in DATA_TYPES.iter().enumerate() {
            assert_eq!(*data as usize, index, "{name}");
        }
    }
}
