//! The effect of a version on a *TLS command*: a runtime edit such as `commit ssl crl-file`.
//!
//! A command applies while the loaded file has the hash that the command names as its *base*. As for the commands of a
//! list, a version that writes the file *ends* the command, and the failure of its trial *reinstates* it. A command from
//! the time of the trial outlasts that rollback, which therefore gives it the restored file as its base.
//!
//! An ended command has the complement of the hash as its base. It thus matches no file, also on a node that restarts and
//! receives the command from a peer.

use serde::{Deserialize, Serialize};

/// A base that matches no file. 0 cannot be used, because it means that the command has added a new file.
pub(crate) const NO_BASE: u64 = 1;

/// What versions have done to a TLS command. A new worker inherits this type as JSON, so rename no variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsCommandState {
    #[default]
    Issued,
    Ended,
    Reinstated,
}

/// The hashes of a file before and after the load of a version. `None` if the configuration does not read the file.
#[derive(Clone, Copy)]
pub(crate) struct FileChange {
    pub(crate) before: Option<u64>,
    pub(crate) after: Option<u64>,
    pub(crate) is_rollback: bool,
    /// Whether the command has loaded content that differs from its file. A command that has only repeated the file
    /// must not outlast the rollback of that content.
    pub(crate) command_has_new_content: bool,
    /// Whether the command ends even if the hashes are equal.
    pub(crate) is_reset: bool,
}

impl FileChange {
    /// Updates the `base` and the `state` of a command for the file.
    pub(crate) fn apply(self, base: &mut u64, state: &mut TlsCommandState) {
        use TlsCommandState::{Ended, Issued, Reinstated};
        if self.before == self.after {
            if self.is_reset && self.before == Some(*base) {
                *base = NO_BASE;
                *state = Ended;
            }
            return;
        }

        if self.before == Some(*base) {
            if let Some(restored) = self.after
                && self.is_rollback
                && self.command_has_new_content
                && *state == Issued
            {
                *base = restored;
            } else {
                *base = !*base;
                *state = Ended;
            }
        } else if self.after == Some(!*base) {
            if self.is_rollback {
                *base = !*base;
                *state = Reinstated;
            } else if self.before.is_none() {
                // The configuration reads the same file again.
                *base = !*base;
                *state = Issued;
            } else {
                // A push that reverts the file must not revive the command, which may trust a CA that was withdrawn.
                *base = NO_BASE;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUSH: bool = false;
    const ROLLBACK: bool = true;

    fn change(before: u64, after: u64, is_rollback: bool) -> FileChange {
        FileChange {
            before: Some(before),
            after: Some(after),
            is_rollback,
            command_has_new_content: true,
            is_reset: false,
        }
    }

    /// Issues a command while the file has the hash 10, and returns whether it is in force after each version.
    fn in_force<const N: usize>(versions: [(bool, u64); N]) -> [bool; N] {
        let mut loaded = 10;
        let mut base = loaded;
        let mut state = TlsCommandState::Issued;
        versions.map(|(is_rollback, hash)| {
            change(loaded, hash, is_rollback).apply(&mut base, &mut state);
            loaded = hash;
            base == loaded
        })
    }

    #[test]
    fn a_rollback_reinstates_what_its_push_has_ended() {
        assert_eq!(
            in_force([(PUSH, 10), (PUSH, 20), (ROLLBACK, 10), (ROLLBACK, 20)]),
            [true, false, true, false]
        );
    }

    #[test]
    fn a_restarted_node_knows_that_a_command_has_ended() {
        for is_rollback in [PUSH, ROLLBACK] {
            let mut base = 10;
            let push = change(10, 20, PUSH);
            push.apply(&mut base, &mut TlsCommandState::Issued);
            let revert = change(20, 10, is_rollback);
            revert.apply(&mut base, &mut TlsCommandState::Issued);
            assert_eq!(base == 10, is_rollback);
        }
    }

    #[test]
    fn a_later_command_outlasts_rollbacks() {
        assert_eq!(in_force([(ROLLBACK, 20), (ROLLBACK, 10)]), [true, true]);
    }

    #[test]
    fn a_revert_revives_no_command() {
        assert_eq!(in_force([(PUSH, 20), (PUSH, 10), (PUSH, 30), (ROLLBACK, 10)]), [false; 4]);
    }
}
