//! Selects and probes the addresses of a new node, for `lb cluster init` and `join`.

use crate::load::cluster::Network;
use crate::sys::reason;
use haproxy_cfg_parser::model::{Address, Config, Host};
use lb_vip::kernel::InterfaceAddress;
use lb_vip::pair::{PROBE_INTERVAL, PROBES_PER_SWEEP, Probe, ProbeEvent, Prober};
use lb_vip::tie_breaker;
use lb_wire::net::routes::{ip_of, source_for};
use nix::ifaddrs::getifaddrs;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

pub(super) const DEFAULT_PORT: u16 = 7000;
/// Number of ports from [`DEFAULT_PORT`] on that `init` tries.
const CANDIDATE_PORTS: u16 = 100;
/// Number of sweeps. A sweep is a series of ARP or NDP probes that queries each VIP at least once.
const SWEEPS: usize = 3;
pub(super) const NEEDS_ADDRESS: &str = "Name this machine's address with --address IP[:PORT].";

/// The value of `--address`.
#[derive(Clone, Copy, Default)]
pub(super) struct Requested {
    pub(super) ip: Option<IpAddr>,
    pub(super) port: Option<u16>,
}

impl Requested {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (ip, port) = match text.parse::<SocketAddr>() {
            Ok(address) => (address.ip(), Some(address.port())),
            Err(_) => (text.parse::<IpAddr>().map_err(|_| NEEDS_ADDRESS)?, None),
        };
        if ip.is_unspecified() || port == Some(0) {
            Err(NEEDS_ADDRESS)
        } else {
            Ok(Self { ip: Some(ip), port })
        }
    }

    pub(super) fn allows(self, address: SocketAddr) -> bool {
        self.ip.is_none_or(|ip| ip == address.ip()) && self.port.is_none_or(|port| port == address.port())
    }

    /// Returns the requested IP address, or else the local address that reaches `peer`. Temporary and deprecated
    /// addresses are avoided, because they expire, and so are the `vips`.
    pub(super) fn ip_towards(self, peer: IpAddr, vips: &[IpAddr]) -> Result<IpAddr, &'static str> {
        if let Some(ip) = self.ip {
            return Ok(ip);
        }

        let source = match source_for(peer) {
            Ok(source) if !source.is_unspecified() => source,
            _ => return Err(NEEDS_ADDRESS),
        };
        let network = Network::read();
        if network.is_unstable(source) || !source.is_loopback() && vips.contains(&source) {
            return network.source_for(peer, vips).ok_or(NEEDS_ADDRESS);
        }
        Ok(source)
    }
}

fn try_bind(address: SocketAddr) -> io::Result<()> {
    TcpListener::bind(address)?;
    UdpSocket::bind(address)?;
    Ok(())
}

/// Fails unless this machine can listen on `address`, by TCP and UDP.
pub(super) fn require_free(address: SocketAddr) -> Result<SocketAddr, String> {
    try_bind(address).map(|()| address).map_err(|error| {
        format!(
            "Cannot listen on {address}: {}. Is this a node already? Otherwise use --address.",
            reason(&error)
        )
    })
}

/// Returns the first port that neither this machine nor `config` uses. Every node will use the same one, so the
/// listeners on all addresses count, except those on `vips`.
pub(super) fn free_port(ip: IpAddr, config: &Config, vips: &[IpAddr]) -> Option<u16> {
    let proxies = config.proxies.iter().flat_map(|proxy| &proxy.binds);
    let log_binds =
        config.log_forwards.iter().flat_map(|section| section.binds.iter().chain(&section.datagrams));
    let stats_binds = config.global.stats_sockets.iter().map(|socket| &socket.bind);
    let bind_lines = proxies
        .chain(log_binds)
        .chain(stats_binds)
        .chain(config.peers.iter().flat_map(|section| &section.bind));
    let peers =
        config.peers.iter().flat_map(|section| &section.peers).filter_map(|peer| peer.address.as_ref());
    let used: Vec<&Address> =
        bind_lines.flat_map(|line| &line.addresses).map(|(address, _)| address).chain(peers).collect();

    let is_configured = |port: u16| {
        used.iter().any(|address| match address {
            Address::Inet { host: Host::Ip(ip), .. } if vips.contains(ip) => false,
            Address::Inet { ports, .. } => (ports.0..=ports.1).contains(&port),
            _ => false,
        })
    };
    let is_bound = |port: u16| {
        try_bind(SocketAddr::new(ip, port)).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    (DEFAULT_PORT..DEFAULT_PORT + CANDIDATE_PORTS).find(|port| !is_configured(*port) && !is_bound(*port))
}

/// Fails if `vip` is an address of this machine, which another program then manages.
pub(super) fn require_absent(vip: IpAddr) -> Result<(), String> {
    match getifaddrs().into_iter().flatten().find(|entry| entry.address.as_ref().and_then(ip_of) == Some(vip))
    {
        Some(entry) => Err(format!(
            "{vip} is already an address of {}. Stop the program that manages it, or remove it.",
            entry.interface_name.split(':').next().unwrap_or_default()
        )),
        None => Ok(()),
    }
}

/// Returns whether another machine answers ARP or NDP queries for one of `vips`.
///
/// # Errors
/// Fails if no query can be sent, as without `CAP_NET_RAW`.
pub(super) fn is_claimed(vips: Vec<InterfaceAddress>) -> io::Result<bool> {
    let (mut prober, service) = tie_breaker::open_queries(vips)?;
    service.start()?;
    let mut has_completed_sweep = false;
    for _ in 0..SWEEPS * PROBES_PER_SWEEP {
        prober.send(Probe { vips: true, sweep: true, ..Probe::default() });
        std::thread::sleep(PROBE_INTERVAL);
        while let Some(event) = prober.receive() {
            if event == ProbeEvent::Conflict {
                return Ok(true);
            }
            has_completed_sweep |= event == ProbeEvent::Swept;
        }
    }
    if has_completed_sweep { Ok(false) } else { Err(io::Error::other("the interface is missing or down")) }
}
