//! Storage of a server's idle HTTP/1 connections. `upstream::pool` decides how many to keep.
//!
//! A connection is *fresh* after its first request, and *proven* once the server has answered a second request on it. A
//! *named* connection has a reuse key, such as its `pool-conn-name`, and serves only requests with the same key.

pub(crate) mod named;

use crate::model::server::Server;
use lb_wire::net::Io;
use lb_wire::thread::PerThread;
use named::NamedPool;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{self, Relaxed};
use std::sync::{Once, OnceLock};
use std::time::Instant;

/// Selects which idle connections a request may reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Only connections that have already been reused successfully, which proves that the server supports
    /// reuse.
    Proven,
    /// Any idle connection.
    Any,
}

/// A pooled connection.
#[derive(Debug)]
pub(crate) struct Idle {
    pub(crate) io: Io,
    pub(crate) since: Instant,
    /// Value of the server's address-change counter when this connection was requested. If the counter has
    /// increased since, the connection leads to an old address.
    pub(crate) address_changes: u32,
    /// Whether the connection has carried a second request.
    pub(crate) proven: bool,
}

/// Idle connections of one server on one thread. Each list ends with the most recently used.
#[derive(Debug, Default)]
pub(crate) struct ThreadPool {
    /// Connections that have been reused.
    pub(crate) proven: VecDeque<Idle>,
    /// Connections that have carried only one request.
    pub(crate) fresh: VecDeque<Idle>,
    /// Connections restricted to requests with a matching reuse key. Allocated on first use.
    pub(crate) named: Option<Box<NamedPool>>,
}

impl ThreadPool {
    pub(crate) fn len(&self) -> usize {
        self.proven.len() + self.fresh.len() + self.named.as_ref().map_or(0, |named| named.len())
    }

    /// Takes the most recently used connection that is still open.
    pub(crate) fn take(&mut self, server: &Server, requirement: Wanted) -> Option<Idle> {
        let address_changes = server.address_changes();
        loop {
            let mut idle = match self.proven.pop_back() {
                Some(idle) => idle,
                None if requirement == Wanted::Any => self.fresh.pop_back()?,
                None => return None,
            };
            decrease_idle_count(server, 1);
            // An idle connection that is not quiet has been closed by the server, or has received unexpected data.
            if idle.address_changes == address_changes && idle.io.is_quiet() {
                return Some(idle);
            }
        }
    }

    /// Drops connections that the server has closed, starting with the oldest.
    pub(crate) fn drop_closed(&mut self, server: &Server) {
        for list in [&mut self.proven, &mut self.fresh] {
            while list.front_mut().is_some_and(|idle| !idle.io.is_quiet()) {
                list.pop_front();
                decrease_idle_count(server, 1);
            }
        }
    }

    /// Closes one arbitrary idle connection that has a reuse key, such as a `pool-conn-name`.
    pub(crate) fn drop_named(&mut self, server: &Server) {
        let Some(named) = &mut self.named else { return };
        if named.drop_any() {
            decrease_idle_count(server, 1);
        }
    }

    /// Closes connections, the unproven and oldest ones first, as long as `should_close` returns `true`.
    pub(crate) fn close_while(&mut self, server: &Server, mut should_close: impl FnMut() -> bool) {
        while self.len() > 0 && should_close() {
            match self.fresh.pop_front().or_else(|| self.proven.pop_front()) {
                Some(idle) => {
                    drop(idle);
                    decrease_idle_count(server, 1);
                }
                None => self.drop_named(server),
            }
        }
    }

    /// Closes the connections for which `keep` returns `false`.
    pub(crate) fn retain(&mut self, server: &Server, mut keep: impl FnMut(&mut Idle) -> bool) {
        let before = self.len();
        self.proven.retain_mut(&mut keep);
        self.fresh.retain_mut(&mut keep);
        if let Some(named) = &mut self.named {
            named.retain(&mut keep);
        }
        decrease_idle_count(server, before - self.len());
    }
}

/// Per-thread pools of one server's idle connections. A lock is only contended while another thread
/// tries to take a connection.
#[derive(Debug, Default)]
pub struct IdlePools {
    pub(crate) threads: OnceLock<PerThread<Mutex<ThreadPool>>>,
    pub(crate) backlog: Backlog,
}

impl IdlePools {
    /// Returns the pools of all threads, allocating them on first use.
    pub(crate) fn all(&self, server: &Server) -> &PerThread<Mutex<ThreadPool>> {
        self.threads.get_or_init(|| PerThread::new(server.counters.threads()))
    }

    /// Returns the number of idle HTTP/1 connections.
    pub fn count(&self) -> u64 {
        self.by_thread(0).into_iter().sum::<usize>() as u64
    }

    /// Returns the number of idle HTTP/1 connections without a reuse key that have been reused before.
    pub fn proven(&self) -> u32 {
        let Some(pools) = self.threads.get() else { return 0 };
        pools.iter().map(|pool| pool.lock().proven.len() as u32).sum()
    }

    /// Returns the number of idle connections of each thread. If the pools are not allocated yet, returns `threads`
    /// zeros.
    pub fn by_thread(&self, threads: usize) -> Vec<usize> {
        // Do not allocate the server's per-thread pools just to count them: in a large backend, most
        // servers may never have had an idle connection.
        let Some(pools) = self.threads.get() else { return vec![0; threads] };
        pools.iter().map(|pool| pool.lock().len()).collect()
    }

    /// Locks the current thread's pool.
    pub(crate) fn mine(&self, server: &Server) -> MutexGuard<'_, ThreadPool> {
        self.all(server).mine().lock()
    }
}

fn decrease_idle_count(server: &Server, dropped: usize) {
    server.idle.fetch_sub(u32::try_from(dropped).unwrap_or(u32::MAX), Ordering::Relaxed);
}

/// Counts a server's new connections that may be waiting in its listen backlog.
///
/// A FastCGI server dedicates a process to each connection, so idle connections can keep it from accepting a new one.
/// No idle connections are therefore kept while this count is above zero. See `upstream::pool::backlog`.
#[derive(Debug)]
pub(crate) struct Backlog {
    /// Ensures that the server is added only once to the list in `upstream::pool::backlog`.
    pub(crate) registration: Once,
    pub(crate) waiting: AtomicU32,
}

impl Default for Backlog {
    fn default() -> Self {
        Self { registration: Once::new(), waiting: AtomicU32::new(0) }
    }
}

impl Backlog {
    /// Returns whether no connection is waiting, so that the server may keep idle connections. The caller must hold its
    /// pool's lock. A thread that raises the count then empties the pools under their locks, so it misses no
    /// connection.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.load(Relaxed) == 0
    }
}
