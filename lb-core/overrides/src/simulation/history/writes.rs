//! The steps in which commands and rules write.

use super::{History, WAIT};
use crate::Site;
use crate::simulation::files::{
    BANS, LISTS, LOOPBACK, Lines, Name, PATTERNS, Setting, TARGETS, Word, values_of,
};
use crate::simulation::model::{Kind, Override};
use crate::simulation::site::server_change;
use lb_wire::change::{Change, PatternEdit};

impl History {
    /// A command, a command with `--for`, or a rule.
    pub(super) fn write(&mut self, node: usize) -> Option<()> {
        self.prepare_to_write(node)?;
        let (name, setting) = self.pick_change(|history, name| history.running_value(node, name));
        let timed = Kind::Timed(self.network.time + self.random.u64(1..=2) * WAIT);
        let kind = match (self.pick([Kind::Command, Kind::Command, timed, Kind::Rule]), name, &setting) {
            (_, Name::Line(_), Setting::Declared(address)) => return self.add_server(node, name, *address),
            (_, Name::Line(_), _) | (Kind::Timed(_), _, Setting::Absent) => Kind::Command,
            (Kind::Rule, _, Setting::Entries(values)) if values.len() > 1 => Kind::Command,
            (Kind::Rule, Name::Weight(_) | Name::State(_), _) => Kind::Command,
            (Kind::Rule, ..) if self.network.is_alone() => Kind::Unrecorded,
            (kind, ..) => kind,
        };
        self.give(node, name, setting, kind)
    }

    /// A command with `@local`.
    pub(super) fn write_locally(&mut self, node: usize) -> Option<()> {
        self.prepare_to_write(node)?;
        let (name, setting) = self.pick_change(|history, name| history.running_value(node, name));
        if matches!(name, Name::Line(_)) || !self.network.is_whole() {
            return None;
        }
        self.give(node, name, setting, Kind::Unrecorded)
    }

    /// Lets `node` catch up with the log, as a command does.
    pub(super) fn prepare_to_write(&mut self, node: usize) -> Option<()> {
        if self.network.lagging == Some(node) {
            self.lag(node);
            self.settle();
        }
        if self.is_extended() || self.network.has_quorum(node) { Some(()) } else { None }
    }

    pub(super) fn running_value(&self, node: usize, name: Name) -> Setting {
        self.network.nodes[node].plan.setting(name)
    }

    fn add_server(&mut self, node: usize, name: Name, address: u8) -> Option<()> {
        let server = name.object();
        let mut all_files = self
            .network
            .running()
            .into_iter()
            .map(|node| &self.model.files[node])
            .chain(self.fallback.iter().flat_map(|it| &it.files));
        let is_declared = all_files.any(|files| files.servers.contains_key(server));
        if is_declared || server == LOOPBACK || self.running_value(node, name) != Setting::Absent {
            return None;
        }
        self.give(node, name, Setting::Added(address), Kind::Command)?;
        self.settle();
        self.give(node, Name::State(server), Setting::Maintenance(false), Kind::Command)
    }

    /// Writes `setting` on `node`.
    pub(super) fn give(&mut self, node: usize, name: Name, setting: Setting, kind: Kind) -> Option<()> {
        // A timer cannot tell its own value from an equal one that has replaced it.
        let is_timer_value =
            |it: &Override| it.name == name && it.setting == setting && matches!(it.kind, Kind::Timed(_));
        // A reload may merge the equal entries of an unrecorded value, which then counts as lost.
        let has_duplicates =
            matches!(self.running_value(node, name), Setting::Entries(values) if values.len() > 1);
        if kind == Kind::Unrecorded && (has_duplicates || self.model.overrides.iter().any(is_timer_value)) {
            return None;
        }

        let is_own = kind == Kind::Unrecorded || name.object() == LOOPBACK && !self.network.is_alone();
        self.note(format!("node {node}: {kind:?} {name:?} = {setting:?}"));
        let change = self.change_to(node, name, &setting);
        let receiver = &mut self.network.nodes[node];
        match kind {
            Kind::Command => self.network.command(node, &change, None),
            Kind::Timed(end) => {
                let deadline = receiver.plan.wall_millis() + (end - self.network.time) / 1000;
                self.network.command(node, &change, Some(deadline));
            }
            Kind::Rule => receiver.write_by_rule(name.key(), &change),
            Kind::Unrecorded => receiver.plan.apply(&change),
        }
        let running = self.running_value(node, name);
        assert!(running == setting, "no effect: node {node} has {running:?} for {name:?}");
        self.blind_spots.note_write(&self.network, &self.model, node, name);
        if let Some(fallback) = &mut self.fallback {
            // The rollback is a reload, which cannot tell an unrecorded value from that of the trial.
            let setting = if kind == Kind::Unrecorded { Setting::Unspecified } else { setting.clone() };
            fallback.write(name, setting, kind, is_own.then_some(node));
        }
        self.model.write(name, setting, kind, is_own.then_some(node));
        Some(())
    }

    /// Returns the command that gives `name` the value `setting` on `node`.
    fn change_to(&self, node: usize, name: Name, setting: &Setting) -> Change {
        let Name::Entry(list, pattern) = name else { return server_change(name.object(), setting) };
        let key = pattern.to_owned();
        let edit = match setting {
            Setting::Entries(values) => match &values[..] {
                [Some(value)] if self.running_value(node, name) != Setting::Absent => {
                    PatternEdit::Set { key, value: value.clone() }
                }
                _ => {
                    PatternEdit::Add { version: None, entries: vec![(key, values[values.len() - 1].clone())] }
                }
            },
            _ => PatternEdit::Delete { key },
        };
        Change::Patterns { list: list.to_owned(), edit }
    }

    fn pick_list(&mut self) -> Option<Word> {
        Some(self.pick(self.focus.clone())).filter(|object| LISTS.contains(object))
    }

    fn edit_list(&mut self, node: usize, list: Word, edit: PatternEdit) {
        self.note(format!("node {node}: {list} {edit:?}"));
        self.network.command(node, &Change::Patterns { list: list.to_owned(), edit }, None);
    }

    pub(super) fn clear(&mut self, node: usize) -> Option<()> {
        self.prepare_to_write(node)?;
        let list = self.pick_list()?;
        self.edit_list(node, list, PatternEdit::Clear { version: None });
        self.blind_spots.note_clear(&self.network, &self.model, node, list);
        self.model.clear(list);
        Some(())
    }

    /// Sends the next command of `prepare`, `add` and `commit`.
    pub(super) fn replace_list(&mut self, node: usize) -> Option<()> {
        self.prepare_to_write(node)?;
        if !self.network.has_quorum(node) {
            return None;
        }

        let latest = |history: &Self, list| history.network.nodes[node].plan.lists.borrow()[list].next;
        let Some((list, mut lines)) = self.prepared.take() else {
            let list = self.pick_list()?;
            self.edit_list(node, list, PatternEdit::Prepare { version: latest(self, list) + 1 });
            self.prepared = Some((list, Lines::new()));
            return Some(());
        };

        let version = latest(self, list);
        if self.random.bool() {
            let entry =
                (self.pick(PATTERNS).to_owned(), (list != BANS).then(|| self.pick(TARGETS).to_owned()));
            lines.push(entry.clone());
            self.edit_list(node, list, PatternEdit::Add { version: Some(version), entries: vec![entry] });
            self.prepared = Some((list, lines));
            return Some(());
        }

        self.edit_list(node, list, PatternEdit::Commit { version });
        self.blind_spots.note_clear(&self.network, &self.model, node, list);
        self.model.clear(list);
        for pattern in PATTERNS {
            if let setting @ Setting::Entries(_) = Setting::from_values(&values_of(&lines, pattern)) {
                self.model.write(Name::Entry(list, pattern), setting, Kind::Command, None);
            }
        }
        Some(())
    }
}
