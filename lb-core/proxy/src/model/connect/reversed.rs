//! Reverse HTTP (`rhttp@`): servers open HTTP/2 connections to lb, which then sends requests over
//! them (manual 4.3 "attach-srv").

use crate::base::http::h2_io::H2Io;
use crate::model::server::Server;
use lb_wire::http::h2::{IdlePing, Liveness, Shared, Stream};
use lb_wire::lease::LeaseTerm;
use lb_wire::net::{Deadline, Io};
use lb_wire::thread::{Phase, phase, watch_phase};
use parking_lot::{Mutex, MutexGuard};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Result of an `attach-srv` rule, which turns an accepted connection into a connection to `server` (reverse
/// HTTP).
#[derive(Clone, Debug)]
pub(crate) struct Attachment {
    /// Server that the connection is attached to.
    pub(crate) server: Arc<Server>,
    /// Name that requests must match to use the connection, if the `server` line requires one.
    pub(crate) name: Option<Box<[u8]>>,
}

/// An HTTP/2 connection that a server opened to lb, and its name from `attach-srv`.
#[derive(Debug)]
struct ReverseConnection {
    connection: Shared,
    name: Option<Box<[u8]>>,
}

/// The connections that one reverse HTTP server has opened to lb. Any thread can send requests over them,
/// regardless of which thread does their I/O.
#[derive(Debug, Default)]
pub(crate) struct ReverseConnections(Mutex<Vec<ReverseConnection>>);

impl ReverseConnections {
    fn lock(&self) -> MutexGuard<'_, Vec<ReverseConnection>> {
        self.0.lock()
    }

    /// Opens a stream on a connection named `name`. If there are several, uses the one with the most streams
    /// available.
    pub(crate) fn take(&self, name: Option<&[u8]>) -> Option<Stream> {
        let connections = self.lock();
        let named = connections.iter().filter(|reverse| reverse.name.as_deref() == name);
        let least_busy = named.max_by_key(|reverse| reverse.connection.lock().room())?;
        least_busy.connection.open()
    }

    /// Removes a connection so that no further exchange uses it.
    pub(crate) fn remove(&self, connection: &Shared) {
        self.lock().retain(|reverse| !reverse.connection.is(connection));
    }
}

/// Task that performs the I/O of a reverse connection.
struct Driver {
    io: H2Io,
    attachment: Attachment,
    /// Deadline for the peer's HTTP/2 preface.
    deadline: Deadline,
    /// The lease on the VIP that accepted the connection, if any. The connection is reset when the lease ends.
    lease_term: Option<LeaseTerm>,
    /// Whether the connection has been added to its server's pool, so that requests can use it.
    is_pooled: bool,
    ping: Option<Box<IdlePing>>,
}

/// Runs reverse HTTP on an accepted connection: lb acts as the HTTP/2 client and sends requests over it.
///
/// `received` holds the bytes already read. `timeout` limits the wait for the peer's HTTP/2 preface. If the
/// connection was accepted on a VIP, `lease_term` is this node's lease on that VIP.
pub(crate) async fn serve(
    io: Io,
    received: &[u8],
    attachment: Attachment,
    timeout: Option<Duration>,
    lease_term: Option<LeaseTerm>,
) {
    // Have this task woken when the process starts to drain or stop.
    let _phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let connection = Shared::from_server(attachment.server.http_versions().limits, io);
    let deadline = Deadline::default();
    let ping = attachment.server.transport().idle_ping.map(IdlePing::new);
    let mut driver =
        Driver { io: H2Io::new(connection), attachment, deadline, lease_term, is_pooled: false, ping };

    driver.deadline.after(Instant::now(), timeout);
    driver.io.process(received);
    poll_fn(|cx| driver.poll(cx)).await;
}

impl Driver {
    /// Drives the connection. Returns `Ready` when it must be closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // Register this task, so that streams on other threads wake it when they have frames to send.
        self.io.connection.lock().drive(cx.waker());
        loop {
            if self.lease_term.as_ref().is_some_and(LeaseTerm::is_over) {
                if let Some(io) = self.io.connection.io() {
                    io.reset_on_close();
                }
                return Poll::Ready(());
            }

            let is_written = self.io.poll_flush(cx).is_ready();
            let mut connection = self.io.connection.lock();
            if phase() == Phase::Stopped || (connection.is_over() && is_written) {
                return Poll::Ready(());
            }
            if !connection.is_going_away()
                && (phase() >= Phase::Draining || self.attachment.server.retired.load(Relaxed))
            {
                connection.go_away();
                continue;
            }
            let is_flooded = connection.is_flooded();
            let has_preface = connection.has_peer_settings();
            drop(connection);

            if has_preface && !self.is_pooled {
                self.add_to_pool();
            }

            // Stop reading while the peer provokes replies faster than it reads them.
            let received_more = if is_flooded { Poll::Pending } else { self.io.poll_receive(cx) };
            match received_more {
                Poll::Ready(true) => {}
                Poll::Ready(false) => return Poll::Ready(()),
                Poll::Pending if self.deadline.poll(cx) => return Poll::Ready(()),
                Poll::Pending => match self.ping.as_mut().map(|ping| ping.poll(cx, &self.io.connection)) {
                    Some(Liveness::Pinged) => {}
                    Some(Liveness::Dead) => return Poll::Ready(()),
                    Some(Liveness::Waiting) | None => return Poll::Pending,
                },
            }
        }
    }

    /// Makes the connection available to the server's requests.
    fn add_to_pool(&mut self) {
        self.is_pooled = true;
        self.deadline.set(None);
        let Attachment { server, name } = &self.attachment;
        let connection = ReverseConnection { connection: self.io.connection.clone(), name: name.clone() };
        server.arrivals.lock().push(connection);
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.attachment.server.arrivals.remove(&self.io.connection);
        self.io.connection.lock().mark_lost();
    }
}
