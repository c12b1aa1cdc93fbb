//! Server connections that an action opens for its own purposes, such as a query to an SPOE agent.

use crate::model::exchange::{Exchange, Phase, Times};
use crate::model::proxy::{Backend, InBackend};
use crate::model::server::Server;
use crate::upstream::attempts::Attempts;
use crate::upstream::connection::Upstream;
use crate::upstream::selection::{NoConnection, Waiter, connect_to_server};
use lb_wire::clock;
use lb_wire::http::h2::Stream;
use lb_wire::net::{Closing, Io};
use lb_wire::sessions::Entry;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Called with the selected server. Returns whether the caller already has a connection to it.
pub type Reuse<'a> = &'a mut (dyn FnMut(&Arc<Server>, &Exchange) -> bool + Send);

/// An exchange that lb starts itself while it handles a client's. It is counted in its backend, but not logged.
pub struct Detached {
    /// The exchange, which has a copy of the client's session and an empty request.
    pub exchange: Box<Exchange>,
    /// The backend to connect to.
    pub backend: Arc<Backend>,
    /// The first stream of a new QUIC connection, which has no [`Io`].
    pub(super) stream: Option<Stream>,
    _in_backend: InBackend,
}

/// The [`Waiter`] of a detached exchange, which has no client connection to watch.
struct DetachedWaiter<'a> {
    exchange: &'a mut Exchange,
    reuse: Reuse<'a>,
    stream: &'a mut Option<Stream>,
}

impl Detached {
    /// Starts an exchange with `backend` on behalf of `parent`.
    pub fn new(parent: &Exchange, backend: Arc<Backend>) -> Self {
        let mut session = parent.session.clone();
        // The client's stick counters must not count this exchange.
        session.tracked = None;
        session.shared = None;

        let now = clock::now();
        let mut exchange = Box::new(Exchange::new(
            session,
            Arc::clone(&parent.frontend),
            Times::begin(now, SystemTime::UNIX_EPOCH),
        ));
        exchange.times.began_at = parent.times.began_at;
        // Addresses from `set-src` and `set-dst` also apply to this exchange.
        exchange.src_override = parent.src_override;
        exchange.dst_override = parent.dst_override;
        exchange.inherit_vars(parent);
        exchange.enter(Arc::clone(&backend));

        let counters = backend.stats.counters.mine();
        counters.sess_tot.inc();
        counters.sess_rate.add(1, clock::at(now));
        Self { exchange, stream: None, _in_backend: InBackend::enter(&backend), backend }
    }

    /// Selects a server and connects to it, with the backend's queueing, timeouts and retries. The result has no
    /// connection if `reuse` found one. Returns `None` if no server could be reached.
    pub async fn connect(&mut self, reuse: Reuse<'_>) -> Option<Box<Upstream<Option<Io>>>> {
        let rule_server = self.backend.server_by_rules(&self.exchange);
        let preferred = self.backend.sticky_server(rule_server, &mut self.exchange);
        let mut attempts = Attempts::new(self.backend.retries, preferred.as_ref());
        let mut waiter = DetachedWaiter { exchange: &mut self.exchange, reuse, stream: &mut self.stream };
        let connected =
            connect_to_server(&mut waiter, &self.backend, preferred.as_ref(), &mut attempts, b"").await;
        if self.exchange.take_failure(None) {
            return None;
        }
        let (upstream, _) = connected.ok()?;
        self.backend.store_sticky_server(&mut self.exchange);
        Some(upstream)
    }

    /// Counts the bytes of a query, if it reached a server. `received` is `None` if there was no valid reply.
    pub fn count_query(&self, sent: usize, received: Option<usize>) {
        let Some(server) = &self.exchange.server else { return };
        if self.exchange.times.connected.is_none() {
            return;
        }
        for counters in [server.counters.mine(), self.backend.stats.counters.mine()] {
            counters.bin.add(sent as u64);
            match received {
                Some(length) => counters.bout.add(length as u64),
                None => counters.eresp.inc(),
            }
        }
    }
}

impl Waiter for DetachedWaiter<'_> {
    /// `None` stands for a connection that the caller has reused, or a QUIC stream in `self.stream`.
    type ServerConnection = Option<Io>;

    fn exchange(&mut self) -> &mut Exchange {
        self.exchange
    }

    fn entry(&self) -> Option<&Entry> {
        None
    }

    async fn wait_watching_client<T>(
        &mut self,
        _: &Backend,
        _: Phase,
        limit: Option<Duration>,
        future: impl Future<Output = T>,
    ) -> Result<Option<T>, NoConnection> {
        Ok(match limit.filter(|limit| !limit.is_zero()) {
            Some(limit) => tokio::time::timeout(limit, future).await.ok(),
            None => Some(future.await),
        })
    }

    fn reuse(&mut self, _: &Backend, server: &Arc<Server>) -> Option<Option<Io>> {
        // The caller keeps a reused connection itself, so success carries no `Io`.
        let has_connection = (self.reuse)(server, self.exchange);
        if has_connection { Some(None) } else { None }
    }

    fn wrap_connection(
        &mut self,
        _: &Backend,
        _: &Arc<Server>,
        mut io: Io,
        _: &crate::upstream::pool::InUse,
    ) -> Option<Io> {
        io.set_closing(Closing::Brief);
        Some(io)
    }

    fn wrap_stream(&mut self, stream: Stream) -> Option<Option<Io>> {
        *self.stream = Some(stream);
        Some(None)
    }
}
