//! An index of the loads of a large table's members, so that a selection need not read every server.
//!
//! The index is updated lazily. Requests report changes of a server's load to the backend's [`LoadLog`], and the next
//! user of the index reads them. The rest of a table is immutable, but all its versions share this index.

use super::leastconn::{FULL, Rank, rank};
use super::roster::Servers;
use crate::base::balance::Member;
use crate::base::balance::bitset::BitSet;
use crate::base::ranking::{PrefixSums, Tournament};
use crate::model::server::{LoadLog, Server, ServerPool};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

/// Number of outdated ranks that one selection corrects before it scans all servers instead.
const MAX_CORRECTIONS: usize = 64;

/// The queries that an index serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Only [`Loads::next_vacancy`]. Requests take no lock for it until a server is found to be full.
    #[default]
    Vacancies,
    /// Also [`Loads::least_loaded`], for `balance leastconn`.
    Ranks,
    /// Also the sums of the loads and weights, for `hash-balance-factor`.
    Sums,
}

#[derive(Debug)]
pub(super) struct LoadIndex {
    pool: Arc<ServerPool>,
    loads: Mutex<Loads>,
}

#[derive(Debug, Default)]
pub(super) struct Loads {
    purpose: Purpose,
    /// The members, by their index.
    entries: Vec<Option<Entry>>,
    /// The index of each member, by its `uid`.
    indices: foldhash::HashMap<usize, u32>,
    /// The read position in the backend's [`LoadLog`].
    cursor: Option<usize>,
    /// The members that may be below their connection limit. All others are marked as full in the [`LoadLog`].
    vacancies: BitSet,
    /// The [`Entry::vacant_at`] and the index of each member that has one.
    rising_limits: BTreeSet<(u32, u32)>,
    /// The members' ranks. A rise in load is only noticed, and corrected, when that server is about to be selected.
    ranks: Tournament<Rank>,
    /// The index whose rank was last refreshed. Each selection refreshes the next, because with `minconn` a server's
    /// limit can rise without an entry in the log.
    refreshed: usize,
    weights: PrefixSums,
    /// The sum of [`Entry::served`].
    served: u64,
}

#[derive(Debug)]
struct Entry {
    server: Arc<Server>,
    weight: u32,
    /// The server's number of requests when it was last read.
    served: u32,
    /// For a full server with `minconn`: the backend's load at which its limit admits another request.
    vacant_at: Option<u32>,
}

/// The result of [`Loads::least_loaded`].
pub(super) enum LeastLoaded {
    Server(u32),
    AllFull,
    /// Too many ranks are outdated, so the caller must scan the servers.
    Unknown,
}

impl LoadIndex {
    /// Returns `None` if there are no `members`.
    pub(super) fn new(members: &[Member], servers: &Servers, purpose: Purpose) -> Option<Self> {
        let pool = Arc::clone(&servers.get(members.first()?.index)?.pool);
        pool.load_log.subscribe(match purpose {
            Purpose::Vacancies => 0,
            Purpose::Ranks => LoadLog::DECREASES,
            Purpose::Sums => LoadLog::DECREASES | LoadLog::INCREASES,
        });

        // Start reading the log before the servers, so that no change is missed.
        let mut loads = Loads { purpose, ..Loads::default() };
        loads.read_log(&pool);
        for member in members {
            loads.insert(member.index, servers.get(member.index)?, member.weight);
        }
        Some(Self { pool, loads: Mutex::new(loads) })
    }

    /// Locks the index, and brings it up to date.
    pub(super) fn lock(&self) -> MutexGuard<'_, Loads> {
        let mut loads = self.loads.lock();
        loads.read_log(&self.pool);
        loads.reopen_risen_limits(&self.pool);
        loads
    }

    /// Adds, changes or removes the member at `index`.
    pub(super) fn set(&self, index: u32, member: Option<(&Arc<Server>, Member)>) {
        let mut loads = self.loads.lock();
        loads.remove(index);
        if let Some((server, member)) = member {
            loads.insert(index, server, member.weight);
        }
    }
}

impl Loads {
    /// Returns the lowest index, from `from` on, of a member that is below its connection limit.
    pub(super) fn next_vacancy(&mut self, from: u32) -> Option<u32> {
        loop {
            let position = self.vacancies.first_from(from as usize)?;
            let index = position as u32;
            if let Some(Some(entry)) = self.entries.get_mut(position) {
                let server = &entry.server;
                if server.has_free_slot() || !server.pool.load_log.mark_full(server) {
                    return Some(index);
                }
                entry.vacant_at = server.load_for_next_slot();
                self.rising_limits.extend(entry.vacant_at.map(|load| (load, index)));
            }
            self.vacancies.remove(position);
        }
    }

    /// Finds the member with the lowest [`Rank`].
    pub(super) fn least_loaded(&mut self) -> LeastLoaded {
        self.refreshed = (self.refreshed + 1) % self.entries.len().max(1);
        self.ranks.set(self.refreshed, self.current_rank(self.refreshed));

        // The lowest stored rank wins, unless it has risen since it was stored.
        for _ in 0..MAX_CORRECTIONS {
            let Some((stored_rank, position)) = self.ranks.lowest() else { break };
            if stored_rank == FULL {
                let has_vacancy = self.next_vacancy(0).is_some();
                return if has_vacancy { LeastLoaded::Unknown } else { LeastLoaded::AllFull };
            }
            let rank = self.current_rank(position);
            if rank <= stored_rank {
                return LeastLoaded::Server(position as u32);
            }
            self.ranks.set(position, rank);
        }
        LeastLoaded::Unknown
    }

    /// Returns the number of requests that the members are serving.
    pub(super) fn served(&self) -> u64 {
        self.served
    }

    pub(super) fn total_weight(&self) -> u64 {
        self.weights.sum_before(self.entries.len()).unsigned_abs()
    }

    /// Returns the sums of the members' weights before `index`, and up to and including it.
    pub(super) fn weight_range(&self, index: u32) -> Range<u64> {
        let sum_before = |position: usize| self.weights.sum_before(position).unsigned_abs();
        sum_before(index as usize)..sum_before(index as usize + 1)
    }

    /// Reads the load of every member again.
    pub(super) fn refresh_all(&mut self) {
        for position in 0..self.entries.len() {
            self.refresh(position as u32);
        }
    }

    fn current_rank(&self, position: usize) -> Rank {
        match self.entries.get(position) {
            Some(Some(entry)) => rank(&entry.server, entry.weight),
            _ => FULL,
        }
    }

    /// Refreshes the members whose load has changed, or all of them if the log has dropped some entries.
    fn read_log(&mut self, pool: &ServerPool) {
        let mut cursor = self.cursor;
        let mut is_complete = false;
        if let Some(uids) = pool.load_log.lock().read(&mut cursor) {
            is_complete = true;
            for uid in uids {
                if let Some(&index) = self.indices.get(&uid) {
                    self.refresh(index);
                }
            }
        }
        self.cursor = cursor;
        if !is_complete {
            self.refresh_all();
        }
    }

    /// Refreshes the full members whose limit has risen with the backend's load (`minconn`).
    fn reopen_risen_limits(&mut self, pool: &ServerPool) {
        while let Some(&(load, index)) = self.rising_limits.first()
            && load <= pool.load()
        {
            self.rising_limits.pop_first();
            self.refresh(index);
        }
    }

    fn refresh(&mut self, index: u32) {
        let position = index as usize;
        let Some(Some(entry)) = self.entries.get_mut(position) else { return };
        self.vacancies.insert(position);
        if let Some(load) = entry.vacant_at.take() {
            self.rising_limits.remove(&(load, index));
        }

        match self.purpose {
            Purpose::Vacancies => {}
            Purpose::Ranks => self.ranks.set(position, rank(&entry.server, entry.weight)),
            Purpose::Sums => {
                let served = entry.server.served.load(SeqCst);
                self.served = self.served + u64::from(served) - u64::from(entry.served);
                entry.served = served;
            }
        }
    }

    /// Adds a member at an unused `index`.
    fn insert(&mut self, index: u32, server: &Arc<Server>, weight: u32) {
        let position = index as usize;
        if position >= self.entries.len() {
            self.grow((position + 1).next_power_of_two());
        }
        self.entries[position] =
            Some(Entry { server: Arc::clone(server), weight, served: 0, vacant_at: None });
        self.indices.insert(server.uid, index);
        self.weights.add(position, weight.into());
        self.refresh(index);
    }

    fn remove(&mut self, index: u32) {
        let position = index as usize;
        let Some(entry) = self.entries.get_mut(position).and_then(Option::take) else { return };
        self.indices.remove(&entry.server.uid);
        self.vacancies.remove(position);
        if let Some(load) = entry.vacant_at {
            self.rising_limits.remove(&(load, index));
        }
        self.ranks.set(position, FULL);
        self.weights.add(position, -i64::from(entry.weight));
        self.served -= u64::from(entry.served);
    }

    /// Makes room for the indices below `len`. The trees that the purpose does not need stay empty, and ignore changes.
    fn grow(&mut self, len: usize) {
        self.entries.resize_with(len, || None);
        match self.purpose {
            Purpose::Vacancies => {}
            Purpose::Ranks => {
                self.ranks = Tournament::new((0..len).map(|position| self.current_rank(position)))
            }
            Purpose::Sums => {
                self.weights = PrefixSums::new(len);
                for (position, entry) in self.entries.iter().enumerate() {
                    self.weights.add(position, entry.as_ref().map_or(0, |entry| entry.weight.into()));
                }
            }
        }
    }
}
