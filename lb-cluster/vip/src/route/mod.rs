//! Addresses that are announced by a route: `virtual-ip IP routed` and `virtual-ip IP anycast`.
//!
//! In the worker, the `announcer` decides which addresses this node announces, and repeats that decision several times
//! per second. The privileged `agent` applies it to the kernel, and withdraws everything when the repetitions stop. The
//! agent takes the addresses from its own copy of the configuration, so the worker can only select among them.

mod agent;
mod announcer;
mod bgp;
mod policy;
mod readiness;

pub use agent::RouteAgent;
pub use announcer::{NodeStatus, RouteAnnouncer, RouteStatus};

use super::kernel::routes::{Links, Routes};
use lb_wire::channel::{Channel, Message};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A node's routed addresses. There are at most 64, so that a selection fits into a `Selection`.
#[derive(Clone, Debug)]
pub struct RouteSettings {
    /// Addresses that only their holder announces.
    pub routed: Vec<IpAddr>,
    /// Addresses that every healthy node announces.
    pub anycast: Vec<IpAddr>,
    /// The `track-interface` names that apply to all addresses.
    pub interfaces: Vec<String>,
    /// The other `track-interface` names, each with a VIP of its group.
    pub group_interfaces: Vec<(IpAddr, String)>,
    /// `track-bgp on` or `off`; `None` for `auto`.
    pub track_bgp: Option<bool>,
    /// Whether the cluster has any VIP that is not an anycast address.
    pub has_holder: bool,
    /// Set by the cluster thread while this node is not healthy, but is the best that remains.
    pub last_resort: Arc<AtomicBool>,
}

/// A bit for each address, in the order of [`RouteSettings::addresses`].
type Selection = u64;

/// Request to announce exactly these addresses.
#[derive(serde::Serialize, serde::Deserialize)]
struct Announce {
    selection: Selection,
    /// The last [`Report::epoch`] that the worker has received. A request from an earlier epoch announces nothing.
    epoch: u64,
}

/// The agent's reply.
#[derive(serde::Serialize, serde::Deserialize)]
struct Report {
    /// The addresses that could not be announced.
    failed: Selection,
    /// Number of pauses, of either process, that were long enough for the routes to expire.
    epoch: u64,
}

impl Message for Announce {}
impl Message for Report {}

impl RouteSettings {
    /// Returns the routed addresses, then the anycast addresses.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.routed.iter().chain(&self.anycast).copied()
    }

    /// Returns each address with its bit in a `Selection`.
    fn bits(&self) -> impl Iterator<Item = (IpAddr, Selection)> {
        self.addresses().zip((0..Selection::BITS).map(|index| 1 << index))
    }
}

/// The worker's end of the connection to the agent.
pub struct RouteClient {
    settings: RouteSettings,
    channel: Channel<Announce, Report>,
    links: Links,
}

/// Creates the kernel devices and the connection between the two halves, which may run in different processes.
///
/// # Errors
/// Fails without `/dev/net/tun` or `CAP_NET_ADMIN`.
pub fn open(settings: RouteSettings) -> io::Result<(RouteClient, RouteAgent)> {
    let (ours, theirs) = Channel::nonblocking_pair()?;
    let agent =
        RouteAgent { routes: Routes::open(&settings.anycast)?, settings: settings.clone(), channel: theirs };
    Ok((RouteClient { settings, channel: ours, links: Links::open()? }, agent))
}
