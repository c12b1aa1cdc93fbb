//! Connects a Raft node to lb-cluster's management layer (invitations, pinned keys and queries between nodes): passes
//! on its requests as opaque bytes, and stores its records.

use super::Node;
use super::network::{Request, Response, send_request};
use crate::state::Member;
use crate::store::{Fact, Write};
use crate::transport::join::Application;
use crate::transport::{self, Link};
use async_trait::async_trait;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Handler of management requests. The text of an error is sent to the requesting node.
#[async_trait]
pub trait Manager: Send + Sync {
    /// Handles a request from a member of the cluster.
    async fn handle(&self, peer: &Member, request: &[u8]) -> Result<Vec<u8>, String>;
    /// Handles the request of an invited node to join the cluster.
    async fn welcome(&self, application: Application) -> Result<Vec<u8>, String>;
}

/// A node's [`Manager`], which is set once the node has started.
pub(super) type ManagerSlot = Arc<OnceLock<Arc<dyn Manager>>>;

/// A connection to another node's [`Manager`]. It works on any runtime.
pub struct ManagerLink {
    link: Link,
    is_slow: bool,
}

impl ManagerLink {
    /// Returns whether the last call timed out although the peer's port had accepted the connection.
    pub fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Returns whether the peer is refused, because its version of lb is too old.
    pub fn is_peer_too_old(&self) -> bool {
        self.link.is_peer_too_old()
    }

    pub async fn call(&mut self, request: Vec<u8>, limit: Duration) -> Result<Vec<u8>, String> {
        let response = send_request(&mut self.link, None, Request::Manage(request), limit).await;
        self.is_slow = matches!(response, Err(transport::Error::Late(_))) && self.link.was_connected();
        match response {
            Ok(Response::Managed(result)) => result,
            Ok(_) => Err("unexpected response type".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Node {
    pub fn set_manager(&self, manager: Arc<dyn Manager>) {
        self.manager.get_or_init(|| manager);
    }

    pub fn manager_link(&self, member: Member) -> ManagerLink {
        ManagerLink { link: Link::new(self.caller.clone(), member), is_slow: false }
    }

    /// Durably stores the node's pinned keys.
    pub async fn store_trust(&self, trust: Vec<u8>) -> std::io::Result<()> {
        self.writer.flush(vec![Write::Set(Fact::Trust, trust)]).await
    }

    /// Durably stores the commands and edits that have yet to be committed.
    pub async fn store_queue(&self, queue: Vec<u8>) -> std::io::Result<()> {
        self.writer.flush(vec![Write::Set(Fact::Queue, queue)]).await
    }

    /// Durably stores whether this node's data directory was found to be a copy.
    pub async fn store_duplicate_flag(&self, is_duplicate: bool) -> std::io::Result<()> {
        self.writer.flush(vec![Write::Set(Fact::Duplicate, vec![is_duplicate.into()])]).await
    }
}
