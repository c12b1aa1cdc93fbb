//! The list of recent versions, which is a part of the `Register`. `archive` has their contents.
//!
//! A version is either a *push*, which replaces the configuration, or a *store* (`lb cluster store`), which replaces
//! only single files. Each starts on trial, and is then accepted or rolled back.

use super::register::Version;
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{ChangeKind, DeployError, Revision, RevisionState};
use serde::{Deserialize, Serialize};

const MAX_ACCEPTED: usize = 20;
const MAX_ROLLED_BACK: usize = 10;
/// Versions that only store files have their own limit, so that they cannot displace the others.
const MAX_STORED: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) revision: Revision,
    pub(super) digest: Digest,
    pub(super) length: usize,
    /// Whether the version only stores files (`lb cluster store`), and so leaves the configuration alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_storage: bool,
    /// The version that this one has replaced. It is repeated here because its own entry may be trimmed from the
    /// history. `None` for the first version, and if lb 0.5 or older has rewritten the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<Predecessor>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Predecessor {
    number: u64,
    digest: Digest,
    length: usize,
}

impl Entry {
    pub(super) fn is_store(&self) -> bool {
        self.is_storage
    }

    pub(super) fn is_accepted(&self) -> bool {
        matches!(self.revision.state, RevisionState::Current | RevisionState::Replaced)
    }

    fn is_accepted_push(&self) -> bool {
        self.is_accepted() && !self.is_storage
    }

    fn is_accepted_store(&self) -> bool {
        self.is_accepted() && self.is_storage
    }
}

/// The entries, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History(Vec<Entry>);

impl History {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lists the versions, newest first.
    pub(super) fn revisions(&self) -> Vec<Revision> {
        self.0.iter().rev().map(|entry| entry.revision.clone()).collect()
    }

    /// Adds `version` as being on trial, unless it is already listed. `by` is its author. If the version is a rollback,
    /// `restores` is the number of the version to which it returns.
    pub(super) fn add(&mut self, version: &Version, by: &str, restores: Option<u64>) {
        let Err(index) = self.0.binary_search_by_key(&version.number, |entry| entry.revision.version) else {
            return;
        };

        let revision = Revision {
            version: version.number,
            time: version.at / 1000,
            by: by.to_owned(),
            node: version.asked.clone(),
            state: RevisionState::OnTrial,
            reason: None,
            restores,
            summary: version.summary.clone(),
        };
        let digest = version.digest.clone();
        let is_storage = version.is_store();
        let before = self.accepted_before(version.number).map(|entry| Predecessor {
            number: entry.revision.version,
            digest: entry.digest.clone(),
            length: entry.length,
        });
        self.0.insert(index, Entry { revision, digest, length: version.length, is_storage, before });
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.retain(|entry| entry.revision.version != number);
    }

    pub(super) fn accept(&mut self, number: u64) {
        for Entry { revision, .. } in &mut self.0 {
            if revision.version == number {
                revision.state = RevisionState::Current;
            } else if revision.state == RevisionState::Current {
                revision.state = RevisionState::Replaced;
            }
        }
        self.trim();
    }

    pub(super) fn roll_back(&mut self, number: u64, reason: &str) {
        if let Some(entry) = self.0.iter_mut().find(|entry| entry.revision.version == number) {
            entry.revision.state = RevisionState::RolledBack;
            entry.revision.reason = Some(lb_wire::timeline::summary(reason));
        }
        self.trim();
    }

    fn trim(&mut self) {
        let newest = self.0.last().map(|entry| entry.revision.version);
        let is_running_trial = |entry: &Entry| {
            entry.revision.state == RevisionState::OnTrial && Some(entry.revision.version) == newest
        };
        self.keep_newest(MAX_ACCEPTED, Entry::is_accepted_push);
        self.keep_newest(MAX_STORED, Entry::is_accepted_store);
        self.keep_newest(MAX_ROLLED_BACK, |entry| !entry.is_accepted() && !is_running_trial(entry));
    }

    /// Removes the oldest of the entries that satisfy `predicate`, until at most `limit` of them remain.
    fn keep_newest(&mut self, limit: usize, predicate: impl Fn(&Entry) -> bool) {
        let count = self.0.iter().filter(|entry| predicate(entry)).count();
        for _ in limit..count {
            if let Some(oldest) = self.0.iter().position(&predicate) {
                self.0.remove(oldest);
            }
        }
    }

    fn accepted_before(&self, number: u64) -> Option<&Entry> {
        self.0.iter().rfind(|entry| entry.revision.version < number && entry.is_accepted())
    }

    /// Returns the number of the version that was accepted before `number`, or 0.
    pub(super) fn number_before(&self, number: u64) -> u64 {
        let recorded =
            self.find(number).ok().and_then(|entry| entry.before.as_ref()).map(|before| before.number);
        recorded.or_else(|| Some(self.accepted_before(number)?.revision.version)).unwrap_or(0)
    }

    /// Returns the digest of the last listed version that was accepted before `entry`.
    pub(super) fn digest_before(&self, entry: &Entry) -> Option<Digest> {
        Some(self.accepted_before(entry.revision.version)?.digest.clone())
    }

    pub(super) fn digests(&self) -> Vec<Digest> {
        self.0.iter().map(|entry| entry.digest.clone()).collect()
    }

    pub(super) fn current(&self) -> Option<&Entry> {
        self.accepted_before(u64::MAX)
    }

    pub(super) fn has_accepted(&self, version: &Version) -> bool {
        self.find(version.number).is_ok_and(|entry| entry.is_accepted() && entry.digest == version.digest)
    }

    pub(super) fn has_rolled_back(&self, number: u64) -> bool {
        self.find(number).is_ok_and(|entry| entry.revision.state == RevisionState::RolledBack)
    }

    pub(super) fn last_push_up_to(&self, number: u64) -> Option<&Entry> {
        self.0.iter().rfind(|entry| entry.revision.version <= number && entry.is_accepted_push())
    }

    /// Iterates over the accepted pushes after version `number`, oldest first.
    pub(super) fn pushes_after(&self, number: u64) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(move |entry| entry.revision.version > number && entry.is_accepted_push())
    }

    /// Returns the last accepted version that lists the file `name` as changed, and that is of `kind` if that is given.
    pub(super) fn last_change_of(&self, name: &String, kind: Option<ChangeKind>) -> Option<&Revision> {
        let revisions = self.0.iter().filter(|entry| entry.is_accepted()).map(|entry| &entry.revision);
        revisions.rev().find(|revision| {
            let summary = revision.summary.as_ref();
            summary.is_some_and(|summary| {
                summary.files.contains(name) && kind.is_none_or(|kind| kind == summary.kind)
            })
        })
    }

    pub(super) fn find(&self, number: u64) -> Result<&Entry, DeployError> {
        let found = self.0.iter().find(|entry| entry.revision.version == number);
        found.ok_or_else(|| {
            DeployError::Rejected(format!("The history has no version {number}."))
                .with_advice("See 'lb cluster history'.")
        })
    }
}
