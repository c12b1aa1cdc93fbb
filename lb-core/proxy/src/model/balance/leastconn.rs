//! `balance leastconn`: selects the server with the lowest load relative to its weight. Ties go to the least
//! recently used server.

use super::table::Table;
use crate::model::server::Server;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns the least loaded server that is not full, using `avoid` only as a last resort. A server with
/// `maxqueue` is full only once its queue is full too.
pub(super) fn pick<'a>(
    table: &Table,
    servers: &'a [Arc<Server>],
    turns: &AtomicU64,
    avoid: Option<&Server>,
) -> Option<&'a Arc<Server>> {
    let mut best = None;
    let mut avoided = None;
    for member in &table.members {
        let Some(server) = servers.get(member.index as usize) else { continue };
        let load = server.served.load(Ordering::Relaxed) + server.queued.load(Ordering::Relaxed);
        let limit = server.limit();
        if limit > 0 && load >= limit.saturating_add(server.config.maxqueue.unwrap_or(0)) {
            continue;
        }
        if avoid.is_some_and(|avoid| avoid.uid == server.uid) {
            avoided = Some(server);
            continue;
        }
        // Idle servers rank equally, regardless of weight.
        let share = if load == 0 {
            0
        } else {
            (u64::from(load) + 1) * 256 * u64::from(table.scale) / u64::from(member.weight)
        };
        let rank = (share, server.picked.load(Ordering::Relaxed));
        if best.is_none_or(|(least, _)| rank < least) {
            best = Some((rank, server));
        }
    }
    let server = best.map(|(_, server)| server).or(avoided)?;
    server.picked.store(turns.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
    Some(server)
}

/// Advances `turns` past the latest use of `servers`, which outlive their balancer at a reload.
pub(super) fn catch_up(servers: &[Arc<Server>], turns: &AtomicU64) {
    let latest = servers.iter().map(|server| server.picked.load(Ordering::Relaxed)).max();
    turns.fetch_max(latest.unwrap_or(0), Ordering::Relaxed);
}
