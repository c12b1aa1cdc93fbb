//! Read access to the local copy of the replicated state, for components outside Raft.

use super::encoding::decode;
use super::machine::Applied;
use crate::state::State;
use crate::store::{Contents, Fact};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Local copy of the replicated state, with its applied log index.
#[derive(Debug)]
pub struct Replica {
    applied: Mutex<Applied>,
    place: watch::Sender<u64>,
}

impl Default for Replica {
    fn default() -> Self {
        Self { applied: Mutex::default(), place: watch::Sender::new(0) }
    }
}

impl Replica {
    /// Loads the replica from the last snapshot.
    ///
    /// # Errors
    /// Fails if the stored snapshot cannot be decoded.
    pub(super) fn of(contents: &Contents) -> io::Result<Self> {
        let applied: Applied = contents.fact(Fact::Snapshot).map(decode).transpose()?.unwrap_or_default();
        let place = watch::Sender::new(applied.place());
        Ok(Self { applied: Mutex::new(applied), place })
    }

    pub(super) fn applied(&self) -> MutexGuard<'_, Applied> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes the current applied index to subscribers.
    pub(super) fn moved(&self) {
        let place = self.applied().place();
        self.place.send_replace(place);
    }

    /// Calls `look` with the state and its applied log index, under the lock.
    pub fn look<T>(&self, look: impl FnOnce(&State, u64) -> T) -> T {
        let applied = self.applied();
        look(&applied.state, applied.place())
    }

    /// Subscribes to changes of the applied log index.
    pub fn places(&self) -> watch::Receiver<u64> {
        self.place.subscribe()
    }
}
