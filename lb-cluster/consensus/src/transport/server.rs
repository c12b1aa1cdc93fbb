//! Server side of the transport between nodes. Several services can share one listener. A connecting peer
//! sends a fingerprint of its cluster settings, and is served by the service that has the same fingerprint.

use super::counters::Event;
use super::frame::{self, FrameType};
use super::link::{Caller, Stream, buffered, receive_hello, send_hello};
use super::{Counters, Error, HANDSHAKE_TIMEOUT, Hello, Roster, join};
use crate::state::Member;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_openssl::SslStream;

/// Maximum connections per source address and service: enough for the requests, heartbeats and
/// snapshots of a few members on one host.
const MAX_CONNECTIONS_PER_SOURCE: usize = 32;
/// Maximum rate of handshakes with *guests*: non-members that may want to redeem an invitation token. Handshakes run on
/// the thread that renews the VIP lease, so they must not overload it.
const MAX_GUESTS_PER_SECOND: usize = 10;
/// Maximum number of guest handshakes per second from one address. Without it, a removed node that keeps reconnecting
/// could use up `MAX_GUESTS_PER_SECOND`.
const MAX_GUESTS_PER_SOURCE: usize = 2;
/// Time after which an idle connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Handler for requests from authenticated peers.
pub trait Handler: Send + Sync + 'static {
    /// Handles one request from `peer` and returns the response.
    ///
    /// # Errors
    /// The error message is sent to the peer as a refusal.
    fn handle(&self, peer: &Member, request: &[u8]) -> impl Future<Output = Result<Vec<u8>, String>> + Send;

    /// Handles the token of a node that is not a member yet.
    fn welcome(
        &self,
        _application: join::Application,
    ) -> impl Future<Output = Result<Vec<u8>, String>> + Send {
        std::future::ready(Err("it accepts no tokens".to_owned()))
    }
}

/// Registered service: a request handler and the peers allowed to use it.
struct ServiceEntry<H> {
    me: Caller,
    roster: Roster,
    counters: Arc<Counters>,
    handler: H,
}

/// Shared registry of the services on one listener. Services can be added and removed while it
/// runs.
pub struct ServiceRegistry<H>(Arc<RwLock<Vec<Arc<ServiceEntry<H>>>>>);

impl<H> Clone for ServiceRegistry<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H> Default for ServiceRegistry<H> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

/// Guard that unregisters a service when dropped.
struct Registration<H> {
    registry: ServiceRegistry<H>,
    service: Arc<ServiceEntry<H>>,
}

impl<H> Drop for Registration<H> {
    fn drop(&mut self) {
        let mut services = self.registry.0.write();
        services.retain(|service| !Arc::ptr_eq(service, &self.service));
    }
}

impl<H: Handler> ServiceRegistry<H> {
    fn register(&self, me: Caller, roster: Roster, counters: Arc<Counters>, handler: H) -> Registration<H> {
        let service = Arc::new(ServiceEntry { me, roster, counters, handler });
        self.0.write().push(Arc::clone(&service));
        Registration { registry: self.clone(), service }
    }

    /// Registers `handler` on the [`serve`] listener until the future is dropped. A peer's requests go to
    /// `handler` if the peer has the same cluster settings as `me`.
    pub(crate) async fn answer(self, me: Caller, roster: Roster, counters: Arc<Counters>, handler: H) {
        let _registration = self.register(me, roster, counters, handler);
        std::future::pending::<()>().await;
    }

    /// Returns the first service that satisfies `predicate`.
    fn find(&self, predicate: impl Fn(&ServiceEntry<H>) -> bool) -> Option<Arc<ServiceEntry<H>>> {
        self.0.read().iter().find(|service| predicate(service)).cloned()
    }

    fn count(&self) -> usize {
        self.0.read().len()
    }
}

/// State of one listener.
struct Server<H> {
    /// Default service, which uses the handler passed to [`serve`]. It is selected when no service in
    /// `registry` has the peer's cluster settings. It also counts rejected connections.
    default_service: Arc<ServiceEntry<H>>,
    registry: ServiceRegistry<H>,
    /// Number of open connections from each address.
    sources: Mutex<HashMap<IpAddr, usize>>,
    guests: Mutex<GuestRateLimit>,
}

/// Limits the connections of non-members, in windows of one second.
#[derive(Default)]
struct GuestRateLimit {
    window_start: Option<Instant>,
    /// The source of each connection that was admitted in the current window.
    admitted: Vec<IpAddr>,
}

impl GuestRateLimit {
    fn try_admit(&mut self, source: IpAddr) -> bool {
        if self.window_start.is_none_or(|start| start.elapsed() >= Duration::from_secs(1)) {
            self.window_start = Some(Instant::now());
            self.admitted.clear();
        }

        let from_source = self.admitted.iter().filter(|admitted| **admitted == source).count();
        if self.admitted.len() >= MAX_GUESTS_PER_SECOND || from_source >= MAX_GUESTS_PER_SOURCE {
            return false;
        }
        self.admitted.push(source);
        true
    }
}

/// Accepts peers for `handler` and for the services registered in `registry`, until the future is
/// dropped.
pub(crate) async fn serve<H: Handler>(
    listener: TcpListener,
    registry: ServiceRegistry<H>,
    me: Caller,
    roster: Roster,
    counters: Arc<Counters>,
    handler: H,
) {
    let registration = registry.register(me, roster, counters, handler);
    let server = Arc::new(Server {
        default_service: Arc::clone(&registration.service),
        registry,
        sources: Mutex::default(),
        guests: Mutex::default(),
    });

    let mut connections = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, source)) => {
                    if let Some(slot) = server.admit(source.ip()) {
                        connections.spawn(handle_connection(Arc::clone(&server), slot, stream, source));
                    }
                }
                // Accept errors such as descriptor exhaustion are transient, so retry after a
                // pause.
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Slot in a source address's connection limit, released on drop.
struct ConnectionSlot<H: Handler> {
    server: Arc<Server<H>>,
    source: IpAddr,
}

impl<H: Handler> Drop for ConnectionSlot<H> {
    fn drop(&mut self) {
        let mut sources = self.server.sources.lock();
        if let Some(open) = sources.get_mut(&self.source) {
            *open -= 1;
            if *open == 0 {
                sources.remove(&self.source);
            }
        }
    }
}

impl<H: Handler> Server<H> {
    /// Returns whether `source` is a member's address, or may connect to redeem a token. The latter is rate-limited.
    fn admit_source(&self, source: IpAddr) -> bool {
        if self.registry.find(|service| service.roster.allows_address(source)).is_some() {
            return true;
        }

        let Some(pins) = self.default_service.me.identity.pins() else { return false };
        if !pins.trust().expects(source, crate::runtime::wall_millis()) {
            return false;
        }
        self.guests.lock().try_admit(source)
    }

    /// Checks the source address and the connection limit before any byte is read.
    fn admit(self: &Arc<Self>, source: IpAddr) -> Option<ConnectionSlot<H>> {
        if !self.admit_source(source) {
            self.default_service.counters.count(Event::UnknownSource);
            return None;
        }

        let limit = MAX_CONNECTIONS_PER_SOURCE * self.registry.count();
        let mut sources = self.sources.lock();
        let open = sources.entry(source).or_default();
        if *open >= limit {
            self.default_service.counters.count(Event::TooManyConnections);
            return None;
        }
        *open += 1;
        Some(ConnectionSlot { server: Arc::clone(self), source })
    }

    /// Performs the server handshake, selects the service and authenticates the peer.
    async fn handshake(&self, tcp: TcpStream, source: SocketAddr) -> Result<(Stream, Client<H>), Error> {
        tcp.set_nodelay(true)?;
        let mut stream = SslStream::new(self.default_service.me.identity.session()?, tcp)?;
        Pin::new(&mut stream).accept().await.map_err(|error| Error::Tls(error.to_string()))?;
        let mut stream = buffered(stream);
        let peer_hello = receive_hello(&mut stream).await?;
        if peer_hello.terms == join::TERMS {
            return Ok((stream, Client::Guest));
        }

        let selected = self.registry.find(|service| peer_hello.agrees_with(&service.me.terms));
        let service = selected.unwrap_or_else(|| Arc::clone(&self.default_service));
        let known = service.roster.member(&peer_hello.name, source.ip());
        let peer =
            known.filter(|member| service.me.identity.verify_peer_name(stream.get_ref().ssl(), &member.name));
        let Some(peer) = peer else {
            return Err(Error::WrongPeer { called: source.to_string(), answered: peer_hello.name });
        };

        // The handshake continues for a peer that is too old, so that the responses to its requests can give the reason.
        service.me.refused.record(&peer.name, peer_hello.version.is_none());

        // Send the fingerprint of the cluster settings only now that the peer has authenticated as a
        // member.
        let hello = Hello::new(&service.me);
        send_hello(&mut stream, &hello).await?;
        if peer_hello.agrees_with(&service.me.terms) {
            Ok((stream, Client::Member(peer, service)))
        } else {
            Err(Error::OtherTerms)
        }
    }
}

/// The other end of a connection after its handshake.
enum Client<H> {
    Member(Member, Arc<ServiceEntry<H>>),
    /// An unauthenticated node that wants to redeem a token.
    Guest,
}

impl<H: Handler> ServiceEntry<H> {
    /// Serves one peer's requests sequentially until it disconnects or is removed.
    async fn serve_connection(&self, stream: &mut Stream, peer: &Member) -> Result<(), Error> {
        while let Some((kind, request)) = frame::read(stream, IDLE_TIMEOUT).await? {
            if kind != FrameType::Request {
                return Err(Error::Malformed("expected a request"));
            }
            if self.roster.member(&peer.name, peer.address.ip()).is_none() {
                return Ok(());
            }
            match self.handler.handle(peer, &request).await {
                Ok(response) => frame::write(stream, FrameType::Response, &response).await?,
                Err(reason) => frame::write(stream, FrameType::Refusal, reason.as_bytes()).await?,
            }
            self.counters.count(Event::Request);
        }
        Ok(())
    }
}

async fn handle_connection<H: Handler>(
    server: Arc<Server<H>>,
    slot: ConnectionSlot<H>,
    tcp: TcpStream,
    source: SocketAddr,
) {
    let _slot = slot;
    let handshake = timeout(HANDSHAKE_TIMEOUT, server.handshake(tcp, source)).await;
    let (mut stream, peer, service) = match handshake.unwrap_or(Err(Error::Late(HANDSHAKE_TIMEOUT))) {
        Ok((stream, Client::Member(peer, service))) => (stream, peer, service),
        Ok((mut stream, Client::Guest)) => {
            if join::serve(&mut stream, source, &server.default_service.handler).await.is_err() {
                server.default_service.counters.count(Event::FailedHandshake);
            }
            return;
        }
        Err(error) => {
            let event = match error {
                Error::OtherTerms => Event::SettingsMismatch,
                Error::Malformed(_) => Event::Malformed,
                _ => Event::FailedHandshake,
            };
            server.default_service.counters.count(event);
            tracing::debug!("cluster: {source}: {error}");
            return;
        }
    };

    if let Err(error @ Error::Malformed(_)) = service.serve_connection(&mut stream, &peer).await {
        service.counters.count(Event::Malformed);
        tracing::warn!("cluster: {} ({source}): {error}", peer.name);
    }
}
