//! Client for requests to a peer that bypass the Raft log: health, tables, secrets, handovers and
//! configuration pushes.

use super::messenger::Messenger;
use super::network::{Request, Response, send_request};
use super::relay_inbox::HandoverMessage;
use super::{Error, SelfReport};
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::TableUpdatesWithAck;
use crate::state::NodeId;
use crate::transport::{self, Link};
use std::time::Duration;

/// Client for non-Raft requests to one peer.
pub struct Line {
    to: NodeId,
    link: Link,
    /// Set if requests are also sent as datagrams.
    messenger: Option<Messenger>,
}

impl Line {
    pub(super) fn new(to: NodeId, link: Link) -> Self {
        Self { to, link, messenger: None }
    }

    /// Creates a client for idempotent requests that must not wait for a TCP retransmission.
    pub(super) fn urgent(to: NodeId, link: Link, messenger: Messenger) -> Self {
        Self { messenger: Some(messenger), ..Self::new(to, link) }
    }

    /// Returns the peer's ID.
    pub fn to(&self) -> NodeId {
        self.to
    }

    /// Sends the peer a message about cluster-wide health checks and returns its response.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn exchange_health(&mut self, frame: Frame, limit: Duration) -> Result<Frame, Error> {
        match self.request(Request::Health(frame), limit).await.map_err(request_failed)? {
            Response::Health(frame) => Ok(frame),
            _ => Err(unexpected_response()),
        }
    }

    /// Sends stick table updates. Returns true if the peer requests a full sync.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn send_table_updates(
        &mut self,
        with_ack: TableUpdatesWithAck,
        limit: Duration,
    ) -> Result<bool, Error> {
        match self.request(Request::TableUpdatesWithAck(with_ack), limit).await.map_err(request_failed)? {
            Response::TablesUpdated(needs_full_sync) => Ok(needs_full_sync),
            _ => Err(unexpected_response()),
        }
    }

    /// Sends the peer a message about this node's handover of the VIPs. Returns true if the peer agrees to
    /// relay the packets of the connections that this node still serves.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn send_handover(
        &mut self,
        message: HandoverMessage,
        limit: Duration,
    ) -> Result<bool, transport::Error> {
        match self.request(Request::Handover(message), limit).await? {
            Response::Handover(relays) => Ok(relays),
            _ => Err(transport::Error::Malformed("unexpected response type")),
        }
    }

    /// Sends the peer a message that synchronises replicated secrets, and returns its response.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn sync_secrets(&mut self, sync: SyncMessage, limit: Duration) -> Result<SyncMessage, Error> {
        match self.request(Request::SyncSecrets(sync), limit).await.map_err(request_failed)? {
            Response::SecretsSynced(sync) => Ok(sync),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns whether the peer responds and still has the expected node ID.
    pub async fn is_reachable(&mut self, limit: Duration) -> bool {
        matches!(self.request(Request::Members, limit).await, Ok(Response::Members(_)))
    }

    /// Requests the peer's report on its ability to hold the VIPs. Returns `None` if it does not respond
    /// within `limit`.
    pub async fn query_eligibility(&mut self, limit: Duration) -> Option<SelfReport> {
        match self.request(Request::Fitness { from_member: true }, limit).await.ok()? {
            Response::Fitness(report, defects) => Some(SelfReport { defects, ..report }),
            _ => None,
        }
    }

    async fn request(&mut self, request: Request, limit: Duration) -> Result<Response, transport::Error> {
        match &self.messenger {
            Some(messenger) => messenger.send(&mut self.link, self.to, request, limit).await,
            None => send_request(&mut self.link, Some(self.to), request, limit).await,
        }
    }

    /// Sends a configuration push request.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn send_config_request(
        &mut self,
        request: ConfigRequest,
        limit: Duration,
    ) -> Result<ConfigResponse, transport::Error> {
        match send_request(&mut self.link, Some(self.to), Request::Config(request), limit).await? {
            Response::Config(response) => Ok(response),
            _ => Err(transport::Error::Malformed("unexpected response type")),
        }
    }
}

fn request_failed(error: transport::Error) -> Error {
    Error::NotCommitted(error.to_string())
}

fn unexpected_response() -> Error {
    Error::NotCommitted("unexpected response type".to_owned())
}
