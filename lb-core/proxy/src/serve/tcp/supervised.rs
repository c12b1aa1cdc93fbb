//! `option session-failover`: relays a session so that another node can continue it.
//!
//! The *supervisor* runs on the cluster's session thread, and shares the session's two sockets. The relay reports its
//! *positions* to it: the bytes read in each direction, and whether that direction has closed. For a planned handover,
//! the supervisor requests the relay to *suspend*, which means to stop and hand over its unwritten bytes. The module
//! `resume` continues the session on the other node. In every array of two, the client's value comes first.
//!
//! A session obtains its supervisor only after [`SUPERVISION_DELAY`], because setting up a supervisor costs several
//! times as much as relaying a short session.

use super::relay::Relay;
use super::resume::Route;
use super::session::TcpSession;
use crate::model::exchange::{Cause, Phase};
use crate::model::plan::current;
use crate::model::proxy::Backend;
use crate::serve::ending::Ending;
use crate::upstream::connection::Upstream;
use lb_wire::clock;
use lb_wire::lease::failover::{Context, Failover, Position, Started, Supervision, Suspended};
use lb_wire::lease::{Sources, route_cache};
use lb_wire::net::{Io, ServerAddress};
use socket2::SockRef;
use std::future::poll_fn;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Age from which a session survives the failure of its node. Connections without the option are announced to the other
/// nodes within the same time.
const SUPERVISION_DELAY: Duration = Duration::from_millis(25);

/// Progress, in bytes, after which a position is reported. After a failure, the next node probes the peers with the
/// last reported position. Stateful firewalls drop that probe if it is more than about one TCP window behind.
const REPORT_INTERVAL_BYTES: u64 = 16 << 10;

/// Returns the socket of a cleartext TCP connection.
pub(super) fn socket_of(io: &Io) -> Option<Arc<TcpStream>> {
    if let Io::Lazy(stream) = io { stream.socket().upgrade() } else { None }
}

impl TcpSession {
    /// Returns the VIPs that can serve as source addresses, if the frontend or `backend` has `option session-failover`.
    #[inline]
    pub(super) fn failover_sources<'a>(&'a self, backend: &'a Backend) -> Option<&'a Sources> {
        [&self.exchange.frontend.extras, &backend.extras]
            .into_iter()
            .find_map(|extras| extras.as_ref()?.failover_sources.as_ref())
    }

    /// Returns the failover state of the VIP to which the client has connected.
    fn failover(&self) -> Option<&Failover> {
        self.exchange.session.listener.lease_for(self.exchange.session.ends.1)?.failover()
    }

    /// Returns the address from which the session must connect to `server` in order to survive this node.
    #[inline]
    pub(super) fn failover_source(&self, backend: &Backend, server: &ServerAddress) -> Option<SocketAddr> {
        let sources = self.failover_sources(backend)?;
        let failover = self.failover().filter(|failover| failover.is_holder.load(Relaxed))?;
        let ServerAddress::Inet(server) = server else { return None };
        let destination = self.exchange.session.ends.1?.ip().to_canonical();
        let source = (destination.is_ipv4() == server.is_ipv4()).then_some(destination);
        let interface = route_cache::interface_to(server.ip(), source, failover.interface_to, clock::now())?;
        let vip = sources.select(destination, server.ip(), &interface)?;
        Some(SocketAddr::new(vip, 0))
    }

    /// Relays a new session, and obtains a supervisor if the session outlasts [`SUPERVISION_DELAY`]. If it cannot be
    /// supervised, this returns before the session ends, and the caller must continue the relay.
    pub(super) async fn start_supervised(&mut self, relay: &mut Relay, upstream: &mut Upstream<Io>) {
        let is_cleartext_tcp = matches!((&self.io, &upstream.io), (Io::Lazy(_), Io::Lazy(_)));
        if !is_cleartext_tcp || self.failover().is_none() {
            return;
        }
        self.prepare_sockets(&upstream.io);
        // Positions are counted from here, so they exclude the bytes that content rules have already read.
        let earlier_bytes = [relay.up.flow.bytes_read, relay.down.flow.bytes_read];

        let Self { io, deadline, exchange, meter, .. } = self;
        let relaying = relay.run(io, &mut upstream.io, deadline, exchange, meter);
        let has_ended = timeout(SUPERVISION_DELAY, relaying).await.is_ok();
        if has_ended || relay.ending.is_some() {
            self.restore_graceful_close(&upstream.io);
            return;
        }

        // The supervisor keeps the sockets open after the relay has dropped them.
        relay.drops_sockets_at_end = false;
        let (reply, supervision) = oneshot::channel();
        let Some(context) = self.request_supervisor(relay, &upstream.io, earlier_bytes, reply) else {
            self.restore_graceful_close(&upstream.io);
            return;
        };
        match supervision.await {
            Ok(Some(supervision)) => self.run_supervised(relay, upstream, &context, supervision).await,
            Ok(None) => self.restore_graceful_close(&upstream.io),
            Err(_) => relay.abort(Ending::new(Cause::Resource, Phase::Data)),
        }
    }

    /// Sets the socket options of a new session. The rebuilt sockets of a resumed one already have them.
    fn prepare_sockets(&self, server: &Io) {
        for io in [&self.io, server] {
            // The kernel of a killed process would otherwise end a truncated stream with a FIN.
            io.reset_on_close();
            // Skipping an urgent byte would shift the sequence numbers of the two connections against each other.
            // Every open socket accepts this option.
            let _ = SockRef::from(&io.fd()).set_out_of_band_inline(true);
        }
    }

    fn restore_graceful_close(&self, server: &Io) {
        for io in [&self.io, server] {
            // Every open socket accepts this option.
            let _ = SockRef::from(&io.fd()).set_linger(None);
        }
    }

    /// Passes the sockets to the cluster's session thread, which answers through `reply`. Returns `None` if that thread
    /// has ended, or if a filter may change the relayed bytes.
    fn request_supervisor(
        &self,
        relay: &Relay,
        server: &Io,
        earlier_bytes: [u64; 2],
        reply: oneshot::Sender<Option<Supervision>>,
    ) -> Option<Context> {
        let exchange = &self.exchange;
        let context = Context {
            frontend: exchange.frontend.name.to_string(),
            backend: exchange.backend.as_ref()?.name.to_string(),
            server: exchange.server.as_ref()?.name.to_string(),
            accepted_at: exchange.session.accepted_at,
            addresses: (exchange.session.src, exchange.session.dst),
            tlvs: exchange.session.proxied.as_ref().map(|header| header.tlvs.clone()),
            earlier_bytes,
        };

        let started = Started {
            context: context.clone(),
            sockets: [socket_of(&self.io)?, socket_of(server)?],
            read: positions(relay, &context).map(|position| position.bytes),
            buffered: [relay.up.flow.unwritten_len()?, relay.down.flow.unwritten_len()?],
            reply,
        };
        self.failover()?.started.send(started).ok()?;
        Some(context)
    }

    /// Relays the session until it ends or moves to another node.
    pub(super) async fn run_supervised(
        &mut self,
        relay: &mut Relay,
        upstream: &mut Upstream<Io>,
        context: &Context,
        mut supervision: Supervision,
    ) {
        let mut reported = *supervision.positions.borrow();
        // Resolves to `None` when the session ends, or to a reply channel when the supervisor requests a suspension.
        let relaying = poll_fn(|cx| {
            let Self { io, deadline, exchange, meter, .. } = self;
            let polled = pin!(relay.run(io, &mut upstream.io, deadline, exchange, meter)).poll(cx);

            let current = positions(relay, context);
            if current.into_iter().zip(reported).any(|(new, old)| needs_report(new, old)) {
                reported = current;
                supervision.positions.send_replace(current);
            }
            if polled.is_ready() {
                return Poll::Ready(None);
            }

            if !supervision.suspension.is_terminated()
                && let Poll::Ready(Ok(suspend_reply)) = Pin::new(&mut supervision.suspension).poll(cx)
                && can_move(relay, context, io, &upstream.io)
            {
                return Poll::Ready(Some(suspend_reply));
            }
            Poll::Pending
        });
        let Some(suspend_reply) = relaying.await else {
            self.close_supervised(relay, &upstream.io);
            return;
        };

        upstream.kill_handle = None;
        match suspend(relay, context, suspend_reply).await {
            // The node on which the session ends writes its log line.
            Some(()) => self.logged = true,
            None => relay.abort(Ending::new(Cause::Resource, Phase::Data)),
        }
        relay.up.kill();
        relay.down.kill();
    }

    /// Ends both connections explicitly. Dropping them would not close them, because the supervisor also holds the
    /// sockets, and a stopping node may be cut off from the network before the supervisor lets go.
    fn close_supervised(&self, relay: &Relay, server: &Io) {
        if relay.is_upload_truncated {
            lb_wire::sys::disconnect(server.fd());
        }
        self.restore_graceful_close(server);
        if relay.ending.is_some() {
            for io in [&self.io, server] {
                // This fails only if the connection has already ended.
                let _ = SockRef::from(&io.fd()).shutdown(Shutdown::Write);
            }
        }
    }
}

fn needs_report(current: Position, reported: Position) -> bool {
    current.bytes >= reported.bytes + REPORT_INTERVAL_BYTES || current.is_closed != reported.is_closed
}

/// Returns false if the session can only finish on this node, because it has failed or a reload has removed its server.
fn can_move(relay: &Relay, context: &Context, client: &Io, server: &Io) -> bool {
    relay.ending.is_none()
        && current::plan().is_some_and(|plan| Route::find(&plan, context, client, server).is_some())
}

fn positions(relay: &Relay, context: &Context) -> [Position; 2] {
    let [up, down] = context.earlier_bytes;
    [(&relay.up.flow, up), (&relay.down.flow, down)].map(|(flow, earlier)| Position {
        bytes: flow.bytes_read.saturating_sub(earlier),
        is_closed: flow.ended && relay.ending.is_none(),
    })
}

/// Gives the unwritten bytes to the supervisor. Returns `None` if no other node takes the session.
async fn suspend(
    relay: &mut Relay,
    context: &Context,
    suspend_reply: oneshot::Sender<Suspended>,
) -> Option<()> {
    let buffered = [relay.up.flow.take_unwritten().ok()?, relay.down.flow.take_unwritten().ok()?];
    let (moved, has_moved) = oneshot::channel();
    suspend_reply.send(Suspended { positions: positions(relay, context), buffered, moved }).ok()?;
    has_moved.await.ok()
}
