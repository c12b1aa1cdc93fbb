//! Servers' connections that only one client may use: because the server knows who is on it, because it began with the
//! client's address, or by `http-reuse never`.

use crate::connect::Private;
use crate::net::Io;
use crate::proxy::Backend;
use crate::server::Server;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Most of one client: the default of HAProxy's `max-session-srv-conns`.
const MOST: usize = 5;

/// The idle private connections of one client, the latest last. The streams of an HTTP/2 connection
/// share one list; they run on one thread, so the lock is never contended.
#[derive(Clone, Default)]
pub(super) struct Privates(Arc<Mutex<Vec<Kept>>>);

struct Kept {
    connection: Private,
    /// The name by which requests find it (see [`crate::connect::identity`]); empty: it suits all.
    name: Box<[u8]>,
    /// The server has asked for a login that holds for the connection (NTLM, Negotiate).
    bound: bool,
}

impl Privates {
    fn lock(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
    /// Keeps a connection; the one that was used longest ago ends where there are too many.
    pub(super) fn put(&self, connection: Private, bound: bool, name: Box<[u8]>) {
        let mut all = self.lock();
        if all.len() >= MOST {
            all.remove(0);
        }
        all.push(Kept { connection, name, bound });
    }

    /// The server of `backend` that the next request should go to: a login holds there, or the backend wants it so.
    pub(super) fn preferred(&self, backend: &Backend) -> Option<Arc<Server>> {
        let wanted = backend.options.prefer_last_server && backend.balance.spreads();
        let all = self.lock();
        let kept = all.iter().rfind(|kept| {
            let server = &kept.connection.server;
            (kept.bound || wanted)
                && server.backend == backend.name
                && server.usable()
                && !server.retired.load(Ordering::Relaxed)
        });
        kept.map(|kept| Arc::clone(&kept.connection.server))
    }

    /// Takes one to `server` that requests of this name may use, and whether a login holds on it.
    pub(super) fn take(&self, server: &Arc<Server>, name: &[u8]) -> Option<(Io, bool)> {
        let suits = |kept: &Kept| Arc::ptr_eq(&kept.connection.server, server) && *kept.name == *name;
        let mut all = self.lock();
        while let Some(at) = all.iter().rposition(suits) {
            let Kept { connection: Private { mut io, moves, .. }, bound, .. } = all.remove(at);
            if moves == server.moves() && io.is_quiet() {
                return Some((io, bound));
            }
        }
        None
    }
}
