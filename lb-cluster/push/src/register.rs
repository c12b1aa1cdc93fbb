//! Replicated record of pushed configuration versions (`Register`): the accepted version, the version on
//! trial, and the last version rolled back.
//! A version comes either from a *push*, which replaces the configuration, or from a *store* (`lb cluster store`),
//! which replaces only single files. The record is replicated as JSON, so the field names cannot change.
//!
//! A node may apply a duplicate of an old entry after newer entries. The record therefore has a revision
//! number (`turn`), and the highest revision wins.
//!
//! Some names in the stored format differ from the terms that the comments use:
//!
//! | Name | Meaning |
//! |---|---|
//! | `tried` | Put on trial. |
//! | `kept`, `settled` | Accepted. |
//! | `undone` | Rolled back. |
//! | `turn` | The revision of this record, which is distinct from a configuration's version number. |
//! | `asked` | The node that initiated the push. |
//! | `watch` | The duration of the trial. |
//! | `decision` | The Raft log entry that carries this record. |

use super::history::History;
use crate::messages::config::Digest;
use crate::state::{Decision, Record, State};
use lb_overrides::Stamp;
use lb_proxy::change::deploy::{ChangeKind, ChangeSummary, Deployment, RollbackOn};
use serde::{Deserialize, Serialize};

/// Maximum length of a rollback reason in bytes. The limit keeps the `Register`, which contains the reason,
/// within one Raft log entry.
const MAX_REASON_LENGTH: usize = 8 << 10;
/// Maximum number of characters of a user's name in the history.
const MAX_NAME_LENGTH: usize = 64;
/// Maximum lengths in bytes of a version's message and of its listed file names. The whole history must fit into one Raft
/// log entry.
const MAX_MESSAGE_LENGTH: usize = 160;
const MAX_LISTED_FILES_LENGTH: usize = 240;

/// Metadata of one pushed configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Version number, starting at 1. Numbers of rolled-back versions are not reused.
    pub number: u64,
    /// Digest of the version's document.
    pub(crate) digest: Digest,
    /// Length of that document in bytes.
    pub(crate) length: usize,
    /// Time of the push, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Name of the node that initiated the push.
    pub asked: String,
    /// Whether the version wins its conflicts with the edits on the nodes that have validated it.
    pub(crate) force: bool,
    // Records that were stored by 0.4 or older lack the remaining fields.
    /// Set for a store, and `None` for a push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) storage: Option<Storage>,
    /// For a store that only records the edits that were in force on all nodes, the version that those had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) edits_of: Option<u64>,
    /// The Raft log index at the start of the trial, by which lb 0.8 orders the version and the runtime commands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_index: Option<u64>,
    /// The date of the version's edits. `None` if lb 0.8 or older has written the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stamp: Option<Stamp>,
    /// `None` for a file that was not pushed, and if lb 0.7 or older has written the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) summary: Option<ChangeSummary>,
}

/// Marks a store. lb 0.7 and older have stored its details here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Storage {}

impl Version {
    /// Describes a version that the node `me` is about to commit. Its content is left to the caller.
    pub(crate) fn new(number: u64, me: &str, is_store: bool) -> Self {
        let storage = is_store.then_some(Storage {});
        Self { number, at: crate::runtime::wall_millis(), asked: me.to_owned(), storage, ..Self::default() }
    }

    pub(crate) fn is_store(&self) -> bool {
        self.storage.is_some()
    }

    /// Records the operator's `message`, and the names of the changed files as far as they fit.
    pub(crate) fn summarise(&mut self, kind: ChangeKind, message: &str, changed_files: &[String]) {
        let mut files = Vec::new();
        let mut length = 0;
        for name in changed_files {
            // JSON adds two quotes and a comma.
            length += name.len() + 3;
            if length > MAX_LISTED_FILES_LENGTH {
                break;
            }
            files.push(name.clone());
        }
        let unlisted_files = changed_files.len() - files.len();
        let message = truncate(&message.replace(char::is_control, " "), MAX_MESSAGE_LENGTH).to_owned();
        self.summary = Some(ChangeSummary { kind, files, unlisted_files, message });
    }

    /// Returns whether both describe the same push.
    pub(crate) fn is_same_push(&self, other: &Self) -> bool {
        self.number == other.number
            && self.digest == other.digest
            && self.at == other.at
            && self.asked == other.asked
    }
}

/// A pushed configuration version that the nodes run on trial before it is accepted or rolled back, with
/// the parameters of the trial.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The configuration version that is being tried before it is accepted or rolled back.
    pub version: Version,
    /// Names of the nodes that validated the version and run it during the trial. The other nodes install
    /// it only after the cluster has accepted it.
    pub(crate) nodes: Vec<String>,
    /// Minimum percentage of each backend's servers that must be up for the configuration on trial to be
    /// accepted.
    pub(crate) min_up: u8,
    /// Time in seconds for which the nodes run the new configuration on trial before it is accepted.
    pub(crate) watch: u64,
    // Records that were stored by 0.3 or older lack the remaining fields.
    rollback_on: Option<RollbackOn>,
    /// The user who has pushed the version.
    #[serde(default)]
    by: String,
    /// For a rollback, the earlier version that it restores.
    restores: Option<u64>,
    /// Whether the level is `lockout`. `rollback_on` then has `failures`, as in the stored records of 0.7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    rolls_back_lockout: bool,
    /// Whether only a lockout of several clients fails the trial. That is the default for a store, which may be a ban.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_lenient: bool,
}

impl Trial {
    pub(super) fn new(version: Version, change: &Deployment, restores: Option<u64>) -> Self {
        let Deployment { min_up, watch, rollback_on, .. } = *change;
        let is_lenient = version.is_store() && rollback_on.is_none();
        let rolls_back_lockout = is_lenient || rollback_on == Some(RollbackOn::Lockout);
        let rollback_on = if rolls_back_lockout { Some(RollbackOn::Failures) } else { rollback_on };
        Self {
            version,
            nodes: Vec::new(),
            min_up,
            watch,
            rollback_on,
            by: author(change),
            restores,
            rolls_back_lockout,
            is_lenient,
        }
    }

    /// Returns whether the node `name` runs the version during the trial. A node without a cluster lists no names.
    pub(crate) fn includes(&self, name: &str) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(|node| node == name)
    }

    /// Returns which traffic failures cause a rollback. The default is none with `min-up 0`, which scripts use to
    /// install a file whose servers are known to be down. Otherwise only a trial from 0.7 has no level.
    pub(super) fn rollback_on(&self) -> RollbackOn {
        if self.rolls_back_lockout {
            return RollbackOn::Lockout;
        }
        self.rollback_on.unwrap_or(if self.min_up == 0 { RollbackOn::None } else { RollbackOn::Failures })
    }
}

/// Returns the name of the user behind `change`, fit for storing and printing.
pub(super) fn author(change: &Deployment) -> String {
    change.by.chars().filter(|c| !c.is_control()).take(MAX_NAME_LENGTH).collect()
}

/// Returns the longest start of `text` that has at most `max_length` bytes.
fn truncate(text: &str, max_length: usize) -> &str {
    let mut end = text.len().min(max_length);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// What has changed in the traffic during a trial without failing it.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) notes: Vec<String>,
    /// The description of a lockout that the trial's level tolerates.
    pub(super) lockout: Option<String>,
}

/// Configuration version that was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undone {
    /// Version number.
    pub number: u64,
    /// Reason for the rollback.
    pub why: String,
}

/// Replicated record of which pushed configuration versions are accepted, on trial and rolled back.
/// Starting, accepting or rolling back a trial produces a new revision. The `with_*` methods amend the record
/// without raising its revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// Revision number. It must stay the first field; see [`Self::read`].
    turn: u64,
    /// Latest accepted configuration version, which every node must run.
    pub kept: Option<Version>,
    /// Pushed configuration version that is on trial: installed, but not yet accepted or rolled back.
    pub trial: Option<Trial>,
    /// Most recently rolled-back version.
    pub undone: Option<Undone>,
    /// Releases up to 0.3 omit this field from the revisions that they write.
    #[serde(default)]
    pub(super) history: History,
    /// What changed in the traffic during the trial of the accepted version.
    #[serde(default)]
    pub notes: String,
}

impl Register {
    /// Reads the latest revision of this record from the Raft state.
    pub fn read(state: &State) -> Self {
        let mut texts: Vec<&str> = state.push_revisions().collect();
        // This runs after every commit, so only the needed revisions are parsed. Each starts with `{"turn":NUMBER,`.
        texts.sort_by_cached_key(|text| {
            text.split([':', ',']).nth(1).and_then(|turn| turn.parse::<u64>().ok())
        });

        // Old releases drop the history, so go back to the last revision that has one.
        let mut newest_first: Vec<Self> = Vec::new();
        for text in texts.into_iter().rev() {
            let Ok(revision) = serde_json::from_str::<Self>(text) else { continue };
            let has_history = !revision.history.is_empty();
            newest_first.push(revision);
            if has_history {
                break;
            }
        }

        // Carry that history forward through the later revisions.
        let mut register = newest_first.pop().unwrap_or_default().with_updated_history();
        for newer in newest_first.into_iter().rev() {
            register = Self { history: register.history, ..newer }.with_updated_history();
        }
        register
    }

    /// Brings the history in line with the other fields.
    fn with_updated_history(mut self) -> Self {
        if let Some(kept) = &self.kept {
            self.history.add(kept, "", None);
            self.history.accept(kept.number);
        }
        if let Some(undone) = &self.undone {
            self.history.roll_back(undone.number, &undone.why);
        }
        if let Some(trial) = &self.trial {
            self.history.add(&trial.version, &trial.by, trial.restores);
        }
        self
    }

    /// Accepts the version on trial, like [`Self::settled`]. Stores as many of the notes as fit, one per line, and then
    /// the warning about a lockout.
    pub(super) fn settled_with(&self, findings: &Findings) -> Self {
        let mut text = String::new();
        for note in &findings.notes {
            if text.len() + note.len() < MAX_REASON_LENGTH / 2 {
                text += &format!("Note: {note}\n");
            }
        }

        if let Some(lockout) = &findings.lockout {
            let store = self.trial.as_ref().map(|trial| &trial.version).filter(|version| version.is_store());
            let target = store.map(|version| format!(" --only {}", version.number)).unwrap_or_default();
            text += &format!(
                "Warning: {lockout} 'rollback-on lockout' would have rolled this version back. To undo it, run:\n    \
                 lb cluster rollback{target}\n"
            );
        }
        Self { notes: text, ..self.settled() }
    }

    /// Adds the file that ran before the first accepted push to the history, as version 0.
    pub(super) fn with_original(mut self, original: &Version) -> Self {
        self.history.remove(0);
        self.history.add(original, "", None);
        self.history.accept(0);
        self
    }

    /// Makes `version` the accepted one, without a trial.
    pub(super) fn with_accepted(self, version: Version) -> Self {
        Self { kept: Some(version), ..self }.with_updated_history()
    }

    /// Returns the revision number. Only `Self::tried`, `Self::settled` and `Self::rolled_back` raise it.
    pub fn turn(&self) -> u64 {
        self.turn
    }

    /// Returns the Raft log entry that replicates this record to all nodes.
    pub(crate) fn decision(&self) -> Decision {
        let json = serde_json::to_string(self).unwrap_or_default();
        Record::Push { revision: self.turn, json: &json }.encode()
    }

    /// Returns whether a node with version `installed` lacks something of the accepted version.
    pub(crate) fn is_ahead_of(&self, installed: u64) -> bool {
        self.kept.as_ref().is_some_and(|kept| installed < kept.number && kept.edits_of != Some(installed))
    }

    /// Returns the number of the accepted version, or 0 if there is none.
    pub(crate) fn accepted_number(&self) -> u64 {
        self.kept.as_ref().map_or(0, |version| version.number)
    }

    /// Returns the number of the last rolled-back version, or 0 if there is none.
    pub(crate) fn rolled_back_number(&self) -> u64 {
        self.undone.as_ref().map_or(0, |undone| undone.number)
    }

    /// Returns the next unused version number.
    pub(crate) fn next_number(&self) -> u64 {
        let on_trial = self.trial.as_ref().map_or(0, |trial| trial.version.number);
        self.accepted_number().max(on_trial).max(self.rolled_back_number()) + 1
    }

    /// Returns an updated record in which the pushed configuration `trial` has started its trial period.
    pub(crate) fn tried(&self, trial: Trial) -> Self {
        Self { turn: self.turn + 1, trial: Some(trial), ..self.clone() }.with_updated_history()
    }

    /// Returns an updated record in which the configuration on trial has been accepted.
    pub(crate) fn settled(&self) -> Self {
        let kept = self.trial.as_ref().map(|trial| trial.version.clone()).or_else(|| self.kept.clone());
        Self { turn: self.turn + 1, kept, trial: None, ..self.clone() }.with_updated_history()
    }

    /// Returns an updated record in which the configuration on trial has been rolled back for `reason`.
    pub(crate) fn rolled_back(&self, reason: &str) -> Self {
        let why = truncate(reason, MAX_REASON_LENGTH).to_owned();
        let undone = match &self.trial {
            Some(trial) => Some(Undone { number: trial.version.number, why }),
            None => self.undone.clone(),
        };
        Self { turn: self.turn + 1, trial: None, undone, ..self.clone() }.with_updated_history()
    }
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::state::{Outcome, Sections};

    pub(crate) fn version(number: u64, text: &str) -> Version {
        let digest = Digest::of(text.as_bytes());
        let length = text.len();
        Version { number, digest, length, at: 7, asked: "lb1".into(), ..Version::default() }
    }

    pub(crate) fn trial(version: Version) -> Trial {
        let nodes = ["lb1", "lb2", "lb3"].map(str::to_owned).to_vec();
        Trial { version, nodes, min_up: 50, watch: 60, ..Trial::default() }
    }

    #[test]
    fn older_releases_read_lockout_as_failures() {
        let change = Deployment { rollback_on: Some(RollbackOn::Lockout), ..Deployment::default() };
        let json = serde_json::to_value(Trial::new(version(1, "a"), &change, None)).unwrap();
        assert_eq!(json["rollback_on"], "failures");
        assert_eq!(serde_json::from_value::<Trial>(json).unwrap().rollback_on(), RollbackOn::Lockout);
        assert!(!serde_json::to_string(&trial(version(1, "a"))).unwrap().contains("lockout"));
    }

    #[test]
    fn a_tolerated_lockout_ends_the_notes_with_its_remedy() {
        let findings =
            Findings { notes: vec!["x".repeat(100); 100], lockout: Some("all failed.".to_owned()) };
        let first = Register::default().tried(trial(version(1, "a"))).settled_with(&findings);
        assert!(
            first.notes.contains("\nWarning: all failed. ")
                && first.notes.ends_with(" lb cluster rollback\n")
        );

        let storage = Some(Storage {});
        let store = first.tried(trial(Version { storage, ..version(2, "b") }));
        assert!(store.settled_with(&findings).notes.ends_with(" lb cluster rollback --only 2\n"));
        assert_eq!(store.settled_with(&Findings::default()).notes, "");
    }

    #[test]
    fn history_is_bounded_and_survives_an_older_leader() {
        let mut state = State::default();
        let mut register = Register::default();
        for number in 1..=60 {
            let tried =
                register.tried(Trial { by: "ann".into(), ..trial(version(number, &number.to_string())) });
            let ended = if number <= 30 { tried.settled() } else { tried.rolled_back(&"x".repeat(9000)) };
            state.apply(2 * number - 1, &tried.decision());
            state.apply(2 * number, &Register { history: History::default(), ..ended.clone() }.decision());
            register = Register::read(&state);
            assert_eq!(register, ended);
        }
        let numbers: Vec<u64> = register.history.revisions().iter().rev().map(|one| one.version).collect();
        assert_eq!(numbers, (11..=30).chain(51..=60).collect::<Vec<u64>>());
        assert_eq!(register.history.number_before(30), 29);
        assert!(postcard::to_allocvec(&register.decision()).unwrap().len() < 32 << 10);
    }

    #[test]
    fn a_full_history_with_the_longest_summaries_fits_into_a_log_entry() {
        let files: Vec<String> = (0..2000).map(|index| format!("maps/{index}.map")).collect();
        let mut register = Register::default();
        for number in 1..=90 {
            let change = Deployment { by: "ü".repeat(99), ..Deployment::default() };
            let storage = (number % 3 == 0).then_some(Storage {});
            let mut version = Version { storage, ..version(number, &number.to_string()) };
            version.summarise(ChangeKind::Push, &"ü\n".repeat(999), &files);

            let summary = version.summary.as_ref().unwrap();
            assert_eq!(summary.files.len() + summary.unlisted_files, files.len());
            assert!(summary.files.len() > 10 && summary.message.starts_with("ü ü "), "{summary:?}");

            let tried = register.tried(Trial::new(version, &change, None));
            assert!(postcard::to_allocvec(&tried.decision()).unwrap().len() < 56 << 10);
            register = if number % 3 == 1 { tried.rolled_back(&"x".repeat(9000)) } else { tried.settled() };
        }
        assert_eq!(register.history.revisions().len(), 35);
    }

    #[test]
    fn latest_revision_wins_over_replayed_entries() {
        let mut state = State::default();
        assert_eq!(Register::read(&state), Register::default());
        let tried = Register::default().tried(trial(version(1, "a")));
        let kept = tried.settled();
        let second = kept.tried(trial(version(kept.next_number(), "b")));
        let undone = second.rolled_back(&"ü".repeat(MAX_REASON_LENGTH));
        let mut all = vec![&tried, &kept, &second, &undone];
        for (index, register) in (1..).zip(&all) {
            assert_eq!(state.apply(index, &register.decision()), Outcome::Done);
            assert_eq!(Register::read(&state), **register);
        }
        all.reverse();
        for (index, register) in (5..).zip(&all) {
            state.apply(index, &register.decision());
            assert_eq!(Register::read(&state), undone);
        }
        assert_eq!(undone.kept.as_ref().unwrap().number, 1);
        assert_eq!((undone.undone.as_ref().unwrap().number, undone.next_number()), (2, 3));
        assert!(postcard::to_allocvec(&undone.decision()).unwrap().len() < 64 << 10);
        // `show cluster config` must not report the `Register` as a configuration difference.
        assert!(state.files().differences(&Sections::default(), |node| node.0 < 100).is_empty());
    }
}
