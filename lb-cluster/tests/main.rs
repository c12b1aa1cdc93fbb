//! lb-cluster's integration tests, linked into one binary.
#![allow(clippy::unwrap_used)]

mod convergence;
mod node;
mod sim;
mod startup;
mod variables;

use lb_cluster::{cluster, control, health, replication};
use lb_consensus::{raft, runtime, simulation};
use lb_consensus::{state, store, transport};
