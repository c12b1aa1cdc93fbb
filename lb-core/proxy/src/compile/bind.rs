//! Compiles `bind` lines into listeners, one per address and port.
//!
//! In a cluster, a node may accept connections to a virtual IP (VIP) only while it holds that VIP's *lease*. Each
//! listener therefore records the leases of the VIPs that reach it.

use super::ids::IdAllocator;
use super::{Options, Vip, line_error, registry, tls};
use crate::model::peers::Section;
use crate::model::plan::{BindSpec, Context, Plan, guid};
use crate::model::proxy::{Calls, Listener};
use haproxy_cfg_parser::Diagnostic;
use haproxy_cfg_parser::model::{self, Address, Host, ProxyKind};
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting;
use lb_tls::Endpoint;
use lb_wire::lease::{Covered, ListenLeases};
use lb_wire::net::SocketOptions;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// Compiles a proxy's `bind` lines. A port range yields one listener per port.
pub(super) fn binds(
    proxy: &model::Proxy,
    options: &Options<'_>,
    leases: &ListenLeases,
    context: &mut Context<'_>,
) -> Vec<BindSpec> {
    let kind = if proxy.kind == ProxyKind::Frontend { "frontend" } else { "proxy" };
    let backlog = proxy.backlog.unwrap_or_else(|| to_u32(proxy.maxconn.unwrap_or(options.maxconn)));
    let mut specs = Vec::new();
    let mut ids = IdAllocator::new(proxy.binds.iter().filter_map(|line| line.options.id), 1);
    let has_quic = !context.config.global.disables_quic();
    for line in proxy.binds.iter().filter(|line| has_quic || !line.options.is_quic()) {
        let adjusted = with_unix_defaults(line, &context.config.global);
        let line = adjusted.as_ref().unwrap_or(line);
        let vips = Some((options.held, leases));
        let has_socket_stats = proxy.options.has(setting::OPTION_SOCKET_STATS);
        let bind_context = BindContext {
            kind,
            proxy: &proxy.name,
            backlog,
            level: None,
            previous: options.previous,
            vips,
            stats_threads: has_socket_stats.then_some(options.threads),
            tls: tls::endpoint(line, proxy, options, context),
            hardening: context.config.hardening.of_bind(line.options.get(setting::HTTP_HARDENING)),
            peers: None,
        };
        append_listeners(line, bind_context, &mut ids, &mut specs);
    }
    specs
}

/// Completes `specs` with the socket options of their lines and of the `global` section.
pub(super) fn set_socket_options(
    specs: &mut [BindSpec],
    config: &model::Config,
    vips: &[Vip],
) -> Vec<Diagnostic> {
    let mut context = Context::new(config, None);
    for spec in specs {
        let is_v6_wildcard = match &spec.address {
            Address::Inet { host: Host::Ip(ip), .. } => ip.is_ipv6() && ip.is_unspecified(),
            address => matches!(address, Address::Inet { host: Host::AnyV6, .. }),
        };
        spec.options.v6only |= is_v6_wildcard && !spec.options.v4v6 && has_unguarded_ipv4(vips);
        let side = if spec.listener.is_datagram {
            super::socket::Side::Datagram
        } else {
            super::socket::Side::Client
        };
        match super::socket::options(&spec.address_text, |key| spec.options.bytes(key), side, &config.global)
        {
            Ok(socket) if socket.namespace.is_some() && !matches!(spec.address, Address::Inet { .. }) => {
                context.error(&spec.place, "'bind' : 'namespace' requires an IP address.");
            }
            Ok(socket) if matches!(spec.address, Address::Inet { .. } | Address::Fd(_)) => {
                spec.socket = socket
            }
            Ok(socket) if socket.md5_key.is_some() => {
                context.error(&spec.place, "'bind' : 'tcp-md5sig' requires an IP address.");
            }
            Ok(_) => {}
            Err(reason) => context.error(&spec.place, format!("'bind {}' : {reason}", spec.address_text)),
        }

        // Two kinds of listeners need `SO_REUSEPORT` even under `noreuseport`, so that each thread has its own socket:
        // - A VIP listener (one with a `permit`), because each thread opens and closes its socket with the lease.
        // - A UDP or QUIC listener, because threads that shared a socket would each get a part of a client's session.
        let has_datagram_sessions = spec
            .options
            .get(setting::DGRAM)
            .is_some_and(|kind| matches!(kind, setting::Datagrams::Udp | setting::Datagrams::Quic));
        spec.shares_port = !config.global.has(setting::NOREUSEPORT)
            || spec.listener.permit.is_some()
            || has_datagram_sessions;
    }
    context.take_diagnostics()
}

/// Returns whether a dual-stack wildcard would accept connections to an IPv4 VIP while another node holds it.
fn has_unguarded_ipv4(vips: &[Vip]) -> bool {
    vips.iter().any(|vip| vip.ip.is_ipv4() && !vip.guarded)
}

/// Applies `unix-bind` to a line that has Unix socket paths.
fn with_unix_defaults(line: &model::Bind, global: &model::Global) -> Option<model::Bind> {
    if global.unix_bind.is_empty()
        || !line.addresses.iter().any(|(address, _)| matches!(address, Address::Unix(_)))
    {
        return None;
    }
    let setting =
        |name: &str| global.unix_bind.iter().rfind(|(keyword, _)| keyword == name).map(|(_, value)| value);
    let mut line = line.clone();
    for (address, _) in &mut line.addresses {
        if let (Address::Unix(path), Some(prefix)) = (address, setting("prefix")) {
            *path = [&raw::bytes(prefix), path.as_bytes()].concat().into();
        }
    }

    let options = &mut line.options;
    options.mode = options.mode.or_else(|| u32::from_str_radix(setting("mode")?, 8).ok());
    if options.user.is_none() && options.uid.is_none() {
        options.user = setting("user").cloned();
        options.uid = setting("uid").and_then(|id| id.parse().ok());
    }
    if options.group.is_none() && options.gid.is_none() {
        options.group = setting("group").cloned();
        options.gid = setting("gid").and_then(|id| id.parse().ok());
    }
    Some(line)
}

/// Compiles the listeners of the `stats socket` lines, and of a cluster node's private socket.
pub(super) fn stats_sockets(config: &model::Config, previous: Option<&Plan>) -> Vec<BindSpec> {
    let lines = &config.global.stats_sockets;
    let mut specs = Vec::new();
    let mut ids = IdAllocator::new(lines.iter().filter_map(|line| line.bind.options.id), 1);
    for line in lines.iter().chain(&config.private_socket) {
        let level = Some(line.bind.options.level.unwrap_or_default());
        let bind_context = BindContext {
            kind: "frontend",
            proxy: "GLOBAL",
            backlog: 10,
            level,
            previous,
            vips: None,
            stats_threads: None,
            tls: None,
            hardening: model::ClientHardening::default(),
            peers: None,
        };
        append_listeners(&line.bind, bind_context, &mut ids, &mut specs);
    }
    specs
}

/// Compiles the listener on which a `peers` section accepts remote peers.
pub(super) fn peers_listeners(
    section: &Arc<Section>,
    line: &model::Bind,
    previous: Option<&Plan>,
) -> Vec<BindSpec> {
    let mut specs = Vec::new();
    let bind_context = BindContext {
        kind: "peers",
        proxy: &section.name,
        backlog: 64,
        level: None,
        previous,
        vips: None,
        stats_threads: None,
        // The listener itself has no TLS, because the `peers` section's task performs the handshake.
        tls: None,
        hardening: model::ClientHardening::default(),
        peers: Some(Arc::clone(section)),
    };
    append_listeners(line, bind_context, &mut IdAllocator::new(line.options.id.into_iter(), 1), &mut specs);
    specs
}

/// Returns errors for two misplaced options: `cluster-write` on a `bind` line and `ssl` on a `stats socket`
/// line.
pub(super) fn check_misplaced_keywords(config: &model::Config) -> Vec<Diagnostic> {
    let log_forward_binds = config.log_forwards.iter().flat_map(|section| &section.binds);
    let lines = config.proxies.iter().flat_map(|proxy| &proxy.binds).chain(log_forward_binds);
    let mut errors = Vec::new();
    for line in lines.filter(|line| line.options.cluster_write) {
        errors
            .push(line_error(&line.place, "'bind' : 'cluster-write' is only valid on 'stats socket' lines."));
    }

    // lb does not support `ssl` on a `stats socket`. Ignoring the option would be unsafe, because it would
    // also skip any client certificate check.
    for socket in &config.global.stats_sockets {
        if socket.bind.options.ssl {
            errors
                .push(line_error(&socket.bind.place, &format!("{}.", model::Refusal::EncryptedStatsSocket)));
        }
    }
    errors
}

/// Reports listening addresses of a type that HAProxy supports and lb does not.
pub(super) fn check_address_families(config: &model::Config) -> Vec<Diagnostic> {
    let proxies = || config.proxies.iter().filter(|proxy| !proxy.disabled).flat_map(|proxy| &proxy.binds);
    let log_forward_binds = config.log_forwards.iter().flat_map(|section| &section.binds);
    let lines = proxies()
        .chain(log_forward_binds)
        .chain(config.global.stats_sockets.iter().map(|socket| &socket.bind));

    let mut errors = Vec::new();
    for line in lines {
        for (address, text) in &line.addresses {
            if let Some(reason) = address_error(config, address) {
                errors.push(line_error(&line.place, &format!("'bind {text}' : {reason}.")));
            }
        }
    }
    errors
}

/// Returns why lb cannot listen on `address`.
fn address_error(config: &model::Config, address: &Address) -> Option<String> {
    match address {
        Address::Other(family, target) => match family.as_str() {
            "rhttp" => reverse_target_error(config, target),
            "quic" | "quic4" | "quic6" => Some("only HTTP frontends can listen on QUIC".to_owned()),
            _ => Some("lb cannot listen on this protocol".to_owned()),
        },
        Address::Sockpair(_) => Some(model::Refusal::SocketPairListener.to_string()),
        _ => None,
    }
}

/// Validates the server named by an `rhttp@` address. Returns an error message if it is unusable.
fn reverse_target_error(config: &model::Config, text: &str) -> Option<String> {
    let Some((backend, server)) = text.split_once('/') else {
        return Some(format!("Invalid server name: '{text}'"));
    };
    let mut proxies = config.proxies.iter();
    let Some(proxy) = proxies.find(|proxy| proxy.name == backend && proxy.kind.is_backend()) else {
        return Some(format!("No such backend: '{backend}'"));
    };
    let Some(line) = proxy.servers.iter().find(|line| line.name == server) else {
        return Some(format!("No such server: '{text}'"));
    };

    let has_option = |key: setting::Key<setting::Line, setting::Text>, value: &str| {
        line.get(key).is_some_and(|list| list.split(',').any(|word| word == value))
    };
    (!has_option(setting::PROTO, "h2") && !has_option(setting::ALPN, "h2")).then(|| {
        format!(
            "Cannot reverse connect with server '{text}' unless HTTP/2 is activated on it with either proto or alpn keyword"
        )
    })
}

/// Returns the reverse HTTP settings of an `rhttp@` address, for which lb connects out instead of
/// listening.
fn reverse_http(address: &Address, options: &model::BindOptions) -> Option<Calls> {
    let Address::Other(family, text) = address else { return None };
    if family != "rhttp" {
        return None;
    }
    let (backend, server) = text.split_once('/')?;
    Some(Calls {
        backend: backend.to_owned(),
        server: server.to_owned(),
        connections: options.nbconn.unwrap_or(1),
        standing: Default::default(),
        logged_status: Default::default(),
    })
}

/// Settings that a listener inherits from the section containing its `bind` line.
struct BindContext<'a> {
    /// The type of the section, for messages.
    kind: &'static str,
    proxy: &'a str,
    backlog: u32,
    /// The access level, for a `stats socket`.
    level: Option<model::Level>,
    previous: Option<&'a Plan>,
    /// The VIPs, and the leases that determine whether this node may listen on them.
    vips: Option<(&'a [Vip], &'a ListenLeases)>,
    /// Number of threads for which each listener needs counters. `None` unless `option socket-stats` is set.
    stats_threads: Option<usize>,
    /// The TLS endpoint, if the line has `ssl`.
    tls: Option<Arc<Endpoint>>,
    hardening: model::ClientHardening,
    /// The `peers` section, if this listener accepts peers rather than clients.
    peers: Option<Arc<Section>>,
}

/// Appends one listener for each address and port of `line`.
fn append_listeners(
    line: &model::Bind,
    section: BindContext<'_>,
    ids: &mut IdAllocator,
    specs: &mut Vec<BindSpec>,
) {
    let mut guids = guid::of_listeners(line).into_iter();
    for (address, text) in &line.addresses {
        // Threads that shared an inherited socket would each get a part of a QUIC handshake.
        let has_one_socket = line.options.has_one_socket_per_port(address)
            || line.options.is_quic() && matches!(address, Address::Fd(_));
        for (address, port) in each_port(address) {
            let id = line.options.id.unwrap_or_else(|| ids.allocate());
            let name = line.options.name.clone().unwrap_or_else(|| format!("sock-{id}"));
            let displayed_address = display_address(&address, text);

            let maxconn = line.options.maxconn.map_or(0, to_u32);
            let reverse_settings = reverse_http(&address, &line.options);
            let bound = specific_address(&address);

            // A listener that is bound to a VIP needs that VIP's lease. A wildcard listener receives connections to all
            // VIPs, so it needs all their leases. lb tests both kinds by connecting to `probe_address` from this host.
            let mut vip_lease = None;
            let mut wildcard_leases = None;
            let mut probe_address = None;
            if let Some((vips, leases)) = section.vips {
                match bound {
                    Some(bound) if vips.iter().any(|vip| vip.ip == bound.ip()) => {
                        vip_lease = Some(leases.of(bound.ip()));
                        probe_address = Some(bound);
                    }
                    None if !vips.is_empty() => {
                        wildcard_leases = Some(Covered::new(vips.iter().map(|vip| vip.ip), leases));
                        probe_address = wildcard_probe_address(&address, &line.options, vips);
                    }
                    _ => {}
                }
            }
            if !is_locally_reachable(&line.options) {
                probe_address = None;
            }

            let listener = Listener {
                connections: registry::listener_connections(
                    section.previous,
                    section.proxy,
                    &name,
                    &displayed_address,
                    maxconn,
                ),
                stats: section.stats_threads.map(|threads| {
                    registry::listener_stats(
                        section.previous,
                        section.proxy,
                        &name,
                        &displayed_address,
                        threads,
                    )
                }),
                guid: guids.next(),
                name,
                id,
                address: displayed_address,
                port,
                bound,
                accept_proxy: line.options.accept_proxy,
                accept_netscaler: line.options.accept_netscaler,
                // Reverse HTTP always uses HTTP/2.
                protocol: if reverse_settings.is_some() { Some(true) } else { forces_http2(&line.options) },
                tcp_only: stays_tcp(&line.options),
                is_transferable: [setting::NAMESPACE, setting::TCP_MD5SIG]
                    .iter()
                    .all(|key| !line.options.has(*key)),
                has_one_socket,
                is_datagram: line.options.has(setting::DGRAM),
                idle_ping: line.options.get(setting::IDLE_PING).filter(|time| !time.is_zero()),
                reverse_http: reverse_settings,
                tls: section.tls.clone(),
                hardening: section.hardening,
                level: section.level,
                peers: section.peers.clone(),
                exposes: line.options.expose_fd,
                may_write_cluster: line.options.cluster_write,
                frontend: Default::default(),
                successor: Default::default(),
                retired: Default::default(),
                closing: Default::default(),
                last_frontend: Default::default(),
                may_readmit: Default::default(),
                descriptors: Default::default(),
                handshakes: Default::default(),
                permit: vip_lease,
                covered: wildcard_leases,
                probe: probe_address.map(|address| registry::probe(section.previous, address)),
            };

            let backlog = line.options.backlog.unwrap_or(section.backlog);
            specs.push(BindSpec {
                kind: section.kind,
                proxy: section.proxy.to_owned(),
                address,
                place: line.place.clone(),
                options: line.options.clone(),
                address_text: text.clone(),
                socket: SocketOptions::default(),
                shares_port: true,
                backlog: i32::try_from(backlog).unwrap_or(i32::MAX),
                listener: Arc::new(listener),
            });
        }
    }
}

/// Returns whether an ordinary TCP connection from this host can reach the listener.
fn is_locally_reachable(options: &model::BindOptions) -> bool {
    options.interface.is_none()
        && !options.has(setting::DGRAM)
        && !options.has(setting::NAMESPACE)
        && !options.has(setting::TCP_MD5SIG)
}

/// Returns the argument of the last `proto` keyword.
fn proto(options: &model::BindOptions) -> Option<&str> {
    options.get(setting::PROTO)
}

/// Returns true for `proto none`, which prevents upgrading connections to HTTP.
fn stays_tcp(options: &model::BindOptions) -> bool {
    proto(options) == Some("none")
}

/// Returns `Some(true)` for `proto h2`, `Some(false)` for `proto h1`, or `None` if the client
/// chooses.
fn forces_http2(options: &model::BindOptions) -> Option<bool> {
    match proto(options) {
        Some("h2") => Some(true),
        Some("h1") => Some(false),
        _ => None,
    }
}

fn to_u32(n: u64) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}

/// Expands a port range into one address per port.
fn each_port(address: &Address) -> Vec<(Address, u16)> {
    match address {
        Address::Inet { host, ports, offset } => (ports.0..=ports.1.max(ports.0))
            .map(|port| (Address::Inet { host: host.clone(), ports: (port, port), offset: *offset }, port))
            .collect(),
        other => vec![(other.clone(), 0)],
    }
}

/// Returns the local address of connections to this listener, or `None` for a wildcard.
fn specific_address(address: &Address) -> Option<SocketAddr> {
    match address {
        Address::Inet { host: Host::Ip(ip), ports, .. } if !ip.is_unspecified() && ports.0 != 0 => {
            Some(SocketAddr::new(*ip, ports.0))
        }
        _ => None,
    }
}

/// Returns the loopback address to connect to when testing that a wildcard listener works. Returns `None` if
/// the wildcard includes no VIP.
fn wildcard_probe_address(
    address: &Address,
    options: &model::BindOptions,
    vips: &[Vip],
) -> Option<SocketAddr> {
    let Address::Inet { host, ports, .. } = address else { return None };
    let is_dual_stack_default = || !has_unguarded_ipv4(vips) && lb_wire::net::is_dual_stack_by_default();
    let is_dual_stack = || !options.v6only && (options.v4v6 || is_dual_stack_default());
    let (accepts_ipv4, accepts_ipv6) = match host {
        Host::Any | Host::AnyV4 => (true, false),
        Host::AnyV6 => (is_dual_stack(), true),
        Host::Ip(ip) if ip.is_unspecified() => (ip.is_ipv4() || is_dual_stack(), ip.is_ipv6()),
        Host::Ip(_) | Host::Name(_) => (false, false),
    };
    let vip = vips.iter().find(|vip| if vip.ip.is_ipv4() { accepts_ipv4 } else { accepts_ipv6 })?;
    let loopback = match vip.ip {
        IpAddr::V4(_) => IpAddr::from(Ipv4Addr::LOCALHOST),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    (ports.0 != 0).then(|| SocketAddr::new(loopback, ports.0))
}

/// Formats an address for messages and statistics.
fn display_address(address: &Address, text: &str) -> String {
    match address {
        Address::Inet { host: Host::Ip(ip), ports, .. } => format!("{ip}:{}", ports.0),
        Address::Inet { host: Host::AnyV6, ports, .. } => format!(":::{}", ports.0),
        Address::Inet { host: Host::Any | Host::AnyV4, ports, .. } => format!("0.0.0.0:{}", ports.0),
        _ => text.to_owned(),
    }
}
