//! The small configuration that the histories edit: one backend, an ACL and a map.

use crate::{Key, ServerField};
use std::collections::BTreeMap;

pub type Word = &'static str;

pub const BACKEND: Word = "web";
/// A server of which each node has its own copy.
pub const LOOPBACK: Word = "l";
pub const SERVERS: [Word; 4] = ["a", "b", "x", LOOPBACK];
pub const BANS: Word = "banned.lst";
pub const ROUTES: Word = "routes.map";
pub const LISTS: [Word; 2] = [BANS, ROUTES];
/// The keys of each list.
pub const PATTERNS: [Word; 3] = ["1", "2", "3"];
pub const TARGETS: [Word; 3] = ["blue", "green", "red"];
pub const DEFAULT_WEIGHT: u32 = 10;

/// The values of one key of a list. Those of an ACL are `None`.
pub type Values = Vec<Option<String>>;

/// The entries of a list, in order.
pub type Lines = Vec<(String, Option<String>)>;

/// A key of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Line(Word),
    Weight(Word),
    State(Word),
    Entry(Word, Word),
}

/// A value of the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    Absent,
    /// A server of the file, with its address.
    Declared(u8),
    /// A server from `add server`, with its address.
    Added(u8),
    Weight(u32),
    Maintenance(bool),
    /// Distinct values, of which there is at least one.
    Entries(Values),
    /// The rules allow several values.
    Unspecified,
}

/// What the files set for a name, with the address of its server, because another address is another server.
pub type Configured = (u8, Setting);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ServerLine {
    pub address: u8,
    pub weight: u32,
    pub is_disabled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    pub servers: BTreeMap<Word, ServerLine>,
    pub lists: BTreeMap<Word, Lines>,
}

impl Name {
    pub fn all() -> impl Iterator<Item = Self> {
        let settings = SERVERS.into_iter().flat_map(|it| [Self::Line(it), Self::Weight(it), Self::State(it)]);
        settings.chain(LISTS.into_iter().flat_map(Self::entries_of))
    }

    pub fn entries_of(list: Word) -> [Self; 3] {
        PATTERNS.map(|pattern| Self::Entry(list, pattern))
    }

    pub fn of(key: &Key) -> Option<Self> {
        Self::all().find(|name| name.key() == *key)
    }

    /// Returns the server or the list.
    pub fn object(self) -> Word {
        let (Self::Line(object) | Self::Weight(object) | Self::State(object) | Self::Entry(object, _)) = self;
        object
    }

    pub fn key(self) -> Key {
        match self {
            Self::Line(server) => Key::server(BACKEND, server, ServerField::Line),
            Self::Weight(server) => Key::server(BACKEND, server, ServerField::Weight),
            Self::State(server) => Key::server(BACKEND, server, ServerField::State),
            Self::Entry(list, pattern) => Key::entry(list, pattern),
        }
    }
}

impl Setting {
    pub fn from_values(values: &[Option<String>]) -> Self {
        if values.is_empty() { Self::Absent } else { Self::Entries(distinct(values)) }
    }
}

impl ServerLine {
    pub fn at(address: u8) -> Self {
        Self { address, weight: DEFAULT_WEIGHT, is_disabled: false }
    }

    pub fn configured(self, name: Name) -> Configured {
        let setting = match name {
            Name::Line(_) => Setting::Declared(self.address),
            Name::Weight(_) => Setting::Weight(self.weight),
            Name::State(_) => Setting::Maintenance(self.is_disabled),
            Name::Entry(..) => Setting::Absent,
        };
        (self.address, setting)
    }
}

impl Files {
    pub fn initial() -> Self {
        let routes =
            vec![("1".to_owned(), Some("blue".to_owned())), ("2".to_owned(), Some("red".to_owned()))];
        Self {
            servers: ["a", "b", LOOPBACK].map(|name| (name, ServerLine::at(1))).into(),
            lists: [(BANS, vec![("1".to_owned(), None)]), (ROUTES, routes)].into(),
        }
    }

    pub fn configured(&self, name: Name) -> Configured {
        match name {
            Name::Entry(list, pattern) => (0, Setting::from_values(&values_of(&self.lists[list], pattern))),
            _ => self.servers.get(name.object()).map_or((0, Setting::Absent), |line| line.configured(name)),
        }
    }

    /// Returns the names that have another value in `other`.
    pub fn differences(&self, other: &Self) -> Vec<Name> {
        Name::all().filter(|name| self.configured(*name) != other.configured(*name)).collect()
    }

    /// Returns a copy in which `name` has the value `setting`.
    pub fn with(&self, name: Name, setting: &Setting) -> Self {
        let mut files = self.clone();
        let server = files.servers.entry(name.object());
        match (name, setting) {
            (Name::Entry(list, pattern), _) => {
                let values = if let Setting::Entries(values) = setting { &values[..] } else { &[] };
                set_entries(files.lists.entry(list).or_default(), pattern, values);
            }
            (_, &Setting::Declared(address)) => server.or_insert(ServerLine::at(address)).address = address,
            (_, &Setting::Weight(weight)) => _ = server.and_modify(|line| line.weight = weight),
            (_, &Setting::Maintenance(is_on)) => _ = server.and_modify(|line| line.is_disabled = is_on),
            _ => _ = files.servers.remove(name.object()),
        }
        files
    }
}

pub fn values_of(lines: &Lines, pattern: &str) -> Values {
    lines.iter().filter(|(key, _)| key == pattern).map(|(_, value)| value.clone()).collect()
}

pub fn distinct(values: &[Option<String>]) -> Values {
    let firsts = values.iter().enumerate().filter(|(index, value)| !values[..*index].contains(value));
    firsts.map(|(_, value)| value.clone()).collect()
}

/// Gives the entries of `pattern` the values `wanted`. They keep their positions, and further ones are appended.
pub fn set_entries(lines: &mut Lines, pattern: &str, wanted: &[Option<String>]) {
    let mut surplus = values_of(lines, pattern).len().saturating_sub(wanted.len());
    let mut wanted = wanted.iter().peekable();
    lines.retain_mut(|(key, value)| {
        if key != pattern {
            return true;
        }
        if wanted.peek() != Some(&&*value) && surplus > 0 {
            surplus -= 1;
            return false;
        }
        *value = wanted.next().cloned().flatten();
        true
    });
    lines.extend(wanted.map(|value| (pattern.to_owned(), value.clone())));
}
