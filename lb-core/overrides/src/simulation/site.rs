//! A [`Site`] that behaves like `Plan` in lb-proxy's `change/site` and `change/load.rs`.

use super::files::{BACKEND, Files, Name, SERVERS, ServerLine, Setting, Word, distinct, values_of};
use super::list::{KeyChange, List};
use crate::{
    ABSENT, Assignment, Digest, EntryChange, Failure, Key, Load, ServerField, Site, Stamp, UNSET, Value,
};
use lb_wire::change::{Change, ServerState};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Clone, Copy, Debug)]
struct Server {
    line: ServerLine,
    is_added: bool,
    weight: u32,
    is_in_maintenance: bool,
    /// Whether the state comes from `add server`, and not from an operator.
    is_state_derived: bool,
}

#[derive(Debug)]
pub struct Plan {
    pub files: Files,
    pub time: Cell<Stamp>,
    servers: RefCell<BTreeMap<Word, Server>>,
    pub lists: RefCell<BTreeMap<Word, List>>,
    /// During a load, the added servers of the previous plan.
    earlier_additions: RefCell<BTreeMap<Word, Server>>,
}

impl Server {
    fn new(line: ServerLine, is_added: bool) -> Self {
        let is_in_maintenance = line.is_disabled || is_added;
        Self { line, is_added, weight: line.weight, is_in_maintenance, is_state_derived: is_added }
    }

    /// Keeps each running value whose configured value is the same.
    fn inherit(&mut self, old: &Self) {
        if self.line.weight == old.line.weight {
            self.weight = old.weight;
        }
        if self.line.is_disabled == old.line.is_disabled && (self.is_added || !old.is_state_derived) {
            self.is_in_maintenance = old.is_in_maintenance;
            self.is_state_derived = old.is_state_derived;
        }
    }
}

impl Plan {
    pub fn new(files: &Files, time: Stamp) -> Self {
        let servers = files.servers.iter().map(|(name, line)| (*name, Server::new(*line, false)));
        Self {
            files: files.clone(),
            time: Cell::new(time),
            servers: RefCell::new(servers.collect()),
            lists: RefCell::new(files.lists.iter().map(|(name, lines)| (*name, List::new(lines))).collect()),
            earlier_additions: RefCell::default(),
        }
    }

    /// Returns the digests of the list files, and in a cluster that of the backend.
    pub fn sources(&self, is_alone: bool) -> BTreeMap<Key, Digest> {
        let lists = self.files.lists.iter().map(|(name, lines)| (Key::list_source(name), hash(lines)));
        lists.chain((!is_alone).then(|| (Key::backend_source(BACKEND), hash(&self.files.servers)))).collect()
    }

    /// Takes over the running values of `old`, and adds the changed entries to `load`.
    pub fn inherit(&self, old: &Self, is_alone: bool, load: &mut Load) {
        let old_servers = old.servers.borrow();
        for (name, server) in self.servers.borrow_mut().iter_mut() {
            if let Some(old) = old_servers.get(name).filter(|old| old.line.address == server.line.address) {
                server.inherit(old);
            }
        }
        let additions = old_servers.iter().filter(|(_, server)| server.is_added);
        self.earlier_additions.replace(additions.map(|(name, server)| (*name, *server)).collect());
        if is_alone {
            self.repeat_server_changes(old);
        }

        for (name, list) in self.lists.borrow_mut().iter_mut() {
            let Some(changes) = list.inherit(&old.lists.borrow()[name]) else { continue };
            if list.lines != list.loaded {
                load.itemised.insert((*name).to_owned());
            }
            load.changes.extend(changes.into_iter().map(|KeyChange { key, previous, running }| {
                EntryChange {
                    key: Key::entry(name, key),
                    previous: entries_digest(&previous),
                    running: running.map(Value::from_entries),
                }
            }));
        }
    }

    fn repeat_server_changes(&self, old: &Self) {
        for (name, line) in &old.files.servers {
            let is_same = self.files.servers.get(name).is_some_and(|new| new.address == line.address);
            if is_same && old.server(name).is_none_or(|server| server.is_added) {
                self.servers.borrow_mut().remove(name);
            }
        }
        for (name, server) in self.earlier_additions.borrow().iter() {
            if self.server(name).is_none() {
                self.add_server(name, server.line.address);
            }
        }
    }

    /// Returns the servers whose names denote other machines than in `old`.
    pub fn reassigned_servers(&self, old: &Self) -> Vec<Word> {
        let has_moved = |name: &Word| {
            let lines = self.files.servers.get(name).zip(old.server(name));
            lines.is_some_and(|(new, old)| new.address != old.line.address)
        };
        SERVERS.into_iter().filter(has_moved).collect()
    }

    /// Adds the forced entries that the files have not changed to `load`.
    pub fn add_forced_entries(&self, load: &mut Load) {
        for key in load.forced.iter().filter(|key| matches!(key, Key::Entry { .. })) {
            if load.changes.iter().all(|change| change.key != *key) {
                let running = self.read(key).filter(|running| Some(running) != self.configured(key).as_ref());
                load.changes.push(EntryChange { key: key.clone(), previous: self.digest(key), running });
            }
        }
    }

    pub fn activate(&self) {
        self.earlier_additions.take();
    }

    /// Counts the running values of the keys that `on_disk` has too as configured. Returns those keys with their previous
    /// digests.
    pub fn reread(&self, on_disk: &Files, name: Name) -> Vec<(Key, Digest)> {
        let Name::Entry(list, pattern) = name else { return Vec::new() };
        let previous = self.digest(&name.key());
        let values = distinct(&values_of(&on_disk.lists[list], pattern));
        if entries_digest(&values) == previous || Setting::from_values(&values) != self.setting(name) {
            return Vec::new();
        }
        self.edit_list(list, |list| _ = list.reread.insert(pattern.to_owned(), values));
        vec![(name.key(), previous)]
    }

    /// Returns the running value in the terms of the model.
    pub fn setting(&self, name: Name) -> Setting {
        match (name, self.server(name.object())) {
            (Name::Entry(list, pattern), _) => {
                Setting::from_values(&values_of(&self.lists.borrow()[list].lines, pattern))
            }
            (_, None) => Setting::Absent,
            (Name::Line(_), Some(server)) if server.is_added => Setting::Added(server.line.address),
            (Name::Line(_), Some(server)) => Setting::Declared(server.line.address),
            (Name::Weight(_), Some(server)) => Setting::Weight(server.weight),
            (Name::State(_), Some(server)) => Setting::Maintenance(server.is_in_maintenance),
        }
    }

    /// Carries out `change` without the owner.
    pub fn apply(&self, change: &Change) {
        if let Some((list, edit)) = change.as_patterns() {
            return self.edit_list(list, |list| list.apply(edit));
        }

        let name = server_name(change.server().unwrap().1);
        if let Change::AddServer { words, .. } = change {
            return self.add_server(name, words[0].parse().unwrap());
        }
        let mut servers = self.servers.borrow_mut();
        let server = servers.get_mut(name).unwrap();
        match change {
            Change::Weight { weight, .. } => server.weight = *weight,
            Change::State { state, .. } => {
                server.is_in_maintenance = *state == ServerState::Maint;
                server.is_state_derived = false;
            }
            Change::DeleteServer { .. } => _ = servers.remove(name),
            _ => unreachable!("no history has {change:?}"),
        }
    }

    fn server(&self, name: &str) -> Option<Server> {
        self.servers.borrow().get(name).copied()
    }

    fn edit_list(&self, name: &str, edit: impl FnOnce(&mut List)) {
        edit(self.lists.borrow_mut().get_mut(name).unwrap());
    }

    fn add_server(&self, name: Word, address: u8) {
        let mut server = Server::new(ServerLine::at(address), true);
        if let Some(old) = self.earlier_additions.borrow().get(name) {
            server.inherit(old);
        }
        self.servers.borrow_mut().insert(name, server);
    }

    fn replace_server(&self, name: Word, value: Option<&Value>) {
        if value.is_some() || self.server(name).is_some_and(|server| server.is_added) {
            self.servers.borrow_mut().remove(name);
        }
        if let Some(addition) = value.and_then(Value::change) {
            self.apply(addition);
        } else if let (None, Some(line)) = (value, self.files.servers.get(name)) {
            self.servers.borrow_mut().entry(name).or_insert(Server::new(*line, false));
        }
    }

    fn assign_setting(&self, Assignment { key, value, is_new, .. }: &Assignment) -> Result<(), Failure> {
        let Key::Server { server, field, .. } = key else { unreachable!("no history has {key}") };
        let is_held = value.as_ref().is_some_and(|value| self.holds(key, value));
        match (field, value.as_ref().and_then(Value::change)) {
            (ServerField::Line, _) if is_held => {}
            (ServerField::Line, _) => self.replace_server(server_name(server), value.as_ref()),
            (_, None) => {}
            _ if is_held && !is_new => {}
            _ if self.server(server).is_none() => return Err(Failure::Refused("No such server.".to_owned())),
            (_, Some(change)) => self.apply(change),
        }
        Ok(())
    }
}

impl Site for Plan {
    fn now(&self) -> Stamp {
        self.time.get()
    }

    fn wall_millis(&self) -> u64 {
        self.time.get() / 1000
    }

    fn list_name(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }

    fn digest(&self, key: &Key) -> Digest {
        match key {
            Key::Entry { list, key } => entries_digest(&self.lists.borrow()[&**list].file_values(key)),
            Key::Cleared(list) => hash(&self.files.lists[&**list]),
            Key::Versions(_) | Key::Part { .. } => UNSET,
            Key::Server { server, field: ServerField::Line, .. } => {
                self.files.servers.get(&**server).map_or(UNSET, |line| hash(&line.address))
            }
            Key::Server { server, field, .. } => {
                let line =
                    self.files.servers.get(&**server).copied().or(self.server(server).map(|it| it.line));
                line.map_or(ABSENT, |line| match field {
                    ServerField::Weight => hash(&(line.address, line.weight)),
                    _ => hash(&(line.address, line.is_disabled)),
                })
            }
            _ => ABSENT,
        }
    }

    fn configured(&self, key: &Key) -> Option<Value> {
        match key {
            Key::Entry { list, key } => {
                Some(Value::from_entries(self.lists.borrow()[&**list].file_values(key)))
            }
            Key::Versions(_) => Some(Value::Versions { current: 0, next: 0 }),
            Key::Part { .. } => Some(Value::Absent),
            Key::Server { server, field: ServerField::Line, .. } => {
                (!self.files.servers.contains_key(&**server)).then_some(Value::Absent)
            }
            Key::Server { server, field, .. } => {
                let running = self.server(server)?;
                server_value(server, *field, Server::new(running.line, running.is_added))
            }
            _ => None,
        }
    }

    fn read(&self, key: &Key) -> Option<Value> {
        let lists = self.lists.borrow();
        match key {
            Key::Entry { list, key } => Some(Value::from_entries(values_of(&lists[&**list].lines, key))),
            Key::Versions(list) => {
                Some(Value::Versions { current: lists[&**list].current, next: lists[&**list].next })
            }
            Key::Server { server, field, .. } => server_value(server, *field, self.server(server)?),
            _ => None,
        }
    }

    fn holds(&self, key: &Key, value: &Value) -> bool {
        match (key, value, value.change()) {
            (Key::Entry { .. }, Value::Entry(first), _) => {
                self.read(key).is_some_and(|running| running.entries().first() == Some(first))
            }
            (Key::Entry { .. }, ..) => {
                self.read(key).is_some_and(|running| running.entries() == value.entries())
            }
            (Key::Cleared(list), ..) => self.lists.borrow()[&**list].is_inherited,
            (Key::Server { server, .. }, Value::Absent, _) => self.server(server).is_none(),
            (_, _, Some(Change::AddServer { server, words, .. })) => {
                self.server(server).is_some_and(|it| it.is_added && it.line.address.to_string() == words[0])
            }
            _ => self.read(key).as_ref() == Some(value),
        }
    }

    fn assign(&self, assignments: &[Assignment]) -> Vec<(Key, Failure)> {
        let mut failures = Vec::new();
        for assignment in assignments {
            if let Some(list) = assignment.key.list() {
                self.edit_list(list, |list| list.assign(assignment));
            } else if let Err(failure) = self.assign_setting(assignment) {
                failures.push((assignment.key.clone(), failure));
            }
        }
        failures
    }
}

pub fn hash(value: &impl Hash) -> Digest {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish().max(UNSET + 1)
}

fn entries_digest(values: &[Option<String>]) -> Digest {
    if values.is_empty() { UNSET } else { hash(&distinct(values)) }
}

fn server_name(name: &str) -> Word {
    SERVERS.into_iter().find(|known| *known == name).unwrap()
}

fn server_value(name: &str, field: ServerField, server: Server) -> Option<Value> {
    let setting = match field {
        ServerField::Weight => Setting::Weight(server.weight),
        ServerField::State => Setting::Maintenance(server.is_in_maintenance),
        _ => return None,
    };
    Some(Value::setting(server_change(name, &setting)))
}

/// Returns the command that gives a server `setting`.
pub fn server_change(name: &str, setting: &Setting) -> Change {
    let backend = BACKEND.to_owned();
    let server = name.to_owned();
    match *setting {
        Setting::Weight(weight) => Change::Weight { backend, server, weight },
        Setting::Maintenance(true) => Change::State { backend, server, state: ServerState::Maint },
        Setting::Maintenance(false) => Change::State { backend, server, state: ServerState::Ready },
        Setting::Added(address) => Change::AddServer { backend, server, words: vec![address.to_string()] },
        _ => Change::DeleteServer { backend, server },
    }
}
