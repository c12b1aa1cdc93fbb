//! The messages between the traffic threads and the cluster code that moves TCP sessions to another node
//! (`option session-failover`).
//!
//! 1. A traffic thread sends `Started` for a new session. The cluster assigns it a *supervisor*, a task on another
//!    thread, and replies with a `Supervision`.
//! 2. The session publishes how far it has read from each peer (`Position`).
//! 3. For a planned move, the supervisor requests a suspension, and the session replies with `Suspended`.
//! 4. The next holder of the VIP restores the sockets, and passes them to a traffic thread as `Resumed`.
//!
//! Arrays of two are indexed by [`CLIENT`] and [`SERVER`]. Data is filed under its sender: `buffered[CLIENT]` was read
//! from the client and has yet to be written to the server.

use super::LeaseTerm;
use super::roster::{Ends, Roster};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// Maximum number of abandoned connections that wait for the cluster to collect them.
const MAX_ABANDONED: usize = 1 << 18;

pub const CLIENT: usize = 0;
pub const SERVER: usize = 1;
pub const SIDES: [usize; 2] = [CLIENT, SERVER];

pub const fn opposite(side: usize) -> usize {
    if side == CLIENT { SERVER } else { CLIENT }
}

/// What another node needs to admit, count and log a session. Nodes exchange this type, so its layout is fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    pub frontend: String,
    pub backend: String,
    pub server: String,
    pub accepted_at: SystemTime,
    /// The source and destination that rules and logs use.
    pub addresses: (Option<SocketAddr>, Option<SocketAddr>),
    /// The TLVs of the client's PROXY header, if it sent one.
    pub tlvs: Option<Vec<(u8, Vec<u8>)>>,
    /// Bytes that were read before the relay began. A [`Position`] counts from there.
    pub earlier_bytes: [u64; 2],
}

/// How much a session has read from one peer. Nodes exchange this type, so its layout is fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub bytes: u64,
    /// Whether the peer's FIN follows those bytes.
    pub is_closed: bool,
}

/// A session's link to its supervisor. Dropping it reports the end of the session.
#[derive(Debug)]
pub struct Supervision {
    pub positions: watch::Sender<[Position; 2]>,
    /// Receives the request to stop relaying, which is the channel for the reply. A session that cannot move drops that
    /// channel without replying.
    pub suspension: oneshot::Receiver<oneshot::Sender<Suspended>>,
}

/// A session that needs a supervisor. It leaves its sockets alone until the reply, and is reset if none comes.
#[derive(Debug)]
pub struct Started {
    pub context: Context,
    pub sockets: [Arc<TcpStream>; 2],
    /// Bytes that have been read since position 0.
    pub read: [u64; 2],
    /// Bytes that have been read but not written.
    pub buffered: [usize; 2],
    /// Receives `None` if the session must run without a supervisor.
    pub reply: oneshot::Sender<Option<Supervision>>,
}

/// A session that has stopped relaying for good.
#[derive(Debug)]
pub struct Suspended {
    pub positions: [Position; 2],
    /// The last bytes before each position, which have not been written.
    pub buffered: [Vec<u8>; 2],
    /// Signals that another node has taken the session, which then ends. Dropping the sender reports that none has.
    pub moved: oneshot::Sender<()>,
}

/// Another node's session, with its restored sockets.
#[derive(Debug)]
pub struct Resumed {
    pub context: Context,
    pub sockets: [TcpStream; 2],
    /// Whether the FIN of each peer has reached the other one.
    pub is_finished: [bool; 2],
    pub term: LeaseTerm,
    pub supervision: Supervision,
    /// Receives the sockets if the session is admitted.
    pub admitted: oneshot::Sender<[Arc<TcpStream>; 2]>,
}

/// Returns the name of the interface that leads to an address, optionally from a given source.
pub type RouteLookup = fn(IpAddr, Option<IpAddr>) -> Option<String>;

/// The failover state of one lease. A queue holds at most one message per open session.
#[derive(Debug)]
pub struct Failover {
    /// The open connections, which the next holder of the VIPs resets if this node dies.
    pub roster: Roster,
    /// Whether responses to a new connection from a VIP would reach this node. They do not while it drains.
    pub is_holder: AtomicBool,
    pub interface_to: RouteLookup,
    pub started: mpsc::UnboundedSender<Started>,
    /// The traffic threads' queues of sessions to resume, in round-robin order.
    threads: Mutex<VecDeque<mpsc::UnboundedSender<Resumed>>>,
    abandoned: Mutex<Vec<Ends>>,
    has_abandoned: Notify,
}

impl Failover {
    /// Creates the state for `threads` traffic threads, and the queue of new sessions.
    pub fn new(threads: usize, interface_to: RouteLookup) -> (Arc<Self>, mpsc::UnboundedReceiver<Started>) {
        let (started, queue) = mpsc::unbounded_channel();
        let failover = Self {
            roster: Roster::new(threads),
            is_holder: false.into(),
            interface_to,
            started,
            threads: Mutex::default(),
            abandoned: Mutex::default(),
            has_abandoned: Notify::new(),
        };
        (Arc::new(failover), queue)
    }

    /// Records a connection that this node has closed without the lease. The client may not have received the FIN or
    /// reset, because only the holder of a VIP can send from it.
    pub fn abandon(&self, ends: Ends) {
        let mut abandoned = self.abandoned.lock();
        if abandoned.len() < MAX_ABANDONED {
            abandoned.push(ends);
        }
        self.has_abandoned.notify_one();
    }

    /// Waits until [`Self::abandon`] has been called. Cancel safe.
    pub async fn wait_for_abandoned(&self) {
        self.has_abandoned.notified().await;
    }

    /// Removes and returns the connections that [`Self::abandon`] has recorded.
    pub fn take_abandoned(&self) -> Vec<Ends> {
        std::mem::take(&mut *self.abandoned.lock())
    }

    /// Returns the queue of the sessions that the calling thread must resume.
    pub fn subscribe(&self) -> mpsc::UnboundedReceiver<Resumed> {
        let (sender, queue) = mpsc::unbounded_channel();
        self.threads.lock().push_back(sender);
        queue
    }

    /// Passes a session to the next traffic thread.
    pub fn resume(&self, session: Resumed) {
        let mut threads = self.threads.lock();
        let Some(thread) = threads.pop_front() else { return };
        if thread.send(session).is_ok() {
            threads.push_back(thread);
        }
    }
}
