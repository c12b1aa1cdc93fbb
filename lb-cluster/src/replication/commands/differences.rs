//! What may distinguish this node from the others: its configuration sections, and its `@local` changes. The nodes
//! publish and compare hashes of both (`config_drift`).
//!
//! A runtime API command with the prefix `@local` changes only this node. It is listed as a difference until the
//! setting has its original value again, a replicated command overrides it, or a reload discards it.

mod edited_keys;

use edited_keys::EditedKeys;
use haproxy_cfg_parser::raw;
use lb_proxy::change::{Applied, ApplyChange, ChangeKeys, ChangeSetting, find_list};
use lb_proxy::compile::{Plan, sections};
use lb_proxy::model::written::Key;
use lb_wire::change::{Change, PatternEdit, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of reported `@local` changes. Further ones apply, but are not listed.
const MAX_LOCAL_CHANGES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Differences {
    sections: Vec<(String, u64)>,
    /// The settings that `@local` commands have changed, by name.
    pub(super) local: BTreeMap<String, LocalChange>,
    /// Whether [`Self::take_update`] has something to report.
    is_changed: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LocalChange {
    /// A change to the setting, without list entries or a variable's value.
    change: Change,
    /// Hashes of the value before the first `@local` command and after the last one. `None` if the value has no hash.
    original: Option<u64>,
    current: Option<u64>,
    /// The keys in which a list differs. `None` for other settings, and if the keys are unknown.
    #[serde(default)]
    keys: Option<EditedKeys>,
}

impl LocalChange {
    fn is_edit_of(&self, list: &str) -> bool {
        self.change.as_patterns().is_some_and(|(edited, _)| edited == list)
    }
}

impl Differences {
    /// Adopts a newly loaded configuration, and forgets the changes that it has not inherited.
    pub(super) fn load(&mut self, plan: &Plan) {
        self.sections = sections(plan);
        self.local.retain(|_, local| local.change.is_inherited(plan));
        for local in self.local.values() {
            mark_frontend(plan, &local.change);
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
    pub(super) fn apply(&mut self, plan: &Plan, change: &Change) -> Applied {
        let before = change.setting(plan);
        let keys = before.as_ref().and_then(|(name, _)| self.keys_with(plan, name, change));
        change.apply(plan)?;
        mark_frontend(plan, change);
        let Some((name, before)) = before else { return Ok(()) };
        let Some((_, current)) = change.setting(plan) else { return Ok(()) };

        let original = self.local.remove(&name).map_or(before, |local| local.original);
        self.forget_deleted(change);
        if (current.is_none() || current != original) && self.local.len() < MAX_LOCAL_CHANGES {
            self.local.insert(name, LocalChange { change: without_data(change), original, current, keys });
        }
        if let Some((list, _)) = change.as_patterns() {
            self.forget_equal_keys(plan, list);
        }
        self.is_changed = true;
        Ok(())
    }

    /// Returns the keys in which the list of the setting `name` may differ once the local `change` is applied.
    fn keys_with(&self, plan: &Plan, name: &str, change: &Change) -> Option<EditedKeys> {
        let (list, edit) = change.as_patterns()?;
        let keys = match self.local.get(name) {
            Some(local) => local.keys.clone()?,
            None => EditedKeys::default(),
        };
        let reference = find_list(plan, list).ok()?;
        keys.with_local_edit(edit, &reference.versions())
    }

    /// Records that the replicated `edits` of `list` have been applied, which may have ended its difference.
    pub(super) fn follow_edits<'a>(
        &mut self,
        plan: &Plan,
        list: &str,
        edits: impl IntoIterator<Item = &'a PatternEdit>,
    ) {
        let local = self.local.values_mut().find(|local| local.is_edit_of(list));
        let Some(keys) = local.and_then(|local| local.keys.as_mut()) else { return };
        for edit in edits {
            keys.follow(edit);
        }
        self.forget_equal_keys(plan, list);
    }

    /// Forgets the keys of `list` that are as on the other nodes, and the whole difference if none remains.
    fn forget_equal_keys(&mut self, plan: &Plan, list: &str) {
        let Ok(reference) = find_list(plan, list) else { return };
        let local = self.local.values_mut().find(|local| local.is_edit_of(list));
        let Some(keys) = local.and_then(|local| local.keys.as_mut()) else { return };
        keys.forget_equal(&reference.versions());
        if keys.is_empty() {
            self.local.retain(|_, local| !local.is_edit_of(list));
            self.is_changed = true;
        }
    }

    /// Forgets the local changes that the replicated `change` overrides.
    pub(super) fn supersede(&mut self, plan: &Plan, change: &Change) {
        let is_partial = change.as_patterns().is_some_and(|(_, edit)| {
            !matches!(edit, PatternEdit::Clear { version: None } | PatternEdit::Commit { .. })
        });
        let count = self.local.len();
        if count > 0
            && !is_partial
            && let Some((name, _)) = change.setting(plan)
        {
            self.local.remove(&name);
            self.forget_deleted(change);
            self.is_changed |= self.local.len() != count;
        }
    }

    /// Returns whether an `@local` command has changed `key`, or any entry of its list.
    pub(super) fn may_be_local(&self, key: &Key) -> bool {
        self.local.values().any(|local| match (&local.change, key) {
            (Change::Patterns { list: edited, .. }, Key::Entry { list, .. }) => edited == list,
            (change, _) => change.written_key().as_ref() == Some(key),
        })
    }

    fn forget_deleted(&mut self, change: &Change) {
        if let Change::DeleteServer { .. } = change {
            self.local.retain(|_, local| local.change.server() != change.server());
        }
    }

    /// Returns the names and hashes to publish, if they may have changed since the last call.
    pub(super) fn take_update(&mut self) -> Option<Vec<(String, u64)>> {
        if !self.is_changed {
            return None;
        }
        self.is_changed = false;

        let local =
            self.local.iter().map(|(name, local)| (format!("@local {name}"), local.current.unwrap_or(0)));
        Some(self.sections.iter().cloned().chain(local).collect())
    }
}

/// Lets a frontend that only this node has disabled count against the node's health.
fn mark_frontend(plan: &Plan, change: &Change) {
    if let Change::Frontend { frontend, .. } = change
        && let Some(frontend) = plan.frontend_named(frontend)
    {
        frontend.gate.mark_local();
    }
}

/// Replaces the payload of `change` with a small placeholder. The result only identifies the setting, and is never
/// applied.
fn without_data(change: &Change) -> Change {
    match change {
        Change::Patterns { list, .. } => {
            Change::Patterns { list: list.clone(), edit: PatternEdit::Clear { version: None } }
        }
        Change::Variable { name, .. } => Change::Variable { name: name.clone(), value: Value::Bool(false) },
        change => change.clone(),
    }
}
