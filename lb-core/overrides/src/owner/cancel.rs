//! Cancels a deletion that still waits for connections to end.
//!
//! The deletion has already ended the older overrides of its server or backend in the table. A node that delays it still
//! has them among its applied overrides, and writes them again.

use super::{Owner, Site, Winner};
use crate::record::{Event, Override};
use crate::{Key, ServerField, Value};
use lb_wire::change::{Change, ServerState};

impl Owner {
    /// Returns the writes that keep the server or backend `key`, whose deletion is delayed on this node, with its
    /// settings. `presence` becomes the value of `key`. A server stays in maintenance.
    pub fn draft_cancellation(&mut self, site: &dyn Site, key: &Key, presence: Value) -> Vec<Event> {
        let Some(deletion) = self.command(key).cloned() else { return Vec::new() };

        let mut writes: Vec<(Key, Override)> = Vec::new();
        for child in self.keys_within(key) {
            // Checks may have replaced a forced health, and the end of maintenance does so in any case.
            if !matches!(child, Key::Server { field: ServerField::Health | ServerField::AgentHealth, .. }) {
                writes
                    .extend(self.last_commands(site, &child).into_iter().map(|entry| (child.clone(), entry)));
            }
        }
        writes.sort_by_key(|(_, entry)| entry.stamp);
        writes.insert(0, (key.clone(), Override { value: presence, ..deletion.clone() }));
        if let Key::Server { backend, server, .. } = key {
            let maintenance =
                Change::State { backend: backend.clone(), server: server.clone(), state: ServerState::Maint };
            let entry = Override { value: Value::setting(maintenance), ..deletion };
            writes.push((Key::server(backend, server, ServerField::State), entry));
        }

        let mut events = Vec::new();
        for (written, mut entry) in writes {
            entry.stamp = self.tick(site);
            entry.author = self.me;
            events.push(self.complete(site, written, entry));
        }
        events
    }

    /// Returns the last command for `key`, even if a delayed deletion has ended it. A temporary command follows the
    /// permanent one beneath it.
    fn last_commands(&self, site: &dyn Site, key: &Key) -> Vec<Override> {
        let record = self.record(key);
        let parent = self.parent_record(key);
        let chosen = match self.winner(None, record.as_ref(), parent.as_deref(), site.wall_millis()) {
            Winner::Command(chosen) => Some(chosen),
            Winner::Rule(_) | Winner::Files => self.applied.get(key).cloned(),
        };
        let Some(chosen) = chosen else { return Vec::new() };

        let mut commands = Vec::new();
        if chosen.entry().deadline.is_some() {
            let mut older = chosen.record.overrides.iter().take(chosen.index);
            commands.extend(older.rfind(|entry| entry.deadline.is_none() && entry.is_for(self.me)).cloned());
        }
        commands.push(chosen.entry().clone());
        commands
    }
}
