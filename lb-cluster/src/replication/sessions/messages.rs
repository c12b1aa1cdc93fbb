//! Messages between the session threads of two nodes. The order of fields and variants is part of the wire format.
//!
//! The node that serves the VIPs replicates its *connection list*, a map from [`Key`] to [`Entry`], to the other nodes.
//! If it fails, its successor resets the listed connections, and resumes the sessions that have
//! `option session-failover`. After a planned handover, it sends those sessions itself, as batches of [`Transfer`]s.

use crate::messages::blob::Blob;
use lb_vip::kernel::Connection;
use lb_vip::kernel::sessions::record::{Backlog, Record};
use lb_wire::lease::failover::Context;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    Update(Update),
    BatchPart(BatchPart),
    /// Connections that were closed unnoticed by their clients, for the holder to reset.
    Abandoned(Vec<Connection>),
    /// The sender has just started, so it may have lost the connections that it was draining.
    Started,
    /// Requests a reply once the receiver has finished its recoveries.
    AwaitRecoveries,
}

impl Message {
    pub(super) fn encode(&self) -> Blob {
        Blob(postcard::to_allocvec(self).unwrap_or_default())
    }
}

/// Changes to the sender's connection list. The receiver refuses an update that leaves a gap in the `sequence`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) sequence: u64,
    /// Whether the receiver must clear its copy of the list first.
    pub(super) is_first: bool,
    /// The new entry for each key, or `None` to remove it.
    pub(super) changes: Vec<(Key, Option<Entry>)>,
}

/// Identifies an entry in the connection list. One TCP connection may be listed under several variants at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Key {
    /// The ID of an [`Entry::Session`].
    Session(u64),
    /// An [`Entry::Connection`] that the proxy has accepted, by its slot in the table of open connections.
    Accepted(u64),
    /// An [`Entry::Connection`] without a socket in the proxy, by the hash of its addresses. It is still in the accept
    /// queue, was closed with data left to send, or belongs to a replaced worker.
    KernelOnly(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    /// A connection that a successor can only reset.
    Connection(Connection),
    /// A session that a successor can resume.
    Session(Box<Session>),
}

impl Entry {
    /// Returns the client's connection.
    pub(super) fn connection(&self) -> Connection {
        match self {
            Self::Connection(connection) => *connection,
            Self::Session(session) => session.record.client_connection(),
        }
    }
}

/// A client's connection together with its server connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    /// The TCP state of both connections.
    pub(super) record: Record,
    /// The proxy's state, such as the names of the backend and server.
    pub(super) context: Context,
}

/// A session with the bytes that its previous node could not deliver.
#[derive(Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) session: Session,
    /// The undelivered bytes from the client, and those from the server.
    pub(super) backlogs: [Backlog; 2],
}

/// A chunk of a batch, which is a `Vec<Transfer>` encoded with postcard. Before a node stops any session for a
/// transfer, it sends a batch without sessions, to test whether the receiver accepts batches.
#[derive(Serialize, Deserialize)]
pub(super) struct BatchPart {
    pub(super) offset: usize,
    pub(super) is_last: bool,
    pub(super) bytes: Blob,
}
