//! Receives and sends UDP datagrams in batches, together with their local addresses, and polls sets of sockets.

use super::control::Control;
use nix::sys::epoll::{self, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use socket2::{SockAddr, Socket};
use std::io;
use std::mem::zeroed;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub use libc::{EIO, EMSGSIZE};

/// Maximum number of datagrams per system call.
pub const BATCH_SIZE: usize = 32;

/// The sender, control messages and length that the kernel reports for one datagram.
#[derive(Clone, Copy)]
struct Metadata {
    /// Large enough for a `sockaddr_in` too.
    peer: libc::sockaddr_in6,
    control: Control,
    length: usize,
}

/// Buffers for up to [`BATCH_SIZE`] received datagrams.
pub struct Batch {
    storage: Vec<u8>,
    slot_size: usize,
    metadata: [Metadata; BATCH_SIZE],
    len: usize,
}

/// A datagram of a [`Batch`] to send.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing {
    /// Position in the batch.
    pub index: usize,
    /// The receiver; `None` on a connected socket.
    pub destination: Option<SocketAddr>,
    /// The local address to send from; `None` lets the kernel choose.
    pub source: Option<IpAddr>,
}

impl Outgoing {
    /// Describes the datagram at `index`, for a connected socket.
    pub fn connected(index: usize) -> Self {
        Self { index, destination: None, source: None }
    }
}

/// A datagram to send, or several for one receiver.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The payload.
    pub payload: &'a [u8],
    /// The receiver; `None` on a connected socket.
    pub destination: Option<SocketAddr>,
    /// The local address to send from; `None` lets the kernel choose.
    pub source: Option<IpAddr>,
    /// The size of the datagrams into which the kernel splits the payload (GSO).
    pub segment_size: Option<u16>,
}

impl Default for Batch {
    fn default() -> Self {
        // SAFETY: `Metadata` consists of integers.
        Self { storage: Vec::new(), slot_size: 1, metadata: unsafe { zeroed() }, len: 0 }
    }
}

impl Batch {
    /// Empties the batch, and makes room for datagrams of up to `max_payload` bytes.
    pub fn reset(&mut self, max_payload: usize) {
        self.len = 0;
        self.slot_size = max_payload.max(1);
        if self.storage.len() < self.slot_size * BATCH_SIZE {
            self.storage = vec![0; self.slot_size * BATCH_SIZE];
        }
    }

    /// Returns the number of datagrams.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Appends up to `limit` datagrams from `socket`, and returns their positions.
    ///
    /// # Errors
    /// Fails if none is queued, or with the socket's pending error.
    pub fn receive(&mut self, socket: &Socket, limit: usize) -> io::Result<Range<usize>> {
        // SAFETY: a header consists of integers and pointers, for which zero is valid.
        let mut headers: [libc::mmsghdr; BATCH_SIZE] = unsafe { zeroed() };
        // SAFETY: a vector consists of a pointer and an integer, for which zero is valid.
        let mut vectors: [libc::iovec; BATCH_SIZE] = unsafe { zeroed() };

        // Point one header at each free slot.
        let slots =
            self.storage.chunks_exact_mut(self.slot_size).zip(&mut self.metadata).skip(self.len).take(limit);
        let mut count = 0;
        for ((slot, entry), (header, vector)) in slots.zip(headers.iter_mut().zip(&mut vectors)) {
            *vector = libc::iovec { iov_base: slot.as_mut_ptr().cast(), iov_len: slot.len() };
            let header = &mut header.msg_hdr;
            header.msg_iov = vector;
            header.msg_iovlen = 1;
            header.msg_name = (&raw mut entry.peer).cast();
            header.msg_namelen = size_of::<libc::sockaddr_in6>() as _;
            header.msg_control = (&raw mut entry.control.bytes).cast();
            header.msg_controllen = entry.control.bytes.len() as _;
            count += 1;
        }

        // `MSG_TRUNC` makes the kernel report the whole length of a datagram that does not fit.
        let flags = libc::MSG_DONTWAIT | libc::MSG_TRUNC;
        // SAFETY: the first `count` headers point to live, distinct buffers of the stated sizes.
        let received = unsafe {
            libc::recvmmsg(socket.as_raw_fd(), headers.as_mut_ptr(), count, flags as _, std::ptr::null_mut())
        };
        let received = usize::try_from(received).map_err(|_| io::Error::last_os_error())?;

        let added = self.len..self.len + received;
        for (entry, header) in self.metadata.iter_mut().skip(added.start).zip(&headers).take(added.len()) {
            entry.length = header.msg_len as usize;
            entry.control.length = header.msg_hdr.msg_controllen as _;
        }
        self.len = added.end;
        Ok(added)
    }

    /// Returns a datagram's payload, or `None` if it was too large.
    pub fn payload(&self, index: usize) -> Option<&[u8]> {
        let slot = self.storage.chunks_exact(self.slot_size).nth(index)?;
        slot.get(..self.metadata.get(index)?.length)
    }

    /// Returns a datagram's sender.
    pub fn source(&self, index: usize) -> Option<SocketAddr> {
        let peer = &self.metadata.get(index)?.peer;
        let port = u16::from_be(peer.sin6_port);
        Some(match i32::from(peer.sin6_family) {
            // A `sockaddr_in` has its address where a `sockaddr_in6` has the flow label.
            libc::AF_INET => SocketAddr::new(Ipv4Addr::from(peer.sin6_flowinfo.to_ne_bytes()).into(), port),
            _ => {
                SocketAddrV6::new(Ipv6Addr::from(peer.sin6_addr.s6_addr), port, 0, peer.sin6_scope_id).into()
            }
        })
    }

    /// Returns the local address at which a datagram arrived, after [`report_destinations`].
    pub fn destination(&self, index: usize) -> Option<IpAddr> {
        self.metadata.get(index)?.control.destination()
    }

    /// Returns the datagrams at `index`, of which there can be several after [`prepare_for_quic`].
    pub fn segments(&self, index: usize) -> impl Iterator<Item = &[u8]> {
        let size = self.metadata.get(index).and_then(|entry| entry.control.segment_size());
        self.payload(index).unwrap_or_default().chunks(size.filter(|size| *size > 0).unwrap_or(usize::MAX))
    }

    /// Sends up to [`BATCH_SIZE`] datagrams without blocking, and returns how many the kernel accepted.
    pub fn send(&self, socket: &Socket, datagrams: impl Iterator<Item = Outgoing>) -> usize {
        let messages = datagrams.take(BATCH_SIZE).filter_map(|Outgoing { index, destination, source }| {
            Some(Message { payload: self.payload(index)?, destination, source, segment_size: None })
        });
        let mut failed = 0;
        let consumed = send_messages(socket, messages, |_, _| failed += 1);
        consumed - failed
    }
}

/// A [`Message`] in the kernel's types.
struct RawMessage {
    vector: libc::iovec,
    peer: Option<SockAddr>,
    control: Control,
}

impl RawMessage {
    #[inline]
    fn new(message: Message<'_>) -> Self {
        let Message { payload, destination, source, segment_size } = message;
        Self {
            vector: libc::iovec { iov_base: payload.as_ptr().cast_mut().cast(), iov_len: payload.len() },
            peer: destination.map(SockAddr::from),
            control: Control::for_sending(source, segment_size),
        }
    }

    /// Returns a header that points into `self`.
    #[inline]
    fn header(&mut self) -> libc::mmsghdr {
        // SAFETY: the header consists of integers and pointers, for which zero is valid.
        let mut header: libc::msghdr = unsafe { zeroed() };
        header.msg_iov = &raw mut self.vector;
        header.msg_iovlen = 1;
        if let Some(peer) = &self.peer {
            header.msg_name = peer.as_ptr().cast_mut().cast();
            header.msg_namelen = peer.len();
        }
        header.msg_controllen = self.control.length as _;
        header.msg_control = self.control.bytes.as_mut_ptr().cast();
        libc::mmsghdr { msg_hdr: header, msg_len: 0 }
    }
}

/// Sends `messages` until the socket's buffer is full, and returns how many were consumed. Calls `on_error` with the
/// position of each that the kernel rejects.
pub fn send_messages<'a>(
    socket: &Socket,
    messages: impl Iterator<Item = Message<'a>>,
    mut on_error: impl FnMut(usize, io::Error),
) -> usize {
    let mut messages: Vec<RawMessage> = messages.map(RawMessage::new).collect();
    let mut headers: Vec<libc::mmsghdr> = messages.iter_mut().map(RawMessage::header).collect();

    let mut next = 0;
    let mut has_retried = false;
    while next < headers.len() {
        let rest = &mut headers[next..];
        // SAFETY: the headers point into `messages` and the payloads, which outlive the call and are only read.
        let result = unsafe {
            libc::sendmmsg(socket.as_raw_fd(), rest.as_mut_ptr(), rest.len() as _, libc::MSG_DONTWAIT as _)
        };
        match usize::try_from(result).map_err(|_| io::Error::last_os_error()) {
            Ok(0) => break,
            Ok(count) => {
                next += count;
                has_retried = false;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            // This error belongs to an earlier datagram, so retry the current one once.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && !has_retried => {
                has_retried = true
            }
            Err(error) => {
                on_error(next, error);
                next += 1;
                has_retried = false;
            }
        }
    }
    next
}

/// Returns how much of the send buffer is occupied by datagrams that have not left this host.
pub fn queued_size(socket: &Socket) -> usize {
    let mut size: libc::c_int = 0;
    // SAFETY: the request writes one integer. After a failure, `size` is still 0.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut size) };
    usize::try_from(size).unwrap_or(0)
}

/// Lets the kernel join received datagrams (GRO), and forbids the fragmentation of sent ones, as RFC 9000, section 14,
/// requires. Returns whether the latter has succeeded.
pub fn prepare_for_quic(socket: &Socket, local: SocketAddr) -> bool {
    let set = |level, name, value: libc::c_int| super::set_option(socket, level, name, &value.to_ne_bytes());
    // GRO is only an optimisation, which older kernels lack.
    let _ = set(libc::SOL_UDP, libc::UDP_GRO, 1);

    if set(libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_PROBE).is_err() {
        return false;
    }
    if local.is_ipv4() {
        return true;
    }
    set(libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_PROBE).is_ok()
}

/// Makes a socket that is bound to the wildcard address `local` report the destination of each datagram, and lets it
/// respond from that address.
///
/// # Errors
/// Fails if the kernel rejects an option.
pub fn report_destinations(socket: &Socket, local: SocketAddr) -> io::Result<()> {
    use nix::sys::socket::{setsockopt, sockopt};
    if local.is_ipv4() {
        return Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?);
    }
    // An IPv6 address that is local only by a route is not accepted as a source otherwise.
    socket.set_freebind_v6(true)?;
    Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
}

/// Sets whether the kernel includes a socket when it distributes datagrams among the sockets on one port.
pub fn set_receiving(socket: &Socket, is_receiving: bool) {
    if is_receiving {
        // Connecting to `AF_UNSPEC` undoes the connection that the other branch makes; see connect(2).
        let unspecified = libc::sockaddr { sa_family: libc::AF_UNSPEC as _, sa_data: [0; 14] };
        // SAFETY: the address has the stated size and outlives the call.
        unsafe { libc::connect(socket.as_raw_fd(), &raw const unspecified, size_of_val(&unspecified) as _) };
    } else {
        // A connected socket receives only from its peer, so connect it to itself. After a failure, it merely
        // keeps receiving.
        let _ = socket.local_addr().and_then(|own| socket.connect(&own));
    }
}

/// Registers a socket with the event loop, for input.
///
/// # Errors
/// Fails if the kernel lacks memory.
pub fn register(socket: Socket) -> io::Result<AsyncFd<Socket>> {
    // SAFETY: the `AsyncFd` owns the socket, so it stays open with the same descriptor.
    Ok(unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?)
}

/// A level-triggered epoll instance that watches sockets for input. Closing a socket removes it.
#[derive(Debug)]
pub struct Epoll(epoll::Epoll);

impl Epoll {
    /// Creates an empty set that is registered with the event loop.
    ///
    /// # Errors
    /// Fails if the process has no free descriptor.
    pub fn registered() -> io::Result<AsyncFd<Self>> {
        let epoll = Self(epoll::Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?);
        // SAFETY: the descriptor is new, and the `AsyncFd` becomes its only owner.
        Ok(unsafe { AsyncFd::register_with_interest(epoll, Interest::READABLE) }?)
    }

    /// Watches `socket` under `key`.
    ///
    /// # Errors
    /// Fails if the kernel lacks memory.
    pub fn add(&self, socket: &Socket, key: usize) -> io::Result<()> {
        Ok(self.0.add(socket, EpollEvent::new(EpollFlags::EPOLLIN, key as u64))?)
    }

    /// Changes the key of `socket`.
    ///
    /// # Errors
    /// Fails if the socket is not watched.
    pub fn modify(&self, socket: &Socket, key: usize) -> io::Result<()> {
        Ok(self.0.modify(socket, &mut EpollEvent::new(EpollFlags::EPOLLIN, key as u64))?)
    }

    /// Returns the keys of sockets that have input or an error, without waiting.
    pub fn ready<'a>(&self, keys: &'a mut [usize; BATCH_SIZE]) -> &'a [usize] {
        let mut events = [EpollEvent::empty(); BATCH_SIZE];
        let count = self.0.wait(&mut events, EpollTimeout::ZERO).unwrap_or(0);
        for (key, event) in keys.iter_mut().zip(events) {
            *key = event.data() as usize;
        }
        keys.get(..count).unwrap_or_default()
    }
}

impl AsRawFd for Epoll {
    fn as_raw_fd(&self) -> RawFd {
        self.0.0.as_raw_fd()
    }
}
