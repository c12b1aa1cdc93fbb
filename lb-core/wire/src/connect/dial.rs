//! Opens a TCP or Unix socket connection to a server.

use super::route::Route;
use super::socks4;
use crate::net::{Deadline, Io, Lazy, ServerAddress, abstract_name};
use crate::process::shortage::{self, Resource};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::ffi::OsStr;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::timeout;

const MAX_BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reason why a connection attempt failed.
#[derive(Debug)]
pub enum ConnectError {
    /// `timeout connect` expired.
    Timeout,
    /// The server refused the connection, or the network reported an error.
    Refused(io::Error),
    /// The SOCKS4 handshake failed.
    Proxy(socks4::Failure),
    /// A local resource such as sockets, ports or file descriptors is exhausted.
    Resource(io::Error),
}

impl ConnectError {
    /// Returns whether the connection or the SOCKS4 handshake timed out.
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::Timeout | Self::Proxy(socks4::Failure::TimedOut))
    }

    /// Returns whether the server, network or SOCKS4 proxy refused the connection.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::Proxy(_)) && !self.is_timeout()
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout | Self::Proxy(socks4::Failure::TimedOut) => f.write_str("connection timed out"),
            Self::Refused(error) | Self::Resource(error) => write!(f, "{error}"),
            Self::Proxy(failure) => write!(f, "{failure}"),
        }
    }
}

/// Options for one connection attempt.
#[derive(Clone, Copy, Debug, Default)]
pub struct DialOptions<'a> {
    /// Data to send as soon as the connection is established.
    initial_data: &'a [u8],
    /// Whether to turn `TCP_QUICKACK` off, so that the final ACK of the TCP handshake travels with the first data. A
    /// health check that only connects can then close without waking the server.
    delay_ack: bool,
    /// Whether to delay only the handshake's ACK. Delaying later ones too could stall a server that uses Nagle's
    /// algorithm.
    delay_only_handshake_ack: bool,
    /// Whether to test for an established connection before waiting for the event loop. A short health
    /// check may then never need to register its socket.
    probes_connection: bool,
    /// Receives the socket's local address, even if the attempt then fails or is cancelled.
    pub local_address: Option<&'a OnceLock<SocketAddr>>,
}

impl<'a> DialOptions<'a> {
    /// Returns the options for sending `initial_data` as soon as the connection is established; see [`dial`].
    #[inline]
    pub fn sending(initial_data: &'a [u8]) -> Self {
        Self { initial_data, delay_ack: !initial_data.is_empty(), ..Self::default() }
    }

    /// Returns the options for a short-lived connection, such as a health check. Its socket is registered with the event
    /// loop only once an operation would block.
    ///
    /// Set `delay_ack` if data is sent right away, so that the handshake's final ACK travels with it, or if the check
    /// only connects and closes, so that the server is never woken.
    #[inline]
    pub fn brief(initial_data: &'a [u8], delay_ack: bool) -> Self {
        Self { initial_data, delay_ack, probes_connection: true, ..Self::default() }
    }

    /// Returns the options for a caller that writes as soon as it is connected. The handshake's final ACK travels
    /// with that data.
    #[inline]
    pub fn before_writing() -> Self {
        Self { delay_only_handshake_ack: true, ..Self::default() }
    }
}

/// Connects along `route` and sends as much initial data as possible without blocking. Returns the connection
/// and the number of bytes sent. Sending here saves an event loop iteration when the server is local, because
/// the connection is then established immediately.
///
/// Uses tokio's sockets rather than Pingora's connector, which adds metadata, a boxed stream and a system
/// call to every connection. That is costly when each request opens its own cleartext connection.
///
/// # Errors
/// Fails if the connection is refused or exceeds the deadline, or if a local resource is exhausted.
pub async fn dial(
    route: &Route<'_>,
    options: DialOptions<'_>,
    deadline: &mut Deadline,
) -> Result<(Io, usize), ConnectError> {
    match (&route.to, route.via) {
        (ServerAddress::Inet(to), Some(proxy)) => {
            // Only the SOCKS4 request may be sent before the proxy has replied.
            let options = DialOptions { initial_data: b"", delay_ack: true, ..options };
            let (mut io, _) = connect(proxy, route, options, deadline).await?;
            socks4::handshake(&mut io, *to, deadline).await.map_err(ConnectError::Proxy)?;
            Ok((io, 0))
        }
        (address, _) => connect(address, route, options, deadline).await,
    }
}

async fn connect(
    address: &ServerAddress,
    route: &Route<'_>,
    options: DialOptions<'_>,
    deadline: &mut Deadline,
) -> Result<(Io, usize), ConnectError> {
    match address {
        ServerAddress::Inet(to) => connect_tcp(*to, route, options, deadline).await,
        ServerAddress::Unix(path) => Box::pin(connect_unix(path.as_path(), deadline)).await,
        ServerAddress::Abstract(name) => {
            let path = [&[0], &abstract_name(name)[..]].concat();
            Box::pin(connect_unix(Path::new(OsStr::from_bytes(&path)), deadline)).await
        }
        // There is no address to connect to. A server without an address is in maintenance mode, but
        // `force-persist` can still select it.
        ServerAddress::Unresolved(_) | ServerAddress::Reversed => {
            Err(ConnectError::Refused(io::ErrorKind::AddrNotAvailable.into()))
        }
    }
}

async fn connect_tcp(
    to: SocketAddr,
    route: &Route<'_>,
    options: DialOptions<'_>,
    deadline: &mut Deadline,
) -> Result<(Io, usize), ConnectError> {
    let (socket, is_connected) = start_connect(to, route, options).map_err(|error| {
        record_shortage(&error, to);
        classify(error)
    })?;
    if let Some(cell) = options.local_address
        && let Some(address) = socket.local_addr().ok().and_then(|address| address.as_socket())
    {
        cell.get_or_init(|| address);
    }

    // Try to finish without the event loop. `Ok` means that the connection is established, which a successful send
    // also proves, and holds the number of bytes sent. `WouldBlock` leads to the wait below.
    let sent = if !options.initial_data.is_empty() {
        socket.send(options.initial_data)
    } else if is_connected {
        Ok(0)
    } else if options.probes_connection {
        check_connected(&socket, to)
    } else {
        Err(io::ErrorKind::WouldBlock.into())
    };
    let mut stream = Lazy::dialled(socket.into());
    match sent {
        Ok(sent) => return Ok((Io::Lazy(stream), sent)),
        Err(_) if is_connected => return Ok((Io::Lazy(stream), 0)),
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::NotConnected) => {}
        Err(error) => return Err(classify(error)),
    }

    poll_fn(|cx| match stream.poll_connected(cx) {
        Poll::Ready(result) => Poll::Ready(result.map_err(classify)),
        Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(ConnectError::Timeout)),
        Poll::Pending => Poll::Pending,
    })
    .await?;
    Ok((Io::Lazy(stream), 0))
}

/// Calls `connect` again to check the pending connection. Like an empty send, this returns `Ok(0)` if the connection
/// is established, and `WouldBlock` if it is still in progress.
fn check_connected(socket: &Socket, to: SocketAddr) -> io::Result<usize> {
    match socket.connect(&to.into()) {
        Ok(()) => Ok(0),
        Err(error) => match error.raw_os_error() {
            Some(libc::EISCONN) => Ok(0),
            Some(libc::EALREADY | libc::EINPROGRESS) => Err(io::ErrorKind::WouldBlock.into()),
            _ => Err(error),
        },
    }
}

/// Starts a non-blocking connect. Returns the socket and whether it is already connected.
fn start_connect(to: SocketAddr, route: &Route<'_>, options: DialOptions<'_>) -> io::Result<(Socket, bool)> {
    let mut result = start_connect_once(to, route, options);
    // Retry with the next port of the configured source port range while the chosen one is in use.
    for _ in 1..route.from.tries() {
        match &result {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EADDRINUSE | libc::EADDRNOTAVAIL)) => {
                result = start_connect_once(to, route, options);
            }
            _ => break,
        }
    }
    result
}

fn start_connect_once(
    to: SocketAddr,
    route: &Route<'_>,
    options: DialOptions<'_>,
) -> io::Result<(Socket, bool)> {
    let domain = Domain::for_address(to);
    let kind = Type::STREAM.nonblocking().cloexec();
    let socket = match route.socket {
        None => Socket::new(domain, kind, Some(Protocol::TCP))?,
        Some(options) => options.open(domain, kind)?,
    };
    shortage::check_descriptor_reserve(&socket)?;

    socket.set_tcp_nodelay(true)?;
    if options.delay_ack {
        // Piggyback the final handshake ACK on the request, which saves a packet and a server
        // wake-up (HAProxy's `option tcp-smart-connect`). Failure is harmless.
        let _ = socket.set_tcp_quickack(false);
    } else if options.delay_only_handshake_ack {
        // On a connecting socket, this option holds the handshake's ACK back. A failure only costs one more packet.
        let _ = crate::sys::set_tcp_option(&socket, libc::TCP_DEFER_ACCEPT, 1);
    }
    if !route.from.is_unspecified() {
        // `true` lets connections to different servers share a source port.
        route.from.bind(&socket, to, true)?;
    }
    if route.user_timeout.is_some() {
        // Ignore a failure to set `TCP_USER_TIMEOUT`: the kernel's default timeout then applies.
        let _ = socket.set_tcp_user_timeout(route.user_timeout);
    }
    if route.fast_open && !options.initial_data.is_empty() {
        // If Fast Open is unsupported, a regular handshake is used.
        let _ = crate::sys::set_tcp_option(&socket, libc::TCP_FASTOPEN_CONNECT, 1);
    }

    let is_connected = match socket.connect(&to.into()) {
        Ok(()) => true,
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => false,
        Err(error) => return Err(error),
    };
    Ok((socket, is_connected))
}

/// Opens a non-blocking UDP socket that exchanges datagrams only with the destination of `route`.
///
/// # Errors
/// Fails if the destination is not an IP address, or is unreachable from the source.
pub fn dial_datagram(route: &Route<'_>) -> io::Result<Socket> {
    let ServerAddress::Inet(to) = route.to else { return Err(io::ErrorKind::AddrNotAvailable.into()) };
    connect_udp(to, route).inspect_err(|error| record_shortage(error, to))
}

fn connect_udp(to: SocketAddr, route: &Route<'_>) -> io::Result<Socket> {
    let domain = Domain::for_address(to);
    let kind = Type::DGRAM.nonblocking().cloexec();
    let socket = match route.socket {
        None => Socket::new_raw(domain, kind, None)?,
        Some(options) => options.open(domain, kind)?,
    };
    shortage::check_descriptor_reserve(&socket)?;
    if let Some(interface) = route.from.interface {
        socket.bind_device(Some(interface.as_bytes()))?;
    }

    // `SO_REUSEADDR` must stay off: two sockets with one port would receive each other's responses.
    let mut tries = route.from.tries();
    while let Err(error) = route.from.bind(&socket, to, false) {
        tries = tries.saturating_sub(1);
        if tries == 0 || error.kind() != io::ErrorKind::AddrInUse {
            return Err(error);
        }
    }
    socket.connect(&to.into())?;
    Ok(socket)
}

/// Connects to a Unix socket, waiting while its backlog is full. An abstract name starts with a NUL byte.
async fn connect_unix(path: &Path, deadline: &mut Deadline) -> Result<(Io, usize), ConnectError> {
    let address = SockAddr::unix(path).map_err(classify)?;
    let socket = open_unix_socket().map_err(|error| {
        if let Some(resource) = Resource::of(&error) {
            resource.record();
        }
        classify(error)
    })?;

    let mut delay = Duration::from_millis(1);
    while let Err(error) = socket.connect(&address) {
        if error.kind() != io::ErrorKind::WouldBlock {
            return Err(classify(error));
        }
        // No event reports that the backlog has room again.
        let expiry = poll_fn(|cx| if deadline.poll(cx) { Poll::Ready(()) } else { Poll::Pending });
        if timeout(delay, expiry).await.is_ok() {
            return Err(ConnectError::Timeout);
        }
        delay = MAX_BACKLOG_POLL_INTERVAL.min(2 * delay);
    }
    Ok((Io::Unix(UnixStream::from_std(socket.into()).map_err(classify)?), 0))
}

fn open_unix_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    shortage::check_descriptor_reserve(&socket)?;
    Ok(socket)
}

/// Records a shortage if a socket to `to` could not be opened because a local resource is exhausted.
#[cold]
fn record_shortage(error: &io::Error, to: SocketAddr) {
    let lacks_port =
        matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::EADDRINUSE | libc::EAGAIN));
    if let Some(resource) = Resource::of(error) {
        resource.record();
    } else if lacks_port {
        Resource::Ports(to).record();
    }
}

/// Classifies an error as local resource exhaustion or as a network or server failure.
pub fn classify(error: io::Error) -> ConnectError {
    match error.raw_os_error() {
        Some(
            libc::EMFILE
            | libc::ENFILE
            | libc::ENOBUFS
            | libc::ENOMEM
            | libc::EADDRNOTAVAIL
            | libc::EADDRINUSE,
        ) => ConnectError::Resource(error),
        _ => ConnectError::Refused(error),
    }
}
