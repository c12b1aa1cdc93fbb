//! Keeps a server connection open until it has delivered the complete request of a client that has left.
//!
//! Input on a closed socket makes the kernel discard the unsent data and reset the connection. A TLS 1.3 server sends
//! such input unprompted, its session tickets, and fails the handshake if it cannot write them.

use super::connection::Upstream;
use lb_wire::http::Link;
use lb_wire::net::Io;
use std::future::poll_fn;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Maximum time between the request's last write and the session tickets of a new connection.
const TICKET_TIMEOUT: Duration = Duration::from_secs(1);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Limit on the connections that are kept open, because no `maxconn` counts them. Further ones close at once.
const MAX_CONNECTIONS: usize = 256;

static PERMITS: Semaphore = Semaphore::const_new(MAX_CONNECTIONS);

/// Closes `upstream` once its request, whose last write was at `sent_at`, cannot be lost. `awaits_tickets` allows a
/// short wait for session tickets even if the server has acknowledged the request.
pub(super) fn close_when_delivered(upstream: Upstream, sent_at: Instant, awaits_tickets: bool) {
    let Upstream { io: Link::Own(io), reused, .. } = upstream else { return };
    let may_get_tickets = awaits_tickets && !reused && matches!(io, Io::Tls(_));
    let ticket_deadline = may_get_tickets.then(|| sent_at + TICKET_TIMEOUT);
    if !must_stay_open(&io, ticket_deadline) {
        return;
    }

    let Ok(permit) = PERMITS.try_acquire() else { return };
    lb_wire::task::spawn(async move {
        // After the timeout, the kernel keeps sending for as long as the server is silent.
        let _ = timeout(DELIVERY_TIMEOUT, discard_input(io, ticket_deadline)).await;
        drop(permit);
    });
}

fn must_stay_open(io: &Io, ticket_deadline: Option<Instant>) -> bool {
    ticket_deadline.is_some_and(|deadline| Instant::now() < deadline) || io.is_delivering()
}

/// Reads from `io` until it may close. Does not half-close, which would leave the port in TIME_WAIT.
async fn discard_input(mut io: Io, mut ticket_deadline: Option<Instant>) {
    while must_stay_open(&io, ticket_deadline) {
        match timeout(POLL_INTERVAL, poll_fn(|cx| io.poll_read(cx, &mut [0; 4096]))).await {
            Ok(Ok(0) | Err(_)) => return,
            // The response follows the tickets.
            Ok(Ok(_)) => ticket_deadline = None,
            Err(_) => {}
        }
    }
}
