//! What may distinguish this node from the others: its configuration sections, and its `@local` changes. The nodes
//! publish hashes of both (`fingerprints`).
//!
//! A runtime API command with the prefix `@local` changes only this node. It is listed as a difference until the
//! setting has the shared value again, a replicated command overrides it, or a reload discards it.

use haproxy_cfg_parser::raw;
use lb_overrides::{Command, Key, Owner, Site, Stamp, Value};
use lb_proxy::change::{Applied, ApplyChange, find_list, without_ids};
use lb_proxy::compile::{Plan, sections};
use lb_wire::change::Change;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of keys that are tracked. Beyond it, a list differs until it is replaced or loaded again.
const MAX_LOCAL_KEYS: usize = 1024;

/// Maximum number of reported `@local` changes. Further ones apply, but are not listed.
const MAX_REPORTED: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Differences {
    sections: Vec<(String, u64)>,
    /// The keys that `@local` commands have changed.
    pub(super) local: BTreeMap<Key, LocalValue>,
    /// The names and hashes of those changes.
    reported: BTreeMap<String, u64>,
    /// Whether [`Self::take_update`] has something to report.
    is_changed: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LocalValue {
    value: Value,
    /// The stamp of the replicated command that was in force for the key.
    overwrites: Option<Stamp>,
}

impl LocalValue {
    fn differs(&self, owner: &Owner, plan: &Plan, key: &Key) -> bool {
        if let Key::Cleared(_) = key {
            return owner.command(key).map(|entry| entry.stamp) == self.overwrites;
        }
        plan.holds(key, &self.value)
            && owner.shared_value(plan, key).is_none_or(|shared| !plan.holds(key, &shared))
    }
}

impl Differences {
    /// Adopts a newly loaded configuration, and forgets the changes that it has not inherited.
    pub(super) fn load(&mut self, owner: &Owner, plan: &Plan) {
        self.sections = sections(plan);
        self.local.retain(|key, local| !matches!(key, Key::Cleared(_)) || plan.holds(key, &local.value));
        self.refresh(owner, plan);
        for key in self.local.keys() {
            mark_frontend(plan, key);
        }
        self.is_changed = true;
    }

    /// Returns the hashes with which the nodes detect that one of them has outdated files. Besides the sections, they
    /// cover the TLS files and the userlists, because stale ones could grant access wrongly.
    pub(super) fn files(&self, plan: &Plan) -> Vec<(String, u64)> {
        let userlists = plan.config.userlists.iter().map(|list| {
            let users: Vec<_> = list
                .users
                .iter()
                .map(|user| (raw::text(&user.name), raw::text(&user.password), &user.groups))
                .collect();
            let content = postcard::to_allocvec(&(users, &list.groups)).unwrap_or_default();
            (format!("userlist {}", list.name), xxh3_64(&content))
        });
        self.sections.iter().cloned().chain(userlists).chain(lb_proxy::compile::tls_files(plan)).collect()
    }

    /// Applies and records a change that is not replicated.
    pub(super) fn apply(&mut self, owner: &mut Owner, plan: &Plan, change: &Change) -> Applied {
        let writes = owner.draft(plan, Command::new(&[without_ids(change.clone(), plan)?]));
        change.apply(plan)?;

        for write in &writes {
            let (key, Some(entry)) = (write.key(), write.written()) else { continue };
            mark_frontend(plan, key);
            let key = match key {
                Key::Versions(_) | Key::Part { .. } => continue,
                Key::Entry { list, .. } if self.local.len() >= MAX_LOCAL_KEYS => Key::Cleared(list.clone()),
                _ if self.local.len() >= 2 * MAX_LOCAL_KEYS => continue,
                _ => key.clone(),
            };
            let value = plan.read(&key).unwrap_or_else(|| entry.value.clone());
            let overwrites = owner.command(&key).map(|entry| entry.stamp);
            self.local.insert(key, LocalValue { value, overwrites });
        }
        self.refresh(owner, plan);
        Ok(())
    }

    /// Forgets the keys that have the same value as on the other nodes.
    pub(super) fn refresh(&mut self, owner: &Owner, plan: &Plan) {
        self.local.retain(|key, local| local.differs(owner, plan, key));

        let mut reported = BTreeMap::new();
        for (key, local) in &self.local {
            // Lists and variables have no hash, because they may be secret.
            let (name, hash) = match key.list().and_then(|list| find_list(plan, list).ok()) {
                Some(list) => (format!("list {}", list.name()), 0),
                None if matches!(key, Key::Variable(_)) => (key.to_string(), 0),
                None => (key.to_string(), xxh3_64(&postcard::to_allocvec(&local.value).unwrap_or_default())),
            };
            if reported.len() < MAX_REPORTED {
                reported.insert(format!("@local {name}"), hash);
            }
        }
        self.is_changed |= reported != self.reported;
        self.reported = reported;
    }

    /// Returns the names and hashes to publish, if they may have changed since the last call.
    pub(super) fn take_update(&mut self) -> Option<Vec<(String, u64)>> {
        if !self.is_changed {
            return None;
        }
        self.is_changed = false;
        Some(self.sections.iter().cloned().chain(self.reported.clone()).collect())
    }
}

/// Lets a frontend that only this node has disabled count against the node's health.
fn mark_frontend(plan: &Plan, key: &Key) {
    if let Key::Frontend(name) = key
        && let Some(frontend) = plan.frontend_named(name)
    {
        frontend.gate.mark_local();
    }
}
