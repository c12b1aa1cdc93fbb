//! The list of recent versions, which is a part of the `Register`. `archive` has their contents.
//!
//! A version is either a *push*, which replaces the configuration, or a *store* (`lb cluster store`), which replaces
//! only single files. Each starts on trial, and is then accepted or rolled back.

use super::register::Version;
use crate::messages::config::Digest;
use lb_proxy::change::deploy::{DeployError, Revision, RevisionState};
use serde::{Deserialize, Serialize};

pub(super) const MAX_ACCEPTED: usize = 20;
pub(super) const MAX_ROLLED_BACK: usize = 10;
/// Versions that only store files have their own limit, so that they cannot displace the others.
pub(super) const MAX_STORED: usize = 5;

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
    pub(super) before: Option<Predecessor>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Predecessor {
    number: u64,
    pub(super) digest: Digest,
    length: usize,
}

impl Entry {
    fn is_accepted(&self) -> bool {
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
        let is_storage = version.storage.is_some();
        let before = self.accepted_before(version.number).map(|entry| Predecessor {
            number: entry.revision.version,
            digest: entry.digest.clone(),
            length: entry.length,
        });
        self.0.insert(index, Entry { revision, digest, length: version.length, is_storage, before });
    }

    /// Returns whether an accepted version after `number` has done more than store files.
    pub(super) fn has_push_after(&self, number: u64) -> bool {
        self.0.iter().any(|entry| entry.revision.version > number && entry.is_accepted_push())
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
            entry.revision.reason = Some(lb_proxy::base::timeline::summary(reason));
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

    /// Returns the number of the last listed version that was accepted before `number`, or 0.
    pub(super) fn number_before(&self, number: u64) -> u64 {
        self.accepted_before(number).map_or(0, |entry| entry.revision.version)
    }

    /// Returns an entry with the number, digest and length of the version that `entry` has replaced. If that version
    /// was not recorded, returns the last accepted entry before `entry`.
    pub(super) fn predecessor(&self, entry: &Entry) -> Option<Entry> {
        let mut closest = self.accepted_before(entry.revision.version)?.clone();
        if let Some(before) = &entry.before {
            closest.revision.version = before.number;
            closest.digest.clone_from(&before.digest);
            closest.length = before.length;
        }
        Some(closest)
    }

    /// Returns the number of the current version, if it has only stored files.
    pub(super) fn last_store(&self) -> Option<u64> {
        let current = self.accepted_before(u64::MAX)?;
        current.is_storage.then_some(current.revision.version)
    }

    /// Returns the accepted versions, newest first, without those that only stored files.
    pub(super) fn pushes(&self) -> Vec<&Entry> {
        self.0.iter().rev().filter(|entry| entry.is_accepted_push()).collect()
    }

    /// Returns the numbers of the versions after `entry`, newest first, provided that `entry` was accepted and that all
    /// of those versions are stores. Otherwise returns an empty list.
    pub(super) fn only_stores_after(&self, entry: &Entry) -> Vec<u64> {
        let later = self.0.iter().rev().take_while(|later| later.revision.version > entry.revision.version);
        if !entry.is_accepted() || later.clone().any(|later| !later.is_storage) {
            return Vec::new();
        }
        later.map(|later| later.revision.version).collect()
    }

    /// Returns the accepted pushes after `entry`, newest first, without those that only stored files.
    pub(super) fn pushes_after(&self, entry: &Entry) -> Vec<&Entry> {
        let later = self.0.iter().rev().take_while(|later| later.revision.version > entry.revision.version);
        later.filter(|later| later.is_accepted_push()).collect()
    }

    /// Returns the entry of `version`. For `None`, returns the default target of a rollback: the newest replaced push
    /// whose content differs from that of the last accepted push.
    pub(super) fn find(&self, version: Option<u64>) -> Result<&Entry, DeployError> {
        let current = self.0.iter().rfind(|entry| entry.is_accepted_push());
        let found = self.0.iter().rfind(|entry| match version {
            Some(number) => entry.revision.version == number,
            None => {
                entry.revision.state == RevisionState::Replaced
                    && !entry.is_storage
                    && current.is_none_or(|current| current.digest != entry.digest)
            }
        });
        found.ok_or_else(|| {
            let what = version.map_or("earlier version".to_owned(), |number| format!("version {number}"));
            DeployError::Rejected(format!("The history has no {what}; see 'lb cluster history'."))
        })
    }
}
