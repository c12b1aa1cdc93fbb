//! The members that `cluster recover` removed from the cluster. If one of them returns, it is notified that
//! it is no longer a member.
//!
//! The list is stored in the Raft log as a [`Decision::Sections`] entry under a made-up node ID. Such entries
//! normally hold hashes of a node's configuration. Reusing that entry type keeps the log format unchanged.

use super::{Decision, Member, NodeId, Sections, State};
use xxhash_rust::xxh3::xxh3_64;

const KEY: &str = "(former members)";
const MAX_FORMER_MEMBERS: usize = 64;

fn key() -> NodeId {
    NodeId(xxh3_64(KEY.as_bytes()))
}

impl Decision {
    /// Returns a log entry that sets the list of former members to `members`, truncated to
    /// `MAX_FORMER_MEMBERS`.
    pub(crate) fn former_members(members: impl Iterator<Item = Member>) -> Self {
        let entry = |member: Member| (format!("{} {}", member.address, member.name), 0);
        let sections = members.take(MAX_FORMER_MEMBERS).map(entry).collect();
        Self::Sections(Sections { node: key(), name: KEY.to_owned(), sections })
    }
}

impl State {
    pub(crate) fn former_members(&self) -> Vec<Member> {
        let parse = |entry: &String| {
            let (address, name) = entry.split_once(' ')?;
            Some(Member { name: name.to_owned(), address: address.parse().ok()?, witness: false })
        };
        self.files.of(key()).iter().flat_map(|list| list.sections.keys()).filter_map(parse).collect()
    }
}
