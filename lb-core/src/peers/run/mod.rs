//! What a `peers` section does: it gathers what this process changes in tables, and keeps a session with each peer.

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

/// Peers are told of a change at once, but not more often than that.
const BATCH: Duration = Duration::from_millis(2);
/// From one attempt to connect to the next.
const PAUSE: Duration = Duration::from_secs(5);
/// The longest that a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// How long others are asked for what they know before this process counts as knowing all.
const LESSON: Duration = Duration::from_secs(5);
/// Calls that come so soon after each other have crossed.
const CROSSING: Duration = Duration::from_secs(2);
/// How long a process that ends looks for its successor.
const SUCCESSOR: Duration = Duration::from_secs(5);
/// The longest that one call to the successor may take.
const CALL: Duration = Duration::from_secs(1);
/// From one such call to the next.
const AGAIN: Duration = Duration::from_millis(100);
/// Connections that may be greeted at once, besides two for each peer.
const GREETINGS: usize = 64;

/// The changes of one table, the latest of each entry, by ascending numbers.
struct Log {
    table: Arc<Table>,
    /// The last number that was given.
    last: u64,
    entries: BTreeMap<u64, Arc<Entry>>,
    /// The number under which an entry stands, by its place in memory.
    numbers: HashMap<usize, u64>,
}

impl Log {
    fn new(table: &Arc<Table>) -> Self {
        Self { table: Arc::clone(table), last: 0, entries: BTreeMap::new(), numbers: HashMap::new() }
    }

    /// Notes what has changed; true: anything has.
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
            // Most of them are in the table no more.
            self.entries.retain(|_, entry| !entry.is_gone());
            let entries = &self.entries;
            self.numbers.retain(|_, number| entries.contains_key(number));
        }
        any
    }
}

/// The peer that teaches this process what it has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lesson {
    /// Nobody yet, since then.
    Wanted(Instant),
    /// A peer, by its number.
    From(usize),
    /// All is known.
    Over,
}

/// What the sessions of a section share.
struct Hub {
    section: Arc<Section>,
    logs: RefCell<Vec<Log>>,
    lesson: Cell<Lesson>,
    /// The shards that peers have told all of, where each peer knows one.
    learned: RefCell<Vec<i32>>,
    /// Peers that answered a resync request while they were not up to date themselves.
    partial: RefCell<Vec<usize>>,
    /// The session with each peer, by a number of its own; 0: none.
    sessions: RefCell<Vec<u64>>,
    /// When this process has called a peer with whom it talks.
    called: RefCell<HashMap<usize, Instant>>,
    /// The last change that each peer has confirmed, by table.
    confirmed: RefCell<Vec<Vec<u64>>>,
    next: Cell<u64>,
    /// Tells sessions that something has changed.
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

    /// Begins a session with a peer, and ends the one that there may be.
    fn begin(&self, peer: usize) -> u64 {
        let number = self.next.replace(self.next.get() + 1);
        if let Some(session) = self.sessions.borrow_mut().get_mut(peer) {
            *session = number;
        }
        self.news.send_replace(());
        number
    }

    /// The peer and this process have called each other at once: the call of the one whose name comes first stays.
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

    /// A peer may know what this process has missed.
    fn may_teach(&self, peer: usize) -> bool {
        !self.partial.borrow().contains(&peer)
            && self.peer(peer).is_some_and(|peer| !self.learned.borrow().contains(&peer.shard))
    }

    fn is_local(&self, peer: usize) -> bool {
        self.peer(peer).is_some_and(|peer| peer.name == self.section.local)
    }

    /// Records a partial resync and turns to the next peer, if one is left.
    fn learned_partly(&self, peer: usize) {
        self.partial.borrow_mut().push(peer);
        let more = (0..self.section.peers.len()).any(|other| !self.is_local(other) && self.may_teach(other));
        self.lesson.set(if more { Lesson::Wanted(Instant::now()) } else { Lesson::Over });
        self.news.send_replace(());
    }

    /// A peer has told all that it knows: of one shard only, where it has one; others are asked for theirs then.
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

    /// All that others know is known here, or nobody was there to tell.
    fn is_up_to_date(&self) -> bool {
        match self.lesson.get() {
            Lesson::Over => true,
            Lesson::Wanted(since) => since.elapsed() >= LESSON,
            Lesson::From(_) => false,
        }
    }

    /// Talks with a peer until the connection ends.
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

    /// Connects to a peer again and again, where no session is.
    async fn keep(self: Rc<Self>, index: usize) {
        let mut told = false;
        loop {
            let mut news = self.news.subscribe();
            while self.session_of(index) != 0 {
                // An error means that the section is over, and this task with it.
                let _ = news.changed().await;
            }
            let Some(peer) = self.peer(index) else { return };
            match greeting::call(&self.section, peer).await {
                Ok((io, rest)) => {
                    if std::mem::take(&mut told) {
                        tracing::info!(peer = peer.name, "a peer is reached again");
                    }
                    // The peer has called meanwhile: one of the two is too many, and both sides end the same.
                    if self.session_of(index) == 0 || self.section.local < peer.name {
                        self.called.borrow_mut().insert(index, Instant::now());
                        self.talk(index, io, &rest).await;
                    }
                    // Two that connect at once do not do so again.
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

    /// Greets a peer that has connected.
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

/// Serves a section for as long as it is in the plan.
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
                // Past the limit the socket is closed at once.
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

/// Tells the process that takes over what the tables hold: that process listens where this one did. Where nobody listens there
/// is no successor.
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
            // This process may have taken its own call while it stopped to listen.
            Ok(Err(_)) | Err(_) => {}
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// The tasks of a plan's sections.
#[derive(Default)]
pub(crate) struct Sections(Vec<(Arc<Section>, JoinHandle<()>)>);

impl Sections {
    /// Starts the tasks of new ones on the calling thread's `LocalSet`, and ends those of others.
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
