//! `log backend@NAME`: balances log messages over the servers of a `mode log` backend.

use super::target::{Target, udp_socket, unix_socket};
use crate::base::log::ring::Ring;
use crate::model::balance::Choice;
use crate::model::plan::{Directory, current};
use crate::model::proxy::Backend;
use haproxy_cfg_parser::model::{self, ServerLine};
use haproxy_cfg_parser::setting;
use lb_wire::net::ServerAddress;
use std::io;
use std::net::UdpSocket;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};
use std::sync::atomic::{AtomicU64, Ordering};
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
    // One socket per address family, opened on first use because server addresses can change.
    ipv4: OnceLock<UdpSocket>,
    ipv6: OnceLock<UdpSocket>,
    unix: OnceLock<UnixDatagram>,
}

impl BackendTarget {
    pub(super) fn open(name: &str, directory: &Arc<Directory>) -> Target {
        Target::Backend(Box::new(Self {
            name: name.to_owned(),
            directory: Arc::<Directory>::clone(directory),
            ipv4: OnceLock::new(),
            ipv6: OnceLock::new(),
            unix: OnceLock::new(),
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
            None => self.send_datagram(&server.address(), line),
        })
    }

    fn send_datagram(&self, address: &ServerAddress, line: &[u8]) -> io::Result<()> {
        let sent = match address {
            ServerAddress::Inet(to) => {
                let slot = if to.is_ipv4() { &self.ipv4 } else { &self.ipv6 };
                get_or_open(slot, || udp_socket(*to))?.send_to(line, to)
            }
            ServerAddress::Unix(path) => get_or_open(&self.unix, unix_socket)?.send_to(line, path.as_path()),
            ServerAddress::Abstract(name) => {
                let address = UnixAddress::from_abstract_name(lb_wire::net::abstract_name(name))?;
                get_or_open(&self.unix, unix_socket)?.send_to_addr(line, &address)
            }
            ServerAddress::Unresolved(_) | ServerAddress::Reversed => Err(io::ErrorKind::WouldBlock.into()),
        };
        sent.map(drop)
    }
}

fn get_or_open<T>(slot: &OnceLock<T>, open: impl FnOnce() -> io::Result<T>) -> io::Result<&T> {
    if let Some(socket) = slot.get() {
        return Ok(socket);
    }
    let socket = open()?;
    Ok(slot.get_or_init(|| socket))
}
