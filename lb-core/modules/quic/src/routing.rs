//! Delivers each datagram to the task that owns its connection.
//!
//! The kernel selects a socket by the client's address, which can change during a connection. Each connection ID
//! therefore starts with the number of the socket that issued it, and other sockets forward the datagram there.
//!
//! Datagrams are only forwarded within a *scope*: the sockets with the same address, interface and namespace. A socket
//! is *retired* once a reload has replaced it. It keeps its connections, but gets no new ones.

use bytes::BytesMut;
use haproxy_cfg_parser::model::BindOptions;
use haproxy_cfg_parser::setting;
use parking_lot::RwLock;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, RandomConnectionIdGenerator};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Size of a connection ID: the four bytes of [`id_prefix`] and six random bytes.
const ID_SIZE: usize = 10;

/// Maximum number of forwarded datagrams that wait for one socket's task.
const INBOX_CAPACITY: usize = 512;

/// The sockets of all threads and configurations, by their number, which must be unique in the process.
static SOCKETS: RwLock<BTreeMap<u16, Registration>> = RwLock::new(BTreeMap::new());

struct Registration {
    scope: String,
    is_retired: bool,
    sender: mpsc::Sender<Message>,
}

/// Returns the name of a socket's scope.
pub(crate) fn scope(local: SocketAddr, options: &BindOptions) -> String {
    let interface = options.interface.as_deref();
    let namespace = options.bytes(setting::NAMESPACE).map(|name| name.display());
    format!("{local} {} {}", interface.unwrap_or_default(), namespace.unwrap_or_default())
}

pub(crate) struct Datagram {
    pub(crate) source: SocketAddr,
    /// The local address, on a wildcard socket.
    pub(crate) destination: Option<IpAddr>,
    pub(crate) payload: BytesMut,
}

pub(crate) enum Message {
    Datagram(Datagram),
    /// Requests the socket's lines for `show quic`.
    List(oneshot::Sender<String>),
}

/// The queue of the messages for one socket's task. The socket is registered in [`SOCKETS`] until this is dropped.
pub(crate) struct Inbox {
    /// The socket's number, with which its connection IDs start.
    pub(crate) number: u16,
    scope: String,
    is_retired: bool,
    pub(crate) messages: mpsc::Receiver<Message>,
}

/// Returns the number in the destination connection ID of a datagram's first packet.
fn socket_number(datagram: &[u8]) -> Option<u16> {
    let id = match datagram {
        // A short header has the ID after its first byte. A long one has a version and the ID's size before it.
        [0..0x80, id @ ..] => id,
        [_, _, _, _, _, size, id @ ..] if usize::from(*size) == ID_SIZE => id,
        _ => return None,
    };
    id.first_chunk().copied().map(u16::from_be_bytes)
}

impl Inbox {
    /// # Errors
    /// Fails if all numbers are in use.
    pub(crate) fn new(scope: String) -> io::Result<Self> {
        Self::starting_at(fastrand::u16(..), scope)
    }

    /// Takes the first free number from `start` on.
    pub(crate) fn starting_at(start: u16, scope: String) -> io::Result<Self> {
        let (sender, messages) = mpsc::channel(INBOX_CAPACITY);
        let mut sockets = SOCKETS.write();
        let mut numbers = (0..=u16::MAX).map(|offset| start.wrapping_add(offset));
        let number =
            numbers.find(|number| !sockets.contains_key(number)).ok_or(io::ErrorKind::OutOfMemory)?;
        sockets.insert(number, Registration { scope: scope.clone(), is_retired: false, sender });
        Ok(Self { number, scope, is_retired: false, messages })
    }

    pub(crate) fn sender(&self) -> Option<mpsc::Sender<Message>> {
        SOCKETS.read().get(&self.number).map(|own| own.sender.clone())
    }

    /// Makes new connections go to the socket that a reload has opened in place of this one, if there is any.
    /// Returns whether this is the first call.
    pub(crate) fn retire(&mut self) -> bool {
        if self.is_retired {
            return false;
        }
        self.is_retired = true;
        if let Some(registration) = SOCKETS.write().get_mut(&self.number) {
            registration.is_retired = true;
        }
        true
    }

    /// Passes a datagram to the socket that owns its connection. Returns it if this socket must handle it instead.
    pub(crate) fn forward(&self, datagram: Datagram) -> Option<Datagram> {
        let number = socket_number(&datagram.payload);
        if number == Some(self.number) {
            return Some(datagram);
        }

        let sockets = SOCKETS.read();
        let mut owner =
            number.and_then(|number| sockets.get(&number)).filter(|owner| owner.scope == self.scope);
        if owner.is_none() && self.is_retired {
            owner = sockets.values().find(|other| !other.is_retired && other.scope == self.scope);
        }
        let Some(owner) = owner else { return Some(datagram) };

        // A full inbox loses the datagram, as a full socket buffer does.
        let _ = owner.sender.try_send(Message::Datagram(datagram));
        None
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        SOCKETS.write().remove(&self.number);
    }
}

pub(crate) fn all_sockets() -> Vec<mpsc::Sender<Message>> {
    SOCKETS.read().values().map(|socket| socket.sender.clone()).collect()
}

/// Returns a prefix for the connection IDs of the socket `number`: that number and two random bytes. The random bytes
/// distinguish the socket from those of other nodes, because nodes relay packets by prefix after a VIP handover.
pub(crate) fn id_prefix(number: u16) -> io::Result<[u8; 4]> {
    let mut prefix = (u32::from(number) << 16).to_be_bytes();
    getrandom::fill(&mut prefix[2..])?;
    Ok(prefix)
}

/// Issues connection IDs with this prefix.
pub(crate) struct IdGenerator(pub(crate) [u8; 4]);

impl ConnectionIdGenerator for IdGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = RandomConnectionIdGenerator::new(ID_SIZE).generate_cid();
        id[..4].copy_from_slice(&self.0);
        id
    }

    fn cid_len(&self) -> usize {
        ID_SIZE
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
