//! This node's copies (*replicas*) of the other nodes' connection lists. No I/O.
//!
//! When this node becomes the *holder* of the VIPs, it resets or resumes the listed connections, which are then
//! *orphans*. The exception is a *relayed* node: it has handed the VIPs over, and still serves its connections through
//! this node.

use super::Role;
use super::list::{Entries, MAX_ENTRIES};
use super::messages::{Entry, Key, Update};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Time for which a silent node's list is kept after the new holder's `pause-grace`, in case that holder fails too.
const RETENTION: Duration = Duration::from_secs(5);
/// Maximum distance between the sequence numbers of two updates from one run of a node. Each run starts them at the
/// time of day in nanoseconds.
const MAX_SEQUENCE_GAP: u64 = 100_000_000;

pub(super) struct Replica {
    pub(super) entries: Entries,
    pub(super) updated: Instant,
    sequence: u64,
}

#[derive(Default)]
pub(super) struct Replicas {
    by_node: BTreeMap<String, Replica>,
    /// The nodes whose connections this holder has taken over. One that was only paused may still send updates.
    superseded: BTreeSet<String>,
}

impl Replicas {
    /// Applies an update. Returns false if the sender must start again.
    pub(super) fn apply(&mut self, from: String, update: Update, now: Instant) -> bool {
        let Update { sequence, is_first, changes } = update;
        if self.superseded.contains(&from) {
            // Acknowledge and ignore the update, because a refusal would make the sender repeat its whole list.
            return true;
        }
        if is_first {
            self.by_node.insert(from.clone(), Replica { entries: Entries::new(), updated: now, sequence });
        }
        // Accept only the next update, or a repetition of the last one.
        let Some(replica) =
            self.by_node.get_mut(&from).filter(|replica| sequence.wrapping_sub(replica.sequence) <= 1)
        else {
            return false;
        };

        replica.sequence = sequence;
        replica.updated = now;
        for (key, entry) in changes {
            replica.entries.remove(&key);
            if let Some(entry) = entry
                && replica.entries.len() < MAX_ENTRIES
            {
                replica.entries.insert(key, entry);
            }
        }
        true
    }

    /// Removes and returns the list of an earlier run of the node `from`, if `update` is about to replace it.
    pub(super) fn take_outdated(&mut self, from: &str, update: &Update) -> Entries {
        match self.by_node.get_mut(from) {
            Some(replica)
                if update.is_first && update.sequence.abs_diff(replica.sequence) > MAX_SEQUENCE_GAP =>
            {
                std::mem::take(&mut replica.entries)
            }
            _ => Entries::new(),
        }
    }

    /// Stores this node's own list, under its name `own`, after it has lost the VIPs.
    pub(super) fn insert_own(&mut self, own: &str, entries: Entries, now: Instant) {
        if !entries.is_empty() {
            self.by_node.insert(own.to_owned(), Replica { entries, updated: now, sequence: 0 });
        }
    }

    pub(super) fn discard(&mut self, node: &str) {
        self.by_node.remove(node);
    }

    /// Accepts the updates of superseded nodes again, because one of them may be the next holder.
    pub(super) fn accept_all(&mut self) {
        self.superseded.clear();
    }

    /// Accepts the updates of `node` again, because it has returned to drain its connections.
    pub(super) fn accept(&mut self, node: &str) {
        self.superseded.remove(node);
    }

    pub(super) fn has_sessions(&self) -> bool {
        // Sessions sort first, so the first key suffices.
        self.by_node.values().any(|replica| matches!(replica.entries.keys().next(), Some(Key::Session(_))))
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.by_node.values().flat_map(|replica| replica.entries.values())
    }

    /// Removes and returns the lists of all nodes but the `relayed` ones, the most recent first.
    pub(super) fn take_orphans(&mut self, relayed: &BTreeSet<String>) -> Vec<(String, Replica)> {
        let (kept, mut orphans): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.by_node).into_iter().partition(|(node, _)| relayed.contains(node));
        self.by_node.extend(kept);
        self.superseded.extend(orphans.iter().map(|(node, _)| node.clone()));
        orphans.sort_by_key(|(_, replica)| Reverse(replica.updated));
        orphans
    }

    /// Drops the lists of former holders once the current holder has had time to take their connections over. While no
    /// node holds the VIPs, all lists are kept for the next holder.
    pub(super) fn expire(&mut self, role: &Role, holder_since: Instant, now: Instant) {
        self.by_node.retain(|node, replica| {
            role.holder.as_ref().is_none_or(|holder| holder == node)
                || role.relayed.contains(node)
                || now < replica.updated.max(holder_since) + role.pause_grace + RETENTION
        });
    }
}
