//! The list of this node's connections to the VIPs, and the changes that each peer has yet to receive. No I/O.
//!
//! The peers keep copies, so that they can reset or resume the connections if this node fails. A peer starts with an
//! empty *first update*, which clears its copy. It is then *subscribed*: it receives all entries, and from then on the
//! changed ones.

use super::messages::{Entry, Key, Update};
use crate::state::NodeId;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const MAX_ENTRIES: usize = 500_000;
/// Maximum encoded size of a session's context, in bytes. `CHANGES_PER_UPDATE` of them must fit in one transport frame.
pub(super) const MAX_CONTEXT_SIZE: usize = 2 << 10;
const CHANGES_PER_UPDATE: usize = 400;
/// Number of changes, beyond the length of the list, from which a peer receives the whole list instead.
const MAX_LAG: usize = 10_000;

pub(super) type Entries = BTreeMap<Key, Entry>;

#[derive(Default)]
pub(super) struct List {
    /// Identifies the period in which this node serves the VIPs. While it is `None`, nothing is sent, so the peers keep
    /// the last list.
    pub(super) term: Option<u64>,
    pub(super) entries: Entries,
    /// The changed keys for each peer that has accepted a first update.
    pending: BTreeMap<NodeId, BTreeSet<Key>>,
}

impl List {
    pub(super) fn new(term: Option<u64>) -> Self {
        Self { term, ..Self::default() }
    }

    /// Adds, replaces or removes an entry. Returns whether the list has changed.
    pub(super) fn set(&mut self, key: Key, entry: Option<Entry>) -> bool {
        let known = self.entries.get(&key);
        if self.term.is_none() || known == entry.as_ref() || known.is_none() && self.is_full() {
            return false;
        }
        match entry {
            Some(entry) => self.entries.insert(key, entry),
            None => self.entries.remove(&key),
        };

        // Unsubscribe the peers that lag too far behind.
        let max_pending = self.entries.len() + MAX_LAG;
        self.pending.retain(|_, keys| {
            let is_new = keys.insert(key);
            !is_new || keys.len() <= max_pending
        });
        true
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= MAX_ENTRIES
    }

    /// Returns whether there is nothing to send to `peer`.
    pub(super) fn is_up_to_date(&self, peer: NodeId) -> bool {
        self.term.is_none() || self.pending.get(&peer).is_some_and(BTreeSet::is_empty)
    }

    /// Returns the next update for `peer`, which must be repeated until the peer replies.
    pub(super) fn take_update(&mut self, peer: NodeId, sequence: u64) -> Update {
        let mut changes = Vec::new();
        let Some(keys) = self.pending.get_mut(&peer) else {
            return Update { sequence, is_first: true, changes };
        };
        while changes.len() < CHANGES_PER_UPDATE
            && let Some(key) = keys.pop_first()
        {
            changes.push((key, self.entries.get(&key).cloned()));
        }
        Update { sequence, is_first: false, changes }
    }

    /// Records that `peer` has accepted a first update.
    pub(super) fn subscribe(&mut self, peer: NodeId) {
        self.pending.insert(peer, self.entries.keys().copied().collect());
    }

    /// Makes the next update for `peer` a first one.
    pub(super) fn unsubscribe(&mut self, peer: NodeId) {
        self.pending.remove(&peer);
    }
}

#[cfg(test)]
mod tests {
    use super::super::replicas::Replicas;
    use super::*;
    use lb_vip::kernel::Connection;
    use proptest::prelude::*;
    use std::time::Instant;

    const PEER: NodeId = NodeId(1);

    fn entry(port: u16) -> Entry {
        Entry::Connection(Connection {
            client: ([10, 0, 0, 1], port).into(),
            address: ([10, 0, 0, 9], 80).into(),
        })
    }

    #[test]
    fn a_dead_peer_does_not_accumulate_changes() {
        let mut list = List::new(Some(1));
        list.subscribe(PEER);
        for key in (0..=MAX_LAG as u64 + 1).map(Key::Session) {
            assert!(list.set(key, Some(entry(1))) && list.set(key, None));
        }
        assert!(list.pending.is_empty());
    }

    proptest! {
        #[test]
        fn a_replica_converges_despite_restarts_and_late_duplicates(steps in prop::collection::vec((0..6, 0..8_u64, any::<u16>()), 0..60)) {
            let mut list = List::new(Some(1));
            let mut replicas = Replicas::default();
            let mut sent: Vec<Update> = Vec::new();
            let deliver = |replicas: &mut Replicas, update: &Update| replicas.apply("a".into(), update.clone(), Instant::now());
            for (step, key, port) in steps.into_iter().chain([(5, 0, 0); 3]) {
                match step {
                    0 | 1 => _ = list.set(Key::Accepted(key), (step == 0).then(|| entry(port))),
                    2 => replicas = Replicas::default(),
                    3 => _ = sent.get(key as usize).map(|update| deliver(&mut replicas, update)),
                    _ => {
                        let update = list.take_update(PEER, sent.len() as u64);
                        if !deliver(&mut replicas, &update) {
                            list.unsubscribe(PEER);
                        } else if update.is_first {
                            list.subscribe(PEER);
                        }
                        sent.push(update);
                    }
                }
            }
            prop_assert_eq!(&replicas.take_orphans(&BTreeSet::new())[0].1.entries, &list.entries);
        }
    }
}
