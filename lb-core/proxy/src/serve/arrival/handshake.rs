//! TLS handshake with a client, after the PROXY header and before the session rules (manual 4.2
//! "timeout client-hs").

use super::Arrival;
use crate::model::plan::Plan;
use crate::model::proxy::{Frontend, Listener, ProxyStats};
use crate::serve::delivery;
use crate::serve::delivery::Rejection;
use lb_tls::{Endpoint, Failure, LibraryError, SessionInfo};
use lb_wire::net::{Io, Tls};
use lb_wire::thread::handshake_queue::{Step, Ticket};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Time in the handshake queue that indicates overload.
const LONG_WAIT: Duration = Duration::from_millis(100);

/// Wraps the connection in TLS. Returns `None` if allocation fails or `maxsslconn` is reached.
pub(super) fn wrap_in_tls(arrival: Arrival, endpoint: &Endpoint) -> Option<Arrival> {
    if arrival.plan.is_at_tls_limit() {
        return None;
    }
    let Arrival { io, deadline, session, plan, frontend, counted, lease_term } = arrival;
    let destination = session.as_ref().and_then(|session| session.dst).map(|address| address.ip());
    let tls = endpoint.session_at(destination).and_then(|ssl| Tls::new(ssl, io));
    match tls {
        Ok(tls) => {
            let io = Io::Tls(Box::new(tls));
            Some(Arrival { io, deadline, session, plan, frontend, counted, lease_term })
        }
        Err(error) => {
            tracing::warn!(%error, "out of memory for a TLS session");
            None
        }
    }
}

/// Performs the TLS handshake, and records the negotiated TLS parameters and any error in the client's
/// session.
pub(super) async fn handshake(arrival: &mut Arrival, frontend: &Frontend) -> Result<(), Failure> {
    let Arrival { io: Io::Tls(tls), deadline, session: Some(session), plan, .. } = arrival else {
        return Ok(());
    };
    let timeouts = &frontend.timeouts;
    deadline.after(session.accepted, timeouts.client_hs.or(timeouts.client));

    let mut reason = None;
    // A `Ticket` is a place in the thread's handshake queue. It is unrelated to TLS session tickets.
    let mut ticket = Ticket::default();
    let mut step = Step::First;
    let result = poll_fn(|cx| match poll_in_turn(tls, &mut ticket, &mut step, cx, Tls::poll_handshake) {
        Poll::Ready(None) => Poll::Ready(Err(Failure::Closed)),
        Poll::Ready(Some(result)) => Poll::Ready(result.map_err(|error| {
            reason = LibraryError::of(&error);
            Failure::of(&error, tls.ssl())
        })),
        // The client's last message may have arrived in time, so the timeout waits for the step that reads it.
        Poll::Pending if step == Step::Later && ticket.is_waiting() => Poll::Pending,
        Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(Failure::Timeout)),
        Poll::Pending => Poll::Pending,
    })
    .await;
    deadline.set(None);

    // HAProxy's `ssl_failed_handshake` omits timeouts.
    if !matches!(result, Err(Failure::Timeout)) {
        let was_resumed = result.is_ok().then(|| tls.ssl().session_reused());
        count_handshake(plan, frontend, &session.listener, was_resumed, lb_tls::stapling_outcome(tls.ssl()));
    }
    session.listener.handshakes.count(result.as_ref().err());
    let mut info = SessionInfo::of(tls.ssl(), reason);
    info.early = tls.has_early();
    session.tls = Some(Arc::new(info));
    if let Err(failure) = &result {
        session.fault = Some(failure.fault());
        let is_silent = matches!(failure, Failure::Closed | Failure::Broken | Failure::Timeout);
        // A TCP probe sends no hello, unlike a client that distrusts the certificate and leaves without an alert.
        if !is_silent || lb_tls::has_received_hello(tls.ssl()) {
            delivery::count_rejection(frontend, Some(session), Rejection::Handshake(failure));
        }
        tls.drain();
    }
    result
}

/// Calls `advance` once it is the turn of `step` in the thread's handshake queue. Every step takes a turn, because the
/// signature is not in the first one if the ClientHello arrives in pieces or must be repeated.
///
/// Returns `None` if the client has closed during a long wait. Without that check, an overloaded thread would compute
/// signatures only for clients that have already given up.
fn poll_in_turn<T>(
    tls: &mut Tls,
    ticket: &mut Ticket,
    step: &mut Step,
    cx: &mut Context<'_>,
    advance: fn(&mut Tls, &mut Context<'_>) -> Poll<T>,
) -> Poll<Option<T>> {
    if *step == Step::First {
        let has_closed = ready!(tls.poll_first_bytes(cx));
        if has_closed && ticket.waited() >= LONG_WAIT {
            return Poll::Ready(None);
        }
    }
    let _turn = ready!(ticket.poll_turn(*step, cx));
    *step = Step::Later;
    advance(tls, cx).map(Some)
}

/// Counts a handshake. `was_resumed` is `None` if it failed, and `stapled` if no OCSP response was requested.
pub(crate) fn count_handshake(
    plan: &Plan,
    frontend: &Frontend,
    listener: &Listener,
    was_resumed: Option<bool>,
    stapled: Option<bool>,
) {
    if was_resumed == Some(false) {
        plan.count_client_key_exchange();
    }
    let count = |stats: &ProxyStats| {
        let counters = stats.counters.mine().protocols();
        counters.count_handshake(was_resumed);
        match stapled {
            Some(true) => counters.ssl_ocsp_staple.inc(),
            Some(false) => counters.ssl_failed_ocsp_staple.inc(),
            None => {}
        }
    };
    count(&frontend.stats);
    if let Some(stats) = &listener.stats {
        count(stats);
    }
}
