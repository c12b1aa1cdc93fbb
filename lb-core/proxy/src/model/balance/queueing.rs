//! Puts a request into the backend's queue, and finds the servers that can take it at once.
//!
//! A server may have room although the request is queued: it may have finished a request since the selection, its limit
//! may have risen, or `balance random` may not have drawn it. No request is left waiting in that case, because both sides
//! write before they read. The request joins the queue, and then searches for a free slot. A thread that frees a slot or
//! brings a server into service records that, and then checks the queue. Both use `SeqCst`, so at least one of them sees
//! the other.

use super::Balance;
use super::roster::Servers;
use super::table::{MAX_SCANNED, Table};
use crate::model::server::{Priority, ServerList, ServerPool, Waiting};

impl Balance {
    /// Queues a request for the first server of `list` that has capacity. Returns `None` if the list is empty.
    #[cold]
    pub(crate) fn wait_for_any(&self, list: &ServerList, priority: Priority) -> Option<Waiting> {
        let servers = list.load();
        let pool = &servers.first()?.pool;
        let waiting = pool.join_backend_queue(priority);

        let snapshot = self.0.snapshot.load();
        if snapshot.server_count <= MAX_SCANNED || !snapshot.is_active() {
            pool.dispatch_to_all(&list.load());
        } else if !snapshot.has_eligible_servers() {
            // The last usable server went down just before this request was queued.
            pool.flush_backend_queue();
        } else if let Some(table) = &snapshot.table {
            dispatch_to_vacancies(pool, table, &snapshot.servers);
        } else {
            for group in snapshot.groups.iter().filter(|group| group.group.is_serving(&self.0.policy)) {
                dispatch_to_vacancies(pool, &group.table, &snapshot.servers);
            }
        }
        Some(waiting)
    }
}

/// Offers the backend's queue to each member of `table` that has a free slot, until the queue is empty.
fn dispatch_to_vacancies(pool: &ServerPool, table: &Table, servers: &Servers) {
    let mut from = 0;
    while pool.waiting() > 0
        && let Some(index) = table.next_vacancy(servers, from)
    {
        if let Some(server) = servers.get(index) {
            pool.dispatch(server);
        }
        from = index + 1;
    }
}
