//! Creates the sockets of `bind` lines (manual 5.1).
//!
//! Each traffic thread gets its own socket per TCP address (`SO_REUSEPORT`), so that the kernel
//! distributes connections, and `spread` evens them out. Unix sockets and inherited descriptors are shared: each thread
//! gets a duplicate. The ports of a large range have one socket each, and are divided among the threads.
//!
//! A listener with a `permit` is on a VIP. Its sockets are bound here, but listen only while this node holds the VIP.

use super::handover::{is_bound_to, prepare_to_give};
use super::succession::Takeover;
use super::{Offered, inventory, options, reload, socket_file};
use haproxy_cfg_parser::model::{Address, BindOptions, Host, Place};
use lb_proxy::compile::{BindSpec, Plan};
use lb_proxy::model::proxy::Listener;
use lb_wire::net::{abstract_name, marked_name};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::ffi::OsStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

/// A failure to create the socket of a `bind` line.
#[derive(Debug, thiserror::Error)]
#[error("Binding [{place}] for {kind} {proxy}: protocol {protocol}: {what} ({error}){} [{address}].",
    if protocol.starts_with("tcp") { " for" } else { "" })]
pub struct BindError {
    /// The proxy's section type as shown in the error message, such as `frontend` or `proxy`.
    kind: &'static str,
    /// The name of the proxy.
    proxy: String,
    /// The location of the `bind` line.
    place: Place,
    /// HAProxy's name for the protocol, such as `tcpv4`.
    protocol: &'static str,
    /// The operation that failed, in HAProxy's wording.
    what: &'static str,
    /// The underlying OS error.
    error: io::Error,
    /// The address that could not be bound.
    address: String,
}

impl BindError {
    pub(super) fn new(spec: &BindSpec, (what, error): Failure) -> Self {
        Self {
            kind: spec.kind,
            proxy: spec.proxy.clone(),
            place: spec.place.clone(),
            protocol: protocol(spec),
            what,
            error: strip_error_number(error),
            address: spec.listener.address.clone(),
        }
    }
}

/// The listening sockets of a whole configuration or of one thread, grouped by listener.
#[derive(Debug, Default)]
pub struct Sockets {
    pub(super) all: Vec<(Arc<Listener>, Vec<Socket>)>,
    /// The socket changes that are postponed until the engine starts, because the previous worker serves until then.
    takeover: Option<Takeover>,
}

impl Sockets {
    /// Appends the sockets of `others`.
    pub(crate) fn extend(&mut self, others: Self) {
        self.all.extend(others.all);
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
        for spec in reload::added_and_kept(known, plan).0 {
            let count = match spec.address {
                Address::Inet { .. } => socket_count(spec, plan.threads),
                _ if spec.listener.reverse_http.is_some() => 0,
                _ => 1,
            };
            let group: Vec<Socket> = fds.by_ref().take(count).map(Socket::from).collect();
            if group.len() < count {
                return Err(io::Error::other("received fewer sockets than the listeners need"));
            }
            sockets.all.push((Arc::clone(&spec.listener), group));
        }

        // The remaining sockets replace those whose file was deleted.
        for socket in fds.map(Socket::from) {
            let address = socket.local_addr()?;
            let spec = plan
                .binds
                .iter()
                .rfind(|spec| socket_file::path(spec).is_some_and(|path| is_bound_to(&address, path)));
            let spec =
                spec.ok_or_else(|| io::Error::other("received more sockets than the listeners need"))?;
            sockets.all.push((Arc::clone(&spec.listener), vec![socket]));
        }
        Ok(sockets)
    }

    /// Splits the sockets into one set per thread, duplicating those that are shared, and records them in the
    /// [`inventory`].
    pub(crate) fn split(self, threads: usize) -> io::Result<Vec<Self>> {
        let mut sets: Vec<Self> = (0..threads).map(|_| Self::default()).collect();
        let mut round_robin = (0..threads).cycle();
        inventory::record(&self.all)?;
        for (listener, mut sockets) in self.all {
            if listener.has_one_socket {
                for (socket, thread) in sockets.into_iter().zip(&mut round_robin) {
                    sets[thread].all.push((Arc::clone(&listener), vec![socket]));
                }
                continue;
            }

            // Every thread gets an equal number of sockets, and a duplicate of each one that is left over. Datagram
            // sockets are instead divided unevenly if each thread can have one, because sharing a socket would spread
            // one client's datagrams over several threads.
            let avoids_sharing = listener.is_datagram && sockets.len() >= threads;
            let shared_count = if avoids_sharing { 0 } else { sockets.len() % threads };
            let mut shared = sockets.split_off(sockets.len() - shared_count);
            for (set, remaining_threads) in sets.iter_mut().zip((1..=threads).rev()) {
                let mut group = sockets.split_off(sockets.len() - sockets.len() / remaining_threads);
                if remaining_threads == 1 {
                    group.append(&mut shared);
                }
                for socket in &shared {
                    group.push(socket.try_clone()?);
                }
                set.all.push((Arc::clone(&listener), group));
            }
        }

        // The takeover covers all sockets and must be completed once, so only one set carries it.
        if let Some(first) = sets.first_mut() {
            first.takeover = self.takeover;
        }
        Ok(sets)
    }

    /// Completes the takeover of a previous worker's sockets, if there is one. Must follow [`Self::split`].
    pub(crate) fn activate(&mut self, plan: &Plan) -> io::Result<()> {
        match self.takeover.take() {
            Some(takeover) => takeover.complete(plan),
            None => Ok(()),
        }
    }
}

/// Binds every listening address in the configuration, reusing the sockets `offered` by another process. On
/// failure, returns one error per address that could not be bound.
pub fn bind(plan: &Plan, offered: &Offered) -> Result<Sockets, Vec<BindError>> {
    if plan.threads > 1 && plan.binds.iter().any(|spec| spec.listener.exposes) {
        prepare_to_give();
    }
    let specs = plan.binds.iter().collect();
    let Some(offer) = &offered.predecessor else {
        return bind_specs(specs, |spec| bind_one(spec, socket_count(spec, plan.threads), offered));
    };
    let mut takeover = Takeover::default();
    let sockets = bind_specs(specs, |spec| takeover.bind(spec, socket_count(spec, plan.threads), offer))?;
    Ok(Sockets { takeover: Some(takeover), ..sockets })
}

/// Binds the addresses that a reload adds, and Unix sockets whose file was deleted. `plan` is the new
/// configuration, and `known` is the result of [`super::addresses`] for the old one. On failure, returns one error
/// per address that could not be bound.
pub fn bind_new(known: &[String], plan: &Plan) -> Result<Sockets, Vec<BindError>> {
    let (mut added, kept) = reload::added_and_kept(known, plan);
    let invalid = kept.iter().filter_map(|spec| Some(BindError::new(spec, options::validate(spec).err()?)));
    let invalid: Vec<_> = invalid.collect();
    if !invalid.is_empty() {
        return Err(invalid);
    }

    added.extend(kept.into_iter().filter(|spec| socket_file::is_lost(spec)));
    bind_specs(added, |spec| bind_one(spec, socket_count(spec, plan.threads), &Offered::default()))
}

fn bind_specs(
    specs: Vec<&BindSpec>,
    mut bind: impl FnMut(&BindSpec) -> Result<Vec<Socket>, Failure>,
) -> Result<Sockets, Vec<BindError>> {
    // Binding a Unix socket replaces its file, which a running process may be using. The first pass therefore only
    // checks that the file can be created, and the second binds it once all other addresses have succeeded.
    let mut sockets = Sockets::default();
    let mut errors = Vec::new();
    for spec in &specs {
        let result = match socket_file::path(spec) {
            Some(path) => socket_file::dry_run(spec, path).map(|_| Vec::new()),
            None => bind(spec),
        };
        match result {
            Ok(bound) => sockets.all.push((Arc::clone(&spec.listener), bound)),
            Err(failure) => errors.push(BindError::new(spec, failure)),
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }

    for (spec, (_, bound)) in specs.into_iter().zip(&mut sockets.all) {
        if socket_file::path(spec).is_some() {
            *bound = bind(spec).map_err(|failure| vec![BindError::new(spec, failure)])?;
        }
    }
    Ok(sockets)
}

fn protocol(spec: &BindSpec) -> &'static str {
    let [ipv4, ipv6, unix, abstract_socket] = if spec.options.is_quic() {
        ["quic4", "quic6", "uxdg", "abns_dgram"]
    } else if spec.listener.is_datagram {
        ["udp4", "udp6", "uxdg", "abns_dgram"]
    } else {
        ["tcpv4", "tcpv6", "unix_stream", "abns_stream"]
    };
    match spec.address {
        Address::Inet { host: Host::Ip(IpAddr::V6(_)) | Host::AnyV6, .. } => ipv6,
        Address::Abstract(..) => abstract_socket,
        Address::Unix(_) => unix,
        _ => ipv4,
    }
}

/// Strips Rust's `(os error N)` suffix so that the error reads like `strerror` output.
fn strip_error_number(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::other(nix::errno::Errno::from_raw(code).desc()),
        None => error,
    }
}

/// The operation that failed, in HAProxy's wording, and its error.
pub(super) type Failure = (&'static str, io::Error);

/// Returns the number of sockets for an IP address.
fn socket_count(spec: &BindSpec, threads: usize) -> usize {
    if spec.listener.has_one_socket { 1 } else { threads }
}

/// Returns the value for `IPV6_V6ONLY`, or `None` to keep the default of `net.ipv6.bindv6only`.
pub(super) fn v6_only(options: &BindOptions) -> Option<bool> {
    (options.v6only || options.v4v6).then_some(options.v6only)
}

pub(super) fn bind_one(spec: &BindSpec, count: usize, offered: &Offered) -> Result<Vec<Socket>, Failure> {
    let takeover_failure = |error: io::Error| ("cannot take over socket", error);
    match &spec.address {
        Address::Inet { host, ports, .. } => {
            let address = resolve(host, ports.0)?;
            let listener = &spec.listener;
            if listener.permit.is_none() && listener.is_transferable && !listener.is_datagram {
                let adopted = offered.inet(spec, address).map_err(takeover_failure)?;
                if !adopted.is_empty() {
                    return adopted.into_iter().map(|socket| adopt_inet(spec, socket)).collect();
                }
            }

            let sockets = inet_group(spec, address, count)?;
            if listener.permit.is_some() {
                // Do not listen yet: the accepting thread calls `listen` once this node holds the VIP lease.
                return Ok(sockets);
            }
            sockets.into_iter().map(|socket| listen(spec, socket)).collect()
        }
        Address::Unix(path) => {
            let path = path.as_path();
            let adopted = offered.unix(path).map_err(takeover_failure)?;
            if adopted.is_empty() || socket_file::is_lost(spec) {
                return socket_file::bind(spec, path).map(|socket| vec![socket]);
            }
            socket_file::dry_run(spec, path)?.apply(path)?;
            adopted.into_iter().map(|socket| listen(spec, socket)).collect()
        }
        Address::Abstract(name, is_exact) => {
            let name = abstract_name(&marked_name(name, *is_exact));
            let adopted = offered.named(&name).map_err(takeover_failure)?;
            if !adopted.is_empty() {
                return adopted.into_iter().map(|socket| listen(spec, socket)).collect();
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
            spec.socket.apply_md5_key(&socket).map_err(|error| ("cannot set the TCP MD5 key", error))?;
            if socket.protocol().is_ok_and(|protocol| protocol == Some(Protocol::TCP)) {
                spec.socket.tune(&socket);
                options::set_tcp_options(spec, &socket)?;
            }
            Ok(vec![socket])
        }
        // A reverse HTTP listener has no socket; lb opens its connections itself.
        Address::Other(..) if spec.listener.reverse_http.is_some() => Ok(Vec::new()),
        _ => Err(("unsupported address", io::ErrorKind::Unsupported.into())),
    }
}

/// Resolves a host to a socket address. Hostnames are resolved only once, at bind time.
pub(super) fn resolve(host: &Host, port: u16) -> Result<SocketAddr, Failure> {
    Ok(match host {
        Host::Any | Host::AnyV4 => SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port),
        Host::AnyV6 => SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port),
        Host::Ip(ip) => SocketAddr::new(*ip, port),
        Host::Name(name) => std::net::ToSocketAddrs::to_socket_addrs(&(name.as_str(), port))
            .map_err(|error| ("could not resolve address", error))?
            .next()
            .ok_or(("invalid address", io::ErrorKind::InvalidInput.into()))?,
    })
}

/// Binds `count` sockets without listening on them. With `noreuseport`, they are duplicates of one socket.
pub(super) fn inet_group(spec: &BindSpec, address: SocketAddr, count: usize) -> Result<Vec<Socket>, Failure> {
    if spec.shares_port {
        return (0..count).map(|_| bind_inet(spec, address)).collect();
    }
    let socket = bind_inet(spec, address)?;
    (0..count).map(|_| socket.try_clone().map_err(|error| ("cannot duplicate socket", error))).collect()
}

fn bind_inet(spec: &BindSpec, address: SocketAddr) -> Result<Socket, Failure> {
    let create = |error| ("cannot create receiving socket", error);
    let options = &spec.options;
    let domain = Domain::for_address(address);
    let socket = spec.socket.open(domain, socket_type(spec)).map_err(create)?;
    // On a datagram socket, `SO_REUSEADDR` would let any other user bind the same port.
    socket.set_reuse_address(!spec.listener.is_datagram).map_err(create)?;
    socket.set_reuse_port(spec.shares_port).map_err(create)?;

    if address.is_ipv6()
        && let Some(only) = v6_only(options)
    {
        socket.set_only_v6(only).map_err(|error| ("cannot set IPV6_V6ONLY", error))?;
    }
    if let Some(interface) = &options.interface {
        socket
            .bind_device(Some(interface.as_bytes()))
            .map_err(|error| ("cannot bind listener to device", error))?;
    }
    options::set_privileged(spec, &socket)?;
    if spec.listener.permit.is_some() {
        // Enable `IP_FREEBIND`, because the VIP may not be assigned to any local interface yet.
        let free =
            if address.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) };
        free.map_err(|error| ("cannot bind to the VIP with IP_FREEBIND", error))?;
    }

    if !spec.listener.is_datagram {
        options::set_tcp_options(spec, &socket)?;
    }
    socket.bind(&address.into()).map_err(|error| ("cannot bind socket", error))?;
    socket.set_nonblocking(true).map_err(|error| ("cannot make socket non-blocking", error))?;
    Ok(socket)
}

/// Applies the `bind` options to a socket inherited from another process. Also calls `listen` again,
/// because that process may have paused the listener.
fn adopt_inet(spec: &BindSpec, socket: Socket) -> Result<Socket, Failure> {
    options::update(spec, &socket, options::ASSUMED_INHERITED)?;
    listen(spec, socket)
}

pub(super) fn socket_type(spec: &BindSpec) -> Type {
    if spec.listener.is_datagram { Type::DGRAM } else { Type::STREAM }
}

pub(super) fn listen(spec: &BindSpec, socket: Socket) -> Result<Socket, Failure> {
    if !spec.listener.is_datagram {
        socket.listen(spec.backlog).map_err(|error| ("cannot listen to socket", error))?;
    }
    socket.set_nonblocking(true).map_err(|error| ("cannot make socket non-blocking", error))?;
    Ok(socket)
}

/// Adopts a socket inherited from the parent process (`fd@N`).
fn inherited(fd: i32, kind: Type) -> Result<Socket, Failure> {
    let borrow = || -> io::Result<Socket> {
        let socket = Socket::from(lb_wire::sys::descriptors::duplicate(fd)?);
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
