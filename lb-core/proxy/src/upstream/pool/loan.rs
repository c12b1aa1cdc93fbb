//! Lends idle HTTP/1 connections to health checks (`check-reuse-pool`).

use crate::model::connect::idle::{Idle, Wanted};
use crate::model::server::Server;
use lb_wire::net::Io;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// An idle connection that a health check has taken out of a traffic thread's pool. It stays registered with that
/// thread's event loop.
#[derive(Debug)]
pub struct Loan {
    thread: usize,
    name: Option<Box<[u8]>>,
    since: Instant,
    address_changes: u32,
    proven: bool,
}

/// Takes an idle connection with the reuse key `name` out of any thread's pool.
pub(crate) fn lend(server: &Server, requirement: Wanted, name: Option<&[u8]>) -> Option<(Io, Loan)> {
    for (thread, pool) in server.idle_connections.threads.get()?.iter().enumerate() {
        let Some(mut pool) = pool.try_lock() else { continue };
        let idle = match name {
            Some(name) => {
                let Some(named) = &mut pool.named else { continue };
                named.take(server, requirement, name)
            }
            None => pool.take(server, requirement),
        };
        if let Some(Idle { io, since, address_changes, proven }) = idle {
            return Some((io, Loan { thread, name: name.map(Box::from), since, address_changes, proven }));
        }
    }
    None
}

impl Loan {
    /// Puts the connection back. It keeps its idle time, so that checks do not prevent `pool-purge-delay`.
    pub fn give_back(self, server: &Server, io: Io) {
        let Self { thread, name, since, address_changes, proven } = self;
        let Some(pool) = server.idle_connections.all(server).iter().nth(thread) else { return };
        let mut pool = pool.lock();
        if server.retired.load(Ordering::Relaxed) || server.transport().has_strict_maxconn {
            return;
        }

        let idle = Idle { io, since, address_changes, proven };
        match name {
            Some(name) => pool.named.get_or_insert_default().put(name, idle),
            None if proven => pool.proven.push_back(idle),
            None => pool.fresh.push_back(idle),
        }
        server.idle.fetch_add(1, Ordering::Relaxed);
    }
}
