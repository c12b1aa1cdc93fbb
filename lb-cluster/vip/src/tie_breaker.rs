//! Sends the probes of a node without a quorum: ARP or NDP queries for the VIPs and, in a pair, requests to
//! the tie-breaker. Also checks that any node still reaches the VIPs' LANs (`lan`).
//!
//! Raw sockets need privileges, so a thread in the privileged process owns them. The node can only
//! trigger probes; the configuration fixes their targets.

mod lan;
mod service;
mod signal;
mod silence;
mod target;
mod topology;

pub use service::ProbeService;

use super::kernel::InterfaceAddress;
use super::pair::{Findings, LanRole, Probe, ProbeEvent, Prober};
use lan::LanClient;
use lb_wire::channel::{Channel, Message};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::time::Instant;

/// Number of most recent probes whose replies are still accepted.
const MAX_OUTSTANDING: usize = 16;

/// Message from the node to the probing thread: a sequence number and the probe to send.
#[derive(Debug, Serialize, Deserialize)]
struct Request(u16, Probe);

/// Message from the probing thread to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Report {
    /// The tie-breaker answered the probe with this sequence number.
    Answered(u16),
    Event(ProbeEvent),
    Findings(Findings),
}

impl Message for Request {}
impl Message for Report {}

/// The node's end of the channel to the probing thread.
#[derive(Debug)]
pub struct RemoteProber {
    channel: Channel<Request, Report>,
    is_pair: bool,
    sequence: u16,
    outstanding: VecDeque<(u16, Instant)>,
    findings: Findings,
    lan: Option<LanClient>,
}

impl Prober for RemoteProber {
    fn send(&mut self, probe: Probe) {
        self.sequence = self.sequence.wrapping_add(1);
        self.outstanding.truncate(MAX_OUTSTANDING - 1);
        self.outstanding.push_front((self.sequence, Instant::now()));
        // An unsent probe gets no reply, so it cannot entitle this node to the VIPs.
        let _ = self.channel.send(&Request(self.sequence, probe));
    }

    fn receive(&mut self) -> Option<ProbeEvent> {
        loop {
            match self.channel.receive().ok()? {
                Report::Event(event) => return Some(event),
                Report::Findings(findings) => self.findings = findings,
                Report::Answered(sequence) => {
                    if let Some((_, sent)) = self.outstanding.iter().find(|(known, _)| *known == sequence) {
                        return Some(ProbeEvent::Answered(*sent));
                    }
                }
            }
        }
    }

    fn is_pair(&self) -> bool {
        self.is_pair
    }

    fn findings(&self) -> Findings {
        self.findings
    }

    fn check_lan(&mut self, role: LanRole) -> Option<&str> {
        self.lan.as_mut()?.check(role)
    }
}

/// The targets of one VIP group's prober.
#[derive(Clone, Debug, Default)]
pub struct ProbeSettings {
    /// The group's VIPs on interfaces. Only in a pair can the list be empty.
    pub vips: Vec<InterfaceAddress>,
    /// The addresses that identify the group in signals if `vips` is empty. Without any, it sends none.
    pub identifiers: Vec<IpAddr>,
    pub is_pair: bool,
    /// The default is the gateway of the first VIP's interface, or else of the machine.
    pub tie_breaker: Option<IpAddr>,
    /// This node's address for cluster traffic. Enables the check of the LANs that do not carry that traffic.
    pub node: Option<IpAddr>,
}

impl ProbeSettings {
    /// Creates the two ends of the prober.
    ///
    /// # Errors
    /// Fails without `CAP_NET_RAW`.
    pub fn open(self) -> io::Result<(RemoteProber, ProbeService)> {
        let (channel, theirs) = Channel::nonblocking_pair()?;
        let mut service = ProbeService::new(theirs, &self)?;
        let mut lan = None;
        if let Some(node) = self.node
            && !self.vips.is_empty()
        {
            let (lan_client, lan_service) = lan::open(node, self.vips, service.updates())?;
            lan = Some(lan_client);
            service.lan = Some(lan_service);
        }

        let prober = RemoteProber {
            channel,
            is_pair: self.is_pair,
            sequence: 0,
            outstanding: VecDeque::new(),
            findings: Findings::default(),
            lan,
        };
        Ok((prober, service))
    }
}

/// Creates a prober that only queries whether other machines have the VIPs.
///
/// # Errors
/// Fails without `CAP_NET_RAW`.
pub fn open_queries(vips: Vec<InterfaceAddress>) -> io::Result<(RemoteProber, ProbeService)> {
    ProbeSettings { vips, ..ProbeSettings::default() }.open()
}
