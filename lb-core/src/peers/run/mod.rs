//! Runtime of a `peers` section: collects local table changes and maintains a session with each
//! peer.

mod greeting;
mod session;

use super::{Peer, Section};
use crate::net::Io;
use crate::plan::Plan;
use crate::table::{Entry, Table};
use session::Session;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Minimum interval between batches of updates. An isolated change is sent immediately.
const BATCH: Duration = Duration::from_millis(2);
/// Delay before reconnecting after a failed attempt.
const PAUSE: Duration = Duration::from_secs(5);
/// Maximum duration of a handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time to wait for a peer to resync from before this process considers itself up to date.
const LESSON: Duration = Duration::from_secs(5);
/// Connections opened by both sides within this window count as simultaneous.
const CROSSING: Duration = Duration::from_secs(2);
/// Time for which a stopping process tries to reach its successor.
const SUCCESSOR: Duration = Duration::from_secs(5);
/// Timeout of one connection attempt to the successor.
const CALL: Duration = Duration::from_secs(1);
/// Delay between connection attempts to the successor.
const AGAIN: Duration = Duration::from_millis(100);
/// Maximum number of concurrent handshakes, in addition to two tasks per peer.
const GREETINGS: usize = 64;

/// Update log of one table: the latest change of each entry, ordered by update ID.
struct Log {
    table: Arc<Table>,
    /// Most recently assigned update ID.
    last: u64,
    entries: BTreeMap<u64, Arc<Entry>>,
    /// Current update ID of each entry, keyed by the entry's memory address.
    numbers: HashMap<usize, u64>,
}

impl Log {
    fn new(table: &Arc<Table>) -> Self {
        Self { table: Arc::clone(table), last: 0, entries: BTreeMap::new(), numbers: HashMap::new() }
    }

    /// Moves the table's pending changes into the log. Returns whether there were any.
    fn gather(&mut self) -> bool {
        let changes = self.table.changes();
        let any = !changes.is_empty();
        for entry in changes {
            self.last += 1;
            if let Some(before) = self.numbers.insert(Arc::as_ptr(&entry).addr(), self.last) {
                self.entries.remove(&before);
            }
            self.entries.insert(self.last, entry);
        }
        if self.entries.len() > 2 * self.table.used() + 1024 {
            // Most logged entries have left the table, so prune them.
            self.entries.retain(|_, entry| !entry.is_gone());
            let entries = &self.entries;
            self.numbers.retain(|_, number| entries.contains_key(number));
        }
        any
    }
}

/// Progress of this process's initial resync from its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lesson {
    /// Waiting since this instant for a peer to resync from.
    Wanted(Instant),
    /// Resyncing from the peer with this index.
    From(usize),
    /// The resync is complete.
    Over,
}

/// State shared by all peer sessions of a section.
struct Hub {
    section: Arc<Section>,
    logs: RefCell<Vec<Log>>,
    lesson: Cell<Lesson>,
    /// Shards that have been fully resynced, if the peers are sharded.
    learned: RefCell<Vec<i32>>,
    /// Peers that answered a resync request while not up to date themselves.
    partial: RefCell<Vec<usize>>,
    /// ID of the current session with each peer; 0 if there is none.
    sessions: RefCell<Vec<u64>>,
    /// Time at which this process opened its current outgoing session to each peer.
    called: RefCell<HashMap<usize, Instant>>,
    /// Last update ID acknowledged by each peer, per table.
    confirmed: RefCell<Vec<Vec<u64>>>,
    next: Cell<u64>,
    /// Wakes the sessions when there are new updates or the shared state changes.
    news: watch::Sender<()>,
}

impl Hub {
    fn new(section: Arc<Section>) -> Self {
        let peers = section.peers.len();
        Self {
            logs: RefCell::new(section.tables.iter().map(Log::new).collect()),
            lesson: Cell::new(Lesson::Wanted(Instant::now())),
            learned: RefCell::default(),
            partial: RefCell::default(),
            sessions: RefCell::new(vec![0; peers]),
            confirmed: RefCell::new(vec![vec![0; section.tables.len()]; peers]),
            next: Cell::new(1),
            called: RefCell::default(),
            news: watch::Sender::new(()),
            section,
        }
    }

    fn peer(&self, index: usize) -> Option<&Peer> {
        self.section.peers.get(index)
    }

    fn session_of(&self, peer: usize) -> u64 {
        self.sessions.borrow().get(peer).copied().unwrap_or(0)
    }

    /// Registers a new session with a peer, superseding any existing one, and returns its ID.
    fn begin(&self, peer: usize) -> u64 {
        let number = self.next.replace(self.next.get() + 1);
        if let Some(session) = self.sessions.borrow_mut().get_mut(peer) {
            *session = number;
        }
        self.news.send_replace(());
        number
    }

    /// Returns whether the outgoing connection wins a simultaneous open. The connection from the
    /// peer whose name sorts first is kept.
    fn keeps_own_call(&self, peer: usize) -> bool {
        let called = self.called.borrow().get(&peer).copied();
        let fresh = called.is_some_and(|called| called.elapsed() < CROSSING);
        fresh && self.peer(peer).is_some_and(|peer| self.section.local < peer.name)
    }

    fn end(&self, peer: usize, number: u64) {
        if self.session_of(peer) == number {
            self.called.borrow_mut().remove(&peer);
            if let Some(session) = self.sessions.borrow_mut().get_mut(peer) {
                *session = 0;
            }
            if self.lesson.get() == Lesson::From(peer) {
                self.lesson.set(Lesson::Wanted(Instant::now()));
            }
            self.news.send_replace(());
        }
    }

    /// Returns whether the peer is still a useful source for a resync.
    fn may_teach(&self, peer: usize) -> bool {
        !self.partial.borrow().contains(&peer)
            && self.peer(peer).is_some_and(|peer| !self.learned.borrow().contains(&peer.shard))
    }

    fn is_local(&self, peer: usize) -> bool {
        self.peer(peer).is_some_and(|peer| peer.name == self.section.local)
    }

    /// Records a partial resync and moves on to the next peer, if any is left.
    fn learned_partly(&self, peer: usize) {
        self.partial.borrow_mut().push(peer);
        let more = (0..self.section.peers.len()).any(|other| !self.is_local(other) && self.may_teach(other));
        self.lesson.set(if more { Lesson::Wanted(Instant::now()) } else { Lesson::Over });
        self.news.send_replace(());
    }

    /// Records a complete resync from a peer. If that peer holds only one shard, the resync
    /// continues with the peers of other shards.
    fn learned(&self, peer: usize) {
        let shard = self.peer(peer).map_or(0, |peer| peer.shard);
        self.learned.borrow_mut().push(shard);
        let more = (0..self.section.peers.len())
            .any(|other| self.peer(other).is_some_and(|peer| peer.shard != 0) && self.may_teach(other));
        let wanted = shard != 0 && more;
        self.lesson.set(if wanted { Lesson::Wanted(Instant::now()) } else { Lesson::Over });
        if wanted {
            self.news.send_replace(());
        }
    }

    /// Returns whether the resync has finished, or timed out with no peer available.
    fn is_up_to_date(&self) -> bool {
        match self.lesson.get() {
            Lesson::Over => true,
            Lesson::Wanted(since) => since.elapsed() >= LESSON,
            Lesson::From(_) => false,
        }
    }

    /// Runs a session with a peer until the connection ends.
    async fn talk(&self, peer: usize, io: Io, rest: &[u8]) {
        let number = self.begin(peer);
        if let Some(peer) = self.peer(peer) {
            peer.note(|state| {
                (state.status, state.greeted) = ("ESTA", Some(Instant::now()));
                state.connections += 1;
                state.open += 1;
            });
        }
        let end = Session::new(self, peer, number, io).run(rest).await;
        tracing::debug!(section = self.section.name, ?end, "a session with a peer ended");
        if let Some(peer) = self.peer(peer) {
            peer.note(|state| {
                state.errors += u32::from(end == session::End::Nonsense);
                state.open = state.open.saturating_sub(1);
            });
        }
        self.end(peer, number);
    }

    /// Reconnects to a peer whenever there is no session with it.
    async fn keep(self: Rc<Self>, index: usize) {
        let mut told = false;
        loop {
            let mut news = self.news.subscribe();
            while self.session_of(index) != 0 {
                // This only fails once the section, and with it this task, has been dropped.
                let _ = news.changed().await;
            }
            let Some(peer) = self.peer(index) else { return };
            match greeting::call(&self.section, peer).await {
                Ok((io, rest)) => {
                    if std::mem::take(&mut told) {
                        tracing::info!(peer = peer.name, "a peer is reached again");
                    }
                    // If the peer has connected in the meantime, both sides drop the same one of
                    // the two connections.
                    if self.session_of(index) == 0 || self.section.local < peer.name {
                        self.called.borrow_mut().insert(index, Instant::now());
                        self.talk(index, io, &rest).await;
                    }
                    // A random delay keeps two peers from connecting simultaneously again.
                    tokio::time::sleep(Duration::from_millis(50 + fastrand::u64(..2000))).await;
                }
                Err(reason) => {
                    peer.note(|state| state.status = reason.status());
                    if !std::mem::replace(&mut told, true) {
                        tracing::warn!(peer = peer.name, %reason, "a peer is not reached");
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Performs the handshake on an incoming connection and runs the session.
    async fn welcome(self: Rc<Self>, socket: OwnedFd) {
        match greeting::answer(&self.section, socket, |peer| self.keeps_own_call(peer)).await {
            Ok((index, io, rest)) => {
                if self.session_of(index) != 0
                    && let Some(peer) = self.peer(index)
                {
                    peer.note(|state| state.collisions += 1);
                }
                self.talk(index, io, &rest).await;
            }
            Err(greeting::Reason::Refused(300)) => {}
            Err(reason) => tracing::warn!(section = self.section.name, %reason, "a peer was turned away"),
        }
    }
}

/// Runs a `peers` section until it is removed from the plan.
async fn serve(section: Arc<Section>) {
    let incoming = section.incoming.lock().unwrap_or_else(PoisonError::into_inner).take();
    let Some(mut incoming) = incoming else { return };
    let mut bell = section.bell.clone();
    let hub = Rc::new(Hub::new(Arc::clone(&section)));
    let mut tasks = JoinSet::new();
    let mut gathered = Instant::now();
    for (index, peer) in section.peers.iter().enumerate() {
        if peer.name != section.local && peer.address.is_some() {
            tasks.spawn_local(crate::task::boxed_local(Rc::clone(&hub).keep(index)));
        }
    }
    loop {
        tokio::select! {
            Some(socket) = incoming.recv() => {
                // Above the limit, the socket is closed immediately.
                if tasks.len() < 2 * section.peers.len() + GREETINGS {
                    tasks.spawn_local(crate::task::boxed_local(Rc::clone(&hub).welcome(socket)));
                }
            }
            Ok(()) = bell.changed() => {
                if gathered.elapsed() < BATCH {
                    tokio::time::sleep_until((gathered + BATCH).into()).await;
                }
                gathered = Instant::now();
                bell.borrow_and_update();
                let mut any = false;
                hub.logs.borrow_mut().iter_mut().for_each(|log| any |= log.gather());
                if any {
                    hub.news.send_replace(());
                }
            }
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// Pushes the table contents to the successor process, which listens on this process's former peer
/// address. Returns early if the connection fails, because there is then no successor.
pub(crate) async fn hand_on(section: Arc<Section>) {
    let Some(index) = section.peers.iter().position(|peer| peer.name == section.local) else { return };
    let hub = Hub::new(Arc::clone(&section));
    hub.lesson.set(Lesson::Over);
    let Some(peer) = hub.peer(index).filter(|peer| peer.address.is_some()) else { return };
    let begun = Instant::now();
    while begun.elapsed() < SUCCESSOR {
        match tokio::time::timeout(CALL, greeting::call(&section, peer)).await {
            Ok(Ok((io, rest))) => {
                let number = hub.begin(index);
                let end = Session::new(&hub, index, number, io).teaching().run(&rest).await;
                tracing::debug!(section = section.name, ?end, "a session with the successor ended");
                if end == session::End::Taught {
                    return;
                }
            }
            Ok(Err(greeting::Reason::Connection(_))) => return,
            // Retry: this process may have accepted its own connection while closing its listener.
            Ok(Err(_)) | Err(_) => {}
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Tasks that run the `peers` sections of a plan.
#[derive(Default)]
pub(crate) struct Sections(Vec<(Arc<Section>, JoinHandle<()>)>);

impl Sections {
    /// Spawns tasks for new sections on the calling thread's `LocalSet` and aborts those of removed
    /// ones.
    pub(crate) fn serve(&mut self, plan: &Plan) {
        self.0.retain(|(known, task)| {
            let stays = plan.peers.iter().any(|one| Arc::ptr_eq(one, known));
            if !stays {
                task.abort();
            }
            stays
        });
        for section in &plan.peers {
            if !self.0.iter().any(|(known, _)| Arc::ptr_eq(known, section)) {
                let task = crate::task::spawn_local(serve(Arc::clone(section)));
                self.0.push((Arc::clone(section), task));
            }
        }
    }
}

impl Drop for Sections {
    fn drop(&mut self) {
        self.0.iter().for_each(|(_, task)| task.abort());
    }
}
