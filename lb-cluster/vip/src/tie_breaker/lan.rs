//! The privileged thread that checks whether a node still reaches any host on the LANs of its VIPs.
//!
//! Heartbeats already test the interface that carries the cluster's traffic. On each other interface, the thread
//! queries the gateway once a second by unicast ARP or NDP. If the gateway does not reply, the thread also broadcasts a
//! *signal*, a specially tagged ARP frame, which the same thread on every peer answers.

use super::service::{packet_socket, send_frame};
use super::signal::{Kind, Signals};
use super::silence::CutOffDetector;
use super::target::{parse_reply, solicitation};
use super::topology::{self, Link, Mac};
use crate::kernel::{InterfaceAddress, frames};
use crate::pair::LanRole;
use lb_wire::channel::{Channel, Message};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{SockaddrStorage, recvfrom};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use socket2::{SockFilter, Socket};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

const QUERY_INTERVAL: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_millis(250);
/// Interval at which the interfaces and gateways are looked up again while every LAN replies.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);
/// Replaces `LOOKUP_INTERVAL` while an interface is missing or cut off.
const URGENT_LOOKUP_INTERVAL: Duration = Duration::from_secs(3);
/// Interval at which the node reads the verdict.
const READ_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of frames read from one socket per wake-up.
const MAX_FRAMES_PER_POLL: usize = 256;
/// Maximum number of the peers' queries that are answered per `QUERY_INTERVAL`.
const MAX_REPLIES: u32 = 256;

/// The name of an interface on which no host replies, if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Verdict(Option<String>);

impl Message for Verdict {}
impl Message for LanRole {}

/// The node's end of the channel to a [`LanService`].
#[derive(Debug)]
pub(super) struct LanClient {
    channel: Channel<LanRole, Verdict>,
    role: LanRole,
    verdict: Verdict,
    next_read: Instant,
}

impl LanClient {
    pub(super) fn check(&mut self, role: LanRole) -> Option<&str> {
        if role != self.role && self.channel.send(&role).is_ok() {
            self.role = role;
        }
        let now = Instant::now();
        if now >= self.next_read {
            self.next_read = now + READ_INTERVAL;
            while let Ok(verdict) = self.channel.receive() {
                self.verdict = verdict;
            }
        }
        self.verdict.0.as_deref()
    }
}

/// The check of one interface.
#[derive(Debug)]
struct Lan {
    link: Link,
    /// Whether this node sends queries. On the cluster's own interface, it only answers them.
    is_checked: bool,
    gateway: Option<IpAddr>,
    /// The gateway's MAC address, if it has answered the latest query.
    gateway_mac: Option<Mac>,
    detector: CutOffDetector,
    awaits_reply: bool,
    /// Time of the next query, or at which the outstanding one counts as unanswered.
    due: Instant,
}

#[derive(Debug)]
pub(super) struct LanService {
    channel: Channel<Verdict, LanRole>,
    /// This node's address for cluster traffic.
    node: IpAddr,
    vips: Vec<InterfaceAddress>,
    /// The VIPs of the latest reload, if there has been one.
    updates: Arc<Mutex<Option<Vec<InterfaceAddress>>>>,
    signals: Signals,
    arp: Socket,
    ndp: Socket,
    lans: BTreeMap<String, Lan>,
    own_macs: BTreeSet<Mac>,
    role: LanRole,
    verdict: Verdict,
    next_lookup: Instant,
    reply_limit: ReplyLimit,
}

/// Limits the replies to [`MAX_REPLIES`] per [`QUERY_INTERVAL`].
#[derive(Debug)]
struct ReplyLimit {
    interval_start: Instant,
    queries: u32,
}

impl ReplyLimit {
    /// Counts a query, and returns whether it may be answered.
    fn admit(&mut self, now: Instant) -> bool {
        if now >= self.interval_start + QUERY_INTERVAL {
            *self = Self { interval_start: now, queries: 0 };
        }
        self.queries = self.queries.saturating_add(1);
        self.queries <= MAX_REPLIES
    }
}

pub(super) fn open(
    node: IpAddr,
    vips: Vec<InterfaceAddress>,
    updates: Arc<Mutex<Option<Vec<InterfaceAddress>>>>,
) -> io::Result<(LanClient, LanService)> {
    let (channel, theirs) = Channel::nonblocking_pair()?;
    let role = LanRole::default();
    let now = Instant::now();
    let mut signals = Signals::default();
    signals.set_vips(vips.iter().map(|vip| vip.ip).collect());

    let service = LanService {
        channel: theirs,
        node,
        vips,
        updates,
        signals,
        arp: packet_socket(frames::ARP, Some(&signals_and_replies_only()))?,
        ndp: packet_socket(frames::IPV6, Some(&frames::advertisements_only()))?,
        lans: BTreeMap::new(),
        own_macs: BTreeSet::new(),
        role,
        verdict: Verdict::default(),
        next_lookup: now,
        reply_limit: ReplyLimit { interval_start: now, queries: 0 },
    };
    Ok((LanClient { channel, role, verdict: Verdict::default(), next_read: now }, service))
}

impl LanService {
    /// Runs until the node closes the channel.
    pub(super) fn run(mut self) {
        while self.serve().is_ok() {}
    }

    fn serve(&mut self) -> io::Result<()> {
        let checked = || self.lans.values().filter(|lan| lan.is_checked);
        let due = checked().map(|lan| lan.due).fold(self.next_lookup, Instant::min);
        let uses_ndp = checked().any(|lan| lan.gateway.is_some_and(|ip| ip.is_ipv6()));
        let mut sources = vec![self.channel.as_fd(), self.arp.as_fd()];
        if uses_ndp {
            sources.push(self.ndp.as_fd());
        }
        let mut sources: Vec<_> = sources.into_iter().map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let millis = due.saturating_duration_since(Instant::now()).as_micros().div_ceil(1000);
        // An interruption only shortens the wait.
        let _ = poll(&mut sources, PollTimeout::try_from(millis).unwrap_or(PollTimeout::MAX));

        while let Some(role) = self.channel.try_receive()? {
            self.role = role;
        }
        self.apply_reloaded_vips();
        if Instant::now() >= self.next_lookup {
            self.refresh_interfaces();
        }
        self.read_frames(self.arp.as_raw_fd());
        if uses_ndp {
            self.read_frames(self.ndp.as_raw_fd());
        }
        self.send_queries();

        let cut_off = self.lans.iter().find(|(_, lan)| lan.is_checked && lan.detector.is_cut_off);
        let verdict = Verdict(cut_off.map(|(name, _)| name.clone()));
        if verdict != self.verdict && self.channel.send(&verdict).is_ok() {
            self.verdict = verdict;
        }
        Ok(())
    }

    fn apply_reloaded_vips(&mut self) {
        let update = self.updates.lock().as_ref().filter(|vips| **vips != self.vips).cloned();
        if let Some(vips) = update.filter(|vips| !vips.is_empty()) {
            self.signals.set_vips(vips.iter().map(|vip| vip.ip).collect());
            self.vips = vips;
            self.next_lookup = Instant::now();
        }
    }

    fn refresh_interfaces(&mut self) {
        let now = Instant::now();
        self.next_lookup = now + URGENT_LOOKUP_INTERVAL;
        let Ok(links) = topology::links(&self.vips.iter().map(|vip| vip.ip).collect()) else { return };
        let names: BTreeSet<&String> = self.vips.iter().map(|vip| &vip.interface).collect();
        if names.iter().all(|name| links.contains_key(*name)) {
            self.next_lookup = now + LOOKUP_INTERVAL;
        }
        self.own_macs = links.values().map(|link| link.mac).collect();

        let mut known = std::mem::take(&mut self.lans);
        let mut gateways = None;
        for (name, link) in links.into_iter().filter(|(name, link)| names.contains(name) && link.has_arp) {
            let is_checked = !link.addresses.contains(&self.node);
            let mut gateway = None;
            if is_checked {
                let all: &Vec<(String, IpAddr)> = gateways.get_or_insert_with(topology::default_gateways);
                let own = all.iter().filter(|(interface, _)| *interface == name);
                gateway = own.map(|(_, ip)| *ip).find(|ip| solicitation(&link, None, *ip).is_some());
            }

            let lan = match known.remove(&name) {
                Some(lan) => Lan { link, is_checked, gateway, ..lan },
                None => Lan {
                    link,
                    is_checked,
                    gateway,
                    gateway_mac: None,
                    detector: CutOffDetector::default(),
                    awaits_reply: false,
                    due: now,
                },
            };
            self.lans.insert(name, lan);
        }
    }

    fn read_frames(&mut self, socket: RawFd) {
        let mut frame = [0; 128];
        for _ in 0..MAX_FRAMES_PER_POLL {
            let Ok((length, from)) = recvfrom::<SockaddrStorage>(socket, &mut frame) else { break };
            let ingress = from.and_then(|from| u32::try_from(from.as_link_addr()?.ifindex()).ok());
            self.handle_frame(frame.get(..length).unwrap_or_default(), ingress);
        }
    }

    /// Answers a peer's query, or records a reply.
    fn handle_frame(&mut self, frame: &[u8], ingress: Option<u32>) {
        let Some(lan) = self.lans.values_mut().find(|lan| Some(lan.link.index) == ingress) else { return };
        let Some((sender, _)) = frames::parse_claim(frame).filter(|(mac, _)| !self.own_macs.contains(mac))
        else {
            return;
        };

        let now = Instant::now();
        match self.signals.kind_of(frame) {
            Some(Kind::Query) => {
                if !self.reply_limit.admit(now) {
                    return;
                }
                if let Some(mut reply) = self.signals.frame(Kind::Reply, lan.link.mac, 0) {
                    // Replace the broadcast destination.
                    reply.splice(..sender.len(), sender);
                    // The peer counts a reply that cannot be sent like a lost one.
                    let _ = send_frame(&self.arp, &lan.link, &(frames::ARP, reply));
                }
                return;
            }
            Some(Kind::Reply) if frame.starts_with(&lan.link.mac) => lan.detector.has_peer_replied = true,
            _ => match lan.gateway.and_then(|gateway| parse_reply(frame, &lan.link, gateway)) {
                Some(mac) => lan.gateway_mac = Some(mac),
                None => return,
            },
        }

        if std::mem::take(&mut lan.awaits_reply) {
            lan.detector.record_reply(self.role);
            lan.due = now + QUERY_INTERVAL;
        }
    }

    /// Counts the queries that have timed out, and sends those that are due.
    fn send_queries(&mut self) {
        let now = Instant::now();
        for lan in self.lans.values_mut().filter(|lan| lan.is_checked && now >= lan.due) {
            let has_timed_out = std::mem::take(&mut lan.awaits_reply);
            if has_timed_out {
                lan.detector.record_miss(self.role, lan.gateway.is_some());
            }

            // A lost carrier has its own check, and without a peer the VIPs cannot move.
            let is_needed = self.role.is_able && (self.role.has_peer || lan.detector.is_cut_off);
            if !is_needed {
                lan.detector.reset();
            }

            if lan.detector.needs_lookup() {
                self.next_lookup = now;
            } else if lan.detector.is_cut_off {
                self.next_lookup = self.next_lookup.min(now + URGENT_LOOKUP_INTERVAL);
            }
            if !is_needed || has_timed_out && !lan.detector.should_retry_now() {
                lan.due = now + QUERY_INTERVAL - REPLY_TIMEOUT;
                continue;
            }

            lan.awaits_reply = true;
            lan.due = now + REPLY_TIMEOUT;
            // Only a reply restores the gateway's MAC address. After a timeout, the next query is therefore a
            // broadcast, and the peers are queried too.
            let gateway_mac = lan.gateway_mac.take();
            if let Some(gateway) = lan.gateway
                && let Some(frame) = solicitation(&lan.link, gateway_mac, gateway)
            {
                // A query that cannot be sent counts as unanswered.
                let _ = send_frame(&self.arp, &lan.link, &frame);
            }
            if gateway_mac.is_none()
                && let Some(frame) = self.signals.frame(Kind::Query, lan.link.mac, 0)
            {
                // A query that cannot be sent counts as unanswered.
                let _ = send_frame(&self.arp, &lan.link, &(frames::ARP, frame));
            }
        }
    }
}

/// Returns a classic BPF filter that accepts signals and unicast ARP replies, so that the LAN's other ARP traffic
/// causes no wake-ups.
fn signals_and_replies_only() -> [SockFilter; 8] {
    const BPF_LOAD_WORD: u16 = 0x20;
    const BPF_LOAD_BYTE: u16 = 0x30;
    const BPF_JUMP_IF_EQUAL: u16 = 0x15;
    const BPF_JUMP_IF_SET: u16 = 0x45;
    const BPF_RETURN: u16 = 0x06;
    const TARGET_ADDRESS: u32 = 38;
    const OPERATION: u32 = 21;
    [
        // Accept a signal, whose target address is 0.0.0.0.
        SockFilter::new(BPF_LOAD_WORD, 0, 0, TARGET_ADDRESS),
        SockFilter::new(BPF_JUMP_IF_EQUAL, 4, 0, 0),
        // Drop any other frame to a broadcast or multicast address.
        SockFilter::new(BPF_LOAD_BYTE, 0, 0, 0),
        SockFilter::new(BPF_JUMP_IF_SET, 3, 0, 1),
        // Accept a reply (operation 2), and drop the rest.
        SockFilter::new(BPF_LOAD_BYTE, 0, 0, OPERATION),
        SockFilter::new(BPF_JUMP_IF_EQUAL, 0, 1, 2),
        SockFilter::new(BPF_RETURN, 0, 0, u32::MAX),
        SockFilter::new(BPF_RETURN, 0, 0, 0),
    ]
}
