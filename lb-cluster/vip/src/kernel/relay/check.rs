//! Verifies, after a VIP handover, that the packets which the new holder relays still reach this node's connections.
//!
//! An anti-spoofing filter, a stateful firewall or a router between the nodes can drop relayed packets without any
//! error. Only the whole path can be tested, so the node sends TCP keepalive probes, which every firewall passes and
//! every client acknowledges. It resets the connections that stay silent, so that their clients reconnect.
//!
//! The sockets belong to the traffic threads. They are found among the process's descriptors, and each access uses a
//! duplicate whose addresses are checked first.

use super::Connection;
use crate::sys;
use nix::errno::Errno;
use nix::sys::socket::{SockaddrStorage, getsockname};
use socket2::{Socket, TcpKeepalive};
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

/// Time after which silent connections are reset if at least a third of the clients are silent.
const PATH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a silent connection is reset in any case. A client may be offline for a while, as when it changes
/// access points. The number of probes in this time must stay below the retry count in [`PROBING`].
const CLIENT_TIMEOUT: Duration = Duration::from_secs(45);
/// Number of unanswered probes or retransmissions at which a connection counts as silent. Elapsed time alone would not
/// do, because the kernel only rarely probes a client whose receive window is closed.
const MIN_UNANSWERED: u8 = 4;
/// Interval at which a check can be cancelled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Number of `CANCEL_CHECK_INTERVAL`s between two probes. Linux answers at most one probe in 500 ms.
const INTERVALS_PER_PROBE: u32 = 11;
/// Number of consecutive closed descriptors that ends the search for sockets.
const MAX_DESCRIPTOR_GAP: RawFd = 1 << 16;
/// Keepalive settings during a check: the shortest times and the highest retry count that the kernel accepts.
const PROBING: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(1))
    .with_interval(Duration::from_secs(1))
    .with_retries(127);

/// Result of a [`RelayCheck`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayVerdict {
    /// Number of connections that were reset.
    pub reset: usize,
    /// Number of client addresses with a silent connection, and none that answered.
    pub silent: usize,
    /// Number of client addresses with a connection that answered.
    pub answered: usize,
}

/// One verification of all connections to a group of VIPs. Dropping it restores their keepalive settings.
#[derive(Debug)]
pub struct RelayCheck {
    began: Instant,
    pending: Vec<ProbedConnection>,
    answered: HashSet<IpAddr>,
}

impl RelayCheck {
    /// Probes this process's connections to `vips`, and blocks until each has answered or has been reset. Returns
    /// `None` once `is_cancelled` returns true.
    pub fn run(vips: &BTreeSet<IpAddr>, is_cancelled: impl Fn() -> bool) -> Option<RelayVerdict> {
        let mut check = Self::start(vips);
        loop {
            for _ in 0..INTERVALS_PER_PROBE {
                std::thread::sleep(CANCEL_CHECK_INTERVAL);
                if is_cancelled() {
                    return None;
                }
            }
            if let Some(verdict) = check.step() {
                return Some(verdict);
            }
        }
    }

    fn start(vips: &BTreeSet<IpAddr>) -> Self {
        let began = Instant::now();
        Self {
            began,
            pending: sockets().filter_map(|fd| ProbedConnection::start(fd, vips)).collect(),
            answered: HashSet::new(),
        }
    }

    /// Probes the connections that have not answered yet. Returns the result once each has answered or has been reset.
    fn step(&mut self) -> Option<RelayVerdict> {
        let began = self.began;
        self.pending.retain_mut(|probed| match probed.poll(began) {
            Some(ProbeStatus::Pending) => true,
            Some(ProbeStatus::Answered) => {
                self.answered.insert(probed.connection.client.ip());
                false
            }
            None => false,
        });

        let silent: HashSet<_> = self
            .pending
            .iter()
            .filter(|probed| probed.is_silent)
            .map(|probed| probed.connection.client.ip())
            .filter(|client| !self.answered.contains(client))
            .collect();
        let mut verdict = RelayVerdict { reset: 0, silent: silent.len(), answered: self.answered.len() };
        let is_blocked =
            verdict.suggests_network_fault() && !is_single_client_offline(&silent, &self.answered);
        let timeout = if is_blocked { PATH_TIMEOUT } else { CLIENT_TIMEOUT };
        if !self.pending.is_empty() && began.elapsed() < timeout {
            return None;
        }

        for probed in self.pending.drain(..) {
            // A connection with a closed receive window gets too few probes to count as silent. It is reset only if the
            // path is blocked and no other connection of its client has answered.
            let has_client_answered = self.answered.contains(&probed.connection.client.ip());
            let is_lost = probed.is_silent || is_blocked && !has_client_answered;
            if !is_lost {
                continue;
            }
            let Some(socket) = probed.open() else { continue };
            if sys::reset(&socket).is_ok() {
                verdict.reset += 1;
            }
        }
        Some(verdict)
    }
}

/// Returns whether only one client is silent, while the relay works for another of its address family.
fn is_single_client_offline(silent: &HashSet<IpAddr>, answered: &HashSet<IpAddr>) -> bool {
    let has_working_family =
        |client: &IpAddr| answered.iter().any(|other| other.is_ipv4() == client.is_ipv4());
    silent.len() == 1 && silent.iter().all(has_working_family)
}

impl RelayVerdict {
    /// Returns whether at least a third of the clients are silent, which makes the network the likely cause. The
    /// threshold is low, because clients on the old and the new holder answer even if the network drops relayed
    /// packets.
    pub fn suggests_network_fault(&self) -> bool {
        2 * self.silent >= self.answered.max(1)
    }
}

/// Whether a client has sent a segment since the check began.
enum ProbeStatus {
    Answered,
    Pending,
}

/// A connection whose keepalive settings are changed until this value is dropped.
#[derive(Debug)]
struct ProbedConnection {
    fd: RawFd,
    connection: Connection,
    /// Whether at least [`MIN_UNANSWERED`] probes or retransmissions are unanswered.
    is_silent: bool,
    // The settings to restore.
    had_keepalive: bool,
    keepalive: TcpKeepalive,
    user_timeout: Option<Duration>,
}

impl ProbedConnection {
    /// Returns `None` unless `fd` is a TCP connection from another address to one of the `vips`.
    fn start(fd: RawFd, vips: &BTreeSet<IpAddr>) -> Option<Self> {
        let socket = Socket::from(sys::duplicate(fd).ok()?);
        let connection = endpoints(&socket).filter(|endpoints| {
            vips.contains(&endpoints.address.ip()) && !vips.contains(&endpoints.client.ip())
        })?;
        let keepalive = TcpKeepalive::new()
            .with_time(socket.tcp_keepalive_time().ok()?)
            .with_interval(socket.tcp_keepalive_interval().ok()?)
            .with_retries(socket.tcp_keepalive_retries().ok()?);
        let had_keepalive = socket.keepalive().ok()?;
        let user_timeout = socket.tcp_user_timeout().ok()?;
        let probed = Self { fd, connection, is_silent: false, had_keepalive, keepalive, user_timeout };

        // With a user timeout, one lost probe would end a connection that has been idle for that long.
        socket.set_tcp_user_timeout(None).ok()?;
        socket.set_tcp_keepalive(&PROBING).ok()?;
        Some(probed)
    }

    /// Duplicates the descriptor. Returns `None` if it has been closed, or reused for something else.
    fn open(&self) -> Option<Socket> {
        getsockname::<SockaddrStorage>(self.fd).ok()?;
        let socket = Socket::from(sys::duplicate(self.fd).ok()?);
        (endpoints(&socket)? == self.connection).then_some(socket)
    }

    /// Returns whether a segment has arrived since `began`, and sends a probe if not. Returns `None` if the connection
    /// has been closed.
    fn poll(&mut self, began: Instant) -> Option<ProbeStatus> {
        let socket = self.open()?;
        let elapsed = began.elapsed();
        let info = lb_wire::sys::tcp_info(&socket).ok()?;
        let idle_millis = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
        if Duration::from_millis(idle_millis.into()) < elapsed {
            return Some(ProbeStatus::Answered);
        }
        self.is_silent = info.tcpi_probes.max(info.tcpi_retransmits) >= MIN_UNANSWERED;
        // Setting the idle time again makes the kernel find the keepalive overdue, and send a probe at once.
        socket.set_tcp_keepalive(&PROBING).ok()?;
        Some(ProbeStatus::Pending)
    }
}

impl Drop for ProbedConnection {
    fn drop(&mut self) {
        if let Some(socket) = self.open() {
            // The socket has had these values before, so it accepts them.
            let _ = socket.set_tcp_keepalive(&self.keepalive);
            let _ = socket.set_keepalive(self.had_keepalive);
            let _ = socket.set_tcp_user_timeout(self.user_timeout);
        }
    }
}

/// Iterates over the descriptors of this process that are sockets.
fn sockets() -> impl Iterator<Item = RawFd> {
    let mut last_open = 0;
    let mut descriptors = 0..RawFd::MAX;
    std::iter::from_fn(move || {
        loop {
            let fd = descriptors.next()?;
            let name = getsockname::<SockaddrStorage>(fd);
            if name != Err(Errno::EBADF) {
                last_open = fd;
            }
            if name.is_ok() {
                return Some(fd);
            }
            if fd - last_open > MAX_DESCRIPTOR_GAP {
                return None;
            }
        }
    })
}

/// Resets this process's TCP connections on `vips`, and returns their number once the resets have been sent.
pub fn reset_connections(vips: &BTreeSet<IpAddr>) -> usize {
    let mut count = 0;
    for socket in sockets().filter_map(|fd| sys::duplicate(fd).ok().map(Socket::from)) {
        let is_on_vip = endpoints(&socket).is_some_and(|endpoints| vips.contains(&endpoints.address.ip()));
        // Only a TCP socket has this option.
        if is_on_vip && socket.tcp_nodelay().is_ok() && sys::reset(&socket).is_ok() {
            count += 1;
        }
    }
    count
}

fn endpoints(socket: &Socket) -> Option<Connection> {
    Some(Connection::canonical(socket.peer_addr().ok()?.as_socket()?, socket.local_addr().ok()?.as_socket()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use socket2::SockRef;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn idle_client_answers_and_keeps_its_settings() {
        let listener = TcpListener::bind("127.77.0.9:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _client = TcpStream::connect(address).unwrap();
        let (served, _) = listener.accept().unwrap();
        let socket = SockRef::from(&served);
        socket.set_tcp_user_timeout(Some(Duration::from_secs(7))).unwrap();
        let settings = || {
            let time = socket.tcp_keepalive_time().unwrap();
            (socket.keepalive().unwrap(), time, socket.tcp_user_timeout().unwrap())
        };
        let before = settings();
        let verdict = RelayCheck::run(&[address.ip()].into(), || {
            assert_ne!(settings(), before);
            false
        });
        assert_eq!(verdict, Some(RelayVerdict { reset: 0, silent: 0, answered: 1 }));
        assert_eq!(settings(), before);
    }

    #[test]
    fn one_silent_client_beside_an_answering_one_is_only_absent() {
        let clients = |list: &str| -> HashSet<IpAddr> {
            list.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
        };
        let answered = clients("10.0.0.1");
        assert!(is_single_client_offline(&clients("10.0.0.2"), &answered));
        assert!(!is_single_client_offline(&clients("10.0.0.2 10.0.0.3"), &answered));
        assert!(!is_single_client_offline(&clients("fd00::2"), &answered));
        assert!(!is_single_client_offline(&clients("10.0.0.2"), &clients("")));
    }
}
