//! The session agent, a privileged thread per VIP group. It acts only on connections whose local address is one of the
//! configured VIPs. It has normal priority and shares nothing with the VIP agent, so it cannot delay a lease.
//!
//! A *session* is a client's connection together with its server connection. On the holder, the agent reads the TCP state
//! that another node needs to continue one. After a takeover, it rebuilds both sockets from that state (a *recovery*).
//! The unprivileged worker sends a [`Request`] for each step, with the sockets attached.
//!
//! If the agent runs in the worker's parent process, it also keeps copies of the sockets. The connections then stay
//! open when the worker dies, so that another node can still continue them.

use super::conntrack::Conntrack;
use super::hold::PacketHold;
use super::kept::SocketKeeper;
use super::record::Leg;
use super::recoveries::Recoveries;
use super::recovery::{Recovery, Sockets};
use super::repair;
use super::segment::RawSender;
use super::unread::CounterOrigin;
use super::wire::{Reply, Request, Tagged, attach, detach};
use crate::kernel::netlink::Socket;
use crate::kernel::nftables::table_name;
use crate::kernel::relay::encoding::LOOPBACK;
use crate::kernel::{Connection, InterfaceAddress};
use lb_wire::channel::Channel;
use lb_wire::lease::failover::{CLIENT, SERVER};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::SockProtocol;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The reason why a connection cannot move to another node. In the message, "it" is the connection's peer.
const ERROR_NO_VIP_TOWARDS_PEER: &str = "the interface that leads to it has no VIP of its address family";
const MAX_REQUESTS_PER_POLL: usize = 256;

/// The VIPs on whose connections an agent may act, each with its interface if lb adds it to one. Clones share the map,
/// so that a reload can change it while the agent runs.
#[derive(Clone, Debug)]
pub struct AllowedVips(Arc<Mutex<BTreeMap<IpAddr, Option<String>>>>);

impl AllowedVips {
    pub fn new(vips: &[IpAddr], interface_vips: &[InterfaceAddress]) -> Self {
        let allowed = Self(Arc::new(Mutex::new(vips.iter().map(|ip| (*ip, None)).collect())));
        allowed.set_interface_vips(interface_vips);
        allowed
    }

    /// Replaces the VIPs that are on interfaces.
    pub fn set_interface_vips(&self, interface_vips: &[InterfaceAddress]) {
        let mut vips = self.0.lock();
        vips.retain(|_, interface| interface.is_none());
        vips.extend(interface_vips.iter().map(|vip| (vip.ip, Some(vip.interface.clone()))));
    }

    fn contains(&self, ip: IpAddr) -> bool {
        self.0.lock().contains_key(&ip.to_canonical())
    }

    fn is_vip_connection(&self, connection: &Connection) -> bool {
        self.contains(connection.address.ip()) && connection.client.is_ipv4() == connection.address.is_ipv4()
    }

    fn has_interface(&self, name: &str) -> bool {
        self.0.lock().values().flatten().any(|own| own == name)
    }
}

pub struct SessionAgent {
    channel: Channel<Tagged<Reply>, Tagged<Request>>,
    vips: AllowedVips,
    sender: RawSender,
    conntrack: Conntrack,
    /// Netlink socket for the route lookups of each new session.
    routes: Socket,
    recoveries: Recoveries,
    /// Copies of the sockets of the worker's sessions. `None` if the agent cannot outlive the worker.
    socket_keeper: Option<SocketKeeper>,
}

impl SessionAgent {
    /// Opens the sockets for the VIP group `group`. Also returns the worker's end of the channel.
    ///
    /// # Errors
    /// Fails without `CAP_NET_RAW`.
    pub fn open(group: &str, vips: AllowedVips) -> io::Result<(OwnedFd, Self)> {
        let (channel, worker_end) = Channel::pair()?;
        let agent = Self {
            channel,
            vips,
            sender: RawSender::open()?,
            conntrack: Conntrack::open()?,
            routes: Socket::open(SockProtocol::NetlinkRoute, 0)?,
            recoveries: Recoveries::new(PacketHold::open(table_name(group))?),
            socket_keeper: None,
        };
        Ok((worker_end.into_socket(), agent))
    }

    pub fn allowed_vips(&self) -> AllowedVips {
        self.vips.clone()
    }

    /// Starts the thread, which ends when the worker closes the channel.
    pub fn spawn(mut self, outlives_worker: bool) -> io::Result<JoinHandle<()>> {
        self.socket_keeper = outlives_worker.then(SocketKeeper::new);
        thread::Builder::new().name("lb-repair".into()).spawn(move || {
            while self.poll().is_ok() {}
            if let Some(socket_keeper) = self.socket_keeper.take() {
                socket_keeper.finish(&self.sender);
            }
            self.recoveries.hold.uninstall();
        })
    }

    fn poll(&mut self) -> io::Result<()> {
        self.wait();
        self.serve_requests()?;
        self.advance_recoveries()?;
        if let Some(socket_keeper) = &mut self.socket_keeper {
            socket_keeper.poll(&self.sender);
        }
        Ok(())
    }

    /// Waits for a request, an intercepted packet of a session under recovery, or the next deadline.
    fn wait(&self) {
        let deadlines = [self.recoveries.due(), self.socket_keeper.as_ref().and_then(SocketKeeper::due)];
        let due = deadlines.into_iter().flatten().min();
        let timeout = due.map_or(PollTimeout::NONE, |due| {
            let millis = due.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
            PollTimeout::try_from(millis).unwrap_or(PollTimeout::MAX)
        });
        let mut sources =
            [self.channel.as_fd(), self.recoveries.hold.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        // An interruption only shortens the wait.
        let _ = poll(&mut sources, timeout);
    }

    fn serve_requests(&mut self) -> io::Result<()> {
        for _ in 0..MAX_REQUESTS_PER_POLL {
            if !self.channel.wait(Some(Duration::ZERO)) {
                break;
            }
            let (Tagged(id, request), fds) = self.channel.receive_with()?;
            let fds = fds.ok_or_else(|| io::Error::from_raw_os_error(libc::EMFILE));
            match fds.and_then(|fds| self.execute(id, request, fds)) {
                Ok(Some((reply, attachment))) => {
                    self.channel.send_with(&Tagged(id, reply), attachment.as_slice())?
                }
                Ok(None) => {}
                Err(error) => self.channel.send(&Tagged(id, Reply::Failed(error.to_string())))?,
            }
        }
        Ok(())
    }

    /// Runs the recovery steps that are due, and sends the result of each finished recovery to the worker.
    fn advance_recoveries(&mut self) -> io::Result<()> {
        for (id, reply, sockets) in self.recoveries.poll(&self.sender) {
            let Some(Sockets { streams, origins }) = sockets else {
                self.channel.send(&Tagged(id, reply))?;
                continue;
            };
            let fds = streams.map(OwnedFd::from);
            self.channel.send_with(&Tagged(id, reply), &fds)?;
            if let Some(socket_keeper) = &mut self.socket_keeper {
                socket_keeper.insert(id, fds.map(TcpStream::from), origins);
            }
        }
        Ok(())
    }

    /// Executes a request. Returns its reply and the descriptor to attach, or `None` if no reply is due now.
    ///
    /// `id` matches the reply to the request, and is usually the session's ID. A request that can overlap with another
    /// one for the same session needs a distinct `id`, so it names its session in a field.
    fn execute(
        &mut self,
        id: u64,
        request: Request,
        mut fds: Vec<OwnedFd>,
    ) -> io::Result<Option<(Reply, Option<OwnedFd>)>> {
        let mut attachment = None;
        match request {
            Request::RegisterSession => {
                let sockets = self.vip_sockets(fds)?;
                let legs = match self.describe(&sockets) {
                    Err(error) if error.kind() == ErrorKind::NotConnected => None,
                    legs => legs?,
                };
                if let Some(socket_keeper) = &mut self.socket_keeper
                    && let Some(legs) = &legs
                {
                    // With these offsets, sequence numbers can be computed later without disturbing the worker.
                    let origins = [
                        CounterOrigin::new(&sockets[CLIENT], &legs[CLIENT])?,
                        CounterOrigin::new(&sockets[SERVER], &legs[SERVER])?,
                    ];
                    socket_keeper.insert(id, sockets, origins);
                }
                return Ok(Some((legs.map_or(Reply::NotMovable, Reply::Described), None)));
            }
            Request::CloseSocketCopies(session) => self.set_socket_copies(session, None),
            Request::KeepSocketCopies(session) => {
                self.set_socket_copies(session, Some(self.vip_sockets(fds)?))
            }
            Request::Freeze => self.vip_sockets(fds)?.iter().try_for_each(repair::freeze)?,
            Request::Dump => {
                let [client, server] = self.vip_sockets(fds)?;
                attachment = Some(attach(&[repair::dump(&client)?, repair::dump(&server)?])?);
            }
            Request::Recover { record, wait_limit, may_return } => {
                if !record.connections().iter().all(|connection| self.vips.is_vip_connection(connection)) {
                    return Err(ErrorKind::AddrNotAvailable.into());
                }
                let backlogs = fds.pop().map(detach).transpose()?.unwrap_or_default();
                self.recoveries.prepare(id, Recovery::new(record, backlogs, wait_limit, may_return))?;
                return Ok(None);
            }
            Request::AbandonRecovery(session) => attachment = Some(self.recoveries.abandon(session)?),
            Request::AwaitBacklogs => self.recoveries.await_backlogs(),
            Request::StartRecoveries => self.recoveries.start(&mut self.conntrack)?,
            Request::SendProbes(mut probes) => {
                probes.retain(|probe| self.vips.is_vip_connection(&probe.connection));
                let connections: Vec<_> = probes.iter().map(|probe| probe.connection).collect();
                self.conntrack.track(&connections);
                for probe in &probes {
                    // `true` adds a SYN-ACK, which passes firewalls even if the sequence numbers are outdated.
                    self.sender.probe(*probe, true);
                }
                self.conntrack.expire_unanswered(&connections);
            }
            Request::ForgetSession => {
                if let Some(socket_keeper) = &mut self.socket_keeper {
                    socket_keeper.remove(id);
                }
                self.recoveries.remove(id);
                return Ok(None);
            }
        }
        Ok(Some((Reply::Done, attachment)))
    }

    fn set_socket_copies(&mut self, id: u64, sockets: Option<[TcpStream; 2]>) {
        if let Some(socket_keeper) = &mut self.socket_keeper {
            socket_keeper.set_sockets(id, sockets);
        }
    }

    /// Converts `fds` to the client and server sockets of a session. Fails unless both are bound to an allowed VIP.
    fn vip_sockets(&self, fds: Vec<OwnedFd>) -> io::Result<[TcpStream; 2]> {
        let sockets =
            <[OwnedFd; 2]>::try_from(fds).map_err(|_| ErrorKind::InvalidInput)?.map(TcpStream::from);
        let is_own =
            |socket: &TcpStream| socket.local_addr().is_ok_and(|local| self.vips.contains(local.ip()));
        if !sockets.iter().all(is_own) {
            return Err(io::Error::other(ERROR_NO_VIP_TOWARDS_PEER));
        }
        Ok(sockets)
    }

    /// Reads the TCP state of both connections. Returns `None` for a client that no other node could reach.
    fn describe(&mut self, [client, server]: &[TcpStream; 2]) -> io::Result<Option<[Leg; 2]>> {
        // Subscribing only checks here that the kernel has the NFLOG module, which a recovery needs. The other nodes
        // probably have the same modules, so the operator learns of a missing one before a takeover fails.
        self.recoveries.hold.subscribe()?;
        let Some(client_connection) = self.movable_connection(client)? else { return Ok(None) };
        let server_connection =
            self.movable_connection(server)?.ok_or_else(|| io::Error::other(ERROR_NO_VIP_TOWARDS_PEER))?;
        Ok(Some([repair::describe(client, client_connection)?, repair::describe(server, server_connection)?]))
    }

    /// Returns the addresses of a connection that another node could continue: its peer is reached through a VIP's
    /// interface, or is an ordinary address of this host.
    fn movable_connection(&mut self, socket: &TcpStream) -> io::Result<Option<Connection>> {
        let connection = Connection::canonical(socket.peer_addr()?, socket.local_addr()?);
        // In a `Connection`, `client` is the remote end, even if that is a server, and `address` is the local end.
        let peer = connection.client.ip();
        let interface = super::query_interface(&mut self.routes, peer, Some(connection.address.ip()));
        let is_reachable = interface.is_some_and(|name| name == LOOPBACK || self.vips.has_interface(&name));
        Ok((is_reachable && !self.vips.contains(peer) && !peer.is_loopback()).then_some(connection))
    }
}
