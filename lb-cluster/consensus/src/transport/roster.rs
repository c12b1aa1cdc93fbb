//! Allow list of the nodes that may connect.

use crate::state::Member;
use parking_lot::RwLock;
use std::net::IpAddr;
use std::sync::Arc;

/// Shared allow list of peers, updated when the membership changes.
#[derive(Clone, Debug, Default)]
pub struct Roster(Arc<RwLock<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    members: Vec<Member>,
    /// Nodes that other members report as part of the cluster. They may connect even if they are missing from
    /// `members`, which can be out of date.
    reported: Vec<Member>,
    /// The pinned keys, with `membership invited`. A node that has redeemed a token may connect before it is a member.
    pins: Option<Arc<super::Pins>>,
}

impl Roster {
    /// Creates a roster of `members`.
    pub(crate) fn new(members: Vec<Member>) -> Self {
        Self(Arc::new(RwLock::new(Entries { members, reported: Vec::new(), pins: None })))
    }

    pub(crate) fn with_pins(self, pins: Option<&Arc<super::Pins>>) -> Self {
        self.0.write().pins = pins.cloned();
        self
    }

    /// Replaces the members. A removed node's connections are closed at their next request.
    pub(crate) fn replace(&self, members: Vec<Member>) {
        self.0.write().members = members;
    }

    /// Sets the nodes that other members report as part of the cluster. They may connect even if this node's
    /// own member list lacks them.
    pub(crate) fn set_reported(&self, reported: Vec<Member>) {
        self.0.write().reported = reported;
    }

    /// Returns whether any allowed node has the address `source`.
    pub(super) fn allows_address(&self, source: IpAddr) -> bool {
        self.find(|member| member.address.ip() == source).is_some()
    }

    /// Returns the allowed node with this name and source address.
    pub fn member(&self, name: &str, source: IpAddr) -> Option<Member> {
        self.find(|member| member.name == name && member.address.ip() == source)
    }

    fn find(&self, predicate: impl Fn(&Member) -> bool) -> Option<Member> {
        let entries = self.0.read();
        if let Some(member) = entries.members.iter().chain(&entries.reported).find(|member| predicate(member))
        {
            return Some(member.clone());
        }

        let trust = entries.pins.as_ref()?.trust();
        let joining = trust.joining(crate::runtime::wall_millis()).find(|node| predicate(&node.member))?;
        Some(joining.member.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_node_is_admitted_until_the_list_is_replaced() {
        let member = |name: &str, host| Member {
            name: name.to_owned(),
            address: ([10, 0, 0, host], 7000).into(),
            witness: false,
        };
        let address = |host| IpAddr::from([10, 0, 0, host]);
        let roster = Roster::new(vec![member("a", 1)]);
        assert!(roster.allows_address(address(1)) && !roster.allows_address(address(4)));
        roster.set_reported(vec![member("d", 4)]);
        assert!(roster.allows_address(address(4)) && roster.member("d", address(4)).is_some());
        assert_eq!(roster.member("d", address(1)), None);
        // Replacing the member list must not affect node `d`, which was allowed separately through `set_reported`.
        roster.replace(vec![member("a", 1), member("b", 2)]);
        assert!(roster.allows_address(address(4)));
        roster.set_reported(Vec::new());
        assert!(!roster.allows_address(address(4)) && roster.allows_address(address(2)));
    }
}
