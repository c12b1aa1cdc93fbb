//! Stick counters: entries that exchanges and connections track (manual 4.3 "track-sc0").

use super::{Data, Entry, Moment, Table};
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// What is counted of those who are tracked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A key came to be tracked ...
    Connection,
    /// ... and is now.
    Open,
    /// A connection that its rules let in.
    Session,
    /// A request.
    Request,
    /// An error that the client made.
    Error,
    /// A failure of a server.
    Failure,
    /// Something odd that the client has done, which is no request.
    Glitch,
    /// Bytes from the client.
    BytesIn,
    /// Bytes to it.
    BytesOut,
}

impl Event {
    /// The counter and the rate that it moves.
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

/// An entry that is tracked for as long as this lives.
#[derive(Debug)]
pub struct Tracker {
    /// The table.
    pub table: Arc<Table>,
    /// The entry.
    pub entry: Arc<Entry>,
}

impl Tracker {
    /// Tracks a key, and counts that with `events`; none: the table is full.
    pub fn new(table: &Arc<Table>, key: &[u8], events: &[(Event, u64)]) -> Option<Self> {
        let now = Moment::now();
        let entry = table.find_or_add(key, now, true)?;
        table.touch_at(&entry, now);
        table.count(&entry, [(Event::Connection, 1), (Event::Open, 1)].iter().chain(events), now);
        Some(Self { table: Arc::clone(table), entry })
    }

    /// Counts events.
    pub fn count(&self, events: &[(Event, u64)]) {
        let now = Moment::now();
        self.table.count(&self.entry, events, now);
        // Peers must see the counts of a connection that stays open.
        self.table.touch_at(&self.entry, now);
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        let now = Moment::now();
        if let Some(cell) = self.table.layout.cell(Data::ConnCur, 0) {
            let mut words = self.entry.words();
            let open = cell.own(&words, 0).saturating_sub(1);
            cell.set(&mut words, 0, open);
        }
        self.table.touch_at(&self.entry, now);
        self.entry.trackers.fetch_sub(1, Relaxed);
    }
}

/// Stick counters by their numbers.
#[derive(Debug, Default)]
pub struct Tracked(SmallVec<[Option<Tracker>; 2]>);

impl Tracked {
    /// The counter of a number, if it tracks something.
    #[inline]
    pub fn get(&self, number: usize) -> Option<&Tracker> {
        self.0.get(number)?.as_ref()
    }

    /// Has a counter that tracks nothing track that.
    pub fn set(&mut self, number: usize, tracker: Tracker) {
        if self.0.len() <= number {
            self.0.resize_with(number + 1, || None);
        }
        if let Some(slot) = self.0.get_mut(number) {
            slot.get_or_insert(tracker);
        }
    }

    /// The number after the greatest in use.
    #[inline]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Nothing is tracked.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
