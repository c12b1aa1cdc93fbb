//! Holds a request whose selected server has not had its first health check.

use crate::model::exchange::Phase;
use crate::model::proxy::Backend;
use crate::model::server::Server;
use crate::upstream::attempts::Attempts;
use crate::upstream::selection::{NoConnection, Waiter};
use lb_wire::sessions::Stage;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Interval at which a request that is bound to a withheld server tests whether another server is still up.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// Waits for the first check of `server`. Returns `false` if the request must select another server.
///
/// # Errors
/// Fails if the client disconnects or an operator kills the exchange.
pub(super) async fn confirm<W: Waiter>(
    waiter: &mut W,
    backend: &Backend,
    server: &Arc<Server>,
    preferred: Option<&Arc<Server>>,
    attempts: &Attempts,
) -> Result<bool, NoConnection> {
    let is_selected = |other: &Arc<Server>| Arc::ptr_eq(other, server);
    let is_bound = preferred.is_some_and(is_selected);
    let is_retry = !attempts.redispatch && attempts.failed.as_ref().is_some_and(is_selected);
    let exchange = waiter.exchange();
    // No checks run during a rehearsal, such as `lb explain`.
    if is_retry || exchange.is_rehearsal() || (is_bound && backend.uses_down_servers(exchange)) {
        return Ok(true);
    }

    while server.is_unchecked() {
        let remaining = server.hasten_first_check();
        if remaining.is_none() {
            backend.servers.review_first_checks();
        }
        if !server.holds_request(is_bound) {
            break;
        }

        if let Some(entry) = waiter.entry() {
            entry.enter(Stage::Queue);
        }
        let head_start = server.first_check_head_start();
        let limit = head_start.or(remaining).unwrap_or(REVIEW_INTERVAL);
        let check = server.wait_for_first_check(is_bound);
        let ended = waiter.wait_watching_client(backend, Phase::Queue, Some(limit), check).await?;
        // No task checks a retired server.
        if ended.is_none() && server.retired.load(Relaxed) {
            return Ok(true);
        }
        // The request may need another server, whose check must not begin only when this one has ended or is overdue.
        if ended.is_none() && head_start.is_some() {
            backend.servers.review_first_checks();
        }
    }

    server.clear_failed_first_check();
    if (server.up() && !server.is_withheld()) || is_panicking(backend) {
        return Ok(true);
    }
    // Another thread may not have removed the server from the balancer's tables yet.
    tokio::task::yield_now().await;
    Ok(false)
}

/// Returns whether the balancer ignores health. The server's role cannot show that if a reload has replaced the backend.
fn is_panicking(backend: &Backend) -> bool {
    backend.balance.layout(&backend.servers.load()).is_some_and(|layout| layout.is_panicking)
}
