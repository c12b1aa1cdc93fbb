//! Server side of the transport. Several services can share one listener; a peer selects one by its
//! settings fingerprint.

use super::counters::Event;
use super::frame::{self, Kind};
use super::link::{Caller, Stream, buffered, greet, greeted};
use super::{Counters, Error, Greeting, HANDSHAKE, Roster};
use crate::state::Member;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_openssl::SslStream;

/// Maximum connections per source address and service: enough for the requests, heartbeats and
/// snapshots of a few members on one host.
const PER_SOURCE: usize = 32;
/// Time after which an idle connection is closed.
const IDLE: Duration = Duration::from_secs(60);

/// Handler for requests from authenticated peers.
pub trait Handler: Send + Sync + 'static {
    /// Handles one request from `peer` and returns the response.
    ///
    /// # Errors
    /// The error message is sent to the peer as a refusal.
    fn handle(&self, peer: &Member, request: &[u8]) -> impl Future<Output = Result<Vec<u8>, String>> + Send;
}

/// Registered service: a request handler and the peers allowed to use it.
struct Door<H> {
    me: Caller,
    roster: Roster,
    counters: Arc<Counters>,
    handler: H,
}

/// Shared registry of the services on one listener. Services can be added and removed while it
/// runs.
pub struct Doors<H>(Arc<RwLock<Vec<Arc<Door<H>>>>>);

impl<H> Clone for Doors<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H> Default for Doors<H> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

/// Guard that unregisters a service when dropped.
struct Open<H> {
    doors: Doors<H>,
    door: Arc<Door<H>>,
}

impl<H> Drop for Open<H> {
    fn drop(&mut self) {
        let mut doors = self.doors.0.write().unwrap_or_else(PoisonError::into_inner);
        doors.retain(|door| !Arc::ptr_eq(door, &self.door));
    }
}

impl<H: Handler> Doors<H> {
    fn open(&self, me: Caller, roster: Roster, counters: Arc<Counters>, handler: H) -> Open<H> {
        let door = Arc::new(Door { me, roster, counters, handler });
        self.0.write().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&door));
        Open { doors: self.clone(), door }
    }

    /// Registers `handler` for peers with the fingerprint of `me` on the [`serve_all`] listener,
    /// until the future is dropped.
    pub async fn answer(self, me: Caller, roster: Roster, counters: Arc<Counters>, handler: H) {
        let _open = self.open(me, roster, counters, handler);
        std::future::pending::<()>().await;
    }

    /// Returns the first service that satisfies `which`.
    fn find(&self, which: impl Fn(&Door<H>) -> bool) -> Option<Arc<Door<H>>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).iter().find(|door| which(door)).cloned()
    }

    fn count(&self) -> usize {
        self.0.read().unwrap_or_else(PoisonError::into_inner).len()
    }
}

/// State of one listener.
struct Server<H> {
    /// Default service, used when a peer's fingerprint matches no other.
    front: Arc<Door<H>>,
    doors: Doors<H>,
    sources: Mutex<HashMap<IpAddr, usize>>,
}

/// Accepts peers and serves their requests until the future is dropped.
pub async fn serve(
    listener: TcpListener,
    me: Caller,
    roster: Roster,
    counters: Arc<Counters>,
    handler: impl Handler,
) {
    serve_all(listener, Doors::default(), me, roster, counters, handler).await;
}

/// Accepts peers for `handler` and for the services registered in `doors`, until the future is
/// dropped.
pub async fn serve_all<H: Handler>(
    listener: TcpListener,
    doors: Doors<H>,
    me: Caller,
    roster: Roster,
    counters: Arc<Counters>,
    handler: H,
) {
    let open = doors.open(me, roster, counters, handler);
    let server = Arc::new(Server { front: Arc::clone(&open.door), doors, sources: Mutex::default() });
    let mut connections = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, source)) => {
                    if let Some(place) = server.admit(source.ip()) {
                        connections.spawn(connection(Arc::clone(&server), place, stream, source));
                    }
                }
                // Accept errors such as descriptor exhaustion are transient, so retry after a
                // pause.
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Slot in a source address's connection limit, released on drop.
struct Place<H: Handler> {
    server: Arc<Server<H>>,
    source: IpAddr,
}

impl<H: Handler> Drop for Place<H> {
    fn drop(&mut self) {
        let mut sources = self.server.sources.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = sources.get_mut(&self.source) {
            *open -= 1;
            if *open == 0 {
                sources.remove(&self.source);
            }
        }
    }
}

impl<H: Handler> Server<H> {
    /// Checks the source address and the connection limit before any byte is read.
    fn admit(self: &Arc<Self>, source: IpAddr) -> Option<Place<H>> {
        if self.doors.find(|door| door.roster.knows(source)).is_none() {
            self.front.counters.count(Event::Stranger);
            return None;
        }
        let most = PER_SOURCE * self.doors.count();
        let mut sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        let open = sources.entry(source).or_default();
        if *open >= most {
            self.front.counters.count(Event::Crowded);
            return None;
        }
        *open += 1;
        Some(Place { server: Arc::clone(self), source })
    }

    /// Performs the server handshake, selects the service and authenticates the peer.
    async fn handshake(
        &self,
        tcp: TcpStream,
        source: SocketAddr,
    ) -> Result<(Stream, Member, Arc<Door<H>>), Error> {
        tcp.set_nodelay(true)?;
        let mut stream = SslStream::new(self.front.me.identity.session()?, tcp)
            .map_err(|error| Error::Tls(error.to_string()))?;
        Pin::new(&mut stream).accept().await.map_err(|error| Error::Tls(error.to_string()))?;
        let mut stream = buffered(stream);
        let theirs = greeted(&mut stream).await?;
        let meant = self.doors.find(|door| door.me.terms == theirs.terms);
        let door = meant.unwrap_or_else(|| Arc::clone(&self.front));
        let known = door.roster.member(&theirs.name, source.ip());
        let peer = known.filter(|member| door.me.identity.proves(stream.get_ref().ssl(), &member.name));
        let Some(peer) = peer else {
            return Err(Error::WrongPeer { called: source.to_string(), answered: theirs.name });
        };
        // Reveal the settings fingerprint only to an authenticated member.
        let greeting = Greeting { name: door.me.me.name.clone(), terms: door.me.terms.clone() };
        greet(&mut stream, &greeting).await?;
        if theirs.terms == door.me.terms { Ok((stream, peer, door)) } else { Err(Error::OtherTerms) }
    }
}

impl<H: Handler> Door<H> {
    /// Serves one peer's requests sequentially until it disconnects or is removed.
    async fn converse(&self, stream: &mut Stream, peer: &Member) -> Result<(), Error> {
        while let Some((kind, request)) = frame::read(stream, IDLE).await? {
            if kind != Kind::Request {
                return Err(Error::Malformed("not a request"));
            }
            if self.roster.member(&peer.name, peer.address.ip()).is_none() {
                return Ok(());
            }
            match self.handler.handle(peer, &request).await {
                Ok(answer) => frame::write(stream, Kind::Answer, &answer).await?,
                Err(why) => frame::write(stream, Kind::Refusal, why.as_bytes()).await?,
            }
            self.counters.count(Event::Request);
        }
        Ok(())
    }
}

async fn connection<H: Handler>(server: Arc<Server<H>>, place: Place<H>, tcp: TcpStream, source: SocketAddr) {
    let _place = place;
    let handshake = timeout(HANDSHAKE, server.handshake(tcp, source)).await;
    let (mut stream, peer, door) = match handshake.unwrap_or(Err(Error::Late(HANDSHAKE))) {
        Ok(known) => known,
        Err(error) => {
            let event = match error {
                Error::OtherTerms => Event::Terms,
                Error::Malformed(_) => Event::Malformed,
                _ => Event::Handshake,
            };
            server.front.counters.count(event);
            tracing::debug!("cluster: {source}: {error}");
            return;
        }
    };
    if let Err(error @ Error::Malformed(_)) = door.converse(&mut stream, &peer).await {
        door.counters.count(Event::Malformed);
        tracing::warn!("cluster: {} ({source}): {error}", peer.name);
    }
}
