//! Runtime of a `peers` section: collects local table changes and maintains a session with each
//! peer.
//!
//! A peer is identified by its index in the section. The *local peer* is the entry with this node's own name: during
//! a reload, the old process connects to the new one through it. A *resync* is a full copy of the tables, which a
//! process requests when it starts.

mod handshake;
mod session;
mod succession;

pub(crate) use succession::Stopped;

use lb_proxy::base::problems::{Problem, RaisedSet, codes};
use lb_proxy::base::table::{Entry, Table};
use lb_proxy::model::peers::{Peer, Section};
use lb_proxy::model::plan::Plan;
use lb_wire::net::Io;
use session::Session;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Minimum interval between batches of updates. An isolated change is sent immediately.
const MIN_BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// Delay before reconnecting after a failed attempt.
const RECONNECT_DELAY: Duration = Duration::from_secs(5);
/// Maximum duration of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a peer that can provide a resync. After that, this process considers its stick tables
/// up to date.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// If two peers connect to each other within this interval, the connections count as simultaneous. The one
/// opened by the peer whose name sorts first is kept.
const SIMULTANEOUS_OPEN_WINDOW: Duration = Duration::from_secs(2);
/// Maximum number of concurrent incoming handshakes. A section's task limit is this value plus two tasks
/// per peer.
const MAX_HANDSHAKES: usize = 64;

/// Update log of one table: the latest change of each entry, ordered by update ID.
struct UpdateLog {
    table: Arc<Table>,
    /// Most recently assigned update ID.
    last: u64,
    entries: BTreeMap<u64, Arc<Entry>>,
    /// Current update ID of each entry, keyed by the entry's memory address.
    update_ids: HashMap<usize, u64>,
}

impl UpdateLog {
    fn new(table: &Arc<Table>) -> Self {
        Self { table: Arc::clone(table), last: 0, entries: BTreeMap::new(), update_ids: HashMap::new() }
    }

    /// Assigns an update ID to each changed stick table entry and adds it to the update log. Returns whether
    /// any entry had changed.
    fn collect_changes(&mut self) -> bool {
        let changes = self.table.changes();
        let has_changes = !changes.is_empty();
        for entry in changes {
            self.last += 1;
            if let Some(before) = self.update_ids.insert(Arc::as_ptr(&entry).addr(), self.last) {
                self.entries.remove(&before);
            }
            self.entries.insert(self.last, entry);
        }

        if self.entries.len() > 2 * self.table.used() + 1024 {
            // The update log has grown to over twice the stick table's size, so drop the entries that have
            // since been removed from the table.
            self.entries.retain(|_, entry| !entry.is_removed());
            let entries = &self.entries;
            self.update_ids.retain(|_, update_id| entries.contains_key(update_id));
        }
        has_changes
    }
}

/// Progress of this process's initial resync from its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resync {
    /// A resync is needed, and this process has been waiting since the given instant for a peer to provide
    /// it.
    Needed(Instant),
    /// Resyncing from the peer with this index.
    From(usize),
    /// The resync is complete.
    Done,
}

/// State shared by all peer sessions of a section.
struct SectionState {
    section: Arc<Section>,
    logs: RefCell<Vec<UpdateLog>>,
    resync: Cell<Resync>,
    /// Shards that have been fully resynced, if the peers are sharded.
    resynced_shards: RefCell<Vec<i32>>,
    /// Peers that answered a resync request while not up to date themselves.
    partly_synced_peers: RefCell<Vec<usize>>,
    /// ID of the current session with each peer; 0 if there is none.
    session_ids: RefCell<Vec<u64>>,
    /// Time at which this process opened its current outgoing session to each peer.
    dialled_at: RefCell<HashMap<usize, Instant>>,
    /// Last update ID acknowledged by each peer, per table.
    acked: RefCell<Vec<Vec<u64>>>,
    /// ID of the next session.
    next_session_id: Cell<u64>,
    /// Wakes the sessions when there are new updates or the shared state changes.
    wakeup: watch::Sender<()>,
}

impl SectionState {
    fn new(section: Arc<Section>) -> Self {
        let peers = section.peers.len();
        Self {
            logs: RefCell::new(section.tables.iter().map(UpdateLog::new).collect()),
            resync: Cell::new(Resync::Needed(Instant::now())),
            resynced_shards: RefCell::default(),
            partly_synced_peers: RefCell::default(),
            session_ids: RefCell::new(vec![0; peers]),
            acked: RefCell::new(vec![vec![0; section.tables.len()]; peers]),
            next_session_id: Cell::new(1),
            dialled_at: RefCell::default(),
            wakeup: watch::Sender::new(()),
            section,
        }
    }

    /// Adds the changed entries of all tables to their update logs. Returns whether there were any.
    fn collect_changes(&self) -> bool {
        let mut has_changes = false;
        for log in self.logs.borrow_mut().iter_mut() {
            has_changes |= log.collect_changes();
        }
        has_changes
    }

    fn peer(&self, index: usize) -> Option<&Peer> {
        self.section.peers.get(index)
    }

    /// Returns the ID of the current session with `peer`, or 0 if there is none.
    fn session_of(&self, peer: usize) -> u64 {
        self.session_ids.borrow().get(peer).copied().unwrap_or(0)
    }

    /// Registers a new session with a peer, superseding any existing one, and returns its ID.
    fn begin_session(&self, peer: usize) -> u64 {
        let session_id = self.next_session_id.get();
        self.next_session_id.set(session_id + 1);
        if let Some(session) = self.session_ids.borrow_mut().get_mut(peer) {
            *session = session_id;
        }
        self.abandon_resync(peer);
        self.wakeup.send_replace(());
        session_id
    }

    /// Abandons any resync from `peer`, whose session has ended or been superseded, so that it is requested again.
    fn abandon_resync(&self, peer: usize) {
        if self.resync.get() == Resync::From(peer) {
            self.resync.set(Resync::Needed(Instant::now()));
        }
    }

    /// Returns whether to keep this process's outgoing connection when both sides have connected to each
    /// other at once. The connection opened by the side whose peer name sorts first is kept.
    fn outgoing_wins(&self, peer: usize) -> bool {
        let dialled = self.dialled_at.borrow().get(&peer).copied();
        let is_recent = dialled.is_some_and(|dialled| dialled.elapsed() < SIMULTANEOUS_OPEN_WINDOW);
        is_recent && self.peer(peer).is_some_and(|peer| self.section.local < peer.name)
    }

    /// Unregisters a session, unless a newer one has already superseded it.
    fn end_session(&self, peer: usize, session_id: u64) {
        if self.session_of(peer) == session_id {
            self.dialled_at.borrow_mut().remove(&peer);
            if let Some(session) = self.session_ids.borrow_mut().get_mut(peer) {
                *session = 0;
            }
            self.abandon_resync(peer);
            self.wakeup.send_replace(());
        }
    }

    /// Returns whether to request a resync from `peer`. Returns `false` if the peer has already sent a partial
    /// resync, or if its shard is already resynced.
    fn can_resync_from(&self, peer: usize) -> bool {
        !self.partly_synced_peers.borrow().contains(&peer)
            && self.peer(peer).is_some_and(|peer| !self.resynced_shards.borrow().contains(&peer.shard))
    }

    fn is_local(&self, peer: usize) -> bool {
        self.peer(peer).is_some_and(|peer| peer.name == self.section.local)
    }

    /// Records that `peer` could supply only part of the stick table contents, and moves on to
    /// resynchronise from the next peer, if any is left.
    fn on_partial_resync(&self, peer: usize) {
        self.partly_synced_peers.borrow_mut().push(peer);
        let has_more_sources =
            (0..self.section.peers.len()).any(|other| !self.is_local(other) && self.can_resync_from(other));
        self.resync.set(if has_more_sources { Resync::Needed(Instant::now()) } else { Resync::Done });
        self.wakeup.send_replace(());
    }

    /// Records a complete resync from a peer. If that peer holds only one shard, the resync
    /// continues with the peers of other shards.
    fn on_full_resync(&self, peer: usize) {
        // Shard 0 means that the peer is not sharded, and so has all entries.
        let shard = self.peer(peer).map_or(0, |peer| peer.shard);
        self.resynced_shards.borrow_mut().push(shard);
        let has_more_sources = (0..self.section.peers.len())
            .any(|other| self.peer(other).is_some_and(|peer| peer.shard != 0) && self.can_resync_from(other));
        let is_needed = shard != 0 && has_more_sources;
        self.resync.set(if is_needed { Resync::Needed(Instant::now()) } else { Resync::Done });
        if is_needed {
            self.wakeup.send_replace(());
        }
    }

    /// Returns true once the resync has finished, or the wait for a peer to provide it has timed out.
    fn is_up_to_date(&self) -> bool {
        match self.resync.get() {
            Resync::Done => true,
            Resync::Needed(since) => since.elapsed() >= RESYNC_TIMEOUT,
            Resync::From(_) => false,
        }
    }

    /// Runs a session with a peer until the connection ends.
    async fn run_session(&self, peer: usize, io: Io, rest: &[u8]) {
        let session_id = self.begin_session(peer);
        if let Some(peer) = self.peer(peer) {
            peer.update_state(|state| {
                state.status = "ESTA";
                state.greeted = Some(Instant::now());
                state.connections += 1;
                state.open += 1;
            });
        }

        let end = Session::new(self, peer, session_id, io).run(rest).await;
        tracing::debug!(section = self.section.name, ?end, "peer session ended");
        if let Some(peer) = self.peer(peer) {
            peer.update_state(|state| {
                if end == session::SessionEnd::ProtocolError {
                    state.errors += 1;
                }
                state.open = state.open.saturating_sub(1);
            });
        }
        self.end_session(peer, session_id);
    }

    fn describe_failure(&self, peer: &Peer) -> Problem {
        let name = format!("{}/{}", self.section.name, peer.name);
        let text = format!("Peer {name} is not connected, so it shares no stick table entries.");
        Problem::warning(codes::PEER_DOWN, name, text)
    }

    /// Reconnects to a peer whenever there is no session with it.
    async fn reconnect_loop(self: Rc<Self>, index: usize) {
        let mut failure_logged = false;
        let mut raised = RaisedSet::default();
        loop {
            let mut wakeup = self.wakeup.subscribe();
            while self.session_of(index) != 0 {
                raised.replace(None);
                failure_logged = false;
                // Ignore the error: it occurs only once the `peers` section has been dropped, which also
                // drops this task.
                let _ = wakeup.changed().await;
            }

            // A stopping process must not reconnect. The remote peer keeps only one session per peer name, so it would
            // drop its session with the process that replaces this one.
            if lb_wire::process::live().stopping.load(Relaxed) {
                return;
            }
            let Some(peer) = self.peer(index) else { return };
            match handshake::connect(&self.section, peer).await {
                Ok((io, rest)) => {
                    raised.replace(None);
                    if failure_logged {
                        failure_logged = false;
                        tracing::info!(peer = peer.name, "peer is reachable again");
                    }
                    // If the peer has connected to this process in the meantime, there are two connections.
                    // Both sides keep the one opened by the side whose peer name sorts first.
                    if self.session_of(index) == 0 || self.section.local < peer.name {
                        self.dialled_at.borrow_mut().insert(index, Instant::now());
                        self.run_session(index, io, &rest).await;
                    }
                    // Wait a random time, so that the two peers do not reconnect to each other at the same
                    // moment.
                    tokio::time::sleep(Duration::from_millis(50 + fastrand::u64(..2000))).await;
                }
                Err(reason) => {
                    peer.update_state(|state| state.status = reason.status());
                    // The first failure is only logged. A repeated failure is also listed in `lb status`.
                    if !failure_logged {
                        failure_logged = true;
                        tracing::warn!(peer = peer.name, %reason, "cannot connect to peer");
                    } else if self.session_of(index) == 0 && !self.section.tables.is_empty() {
                        raised.replace([self.describe_failure(peer)]);
                    }
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
            }
        }
    }

    /// Performs the handshake on an incoming connection and runs the session.
    async fn accept(self: Rc<Self>, socket: OwnedFd) {
        match handshake::accept(&self.section, socket, |peer| self.outgoing_wins(peer)).await {
            Ok((index, io, rest)) => {
                if self.session_of(index) != 0
                    && let Some(peer) = self.peer(index)
                {
                    peer.update_state(|state| state.collisions += 1);
                }
                self.run_session(index, io, &rest).await;
            }
            Err(handshake::HandshakeError::Refused(handshake::TRY_AGAIN)) => {}
            Err(reason) => tracing::warn!(section = self.section.name, %reason, "rejected a peer connection"),
        }
    }
}

/// Runs a `peers` section until a reload removes it.
async fn serve(state: Rc<SectionState>) {
    let section = Arc::clone(&state.section);
    let incoming = section.incoming.lock().take();
    let Some(mut incoming) = incoming else { return };
    let mut table_changed = section.table_changed.clone();
    let mut tasks = JoinSet::new();
    let mut last_batch = Instant::now();
    for (index, peer) in section.peers.iter().enumerate() {
        if peer.name != section.local && peer.address.is_some() {
            tasks.spawn_local(lb_wire::task::boxed_local(Rc::clone(&state).reconnect_loop(index)));
        }
    }

    loop {
        tokio::select! {
            Some(socket) = incoming.recv() => {
                // If the section has too many tasks, drop the socket, which closes the connection.
                if tasks.len() < 2 * section.peers.len() + MAX_HANDSHAKES {
                    tasks.spawn_local(lb_wire::task::boxed_local(Rc::clone(&state).accept(socket)));
                }
            }
            Ok(()) = table_changed.changed() => {
                if last_batch.elapsed() < MIN_BATCH_INTERVAL {
                    tokio::time::sleep_until((last_batch + MIN_BATCH_INTERVAL).into()).await;
                }
                last_batch = Instant::now();
                table_changed.borrow_and_update();
                if state.collect_changes() {
                    state.wakeup.send_replace(());
                }
            }
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// The running tasks, one per `peers` section.
#[derive(Default)]
pub(crate) struct Sections(Vec<(Rc<SectionState>, JoinHandle<()>)>);

impl Sections {
    /// Spawns a task on the calling thread's `LocalSet` for each new `peers` section in `plan`, and aborts
    /// the tasks of removed sections.
    pub(crate) fn serve(&mut self, plan: &Plan) {
        self.0.retain(|(known, task)| {
            let is_configured = plan.peers.iter().any(|one| Arc::ptr_eq(one, &known.section));
            if !is_configured {
                task.abort();
            }
            is_configured
        });

        for section in &plan.peers {
            if !self.0.iter().any(|(known, _)| Arc::ptr_eq(&known.section, section)) {
                let state = Rc::new(SectionState::new(Arc::clone(section)));
                self.0.push((Rc::clone(&state), lb_wire::task::spawn_local(serve(state))));
            }
        }
    }

    /// Ends the sessions with all peers.
    pub(crate) fn stop(self) -> Vec<Stopped> {
        self.0.iter().map(|(state, _)| Stopped::new(state)).collect()
    }
}

impl Drop for Sections {
    fn drop(&mut self) {
        for (_, task) in &self.0 {
            task.abort();
        }
    }
}
