//! Connects a TCP session to a server, with queueing and retries, while monitoring the client.

use super::session::TcpSession;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::proxy::Backend;
use crate::model::server::Server;
use crate::upstream::attempts::Attempts;
use crate::upstream::connection::Upstream;
use crate::upstream::outage;
use crate::upstream::selection::{NoConnection, Waiter, connect_to_server};
use lb_wire::net::{Closing, Deadline, Io, ServerAddress};
use lb_wire::sessions::Entry;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// How long lb keeps trying to connect to a server after the client has half-closed without sending data.
/// This is long enough for a healthy server to accept the connection.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(100);

impl TcpSession {
    /// Connects to a server of `backend`, retrying until the attempts are exhausted.
    pub(super) async fn connect(
        &mut self,
        backend: &Arc<Backend>,
    ) -> Result<Box<Upstream<Io>>, NoConnection> {
        let preferred =
            backend.server_by_rules(&self.exchange).or_else(|| backend.rdp_server(&self.exchange));
        let preferred = backend.sticky_server(preferred, &mut self.exchange);
        if self.exchange.take_failure(None) {
            return Err(NoConnection::RuleFailed);
        }
        let retries = self.exchange.limits.retries.unwrap_or(backend.retries);
        let mut attempts = Attempts::new(retries, preferred.as_ref());
        let (upstream, _) = connect_to_server(self, backend, preferred.as_ref(), &mut attempts, b"").await?;
        if self.exchange.take_failure(None) {
            return Err(NoConnection::RuleFailed);
        }
        if self.exchange.server.as_ref().is_some_and(|server| server.proxy_header.is_some()) {
            // When a PROXY header is configured, the socket delays the last ACK of the TCP handshake, to send
            // it together with the first data. A `mode tcp` client may never send data, so send the ACK now.
            upstream.io.acknowledge();
        }

        backend.store_sticky_server(&mut self.exchange);
        let exchange = &mut self.exchange;
        exchange.server_ends = exchange.frontend.log.server_addresses(&upstream.io);
        exchange.frontend.log.record_server_info(&upstream.io, &mut exchange.server_connection);
        Ok(upstream)
    }

    /// Records a failure to connect in the counters and the termination state.
    pub(super) fn record_connect_failure(&mut self, reason: NoConnection) {
        let aborted_without_server =
            matches!(reason, NoConnection::Aborted(_)) && self.exchange.server.is_none();
        if reason.is_from_queue() || aborted_without_server {
            self.exchange.times.dequeued = Some(Instant::now());
        }

        // Read the client's pending data. If it fills the buffer, more is probably left in the socket.
        self.try_read_client();
        if self.exchange.peeked.as_ref().is_some_and(|peeked| peeked.request.is_full()) {
            // Send a FIN first, because closing with unread data would reach the client only as a reset. Ignore a
            // failure, which means that the client is gone.
            let _ = self.io.poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }

        let (cause, phase) = reason.termination();
        let earlier_cause = self.exchange.termination.cause;
        if matches!(earlier_cause, Cause::Client | Cause::ClientTimeout) {
            self.count(|counters| counters.cli_abrt.inc());
        }
        self.terminate(cause, phase);
    }
}

impl Waiter for TcpSession {
    type ServerConnection = Io;

    fn wrap_connection(
        &mut self,
        backend: &Backend,
        _server: &Arc<Server>,
        mut io: Io,
        _: &crate::upstream::pool::InUse,
    ) -> Io {
        if backend.options.nolinger {
            io.set_closing(Closing::Reset);
        }
        io
    }

    #[inline]
    fn source(&self, backend: &Backend, server: &ServerAddress) -> Option<SocketAddr> {
        self.failover_source(backend, server)
    }

    /// Returns whether client data is ready to be sent to the server as soon as the connection is established.
    fn has_data(&mut self) -> bool {
        if matches!(self.io, Io::Lazy(_)) && !self.client.ended {
            self.try_read_client();
            // Forget an EOF that this read has found, but not an error. `wait_watching_client` reads the EOF again, and
            // then treats it as a close during the connection attempt rather than before it.
            self.client.ended &= self.exchange.termination.cause == Cause::Client;
        }
        self.exchange.filters.is_none()
            && self.exchange.peeked.as_ref().is_some_and(|peeked| !peeked.request.is_empty())
    }

    fn exchange(&mut self) -> &mut Exchange {
        &mut self.exchange
    }

    fn entry(&self) -> Option<&Entry> {
        Some(&self.entry)
    }

    fn has_client_left(&self, backend: &Backend) -> bool {
        outage::has_peer_left(&self.io, backend.options.abortonclose.unwrap_or(false))
    }

    /// Awaits `operation`, but gives up if the client closes without having sent any data. With
    /// `option abortonclose`, gives up whenever the client closes. Returns `Ok(None)` if `limit` expires first.
    async fn wait_watching_client<T>(
        &mut self,
        backend: &Backend,
        phase: Phase,
        limit: Option<Duration>,
        operation: impl Future<Output = T>,
    ) -> Result<Option<T>, NoConnection> {
        let mut operation_deadline = Deadline::default().with_alarm(&self.phase_watch);
        let now = Instant::now();
        operation_deadline.after(now, limit);
        let mut operation = pin!(operation);
        let aborts_on_close = backend.options.abortonclose.unwrap_or(false);
        let client_timeout = self.exchange.frontend.timeouts.client.filter(|timeout| !timeout.is_zero());
        // A client that half-closed before this connection attempt began is still served. This exception does
        // not apply while waiting in a queue.
        let closed_before_connect = self.client.ended && phase == Phase::Connect;

        poll_fn(|cx| {
            if let Poll::Ready(value) = operation.as_mut().poll(cx) {
                return Poll::Ready(Ok(Some(value)));
            }
            if operation_deadline.poll(cx) {
                return Poll::Ready(Ok(None));
            }
            if self.deadline.take_kill() {
                return Poll::Ready(Err(NoConnection::Killed(phase)));
            }

            self.poll_client(cx);
            self.exchange.poll_filters(cx, now);

            // `poll_client` records a read error as `Cause::Client`.
            let termination = &mut self.exchange.termination;
            if termination.cause == Cause::Client {
                termination.phase = Phase::Data;
                return Poll::Ready(Err(NoConnection::Aborted(Phase::Data)));
            }

            let has_no_data = self.exchange.peeked.as_ref().is_none_or(|peeked| peeked.request.is_empty());
            if self.client.ended {
                let closed_without_data = has_no_data && !closed_before_connect;
                if aborts_on_close || (closed_without_data && phase != Phase::Connect) {
                    return Poll::Ready(Err(NoConnection::Aborted(phase)));
                }
                if closed_without_data {
                    // Wait for a grace period before aborting: a client may half-close without sending data
                    // and still expect the server's banner.
                    self.deadline.after(self.client.last_activity, Some(HALF_CLOSE_GRACE));
                    if self.deadline.poll(cx) {
                        return Poll::Ready(Err(NoConnection::Aborted(phase)));
                    }
                }
                return Poll::Pending;
            }

            // A client whose data waits for a server is not idle.
            self.deadline.after(self.client.last_activity, if has_no_data { client_timeout } else { None });
            if self.deadline.poll(cx) {
                self.client.ended = true;
                termination.cause = Cause::ClientTimeout;
                termination.phase = phase;
                return Poll::Ready(Err(NoConnection::Aborted(phase)));
            }
            // Both deadlines share the task's single timer, and polling a deadline arms that timer. Poll the earlier
            // one last.
            if operation_deadline.at() < self.deadline.at() && operation_deadline.poll(cx) {
                Poll::Ready(Ok(None))
            } else {
                Poll::Pending
            }
        })
        .await
    }
}
