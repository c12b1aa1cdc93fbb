//! Read access to the local copy of the replicated state, for components outside Raft.

use super::encoding::decode;
use super::machine::Applied;
use crate::state::{FeatureLevel, State};
use crate::store::{Contents, Fact};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use tokio::sync::watch;

/// Local copy of the replicated state, with its applied log index.
#[derive(Debug)]
pub struct Replica {
    applied: Mutex<Applied>,
    applied_index: watch::Sender<u64>,
    /// Whether the previous run found that the data directory is a copy.
    pub was_duplicate: bool,
    /// [`Fact::Lists`] as it was at start-up.
    pub stored_lists: Vec<u8>,
    /// [`Fact::Deferred`] as it was at start-up.
    pub stored_deferred: Vec<u8>,
    /// [`Fact::Queue`] as it was at start-up.
    pub stored_queue: Option<Vec<u8>>,
}

impl Default for Replica {
    fn default() -> Self {
        Self {
            applied: Mutex::default(),
            applied_index: watch::Sender::new(0),
            was_duplicate: false,
            stored_lists: Vec::new(),
            stored_deferred: Vec::new(),
            stored_queue: None,
        }
    }
}

impl Replica {
    /// Loads the replica from the last snapshot.
    ///
    /// # Errors
    /// Fails if the stored snapshot cannot be decoded.
    pub fn load(contents: &Contents) -> io::Result<Self> {
        let applied: Applied = contents.fact(Fact::Snapshot).map(decode).transpose()?.unwrap_or_default();
        let applied_index = watch::Sender::new(applied.index());
        let was_duplicate = contents.fact(Fact::Duplicate) == Some(&[1]);
        let stored_lists = contents.fact(Fact::Lists).unwrap_or_default().to_vec();
        let stored_deferred = contents.fact(Fact::Deferred).unwrap_or_default().to_vec();
        Ok(Self {
            applied: Mutex::new(applied),
            applied_index,
            was_duplicate,
            stored_lists,
            stored_deferred,
            stored_queue: contents.fact(Fact::Queue).map(<[u8]>::to_vec),
        })
    }

    pub(super) fn applied(&self) -> MutexGuard<'_, Applied> {
        self.applied.lock()
    }

    /// Publishes the current applied index to subscribers.
    pub(super) fn publish_index(&self) {
        let index = self.applied().index();
        self.applied_index.send_replace(index);
    }

    /// Calls `read` with the state and its applied log index, under the lock.
    pub fn look<T>(&self, read: impl FnOnce(&State, u64) -> T) -> T {
        let applied = self.applied();
        read(&applied.state, applied.index())
    }

    /// Returns the name of a member that advertises a lower feature level than `level`, if there is one.
    pub fn member_below(&self, level: FeatureLevel) -> Option<String> {
        self.applied().member_below(level)
    }

    /// Returns whether every member has advertised a feature level. One that has never run has not.
    pub fn have_all_run(&self) -> bool {
        self.applied().have_all_run()
    }

    /// Subscribes to changes of the applied log index.
    pub fn places(&self) -> watch::Receiver<u64> {
        self.applied_index.subscribe()
    }
}
