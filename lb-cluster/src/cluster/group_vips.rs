//! The kinds of VIP in a group. They decide what a planned move does with the group's connections.

use crate::raft::Group;
use lb_vip::VipKind;
use lb_vip::kernel::GuardKind;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The VIPs of one group, each with its kind.
pub(super) struct GroupVips(Vec<(IpAddr, VipKind)>);

impl GroupVips {
    /// Takes those of the cluster's `addresses` that `is_member` accepts.
    pub(super) fn select(addresses: &[(IpAddr, VipKind)], is_member: impl Fn(&IpAddr) -> bool) -> Self {
        Self(addresses.iter().copied().filter(|(ip, _)| is_member(ip)).collect())
    }

    /// Returns the name of the group in messages.
    pub(super) fn name(&self) -> String {
        Group { addresses: self.0.iter().map(|(ip, _)| *ip).collect(), preferred: Vec::new() }.name()
    }

    pub(super) fn contains(&self, vip: IpAddr) -> bool {
        self.0.iter().any(|(ip, _)| *ip == vip)
    }

    /// Returns whether all VIPs are behind the packet filter.
    pub(super) fn is_guarded(&self) -> bool {
        self.0.iter().all(|(_, kind)| *kind == VipKind::Interface(GuardKind::Kernel))
    }

    pub(super) fn is_bind_only(&self) -> bool {
        self.0.iter().all(|(_, kind)| *kind == VipKind::BindOnly)
    }

    pub(super) fn routed(&self) -> BTreeSet<IpAddr> {
        self.0.iter().filter(|(_, kind)| *kind == VipKind::Routed).map(|(ip, _)| *ip).collect()
    }
}
