//! `balance random(DRAWS)`: selects the least loaded of a few weighted random draws.

use super::roster::Servers;
use super::table::Table;
use crate::model::server::Server;
use haproxy_cfg_parser::ByteString;
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Number of draws when `random` has no argument.
const DEFAULT_DRAWS: u32 = 2;

/// Parses the argument of `random(DRAWS)`.
pub(super) fn draws(args: &[ByteString]) -> Result<u32, String> {
    let Some(word) = args.first().map(ByteString::display).filter(|word| !word.is_empty()) else {
        return Ok(DEFAULT_DRAWS);
    };
    match word.parse() {
        Ok(draws) if draws >= 1 => Ok(draws),
        _ => Err(format!("'balance random' : the number of draws must be at least 1, not '{word}'.")),
    }
}

/// Draws `draws` servers at random, excluding `avoid`, and returns the one with the lowest load relative to
/// its weight. Returns `None` if that server has reached its connection limit.
pub(super) fn pick<'a>(
    table: &Table,
    servers: &'a Servers,
    draws: u32,
    avoid: Option<&Server>,
) -> Option<&'a Arc<Server>> {
    if let [only] = table.members.as_slice() {
        // With a single server, no draw can change the result.
        return servers.get(only.index).filter(|server| server.has_room());
    }

    let mut best: Option<&Arc<Server>> = None;
    for _ in 0..draws {
        let drawn = match avoid {
            None => draw(table, servers, false, |_| true),
            Some(avoid) => draw(table, servers, false, |server| server.uid != avoid.uid)
                .or_else(|| draw(table, servers, false, |_| true)),
        }?;
        best = match best {
            Some(best) if load(best, drawn) < load(drawn, best) => Some(best),
            _ => Some(drawn),
        };
    }
    best.filter(|server| server.has_room())
}

/// Returns the load of `server` scaled by the weight of `other`, so that two servers can be
/// compared without a division.
fn load(server: &Server, other: &Server) -> u64 {
    let load = server.served.load(Ordering::Relaxed) + server.queued.load(Ordering::Relaxed);
    u64::from(load) * u64::from(other.weight()) * u64::from(other.slowstart_step())
}

/// Returns the first acceptable server at or after a random position in the weighted schedule. With
/// `needs_room`, the server must also have capacity.
#[inline]
pub(super) fn draw<'a>(
    table: &Table,
    servers: &'a Servers,
    needs_room: bool,
    is_acceptable: impl Fn(&Server) -> bool,
) -> Option<&'a Arc<Server>> {
    // Multiply-shift maps the random number to `0..len` as uniformly as a modulo would.
    let len = u64::from(table.turn_count);
    let start = ((next_random() >> 32) * len) >> 32;
    let accept = |index: Option<u32>| {
        servers.get(index?).filter(|server| (!needs_room || server.has_room()) && is_acceptable(server))
    };
    if let Some(server) = accept(table.random_turn(start as u32)) {
        return Some(server);
    }

    for step in 1..=len {
        if let Some(server) = accept(table.turn(((start + step) % len) as u32)) {
            return Some(server);
        }
        if needs_room && table.is_search_futile(servers, step as usize) {
            break;
        }
    }
    None
}

/// Returns a non-cryptographic random number (SplitMix64, seeded per thread).
pub(super) fn next_random() -> u64 {
    thread_local! {
        static STATE: Cell<u64> = Cell::new(RandomState::new().hash_one(0));
    }
    let state = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
