//! HTTP/3 to servers: `server NAME quic4@ADDRESS`.
//!
//! Each connection has a connected socket of its own, so the kernel does the routing and reports a closed port. A task
//! on the thread that opened the connection performs its I/O. Requests parse their own responses, under the
//! connection's lock.

mod connection;
mod driver;
mod lifetime;
mod pool;
pub(crate) mod report;
mod request;
pub(crate) mod settings;
mod stream;

use crate::crypto::{ClientTls, OutcomeSlot, Secret};
use crate::endpoint::SOCKET_BUFFER;
use connection::Connection;
use driver::Driver;
use haproxy_cfg_parser::model::ServerLine;
use lb_proxy::model::connect::{Dialer, Dialing, OpenError, ReuseTerms};
use lb_proxy::model::plan::Context;
use lb_proxy::model::server::Server;
use lb_tls::Failure;
use lb_wire::connect::classify;
use lb_wire::http::carrier::Carrier;
use lb_wire::sys::datagram::{prepare_for_quic, register};
use openssl::ssl::Ssl;
use pool::{Pool, PoolEntry};
use quinn_proto::{ClientConfig, Endpoint, EndpointConfig, TransportConfig};
use settings::Settings;
use socket2::Socket;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use std::{fmt, io};
use tokio::sync::oneshot;

struct QuicDialer {
    settings: Settings,
    /// The hash of the `global` section, which contains the `tune.quic.be.*` settings.
    global_hash: u64,
    transport: Arc<TransportConfig>,
    pool: Arc<Pool>,
}

/// Compiles the QUIC settings of a `server` line.
pub(crate) fn build(
    line: &ServerLine,
    head_limits: (usize, usize),
    context: &Context<'_>,
) -> Result<Arc<dyn Dialer>, String> {
    settings::check_line(line, context)?;
    let (settings, transport) = Settings::new(&context.config.global, line, head_limits)?;
    // The `global` section is listed under the empty name.
    let global_hash = context.config.digests.by_name.get("").map_or(0, |section| section.hash);
    Ok(Arc::new(QuicDialer { settings, global_hash, transport: Arc::new(transport), pool: Arc::default() }))
}

fn socket_error(error: io::Error) -> OpenError {
    OpenError::Connection(classify(error))
}

impl fmt::Debug for QuicDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.settings)
    }
}

impl QuicDialer {
    /// Spawns the task of a new connection. Without reuse criteria, as for a health check, it stays out of the pool.
    fn start(
        &self,
        server: &Arc<Server>,
        socket: Socket,
        (session, sni): (Ssl, Option<String>),
        terms: Option<ReuseTerms>,
    ) -> io::Result<Dialing> {
        let local = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidInput)?;
        let remote = socket.peer_addr()?.as_socket().ok_or(io::ErrorKind::InvalidInput)?;
        if server.transport.socket.as_ref().is_none_or(|options| options.receive_buffer.is_none()) {
            socket.set_recv_buffer_size(SOCKET_BUFFER)?;
        }

        let reset_key = Secret::new(None, "reset", "servers")?;
        let mut config = EndpointConfig::new(reset_key);
        config.supported_versions(vec![1]).grease_quic_bit(false);
        let mut endpoint = Endpoint::new(Arc::new(config), None, prepare_for_quic(&socket, local), None);

        let outcome = OutcomeSlot::default();
        let mut config = ClientConfig::new(Arc::new(ClientTls::new(session, outcome.clone())));
        config.transport_config(Arc::clone(&self.transport));
        let (handle, quic) =
            endpoint.connect(Instant::now(), config, remote, "").map_err(io::Error::other)?;

        let connection = Connection::new(register(socket)?, (local, remote), sni, quic, self.settings);
        let pool_entry = terms.map(|terms| PoolEntry::new(&self.pool, &connection, terms));
        let (sender, receiver) = oneshot::channel();
        let handshake = driver::Handshake { outcome, sender };
        tokio::spawn(Driver::new(connection, server, (endpoint, handle), handshake, pool_entry).run());
        Ok(Dialing(receiver))
    }
}

impl Dialer for QuicDialer {
    fn settings_hash(&self) -> u64 {
        self.global_hash
    }

    fn dial(
        &self,
        server: &Arc<Server>,
        socket: Socket,
        sni: Option<String>,
        terms: Option<ReuseTerms>,
    ) -> Result<Dialing, OpenError> {
        let connector = server.transport.tls.as_ref().ok_or(Failure::Broken);
        // A health check has no `terms`. It must see the certificate, which a resumed handshake lacks.
        let may_resume = terms.is_some();
        let session = connector.and_then(|connector| connector.quic_session(sni.as_deref(), may_resume));
        let session = session.map_err(|failure| OpenError::Tls(failure.into()))?;
        self.start(server, socket, (session, sni), terms).map_err(socket_error)
    }

    fn join(&self, terms: ReuseTerms) -> Option<Box<dyn Carrier>> {
        self.pool.join(terms)
    }

    fn watch_handshake(&self, terms: ReuseTerms) -> Option<oneshot::Receiver<()>> {
        self.pool.watch_handshake(terms)
    }

    fn lend(&self, to: SocketAddr, key: Option<&[u8]>) -> Option<Box<dyn Carrier>> {
        self.pool.lend(to, key)
    }
}
