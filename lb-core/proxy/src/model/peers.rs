//! Stick table replication between processes over HAProxy's peers protocol (HAProxy manual 3.5).

use crate::base::table::Table;
use crate::model::connect::TransportOptions;
use lb_tls::Endpoint;
use lb_wire::net::ServerAddress;
use parking_lot::Mutex;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, watch};

/// Maximum number of accepted connections queued for a handshake; further ones are closed.
const MAX_PENDING_CONNECTIONS: usize = 64;

/// A `peers` section that includes this process.
#[derive(Debug)]
pub struct Section {
    /// Name of the `peers` section.
    pub name: String,
    /// Peer name of this process.
    pub local: String,
    /// All peers of the section, including this process.
    pub peers: Vec<Peer>,
    /// Stick tables replicated among the peers.
    pub tables: Vec<Arc<Table>>,
    /// TLS settings for incoming connections.
    pub endpoint: Option<Arc<Endpoint>>,
    /// Hash of the `peers` section's settings, used to detect whether a reload changed them.
    pub(crate) fingerprint: u64,
    /// Signalled when a table has changed.
    pub table_changed: watch::Receiver<()>,
    incoming_tx: mpsc::Sender<OwnedFd>,
    /// Accepted connections that await their handshake. The section's task takes the receiver when it starts.
    pub incoming: Mutex<Option<mpsc::Receiver<OwnedFd>>>,
}

/// A member of a `peers` section.
#[derive(Debug)]
pub struct Peer {
    /// Peer name, as sent in the handshake.
    pub name: String,
    /// Address to connect to.
    pub address: Option<ServerAddress>,
    /// The options with which connections are opened.
    pub transport: TransportOptions,
    /// TLS server name (SNI) to send.
    pub sni: Option<String>,
    /// The peer's `shard` setting. The peer receives only the stick table entries of that shard, or all
    /// entries if it is 0.
    pub shard: i32,
    state: Mutex<State>,
}

/// Status and counters of a peer, as shown by `show peers`.
#[derive(Clone, Copy, Debug)]
pub struct State {
    /// Status code of the last connection, such as `ESTA`.
    pub status: &'static str,
    /// Time of the last completed handshake.
    pub greeted: Option<Instant>,
    /// Number of open connections; briefly two if both sides have connected.
    pub open: u32,
    /// Total number of sessions established.
    pub connections: u32,
    /// Number of sessions ended by a malformed message.
    pub errors: u32,
    /// Number of times the peer connected while a session already existed.
    pub collisions: u32,
}

impl Peer {
    /// Creates a peer with no connection history.
    pub(crate) fn new(
        name: String,
        address: Option<ServerAddress>,
        transport: TransportOptions,
        sni: Option<String>,
        shard: i32,
    ) -> Self {
        let state =
            State { status: "NONE", greeted: None, open: 0, connections: 0, errors: 0, collisions: 0 };
        Self { name, address, transport, sni, shard, state: Mutex::new(state) }
    }

    /// Returns a snapshot of the peer's status and counters.
    pub fn state(&self) -> State {
        *self.state.lock()
    }

    /// Returns the peer's address as printed by `show peers`.
    pub fn shown_address(&self) -> String {
        self.address.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string)
    }

    pub fn update_state(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
    }
}

/// Constructor arguments for a `Section`.
pub(crate) struct SectionParts {
    pub(crate) name: String,
    pub(crate) local: String,
    pub(crate) peers: Vec<Peer>,
    pub(crate) tables: Vec<Arc<Table>>,
    pub(crate) endpoint: Option<Arc<Endpoint>>,
    pub(crate) fingerprint: u64,
    pub(crate) table_changed: watch::Receiver<()>,
}

impl Section {
    /// Creates a section without starting its task.
    pub(crate) fn new(parts: SectionParts) -> Self {
        let SectionParts { name, local, peers, tables, endpoint, fingerprint, table_changed } = parts;
        let (incoming_tx, incoming) = mpsc::channel(MAX_PENDING_CONNECTIONS);
        let incoming = Mutex::new(Some(incoming));
        Self { name, local, peers, tables, endpoint, fingerprint, table_changed, incoming_tx, incoming }
    }

    /// Returns whether this `peers` section and `other` have the same settings and stick tables. Always
    /// false with TLS, because the certificate files may have changed.
    pub(crate) fn has_same_settings(&self, other: &Self) -> bool {
        let encrypted = |section: &Self| {
            section.endpoint.is_some()
                || section.peers.iter().any(|peer| peer.transport.encryption().is_some())
        };
        let same_tables = self.tables.len() == other.tables.len()
            && self.tables.iter().zip(&other.tables).all(|(one, other)| Arc::ptr_eq(one, other));
        self.fingerprint == other.fingerprint && same_tables && !encrypted(self) && !encrypted(other)
    }

    /// Queues an accepted connection for its handshake, or closes it if the queue is full.
    pub fn enqueue_connection(&self, socket: OwnedFd) {
        // Dropping the error closes the socket, and the peer connects again later.
        let _ = self.incoming_tx.try_send(socket);
    }
}
