//! The `notify` command, which runs when this node acquires or releases the VIPs.
//!
//! Invocations run one at a time, in event order, each with a timeout. lb's privileged parent process (the
//! monitor) runs the command and takes its path from the configuration. The worker process only reports the
//! events.
//!
//! If the command fails after the VIPs were acquired, it is retried. In a cloud, it may be the step that
//! routes the VIPs to this node. For the same reason, a release cancels it.

mod attempts;
mod contest;
mod queue;
mod runner;
mod state;
mod state_scripts;

pub use attempts::Progress;
pub use queue::Notice;
pub use runner::RunnerEvent;
pub use runner::{Runner, Sender, pair};
pub use state::Observation;
pub use state::State;
pub use state_scripts::StateScript;
pub(crate) use state_scripts::{StateRunner, StateSender};

use std::net::IpAddr;
use std::time::Duration;

/// Configuration of the `notify` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Path of the executable.
    pub program: String,
    /// Time after which an invocation is killed.
    pub limit: Duration,
    /// Cluster name, passed as `LB_CLUSTER`.
    pub cluster: String,
    /// This node's name, passed as `LB_NODE`.
    pub node: String,
    /// VIPs, passed as arguments.
    pub addresses: Vec<IpAddr>,
}

/// Configuration of the `notify-verify` command, which checks that traffic to the VIPs reaches this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    pub program: String,
    pub interval: Duration,
}
