//! Runs runtime API sessions, either accepted on a `stats socket` or forwarded from the master
//! socket.

use super::accept::{Acceptor, listening, on_accept_error};
use super::handover;
use crate::admin::{self, ClientInfo, End};
use lb_proxy::model::proxy::Listener;
use lb_wire::change::Requester;
use lb_wire::net::Io;
use lb_wire::process;
use lb_wire::sessions::{self, Entry};
use socket2::Socket;
use std::cell::RefCell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::net::UnixStream;

/// Age from which a session is assumed to be interactive, so that a reload does not wait for its end.
const INTERACTIVE_AGE: Duration = Duration::from_millis(500);

thread_local! {
    /// The wakers of the suspended accept loops, or `None` while the stats sockets accept normally.
    static SUSPENDED_LOOPS: RefCell<Option<Vec<Waker>>> = const { RefCell::new(None) };
    /// The start times of this thread's open sessions.
    static SESSIONS: RefCell<Vec<Weak<Instant>>> = const { RefCell::new(Vec::new()) };
}

/// Suspends or resumes accepting on the calling thread's stats sockets.
pub(crate) fn hold_stats_sockets(is_held: bool) {
    let waiting = SUSPENDED_LOOPS.replace(is_held.then(Vec::new));
    for waker in waiting.unwrap_or_default() {
        waker.wake();
    }
}

/// Returns whether a new worker is about to take over, in which case the stats sockets are suspended.
pub(super) fn is_takeover_pending() -> bool {
    SUSPENDED_LOOPS.with_borrow(Option::is_some)
}

/// Returns whether the calling thread has a recently accepted session, whose command may not have run yet.
pub(crate) fn has_new_sessions() -> bool {
    SESSIONS.with_borrow(|all| {
        all.iter().filter_map(Weak::upgrade).any(|start| start.elapsed() < INTERACTIVE_AGE)
    })
}

/// Returns whether the calling thread has an accepted session.
pub(crate) fn has_sessions() -> bool {
    SESSIONS.with_borrow(|all| all.iter().any(|start| start.strong_count() > 0))
}

/// Lists a session in [`SESSIONS`] until the result is dropped.
fn track_session() -> Arc<Instant> {
    let start = Arc::new(Instant::now());
    SESSIONS.with_borrow_mut(|all| {
        all.retain(|start| start.strong_count() > 0);
        all.push(Arc::downgrade(&start));
    });
    start
}

fn poll_resumed(cx: &Context<'_>) -> Poll<()> {
    SUSPENDED_LOOPS.with_borrow_mut(|held| {
        let Some(waiting) = held else { return Poll::Ready(()) };
        waiting.push(cx.waker().clone());
        Poll::Pending
    })
}

/// A runtime API session forwarded from the master CLI: its socket, its privilege level and the bytes already
/// read.
pub(crate) type ForwardedSession = (OwnedFd, haproxy_cfg_parser::model::Level, Vec<u8>);

/// Serves a runtime API session that was forwarded from the master socket.
pub(crate) fn serve_forwarded((socket, level, buffered): ForwardedSession, admin: &Arc<admin::Context>) {
    let admin = Arc::clone(admin);
    match Io::adopt(socket) {
        Ok(io) => {
            // Master CLI clients already have full control of the process, so give them `cluster-write`
            // permission too.
            let by = Requester { socket: "master CLI".to_owned(), peer: peer(&io, None) };
            let client = ClientInfo { level, may_write_cluster: true, by };
            // The session has no listener, so it has no source address, the listener ID 0, and no `expose-fd`.
            lb_wire::task::spawn(session(io, None, 0, client, false, admin, buffered));
        }
        Err(error) => tracing::error!(%error, "cannot start a master CLI session"),
    }
}

/// Identifies a runtime API client for `show cluster events`: by its address or, on a Unix socket, by its UID
/// and PID.
fn peer(io: &Io, source: Option<SocketAddr>) -> String {
    match (io, source) {
        (_, Some(source)) => source.to_string(),
        (Io::Unix(stream), None) => match stream.peer_cred() {
            Ok(cred) => format!("uid {}, pid {}", cred.uid(), cred.pid().unwrap_or(0)),
            Err(_) => String::new(),
        },
        _ => String::new(),
    }
}

/// Runs a runtime API session and registers it for `show sess` and `shutdown session`. `exposes`
/// allows the client to take the listening sockets (`expose-fd listeners`).
async fn session(
    mut io: Io,
    source: Option<SocketAddr>,
    listener_id: u32,
    client: ClientInfo,
    exposes: bool,
    context: Arc<admin::Context>,
    buffered: Vec<u8>,
) {
    let entry = Entry::session(source, listener_id, &sessions::waker().await);
    tokio::select! {
        // Ignore I/O errors: the client is gone, so they cannot be reported.
        end = admin::resume(&mut io, client, &context, buffered) => match (end, &mut io) {
            (Ok(End::Sockets), Io::Unix(stream)) if exposes => transfer_sockets(stream, &context).await,
            _ => {}
        },
        () = entry.killed() => {}
    }
}

/// Sends all listening sockets to the process that is taking over. This process keeps accepting
/// until it is signalled to stop.
async fn transfer_sockets(stream: &mut UnixStream, context: &admin::Context) {
    let threads = context.mailboxes.query_all(listening).await;
    let sockets: Vec<Socket> = threads.into_iter().flatten().flatten().collect();
    match handover::give(stream, &sockets).await {
        Ok(()) => {
            process::live().handed_over.store(true, Ordering::Relaxed);
            tracing::info!(count = sockets.len(), "passed the listening sockets to another process");
        }
        Err(error) => tracing::warn!(%error, "cannot pass the listening sockets to another process"),
    }
}

/// Accepts runtime API sessions, even while traffic is paused or draining, since operators need
/// access at those times.
pub(super) async fn admin_loop(
    context: Arc<admin::Context>,
    mut listener: Arc<Listener>,
    acceptor: Acceptor,
) {
    let acceptor = acceptor.register(&listener);
    loop {
        let accepted = poll_fn(|cx| {
            ready!(poll_resumed(cx));
            acceptor.poll_accept(cx)
        })
        .await;
        while let Some(next) = listener.successor.load_full() {
            listener = next;
        }

        match accepted {
            Ok((io, source)) => {
                let by = Requester { socket: listener.address.clone(), peer: peer(&io, source) };
                let level = listener.level.unwrap_or_default();
                let client = ClientInfo { level, may_write_cluster: listener.may_write_cluster, by };
                let context = Arc::clone(&context);
                let id = listener.id;
                let exposes = listener.exposes;
                let tracked = track_session();
                lb_wire::task::spawn(async move {
                    session(io, source, id, client, exposes, context, Vec::new()).await;
                    drop(tracked);
                });
            }
            Err(error) => on_accept_error(&error).await,
        }
    }
}
