//! Creates the sockets of `bind` lines (manual 5.1).
//!
//! Each traffic thread gets its own socket per TCP address (`SO_REUSEPORT`), so that the kernel
//! distributes connections. Unix sockets and inherited descriptors are shared: each thread gets a
//! duplicate. The ports of a large range have one socket each, and are divided among the threads.

use super::{Offered, reload};
use crate::compile::{BindSpec, Plan};
use crate::net::{abstract_name, marked_name};
use crate::proxy::Listener;
use haproxy_cfg_parser::model::{Address, BindOptions, Host, Place};
use nix::sys::stat::Mode;
use nix::unistd::{Group, User};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A failure to create the socket of a `bind` line.
#[derive(Debug, thiserror::Error)]
#[error("Binding [{place}] for {kind} {proxy}: protocol {protocol}: {what} ({error}){} [{address}].",
    if protocol.starts_with("tcp") { " for" } else { "" })]
pub struct BindError {
    /// The proxy's section type as shown in the error message, such as `frontend` or `proxy`.
    pub kind: &'static str,
    /// The name of the proxy.
    pub proxy: String,
    /// The location of the `bind` line.
    pub place: Place,
    /// HAProxy's name for the protocol, such as `tcpv4`.
    pub protocol: &'static str,
    /// The operation that failed, in HAProxy's wording.
    pub what: &'static str,
    /// The underlying OS error.
    pub error: io::Error,
    /// The address that could not be bound.
    pub address: String,
}

/// The listening sockets of a whole configuration or of one thread, grouped by listener.
#[derive(Debug, Default)]
pub struct Sockets {
    pub(super) all: Vec<(Arc<Listener>, Vec<Socket>)>,
}

impl Sockets {
    /// Returns the total number of sockets.
    pub fn len(&self) -> usize {
        self.all.iter().map(|(_, sockets)| sockets.len()).sum()
    }

    /// Appends the sockets of `others`.
    pub(crate) fn extend(&mut self, others: Self) {
        self.all.extend(others.all);
    }

    /// Returns true if there are no listeners.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Converts the sockets to file descriptors that can be sent to the worker process. The worker converts
    /// them back with [`Self::received`].
    pub fn into_fds(self) -> Vec<OwnedFd> {
        self.all.into_iter().flat_map(|(_, sockets)| sockets).map(OwnedFd::from).collect()
    }

    /// Wraps the listening sockets `fds` received from another process. That process must have created them
    /// by calling [`bind_new`] with the same `known` and `plan`.
    ///
    /// # Errors
    /// Fails if the number of descriptors does not match the configuration.
    pub fn received(known: &[String], plan: &Plan, fds: Vec<OwnedFd>) -> io::Result<Self> {
        let mut fds = fds.into_iter();
        let mut sockets = Self::default();
        for spec in reload::added_binds(known, plan) {
            let count = match spec.address {
                Address::Inet { .. } => socket_count(spec, plan.threads),
                _ if spec.listener.reverse_http.is_some() => 0,
                _ => 1,
            };
            let own: Vec<Socket> = fds.by_ref().take(count).map(Socket::from).collect();
            if own.len() < count {
                return Err(io::Error::other("received fewer sockets than the listeners need"));
            }
            sockets.all.push((Arc::clone(&spec.listener), own));
        }
        if fds.next().is_some() {
            return Err(io::Error::other("received more sockets than the listeners need"));
        }
        Ok(sockets)
    }

    /// Splits the sockets into one set per thread, duplicating those that are shared.
    pub(crate) fn split(self, threads: usize) -> io::Result<Vec<Self>> {
        let mut sets: Vec<Self> = (0..threads).map(|_| Self::default()).collect();
        let mut turns = (0..threads).cycle();
        for (listener, mut sockets) in self.all {
            if listener.has_one_socket {
                for (socket, turn) in sockets.into_iter().zip(&mut turns) {
                    sets[turn].all.push((Arc::clone(&listener), vec![socket]));
                }
            } else if sockets.len() == threads {
                for set in &mut sets {
                    set.all.push((Arc::clone(&listener), sockets.pop().into_iter().collect()));
                }
            } else {
                for (index, set) in sets.iter_mut().enumerate() {
                    let mut own = Vec::new();
                    for socket in &sockets {
                        own.push(socket.try_clone()?);
                    }
                    if index + 1 == threads {
                        own = std::mem::take(&mut sockets);
                    }
                    set.all.push((Arc::clone(&listener), own));
                }
            }
        }
        Ok(sets)
    }
}

/// Binds every listening address in the configuration, reusing the sockets `offered` by another process. On
/// failure, returns one error per address that could not be bound.
pub fn bind(plan: &Plan, offered: &Offered) -> Result<Sockets, Vec<BindError>> {
    bind_specs(plan.binds.iter(), plan.threads, offered)
}

/// Binds the addresses that a reload adds. `plan` is the new configuration, and `known` is the result of
/// [`super::addresses`] for the old one. On failure, returns one error per address that could not be bound.
pub fn bind_new(known: &[String], plan: &Plan) -> Result<Sockets, Vec<BindError>> {
    bind_specs(reload::added_binds(known, plan).into_iter(), plan.threads, &Offered::default())
}

fn bind_specs<'a>(
    specs: impl Iterator<Item = &'a BindSpec>,
    threads: usize,
    offered: &Offered,
) -> Result<Sockets, Vec<BindError>> {
    let mut sockets = Sockets::default();
    let mut errors = Vec::new();
    for spec in specs {
        match bind_one(spec, socket_count(spec, threads), offered) {
            Ok(made) => sockets.all.push((Arc::clone(&spec.listener), made)),
            Err((what, error)) => errors.push(BindError {
                kind: spec.kind,
                proxy: spec.proxy.clone(),
                place: spec.place.clone(),
                protocol: protocol(&spec.address),
                what,
                error: plain(error),
                address: spec.listener.address.clone(),
            }),
        }
    }
    if errors.is_empty() { Ok(sockets) } else { Err(errors) }
}

fn protocol(address: &Address) -> &'static str {
    match address {
        Address::Inet { host: Host::Ip(IpAddr::V6(_)) | Host::AnyV6, .. } => "tcpv6",
        Address::Abstract(..) => "abns_stream",
        Address::Unix(_) => "unix_stream",
        _ => "tcpv4",
    }
}

/// Strips Rust's `(os error N)` suffix so that the error reads like `strerror` output.
fn plain(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::other(nix::errno::Errno::from_raw(code).desc()),
        None => error,
    }
}

type Failure = (&'static str, io::Error);

/// Returns the number of sockets for an IP address.
fn socket_count(spec: &BindSpec, threads: usize) -> usize {
    if spec.listener.has_one_socket { 1 } else { threads }
}

/// Returns the value for `IPV6_V6ONLY`, or `None` to keep the default of `net.ipv6.bindv6only`.
pub(super) fn v6_only(options: &BindOptions) -> Option<bool> {
    (options.v6only || options.v4v6).then_some(options.v6only)
}

fn bind_one(spec: &BindSpec, count: usize, offered: &Offered) -> Result<Vec<Socket>, Failure> {
    let given = |found: io::Result<Vec<Socket>>| found.map_err(|error| ("cannot take over socket", error));
    match &spec.address {
        Address::Inet { host, ports, .. } => {
            let addresses = inet_addresses(host, ports.0)?;
            let address =
                addresses.first().copied().ok_or(("invalid address", io::ErrorKind::InvalidInput.into()))?;
            let listener = &spec.listener;
            if listener.permit.is_none() && listener.is_transferable && !listener.is_datagram {
                let given = given(offered.inet(spec, address))?;
                if !given.is_empty() {
                    return given.into_iter().map(|socket| adopt_inet(spec, socket)).collect();
                }
            }
            if spec.shares_port {
                return (0..count).map(|_| inet(spec, address)).collect();
            }
            let socket = inet(spec, address)?;
            (0..count)
                .map(|_| socket.try_clone().map_err(|error| ("cannot duplicate socket", error)))
                .collect()
        }
        Address::Unix(path) => match given(offered.unix(path))? {
            given if given.is_empty() => unix(spec, path).map(|socket| vec![socket]),
            given => given.into_iter().map(|socket| listen(spec, socket)).collect(),
        },
        Address::Abstract(name, is_exact) => {
            let name = abstract_name(&marked_name(name, *is_exact));
            let given = given(offered.named(&name))?;
            if !given.is_empty() {
                return given.into_iter().map(|socket| listen(spec, socket)).collect();
            }
            let path = [b"\0", &*name].concat();
            let address =
                SockAddr::unix(OsStr::from_bytes(&path)).map_err(|error| ("invalid address", error))?;
            let socket = Socket::new(Domain::UNIX, socket_type(spec), None)
                .map_err(|error| ("cannot create receiving socket", error))?;
            socket.bind(&address).map_err(|error| ("cannot bind UNIX socket", error))?;
            listen(spec, socket).map(|socket| vec![socket])
        }
        Address::Fd(fd) => {
            let socket = inherited(*fd, socket_type(spec))?;
            spec.socket.sign(&socket).map_err(|error| ("cannot set the TCP MD5 key", error))?;
            if socket.protocol().is_ok_and(|protocol| protocol == Some(Protocol::TCP)) {
                spec.socket.tune(&socket);
                prepare(spec, &socket)?;
            }
            Ok(vec![socket])
        }
        // A reverse HTTP listener has no socket; lb opens its connections itself.
        Address::Other(..) if spec.listener.reverse_http.is_some() => Ok(Vec::new()),
        _ => Err(("unsupported address", io::ErrorKind::Unsupported.into())),
    }
}

/// Resolves a host to socket addresses. Hostnames are resolved only once, at bind time.
fn inet_addresses(host: &Host, port: u16) -> Result<Vec<SocketAddr>, Failure> {
    Ok(match host {
        Host::Any | Host::AnyV4 => vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)],
        Host::AnyV6 => vec![SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port)],
        Host::Ip(ip) => vec![SocketAddr::new(*ip, port)],
        Host::Name(name) => std::net::ToSocketAddrs::to_socket_addrs(&(name.as_str(), port))
            .map_err(|error| ("could not resolve address", error))?
            .collect(),
    })
}

fn inet(spec: &BindSpec, address: SocketAddr) -> Result<Socket, Failure> {
    let create = |error| ("cannot create receiving socket", error);
    let options = &spec.options;
    let domain = Domain::for_address(address);
    let socket = spec.socket.open(domain, socket_type(spec)).map_err(create)?;
    // On a datagram socket, `SO_REUSEADDR` would let any other user bind the same port.
    socket.set_reuse_address(!spec.listener.is_datagram).map_err(create)?;
    socket.set_reuse_port(spec.shares_port).map_err(create)?;
    if let Some(name) = &spec.socket.congestion
        && socket.tcp_congestion().is_ok_and(|used| !used.starts_with(name.as_bytes()))
    {
        let text = format!("[{}] : cannot set TCP congestion control algorithm '{name}'.", spec.place);
        warn_once(spec, text);
    }
    if let Some(only) = v6_only(options).filter(|_| address.is_ipv6()) {
        socket.set_only_v6(only).map_err(|error| ("cannot set IPV6_V6ONLY", error))?;
    }
    if let Some(interface) = &options.interface {
        socket
            .bind_device(Some(interface.as_bytes()))
            .map_err(|error| ("cannot bind listener to device", error))?;
    }
    if options.transparent {
        let transparent = if address.is_ipv4() { socket.set_ip_transparent_v4(true) } else { Ok(()) };
        transparent.map_err(|error| ("cannot make listening socket transparent", error))?;
    }
    let held = spec.listener.permit.is_some();
    if held {
        // Enable `IP_FREEBIND`, because the VIP may not be assigned to any local interface yet.
        let free =
            if address.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) };
        free.map_err(|error| ("cannot bind to the VIP with IP_FREEBIND", error))?;
    }
    if !spec.listener.is_datagram {
        prepare(spec, &socket)?;
    }
    socket.bind(&address.into()).map_err(|error| ("cannot bind socket", error))?;
    if held {
        // Do not listen yet: the accepting thread calls `listen` once this node holds the VIP lease.
        socket.set_nonblocking(true).map_err(|error| ("cannot make socket non-blocking", error))?;
        return Ok(socket);
    }
    listen(spec, socket)
}

/// Applies the `bind` options to a socket inherited from another process. Also calls `listen` again,
/// because that process may have paused the listener.
fn adopt_inet(spec: &BindSpec, socket: Socket) -> Result<Socket, Failure> {
    spec.socket.tune(&socket);
    prepare(spec, &socket)?;
    listen(spec, socket)
}

/// Sets the socket options that can also be changed after binding.
fn prepare(spec: &BindSpec, socket: &Socket) -> Result<(), Failure> {
    let options = &spec.options;
    // Set `TCP_NODELAY` on the listener, because accepted connections inherit it.
    socket.set_tcp_nodelay(true).map_err(|error| ("cannot create receiving socket", error))?;
    if let Some(mss) = options.mss.and_then(|mss| u32::try_from(mss.abs()).ok()) {
        socket.set_tcp_mss(mss).or_else(|error| tolerate_on_mptcp(spec, "cannot set MSS", error))?;
    }
    if let Some((_, args)) = options.others.iter().rfind(|(name, _)| *name == "tcp-ss") {
        let mode = args.first().and_then(|mode| mode.parse().ok()).unwrap_or(0);
        crate::sys::set_tcp_option(socket, libc::TCP_SAVE_SYN, mode)
            .or_else(|error| tolerate_on_mptcp(spec, "cannot enable TCP Save SYN", error))?;
    }
    if let Some(timeout) = options.tcp_user_timeout {
        socket
            .set_tcp_user_timeout(Some(std::time::Duration::from_millis(timeout)))
            .or_else(|error| tolerate_on_mptcp(spec, "cannot set TCP User Timeout", error))?;
    }
    if options.defer_accept {
        crate::sys::set_tcp_option(socket, libc::TCP_DEFER_ACCEPT, 1)
            .map_err(|error| ("cannot enable DEFER_ACCEPT", error))?;
    }
    if options.tfo {
        crate::sys::set_tcp_option(socket, libc::TCP_FASTOPEN, 256)
            .map_err(|error| ("cannot enable TCP_FASTOPEN", error))?;
    }
    Ok(())
}

/// Turns the failure to set an option into a warning for MPTCP sockets, which lack some TCP options.
fn tolerate_on_mptcp(spec: &BindSpec, action: &'static str, error: std::io::Error) -> Result<(), Failure> {
    if !spec.socket.is_multipath {
        return Err((action, error));
    }
    warn_once(spec, format!("[{}] : MPTCP listener: {action}: {error}.", spec.place));
    Ok(())
}

/// Logs a warning only once, although each thread has its own socket and binding may be retried.
fn warn_once(spec: &BindSpec, text: String) {
    static LOGGED: Mutex<Vec<(Weak<Listener>, String)>> = Mutex::new(Vec::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    // Forget the listeners of earlier configurations.
    logged.retain(|(listener, _)| listener.strong_count() > 0);
    if logged.iter().all(|(_, known)| *known != text) {
        crate::process::report(crate::process::Severity::Warning, &text);
        logged.push((Arc::downgrade(&spec.listener), text));
    }
}

fn socket_type(spec: &BindSpec) -> Type {
    if spec.listener.is_datagram { Type::DGRAM } else { Type::STREAM }
}

fn listen(spec: &BindSpec, socket: Socket) -> Result<Socket, Failure> {
    if !spec.listener.is_datagram {
        socket.listen(spec.backlog).map_err(|error| ("cannot listen to socket", error))?;
    }
    socket.set_nonblocking(true).map_err(|error| ("cannot make socket non-blocking", error))?;
    Ok(socket)
}

/// Binds to a temporary path and renames it into place, so that clients never find the socket
/// missing.
fn unix(spec: &BindSpec, path: &str) -> Result<Socket, Failure> {
    let options = &spec.options;
    let temporary = format!("{path}.{}.tmp", std::process::id());
    let _ = std::fs::remove_file(&temporary);
    let address = SockAddr::unix(&temporary).map_err(|error| ("socket path too long", error))?;
    let socket = Socket::new(Domain::UNIX, socket_type(spec), None)
        .map_err(|error| ("cannot create receiving socket", error))?;
    socket.bind(&address).map_err(|error| ("cannot bind UNIX socket", error))?;
    let finish = || -> io::Result<()> {
        let uid = match (&options.user, options.uid) {
            (Some(name), _) => User::from_name(name)?.map(|user| user.uid),
            (None, uid) => uid.map(Into::into),
        };
        let gid = match (&options.group, options.gid) {
            (Some(name), _) => Group::from_name(name)?.map(|group| group.gid),
            (None, gid) => gid.map(Into::into),
        };
        if uid.is_some() || gid.is_some() {
            nix::unistd::chown(temporary.as_str(), uid, gid)?;
        }
        if let Some(mode) = options.mode {
            let mode = Mode::from_bits_truncate(mode);
            nix::sys::stat::fchmodat(
                nix::fcntl::AT_FDCWD,
                temporary.as_str(),
                mode,
                nix::sys::stat::FchmodatFlags::FollowSymlink,
            )?;
        }
        Ok(())
    };
    let finished = finish().map_err(|error| ("cannot change UNIX socket ownership", error));
    let listening = finished.and_then(|()| listen(spec, socket)).and_then(|socket| {
        std::fs::rename(&temporary, path)
            .map_err(|error| ("cannot switch final and temporary UNIX sockets", error))?;
        Ok(socket)
    });
    if listening.is_err() {
        let _ = std::fs::remove_file(&temporary);
    }
    listening
}

/// Adopts a socket inherited from the parent process (`fd@N`).
fn inherited(fd: i32, kind: Type) -> Result<Socket, Failure> {
    let borrow = || -> io::Result<Socket> {
        let socket = Socket::from(crate::sys::descriptors::duplicate(fd)?);
        if socket.r#type()? != kind {
            return Err(nix::errno::Errno::EPROTOTYPE.into());
        }
        if kind == Type::STREAM && !socket.is_listener()? {
            socket.listen(1024)?;
        }
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    borrow().map_err(|error| ("cannot use file descriptor", error))
}
