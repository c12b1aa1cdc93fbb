//! Chooses whether a node must install or roll back a pushed configuration, by comparing the cluster's
//! current version with the node's file. No I/O.
//!
//! The replicated [`Register`] names the accepted version (`kept`) and the version on *trial*, which the nodes run for
//! a while before the cluster accepts it or rolls it back.

use crate::messages::config::Digest;
use crate::register::{Register, Version};
use serde::{Deserialize, Serialize};

/// On-disk record of the last configuration version that this node installed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallRecord {
    /// Version number.
    pub(crate) number: u64,
    /// Digest of the installed content.
    pub(crate) digest: Digest,
    /// Digest of the previous configuration, which is kept as a backup.
    pub(crate) before: Digest,
    /// Whether this configuration version has been both written to disk and loaded.
    pub(crate) done: bool,
    /// Record of the configuration version that was installed before this one.
    pub previous: Option<Box<InstallRecord>>,
}

/// State of a node's configuration file on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStatus {
    /// Path of the file.
    pub(crate) path: String,
    /// Digest of the file's current content.
    pub(crate) digest: Digest,
    /// Record of the last pushed configuration version that this node installed, or `None` if it has
    /// installed none.
    pub(crate) mark: Option<InstallRecord>,
}

/// Action that a node must take next to bring its configuration file in line with the cluster's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing to do.
    Idle,
    /// Install this version.
    Install(Version),
    /// Restore the backup, because the installed version was rolled back.
    Restore,
    /// Skip this version, because the file was edited manually.
    Edited(Version),
}

impl FileStatus {
    /// Returns the installed version (0 if none) and whether the file has been edited since.
    pub fn version(&self) -> (u64, bool) {
        match &self.mark {
            None => (0, false),
            Some(mark) if mark.digest == self.digest => (mark.number, false),
            // The process stopped after recording the new configuration version on disk but before
            // replacing the configuration file, so the previous version is still installed.
            Some(mark) if !mark.done && mark.before == self.digest => {
                (mark.previous.as_ref().map_or(0, |previous| previous.number), false)
            }
            Some(mark) => (mark.number, true),
        }
    }

    /// Returns the number of the pushed version that was installed last.
    pub fn installed_version(&self) -> u64 {
        let (number, _) = self.version();
        number
    }

    pub(crate) fn is_edited(&self) -> bool {
        let (_, is_edited) = self.version();
        is_edited
    }

    /// Returns whether installing the configuration with `digest` would discard a manual edit of the file.
    pub(super) fn loses(&self, digest: &Digest) -> bool {
        self.is_edited() && self.digest != *digest
    }
}

/// Decides what the node named `me` must do to its configuration file, such as install a new version.
/// `failed` is the number of a version that the node could not load, if any.
pub(crate) fn next(register: &Register, me: &str, file_status: &FileStatus, failed: Option<u64>) -> Step {
    let trial = register.trial.as_ref().filter(|trial| trial.nodes.iter().any(|node| node == me));
    let on_trial = trial.map(|trial| &trial.version);
    let (installed, is_edited) = file_status.version();

    // A version above the accepted one is either on trial or rolled back.
    let is_on_trial = on_trial.is_some_and(|version| version.number == installed);
    if installed > register.accepted_number() && !is_on_trial && !is_edited {
        return Step::Restore;
    }

    let Some(target) = on_trial.or(register.kept.as_ref()) else { return Step::Idle };
    if target.number <= installed || failed == Some(target.number) {
        return Step::Idle;
    }
    if file_status.loses(&target.digest) && !target.force && !target.keeps_config(installed) {
        return Step::Edited(target.clone());
    }
    Step::Install(target.clone())
}

/// Like [`next`], for a witness, which votes but serves no traffic.
///
/// A witness takes part in every trial. It installs a version even over a manual edit, because a push replaces only
/// the lines of its `cluster` section that all nodes share.
pub(super) fn next_for_witness(
    register: &Register,
    me: &str,
    file_status: &FileStatus,
    failed: Option<u64>,
) -> Step {
    let mut register = register.clone();
    if let Some(trial) = &mut register.trial {
        trial.nodes.push(me.to_owned());
    }
    match next(&register, me, file_status, failed) {
        Step::Edited(version) => Step::Install(version),
        step => step,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::tests::{trial, version};

    fn file_status(text: &str, mark: Option<InstallRecord>) -> FileStatus {
        FileStatus { path: "/f".into(), digest: Digest::of(text.as_bytes()), mark }
    }

    fn mark(number: u64, text: &str, before: &str) -> InstallRecord {
        let digest = |text: &str| Digest::of(text.as_bytes());
        InstallRecord { number, digest: digest(text), before: digest(before), done: true, previous: None }
    }

    #[test]
    fn trial_version_is_installed_and_rolled_back() {
        let tried = Register::default().tried(trial(version(1, "a")));
        let fresh = file_status("old", None);
        assert_eq!(next(&tried, "lb1", &fresh, None), Step::Install(version(1, "a")));
        assert_eq!(next(&tried, "lb1", &fresh, Some(1)), Step::Idle);
        // `lb4` did not take part in validating the new configuration version, so it installs the version
        // only after the cluster has accepted it.
        assert_eq!(next(&tried, "lb4", &fresh, None), Step::Idle);
        assert_eq!(next(&tried.settled(), "lb4", &fresh, None), Step::Install(version(1, "a")));
        let has = file_status("a", Some(mark(1, "a", "old")));
        for register in [&tried, &tried.settled()] {
            assert_eq!(next(register, "lb1", &has, None), Step::Idle);
        }
        assert_eq!(next(&tried.rolled_back("why"), "lb1", &has, None), Step::Restore);
        assert_eq!(next(&tried.rolled_back("why"), "lb1", &fresh, None), Step::Idle);
    }

    #[test]
    fn node_catches_up_after_downtime() {
        let first = Register::default().tried(trial(version(1, "a"))).settled();
        let second = first.tried(trial(version(2, "b")));
        let third = second.rolled_back("why").tried(trial(version(3, "c"))).settled();
        let before = mark(1, "a", "old");
        let second_mark = InstallRecord { previous: Some(Box::new(before.clone())), ..mark(2, "b", "a") };
        // Three cases follow: a node on a rolled-back version, a node on an outdated version, and a node
        // that crashed in the middle of installing a version.
        let has = |text: &str, mark: &InstallRecord| file_status(text, Some(mark.clone()));
        assert_eq!(next(&second.rolled_back("why"), "lb1", &has("b", &second_mark), None), Step::Restore);
        assert_eq!(next(&third, "lb1", &has("b", &second_mark), None), Step::Install(version(3, "c")));
        assert_eq!(next(&third, "lb1", &has("a", &before), None), Step::Install(version(3, "c")));
        let begun = InstallRecord { done: false, ..second_mark };
        assert_eq!(next(&second, "lb1", &has("a", &begun), None), Step::Install(version(2, "b")));
        assert_eq!(next(&second.rolled_back("why"), "lb1", &has("a", &begun), None), Step::Idle);
    }

    #[test]
    fn manual_edit_is_kept_unless_forced() {
        let first = Register::default().tried(trial(version(1, "a"))).settled();
        let edited = file_status("mine", Some(mark(1, "a", "old")));
        assert_eq!(next(&first, "lb1", &edited, None), Step::Idle);
        assert!(edited.loses(&Digest::of(b"b")) && !edited.loses(&Digest::of(b"mine")));
        let pushed = |force| first.tried(trial(Version { force, ..version(2, "b") }));
        assert!(matches!(next(&pushed(false), "lb1", &edited, None), Step::Edited(_)));
        assert!(matches!(next(&pushed(true), "lb1", &edited, None), Step::Install(_)));
        // An operator has put the old content back by hand. That is a manual edit too, so the node does not
        // overwrite it.
        assert_eq!(next(&first, "lb1", &file_status("old", Some(mark(1, "a", "old"))), None), Step::Idle);
        // The pushed version equals the manually edited file. No edit is lost, so `force` is not needed.
        let same = first.tried(trial(version(2, "mine")));
        assert_eq!(next(&same, "lb1", &edited, None), Step::Install(version(2, "mine")));
    }
}
