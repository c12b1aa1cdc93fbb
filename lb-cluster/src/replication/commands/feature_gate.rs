//! Keeps changes out of the Raft log while a member could not decode them.

use super::SharedState;
use crate::state::FeatureLevel;
use lb_wire::change::Change;

impl SharedState {
    /// Checks that no member runs a version of lb that is too old for one of `changes`.
    pub(super) fn check_feature_level<'a>(
        &self,
        changes: impl IntoIterator<Item = &'a Change>,
    ) -> Result<(), String> {
        if changes.into_iter().any(Change::is_timer)
            && let Some(name) = self.replica.member_below(FeatureLevel::V0_8)
        {
            return Err(format!("'--for' needs a newer version of lb on {name}."));
        }
        Ok(())
    }
}
