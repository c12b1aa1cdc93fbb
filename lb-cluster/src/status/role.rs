//! A node's role in status reports. Nodes and clients of different versions exchange its name as JSON.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NodeRole {
    /// The node has not yet started, or has not caught up with the others.
    Silent,
    Learner,
    Follower,
    Candidate,
    Leader,
    Stopped,
    Witness,
    /// The node is listed in the configuration, but the cluster has not formed.
    Expected,
}

impl NodeRole {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
            Self::Stopped => "stopped",
            Self::Witness => "witness",
            Self::Expected => "expected",
        }
    }
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
