//! `balance sticky`: keeps using one server until it goes down, then the one that has been up longest.

use super::table::Table;
use crate::model::server::Server;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// Reduces the table to one server: the one whose ID is in `current`, or else the one that has been up longest.
/// Stores that server's ID in `current`.
pub(super) fn precompute_selection(table: &mut Table, servers: &[Arc<Server>], current: &AtomicU32) {
    let server = |index: u32| servers.get(index as usize);
    let selected = current.load(Relaxed);
    table.members.sort_by_cached_key(|member| {
        // The time is negative if the server's state was inherited from an earlier process.
        server(member.index).map(|server| (server.id != selected, server.changed.load(Relaxed).cast_signed()))
    });
    table.members.truncate(1);

    let chosen = table.members.first().and_then(|member| server(member.index));
    current.store(chosen.map_or(0, |server| server.id), Relaxed);
}
