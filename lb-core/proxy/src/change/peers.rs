//! Requests from this node's management interfaces to the other nodes of a cluster.

use super::{ActivePlan, CommitError};
use async_trait::async_trait;
use std::pin::Pin;
use std::sync::Arc;

/// Limit on the size of a node's answer.
pub const MAX_ANSWER: usize = 64 << 20;

#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    pub is_local: bool,
    pub is_witness: bool,
    /// Whether the node has answered recent heartbeats, or could hold the VIPs behind a partition.
    pub may_serve: bool,
    /// Whether the node has been silent so briefly that it could resume with its connections.
    pub may_be_paused: bool,
    /// Whether the node is reachable, and holds or drains a VIP, or announces an anycast address. A node that is cut off
    /// must assume this of all others.
    pub is_serving: bool,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum QueryError {
    #[error("{0}")]
    Failed(String),
    #[error("its version of lb is too old")]
    TooOld,
}

pub type Answer = Pin<Box<dyn Future<Output = Result<Vec<u8>, String>> + Send>>;

/// Answers a query. It is called on the cluster thread, so it must do its work elsewhere.
pub type Responder = Arc<dyn Fn(Vec<u8>) -> Answer + Send + Sync>;

#[async_trait]
pub trait Peers: Send + Sync {
    /// Returns all nodes by name, including this one.
    fn nodes(&self) -> Vec<Node>;

    /// Waits for the answer of `node`, which may be this one. Fails within a second if the node stops responding.
    async fn query(&self, node: &str, query: Vec<u8>) -> Result<Vec<u8>, QueryError>;

    /// Queries all nodes, and returns their problems together with those of the cluster.
    async fn problems(&self) -> Vec<crate::base::problems::Problem>;

    /// Like [`Self::problems`], but the nodes may reuse their last check of the files on the disk.
    async fn recent_problems(&self) -> Vec<crate::base::problems::Problem> {
        self.problems().await
    }

    /// Queries all nodes, and returns the JSON of `lb cluster status`.
    async fn status(&self) -> serde_json::Value;

    /// Puts `node` into maintenance, or back into service.
    async fn set_maintenance(&self, node: &str, is_on: bool) -> super::Applied;

    /// Waits until `node` has what this node has written to stick tables and TLS files so far. Never returns while that
    /// node is unreachable. Cancel safe.
    async fn wait_until_received_by(&self, node: &str);

    /// Makes `nodes` empty their caches before they serve again, because they have not confirmed a purge.
    async fn record_missed_purge(
        &self,
        active_plan: &ActivePlan,
        nodes: &[String],
    ) -> Result<(), CommitError>;

    fn set_responder(&self, responder: Responder);
}
