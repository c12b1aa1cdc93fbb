//! Waits for the end of a request whose response is complete, while its script may do further work.
//!
//! Closing the connection instead would abort the script, lose its error messages and prevent reuse.

use crate::connection::{Connection, MAX_BUFFERED};
use haproxy_cfg_parser::model::{HttpReuse, KeepAlive};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::server::Server;
use lb_proxy::upstream::pool;
use lb_wire::net::Deadline;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Maximum number of lingering requests per server.
const MAX_LINGERING: usize = 256;

/// Maximum time that a request lingers if its backend has no `timeout server`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The settings that a request needs to outlive its exchange.
#[derive(Debug)]
pub(crate) struct Linger {
    timeout: Duration,
    /// The server whose pool may take the connection, with its address-change counter.
    pool: Option<(Arc<Server>, u32)>,
}

impl Linger {
    pub(crate) fn from_exchange(exchange: &Exchange) -> Option<Self> {
        let backend = exchange.backend.as_ref()?;
        let server = exchange.server.as_ref()?;
        let is_shared = backend.http_reuse != HttpReuse::Never
            && backend.options.keep_alive == KeepAlive::KeepAlive
            && exchange.frontend.options.keep_alive != KeepAlive::ServerClose
            && !(server.restricts_reuse() || server.is_single_use() || exchange.server_marking.is_set());
        Some(Self {
            timeout: exchange
                .server_timeout(backend)
                .filter(|time| !time.is_zero())
                .unwrap_or(DEFAULT_TIMEOUT),
            pool: is_shared.then(|| (Arc::clone(server), server.address_changes())),
        })
    }

    /// Hands the request `id` to a task. Returns `false` if too many requests linger already.
    pub(crate) fn start(self, connection: &Arc<Connection>, id: u16) -> bool {
        let add = |count| (count < MAX_LINGERING).then_some(count + 1);
        let has_room = connection.application.lingering.fetch_update(Relaxed, Relaxed, add).is_ok();
        if has_room {
            lb_wire::task::spawn(self.run(Arc::clone(connection), id));
        }
        has_room
    }

    async fn run(self, connection: Arc<Connection>, id: u16) {
        let mut discarded = 0;
        let mut deadline = Deadline::default();
        deadline.after(Instant::now(), Some(self.timeout));
        poll_fn(|cx| {
            if deadline.poll(cx) { Poll::Ready(()) } else { poll_end(cx, &connection, id, &mut discarded) }
        })
        .await;

        let io = connection.lock().release(id);
        if let Some(io) = io
            && connection.application.keeps_connections
            && let Some((server, address_changes)) = self.pool
        {
            let in_use = pool::begin(&server);
            if in_use.address_changes() == address_changes {
                let is_proven = false;
                pool::give(&server, in_use, io, is_proven, Instant::now());
            }
        }

        let has_begun = true;
        connection.close(id, has_begun);
        connection.application.lingering.fetch_sub(1, Relaxed);
    }
}

/// Discards output until the request ends, or until there is too much, as from a script that ignores `HEAD`.
fn poll_end(cx: &Context<'_>, connection: &Connection, id: u16, discarded: &mut usize) -> Poll<()> {
    let mut state = connection.lock();
    connection.register(cx);
    connection.flush(&mut state);
    while !state.has_read_ended
        && *discarded < MAX_BUFFERED
        && let Some(output) = state.output(id).filter(|output| !output.has_ended)
    {
        *discarded += output.unread().len();
        output.consume(usize::MAX);
        if !connection.receive(&mut state) {
            return Poll::Pending;
        }
    }
    Poll::Ready(())
}
