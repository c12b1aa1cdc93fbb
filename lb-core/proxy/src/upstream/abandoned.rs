//! Requests whose client has left while the server works on them.
//!
//! Most servers finish such a request regardless. `maxconn` protects them only if the request keeps its slot until the
//! server sends something or closes, so a background task holds the connection until then. `maxconn` also bounds the
//! number of these tasks.

use crate::model::exchange::Exchange;
use crate::model::plan::current;
use crate::upstream::connection::Upstream;
use crate::upstream::delivery::close_when_delivered;
use lb_wire::http::{Link, Response};
use lb_wire::net::{Buffer, Deadline};
use lb_wire::sessions::{Entry, Stage};
use lb_wire::thread::{Phase, phase, watch_phase};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

/// Maximum time for which a request keeps its slot if the backend has no `timeout server`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Closes `upstream`, but under a `maxconn` only once the server is done. `timeout server` runs from `since`.
///
/// An HTTP/1 connection is half-closed at once, and the server's reaction shows when it is done. A cancelled HTTP/2
/// stream would give no such sign. A stream therefore stays open if its request is complete and its response head is
/// outstanding (`awaits_head`), unless `option abortonclose` is set.
#[cold]
pub(crate) fn release(mut upstream: Box<Upstream>, exchange: &Exchange, since: Instant, awaits_head: bool) {
    let Some(backend) = exchange.backend.clone() else { return };
    let Some(server) = upstream.slot.server().map(Arc::clone) else { return };
    let aborts_on_close = backend.options.abortonclose == Some(true);
    let must_cancel = upstream.io.is_multiplexed() && (!awaits_head || aborts_on_close);
    if server.limit() == 0 || must_cancel || phase() >= Phase::Draining {
        if awaits_head {
            close_when_delivered(*upstream, since, !aborts_on_close);
        }
        return;
    }

    let timeout = exchange.server_timeout(&backend).filter(|timeout| !timeout.is_zero());
    let row = exchange.row(current::plan().map_or(0, |plan| plan.generation));
    lb_wire::task::spawn(async move {
        let phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
        // The entry lets `show sess` explain the occupied slot, and `shutdown sessions` free it.
        let entry = Entry::of(row, &phase_watch);
        entry.in_backend(&backend);
        entry.at_server(&server, 0);
        entry.enter(Stage::Answer);
        if let Some(kill_handle) = &upstream.kill_handle {
            kill_handle.attach(&entry);
        }

        let mut deadline = Deadline::default();
        deadline.watch(entry.kill_watch());
        deadline.after(since, timeout.or(Some(DEFAULT_TIMEOUT)));
        if let Link::Own(io) = &mut upstream.io {
            // The read below reports a failure.
            let _ = poll_fn(|cx| io.poll_shutdown(cx)).await;
        }

        let mut first_byte = Buffer::new(1);
        let mut head = Response::default();
        poll_fn(|cx| {
            if phase() >= Phase::Draining || deadline.poll(cx) {
                return Poll::Ready(());
            }
            upstream.io.poll_response(cx, &mut first_byte, &mut head).map(drop)
        })
        .await;
        drop(upstream);
    });
}
