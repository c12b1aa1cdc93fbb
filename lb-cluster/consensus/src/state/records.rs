//! Cluster-wide records, such as maintenance flags, stored as the configuration hashes of a fake node.
//!
//! In a [`Decision::Sections`], a node publishes a hash of each section of its configuration. Nodes store all such
//! entries, but compare only those of members. A [`Record`] is therefore stored as the sections of a fake node, whose
//! ID no member has. For example, "lb2 is in maintenance" is a node named `(maintenance lb2)` with one section, `on`.
//!
//! No other module depends on this encoding, and it is frozen. A new kind of record gets its own `Decision` variant
//! and a [`FeatureLevel`].

use super::{Decision, FeatureLevel, Member, NodeId, Pinned, Sections, State};
use xxhash_rust::xxh3::xxh3_64;

/// Number of slots for revisions of the push register, which tracks the pushed configurations. Revision `n` is stored
/// in slot `n % 8`. A late duplicate of an old entry overwrites only its own slot, so the latest revision survives
/// unless the duplicate is at least eight revisions old.
const REVISION_SLOTS: u64 = 8;
const MAX_FORMER_MEMBERS: usize = 64;
const FORMER_MEMBERS: &str = "(former members)";
const KEY_PREFIX: &str = "(key) ";
/// Name of the fake section in which a node advertises its [`FeatureLevel`]. In place of a hash, the section holds the
/// level minus [`FeatureLevel::V0_4`].
pub(super) const LEVEL_SECTION: &str = "(lb 0.4 or later)";
/// A node without sections, such as a witness, advertises its level in its name instead, as in `lb3 at level 2`.
const LEVEL_SEPARATOR: &str = " at level ";

/// Cluster-wide record. It replaces the earlier one of the same kind and node name or slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// The maintenance flag of a node. It also applies to a replacement with the same name.
    Maintenance { name: &'a str, on: bool },
    /// The members that `cluster recover` removed, which are notified if they return. Only the names and addresses
    /// of the first `MAX_FORMER_MEMBERS` are stored.
    FormerMembers(Vec<Member>),
    /// The public key of an invited node.
    Key(Pinned),
    /// A revision of the register of pushed configurations. Its number is stored modulo `REVISION_SLOTS`.
    Push { revision: u64, json: &'a str },
}

impl<'a> Record<'a> {
    /// Encodes the record as a fake node. The node's name gives the kind of record, and its section names hold the
    /// data.
    pub fn encode(&self) -> Decision {
        let (name, texts): (String, Vec<String>) = match self {
            Self::Maintenance { name, on } => {
                let texts = if *on { vec!["on".to_owned()] } else { Vec::new() };
                (maintenance_name(name), texts)
            }
            Self::FormerMembers(members) => {
                let text = |member: &Member| format!("{} {}", member.address, member.name);
                (FORMER_MEMBERS.to_owned(), members.iter().take(MAX_FORMER_MEMBERS).map(text).collect())
            }
            Self::Key(pinned) => {
                let json = serde_json::to_string(pinned).unwrap_or_default();
                (format!("{KEY_PREFIX}{}", pinned.member.name), vec![json])
            }
            Self::Push { revision, json } => {
                (format!("(file {})", revision % REVISION_SLOTS), vec![(*json).to_owned()])
            }
        };

        let node = match self {
            Self::Push { revision, .. } => NodeId(u64::MAX - revision % REVISION_SLOTS),
            _ => hashed_id(&name),
        };
        Decision::Sections(Sections {
            node,
            name,
            sections: texts.into_iter().map(|text| (text, 0)).collect(),
        })
    }

    /// Returns `None` for a real node, and for a malformed or unknown record.
    fn decode(stored: &'a Sections) -> Option<Self> {
        let mut texts = stored.sections.keys();
        if let Some(revision) = revision_slot(stored.node) {
            return Some(Self::Push { revision, json: texts.next()?.as_str() });
        }
        if !is_fake(stored) {
            return None;
        }

        if stored.name.starts_with(KEY_PREFIX) {
            return serde_json::from_str(texts.next()?).ok().map(Self::Key);
        }
        if stored.name == FORMER_MEMBERS {
            return Some(Self::FormerMembers(texts.filter_map(|text| parse_member(text)).collect()));
        }
        let name = stored.name.strip_prefix("(maintenance ")?.strip_suffix(')')?;
        Some(Self::Maintenance { name, on: texts.next().is_some() })
    }
}

/// Parses `ADDRESS NAME`.
fn parse_member(text: &str) -> Option<Member> {
    let (address, name) = text.split_once(' ')?;
    Some(Member { name: name.to_owned(), address: address.parse().ok()?, witness: false })
}

fn maintenance_name(name: &str) -> String {
    format!("(maintenance {name})")
}

fn hashed_id(name: &str) -> NodeId {
    NodeId(xxh3_64(name.as_bytes()))
}

/// Returns the revision slot for which the fake ID `node` stands. These IDs count down from `u64::MAX`.
fn revision_slot(node: NodeId) -> Option<u64> {
    let slot = u64::MAX - node.0;
    (slot < REVISION_SLOTS).then_some(slot)
}

fn is_fake(stored: &Sections) -> bool {
    revision_slot(stored.node).is_some() || stored.node == hashed_id(&stored.name)
}

/// The configuration hashes and the feature level that a real node publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprints {
    /// The node's configuration, without fake sections.
    pub config: Sections,
    /// A node without sections cannot advertise [`FeatureLevel::V0_4`], which is decoded as `BASE`.
    pub level: FeatureLevel,
}

impl Fingerprints {
    pub fn encode(&self) -> Decision {
        let mut stored = self.config.clone();
        if !stored.sections.is_empty() && self.level >= FeatureLevel::V0_4 {
            stored.sections.insert(LEVEL_SECTION.to_owned(), self.level.0 - FeatureLevel::V0_4.0);
        } else if self.level > FeatureLevel::V0_4 {
            stored.name = format!("{}{LEVEL_SEPARATOR}{}", stored.name, self.level.0);
        }
        Decision::Sections(stored)
    }

    /// Returns `None` for a fake node.
    fn decode(stored: &Sections) -> Option<Self> {
        if is_fake(stored) {
            return None;
        }

        let mut config = stored.clone();
        let level = if let Some(above) = config.sections.remove(LEVEL_SECTION) {
            above.saturating_add(FeatureLevel::V0_4.0)
        } else if let Some((name, level)) = stored.name.rsplit_once(LEVEL_SEPARATOR) {
            config.name = name.to_owned();
            level.parse().unwrap_or(FeatureLevel::BASE.0)
        } else {
            FeatureLevel::BASE.0
        };
        Some(Self { config, level: FeatureLevel(level) })
    }
}

impl State {
    /// Iterates over the fingerprints of the real nodes, including former members.
    pub fn fingerprints(&self) -> impl Iterator<Item = Fingerprints> {
        self.files.nodes().filter_map(Fingerprints::decode)
    }

    pub fn fingerprints_of(&self, node: NodeId) -> Option<Fingerprints> {
        Fingerprints::decode(self.files.of(node)?)
    }

    /// Returns whether the stored form of a node's fingerprints equals that of `own`.
    pub fn has_published(&self, own: &Fingerprints) -> bool {
        matches!(own.encode(), Decision::Sections(stored) if self.files.of(stored.node) == Some(&stored))
    }

    fn record(&self, node: NodeId) -> Option<Record<'_>> {
        Record::decode(self.files.of(node)?)
    }

    pub fn in_maintenance(&self, name: &str) -> bool {
        matches!(self.record(hashed_id(&maintenance_name(name))), Some(Record::Maintenance { on: true, .. }))
    }

    pub(crate) fn former_members(&self) -> Vec<Member> {
        let Some(Record::FormerMembers(members)) = self.record(hashed_id(FORMER_MEMBERS)) else {
            return Vec::new();
        };
        members
    }

    pub fn keys(&self) -> Vec<Pinned> {
        let mut keys = Vec::new();
        for stored in self.files.nodes() {
            if let Some(Record::Key(pinned)) = Record::decode(stored) {
                keys.push(pinned);
            }
        }
        keys
    }

    /// Iterates over the stored revisions of the push register as JSON, in the order of their slots.
    pub fn push_revisions(&self) -> impl Iterator<Item = &str> {
        (0..REVISION_SLOTS).filter_map(move |slot| match self.record(NodeId(u64::MAX - slot))? {
            Record::Push { json, .. } => Some(json),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(node: u64, name: &str, sections: &[(&str, u64)]) -> Sections {
        let sections = sections.iter().map(|(text, number)| ((*text).to_owned(), *number)).collect();
        Sections { node: NodeId(node), name: name.to_owned(), sections }
    }

    #[test]
    fn records_keep_their_released_form() {
        let member = Member { name: "lb1".into(), address: ([192, 0, 2, 1], 7000).into(), witness: false };
        let pinned = Pinned { member: member.clone(), key: [7; 32] };
        let key = r#"{"member":{"name":"lb1","address":"192.0.2.1:7000","witness":false},"key":[KEY]}"#
            .replace("KEY", &["7"; 32].join(","));
        let flag = |on| Record::Maintenance { name: "lb1", on };
        let former = Record::FormerMembers(vec![member.clone()]);
        let mut state = State::default();
        for (record, released) in [
            (flag(false), stored(0x91a4_bd5a_cc95_b483, "(maintenance lb1)", &[])),
            (flag(true), stored(0x91a4_bd5a_cc95_b483, "(maintenance lb1)", &[("on", 0)])),
            (former, stored(0xb4d5_49e1_f41b_8181, "(former members)", &[("192.0.2.1:7000 lb1", 0)])),
            (Record::Key(pinned.clone()), stored(0x7cba_e878_b2b9_395c, "(key) lb1", &[(key.as_str(), 0)])),
            (Record::Push { revision: 3, json: "{}" }, stored(u64::MAX - 3, "(file 3)", &[("{}", 0)])),
        ] {
            assert_eq!(record.encode(), Decision::Sections(released.clone()));
            assert_eq!(Record::decode(&released), Some(record.clone()));
            state.apply(1, &record.encode());
        }
        assert_eq!((state.former_members(), state.keys()), (vec![member], vec![pinned]));
        assert_eq!(state.push_revisions().collect::<Vec<_>>(), ["{}"]);
        assert_eq!(state.fingerprints().count(), 0);
        let bytes = postcard::to_allocvec(&Record::Push { revision: 11, json: "{}" }.encode());
        assert_eq!(
            bytes,
            Ok(b"\x04\xfc\xff\xff\xff\xff\xff\xff\xff\xff\x01\x08(file 3)\x01\x02{}\x00".to_vec())
        );
    }

    #[test]
    fn levels_keep_their_released_form_and_are_no_difference() {
        let proxy = stored(1, "lb1", &[("backend a", 9)]);
        let witness = stored(1, "lb1", &[]);
        let marked = |value| stored(1, "lb1", &[("(lb 0.4 or later)", value), ("backend a", 9)]);
        for (config, level, released, decoded_level) in [
            (&proxy, 0, proxy.clone(), 0),
            (&proxy, 1, marked(0), 1),
            (&proxy, 2, marked(1), 2),
            (&witness, 1, witness.clone(), 0),
            (&witness, 2, stored(1, "lb1 at level 2", &[]), 2),
        ] {
            let at = |level| Fingerprints { config: config.clone(), level: FeatureLevel(level) };
            let mut state = State::default();
            state.apply(1, &Decision::Sections(released));
            assert!(state.has_published(&at(level)) && !state.has_published(&at(level + 1)));
            assert_eq!(state.fingerprints().collect::<Vec<_>>(), [at(decoded_level)]);
            for own in [proxy.clone(), marked(0)] {
                assert!(state.files().differences(&Sections { node: NodeId(2), ..own }, |_| true).is_empty());
            }
        }
    }

    #[test]
    fn flags_of_different_nodes_are_independent() {
        let mut state = State::default();
        let mut set = |name, on| {
            state.apply(1, &Record::Maintenance { name, on }.encode());
            ["lb1", "lb2"].map(|name| state.in_maintenance(name))
        };
        assert_eq!(set("lb1", true), [true, false]);
        assert_eq!(set("lb2", true), [true, true]);
        assert_eq!(set("lb1", false), [false, true]);
    }
}
