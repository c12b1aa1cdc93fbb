//! Stick table replication. Each node sends its updates to the others in batches, a few
//! milliseconds late. Updates bypass the Raft log and never delay a request.
//!
//! Nodes also acknowledge each other's batches, which lets limits apply cluster-wide
//! (`lb_core::table::Heard`): a node assumes that each peer may have counted as much as its own
//! unacknowledged updates. A dead peer stops holding back acknowledgement after a timeout, but only
//! on nodes that have a quorum.

mod outbox;

use crate::cluster::View;
use crate::events::Events;
use crate::files::Files;
use crate::mirror::Mirror;
use crate::raft::{Line, Node};
use crate::runtime::{Tasks, life, now, since, sleep};
use crate::state::{Member, NodeId};
use lb_core::admin::Stage;
use lb_core::process::Severity;
use lb_core::table::{Lesson, MOST_NODES, Tables};
use outbox::{Outbox, Place};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// Delay for batching table updates.
const TOGETHER: Duration = Duration::from_millis(2);
/// Interval of membership polls and keepalives, and delay before retrying an unreachable peer.
const GREETING: Duration = Duration::from_secs(1);
/// Interval between membership polls until this node has joined a cluster.
const EAGER: Duration = Duration::from_millis(50);
/// Timeout for a peer's response.
const LIMIT: Duration = Duration::from_secs(1);
/// Time without contact after which a peer's connection counts and its share of the limits are
/// dropped.
const LOST: Duration = Duration::from_secs(4);
/// Time without a quorum after which this node considers itself isolated. Longer than a leader
/// change seen by one poll, and shorter than [`LOST`], after which it would treat its peers as
/// dead.
const LONELY: Duration = Duration::from_millis(2500);

/// Batch of stick table updates sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parcel {
    /// ID of the sender.
    pub from: NodeId,
    /// Incarnation of the sender. It changes on every restart, when the sender's tables start
    /// empty.
    pub life: u64,
    /// Set during a full sync: whether this is its first batch, and whether it is its last.
    pub lesson: Option<(bool, bool)>,
    /// Encoded table updates.
    pub messages: Vec<Vec<u8>>,
}

/// Batch of stick table updates together with acknowledgements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The table updates.
    pub parcel: Parcel,
    /// Number of the last batch that the sender has now sent completely, or 0 if unknown.
    pub told: u64,
    /// Acknowledgement of the receiver's incarnation and last batch. The sender has sent all
    /// updates that it counted before receiving that batch.
    pub heard: (u64, u64),
}

/// Shared handle to this node's stick table replication. It also owns the secret replication and
/// configuration push state.
#[derive(Clone, Default)]
pub struct Shares(Option<Arc<Inner>>);

struct Inner {
    mirror: Mirror,
    files: Files,
    life: u64,
    events: Events,
    /// Number of other non-witness nodes in the configuration.
    listed: usize,
    /// Signalled when a peer's batch number or acknowledgement advances.
    spoken: Notify,
    stage: Mutex<Option<Arc<Stage>>>,
    /// Tables used by tests that run a node without an engine.
    #[cfg(test)]
    without: Mutex<Option<Arc<Tables>>>,
    /// Peers, indexed by their node number in the tables minus one.
    nodes: Mutex<Vec<Option<Known>>>,
}

/// Replication state of one peer, as seen by the receiving side.
struct Known {
    node: NodeId,
    life: u64,
    /// Time of the peer's last message.
    at: Instant,
    /// Generation of the local shared tables when the peer's current full sync started.
    begun: u64,
    /// Generation of the local shared tables covered by the peer's last completed full sync, or 0
    /// if none.
    taught: u64,
    /// Last batch received completely from the peer.
    told: u64,
    /// Last local batch acknowledged by the peer, or `None` if its version sends no
    /// acknowledgements.
    heard: Option<u64>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shares {
    /// Creates the replication state for this run of the node. `others` is the number of other
    /// non-witness nodes in the configuration.
    ///
    /// In contrast, the `Default` value replicates nothing.
    pub fn new(others: usize, events: Events) -> Self {
        let (stage, nodes, spoken) = (Mutex::default(), Mutex::default(), Notify::new());
        Self(Some(Arc::new(Inner {
            mirror: Mirror::default(),
            files: Files::new(events.clone()),
            life: life(),
            events,
            listed: others,
            spoken,
            stage,
            #[cfg(test)]
            without: Mutex::default(),
            nodes,
        })))
    }

    /// Creates the replication state for a test node without an engine.
    #[cfg(test)]
    pub(crate) fn of(tables: Arc<Tables>, others: usize) -> Self {
        let shares = Self::new(others, Events::default());
        tables.heard.expect(others);
        if let Some(inner) = &shares.0 {
            *lock(&inner.without) = Some(tables);
        }
        shares
    }

    /// Returns the replicator of certificates and ticket secrets.
    pub(crate) fn mirror(&self) -> Option<&Mirror> {
        self.0.as_ref().map(|inner| &inner.mirror)
    }

    /// Returns the configuration push state.
    pub fn files(&self) -> Option<&Files> {
        self.0.as_ref().map(|inner| &inner.files)
    }

    /// Returns whether replication is enabled, which it is except for the `Default` value.
    pub(crate) fn are_there(&self) -> bool {
        self.0.is_some()
    }

    /// Attaches the engine once it has started.
    pub(crate) fn begin(&self, stage: &Arc<Stage>) {
        if let Some(inner) = &self.0 {
            // Until the membership is known, divide the limits among the configured nodes.
            stage.plan().tables.heard.expect(inner.listed);
            *lock(&inner.stage) = Some(Arc::clone(stage));
            inner.mirror.begin(stage);
            inner.files.begin(stage);
        }
    }

    /// Applies a peer's updates and acknowledgements. Returns true to request a full sync from it.
    pub(crate) fn hear(&self, tally: &Tally) -> bool {
        let wanted = self.take(&tally.parcel);
        // While a full sync is needed, ignore the batch numbers: they may refer to updates sent to
        // this node's previous incarnation.
        let Some(inner) = self.0.as_ref().filter(|_| !wanted) else { return wanted };
        let mut nodes = lock(&inner.nodes);
        if let Some(known) = nodes.iter_mut().flatten().find(|known| known.node == tally.parcel.from) {
            let (life, batch) = tally.heard;
            let batch = if life == inner.life { batch } else { 0 };
            let (told, heard) = (known.told.max(tally.told), Some(known.heard.unwrap_or(0).max(batch)));
            if (told, heard) != (known.told, known.heard) {
                (known.told, known.heard) = (told, heard);
                inner.spoken.notify_one();
            }
        }
        wanted
    }

    /// Applies a peer's updates without acknowledgements. Returns true to request a full sync from
    /// it.
    pub(crate) fn take(&self, parcel: &Parcel) -> bool {
        let Some(inner) = &self.0 else { return false };
        let Some(tables) = inner.tables() else { return false };
        let newest = tables.newest_shared();
        let mut nodes = lock(&inner.nodes);
        let known =
            nodes.iter().position(|known| known.as_ref().is_some_and(|known| known.node == parcel.from));
        let Some(place) = known.or_else(|| room(&mut nodes)) else { return false };
        let Some(slot) = nodes.get_mut(place) else { return false };
        if slot.as_ref().is_none_or(|known| known.life != parcel.life) {
            tables.forget(place + 1, false);
            let (node, life) = (parcel.from, parcel.life);
            *slot = Some(Known { node, life, at: now(), begun: 0, taught: 0, told: 0, heard: None });
        }
        let Some(known) = slot else { return false };
        known.at = now();
        if parcel.lesson.is_some_and(|(first, _)| first) {
            known.begun = newest;
        }
        for message in &parcel.messages {
            if tables.hear(place + 1, parcel.lesson.is_some(), message).is_none() {
                tracing::debug!("cluster: a node tells nonsense of its tables");
                break;
            }
        }
        if parcel.lesson.is_some_and(|(_, last)| last) {
            known.taught = known.begun;
        }
        known.taught != newest
    }
}

/// Returns a free slot for a new peer, or `None` if the tables' node limit is reached.
fn room(nodes: &mut Vec<Option<Known>>) -> Option<usize> {
    if let Some(free) = nodes.iter().position(Option::is_none) {
        return Some(free);
    }
    if nodes.len() == MOST_NODES {
        return None;
    }
    nodes.push(None);
    Some(nodes.len() - 1)
}

impl Inner {
    /// Returns the engine's tables if any of them is shared.
    fn tables(&self) -> Option<Arc<Tables>> {
        #[cfg(test)]
        if let Some(tables) = lock(&self.without).clone() {
            return Some(tables);
        }
        let stage = lock(&self.stage).clone()?;
        let tables = Arc::clone(&stage.plan().tables);
        (tables.newest_shared() != 0).then_some(tables)
    }

    /// Returns each peer's incarnation and the last batch received from it.
    fn come(&self) -> BTreeMap<NodeId, (u64, u64)> {
        let nodes = lock(&self.nodes);
        nodes.iter().flatten().map(|known| (known.node, (known.life, known.told))).collect()
    }

    /// Returns the last batch acknowledged by all peers. A silent peer is excluded after `LOST`,
    /// but only while this node has a quorum.
    fn settled(&self, peers: &BTreeMap<NodeId, Talk>, quorum: bool, made: u64) -> u64 {
        let nodes = lock(&self.nodes);
        let heard = |(id, talk): (&NodeId, &Talk)| {
            let known = nodes.iter().flatten().find(|known| known.node == *id);
            let silent = since(known.map_or(talk.begun, |known| known.at));
            match known {
                _ if quorum && silent > LOST => None,
                Some(known) => known.heard,
                None => Some(0),
            }
        };
        peers.iter().filter_map(heard).min().unwrap_or(made)
    }

    /// Logs that limits have become node-local for lack of a quorum, or cluster-wide again.
    fn tell(&self, lonely: bool) {
        let (severity, text) = match lonely {
            true => (
                Severity::Warning,
                "no majority of the nodes is reached: limits on tables that nodes share let through this node's own share.",
            ),
            false => (Severity::Notice, "limits on tables that nodes share hold for all nodes again."),
        };
        self.events.tell(severity, text.to_owned());
    }

    /// Drops the state of removed peers and the connection counts of silent ones.
    fn tidy(&self, tables: &Tables, others: &BTreeMap<NodeId, Member>) {
        for (number, slot) in (1..).zip(lock(&self.nodes).iter_mut()) {
            let Some(known) = slot else { continue };
            if !others.contains_key(&known.node) {
                tables.forget(number, false);
                *slot = None;
            } else if known.taught != 0 && since(known.at) > LOST {
                tables.forget(number, true);
                // Request a full sync when the peer returns.
                known.taught = 0;
            }
        }
    }
}

/// Handle to the task that sends updates to one peer. Dropping it stops the task.
struct Talk {
    member: Member,
    /// Time at which the task was started.
    begun: Instant,
    outbox: Arc<Outbox>,
    _stays: oneshot::Sender<Infallible>,
}

/// Replicates stick tables until the future is dropped.
pub(crate) async fn run(node: Arc<Node>, shares: Shares, view: watch::Receiver<Option<View>>) {
    let Some(inner) = &shares.0 else { return };
    let mut talks = Tasks::new();
    let mut peers: BTreeMap<NodeId, Talk> = BTreeMap::new();
    let mut looked: Option<Instant> = None;
    let (mut agreed, mut lonely, mut seated) = (now(), false, false);
    loop {
        let Some(tables) = inner.tables() else {
            peers.clear();
            sleep(GREETING).await;
            continue;
        };
        let mut counted = tables.counted();
        let pace = if seated { GREETING } else { EAGER };
        if looked.is_none_or(|at| since(at) >= pace) {
            looked = Some(now());
            let view = view.borrow().clone();
            if let Some(view) = view {
                if view.quorum {
                    agreed = now();
                }
                if std::mem::replace(&mut lonely, since(agreed) > LONELY) != lonely {
                    inner.tell(lonely);
                }
                let me = view.status.node;
                let is_in = view.status.seats.iter().any(|seat| seat.node == me);
                let seats = view.status.seats.into_iter();
                let seats = seats.filter(|seat| seat.voter && !seat.member.witness && seat.node != me);
                let others: BTreeMap<_, _> = seats.map(|seat| (seat.node, seat.member)).collect();
                peers.retain(|id, talk| others.get(id) == Some(&talk.member));
                inner.tidy(&tables, &others);
                // A node that is not a member keeps using the configured node count.
                if is_in {
                    seated = true;
                    tables.heard.expect(others.len());
                }
                for (id, member) in others {
                    peers.entry(id).or_insert_with(|| {
                        let (stays, gone) = oneshot::channel();
                        let outbox = Arc::<Outbox>::default();
                        let line = node.line(id, member.clone());
                        let talk = talk(line, me, Arc::clone(inner), Arc::clone(&outbox));
                        talks.spawn(async move {
                            tokio::select! {
                                biased;
                                _ = gone => {}
                                () = talk => {}
                            }
                        });
                        Talk { member, begun: now(), outbox, _stays: stays }
                    });
                }
            }
        }
        // Read the acknowledgements before collecting updates, so that each follows all updates
        // counted before it.
        let come = inner.come();
        let news: Vec<_> = tables.news().into_iter().map(Arc::new).collect();
        let told = tables.heard.made();
        for (id, talk) in &peers {
            talk.outbox.put(&news, Place { told, heard: come.get(id).copied().unwrap_or_default() });
        }
        if seated {
            tables.heard.settle(inner.settled(&peers, !lonely, told));
        }
        if !news.is_empty() {
            // Wait briefly so that simultaneous updates share a batch.
            sleep(TOGETHER).await;
            continue;
        }
        tokio::select! {
            biased;
            () = inner.spoken.notified() => {}
            Ok(()) = counted.changed() => sleep(TOGETHER).await,
            Some(_) = talks.join_next() => {}
            () = sleep(pace) => {}
        }
    }
}

/// Sends a full sync to one peer, then incremental updates.
async fn talk(mut line: Line, me: NodeId, inner: Arc<Inner>, outbox: Arc<Outbox>) {
    let mut lesson = Some((true, Lesson::default()));
    loop {
        if outbox.was_behind() {
            lesson = Some((true, Lesson::default()));
        }
        let (messages, place) = outbox.take();
        let mut parcel = Parcel { from: me, life: inner.life, lesson: None, messages };
        if parcel.messages.is_empty()
            && let Some((first, lesson)) = &mut lesson
            && let Some(tables) = inner.tables()
        {
            parcel.messages.extend(tables.teach(lesson));
            parcel.lesson = Some((std::mem::take(first), parcel.messages.is_empty()));
        }
        let ends = parcel.lesson.is_some_and(|(_, last)| last);
        // Batch numbers are meaningful only once the full sync is complete.
        let place = place.filter(|_| lesson.is_none() || ends).unwrap_or_default();
        let tally = Tally { parcel, told: place.told, heard: place.heard };
        match line.share(tally, LIMIT).await {
            Ok(wanted) => {
                if ends {
                    lesson = None;
                }
                if wanted && lesson.is_none() {
                    lesson = Some((true, Lesson::default()));
                }
            }
            Err(error) => {
                tracing::debug!("cluster: {error}");
                outbox.clear();
                lesson = Some((true, Lesson::default()));
                sleep(GREETING).await;
            }
        }
        if lesson.is_none() && outbox.is_empty() {
            tokio::select! {
                biased;
                () = outbox.filled() => {}
                () = sleep(GREETING) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_too_many_gets_no_place() {
        let mut nodes = Vec::new();
        for place in 0..MOST_NODES {
            assert_eq!(room(&mut nodes), Some(place));
            nodes[place] = Some(Known {
                node: NodeId(1),
                life: 1,
                at: now(),
                begun: 0,
                taught: 0,
                told: 0,
                heard: None,
            });
        }
        assert_eq!(room(&mut nodes), None);
        assert_eq!(room(&mut nodes), None, "asking again makes no room");
        nodes[3] = None;
        assert_eq!(room(&mut nodes), Some(3));
    }
}
