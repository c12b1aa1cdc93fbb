//! Continues a TCP session that has failed over from another node (`option session-failover`).
//!
//! The cluster has already rebuilt the session's two sockets. This file finds the matching listener, backend and server
//! in this node's configuration, runs the admission rules, and starts the relay at the byte positions that the other
//! node had reached. The module `supervised` hands sessions over. In every array of two, the client's value comes
//! first.

use super::session::TcpSession;
use super::supervised::socket_of;
use crate::model::exchange::Meter;
use crate::model::plan::Plan;
use crate::model::plan::current::{self, on_plan};
use crate::model::proxy::{Backend, Frontend, Listener};
use crate::model::server::Server;
use crate::serve::arrival::{Arrival, admit_resumed};
use crate::upstream::selection::adopt_connection;
use haproxy_cfg_parser::model::Mode;
use lb_wire::lease::ListenLeases;
use lb_wire::lease::failover::{Context, Resumed, Supervision};
use lb_wire::net::{Closing, Io, Lazy, ServerAddress};
use lb_wire::sessions::Stage;
use lb_wire::thread::watch_phase;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

/// Makes the calling thread take its share of the sessions that arrive from other nodes.
pub fn accept_resumed(leases: &ListenLeases) {
    for lease in leases.all() {
        let Some(failover) = lease.failover() else { continue };
        let mut queue = failover.subscribe();
        tokio::spawn(async move {
            while let Some(session) = queue.recv().await {
                tokio::spawn(run(session));
            }
        });
    }
}

/// The objects of this node's plan through which a session runs.
pub(super) struct Route {
    listener: Arc<Listener>,
    frontend: Arc<Frontend>,
    backend: Arc<Backend>,
    server: Arc<Server>,
}

impl Route {
    /// Finds the objects that `context` names and that match the addresses of the two sockets. A listener that is bound
    /// to the exact address is preferred to a wildcard listener.
    pub(super) fn find(plan: &Plan, context: &Context, client: &Io, server: &Io) -> Option<Self> {
        let destination =
            client.local_address().map(|local| SocketAddr::new(local.ip().to_canonical(), local.port()))?;
        let accepts = |listener: &&Arc<Listener>| {
            let is_wildcard =
                || listener.port == destination.port() && listener.lease_for(Some(destination)).is_some();
            listener.tls.is_none() && listener.bound.map_or_else(is_wildcard, |bound| bound == destination)
        };
        let binds = plan.binds.iter().filter(|bind| bind.proxy == context.frontend);
        let listener = binds
            .map(|bind| &bind.listener)
            .filter(accepts)
            .max_by_key(|listener| listener.bound.is_some())?;
        let frontend = listener.frontend.load_full().filter(|frontend| frontend.mode == Mode::Tcp)?;
        let backend = plan.backends.find(&context.backend)?;

        // Prefer a match by address to one by name, because each node fills the slots of a `server-template` in its own
        // order.
        let address = server.peer_address()?;
        let has_address = |server: &&Arc<Server>| match server.destination(context.addresses.1) {
            ServerAddress::Inet(configured) => configured == address,
            _ => false,
        };
        let servers = backend.servers.load();
        let by_name = servers.iter().find(|server| *server.name == *context.server);
        let by_address = by_name.filter(has_address).or_else(|| servers.iter().find(has_address));
        let server = Arc::clone(by_address.or(by_name)?);
        Some(Self { listener: Arc::clone(listener), frontend, backend, server })
    }
}

/// Runs the session. Returns `None`, which resets both connections, if it is refused or cancelled.
async fn run(session: Resumed) -> Option<()> {
    let Resumed { context, sockets, is_finished, term, supervision, admitted } = session;
    let phase_watch = poll_fn(|cx| Poll::Ready(watch_phase(cx.waker()))).await;
    let [mut client, server_io] = sockets.map(|socket| Io::Lazy(Lazy::accepted(socket)));
    let plan = current::plan()?;
    let Route { listener, frontend, backend, server } = Route::find(&plan, &context, &client, &server_io)?;
    if let Some(probes) = &frontend.probes {
        probes.apply(&client);
    }
    if frontend.options.nolinger {
        client.set_closing(Closing::Brief);
    }

    let addresses = (client.peer_address(), client.local_address());
    let mut arrival = Arrival::new(plan, listener, frontend, client, addresses, None);
    admit_resumed(&mut arrival, &context)?;
    // Confirm the admission to the cluster's session thread, which shares both sockets from now on.
    admitted.send([socket_of(&arrival.io)?, socket_of(&server_io)?]).ok()?;

    let Arrival { io, deadline, session, plan, frontend, counted: _counted, .. } = arrival;
    let generation = plan.generation;
    let mut tcp_session = TcpSession::new(io, deadline, session?, plan, frontend, phase_watch);
    tcp_session.enter_backend(&backend);
    let relayed = pin!(tcp_session.resume(&server, server_io, &context, is_finished, supervision));
    on_plan(generation, Some(&term), relayed).await??;
    Some(())
}

impl TcpSession {
    /// Relays the session to its end. `is_eof_propagated` states for the client's and the server's EOF whether the
    /// previous node has already forwarded it.
    async fn resume(
        &mut self,
        server: &Arc<Server>,
        io: Io,
        context: &Context,
        is_eof_propagated: [bool; 2],
        supervision: Supervision,
    ) -> Option<()> {
        let backend = self.exchange.backend.clone()?;
        let mut upstream = adopt_connection(self, &backend, server, io);
        let exchange = &mut self.exchange;
        exchange.times.dequeued = Some(exchange.times.began);
        exchange.times.connected = Some(exchange.times.began);
        exchange.server_ends = exchange.frontend.log.server_addresses(&upstream.io);
        self.log_early();
        self.entry.enter(Stage::Data);

        let mut relay = self.new_relay(&backend, &upstream.io)?;
        let positions = *supervision.positions.borrow();
        for (side, flow) in [&mut relay.up.flow, &mut relay.down.flow].into_iter().enumerate() {
            flow.bytes_read = context.earlier_bytes[side].saturating_add(positions[side].bytes);
            flow.ended = positions[side].is_closed;
        }
        relay.skip_shutdowns(is_eof_propagated);
        self.meter = Meter::starting_at(relay.up.flow.bytes_read, relay.down.flow.bytes_read);

        self.run_supervised(&mut relay, &mut upstream, context, supervision).await;
        self.end_relay(&mut relay, &upstream.io);
        drop(upstream);
        self.finish();
        Some(())
    }
}
