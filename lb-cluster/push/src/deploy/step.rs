//! Chooses whether a node must install or roll back a version. No I/O.
//!
//! The replicated [`Register`] names the accepted version (`kept`) and the version on *trial*, which the nodes run for
//! a while before the cluster accepts it or rolls it back.

use crate::messages::config::Digest;
use crate::register::{Register, Version};
use serde::{Deserialize, Serialize};

/// On-disk record of the last version that this node installed. Stored as JSON, so rename no field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstallRecord {
    pub(crate) number: u64,
    /// Digest of the version's document.
    pub(crate) digest: Digest,
    /// Whether the version's files are known to have been written.
    pub(crate) done: bool,
    /// The version to which a failed trial returns.
    pub(crate) previous: Option<Box<InstallRecord>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStatus {
    /// The number of the version that this node installed last.
    pub installed: u64,
}

/// Action that a node must take next to bring its files in line with the cluster's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Idle,
    Install(Box<Version>),
    /// Restore the previous files, because the installed version was rolled back.
    Restore,
}

/// Decides what a node with version `installed` must do. `takes_part` is whether it runs the version on trial, and
/// `failed` is the number of a version that it could not load.
pub(crate) fn next(register: &Register, takes_part: bool, installed: u64, failed: Option<u64>) -> Step {
    let on_trial = if takes_part { register.trial.as_ref().map(|trial| &trial.version) } else { None };

    // A version above the accepted one is either on trial or rolled back.
    let is_on_trial = on_trial.is_some_and(|version| version.number == installed);
    if (installed > register.accepted_number() && !is_on_trial) || register.history.has_rolled_back(installed)
    {
        return Step::Restore;
    }
    match on_trial.or(register.kept.as_ref()) {
        Some(target) if target.number > installed && failed != Some(target.number) => {
            Step::Install(Box::new(target.clone()))
        }
        _ => Step::Idle,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::register::tests::{trial, version};

    #[test]
    fn trial_version_is_installed_and_rolled_back() {
        let tried = Register::default().tried(trial(version(1, "a")));
        let install = Step::Install(Box::new(version(1, "a")));
        assert_eq!(next(&tried, true, 0, None), install);
        assert_eq!(next(&tried, true, 0, Some(1)), Step::Idle);
        // A node that has not validated the version installs it only once it is accepted.
        assert_eq!(next(&tried, false, 0, None), Step::Idle);
        assert_eq!(next(&tried.settled(), false, 0, None), install);
        for register in [&tried, &tried.settled()] {
            assert_eq!(next(register, true, 1, None), Step::Idle);
        }
        assert_eq!(next(&tried.rolled_back("why"), true, 1, None), Step::Restore);
        assert_eq!(next(&tried.rolled_back("why"), true, 0, None), Step::Idle);
    }

    #[test]
    fn a_rolled_back_version_is_undone_before_the_next_is_installed() {
        let undone = Register::default().tried(trial(version(1, "a"))).rolled_back("why");
        let recorded = undone.with_accepted(version(2, "b")).tried(trial(version(3, "c")));
        assert_eq!(next(&recorded, true, 1, None), Step::Restore);
        assert_eq!(next(&recorded, true, 0, None), Step::Install(Box::new(version(3, "c"))));
    }
}
