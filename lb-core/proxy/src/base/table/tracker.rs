//! Sticky counters: the stick table entries that a request or connection tracks (HAProxy manual 4.3,
//! `track-sc0`).

use super::wire::Part;
use super::{Data, Entry, Key, Table, Timestamp};
use haproxy_cfg_parser::model::KeyType;
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// An event that is counted in tracked entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Tracking of a key has started (`conn_cnt`, `conn_rate`).
    Connection,
    /// One more connection currently tracks the key (`conn_cur`).
    Open,
    /// A connection was accepted by the connection rules (`sess_cnt`).
    Session,
    /// An HTTP request (`http_req_cnt`).
    Request,
    /// An HTTP error caused by the client (`http_err_cnt`).
    Error,
    /// An HTTP failure caused by the server (`http_fail_cnt`).
    Failure,
    /// A protocol anomaly caused by the client (`glitch_cnt`).
    Glitch,
    /// Bytes received from the client.
    BytesIn,
    /// Bytes sent to the client.
    BytesOut,
}

impl Event {
    pub(super) const ALL: [Self; 9] = [
        Self::Connection,
        Self::Open,
        Self::Session,
        Self::Request,
        Self::Error,
        Self::Failure,
        Self::Glitch,
        Self::BytesIn,
        Self::BytesOut,
    ];

    /// Returns the counter and the rate that the event updates.
    pub(super) fn data(self) -> (Data, Option<Data>) {
        match self {
            Self::Connection => (Data::ConnCnt, Some(Data::ConnRate)),
            Self::Open => (Data::ConnCur, None),
            Self::Session => (Data::SessCnt, Some(Data::SessRate)),
            Self::Request => (Data::HttpReqCnt, Some(Data::HttpReqRate)),
            Self::Error => (Data::HttpErrCnt, Some(Data::HttpErrRate)),
            Self::Failure => (Data::HttpFailCnt, Some(Data::HttpFailRate)),
            Self::Glitch => (Data::GlitchCnt, Some(Data::GlitchRate)),
            Self::BytesIn => (Data::BytesInCnt, Some(Data::BytesInRate)),
            Self::BytesOut => (Data::BytesOutCnt, Some(Data::BytesOutRate)),
        }
    }

    pub(super) fn is_bytes(self) -> bool {
        matches!(self, Self::BytesIn | Self::BytesOut)
    }
}

/// RAII guard that tracks a stick table entry until it is dropped.
#[derive(Debug)]
pub struct Tracker {
    /// Table that contains the entry.
    pub table: Arc<Table>,
    /// The tracked entry.
    pub entry: Arc<Entry>,
}

impl Tracker {
    /// Starts tracking a key and counts `events` for it. Returns `None` if the table is full.
    pub fn new(table: &Arc<Table>, key: &[u8], events: &[(Event, u64)]) -> Option<Self> {
        Self::start(table, key, events, false)
    }

    /// Like [`Self::new`]. `is_resumed` is true for a connection that was taken over from another node. That
    /// connection counts in `conn_cur`, but not again in `conn_cnt` or `conn_rate`.
    #[inline]
    pub(crate) fn start(
        table: &Arc<Table>,
        key: &[u8],
        events: &[(Event, u64)],
        is_resumed: bool,
    ) -> Option<Self> {
        let now = Timestamp::now();
        let entry = table.find_or_add(key, now, true)?;
        let opening = [(Event::Connection, u64::from(!is_resumed)), (Event::Open, 1)];
        let mut words = entry.words();
        table.count_in(&mut words, &opening, now);
        table.count_in(&mut words, events, now);
        drop(words);
        table.touch_at(&entry, now);
        Some(Self { table: Arc::clone(table), entry })
    }

    /// Returns whether a later `track-sc` rule for `table` takes over this tracker's sticky counter. HAProxy leaves the
    /// counter vacant for an IPv6 client of a `type ip` table, and files rely on that to give each family its own table.
    pub(crate) fn yields_to(&self, table: &Table) -> bool {
        table.spec.key == KeyType::Ipv6 && self.table.part_of(&self.entry) == Part::Ipv6
    }

    /// Counts events in the tracked entry.
    pub(crate) fn count(&self, events: &[(Event, u64)]) {
        let is_counted = |(event, _): &(Event, u64)| self.table.layout.counts(*event);
        if self.table.journal.is_none() && !events.iter().any(is_counted) {
            return;
        }
        self.table.count(&self.entry, events, Timestamp::now());
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        let now = Timestamp::now();
        if let Some(cell) = self.table.layout.cell(Data::ConnCur, 0) {
            let mut words = self.entry.words();
            let open = cell.read_unsummed(&words, 0).saturating_sub(1);
            cell.set(&mut words, 0, open);
        }
        self.table.touch_at(&self.entry, now);
        self.entry.trackers.fetch_sub(1, Relaxed);
    }
}

/// RAII guard that keeps a stick table entry from expiring, without counting a connection.
#[derive(Debug)]
pub struct Hold {
    pub table: Arc<Table>,
    pub entry: Arc<Entry>,
}

impl Hold {
    /// Finds or creates the entry for `key` and keeps it from expiring. Returns `None` if the table is full.
    pub fn new(table: &Arc<Table>, key: &[u8]) -> Option<Self> {
        Some(Self { entry: table.find_or_add(key, Timestamp::now(), true)?, table: Arc::clone(table) })
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.table.touch(&self.entry);
        self.entry.trackers.fetch_sub(1, Relaxed);
    }
}

/// Sticky counters, indexed by their number (`sc0`, `sc1`, ...).
#[derive(Debug, Default)]
pub struct Tracked(SmallVec<[Slot; 2]>);

/// The state of one sticky counter.
#[derive(Debug)]
enum Slot {
    Tracking(Tracker),
    /// A key is tracked until a later rule uses the counter.
    Provisional(Tracker),
    /// No key is tracked, possibly because a full table has refused it.
    Vacant(Option<Box<RefusedKey>>),
}

/// A key for which a `track-sc` rule found no room.
#[derive(Clone, Debug)]
struct RefusedKey {
    table: Arc<Table>,
    key: Key,
}

impl Tracked {
    /// Returns the tracker of a sticky counter, if it is in use.
    #[inline]
    pub(crate) fn get(&self, number: usize) -> Option<&Tracker> {
        match self.0.get(number)? {
            Slot::Tracking(tracker) | Slot::Provisional(tracker) => Some(tracker),
            Slot::Vacant(_) => None,
        }
    }

    /// Assigns a tracker to a sticky counter, unless the counter has one that does not yield to it.
    pub(crate) fn set(&mut self, number: usize, tracker: Tracker) {
        if let Some(Slot::Tracking(current)) = self.0.get_mut(number)
            && current.yields_to(&tracker.table)
        {
            *current = tracker;
            return;
        }
        self.fill(number, Slot::Tracking(tracker));
    }

    /// Records that `table` had no room for the `key` of a sticky counter. A later rule may still use the counter.
    #[cold]
    pub(crate) fn set_refused(&mut self, number: usize, table: &Arc<Table>, key: Key) {
        self.fill(number, Slot::Vacant(Some(Box::new(RefusedKey { table: Arc::clone(table), key }))));
    }

    #[inline]
    fn fill(&mut self, number: usize, new: Slot) {
        if self.0.len() <= number {
            self.0.resize_with(number + 1, || Slot::Vacant(None));
        }
        if let Some(slot @ (Slot::Vacant(_) | Slot::Provisional(_))) = self.0.get_mut(number) {
            *slot = new;
        }
    }

    /// Lets a later rule replace the tracker of a sticky counter.
    pub(crate) fn make_provisional(&mut self, number: usize) {
        let Some(slot) = self.0.get_mut(number) else { return };
        *slot = match std::mem::replace(slot, Slot::Vacant(None)) {
            Slot::Tracking(tracker) => Slot::Provisional(tracker),
            other => other,
        };
    }

    pub(crate) fn is_provisional(&self, number: usize) -> bool {
        matches!(self.0.get(number), Some(Slot::Provisional(_)))
    }

    /// Stops tracking the sticky counters whose numbers are not in `kept`.
    pub(crate) fn retain(&mut self, kept: &[usize]) {
        for (number, slot) in self.0.iter_mut().enumerate() {
            if !kept.contains(&number) && !matches!(slot, Slot::Vacant(_)) {
                *slot = Slot::Vacant(None);
            }
        }
    }

    /// Returns whether a sticky counter is vacant because its table was full.
    pub(crate) fn is_refused(&self, number: usize) -> bool {
        matches!(self.0.get(number), Some(Slot::Vacant(Some(_))))
    }

    /// Returns whether any sticky counter is vacant because `table` had no room for `key`.
    pub(crate) fn is_key_refused(&self, table: &Arc<Table>, key: &Key) -> bool {
        self.0.iter().any(|slot| match slot {
            Slot::Vacant(Some(refused)) => Arc::ptr_eq(&refused.table, table) && refused.key == *key,
            _ => false,
        })
    }

    /// Returns counters that track copies of the entries, so that changes do not reach the tables.
    pub(crate) fn detached_copy(&self) -> Self {
        let copy = |slot: &Slot| match slot {
            Slot::Tracking(Tracker { table, entry }) | Slot::Provisional(Tracker { table, entry }) => {
                Slot::Tracking(Tracker { table: Arc::clone(table), entry: Arc::new(entry.detached_copy()) })
            }
            Slot::Vacant(refused) => Slot::Vacant(refused.clone()),
        };
        Self(self.0.iter().map(copy).collect())
    }

    /// Returns the highest sticky counter number in use, plus one.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether no sticky counter is in use.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
