//! Keeps a node that may have missed a cache purge from serving the purged response on a VIP.
//!
//! Commands such as `purge cache` are *broadcast* to the nodes outside the Raft log, so a new leader may lack some.
//! It acquires the VIPs only once it has fetched them from its peers, or has emptied its caches instead.

use super::Driver;
use lb_vip::{Inputs, Lease};

impl Driver {
    /// Withholds a new lease from `inputs` until this node has the other nodes' commands or has emptied its caches.
    pub(super) fn await_broadcasts(&self, inputs: &mut Inputs) {
        let table_replicator =
            self.config.parent.as_ref().map_or(&self.config.replication, |parent| &parent.replication);
        let Some(broadcasts) = table_replicator.secrets().map(|secrets| secrets.broadcasts()) else { return };
        if self.holder.held_until().is_some_and(|until| inputs.now < until) {
            broadcasts.record_holding();
            return;
        }
        let lease = Lease::new(self.config.election_timeout);
        let has_lease =
            inputs.leads.is_some() && inputs.acked.is_some_and(|acked| inputs.now < lease.end(acked));
        if !has_lease || !inputs.fit || inputs.leaving {
            return;
        }

        let is_ready = broadcasts.prepare_takeover(self.holds_alone());
        if !is_ready {
            // Without a quorum's acknowledgement, the VIP state machine starts no lease.
            inputs.acked = None;
        }
    }
}
