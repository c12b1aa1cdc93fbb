//! Assigns a request to a server and reserves a connection slot, which counts against that server's
//! `maxconn`. Persistence or the balancing algorithm selects the server. If no slot is free, the request is
//! queued.

use crate::model::balance::{Balance, Choice, Failures};
use crate::model::exchange::Exchange;
use crate::model::proxy::{Backend, Persist};
use crate::model::server::{Priority, Server, ServerList, Slot, Waiting};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Number of times that a request selects a server and finds it full, before it waits for any server instead.
const MAX_SELECTIONS: usize = 16;

/// Immediate result of trying to assign a request to a server of a backend.
#[derive(Debug)]
pub(crate) enum Admission {
    /// The request was assigned to a server and now counts against that server's `maxconn`.
    Slot(Slot),
    /// The request is queued. If its server goes down meanwhile, the wait ends with [`Turn::Again`]. The
    /// caller must then select another server, ignoring persistence.
    Wait(Waiting),
    /// The request must be answered with 503.
    Refused(Refusal),
}

/// Reason why a request did not obtain a connection slot on any server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// No server is available (termination state `SC`).
    #[error("no server is available")]
    NoServer,
    /// The server's queue has reached `maxqueue` (termination state `SQ`).
    #[error("the server's queue is full")]
    QueueFull,
    /// `timeout queue` expired (termination state `sQ`).
    #[error("timed out in the queue")]
    QueueTimeout,
}

/// Selects a server of the backend for a request and reserves a connection slot on it, or queues the
/// request. `required` is the server required by persistence or `use-server`; `avoid` is the one that has
/// just failed. Increments `lbtot` if the balancing algorithm selected a server other than `avoid`.
pub(crate) fn admit(
    backend: &Backend,
    exchange: &Exchange,
    required: Option<&Arc<Server>>,
    avoid: Option<&Server>,
) -> Admission {
    let failures = avoid.map(Failures::only);
    let admission = admit_avoiding_failures(backend, exchange, required, failures.as_ref());
    // The caller does not wait for a first check, so prefer a checked server at once.
    if let Admission::Slot(slot) = &admission
        && let Some(server) = slot.server().filter(|server| required.is_none() && server.is_unchecked())
    {
        backend.servers.withhold_unchecked();
        if server.is_withheld() {
            return admit_avoiding_failures(backend, exchange, None, failures.as_ref());
        }
    }
    admission
}

/// Works like [`admit`], but `avoid` describes all failed attempts of the request instead of only the last one.
pub(super) fn admit_avoiding_failures(
    backend: &Backend,
    exchange: &Exchange,
    required: Option<&Arc<Server>>,
    avoid: Option<&Failures<'_>>,
) -> Admission {
    // A request that finds its required server's queue full may go to another server.
    let redispatch = backend.options.redispatch.is_some_and(|interval| interval != 0)
        && exchange.persist != Persist::Forced;
    let hash = || backend.balance.hash(exchange);
    let admission =
        admit_with(&backend.balance, &backend.servers, hash, required, avoid, redispatch, exchange.priority);

    let selected = match &admission {
        Admission::Slot(slot) => slot.server(),
        Admission::Wait(waiting) => waiting.server(),
        Admission::Refused(_) => None,
    };
    if required.is_none()
        && let Some(server) = selected
        && avoid.is_none_or(|failures| failures.latest.uid != server.uid)
    {
        server.counters.mine().lbtot.inc();
        backend.stats.counters.mine().lbtot.inc();
    }
    admission
}

/// Selects a server for a request and reserves a connection slot on it, or queues the request. This is the
/// implementation of [`admit`]. `hash` computes the request's key for hash-based balancing.
pub(crate) fn admit_with(
    balance: &Balance,
    servers: &ServerList,
    hash: impl Fn() -> Option<u32>,
    required: Option<&Arc<Server>>,
    avoid: Option<&Failures<'_>>,
    redispatch: bool,
    priority: Priority,
) -> Admission {
    let mut required = required;
    // Another thread may take the selected server's last connection slot first. In that case select again.
    for _ in 0..MAX_SELECTIONS {
        let mut server = match required {
            Some(server) => server.clone(),
            None => match balance.choose_avoiding(servers, &hash, avoid) {
                Choice::Server(server) => server,
                Choice::Nobody => return Admission::Refused(Refusal::NoServer),
                Choice::Full => break,
            },
        };

        // A request must not overtake those that are already queued for the server.
        if server.queued.load(Ordering::Relaxed) == 0 {
            server = match Slot::take_owned(server) {
                Ok(slot) => return Admission::Slot(slot),
                Err(full) => full,
            };
        }
        // The selected server is full. Select again, unless the request is bound to this server.
        if required.is_none() && !balance.queues_on_server() {
            continue;
        }

        // A `maxqueue` of zero means no limit.
        let maxqueue = server.config.maxqueue.unwrap_or(0);
        if maxqueue == 0 || server.queued.load(Ordering::Relaxed) < maxqueue {
            return Admission::Wait(server.pool.wait_for(&server, priority));
        }
        if required.is_none() || !redispatch {
            return Admission::Refused(Refusal::QueueFull);
        }
        required = None;
    }

    // All servers are full, so wait in the backend's queue.
    balance.wait_for_any(servers, priority).map_or(Admission::Refused(Refusal::NoServer), Admission::Wait)
}
