//! `log backend@NAME`: balances log messages over the servers of a `mode log` backend.

use super::backlog::Backlog;
use super::target::{Target, udp_socket, unix_socket};
use crate::base::log::ring::Ring;
use crate::model::balance::Choice;
use crate::model::plan::{Directory, current};
use crate::model::proxy::Backend;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{self, Address, Host, ServerLine};
use haproxy_cfg_parser::setting;
use lb_wire::net::{ServerAddress, abstract_name};
use parking_lot::RwLock;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr as UnixAddress;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Default of `log-bufsize`.
const DEFAULT_QUEUE_SIZE: u64 = 1 << 20;

/// Messages that wait to be sent to a stream server of a log backend.
#[derive(Debug)]
pub struct ServerQueue {
    /// Buffer of the messages.
    pub ring: Arc<Ring>,
    /// Ring offset of the first byte not yet sent.
    pub offset: Arc<AtomicU64>,
}

impl ServerQueue {
    /// Creates the queue for `line`. Keeps the `previous` one, with its unsent messages, if the size is the same.
    pub(crate) fn new(line: &ServerLine, previous: Option<&Self>) -> Self {
        let size = line.get(setting::LOG_BUFSIZE);
        let section = model::Ring { size: size.or(Some(DEFAULT_QUEUE_SIZE)), ..model::Ring::default() };
        let ring = Ring::new(&section);
        match previous.filter(|previous| previous.ring.has_same_settings(&ring)) {
            Some(previous) => Self { ring: Arc::clone(&previous.ring), offset: Arc::clone(&previous.offset) },
            None => Self { ring: Arc::new(ring), offset: Arc::default() },
        }
    }

    /// Queues `line`, evicting the oldest messages if necessary. Returns `WouldBlock` if an evicted message had not
    /// been sent, so that the caller counts a dropped message.
    fn push(&self, line: &[u8]) -> io::Result<()> {
        self.ring.push(line);
        let unsent = self.ring.end().saturating_sub(self.offset.load(Ordering::Relaxed));
        if unsent > self.ring.size as u64 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(())
    }
}

/// Hides the type of the [`Directory`]. Proxies and loggers contain each other, and proving `Send` along that cycle
/// exceeds the compiler's default recursion limit, also in an embedder's crate.
trait ErasedDirectory: std::fmt::Debug + Send + Sync {
    fn directory(&self) -> &Directory;
}

impl ErasedDirectory for Directory {
    fn directory(&self) -> &Directory {
        self
    }
}

/// A log target that is a backend.
#[derive(Debug)]
pub(super) struct BackendTarget {
    name: String,
    directory: Arc<dyn ErasedDirectory>,
    /// One socket per datagram server, opened on first use because server addresses can change.
    sockets: RwLock<Vec<ServerSocket>>,
}

impl BackendTarget {
    pub(super) fn open(name: &str, directory: &Arc<Directory>) -> Target {
        Target::Backend(Box::new(Self {
            name: name.to_owned(),
            directory: Arc::<Directory>::clone(directory),
            sockets: RwLock::default(),
        }))
    }

    /// Sends `line` to one of the servers. `message` is the text without the syslog header, which
    /// `balance log-hash` hashes.
    pub(super) fn send(&self, line: &[u8], message: &[u8]) -> io::Result<()> {
        let sent = self
            .directory
            .directory()
            .read_backend(&self.name, |backend| self.balance(backend, line, message));
        // `WouldBlock` counts the message as dropped without an alert. The backend's health checks report the outage.
        sent.flatten().unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()))
    }

    /// Selects a server and sends `line` to it. Returns `None` if no server is available.
    fn balance(&self, backend: &Backend, line: &[u8], message: &[u8]) -> Option<io::Result<()>> {
        // The balancer hashes requests, so pass the message as the body of a dummy request, where `log-hash` reads it.
        let hash = || {
            let mut exchange = current::plan()?.checks.exchange();
            exchange.request_body.extend_from_slice(message);
            backend.balance.hash(&exchange)
        };
        let select = || match backend.balance.choose(&backend.servers.load(), hash, None) {
            Choice::Server(server) => Some(server),
            Choice::Full | Choice::Nobody => None,
        };
        let mut server = select()?;
        if server.is_unchecked() {
            backend.servers.withhold_unchecked();
            if server.is_withheld() {
                server = select()?;
            }
        }
        server.counters.mine().lbtot.inc();
        backend.stats.counters.mine().lbtot.inc();

        Some(match &server.log_queue {
            Some(queue) => queue.push(line),
            None => self.send_datagram(backend, &server.address(), line),
        })
    }

    /// Sends `line` to the datagram server of `backend` at `address`, or queues it.
    fn send_datagram(&self, backend: &Backend, address: &ServerAddress, line: &[u8]) -> io::Result<()> {
        if let Some(socket) = self.sockets.read().iter().find(|socket| socket.address == *address) {
            return socket.send(line);
        }

        let socket = ServerSocket::open(address)?;
        let sent = socket.send(line);
        let servers = backend.servers.load();
        let mut sockets = self.sockets.write();
        // Another thread may have opened the same address meanwhile.
        sockets.retain(|known| {
            known.address != *address && servers.iter().any(|server| known.address == server.address())
        });
        sockets.push(socket);
        sent
    }
}

/// The socket for a datagram server, with the messages that it has not taken yet.
#[derive(Debug)]
struct ServerSocket {
    address: ServerAddress,
    target: Arc<Target>,
    backlog: Arc<Backlog>,
}

impl ServerSocket {
    fn open(address: &ServerAddress) -> io::Result<Self> {
        let (target, log_address) = match address {
            ServerAddress::Inet(to) => (
                Target::Udp(udp_socket(*to)?, *to),
                Address::Inet { host: Host::Ip(to.ip()), ports: (to.port(), to.port()), offset: None },
            ),
            ServerAddress::Unix(path) => (
                Target::Unix(unix_socket()?, UnixAddress::from_pathname(path.as_path())?),
                Address::Unix(ByteString::clone(path)),
            ),
            ServerAddress::Abstract(name) => (
                Target::Unix(unix_socket()?, UnixAddress::from_abstract_name(abstract_name(name))?),
                Address::Abstract(ByteString::clone(name), false),
            ),
            ServerAddress::Unresolved(_) | ServerAddress::Reversed => {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        };
        Ok(Self { address: address.clone(), target: Arc::new(target), backlog: Backlog::of(&log_address) })
    }

    fn send(&self, line: &[u8]) -> io::Result<()> {
        self.backlog.send_datagram(&self.target, line).map_err(|dropped| dropped.error)
    }
}
