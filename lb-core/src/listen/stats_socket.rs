//! Runs runtime API sessions, either accepted on a `stats socket` or forwarded from the master
//! socket.

use super::accept::{Acceptor, listening, on_accept_error};
use super::handover;
use crate::admin::{self, ClientInfo, End, Requester};
use crate::net::Io;
use crate::process;
use crate::proxy::Listener;
use crate::sessions::{self, Entry};
use socket2::Socket;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::net::UnixStream;

/// A runtime API session forwarded from the master CLI: its socket, its privilege level and the bytes already
/// read.
pub(crate) type ForwardedSession = (OwnedFd, admin::Level, Vec<u8>);

/// Serves a runtime API session that was forwarded from the master socket.
pub fn serve_forwarded((socket, level, buffered): ForwardedSession, admin: &Arc<admin::Context>) {
    let admin = Arc::clone(admin);
    match Io::adopt(socket) {
        Ok(io) => {
            // Master CLI clients already have full control of the process, so give them `cluster-write`
            // permission too.
            let by = Requester { socket: "master CLI".to_owned(), peer: peer(&io, None) };
            let client = ClientInfo { level, shares: true, by };
            crate::task::spawn(session(io, None, 0, client, false, admin, buffered));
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
    listener: u32,
    client: ClientInfo,
    exposes: bool,
    context: Arc<admin::Context>,
    buffered: Vec<u8>,
) {
    let entry = Entry::session(source, listener, &sessions::waker().await);
    tokio::select! {
        // Ignore I/O errors: the client is gone, so they cannot be reported.
        end = admin::resume(&mut io, client, &context, buffered) => match (end, &mut io) {
            (Ok(End::Sockets), Io::Unix(stream)) if exposes => transfer_sockets(stream, &context).await,
            _ => {}
        },
        () = entry.cut() => {}
    }
}

/// Sends all listening sockets to the process that is taking over. This process keeps accepting
/// until it is signalled to stop.
async fn transfer_sockets(stream: &mut UnixStream, context: &admin::Context) {
    let threads = context.errands.ask(listening).await;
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
        let accepted = poll_fn(|cx| acceptor.poll_accept(cx)).await;
        while let Some(next) = listener.successor.load_full() {
            listener = next;
        }
        match accepted {
            Ok((io, source)) => {
                let by = Requester { socket: listener.address.clone(), peer: peer(&io, source) };
                let level = listener.level.unwrap_or_default();
                let client = ClientInfo { level, shares: listener.shares, by };
                let context = Arc::clone(&context);
                crate::task::spawn(session(
                    io,
                    source,
                    listener.id,
                    client,
                    listener.exposes,
                    context,
                    Vec::new(),
                ));
            }
            Err(error) => on_accept_error(&listener, &error).await,
        }
    }
}
