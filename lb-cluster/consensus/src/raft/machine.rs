//! openraft state machine for the replicated state. The state is in memory and its snapshots are on
//! disk.

use super::encoding::{decode, encode};
use super::{Replica, Types};
use crate::runtime::run_blocking;
use crate::state::{Decision, FeatureLevel, LeaseTerm, NodeId, Outcome, Part, State, Verdicts};
#[cfg(test)]
use crate::store::Contents;
use crate::store::{Fact, Write, Writer};
use futures_util::{Stream, TryStreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// Serialised state, as stored and sent in snapshots.
type Bytes = Vec<u8>;

/// Size in bytes of a table or an update above which the update could delay heartbeats.
const MAX_INLINE_COST: usize = 256 << 10;

/// Replicated state and membership as of the last applied log entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Applied {
    last: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
    pub(super) state: State,
}

/// Shared handle to one node's Raft state machine.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    replica: Arc<Replica>,
    snapshot: Arc<Mutex<Option<Applied>>>,
    /// Serialises snapshot writes, since a local snapshot can race with one received from the
    /// leader.
    snapshot_lock: Arc<tokio::sync::Mutex<()>>,
    writer: Writer,
}

impl Machine {
    /// Restores the state machine from the last snapshot. Raft then replays the log.
    ///
    /// # Errors
    /// Fails if the stored snapshot cannot be decoded.
    #[cfg(test)]
    pub(super) fn new(contents: &Contents, writer: Writer) -> io::Result<Self> {
        Ok(Self::with_replica(Arc::new(Replica::load(contents)?), writer))
    }

    /// Creates a state machine that updates `replica`, which must match the last snapshot.
    pub(super) fn with_replica(replica: Arc<Replica>, writer: Writer) -> Self {
        let stored = replica.applied().clone();
        let snapshot = stored.last.is_some().then_some(stored);
        Self { replica, snapshot: Arc::new(Mutex::new(snapshot)), snapshot_lock: Arc::default(), writer }
    }

    /// Returns a copy of the replicated state.
    pub(super) fn state(&self) -> State {
        self.applied().state.clone()
    }

    pub(super) fn replica(&self) -> Arc<Replica> {
        Arc::clone(&self.replica)
    }

    /// Returns the node that the replicated state records as the VIP holder, with its Raft term.
    pub(super) fn holder(&self) -> Option<LeaseTerm> {
        self.applied().state.holder()
    }

    /// Returns the number of VIP handovers to a preferred node.
    pub(super) fn preemptions(&self) -> u32 {
        self.applied().state.preemptions()
    }

    /// Returns the cluster's server health verdicts, or `None` if their revision still equals `known_revision`.
    pub(super) fn verdicts(&self, known_revision: Option<u64>) -> Option<Verdicts> {
        let applied = self.applied();
        let verdicts = applied.state.health();
        (known_revision != Some(verdicts.revision())).then(|| verdicts.clone())
    }

    fn applied(&self) -> MutexGuard<'_, Applied> {
        self.replica.applied()
    }

    /// Applies a part of an update of the overrides, on another thread if that can take long.
    async fn update_overrides(&self, id: LogIdOf<Types>, part: &Part) -> io::Result<Outcome> {
        let overrides = {
            let applied = self.applied();
            applied.state.begin_update(&applied.proxies())
        };
        let index = id.index;
        let updated = if overrides.cost_of(part) > MAX_INLINE_COST {
            let part = part.clone();
            run_blocking(move || Some(overrides.apply(index, &part)))
                .await
                .ok_or(io::ErrorKind::Interrupted)?
        } else {
            overrides.apply(index, part)
        };

        let mut applied = self.applied();
        applied.last = Some(id);
        Ok(applied.state.finish_update(updated))
    }

    /// Writes a snapshot to disk and waits until it is durable. Raft may then purge the log entries that it
    /// covers. Never overwrites a newer snapshot, because the entries needed to catch up with it may already
    /// be purged.
    async fn save_snapshot(&self, snapshot: Applied) -> io::Result<()> {
        let _guard = self.snapshot_lock.lock().await;
        let stored = self.snapshot.lock().as_ref().and_then(|stored| stored.last);
        if stored > snapshot.last {
            return Ok(());
        }
        let bytes = encode_elsewhere(snapshot.clone()).await?;
        self.writer.flush(vec![Write::Set(Fact::Snapshot, bytes)]).await?;
        *self.snapshot.lock() = Some(snapshot);
        Ok(())
    }
}

/// Encodes `value` on another thread, because a large table of overrides would delay heartbeats.
async fn encode_elsewhere<T: Serialize + Send + 'static>(value: T) -> io::Result<Bytes> {
    run_blocking(move || Some(encode(&value))).await.ok_or(io::ErrorKind::Interrupted)?
}

impl Applied {
    /// Returns the members that are no witnesses.
    fn proxies(&self) -> Vec<NodeId> {
        self.membership.nodes().filter(|(_, member)| !member.witness).map(|(node, _)| *node).collect()
    }

    /// Returns whether every member has advertised a feature level.
    pub(super) fn have_all_run(&self) -> bool {
        self.membership.nodes().all(|(node, _)| self.state.fingerprints_of(*node).is_some())
    }

    /// Returns the index of the last applied entry, or 0 if there is none.
    pub(super) fn index(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.index)
    }

    pub(super) fn member_below(&self, level: FeatureLevel) -> Option<String> {
        let is_below =
            |node: NodeId| self.state.fingerprints_of(node).is_some_and(|published| published.level < level);
        self.membership.nodes().find(|(node, _)| is_below(**node)).map(|(_, member)| member.name.clone())
    }

    fn apply(&mut self, entry: &EntryOf<Types>) -> Outcome {
        self.last = Some(entry.log_id());
        match &entry.payload {
            EntryPayload::Blank => Outcome::Done,
            EntryPayload::Normal(decision) => self.state.apply(entry.log_id().index, decision),
            EntryPayload::Membership(members) => {
                self.membership = StoredMembershipOf::<Types>::new(Some(entry.log_id()), members.clone());
                self.state.set_members(&self.proxies());
                Outcome::Done
            }
        }
    }

    fn meta(&self) -> SnapshotMetaOf<Types> {
        SnapshotMetaOf::<Types> { last_log_id: self.last, last_membership: self.membership.clone() }
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Bytes>> {
        let applied = self.applied().clone();
        let snapshot =
            Snapshot { meta: applied.meta(), snapshot: encode_elsewhere(applied.state.clone()).await? };
        self.save_snapshot(applied).await?;
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let applied = self.applied();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = match &entry.payload {
                EntryPayload::Normal(Decision::Overrides(part)) => {
                    self.update_overrides(entry.log_id(), part).await?
                }
                _ => self.applied().apply(&entry),
            };
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        self.replica.publish_index();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, snapshot: Bytes) -> io::Result<()> {
        let decoded =
            run_blocking(move || Some(decode(&snapshot))).await.ok_or(io::ErrorKind::Interrupted)?;
        let installed =
            Applied { last: meta.last_log_id, membership: meta.last_membership.clone(), state: decoded? };
        self.save_snapshot(installed.clone()).await?;
        {
            let mut applied = self.applied();
            if applied.last <= installed.last {
                *applied = installed;
            }
        }
        self.replica.publish_index();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        let Some(stored) = self.snapshot.lock().clone() else { return Ok(None) };
        Ok(Some(Snapshot { meta: stored.meta(), snapshot: encode_elsewhere(stored.state).await? }))
    }
}
