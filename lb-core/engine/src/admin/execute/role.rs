//! Defines the runtime changes that each role may make.

use super::AdminError;
use super::guard::ApiAccessInputs;
use crate::status::Settings;
use lb_proxy::base::pattern::Reference;
use lb_proxy::change::find_list;
use lb_proxy::model::plan::Plan;
use lb_wire::change::Change;
use serde::{Deserialize, Serialize};

/// The rights of a user of the HTTP API. Each role includes the ones before it.
///
/// Nodes send roles to each other by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Reads everything but secrets.
    Viewer,
    /// Changes entries, and the states and weights of servers.
    Operator,
    /// Changes everything.
    Admin,
}

impl Role {
    /// Returns the name of the role's group in a `userlist`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }

    /// Checks that this role includes `needed`.
    ///
    /// # Errors
    /// Returns [`AdminError::NeedsRole`].
    pub fn require(self, needed: Self) -> Result<(), AdminError> {
        if self < needed {
            return Err(AdminError::NeedsRole(needed));
        }
        Ok(())
    }

    /// Checks that this role may read and change the entries of `list`. Inline patterns are part of the configuration.
    ///
    /// # Errors
    /// Returns the reason for the refusal.
    pub fn check_list(self, plan: &Plan, list: &Reference) -> Result<(), AdminError> {
        self.check_entries(plan, |guard| list.file.as_deref().is_none_or(|file| guard.has_list(file)))
    }

    pub(crate) fn check_table(self, plan: &Plan, name: &str) -> Result<(), AdminError> {
        self.check_entries(plan, |guard| guard.has_table(name))
    }

    pub(super) fn check_change(self, plan: &Plan, change: &Change) -> Result<(), AdminError> {
        match change {
            _ if self == Self::Admin => Ok(()),
            Change::Weight { .. } | Change::State { .. } | Change::Health { .. } => {
                self.require(Self::Operator)
            }
            Change::Patterns { list, .. } => {
                let list = find_list(plan, list).map_err(AdminError::Invalid)?;
                self.check_list(plan, list)
            }
            _ => Err(AdminError::NeedsRole(Self::Admin)),
        }
    }

    fn check_entries(
        self,
        plan: &Plan,
        is_reserved: impl FnOnce(&ApiAccessInputs) -> bool,
    ) -> Result<(), AdminError> {
        self.require(Self::Operator)?;
        if self == Self::Admin {
            return Ok(());
        }
        let settings = Settings::of(plan).ok_or(AdminError::Reserved)?;
        if is_reserved(settings.api_guard.get_or_init(|| ApiAccessInputs::new(plan))) {
            return Err(AdminError::Reserved);
        }
        Ok(())
    }
}
