//! Rules for compacting the journal of runtime changes to backend servers.
//!
//! An entry can be dropped if replaying the journal without it gives the same result. For example,
//! `set server app/s1 weight 20` makes an earlier `set server app/s1 weight 10` redundant.

use super::{Admission, Compaction, Entry, Journal, MAX_TOMBSTONES, Position, Tombstone};
use lb_wire::change::{Change, ServerState};

/// Returns whether `new` makes the older change `old` to the same server redundant.
pub(super) fn supersedes(new: &Change, old: &Change) -> bool {
    use Change as C;
    match (new, old) {
        (C::DeleteServer { .. }, _)
        | (C::Weight { .. }, C::Weight { .. })
        | (C::Health { .. }, C::Health { .. })
        | (C::Fqdn { .. }, C::Fqdn { .. })
        | (C::Agent { .. }, C::Agent { .. })
        | (C::Encryption { .. }, C::Encryption { .. })
        | (C::ServerMaxconn { .. }, C::ServerMaxconn { .. }) => true,
        // The new state must overwrite every flag that the older one did.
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
        // `Aim` sets the address, port or send string of a health or agent check. The same rule applies.
        (C::Aim { agent, aim, .. }, C::Aim { agent: before, aim: old, .. }) => {
            agent == before
                && (aim.ip.is_some() || old.ip.is_none())
                && (aim.port.is_some() || old.port.is_none())
                && (aim.send.is_some() || old.send.is_none())
        }
        _ => false,
    }
}

/// Returns a bit mask of the server's admin flags that `state` overwrites.
fn affected_flags(state: ServerState) -> u8 {
    const FORCED_MAINT: u8 = 0b100;
    const CONFIGURED_MAINT: u8 = 0b010;
    const DRAIN: u8 = 0b001;
    match state {
        ServerState::Ready | ServerState::Drain => FORCED_MAINT | CONFIGURED_MAINT | DRAIN,
        ServerState::Maint => FORCED_MAINT | DRAIN,
        ServerState::Enabled => FORCED_MAINT | CONFIGURED_MAINT,
        ServerState::Disabled => FORCED_MAINT,
    }
}

/// Returns whether `change` puts a server into maintenance.
pub(super) fn enters_maintenance(change: &Change) -> bool {
    matches!(change, Change::State { state: ServerState::Maint | ServerState::Disabled, .. })
}

impl Journal {
    /// Returns the arguments of the `add server` command that created a server, or `None` if the journal
    /// has no such command. `server_entries` lists the positions of that server's journal entries.
    pub(super) fn add_server_arguments<'a>(&'a self, server_entries: &[Position]) -> Option<&'a Vec<String>> {
        server_entries.iter().find_map(|position| match &self.entries.get(position)?.change {
            Change::AddServer { words, .. } => Some(words),
            _ => None,
        })
    }

    pub(super) fn admit_add_server(&self, words: &[String], server_entries: &[Position]) -> Admission {
        match self.add_server_arguments(server_entries) {
            Some(before) if before == words => Admission::Skip,
            Some(_) => Admission::Refuse("Already exists a server with the same name in backend.".to_owned()),
            None => Admission::Record,
        }
    }

    /// Returns whether the latest recorded change to a server is its deletion.
    pub(super) fn is_deleted(&self, backend: &str, server: &str) -> bool {
        let Some(last) = self.index.for_server(backend, server).last() else {
            return self.tombstones.iter().any(|it| it.backend == backend && it.server == server);
        };
        self.entries.get(last).is_some_and(|entry| matches!(entry.change, Change::DeleteServer { .. }))
    }

    /// Returns whether a server is in maintenance according to the journal. `server_entries` lists the positions of
    /// that server's entries.
    pub(super) fn is_in_maintenance(&self, server_entries: &[Position]) -> bool {
        let mut changes = server_entries.iter().rev().filter_map(|position| self.entries.get(position));
        changes
            .find(|entry| matches!(entry.change, Change::State { .. }))
            .is_some_and(|last| enters_maintenance(&last.change))
    }

    /// Returns whether the `set server ... state` at `position` is followed by a `set server ... health`,
    /// with no other state change in between. Compaction must keep such a state change. It may have ended a
    /// maintenance, and `set server ... health` has no effect during maintenance.
    pub(super) fn precedes_health_override(&self, position: Position, server_entries: &[Position]) -> bool {
        for later in server_entries.iter().filter(|later| **later > position) {
            match self.entries.get(later).map(|entry| &entry.change) {
                Some(Change::State { .. }) => return false,
                Some(Change::Health { .. }) => return true,
                _ => {}
            }
        }
        false
    }

    /// Returns whether `compaction` is `Remove` and the entry at `position` set or cleared a health override.
    /// `set server ... health` sets an override, and entering maintenance clears it.
    pub(super) fn removes_health_override(&self, position: Position, compaction: &Compaction) -> bool {
        let affects_health =
            |entry: &Entry| entry.clears_health || matches!(entry.change, Change::Health { .. });
        *compaction == Compaction::Remove && self.entries.get(&position).is_some_and(affects_health)
    }

    /// Returns whether `change` deletes a server that only ever existed through `add server`. The journal
    /// records such a deletion as a tombstone instead of a regular entry.
    pub(super) fn deletes_dynamic_server(&self, change: &Change, server_entries: &[Position]) -> bool {
        matches!(change, Change::DeleteServer { .. })
            && self.add_server_arguments(server_entries).is_some()
            && self.deletion_base(server_entries).is_none()
    }

    /// If `change` deletes a server that was already deleted once and then added again, returns the first
    /// deletion's `Entry::base`. That is the hash of the server's definition in the configuration file.
    pub(super) fn original_base(&self, change: &Change, server_entries: &[Position]) -> Option<u64> {
        match change {
            Change::DeleteServer { .. } => self.deletion_base(server_entries),
            _ => None,
        }
    }

    fn deletion_base(&self, server_entries: &[Position]) -> Option<u64> {
        server_entries.iter().find_map(|position| match self.entries.get(position)? {
            Entry { change: Change::DeleteServer { .. }, base, .. } => Some(*base),
            _ => None,
        })
    }

    /// Adds a tombstone for a deleted server, discarding the oldest if there are too many.
    pub(super) fn add_tombstone(&mut self, index: u64, change: &Change) {
        let Change::DeleteServer { backend, server } = change else { return };
        self.tombstones.push_back(Tombstone { index, backend: backend.clone(), server: server.clone() });
        if self.tombstones.len() <= MAX_TOMBSTONES {
            return;
        }
        if let Some(oldest) = self.tombstones.pop_front() {
            self.horizon = oldest.index;
        }
    }
}
