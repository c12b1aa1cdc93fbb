//! `balance leastconn`: selects the server with the lowest load relative to its weight. Ties go to the least
//! recently used server.

use super::loads::LeastLoaded;
use super::roster::Servers;
use super::table::Table;
use crate::model::server::Server;
use crate::model::server::slowstart::STEPS;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The order in which servers are preferred. The lowest rank wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The server's load relative to its weight.
    relative_load: u64,
    /// The sequence number of the selection that last chose this server.
    last_turn: u64,
}

/// The rank of a server that can take no more requests.
pub(super) const FULL: Rank = Rank { relative_load: u64::MAX, last_turn: 0 };

/// Selects a server. `avoid` is selected only if all others are full.
pub(super) fn pick<'a>(
    table: &Table,
    servers: &'a Servers,
    avoid: Option<&Server>,
) -> Option<&'a Arc<Server>> {
    let (Some(loads), None) = (&table.loads, avoid) else {
        let server = scan(table, servers, avoid)?;
        record_turn(server);
        return Some(server);
    };

    // The lock is held until the turn is recorded, so that two threads do not select the same idle server.
    let mut loads = loads.lock();
    let ranked = match loads.least_loaded() {
        // The index can be ahead of `servers`, and name a server that has just been added.
        LeastLoaded::Server(index) => servers.get(index),
        LeastLoaded::AllFull => return None,
        LeastLoaded::Unknown => None,
    };
    let server = ranked.or_else(|| scan(table, servers, None))?;
    record_turn(server);
    Some(server)
}

fn record_turn(server: &Server) {
    let turn = server.pool.selections.0.fetch_add(1, Ordering::Relaxed) + 1;
    server.picked.store(turn, Ordering::Relaxed);
}

/// Finds the server with the lowest rank by reading them all.
pub(super) fn scan<'a>(
    table: &Table,
    servers: &'a Servers,
    avoid: Option<&Server>,
) -> Option<&'a Arc<Server>> {
    let mut best_rank = FULL;
    let mut best = None;
    let mut avoided = None;
    for member in table.members.iter() {
        let Some(server) = servers.get(member.index) else { continue };
        let rank = rank(server, member.weight);
        if rank >= best_rank {
            continue;
        }
        if avoid.is_some_and(|avoid| avoid.uid == server.uid) {
            avoided = Some(server);
        } else {
            best_rank = rank;
            best = Some(server);
        }
    }
    best.or(avoided)
}

/// Returns the rank of `server`, whose `weight` is in units of `1 / STEPS`.
#[inline]
pub(super) fn rank(server: &Server, weight: u32) -> Rank {
    let load = server.served.load(Ordering::Relaxed) + server.queued.load(Ordering::Relaxed);
    let limit = server.limit();
    if limit > 0 && load >= limit.saturating_add(server.config.maxqueue.unwrap_or(0)) {
        return FULL;
    }
    // Idle servers rank equally, regardless of weight.
    // The factor 256, the highest weight, keeps the precision of the integer division.
    let relative_load =
        if load == 0 { 0 } else { (u64::from(load) + 1) * 256 * u64::from(STEPS) / u64::from(weight) };
    Rank { relative_load, last_turn: server.picked.load(Ordering::Relaxed) }
}
