//! Log targets: sockets, file descriptors and rings. All sends are non-blocking.

use super::backend::BackendTarget;
use crate::base::log::ring::Ring;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::{Address, Host, Refusal, StandardStream};
use lb_wire::net::{abstract_name, marked_name};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use parking_lot::Mutex;
use socket2::{SockRef, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net as unix;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, Weak};

/// Default syslog UDP port (RFC 5426).
const SYSLOG_PORT: u16 = 514;

/// The open targets of one configuration. Loggers share them, because thousands of proxies with `log global` would
/// otherwise exhaust the file descriptors.
#[derive(Debug, Default)]
pub(crate) struct OpenTargets(Mutex<Vec<(Address, Weak<Target>)>>);

impl OpenTargets {
    pub(super) fn get_or_open(
        &self,
        address: &Address,
        context: &Context<'_>,
    ) -> Result<Arc<Target>, String> {
        let mut open = self.0.lock();
        open.retain(|(_, target)| target.strong_count() > 0);
        let entry = open.iter().find(|(open_address, _)| open_address == address);
        if let Some(target) = entry.and_then(|(_, target)| target.upgrade()) {
            return Ok(target);
        }
        let target = Arc::new(Target::open(address, context)?);
        open.push((address.clone(), Arc::downgrade(&target)));
        Ok(target)
    }
}

/// An open log target.
#[derive(Debug)]
pub(super) enum Target {
    Udp(UdpSocket, SocketAddr),
    Unix(UnixDatagram, unix::SocketAddr),
    /// A descriptor that carries a stream of bytes, such as a pipe or a file. One write may hold several lines.
    Stream(Descriptor),
    /// An inherited socket on which each write is one message.
    Datagrams(Descriptor),
    Ring(Arc<Ring>),
    Backend(Box<BackendTarget>),
}

/// A descriptor that lb has inherited. The standard streams are not duplicated, so that a daemon can release them.
#[derive(Debug)]
pub(super) enum Descriptor {
    Stdout(io::Stdout),
    Stderr(io::Stderr),
    Other(OwnedFd),
}

impl AsFd for Descriptor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Stdout(stream) => stream.as_fd(),
            Self::Stderr(stream) => stream.as_fd(),
            Self::Other(descriptor) => descriptor.as_fd(),
        }
    }
}

impl Target {
    /// Opens the target at a log address. The error describes why it is unusable.
    fn open(address: &Address, context: &Context<'_>) -> Result<Self, String> {
        match address {
            Address::Inet { host, ports: (port, _), .. } => {
                let port = if *port == 0 { SYSLOG_PORT } else { *port };
                udp_target(resolve(host, port, context)?)
            }
            Address::Unix(path) => {
                let address = unix::SocketAddr::from_pathname(path.as_path())
                    .map_err(|error| format!("'{}': {error}", path.display()))?;
                unix_target(address)
            }
            Address::Abstract(name, is_exact) => {
                let address =
                    unix::SocketAddr::from_abstract_name(abstract_name(&marked_name(name, *is_exact)))
                        .map_err(|error| format!("'{}': {error}", name.display()))?;
                unix_target(address)
            }
            Address::Standard(StandardStream::Stdout) | Address::Fd(1) => {
                descriptor_target(Ok(Descriptor::Stdout(io::stdout())))
            }
            Address::Standard(StandardStream::Stderr) | Address::Fd(2) => {
                descriptor_target(Ok(Descriptor::Stderr(io::stderr())))
            }
            Address::Fd(number) => {
                descriptor_target(lb_wire::sys::descriptors::duplicate(*number).map(Descriptor::Other))
            }
            Address::Ring(name) => {
                let ring = context.rings.iter().find(|ring| ring.name == *name);
                ring.cloned()
                    .map(Self::Ring)
                    .ok_or_else(|| format!("unknown ring '{name}'; add a 'ring {name}' section"))
            }
            Address::Other(prefix, name) if prefix == "backend" => {
                Ok(BackendTarget::open(name, &context.directory))
            }
            Address::Sockpair(_) | Address::Other(..) => Err(Refusal::LogAddress.to_string()),
        }
    }

    /// Writes to the target's socket or descriptor, and returns the number of bytes that it has taken. Fails for a ring
    /// or a backend, which have none.
    #[inline]
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Udp(socket, address) => socket.send_to(bytes, address),
            Self::Unix(socket, address) => socket.send_to_addr(bytes, address),
            Self::Stream(descriptor) | Self::Datagrams(descriptor) => {
                Ok(nix::unistd::write(descriptor, bytes)?)
            }
            Self::Ring(_) | Self::Backend(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

fn resolve(host: &Host, port: u16, context: &Context<'_>) -> Result<SocketAddr, String> {
    match host {
        Host::Ip(ip) => Ok(SocketAddr::new(*ip, port)),
        Host::Any | Host::AnyV4 => Ok(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)),
        Host::AnyV6 => Ok(SocketAddr::new(IpAddr::V6(std::net::Ipv6Addr::LOCALHOST), port)),
        Host::Name(name) => context
            .address(name)
            .map(|ip| SocketAddr::new(ip, port))
            .ok_or_else(|| format!("could not resolve address '{name}'")),
    }
}

/// Opens a non-blocking socket of the address family of `destination`.
pub(super) fn udp_socket(destination: SocketAddr) -> io::Result<UdpSocket> {
    let any: SocketAddr = match destination {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (std::net::Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Opens a non-blocking Unix datagram socket.
pub(super) fn unix_socket() -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn udp_target(address: SocketAddr) -> Result<Target, String> {
    match udp_socket(address) {
        Ok(socket) => Ok(Target::Udp(socket, address)),
        Err(error) => Err(format!("cannot open a log socket for '{address}': {error}")),
    }
}

fn unix_target(address: unix::SocketAddr) -> Result<Target, String> {
    match unix_socket() {
        Ok(socket) => Ok(Target::Unix(socket, address)),
        Err(error) => Err(format!("cannot open a log socket: {error}")),
    }
}

/// Creates a target from a file descriptor, made non-blocking so that a slow reader cannot stall
/// logging.
fn descriptor_target(descriptor: io::Result<Descriptor>) -> Result<Target, String> {
    match descriptor.and_then(into_nonblocking) {
        Ok(descriptor) if is_message_socket(&descriptor) => Ok(Target::Datagrams(descriptor)),
        Ok(descriptor) => Ok(Target::Stream(descriptor)),
        Err(error) => Err(format!("cannot log to this descriptor: {error}")),
    }
}

fn is_message_socket(descriptor: &Descriptor) -> bool {
    SockRef::from(descriptor).r#type().is_ok_and(|kind| kind != Type::STREAM)
}

fn into_nonblocking(descriptor: Descriptor) -> io::Result<Descriptor> {
    let flags = OFlag::from_bits_retain(fcntl(&descriptor, FcntlArg::F_GETFL)?);
    fcntl(&descriptor, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(descriptor)
}
