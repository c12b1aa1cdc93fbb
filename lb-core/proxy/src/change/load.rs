//! Tells the owner of the overrides what a start or a reload has changed.

use super::ActivePlan;
use super::site::{entries_digest, sources};
use crate::base::pattern::overlay::KeyChange;
use crate::model::plan::{Plan, keeps_changes};
use lb_overrides::{Digest, EntryChange, Key, Load, LoadKind, Owner, ServerField, Site, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl ActivePlan {
    /// Ends the overrides of what `plan` has changed, and gives it the others. The active plan must be locked.
    ///
    /// The `forced` keys and sources count as edited even if their values are the same. `restore_tls` applies the TLS
    /// files that stay in memory, which added servers may use.
    pub fn load(&self, plan: &Plan, kind: LoadKind, forced: BTreeSet<Key>, restore_tls: impl FnOnce(&Owner)) {
        let mut load = Load { kind, sources: sources(plan), forced, ..Load::default() };
        rebase_lists(plan, &mut load);

        self.owner(|owner| {
            if plan.config.cluster.is_none() {
                if !keeps_changes(&plan.config) {
                    *owner = Owner::new(owner.member());
                }
                load.forced.extend(reassigned_settings(owner, plan));
            }
            owner.begin_load(plan, &load);
            restore_tls(owner);
            owner.finish_load(plan, &load);
        });
    }

    /// Records that the list `file` of `plan` has been rewritten with the content hash `content`. `on_disk` has its values
    /// for some keys. Those that commands have also given to the running list count as loaded, so that removing them from
    /// the file is an edit. Returns those that did not count as loaded before.
    pub fn reread(
        &self,
        plan: &Arc<Plan>,
        file: &str,
        content: Digest,
        on_disk: BTreeMap<String, Vec<Option<String>>>,
    ) -> BTreeMap<String, Vec<Option<String>>> {
        let mut loaded = BTreeMap::new();
        self.with_owner(|owner, running| {
            // A reload has read the file since.
            if !std::ptr::eq(running, &**plan) {
                return;
            }
            let Some(list) = plan.list_from_file(file) else { return };

            let mut keys = Vec::new();
            for (name, values) in on_disk {
                let key = Key::entry(file, &name);
                let digest = entries_digest(&values);
                let previous = running.digest(&key);
                let is_temporary = owner.command(&key).is_some_and(|entry| entry.deadline.is_some());
                if digest != previous
                    && digest == entries_digest(&list.versions().values_of(&name))
                    && !is_temporary
                {
                    loaded.insert(name.clone(), values.clone());
                    list.set_file_values(content, name, values);
                    keys.push((key, previous));
                }
            }
            if !keys.is_empty() {
                owner.reread(running, file, content, &keys);
            }
        });
        loaded
    }
}

/// Carries the runtime edits over to the list files that have changed, and adds the changed keys to `load`.
fn rebase_lists(plan: &Plan, load: &mut Load) {
    // A version reports the edits that it ends by itself.
    let reports_losses = matches!(load.kind, LoadKind::First | LoadKind::Plain);
    for (file, changes) in plan.rebase_lists(reports_losses) {
        if plan.list_from_file(&file).is_some_and(|list| list.differs_from_file()) {
            load.itemised.insert(file.clone());
        }
        load.changes.extend(changes.into_iter().map(|KeyChange { key, previous, running }| EntryChange {
            key: Key::entry(&file, &key),
            previous: entries_digest(&previous),
            running: running.map(Value::from_entries),
        }));
    }

    let changed: BTreeSet<&Key> = load.changes.iter().map(|change| &change.key).collect();
    let mut unchanged = Vec::new();
    for key in load.forced.iter().filter(|key| matches!(key, Key::Entry { .. }) && !changed.contains(key)) {
        let running = plan.read(key).filter(|running| Some(running) != plan.configured(key).as_ref());
        unchanged.push(EntryChange { key: key.clone(), previous: plan.digest(key), running });
    }
    load.changes.append(&mut unchanged);
}

/// Returns the overridden settings of the servers whose names now denote other machines.
fn reassigned_settings(owner: &Owner, plan: &Plan) -> Vec<Key> {
    let mut keys = Vec::new();
    for (backend, server) in std::mem::take(&mut plan.inheritance().reassigned_servers) {
        keys.extend(owner.keys_within(&Key::server(&backend, &server, ServerField::Line)));
    }
    keys
}
