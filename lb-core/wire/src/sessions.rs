//! Per-thread table of active HTTP exchanges, TCP sessions and runtime API sessions, which operators can
//! list and kill.
//!
//! Only a thread's own tasks access its table, so entries need no locks or reference counts, and their
//! memory is reused. Idle connections have no entry. An entry stores the memory addresses of its proxies
//! and server ([`Identity`]). To show their names, a reader looks up those addresses in the compiled
//! configurations.
//!
//! A runtime API command accesses a table by sending a closure to the thread that owns it. Killing a
//! session marks its entry and wakes its task. Every wait in that task also polls a `Deadline`, which
//! checks the mark. A killed session therefore ends through its normal code path and writes its log line.

mod flag;

pub use flag::KillFlag;

use crate::clock::whole_millis;
use crate::process::shortage;
use crate::thread::{self, PhaseWatch};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Instant, SystemTime};

/// Limit on the stored part of a request line, in bytes.
const MAX_REQUEST_LINE: usize = 1024;

thread_local! {
    /// Request lines by session key. The buffers outlive their sessions, to be reused.
    static REQUEST_LINES: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    static SESSIONS: RefCell<Slab<Record>> = const { RefCell::new(Slab::new()) };
    static TOTAL_SESSIONS: Cell<u64> = const { Cell::new(0) };
}

/// Identifies a proxy or server by its memory address, which is compared but never dereferenced. A session
/// keeps its proxies and server alive, so their addresses cannot be reused while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Identity(usize);

impl Identity {
    /// Returns the memory address of the proxy or server in `object`, for use as its identifier.
    #[inline]
    pub fn of<T>(object: &Arc<T>) -> Self {
        Self(Arc::as_ptr(object).addr())
    }

    /// Returns whether this identity refers to no object.
    #[inline]
    pub fn is_none(self) -> bool {
        self.0 == 0
    }
}

/// Processing stage of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The request is being checked against the configured rules, which may be waiting for more data.
    Rules,
    /// The session is queued for a server.
    Queue,
    /// A server connection is being established.
    Connect,
    /// The request is being sent, or its response awaited.
    Answer,
    /// Data is being relayed.
    Data,
    /// The session belongs to the runtime API.
    Commands,
}

impl Stage {
    /// Returns the abbreviation that `show sess` prints for this stage, such as `QUE` for a queued session.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rules => "REQ",
            Self::Queue => "QUE",
            Self::Connect => "CON",
            Self::Answer => "RSP",
            Self::Data => "EST",
            Self::Commands => "CLI",
        }
    }
}

/// Details of an active HTTP request, TCP session or runtime API session, as listed by `show sess`.
#[derive(Clone, Copy, Debug)]
pub struct SessionSummary {
    /// Session ID, unique within the process.
    pub id: u64,
    /// Zero-based index of the owning thread.
    pub thread: usize,
    /// Client address. `None` for a Unix socket.
    pub src: Option<SocketAddr>,
    /// Destination address of the client connection.
    pub dst: Option<SocketAddr>,
    /// ID of the listener (`bind` line).
    pub listener: u32,
    /// Position of the request on its connection, starting at 1.
    pub request: u64,
    /// Monotonic start time.
    pub began: Instant,
    /// Wall-clock start time.
    pub began_at: SystemTime,
    /// Current processing stage.
    pub stage: Stage,
    /// Connection attempts after the first.
    pub retries: u32,
    /// Generation number of the compiled configuration that the session uses; each reload creates a new
    /// generation.
    pub generation: u64,
    /// The frontend. Unset for a runtime API session.
    pub frontend: Identity,
    /// The backend, once chosen.
    pub backend: Identity,
    /// The server, once chosen.
    pub server: Identity,
}

impl SessionSummary {
    /// Returns the session's age in milliseconds.
    pub fn age(&self) -> u64 {
        whole_millis(self.began.elapsed())
    }
}

/// Progress of a request to kill a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KillState {
    Running,
    /// A kill was requested, but the task has not noticed yet.
    Requested,
    /// The task has noticed the kill and is ending.
    Ending,
}

/// How to wake a session's task when the session is killed.
enum TaskWaker {
    /// The session runs in a client connection's task. That task has already registered a waker, to be
    /// notified when its thread pauses or stops. The value is the key of that waker.
    Connection(usize),
    /// The session belongs to the runtime API, and has its own waker.
    Session(Waker),
}

/// The data that the table stores for one session. The session's task owns it through an [`Entry`].
struct Record {
    row: SessionSummary,
    kill_state: KillState,
    /// A flag through which any thread can kill a group of sessions, such as all those of this session's server.
    flag: Weak<KillFlag>,
    /// The code that `flag` was raised with, if it has killed the session.
    kill_reason: Option<u8>,
    wake: TaskWaker,
    has_request_line: bool,
    /// Whether the session's current wait has no timeout.
    waits_without_timeout: bool,
}

impl Record {
    fn kill_if_flag_raised(&mut self) {
        if let Some(reason) = self.flag.upgrade().and_then(|flag| flag.reason()) {
            self.kill(Some(reason));
        }
    }

    /// Marks the session as killed and wakes its task.
    fn kill(&mut self, reason: Option<u8>) {
        if self.kill_state == KillState::Running {
            self.kill_state = KillState::Requested;
            self.kill_reason = reason;
        }
        match &self.wake {
            TaskWaker::Connection(key) => thread::wake(*key),
            TaskWaker::Session(waker) => waker.wake_by_ref(),
        }
    }
}

/// A session's entry in the calling thread's session table. Dropping it removes the entry, and must happen
/// on the same thread.
#[derive(Debug)]
pub struct Entry(KillWatch);

/// Copyable handle for checking whether a session in the session table was killed. The default value refers
/// to no session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KillWatch(u32);

impl Default for KillWatch {
    fn default() -> Self {
        Self(u32::MAX)
    }
}

impl Entry {
    /// Adds a client's HTTP request or TCP session to the session table. `task` identifies the task to
    /// wake if the session is killed.
    #[inline]
    pub fn of(row: SessionSummary, task: &PhaseWatch) -> Self {
        Self::insert(row, TaskWaker::Connection(task.key()))
    }

    /// Registers a runtime API session, whose task is woken through `waker`.
    pub fn session(src: Option<SocketAddr>, listener: u32, waker: &Waker) -> Self {
        let now = Instant::now();
        let row = SessionSummary {
            src,
            listener,
            stage: Stage::Commands,
            request: 1,
            ..SessionSummary::new(now, SystemTime::now())
        };
        Self::insert(row, TaskWaker::Session(waker.clone()))
    }

    #[inline]
    fn insert(mut row: SessionSummary, wake: TaskWaker) -> Self {
        let count = TOTAL_SESSIONS.get() + 1;
        TOTAL_SESSIONS.set(count);
        row.thread = thread::index();
        // Including the thread index makes the ID unique across threads.
        row.id = count * thread::MAX_THREADS as u64 + row.thread as u64;

        let key = SESSIONS.with_borrow_mut(|sessions| {
            sessions.insert(Record {
                row,
                kill_state: KillState::Running,
                flag: Weak::new(),
                kill_reason: None,
                wake,
                has_request_line: false,
                waits_without_timeout: false,
            })
        });
        Self(KillWatch(u32::try_from(key).unwrap_or(u32::MAX)))
    }

    /// Returns a handle for checking whether the session was killed.
    #[inline]
    pub fn kill_watch(&self) -> KillWatch {
        self.0
    }

    /// Sets the session's processing stage.
    #[inline]
    pub fn enter(&self, stage: Stage) {
        self.0.update_summary(|row| row.stage = stage);
    }

    /// Records the chosen backend.
    #[inline]
    pub fn in_backend<T>(&self, backend: &Arc<T>) {
        self.0.update_summary(|row| row.backend = Identity::of(backend));
    }

    /// Records the chosen server and the number of retries so far.
    #[inline]
    pub fn at_server<T>(&self, server: &Arc<T>, retries: u32) {
        self.0.update_summary(|row| {
            row.server = Identity::of(server);
            row.retries = retries;
        });
    }

    /// Records that the session has no server any more.
    pub fn leave_server(&self) {
        self.0.update_summary(|row| row.server = Identity::default());
    }

    /// Subscribes the session to `flag`, so that raising the flag kills the session. The subscription ends when that
    /// `Arc` is dropped. If the flag is already raised, the session is killed at once.
    pub fn follow(&self, flag: &Arc<KillFlag>) {
        SESSIONS.with_borrow_mut(|sessions| {
            let Some(record) = sessions.get_mut(self.0.key()) else { return };
            record.flag = Arc::downgrade(flag);
            record.kill_if_flag_raised();
        });
    }

    /// Records the request line for `show sess show-uri`.
    pub fn set_request_line(&self, line: &[u8]) {
        let key = self.0.key();
        SESSIONS.with_borrow_mut(|sessions| {
            let Some(record) = sessions.get_mut(key) else { return };
            record.has_request_line = true;
            REQUEST_LINES.with_borrow_mut(|lines| {
                if lines.len() <= key {
                    lines.resize_with(key + 1, Vec::new);
                }
                line[..line.len().min(MAX_REQUEST_LINE)].clone_into(&mut lines[key]);
            });
        });
    }

    /// Waits until the session is killed.
    pub async fn killed(&self) {
        // No waker is registered here, because the session's record already has the one that a kill uses.
        poll_fn(|_| if self.0.take_kill() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

impl SessionSummary {
    /// Creates a session summary with the given start time and default values in all other fields.
    #[inline]
    pub fn new(began: Instant, began_at: SystemTime) -> Self {
        Self {
            id: 0,
            thread: 0,
            src: None,
            dst: None,
            listener: 0,
            request: 0,
            began,
            began_at,
            stage: Stage::Rules,
            retries: 0,
            generation: u64::MAX,
            frontend: Identity::default(),
            backend: Identity::default(),
            server: Identity::default(),
        }
    }
}

impl Drop for Entry {
    #[inline]
    fn drop(&mut self) {
        SESSIONS.with_borrow_mut(|sessions| sessions.try_remove(self.0.key()));
    }
}

impl KillWatch {
    /// Returns the session's key in the table.
    #[inline]
    fn key(self) -> usize {
        self.0 as usize
    }

    #[inline]
    fn update_summary(self, change: impl FnOnce(&mut SessionSummary)) {
        SESSIONS.with_borrow_mut(|sessions| {
            if let Some(record) = sessions.get_mut(self.key()) {
                change(&mut record.row);
            }
        });
    }

    /// Returns `true` on the first call after the session was killed, and `false` otherwise. The caller
    /// then aborts the operation that it is waiting for.
    #[inline]
    pub fn take_kill(self) -> bool {
        self.update_and_take_kill(|_| ())
    }

    /// Like [`Self::take_kill`], for a session that is about to wait. Also records whether that wait lacks a timeout,
    /// which `show sess` reports as suspicious.
    #[inline]
    pub(crate) fn take_kill_before_wait(self, waits_without_timeout: bool) -> bool {
        self.update_and_take_kill(|record| record.waits_without_timeout = waits_without_timeout)
    }

    #[inline]
    fn update_and_take_kill(self, update: impl FnOnce(&mut Record)) -> bool {
        if self == Self::default() {
            return false;
        }
        SESSIONS.with_borrow_mut(|sessions| {
            let Some(record) = sessions.get_mut(self.key()) else { return false };
            update(record);

            // A critical shortage of memory also ends a session, unless it belongs to the runtime API.
            let must_end = record.kill_state == KillState::Requested
                || (shortage::must_shed_session() && record.row.stage != Stage::Commands);
            if must_end {
                record.kill_state = KillState::Ending;
            }
            must_end
        })
    }

    pub(crate) fn kill_reason(self) -> Option<u8> {
        SESSIONS.with_borrow(|sessions| sessions.get(self.key())?.kill_reason)
    }

    /// Returns whether the session was killed and its task has noticed.
    #[inline]
    pub(crate) fn is_ending(self) -> bool {
        SESSIONS.with_borrow(|sessions| {
            sessions.get(self.key()).is_some_and(|record| record.kill_state == KillState::Ending)
        })
    }
}

/// A session with the details that only `show sess` needs.
pub struct Listed {
    pub row: SessionSummary,
    /// Whether the session waits without a timeout, or still exists after being killed.
    pub is_suspicious: bool,
    pub request_line: Option<Vec<u8>>,
}

/// Lists the calling thread's sessions that match `predicate`, for `show sess`.
pub fn list(with_request_lines: bool, predicate: impl Fn(&SessionSummary) -> bool) -> Vec<Listed> {
    let listed = |(key, record): (usize, &Record)| Listed {
        row: record.row,
        is_suspicious: record.waits_without_timeout || record.kill_state != KillState::Running,
        request_line: if with_request_lines && record.has_request_line {
            REQUEST_LINES.with_borrow(|lines| lines.get(key).cloned())
        } else {
            None
        },
    };
    SESSIONS.with_borrow(|sessions| {
        sessions.iter().filter(|(_, record)| predicate(&record.row)).map(listed).collect()
    })
}

/// Returns the calling thread's current and total session counts.
pub fn count() -> (usize, u64) {
    (SESSIONS.with_borrow(Slab::len), TOTAL_SESSIONS.get())
}

/// Kills the calling thread's sessions that match `predicate`: marks each as killed and wakes its task. Returns
/// the number of matching sessions.
pub fn kill(predicate: impl Fn(&SessionSummary) -> bool) -> usize {
    SESSIONS.with_borrow_mut(|sessions| {
        let mut count = 0;
        for (_, record) in sessions.iter_mut().filter(|(_, record)| predicate(&record.row)) {
            count += 1;
            record.kill(None);
        }
        count
    })
}

/// Kills the calling thread's sessions whose [`KillFlag`] is raised.
pub fn kill_flagged() {
    SESSIONS.with_borrow_mut(|sessions| {
        for (_, record) in sessions {
            record.kill_if_flag_raised();
        }
    });
}

/// Returns the calling task's waker, for [`Entry::session`].
pub async fn waker() -> Waker {
    poll_fn(|cx: &mut Context<'_>| Poll::Ready(cx.waker().clone())).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_kills_only_the_sessions_that_still_follow_it() {
        let [early, departed, late] = [1, 2, 3].map(|listener| Entry::session(None, listener, Waker::noop()));
        let flag = Arc::new(KillFlag::default());
        early.follow(&flag);
        departed.follow(&Arc::new(KillFlag::clone(&flag)));

        flag.raise(b'D');
        kill_flagged();
        late.follow(&flag);

        assert!(early.kill_watch().take_kill() && late.kill_watch().take_kill());
        assert_eq!(early.kill_watch().kill_reason(), Some(b'D'));
        assert!(!departed.kill_watch().take_kill());
    }

    #[tokio::test]
    async fn entry_is_listed_and_can_be_killed() {
        let entry = Entry::session(None, 1, &waker().await);
        let other = Entry::session(None, 2, &waker().await);
        let id = list(false, |row| row.listener == 1).first().map(|listed| listed.row.id);
        assert_eq!(kill(|row| Some(row.id) == id), 1);
        entry.killed().await;
        assert!(entry.kill_watch().is_ending() && !entry.kill_watch().take_kill());
        assert!(!other.kill_watch().take_kill() && !other.kill_watch().is_ending());
        drop(entry);
        assert_eq!(list(false, |_| true).len(), 1);
        // A new entry reuses the slot but gets a new ID and state.
        let next = Entry::session(None, 3, &waker().await);
        assert!(list(false, |row| Some(row.id) == id).is_empty());
        assert!(!next.kill_watch().is_ending() && !KillWatch::default().take_kill());
    }
}
