//! The health check that fails if connection attempts arrive for a port of a VIP, and this node answers none.
//!
//! The guard reports such a port ([`Unanswered`]), but a client could provoke that report on a quiet site. The VIPs
//! therefore move only after a second test that no client can influence: the kernel has no route to the client, or the
//! other nodes cannot connect to the port either.
//!
//! A standby receives no clients, so it cannot notice a repair. Its check passes again after a penalty, which grows
//! with each failure. If all nodes have the same firewall, their attempts to serve thus become rare.

use super::is_candidate;
use crate::cluster::driver::context::{Context, Local};
use crate::management::{PortTest, request_port_test};
use crate::runtime::{now, run_blocking, since, wall_seconds};
use futures_util::future::join_all;
use lb_consensus::raft::{ManagerLink, Status};
use lb_proxy::base::problems::codes;
use lb_vip::kernel::{Connection, Unanswered, clock};
use lb_wire::backoff::Backoff;
use lb_wire::lease::ListenLease;
use lb_wire::process::Severity;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const TEST_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a test's result counts on the holder, which repeats the test while the port is unanswered.
const RESULT_LIFETIME: Duration = Duration::from_secs(30);
/// Initial and maximum time for which the check keeps failing after the VIPs have left.
const PENALTY: Backoff = Backoff::new(Duration::from_secs(120), Duration::from_secs(3600));
/// Number of clients at which a port is reported although the second test has found no fault. Fewer may be banned.
const MIN_CLIENTS: usize = 3;

/// The result of the second test.
enum Cause {
    NoRoute,
    /// No other node can connect, and `node` has failed with `error`.
    Blocked {
        node: String,
        error: String,
    },
    /// Another node can connect, or none has tried.
    Unconfirmed,
}

#[derive(Clone, Copy)]
struct Failure {
    at: Instant,
    is_confirmed: bool,
}

#[derive(Default)]
pub(super) struct Ports {
    /// The port that is being tested, and the receiver of the result.
    test: Option<(Unanswered, oneshot::Receiver<Option<Cause>>)>,
    last_test: Option<Instant>,
    /// The latest failure, for as long as it counts.
    failure: Option<Failure>,
    penalty: Duration,
}

impl Ports {
    /// Returns whether the check fails, and reports unanswered ports as a problem.
    pub(super) fn check(&mut self, cx: &mut Context, local: Local, status: &Status) -> bool {
        let current = if local.holds_vips() { cx.config.backend.unanswered() } else { None };
        if let Some((tested, cause)) = self.take_port_test() {
            // The port may have recovered during the test. Another node's connection also ends the report.
            let has_lasted = current.is_some_and(|current| current.first == tested.first);
            let is_fault = match cause {
                Cause::NoRoute | Cause::Blocked { .. } => has_lasted,
                Cause::Unconfirmed => tested.clients >= MIN_CLIENTS,
            };
            if is_fault {
                self.record_port_failure(cx, &tested, &cause);
            }
        }
        if let Some(unanswered) = current
            && self.last_test.is_none_or(|at| since(at) >= TEST_INTERVAL)
        {
            self.start_port_test(cx, status, unanswered);
        }

        let Some(Failure { at, is_confirmed }) = self.failure else { return false };
        let lifetime = if is_confirmed && !local.holds_vips() { self.penalty } else { RESULT_LIFETIME };
        if since(at) < lifetime {
            return is_confirmed;
        }
        self.failure = None;
        let addresses = &cx.config.vip_label;
        cx.config.events.resolve(codes::PORT_UNANSWERED.name, addresses);
        let text = format!("the ports of {addresses} no longer count as unanswered on this node.");
        cx.config.events.record(Severity::Notice, text);
        false
    }

    fn start_port_test(&mut self, cx: &mut Context, status: &Status, unanswered: Unanswered) {
        let Some(lease) = cx.config.backend.listen_lease() else { return };
        // Only the first VIP group's nodes handle management requests.
        let main_node = match &cx.config.parent {
            Some(parent) => parent.node.get().and_then(Weak::upgrade),
            None => Some(Arc::clone(&cx.node)),
        };
        let Some(main_node) = main_node else { return };
        let seats = status.seats.iter().filter(|seat| is_candidate(seat, status));
        let peers = seats
            .map(|seat| (seat.member.name.clone(), main_node.manager_link(seat.member.clone())))
            .collect();

        let (sender, receiver) = oneshot::channel();
        if self.last_test.is_some_and(|at| since(at) > 2 * PENALTY.max) {
            self.penalty = Duration::ZERO;
        }
        self.last_test = Some(now());
        self.test = Some((unanswered, receiver));
        cx.tasks.spawn(async move {
            // A later test may have replaced this one.
            let _ = sender.send(find_cause(unanswered.first, lease, peers).await);
        });
    }

    fn take_port_test(&mut self) -> Option<(Unanswered, Cause)> {
        let cause = self.test.as_mut()?.1.try_recv().ok()?;
        let (tested, _) = self.test.take()?;
        Some((tested, cause?))
    }

    fn record_port_failure(&mut self, cx: &Context, tested: &Unanswered, cause: &Cause) {
        let is_confirmed = !matches!(cause, Cause::Unconfirmed);
        if is_confirmed && !self.failure.is_some_and(|failure| failure.is_confirmed) {
            self.penalty = PENALTY.after(self.penalty);
        }
        self.failure = Some(Failure { at: now(), is_confirmed });
        cx.config.events.raise(codes::PORT_UNANSWERED.name, &cx.config.vip_label, describe(tested, cause));
    }
}

/// Runs the second test. Returns `None` if the port is not lb's, or is not meant to answer, as at its `maxconn`.
async fn find_cause(
    attempt: Connection,
    lease: ListenLease,
    peers: Vec<(String, ManagerLink)>,
) -> Option<Cause> {
    if !run_blocking(move || lease.has_room_at(attempt.address)).await {
        return None;
    }

    let has_route = has_route(attempt);
    let test = PortTest { address: attempt.address, should_connect: has_route };
    let requests =
        peers.into_iter().map(|(node, link)| async move { (node, request_port_test(link, test).await) });
    let responses = join_all(requests).await;
    if !has_route {
        return Some(Cause::NoRoute);
    }

    let mut cause = Cause::Unconfirmed;
    for (node, response) in responses {
        match response {
            Some(Ok(())) => return Some(Cause::Unconfirmed),
            Some(Err(error)) => cause = Cause::Blocked { node, error },
            None => {}
        }
    }
    Some(cause)
}

/// Returns whether the kernel has a route from the VIP to the client. Connecting a UDP socket sends nothing. Routes
/// that ban a client, such as `blackhole`, cause other errors.
fn has_route(attempt: Connection) -> bool {
    let result = UdpSocket::bind((attempt.address.ip(), 0)).and_then(|socket| socket.connect(attempt.client));
    !result.is_err_and(|error| error.kind() == ErrorKind::NetworkUnreachable)
}

fn describe(unanswered: &Unanswered, cause: &Cause) -> String {
    let Unanswered { first, attempts, clients, .. } = *unanswered;
    let age = clock().saturating_sub(unanswered.since).as_secs().cast_signed();
    let start = jiff::Timestamp::from_second(wall_seconds() - age).unwrap_or_default();
    let evidence = match cause {
        Cause::NoRoute => format!("it has no route to the client {}", first.client.ip()),
        Cause::Blocked { node, error } => format!("{node} cannot connect either: {error}"),
        Cause::Unconfirmed => format!("they came from {clients} clients, such as {}", first.client.ip()),
    };
    format!(
        "at least {attempts} connections have arrived for {} since {start}, and this node has answered none; \
         {evidence}.",
        first.address
    )
}
