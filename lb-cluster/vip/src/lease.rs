//! Length of the VIP lease, measured from the leader's last quorum acknowledgement.

use super::Moment;
use std::time::Duration;

/// Percentage of the election timeout for which a VIP lease lasts. The margin keeps the leases of successive
/// leaders from overlapping even if each node's clock drifts by 8%.
const LEASE_PERCENT: u32 = 80;
/// Maximum delay between the end of a lease and the moment at which the nftables rules start to block VIP
/// traffic.
pub(crate) const MAX_GUARD_DELAY: Duration = Duration::from_millis(15);

/// Duration of the VIP lease in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease(Duration);

impl Lease {
    /// Derives the lease from the maximum election timeout E: 0.8 E - 15 ms.
    pub fn new(election: Duration) -> Self {
        Self((election * LEASE_PERCENT / 100).saturating_sub(MAX_GUARD_DELAY))
    }

    /// Returns the expiry of the lease, given `acked`, the send time of the latest request that a quorum
    /// acknowledged.
    pub fn end(&self, acked: Moment) -> Moment {
        acked + self.0
    }

    /// Returns the lease duration.
    pub fn length(&self) -> Duration {
        self.0
    }
}
