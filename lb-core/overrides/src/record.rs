//! The rules for one key: its overrides, and what the members' files set for it.

use crate::{ABSENT, Digest, Key, Member, Stamp, UNSET, Value};
use lb_wire::change::Change;
use serde::{Deserialize, Serialize};

/// A value that a command has put over the files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Override {
    pub stamp: Stamp,
    /// The node that has received the command.
    pub author: Member,
    /// Whether the override is only for its author, because each node has its own copy of the server or frontend.
    pub is_local: bool,
    /// The end of a temporary override, in milliseconds since the Unix epoch.
    pub deadline: Option<u64>,
    /// The digest of a configured value that the override only repeats.
    pub(crate) repeats: Option<Digest>,
    pub value: Value,
}

/// Something that has happened to a key on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// A command. Its author has loaded the value `configured` at `date`.
    Write {
        key: Key,
        entry: Override,
        configured: Digest,
        date: Stamp,
    },
    Load {
        key: Key,
        loaded: Loaded,
    },
}

/// A node's report that its files have another value for a key than the table assumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loaded {
    pub(crate) member: Member,
    /// The value that the other members are assumed to have if the key has no record.
    pub(crate) previous: Digest,
    /// A time at which they already had that value, if one is known.
    pub(crate) previous_at: Option<Stamp>,
    pub(crate) digest: Digest,
    /// The digest of the key's source on this node. If another node has loaded that content earlier, its date counts.
    pub(crate) source: Digest,
    pub(crate) date: Stamp,
    pub(crate) effect: Effect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    /// Ends the older overrides, unless it only catches up with the last edit.
    Edit,
    /// A push writes the key, and so ends its overrides even if the file's value stays the same.
    Forced,
    /// Ends nothing, because the edit is reported for each changed entry of the list.
    Itemised,
    /// No edit: the value comes from the arguments of `add server`.
    Added,
    /// No edit: the override with this stamp only repeats the value, which its author's files did not have.
    Repeated(Stamp),
}

/// The state of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The configured value after the last edit. All members have it, except for `others`.
    newest: Digest,
    /// The date of the last edit.
    date: Stamp,
    /// The time since which no other edit is known. A load of the newest value after it has been that edit.
    quiet_since: Stamp,
    others: Vec<(Member, Digest)>,
    /// For each value that a member has, the date of the last edit that has brought it.
    edits: Vec<(Digest, Stamp)>,
    /// Oldest first.
    pub(crate) overrides: Vec<Override>,
    /// The table's revision at the last write.
    pub(crate) revision: u64,
    /// Since when the record only repeats the files, in milliseconds since the Unix epoch.
    pub(crate) idle_since: Option<u64>,
}

impl Event {
    pub fn key(&self) -> &Key {
        let (Self::Write { key, .. } | Self::Load { key, .. }) = self;
        key
    }

    /// Returns the override that a command writes.
    pub fn written(&self) -> Option<&Override> {
        match self {
            Self::Write { entry, .. } => Some(entry),
            Self::Load { .. } => None,
        }
    }

    pub(crate) fn stamp(&self) -> Stamp {
        match self {
            Self::Write { entry, .. } => entry.stamp,
            Self::Load { loaded, .. } => loaded.date,
        }
    }

    /// Returns the source whose record dates this event. A write has its own date.
    pub(crate) fn source(&self) -> Option<Key> {
        match self {
            Self::Write { .. } => None,
            Self::Load { key, .. } => key.source(),
        }
    }

    /// Returns `record` after this event. `source` is the record of [`Self::source`].
    pub(crate) fn apply(
        &self,
        record: Option<Record>,
        source: Option<&Record>,
        members: &[Member],
    ) -> Record {
        match self {
            Self::Write { entry, configured, date, .. } => {
                // The edit that has brought the key's server or list may be committed after the command.
                let record = record.filter(|record| !record.is_vacant());
                let mut record = record.unwrap_or_else(|| Record::new(*configured, *date));
                if *configured == record.newest {
                    record.backdate(entry.stamp.saturating_sub(1));
                }
                record.write(entry);
                record
            }
            Self::Load { key, loaded } => {
                let mut record = record.unwrap_or_else(|| {
                    // If this node lacks the source's last edit, the value that others have is the newer one.
                    let newer_source = source.filter(|source| source.newest != loaded.source);
                    let date = newer_source.map_or(0, |source| source.date);
                    let record = Record::new(loaded.previous, date.min(loaded.previous_at.unwrap_or(date)));
                    // An earlier load of the same value on another node was not this edit.
                    let quiet_since = loaded.previous_at.filter(|time| *time < loaded.date).unwrap_or(0);
                    Record { quiet_since, ..record }
                });
                let first_loaded = source.and_then(|source| source.edit_date(loaded.source));
                // The source of a forced edit may be unchanged.
                let date = match first_loaded {
                    // A new member's files have no date of their own. Only a real load ends a `clear`.
                    Some(date) if loaded.date == 0 && !matches!(key, Key::Cleared(_)) => date,
                    Some(date) if loaded.effect != Effect::Forced => date.min(loaded.date),
                    _ => loaded.date,
                };
                record.load(loaded, date, members);
                record
            }
        }
    }
}

impl Override {
    /// Returns whether `older` can never be in force again. A temporary override leaves the permanent one beneath it.
    pub(crate) fn replaces(&self, older: &Self) -> bool {
        self.stamp >= older.stamp
            && (!self.is_local || (older.is_local && older.author == self.author))
            && (self.deadline.is_none() || older.deadline.is_some())
    }

    pub(crate) fn is_for(&self, member: Member) -> bool {
        !self.is_local || self.author == member
    }

    pub(crate) fn has_expired(&self, now: u64) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}

impl Record {
    fn new(configured: Digest, date: Stamp) -> Self {
        Self { newest: configured, date, edits: vec![(configured, date)], ..Self::default() }
    }

    /// Returns the record of a key about which only `entry` is known.
    pub(crate) fn of(entry: Override) -> Self {
        Self { overrides: vec![entry], ..Self::default() }
    }

    /// Returns the configured value that `member` has, as far as the table knows.
    pub(crate) fn digest_on(&self, member: Member) -> Digest {
        self.others.iter().find(|(other, _)| *other == member).map_or(self.newest, |(_, digest)| *digest)
    }

    fn edit_date(&self, digest: Digest) -> Option<Stamp> {
        self.edits.iter().find(|(known, _)| *known == digest).map(|(_, date)| *date)
    }

    /// Returns the date of the edit that has brought the value which `member` has. Older writes have ended there.
    pub(crate) fn date_on(&self, member: Member) -> Stamp {
        self.edit_date(self.digest_on(member)).unwrap_or(0)
    }

    /// Returns the date up to which edits have ended writes on `member`. No edit reaches the settings of a server that the
    /// member has only from a command. `parent` is the record of the key's parent.
    pub(crate) fn edited_up_to(&self, member: Member, parent: Option<&Self>) -> Stamp {
        if parent.is_some_and(|line| line.adds_server_on(member)) { 0 } else { self.date_on(member) }
    }

    fn adds_server_on(&self, member: Member) -> bool {
        let last = self.overrides.iter().rfind(|entry| entry.is_for(member));
        let addition = last.filter(|entry| matches!(entry.value.change(), Some(Change::AddServer { .. })));
        self.digest_on(member) == UNSET && addition.is_some_and(|entry| entry.stamp > self.date_on(member))
    }

    /// Returns the date up to which writes have ended on all `members`.
    pub(crate) fn date_on_all(&self, members: &[Member]) -> Stamp {
        members.iter().map(|member| self.date_on(*member)).min().unwrap_or(0)
    }

    pub(crate) fn newest(&self) -> Digest {
        self.newest
    }

    pub(crate) fn is_uniform(&self) -> bool {
        self.others.is_empty()
    }

    /// Returns whether the record is only left over from an object that has gone.
    pub(crate) fn is_vacant(&self) -> bool {
        self.is_absent() && self.overrides.is_empty()
    }

    /// Returns whether a command has added the server or backend that the key stands for.
    pub(crate) fn has_addition(&self) -> bool {
        self.overrides.iter().any(|entry| entry.value != Value::Absent)
    }

    /// Returns whether no member has the key's list, proxy or server.
    pub(crate) fn is_absent(&self) -> bool {
        self.is_uniform() && self.newest == ABSENT
    }

    /// Returns the stamp of the last command that has ended the older writes of this key and of its children on `member`,
    /// or with `None` on all members.
    pub(crate) fn last_command(&self, member: Option<Member>) -> Stamp {
        let applies = |entry: &&Override| member.map_or(!entry.is_local, |member| entry.is_for(member));
        let permanent = self.overrides.iter().rev().filter(applies).find(|entry| entry.deadline.is_none());
        permanent.map_or(0, |entry| entry.stamp)
    }

    fn write(&mut self, entry: &Override) {
        if self.overrides.iter().any(|known| known.replaces(entry)) {
            return;
        }
        self.overrides.retain(|known| !entry.replaces(known));
        let position = self.overrides.partition_point(|known| known.stamp <= entry.stamp);
        self.overrides.insert(position, entry.clone());
    }

    fn load(&mut self, loaded: &Loaded, date: Stamp, members: &[Member]) {
        let Loaded { member, digest, effect, .. } = *loaded;
        if let Effect::Repeated(stamp) = effect {
            for entry in self.overrides.iter_mut().filter(|entry| entry.stamp == stamp) {
                entry.repeats = Some(digest);
            }
            return;
        }

        // The arguments of an added server take the place of its removal as the last edit.
        if effect == Effect::Added && self.newest == ABSENT {
            self.edits.retain(|(known, _)| *known != digest);
            self.edits.push((digest, self.date));
            self.make_newest(digest, members);
        }

        let is_catching_up = digest == self.newest || digest == self.digest_on(member);
        let is_catching_up = is_catching_up || (date < self.date && self.newest_at(date) == Some(digest));
        let is_catching_up = is_catching_up || effect == Effect::Added;
        if digest == self.newest && effect != Effect::Forced {
            self.backdate(date);
        } else if !is_catching_up || effect == Effect::Forced {
            let ends_up_to = match effect {
                Effect::Itemised => self.date_on(member),
                _ => date.max(self.edit_date(digest).unwrap_or(0)),
            };
            self.edits.retain(|(known, _)| *known != digest);
            self.edits.push((digest, ends_up_to));
            let superseded = if effect == Effect::Forced { date } else { date.min(self.date) };
            self.quiet_since = self.quiet_since.max(superseded);
            if date > self.date {
                self.make_newest(digest, members);
                self.date = date;
            }
        }

        self.others.retain(|(other, _)| *other != member);
        if digest != self.newest {
            self.others.push((member, digest));
            self.others.sort_unstable();
        }
        self.drop_unused_values(members);
    }

    /// Returns the value of the last edit up to `date` that a member still has.
    fn newest_at(&self, date: Stamp) -> Option<Digest> {
        let earlier = self.edits.iter().filter(|(_, edited)| *edited <= date);
        earlier.max_by_key(|(_, edited)| *edited).map(|(digest, _)| *digest)
    }

    /// Records that a node had the newest value at `date`, which may be reported after a later load.
    fn backdate(&mut self, date: Stamp) {
        if date <= self.quiet_since || date >= self.date {
            return;
        }
        self.date = date;
        for (_, edited) in self.edits.iter_mut().filter(|(digest, _)| *digest == self.newest) {
            *edited = date.min(*edited);
        }
    }

    fn make_newest(&mut self, digest: Digest, members: &[Member]) {
        let all = members.iter().map(|member| (*member, self.digest_on(*member)));
        self.others = all.filter(|(_, known)| *known != digest).collect();
        self.newest = digest;
    }

    /// Forgets the configured values that no member has.
    pub(crate) fn drop_unused_values(&mut self, members: &[Member]) {
        if members.iter().all(|member| self.digest_on(*member) != self.newest)
            && let Some(member) = members.iter().max_by_key(|member| self.date_on(**member))
        {
            self.date = self.date_on(*member);
            self.make_newest(self.digest_on(*member), members);
        }
        let Self { newest, others, edits, .. } = self;
        edits.retain(|(digest, _)| digest == newest || others.iter().any(|(_, other)| other == digest));
    }

    /// Forgets the nodes that have left the cluster. The last edit stays, because their replacements may have it.
    pub(crate) fn retain_members(&mut self, members: &[Member]) {
        self.others.retain(|(member, _)| members.contains(member));
    }

    /// Forgets the overrides that are in force on no member. `parent` is the record of the key's parent.
    pub(crate) fn prune(&mut self, parent: Option<&Self>, members: &[Member], now: u64) {
        let replaced_on = |member: Member| parent.map_or(0, |parent| parent.last_command(Some(member)));
        // An added server exists on no node until each has applied its parent.
        let has_object = !self.is_absent() || parent.is_some_and(|parent| !parent.overrides.is_empty());
        let mut overrides = std::mem::take(&mut self.overrides);
        overrides.retain(|entry| {
            let applies = |member: &Member| {
                entry.is_for(*member)
                    && entry.stamp > self.edited_up_to(*member, parent).max(replaced_on(*member))
            };
            has_object && !entry.has_expired(now) && members.iter().any(applies)
        });
        self.overrides = overrides;
    }

    /// Returns whether the same is in force without this record. `hidden_since` is the stamp of the `clear` or `commit`
    /// that hides the entries of the key's file.
    pub(crate) fn is_idle(&self, hidden_since: Option<Stamp>) -> bool {
        let is_redundant = |entry: &Override| {
            entry.deadline.is_none()
                && entry.repeats == Some(self.newest)
                && entry.value.positions().is_empty()
                && (hidden_since.is_none() || entry.value == Value::Absent)
        };
        self.is_uniform()
            && hidden_since.is_none_or(|stamp| self.date < stamp)
            && self.overrides.iter().all(is_redundant)
    }

    /// Gives the entries that repeat the file their place in it, once the file is no longer hidden.
    pub(crate) fn restore_positions(&mut self) {
        for entry in &mut self.overrides {
            if entry.repeats == Some(self.newest)
                && let Value::Entries { positions, .. } = &mut entry.value
            {
                positions.clear();
            }
        }
    }

    /// Returns the earliest deadline of the temporary overrides.
    pub(crate) fn deadline(&self) -> Option<u64> {
        self.overrides.iter().filter_map(|entry| entry.deadline).min()
    }
}
