//! One lb process, which calls its [`Owner`] as `ActivePlan` in lb-proxy does.

use super::files::{Files, Name};
use super::site::{Plan, hash};
use crate::{Command, Key, Load, LoadKind, Member, Owner, Site, Stamp, Stored, Table, Value, Version};
use lb_wire::change::{Change, PatternEdit};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

/// How a node replaces its plan.
#[derive(Clone, Debug, Default)]
pub struct Reload {
    pub kind: LoadKind,
    pub forced: Vec<Name>,
    pub has_new_worker: bool,
    /// Whether the configuration has `reload-state file`.
    pub discards_changes: bool,
}

pub struct Node {
    pub owner: Owner,
    pub plan: Plan,
    pub is_running: bool,
    /// The index of the last table that the owner has followed.
    pub applied: usize,
    /// The last index of the log when the process has started.
    pub live_after: usize,
}

/// Returns `value` as another process decodes it.
pub fn through_postcard<T: Serialize + DeserializeOwned>(value: &T) -> T {
    postcard::from_bytes(&postcard::to_allocvec(value).unwrap()).unwrap()
}

impl Node {
    pub fn start_alone(files: &Files, time: Stamp) -> Self {
        Self::start(Owner::new(0), Plan::new(files, time), LoadKind::First, true)
    }

    /// Starts a cluster's node. Without `stored`, it is a new member.
    pub fn start_member(id: Member, table: &Table, stored: Option<Stored>, plan: Plan) -> Self {
        let kind = if stored.is_some() { LoadKind::Plain } else { LoadKind::First };
        let owner =
            Owner::from_stored(id, through_postcard(table), through_postcard(&stored.unwrap_or_default()));
        Self::start(owner, plan, kind, false)
    }

    fn start(mut owner: Owner, plan: Plan, kind: LoadKind, is_alone: bool) -> Self {
        let load = Load { kind, sources: plan.sources(is_alone), ..Load::default() };
        owner.begin_load(&plan, &load);
        owner.finish_load(&plan, &load);
        Self { owner, plan, is_running: true, applied: 0, live_after: 0 }
    }

    /// Loads `files`, and returns the lists that were compared by entry.
    pub fn reload(&mut self, files: &Files, reload: &Reload, is_alone: bool) -> BTreeSet<String> {
        self.owner.observe_all(&self.plan);
        if reload.has_new_worker {
            let json = serde_json::to_vec(&self.owner.export()).unwrap();
            self.owner = Owner::from_inherited(serde_json::from_slice(&json).unwrap());
        }

        let plan = Plan::new(files, self.plan.now());
        let forced = reload.forced.iter().map(|name| name.key()).collect();
        let mut load = Load { kind: reload.kind, sources: plan.sources(is_alone), forced, ..Load::default() };
        if !reload.discards_changes {
            plan.inherit(&self.plan, is_alone, &mut load);
        }
        plan.add_forced_entries(&mut load);
        if is_alone {
            if reload.discards_changes {
                self.owner = Owner::new(self.owner.member());
            }
            for server in plan.reassigned_servers(&self.plan) {
                load.forced.extend(self.owner.keys_within(&Name::Line(server).key()));
            }
        }

        self.owner.begin_load(&plan, &load);
        self.owner.finish_load(&plan, &load);
        plan.activate();
        self.plan = plan;
        load.itemised
    }

    /// Finds the running value of the entry `name` in the file `on_disk`.
    pub fn reread(&mut self, on_disk: &Files, name: Name) {
        let keys = self.plan.reread(on_disk, name);
        if !keys.is_empty() {
            self.owner.reread(&self.plan, name.object(), hash(&on_disk.lists[name.object()]), &keys);
        }
    }

    /// Carries out a command on a single machine.
    pub fn command_alone(&mut self, change: &Change, deadline: Option<u64>) {
        let Self { owner, plan, .. } = self;
        let command = Command { deadline, ..Command::new(std::slice::from_ref(change)) };
        match change.as_patterns() {
            _ if deadline.is_some() => {
                let events = owner.draft(plan, command);
                owner.enqueue(plan, events);
            }
            Some((_, PatternEdit::Add { version: Some(_), .. } | PatternEdit::Prepare { .. })) => {
                plan.apply(change)
            }
            Some((list, PatternEdit::Clear { .. } | PatternEdit::Commit { .. })) => {
                plan.apply(change);
                owner.forget_entries(list);
            }
            _ => {
                let events = owner.draft(plan, command);
                plan.apply(change);
                owner.enqueue_applied(plan, events);
            }
        }
        owner.commit_alone(plan, true);
    }

    /// Lets a rule of a cluster's node carry out `change`, which writes `key`.
    pub fn write_by_rule(&mut self, key: Key, change: &Change) {
        let is_created = self.plan.read(&key) == Some(Value::Absent);
        self.plan.apply(change);
        let value = match self.plan.read(&key).unwrap() {
            Value::Entries { values, .. } if values[0].is_none() => Value::Entry(None),
            value => value,
        };
        let version = Version { stamp: 0, log_index: self.applied as u64, origin: self.owner.member() };
        self.owner.record_write(&self.plan, key, value, is_created, version);
    }
}
