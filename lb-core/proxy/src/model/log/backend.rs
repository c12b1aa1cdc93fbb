//! `log backend@NAME`: balances log messages over the servers of a `mode log` backend.

use super::target::Target;
use crate::base::log::ring::Ring;
use crate::model::balance::Choice;
use crate::model::plan::{Directory, current};
use crate::model::proxy::Backend;
use haproxy_cfg_parser::model::{self, ServerLine};
use haproxy_cfg_parser::setting;
use lb_wire::net::ServerAddress;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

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
            Some(kept) => Self { ring: Arc::clone(&kept.ring), offset: Arc::clone(&kept.offset) },
            None => Self { ring: Arc::new(ring), offset: Arc::default() },
        }
    }
}

/// Hides the type of the [`Directory`]. Proxies and loggers contain each other, and proving `Send` along that cycle
/// exceeds the compiler's default recursion limit, also in an embedder's crate.
trait FindBackend: std::fmt::Debug + Send + Sync {
    fn directory(&self) -> &Directory;
}

impl FindBackend for Directory {
    fn directory(&self) -> &Directory {
        self
    }
}

/// A log target that is a backend.
#[derive(Debug)]
pub(super) struct BackendTarget {
    name: String,
    directory: Arc<dyn FindBackend>,
    // One socket per address family, opened on first use because server addresses can change.
    ipv4: OnceLock<UdpSocket>,
    ipv6: OnceLock<UdpSocket>,
    unix: OnceLock<UnixDatagram>,
}

impl BackendTarget {
    pub(super) fn open(name: &str, directory: &Arc<Directory>) -> Target {
        let (ipv4, ipv6, unix) = Default::default();
        let (name, directory) = (name.to_owned(), Arc::<Directory>::clone(directory));
        Target::Backend(Box::new(Self { name, directory, ipv4, ipv6, unix }))
    }

    /// Sends `line` to one of the servers. `message` is the text without the syslog header, which
    /// `balance log-hash` hashes.
    pub(super) fn send(&self, line: &[u8], message: &[u8]) -> io::Result<()> {
        let sent = self
            .directory
            .directory()
            .read_backend(&self.name, |backend| self.balance(backend, line, message));
        // `WouldBlock` counts the message as dropped without an alert, which the backend's health checks give.
        sent.flatten().unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()))
    }

    /// Returns `None` if no server is available.
    fn balance(&self, backend: &Backend, line: &[u8], message: &[u8]) -> Option<io::Result<()>> {
        let hash = || {
            let mut exchange = current::plan()?.checks.exchange();
            exchange.request_body.extend_from_slice(message);
            backend.balance.hash(&exchange)
        };
        let Choice::Server(server) = backend.balance.choose(&backend.servers.load(), hash, None) else {
            return None;
        };
        server.counters.mine().lbtot.inc();
        backend.stats.counters.mine().lbtot.inc();
        Some(match &server.log_queue {
            Some(queue) => {
                queue.ring.push(line);
                // A full queue has evicted an unsent message, which counts as dropped.
                let unsent =
                    queue.ring.end().saturating_sub(queue.offset.load(std::sync::atomic::Ordering::Relaxed));
                if unsent > queue.ring.size as u64 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            }
            None => self.send_datagram(&server.address(), line),
        })
    }

    fn send_datagram(&self, address: &ServerAddress, line: &[u8]) -> io::Result<()> {
        let udp = |any: std::net::IpAddr| {
            let socket = UdpSocket::bind((any, 0))?;
            socket.set_nonblocking(true).map(|()| socket)
        };
        let unix = || {
            let socket = UnixDatagram::unbound()?;
            socket.set_nonblocking(true).map(|()| socket)
        };
        let sent = match address {
            ServerAddress::Inet(to) if to.is_ipv4() => {
                opened(&self.ipv4, || udp(Ipv4Addr::UNSPECIFIED.into()))?.send_to(line, to)
            }
            ServerAddress::Inet(to) => {
                opened(&self.ipv6, || udp(Ipv6Addr::UNSPECIFIED.into()))?.send_to(line, to)
            }
            ServerAddress::Unix(path) => opened(&self.unix, unix)?.send_to(line, &**path),
            ServerAddress::Abstract(name) => {
                let address = UnixAddress::from_abstract_name(lb_wire::net::abstract_name(name))?;
                opened(&self.unix, unix)?.send_to_addr(line, &address)
            }
            ServerAddress::Unresolved(_) | ServerAddress::Reversed => Err(io::ErrorKind::WouldBlock.into()),
        };
        sent.map(drop)
    }
}

fn opened<T>(slot: &OnceLock<T>, open: impl FnOnce() -> io::Result<T>) -> io::Result<&T> {
    match slot.get() {
        Some(socket) => Ok(socket),
        None => open().map(|socket| slot.get_or_init(|| socket)),
    }
}
