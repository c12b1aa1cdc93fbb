//! Uniform access to a node's VIP groups, and their `prefer` settings.

use super::{CommandError, Observer, send_command};
use crate::control::{DriverCommand, DriverFlags, View};
use haproxy_cfg_parser::model::Cluster;
use lb_consensus::raft::{Eligibility, SelfReport};
use std::net::IpAddr;
use tokio::sync::{mpsc, watch};

/// Handle to the event loop of one group of VIPs.
pub(crate) struct GroupHandle<'a> {
    pub(super) command_tx: &'a mpsc::Sender<DriverCommand>,
    pub(super) view: &'a watch::Receiver<Option<View>>,
    pub(super) flags: &'a DriverFlags,
    /// The group's VIPs; `None` for the main group, which has all VIPs that are in no other group.
    addresses: Option<&'a [IpAddr]>,
}

impl GroupHandle<'_> {
    /// Returns the names of the preferred holders, best first.
    pub(crate) fn preferred(&self) -> Vec<String> {
        self.flags.preference.lock().order().to_vec()
    }

    /// Returns the argument for which [`Observer::group_of`] returns this group, on any node.
    pub(crate) fn id(&self) -> Option<IpAddr> {
        self.addresses?.first().copied()
    }

    /// Returns the name of the group's leader, if there is a quorum.
    pub(crate) fn leader(&self) -> Option<String> {
        let view = self.view.borrow();
        let status = &view.as_ref().filter(|view| view.quorum)?.status;
        Some(status.name(status.leader?))
    }

    pub(crate) fn holds(&self) -> bool {
        self.view.borrow().as_ref().is_some_and(|view| view.until.is_some())
    }

    pub(crate) fn own_report(&self) -> SelfReport {
        self.flags.eligibility.get().map(Eligibility::own_report).unwrap_or_default()
    }

    /// Suspends `prefer` for this node's current or imminent time as the holder.
    pub(crate) fn pin(&self) {
        self.flags.preference.lock().pin();
    }

    pub(crate) fn step_down_to(&self, successor: String) -> Result<(), CommandError> {
        send_command(self.command_tx, DriverCommand::StepDownTo(successor))
    }
}

impl Observer {
    /// Applies the `prefer` and `preempt-delay` settings of a loaded section. A group keeps its settings if the
    /// section lacks its VIPs.
    pub fn set_preferences(&self, section: &Cluster) {
        let configure = |group: GroupHandle<'_>, vips: &[IpAddr], order: Vec<String>| {
            // The last line wins, but one with `for` overrides those without.
            let delays = section.preempt_delays.iter().filter(|delay| delay.of(vips).is_some());
            let delay = delays.max_by_key(|delay| delay.vip.is_some()).map(|delay| delay.value);
            group.flags.preference.lock().configure(order, delay);
        };

        let running = self.current_about();
        if running.addresses.is_empty() {
            configure(self.main_group(), &[], section.preferred.clone());
        }
        let groups = section.groups();
        for handle in self.all_groups() {
            let is_member = |ip: IpAddr| {
                running.addresses.iter().any(|(vip, _)| *vip == ip)
                    && self.group_of(Some(ip)).addresses == handle.addresses
            };
            if let Some(group) =
                groups.iter().find(|group| group.addresses.iter().any(|vip| is_member(vip.ip)))
            {
                let vips: Vec<IpAddr> = group.addresses.iter().map(|vip| vip.ip).collect();
                configure(handle, &vips, group.preferred.clone());
            }
        }
    }

    /// Iterates over the additional groups, followed by the main one.
    pub(crate) fn all_groups(&self) -> impl Iterator<Item = GroupHandle<'_>> {
        let groups = self.groups.iter().map(|group| GroupHandle {
            command_tx: &group.command_tx,
            view: &group.view,
            flags: &group.flags,
            addresses: Some(&group.addresses),
        });
        groups.chain([self.main_group()])
    }

    /// Returns the additional group that has `vip`, or else the main group.
    pub(crate) fn group_of(&self, vip: Option<IpAddr>) -> GroupHandle<'_> {
        let has_vip = |addresses: &[IpAddr]| vip.is_some_and(|vip| addresses.contains(&vip));
        self.all_groups().find(|group| group.addresses.is_some_and(has_vip)).unwrap_or(self.main_group())
    }

    fn main_group(&self) -> GroupHandle<'_> {
        GroupHandle { command_tx: &self.command_tx, view: &self.view, flags: &self.flags, addresses: None }
    }
}
