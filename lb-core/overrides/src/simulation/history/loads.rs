//! The steps in which nodes load files.

use super::{History, TRIAL_STEPS};
use crate::LoadKind;
use crate::simulation::files::{Files, Name, Setting};
use crate::simulation::model::{Cluster, Kind};
use crate::simulation::node::{Node, Reload};
use std::collections::BTreeSet;

impl History {
    /// A new edit, or the revert of the last one, reaches its first node.
    pub(super) fn edit(&mut self, node: usize) -> Option<()> {
        let files = if self.random.u8(..10) < 4 { self.previous.clone() } else { self.edited_files() };
        if self.model.files[node] != self.files || files == self.files {
            return None;
        }
        self.note(format!("node {node}: edit {}", self.describe(&files)));
        self.set_files(files);
        self.load(node, &self.files.clone());
        Some(())
    }

    pub(super) fn catch_up(&mut self, node: usize) -> Option<()> {
        if self.model.files[node] == self.files {
            return None;
        }
        self.note(format!("node {node}: catch up"));
        self.load(node, &self.files.clone());
        Some(())
    }

    pub(super) fn roll_out(&mut self, _: usize) -> Option<()> {
        self.network.running().into_iter().filter_map(|node| self.catch_up(node)).last()
    }

    /// A reload without an edit.
    pub(super) fn reload(&mut self, node: usize) -> Option<()> {
        self.note(format!("node {node}: reload"));
        self.load(node, &self.model.files[node].clone());
        Some(())
    }

    /// A script changes a list's entry in the file and by a command, and does not reload.
    pub(super) fn mirror(&mut self, node: usize) -> Option<()> {
        self.prepare_to_write(node)?;
        let (name, setting) = self.pick_change(|history, name| history.files.configured(name).1);
        if !matches!(name, Name::Entry(..))
            || matches!(&setting, Setting::Entries(values) if values.len() > 1)
            || self.model.files[node] != self.files
            || self.running_value(node, name) == setting
        {
            return None;
        }

        self.set_files(self.files.with(name, &setting));
        self.give(node, name, setting, Kind::Command)?;
        self.settle();
        self.note(format!("node {node}: reread"));
        self.network.nodes[node].reread(&self.files, name);
        self.blind_spots.note_load(&self.network, &self.model, node, &self.files);
        self.blind_spots.note_reread(name.object());
        self.model.load_keys(node, &self.files);
        Some(())
    }

    pub(super) fn push(&mut self, node: usize) -> Option<()> {
        let files = self.edited_files();
        self.install(node, files)
    }

    /// Pushes the version before the last push.
    pub(super) fn roll_back(&mut self, node: usize) -> Option<()> {
        if self.can_roll_back { self.install(node, self.previous.clone()) } else { None }
    }

    /// Installs `files` on all nodes, takes some steps during their trial, and accepts them or returns to the old ones.
    fn install(&mut self, node: usize, files: Files) -> Option<()> {
        if !self.network.is_whole() || self.model.files.iter().any(|loaded| *loaded != self.files) {
            return None;
        }
        if self.network.lagging.is_some() {
            self.lag(node);
            self.settle();
        }

        // A version that replaces a list also ends the commands for its other keys.
        let edited = self.files.differences(&files);
        let replaces_lists = self.is_extended() && self.random.u8(..4) == 0;
        let is_forced = |name: &Name| {
            let is_written =
                edited.iter().any(|it| it == name || replaces_lists && it.object() == name.object());
            let has_command = self.running_value(node, *name) != self.files.configured(*name).1;
            matches!(name, Name::Entry(..)) && is_written && has_command
        };
        let forced: Vec<Name> = Name::all().filter(is_forced).collect();
        self.note(format!("node {node}: push {}, forcing {forced:?}", self.describe(&files)));

        let Node { owner, plan, .. } = &mut self.network.nodes[node];
        let date = owner.tick(plan);
        self.network.is_on_trial = true;
        self.fallback = Some(self.model.clone());
        let itemised = self.reload_all(&files, LoadKind::Version(date), &forced);
        self.blind_spots.note_load(&self.network, &self.model, node, &files);
        self.model.install(&files, &forced, &itemised);
        self.settle();
        for _ in 0..self.random.u8(..3) {
            self.take_one_of(&TRIAL_STEPS);
        }

        if self.random.u8(..3) == 0 {
            self.note("the trial fails".to_owned());
            self.reload_all(&self.files.clone(), LoadKind::Rollback, &[]);
            self.model = self.fallback.take()?;
            self.model.fail_trial(&[edited, forced].concat());
        } else {
            self.note("the trial passes".to_owned());
            self.fallback = None;
            self.set_files(files);
            self.can_roll_back = true;
        }
        self.network.is_on_trial = false;
        Some(())
    }

    /// Returns the lists that the nodes have compared by entry.
    fn reload_all(&mut self, files: &Files, kind: LoadKind, forced: &[Name]) -> BTreeSet<String> {
        let mut itemised = BTreeSet::new();
        for node in self.network.running() {
            itemised.extend(self.reload_node(node, files, kind, forced));
        }
        itemised
    }

    fn reload_node(
        &mut self,
        node: usize,
        files: &Files,
        kind: LoadKind,
        forced: &[Name],
    ) -> BTreeSet<String> {
        let is_alone = self.network.is_alone();
        let has_new_worker = self.random.u8(..4) == 0;
        if has_new_worker && let Some(step) = self.steps.last_mut() {
            step.push_str(&format!(" (new worker on {node})"));
        }
        if self.discards_changes {
            self.update_models(Cluster::discard_running_values);
            if is_alone {
                self.prepared = None;
            }
        }
        let reload =
            Reload { kind, forced: forced.to_vec(), has_new_worker, discards_changes: self.discards_changes };
        self.network.nodes[node].reload(files, &reload, is_alone)
    }

    fn load(&mut self, node: usize, files: &Files) {
        let itemised = self.reload_node(node, files, LoadKind::Plain, &[]);
        self.load_in_model(node, files, &itemised);
        // The node catches up with the log before it commits its edits.
        self.network.lagging.take_if(|lagging| *lagging == node);
    }

    pub(super) fn load_in_model(&mut self, node: usize, files: &Files, itemised: &BTreeSet<String>) {
        self.blind_spots.note_load(&self.network, &self.model, node, files);
        self.model.load(node, files, itemised);
    }

    fn edited_files(&mut self) -> Files {
        let (name, setting) = self.pick_change(|history, name| history.files.configured(name).1);
        self.files.with(name, &setting)
    }

    fn set_files(&mut self, files: Files) {
        self.previous = std::mem::replace(&mut self.files, files);
        self.can_roll_back = false;
        self.blind_spots.note_edit();
    }

    /// Lists the values in which `files` differ from the newest ones.
    fn describe(&self, files: &Files) -> String {
        let names = self.files.differences(files).into_iter();
        Vec::from_iter(names.map(|name| format!("{name:?} = {:?}", files.configured(name).1))).join(", ")
    }
}
