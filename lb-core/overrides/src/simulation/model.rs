//! The oracle: says which value is in force on each node. It sees all nodes at once, and needs no stamps or messages.
//!
//! 1. The newest write wins.
//! 2. An edit is a write, dated when the first node loads it. It ends the earlier overrides of what it changes, on each
//!    node that has the edit.
//! 3. An edit writes only the settings and entries that it changes.
//! 4. An accepted push writes the keys that it changes. A failed trial writes nothing.
//! 5. What rules have written is lost when all nodes stop.
//! 6. Only differences are stored.

use super::files::{Configured, DEFAULT_WEIGHT, Files, Lines, Name, ServerLine, Setting, Word};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Command,
    /// A command that ends at this time.
    Timed(u64),
    Rule,
    /// A write that only the running proxy has: `@local`, or a rule on a single machine.
    Unrecorded,
}

#[derive(Clone, Debug)]
pub struct Override {
    pub name: Name,
    pub setting: Setting,
    pub kind: Kind,
    pub only_on: Option<usize>,
    /// The values that edits have given its key since.
    ended_by: Vec<Configured>,
    /// For the effect of `clear`, the contents of the list's file that have ended it.
    ended_by_file: Option<Vec<Lines>>,
}

#[derive(Clone, Debug)]
pub struct Cluster {
    /// What each member has last loaded.
    pub files: Vec<Files>,
    /// The lists of each member, without the entries that it has only reread.
    pub loaded_lists: Vec<BTreeMap<Word, Lines>>,
    /// The lists that have been cleared.
    pub cleared: BTreeSet<Word>,
    /// The servers and lists that have had a write for one node.
    written_locally: BTreeSet<Word>,
    /// The names that such a write has deleted.
    moved_locally: BTreeSet<Name>,
    /// Each key's value after its last edit.
    newest: BTreeMap<Name, Configured>,
    /// Each list's content after its last edit.
    newest_lists: BTreeMap<Word, Lines>,
    /// Oldest first.
    pub overrides: Vec<Override>,
    now: u64,
}

impl Override {
    fn new(name: Name, setting: Setting, kind: Kind, only_on: Option<usize>) -> Self {
        Self { name, setting, kind, only_on, ended_by: Vec::new(), ended_by_file: None }
    }

    /// Returns whether `older` can never be in force again. A rule leaves what is stored, which returns if all nodes stop.
    fn replaces(&self, older: &Self) -> bool {
        if self.only_on.is_some() && self.only_on != older.only_on {
            return false;
        }
        if let Name::Line(server) = self.name {
            return older.name.object() == server;
        }
        let is_weaker = match (self.kind, older.kind) {
            (Kind::Command, _) | (Kind::Timed(_), Kind::Timed(_)) | (Kind::Rule, Kind::Unrecorded) => true,
            (new, old) => new == old,
        };
        self.name == older.name && is_weaker
    }
}

impl Cluster {
    pub fn new(files: &Files, size: usize) -> Self {
        Self {
            files: vec![files.clone(); size],
            loaded_lists: vec![files.lists.clone(); size],
            cleared: BTreeSet::new(),
            written_locally: BTreeSet::new(),
            moved_locally: BTreeSet::new(),
            newest: Name::all().map(|name| (name, files.configured(name))).collect(),
            newest_lists: files.lists.clone(),
            overrides: Vec::new(),
            now: 0,
        }
    }

    fn applies(&self, it: &Override, node: usize) -> bool {
        let lists = &self.loaded_lists[node];
        !matches!(it.kind, Kind::Timed(deadline) if deadline <= self.now)
            && it.only_on.is_none_or(|only| only == node)
            && !it.ended_by.contains(&self.files[node].configured(it.name))
            && it.ended_by_file.as_ref().is_none_or(|ended| !ended.contains(&lists[it.name.object()]))
    }

    fn winner(&self, node: usize, name: Name) -> Option<&Override> {
        self.overrides.iter().rfind(|it| it.name == name && self.applies(it, node))
    }

    /// Rule 1.
    pub fn in_force(&self, node: usize, name: Name) -> Setting {
        if let Name::Weight(server) | Name::State(server) = name
            && let line @ (Setting::Absent | Setting::Unspecified) = self.in_force(node, Name::Line(server))
        {
            return line;
        }
        self.winner(node, name).map_or_else(|| self.base(node, name), |it| it.setting.clone())
    }

    /// Returns the value of `name` without an override of its own. An added server starts in maintenance.
    fn base(&self, node: usize, name: Name) -> Setting {
        let is_added = |server| matches!(self.in_force(node, Name::Line(server)), Setting::Added(_));
        match name {
            Name::Weight(server) if is_added(server) => Setting::Weight(DEFAULT_WEIGHT),
            Name::State(server) if is_added(server) => Setting::Maintenance(true),
            _ => self.files[node].configured(name).1,
        }
    }

    pub fn have_same_files(&self, one: usize, other: usize) -> bool {
        self.files[one] == self.files[other]
            && self.cleared.iter().all(|list| self.loaded_lists[one][list] == self.loaded_lists[other][list])
    }

    /// Returns whether a write for one node may have moved the entry `name`, even if it has since restored its value.
    pub fn has_own_place(&self, name: Name) -> bool {
        self.moved_locally.contains(&name)
    }

    /// Returns whether `node` may differ in `name` from the nodes that have the same files.
    pub fn is_own(&self, node: usize, name: Name) -> bool {
        let is_related = |it: &&Override| it.name == name || it.name == Name::Line(name.object());
        let mut related = self.overrides.iter().filter(is_related);
        let may_be_local = self.written_locally.contains(name.object());
        related.any(|it| it.only_on == Some(node) || may_be_local && it.setting == Setting::Unspecified)
    }

    pub fn write(&mut self, name: Name, setting: Setting, kind: Kind, only_on: Option<usize>) {
        if matches!(name, Name::Line(_)) && self.newest[&name].1 == Setting::Absent {
            for name in [Name::Weight(name.object()), Name::State(name.object())] {
                let configured = match setting {
                    Setting::Added(address) => ServerLine::at(address).configured(name),
                    _ => (0, Setting::Absent),
                };
                self.newest.insert(name, configured);
            }
        }
        if kind == Kind::Unrecorded || only_on.is_some() {
            self.written_locally.insert(name.object());
            self.moved_locally.extend((setting == Setting::Absent).then_some(name));
        }
        // A reload takes an `@local` value over a rule's for the loss of that write.
        let has_rule = self.overrides.iter().any(|it| it.name == name && it.kind == Kind::Rule);
        let setting = if kind == Kind::Unrecorded && has_rule { Setting::Unspecified } else { setting };
        self.push(Override::new(name, setting, kind, only_on));
    }

    /// Deletes every key of `list`, also those that only another node's file has.
    pub fn clear(&mut self, list: Word) {
        // A single machine only empties the running list.
        let is_alone = self.files.len() == 1;
        self.cleared.extend((!is_alone).then_some(list));
        for name in Name::entries_of(list) {
            let deletion = Override::new(name, Setting::Absent, Kind::Command, None);
            self.push(Override { ended_by_file: (!is_alone).then(Vec::new), ..deletion });
        }
    }

    fn push(&mut self, new: Override) {
        self.overrides.retain(|it| !new.replaces(it));
        self.overrides.push(new);
        self.prune();
    }

    /// Stops predicting the value of `name` until the next command for it.
    pub fn leave_open(&mut self, name: Name, only_on: Option<usize>) {
        self.overrides
            .retain(|it| (it.name, it.only_on, &it.setting) != (name, only_on, &Setting::Unspecified));
        self.overrides.push(Override::new(name, Setting::Unspecified, Kind::Command, only_on));
    }

    /// A reload or a start. Only the `itemised` lists are compared by entry, and an edit of another ends its `clear`.
    pub fn load(&mut self, node: usize, files: &Files, itemised: &BTreeSet<String>) {
        let before = std::mem::replace(&mut self.loaded_lists[node], files.lists.clone());
        for (list, lines) in files.lists.iter().filter(|(list, lines)| before[*list] != **lines) {
            let is_edit = self.newest_lists.insert(list, lines.clone()).as_ref() != Some(lines);
            for it in self.overrides.iter_mut().filter(|it| it.name.object() == *list) {
                if let Some(ended) = &mut it.ended_by_file
                    && is_edit
                {
                    let has_ended = !itemised.contains(*list) || ended.contains(&before[list]);
                    ended.retain(|known| known != lines);
                    ended.extend(has_ended.then(|| lines.clone()));
                }
                // The end of a `clear` fills the list anew.
                if it.kind == Kind::Unrecorded && self.cleared.contains(list) {
                    it.setting = Setting::Unspecified;
                }
            }
        }
        self.load_keys(node, files);
    }

    /// Returns whether loading `files` writes `name`, if it changes that. Rule 2: catching up is no edit.
    pub fn is_edit(&self, name: Name, files: &Files) -> bool {
        self.newest[&name] != files.configured(name)
    }

    /// Rule 3: only the keys that have changed count, also when a node rereads a list.
    pub fn load_keys(&mut self, node: usize, files: &Files) {
        let before = std::mem::replace(&mut self.files[node], files.clone());
        let mut changed = before.differences(files);
        // Catching up with a server's removal does not touch one that a command has added since.
        changed.retain(|name| {
            let line = Name::Line(name.object());
            matches!(name, Name::Line(_) | Name::Entry(..))
                || files.servers.contains_key(name.object())
                || self.is_edit(line, files)
        });
        for name in changed {
            let configured = files.configured(name);
            let is_edit = self.is_edit(name, files);
            self.newest.insert(name, configured.clone());
            self.open_unrecorded(node, name, is_edit);
            for it in &mut self.overrides {
                if is_edit && it.name == name && it.setting != Setting::Unspecified {
                    it.ended_by.push(configured.clone());
                }
            }
        }
        self.prune();
    }

    /// An `@local` write has no date, so only its own node's edit is sure to be newer.
    fn open_unrecorded(&mut self, loader: usize, name: Name, is_edit: bool) {
        let configured = self.files[loader].configured(name);
        for it in self.overrides.iter_mut().filter(|it| it.name == name && it.kind == Kind::Unrecorded) {
            let Some(node) = it.only_on else { continue };
            if self.files[node].configured(name) == configured && (node == loader) != is_edit {
                it.setting = Setting::Unspecified;
            }
        }
    }

    /// Rule 4. The `forced` names are written even if their values stay the same.
    pub fn install(&mut self, files: &Files, forced: &[Name], itemised: &BTreeSet<String>) {
        self.overrides.retain(|it| !forced.contains(&it.name));
        let mut edited = self.files[0].differences(files);
        edited.retain(|name| self.is_edit(*name, files));
        self.overrides.retain(|it| it.kind != Kind::Unrecorded || !edited.contains(&it.name));
        for node in 0..self.files.len() {
            self.load(node, files, itemised);
        }
    }

    /// A failed trial that has written `names`. Of the unrecorded values, only a single machine's entries are sure to return.
    pub fn fail_trial(&mut self, names: &[Name]) {
        let is_alone = self.files.len() == 1;
        for it in self.overrides.iter_mut().filter(|it| it.kind == Kind::Unrecorded) {
            let is_written = names.contains(&it.name) || self.cleared.contains(it.name.object());
            if is_written && !(is_alone && matches!(it.name, Name::Entry(..))) {
                it.setting = Setting::Unspecified;
            }
        }
    }

    /// A reload with `reload-state file`, before its [`Self::load`]. A cluster's commands stay. Other values can survive in
    /// the owner or on other nodes.
    pub fn discard_running_values(&mut self) {
        if self.files.len() == 1 {
            self.overrides.clear();
        }
        let in_memory = self.overrides.iter().filter(|it| matches!(it.kind, Kind::Rule | Kind::Unrecorded));
        for name in BTreeSet::from_iter(in_memory.map(|it| it.name)) {
            for node in 0..self.files.len() {
                self.leave_open(name, Some(node));
            }
        }
    }

    pub fn stop(&mut self, node: usize) {
        self.overrides.retain(|it| it.kind != Kind::Unrecorded || it.only_on != Some(node));
    }

    /// A new member's first load is no edit.
    pub fn replace(&mut self, node: usize, files: &Files) {
        self.overrides.retain(|it| it.only_on != Some(node) || it.setting == Setting::Unspecified);
        self.files[node] = files.clone();
        self.loaded_lists[node] = files.lists.clone();
        self.prune();
    }

    /// Rule 5.
    pub fn stop_all(&mut self) {
        self.overrides.retain(|it| !matches!(it.kind, Kind::Rule | Kind::Unrecorded));
        self.prune();
    }

    pub fn advance(&mut self, now: u64) {
        self.now = now;
        self.prune();
    }

    /// The files set nothing for an added server.
    fn differs(&self, node: usize, it: &Override) -> bool {
        self.files[node].configured(it.name).1 != it.setting || self.base(node, it.name) != it.setting
    }

    /// Removes the overrides that have ended on all members, or that have the same value as their files.
    fn prune(&mut self) {
        let nodes = 0..self.files.len();
        let mut kept: Vec<Override> = Vec::new();
        for it in &self.overrides {
            let is_needed = kept.iter().any(|other| other.name == it.name)
                || nodes.clone().any(|node| self.differs(node, it));
            if is_needed && nodes.clone().any(|node| self.applies(it, node)) {
                kept.push(it.clone());
            }
        }
        self.overrides = kept;
    }
}
