//! A server's HTTP/2 connections that any thread may take over.

use lb_wire::http::h2::{Shared, Stream};
use lb_wire::net::{Marking, ServerAddress};
use parking_lot::{Mutex, MutexGuard};

/// A connection that any thread may take over while it is idle.
#[derive(Debug)]
pub(crate) struct Offer {
    pub(crate) connection: Shared,
    pub(crate) to: ServerAddress,
    pub(crate) reuse_key: Box<[u8]>,
    pub(crate) marking: Marking,
    pub(crate) is_encrypted: bool,
    /// `Server::address_changes` when the connection was opened.
    pub(crate) address_changes: u32,
}

/// HTTP/2 connections to one server that other threads may take over while they are idle.
#[derive(Debug, Default)]
pub(crate) struct Offers(Mutex<Vec<Offer>>);

impl Offers {
    /// Opens a stream on a connection to `to` whose reuse key is `key`. If `key` is `None`, any reuse key matches. The
    /// connection stays with its thread.
    pub(crate) fn open(&self, to: &ServerAddress, is_encrypted: bool, key: Option<&[u8]>) -> Option<Stream> {
        let is_suitable = |offer: &&Offer| {
            offer.to == *to
                && offer.is_encrypted == is_encrypted
                && key.is_none_or(|key| *offer.reuse_key == *key)
        };
        self.all().iter().filter(is_suitable).find_map(|offer| offer.connection.open())
    }

    pub(crate) fn all(&self) -> MutexGuard<'_, Vec<Offer>> {
        self.0.lock()
    }
}
