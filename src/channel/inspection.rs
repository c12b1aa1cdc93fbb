//! The channel between a cluster node and the privileged thread that inspects its machine.

use lb_wire::channel::{Channel, MAX_ATOMIC_SIZE, Message};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The worker's end.
pub(crate) type Inspection = Channel<MembershipStatus, Findings>;

/// Whether the node belongs to its cluster. Only a removed node may load files without a `cluster` section.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MembershipStatus {
    Member,
    Removed,
}

/// The problems that a confined worker cannot detect.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// A message for each script that is missing or not executable.
    pub(crate) missing_scripts: Vec<String>,
    /// A message about a VIP whose interface is no longer the right one.
    pub(crate) misplaced_vip: Option<String>,
    /// A VIP that the machine's own network configuration also has.
    pub(crate) static_vip: Option<IpAddr>,
    /// A VIP that a running keepalived is configured with.
    pub(crate) keepalived_vip: Option<IpAddr>,
}

impl Message for MembershipStatus {}

impl Message for Findings {
    const MAX_SIZE: usize = MAX_ATOMIC_SIZE;
}
