//! The configured node list, and its comparison with the Raft membership. If they differ, the Raft membership
//! is authoritative.

use super::Seat;
use crate::state::Member;
use parking_lot::Mutex;
use std::sync::Arc;

/// The nodes that the configuration lists. All Raft instances of a node share one list, which a reload replaces.
#[derive(Clone, Debug)]
pub struct Listing(Arc<Mutex<Vec<Member>>>);

impl Listing {
    pub(super) fn new(members: Vec<Member>) -> Self {
        Self(Arc::new(Mutex::new(members)))
    }

    /// Returns the current list.
    pub fn members(&self) -> Vec<Member> {
        self.0.lock().clone()
    }

    /// Replaces the list. The bootstrap of a node that is not a member yet continues with the original one.
    pub fn replace(&self, members: Vec<Member>) {
        *self.0.lock() = members;
    }
}

/// Returns one warning for each difference between the Raft membership and the configured nodes.
pub(super) fn differences(seats: &[Seat], listed: &[Member]) -> Vec<String> {
    let mut warnings = Vec::new();
    for member in listed {
        match seats.iter().find(|seat| seat.member.name == member.name) {
            None => warnings.push(format!(
                "node {} is configured but is not a cluster member; add it with 'cluster add-node'",
                member.name
            )),
            Some(seat) if seat.member != *member => warnings.push(format!(
                "member '{}' is configured as '{member}'; empty that node's data-dir and add it again with \
                 'cluster add-node'",
                seat.member
            )),
            Some(_) => {}
        }
    }

    for seat in seats {
        if listed.iter().all(|member| member.name != seat.member.name) {
            warnings.push(format!(
                "node {} is a cluster member but is not configured; add a 'node' line or run 'cluster \
                 remove-node'",
                seat.member.name
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::state::NodeId;

    fn member(name: &str, port: u16) -> Member {
        Member { name: name.to_owned(), address: ([127, 0, 0, 1], port).into(), witness: false }
    }

    #[test]
    fn each_difference_is_reported() {
        let seat = |name, port| Seat { node: NodeId(1), member: member(name, port), voter: true };
        let seats = [seat("a", 1), seat("b", 2), seat("d", 4)];
        assert!(differences(&seats, &[member("a", 1), member("b", 2), member("d", 4)]).is_empty());
        let warnings = differences(&seats, &[member("a", 1), member("b", 9), member("c", 3)]);
        let [moved, missing, unlisted] = &warnings[..] else { unreachable!("{warnings:?}") };
        assert!(moved.starts_with("member 'b 127.0.0.1:2' is configured as 'b 127.0.0.1:9'"));
        assert!(missing.contains("node c is configured but is not a cluster member"));
        assert!(unlisted.starts_with("node d is a cluster member"));
    }
}
