//! Decides when the holder announces the VIPs again, outside their schedule.

use super::context::{Context, Local};
use super::is_warning_due;
use crate::runtime::{now, since};
use lb_consensus::raft::Status;
use lb_vip::VipStatus;
use lb_wire::process::Severity;
use std::time::Instant;

/// The network events since the previous step.
#[derive(Clone, Copy)]
pub(super) struct Stir {
    /// Whether another host has claimed a VIP that this node holds.
    pub(super) is_claimed: bool,
    pub(super) needs_announcement: bool,
}

#[derive(Default)]
pub(super) struct Announcements {
    /// Number of other hosts' claims to a VIP that the VIP backend had counted at the last poll.
    claims: u64,
    /// Time of the first claim to a VIP by another host since a quorum last confirmed this node's lease.
    unconfirmed_claim_at: Option<Instant>,
    /// Time of the last warning that another host is using a VIP.
    last_warning: Option<Instant>,
    /// Number of followers that acknowledged this leader within the election timeout.
    reachable_followers: usize,
}

impl Announcements {
    pub(super) fn observe(
        &mut self,
        cx: &Context,
        local: Local,
        status: &Status,
        backend: &VipStatus,
    ) -> Stir {
        let has_new_claims = backend.claims > self.claims;
        self.claims = backend.claims;
        let is_claimed = self.confirm_claim(cx, local, status, has_new_claims);

        let reachable =
            status.acked.values().filter(|acked| since(**acked) < cx.config.election_timeout).count();
        let has_follower_returned = reachable > self.reachable_followers;
        self.reachable_followers = reachable;

        // A claim stirs the backend too, but causes an announcement only once it is confirmed.
        let is_stirred = backend.stirred && !has_new_claims;
        Stir { is_claimed, needs_announcement: is_claimed || is_stirred || has_follower_returned }
    }

    /// Returns whether to respond now to another host's claim, by announcing the VIPs again.
    ///
    /// This machine may have been suspended with its clocks stopped, in which case the other host is the legitimate new
    /// holder. The response therefore waits until a quorum has acknowledged a heartbeat sent after the claim.
    fn confirm_claim(&mut self, cx: &Context, local: Local, status: &Status, has_new_claims: bool) -> bool {
        if !local.holds_vips() {
            self.unconfirmed_claim_at = None;
        } else if has_new_claims {
            self.unconfirmed_claim_at.get_or_insert_with(now);
        }
        let Some(unconfirmed_claim_at) = self.unconfirmed_claim_at else { return false };
        let is_confirmed = local.holds_alone || status.quorum_acked >= Some(unconfirmed_claim_at);
        if !is_confirmed {
            return false;
        }
        self.unconfirmed_claim_at = None;

        if is_warning_due(&mut self.last_warning) {
            let text =
                "address conflict: another host claims a VIP that this node holds; announcing it again.";
            cx.config.events.record(Severity::Warning, text.to_owned());
        }
        true
    }
}
