//! The privileged thread that sends probes and reports the replies.
//!
//! A node without a quorum probes to find out whether it may hold the VIPs. One probe has up to three parts:
//!
//! - *Signals*: broadcasts that inform the peer that this node holds the VIPs, or wants to.
//! - ARP or NDP *queries* for the VIPs. A reply is another host's *claim*. A *sweep* queries all VIPs over several probes.
//! - A ping to the tie-breaker, whose reply shows that this node is still connected.
//!
//! A router with proxy ARP replies for every address, and would look like a holder. It is recognised, and then ignored,
//! because it also replies for a *decoy* address that no host has.

use super::lan::LanService;
use super::signal::Signals;
use super::target::Target;
use super::topology::{Link, Lookup, Mac, Topology};
use super::{ProbeSettings, Report, Request};
use crate::kernel::{InterfaceAddress, frames};
use crate::pair::{Findings, PROBES_PER_SWEEP, Probe, ProbeEvent};
use crate::urgency;
use lb_wire::channel::Channel;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, SockaddrStorage, recvfrom, sendto};
use parking_lot::Mutex;
use socket2::{Domain, SockFilter, Socket, Type};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Interval at which the default gateway and the interfaces are looked up again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a request after which the thread stops reading the LAN's ARP traffic.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of packets read from one socket per wake-up.
const MAX_PACKETS_PER_POLL: usize = 1024;
/// Number of VIPs up to which every probe of a sweep queries all of them.
const MIN_SWEEP_BATCH: usize = 8;
/// Addresses that no host has (RFC 5737, RFC 3849). A host that answers for one is a proxy, whose claims to the VIPs
/// do not indicate another holder.
const DECOY_V4: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 211));
const DECOY_V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xdec0, 0, 0x6c62, 0x91e4, 0x3b07, 0xd3a5));
/// Maximum number of proxies that are remembered.
const MAX_PROXIES: usize = 8;

/// The privileged helper that owns the raw sockets, and sends a probe whenever the cluster thread requests one.
#[derive(Debug)]
pub struct ProbeService {
    channel: Channel<Report, Request>,
    vips: Vec<InterfaceAddress>,
    updates: Arc<Mutex<Option<Vec<InterfaceAddress>>>>,
    /// Index of the VIP that every query includes: the last one that another host claimed.
    last_claimed_index: usize,
    /// Index of the VIP whose turn to be queried comes next.
    cursor: usize,
    signals: Signals,
    /// Packet socket for ARP on all interfaces. It also sends every frame.
    arp: Socket,
    /// Packet socket for neighbour advertisements on all interfaces.
    ndp: Socket,
    links: BTreeMap<String, Link>,
    /// The paths over which the tie-breaker is pinged.
    targets: Vec<Target>,
    lookup: Arc<Lookup>,
    pending_lookup: Option<JoinHandle<io::Result<Topology>>>,
    last_lookup: Instant,
    last_request: Option<Instant>,
    /// Whether this node held the VIPs when it last queried them.
    holds: bool,
    /// Hosts that have answered for a decoy, newest first.
    arp_proxies: VecDeque<Mac>,
    last_claim: Option<(Mac, IpAddr)>,
    reported: Findings,
    pub(super) lan: Option<LanService>,
}

impl ProbeService {
    pub(super) fn new(channel: Channel<Report, Request>, settings: &ProbeSettings) -> io::Result<Self> {
        let vips = settings.vips.clone();
        let lookup = Lookup::new(&vips, settings.is_pair, settings.tie_breaker);
        let mut signals = Signals::default();
        let interface_vips = vips.iter().map(|vip| vip.ip).collect();
        signals.set_vips(if vips.is_empty() { settings.identifiers.clone() } else { interface_vips });
        Ok(Self {
            channel,
            signals,
            updates: Arc::default(),
            vips,
            last_claimed_index: 0,
            cursor: 0,
            arp: packet_socket(frames::ARP, None)?,
            ndp: packet_socket(frames::IPV6, Some(&frames::advertisements_only()))?,
            links: BTreeMap::new(),
            targets: Vec::new(),
            lookup: Arc::new(lookup),
            pending_lookup: None,
            last_lookup: Instant::now(),
            last_request: None,
            holds: false,
            arp_proxies: VecDeque::new(),
            last_claim: None,
            reported: Findings::default(),
            lan: None,
        })
    }

    /// Returns the slot from which the threads read a new list of VIPs before their next probe.
    pub fn updates(&self) -> Arc<Mutex<Option<Vec<InterfaceAddress>>>> {
        Arc::clone(&self.updates)
    }

    /// Like [`Self::spawn`], but detaches the thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(self) -> io::Result<()> {
        self.spawn().map(drop)
    }

    /// Spawns the probing thread, which exits when the node closes the channel.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn spawn(mut self) -> io::Result<JoinHandle<()>> {
        let builder = std::thread::Builder::new().name("lb-lan".into());
        let lan = match self.lan.take() {
            Some(lan) => Some(builder.spawn(move || lan.run())?),
            None => None,
        };
        let run = move || {
            while self.serve().is_ok() {
                urgency::pace();
            }
            // The panic hook has already reported any panic of these threads.
            if let Some(thread) = self.pending_lookup.take() {
                let _ = thread.join();
            }
            if let Some(thread) = lan {
                let _ = thread.join();
            }
        };
        urgency::spawn("lb-probe", run)
    }

    /// Waits for a request or, unless the thread `is_idle`, for a packet.
    fn wait(&self, is_idle: bool) {
        let mut fds = vec![self.channel.as_fd()];
        if !is_idle {
            fds.extend([self.arp.as_fd(), self.ndp.as_fd()]);
            fds.extend(self.targets.iter().map(|target| target.socket.as_fd()));
        }
        let mut sources: Vec<_> = fds.into_iter().map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        // An interruption only shortens the wait.
        let _ = poll(&mut sources, PollTimeout::NONE);
    }

    /// Waits for network packets and probe requests, and handles them. Fails once the node has closed the channel.
    fn serve(&mut self) -> io::Result<()> {
        let is_idle = self.last_request.is_none_or(|at| at.elapsed() > IDLE_TIMEOUT);
        self.wait(is_idle);

        // Read the request before the frames, so that no ARP reply is attributed to a request made after its arrival.
        let request = self.channel.try_receive()?;
        let (reports, has_read_all) = self.read_packets();
        // Packets that queued up while the thread was idle are out of date.
        let mut has_reported_all = true;
        if !is_idle {
            has_reported_all = reports.iter().try_for_each(|report| self.channel.send(report)).is_ok();
        }

        let Some(Request(sequence, probe)) = request else { return Ok(()) };
        self.last_request = Some(Instant::now());
        let has_changed = self.apply_reloaded_vips();
        if let Err(error) = self.refresh(is_idle || has_changed) {
            tracing::debug!("cluster: cannot look up the interfaces and routes: {error}");
        }
        self.report_findings();

        match self.broadcast(probe) {
            Err(error) => tracing::debug!("cluster: cannot probe the VIPs: {error}"),
            // The tie-breaker's reply lets this node hold the VIPs. Skip the ping if another host's claim may still be
            // unread or unreported.
            Ok(()) if !(has_read_all && has_reported_all) => {}
            Ok(()) => {
                self.probe_tie_breaker(sequence);
                if probe.sweep && self.are_queries_conclusive() {
                    // A lost report only prolongs the sweep.
                    let _ = self.channel.send(&Report::Event(ProbeEvent::Swept));
                }
            }
        }
        Ok(())
    }

    fn are_queries_conclusive(&self) -> bool {
        !self.vips.is_empty() && self.arp_proxies.is_empty()
    }

    fn report_findings(&mut self) {
        let findings = Findings {
            tie_breaker: self.targets.first().map(|target| target.path.ip),
            claim: self.last_claim,
            are_queries_conclusive: self.are_queries_conclusive(),
        };
        if findings != self.reported && self.channel.send(&Report::Findings(findings)).is_ok() {
            self.reported = findings;
        }
    }

    /// Switches to a new list of VIPs, and returns whether there was one.
    fn apply_reloaded_vips(&mut self) -> bool {
        // Do not wait for the lock: the thread that checks the LANs also takes it, and runs at a lower priority.
        let is_new = |vips: &&Vec<InterfaceAddress>| !vips.is_empty() && **vips != self.vips;
        let Some(vips) = self.updates.try_lock().and_then(|slot| slot.as_ref().filter(is_new).cloned())
        else {
            return false;
        };

        self.signals.set_vips(vips.iter().map(|vip| vip.ip).collect());
        self.lookup = Arc::new(Lookup::new(&vips, self.lookup.is_pair, self.lookup.tie_breaker));
        self.vips = vips;
        self.last_claimed_index = 0;
        self.cursor = 0;
        true
    }

    /// Returns the reports for the received packets, and whether no frame is left. The tie-breaker's replies come
    /// last: the node may take the VIPs when it receives one, so it must have received every earlier conflict.
    fn read_packets(&mut self) -> (Vec<Report>, bool) {
        let echoes = self.targets.iter_mut().flat_map(|target| target.read_echoes(MAX_PACKETS_PER_POLL));
        let mut answered: Vec<u16> = echoes.collect();
        let mut reports = Vec::new();
        let mut has_read_all = self.read_frames(self.arp.as_raw_fd(), &mut reports, &mut answered);
        if has_read_all {
            has_read_all = self.read_frames(self.ndp.as_raw_fd(), &mut reports, &mut answered);
        }

        if has_read_all {
            reports.extend(answered.into_iter().map(Report::Answered));
        }
        reports.dedup();
        (reports, has_read_all)
    }

    /// Collects the events and the answered probes from a packet socket. Returns whether no frame is left.
    fn read_frames(&mut self, socket: RawFd, reports: &mut Vec<Report>, answered: &mut Vec<u16>) -> bool {
        let mut buffer = [0; 128];
        for _ in 0..MAX_PACKETS_PER_POLL {
            let Ok((length, from)) = recvfrom::<SockaddrStorage>(socket, &mut buffer) else { return true };
            let ingress = from.and_then(|from| u32::try_from(from.as_link_addr()?.ifindex()).ok());
            let frame = buffer.get(..length).unwrap_or_default();

            for target in &mut self.targets {
                if let Some(sequence) = target.match_reply(frame) {
                    answered.push(sequence);
                }
            }
            reports.extend(self.classify(frame, ingress).into_iter().map(Report::Event));
        }
        false
    }

    /// Returns the events for a frame in which another host claims a VIP or sends a signal.
    fn classify(&mut self, frame: &[u8], ingress: Option<u32>) -> Vec<ProbeEvent> {
        match frames::parse_claim(frame) {
            Some((mac, _)) if self.is_own(mac) => Vec::new(),
            Some((mac, ip)) if self.is_decoy(ip) => {
                if !self.arp_proxies.contains(&mac) {
                    self.arp_proxies.truncate(MAX_PROXIES - 1);
                    self.arp_proxies.push_front(mac);
                }
                Vec::new()
            }
            Some((mac, ip)) if self.lookup.vips.contains(&ip) && !self.arp_proxies.contains(&mac) => {
                self.last_claim = Some((mac, ip));
                self.last_claimed_index = self.vips.iter().position(|vip| vip.ip == ip).unwrap_or_default();
                // A holder's own announcement can arrive on a second interface in the same LAN. With a virtual MAC
                // address, only that interface distinguishes it from another host's claim.
                let link =
                    self.vips.get(self.last_claimed_index).and_then(|vip| self.links.get(&vip.interface));
                let is_own_announcement =
                    self.holds && link.zip(ingress).is_some_and(|(link, index)| link.index != index);
                if is_own_announcement { Vec::new() } else { vec![ProbeEvent::Conflict] }
            }
            _ => self.signals.decode(frame),
        }
    }

    /// Returns whether `ip` serves as a decoy. Only a pair uses decoys. In a larger cluster, probes follow an
    /// operator's command, and the operator can override a proxy's claims.
    fn is_decoy(&self, ip: IpAddr) -> bool {
        self.lookup.is_pair && [DECOY_V4, DECOY_V6].contains(&ip) && !self.lookup.vips.contains(&ip)
    }

    /// Returns whether `mac` is this host's, which may answer its own query on any interface.
    fn is_own(&self, mac: Mac) -> bool {
        self.links.values().any(|link| link.mac == mac)
    }

    /// Sends the signals and the queries of `probe`.
    fn broadcast(&mut self, probe: Probe) -> io::Result<()> {
        let queried = self.select_vips(probe);
        let link_of = |vip: &InterfaceAddress| self.links.get(&vip.interface).ok_or(Errno::ENODEV);
        let Some(first) = self.vips.first().map(link_of).transpose()? else {
            // No VIP is on an interface, so there is nothing to query. Signals still prevent two holders if the network
            // carries them. Many networks do not, so errors are ignored.
            for link in self.targets.iter().map(|target| &target.link).filter(|link| link.has_arp) {
                for frame in self.signals.encode(link.mac, probe) {
                    let _ = send_frame(&self.arp, link, &(frames::ARP, frame));
                }
            }
            return Ok(());
        };

        // Also send the signals on the tie-breaker's LAN, in case the holder is cut off from the VIP's LAN.
        let others = self.targets.iter().map(|target| &target.link).filter(|link| link.index != first.index);
        for link in others.chain([first]) {
            for frame in self.signals.encode(link.mac, probe) {
                send_frame(&self.arp, link, &(frames::ARP, frame))?;
            }
        }

        let mut decoys = BTreeSet::new();
        for vip in queried.into_iter().filter_map(|index| self.vips.get(index)) {
            let link = link_of(vip)?;
            // The decoy goes first, so that a proxy is known before its claim to the VIP arrives.
            let decoy = if vip.ip.is_ipv4() { DECOY_V4 } else { DECOY_V6 };
            if self.is_decoy(decoy) && decoys.insert((link.index, decoy)) {
                send_frame(&self.arp, link, &frames::probe(link.mac, decoy))?;
            }
            send_frame(&self.arp, link, &frames::probe(link.mac, vip.ip))?;
        }
        Ok(())
    }

    /// Returns the indexes of the VIPs to query. One is enough to find the peer, which holds all or none. The
    /// others take turns, to find foreign hosts.
    fn select_vips(&mut self, probe: Probe) -> BTreeSet<usize> {
        let count = self.vips.len();
        if !probe.vips || count == 0 {
            return BTreeSet::new();
        }
        self.holds = probe.holds;
        let batch = if probe.sweep {
            count.div_ceil(PROBES_PER_SWEEP).max(MIN_SWEEP_BATCH)
        } else if probe.holds {
            1
        } else {
            0
        };

        let turns = self.cursor..self.cursor + batch;
        self.cursor = turns.end % count;
        turns.map(|index| index % count).chain([self.last_claimed_index]).collect()
    }

    fn probe_tie_breaker(&mut self, sequence: u16) {
        for target in &mut self.targets {
            let pinged = target.ping(sequence);
            let solicited = match target.solicit(sequence) {
                Some(frame) => send_frame(&self.arp, &target.link, &frame),
                None => Ok(()),
            };
            if let Err(error) = pinged.and(solicited) {
                tracing::debug!("cluster: cannot probe the tie-breaker: {error}");
            }
        }
    }

    /// Keeps the interfaces and paths current. While a holder may depend on the probes, the lookup runs on another
    /// thread, because it can block.
    fn refresh(&mut self, is_outdated: bool) -> io::Result<()> {
        let finished =
            self.pending_lookup.take_if(|thread| thread.is_finished()).and_then(|thread| thread.join().ok());
        let lacks_path = self.lookup.is_pair && self.targets.is_empty();
        if is_outdated {
            self.last_lookup = Instant::now();
            return self.set_topology(self.lookup.run()?);
        }

        if self.pending_lookup.is_none() && (lacks_path || self.last_lookup.elapsed() >= REFRESH_INTERVAL) {
            self.last_lookup = Instant::now();
            let lookup = Arc::clone(&self.lookup);
            let builder = std::thread::Builder::new();
            self.pending_lookup = Some(builder.name("lb-lookup".into()).spawn(move || lookup.run())?);
        }
        if let Some(topology) = finished {
            self.set_topology(topology?)?;
        }
        Ok(())
    }

    fn set_topology(&mut self, Topology { links, paths }: Topology) -> io::Result<()> {
        self.links = links;
        let mut known = std::mem::take(&mut self.targets);
        for path in paths {
            let Some(link) = self.links.get(&path.interface).cloned() else { continue };
            let same = known.iter().position(|target| target.path == path && target.link.index == link.index);
            let mut target = match same {
                Some(index) => known.swap_remove(index),
                None => Target::open(path, link.clone())?,
            };
            target.link = link;
            self.targets.push(target);
        }
        Ok(())
    }
}

/// Opens a socket for the frames with the EtherType `protocol`, on all interfaces.
pub(super) fn packet_socket(protocol: u16, filter: Option<&[SockFilter; 8]>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::PACKET, Type::RAW, Some(i32::from(protocol.to_be()).into()))?;
    if let Some(filter) = filter {
        socket.attach_filter(filter)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

pub(super) fn send_frame(socket: &Socket, link: &Link, (protocol, frame): &(u16, Vec<u8>)) -> io::Result<()> {
    let to = crate::sys::link_address(link.index, *protocol).ok_or(Errno::ENODEV)?;
    sendto(socket.as_raw_fd(), frame, &to, MsgFlags::empty())?;
    Ok(())
}
