//! The names of a node's roles in status reports.
//!
//! The reports hold a role as text, and nodes and clients of different versions exchange them as JSON, so the names
//! must not change.

/// The node has not yet started, or has not caught up with the others.
pub(super) const SILENT: &str = "silent";
pub(super) const LEARNER: &str = "learner";
pub(super) const FOLLOWER: &str = "follower";
pub(super) const CANDIDATE: &str = "candidate";
pub(super) const LEADER: &str = "leader";
pub(super) const STOPPED: &str = "stopped";
pub(super) const WITNESS: &str = "witness";
