//! Rules for compacting the journal of runtime changes to backend servers.

use super::{Admission, Compaction, Entry, Journal, MAX_TOMBSTONES, Position};
use lb_core::admin::{Change, ServerState};

/// Returns whether `new` makes the older change `old` to the same server redundant.
pub(super) fn supersedes(new: &Change, old: &Change) -> bool {
    use Change as C;
    match (new, old) {
        (C::DeleteServer { .. }, _)
        | (C::Weight { .. }, C::Weight { .. })
        | (C::Health { .. }, C::Health { .. })
        | (C::Fqdn { .. }, C::Fqdn { .. })
        | (C::Agent { .. }, C::Agent { .. })
        | (C::ServerMaxconn { .. }, C::ServerMaxconn { .. }) => true,
        (C::State { state, .. }, C::State { state: before, .. }) => {
            affected_flags(*before) & !affected_flags(*state) == 0
        }
        // Entering maintenance clears a forced health status, so it supersedes the earlier `Health` change.
        (C::State { .. }, C::Health { .. }) => enters_maintenance(new),
        (C::Checks { agent, .. }, C::Checks { agent: before, .. }) => agent == before,
        // A new address change supersedes an older one only if it sets every part (IP, port) that the older
        // one set.
        (C::Address { ip, port, .. }, C::Address { ip: old_ip, port: old_port, .. }) => {
            (ip.is_some() || old_ip.is_none()) && (port.is_some() || old_port.is_none())
        }
        (C::Aim { agent, aim, .. }, C::Aim { agent: before, aim: old, .. }) => {
            agent == before
                && (aim.ip.is_some() || old.ip.is_none())
                && (aim.port.is_some() || old.port.is_none())
                && (aim.send.is_some() || old.send.is_none())
        }
        _ => false,
    }
}

/// Returns a bit mask of the server's admin flags that `state` overwrites. From high to low, the bits are
/// forced maintenance, configured maintenance and drain.
fn affected_flags(state: ServerState) -> u8 {
    match state {
        ServerState::Ready | ServerState::Drain => 0b111,
        ServerState::Maint => 0b101,
        ServerState::Enabled => 0b110,
        ServerState::Disabled => 0b100,
    }
}

/// Returns whether `change` puts a server into maintenance.
pub(super) fn enters_maintenance(change: &Change) -> bool {
    matches!(change, Change::State { state: ServerState::Maint | ServerState::Disabled, .. })
}

impl Journal {
    /// Returns the arguments of the `add server` command that created a server, or `None` if the journal
    /// has no such command. `known` lists the positions of that server's journal entries.
    pub(super) fn added<'a>(&'a self, known: &[Position]) -> Option<&'a Vec<String>> {
        known.iter().find_map(|at| match &self.entries.get(at)?.change {
            Change::AddServer { words, .. } => Some(words),
            _ => None,
        })
    }

    pub(super) fn admit_add_server(&self, words: &[String], known: &[Position]) -> Admission {
        match self.added(known) {
            Some(before) if before == words => Admission::Skip,
            Some(_) => Admission::Refuse("Already exists a server with the same name in backend.".to_owned()),
            None => Admission::Keep,
        }
    }

    /// Returns whether a server is in maintenance according to the journal. `known` lists the positions of
    /// that server's entries.
    pub(super) fn is_in_maintenance(&self, known: &[Position]) -> bool {
        let mut changes = known.iter().rev().filter_map(|at| self.entries.get(at));
        changes
            .find(|entry| matches!(entry.change, Change::State { .. }))
            .is_some_and(|last| enters_maintenance(&last.change))
    }

    /// Returns whether the `set server ... state` at position `at` is followed by a `set server ... health`,
    /// with no other state change in between. Compaction must keep such a state change. It may have ended a
    /// maintenance, and `set server ... health` has no effect during maintenance.
    pub(super) fn precedes_health_override(&self, at: Position, known: &[Position]) -> bool {
        let later = known.iter().filter(|later| **later > at);
        let mut kinds = later.filter_map(|later| match self.entries.get(later)?.change {
            Change::State { .. } => Some(false),
            Change::Health { .. } => Some(true),
            _ => None,
        });
        kinds.next() == Some(true)
    }

    /// Returns whether `fate` is `Remove` and the entry at position `at` set or cleared a health override.
    /// `set server ... health` sets an override, and entering maintenance clears it.
    pub(super) fn removes_health_override(&self, at: Position, fate: &Compaction) -> bool {
        let ended = |entry: &Entry| entry.ends || matches!(entry.change, Change::Health { .. });
        *fate == Compaction::Remove && self.entries.get(&at).is_some_and(ended)
    }

    /// Returns whether `change` deletes a server that only ever existed through `add server`. The journal
    /// records such a deletion as a tombstone instead of a regular entry.
    pub(super) fn deletes_dynamic_server(&self, change: &Change, known: &[Position]) -> bool {
        matches!(change, Change::DeleteServer { .. })
            && self.added(known).is_some()
            && self.deleted(known).is_none()
    }

    /// If `change` deletes a server that was already deleted once and then added again, returns the first
    /// deletion's `Entry::base`. That is the hash of the server's definition in the configuration file.
    pub(super) fn original_base(&self, change: &Change, known: &[Position]) -> Option<u64> {
        matches!(change, Change::DeleteServer { .. }).then(|| self.deleted(known)).flatten()
    }

    fn deleted(&self, known: &[Position]) -> Option<u64> {
        known.iter().find_map(|at| match self.entries.get(at)? {
            Entry { change: Change::DeleteServer { .. }, base, .. } => Some(*base),
            _ => None,
        })
    }

    /// Adds a tombstone for a deleted server, discarding the oldest if there are too many.
    pub(super) fn add_tombstone(&mut self, index: u64, change: &Change) {
        let Change::DeleteServer { backend, server } = change else { return };
        self.gone.push_back((index, backend.clone(), server.clone()));
        if self.gone.len() > MAX_TOMBSTONES
            && let Some((forgotten, ..)) = self.gone.pop_front()
        {
            self.horizon = forgotten;
        }
    }
}
