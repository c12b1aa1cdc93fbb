//! The timers that undo temporary changes (`lb ctl --for`).

use super::ServerState;
use crate::clock::whole_millis;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The error for a [`Change::Expiry`](super::Change::Expiry) whose timer no longer exists.
pub const TIMER_CANCELLED: &str = "The timer was cancelled.";

/// A setting that can be changed temporarily.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    Weight { backend: String, server: String },
    State { backend: String, server: String },
    Key { list: String, key: String },
}

/// The value of a [`Target`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetValue {
    Weight(u32),
    /// `Ready`, `Drain` or `Maint`.
    State(ServerState),
    /// The values of all entries that have the key, in order.
    Entries(Vec<Option<String>>),
}

/// The record from which a temporary change is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    pub target: Target,
    /// Milliseconds since the Unix epoch.
    pub deadline: u64,
    /// The value in the configuration at the time of the change.
    pub configured: TargetValue,
    /// The value to restore.
    pub earlier: TargetValue,
    pub temporary: TargetValue,
}

impl Timer {
    /// Returns the time in the unit of `deadline`.
    pub fn now() -> u64 {
        whole_millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Returns the `deadline` of a timer that starts now.
    pub fn deadline_after(lifetime: Duration) -> u64 {
        Self::now().saturating_add(whole_millis(lifetime))
    }

    /// Returns the time until the timer is due.
    pub fn remaining(&self) -> Duration {
        Duration::from_millis(self.deadline.saturating_sub(Self::now()))
    }
}
